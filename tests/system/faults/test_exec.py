"""`raftchaos exec`: real clients, unchanged, whose provider speaks HTTPS and fails by what it answers."""

from __future__ import annotations

import os
import shutil
import socket
import ssl
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from importlib.util import find_spec
from pathlib import Path
from typing import Any

import pytest

from raftchaos.identity.certificates import create_server_certificate
from raftchaos.subprocesses.local_peer import free_port
from tests.support.processes.cluster_driver import Cluster, PeerProcess, orchestration, wait_until

NAME = socket.gethostname()
"""The one name that this machine finds and that is not `localhost`."""
PORT = free_port()
URL = f"https://{NAME}:{PORT}/charges"
PROJECT = Path(__file__).parents[3]
OTHER_USER = 65_432
LATE = 0.7
CHARGES = f"<Charges>{'x' * 80}</Charges>"
"""Clients of S3 take only XML."""

PYTHON = """
import sys
def loop(ask):
    for _ in sys.stdin:
        try:
            print(ask(), flush=True)
        except Exception as error:
            print(f"error {error!r}"[:200].replace(chr(10), " "), flush=True)
"""
CLIENTS = {
    "requests": f"""
import requests
loop(lambda: requests.get("{URL}", timeout=20).status_code)""",
    "aiohttp": f"""
import aiohttp, asyncio
async def ask():
    async with aiohttp.ClientSession() as session, session.get("{URL}") as answer:
        await answer.read()
        return answer.status
loop(lambda: asyncio.run(ask()))""",
    "httpx": f"""
import httpx
loop(lambda: httpx.get("{URL}", timeout=20).status_code)""",
    "botocore": f"""
import botocore.session
from botocore.config import Config
from botocore.exceptions import ClientError
keys = {{"region_name": "eu-1", "aws_access_key_id": "id", "aws_secret_access_key": "key"}}
once = Config(retries={{"total_max_attempts": 1}})
s3 = botocore.session.Session().create_client("s3", endpoint_url="{URL}", config=once, **keys)
def ask():
    try:
        answer = s3.list_buckets()
    except ClientError as error:
        answer = error.response
    return answer["ResponseMetadata"]["HTTPStatusCode"]
loop(ask)""",
}
NODE = """
const loop = ask => require("readline").createInterface({input: process.stdin}).on("line", () =>
  ask().then(status => console.log(status), error => console.log("error " + error.message)))
"""
FETCH = f"""{NODE}
loop(async () => {{ const answer = await fetch("{URL}"); await answer.text(); return answer.status }})"""
AXIOS = f"""{NODE}
loop(() => require("axios").get("{URL}", {{validateStatus: () => true}}).then(answer => answer.status))"""
CURL = f"while read -r _; do said=$(curl -s -o /dev/null -w '%{{http_code}}' {URL}) && echo $said || echo error; done"
GO = f"""while read -r _; do
  case "$(kubectl --token=any --server=https://{NAME}:{PORT} get --raw /charges 2>&1)" in
    "{CHARGES}") echo 200;; *ServiceUnavailable*) echo 503;; *TooManyRequests*) echo 429;; *) echo error;;
  esac
done"""
"""kubectl is a program in Go that everybody has."""
JAVA = f"""
import java.net.http.*;
class Client {{
  public static void main(String[] words) throws Exception {{
    var request = HttpRequest.newBuilder(java.net.URI.create("{URL}")).build();
    while (System.in.read() >= 0) {{
      try {{
        System.out.println(HttpClient.newHttpClient().send(request, HttpResponse.BodyHandlers.ofString()).statusCode());
      }} catch (java.io.IOException error) {{
        System.out.println("error " + error);
      }}
    }}
  }}
}}"""


class Provider(BaseHTTPRequestHandler):
    """Answers each charge."""

    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        self.send_response(200)
        self.send_header("Content-Length", str(len(CHARGES)))
        self.end_headers()
        self.wfile.write(CHARGES.encode())

    def log_message(self, *_: object) -> None:
        """Quiet."""


