"""Clusters of raftchaos and of etcd on loopback, with their default settings and one interface."""

import abc
import contextlib
import gzip
import http.client
import json
import ssl
import time
from collections.abc import Mapping
from typing import Any, ClassVar, Self

import psutil

from benchmarks.processes import cpu
from benchmarks.suite.checks import WorkNotDone
from benchmarks.suite.workbench import TIMEOUT_SECONDS, Argument, Finished, Server, Workbench, wait_until
from raftchaos.common.subprocesses.ports import free_port
from tests.support.requirements import find_program

OBSERVER = "observer"
_QUIET_SECONDS = 0.2
_MAX_QUIET_SHARE = 0.15
"""A resting peer uses a few percent of a core."""


class Connection:
    """An HTTP connection to a port on loopback, which is kept alive and is opened again after an error."""

    def __init__(
        self,
        port: int,
        *,
        tls: ssl.SSLContext | None = None,
        headers: Mapping[str, str] | None = None,
        timeout: float = TIMEOUT_SECONDS,
    ) -> None:
        self.url = f"{'https' if tls else 'http'}://127.0.0.1:{port}"
        self.headers = {"Content-Type": "application/json", **(headers or {})}
        if tls is None:
            self._connection = http.client.HTTPConnection("127.0.0.1", port, timeout=timeout)
        else:
            self._connection = http.client.HTTPSConnection("127.0.0.1", port, timeout=timeout, context=tls)

    def close(self) -> None:
        """Close the connection, until the next request."""
        self._connection.close()

    def request(self, method: str, path: str, body: str | None = None, *, accepts_gzip: bool = False) -> bytes:
        """Return the body of a response. Raise `WorkNotDone` if there is none, or if its status is an error."""
        headers = self.headers | {"Accept-Encoding": "gzip" if accepts_gzip else "identity"}
        try:
            self._connection.request(method, path, body and body.encode(), headers)
            response = self._connection.getresponse()
            content = response.read()
        except (OSError, http.client.HTTPException) as error:
            self.close()
            raise WorkNotDone(f"{method} {path} got no response: {error!r}") from error
        if response.status >= http.HTTPStatus.BAD_REQUEST:
            raise WorkNotDone(f"{method} {path} got {response.status}: {content[:400].decode(errors='replace')}")
        return gzip.decompress(content) if response.getheader("Content-Encoding") == "gzip" else content

    def get(self, path: str) -> Any:
        """Return the JSON at a path."""
        return json.loads(self.request("GET", path))

    def post(self, path: str, body: object) -> Any:
        """Send JSON, and return the JSON of the response."""
        return json.loads(self.request("POST", path, json.dumps(body)))

    def scrape(self) -> list[bytes]:
        """Fetch the metrics as Prometheus does, and return a line for each series."""
        lines = self.request("GET", "/metrics", accepts_gzip=True).splitlines()
        return [line for line in lines if not line.startswith(b"#")]


