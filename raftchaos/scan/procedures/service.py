"""The service as all procedures see it: its requests, its proxies, its health, and what is known about it."""

import itertools
import math
from collections import defaultdict
from dataclasses import dataclass, field
from typing import Final

from raftchaos.proxy.results.calls import Call
from raftchaos.scan.databases.reader import RowReader
from raftchaos.scan.history.deviations import Verification
from raftchaos.scan.history.repairs import LaterSteps, repair_by
from raftchaos.scan.history.requests import History, Response
from raftchaos.scan.model.cases import Gap, RequestDropped, ScanStopped, Site
from raftchaos.scan.model.outcomes import ClientFailure, Outcome
from raftchaos.scan.model.profiles import RequestProfile
from raftchaos.scan.model.trials import Trial
from raftchaos.scan.planning.faults import CONCURRENT_REQUESTS, brief_delay
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.planning.repetition_results import RepetitionResults
from raftchaos.scan.procedures.events import BatchListener
from raftchaos.scan.procedures.health import Health
from raftchaos.scan.procedures.in_flight import Sends, run_earlier_steps, send_once, tear_down_flows
from raftchaos.scan.procedures.learn import WarmUp
from raftchaos.scan.procedures.request import FlowStep, ScanRequest
from raftchaos.scan.procedures.state_watch import WatchedRun
from raftchaos.scan.procedures.verify import Verifier
from raftchaos.scan.proxies.tracer import Tracer

_MAX_FLOW_ATTEMPTS: Final = 5
"""How often in a row a flow may fail without faults before the step of a trial."""


@dataclass
class ScannedService:
    """The requests of a service, and what their trials have taught the scan."""

    requests: dict[str, ScanRequest]
    """The requests that have been learned so far, by their names."""
    tracer: Tracer
    health: Health
    knowledge: Knowledge
    warm_up: WarmUp
    verifier: Verifier | None = None
    rows: RowReader | None = None
    needs_start: bool = False
    """Whether a trial has left the service stopped, or in a doubtful state. A slow start waits until it is needed."""
    steps: dict[str, FlowStep] = field(default_factory=dict)
    """The step for each request of a flow, by its name. It is kept even if a standalone copy has replaced the step."""
    burst_count: int = 0
    """The number of calls of `send_burst` so far."""
    repetition_results: RepetitionResults = field(default_factory=RepetitionResults)
    normal_runs: defaultdict[Site, list[WatchedRun]] = field(default_factory=lambda: defaultdict(list))
    """The runs without a fault for each site at which a fault follows the response."""
    listener: BatchListener = field(init=False)
    """The receiver of the events of a batch. The workload sets it before the first batch."""

    async def ensure_working(self, *names: str, needs_later_work: bool = True) -> None:
        """Make sure that these requests work, by a normal start if necessary. Raise `ScanStopped` if that fails."""
        if self.needs_start:
            self.needs_start = False
            await self.health.restart()
            await self.health.wait_for_start(names)
        await self.health.ensure(names, needs_later_work=needs_later_work)

    async def set_up(self, name: str) -> bool:
        """Take a flow up to a step, and wait for the work of earlier requests. Return False if the flow fails."""
        is_ready = await run_earlier_steps(self.requests[name], self.tracer)
        await self.tracer.wait_for_later_work()
        return is_ready

    def step(self, name: str) -> FlowStep:
        """Return the step of a name, even if a standalone request has replaced it."""
        return self.steps[name]

    async def set_up_step(self, name: str) -> bool:
        """Take a flow up to the step with this name, even if a standalone copy has replaced it.

        Return False if the flow fails.
        """
        return await run_earlier_steps(self.step(name), self.tracer)

    async def set_up_trial(self, trial: Trial) -> None:
        """Run the steps before a trial's own, which may still meet a connection that the last trial has broken.

        Raises:
            ScanStopped: The flow keeps failing before it reaches the step.
        """
        name = trial.request if trial.pair is None else trial.pair.earlier
        for _ in range(_MAX_FLOW_ATTEMPTS):
            if await (self.set_up(name) if trial.pair is None else self.set_up_step(name)):
                return
            self.health.note_faults(trial)
            await self.health.ensure([name])
        raise ScanStopped(Gap.FLOW_FAILS)

    async def finish_flows(self, *, may_repeat: bool = True) -> ClientFailure | None:
        """Let a paused flow end, and return the result of `FlowStep.tear_down`."""
        return await tear_down_flows(self.requests.values(), self.tracer, may_repeat=may_repeat)

    async def finish_flow_of(self, history: History, *, may_repeat: bool = True) -> ClientFailure | None:
        """Do the same as `finish_flows` right after a trial, and learn whether the later steps repair its data."""
        responses: list[Response] = []
        requests = self.requests.values()
        failure = await tear_down_flows(requests, self.tracer, may_repeat=may_repeat, on_response=responses.append)
        good_responses = tuple(itertools.takewhile(lambda response: response.outcome.is_good, responses))
        if failure is None and good_responses and history.trial.faults and history.calls:
            await self.tracer.refresh()
            later = LaterSteps(history, good_responses, tuple(self.tracer.calls_since(good_responses[0].sent_at)))
            # Most flows repair nothing, and their calls would only enlarge a recording.
            if repair_by(later, self.knowledge.profiles, self.knowledge.background) is not None:
                self.knowledge.observe(later)
        return failure

    async def verify(self, *names: str, needs_later_work: bool = True) -> Verification | None:
        """Run the user's verification, if there is one. It may need the service, so these requests must work first."""
        if self.verifier is None:
            return None
        try:
            available = itertools.filterfalse(self.health.is_dropped, names)
            await self.ensure_working(*available, needs_later_work=needs_later_work)
        except RequestDropped:
            # The verification may fail for the same reason. That is no finding, neither now nor in the next trial.
            await self.verifier.verify()
            return None
        except ScanStopped:  # The latest trial must still be judged. The next trial raises the error again.
            return None
        return await self.verifier.verify()

    def own_calls(self, name: str, since: float = 0.0) -> tuple[Call, ...]:
        """Return the calls since some time that a request may have made, without the background traffic."""
        return self.knowledge.profiles[name].own_calls(self.tracer.calls_since(since), self.knowledge.background)

    async def send(self, name: str, timeout: float | None = None) -> Outcome:
        """Send a request once. By default, it may take as long as the timeout check allows."""
        if timeout is None:
            timeout = self.knowledge.settings.timeout_seconds + self.knowledge.profiles[name].seconds
        return (await send_once(self.tracer, self.requests[name], timeout)).outcome

    async def send_burst(self, profile: RequestProfile, dependency: str) -> Outcome:
        """Send a request many times at once, so that its calls to a dependency overlap. Return the worst outcome."""
        timeout = self.knowledge.settings.timeout_seconds + CONCURRENT_REQUESTS * profile.seconds
        self.burst_count += 1
        delays = await self.tracer.inject([brief_delay(dependency, CONCURRENT_REQUESTS)])
        async with Sends(self.tracer) as sends:
            burst = [sends.start(self.requests[profile.name], timeout) for _ in range(CONCURRENT_REQUESTS)]
            await sends.wait(burst, math.inf)
        await self.tracer.revert(delays)
        return min((send.response().outcome for send in burst), key=lambda outcome: outcome.is_good)
