"""The leases on temporary proxies, which are created for the destinations of a program whose connections are captured.

A temporary proxy belongs to an owner, an API client that holds a lease on it and must keep renewing that lease. A proxy
whose lease has ended is an *orphan*. An orphan is removed once no experiment uses it. Until then, a new owner that asks
for the same upstream adopts it, so that restarting a program does not end its faults.
"""

import asyncio
import hashlib
import itertools
import logging
import os
from collections.abc import Callable, Collection
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from raftchaos.client.messages.temporary_proxies import TemporaryProxyBody
from raftchaos.common import limits
from raftchaos.common.errors import NotFound, RaftchaosError
from raftchaos.common.system.clock import Clock
from raftchaos.common.system.runtime_directory import runtime_directory
from raftchaos.node.proxies.proxy_config import ProxyRecord
from raftchaos.proxy.control.temporary_pool import TemporaryProxy, TemporaryProxyPool
from raftchaos.proxy.results.effects import PROXY_TARGET_PREFIX
from raftchaos.proxy.spec.proxy_spec import AUTO_CERTIFICATE
from raftchaos.proxy.spec.temporary import ProxyRequest

_EXPIRY_CHECK_SECONDS: Final = 1.0

log = logging.getLogger(__name__)


@dataclass(slots=True)
class _Lease:
    owner: str
    """The client that may renew the lease."""
    end: float = 0.0


class TemporaryProxyManager:
    """The temporary proxies of this node. It implements `TemporaryProxyServices`, which documents the errors.

    Args:
        lock: The lock that is held while any proxy is added or removed, which keeps the names unique.
        in_use: Returns whether an experiment uses a target such as `proxy:payments`.
        on_change: Is called when a proxy has been added or removed.
    """

    def __init__(
        self,
        pool: TemporaryProxyPool,
        clock: Clock,
        *,
        lock: asyncio.Lock,
        in_use: Callable[[str], bool],
        on_change: Callable[[], None],
    ) -> None:
        self._pool = pool
        self._clock = clock
        self._lock = lock
        self._in_use = in_use
        self._on_change = on_change
        self._leases: dict[str, _Lease] = {}
        """The leases by proxy name. A proxy has none until it has started, and once its removal has begun."""
        self._has_proxies = asyncio.Event()

    def names(self) -> Collection[str]:
        """Return the names of the proxies."""
        return self._pool.proxies.keys()

    def records(self) -> list[ProxyRecord]:
        """Return the proxies, without statistics."""
        return [_to_record(proxy) for proxy in self._pool.proxies.values()]

    async def open(self, body: TemporaryProxyBody) -> ProxyRecord:
        """Return the owner's proxy for an upstream, which is created or adopted if necessary."""
        prepared = await self._pool.prepare(body.request)
        async with self._lock:
            self._has_proxies.set()
            proxy = self._find_reusable(body.owner, prepared.request)
            if proxy is None:
                proxy = await self._pool.start(prepared)
                self._on_change()
            self._leases[proxy.spec.name] = _Lease(body.owner)
            self.renew(body.owner)
            return _to_record(proxy)

    async def set_upstream(self, owner: str, name: str, upstream: str) -> ProxyRecord:
        """Send the new connections of a proxy to another upstream."""
        prepared = await self._pool.prepare_upstream(self._require(owner, name), upstream)
        async with self._lock:
            proxy = self._require(owner, name)
            await self._pool.set_upstream(proxy, prepared)
            return _to_record(proxy)

    def renew(self, owner: str) -> tuple[str, ...]:
        """Extend the lease on an owner's proxies, and return their names."""
        names = self._owned_by(owner)
        for name in names:
            self._leases[name].end = self._clock.boot() + limits.TEMPORARY_PROXY_LEASE
        return names

    async def release(self, owner: str) -> None:
        """End the lease on an owner's proxies."""
        for name in self._owned_by(owner):
            self._leases[name].end = 0.0
        await self.remove_orphans()

    async def run(self) -> None:
        """Remove orphans until cancelled."""
        while await self._has_proxies.wait():
            await asyncio.sleep(_EXPIRY_CHECK_SECONDS)
            await self.remove_orphans()
            if not self._pool.proxies and not self._lock.locked():
                self._has_proxies.clear()

    async def remove_orphans(self) -> None:
        """Remove the proxies whose lease has ended, unless an experiment uses them."""
        async with self._lock:
            for name in list(self._pool.proxies):
                if not self._is_orphan(name) or self._in_use(PROXY_TARGET_PREFIX + name):
                    continue
                self._leases.pop(name, None)  # It is too late for a renewal.
                try:
                    await self._pool.remove(name)
                except RaftchaosError as error:
                    log.warning("cannot remove the temporary proxy %s yet: %s", name, error)
                    return
                self._on_change()

    def close(self) -> None:
        """Close this process's copies of the sockets."""
        self._leases.clear()
        self._pool.close()

    def _owned_by(self, owner: str) -> tuple[str, ...]:
        return tuple(name for name, lease in self._leases.items() if lease.owner == owner)

    def _is_orphan(self, name: str) -> bool:
        return name not in self._leases or self._leases[name].end <= self._clock.boot()

    def _require(self, owner: str, name: str) -> TemporaryProxy:
        if name not in self._owned_by(owner):
            raise NotFound(f"{owner} has no temporary proxy {name[: limits.MAX_PROXY_NAME_LENGTH]}")
        return self._pool.proxies[name]

    def _find_reusable(self, owner: str, request: ProxyRequest) -> TemporaryProxy | None:
        """Return the owner's proxy for the upstream, or else an orphan that was created by the same request."""
        proxies = self._pool.proxies
        own_names = (name for name in self._owned_by(owner) if proxies[name].spec.upstream == request.upstream)
        orphans = (name for name in self._leases if self._is_orphan(name) and proxies[name].request == request)
        name = next(itertools.chain(own_names, orphans), None)
        return None if name is None else proxies[name]


def socket_prefix(data_dir: Path) -> Path:
    """Return the beginning of the paths of a peer's Unix proxies. Those in its data directory could be too long."""
    digest = hashlib.sha256(os.fsencode(data_dir.absolute())).hexdigest()[:16]
    return runtime_directory() / f"proxy-{digest}-"


def _to_record(proxy: TemporaryProxy) -> ProxyRecord:
    endpoint = proxy.endpoint
    return ProxyRecord(
        name=endpoint.name,
        listen=endpoint.listen,
        upstream=endpoint.upstream,
        stats=None,
        certificate=AUTO_CERTIFICATE if endpoint.terminates_tls else "",
        generated_certificate=endpoint.generated_certificate,
        is_temporary=True,
        listen_ipv6=endpoint.listen_ipv6,
    )
