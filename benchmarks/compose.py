"""Compare a service in Docker Compose with the same service on the host: the time per call, and whole scans.

    python benchmarks/compose.py install
    python -m tests.support.docker python benchmarks/compose.py [calls python node java kinto gitea]

Both scans of a subject use servers in containers. The exit code is 1 if their findings differ.
"""

import contextlib
import json
import os
import shutil
import statistics
import sys
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from raftchaos.common.subprocesses.ports import free_port
from raftchaos.scan.results.scan_result import ScanResult
from tests.applications.application import PASSWORD, Application, Deployment
from tests.applications.catalog import gitea, kinto
from tests.applications.client import Client
from tests.applications.dependencies import DATABASE_USER
from tests.applications.processes import ProcessGroup, is_listening
from tests.applications.scan import declare_secrets, scanned_document
from tests.support.docker.images import PYTHON_IMAGE, REDIS_IMAGE, with_host_programs
from tests.support.docker.projects import RAFTCHAOS, WAIT_SECONDS, ComposeProject, compose_project
from tests.support.docker.shops import CONTAINER_PORTS, add_shop, start_servers
from tests.support.paths import REPOSITORY_ROOT
from tests.support.processes.cluster_driver import wait_until
from tests.support.services.sample_shops.catalog import SCAN_TIMEOUT_SECONDS, SHOPS
from tests.support.services.sample_shops.deployment import shop_command

APPLICATIONS = {"kinto": kinto.APPLICATION, "gitea": gitea.APPLICATION}
ROUNDS = 30
DIRECT = "direct"
TIMING_SERVICE = """
import http.server, socket, statistics, timeit
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        with socket.create_connection(("redis", 6379)) as redis:
            times = timeit.repeat(lambda: (redis.sendall(b"PING\\r\\n"), redis.recv(9)), number=1, repeat=100)
        self.wfile.write(b"HTTP/1.0 200 OK\\r\\n\\r\\n%f" % (1000 * statistics.median(times)))
print("listening", flush=True)
http.server.HTTPServer(("", 8080), Handler).serve_forever()
"""
TIMED_DOCKER = """#!/bin/bash
[[ $3 == start && $4 != --attach ]] || exec {docker} "$@"
TIMEFORMAT=%R
{{ time {docker} "$@" 2>&3; }} 3>&2 2>> {log}
"""
"""A client that records how long the engine takes to start the service's container."""


def add_timing_service(project: ComposeProject) -> int:
    """Define a service that responds with the median milliseconds of a call to Redis, and return its port."""
    port = free_port()
    shop = {"image": PYTHON_IMAGE, "command": ["python3", "-c", TIMING_SERVICE], "init": True}
    project.write({"shop": shop | {"ports": [f"127.0.0.1:{port}:8080"]}, "redis": {"image": REDIS_IMAGE}})
    return port


def print_call_times(ports: dict[str, int]) -> None:
    """Print what each path adds to a direct call. The services are asked in turns, so that all meet the same load."""

    def ask(port: int) -> float:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}", timeout=WAIT_SECONDS) as response:
            return float(response.read())

    wait_until(lambda: all(map(ask, ports.values())), WAIT_SECONDS, "all services respond")
    rounds = [{name: ask(port) for name, port in ports.items()} for _ in range(ROUNDS)]
    for name in ports:
        total = statistics.median(times[name] for times in rounds)
        added = statistics.median(times[name] - times[DIRECT] for times in rounds)
        print(f"{name}: {total:.3f} ms per call, of which {added:.3f} ms are added", flush=True)


def start_timing_services(stack: contextlib.ExitStack) -> dict[str, int]:
    """Start one timing service for each path that a call can take, and return their ports."""
    direct, routed, attached = (stack.enter_context(compose_project()) for _ in range(3))
    projects = {DIRECT: direct, "sidecar and proxy": routed, "the same through `docker attach`": attached}
    ports = {name: add_timing_service(project) for name, project in projects.items()}
    direct.compose("up", "--detach")
    attached.environment["PYTHONPATH"] = str(REPOSITORY_ROOT / "tests/support/without_linux")
    for project in (routed, attached):
        project.start(RAFTCHAOS, "exec", project.start_peer(), "--compose=shop").wait_for("listening")
    return ports


