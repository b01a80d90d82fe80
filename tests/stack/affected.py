"""Says which tests on servers an edit can affect, for `bin/test --changed`.

`TABLE` maps source code to test modules. Both are paths, and a path without a suffix names a Rust
module: `a/b` covers `a/b.rs` and everything in `a/b/`. The longest matching entry decides. A file
without an entry selects all tests, as the code on the replication path must.

An entry lists the tests that are about its code, not all that execute it. Keep it to about 30
tests, so that it runs within five minutes.
"""

from collections.abc import Iterable
from pathlib import PurePosixPath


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
                          "tutorials/switch switch_commands unfinished_switch clone_inheritance"),
    "doctor": _scenarios("doctor") + _INTERFACE,
    "init": _scenarios("init_scripts first_steps keyless leaving tutorials.rs tutorials/remedies "
                       "clone_inheritance")
    + ("cli/tests/compatibility/migration.rs",),
    "promote": _scenarios("promotion delay clone_inheritance") + _faults("promotion"),
    "resync": _scenarios("recovery.rs recovery/schema copy_commands export/again")
    + _faults("unreadable_batch"),
    "schema": _scenarios("schema_changes recovery/schema"),
    "setup": _scenarios("setup copy copy_commands create_schema commands ddl_commands fan_out "
                        "clone clone_inheritance")
    + ("cli/tests/agreement.rs",),
    "status": _scenarios("commands status_page split recovery/on_error capture/drift") + _INTERFACE,
    "teardown": _scenarios("leaving advice commands fan_out conflicts/leaving tutorials/reversal"),
    "verify": _scenarios("verify reports conflicts/copies"),
    "wait": _scenarios("wait commands reports conflicts/leaving") + ("cli/tests/agreement.rs",),
}

TABLE: dict[str, tuple[str, ...]] = {
    **{f"admin/src/{name}": tests for name, tests in _COMMANDS.items()},
    **{f"cli/src/command/{name}": tests for name, tests in _COMMANDS.items()},
    "admin/src/cutover/obstacle": _scenarios("cutover promotion"),
    "admin/src/cutover/sequence_writer": _scenarios("cutover promotion sequences/migrations"),
    "admin/src/pending_clone": _scenarios("clone"),
    "admin/src/status/failover": _faults("site failover_slot"),
    "admin/src/writers": _scenarios("shared_tables table_sync/other_writers"),
    "cli/src/command/dag": _scenarios("dependence dependency_order") + _INTERFACE,
    "cli/src/command/explain": _scenarios("dependence dependency_order") + _INTERFACE,
    "cli/src/command/export": _export("again services"),
    "cli/src/command/tail": _scenarios("tail foreign_records logical_messages"),
    "cli/src/demo": _scenarios("demo"),
    "cli/src/report/page": _scenarios("status_page"),

    "export": _export("again outbox catch_up") + _STORED_EXPORT,
    "export/debezium": _scenarios("debezium.rs"),
    **{f"export/debezium/src/{name}": _scenarios("debezium/settings")
       for name in ("mask", "message", "outbox", "settings", "time_type")},
    "export/debezium/src/tests": (),
    "export/src/admin": _export("again services"),
    "export/src/copies": _export("again whole catch_up") + _STORED_EXPORT,
    "export/src/encoders": _export("keys routes_and_masks"),
    "export/src/event_output": _export("outbox routes_and_masks"),
    "export/src/listing": _export("migrations routes_and_masks whole"),
    "export/src/pipeline": _export("services exactly_once"),
    "export/src/prepared": _export("exactly_once"),
    "export/src/producer": _export("exactly_once"),
    "export/src/registry_watch": _export("services"),
    "export/src/replay": _export("again exactly_once") + _STORED_EXPORT,
    "export/src/session": _export("again exactly_once"),
    "export/src/state": _export("again refusals") + _STORED_EXPORT,
    "export/src/table_topics": _export("refusals routes_and_masks"),
    "export/src/takeover": _export("refusals exactly_once") + _STORED_EXPORT,
    "export/src/topics": _export("services"),
    "export/src/writer": _export("exactly_once outbox"),

    # Some tests run the commands of a page, or compare its tables with the product.
    "docs": _scenarios("recipes/inventory"),
    **{f"docs/{page}.md": _scenarios(f"recipes/inventory {names}") for page, names in {
        "guides/copy-and-resync": "recipes/by_hand",
        "guides/fan-out": "recipes/by_hand",
        "guides/manual-migrations": "recipes/by_hand schema_changes/census",
        "guides/outbox": "recipes/by_hand",
        "guides/promotion": "recipes/restore delay",
        "guides/schema-changes": "recipes/by_hand",
        "guides/sequences": "recipes/node",
        "guides/several-databases": "schema_map/guide",
        "guides/sinks": "tutorials/sinks",
        "guides/switch": "tutorials/switch",
        "guides/two-way": "recipes/node",
        "operations/backups": "recipes/by_hand recipes/node backups",
        "operations/upgrading": "capture.rs",
        "start/events": "tutorials.rs export.rs",
        "start/major-upgrade": "tutorials/major_upgrade",
        "start/migration": "tutorials.rs",
        "start/replica": "tutorials.rs",
    }.items()},
    **dict.fromkeys(("README.md", "CONTRIBUTING.md", "LICENSE"), ()),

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
    "tests/stack/django_history.py": _scenarios("schema_map/migrations"),
    "tests/src/site": _faults("site"),
    "tests/interop": _scenarios("log"),
    **dict.fromkeys((
        ".ci", "bin/bench", "bin/fuzz", "bin/test", "compose", "producer/decode/fuzz",
        "tests/bench", "tests/long.txt", "tests/stack/affected.py", "tests/stack/history.py",
        "tests/stack/runner.py",
        # These only list their modules.
        "tests/tests/fault/main.rs", "tests/tests/scenario/main.rs"), ()),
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
        if is_test_file(f"{module}/") and (found := find(module)):
            return found
    return set()


def select(changed: Iterable[str], test_files: set[str]) -> set[str]:
    """Returns those of `test_files` that the changed files affect."""
    selected = (select_for_file(path, test_files) for path in changed)
    return {file for some in selected for file in (test_files if some is None else some)}


def rank(changed: list[str], test_files: set[str]) -> dict[str, int]:
    """Ranks the test files: 0 if edited, 1 if an entry maps an edit to them, and 2 otherwise."""
    mapped = {file for path in changed for file in select_for_file(path, test_files) or ()}
    return {file: 0 if file in changed else 1 if file in mapped else 2 for file in test_files}
