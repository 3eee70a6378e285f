"""Starts the service while a dependency is down, and compares it with a normal run after the outage.

Any start changes some values, such as a process ID, and some work comes to its own end. A difference therefore counts
only if it lasts while the scan waits, and a normal start ends it.
"""

from collections.abc import Iterable
from http import HTTPStatus
from typing import Final

from msgspec.structs import replace

from raftchaos.proxy.results.calls import CONNECT_CALL
from raftchaos.scan.evidence.timeline import response_text
from raftchaos.scan.history.deployments import DeploymentTrial, StartHistory
from raftchaos.scan.history.deviations import CallOrigin, Deviations, MissingCall
from raftchaos.scan.history.effects import count_calls
from raftchaos.scan.history.essential_writes import essential_writes
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.model.content import StableContent
from raftchaos.scan.model.criticality import Criticality
from raftchaos.scan.model.profiles import CallKey, RequestProfile
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.trace import TrialFault
from raftchaos.scan.planning.deployments import is_health_check
from raftchaos.scan.procedures.in_flight import tear_down_flows
from raftchaos.scan.procedures.recovery_watch import RESEND_PAUSE_SECONDS, background_keys
from raftchaos.scan.procedures.service import ScannedService
from raftchaos.scan.proxies.tracer import now
from raftchaos.scan.targets.base import ServiceTarget

_START_FACTOR: Final = 2.0
"""The multiple of its first start's time that a service may take on a busy machine."""
_LISTEN_POLL_SECONDS: Final = 0.05