def _prepare_shop(project: ComposeProject, language: str, *, is_on_host: bool) -> list[str]:
    command, ports = add_shop(project, language)
    if is_on_host:
        command = shop_command(language, ports, repaired=False)
    subject = ["--", *command.arguments] if is_on_host else ["--compose=shop"]
    return [*command.url_options(SHOPS[language].requests), *subject]


def _prepare_application(project: ComposeProject, application: Application, *, is_on_host: bool) -> list[str]:
    folder = project.folder
    ports = start_servers(project, DATABASE_USER)
    with ProcessGroup(folder) as processes:
        deployment = Deployment(processes, application.install(), free_port(), ports)
        deployment.add_secret("password", PASSWORD)
        application.start(deployment)
        processes.wait_until(lambda: is_listening(deployment.port), f"{application.name} listens")
        application.prepare(Client(deployment.port))
        server = processes.stop(application.name)
    (folder / "application.yaml").write_text(json.dumps(scanned_document(application, deployment.base_url)))
    declare_secrets(folder)
    options = ["--application=application.yaml", f"--start-timeout={WAIT_SECONDS}"]
    command = ["env", *(f"{name}={value}" for name, value in server.environment.items()), *map(str, server.command)]
    if is_on_host:
        return [*options, "--", *command]
    (settings_file,) = folder.glob("*.ini")
    settings = settings_file.read_text()
    for name, port in ports.items():
        settings = settings.replace(f"127.0.0.1:{port}", f"{name}:{CONTAINER_PORTS[name]}")
    settings_file.write_text(settings.replace("127.0.0.1", "0.0.0.0"))
    published = f"127.0.0.1:{deployment.port}:{deployment.port}"
    # Without an init process, a server that does not handle SIGTERM would ignore it, unlike on the host.
    shop = with_host_programs(folder, command=command, working_dir=str(folder), ports=[published], init=True)
    project.write({"shop": shop}, "compose.override.yaml")
    return [*options, "--compose=shop"]


def _scan(subject: str, *, is_on_host: bool) -> tuple[ScanResult, float]:
    """Return the result, and the seconds of its duration in which the engine restarted the container."""
    with compose_project() as project:
        if subject in SHOPS:
            arguments = _prepare_shop(project, subject, is_on_host=is_on_host)
        else:
            arguments = _prepare_application(project, APPLICATIONS[subject], is_on_host=is_on_host)
        log = project.folder / "docker-times"
        log.touch()
        client = project.folder / "docker"
        client.write_text(TIMED_DOCKER.format(docker=shutil.which("docker"), log=log))
        client.chmod(0o755)
        project.environment["PATH"] = f"{project.folder}:{os.environ['PATH']}"
        result = project.scan(f"--timeout={SCAN_TIMEOUT_SECONDS}", "--stop-grace-period=10", *arguments).result
        starts = list(map(float, log.read_text().split()))
        return result, sum(starts[1:])


def _findings(result: ScanResult) -> set[tuple[str, str]]:
    return {(finding.check, finding.dependency.partition(":")[0]) for finding in result.findings}


def compare_scans(subject: str) -> bool:
    """Print the findings and the durations of both scans, and return whether the findings are the same."""
    with ThreadPoolExecutor() as pool:  # Both meet the same load.
        on_host = pool.submit(_scan, subject, is_on_host=True)
        compose, start_seconds = _scan(subject, is_on_host=False)
        host, _ = on_host.result()
    ratio = (compose.duration_seconds - start_seconds) / host.duration_seconds
    print(
        f"{subject}: {len(host.findings)} findings in {host.duration_seconds:.0f} s on the host, "
        f"{len(compose.findings)} in {compose.duration_seconds:.0f} s in Compose; "
        f"{ratio:.2f} times without {start_seconds:.0f} s for container starts; load {os.getloadavg()[1]:.0f}",
        flush=True,
    )
    for finding in _findings(host) ^ _findings(compose):
        print(f"  only {'on the host' if finding in _findings(host) else 'in Compose'}: {finding}", flush=True)
    return _findings(host) == _findings(compose)


def main() -> int:
    are_equal = True
    for subject in sys.argv[1:] or ["calls", *SHOPS, *APPLICATIONS]:
        if subject == "install":
            for application in APPLICATIONS.values():
                application.install()
        elif subject == "calls":
            with contextlib.ExitStack() as stack:
                print_call_times(start_timing_services(stack))
        else:
            are_equal &= compare_scans(subject)
    return int(not are_equal)


if __name__ == "__main__":
    sys.exit(main())
