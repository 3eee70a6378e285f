"""This machine's end of the sidecar: its image and program, its tunnels, and its lease."""

import asyncio
import base64
import contextlib
import inspect
import json
import logging
import os
import secrets
import tempfile
import zlib
from collections.abc import AsyncIterator
from typing import IO, Any, Final

from raftchaos.capture.compose import netfilter, sidecar, tunnel
from raftchaos.capture.compose.docker import SLOW_COMMAND_SECONDS, Container, Docker, DockerFailed
from raftchaos.capture.compose.project import DockerEngine
from raftchaos.capture.compose.supervision import Supervision
from raftchaos.capture.compose.tunnel import Dial, Tunnel
from raftchaos.capture.process import open_pipe
from raftchaos.common.errors import HostEnvironmentError
from raftchaos.common.network import nat
from raftchaos.common.system import portability

IMAGE_VARIABLE: Final = "RAFTCHAOS_SIDECAR_IMAGE"
_DEFAULT_IMAGE: Final = "python:3.15-slim"
_START_SECONDS: Final = 60.0
_RENEWAL_SECONDS: Final = sidecar.LEASE_SECONDS / 10
_LAST_WORDS_SECONDS: Final = 1.0
_PING_SECONDS: Final = 0.1
_STALL_SECONDS: Final = 1.0
"""A relay that pauses this long can cause timeouts in the service. A busy machine causes shorter pauses."""
_LOADER: Final = """\
import base64, json, sys, types, zlib
if sys.version_info < (3, 11):
    sys.exit("its Python is older than 3.11")
for name, source in json.loads(zlib.decompress(base64.b64decode(sys.argv[2]))):
    sys.modules[name] = types.ModuleType(name)
    exec(compile(source, name, "exec"), vars(sys.modules[name]))
getattr(sys.modules[name], sys.argv[1])()
"""

log = logging.getLogger(__name__)


def sidecar_image() -> str:
    """Return the image of the sidecar, which may be any that has Python."""
    return os.environ.get(IMAGE_VARIABLE) or _DEFAULT_IMAGE


def sidecar_command(function: str = "main") -> list[str]:
    """Return a command that contains the sidecar's modules, and calls a function of `sidecar`."""
    sources = [(module.__name__, inspect.getsource(module)) for module in (nat, netfilter, tunnel, sidecar)]
    packed = base64.b64encode(zlib.compress(json.dumps(sources).encode())).decode()
    return ["python3", "-I", "-c", _LOADER, function, packed]


async def check_sidecar(docker: Docker) -> None:
    """Try the sidecar's rules in a container without a network. Raises `HostEnvironmentError`."""
    program, *arguments = sidecar_command("check_kernel")
    options = ["--rm", "--network=none", "--user=0", "--cap-drop=ALL", "--cap-add=NET_ADMIN", f"--entrypoint={program}"]
    try:
        await docker.run("run", *options, sidecar_image(), *arguments, timeout=SLOW_COMMAND_SECONDS)
    except DockerFailed as error:
        if error.client_status == sidecar.KERNEL_UNSUITABLE_EXIT_CODE:
            raise HostEnvironmentError(
                f"the kernel of the Docker engine cannot capture connections: {error.output}",
                hint="it needs Linux 5.2 or newer with nf_tables, nft_chain_nat and nft_redir, and NET_ADMIN",
            ) from None
        raise HostEnvironmentError(
            f"the sidecar cannot run in the image {sidecar_image()}: {error.output}",
            hint=f"set {IMAGE_VARIABLE} to any image that has python3, version 3.11 or newer",
        ) from None


