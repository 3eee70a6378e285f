"""A project with `scripted_service` as the service `shop`, and Redis as `cache`."""

import json
import shutil
import urllib.request
from pathlib import Path
from typing import Any

from raftchaos.common.subprocesses.ports import free_port
from tests.support.docker.images import PYTHON_IMAGE, REDIS_IMAGE
from tests.support.docker.projects import RAFTCHAOS, WAIT_SECONDS, Background, ComposeProject
from tests.support.processes.cluster_driver import wait_until


class ScriptedShop:
    """The shop has no root, capabilities or writable files. Its Redis is on an internal network."""

    def __init__(self, project: ComposeProject) -> None:
        self.project = project
        self.port = free_port()
        self.url = f"http://127.0.0.1:{self.port}/cart"
        self.scan_options = ("--compose=shop", f"--url={self.url}", "--timeout=2")
        shutil.copy(Path(__file__).with_name("scripted_service.py"), project.folder / "shop.py")
        self.service: dict[str, Any] = {
            "image": PYTHON_IMAGE,
            "command": ["python3", "/app/shop.py"],
            "user": "999",
            "read_only": True,
            "cap_drop": ["ALL"],
            "restart": "unless-stopped",
            "volumes": ["./shop.py:/app/shop.py:ro"],
            "ports": [f"127.0.0.1:{self.port}:8080"],
            "networks": ["default", "back"],
            "depends_on": ["cache"],
        }
        self.services: dict[str, Any] = {"shop": self.service, "cache": {"image": REDIS_IMAGE, "networks": ["back"]}}
        self.sections: dict[str, Any] = {"networks": {"back": {"internal": True}}}
        self.write()

    def write(self, **settings: Any) -> None:
        """Write the Compose file, with further settings of the shop."""
        self.service.update(settings)
        self.project.write(self.services, **self.sections)

    def up(self) -> None:
        """Start the project, and wait until it works."""
        self.project.compose("up", "--detach")
        self.wait_for("ping()", "+PONG")

    def capture(self, *options: str) -> Background:
        """Start a peer and `raftchaos exec`, and wait until the copy listens."""
        self.peer = self.project.start_peer()
        command = self.project.start(RAFTCHAOS, "exec", self.peer, "--compose=shop", *options)
        command.wait_for("listening")
        return command

    def evaluate(self, expression: str) -> Any:
        """Return the value of an expression in the container, or the name of its OSError."""
        with urllib.request.urlopen(self.url, expression.encode(), WAIT_SECONDS) as response:
            return json.load(response)

    def wait_for(self, expression: str, value: object) -> None:
        """Wait until an expression has a value."""
        wait_until(lambda: self.evaluate(expression) == value, 60, f"{expression} is {value}")
