"""Tests of a program on the host whose dependencies run in containers."""

import sys

from raftchaos.common.subprocesses.ports import free_port
from tests.applications.installation import install_from_pypi
from tests.support.docker.images import PYTHON_IMAGE, REDIS_IMAGE
from tests.support.docker.projects import RAFTCHAOS, ComposeProject

TESTCONTAINERS_TEST = f"""
import urllib.request
from testcontainers.core.container import DockerContainer
from testcontainers.core.wait_strategies import LogMessageWaitStrategy
payments = DockerContainer("{PYTHON_IMAGE}", command="python3 -u -m http.server 8000", ports=[8000])
with payments.waiting_for(LogMessageWaitStrategy("Serving")):
    port = payments.get_docker_client().port(payments.get_wrapped_container().id, 8000)
    urllib.request.urlopen(f"http://127.0.0.1:{{port}}", timeout=5).read()
"""


def test_a_testcontainer_of_an_ordinary_user_keeps_its_identity(project: ComposeProject) -> None:
    python = install_from_pypi("testcontainers") / "python"
    project.environment["TESTCONTAINERS_RYUK_DISABLED"] = "true"  # There is no registry for its image.
    project.become_ordinary_user()
    result = project.scan("--check=retry_storm", "--", str(python), "-c", TESTCONTAINERS_TEST, codes=(0,)).result
    assert [dependency.name for dependency in result.dependencies] == ["python:8000"]


def test_an_ordinary_user_reaches_one_proxy_by_bridge_address_and_published_port(project: ComposeProject) -> None:
    port = free_port()
    project.write(
        {
            "cache": {
                "image": REDIS_IMAGE,
                "ports": [f"127.0.0.1:{port}:6379"],
                "healthcheck": {"test": ["CMD", "redis-cli", "ping"], "interval": "1s"},
            }
        }
    )
    project.become_ordinary_user()
    project.compose("up", "--wait")
    template = "--format={{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}"
    host = project.run("docker", "inspect", template, f"{project.folder.name}-cache-1").strip()
    program = f"import redis; redis.Redis('{host}').ping(); redis.Redis('127.0.0.1', {port}).ping()"
    output = project.run(RAFTCHAOS, "exec", project.start_peer(), "--", sys.executable, "-c", program)
    assert output == f'raftchaos: connections to {host}:6379 go through the proxy "redis"\n'