class SidecarClient:
    """The connection to a sidecar."""

    container: Container
    data: Tunnel
    """The tunnel for connections. It bypasses the engine if this machine has a route to the container."""

    def __init__(self, engine: DockerEngine, supervision: Supervision) -> None:
        self._engine = engine
        self._supervision = supervision
        self.has_shortcut = False
        self._has_stalled = False

    @contextlib.asynccontextmanager
    async def running(self, name: str, dial: Dial) -> AsyncIterator[None]:
        """Start the sidecar's container, and renew its lease during a block. Raises `HostEnvironmentError`."""
        async with contextlib.AsyncExitStack() as stack:
            errors = stack.enter_context(tempfile.TemporaryFile())  # noqa: SIM115 - The stack closes it.
            control = Tunnel(dial, {}, is_sidecar=False)
            stdin, outgoing = map(stack.enter_context, open_pipe())
            incoming, stdout = map(stack.enter_context, open_pipe())
            with stdin, stdout:
                command = ("start", "--attach", "--interactive", name)
                await stack.enter_async_context(
                    self._engine.docker.started(*command, stdin=stdin, stdout=stdout, stderr=errors)
                )
            await control.connect_pipes(incoming, outgoing)
            stack.callback(control.close)
            self.data = control
            try:
                await asyncio.wait_for(control.call("renew"), _START_SECONDS)
            except OSError:
                raise DockerFailed("start", _read(errors) or "the sidecar did not respond") from None
            await stack.enter_async_context(self._supervision.running(self._renew_regularly(control, errors)))
            (self.container,) = await self._engine.docker.inspect(name)
            if portability.IS_LINUX and self._engine.is_local:
                await self._open_shortcut(dial)
                stack.callback(self.data.close)
            # Closing the tunnel ends all calls that are still waiting.
            self._supervision.failure.add_done_callback(lambda _: self.data.close())
            await stack.enter_async_context(self._supervision.running(self._watch_for_stall()))
            yield

    def check_stall(self) -> None:
        """Raise `SidecarFailed` if the relay has ever paused for so long that the service may have noticed."""
        if self._has_stalled:
            raise self._supervision.fail(f"it did not respond for more than {_STALL_SECONDS:g} s")

    async def _watch_for_stall(self) -> None:
        while not self._has_stalled:
            await asyncio.sleep(_PING_SECONDS)
            async with self._supervision.running(self.call("ping")) as reply:
                # With a single timeout, a pause of this process would count against the sidecar.
                for _ in range(round(_STALL_SECONDS / _PING_SECONDS)):
                    await asyncio.wait([reply], timeout=_PING_SECONDS)
                self._has_stalled = not reply.done()

    async def call(self, function: str, *arguments: object) -> Any:
        """Return the result of a method of `Sidecar`. Raises `SidecarFailed`, at the latest when the lease ends."""
        self._supervision.check()
        try:
            return await self.data.call(function, *arguments)
        except ConnectionError:
            await asyncio.wait([self._supervision.failure], timeout=_LAST_WORDS_SECONDS)
            raise self._supervision.fail(f"its tunnel has ended ({self.data.closed.result()!r})") from None

    async def _renew_regularly(self, control: Tunnel, errors: IO[bytes]) -> None:
        try:
            while True:
                await asyncio.wait([control.closed], timeout=_RENEWAL_SECONDS)
                async with asyncio.timeout(sidecar.LEASE_SECONDS - _RENEWAL_SECONDS):
                    await control.call("renew")
                    if self.data is not control:
                        await self.data.call("ping")
        except TimeoutError:
            self._supervision.fail("it does not respond")
        except ConnectionError:
            error = self.data.closed.result() if self.data.closed.done() else None
            last_line = _read(errors).rpartition("\n")[2]
            self._supervision.fail(last_line or str(error or "its container or its docker client has ended"))
        finally:
            control.close()

    async def _open_shortcut(self, dial: Dial) -> None:
        """Connect to the container directly. Its address may be another machine's too, so both ends authenticate."""
        loop = asyncio.get_running_loop()
        greeting = secrets.token_hex()
        password = secrets.token_hex()
        address = (self.container.addresses[0], await self.call("open_shortcut", greeting, password))
        with contextlib.ExitStack() as on_error:
            try:
                sock = on_error.enter_context(await tunnel.connect(address, sidecar.SHORTCUT_SECONDS))
                received = await asyncio.wait_for(loop.sock_recv(sock, len(greeting)), sidecar.SHORTCUT_SECONDS)
                if not secrets.compare_digest(received, greeting.encode()):
                    return
                await loop.sock_sendall(sock, password.encode())
            except OSError as error:
                log.debug("The sidecar is reached only through the engine: %r", error)
                return
            on_error.pop_all()
        _, self.data = await loop.create_connection(lambda: Tunnel(dial, {}, is_sidecar=False), sock=sock)
        self.has_shortcut = True


def _read(file: IO[bytes]) -> str:
    file.seek(0)
    return file.read().decode(errors="replace").strip()
