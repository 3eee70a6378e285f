"""A real RabbitMQ node on loopback, with its own port mapper (epmd) and without plug-ins."""

from __future__ import annotations

import contextlib
import os
import secrets
import socket
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from raftchaos.common.subprocesses.ports import free_port
from tests.applications.installation import install_server
from tests.applications.processes import ProcessGroup, SuiteError, is_listening, wait_until

_START_TIMEOUT_SECONDS = 90.0
_START_ATTEMPTS = 2
"""On a busy machine, a node occasionally does not finish its first start."""
_ERLANG_OPTIONS = "+S 2:2 +SDcpu 1:1 +SDio 2 +sbwt none +sbwtdcpu none +sbwtdio none +P 32768 +Q 4096"
"""Few schedulers that do not busy-wait, and small tables, so that the node leaves the machine to the tests."""


@dataclass(frozen=True)
class RabbitMq:
    """A running node, which accepts the user `guest` with the password `guest`."""

    port: int
    erl_call_command: tuple[str, ...]

    @property
    def address(self) -> str:
        """The address for AMQP clients, as HOST:PORT."""
        return f"127.0.0.1:{self.port}"

    @property
    def url(self) -> str:
        """The URL for AMQP clients."""
        return f"amqp://guest:guest@{self.address}/"

    def evaluate(self, expression: str) -> str:
        """Evaluate an Erlang expression in the node and return the result, like `rabbitmqctl eval` but much faster."""
        result = subprocess.run(
            self.erl_call_command, input=f"{expression}.\n", capture_output=True, text=True, timeout=60, check=True
        )
        assert result.stdout.startswith("{ok,"), result.stdout + result.stderr
        return result.stdout.strip().removeprefix("{ok,").removesuffix("}").strip()


@contextlib.contextmanager
def rabbitmq(folder: Path, configuration: str = "") -> Iterator[RabbitMq]:
    """Run a node with its files in `folder`, and yield it once it accepts clients.

    Args:
        configuration: Additional lines for rabbitmq.conf.

    Raises:
        SuiteError: The node did not start.
    """
    programs = install_server("rabbitmq")
    for attempt in range(1, _START_ATTEMPTS + 1):
        node_folder = folder / f"rabbitmq-{attempt}"
        node_folder.mkdir(parents=True)
        with ProcessGroup(node_folder) as processes:
            try:
                node = _start_node(processes, programs, configuration)
            except SuiteError as error:
                if attempt == _START_ATTEMPTS:
                    raise SuiteError(f"{error} See the logs in {node_folder}.") from error
                continue
            yield node
            return


def _start_node(processes: ProcessGroup, programs: Path, configuration: str) -> RabbitMq:
    folder = processes.folder
    port = free_port()
    epmd_port = free_port()
    distribution_port = free_port()
    cookie = secrets.token_hex(16)
    (folder / "enabled_plugins").write_text("[].\n")
    (folder / "rabbitmq.conf").write_text(
        f"listeners.tcp.1 = 127.0.0.1:{port}\ndistribution.listener.interface = 127.0.0.1\n"
        f"log.console = true\nlog.file = false\n{configuration}\n"
    )
    environment = {
        "PATH": f"{programs}{os.pathsep}{os.environ['PATH']}",
        "HOME": str(folder),
        "ERL_EPMD_ADDRESS": "127.0.0.1",
        "ERL_EPMD_PORT": str(epmd_port),
        "RABBITMQ_NODENAME": f"rabbit{port}@localhost",
        "RABBITMQ_DIST_PORT": str(distribution_port),
        "RABBITMQ_CONF_ENV_FILE": str(folder / "rabbitmq-env.conf"),
        "RABBITMQ_CONFIG_FILE": str(folder / "rabbitmq.conf"),
        "RABBITMQ_ENABLED_PLUGINS_FILE": str(folder / "enabled_plugins"),
        "RABBITMQ_MNESIA_BASE": str(folder / "data"),
        "RABBITMQ_LOG_BASE": str(folder),
        # Without this, the node runs in the background of a shell script that does not pass every signal on.
        "RABBITMQ_ALLOW_INPUT": "true",
        "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": f"{_ERLANG_OPTIONS} -noinput -setcookie {cookie}",
    }
    # A node that finds no port mapper starts one as a daemon, which would outlive the test.
    processes.start("epmd", [programs / "epmd", "-port", str(epmd_port)], environment)
    wait_until(lambda: is_listening(epmd_port), _START_TIMEOUT_SECONDS, "epmd listens")
    libraries = programs.parent / "lib"
    processes.start("rabbitmq", [libraries / "rabbitmq" / "sbin" / "rabbitmq-server"], environment)
    wait_until(lambda: _greets_clients(port), _START_TIMEOUT_SECONDS, "RabbitMQ accepts clients")
    erl_call = libraries / "erlang" / "bin" / "erl_call"
    options = ("-address", f"127.0.0.1:{distribution_port}", "-c", cookie, "-R", "-e")
    node = RabbitMq(port, (str(erl_call), *options))
    wait_until(lambda: node.evaluate("rabbit:is_booted()") == "true", _START_TIMEOUT_SECONDS, "RabbitMQ has booted")
    return node


def _greets_clients(port: int) -> bool:
    with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port), 5) as connection:
        connection.sendall(b"AMQP\0\0\x09\x01")
        return bool(connection.recv(1))
    return False