@pytest.fixture(scope="module")
def provider(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """Its certificate."""
    file = tmp_path_factory.mktemp("provider") / "provider.pem"
    file.write_bytes(b"".join(create_server_certificate([NAME])))
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(file)
    server = ThreadingHTTPServer((socket.gethostbyname(NAME), PORT), Provider)
    server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
    thread = threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True)
    thread.start()
    yield file
    server.shutdown()
    server.server_close()
    thread.join(5)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory, provider: Path) -> Iterator[Cluster]:
    made = Cluster(tmp_path_factory.mktemp("cluster"), ("--insecure",))  # so that another user may ask it
    proxy = {"name": "pay", "listen": f"127.1.0.1:{PORT}", "upstream": f"https://{NAME}:{PORT}"}
    made.start(1, lambda _: [{**proxy, "certificate": "auto", "ca": str(provider)}])
    yield made
    made.end()


def words(peer: PeerProcess, command: Sequence[str]) -> list[str]:
    program = [sys.executable, "-m", "raftchaos.cli.main", "exec", "--peer", f"http://127.0.0.1:{peer.api}"]
    return [*program, "--", *command]


class Client:
    """A program that asks the provider whenever it is told to."""

    def __init__(self, peer: PeerProcess, command: Sequence[str], user: dict[str, Any]) -> None:
        self.process = subprocess.Popen(
            words(peer, command), stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, cwd="/",
            env={**os.environ, "HOME": "/", "PYTHONPATH": str(PROJECT)}, **user,
        )  # fmt: skip

    def begin(self) -> None:
        assert self.process.stdin is not None
        self.process.stdin.write("\n")
        self.process.stdin.flush()

    def answer(self) -> str:
        """A status, or `error`."""
        assert self.process.stdout is not None
        return self.process.stdout.readline().strip()

    def close(self) -> None:
        self.process.communicate(timeout=20)


@pytest.fixture(scope="module")
def modules(require: Callable[[bool, str], None]) -> Iterator[Path]:
    """A folder with axios that all users may read."""
    require(shutil.which("npm") is not None, "npm")
    with tempfile.TemporaryDirectory() as folder:
        os.chmod(folder, 0o755)
        install = ["npm", "install", "--no-audit", "--no-fund", "--ignore-scripts", "--prefix", folder, "axios"]
        done = subprocess.run(install, capture_output=True, text=True, timeout=100)
        require(done.returncode == 0, f"axios from npm: {done.stderr[-500:]}")
        yield Path(folder, "node_modules")


@pytest.fixture(params=["this user", "another user"])
def clients(
    request: Any, cluster: Cluster, modules: Path, require: Callable[[bool, str], None]
) -> Iterator[dict[str, Client]]:
    """By name; all as this user, or as one without any rights."""
    for program in ("curl", "node", "java", "kubectl"):
        require(shutil.which(program) is not None, program)
    for module in CLIENTS:
        require(find_spec(module) is not None, module)
    user: dict[str, Any] = {}
    if request.param == "another user":
        user = {"user": OTHER_USER, "group": OTHER_USER, "extra_groups": []}
        require(os.geteuid() == 0, "root, to become another user")
        seen = subprocess.run([sys.executable, "-c", "import raftchaos"], cwd=PROJECT, check=False, **user)
        require(seen.returncode == 0, "a project folder that all users may read")
    java = Path("/tmp") / f"raftchaos-test-{os.getpid()}.java"
    java.write_text(JAVA)
    commands = {name: [sys.executable, "-c", PYTHON + code] for name, code in CLIENTS.items()}
    commands |= {"fetch": ["node", "-e", FETCH], "axios": ["env", f"NODE_PATH={modules}", "node", "-e", AXIOS]}
    commands |= {"curl": ["sh", "-c", CURL], "go": ["sh", "-c", GO], "java": ["java", str(java)]}
    if user:  # one of each kind shows that no rights are needed
        commands = {name: commands[name] for name in ("requests", "fetch", "curl")}
    made = {name: Client(cluster["node-1"], command, user) for name, command in commands.items()}
    yield made
    for client in made.values():
        client.close()
    java.unlink()


