"""How long the runner keeps a flow waiting at a step."""

import pytest

from raftchaos.scan.model.outcomes import Outcome, OutcomeKind
from raftchaos.scan.proxies.addresses import AddressLog
from raftchaos.scan.proxies.rate_limit import RateLimit
from raftchaos.scan.workloads.flows import runner
from raftchaos.scan.workloads.flows.runner import FlowRunner, StepDescription, StepRequest, ignore_response


class ImpatientFlow:
    """A flow of one request, and that request. It fails if its response takes longer than a timeout."""

    position = 0
    unique_values = ()
    has_given_up = False
    is_written_by_user = True
    name = "flow"

    def __init__(self, timeout: float) -> None:
        self.clock = 0.0
        self.outcome = Outcome(OutcomeKind.GOOD)
        self.failure: Outcome | None = None
        self.addresses = AddressLog()
        self.steps = [
            StepDescription(
                name="POST /",
                writes=True,
                is_webhook=False,
                has_delivery_id=False,
                may_be_copied=False,
                first_send=None,
            )
        ]
        self._timeout = timeout
        self._sent_at: float | None = None

    async def begin(self) -> None:
        self._sent_at = None

    async def next_request(self, is_work_lost: object = None) -> ImpatientFlow | None:
        if self._sent_at is not None:
            return None
        self._sent_at = self.clock
        return self

    async def send(self, timeout: float) -> Outcome:
        return self.outcome

    def answer(self, *, hides_failure: bool) -> None:
        is_in_time = self.clock - self._sent_at < self._timeout
        self.failure = None if is_in_time and self.outcome.is_good else Outcome(OutcomeKind.NOT_REACHED)


@pytest.mark.parametrize(
    ("timeout", "earlier_pause", "earlier_outcome", "expected_limit"),
    [
        (60, 0, OutcomeKind.GOOD, 3),
        (60, 12, OutcomeKind.GOOD, 9),
        (60, 50, OutcomeKind.GOOD, 20),
        (5, 12, OutcomeKind.GOOD, 3),
        (2, 4, OutcomeKind.GOOD, 2),
        (60, 2, OutcomeKind.BAD_STATUS, 3),
    ],
)
async def test_a_flow_waits_for_further_trials_only_as_long_as_earlier_runs_suggest(
    monkeypatch: pytest.MonkeyPatch, timeout: int, earlier_pause: int, earlier_outcome: OutcomeKind, expected_limit: int
) -> None:
    flow = ImpatientFlow(timeout)
    monkeypatch.setattr(runner, "now", lambda: flow.clock)
    step = StepRequest(FlowRunner(1.0, RateLimit()), flow, 0)
    await step.set_up(ignore_response)
    flow.clock += earlier_pause
    flow.outcome = Outcome(earlier_outcome)
    await step.tear_down(ignore_response)

    await step.set_up(ignore_response)
    flow.clock += expected_limit - 0.5
    assert step.is_ahead
    flow.clock += 1.0
    assert not step.is_ahead
