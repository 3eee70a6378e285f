"""The ledger, which sees every request that was made from an OpenAPI document, and withholds those that are not safe.

The same rules apply while the flows are made, in trials, in races and retries, and in the clean-up, because all of
these send a `GeneratedRequest`. The ledger pairs each write with the calls that the proxies saw during it. It asks for
the trace and the rows only before a step that needs them, so it does not delay a response that a trial measures.

A creation that changes an existing record only during the trials ends the scan, because the flows that lack it would
look like damage.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Final

from raftchaos.probes.catalog.http_requests import UNIQUE_NAME
from raftchaos.probes.http.captures import CapturedValue
from raftchaos.probes.http.session import Iteration
from raftchaos.proxy.results.calls import Call
from raftchaos.scan.inputs.declared_requests import DeclaredRequest
from raftchaos.scan.inputs.openapi import intents
from raftchaos.scan.inputs.openapi.drafts import Purpose
from raftchaos.scan.model.outcomes import Outcome
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.trace import Trace
from raftchaos.scan.proxies.tracer import now
from raftchaos.scan.results.left_behind import ChangedRecord, LeftRecords, add_up
from raftchaos.scan.workloads.http.requests import HttpScanRequest, OriginSession
from raftchaos.scan.workloads.openapi.cascades import Deletion, ExistingRows
from raftchaos.scan.workloads.openapi.leftovers import leftovers_of
from raftchaos.scan.workloads.openapi.overwrites import OverwriteDetector
from raftchaos.scan.workloads.openapi.ownership import Exchange, Run
from raftchaos.scan.workloads.openapi.row_audit import RowAudit
from raftchaos.scan.workloads.openapi.row_changes import RowChanges
from raftchaos.scan.workloads.openapi.shared_trace import SharedTrace
from raftchaos.scan.workloads.openapi.steps import WITHHELD, WITHHELD_DELETION, Claim, Reply, Step, render

_MAX_RUNS: Final = 2_000
"""The number of runs whose exchanges are kept. The one that was used longest ago is then counted as finished."""


class Ledger:
    """The exchanges of all runs. Without a trace, only the responses give evidence."""

    def __init__(self, detector: OverwriteDetector, trace: SharedTrace | None, audit: RowAudit | None) -> None:
        self._audit = audit
        self._detector = detector
        self._trace = trace
        self.changed_records: dict[str, ChangedRecord] = {}
        """The requests that have changed an existing record and are sent no more, by the names of their operations."""
        self.on_change: Callable[[str], None] = lambda _: None
        """A function that is called with the name of each operation that is added to `changed_records`."""
        self._runs: dict[str, Run] = {}
        self._kept_runs: dict[str, Run] = {}
        self._finished_leftovers: tuple[LeftRecords, ...] = ()
        self._unjudged: list[Exchange] = []
        """The writes whose calls may not all have arrived."""
        self._recent_writes: list[Exchange] = []
        """The unjudged writes, and the writes that overlap with them."""
        self._calls: dict[int, Call] = {}
        """The calls to databases since the first unjudged write was sent, by their IDs."""
        self._first_writes: dict[Step, Exchange] = {}
        """The first good send of each step that writes."""
        if trace is not None:
            trace.listen(self._note_trace)

    def leftovers(self) -> tuple[LeftRecords, ...]:
        """Return the records that the runs so far have created and not deleted, by operation."""
        self._judge_until(now())
        runs = [*self._kept_runs.values(), *self._runs.values()]
        current = [entry for run in runs for entry in leftovers_of(run)]
        return add_up([*self._finished_leftovers, *current])

    def keep_run(self, values: Mapping[str, CapturedValue]) -> None:
        """Keep a run however many follow, because later flows are made from its evidence. Call this before it sends."""
        self._kept_runs.setdefault(str(values[UNIQUE_NAME]), Run())

    def run_of(self, values: Mapping[str, CapturedValue]) -> Run:
        """Return the run that has these values for its placeholders."""
        name = str(values[UNIQUE_NAME])
        if name in self._kept_runs:
            return self._kept_runs[name]
        run = self._runs.pop(name, None) or Run()
        self._runs[name] = run
        if len(self._runs) > _MAX_RUNS:
            oldest = self._runs.pop(next(iter(self._runs)))
            self._finished_leftovers = add_up([*self._finished_leftovers, *leftovers_of(oldest)])
        return run

    def has_created(self, claim: Claim, value: CapturedValue | None, values: Mapping[str, CapturedValue]) -> bool:
        """Return whether a run has created the record that a value names. Call `catch_up` first."""
        return self.run_of(values).has_created(claim, value)

    async def reason_to_withhold(self, step: Step, values: Mapping[str, CapturedValue]) -> Outcome | None:
        """Return the outcome of a step that a run must not send with these values, or None if it may."""
        if not step.operation.writes:
            return None
        earlier_writes = [need for need in step.with_needs()[:-1] if need.operation.writes]
        if any(exchange.step in earlier_writes and exchange.ended_at is not None for exchange in self._unjudged):
            await self.catch_up()
        # The deletion of a new record might cascade to the one that its creation has changed.
        if any(need.operation.name in self.changed_records for need in step.with_needs()):
            return WITHHELD
        if not all(self.has_created(claim, values.get(claim.name), values) for claim in step.claims):
            return WITHHELD
        is_deletion = intents.deletes_record(step.operation) or intents.is_destructive(step.operation, step.request)
        return WITHHELD_DELETION if is_deletion and await self._may_cascade(step, values) else None

    async def _may_cascade(self, step: Step, values: Mapping[str, CapturedValue]) -> bool:
        """Return whether a deletion might take an existing record along. Only a further write changes the answer."""
        run = self.run_of(values)
        writes = run.writes_related_to(step)
        if not writes:
            return False
        key = (step, sum(write.ended_at is not None for write in writes))
        if key not in run.cascade_checks:
            await self.catch_up()
            deletion = _deletion_of(step, values, writes)
            if any(
                write.step.has_existing_record or write.step.operation.name in self.changed_records for write in writes
            ):
                run.cascade_checks[key] = True
            elif self._audit is None:
                run.cascade_checks[key] = ExistingRows().may_be_deleted_by(deletion, {})
            else:
                run.cascade_checks[key] = await self._audit.may_cascade(deletion)
        return run.cascade_checks[key]

    async def catch_up(self) -> None:
        """Judge the writes that have ended."""
        started_at = now()
        if self._trace is not None and self._unjudged:
            await self._trace.refresh()
        self._judge_until(started_at)

    def begin(self, step: Step, values: Mapping[str, CapturedValue]) -> Exchange:
        """Note that a step is sent now. The caller must fill in the response, and then call `end`."""
        exchange = Exchange(step=step, values=values, sent_at=now())
        self.run_of(values).exchanges.append(exchange)
        if step.operation.writes:
            self._unjudged.append(exchange)
            self._recent_writes.append(exchange)
        return exchange

    def end(self, exchange: Exchange) -> None:
        """Note that the scan has stopped waiting for a response."""
        exchange.ended_at = now()
        if not exchange.step.operation.writes and exchange.is_accepted:
            self._detector.note_read(exchange)

    def _note_trace(self, trace: Trace, complete_until: float) -> None:
        calls = [call for call in trace.calls if traits_of(call.protocol).is_database]
        self._detector.note_calls(calls, has_missed_calls=bool(trace.dropped_calls))
        for call in calls:
            if any(_is_during(exchange, call.started_at) for exchange in self._recent_writes):
                self._calls[call.id] = call
            else:
                self._detector.note_background_call(call)
        self._judge_until(complete_until, has_all_calls=not trace.dropped_calls)

    def _judge_until(self, time: float, *, has_all_calls: bool = False) -> None:
        ended = [exchange for exchange in self._unjudged if exchange.ended_at is not None and exchange.ended_at <= time]
        for exchange in ended:
            self._unjudged.remove(exchange)
            if has_all_calls:
                exchange.rows = self._row_changes(exchange)
            self._inspect(exchange)
        horizon = min((exchange.sent_at for exchange in self._unjudged), default=time)
        self._recent_writes = [write for write in self._recent_writes if (write.ended_at or horizon) >= horizon]
        self._calls = {call.id: call for call in self._calls.values() if call.started_at >= horizon}

    def _row_changes(self, exchange: Exchange) -> RowChanges:
        calls = [call for call in self._calls.values() if _is_during(exchange, call.started_at)]
        other_runs = set()
        for other in self._recent_writes:
            if _is_during(other, exchange.sent_at) or _is_during(exchange, other.sent_at):
                other_runs.add(other.run_name)
        other_runs.discard(exchange.run_name)
        return RowChanges.of(sorted(calls, key=lambda call: call.id), other_runs=len(other_runs))

    def _inspect(self, write: Exchange) -> None:
        step = write.step
        # Only the first two runs are compared. Later ones overlap, and may get the ID of a deleted record.
        earlier = None if step.samples else self._first_writes.get(step)
        step.overwritten_tables |= self._detector.overwritten_tables(write, earlier)
        is_inspected = step.purpose is Purpose.CREATE or step.has_extras
        change = self._detector.inspect(write, earlier) if is_inspected else None
        if write.is_accepted:
            self._first_writes.setdefault(step, write)
        if change is None:
            return
        if step.is_given:  # The user has asked for this very request.
            step.has_existing_record = True
        elif change.operation not in self.changed_records:
            self.changed_records[change.operation] = change
            self.on_change(change.operation)


def _deletion_of(step: Step, values: Mapping[str, CapturedValue], writes: Sequence[Exchange]) -> Deletion:
    """Return what a step deletes, given the writes of its run that are related to it."""
    identifiers = {str(render(value.template, values)) for _, value in step.own_records}
    identifiers.update(write.identifier for write in writes if write.identifier is not None)
    # A request that the service has refused as invalid has given its record nothing.
    effective_steps = [write.step for write in writes if not write.is_refused]
    return Deletion(
        run_name=writes[0].run_name,
        identifiers=frozenset(identifiers),
        offered_values=frozenset(value for each in effective_steps for value in each.offered_values),
        overwritten_tables=frozenset(table for write in writes for table in write.step.overwritten_tables),
        first_write_at=writes[0].sent_at,
    )


def _is_during(exchange: Exchange, time: float) -> bool:
    return exchange.sent_at <= time and (exchange.ended_at is None or time <= exchange.ended_at)


class GeneratedRequest(HttpScanRequest):
    """A request or a sequence that consists of some steps, each of which is sent only if the ledger allows it."""

    def __init__(self, declared: DeclaredRequest, session: OriginSession, steps: Sequence[Step], ledger: Ledger):
        super().__init__(declared, session)
        self._steps = steps
        self._ledger = ledger
        self.refusal: tuple[Step, Reply] | None = None
        """The step at which the latest warm-up has failed, if it has."""

    async def warm_up(self, timeout: float) -> Outcome:
        """Send the steps once. After a refusal, only delete the records that the steps before it have created."""
        self.refusal = None
        iteration = self.begin()
        good_steps: set[Step] = set()
        for position, step in enumerate(self._steps):
            may_clean_up = intents.deletes_record(step.operation) and good_steps.issuperset(step.needs)
            if self.refusal is not None and not may_clean_up:
                continue
            outcome = await self.exchange(iteration, position, timeout)
            if outcome.is_good:
                good_steps.add(step)
            elif self.refusal is None:
                self.refusal = (step, Reply(outcome, iteration.sequence.response))
        if self.refusal is None:
            return outcome
        step, reply = self.refusal
        return reply.outcome.with_detail(f"{step.name}: {reply.outcome.detail}")

    async def next_position(self, iteration: Iteration, position: int) -> int:
        """Skip a step that is withheld. The run is then unlike a normal one, so it only deletes its own records."""
        values = _values_of(iteration)
        for candidate, step in enumerate(self._steps[position:], start=position):
            run = self._ledger.run_of(values)
            is_wanted = not run.has_skipped_step or intents.deletes_record(step.operation)
            if is_wanted and await self._ledger.reason_to_withhold(step, values) is None:
                return candidate
            run.has_skipped_step = True
        return len(self._steps)

    async def exchange(self, iteration: Iteration, position: int, timeout: float) -> Outcome:
        step = self._steps[position]
        values = _values_of(iteration)
        if (outcome := await self._ledger.reason_to_withhold(step, values)) is not None:
            return outcome
        if self.session.failure is not None:  # Nothing is sent then.
            return await super().exchange(iteration, position, timeout)
        exchange = self._ledger.begin(step, values)
        try:
            return await super().exchange(iteration, position, timeout)
        finally:
            exchange.response = iteration.sequence.response
            exchange.captured_values = {
                name: value for name, value in iteration.sequence.state.values.items() if name in step.captures
            }
            self._ledger.end(exchange)


def _values_of(iteration: Iteration) -> dict[str, CapturedValue]:
    return iteration.sequence.generated_values | iteration.sequence.state.values