def ask(clients: dict[str, Client]) -> dict[str, str]:
    """What each got, without the words of errors."""
    for client in clients.values():
        client.begin()
    said = {name: client.answer() for name, client in clients.items()}
    print(said)
    return {name: answer.partition(" ")[0] for name, answer in said.items()}


def begin(cluster: Cluster, fault: str, seconds: int = 60, **parameters: object) -> str:
    step = {"name": fault, "scenario": fault, "durationSeconds": seconds, "parameters": {"proxy": "pay", **parameters}}
    task = cluster.submit(orchestration("parallel", [step]))
    wait_until(lambda: cluster["node-1"].get("/api/v1/faults/active")["faults"], 20, f"{fault} is active")
    return task


def end(cluster: Cluster, task: str) -> dict[str, Any]:
    cluster["node-1"].post(f"/api/v1/tasks/{task}/cancel")
    return cluster.wait_task(task, 20)


def test_each_gets_what_its_provider_would_answer(cluster: Cluster, clients: dict[str, Client]) -> None:
    well = dict.fromkeys(clients, "200")
    assert ask(clients) == well
    for fault, parameters, expected in (
        ("http_error", {"statusCode": 503}, "503"),
        ("http_error", {"statusCode": 429}, "429"),
        ("http_abort", {"afterBytes": 10}, "error"),
        ("latency", {"latencyMs": LATE * 1000}, "200"),
    ):
        task = begin(cluster, fault, **parameters)  # type: ignore[arg-type]
        since = time.monotonic()
        assert ask(clients) == dict.fromkeys(clients, expected), fault
        assert time.monotonic() - since > LATE * (fault == "latency")
        end(cluster, task)
    assert ask(clients) == well
    (proxy,) = cluster["node-1"].get("/api/v1/proxies")["proxies"]
    assert proxy["stats"]["distrusted"] == 0
    assert proxy["stats"]["requests"] >= 6 * len(clients)


def test_a_program_that_pins_reaches_its_provider_and_has_not_survived(cluster: Cluster, provider: Path) -> None:
    peer = cluster["node-1"]
    pins = CURL.replace("curl ", f"curl --no-alpn --cacert {provider} ")  # greets as no other client here does
    clients = {"pins": Client(peer, ["sh", "-c", pins], {}), "other": Client(peer, ["node", "-e", FETCH], {})}
    assert ask(clients) == {"pins": "error", "other": "200"}
    assert ask(clients) == {"pins": "200", "other": "200"}
    task = begin(cluster, "http_error", 5, statusCode=503)
    assert ask(clients) == {"pins": "200", "other": "503"}
    for client in clients.values():
        client.close()
    ended = cluster.wait_task(task, 20)
    assert ended["verdict"] == "inconclusive"
    assert "could not touch 1 connection whose client refused the certificate of the proxy" in ended["reason"]
    assert "certificate of pay 1 time; connections passed through encrypted: 2" in peer.cli("proxy", "list").stdout


def test_it_becomes_the_command(cluster: Cluster, tmp_path: Path) -> None:
    """With its process id, so that signals reach it, and its exit code. Nothing is left."""
    environment = {**os.environ, "TMPDIR": str(tmp_path)}
    command = words(cluster["node-1"], ["sh", "-c", "echo $$; exit 7"])
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=environment) as process:
        assert process.communicate(timeout=30)[0] == f"{process.pid}\n"
        assert process.returncode == 7
    assert list(tmp_path.iterdir()) == []


def test_it_starts_nothing_that_would_reach_the_real_provider(cluster: Cluster, tmp_path: Path) -> None:
    started = tmp_path / "started"
    forbid = "echo 0 > /proc/sys/user/max_mnt_namespaces"
    command = ["unshare", "--user", "--map-root-user", "sh", "-c", f'{forbid} && exec "$@"', "sh"]
    command += words(cluster["node-1"], ["touch", str(started)])
    done = subprocess.run(command, capture_output=True, text=True, timeout=30, check=False)
    assert done.returncode != 0
    assert "the command was not started" in done.stderr
    assert not started.exists()
