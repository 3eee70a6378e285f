"""Main's side of the proxy process: starts or adopts it, knows the wanted faults, and restarts it when it is gone."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections import deque
from collections.abc import Callable, Coroutine, Sequence
from pathlib import Path
from typing import Any, Final, TypeVar, cast

from msgspec import structs

from raftchaos import limits
from raftchaos._version import VERSION
from raftchaos.clock import Backoff, Clock
from raftchaos.core.interfaces import HasFileno
from raftchaos.core.measures.traffic import Traffic
from raftchaos.core.proxied import LEASES, NODE_LEASE, FaultSpec, ProxySpec
from raftchaos.core.tickets import Deal, Seen
from raftchaos.errors import ProxyUnavailable, RaftchaosError
from raftchaos.model.proxy_statistics import ProxyStatistics
from raftchaos.proxy.child import Child
from raftchaos.proxy.client import ProxyClient
from raftchaos.proxy.effects import Effects, merged
from raftchaos.subprocesses.shielded import shielded

_CONTROL_START: Final = 30.0  # a started proxy process answers by then, also on a machine that is starved
_CONTROL_BACKOFF: Final = 2.0  # at most between two starts of a proxy process that does not stay

T = TypeVar("T")

log = logging.getLogger("raftchaos.proxy")


class ProxyProcess:
    """`core.interfaces.ProxyControl` over a real process.

    It is pinged; if it ends or hangs it is killed, and another is started with the same listening sockets, the present
    lease and the wanted faults. One that is busy and only answers late is left alone, since customers' connections
    depend on it. What a lost process had counted is kept up to its last ping. `on_ready(bool)` is called when `ready`
    changes.
    """

    def __init__(
        self,
        socket_path: Path,
        clock: Clock,
        *,
        log_path: Path | None = None,
        arguments: Sequence[str] = (),
        on_ready: Callable[[bool], None] = lambda ready: None,
    ) -> None:
        self._path = socket_path
        self._clock = clock
        self._log_path = log_path
        self._arguments = tuple(arguments)
        self._on_ready = on_ready
        self._child: Child | None = None
        self._client: ProxyClient | None = None
        self._proxies: dict[str, tuple[ProxySpec, HasFileno]] = {}
        self._wanted: dict[str, FaultSpec] = {}
        self._seen: dict[str, Effects] = {}  # of the present process, at its last ping
        self._before: dict[str, Effects] = {}  # of processes that are gone
        self._inherited: dict[str, HasFileno] = {}  # sockets of a process of another release
        self._lease_ends = dict.fromkeys(LEASES, 0.0)
        self._lease_news = asyncio.Event()
        self._injecting = 0
        self._bringing_up = asyncio.Lock()
        self._task: asyncio.Task[None] | None = None
        self._asked: dict[str, asyncio.Future[Any]] = {}
        self._ending: dict[str, None] = {}  # keys of faults to be reverted that the process was not told yet
        self._ended: dict[str, Effects] = {}  # what the ended ones did, until they are forgotten
        self._end_turn = asyncio.Lock()
        self._cells: deque[bytes] = deque(maxlen=limits.CELLS_WAITING)
        self.cells_dropped = 0
        """Cells that were dropped because nobody took them."""
        self.traffic = Traffic()
        """What the process had relayed at its last ping. That of one that is gone stays until the next one tells: a
        counter that fell to 0 and came back would look like new traffic."""
        self.restarts = 0
        """How often a process that was gone was replaced."""

    # ---- its life

    async def start(self) -> None:
        """Adopt the process that answers at the socket, or start one; then watch it. Raises MachineUnusable or
        ProxyUnavailable if that cannot be done.
        """
        if not await self._adopt():
            await self._bring_up()
        self._task = asyncio.get_running_loop().create_task(self._run())

    async def stop(self, *, shutdown: bool = True) -> None:
        """Stop watching. With `shutdown` the process and its connections end; else it continues, to be adopted."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.gather(self._task, return_exceptions=True)
            self._task = None
        client, child = self._client, self._child
        try:
            if shutdown and client is not None:
                with contextlib.suppress(RaftchaosError):
                    await client.shutdown()
        finally:
            self._set_client(None)
            if child is not None and shutdown:
                await child.end(limits.CONTROL_CALL)
        if child is not None and not shutdown:
            child.detach()
        self._child = None

    @property
    def ready(self) -> bool:
        """The process runs, answers, and has the whole wanted table."""
        return self._client is not None

    @property
    def socket_path(self) -> str:
        """The path of the control socket."""
        return str(self._path)

    @property
    def pid(self) -> int | None:
        """Process id of the present process."""
        return None if self._child is None else self._child.pid

    async def _run(self) -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(self._supervise())
            group.create_task(self._send_leases())

    async def _supervise(self) -> None:
        backoff = Backoff(limits.CONTROL_RETRY, _CONTROL_BACKOFF)
        while True:
            if self._client is not None:
                reason = await self._watch()
                log.warning("the proxy process is gone, another is started: %s", reason)
                backoff.reset()
            await self._lose()
            try:
                await self._bring_up()
                self.restarts += 1
            except RaftchaosError as error:
                log.error("the proxy process could not be started again: %s", error)
                await asyncio.sleep(backoff.next())

    async def _watch(self) -> str:
        """Return, with the reason, once the process has ended or does not answer."""
        child = self._child
        assert child is not None
        used, answered = child.used(), self._clock.boot()
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(limits.CONTROL_PING):
                    await child.ended()
                return "it has ended"
            try:
                if self._client is None or self._client.is_closed:  # a call timed out
                    self._client = await self._connected()
                if self._wanted or self._seen:
                    self._seen = await self._client.effects()
                news = await self._client.cells()
                self._keep_cells(news.cells, news.dropped)
                self.traffic = Traffic.unpacked(news.traffic)
                for level, text in news.said:
                    log.log(level, "%s", text, extra={"component": "proxy"})
                used, answered = child.used(), self._clock.boot()
            except RaftchaosError as error:
                silent = self._clock.boot() - answered
                if child.alive and (child.hangs(used) or silent > limits.CONTROL_BUSY):
                    return str(error)
                log.warning("the proxy process is busy: it has not answered for %.0f s", silent)

    async def _lose(self) -> None:
        """Keep the counts of a lost process, and end it if it still runs."""
        self._set_client(None)
        for key, effect in self._seen.items():
            self._before[key] = merged([self._before.pop(key, {}), effect])
        while len(self._before) > limits.PROXY_EFFECTS:
            del self._before[next(iter(self._before))]
        self._seen = {}
        if self._child is not None:
            child, self._child = self._child, None
            await child.end(0.0)

    async def _adopt(self) -> bool:
        try:
            client = await ProxyClient.connect(self._path)
            hello = await client.hello()
            self._child = Child(hello.pid, None)
        except (ProxyUnavailable, ProcessLookupError):
            return False
        if hello.version != VERSION:
            log.info("the proxy process %d is of release %s and makes room for ours", self._child.pid, hello.version)
            self._inherited = dict(await client.take_sockets())
            await client.shutdown()
            client.close()
            child, self._child = self._child, None
            await child.end(limits.CONTROL_CALL)
            return False
        log.info("the proxy process %d outlived its main and continues under this one", self._child.pid)
        self._seen = await client.effects()
        await client.set_faults(())  # its faults belong to an earlier main
        self._set_client(client)
        return True

    async def _bring_up(self) -> None:
        """Start a process and give it the wanted table."""
        async with self._bringing_up:
            self._child = Child.start(self._path, self._log_path, self._arguments)
            try:
                client = await self._answering(self._child)
                await self._hand_over(client)
            except BaseException:
                child, self._child = self._child, None
                await child.end(0.0)
                raise
            self._set_client(client)

    async def _answering(self, child: Child) -> ProxyClient:
        try:
            async with asyncio.timeout(_CONTROL_START):
                while child.alive:
                    with contextlib.suppress(ProxyUnavailable):
                        return await self._connected()
                    await asyncio.sleep(limits.CONTROL_RETRY)
        except TimeoutError:
            raise ProxyUnavailable(f"the proxy process did not answer within {_CONTROL_START:g} s") from None
        raise ProxyUnavailable(f"the proxy process ended at once; {self._log_path or 'its log'} says why")

    async def _connected(self) -> ProxyClient:
        client = await ProxyClient.connect(self._path)
        await client.hello()
        return client

    async def _hand_over(self, client: ProxyClient) -> None:
        for proxy, sock in self._proxies.values():
            await client.add_proxy(proxy, sock)
        self._expire()
        await self._tell_leases(client)
        refused = await client.set_faults([self._with_lease(spec) for spec in self._wanted.values()])
        for key, reason in refused.items():
            log.error("the fault %s is off after the restart of the proxy process: %s", key, reason)
            self._wanted.pop(key, None)

    def _set_client(self, client: ProxyClient | None) -> None:
        before, self._client = self._client, client
        if before is not None and before is not client:
            before.close()
        if (before is None) != (client is None):
            self._on_ready(client is not None)

    def _present(self) -> ProxyClient:
        if self._client is None:
            raise ProxyUnavailable("the proxy process is being started again")
        return self._client

    # ---- the lease

    def set_lease(self, end: float, lease: str = NODE_LEASE) -> None:
        """Tell the process the end of a lease, without waiting; one without faults is not woken for it."""
        self._expire()
        if end > self._lease_ends[lease]:
            self._lease_ends[lease] = end
            if self._wanted or self._injecting:  # an injection brings its lease along
                self._lease_news.set()

    def _expire(self) -> None:
        now = self._clock.boot()
        self._wanted = {key: spec for key, spec in self._wanted.items() if now < self._lease_ends[spec.lease]}

    def _with_lease(self, spec: FaultSpec) -> FaultSpec:
        return structs.replace(spec, lease_end=max(spec.lease_end, self._lease_ends[spec.lease]))

    async def _tell_leases(self, client: ProxyClient) -> None:
        for lease, end in self._lease_ends.items():
            if end:
                await client.set_lease(end, lease)

    async def _send_leases(self) -> None:
        while True:
            await self._lease_news.wait()
            self._lease_news.clear()
            with contextlib.suppress(RaftchaosError):  # the next process is told as well
                if self._client is not None:
                    await self._tell_leases(self._client)

    # ---- faults

    async def inject(self, wanted: FaultSpec) -> None:
        """Inject a fault into a proxy, or change its values; returns once that is done. Idempotent. Raises FaultRefused
        or ProxyUnavailable."""
        known = self._wanted.get(wanted.key)
        spec = structs.replace(wanted, began=(known or wanted).began or self._clock.boot())
        self.set_lease(wanted.lease_end, wanted.lease)
        client = self._present()
        if wanted.lease_end < self._lease_ends[wanted.lease]:
            self._lease_news.set()
        self._injecting += 1
        try:
            await client.inject(spec)
        finally:
            self._injecting -= 1
        self._wanted[wanted.key] = spec
        if self._client is not client:  # it was lost after its answer
            raise ProxyUnavailable("the proxy process went while the fault began")

    async def revert(self, key: str) -> Effects:
        """Revert a fault, and remove it from the wanted ones; returns what it did. Idempotent. Raises ProxyUnavailable
        only if a process runs but does not answer; a lost one has no faults.
        """
        self._wanted.pop(key, None)
        effect: Effects = {}
        try:
            async with asyncio.timeout(limits.CONTROL_CALL):
                async with self._bringing_up:
                    client = self._client
                if client is not None:
                    effect = await self._end(client, key)
                elif self._child is not None and self._child.alive:
                    raise ProxyUnavailable("the proxy process does not answer; it is being killed")
        except TimeoutError:
            raise ProxyUnavailable("the proxy process is being started again") from None
        except ProxyUnavailable:
            if self._child is not None and self._child.alive:
                raise
        self._wanted.pop(key, None)  # an injection under way may have added it again
        return merged([self._before.get(key, {}), effect or self._seen.get(key, {})])

    async def _end(self, client: ProxyClient, key: str) -> Effects:
        """Revert a fault, together with all that were requested while the previous call was under way."""
        self._ending[key] = None
        async with self._end_turn:
            if key in self._ending:
                keys, self._ending = self._ending, {}
                try:
                    self._ended |= await client.revert(*keys)
                except BaseException:
                    self._ending = {**keys, **self._ending}  # the next call includes them again
                    raise
        return self._ended.get(key, {})

    async def effects(self) -> dict[str, Effects]:
        """What each fault has done that is active, or was reverted and is not forgotten."""
        if self._client is not None:
            self._seen = await self._shared("effects", self._client.effects)
        return {
            key: merged([self._before.get(key, {}), self._seen.get(key, {})]) for key in {**self._before, **self._seen}
        }

    async def active(self) -> dict[str, tuple[str, str]]:
        """What is active, as the process itself says. Raises ProxyUnavailable."""
        return await self._shared("active", self._present().active)

    async def _shared(self, name: str, ask: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Share one answer among all who ask the same at the same time, as each fault does."""
        asked = self._asked.get(name)
        if asked is None:
            asked = self._asked[name] = asyncio.ensure_future(ask())
            asked.add_done_callback(lambda _: self._asked.pop(name))
        return cast(T, await shielded(asked))

    async def forget(self, key: str) -> None:
        """Drop the counters of a reverted fault. Idempotent."""
        for kept in (self._before, self._seen, self._ended):
            kept.pop(key, None)
        if self._client is not None:
            await self._client.forget(key)

    async def exchange(self, key_prefix: str, deal: Deal | None) -> Seen:
        """Give a deal to the faults of a search and return what they have seen. Raises ProxyUnavailable."""
        return await self._present().exchange(key_prefix, deal, self._clock.boot())

    # ---- proxies

    async def add_proxy(self, proxy: ProxySpec, sock: HasFileno) -> None:
        """Relay from this listening socket, which stays the caller's. Idempotent. Raises Refused."""
        if self._client is not None:
            try:
                await self._client.add_proxy(proxy, sock)
            except ProxyUnavailable:
                self._proxies[proxy.name] = proxy, sock  # the next process will serve it
                raise
        self._proxies[proxy.name] = proxy, sock

    async def remove_proxy(self, name: str) -> None:
        """Stop relaying and close the process's copy of the socket. Idempotent."""
        self._proxies.pop(name, None)
        self._wanted = {key: spec for key, spec in self._wanted.items() if spec.proxy != name}
        if self._client is not None:
            await self._client.remove_proxy(name)

    async def take_sockets(self) -> dict[str, HasFileno]:
        """Copies of the listening sockets that the process has, by the name of the proxy; the caller's to close."""
        inherited, self._inherited = self._inherited, {}
        return {**await self._present().take_sockets(), **inherited}

    async def proxies(self) -> dict[str, ProxySpec]:
        """The proxies that the process has; after an adoption, those of the previous main."""
        return {spec.name: spec for spec in (await self._present().hello()).proxies}

    async def stats(self) -> dict[str, ProxyStatistics]:
        """Counters of the traffic of each proxy by name; empty while there is no process."""
        return {} if self._client is None else await self._client.stats()

    def take_cells(self) -> list[bytes]:
        """Cells for `core.measures.cells.Cell.decode`, one for each second and not taken before, oldest first."""
        cells = list(self._cells)
        self._cells.clear()
        return cells

    def _keep_cells(self, cells: Sequence[bytes], dropped: int) -> None:
        room = limits.CELLS_WAITING - len(self._cells)
        self.cells_dropped += dropped + max(0, len(cells) - room)
        self._cells.extend(cells)
