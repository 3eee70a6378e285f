"""Tests of `raftchaos exec` with real, unmodified clients whose HTTPS provider returns injected failures."""

import os
import socket
import ssl
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator, Sequence
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from importlib.util import find_spec
from pathlib import Path
from typing import Any

import pytest

from raftchaos.common.identity.certificates import create_server_certificate
from raftchaos.common.subprocesses.ports import free_port
from raftchaos.common.system.runtime_directory import RUNTIME_DIR_VARIABLE
from tests.support.processes.cluster_driver import Cluster, PeerProcess, orchestration, wait_until
from tests.support.requirements import require, require_programs

HOSTNAME = socket.gethostname()
"""The only name other than `localhost` that this machine is sure to resolve."""
PORT = free_port()
URL = f"https://{HOSTNAME}:{PORT}/charges"
PROJECT = Path(__file__).parents[3]
OTHER_USER = 65_432
LATENCY_SECONDS = 0.7
CHARGES = f"<Charges>{'x' * 80}</Charges>"
"""The response body. It is XML because S3 clients accept nothing else."""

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
  case "$(kubectl --token=any --server=https://{HOSTNAME}:{PORT} get --raw /charges 2>&1)" in
    "{CHARGES}") echo 200;; *ServiceUnavailable*) echo 503;; *TooManyRequests*) echo 429;; *) echo error;;
  esac
