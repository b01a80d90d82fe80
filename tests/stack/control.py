"""What `bin/stack` does: up, down, env, start, stop or kill of one server, and a change of primary.

Servers are independent of one another, so they start and stop side by side. Every command holds
the stack's lock, so that two commands on one stack run one after the other.
"""

import shlex
import signal
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from . import (binaries, certificates, etcd, haproxy, kafka, layout, packages, patroni, ports,
               postgres, processes, prometheus, registry, runtimes)
from .report import Failure, say

_MODULES = {"publisher": postgres, "subscriber": postgres, "kafka": kafka, "registry": registry,
            "etcd": etcd, "haproxy": haproxy, "prometheus": prometheus,
            **dict.fromkeys(layout.NODES, patroni), **dict.fromkeys(layout.BROKERS, kafka)}


def up(stack, versions, names=layout.SERVERS):
    """Makes the stack if it is not there, and starts those of its servers that do not run."""
    with _locked(stack, make=True):
        if stack.exists():
            _same_kind(stack.load(), is_site=False)
            _same_versions(stack, versions)
        else:
            stack.versions = {name: major or 18 for name, major in versions.items()}
            ports.choose(stack)
        packages.require(packages.SERVERS)
        stack.make_home(postgres.system_user().uid)
        certificates.make(stack)
        for major in sorted(set(stack.versions.values())):
            binaries.postgres(major)
        for name in set(names) & {"kafka", "registry"}:
            runtimes.find_java()
            getattr(binaries, name)()
        _side_by_side(stack, _start, names)
        (stack.directory / "env").write_text(exports(stack), encoding="utf-8")


def up_site(stack):
    """The same for the production site. It also waits for both standbys and all brokers."""
    with _locked(stack, make=True):
        if stack.exists():
            _same_kind(stack.load(), is_site=True)
        else:
            ports.choose(stack, ports.SITE_NAMES)
        packages.require(packages.SITE)
        stack.make_home(postgres.system_user().uid)
        patroni.find_programs()
        runtimes.find_java()
        binaries.kafka()
        binaries.registry()
        _side_by_side(stack, _start, stack.servers)
        for side in patroni.SIDES:
            patroni.find_standby(stack, side)
        for name in layout.BROKERS:
            sees_all = partial(kafka.ready, stack.ports[name], len(layout.BROKERS))
            processes.wait_for("all brokers", sees_all, kafka.READY_S)
        (stack.directory / "env").write_text(exports(stack), encoding="utf-8")


def _same_kind(stack, is_site):
    if stack.is_site != is_site:
        raise Failure(f"{stack.directory} was made {'with' if stack.is_site else 'without'} "
                      "--site; use another directory, or bin/stack down --remove first")


def _same_versions(stack, versions):
    for name, major in versions.items():
        if major and stack.versions[name] != major:
            raise Failure(
                f"{stack.directory} has a {name} of version {stack.versions[name]}; "
                "another version wants another directory, or bin/stack down --remove first")


def down(stack, remove):
    """Ends every server of the stack; with `remove` its files too."""
    if not stack.exists():
        return
    with _locked(stack):
        stack.load()
        _side_by_side(stack, _halt if stack.is_site else _stop, stack.servers)
        if remove:
            stack.remove()
            ports.release(stack)


def variables(stack):
    """The variables by which tests, demo and benchmarks find the servers."""
    url = patroni.url if stack.load().is_site else postgres.url
    return {
        "WALBRAID_PUBLISHER_URL": url(stack, "publisher"),
        "WALBRAID_SUBSCRIBER_URL": url(stack, "subscriber"),
        "WALBRAID_KAFKA": kafka.address(stack),
        "WALBRAID_REGISTRY_URL": registry.url(stack),
        "WALBRAID_STACK_DIR": str(stack.directory),
    }


def tell(stack):
    """Says where each server is, and what goes on from here."""
    where = variables(stack)
    for name, key in (("publisher", "PUBLISHER_URL"), ("subscriber", "SUBSCRIBER_URL"),
                      ("kafka", "KAFKA"), ("registry", "REGISTRY_URL")):
        say(f"{name:<10}  {where[f'WALBRAID_{key}']}")
    if stack.is_site:
        say(f"haproxy     {postgres.url(stack, 'haproxy')}")
        say(f"prometheus  {prometheus.url(stack)}, for metrics.listen={prometheus.target(stack)}")
    directory = shlex.quote(str(stack.directory))
    program = shlex.quote(str(Path(__file__).resolve().parents[2] / "bin/stack"))
    say(f"logs        {directory}/*.log")
    say(f'variables   eval "$({program} env --dir {directory})"')
    say(f"to end it   {program} down --dir {directory}")


def exports(stack):
    """The same as lines for a shell."""
    lines = (f"export {key}={shlex.quote(value)}\n" for key, value in variables(stack).items())
    return "".join(lines)


def one(stack, action, name):
    """start, stop or kill of one server."""
    with _locked(stack):
        if name not in stack.load().servers:
            raise Failure(f"{stack.directory} has no {name}, but {', '.join(stack.servers)}")
        {"start": _start, "stop": _stop, "kill": _kill}[action](stack, name)


def change_primary(stack, action, side):
    """switchover or failover of one side of the site. Returns the former primary."""
    with _locked(stack):
        _same_kind(stack.load(), is_site=True)
        change = {"switchover": patroni.switch_over, "failover": patroni.fail_over}[action]
        return change(stack, side)


def _start(stack, name):
    if processes.running(stack, name) is None:
        # On the site, PostgreSQL can outlive its Patroni and keep the port.
        if name not in layout.NODES:
            ports.require_free(stack, name)
        _MODULES[name].start(stack, name)


def _stop(stack, name):
    module = _MODULES[name]
    if not processes.stop(stack, name, module.CLEAN_STOP, module.STOP_S):
        say(f"{name} did not stop within {module.STOP_S} s and was killed")
    _halt(stack, name)


def _kill(stack, name):
    (patroni.kill if name in layout.NODES else processes.kill)(stack, name)


def _halt(stack, name):
    """Ends a server at once. Clean stops of a whole cluster would wait for one another."""
    if name in layout.NODES:
        patroni.kill(stack, name, signal.SIGQUIT)
    else:
        processes.kill(stack, name)


def _side_by_side(stack, act, names):
    with ThreadPoolExecutor(len(names)) as pool:
        results = [pool.submit(act, stack, name) for name in names]
    failures = [str(error) for result in results if (error := result.exception())]
    if failures:
        raise Failure("\n".join(failures))


def _locked(stack, make=False):
    if make:
        stack.directory.mkdir(parents=True, exist_ok=True)
    elif not stack.exists():
        raise Failure(f"there is no stack in {stack.directory}; bin/stack up makes one")
    return layout.held(stack.directory / "lock")
