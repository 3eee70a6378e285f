"""Tests of examples/compose/with-peer.yaml and its documentation page.

The tests use the same commands and settings, but run local processes instead of containers.
"""

import re
import shlex
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import pytest
import yaml

from raftchaos._version import VERSION
from raftchaos.peer.local.local_peer import responds_ok
from tests.support.doc_pages import page_section, read_page, shell_commands
from tests.support.paths import REPOSITORY_ROOT
from tests.support.processes.cluster_driver import wait_until
from tests.support.terminal import UserTerminal, accepts_connections

EXAMPLE: Final = REPOSITORY_ROOT / "examples" / "compose"
PROGRAMS: Final = {"redis:7": "redis-server --port 6379 --save ''", f"raftchaos:{VERSION}": "raftchaos"}
"""The entry point of each image. The service's command is appended to it."""
PORTS: Final = {"redis": "6379", "chaos": "16379", "shop": "8080"}


class Compose:
    """An emulation of `docker compose` that covers what the page does with the example."""

    def __init__(self, terminal: UserTerminal) -> None:
        self.terminal = terminal
        self.folder = terminal.folder / "compose"
        shutil.copytree(EXAMPLE, self.folder)
        for file in (self.folder / "shop.py", *self.folder.glob("chaos/*")):
            file.write_text(self.here(file.read_text()))
        # In its container, the peer would have the default ports to itself.
        with (self.folder / "chaos" / "peer.yaml").open("a") as settings:
            settings.write(terminal.here("listen: 127.0.0.1:7480\nraft-listen: 127.0.0.1:7481\n"))
        self.started: dict[str, tuple[str, subprocess.Popen[bytes]]] = {}

    def here(self, text: str) -> str:
        """Replace the containers' addresses in the text with local ones."""
        return self.terminal.here(re.sub(rf"\b(?:{'|'.join(PORTS)}):(?=\d)", "127.0.0.1:", text))

    def up(self, **variables: str) -> None:
        """Start the services, dependencies first. Restart a service whose settings have changed."""
        text = (EXAMPLE / "with-peer.yaml").read_text()
        text = re.sub(r"\$\{(\w+):-(.*?)\}", lambda match: variables.get(match[1], match[2]), text)
        services: dict[str, Any] = yaml.safe_load(text)["services"]
        assert services.keys() == PORTS.keys()
        for name in sorted(services, key=lambda name: len(_with_dependencies(services, name))):
            line = self.here(self._command_line(services[name]))
            previous_line, process = self.started.get(name, ("", None))
            if line == previous_line:
                continue
            if process is not None:
                process.kill()
                process.wait(10)
            self.terminal.start(line)
            self.started[name] = line, self.terminal.endless[-1][1]
            wait_until(lambda port=PORTS[name]: _listens(self.terminal.ports[port]), 60, f"{name} listens")
            if name == "chaos":  # Compose waits for its health check. A peer opens its proxies before its API.
                wait_until(lambda: responds_ok(self.here("127.0.0.1:7480"), "/readyz"), 60, "the peer is ready")

    def _command_line(self, service: dict[str, Any]) -> str:
        """Return the shell command of a service, with its environment and its volumes."""
        words = [*shlex.split(PROGRAMS.get(service["image"], "")), *service.get("command", [])]
        line = shlex.join(["env", *(f"{key}={value}" for key, value in service.get("environment", {}).items()), *words])
        for volume in service.get("volumes", ()):
            source, target, _ = volume.split(":")
            assert (self.folder / source).exists()
            line = line.replace(target, str(self.folder / source))
        return line

    def run_command(self, line: str) -> str:
        """Run a command of the page and return its output."""
        variables, _, command = line.rpartition("docker compose ")
        if command == "up --detach --wait":
            self.up(**dict(assignment.split("=") for assignment in variables.split()))
            return ""
        if command.startswith("exec chaos "):
            return self.terminal.type(f"cd compose/chaos; {command.removeprefix('exec chaos ')}; true")
        assert command == line, f"this test does not know `{line}`"
        return self.terminal.type(line)


def _with_dependencies(services: dict[str, Any], name: str) -> set[str]:
    """Return this service and all services that must start before it."""
    return {name}.union(
        *(_with_dependencies(services, dependency) for dependency in services[name].get("depends_on", ()))
    )


def _listens(port: str) -> bool:
    with suppress(OSError):
        return accepts_connections(port)
    return False


@pytest.fixture
def compose(tmp_path: Path) -> Iterator[Compose]:
    terminal = UserTerminal(tmp_path)
    yield Compose(terminal)
    terminal.close()


@pytest.mark.timeout(300)
def test_the_shop_of_the_page_passes_until_it_waits_too_long(compose: Compose) -> None:
    first, second, *lines, last = shell_commands(
        page_section(read_page("guides/docker-compose"), "Without installing raftchaos")
    )
    assert (first, last) == ("cd examples/compose", "docker compose down")
    assert second == "export COMPOSE_FILE=with-peer.yaml"
    outputs = [output for line in lines if (output := compose.run_command(line))]
    assert [re.findall(r"(?m)Welcome, customer 1!|^verdict \w+", output) for output in outputs] == [
        ["Welcome, customer 1!"],
        ["verdict passed"],
        ["verdict failed"],
    ]


def test_the_image_of_the_example_is_the_one_that_is_built() -> None:
    chaos = yaml.safe_load((EXAMPLE / "with-peer.yaml").read_text())["services"]["chaos"]
    context = EXAMPLE / chaos["build"]["context"]
    assert context.resolve() == REPOSITORY_ROOT
    assert (context / chaos["build"]["dockerfile"]).exists()
