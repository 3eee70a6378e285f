"""Run an entry of the verdict table with real processes, in its own network and PID namespaces.

`play` starts this module as the init process of those namespaces, so all other processes exit when it does.
"""

import contextlib
import functools
import itertools
import os
import re
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import msgspec
import yaml

from raftchaos.common.system.runtime_directory import RUNTIME_DIR_VARIABLE
from tests.support.processes.cluster_driver import Cluster, wait_until
from tests.support.processes.http_traffic import Sampler, probe
from tests.support.services.real_servers import nginx, postgres, reachable
from tests.system.verdicts.entries import Entry, entries

TIMEOUT_SECONDS = 400.0
"""The time limit for one entry. The longest takes half of it."""
SHOP = Path(__file__).with_name("shop.py")
PORTS = {"redis": 6379, "postgresql": 5432, "payments": 8000}
INTERVAL = 0.25
WATCH_AFTER_SECONDS = 10.0
"""The seconds for which customers are watched after the end, to detect lasting damage."""


class EntryResult(msgspec.Struct, frozen=True):
    """The result of running an entry."""

    verdict: str
    line: str
    """The line of output with the verdict, or the last line if there is no verdict."""
    before: list[str]
    """The other lines of output."""
    seconds: float
    requests: int
    bad: int
    """The number of customer requests that got no good response in time."""
    wrong: float
    """The share of bad responses, from the first to the last bad one."""
    outage: float
    """The longest time in seconds without a good response."""


def play(name: str, measure: bool = False) -> EntryResult:
    """Run an entry, and return once all of its processes have ended.

    With `measure`, nothing is evaluated, so the faults run to their end.

    Raises:
        RuntimeError: The entry could not be run. The message contains its output.
    """
    with tempfile.TemporaryDirectory(prefix="raftchaos-verdict-", ignore_cleanup_errors=True) as folder:
        Path(folder).chmod(0o711)  # PostgreSQL runs as another user
        private_folders = dict.fromkeys(
            ("HOME", "TMPDIR", "XDG_RUNTIME_DIR", "XDG_CONFIG_HOME", "XDG_STATE_HOME"), folder
        )
        environment = {key: value for key, value in os.environ.items() if not key.startswith(("RAFTCHAOS_", "XDG_"))}
        environment[RUNTIME_DIR_VARIABLE] = f"{folder}/run"
        # The entries' shell commands call `raftchaos`.
        environment["PATH"] = f"{Path(sys.executable).parent}:{environment['PATH']}"
        unshare = ("unshare", "--net", "--pid", "--mount-proc", "--fork", "--kill-child")
        process = subprocess.run(
            [*unshare, sys.executable, "-m", __spec__.name, name, *(["measure"] if measure else [])],
            env=environment | private_folders,
            capture_output=True,
            text=True,
            timeout=TIMEOUT_SECONDS,
            check=False,
        )
    if process.returncode:
        raise RuntimeError(f"{name} could not be played: {process.stderr[-3000:]}")
    return msgspec.json.decode(process.stdout.splitlines()[-1], type=EntryResult)


def _play_in_namespace(entry: Entry, measure: bool) -> EntryResult:
    folder = Path.home()
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    cluster = Cluster(folder)
    cluster.start(entry.nodes, lambda node: _proxies(entry, 10_000 * int(node.removeprefix("node-"))))
    os.environ["RAFTCHAOS_PEER"] = ",".join(f"127.0.0.1:{peer.api}" for peer in cluster.peers.values())
    servers = _start(entry, folder)  # noqa: F841  # The servers run as long as they are referenced.
    customers = None
    if entry.customers is not None:
        with contextlib.suppress(AssertionError):  # Some shops are never healthy.
            wait_until(lambda: probe(8080, entry.customers or "")[2] == 200, 15, "the shop answers")
        customers = Sampler(8080, entry.customers, INTERVAL)
    begin = time.monotonic()
    before, line, verdict = _run(entry, folder, _document(entry, measure), cluster)
    seconds = time.monotonic() - begin
    if measure:
        time.sleep(WATCH_AFTER_SECONDS)
    timeout = _customer_timeout(entry)
    requests = [] if customers is None else list(customers.samples)
    outcomes = [(start, start + elapsed, result == 200 and elapsed < timeout) for start, elapsed, result in requests]
    return EntryResult(verdict, line, before, seconds, *_summarize(outcomes))


def _proxies(entry: Entry, port_offset: int) -> list[dict[str, str]]:
    ports = {**{name: PORTS[name] for name in entry.servers}, **entry.proxies}
    return [
        {"name": name, "listen": f"127.0.0.1:{port + port_offset}", "upstream": f"127.0.0.1:{port}"}
        for name, port in ports.items()
    ]