class Cluster(contextlib.ExitStack, abc.ABC):
    """A Raft cluster, which runs from the start of a `with` block to its end."""

    write_path: ClassVar[str]
    write_body: ClassVar[str]
    """A POST that appends one entry to the log, as a format string for a number that makes it unique."""

    def __init__(self, bench: Workbench, voters: int = 1, has_observer: bool = False) -> None:
        super().__init__()
        self.voters = [f"node-{number}" for number in range(1, voters + 1)]
        self.names = [*self.voters, OBSERVER] if has_observer else self.voters
        self.servers: dict[str, Server] = {}
        self._bench = bench
        self._folder = bench.new_folder()
        self._api_ports = {name: free_port() for name in self.names}
        self._raft_ports = {name: free_port() for name in self.names}

    def __enter__(self) -> Self:
        try:
            self._found()
        except BaseException:
            self.close()
            raise
        return self

    @property
    def processes(self) -> list[psutil.Process]:
        """The main process of each member."""
        return [server.process for server in self.servers.values()]

    def follower(self) -> str:
        """Return the name of a voter that is not the leader."""
        leader = self.leader()
        return next(name for name in self.voters if name != leader)

    def connect(self, name: str, timeout: float = TIMEOUT_SECONDS) -> Connection:
        """Return a new connection to the API of a member."""
        connection = Connection(self._api_ports[name], timeout=timeout, **self._credentials())
        self.callback(connection.close)
        return connection

    def start(self, name: str) -> None:
        """Start a member, also after it was killed, and wait until it listens."""
        self.servers[name] = self.enter_context(self._bench.start(name, *self._command(name)))
        self.servers[name].wait_for_port(self._api_ports[name])

    def wait_until_ready(self, name: str) -> None:
        """Wait until a member knows the leader and has caught up."""
        connection = self.connect(name)

        def is_ready() -> bool:
            with contextlib.suppress(WorkNotDone):
                return self._is_ready(connection)
            return False

        self.servers[name].wait_until(is_ready, f"{name} is ready")

    @abc.abstractmethod
    def leader(self) -> str:
        """Return the name of the leader."""

    @abc.abstractmethod
    def log_index(self) -> int:
        """Return the index of the last committed entry."""

    @abc.abstractmethod
    def _found(self) -> None: ...

    @abc.abstractmethod
    def _command(self, name: str) -> list[Argument]: ...

    @abc.abstractmethod
    def _is_ready(self, connection: Connection) -> bool: ...

    def _credentials(self) -> dict[str, Any]:
        return {}


class Peers(Cluster):
    """Peers of raftchaos, with TLS and tokens. Commands and requests go to the first."""

    write_path = "/api/v1/autopilot"
    write_body = '{"removeAfterSeconds": 1%06d}'

    def __init__(self, bench: Workbench, voters: int = 1, has_observer: bool = False) -> None:
        super().__init__(bench, voters, has_observer)
        self.address = f"127.0.0.1:{self._api_ports[self.names[0]]}"
        self.toxiproxy_port = free_port()
        self._join_token_file = self._folder / "join-token"

    @property
    def api(self) -> Connection:
        """The connection to the first peer, after a new handshake, since the peer closes idle connections."""
        self._api.close()
        self._api.request("GET", "/healthz")
        return self._api

    def command(self, *arguments: Argument, **options: Any) -> Finished:
        """Run and measure a command that calls the cluster."""
        command = ("env", f"RAFTCHAOS_PEER={self.address}", self._bench.installation.raftchaos, *arguments)
        return self._bench.run(*command, servers=self.processes, **options)

    def python(self, function: str, *arguments: Argument) -> Finished:
        """Run and measure a function of `programs/python_api.py` that calls the cluster."""
        return self._bench.python(function, self.address, *arguments, servers=self.processes)

    def add_proxies(self, count: int, upstream_port: int) -> list[int]:
        """Add the proxies proxy-0, proxy-1 and so on to the first peer, and return their ports."""
        api = self.api
        ports = []
        for number in range(count):
            proxy = {"name": f"proxy-{number}", "listen": "127.0.0.1:0", "upstream": f"127.0.0.1:{upstream_port}"}
            ports.append(int(api.post("/api/v1/proxies", proxy)["listen"].rpartition(":")[2]))
        return ports

    def settle(self) -> None:
        """Wait until the peers have finished their background work, so that it is not charged to a measurement."""

        def is_quiet() -> bool:
            before = cpu(self.processes)
            time.sleep(_QUIET_SECONDS)
            return cpu(self.processes) - before < _MAX_QUIET_SHARE * _QUIET_SECONDS

        wait_until(is_quiet, "the peers are quiet", pause_seconds=0)

    def status(self) -> Any:
        """Return the status of the cluster."""
        return self.api.get("/api/v1/status?consistency=strong")

    def leader(self) -> str:
        return self.status()["leader"]

    def log_index(self) -> int:
        return self.status()["commitIndex"]

    def _found(self) -> None:
        founder, *others = self.names
        self.start(founder)
        self.command("status", "--wait")
        self._token = self.command("token", "create", "benchmark", "--role=admin", "--output=json").json()["token"]
        self._tls = ssl.create_default_context(cafile=self._folder / founder / "identity" / "authorities.pem")
        self._tls.check_hostname = False
        self._api = self.connect(founder)
        self._join_token_file.touch(0o600)
        self._join_token_file.write_text(self.api.post("/api/v1/tokens/join", {})["token"])
        for name in others:
            self.start(name)
            self.wait_until_ready(name)
        wait_until(lambda: len(self.status()["quorum"]["voters"]) == len(self.voters), "all voters are promoted")

    def _command(self, name: str) -> list[Argument]:
        command = [self._bench.installation.raftchaos, "peer", f"--name={name}", f"--data-dir={self._folder / name}"]
        command += [f"--listen=127.0.0.1:{self._api_ports[name]}", f"--raft-listen=127.0.0.1:{self._raft_ports[name]}"]
        if name != self.names[0]:
            command += [f"--join={self.address}", f"--token-file={self._join_token_file}"]
        elif len(self.names) == 1:
            command.append(f"--toxiproxy-listen=127.0.0.1:{self.toxiproxy_port}")
        if name == OBSERVER:
            command.append("--observer")
        return command

    def _is_ready(self, connection: Connection) -> bool:
        connection.request("GET", "/readyz")
        return True

    def _credentials(self) -> dict[str, Any]:
        return {"tls": self._tls, "headers": {"Authorization": f"Bearer {self._token}"}}


