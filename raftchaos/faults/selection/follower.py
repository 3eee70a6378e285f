"""Follows both ends of the selected traffic while a fault is active.

Within its network namespace, a service is followed into new cgroups, and a dependency to new addresses. Anything that
needs other rules is a lost target: a new namespace needs its own undo record and permission check. The run then starts
again on the replacement (`raftchaos.faults.runtime.monitor`).
"""

import asyncio
import contextlib
import os
import time
from collections.abc import Awaitable, Callable
from concurrent.futures import Executor
from dataclasses import replace
from functools import partial
from typing import Final, NamedTuple

from raftchaos.common.errors import NotFound, RaftchaosError, Refused
from raftchaos.faults.netstack.sock_diag import Endpoint
from raftchaos.faults.traffic import Client, SocketOwner, Traffic

_REFRESH_SECONDS: Final = 1.0
_RESTART_POLL_SECONDS: Final = 0.1
"""How often the service's processes are checked, and their successors are looked for once one has exited."""
_MAX_ABSENCE_SECONDS: Final = 3.0
"""An end that is missing or unknown for longer is lost. A shorter absence is a restart, which the rules outlast."""

ChangeHandler = Callable[[Traffic], Awaitable[None]]
"""Makes the rules match other traffic. It raises `Refused` if they never can, and other errors if a retry may help."""


class FoundDestinations(NamedTuple):
    """The result of looking up a dependency."""

    endpoints: frozenset[Endpoint]
    absence: RaftchaosError | None = None
    """The reason why the dependency has no current address, in which case `endpoints` holds only former ones."""


class Follower:
    """Background tasks that keep the rules of one injection up to date."""

    def __init__(
        self,
        traffic: Traffic,
        on_change: ChangeHandler,
        threads: Executor,
        *,
        find_client: Callable[[], Client] | None,
        find_destinations: Callable[[Client, frozenset[Endpoint]], FoundDestinations] | None,
    ) -> None:
        """Start to follow. The two lookups block and run in `threads`. None stands for an end that cannot change."""
        self.traffic = traffic
        """The traffic that the rules match now."""
        self.loss: str | None = None
        """The reason why the fault no longer reaches its target, or None while it does."""
        self._client_problem: RaftchaosError | None = None
        self._destination_problem: RaftchaosError | None = None
        self._original_client = traffic.client
        self._find_client = find_client
        self._on_change = on_change
        self._threads = threads
        self._change_lock = asyncio.Lock()
        # The ends have separate tasks, so that a slow node does not keep a restarted service waiting for its rules.
        self._tasks: list[asyncio.Task[None]] = []
        if find_client is not None:
            self._tasks.append(asyncio.create_task(self._follow_client(find_client)))
        if find_destinations is not None:
            self._tasks.append(asyncio.create_task(self._follow_destinations(find_destinations)))
        for task in self._tasks:
            task.add_done_callback(self._report_crash)

    @property
    def absence(self) -> str | None:
        """The reason why the latest lookup did not find an end, which may only be restarting, or else None."""
        problems = (self._client_problem, self._destination_problem)
        return next((problem.message for problem in problems if isinstance(problem, NotFound)), None)

    async def look_up_processes(self) -> Traffic:
        """Return `traffic` with the client's present processes, which its periodic lookup may not have seen yet."""
        if self._find_client is not None:
            with contextlib.suppress(RaftchaosError):  # The periodic lookup reports the problem.
                client = await asyncio.get_running_loop().run_in_executor(self._threads, self._find_client)
                if client == self.traffic.client:
                    return replace(self.traffic, client=client)
        return self.traffic

    async def stop(self) -> None:
        """Stop following. No change begins after this method returns."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def _report_crash(self, task: asyncio.Task[None]) -> None:
        if not task.cancelled() and task.exception() is not None:
            self._lose(f"the target could no longer be followed: {task.exception()}")

    def _lose(self, reason: str) -> None:
        self.loss = self.loss or reason

    async def _follow_client(self, find_client: Callable[[], Client]) -> None:
        missing_since = None
        while True:
            await self._wait_for_exit_or_refresh()
            try:
                client = await asyncio.get_running_loop().run_in_executor(self._threads, find_client)
                _check_same_rules(self._original_client, client)
                await self._change(client=client)
                missing_since = None
                self._client_problem = None
            except Refused as error:
                self._lose(error.message)
                await self._release_client()
                return
            except RaftchaosError as error:
                self._client_problem = error
                missing_since = missing_since or time.monotonic()
                # A container does not return to its namespace, so its replacement should get the fault at once.
                may_return = self._original_client.owner is not None
                if not may_return or time.monotonic() - missing_since > _MAX_ABSENCE_SECONDS:
                    self._lose(error.message)
                    await self._release_client()
                    return

    async def _wait_for_exit_or_refresh(self) -> None:
        for _ in range(round(_REFRESH_SECONDS / _RESTART_POLL_SECONDS)):
            await asyncio.sleep(_RESTART_POLL_SECONDS)
            if not all(map(is_running, self.traffic.client.pids or ())):
                return

    async def _release_client(self) -> None:
        """Match no more sockets by their owner or port, since those may now belong to other programs."""
        client = self.traffic.client
        if client.owner is not None:
            await self._change(client=replace(client, owner=SocketOwner(), pids=frozenset(), listeners=frozenset()))

    async def _follow_destinations(self, find: Callable[[Client, frozenset[Endpoint]], FoundDestinations]) -> None:
        missing_since = None
        while True:
            await asyncio.sleep(_REFRESH_SECONDS)
            look_up = partial(find, self.traffic.client, self.traffic.destinations or frozenset())
            try:
                endpoints, problem = await asyncio.get_running_loop().run_in_executor(self._threads, look_up)
                await self._change(destinations=endpoints)
            except Refused as error:
                self._lose(error.message)
                continue
            except RaftchaosError as error:
                problem = error
            self._destination_problem = problem
            if problem is None:
                missing_since = None
                continue
            missing_since = missing_since or time.monotonic()
            if time.monotonic() - missing_since > _MAX_ABSENCE_SECONDS:
                self._lose(problem.message)

    async def _change(self, client: Client | None = None, destinations: frozenset[Endpoint] | None = None) -> None:
        async with self._change_lock:
            changed = replace(
                self.traffic,
                client=client or self.traffic.client,
                destinations=self.traffic.destinations if destinations is None else destinations,
            )
            if changed != self.traffic:
                await self._on_change(changed)
            self.traffic = changed


def is_running(pid: int) -> bool:
    """Return whether a process can have sockets. Unlike its directory, this link is already gone for a zombie."""
    return os.path.exists(f"/proc/{pid}/ns/net")


def _check_same_rules(original: Client, current: Client) -> None:
    """Raise `Refused` unless refilling their sets makes the rules for `original` match `current`."""
    if original.owner is None or current.owner is None:
        fits = original.owner == current.owner
    else:
        has_same_kind = bool(original.owner.uids) == bool(current.owner.uids)
        fits = has_same_kind and set(current.owner.levels) <= set(original.owner.levels)
    if not fits:
        raise Refused("the service no longer has the same kind of cgroup, user or network namespace to itself")
