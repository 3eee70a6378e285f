"""The requests that have worked, and the two runs in which each of them is tried.

Every request is sent in two runs, each with its own unique values and records. That shows that it can be repeated, and
which values of its response differ from run to run.
"""

import itertools
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple, Protocol

from msgspec.structs import replace

from raftchaos.probes.catalog.http_requests import PLACEHOLDER, Capture, ResponseExpected, SequenceRequest
from raftchaos.probes.http.captures import CapturedValue, capture_value
from raftchaos.probes.http.cookies import CookieStore
from raftchaos.probes.http.response import HttpResponse
from raftchaos.probes.http.sequence import generated_values
from raftchaos.scan.inputs.declared_requests import DeclaredRequest, StepRole
from raftchaos.scan.inputs.openapi import intents
from raftchaos.scan.inputs.openapi.document import Operation
from raftchaos.scan.inputs.openapi.drafts import Purpose
from raftchaos.scan.inputs.openapi.nouns import Words
from raftchaos.scan.inputs.openapi.values import Generated, is_unique
from raftchaos.scan.model.outcomes import Outcome, OutcomeKind

WITHHELD: Final = Outcome(OutcomeKind.NOT_REACHED, detail="it might change a record that this run has not created")
WITHHELD_DELETION: Final = Outcome(OutcomeKind.NOT_REACHED, detail="it might delete an existing record too")
_ANY_ANSWER: Final = ResponseExpected(status=["2xx", "4xx"])
"""The responses that a clean-up accepts. A service may refuse to delete a record that is still in use."""
_placeholder_numbers = itertools.count(1)


def new_placeholder_name() -> str:
    """Return a name that no other placeholder has."""
    return f"value{next(_placeholder_numbers)}"


def render(template: CapturedValue, values: Mapping[str, CapturedValue]) -> CapturedValue:
    """Return a template with the values of its placeholders."""
    if not isinstance(template, str):
        return template
    return PLACEHOLDER.sub(lambda match: str(values.get(match[1], match[0])), template)


class Claim(NamedTuple):
    """The assumption that a captured value names a record which its run has created. Each run must prove it anew."""

    step: Step
    name: str
    """The placeholder of the value."""


class Reply(NamedTuple):
    """The result of one request."""

    outcome: Outcome
    response: HttpResponse | None


class Sender(Protocol):
    """The interface through which steps are sent to the service."""

    async def send(self, step: Step, values: Mapping[str, CapturedValue]) -> Reply:
        """Send a step with these values for its placeholders."""

    def has_created(self, claim: Claim, value: CapturedValue, values: Mapping[str, CapturedValue]) -> bool:
        """Return whether the run with these `values` has created the record that its `value` for a claim names."""


