"""The `docker` client, and the parts of its output that raftchaos reads."""

import asyncio
import contextlib
import io
import ipaddress
import os
import re
import shutil
import signal
import tarfile
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass
from subprocess import DEVNULL, PIPE
from typing import Any, Final

import msgspec

from raftchaos.common.errors import HostEnvironmentError
from raftchaos.common.network.container_engine import COMPOSE_SERVICE_LABEL
from raftchaos.common.subprocesses import spawn

SLOW_COMMAND_SECONDS: Final = 3600.0
"""The time for a command that may build or pull an image, or that waits for a grace period of the user's."""
_COMMAND_SECONDS: Final = 60.0
_QUOTED_ERROR_LINES: Final = 5
_EXIT_SECONDS: Final = 1.0
_ANONYMOUS_VOLUME_NAME: Final = re.compile("[0-9a-f]{64}")


class DockerFailed(HostEnvironmentError):
    """A command of the `docker` client has failed."""

    def __init__(self, command: str, output: str, status: int | None = None) -> None:
        self.output = "\n  ".join(output.strip().splitlines()[-_QUOTED_ERROR_LINES:])
        self.client_status = status
        super().__init__(f"`docker {command}` failed: {self.output}", hint="check that `docker compose up` works here")


class _Inspected(msgspec.Struct, rename="pascal"):
    """A part of the output of `docker inspect`.

    Depending on its version, the engine omits an address that is not set, or prints an empty string. Both are "" here.
    """


class Health(_Inspected):
    status: str


class State(_Inspected):
    running: bool
    paused: bool
    exit_code: int
    started_at: str
    health: Health | None = None

    @property
    def has_ever_started(self) -> bool:
        """Whether the container runs or has run. Otherwise the engine reports the year 1 as its start."""
        return not self.started_at.startswith("0001-")


class Config(_Inspected):
    labels: dict[str, str] | None = None
    env: list[str] | None = None
    exposed_ports: dict[str, object] | None = None
    cmd: list[str] | None = None
    working_dir: str = ""
    stop_signal: str = ""
    stop_timeout: int | None = None

    @property
    def environment(self) -> dict[str, str]:
        """The variables that have a value."""
        return dict(entry.split("=", 1) for entry in self.env or () if "=" in entry)


class Mount(_Inspected):
    type: str
    destination: str
    source: str = ""
    name: str = ""
    is_writable: bool = msgspec.field(name="RW", default=True)

    @property
    def is_anonymous_volume(self) -> bool:
        """Whether it is a volume that the engine has named."""
        return self.type == "volume" and _ANONYMOUS_VOLUME_NAME.fullmatch(self.name) is not None


class Endpoint(_Inspected):
    ipv4: str = msgspec.field(name="IPAddress", default="")
    ipv6: str = msgspec.field(name="GlobalIPv6Address", default="")


class PortBinding(_Inspected):
    host_port: str = ""


class NetworkSettings(_Inspected):
    networks: dict[str, Endpoint] | None = None
    ports: dict[str, list[PortBinding] | None] | None = None


class Container(_Inspected):
    """The state and the settings of a container."""

    id: str
    name: str
    image: str
    path: str
    args: list[str]
    state: State
    config: Config
    mounts: list[Mount]
    network_settings: NetworkSettings

    def label(self, name: str) -> str:
        """Return the value of a label, or an empty string."""
        return (self.config.labels or {}).get(name, "")

    @property
    def service(self) -> str:
        """The name of its Compose service."""
        return self.label(COMPOSE_SERVICE_LABEL)

    @property
    def addresses(self) -> list[str]:
        """The IP addresses in all networks."""
        endpoints = (self.network_settings.networks or {}).values()
        return [address for endpoint in endpoints for address in (endpoint.ipv4, endpoint.ipv6) if address]

    @property
    def exposed_ports(self) -> list[int]:
        """The TCP ports that it or its image declares."""
        ports = (port.removesuffix("/tcp") for port in self.config.exposed_ports or ())
        return [int(port) for port in ports if port.isdecimal()]

    @property
    def published_ports(self) -> dict[int, int]:
        """The TCP ports, by the ports of the host that lead to them."""
        return {
            int(binding.host_port): int(port.removesuffix("/tcp"))
            for port, bindings in (self.network_settings.ports or {}).items()
            for binding in bindings or ()
            if port.endswith("/tcp") and binding.host_port
        }


class AddressPool(_Inspected):
    subnet: str = ""
    gateway: str = ""
    ip_range: str = msgspec.field(name="IPRange", default="")

    @property
    def gateway_address(self) -> str:
        """The address of the gateway, which by default is the first one of the subnet."""
        return self.gateway.partition("/")[0] or str(ipaddress.ip_network(self.subnet, strict=False)[1])


class AddressManagement(_Inspected):
    config: list[AddressPool] | None = None


class Attachment(_Inspected):
    ipv4_interface: str = msgspec.field(name="IPv4Address", default="")


