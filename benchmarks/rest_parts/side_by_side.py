"""Measure a resting observer of each of two installations at the same time, in clusters of three voters with TLS."""

from __future__ import annotations

import contextlib
import json
import os
import re
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

import psutil

from benchmarks.processes import cpu, set_niceness

VOTERS = ("a", "b", "c")
OBSERVER = "observer"
SETTLE_SECONDS = 60.0
"""The time until the heartbeats have reached their longest interval after the last change of the log."""
SAMPLE_SECONDS = 2.0
LEADER_SECONDS = 60.0
"""The time for which the leader is measured, both without and with the stand-ins."""
SEGMENT_HEADER_BYTES = 66  # Ethernet, IPv4, and TCP with timestamps.
COMMAND_TIMEOUT_SECONDS = 120.0
JOIN_SECONDS_PER_STAND_IN = 5.0
STAND_IN_NICENESS = -5  # They share one process, and would all lose their connections if it had to wait.
STAND_INS = Path(__file__).with_name("stand_ins.py")


class RestingCluster:
    """Three voters and an observer of one installation, on the loopback interface."""

    def __init__(self, environment: Path, folder: Path, first_port: int, stack: contextlib.ExitStack) -> None:
        """Start the peers of the virtual environment `environment`. `stack` stops them."""
        self._programs = environment.absolute() / "bin"
        self._folder = folder
        self._stack = stack
        self._ports = {name: first_port + 2 * index for index, name in enumerate((*VOTERS, OBSERVER))}
        self._token_file = folder / "token"
        self.peers: dict[str, psutil.Process] = {}
        folder.mkdir()
        founder, *others = VOTERS
        self._start_peer(founder)
        self._token_file.touch(0o600)
        token = re.search(r"rcj1\S+", self.ask(founder, "token", "create", "--join", "--ttl", "24h"))
        assert token is not None
        self._token_file.write_text(token.group())
        join = ("--join", self._address(founder), "--token-file", str(self._token_file))
        for name in others:
            self._start_peer(name, *join)
        self._start_peer(OBSERVER, *join, "--observer")

    @property
    def observer(self) -> psutil.Process:
        """The observer's main process."""
        return self.peers[OBSERVER]

    def leader(self) -> psutil.Process:
        """Return the leader's main process."""
        status = json.loads(self.ask(VOTERS[0], "status", "--output", "json"))
        assert len(status["quorum"]["voters"]) == len(VOTERS), status["quorum"]
        return self.peers[status["leader"]]

    def add_stand_ins(self, count: int, *options: str, program: Path = STAND_INS, name: str = "stand-ins") -> None:
        """Add further observers, and wait until they have registered. Their program writes to the file NAME.log."""
        folder = self._folder / name
        folder.mkdir()
        arguments = (program, str(count), self._address(VOTERS[0]), self._token_file, folder, *options)
        process = self._start(name, self._programs / "python", *arguments)
        set_niceness(process.pid, STAND_IN_NICENESS)
        deadline = time.monotonic() + count * JOIN_SECONDS_PER_STAND_IN
        while "registered\n" not in (output := (self._folder / f"{name}.log").read_text()):
            if process.poll() is not None or time.monotonic() > deadline:
                raise RuntimeError(f"the stand-ins did not register:\n{output[-3000:]}")
            time.sleep(1.0)

    def _address(self, name: str) -> str:
        return f"127.0.0.1:{self._ports[name]}"

    def _start_peer(self, name: str, *options: str) -> None:
        addresses = ("--listen", self._address(name), "--raft-listen", f"127.0.0.1:{self._ports[name] + 1}")
        identity = ("--name", name, "--data-dir", self._folder / name)
        process = self._start(name, self._programs / "raftchaos", "peer", *identity, *addresses, *options)
        self.peers[name] = psutil.Process(process.pid)
        self.ask(name, "status", "--wait")

    def _start(self, name: str, *command: str | Path) -> subprocess.Popen[bytes]:
        with (self._folder / f"{name}.log").open("wb") as log:
            process = subprocess.Popen(command, cwd=self._folder, stdout=log, stderr=log, start_new_session=True)
        self._stack.callback(process.wait, COMMAND_TIMEOUT_SECONDS)
        self._stack.callback(process.terminate)
        return process

    def ask(self, peer: str, *arguments: str) -> str:
        """Run a command against a peer, and return its output."""
        return subprocess.run(
            [self._programs / "raftchaos", *arguments],
            env=os.environ | {"RAFTCHAOS_PEER": self._address(peer)},
            cwd=self._folder,
            stdout=subprocess.PIPE,
            text=True,
            check=True,
            timeout=COMMAND_TIMEOUT_SECONDS,
        ).stdout


class GrowthCounter:
    """Adds up the growth of counters that come and go, such as those of threads or connections."""

    def __init__(self, readings: dict[str, int]) -> None:
        self._initial_total = sum(readings.values())
        self._latest = readings

    def add(self, readings: dict[str, int]) -> None:
        """Record the present value of each counter. One that is missing keeps its last value."""
        self._latest |= readings

    @property
    def growth(self) -> int:
        """The growth of all counters since the first readings."""
        return sum(self._latest.values()) - self._initial_total


