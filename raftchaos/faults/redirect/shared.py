"""The main process's part of a redirect, which all faults with the same selection share.

The first fault starts the redirect. In a task, that is the internal fault `redirect`. The proxy process ends the
redirect with the last fault, whoever reverts that, so no rule needs an undo step.
"""

import asyncio
import contextlib
import logging
import os
from collections.abc import Callable, Collection, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Final

from raftchaos.common import limits
from raftchaos.common.errors import InjectionFailed, RaftchaosError
from raftchaos.common.network.address import HTTPS_PREFIX, format_address
from raftchaos.common.system.threads import run_blocking
from raftchaos.faults.netstack import netns
from raftchaos.faults.netstack.netns import CommandError, NamespaceGoneError
from raftchaos.faults.netstack.sock_diag import Endpoint
from raftchaos.faults.redirect import tables, trial_connections, undo
from raftchaos.faults.redirect.direct_connections import DirectConnections
from raftchaos.faults.redirect.draining import drain_connections
from raftchaos.faults.redirect.plan import RedirectPlan
from raftchaos.faults.selection.follower import Follower
from raftchaos.faults.selection.resolver import ServiceResolver
from raftchaos.faults.spec.traffic_access import check_addresses
from raftchaos.faults.traffic import Traffic
from raftchaos.proxy.control.interface import ProxyControl
from raftchaos.proxy.results.coverage import TLS_REQUIRED_COUNTER, MissCause
from raftchaos.proxy.spec.proxy_spec import FaultSpec, ProxySpec
from raftchaos.proxy.spec.redirects import RedirectRules, RedirectSpec
from raftchaos.proxy.tls import pod_certificates

_MAX_ATTACH_SECONDS: Final = 1.3
"""An injection waits no longer for older connections to be closed, so that it stays well within its own timeout."""
_HTTP_CLOSE_TIMEOUT_SECONDS: Final = limits.REDIRECT_DRAIN_SECONDS
"""How long an older connection gets to become idle if it is HTTP, in which every request is answered."""
_CLOSE_TIMEOUT_SECONDS: Final = 1.0
"""How long it gets in other protocols. A publisher or a blocked consumer never seems idle, and delays the fault."""
_ESCAPED_COUNTER: Final = MissCause.OUTBOUND_NOT_REDIRECTED.value
_CLOSED_COUNTER: Final = "closed_before"

log = logging.getLogger(__name__)


def key_directory(data_dir: Path, plan: RedirectPlan) -> Path:
    """Return the directory for the copies of a pod's TLS keys."""
    return data_dir / "faults" / plan.name


