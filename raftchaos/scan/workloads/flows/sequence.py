"""The `sequence` of an Application as a flow."""

import copy
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass

from raftchaos.probes.catalog.http_requests import PLACEHOLDER, SequenceRequest
from raftchaos.probes.http.response import HttpResponse
from raftchaos.probes.http.session import Iteration
from raftchaos.scan.inputs.declared_requests import (
    DeclaredRequest,
    StepRole,
    has_delivery_id,
    mask_tokens,
    with_unique_names,
)
from raftchaos.scan.model.outcomes import Outcome, OutcomeKind
from raftchaos.scan.wording.sentences import describe_outcome
from raftchaos.scan.workloads.flows.runner import StepDescription
from raftchaos.scan.workloads.http.requests import HttpScanRequest


class SequenceFlow:
    """The `Flow` that sends the requests of a sequence.

    Args:
        taken_names: The names of other requests, which the steps must not have.
    """

    has_given_up = False
    may_have_login = True

    def __init__(self, sequence: HttpScanRequest, taken_names: Collection[str]) -> None:
        declared = sequence.declared
        single_requests = [DeclaredRequest(_name_of(step), declared.origin, (step,)) for step in declared.steps]
        roles = declared.roles or [
            StepRole(request.name, True, frozenset(_origins(declared.steps, position).values()))
            for position, request in enumerate(with_unique_names(single_requests, taken_names))
        ]
        self.steps = [
            StepDescription(
                name=role.name,
                writes=request.writes,
                is_webhook=request.is_webhook,
                has_delivery_id=has_delivery_id(request.steps[0]),
                # Nothing cleans up after the last step in any case, and its copies get new unique values. But a flow
                # from an OpenAPI document must not change the records of an earlier run.
                may_be_copied=not request.writes or (position == len(declared.steps) - 1 and not declared.roles),
                first_send=sequence.first_sends.get(position),
                needed_positions=role.needed_positions,
                is_scanned=role.is_scanned,
            )
            for position, (request, role) in enumerate(zip(single_requests, roles, strict=True))
        ]
        self.name = declared.name
        self.is_written_by_user = not declared.roles
        self.failure: Outcome | None = None
        self.addresses = sequence.addresses
        self._sequence = sequence
        self._iteration = sequence.begin()
        self._latest: _SequenceStep | None = None
        self._kept_back: dict[int, _SequenceStep] = {}
        """The steps of this run that were kept back, by their positions."""
        self._duplicate: SequenceFlow | None = None

    async def duplicate(self) -> SequenceFlow:
        self._duplicate = self._duplicate or copy.copy(self)
        return self._duplicate

    def later_reads(self, position: int) -> list[_SequenceRead]:
        declared_steps = self._sequence.declared.steps
        return [
            _SequenceRead(step.name, self._sequence, self._iteration.identical_copy(), later)
            for later, step in enumerate(self.steps)
            if later > position
            and not step.writes
            and all(origin <= position for origin in _origins(declared_steps, later).values())
        ]

    async def prepare(self) -> None:
        await self._sequence.prepare()

    async def begin(self) -> None:
        self.failure = None
        self._iteration = self._sequence.begin()
        self._latest = None
        self._kept_back = {}

    async def next_request(self, is_work_lost: Callable[[], bool] | None = None) -> _SequenceStep | None:
        latest = self._latest
        if latest is not None and latest.is_kept_back:
            self._kept_back[latest.position] = latest
        elif latest is not None and not (latest.outcome.is_good or latest.is_failure_hidden):
            detail = f"{self.steps[latest.position].name} {describe_outcome(latest.outcome)}"
            failure = Outcome(OutcomeKind.NOT_REACHED, latest.outcome.status, detail=detail)
            self.failure = failure.with_message(latest.outcome.message)
            return None
        position = await self._sequence.next_position(self._iteration, 0 if latest is None else latest.position + 1)
        if position == len(self.steps):
            return None
        for name, origin in _origins(self._sequence.declared.steps, position).items():
            if (step := self._kept_back.get(origin)) is None:
                continue
            if step.late_pass is None:
                self.failure = Outcome(OutcomeKind.NOT_REACHED, detail="it needs a response that was kept back")
                return None
            self._iteration.sequence.state.values[name] = step.late_pass.sequence.state.values[name]
        self._latest = _SequenceStep(self._sequence, self._iteration, position)
        return self._latest


def _origins(steps: Sequence[SequenceRequest], position: int) -> dict[str, int]:
    """Return the captured values that a step uses, each with the position of the step that captures it."""
    origins = {name: index for index, step in enumerate(steps[:position]) for name in step.capture or ()}
    names = (name for template in steps[position].templates() for name in PLACEHOLDER.findall(template))
    return {name: origins[name] for name in names if name in origins}


def _name_of(step: SequenceRequest) -> str:
    path = PLACEHOLDER.sub("*", step.path.partition("?")[0])
    return mask_tokens(f"{step.method.upper()} /{path.removeprefix('/')}")


@dataclass(frozen=True)
class _SequenceRead:
    """The `LaterRead` at one position of a pass through a sequence."""

    name: str
    sequence: HttpScanRequest
    iteration: Iteration
    position: int

    async def fetch(self, timeout: float, *, is_anonymous: bool = False) -> HttpResponse | None:
        iteration = self.iteration.identical_copy()
        return await self.sequence.fetch(iteration, self.position, timeout, is_anonymous=is_anonymous)


class _SequenceStep:
    """The `PendingRequest` at one position of a pass through a sequence."""

    def __init__(self, sequence: HttpScanRequest, iteration: Iteration, position: int) -> None:
        self.position = position
        self.unique_values = sequence.unique_values_of(iteration.sequence.generated_values, position)
        self.outcome = Outcome(OutcomeKind.NO_RESPONSE)
        self.is_failure_hidden = False
        self.is_kept_back = False
        self.late_pass: Iteration | None = None
        """The pass with the step's captured values, if the step was kept back and has had a good response since."""
        self._sequence = sequence
        self._iteration = iteration
        self._before_request = iteration.identical_copy()

    async def send(self, timeout: float) -> Outcome:
        attempt = self._before_request.identical_copy()
        outcome = await self._sequence.send_step(attempt, self.position, timeout)
        if self.is_kept_back:
            self.late_pass = attempt if outcome.is_good else self.late_pass
        elif not self.outcome.is_good:
            self.outcome = outcome
            self._iteration.sequence = attempt.sequence
        return outcome

    async def send_copy(self, timeout: float) -> Outcome:
        return await self._sequence.send_step(self._before_request.copy(), self.position, timeout)

    def forget_response(self) -> None:
        self.outcome = Outcome(OutcomeKind.NO_RESPONSE)

    def keep_back(self) -> None:
        self.is_kept_back = True

    def answer(self, *, hides_failure: bool) -> None:
        """Let the pass go on after a failure that is to be hidden, unless later steps need this one.

        After a refused creation, the name that it has sent may be that of someone else's record.
        """
        declared = self._sequence.declared
        is_needed = any(self.position in role.needed_positions for role in declared.roles)
        self.is_failure_hidden = hides_failure and not (is_needed or declared.steps[self.position].capture)