def _start(entry: Entry, folder: Path) -> contextlib.ExitStack:
    """Start the entry's programs and wait until all listen. They end with this process at the latest."""
    stack = contextlib.ExitStack()
    for name in entry.servers:
        if name == "postgresql":
            stack.enter_context(postgres(PORTS[name]))
        else:
            _shell({"redis": "redis-server --save ''", "payments": "shop 8000"}[name])
    for name in entry.servers:  # A client whose first connection fails may exit for good.
        wait_until(functools.partial(reachable, PORTS[name]), 90, f"{name} listens")
    for line in entry.run:
        _shell(line)
    for port in re.findall(r"\bshop (\d+)", "\n".join(entry.run)):
        wait_until(functools.partial(reachable, int(port)), 90, f"a shop listens on port {port}")
    if entry.nginx:
        stack.enter_context(nginx(folder, 8080, entry.nginx))
    return stack


def _shell(line: str) -> subprocess.Popen[bytes]:
    shop = f'shop() {{ {sys.executable} {SHOP} "$@"; }}'
    return subprocess.Popen(["sh", "-c", f"{shop}\n{line}"], stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)


def _document(entry: Entry, measure: bool) -> dict[str, Any]:
    """Return the experiment's document. With `measure`, omit everything that would end its faults early."""
    spec = dict(entry.experiment)
    if measure:
        for field in ("steadyState", "assertions", "rollout", "recoveryTimeoutSeconds"):
            spec.pop(field, None)
        spec["steps"] = [
            {**{key: value for key, value in step.items() if key != "bisect"}, "ramp": {**step["bisect"], "steps": 2}}
            if "bisect" in step
            else step
            for step in spec["steps"]
        ]
    kind = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosOrchestration"}
    return {**kind, "metadata": {"name": "experiment"}, "spec": spec}


def _customer_timeout(entry: Entry) -> float:
    """Return the seconds that customers wait for a response, according to the experiment's probes."""
    probes = [http_probe for http_probe in entry.experiment.get("steadyState", ()) if http_probe["type"] == "http"]
    limits = [
        (http_probe.get("timeoutSeconds", 1), http_probe.get("expect", {}).get("maxLatencyMs", 60_000) / 1000)
        for http_probe in probes
    ]
    return min((min(pair) for pair in limits), default=5.0)


def _run(entry: Entry, folder: Path, document: dict[str, Any], cluster: Cluster) -> tuple[list[str], str, str]:
    """Run the experiment as a user would, and return the other output, the line with the verdict, and the verdict."""
    file = folder / "experiment.yaml"
    file.write_text(yaml.safe_dump(document))
    command = [sys.executable, "-m", "raftchaos.cli.main", "run", str(file), "--wait"]
    process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
    stderr_lines: list[str] = []

    def follow() -> None:
        assert process.stderr is not None
        for line in process.stderr:
            stderr_lines.append(line.strip())
            if f" {entry.when}" in line and not any(
                f" {entry.when}" in earlier_line for earlier_line in stderr_lines[:-1]
            ):
                threading.Thread(target=_interfere, args=(entry, cluster), daemon=True).start()

    follower = threading.Thread(target=follow, daemon=True)
    follower.start()
    assert process.stdout is not None
    lines = [line.strip() for line in process.stdout if line.strip()]
    process.wait()
    follower.join()
    if not lines:
        return [], " ".join(stderr_lines), "refused"
    line = next((line for line in lines if line.startswith("verdict ")), lines[-1])
    verdict = line.split()[1].rstrip(":") if line.startswith("verdict ") else line
    return [other for other in stderr_lines + lines if other != line], line, verdict


def _interfere(entry: Entry, cluster: Cluster) -> None:
    time.sleep(3)
    if entry.meanwhile:
        _shell(entry.meanwhile).wait()
    if entry.restarts:
        peer = cluster[entry.restarts]
        peer.stop()
        peer.start()


def _summarize(samples: Sequence[tuple[float, float, bool]]) -> tuple[int, int, float, float]:
    """Return the number of requests, the number of bad ones, `EntryResult.wrong` and `EntryResult.outage`."""
    bad = [index for index, (_, _, good) in enumerate(samples) if not good]
    if not bad:
        return len(samples), 0, 0.0, 0.0
    served = [samples[0][0], *(end for _, end, good in samples if good), samples[-1][1]]
    longest = max(later - earlier for earlier, later in itertools.pairwise(served))
    return len(samples), len(bad), len(bad) / (bad[-1] - bad[0] + 1), longest


if __name__ == "__main__":
    print(
        msgspec.json.encode(_play_in_namespace(entries()[sys.argv[1]], "measure" in sys.argv[2:])).decode(), flush=True
    )
    os._exit(0)  # This also ends all other processes, without waiting for them.
