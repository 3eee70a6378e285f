"""Run real peers as processes on loopback, and drive them through their API and with signals."""

import contextlib
import http.client
import json
import os
import re
import signal
import subprocess
import sys
import time
import urllib.error
from collections.abc import Callable
from pathlib import Path
from typing import Any

import psutil

from raftchaos.common.identity.unix_socket import find_socket, remove_stale_socket
from raftchaos.common.network.blocking_http import BlockingConnection, HttpEndpoint
from raftchaos.common.subprocesses.ports import free_port
from tests.support.processes.http_traffic import Sampler, Upstream, probe

_REPLICATED_RESOURCES = re.compile(r"/api/v1/(status|nodes|tasks|schedules|freezes|tokens|authority)\b")


def command_line_of(process: psutil.Process) -> list[str]:
    """Return the command line of a process, or an empty list if the process has exited."""
    try:
        return process.cmdline()
    except psutil.Error:
        return []


def wait_until(condition: Callable[[], Any], seconds: float, what: str, interval: float = 0.05) -> Any:
    """Poll `condition` and return its first true value.

    Connection errors, API errors and failed lookups count as "not yet".

    Raises:
        AssertionError: The condition was not met within `seconds`. The message quotes `what`.
    """
    deadline = time.monotonic() + seconds
    last_outcome: object = None
    while time.monotonic() < deadline:
        try:
            value = condition()
            if value:
                return value
            last_outcome = value
        except urllib.error.HTTPError as error:
            # This error holds the open response. Left to the garbage collector, it would fail some later test.
            error.close()
            last_outcome = error
        except (OSError, http.client.HTTPException, ApiError, LookupError) as error:
            last_outcome = error
        time.sleep(interval)
    raise AssertionError(f"waited {seconds} s for: {what}; last: {last_outcome!r}")


class ApiError(Exception):
    """An API response with a status of 400 or above."""

    def __init__(self, status: int, body: Any) -> None:
        super().__init__(f"{status}: {body}")
        self.status = status
        self.body = body


def call_api(port: int, method: str, path: str, body: Any = None, timeout: float = 5.0, host: str = "127.0.0.1") -> Any:
    """Send one request to a peer's API and return the body of the response, decoded if it is JSON.

    Raises:
        ApiError: The status is 400 or above.
        OSError: The connection failed.
    """
    address = f"{host}:{port}"
    connection = BlockingConnection(HttpEndpoint(address, unix_socket=find_socket(address)), timeout)
    try:
        payload = None if body is None else json.dumps(body)
        connection.request(method, path, payload, {"Content-Type": "application/json"} if payload else {})
        response = connection.getresponse()
        data = response.read()
        content_type = response.getheader("Content-Type", "")
        response_body = json.loads(data) if "json" in content_type else data.decode()
        if response.status >= 400:
            raise ApiError(response.status, response_body)
        return response_body
    finally:
        connection.close()


def run_raftchaos(*words: str, given: str = "") -> subprocess.CompletedProcess[str]:
    """Run a `raftchaos` command with `given` as its standard input."""
    command = [sys.executable, "-m", "raftchaos.cli.main", *words]
    return subprocess.run(command, input=given, capture_output=True, text=True, timeout=120, check=False)


class ReadSession:
    """Lets a test read its own writes at any peer, and never an older state than it has already seen.

    A follower answers from its own copy of the state, which can lag. Like the real client, the session therefore asks
    it to wait for the highest Raft index in any earlier response.
    """

    def __init__(self) -> None:
        self._highest_index = 0

    def call(self, port: int, method: str, path: str, body: Any = None, timeout: float = 5.0) -> Any:
        """Send a request as `call_api` does."""
        if method == "GET" and _REPLICATED_RESOURCES.match(path):
            path += f"{'&' if '?' in path else '?'}atLeast={self._highest_index}"
        response = call_api(port, method, path, body, timeout)
        if isinstance(response, dict):
            self._highest_index = max(self._highest_index, response.get("index", 0))
        return response


