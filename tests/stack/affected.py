"""Says which tests on servers an edit can affect, for `bin/test --changed`.

`TABLE` maps source code to test modules. Both are paths, and a path without a suffix names a Rust
module: `a/b` covers `a/b.rs` and everything in `a/b/`. The longest matching entry decides. A file
without an entry, such as `Cargo.lock`, selects the quick suite. Each folder directly under a
crate's `src` must have its own entry.

An entry lists the tests that are about its code, not all that execute it. Keep it to about 30
tests, so that it runs within three minutes.
"""

from collections.abc import Iterable
from pathlib import PurePosixPath

_SUITES = {
    "": "tests/tests/scenario",
    "cli": "cli/tests",
    "compatibility": "cli/tests/compatibility",
    "consumer": "consumer/tests/consumer",
    "fault": "tests/tests/fault",
    "producer": "producer/tests/producer",
    "values": "tests/tests/values",
    "wire": "wire/tests/servers",
}


def _map_modules(folder: str, modules: dict[str, str]) -> dict[str, tuple[str, ...]]:
    """A test module is written as `SUITE:MODULE`, or without a suite if it is a scenario."""
    def locate(name: str) -> str:
        suite, _, module = name.rpartition(":")
        return str(PurePosixPath(_SUITES[suite], module))

    return {str(PurePosixPath(folder, module)): tuple(map(locate, names.split()))
            for module, names in modules.items()}


def _scenarios(names: str) -> tuple[str, ...]:
    return tuple(f"tests/tests/scenario/{name}" for name in names.split())


def _faults(names: str) -> tuple[str, ...]:
    return tuple(f"tests/tests/fault/{name}" for name in names.split())


def _export(names: str) -> tuple[str, ...]:
    return _scenarios("export.rs") + tuple(f"tests/tests/scenario/export/{name}"
                                           for name in names.split())


_INTERFACE = ("cli/tests/compatibility/interface.rs",)
_STORED_EXPORT = ("cli/tests/compatibility/stored_export.rs",)

# The modules of `admin` and of the command line that have the same name.
_COMMANDS = {
    "check": _scenarios("check.rs table_checks.rs reports.rs commands.rs keyless.rs")
    + _faults("settings.rs") + ("cli/tests/agreement.rs",),
    "cutover": _scenarios("cutover tutorials.rs tutorials/reversal tutorials/remedies "
                          "tutorials/switch switch_commands unfinished_switch clone_inheritance "
                          "tutorials/extensions tutorials/endings"),
    "doctor": _scenarios("doctor") + _INTERFACE,
    "init": _scenarios("init_scripts first_steps keyless leaving tutorials.rs tutorials/remedies "
                       "tutorials/extensions clone_inheritance")
    + ("cli/tests/compatibility/migration.rs",),
    "promote": _scenarios("promotion delay clone_inheritance") + _faults("promotion"),
    "resync": _scenarios("recovery.rs recovery/schema copy_commands export/again")
    + _faults("unreadable_batch"),
    "schema": _scenarios("schema_changes recovery/schema"),
    "setup": _scenarios("setup copy copy_commands create_schema commands ddl_commands fan_out "
                        "setup_migrations "
                        "clone clone_inheritance")
    + ("cli/tests/agreement.rs",),
    "status": _scenarios("commands status_page split recovery/on_error capture/drift") + _INTERFACE,
    "teardown": _scenarios("leaving advice commands fan_out conflicts/leaving tutorials/reversal "
                           "ddl_commands export/outbox"),
    "verify": _scenarios("verify scrub reports conflicts/copies"),
    "wait": _scenarios("wait commands reports conflicts/leaving") + ("cli/tests/agreement.rs",),
}

