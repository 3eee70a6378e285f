"""Small services in this process for the tests of the scan engine. Their dependencies are behind real proxies.

Everything runs on one event loop in virtual time, so a busy machine cannot make a healthy call time out.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Any

import aiohttp
from msgspec.structs import replace

from raftchaos.common import limits
from raftchaos.common.network.http_client import http_session
from raftchaos.proxy.spec.proxy_spec import encode_for_proxy
from raftchaos.scan.checks.framework.check import BaseCheck, Check
from raftchaos.scan.checks.framework.registry import select_checks
from raftchaos.scan.engine.engine import Engine
from raftchaos.scan.model.outcomes import Outcome, OutcomeKind
from raftchaos.scan.model.profiles import RequestKind
from raftchaos.scan.model.settings import ScanSettings
from raftchaos.scan.model.trace import Trace, TrialFault
from raftchaos.scan.procedures.request import IdenticalCopies, ResponseListener
from raftchaos.scan.proxies.session import ScanSession, parse_trial_fault
from raftchaos.scan.results.scan_result import ScanResult
from raftchaos.scan.results.verdict import Policy, decide
from raftchaos.scan.targets.base import Target
from raftchaos.scan.workloads.requests import RequestWorkload, Service
from tests.support.hosted_trials import HostedTrials

SETTINGS = ScanSettings(timeout_seconds=1.0, recovery_seconds=2.0)
CLIENT_TIMEOUT_SECONDS = 0.2


class Dependencies:
    """The HTTP dependencies "a" and "b" behind the proxies of a data plane, and a scan session on that data plane."""

    def __init__(self, trials: HostedTrials, client: aiohttp.ClientSession) -> None:
        self._trials = trials
        self._client = client
        self.faults: Sequence[TrialFault] = ()

    async def open(self, upstream: str) -> None:
        for name in "ab":
            await self.add(name, upstream)

    async def add(self, name: str, upstream: str) -> str:
        """Add a dependency, and return the address of its proxy."""
        return await self._trials.add_proxy(name, upstream)

    async def keep_lease(self) -> None:
        """Renew the lease until this is cancelled, as a real session does."""
        while True:
            await asyncio.sleep(limits.SCAN_RENEWAL_INTERVAL)
            self._trials.renew()

    async def exchange(self, faults: Sequence[TrialFault], sought_values: Sequence[str] = ()) -> Trace:
        self.faults = tuple(replace(fault, parameters=encode_for_proxy(parse_trial_fault(fault))) for fault in faults)
        reply = self._trials.exchange(*self.faults, sought_values=sought_values)
        assert not self._trials.host.has_expired
        return reply.trace

    async def call(self, name: str, timeout: float | None = CLIENT_TIMEOUT_SECONDS, query: str = "") -> bool:
        """Call a dependency once, and return whether that succeeded."""
        async with asyncio.TaskGroup() as tasks:
            call = tasks.create_task(self._post(f"http://{self._trials.addresses[name]}/items{query}"))
            await asyncio.wait([call], timeout=timeout)
            call.cancel()
        return not call.cancelled() and call.result()

    async def connect(self, name: str) -> bool:
        """Call a dependency on a new connection, as a service does at its start. Return whether that succeeded."""
        with contextlib.suppress(aiohttp.ClientError):
            async with (
                http_session() as session,
                session.get(f"http://{self._trials.addresses[name]}/setup") as response,
            ):
                return response.ok
        return False

    async def _post(self, url: str) -> bool:
        with contextlib.suppress(aiohttp.ClientError):
            async with self._client.post(url) as response:
                return response.ok
        return False


@dataclass
class Endpoint:
    """A request whose handler returns a status."""

    name: str
    handler: Callable[[], Awaitable[int]]
    writes: bool = False
    kind: RequestKind = RequestKind.STANDALONE
    is_webhook: bool = False
    has_delivery_id: bool = False
    unique_values: Sequence[str] = ()
    good_statuses: tuple[int, ...] = (200,)

    async def prepare(self) -> None:
        """Do nothing, because there is no login."""

    async def identical_copies(self, on_response: ResponseListener) -> IdenticalCopies:
        return IdenticalCopies(self.name, self.send)

    async def send(self, timeout: float) -> Outcome:
        try:
            status = await asyncio.wait_for(self.handler(), timeout)
        except TimeoutError:
            return Outcome(OutcomeKind.NO_RESPONSE)
        return Outcome(OutcomeKind.GOOD if status in self.good_statuses else OutcomeKind.BAD_STATUS, status)


class FragileService:
    """A service that exits when a call fails."""

    def __init__(self, dependencies: Dependencies) -> None:
        self._dependencies = dependencies
        self._exit_code: int | None = None

    def exit_code(self) -> int | None:
        return self._exit_code

    async def restart(self) -> None:
        self._exit_code = None

    async def handle(self) -> int:
        if self._exit_code is None and not await self._dependencies.call("a"):
            self._exit_code = 1
        return 200 if self._exit_code is None else 503


def engine_for(
    session: ScanSession,
    endpoints: Sequence[Endpoint],
    target: Target | None = None,
    settings: ScanSettings = SETTINGS,
    checks: Sequence[BaseCheck] = (),
    **options: Any,
) -> Engine:
    workload = RequestWorkload(session, Service(endpoints, target), settings)
    return Engine(workload, checks or select_checks(Check).checks, settings.budget_seconds, **options)


def passed(result: ScanResult) -> set[tuple[str, str, str]]:
    return {(case.check, case.site.request, case.site.dependency) for case in result.passed}


def fingerprints(result: ScanResult) -> set[str]:
    return {finding.fingerprint for finding in result.findings}


class BreakableService:
    """A service whose handlers can break it until it is restarted."""

    is_broken = False

    def exit_code(self) -> int | None:
        return None

    async def restart(self) -> None:
        self.is_broken = False


class CachingService:
    """A service that asks "b" only once after each start, and has no timeout for that."""

    def __init__(self, dependencies: Dependencies) -> None:
        self._dependencies = dependencies
        self._is_cached = False

    def exit_code(self) -> int | None:
        return None

    async def restart(self) -> None:
        self._is_cached = False

    async def handle(self) -> int:
        self._is_cached = self._is_cached or await self._dependencies.call("b", timeout=None)
        return 200 if self._is_cached and await self._dependencies.call("a") else 503


def obstacles(result: ScanResult) -> set[str]:
    """Return the codes of the reasons that prevent a pass, however small the share of tested calls may be."""
    return {reason.code for reason in decide(result, Policy(min_coverage=0)).obstacles}
