"""Says which tests on servers an edit can affect, for `bin/test --changed`.

Each folder of `tests/tests/scenario` is a feature. A product source file selects the folder of each
feature whose name its path contains as whole words: `admin/src/stream/pending_clone.rs` selects
`clone`. In the same way it selects the rows of `NAMES`, which add the other tests. Any other file
selects the longest matching row of `FILES`, and a test's file selects its own tests.

A file that no rule covers selects the quick suite. So does the code that many features use: the
crate `schemas`, and the files directly in a crate's `src`.

Test modules are written as `SUITE:MODULE`, or without a suite if they are scenarios. `a/b` covers
`a/b.rs` and everything in `a/b/`. In both tables, `*` stands for any part of a path.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from functools import cache
from pathlib import PurePosixPath

SUITES = {
    "": "tests/tests/scenario",
    "cli": "cli/tests",
    "consumer": "consumer/tests/consumer",
    "fault": "tests/tests/fault",
    "producer": "producer/tests/producer",
    "upgrade": "cli/tests/*",
    "values": "tests/tests/values",
    "wire": "wire/tests/servers",
}

# Names in a source file's path, from which `src/` is left out, and the tests that they add.
NAMES = {
    # Features: their tests in other folders and suites
    "apply": "values:random fault:stops",
    "check": "commands init/keyless fault:settings cli:agreement",
    "conflicts resolution": "conflicts consumer:schema",
    "cutover clean_up": "clone/inheritance promote sequences/migrations tutorials.rs "
                        "tutorials/endings tutorials/extensions tutorials/remedies "
                        "tutorials/reversal tutorials/switch",
    "ddl": "init/keyless recipes/archive setup/migrations table_sync/own_rows.rs upgrade:capture "
           "upgrade:ddl_and_export table_sync/own_rows/migrations",
    "cutover ddl exclusion exclusions export inventory marks promote setup table_sync teardown":
        "history",
    "export": "upgrade:stored_export",
    "init": "clone/inheritance teardown/leaving tutorials.rs tutorials/extensions "
            "tutorials/remedies upgrade:migration",
    "lanes lane dag explain dependency keyplan keys route schedule diagnostics":
        "lanes producer:lanes fault:stops fault:zombies",
    "log chain envelope encoder tail topic":
        "log apply/transactions apply/values source/logical_messages producer:foreign "
        "producer:restart fault:topic fault:without_registry upgrade:stored",
    "marks out_of_sync inventory": "marks conflicts/marks export/migrations",
    "promote": "clone/inheritance fault:promotion",
    "recovery resync notice": "recovery export/again table_sync/commands producer:stops "
                              "fault:unreadable_batch",
    "schema_diff command/schema":
        "schema_diff ddl/pending recovery/schema table_sync/own_rows/commands",
    "schema_map translation": "schema_map",
    "sequences": "fault:sequences",
    "setup": "clone commands ddl/commands export/other_cluster schema_diff/create_schema "
             "status/retention table_sync/commands table_sync/copy cli:agreement",
    "source": "fault:catch_up fault:publisher",
    "standby failover": "fault:failover_slot fault:hosts fault:standby",
    "status doctor metrics page":
        "status commands ddl/capture/drift recovery/on_error upgrade:interface",
    "table_sync copies snapshot parked row_loss writers":
        "table_sync ddl/copies promote standby/reads fault:table_sync upgrade:stopped_copy",
    "teardown": "commands conflicts/leaving ddl/commands export/outbox setup/fan_out "
                "tutorials/reversal",
    "verify hold": "verify commands/reports conflicts/copies",

    # Crates and layers
    "admin/operator admin/text": "commands cutover/switch_commands init/first_steps "
                                 "table_sync/copy tutorials/terminal upgrade:interface",
    "admin/servers admin/stream producer/admin kafka/topic":
        "check clone commands cutover/unfinished_switch setup source/publications "
        "source/partition_roots source/unreplicated_rows standby/commands fault:connections "
        "fault:failover_slot fault:topic cli:agreement",
    "catalog": "ddl.rs ddl/access.rs ddl/capture/drift/pieces ddl/publications ddl/renames "
               "ddl/code ddl/trust schema_diff table_sync/first_copy",
    "cli": "commands cutover/unfinished_switch init/first_steps init/installation "
           "tutorials/terminal upgrade:interface",
    "consumer": "consumer:",
    "producer": "producer:",
    "kafka": "consumer:away consumer:login fault:batches fault:kafka fault:secured_kafka",
    "wire": "wire: apply/pipeline commands.rs consumer:apply consumer:silence producer:carry "
            "fault:connections fault:hosts fault:network",

    # Parts that are no feature
    "assembler": "source/logical_messages",
    "change_lsns": "export/positions",
    "config": "commands/refused_input init/first_steps fault:settings",
    "claim": "fault:restored",
    "database": "apply/shape apply/subscriber",
    "decoder pgoutput": "apply/statements apply/values apply/versions",
    "drift": "ddl/capture/drift ddl/pending",
    "error": "fault:stops",
    "extensions": "tutorials/extensions",
    "flight producer/writer": "export/refused_batch fault:batches fault:without_registry",
    "heartbeat_request wait": "commands conflicts/leaving cutover/one_tenant cli:agreement",
    "inspect": "check commands",
    "intake": "apply/exclusion promote/delay",
    "kafka_needs": "tutorials/platform_kafka",
    "lifecycle": "teardown upgrade:stored_phases upgrade:stream_ends",
    "pipeline": "apply/pipeline lanes/members recovery/on_error",
    "prepared": "fault:twophase",
    "registry": "log/schemas fault:hosted_registry fault:registry",
    "sandbox row_code local_views materialized_views": "ddl/code ddl/readers ddl/trust",
    "schemas/*table": "apply/names apply/tables apply/values log/schemas",
    "schemas/*text": "apply/names commands/reports table_sync/invalid_text",
    "script": "init teardown/leaving",
    "store": "upgrade:",
    "version write_gate write_watch": "cutover/switch_commands setup/migrations "
                                      "tutorials/switch/closure tutorials/write_gate",
    "worker": "apply/parallel",
}

# Files outside the product's source.
FILES = {
    # Some tests run the commands of a page, or compare its tables with the product.
    "docs": "recipes/inventory",
    **{f"docs/{page}.md": f"recipes/inventory {modules}" for page, modules in {
        "guides/copy-and-resync": "recipes/by_hand",
        "guides/delay": "recipes/restore promote/delay",
        "guides/fan-out": "recipes/by_hand",
        "guides/manual-migrations": "recipes/by_hand schema_diff/census",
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
        "operations/upgrading": "ddl/capture.rs",
        "reference/privileges": "recipes/by_hand",
        "start/events": "tutorials.rs export.rs",
        "start/live-migration": "tutorials/switch",
        "start/major-upgrade": "tutorials/major_upgrade",
        "start/migration": "tutorials.rs tutorials/extensions",
        "start/replica": "tutorials.rs tutorials/extensions",
    }.items()},
    **{path: modules for paths, modules in {
        "bin/demo": "commands/scripts",
        "bin/package packaging tests/stack/systemd.py": "init",
        "export/Cargo.toml": "export upgrade:stored_export",
        "export/debezium/Cargo.toml": "debezium",
        "packaging/helm": "fault:kubernetes",
        "compose/monitoring/alerts.yaml tests/src/site tests/stack/haproxy.py "
        "tests/stack/patroni.py tests/stack/prometheus.py tests/stack/site.py": "fault:site",
        "tests/stack/FlinkSql.java tests/stack/clickhouse.py tests/stack/flink-pom.xml "
        "tests/stack/flink.py": "tutorials/sinks",
        "tests/src/pooler tests/src/receipts tests/stack/pgbouncer.py": "tutorials/switch",
        "tests/drivers tests/stack/drivers.py": "tutorials/switch/drivers",
        "tests/src/stock tests/stack/stock.py": "tutorials/extensions tutorials/switch/drivers",
        "tests/stack/django_history.py": "schema_map/migrations",
        "tests/interop": "log",
        "examples": "lanes/example",
        ".ci CHANGELOG.md CONTRIBUTING.md LICENSE README.md bin/bench bin/fuzz bin/test "
        "clippy.toml compose producer/decode/fuzz tests/bench tests/long.txt tests/quick.txt "
        "tests/soak.txt tests/stack/affected.py tests/stack/cpu.py tests/stack/history.py "
        "tests/stack/progress.py tests/stack/runner.py tests/stack/suites.py "
        "tests/stack/targets.py tests/tests/fault/main.rs tests/tests/scenario/main.rs": "",
    }.items() for path in paths.split()},
}


@dataclass
class Selection:
    """The test files that edits affect, and the edited files that also select the quick suite."""

    test_files: set[str] = field(default_factory=set)
    quick_for: list[str] = field(default_factory=list)


def locate(module: str) -> str:
    """Returns the path of a test module of the tables."""
    suite, _, name = module.rpartition(":")
    return str(PurePosixPath(SUITES[suite], name))


@cache
def covers(module: str, path: str) -> bool:
    return any(fnmatchcase(path, pattern) for pattern in (module, f"{module}.rs", f"{module}/*"))


def has_name(path: str, name: str) -> bool:
    return fnmatchcase("/" + path.replace("/src/", "/"), f"*[/_]{name}[/_.]*")


def is_test_file(path: str) -> bool:
    return "/tests/" in path and "/src/" not in path


def is_product_source(path: str) -> bool:
    return "/src/" in path and not path.startswith("tests/")


def is_shared_source(path: str) -> bool:
    return path.startswith("schemas/src/") or PurePosixPath(path).parent.name == "src"


def list_features(test_files: Iterable[str]) -> set[str]:
    scenarios = (PurePosixPath(file) for file in test_files if covers(SUITES[""], file))
    return {file.relative_to(SUITES[""]).parts[0].removesuffix(".rs") for file in scenarios}


def find_files(modules: Iterable[str], test_files: set[str]) -> set[str]:
    return {file for module in set(modules) for file in test_files if covers(module, file)}


def select_for_file(path: str, test_files: set[str]) -> set[str] | None:
    """Returns those of `test_files` that an edit of `path` affects. None means no rule."""
    if is_product_source(path):
        rows = [feature for feature in list_features(test_files) if has_name(path, feature)]
        rows += [modules for names, modules in NAMES.items()
                 if any(has_name(path, name) for name in names.split())]
        return find_files(map(locate, " ".join(rows).split()), test_files) if rows else None
    if entries := [entry for entry in FILES if covers(entry, path)]:
        return find_files(map(locate, FILES[max(entries, key=len)].split()), test_files)
    if not is_test_file(path):
        return None
    # A helper or a fixture belongs to the nearest module that has tests.
    for module in (path.removesuffix(".rs"), *map(str, PurePosixPath(path).parents)):
        if module in (SUITES[""], SUITES["fault"]):
            return None
        if is_test_file(f"{module}/") and (found := find_files([module], test_files)):
            return found
    return set()


def select(changed: Iterable[str], test_files: set[str]) -> Selection:
    selection = Selection()
    for path in changed:
        found = select_for_file(path, test_files)
        selection.test_files |= found or set()
        if found is None or (is_product_source(path) and is_shared_source(path)):
            selection.quick_for.append(path)
    return selection


def rank(changed: list[str], test_files: set[str]) -> dict[str, int]:
    """Ranks the test files: 0 if edited, 1 if an edit selects them, and 2 otherwise."""
    selected = select(changed, test_files).test_files
    return {file: 0 if file in changed else 1 if file in selected else 2 for file in test_files}
