"""Builders for the histories of the trials that send a request more than once."""

from collections.abc import Sequence
from dataclasses import replace

from msgspec import structs

from raftchaos.proxy.results.calls import Assignment, Call, Change, ValueKind, WriteOperation
from raftchaos.scan.checks import race_condition, transaction_conflict, unsafe_retry
from raftchaos.scan.checks.framework.check import Check, Judgment, Weakness
from raftchaos.scan.history.classifier import Classifier
from raftchaos.scan.history.requests import History, Hold, Response, SecondCopy
from raftchaos.scan.history.serializability.anomalies import AnomalyKind
from raftchaos.scan.history.serializability.baselines import CopyBaseline
from raftchaos.scan.model.content import Content
from raftchaos.scan.model.outcomes import Outcome
from raftchaos.scan.model.profiles import Background
from raftchaos.scan.model.roles import NO_OVERRIDES
from raftchaos.scan.model.trials import Trial
from raftchaos.scan.planning import repetitions
from tests.support.scan_traces import RESET, bad, call, good, in_sequence, knowledge_of, profile

READ = call("postgresql", "SELECT carts")


def write(name: str, number_kind: ValueKind = ValueKind.NUMBER, **values: int | str) -> Call:
    """Return a statement such as "UPDATE carts" that changes one row. The value "+" is an increment."""
    operation, table = name.split()
    kinds = {int: number_kind, str: ValueKind.CONSTANT}
    assignments = tuple(
        Assignment(column, ValueKind.INCREMENT if value == "+" else kinds[type(value)], str(value))
        for column, value in values.items()
    )
    return call("postgresql", name, rows_changed=1, change=Change(WriteOperation[operation], table, "row", assignments))


def charge(key: str = "") -> Call:
    return call("payments", "POST /charges", idempotency_key_digest=key)


def outcome_of(status: int) -> Outcome:
    return good() if status == 200 else bad(status)


class Service:
    """A request whose two copies in sequence make the given calls. The `later` ones follow the first response."""

    def __init__(
        self,
        first: Sequence[Call],
        second: Sequence[Call] = (),
        second_status: int = 200,
        later: Sequence[Call] = (),
        *,
        name: str = "POST /checkout",
    ) -> None:
        self.profile = replace(profile(name, first, later=later), has_delivery_id=True)
        self.baseline = CopyBaseline(
            profile=self.profile,
            profiles={self.profile.name: self.profile},
            background=Background(),
            classifier=Classifier.of([self.profile], Background(), NO_OVERRIDES),
        )
        self.serial = self.history(
            next(repetitions.redeliveries(self.profile)), [*first, *later], second, (200, second_status)
        )
        self.baseline.runs = [self.baseline.result_of(self.serial)] * 2
        self.is_replay = False

    def history(self, trial: Trial, first: Sequence[Call], second: Sequence[Call], statuses: Sequence[int]) -> History:
        trace = in_sequence([*first, READ, *second])
        second_sent_at = trace[len(first)].started_at
        copies = (
            Response(trial.request, outcome_of(statuses[0]), 2.0),
            Response(trial.request, outcome_of(statuses[1]), 0.5, second_sent_at),
        )
        return History(trial, copies[0].outcome, 2.0, True, trace, trace=trace, copies=copies)

    def judge(self, check: Check, history: History) -> Judgment:
        knowledge = knowledge_of(self.profile)
        knowledge.is_replay = self.is_replay
        knowledge.baselines[self.profile.name] = self.baseline
        return check.judge(history, self.profile, knowledge)

    def race_history(
        self,
        held: Call,
        second: Sequence[Call],
        statuses: Sequence[int] = (200, 200),
        after_release: Sequence[Call] = (),
        before_hold: Sequence[Call] = (READ,),
    ) -> History:
        """Return a race in which the first copy is held at one call, and makes further ones after its release."""
        history = self.history(next(repetitions.races(self.profile)), [*before_hold, held], second, statuses)
        trace = list(history.trace)
        trace[len(before_hold)] = structs.replace(trace[len(before_hold)], fault_ids=("latency-1",), ended_at=1.1)
        trace += [
            structs.replace(
                each, id=len(trace) + each.id, started_at=each.started_at + 1.2, ended_at=each.ended_at + 1.2
            )
            for each in in_sequence(after_release)
        ]
        return replace(history, calls=tuple(trace), trace=tuple(trace), hold=Hold(1.0, SecondCopy.ENDED))

    def race(
        self,
        held: Call,
        second: Sequence[Call],
        statuses: Sequence[int] = (200, 200),
        after_release: Sequence[Call] = (),
        before_hold: Sequence[Call] = (READ,),
    ) -> Judgment:
        """Judge a `race_history`."""
        return self.judge(race_condition.CHECK, self.race_history(held, second, statuses, after_release, before_hold))

    def retry(
        self,
        first: Sequence[Call],
        second: Sequence[Call],
        status: int = 200,
        *,
        fault: str = "reset_peer",
        cleanup: Sequence[Call] = (),
    ) -> Judgment:
        """Judge a retry after the last of the `first` calls has failed, and the first copy has cleaned up."""
        trial = next(
            trial
            for trial in repetitions.retries(self.profile)
            if trial.call == first[-1].name and trial.has_fault(fault)
        )
        failed = structs.replace(first[-1], **RESET, rows_changed=None)
        return self.judge(
            unsafe_retry.CHECK, self.history(trial, [*first[:-1], failed, *cleanup], second, (503, status))
        )

    def crash(self, first: Sequence[Call], at_start: Sequence[Call], second: Sequence[Call]) -> Judgment:
        """Judge a retry after the service was killed at the last of the `first` calls, and has started again."""
        trial = next(trial for trial in repetitions.crashes(self.profile) if trial.call == first[-1].name)
        calls = [*first[:-1], structs.replace(first[-1], **RESET), *at_start]
        return self.judge(unsafe_retry.CRASH_CHECK, self.history(trial, calls, second, (503, 200)))

    def conflict(self, calls: Sequence[Call], body: str | None = None) -> Judgment:
        """Judge a single copy that has succeeded, although the database has reported a conflict."""
        history = self.history(next(repetitions.conflicts(self.profile)), calls, [], (200, 200))
        if body is not None:
            history = replace(history, outcome=history.outcome.with_content(Content.of(body)))
        return self.judge(transaction_conflict.CHECK, replace(history, copies=history.copies[:1]))


def anomalies(judgment: Judgment) -> list[tuple[AnomalyKind, str]]:
    assert isinstance(judgment, Weakness), judgment
    return [(anomaly.kind, anomaly.quantity.name) for anomaly in judgment.evidence.anomalies]


ORDER = write("INSERT orders")
SHIPMENT = write("INSERT shipments")