@dataclass(eq=False, repr=False)
class Step:
    """A request for an operation, as a template for any run."""

    operation: Operation
    request: SequenceRequest
    needs: tuple[Step, ...] = ()
    """The steps that must precede this one in its run."""
    purpose: Purpose = Purpose.ACT
    is_second_edit: bool = False
    """Whether the step follows another one of its operation, and changes other fields."""
    has_extras: bool = False
    """Whether its request has more than the minimal extent."""
    subject: Step | None = None
    """The step that provides the record which this one concerns, or within which this one creates a record."""
    own_records: tuple[tuple[Words, Value], ...] = ()
    """The run's own records that the step names, each with the noun of its variable or its field."""
    is_given: bool = False
    """Whether the user has written its request."""
    has_existing_record: bool = False
    """Whether the record that the step creates was given an existing one, to which a deletion might cascade."""
    offered_values: frozenset[str] = frozenset()
    """The values from enumerations and defaults that the step gives its record. Each may name an existing one."""
    overwritten_tables: set[str] = field(default_factory=set)
    """The tables in which any of its sends was seen to update an existing row."""
    generators: Mapping[str, Generated] = field(default_factory=dict)
    """The generated values by the names of their placeholders."""
    inputs: Mapping[str, Any] = field(default_factory=dict)
    """The templates of its query and of the fields of the record in its body, by name."""
    captures: dict[str, Capture] = field(default_factory=dict)
    """The values that later steps may take from its response, by the names of their placeholders."""
    readers: dict[str, Step] = field(default_factory=dict)
    """The step that reads a record back, by the name of its capture, if only that read shows who has created it."""
    samples: list[Sample] = field(default_factory=list)
    """The step's first good exchange in each of the two runs."""
    possible_needs: tuple[Step, ...] = ()
    """The steps that had added to this step's records when it first worked, such as an item of an order to pay."""

    @property
    def name(self) -> str:
        """The step's name in a scan. Findings ignore the number, so both edits of a record share theirs."""
        return f"{self.operation.name} (2)" if self.is_second_edit else self.operation.name

    @property
    def is_static(self) -> bool:
        """Whether it is a read that needs no other step."""
        return not (self.operation.writes or self.needs)

    @property
    def claims(self) -> list[Claim]:
        """The claims that a run must have proved before it may write with this step."""
        return [value.claim for _, value in self.own_records if value.claim is not None]

    @property
    def has_unique_value(self) -> bool:
        """Whether its request has a value that is unique to the run."""
        return any(map(is_unique, [*self.request.templates(), *self.generators.values()]))

    def with_needs(self) -> list[Step]:
        """Return all steps that it needs, directly or not, followed by itself."""
        ordered: dict[Step, None] = {}

        def visit(step: Step) -> None:
            for need in step.needs:
                if need not in ordered:
                    visit(need)
            ordered[step] = None

        visit(self)
        return list(ordered)

    def captured(self, capture: Capture) -> Value | None:
        """Return a value of its response, or None unless both samples have one."""
        first, second = (capture_value(capture, sample.response, CookieStore()) for sample in self.samples)
        if first is None or second is None:
            return None
        name = next((name for name, known in self.captures.items() if known == capture), None) or new_placeholder_name()
        self.captures[name] = capture
        claim = Claim(self, name)
        is_created = not self.is_static and all(
            sample.sender.has_created(claim, value, sample.values)
            for sample, value in zip(self.samples, (first, second), strict=True)
        )
        if first != second:
            return Value(f"${{{name}}}", first, self, is_own=is_created, claim=claim)
        if is_created:  # The records may be numbered within their parents, which only the caller can tell.
            return Value(f"${{{name}}}", first, self, claim=claim)
        if PLACEHOLDER.search(str(first)):
            return Value(f"${{{name}}}", first, self)
        return Value(first, first, None if self.is_static else self)

    def sent(self, name: str) -> Value | None:
        """Return the value of one of its `inputs`."""
        template = self.inputs.get(name)
        if not isinstance(template, str | int | float):
            return None
        for _, value in self.own_records:
            if value.template == template:
                return value._replace(example=self.samples[0].render(template), step=self)
        generators = [self.generators.get(placeholder) for placeholder in PLACEHOLDER.findall(str(template))]
        is_own = any(map(is_unique, [template, *generators]))
        return Value(template, self.samples[0].render(template), self, is_own=is_own)


class Sample(NamedTuple):
    """A good response, and the values of the placeholders in its request."""

    values: Mapping[str, CapturedValue]
    response: HttpResponse
    sender: Sender
    run_responses: Mapping[Step, HttpResponse]
    """The responses to all steps of its run. The samples of those steps may come from earlier runs."""

    def render(self, template: CapturedValue) -> CapturedValue:
        """Return what the request had in the place of a template."""
        return render(template, self.values)


class Value(NamedTuple):
    """A value for a variable or a field."""

    template: CapturedValue
    """The value itself, or a text with placeholders if it differs from run to run."""
    example: CapturedValue
    """The value in the first sample."""
    step: Step | None = None
    """The step that a request with this value needs."""
    is_own: bool = False
    """Whether the value was unique in both samples, or named a record that their runs had created."""
    claim: Claim | None = None
    """What each later run must prove about the value. A value that is unique to the run needs no proof."""


class Refusal(NamedTuple):
    """A request that did not work."""

    step: Step
    reply: Reply | None
    """The result, or None if the request was not sent, because an earlier response lacked a value for it."""
    is_repetition: bool
    """Whether the request had worked in the first run."""