class Network(_Inspected):
    """The settings of a network, and the containers in it by their IDs."""

    driver: str
    address_management: AddressManagement = msgspec.field(name="IPAM")
    containers: dict[str, Attachment] | None = None

    @property
    def pools(self) -> list[AddressPool]:
        """The pools that have a subnet."""
        return [pool for pool in self.address_management.config or () if pool.subnet]


@dataclass
class Docker:
    """Runs the user's `docker` client, with their environment and in their folder. Methods raise `DockerFailed`."""

    options: Sequence[str] = ()
    """The options that select the engine."""
    process_group: int = 0
    """The group of the clients, or 0 for a new one. It is never that of the terminal, so Ctrl-C does not reach them."""

    @contextlib.asynccontextmanager
    async def started(self, *arguments: str, **streams: Any) -> AsyncIterator[asyncio.subprocess.Process]:
        """Run a command during a block, and kill it at the end."""
        program = shutil.which("docker")  # noqa: TID251 - This is the user's client, and the peer never runs it.
        if program is None:
            raise DockerFailed(arguments[0], "the program docker is not installed, or not in PATH")
        options = {"stdin": DEVNULL, "cwd": None, "process_group": self.process_group, **streams}
        try:
            process = await spawn.start_async([program, *self.options, *arguments], os.environ, **options)
        except OSError as error:
            raise DockerFailed(arguments[0], str(error)) from None
        try:
            yield process
        finally:
            if process.returncode is None:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(process.pid, signal.SIGKILL)  # `process.kill` could reap it behind the event loop's back.
                with contextlib.suppress(TimeoutError):  # A plug-in may hold the pipes until the watchdog ends it.
                    await asyncio.wait_for(process.wait(), _EXIT_SECONDS)

    async def run(
        self, *arguments: str, stdin: bytes = b"", timeout: float | None = _COMMAND_SECONDS, stderr: int = PIPE
    ) -> bytes:
        """Return the output of a command, which includes its messages if `stderr` is STDOUT."""
        async with self.started(*arguments, stdin=PIPE, stdout=PIPE, stderr=stderr) as process:
            try:
                async with asyncio.timeout(timeout):
                    output, errors = await process.communicate(stdin)
            except TimeoutError:
                raise DockerFailed(arguments[0], f"it did not end within {timeout:g} s") from None
        if process.returncode != 0:
            messages = errors if stderr == PIPE else output
            problem = messages.decode(errors="replace") or f"it ended with the status {process.returncode}"
            raise DockerFailed(arguments[0], problem, process.returncode)
        return output

    async def stop(self, containers: Sequence[Container]) -> None:
        """Stop containers with their own signals and grace periods. Raises `DockerFailed` soon after the longest."""
        if containers:
            grace_seconds = max(container.config.stop_timeout or 0 for container in containers)
            await self.run(
                "stop", *(container.id for container in containers), timeout=grace_seconds + _COMMAND_SECONDS
            )

    async def labeled(self, kind: str, *labels: str) -> list[str]:
        """Return the IDs of all objects of a kind (container, network or volume) that have these `NAME=VALUE`."""
        options = ("--all", "--no-trunc") if kind == "container" else ()
        filters = (f"--filter=label={label}" for label in labels)
        return (await self.run(kind, "ls", "--quiet", *options, *filters)).decode().split()

    async def unused_volumes(self) -> list[str]:
        """Return the names of the volumes that no container has, whether it is running or not."""
        return (await self.run("volume", "ls", "--quiet", "--filter=dangling=true")).decode().split()

    async def containers(self, *labels: str) -> list[Container]:
        """Return the containers that have these labels, in the order of their names."""
        ids = await self.labeled("container", *labels)
        try:
            return sorted(await self.inspect(*ids), key=lambda container: container.name)
        except DockerFailed:
            if set(ids) <= set(await self.labeled("container", *labels)):
                raise
            return await self.containers(*labels)  # One was removed meanwhile.

    async def inspect(self, *ids: str) -> list[Container]:
        """Return the containers with these IDs or names."""
        return msgspec.json.decode(await self.run("container", "inspect", *ids), type=list[Container]) if ids else []

    async def networks(self, *names: str) -> list[Network]:
        """Return the networks with these names."""
        return msgspec.json.decode(await self.run("network", "inspect", *names), type=list[Network]) if names else []

    async def image_config(self, image: str) -> Config | None:
        """Return the settings of an image, or None if the engine does not have it."""
        try:
            output = await self.run("image", "inspect", "--format={{json .Config}}", image)
        except DockerFailed:
            return None
        return msgspec.json.decode(output, type=Config)

    async def read_file(self, container: str, path: str) -> bytes | None:
        """Return the content of a file in a container, or None if it cannot be read."""
        try:
            output = await self.run("cp", "--follow-link", f"{container}:{path}", "-")
        except DockerFailed:
            return None
        with tarfile.open(fileobj=io.BytesIO(output)) as archive:
            member = archive.next()
            file = archive.extractfile(member) if member is not None and member.isfile() else None
            return None if file is None else file.read()
