"""Starts the service while a dependency is down, and compares its responses after the outage with normal ones.

Any start changes some values, such as a process ID. A value therefore counts as wrong only if it stays the same while
the scan waits, and a normal start brings back the value from before.
"""

from __future__ import annotations

import itertools
from collections.abc import Sequence
from http import HTTPStatus
from typing import Final

from msgspec.structs import replace

from raftchaos.experiments.results.scan_report import Criticality
from raftchaos.proxy.spec.trials import TrialFault
from raftchaos.scan.evidence.timeline import response_text
from raftchaos.scan.history.deployments import DeploymentTrial, StartHistory, WrongResponse
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.model.content import Content, StableContent
from raftchaos.scan.model.outcomes import Outcome
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.planning.deployments import is_health_check
from raftchaos.scan.procedures.deployment.service import RESEND_PAUSE_SECONDS, DeployedService
from raftchaos.scan.procedures.in_flight import tear_down_flows
from raftchaos.scan.proxies.tracer import now
from raftchaos.scan.targets.base import ServiceTarget

_START_FACTOR: Final = 2.0
"""The multiple of its first start's time that a service may take on a busy machine."""
_LISTEN_POLL_SECONDS: Final = 0.05
_LOGIN_ROUNDS: Final = frozenset({0, 4, 16, 64, 192})
"""The rounds of sends before which the scan logs in, since a login fails until the service has recovered."""