class PeerProcess:
    """A `raftchaos peer` process with its own ports, data directory and log file."""

    def __init__(self, name: str, root: Path, proxies: list[dict[str, str]] | None = None) -> None:
        self.name = name
        self.root = root
        self.data = root / name
        self.api = free_port()
        self.raft = free_port()
        self.config = root / f"{name}.yaml"
        self.log = root / f"{name}.log"
        self.process: subprocess.Popen[bytes] | None = None
        self.session = ReadSession()
        self.config.write_text(json.dumps({"proxies": proxies or []}))

    def command(self, join: int | None = None, extra: tuple[str, ...] = ()) -> list[str]:
        """Return the command line of this peer."""
        arguments = [
            sys.executable,
            "-m",
            "raftchaos.cli.main",
            "peer",
            "--name",
            self.name,
            "--listen",
            f"127.0.0.1:{self.api}",
            "--raft-listen",
            f"127.0.0.1:{self.raft}",
            "--data-dir",
            str(self.data),
            "--config",
            str(self.config),
        ]
        if join is not None:
            arguments += ["--join", f"127.0.0.1:{join}"]
        return [*arguments, *extra]

    def start(self, join: int | None = None, extra: tuple[str, ...] = ()) -> PeerProcess:
        """Start the process in its own session, and append its output to `log`."""
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                self.command(join, extra),
                stdout=log,
                stderr=log,
                stdin=subprocess.DEVNULL,
                start_new_session=True,
                env={**os.environ, "RAFTCHAOS_TEST_PEER": str(self.data)},
            )
        return self

    @property
    def pid(self) -> int:
        assert self.process is not None
        return self.process.pid

    def get(self, path: str, timeout: float = 5.0) -> Any:
        return self.session.call(self.api, "GET", path, timeout=timeout)

    def post(self, path: str, body: Any = None, timeout: float = 5.0) -> Any:
        return self.session.call(self.api, "POST", path, body if body is not None else {}, timeout)

    def delete(self, path: str, timeout: float = 5.0) -> Any:
        return self.session.call(self.api, "DELETE", path, timeout=timeout)

    def cli(self, *words: str) -> subprocess.CompletedProcess[str]:
        """Run a `raftchaos` command against this peer."""
        return run_raftchaos(*words, "--peer", f"127.0.0.1:{self.api}")

    def promote(self, name: str) -> None:
        """Make an observer a voter. The autopilot never gives a cluster of two peers a second voter."""
        self.post(f"/api/v1/nodes/{name}/promote")

    def status(self) -> dict[str, Any]:
        """Return the status without the warnings of other nodes, so that a frozen one causes no delay."""
        status: dict[str, Any] = self.get("/api/v1/status?otherNodes=false")
        return status

    def injected_faults(self) -> list[dict[str, Any]]:
        """Return the faults that are in effect. The API also lists those that are only recorded, but with a mark."""
        return [fault for fault in self.get("/api/v1/faults/active")["faults"] if fault["driftState"] == ""]

    def ready(self) -> bool:
        try:
            self.get("/readyz", 2.0)
        except ApiError, OSError, http.client.HTTPException:
            return False
        return True

    def children(self) -> list[psutil.Process]:
        """Return the peer's live helper processes, such as the data plane and the reaper.

        They are recognized by an environment variable that they inherit from the main process.
        """
        children = []
        for process in psutil.process_iter():
            with contextlib.suppress(psutil.Error):
                is_child = process.pid != self.pid and process.environ().get("RAFTCHAOS_TEST_PEER") == str(self.data)
                if is_child and process.status() != psutil.STATUS_ZOMBIE:
                    children.append(process)
        return children

    def signal(self, number: int) -> None:
        os.kill(self.pid, number)

    def kill(self) -> None:
        """Send SIGKILL to the main process and wait for it to exit."""
        assert self.process is not None
        self.process.kill()
        self.process.wait(10)

    def stop(self, seconds: float = 30) -> int:
        """Stop the peer gracefully and return its exit code."""
        assert self.process is not None
        self.process.terminate()
        return self.process.wait(seconds)

    def wait_exit(self, seconds: float = 20) -> int:
        assert self.process is not None
        return self.process.wait(seconds)

    def wait_childless(self, seconds: float = 20) -> None:
        """Wait until all helper processes of an exited peer are gone.

        A reaper that is still starting notices the exit a moment later.
        """
        wait_until(lambda: not self.children(), seconds, f"no process of {self.name} is left")

    def output(self) -> str:
        return self.log.read_text(errors="replace") if self.log.exists() else ""

    def end(self) -> None:
        """Kill all processes of this peer by process ID, and remove the record of its socket."""
        if self.process is None:
            return
        children = self.children()
        if self.process.poll() is None:
            with contextlib.suppress(ProcessLookupError):
                os.kill(self.pid, signal.SIGCONT)
            self.process.kill()
            self.process.wait(10)
        for child in [*children, *self.children()]:
            with contextlib.suppress(psutil.NoSuchProcess):
                child.send_signal(signal.SIGCONT)
                child.kill()
        remove_stale_socket(f"127.0.0.1:{self.api}")