class ObserverMeter:
    """Measures all processes of a peer, from its creation on."""

    def __init__(self, main: psutil.Process) -> None:
        self._main = main
        self._started_at = time.monotonic()
        self._initial_cpu = cpu([main])
        self._wakeups = GrowthCounter(dict(self._read_wakeups()))
        self._bytes = GrowthCounter(dict(self._read_bytes()))
        self._mebibytes: list[float] = []

    def sample(self) -> None:
        """Take the readings that a process or connection would take with it when it ends."""
        self._wakeups.add(dict(self._read_wakeups()))
        self._bytes.add(dict(self._read_bytes()))
        kibibytes = sum(_read_field(Path(f"/proc/{pid}/status"), "RssAnon") for pid in self._pids())
        self._mebibytes.append(kibibytes / 1024)

    def figures(self) -> dict[str, float]:
        """Return the figures so far. The median of the memory is that between fits."""
        seconds = time.monotonic() - self._started_at
        return {
            "memory_mib": statistics.median(self._mebibytes),
            "peak_memory_mib": max(self._mebibytes),
            "cpu_percent": 100 * (cpu([self._main]) - self._initial_cpu) / seconds,
            "bytes_per_second": self._bytes.growth / seconds,
            "wakeups_per_second": self._wakeups.growth / seconds,
        }

    def _pids(self) -> list[int]:
        return [process.pid for process in (self._main, *self._main.children(recursive=True))]

    def _read_wakeups(self) -> Iterator[tuple[str, int]]:
        for pid in self._pids():
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                for status in Path(f"/proc/{pid}/task").glob("*/status"):
                    if switches := _read_field(status, "voluntary_ctxt_switches"):
                        yield str(status), switches

    def _read_bytes(self) -> Iterator[tuple[str, int]]:
        """Yield the bytes in both directions of each TCP connection of the main process, including headers."""
        listing = subprocess.check_output(["ss", "-tinpHO"], text=True, timeout=COMMAND_TIMEOUT_SECONDS)
        for line in listing.splitlines():
            if f"pid={self._main.pid}," not in line:
                continue
            counts = {name: int(value) for name, value in re.findall(r" (\w+):(\d+)(?= )", line)}
            payload_bytes = counts.get("bytes_sent", 0) + counts.get("bytes_received", 0)
            segments = counts.get("segs_out", 0) + counts.get("segs_in", 0)
            _state, _received, _sent, local, remote, *_ = line.split()
            yield f"{local} {remote}", payload_bytes + segments * SEGMENT_HEADER_BYTES


def _read_field(status: Path, name: str) -> int:
    """Return a number from a status file in /proc, or 0 if the process has ended."""
    try:
        match = re.search(rf"^{name}:\s*(\d+)", status.read_text(), re.MULTILINE)
    except FileNotFoundError, ProcessLookupError:
        return 0
    return int(match.group(1)) if match else 0


def measure_observers(clusters: Sequence[RestingCluster], seconds: float) -> list[dict[str, float]]:
    """Return the figures of each cluster's observer."""
    meters = [ObserverMeter(cluster.observer) for cluster in clusters]
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        time.sleep(SAMPLE_SECONDS)
        for meter in meters:
            meter.sample()
    return [meter.figures() for meter in meters]


def measure_leaders(clusters: Sequence[RestingCluster]) -> list[float]:
    """Return the percentage of a core that the main process of each leader uses. An election repeats the attempt."""
    for _ in range(3):
        leaders = [cluster.leader() for cluster in clusters]
        before = [sum(leader.cpu_times()[:2]) for leader in leaders]
        time.sleep(LEADER_SECONDS)
        after = [sum(leader.cpu_times()[:2]) for leader in leaders]
        if leaders == [cluster.leader() for cluster in clusters]:
            return [100 * (last - first) / LEADER_SECONDS for first, last in zip(before, after, strict=True)]
    raise RuntimeError("the leaders keep changing; measure on a machine that is less busy")


def measure_cost_of_observers(clusters: Sequence[RestingCluster], stand_ins: int) -> list[float]:
    """Return the percentage of a core that one observer costs the leader, for each of two clusters.

    The same work takes more CPU time on a busy machine. So the stand-ins join one cluster at a time, and the change in
    the other cluster's leader says by how much the machine has changed.
    """
    costs = [0.0, 0.0]
    before = measure_leaders(clusters)
    for changed, unchanged in ((1, 0), (0, 1)):
        clusters[changed].add_stand_ins(stand_ins)
        time.sleep(SETTLE_SECONDS)
        after = measure_leaders(clusters)
        print(f"the leaders: {before}, and with more stand-ins {after}", file=sys.stderr, flush=True)
        expected = before[changed] * after[unchanged] / before[unchanged]
        costs[changed] = (after[changed] - expected) / stand_ins
        before = after
    return costs


def compare(
    environments: Sequence[Path], folder: Path, *, seconds: float, stand_ins: int, first_port: int
) -> list[dict[str, float]]:
    """Return the figures of each installation. The leaders are measured afterwards, unless `stand_ins` is 0."""
    with contextlib.ExitStack() as stack:
        clusters = [
            RestingCluster(environment, folder / str(index), first_port + 10 * index, stack)
            for index, environment in enumerate(environments)
        ]
        time.sleep(SETTLE_SECONDS)
        results = measure_observers(clusters, seconds)
        print(f"the observers: {json.dumps(results)}", file=sys.stderr, flush=True)
        if not stand_ins:
            return results
        for figures, cost in zip(results, measure_cost_of_observers(clusters, stand_ins), strict=True):
            figures["leader_cpu_percent_per_observer"] = cost
        return results