class StartProcedure:
    """Runs the trials of starts, and remembers the normal responses between them."""

    def __init__(self, service: ScannedService, target: ServiceTarget) -> None:
        self._service = service
        self._target = target
        self._tracer = service.tracer
        self._knowledge = service.knowledge
        self._recovery_watch = service.health.recovery_watch
        self._normal: dict[str, StableContent] = {}
        """The content of each reading request, without the values that a normal start has changed."""
        self._ceased_writes: set[CallKey] = set()
        """The usual writes that not even a normal start has brought back, as when the scan has used up a quota."""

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
        self._recovery_watch.note_start()
        await self._target.start()
        limit = _START_FACTOR * service.warm_up.seconds + self._knowledge.settings.recovery_seconds
        outage_limit = limit + grace_seconds if trial.criticality is Criticality.OPTIONAL else limit
        came_up = await self._wait_until_up(trial, started_at + outage_limit)
        if came_up:  # The service may load its state only after it has begun to listen.
            await self._tracer.watch(service.warm_up.boot_seconds)
        history = StartHistory(trial=trial, came_up=came_up and self._is_running(), outage_seconds=now() - started_at)
        await self._tracer.revert_all()
        self._tracer.add_milestone(f"{dependency} is back")
        return await self._add_deviations(history, limit + grace_seconds)

    def _is_running(self) -> bool:
        return self._target.exit_code() is None

    async def _sample_normal_responses(self) -> None:
        profiles = self._knowledge.available_profiles
        await self._service.ensure_working(*(profile.name for profile in profiles))
        readers = [profile for profile in profiles if not profile.writes and not is_health_check(profile)]
        before_login = {
            each.name: [(await self._service.send(each.name)).content] for each in readers if each.is_concurrent
        }
        # A login follows each start, and may change a value, such as the time of the last login.
        self._target.expire_sessions()
        for profile in profiles:
            await self._service.requests[profile.name].prepare()
        # A step costs a run of its flow, and learning has already dropped the values that any run changes.
        for profile in (each for each in readers if each.is_concurrent or each.name not in self._normal):
            name = profile.name
            content = StableContent.of([*before_login.get(name, ()), (await self._service.send(name)).content])
            self._normal[name] = content.shared_with(self._normal.get(name, profile.content))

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

    async def _add_deviations(self, history: StartHistory, seconds: float) -> StartHistory:
        reverted_at = now()
        profiles = self._knowledge.available_profiles
        is_listening = await self._wait_until_listening(reverted_at + seconds)
        if not is_listening:
            seconds = 0.0
        # Writes come last, because they change what the other requests read. One run serves all steps of a flow.
        readers = [each.name for each in profiles if each.is_concurrent and not each.writes]
        steps = [each.name for each in profiles if not each.is_concurrent]
        writers = [each.name for each in profiles if each.is_concurrent and each.writes]
        deviations = Deviations()
        for group in (readers, steps, writers):
            deviations = deviations or await self._compare_responses(group, seconds)
        if not deviations:
            deviations = await self._compare_connection(history.trial.site.dependency, reverted_at, seconds)
        if not deviations and self._is_running():
            names = (profile.name for profile in profiles if self._service.health.has_later_work(profile.name))
            deviations = await self._recovery_watch.compare_work(
                names, self._recovery_watch.usual_background_calls(), seconds
            )
        if not deviations:
            deviations = await self._compare_effects(profiles, reverted_at, seconds)
        if not self._is_running():  # A supervisor would now give it a normal start.
            return replace(history, exit_code=self._target.exit_code())
        history = replace(history, waited_seconds=now() - reverted_at)
        self._service.needs_start = bool(deviations)
        if not deviations:
            return history
        for response in deviations.wrong_responses[:1]:
            self._tracer.add_milestone(f"wrong {response_text(response.outcome, response.request)}")
        for call in deviations.missing_calls[:1]:
            self._tracer.add_milestone(f"no {call.name} at {call.dependency}")
        self._tracer.add_milestone("normal start, for comparison")
        program_count = await self._target.count_programs()
        cured = await self._cured_by_normal_start(deviations)
        is_only_background = not cured.wrong_responses and not cured.lacks(CallOrigin.REQUEST)
        if cured and is_only_background and program_count < await self._target.count_programs():
            # The command of a scan often starts a worker without the supervisor that it has in production.
            return replace(history, gap=Gap.PROGRAM_EXITED)
        # The comparison ended at a deviation that a normal start has too, so the rest was not examined.
        return replace(history, deviations=cured) if cured else replace(history, gap=Gap.CHANGES_AT_START)

    async def _compare_responses(self, names: Iterable[str], seconds: float) -> Deviations:
        normal = {name: self._normal.get(name, StableContent()) for name in names if self._is_running()}
        for name in normal:
            await self._service.requests[name].prepare()
        return await self._recovery_watch.compare_responses(normal, seconds)

    async def _compare_connection(self, dependency: str, since: float, seconds: float) -> Deviations:
        """Send a request that always used a dependency until there is traffic. For HTTP, a cache may prevent that."""
        users = [
            profile.name
            for profile in self._knowledge.available_profiles
            if any(not traits_of(call.protocol).is_http for call in profile.calls_to(dependency))
        ]
        await self._tracer.refresh()
        while users and not any(call.proxy == dependency for call in self._tracer.calls_since(since)):
            if now() - since >= seconds or not self._is_running():
                return Deviations(
                    now() - since, (MissingCall(CallOrigin.CONNECTION, dependency, CONNECT_CALL, users[0]),)
                )
            await self._service.send(users[0])
            await self._tracer.watch(RESEND_PAUSE_SECONDS)
        return Deviations()

    async def _compare_effects(self, profiles: Iterable[RequestProfile], since: float, seconds: float) -> Deviations:
        """Send each request until the service has at least tried its essential writes since some time."""
        await self._tracer.refresh()
        for profile in profiles:
            started_at = now()
            keys = [write.key for write in essential_writes(profile, self._knowledge.classifier)]
            keys = [key for key in keys if key not in self._ceased_writes]
            while keys := [key for key in keys if key not in count_calls(self._tracer.calls_since(since))]:
                if now() - started_at >= seconds or not self._is_running():
                    calls = tuple(MissingCall(CallOrigin.REQUEST, *key, profile.name) for key in keys)
                    return Deviations(now() - started_at, calls)
                await self._service.send(profile.name)
                await self._tracer.watch(RESEND_PAUSE_SECONDS)
        return Deviations()

    async def _cured_by_normal_start(self, deviations: Deviations) -> Deviations:
        """Restart the service normally, and return the deviations that disappear.

        The other deviations are ignored in later trials.
        """
        health = self._service.health
        names = [response.request for response in deviations.wrong_responses]
        names += [call.request for call in deviations.missing_calls if call.request is not None]
        started_at = now()
        await self._service.ensure_working(*dict.fromkeys(names))
        await self._tracer.watch(self._service.warm_up.boot_seconds)
        responses = []
        for response in deviations.wrong_responses:
            normal = self._normal.get(response.request, StableContent())
            volatile_paths = normal.differences((await self._service.send(response.request)).content)
            self._normal[response.request] = normal.without(volatile_paths)
            paths = tuple(path for path in response.paths if path not in volatile_paths)
            if paths or not response.outcome.is_good:
                responses.append(replace(response, paths=paths))
        if deviations.lacks(CallOrigin.CONNECTION):
            dependency = deviations.missing_calls[0].dependency
            lasting = await self._compare_connection(dependency, started_at, now() - started_at + health.work_seconds)
        elif deviations.lacks(CallOrigin.REQUEST):
            profiles = (self._knowledge.profiles[name] for name in dict.fromkeys(names))
            lasting = await self._compare_effects(profiles, started_at, health.work_seconds)
            self._ceased_writes.update((call.dependency, call.name) for call in lasting.missing_calls)
        else:
            lasting = await self._recovery_watch.compare_work_again(deviations, health.work_seconds)
        self._recovery_watch.finished_calls.update(background_keys(lasting))
        calls = tuple(call for call in deviations.missing_calls if call not in lasting.missing_calls)
        return replace(deviations, missing_calls=calls, wrong_responses=tuple(responses), is_cured_by_restart=True)