def _is_promotion_due(nodes: list[dict[str, Any]], autopilot: dict[str, Any]) -> bool:
    """Return whether there are too few voters, and enough observers for the next odd number."""
    voter_count = sum(node["voter"] for node in nodes)
    candidates = [
        node for node in nodes if node["status"] == "active" and not (node["voter"] or node.get("observerOnly"))
    ]
    return autopilot["enabled"] and voter_count < autopilot["voters"] and len(candidates) > voter_count % 2


class Cluster:
    """A group of peer processes that form one cluster."""

    def __init__(self, root: Path, extra: tuple[str, ...] = ()) -> None:
        """Create an empty cluster. `extra` is appended to the command line of every peer."""
        self.root = root
        self.extra = extra
        self.peers: dict[str, PeerProcess] = {}
        self._session = ReadSession()
        self.config: dict[str, Any] = {}
        """Additional settings for the configuration file of every peer that is added."""

    def add(
        self, name: str, join: PeerProcess | None = None, proxies: list[dict[str, str]] | None = None
    ) -> PeerProcess:
        peer = PeerProcess(name, self.root, proxies)
        peer.session = self._session
        peer.config.write_text(json.dumps({"proxies": proxies or [], **self.config}))
        self.peers[name] = peer
        return peer.start(None if join is None else join.api, self.extra)

    def start(self, count: int, proxies: Callable[[str], list[dict[str, str]]] = lambda name: []) -> Cluster:
        """Start `count` peers named node-1, node-2 and so on, and wait until all are ready and registered.

        If that fails, the peers are ended, because a fixture that fails before its `yield` does not clean up.
        """
        first_peer: PeerProcess | None = None
        try:
            for number in range(1, count + 1):
                name = f"node-{number}"
                peer = self.add(name, first_peer, proxies(name))
                if first_peer is None:
                    first_peer = peer
                    wait_until(peer.ready, 60, f"{name} ready\n{peer.output()}")
            self.wait_ready()
        except BaseException:
            self.end()
            raise
        return self

    def __getitem__(self, name: str) -> PeerProcess:
        return self.peers[name]

    def running(self) -> list[PeerProcess]:
        return [peer for peer in self.peers.values() if peer.process is not None and peer.process.poll() is None]

    def wait_ready(self, seconds: float = 60) -> None:
        """Wait until every running peer is ready, sees all running peers as active, and no promotion is due."""

        def all_ready() -> bool:
            peers = self.running()
            if not all(peer.ready() for peer in peers):
                return False
            for peer in peers:
                nodes = peer.get("/api/v1/nodes")["nodes"]
                node_statuses = {node["name"]: node["status"] for node in nodes}
                if any(node_statuses.get(other.name) != "active" for other in peers):
                    return False
                has_autopilot = all(node["version"] != "0.3.0" for node in nodes)
                if has_autopilot and _is_promotion_due(nodes, peer.get("/api/v1/autopilot")):
                    return False
            return True

        try:
            wait_until(all_ready, seconds, "all peers ready")
        except AssertionError as error:
            logs = "\n".join(f"--- {peer.name}\n{peer.output()[-3000:]}" for peer in self.peers.values())
            raise AssertionError(f"{error}\n{logs}") from None

    def leader(self, seconds: float = 30, among: list[PeerProcess] | None = None) -> PeerProcess:
        """Wait until the running peers, or those in `among`, agree on one of them as leader, and return it."""

        def agreed_leader() -> PeerProcess | None:
            peers = among or self.running()
            leader_names = set()
            for peer in peers:
                leader_names.add(peer.status()["leader"])
            if len(leader_names) == 1:
                name = leader_names.pop()
                if name in self.peers and self.peers[name] in peers:
                    return self.peers[name]
            return None

        leader: PeerProcess = wait_until(agreed_leader, seconds, "one leader that all agree on")
        return leader

    def submit(self, document: dict[str, Any], peer: PeerProcess | None = None, **more: Any) -> str:
        """Submit an experiment through `peer`, or the first running peer, and return the task's ID.

        The timeout is long because a peer takes longer for its first document.
        """
        recipient = peer or self.running()[0]
        return str(recipient.post("/api/v1/tasks", {"document": document, **more}, timeout=60)["id"])

    def wait_task(self, task: str, seconds: float, peer: PeerProcess | None = None) -> dict[str, Any]:
        """Wait until a task has ended, and return it."""
        final_statuses = {"completed", "failed", "aborted", "cancelled", "halted", "revertFailed"}

        def task_if_ended() -> dict[str, Any] | None:
            view: dict[str, Any] = (peer or self.running()[0]).get(f"/api/v1/tasks/{task}")
            return view if view["status"] in final_statuses else None

        ended_task: dict[str, Any] = wait_until(task_if_ended, seconds, f"task {task} ended", 0.1)
        return ended_task

    def end(self) -> None:
        for peer in self.peers.values():
            peer.end()