class Etcd(Cluster):
    """Members of etcd, without TLS. Requests go through its JSON gateway, and its observer is a learner."""

    write_path = "/v3/kv/put"
    write_body = '{"key": "a2V5", "value": "%08d"}'  # Eight digits are valid Base64.

    def leader(self) -> str:
        for name in self.voters:
            status = self._status(self.connect(name))
            if status["header"]["member_id"] == status.get("leader"):
                return name
        raise WorkNotDone("etcd has no leader")

    def log_index(self) -> int:
        return int(self._status(self.connect(self.leader()))["raftIndex"])

    def _found(self) -> None:
        for name in self.voters:
            self.start(name)
        for name in self.voters:
            self.wait_until_ready(name)
        if OBSERVER in self.names:
            wait_until(self._add_learner, "etcd accepts a learner", pause_seconds=0.5)
            self.start(OBSERVER)

    def _add_learner(self) -> bool:
        """Try to add the learner. etcd refuses it until all voters have been connected for five seconds."""
        learner = {"peerURLs": [self._raft_url(OBSERVER)], "isLearner": True}
        with contextlib.suppress(WorkNotDone):
            return bool(self.connect(self.voters[0]).post("/v3/cluster/member/add", learner))
        return False

    def _command(self, name: str) -> list[Argument]:
        members = self.names if name == OBSERVER else self.voters
        api_url = f"http://127.0.0.1:{self._api_ports[name]}"
        return [
            find_program("etcd"),
            f"--name={name}",
            f"--data-dir={self._folder / name}",
            f"--listen-client-urls={api_url}",
            f"--advertise-client-urls={api_url}",
            f"--listen-peer-urls={self._raft_url(name)}",
            f"--initial-advertise-peer-urls={self._raft_url(name)}",
            f"--initial-cluster={','.join(f'{member}={self._raft_url(member)}' for member in members)}",
            f"--initial-cluster-state={'existing' if name == OBSERVER else 'new'}",
        ]

    def _raft_url(self, name: str) -> str:
        return f"http://127.0.0.1:{self._raft_ports[name]}"

    def _is_ready(self, connection: Connection) -> bool:
        return connection.get("/health")["health"] == "true"

    @staticmethod
    def _status(connection: Connection) -> Any:
        return connection.post("/v3/maintenance/status", {})