class StartProcedure:
    """Runs the trials of starts, and remembers the normal responses between them."""

    def __init__(self, service: DeployedService, target: ServiceTarget) -> None:
        self._service = service
        self._target = target
        self._tracer = service.tracer
        self._knowledge = service.knowledge
        self._normal: dict[str, StableContent] = {}
        self._volatile: set[tuple[str, str]] = set()
        """The request and the path of each value that a normal start has changed."""

    async def prepare(self) -> None:
        """Note the normal responses if the service is working, and stop it."""
        if not self._service.needs_start:
            await self._sample_normal_responses()
            await tear_down_flows(self._service.requests.values(), self._tracer)
        self._service.needs_start = True
        await self._target.stop()

    async def run(self, trial: DeploymentTrial, grace_seconds: float) -> StartHistory:
        """Run a trial, and give the service `grace_seconds` more for whatever would be a weakness."""
        service = self._service
        dependency = trial.site.dependency
        await self.prepare()
        self._tracer.forget()
        await self._tracer.inject([TrialFault("connection_refused", dependency, "connection_refused")])
        started_at = now()
        self._tracer.add_milestone(f"start without {dependency}", is_fault=True)
        await self._target.start()
        limit = _START_FACTOR * service.warm_up.seconds + self._knowledge.settings.recovery_seconds
        outage_limit = limit + grace_seconds if trial.criticality is Criticality.OPTIONAL else limit
        came_up = await self._wait_until_up(trial, started_at + outage_limit)
        if came_up:  # It may load its state only after it has begun to listen.
            await self._tracer.watch(service.warm_up.boot_seconds)
        history = StartHistory(trial=trial, came_up=came_up and self._is_running(), outage_seconds=now() - started_at)
        await self._tracer.revert_all()
        self._tracer.add_milestone(f"{dependency} is back")
        return await self._add_aftermath(history, limit + grace_seconds)

    def _is_running(self) -> bool:
        return self._target.exit_code() is None

    async def _sample_normal_responses(self) -> None:
        profiles = self._knowledge.working_profiles
        await self._service.ensure_working(*(profile.name for profile in profiles))
        names = [profile.name for profile in profiles if not profile.writes and not is_health_check(profile)]
        before_login = {name: (await self._service.send(name)).content for name in names}
        # A login follows each start, and may change a value, such as the time of the last login.
        self._target.expire_sessions()
        for profile in profiles:
            await self._service.requests[profile.name].prepare()
        for name in names:
            self._normal[name] = StableContent.of([before_login[name], (await self._service.send(name)).content])

    async def _wait_until_listening(self, deadline: float) -> bool:
        while self._is_running() and now() < deadline:
            if await self._target.is_listening():
                return True
            await self._tracer.watch(_LISTEN_POLL_SECONDS)
        return False

    async def _wait_until_up(self, trial: DeploymentTrial, deadline: float) -> bool:
        """Wait for a response. A server error counts only if the outage may explain it."""
        while await self._wait_until_listening(deadline):
            status = (await self._service.send(trial.request)).status
            if status is not None and (
                trial.criticality is not Criticality.OPTIONAL or status < HTTPStatus.INTERNAL_SERVER_ERROR
            ):
                return True
            await self._tracer.watch(RESEND_PAUSE_SECONDS)
        return False

    async def _add_aftermath(self, history: StartHistory, seconds: float) -> StartHistory:
        reverted_at = now()
        profiles = self._knowledge.working_profiles
        is_listening = await self._wait_until_listening(reverted_at + seconds)
        if not is_listening:
            seconds = 0.0
        # Writes come last, because they change what the other requests read.
        wrong = await self._wait_until_normal([profile.name for profile in profiles if not profile.writes], seconds)
        if not wrong:
            wrong = await self._wait_until_normal([profile.name for profile in profiles if profile.writes], seconds)
        is_disconnected = not wrong and not await self._connects(history.trial.site.dependency, reverted_at, seconds)
        if not self._is_running():  # A supervisor would now give it a normal start.
            return replace(history, exit_code=self._target.exit_code())
        history = replace(history, is_disconnected=is_disconnected, waited_seconds=now() - reverted_at)
        self._service.needs_start = bool(wrong) or is_disconnected
        if not wrong:
            return history
        self._tracer.add_milestone(f"wrong {response_text(wrong[0].outcome, wrong[0].request)}")
        self._tracer.add_milestone("normal start, for comparison")
        cured = await self._cured_by_normal_start(wrong)
        if not cured:  # The writes and the connection have not been examined.
            return replace(history, gap=Gap.CHANGES_AT_START)
        return replace(history, wrong_responses=cured)

    async def _wait_until_normal(self, names: Sequence[str], seconds: float) -> list[WrongResponse]:
        """Send requests until each has had a normal response, and return the last responses of those that have not."""
        deadline = now() + seconds
        first_contents: dict[str, Content] = {}
        for round_number in itertools.count():
            wrong = []
            for name in names if self._is_running() else ():
                if round_number in _LOGIN_ROUNDS:
                    await self._service.requests[name].prepare()
                outcome = await self._service.send(name)
                if not outcome.is_good:
                    wrong.append(WrongResponse(name, outcome))
                    continue
                first = first_contents.setdefault(name, outcome.content).hashes
                latest = outcome.content.hashes
                if paths := [path for path in self._differences(name, outcome) if first.get(path) == latest.get(path)]:
                    wrong.append(WrongResponse(name, outcome, tuple(paths)))
            names = [response.request for response in wrong]
            if not wrong or now() >= deadline:
                break
            await self._tracer.watch(RESEND_PAUSE_SECONDS)
        return wrong

    def _differences(self, name: str, outcome: Outcome) -> list[str]:
        """Return the paths of the usual values that are missing, and of the stable ones that have changed."""
        normal = self._normal.get(name, StableContent())
        learned = self._knowledge.profiles[name].content
        paths = [path for path in normal.missing_from(outcome.content) if path in learned.filled_paths]
        paths += [path for path in normal.changed_in(outcome.content) if path in learned.hashes]
        return [path for path in paths if (name, path) not in self._volatile]

    async def _connects(self, dependency: str, since: float, seconds: float) -> bool:
        """Return False if a request that always used a dependency causes no traffic there. For HTTP, that is normal."""
        users = [
            profile.name
            for profile in self._knowledge.working_profiles
            if any(not traits_of(call.protocol).is_http for call in profile.calls_to(dependency))
        ]
        await self._tracer.refresh()
        while users and not any(call.proxy == dependency for call in self._tracer.calls_since(since)):
            if now() - since >= seconds or not self._is_running():
                return False
            await self._service.send(users[0])
            await self._tracer.watch(RESEND_PAUSE_SECONDS)
        return True

    async def _cured_by_normal_start(self, wrong: Sequence[WrongResponse]) -> tuple[WrongResponse, ...]:
        await self._service.ensure_working(*(response.request for response in wrong))
        await self._tracer.watch(self._service.warm_up.boot_seconds)
        cured = []
        for response in wrong:
            name = response.request
            outcome = await self._service.send(name)
            self._volatile.update([(name, path) for path in self._differences(name, outcome)])
            paths = tuple(path for path in response.paths if (name, path) not in self._volatile)
            if paths or not response.outcome.is_good:
                cured.append(replace(response, paths=paths))
        return tuple(cured)
