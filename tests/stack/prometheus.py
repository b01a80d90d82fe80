"""Prometheus with the shipped alerts. It scrapes one walbraid process, on the port `metrics`."""

import json
import signal
from pathlib import Path

from . import processes, web
from .layout import Stack

READY_S = 90
STOP_S = 10
CLEAN_STOP = signal.SIGTERM
INTERVAL = "3s"
ALERTS = Path(__file__).resolve().parents[2] / "compose/monitoring/alerts.yaml"


def url(stack: Stack) -> str:
    return f"http://127.0.0.1:{stack.ports['prometheus']}"


def target(stack: Stack) -> str:
    """The value for walbraid's `metrics.listen`."""
    return f"127.0.0.1:{stack.ports['metrics']}"


def start(stack: Stack, name: str) -> None:
    """Starts the server and waits until it answers queries."""
    job = {"job_name": "walbraid", "static_configs": [{"targets": [target(stack)]}]}
    settings = stack.home / "prometheus.yaml"
    settings.write_text(json.dumps({
        "global": {"scrape_interval": INTERVAL, "evaluation_interval": INTERVAL},
        "rule_files": [str(ALERTS)], "scrape_configs": [job]}, indent=2), encoding="utf-8")
    process = processes.start(stack, name, [
        "prometheus", f"--config.file={settings}", f"--storage.tsdb.path={stack.home / name}",
        f"--web.listen-address=127.0.0.1:{stack.ports[name]}"])
    processes.wait_until_ready(stack, name, process,
                               lambda: web.ask(f"{url(stack)}/-/ready") is not None, READY_S)