class SharedRedirect:
    """One redirect, and the faults that are attached to its proxy."""

    def __init__(
        self,
        plan: RedirectPlan,
        proxy: ProxyControl,
        resolver: ServiceResolver,
        data_dir: Path,
        own_pids: Callable[[], frozenset[int]],
        *,
        allows_link_local: bool,
    ) -> None:
        self.plan = plan
        self._allows_link_local = allows_link_local
        self._must_be_http = False
        self._http_servers: set[Endpoint] = set()
        self.is_other_protocol = False
        """Whether the calls were stated to be HTTP, but a server with open connections has not answered so."""
        self._proxy = proxy
        self._resolver = resolver
        self._key_directory = key_directory(data_dir, plan)
        self._own_pids = own_pids
        self._lock = asyncio.Lock()  # It keeps the last fault from ending the redirect while another one attaches.
        self._ports: dict[int, int] = {}
        self._injected_keys: set[str] = set()
        self._follower: Follower | None = None
        self._inspections: set[asyncio.Task[None]] = set()
        self._inspection_lock = asyncio.Lock()
        self._inspection_failure: str | None = None
        self.counters: dict[str, dict[str, int]] = {}
        """The redirect's effect counters for each fault that is attached or is attaching, by key."""

    async def attach(self, fault: FaultSpec) -> None:
        """Inject a fault, and start the redirect if it is the first. Call `detach` even after a `RaftchaosError`."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + _MAX_ATTACH_SECONDS
        self.counters[fault.key] = {}
        async with self._lock:
            is_first = not self._injected_keys
            if is_first:
                self._must_be_http = fault.must_be_http
                await self._start_proxy()
            await self._proxy.inject(fault)
            if is_first:  # The rules come last, so that no connection reaches a proxy that is not ready.
                await self._set_rules(self.plan)
                if self.plan.tls_host is None:
                    self._follower = self._resolver.follow(self.plan.selection, self.plan.traffic, self._on_change)
            self._injected_keys.add(fault.key)
            inspection = self._start_inspection(may_close=is_first)
        await asyncio.wait([inspection], timeout=max(0.0, deadline - loop.time()))

    async def drain(self, key: str) -> None:
        """Stop redirecting, and close the connections as they become idle. Raises `RaftchaosError`."""
        await self._stop_following()
        await drain_connections(self._proxy, key, limits.REDIRECT_DRAIN_SECONDS)

    async def detach(self, key: str) -> dict[str, int]:
        """Revert a fault, and return its counters. The redirect ends if it was the last. Raises `RaftchaosError`."""
        async with self._lock:
            effect = await self._proxy.revert(key)
            self._injected_keys.discard(key)
            if not self._injected_keys:
                await self._stop()
            return {**effect, **self.counters.pop(key, {})}

    @property
    def absence(self) -> str | None:
        """The reason why the service or its dependency is missing at the moment, or None."""
        return self._follower.absence if self._follower else None

    async def loss(self) -> str | None:
        """Return why the redirect no longer reaches its clients, or None while it does."""
        if not self.plan.namespace.is_own:
            try:
                await run_blocking(lambda: os.close(netns.open_namespace(self.plan.namespace)))
            except NamespaceGoneError as error:
                return str(error)
        return self._inspection_failure or (self._follower.loss if self._follower else None)

    async def _start_proxy(self) -> None:
        plan = self.plan
        with self._explain_failure(), contextlib.ExitStack() as stack:
            users = await run_blocking(plan.client_users, self._own_pids())
            sockets = await run_blocking(tables.open_proxy_sockets, plan, users, stack)
            self._ports = tables.ports_of(sockets.listeners)
            spec = RedirectSpec(await run_blocking(self._proxy_spec), sockets.callers)
            await self._proxy.add_redirect(spec, sockets.nat_table, *sockets.listeners.values())

    def _proxy_spec(self) -> ProxySpec:
        plan = self.plan
        listen = format_address("127.0.0.1", self._ports[4])
        if (host := plan.tls_host) is None:
            # This address only labels the proxy. Each connection goes to its own original destination.
            address, port = min(plan.destinations, key=str)
            upstream = format_address(str(address), port)
            tls = "refuse" if plan.disables_tls else ""
            return ProxySpec(plan.name, listen, upstream, tls=tls, is_transparent=True, is_outbound=True)
        upstream = f"{host.name}:{host.port}"
        paths = ("", "", "")
        if host.certificates:
            upstream = HTTPS_PREFIX + upstream
            paths = pod_certificates.copy_to_peer(host.certificates, host.name, self._key_directory)
        group = f"{plan.namespace.inode}:{host.port}"
        return ProxySpec(
            plan.name, listen, upstream, *paths, is_transparent=True, is_outbound=True, pod_port_group=group
        )

    async def _set_rules(self, plan: RedirectPlan) -> None:
        """Replace the rules as a whole, because only the proxy process could change those that it owns."""
        with contextlib.ExitStack() as stack:
            with self._explain_failure():
                owner, renewal = await run_blocking(tables.install_rules, plan, self._ports, stack)
            await self._proxy.set_redirect_rules(RedirectRules(plan.name, renewal), owner)
        self.plan = plan

    async def _on_change(self, traffic: Traffic) -> None:
        plan = replace(self.plan, traffic=traffic)
        check_addresses(plan.access, allows_link_local=self._allows_link_local)
        await self._set_rules(plan)
        # A restarted service or a new process may have filled its pool before the new rules were in place.
        self._start_inspection(may_close=True, has_changed=True)

    def _start_inspection(self, *, may_close: bool, has_changed: bool = False) -> asyncio.Task[None]:
        task = asyncio.create_task(self._inspect_direct_connections(may_close=may_close, has_changed=has_changed))
        self._inspections.add(task)
        task.add_done_callback(self._inspections.discard)
        return task

    async def _inspect_direct_connections(self, *, may_close: bool, has_changed: bool) -> None:
        """Close the connections that bypass the proxy if `may_close` is set, and count the rest as missed."""
        async with self._inspection_lock:
            if await self._is_released():
                return
            plan = self.plan
            if follower := self._follower:  # It also knows the service's current processes, which change no rule.
                traffic = await follower.look_up_processes() if has_changed else follower.traffic
                plan = replace(self.plan, traffic=traffic)
                if self._follower is not follower:  # The redirect has begun to end meanwhile.
                    return
            direct = plan.direct_connections(self._own_pids(), set(self._ports.values()))
            try:
                closed_count = await self._close_direct_connections(plan, direct) if may_close else 0
                escaped_count = len(await run_blocking(direct.find))
            except (CommandError, NamespaceGoneError) as error:
                self._inspection_failure = f"the connections of {plan.client_label} could not be listed: {error}"
                return
        for counters in self.counters.values():
            if closed_count:
                counters[_CLOSED_COUNTER] = counters.get(_CLOSED_COUNTER, 0) + closed_count
            if escaped_count > counters.get(_ESCAPED_COUNTER, 0):
                counters[_ESCAPED_COUNTER] = escaped_count

    async def _close_direct_connections(self, plan: RedirectPlan, direct: DirectConnections) -> int:
        connections = await run_blocking(direct.find_closable)
        # The proxy checks the first bytes of new connections, but a wrong statement must not cost these transactions.
        unknown_servers = {connection.remote for connection in connections} - self._http_servers
        if self._must_be_http and unknown_servers:
            if not await run_blocking(self._all_answer_http, plan, unknown_servers):
                self.is_other_protocol = True
                return 0
            self._http_servers |= unknown_servers
        timeout = _HTTP_CLOSE_TIMEOUT_SECONDS if self._must_be_http else _CLOSE_TIMEOUT_SECONDS
        return await direct.close(connections, timeout, self._is_active)

    def _all_answer_http(self, plan: RedirectPlan, servers: Collection[Endpoint]) -> bool:
        user, *_ = plan.client_users(self._own_pids())
        return all(trial_connections.answers_http(plan.namespace, user, server, plan.host_name) for server in servers)

    async def _is_active(self) -> bool:
        """Return whether the proxy process still has the redirect, which it ends by itself for another protocol."""
        try:
            active_faults = await self._proxy.types_and_proxies()
        except RaftchaosError:
            return False
        return not self._injected_keys.isdisjoint(active_faults)

    async def _is_released(self) -> bool:
        """Return whether the proxy process has let the clients go for lack of TLS, so that they rightly bypass it."""
        if not self.plan.disables_tls:
            return False
        try:
            effects = await self._proxy.effects()
        except RaftchaosError:
            return False
        return any(TLS_REQUIRED_COUNTER in effects.get(key, {}) for key in self._injected_keys)

    async def _stop_following(self) -> None:
        if self._follower is not None:
            await self._follower.stop()
            self._follower = None
        for inspection in self._inspections:
            inspection.cancel()

    async def _stop(self) -> None:
        await self._stop_following()
        try:
            await run_blocking(tables.delete_translations, self.plan, self._ports)
        except NamespaceGoneError:
            log.debug("the namespace of the interception %s is gone, with its connection tracking", self.plan.name)
        except CommandError as error:  # The entries expire within minutes, so this does not fail the revert.
            log.warning("could not delete the tracked connections of the interception %s: %s", self.plan.name, error)
        if self.plan.tls_host is not None:
            await run_blocking(undo.delete_keys, {"folder": self._key_directory})

    @contextlib.contextmanager
    def _explain_failure(self) -> Iterator[None]:
        try:
            yield
        except (CommandError, OSError) as error:
            raise InjectionFailed(f"the calls of {self.plan.client_label} cannot be intercepted: {error}") from None
