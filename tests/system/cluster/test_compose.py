"""examples/compose and its page of the documentation: the same commands and settings as there, as processes of this
machine instead of containers."""

from __future__ import annotations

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

from tests.support.doc_pages import read_page, shell_commands
from tests.support.paths import REPOSITORY_ROOT
from tests.support.processes.cluster_driver import wait_until
from tests.support.terminal import UserTerminal, accepts_connections

EXAMPLE: Final = REPOSITORY_ROOT / "examples" / "compose"
PROGRAMS: Final = {"redis:7": "redis-server --port 6379 --save ''", "raftchaos": "raftchaos"}
"""What the images run, with the command of the service behind it."""
PORTS: Final = {"redis": "6379", "chaos": "16379", "shop": "8080"}


class Compose:
    """What `docker compose` does with the example, as far as its page uses it."""

    def __init__(self, terminal: UserTerminal) -> None:
        self.terminal, self.folder = terminal, terminal.folder / "compose"
        shutil.copytree(EXAMPLE, self.folder)
        for file in (self.folder / "shop.py", *self.folder.glob("chaos/*")):
            file.write_text(self.here(file.read_text()))
        # in its container the peer has the usual ports for itself
        with (self.folder / "chaos" / "peer.yaml").open("a") as settings:
            settings.write(terminal.here("listen: 127.0.0.1:7480\nraft-listen: 127.0.0.1:7481\n"))
        self.started: dict[str, tuple[str, subprocess.Popen[bytes]]] = {}

    def here(self, text: str) -> str:
        """The text with the addresses of this machine for those of the containers."""
        return self.terminal.here(re.sub(rf"\b(?:{'|'.join(PORTS)}):(?=\d)", "127.0.0.1:", text))

    def up(self, **variables: str) -> None:
        """Starts the services, those that they depend on first; one whose settings have changed starts again."""
        text = (EXAMPLE / "compose.yaml").read_text()
        text = re.sub(r"\$\{(\w+):-(.*?)\}", lambda found: variables.get(found[1], found[2]), text)
        services: dict[str, Any] = yaml.safe_load(text)["services"]
        assert services.keys() == PORTS.keys()
        for name in sorted(services, key=lambda name: len(_needed(services, name))):
            line = self.here(self._line(services[name]))
            before, process = self.started.get(name, ("", None))
            if line == before:
                continue
            if process is not None:
                process.kill()
                process.wait(10)
            self.terminal.start(line)
            self.started[name] = line, self.terminal.endless[-1][1]
            wait_until(lambda port=PORTS[name]: _listens(self.terminal.ports[port]), 60, f"{name} listens")

    def _line(self, service: dict[str, Any]) -> str:
        """The command of a service, with its environment and in its folder."""
        words = [*shlex.split(PROGRAMS.get(service["image"], "")), *service.get("command", [])]
        line = shlex.join(["env", *(f"{key}={value}" for key, value in service.get("environment", {}).items()), *words])
        for volume in service.get("volumes", ()):
            source, target, _ = volume.split(":")
            assert (self.folder / source).exists()
            line = line.replace(target, str(self.folder / source))
        return line

    def typed(self, line: str) -> str:
        """What a line of the page says."""
        variables, _, command = line.rpartition("docker compose ")
        if command == "up --detach --wait":
            self.up(**dict(one.split("=") for one in variables.split()))
            return ""
        if command.startswith("exec chaos "):
            return self.terminal.type(f"cd compose/chaos; {command.removeprefix('exec chaos ')}; true")
        assert command == line, f"this test does not know `{line}`"
        return self.terminal.type(line)


def _needed(services: dict[str, Any], name: str) -> set[str]:
    """The services that must start before this one."""
    return {name}.union(*(_needed(services, one) for one in services[name].get("depends_on", ())))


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
    first, *lines, last = shell_commands(read_page("how-to/docker-compose"))
    assert (first, last) == ("cd examples/compose", "docker compose down")
    told = [said for line in lines if (said := compose.typed(line))]
    assert [re.findall(r"Welcome, customer 1!|verdict \w+", one) for one in told] == [
        ["Welcome, customer 1!"],
        ["verdict passed"],
        ["verdict failed"],
    ]


def test_the_image_of_the_example_is_the_one_that_is_built() -> None:
    chaos = yaml.safe_load((EXAMPLE / "compose.yaml").read_text())["services"]["chaos"]
    context = EXAMPLE / chaos["build"]["context"]
    assert context.resolve() == REPOSITORY_ROOT
    assert (context / chaos["build"]["dockerfile"]).exists()
