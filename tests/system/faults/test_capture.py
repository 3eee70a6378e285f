"""Tests of `raftchaos exec` with real clients and servers, an unprivileged user, and hosts in another namespace."""

import contextlib
import json
import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from raftchaos.common.subprocesses.ports import free_port
from raftchaos.common.system.runtime_directory import RUNTIME_DIR_VARIABLE
from raftchaos.peer.local.local_peer import MARK_VARIABLE, find_marked, kill_marked, new_mark
from tests.support.host.network_namespaces import PORT, TwoHosts
from tests.support.processes.capture_driver import PROGRAM
from tests.support.processes.cluster_driver import wait_until
from tests.support.processes.http_traffic import Upstream
from tests.support.requirements import require_programs
from tests.support.services.real_servers import postgres, running_server

pytestmark = pytest.mark.root

UNPRIVILEGED_USER = 65534
AS_UNPRIVILEGED_USER = ("setpriv", f"--reuid={UNPRIVILEGED_USER}", f"--regid={UNPRIVILEGED_USER}", "--clear-groups")
JAVA = """
class Client {
  public static void main(String[] words) throws Exception {
    new java.net.Socket("127.0.0.1", Integer.parseInt(words[0])).close();
  }
}"""
TALKING_PORT = PORT + 1
"""The port at which the server of `TwoHosts` sends first."""
CLOSED_PORT = PORT + 3
PUBLISHED_PORT = 6379
SILENT_PORT = PORT + 4
FIREWALL = f"""
table ip test {{
  chain publish {{
    type nat hook output priority -100
    ip daddr 10.77.0.1 tcp dport {PUBLISHED_PORT} dnat to 10.77.0.2:{TALKING_PORT}
  }}
  chain discard {{ type filter hook input priority 0; tcp sport {SILENT_PORT} drop; }}
}}"""


@pytest.fixture
def home() -> Iterator[Path]:
    """A folder of the unprivileged user, with the settings of a peer that `raftchaos exec` starts."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        (folder / "chaos").mkdir()
        settings = {"listen": f"127.0.0.1:{free_port()}", "raft-listen": f"127.0.0.1:{free_port()}"}
        (folder / "chaos" / "peer.yaml").write_text(json.dumps(settings))
        os.chown(folder, UNPRIVILEGED_USER, UNPRIVILEGED_USER)
        yield folder


def run_exec(home: Path, prefix: Sequence[str], arguments: Sequence[str], text: str = "") -> tuple[str, dict[str, str]]:
    """Run `raftchaos exec`, and return the program's output and the name of the proxy for each address."""
    mark = new_mark()
    environment = {
        "PATH": os.environ["PATH"],
        "HOME": str(home),
        RUNTIME_DIR_VARIABLE: f"{home}/run",
        MARK_VARIABLE: mark,
    }
    command = [*prefix, *AS_UNPRIVILEGED_USER, sys.executable, "-m", "raftchaos.cli.main", "exec", *arguments]
    try:
        result = subprocess.run(
            command, cwd=home, env=environment, input=text, capture_output=True, text=True, timeout=60, check=False
        )
    finally:
        kill_marked(mark)
        wait_until(lambda: not find_marked(mark), 30, "the peer has ended")
    assert result.returncode == 0, result.stderr
    return result.stdout, dict(re.findall(r'to (\S+) go through the proxy "(.+)"', result.stderr))


@pytest.mark.servers
def test_real_clients_of_an_unprivileged_user_are_captured(home: Path, upstream: Upstream) -> None:
    require_programs("redis-cli", "psql", "curl", "node", "java")
    (home / "Client.java").write_text(JAVA)
    redis_port = free_port()
    redis_options = ("--port", str(redis_port), "--unixsocket", f"{home}/redis.sock", "--save", "")
    with (
        postgres() as postgres_port,
        running_server(home, redis_port, *AS_UNPRIVILEGED_USER, "redis-server", *redis_options),
        contextlib.closing(Upstream()) as node_upstream,
        contextlib.closing(Upstream()) as java_upstream,
    ):
        web_ports = (upstream.port, node_upstream.port, java_upstream.port)
        script = f"""
            redis-cli -h localhost -p {redis_port} ping
            redis-cli -s redis.sock ping
            psql -h localhost -p {postgres_port} -U shop -d postgres -Atc 'select 42'
            curl -so /dev/null -w '%{{http_code}}\\n' http://localhost:{upstream.port}/
            node -e 'fetch("http://127.0.0.1:{node_upstream.port}/").then(response => console.log(response.status))'
            java -XX:TieredStopAtLevel=1 Client.java {java_upstream.port}
        """
        # The web servers belong to root, who may also run tunnels.
        hosts = [f"--allow-host=localhost:{port}" for port in web_ports]
        output, proxies = run_exec(home, (), [*hosts, "--", "sh", "-ec", script])
    assert output.split() == ["PONG", "PONG", "42", "200", "200"]
    assert list(proxies.values()) == ["redis", "redis-2", "postgresql", *(f"localhost:{port}" for port in web_ports)]


def test_only_named_hosts_and_published_ports_are_captured(home: Path) -> None:
    require_programs("nft")
    named_host, other_host = TwoHosts.THERE
    calls = [
        (["connect", named_host, TALKING_PORT], "proxied"),
        (["connect", named_host, CLOSED_PORT], "ECONNREFUSED"),
        (["connect", other_host, TALKING_PORT], "direct"),
        (["connect_in_background", named_host, SILENT_PORT], None),
        (["connect", TwoHosts.HERE[0], PUBLISHED_PORT, False], "proxied"),
    ]
    with contextlib.closing(TwoHosts()) as hosts:
        hosts.run("nft", "-f", "-", text=FIREWALL)
        prefix = ("ip", "netns", "exec", hosts.here)
        text = "".join(f"{json.dumps(call)}\n" for call, _ in calls)
        output, proxies = run_exec(home, prefix, ["--allow-host", named_host, "--", *PROGRAM], text)
    assert list(map(json.loads, output.split())) == [result for _, result in calls]
    assert list(proxies.values()) == [f"{named_host}:{TALKING_PORT}", "redis"]