class Shop:
    """A cluster in which every node has a proxy `web` to a shared upstream, with steady traffic through it.

    Requests through a node's proxy use the path `/<node name>`, so that the upstream can tell the nodes apart.
    """

    def __init__(self, cluster: Cluster, upstream: Upstream) -> None:
        self.cluster = cluster
        self.upstream = upstream
        self.ports: dict[str, int] = {}
        self.samplers: dict[str, Sampler] = {}
        self._since = 0.0

    def proxies(self, name: str) -> list[dict[str, str]]:
        """Return the proxy configuration of a node."""
        port = self.ports.setdefault(name, free_port())
        return [{"name": "web", "listen": f"127.0.0.1:{port}", "upstream": f"127.0.0.1:{self.upstream.port}"}]

    def start(self, count: int) -> Shop:
        """Start `count` peers, and wait until traffic passes through the proxy of each."""
        self.cluster.start(count, self.proxies)
        for name, port in self.ports.items():
            self.samplers[name] = Sampler(port, f"/{name}")
        wait_until(
            lambda: all(probe(port, f"/{name}")[2] == self.upstream.status for name, port in self.ports.items()),
            30,
            "every proxy relays",
        )
        return self

    def gaps(self, name: str) -> list[tuple[float, float]]:
        """Return the intervals in which a fault kept the requests through a node's proxy from the upstream.

        A gap counts only if a request failed during it, which excludes pauses of the whole machine.
        """
        failure_times = [
            started_at
            for started_at, _, result in list(self.samplers[name].samples)
            if result != 200 and started_at > self._since
        ]
        return [
            gap
            for gap in self.upstream.gaps(f"/{name}")
            if any(gap[0] <= started_at <= gap[1] for started_at in failure_times)
        ]

    def forget_gaps(self) -> None:
        """Make `gaps` ignore everything that has happened so far."""
        self._since = time.monotonic()

    def clean(self, name: str) -> bool:
        """Return whether a request through the node's proxy succeeds without delay."""
        _, seconds, status = probe(self.ports[name], f"/{name}")
        return status == 200 and seconds < 0.5

    def wait_clean(self, seconds: float = 10) -> None:
        """Wait until every proxy relays normally."""
        self.wait_clean_of(*self.ports, seconds=seconds)

    def wait_clean_of(self, *names: str, seconds: float = 10) -> None:
        """Wait until the proxies of the named nodes relay normally."""
        for name in names:
            wait_until(lambda name=name: self.clean(name), seconds, f"the proxy of {name} relays again")

    def close(self) -> None:
        for sampler in self.samplers.values():
            sampler.close()


def orchestration(
    mode: str, steps: list[dict[str, Any]], targets: dict[str, Any] | None = None, **spec: Any
) -> dict[str, Any]:
    """Return an experiment document with the given coordination mode and steps."""
    body: dict[str, Any] = {"coordinationMode": mode, "steps": steps, **spec}
    if targets is not None:
        body["targetNodes"] = targets
    return {
        "apiVersion": "raftchaos.io/v1",
        "kind": "ChaosOrchestration",
        "metadata": {"name": f"test-{mode.lower()}"},
        "spec": body,
    }


def outage(name: str, seconds: float, **more: Any) -> dict[str, Any]:
    """Return a step in which the proxy answers every request with 503, so that none reaches the upstream."""
    return {
        "name": name,
        "scenario": "http_error",
        "durationSeconds": seconds,
        "parameters": {"proxy": "web", "statusCode": 503},
        **more,
    }


def injection_counts(cluster: Cluster) -> dict[str, int]:
    """Return how often each run was injected, by run ID, according to the logs of all peers."""
    counts: dict[str, int] = {}
    for peer in cluster.peers.values():
        for line in peer.output().splitlines():
            if " injected run=" in line:
                run_id = line.split(" injected run=")[1].split()[0]
                counts[run_id] = counts.get(run_id, 0) + 1
    return counts