class _Run:
    """The values and the good responses of one run."""

    def __init__(self) -> None:
        self._values: dict[str, CapturedValue] = dict(generated_values())
        self._generated: dict[Generated, CapturedValue] = {}
        self.responses: dict[Step, HttpResponse] = {}
        self._captured: dict[Step, dict[str, CapturedValue | None]] = {}
        """The values that have been taken from each response, by the names of their placeholders."""

    def record(self, step: Step, response: HttpResponse) -> None:
        self.responses[step] = response
        self._captured[step] = {}

    def _capture(self, step: Step, name: str) -> CapturedValue | None:
        captured = self._captured[step]
        if name not in captured:
            captured[name] = capture_value(step.captures[name], self.responses[step], CookieStore())
        return captured[name]

    def values_for(self, step: Step) -> dict[str, CapturedValue]:
        values = dict(self._values)
        for need in step.with_needs():
            for name, generated in need.generators.items():
                values[name] = self._generated.setdefault(generated, generated.generate())
            for name in need.captures if need is not step else ():
                if (value := self._capture(need, name)) is not None:
                    values[name] = value
        return values


class RunPair:
    """Two runs that get the same steps. A `count` of 1 is enough for steps that have their samples."""

    def __init__(self, sender: Sender, count: int = 2) -> None:
        self._sender = sender
        self._runs = [_Run() for _ in range(count)]
        self.steps: list[Step] = []
        """The steps that have worked in both runs, in their order."""

    async def send(self, step: Step) -> Refusal | None:
        """Send a step in both runs, after those of its needs that they lack. Return the first refusal, if any."""
        for need in step.with_needs():
            refusal = None if need in self.steps else await self._send_in_both(need)
            if refusal is not None and not refusal.is_repetition and not set(need.possible_needs) <= set(self.steps):
                need.needs += need.possible_needs
                need.possible_needs = ()
                refusal = await self.send(need)
            if refusal is not None:
                return refusal
        return None

    async def _send_in_both(self, step: Step) -> Refusal | None:
        samples: list[Sample] = []
        for run in self._runs:
            values = run.values_for(step)
            if not _placeholders_in(step.request) <= values.keys():
                return Refusal(step, None, is_repetition=bool(samples))
            if step.is_static and samples:
                reply = samples[0].response
            else:
                result = await self._sender.send(step, values)
                if not result.outcome.is_good or result.response is None:
                    return Refusal(step, result, is_repetition=bool(samples))
                reply = result.response
            run.record(step, reply)
            samples.append(Sample(values, reply, self._sender, run.responses))
        if not step.samples:
            step.samples = samples
            step.possible_needs = self._additions_before(step)
        self.steps.append(step)
        return None

    def _additions_before(self, step: Step) -> tuple[Step, ...]:
        """Return the POST requests so far that concern the innermost records of a step, and that it does not need."""
        needs = step.with_needs()
        innermost = set(step.needs).difference(*(need.with_needs()[:-1] for need in step.needs))
        others = (other for other in self.steps if other.operation.method == "POST" and other not in needs)
        return tuple(other for other in others if not innermost.isdisjoint(other.needs))


def declare(origin: str, steps: Sequence[Step], scanned: Collection[Step]) -> DeclaredRequest:
    """Return a flow as a sequence. Each step captures what later ones use, and only `scanned` ones get faults."""
    last_uses = {name: position for position, step in enumerate(steps) for name in _placeholders_in(step.request)}
    requests = []
    for position, step in enumerate(steps):
        captures = {name: capture for name, capture in step.captures.items() if last_uses.get(name, 0) > position}
        only_cleans_up = step not in scanned and intents.deletes_record(step.operation)
        requests.append(replace(step.request, capture=captures or None, expect=_ANY_ANSWER if only_cleans_up else None))
    generators: dict[Generated, list[str]] = {}
    for name, generated in (entry for step in steps for entry in step.generators.items()):
        generators.setdefault(generated, []).append(name)

    def generate() -> dict[str, CapturedValue]:
        values = {generated: generated.generate() for generated in generators}
        return {name: values[generated] for generated, names in generators.items() for name in names}

    roles = tuple(
        StepRole(
            step.name,
            step in scanned,
            frozenset(earlier for earlier in range(position) if steps[earlier] in step.needs),
        )
        for position, step in enumerate(steps)
    )
    name = next(role.name for role in roles if role.is_scanned)
    return DeclaredRequest(name, origin, tuple(requests), roles=roles, generate=generate)


def _placeholders_in(request: SequenceRequest) -> set[str]:
    return {name for template in request.templates() for name in PLACEHOLDER.findall(template)}
