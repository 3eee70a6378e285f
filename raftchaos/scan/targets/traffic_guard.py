"""Blocks writes, mails and unreadable traffic to other machines until the user has allowed them.

Such traffic never passes. What follows depends on when it appears:

- Before the first fault, the start ends, and `request_permission` asks about all that was blocked by then. The service
  may not have survived the block, so the scan then starts again.
- While a flow is made between trials (`first_runs`), `check` asks, and the request can be sent again.
- In a trial, it ends the scan. A question would distort the trial, and to go on without that host would cause findings
  of the scan's own making.
"""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from typing import Final

from msgspec.structs import replace

from raftchaos.capture.addresses import split_address
from raftchaos.capture.hosts import HostPattern
from raftchaos.capture.traffic import Sender, Traffic, TrafficKind
from raftchaos.capture.traffic_relay import TrafficRelay
from raftchaos.capture.untouched import UntouchedDestination, UntouchedReason
from raftchaos.common.errors import RaftchaosError, UsageError
from raftchaos.common.network.address import UNIX_PREFIX, matches_host
from raftchaos.scan.inputs.plan import ScanNotStarted, ScanPlan, StartProblem
from raftchaos.scan.wording.traffic import advise_on_traffic, describe_traffic

MAX_ANSWER_SECONDS: Final = 600.0
"""The time for all answers of the user together. A question that outlasts it counts as refused."""
_LATER_WORK_SECONDS: Final = 2.0
"""How long the work that follows a response is awaited. Many workers poll their queue once a second."""
_FURTHER_TRAFFIC_SECONDS: Final = 5.0
"""How long a start goes on after the first block, so that one question can name several destinations."""
_MAX_RECORDED: Final = 500
"""The number of destinations and kinds that are remembered. A browser may call hundreds of hosts."""

AskPermission = Callable[[Sequence[Traffic]], Awaitable[bool]]
"""A function that asks whether the user lets the scan repeat some traffic."""


