"""Starts the proxy process of a scan, and its proxies."""

import asyncio
import contextlib
import os
import subprocess
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from typing import Final

from raftchaos.common.errors import HostEnvironmentError, NotFound, Refused, UsageError
from raftchaos.common.network.address import parse_service
from raftchaos.common.subprocesses import spawn
from raftchaos.common.system.threads import shielded
from raftchaos.proxy.control.client import ProxyClient
from raftchaos.proxy.control.listening import bound_address, call_resolving, listen_on
from raftchaos.proxy.control.process_handle import ProxyProcessHandle
from raftchaos.proxy.control.temporary_pool import PoolResources, PreparedProxy, TemporaryProxyPool
from raftchaos.proxy.spec.proxy_spec import ProxySpec
from raftchaos.proxy.spec.temporary import ProxyEndpoint, ProxyRequest
from raftchaos.scan.model.named_proxies import NamedProxy
from raftchaos.scan.proxies.folder import ScanFolder, choose_folder, remove_abandoned_folders

_PROCESS_MODULE: Final = "raftchaos.scan.proxies.process"


class LocalProxies:
    """The proxies in the proxy process of one scan. `running_proxies` creates it.

    It implements `raftchaos.capture.proxies.ProxyProvider`, which documents the methods for temporary proxies.
    """

    peer_address = None

    def __init__(self, client: ProxyClient, folder: ScanFolder) -> None:
        self.client = client
        """The connection to the proxy process."""
        self.folder = folder
        """The folder that is removed when the scan ends, even if it is killed."""
        self._named: list[ProxyEndpoint] = []
        self._lock = asyncio.Lock()
        self._by_upstream: dict[str, ProxyEndpoint] = {}
        resources = PoolResources(
            process=client,
            data_dir=folder.path,
            certificates=folder.path / "certificates",
            socket_prefix=lambda: folder.path / "proxy-",
            own_ports=(),
            configured_names=lambda: [proxy.name for proxy in self._named],
            configured_addresses=lambda: [proxy.listen for proxy in self._named],
        )
        self._pool = TemporaryProxyPool(resources)

    async def open_named(self, proxies: Sequence[NamedProxy], ca_files: Sequence[Path]) -> None:
        """Start the proxies that the user has named. Those for HTTPS trust the CA bundles, besides the system's CAs.

        Raises:
            HostEnvironmentError: One of their addresses is taken, or is not one of this machine.
            UsageError: One of them would forward to itself or to another.
        """
        extra_cas = tuple(str(file.absolute()) for file in ca_files)
        for proxy in proxies:
            with await call_resolving(proxy.listen, listen_on, proxy.listen) as listener:
                listen = bound_address(listener)
                spec = ProxySpec(proxy.name, listen, proxy.upstream, extra_cas=extra_cas)
                await self.client.add_proxy(spec, listener)
            self._named.append(
                ProxyEndpoint(name=proxy.name, listen=listen, upstream=proxy.upstream, is_temporary=False)
            )
        for proxy in proxies:
            host, port, _ = parse_service(proxy.upstream)
            try:
                await self._pool.check_port(host, port)
            except Refused:
                raise UsageError(
                    f"found {proxy.upstream} as the dependency of the proxy {proxy.name}, but a proxy listens there",
                    hint="give --proxy a name, a free address for the proxy, and then the address of the dependency",
                ) from None

    def close(self) -> None:
        """Close this process's sockets."""
        self.client.close()
        self._pool.close()

    def find(self, name: str) -> ProxyEndpoint | None:
        """Return the proxy with this name, or None if there is none."""
        return next((proxy for proxy in (*self._named, *self.temporary()) if proxy.name == name), None)

    async def configured(self) -> list[ProxyEndpoint]:
        return self._named

    def temporary(self) -> list[ProxyEndpoint]:
        return list(self._by_upstream.values())

    def get(self, upstream: str) -> ProxyEndpoint | None:
        return self._by_upstream.get(upstream)

    async def open(self, request: ProxyRequest) -> ProxyEndpoint:
        if request.upstream not in self._by_upstream:
            prepared = await self._pool.prepare(request)
            # A cancelled start would keep its name, and the next one would get another, which changes fingerprints.
            await shielded(asyncio.ensure_future(self._start_once(prepared)))
        return self._by_upstream[request.upstream]

    async def _start_once(self, prepared: PreparedProxy) -> None:
        upstream = prepared.request.upstream
        async with self._lock:
            if upstream not in self._by_upstream:
                self._by_upstream[upstream] = (await self._pool.start(prepared)).endpoint

    async def set_upstream(self, name: str, upstream: str) -> ProxyEndpoint:
        proxy = self._pool.proxies.get(name)
        if proxy is None:
            raise NotFound(f"the scan has no temporary proxy {name}")
        prepared = await self._pool.prepare_upstream(proxy, upstream)
        async with self._lock:
            await self._pool.set_upstream(proxy, prepared)
            self._by_upstream = {key: other for key, other in self._by_upstream.items() if other.name != name}
            self._by_upstream[upstream] = proxy.endpoint
        return proxy.endpoint

    async def is_running(self, proxy: ProxyEndpoint) -> bool:
        return not self.client.is_closed  # A proxy lasts as long as the process, which is never restarted.

    async def certificates_for(self, upstream: str) -> str:
        host, _, _ = parse_service(upstream)
        _, certificates = await self._pool.issue_certificate(host)
        return certificates


@contextlib.asynccontextmanager
async def running_proxies(
    named: Sequence[NamedProxy] = (), ca_files: Sequence[Path] = ()
) -> AsyncIterator[LocalProxies]:
    """Run a proxy process with these proxies during a block. Afterwards it has exited, and so its faults have ended.

    Raises:
        HostEnvironmentError: The process cannot be started, or an address is taken.
        ProxyUnavailable: The process does not respond.
        UsageError: A proxy would forward to itself or to another.
    """
    remove_abandoned_folders()
    folder = choose_folder()
    process = _start_process(folder)
    try:
        client = await process.connect_when_ready(folder.control_socket)
        with contextlib.closing(LocalProxies(client, folder)) as proxies:
            await proxies.open_named(named, ca_files)
            yield proxies
    finally:
        try:
            # The process has nothing to save, and if it were frozen, it would ignore a request to exit.
            await process.wait_or_kill(0.0)
        finally:
            folder.remove()


def _start_process(folder: ScanFolder) -> ProxyProcessHandle:
    """Start the process in a session of its own, so that Ctrl-Z does not keep it from ending the faults."""
    command = spawn.python_command("-m", _PROCESS_MODULE, str(folder.path), str(os.getpid()))
    try:
        popen = spawn.start(
            command, spawn.inherited_environment(), stdout=subprocess.DEVNULL, stderr=None, start_new_session=True
        )
    except OSError as error:
        raise HostEnvironmentError(f"cannot start the proxy process: {error}") from None
    return ProxyProcessHandle(popen.pid, popen)