TABLE: dict[str, tuple[str, ...]] = {
    **{f"admin/src/command/{name}": tests for name, tests in _COMMANDS.items()},
    **{f"cli/src/command/{name}": tests for name, tests in _COMMANDS.items()},
    "admin/src/command/clean_up": _scenarios("tutorials.rs tutorials/switch"),
    "admin/src/command/cutover/obstacle": _scenarios("cutover promotion"),
    "admin/src/command/cutover/sequence_writer":
        _scenarios("cutover promotion sequences/migrations"),
    "admin/src/command/init/debezium": _scenarios("debezium.rs debezium/flatten debezium/settings"),
    "admin/src/command/setup/relocation": _scenarios("setup retention export/other_cluster"),
    "admin/src/command/status/failover": _faults("failover_slot standby"),
    "admin/src/command/status/retention": _scenarios("retention"),
    "cli/src/command/dag": _scenarios("dependence dependency_order") + _INTERFACE,
    "cli/src/command/explain": _scenarios("dependence dependency_order") + _INTERFACE,
    "cli/src/command/export": _export("again services"),
    "cli/src/command/tail": _scenarios("tail foreign_records logical_messages"),
    "cli/src/demo": _scenarios("demo"),
    "cli/src/report/page": _scenarios("status_page"),

    **_map_modules("admin/src", {
        "config": "first_steps refused_input fault:settings",
        "operator": "advice commands",
        "text": "reports tutorials/terminal",
    }),
    **_map_modules("admin/src/operator", {
        "options": "first_steps refused_input compatibility:interface.rs",
        "shell": "copy switch_commands",
        "signals": "copy switch_commands",
    }),
    **_map_modules("admin/src/servers", {
        "copies": "copy_commands copy shared_tables table_sync/refusals",
        "extensions": "unreplicated_rows tutorials/extensions",
        "published": "publications table_checks partition_roots",
        "publisher": "publications setup check standby_commands unreplicated_rows "
                     "fault:failover_slot",
        "script": "init_scripts keyless leaving",
        "session": "commands split fault:connections",
        "startup": "commands table_checks clone unfinished_switch fault:connections",
        "stream_slot": "setup advice standby_commands",
        "subscriber": "commands split advice fan_out",
        "write_gate": "tutorials/write_gate switch_commands tutorials/switch/closure",
        "write_watch": "tutorials/switch/closure switch_commands",
    }),
    **_map_modules("admin/src/stream", {
        "export": "export.rs export/again export/services",
        "kafka_needs": "check kafka_list tutorials/platform_kafka",
        "pending_clone": "clone",
        "recovery": "recovery.rs recovery/schema",
        "stream_state": "commands check split fault:topic cli:agreement.rs",
        "lifecycle": "lifecycle clone unfinished_switch compatibility:stream_ends.rs "
                     "compatibility:stored_phases.rs",
    }),
    **_map_modules("admin/src/schema", {
        "ddl": "ddl_commands capture.rs capture/cost capture/unseen keyless "
               "compatibility:capture.rs",
        "drift": "capture/drift pending",
        "row_loss": "own_rows.rs own_rows/commands standby_reads",
        "schema_diff": "schema_changes.rs schema_changes/long schema_changes/owners "
                       "schema_changes/scope create_schema pending own_rows/commands",
        "schema_map": "schema_map/commands schema_map/comparison schema_map/installation "
                      "schema_map/refusals",
        "version": "setup_migrations switch_commands",
        "writers": "shared_tables table_sync/other_writers",
    }),
    **_map_modules("catalog/src", {
        ".": "schema_changes.rs schema_changes/random schema_changes/owners create_schema ddl.rs",
        "command": "ddl.rs ddl/access.rs ddl/renames ddl/trust",
        "creation": "create_schema first_copy ddl/publications",
        "plan": "schema_changes.rs schema_changes/long schema_changes/moved_values "
                "schema_changes/mutations schema_changes/owners",
        "query": "schema_changes.rs schema_changes/census schema_changes/mutations "
                 "capture/drift/pieces",
        "translation": "schema_map/names schema_map/comparison schema_map/boundaries",
    }),
    **_map_modules("cli/src", {
        "args": "first_steps refused_input installation compatibility:interface.rs",
        "command": "commands first_steps reports unfinished_switch compatibility:interface.rs",
        "report": "commands reports tutorials/terminal compatibility:interface.rs",
    }),
    **_map_modules("consumer/apply/src", {
        "change": "consumer:apply consumer:batches values",
        "dependency": "dependency_order dependence",
        "engine": "consumer:apply consumer:trouble consumer:misfortune consumer:twophase parallel",
        "keyplan": "consumer:keys consumer:references consumer:explain parallel dependence",
        "mapping": "consumer:narrowing consumer:families shape identity",
        "old_values": "consumer:keys parallel",
        "protocol": "consumer:apply consumer:trouble",
        "resolution": "consumer:resolver conflicts.rs conflicts/long",
        "schedule": "consumer:crew consumer:explain parallel dependence",
        "sql": "consumer:batches consumer:locating consumer:resolver identity names values:random",
        "table": "consumer:families consumer:triggers shape tables",
        "text": "consumer:trouble refused fault:stops",
        "transaction": "consumer:large consumer:twophase transactions",
        "worker": "consumer:batches consumer:folding consumer:sharing consumer:triggers "
                  "consumer:truncate consumer:trouble",
    }),
    **_map_modules("consumer/reader/src", {
        "config": "first_steps fault:settings",
        "error": "consumer:trouble fault:stops",
        "log": "consumer:transaction_reader consumer:away consumer:member foreign_records "
               "compression fault:topic fault:without_registry",
        "metrics": "status_page compatibility:interface.rs",
    }),
    **_map_modules("consumer/src", {
        "ddl": "ddl.rs ddl/rows ddl/transactions ddl/index_builds own_rows.rs recipes/archive",
        "ddl/foreign_keys": "ddl.rs ddl/rows ddl/copies setup_migrations",
        "intake": "consumer:apply consumer:large consumer:twophase delay exclusion",
        "lane": "consumer:apply consumer:fence consumer:trouble consumer:silence members.rs "
                "fault:zombies",
        "pipeline": "consumer:member consumer:login members.rs pipeline recovery/on_error",
        "table_sync": "table_sync first_copy ddl/copies own_rows promotion",
        "worker": "consumer:apply consumer:batches consumer:crew consumer:misfortune "
                  "consumer:patience parallel",
        "worker/parked": "consumer:apply consumer:batches consumer:crew consumer:misfortune "
                         "consumer:patience parallel table_sync ddl/copies promotion",
    }),
    **_map_modules("consumer/subscriber/src", {
        "conflicts": "consumer:schema/tombstones conflicts.rs conflicts/long conflicts/untracked",
        "database": "consumer:fingerprint consumer:altered consumer:login consumer:silence shape "
                    "subscriber",
        "diagnostics": "consumer:explain dependence fault:stops",
        "hold": "verify",
        "inspect": "commands reports table_checks",
        "out_of_sync": "out_of_sync narrowing conflicts/marks",
        "prepared": "consumer:recovery consumer:twophase fault:twophase",
        "sequences": "sequences fault:sequences",
        "store": "consumer:schema consumer:fence compatibility:",
        "store/parked": "consumer:schema consumer:fence compatibility: table_sync "
                        "ddl/copies promotion",
    }),
    **_map_modules("export/debezium/src", {
        "field_type": "debezium.rs",
        "key": "debezium.rs",
        "outbox/routed_keys": "debezium.rs",
        "parse": "debezium.rs",
        "schema": "debezium.rs",
        "table": "debezium.rs debezium/flatten export/repair",
    }),
    **_map_modules("kafka/src", {
        "auth": "consumer:login fault:secured_kafka",
        "client": "consumer:login consumer:away fault:kafka fault:batches",
        "registry": "schemas fault:registry fault:hosted_registry",
        "snapshot": "copier copy_commands table_sync.rs",
        "topic": "setup check fault:topic",
    }),
    **_map_modules("producer/decode/src", {
        "assembler": "producer:streamed producer:twophase logical_messages",
        "decoder": "producer:carry producer:stops statements values",
        "encoder": "producer:carry log transactions values",
        "pgoutput": "producer:carry producer:streamed versions",
        "route": "producer:lanes routing dependence",
    }),
    **_map_modules("producer/src", {
        "admin": "setup commands check",
        "claim": "producer:restart producer:stops producer:lanes fault:restored",
        "config": "first_steps fault:settings",
        "log": "producer:restart producer:foreign fault:topic",
        "log/earlier_copies": "fault:without_registry",
        "log/flight": "producer:lanes producer:faults fault:batches export/refused_batch",
        "log/registry": "schemas fault:registry fault:hosted_registry",
        "metrics": "status_page compatibility:interface.rs",
        "pipeline": "producer:carry producer:faults producer:stops pipeline",
        "snapshot": "copier first_copy table_sync.rs standby_reads",
        "source": "producer:carry producer:stops producer:twophase fault:publisher publications",
        "source/catch_up": "catch_up fault:catch_up",
        "source/ddl": "ddl.rs ddl/transactions capture/unseen",
        "source/decoding_memory": "producer:carry producer:streamed",
        "source/failover": "fault:failover_slot fault:standby fault:hosts",
        "source/heartbeat_request": "one_tenant wait conflicts/leaving",
        "source/inventory": "out_of_sync export/migrations",
        "source/keys": "dependence partition_keys routing",
        "source/message": "logical_messages",
        "source/rolled_back": "producer:streamed logical_messages",
        "source/sequences": "sequences.rs sequences/long fault:sequences",
        "source/slot_reader": "catch_up fault:catch_up",
        "source/standby": "fault:standby fault:publisher",
        "source/standby_server": "standby_reads standby_commands",
        "stream": "producer:carry producer:streamed producer:twophase producer:restart",
        "writer": "producer:carry producer:faults producer:lanes fault:batches "
                  "fault:without_registry",
    }),
    **_map_modules("schemas/src", {
        "chain": "producer:restart producer:foreign log fault:topic",
        "change_lsns": "export/positions",
        "ddl": "ddl.rs ddl/transactions compatibility:ddl_and_export.rs",
        "envelope": "log transactions compatibility:stored.rs",
        "inventory": "out_of_sync export/migrations",
        "lanes": "producer:lanes members.rs routing",
        "notice": "producer:stops recovery.rs",
        "schema_map": "schema_map/names schema_map/refusals schema_map/rows",
        "snapshot": "copier table_sync.rs compatibility:stopped_copy.rs",
        "table": "names schemas tables values",
        "text": "names invalid_text reports",
    }),
    **_map_modules("wire/src", {
        "error": "wire: fault:connections",
        "net": "wire: consumer:silence fault:network",
        "options": "wire: fault:connections",
        "protocol": "wire: pipeline",
        "replication": "wire: producer:carry",
        "session": "wire: consumer:apply fault:hosts",
        "sql": "wire: commands",
    }),

    "export": _export("again outbox catch_up") + _STORED_EXPORT,
    "export/debezium": _scenarios("debezium.rs"),
    **{f"export/debezium/src/{name}": _scenarios("debezium/settings")
       for name in ("mask", "message", "outbox", "settings", "field_type/time")},
    "export/debezium/src/tests": (),
    "export/src/admin": _export("again services"),
    "export/src/config": _export("again outbox catch_up refusals") + _STORED_EXPORT,
    "export/src/copies": _export("again repair whole catch_up broker_limits") + _STORED_EXPORT,
    "export/src/encoders": _export("keys routes_and_masks without_registry"),
    "export/src/event_output": _export("outbox routes_and_masks"),
    "export/src/listing": _export("again derived_columns migrations repair routes_and_masks whole"),
    "export/src/pipeline": _export("services exactly_once"),
    "export/src/prepared": _export("exactly_once"),
    "export/src/producer": _export("exactly_once refused_batch broker_limits late_requests"),
    "export/src/registry_watch": _export("services"),
    "export/src/replay": _export("again exactly_once") + _STORED_EXPORT,
    "export/src/session": _export("again exactly_once"),
    "export/src/state": _export("again refusals") + _STORED_EXPORT,
    "export/src/state_topic": _export("again outbox catch_up") + _STORED_EXPORT,
    "export/src/state_topic/compaction": _export("services"),
    "export/src/table_topics": _export("other_cluster refusals routes_and_masks lost_events"),
    "export/src/takeover": _export("refusals exactly_once other_cluster expiry") + _STORED_EXPORT,
    "export/src/topics": _export("services"),
    "export/src/turns": _export("again broker_limits exactly_once"),
    "export/src/writer": _export("exactly_once outbox positions"),

    # Some tests run the commands of a page, or compare its tables with the product.
    "docs": _scenarios("recipes/inventory"),
    **{f"docs/{page}.md": _scenarios(f"recipes/inventory {names}") for page, names in {
        "guides/copy-and-resync": "recipes/by_hand",
        "guides/delay": "recipes/restore delay",
        "guides/fan-out": "recipes/by_hand",
        "guides/manual-migrations": "recipes/by_hand schema_changes/census",
        "guides/other-readers": "tutorials/life",
        "guides/outbox": "recipes/by_hand",
        "guides/poolers": "tutorials/switch",
        "guides/promotion": "recipes/restore",
        "guides/schema-changes": "recipes/by_hand",
        "guides/sequences": "recipes/node",
        "guides/several-databases": "schema_map/guide",
        "guides/sinks": "tutorials/sinks",
        "guides/switch": "tutorials/switch",
        "guides/two-way": "recipes/node",
        "operations/backups": "recipes/by_hand recipes/node backups",
        "operations/high-availability": "export/other_cluster",
        "operations/upgrading": "capture.rs",
        "reference/privileges": "recipes/by_hand",
        "start/events": "tutorials.rs export.rs",
        "start/live-migration": "tutorials/switch",
        "start/major-upgrade": "tutorials/major_upgrade",
        "start/migration": "tutorials.rs tutorials/extensions",
        "start/replica": "tutorials.rs tutorials/extensions",
    }.items()},
    **dict.fromkeys(("README.md", "CHANGELOG.md", "CONTRIBUTING.md", "LICENSE"), ()),

    "bin/demo": _scenarios("scripts"),
    "bin/package": _scenarios("installation first_steps"),
    "packaging": _scenarios("installation first_steps"),
    "packaging/helm": _faults("kubernetes"),
    "compose/monitoring/alerts.yaml": _faults("site"),
    **{f"tests/stack/{name}.py": _faults("site")
       for name in ("haproxy", "patroni", "prometheus", "site")},
    **{f"tests/stack/{name}": _scenarios("tutorials/sinks")
       for name in ("FlinkSql.java", "clickhouse.py", "flink-pom.xml", "flink.py")},
    **dict.fromkeys(("tests/src/pooler", "tests/src/receipts", "tests/stack/pgbouncer.py"),
                    _scenarios("tutorials/switch")),
    **dict.fromkeys(("tests/drivers", "tests/stack/drivers.py"),
                    _scenarios("tutorials/switch/drivers")),
    **dict.fromkeys(("tests/src/stock", "tests/stack/stock.py"),
                    _scenarios("tutorials/extensions tutorials/switch/drivers")),
    "tests/stack/systemd.py": _scenarios("installation"),
    "tests/stack/django_history.py": _scenarios("schema_map/migrations"),
    "tests/src/site": _faults("site"),
    "tests/interop": _scenarios("log"),
    **dict.fromkeys((
        ".ci", "bin/bench", "bin/fuzz", "bin/test", "compose", "producer/decode/fuzz",
        "tests/bench", "tests/long.txt", "tests/stack/affected.py", "tests/stack/history.py",
        "tests/quick.txt", "tests/soak.txt", "tests/stack/cpu.py", "tests/stack/runner.py",
        "tests/stack/suites.py", "tests/stack/targets.py",
        # These only list their modules.
        "admin/src/command.rs", "admin/src/servers.rs", "admin/src/stream.rs",
        "admin/src/schema.rs", "tests/tests/fault/main.rs", "tests/tests/scenario/main.rs"), ()),
}