class TrafficGuard:
    """The permissions of a scan, and the traffic that it has seen. `close` must be called in the end.

    Raises:
        UsageError: A destination in the plan is invalid.
    """

    def __init__(self, plan: ScanPlan) -> None:
        self._allowed = [*map(HostPattern.parse, plan.hosts), *map(_parse_destination, plan.allowed_traffic)]
        self.service = TrafficRelay(_role_of_command(plan), self._allowed, self._admit)
        self.flows = TrafficRelay(Sender.FLOW, self._allowed, self._admit)
        self.service.settings += plan.command
        self.ask: AskPermission | None = None
        """The function that asks the user. Without it, all traffic that the plan does not allow is refused."""
        self.on_blocked: Callable[[], None] = lambda: None
        """A callback that is called when traffic has been blocked, and the scan cannot go on."""
        self.waited_seconds = 0.0
        """The time that `check` has taken."""
        self.unallowed: list[Traffic] = []
        """The traffic that lacks permission, in the order of its appearance."""
        self._passed: dict[Traffic, None] = {}
        self._names: dict[str, str] = {}
        """The host name of each destination that the traffic has shown only as an IP address, if one is known."""
        self._sees_later_work = plan.starts_program
        self._is_dry_run = plan.is_dry_run
        self.has_begun_trials = False
        self._may_ask = False
        """Whether `check` asks about blocked traffic, and the scan goes on after a permission."""
        self._answer_seconds = 0.0

    async def close(self) -> None:
        """End the relayed connections."""
        await self.service.close()
        await self.flows.close()

    def clock(self) -> float:
        """Return the time on a monotonic clock that leaves out `waited_seconds`."""
        return time.monotonic() - self.waited_seconds

    def scan_clock(self) -> float:
        """Return the time on a monotonic clock that leaves out only the waits for the user's answers."""
        return time.monotonic() - self._answer_seconds

    @property
    def has_passed_writes(self) -> bool:
        """Whether the service has sent more than reads to another machine, with the user's permission."""
        return any(
            traffic.sender is not Sender.FLOW and traffic.kind is not TrafficKind.READ for traffic in self._passed
        )

    def _admit(self, traffic: Traffic) -> bool:
        if not self._is_allowed(traffic):
            if traffic not in self.unallowed and len(self.unallowed) < _MAX_RECORDED:
                self.unallowed.append(traffic)
            if not self._may_ask:
                self.on_blocked()
            return False
        if len(self._passed) < _MAX_RECORDED:
            self._passed[traffic] = None
        return True

    def _is_allowed(self, traffic: Traffic) -> bool:
        return traffic.kind is TrafficKind.READ or any(_covers(pattern, traffic) for pattern in self._allowed)

    async def check(self, *, awaits_later_work: bool = True) -> None:
        """Return once no traffic so far lacks permission. Call this between runs, while no fault is active.

        Args:
            awaits_later_work: Whether to wait first for what follows the latest response, such as a worker's mail.

        Raises:
            ScanNotStarted: Traffic has been blocked, and is not allowed since. A dry run only lists that traffic.
        """
        started_at = time.monotonic()
        if awaits_later_work and self._sees_later_work:
            await asyncio.sleep(_LATER_WORK_SECONDS)
        while self.unallowed and not self._is_dry_run:
            if not self._may_ask:
                raise _refusal(await self.named_unallowed())
            await self.request_permission()
        self.waited_seconds += time.monotonic() - started_at

    async def allows_retry(self) -> bool:
        """Return whether traffic had been blocked that the user has now allowed. Raises like `check`."""
        had_blocked = bool(self.unallowed)
        await self.check(awaits_later_work=False)
        return had_blocked and not self.unallowed

    async def request_permission(self) -> list[str]:
        """Ask about the traffic that has been blocked, and return the destinations that are allowed from now on.

        Raises:
            ScanNotStarted: The user has refused, or cannot be asked.
        """
        asked = list(self.unallowed)
        named = await self.named_unallowed()
        if not await self._gets_permission(named):
            raise _refusal(named)
        self._allowed += [HostPattern(traffic.host, traffic.port) for traffic in named]
        self.unallowed = [each for each in self.unallowed if each not in asked and not self._is_allowed(each)]
        return list(dict.fromkeys(traffic.destination for traffic in named))

    async def _gets_permission(self, traffic: Sequence[Traffic]) -> bool:
        if self.ask is None:
            return False
        asked_at = time.monotonic()
        try:
            return await asyncio.wait_for(self.ask(traffic), MAX_ANSWER_SECONDS - self._answer_seconds)
        except TimeoutError:
            return False
        finally:
            self._answer_seconds += time.monotonic() - asked_at

    @contextlib.asynccontextmanager
    async def starting(self) -> AsyncIterator[None]:
        """End the block soon after traffic is blocked, since a program may wait long for its destination.

        Raises:
            ScanNotStarted: The block was ended for that reason.
        """

        def set_deadline() -> None:
            if limit.when() is None and not self._is_dry_run:
                limit.reschedule(asyncio.get_running_loop().time() + _FURTHER_TRAFFIC_SECONDS)

        try:
            async with asyncio.timeout(None) as limit:
                self.on_blocked = set_deadline
                yield
        except TimeoutError:
            if not limit.expired():
                raise
        finally:
            self.on_blocked = lambda: None
        if limit.expired():
            raise _refusal(await self.named_unallowed())

    def begin_trials(self, end_scan: Callable[[], None]) -> None:
        """Call a function from now on if traffic is blocked, and at once if some has been since the last `check`."""
        self.has_begun_trials = True
        self.on_blocked = end_scan
        if self.unallowed:
            end_scan()

    @contextlib.contextmanager
    def first_runs(self) -> Iterator[None]:
        """Let `check` ask about the traffic that is blocked meanwhile. The block must inject no fault, and call it."""
        self._may_ask = True
        try:
            yield
        finally:
            self._may_ask = False

    async def named_unallowed(self) -> list[Traffic]:
        """Return the traffic that lacks permission, with names in place of IP addresses where there are any."""
        unnamed = list(self.unallowed)
        named = await asyncio.gather(
            *((self.flows if each.sender is Sender.FLOW else self.service).with_name(each) for each in unnamed)
        )
        self._names |= {old.destination: new.destination for old, new in zip(unnamed, named, strict=True)}
        return list(dict.fromkeys(named))

    async def blocking_error(self) -> RaftchaosError | None:
        """Return the error for the traffic that has ended the trials, if there was any."""
        if not (named := await self.named_unallowed()):
            return None
        message = f"the scan has stopped at traffic that its first runs did not show:{describe_traffic(named)}"
        return RaftchaosError(message, hint=advise_on_traffic(named))

    def with_traffic(self, captured: Sequence[UntouchedDestination]) -> tuple[UntouchedDestination, ...]:
        """Return all destinations without a proxy, of the service and of the flows, with their names and traffic."""
        by_address = {entry.address: entry for entry in captured}
        entries: dict[tuple[str, str], UntouchedDestination] = {}
        replaced = set()
        for traffic in dict.fromkeys([*self._passed, *self.unallowed]):
            name = self._names.get(traffic.destination, traffic.destination)
            is_from_flow = traffic.sender is Sender.FLOW
            entry = UntouchedDestination(name, UntouchedReason.FLOW if is_from_flow else UntouchedReason.REMOTE)
            if not is_from_flow:
                is_direct = traffic.port is None or traffic.port == split_address(traffic.address)[1]
                entry = by_address.get(name) or (by_address.get(traffic.address, entry) if is_direct else entry)
                replaced.add(entry.address)
            entry = entries.get((name, entry.reason), entry)
            if traffic in self._passed:
                entry = replace(entry, traffic=tuple(dict.fromkeys([*entry.traffic, traffic.kind])))
            else:
                entry = replace(entry, is_blocked=True)
            entries[name, entry.reason] = replace(entry, address=name)
        return (*entries.values(), *(entry for entry in captured if entry.address not in replaced))


def _refusal(traffic: Sequence[Traffic]) -> ScanNotStarted:
    message = f"the scan has blocked this traffic, which it would repeat hundreds of times:{describe_traffic(traffic)}"
    return ScanNotStarted.because(StartProblem.TRAFFIC_NOT_ALLOWED, message, hint=advise_on_traffic(traffic))


def _role_of_command(plan: ScanPlan) -> Sender:
    if plan.worker is not None:
        return Sender.WORKER
    return Sender.SERVICE if plan.has_requests else Sender.BATCH_JOB


def _parse_destination(text: str) -> HostPattern:
    pattern = HostPattern.parse(text)
    if pattern.port is None and not text.startswith(UNIX_PREFIX):
        raise UsageError(
            f"found {text!r} for --allow-traffic, expected HOST:PORT", hint=f"add the port, as in {text}:443"
        )
    return pattern


def _covers(pattern: HostPattern, traffic: Traffic) -> bool:
    """Return whether a pattern names the destination, or the very address to which the program has connected."""
    if pattern.port in (None, traffic.port) and matches_host(pattern.host, traffic.host):
        return True
    if traffic.port is None:
        return False
    host, port = split_address(traffic.address)
    return pattern.host == host and pattern.port in (None, port)
