"""Builds the test executables that a run of `bin/test` needs, and the binary under test.

Every command selects the whole workspace. Cargo unites the features of the selected crates, so any
other selection would build the dependencies again.
"""

import json
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path

from . import building, runner
from .report import Failure

OPTIMIZED = ("--config", ".cargo/optimized.toml")
CONTAINERS = ("--features", "walbraid-tests/containers")
# No target is a benchmark, so --benches builds nothing. It selects the features of the tests.
BINARY = ("--bin", "walbraid", "--benches")


@dataclass(frozen=True)
class TestTarget:
    """A Cargo target that can have tests."""

    name: str
    kind: str
    layer: str
    main_file: Path

    def list_options(self) -> list[str]:
        """Returns Cargo's options for this target. It cannot select a single library."""
        return ["--lib"] if self.kind == "lib" else [f"--{self.kind}", self.name]

    def read_sources(self) -> str:
        is_root = self.main_file.name in ("lib.rs", "main.rs")
        folder = self.main_file.parent if is_root else self.main_file.with_suffix("")
        files = {self.main_file, *folder.rglob("*.rs")}
        return "".join(file.read_text(encoding="utf-8") for file in files)

    def may_have_test(self, filters: list[str]) -> bool:
        """A test's name consists of names that its target's sources contain."""
        sources = self.read_sources()
        return any(all(part in sources for part in word.split(":")) for word in filters)


def list_targets(root: Path) -> list[TestTarget]:
    command = ["cargo", "metadata", "--locked", "--no-deps", "--format-version=1"]
    done = subprocess.run(command, cwd=root, stdout=subprocess.PIPE, text=True, check=False)
    if done.returncode != 0:
        raise Failure("cargo cannot read the workspace")
    found = []
    for package in json.loads(done.stdout)["packages"]:
        crate = Path(package["manifest_path"]).parent
        for target in package["targets"]:
            name = target["name"]
            kind = target["kind"][0]
            if target["test"]:
                layer = runner.find_layer(root, crate, name, kind)
                found.append(TestTarget(name, kind, layer, Path(target["src_path"])))
    return found


def select_targets(targets: list[TestTarget], layers: list[str],
                   filters: list[str]) -> list[TestTarget]:
    """Returns the targets of these layers that may have a test whose name contains a filter."""
    return [target for target in targets
            if target.layer in layers and (not filters or target.may_have_test(filters))]


def build(root: Path, layers: list[str], filters: list[str], cargo_options: list[str],
          environment: dict[str, str]) -> list[runner.Executable]:
    """Builds the selected targets, and returns their executables."""
    def run_cargo(*arguments: str) -> list[runner.Executable]:
        command = ["cargo", *arguments, "--locked", "--workspace", *cargo_options]
        print(f"test: {' '.join(command)}", file=sys.stderr, flush=True)
        command.append("--message-format=json-render-diagnostics")
        with tempfile.TemporaryFile("w+", encoding="utf-8") as messages:
            if building.build("test", command, cwd=root, env=environment, stdout=messages) != 0:
                raise Failure("the build failed")
            messages.seek(0)
            return runner.executables(root, messages)

    building.require()
    targets = list_targets(root)
    selected = select_targets(targets, layers, filters)
    if not selected:
        raise Failure(f"no test's name contains {' or '.join(filters)}")
    if selected == targets:
        # Cargo builds the binary for the tests of its own crate.
        return run_cargo("test", "--no-run", "--tests")
    options = dict.fromkeys(tuple(target.list_options()) for target in selected)
    executables = run_cargo("test", "--no-run", *(word for one in options for word in one))
    # The style tests need no servers, but they read the binary's help.
    if any(one.needs_servers or one.layer == "style" for one in executables):
        run_cargo("build", *BINARY)
    return executables