def covers(module: str, path: str) -> bool:
    return path in (module, f"{module}.rs") or path.startswith(f"{module}/")


def is_test_file(path: str) -> bool:
    return "/tests/" in path and "/src/" not in path


def select_for_file(path: str, test_files: set[str]) -> set[str] | None:
    """Returns those of `test_files` that an edit of `path` affects, or None if it has no entry."""
    def find(*modules: str) -> set[str]:
        return {file for file in test_files if any(covers(module, file) for module in modules)}

    if entries := [entry for entry in TABLE if covers(entry, path)]:
        return find(*TABLE[max(entries, key=len)])
    if not is_test_file(path):
        return None
    # A helper or a fixture belongs to the nearest module that has tests.
    for module in (path.removesuffix(".rs"), *map(str, PurePosixPath(path).parents)):
        if module in (_SUITES[""], _SUITES["fault"]):
            return None
        if is_test_file(f"{module}/") and (found := find(module)):
            return found
    return set()


def select(changed: Iterable[str], test_files: set[str]) -> set[str]:
    """Returns those of `test_files` that the changed files affect."""
    return {file for path in changed for file in select_for_file(path, test_files) or ()}


def list_unmapped(changed: Iterable[str], test_files: set[str]) -> list[str]:
    """Returns the changed files that select the quick suite."""
    return [path for path in changed if select_for_file(path, test_files) is None]


def rank(changed: list[str], test_files: set[str]) -> dict[str, int]:
    """Ranks the test files: 0 if edited, 1 if an entry maps an edit to them, and 2 otherwise."""
    mapped = select(changed, test_files)
    return {file: 0 if file in changed else 1 if file in mapped else 2 for file in test_files}