done"""
"""kubectl serves as a widely available client written in Go."""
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


class ProviderHandler(BaseHTTPRequestHandler):
    """A handler that responds to every request with `CHARGES`."""

    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        self.send_response(200)
        self.send_header("Content-Length", str(len(CHARGES)))
        self.end_headers()
        self.wfile.write(CHARGES.encode())

    def log_message(self, *_: object) -> None:
        """Suppress the request log."""


@pytest.fixture(scope="module")
def provider(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """Run the provider, and yield the file with its certificate."""
    file = tmp_path_factory.mktemp("provider") / "provider.pem"
    file.write_bytes(b"".join(create_server_certificate([HOSTNAME])))
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(file)
    server = ThreadingHTTPServer((socket.gethostbyname(HOSTNAME), PORT), ProviderHandler)
    server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
    thread = threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True)
    thread.start()
    yield file
    server.shutdown()
    server.server_close()
    thread.join(5)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory, provider: Path) -> Iterator[Cluster]:
    # Another user must be able to call the API.
    peers = Cluster(tmp_path_factory.mktemp("cluster"), ("--insecure",))
    proxy = {"name": "pay", "listen": "127.0.0.1:0", "upstream": f"https://{HOSTNAME}:{PORT}"}
    peers.start(1, lambda _: [{**proxy, "certificate": "auto", "ca": str(provider)}])
    yield peers
    peers.end()


def exec_command(peer: PeerProcess, command: Sequence[str]) -> list[str]:
    program = [sys.executable, "-m", "raftchaos.cli.main", "exec", "--peer", f"http://127.0.0.1:{peer.api}"]
    return [*program, "--", *command]


class Client:
    """A program under `raftchaos exec` that calls the provider on request."""

    def __init__(self, peer: PeerProcess, command: Sequence[str], user: dict[str, Any]) -> None:
        self.process = subprocess.Popen(
            exec_command(peer, command),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            cwd="/",
            env={**os.environ, "HOME": "/", "PYTHONPATH": str(PROJECT)},
            **user,
        )

    def send_request(self) -> None:
        assert self.process.stdin is not None
        self.process.stdin.write("\n")
        self.process.stdin.flush()

    def read_status(self) -> str:
        """Return the status that the program received, or `error`."""
        assert self.process.stdout is not None
        return self.process.stdout.readline().strip()

    def close(self) -> None:
        self.process.communicate(timeout=20)


@pytest.fixture(scope="module")
def modules() -> Iterator[Path]:
    """A folder with axios that all users may read."""
    require_programs("npm")
    with tempfile.TemporaryDirectory() as folder:
        os.chmod(folder, 0o755)
        install = ["npm", "install", "--no-audit", "--no-fund", "--ignore-scripts", "--prefix", folder, "axios"]
        process = subprocess.run(install, capture_output=True, text=True, timeout=100)
        require(process.returncode == 0, f"axios from npm: {process.stderr[-500:]}")
        yield Path(folder, "node_modules")


@pytest.fixture(params=["this user", pytest.param("another user", marks=pytest.mark.root)])
def clients(request: Any, cluster: Cluster, modules: Path) -> Iterator[dict[str, Client]]:
    """The clients by name, all running as the current user or all as an unprivileged one."""
    require_programs("curl", "node", "java", "kubectl")
    for module in CLIENTS:
        require(find_spec(module) is not None, module)
    user: dict[str, Any] = {}
    if request.param == "another user":
        user = {"user": OTHER_USER, "group": OTHER_USER, "extra_groups": []}
        # If the user may not run the interpreter, `env` gives an exit code, whereas a direct start raises an error.
        import_command = ["env", sys.executable, "-c", "import raftchaos"]
        import_check = subprocess.run(import_command, cwd=PROJECT, timeout=60, check=False, **user)
        require(import_check.returncode == 0, "a project folder and a Python interpreter that all users may read")
    java = Path("/tmp") / f"raftchaos-test-{os.getpid()}.java"
    java.write_text(JAVA)
    commands = {name: [sys.executable, "-c", PYTHON + code] for name, code in CLIENTS.items()}
    commands |= {"fetch": ["node", "-e", FETCH], "axios": ["env", f"NODE_PATH={modules}", "node", "-e", AXIOS]}
    commands |= {"curl": ["sh", "-c", CURL], "go": ["sh", "-c", GO], "java": ["java", str(java)]}
    if user:  # One client of each kind is enough to show that no privileges are needed.
        commands = {name: commands[name] for name in ("requests", "fetch", "curl")}
    running = {name: Client(cluster["node-1"], command, user) for name, command in commands.items()}
    yield running
    for client in running.values():
        client.close()
    java.unlink()


def request_all(clients: dict[str, Client]) -> dict[str, str]:
    """Let every client make a request, and return the statuses without error details."""
    for client in clients.values():
        client.send_request()
    outputs = {name: client.read_status() for name, client in clients.items()}
    print(outputs)
    return {name: output.partition(" ")[0] for name, output in outputs.items()}


def start_fault(cluster: Cluster, fault: str, seconds: int = 60, **parameters: object) -> str:
    step = {"name": fault, "scenario": fault, "durationSeconds": seconds, "parameters": {"proxy": "pay", **parameters}}
    task = cluster.submit(orchestration("parallel", [step]))
    wait_until(cluster["node-1"].injected_faults, 20, f"{fault} is active")
    return task


def cancel_task(cluster: Cluster, task: str) -> dict[str, Any]:
    cluster["node-1"].post(f"/api/v1/tasks/{task}/cancel")
    return cluster.wait_task(task, 20)


def test_every_client_receives_the_injected_responses(cluster: Cluster, clients: dict[str, Client]) -> None:
    healthy = dict.fromkeys(clients, "200")
    assert request_all(clients) == healthy
    for fault, parameters, expected in (
        ("http_error", {"statusCode": 503}, "503"),
        ("http_error", {"statusCode": 429}, "429"),
        ("http_abort", {"afterBytes": 10}, "error"),
        ("latency", {"latencyMs": LATENCY_SECONDS * 1000}, "200"),
    ):
        task = start_fault(cluster, fault, **parameters)  # type: ignore[arg-type]
        began = time.monotonic()
        assert request_all(clients) == dict.fromkeys(clients, expected), fault
        assert time.monotonic() - began > LATENCY_SECONDS * (fault == "latency")
        cancel_task(cluster, task)
    assert request_all(clients) == healthy
    (proxy,) = cluster["node-1"].get("/api/v1/proxies")["proxies"]
    assert proxy["stats"]["certificateRejections"] == 0
    assert proxy["stats"]["requests"] >= 6 * len(clients)


def test_a_program_that_pins_the_certificate_reaches_its_provider_and_the_task_is_inconclusive(
    cluster: Cluster, provider: Path
) -> None:
    peer = cluster["node-1"]
    # No other client here sends the same TLS hello.
    pinning_curl = CURL.replace("curl ", f"curl --no-alpn --cacert {provider} ")
    clients = {"pins": Client(peer, ["sh", "-c", pinning_curl], {}), "other": Client(peer, ["node", "-e", FETCH], {})}
    assert request_all(clients) == {"pins": "error", "other": "200"}
    assert request_all(clients) == {"pins": "200", "other": "200"}
    task = start_fault(cluster, "http_error", 5, statusCode=503)
    assert request_all(clients) == {"pins": "200", "other": "503"}
    for client in clients.values():
        client.close()
    view = cluster.wait_task(task, 20)
    assert view["verdict"] == "inconclusive"
    assert "could not affect 1 connection whose client refused the certificate of the proxy" in view["reason"]
    assert "certificate of pay 1 time; connections passed through encrypted: 2" in peer.cli("proxy", "list").stdout


def test_exec_passes_on_the_exit_code_and_leaves_no_files(cluster: Cluster, tmp_path: Path) -> None:
    environment = {**os.environ, "TMPDIR": str(tmp_path)}
    command = exec_command(cluster["node-1"], ["sh", "-c", "exit 7"])
    assert subprocess.run(command, env=environment, timeout=30, check=False).returncode == 7
    assert list(tmp_path.iterdir()) == []


def test_https_is_captured_where_namespaces_are_forbidden(cluster: Cluster, tmp_path: Path) -> None:
    forbid = "echo 0 > /proc/sys/user/max_mnt_namespaces"
    command = ["unshare", "--user", "--map-root-user", "sh", "-c", f'{forbid} && exec "$@"', "sh"]
    command += exec_command(cluster["node-1"], ["sh", "-c", CURL])
    environment = {"PATH": os.environ["PATH"], "TMPDIR": str(tmp_path)}
    environment[RUNTIME_DIR_VARIABLE] = os.environ[RUNTIME_DIR_VARIABLE]
    task = start_fault(cluster, "http_error", statusCode=503)
    process = subprocess.run(
        command, input="\n", stdout=subprocess.PIPE, text=True, env=environment, timeout=30, check=False
    )
    cancel_task(cluster, task)
    assert process.stdout == "503\n"
    wait_until(lambda: not any(tmp_path.iterdir()), 20, "the copies of the CA files are removed")
