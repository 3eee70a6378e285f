"""The ledger of a load: a book finds exactly what a store did to its writes, and a lost one proves nothing."""

from __future__ import annotations

import random

import pytest

from raftchaos.core.evaluation.evaluator import SteadyStateEvaluator
from raftchaos.core.evaluation.samples import AssertionSource, ProbeSample, TaskSample
from raftchaos.core.stats.write_audit import WriteAuditFindings, WriteAuditStatus, WriteLog, WriteSummary
from raftchaos.model.load_parameters import LoadParameters
from raftchaos.model.reasons.assertions import DefectiveWrites, WriteAuditGap, WritesVerified
from raftchaos.model.reasons.explanation import AnyReason
from raftchaos.model.reasons.observations import NoWriteConfirmed
from raftchaos.model.spec.write_audit import WriteAuditSpec
from raftchaos.model.state.probe_failures import StoreRequestFailed
from raftchaos.model.state.resolved import AssertionKind, ResolvedAssertion, ResolvedLoad
from raftchaos.records.record import MAX_INT64
from tests.support.core.state_machine_driver import START_MS, StateMachineDriver, orchestration

WHOLE = WriteAuditFindings(WriteSummary(), WriteSummary(), WriteSummary(), WriteSummary())
LOST = WriteAuditFindings(WriteSummary(4, ((7, 9),), 2300, 3200), WriteSummary(), WriteSummary(), WriteSummary(1))


@pytest.mark.parametrize("seed", range(50))
def test_a_book_finds_what_a_store_did(seed: int) -> None:
    """The store does each write at some moment between sending and confirmation, a failed one at any time or never."""
    chance = random.Random(seed)
    book = WriteLog()
    sent = {}
    confirmed = {}
    done = {}
    for at in range(60):
        number = book.begin_write(at)
        took = chance.choice([0.5, 3.3])
        sent[number] = at
        if chance.random() < 0.8:
            confirmed[number], done[number] = at + took, at + chance.uniform(0, took)
        elif chance.random() < 0.5:
            done[number] = at + chance.uniform(0, 30)
        book.end_write(number, at + took, confirmed=number in confirmed)
    store = sorted(done, key=done.__getitem__)
    assert book.compare([*store, 61], 60, ordered=True) == WriteAuditFindings(
        WriteSummary(), WriteSummary(), WriteSummary(), book.compare(store, 60, ordered=False).unconfirmed
    )
    lost, twice, moved = (chance.sample(store, chance.randint(0, 4)) for _ in range(3))
    store = [number for number in [*(one for one in store if one not in moved), *moved] if number not in lost]
    late = [one for place, one in enumerate(store) if any(sent[b] > confirmed.get(one, 99) for b in store[:place])]
    found = book.compare(store + [one for one in twice if one in store], 60, ordered=True)
    expected = ({*lost} & {*confirmed}, {*twice} - {*lost}, {*late}, {*store} - {*confirmed})
    for writes, numbers in zip(
        (found.lost, found.duplicated, found.out_of_order, found.unconfirmed), expected, strict=True
    ):
        assert writes.count == len(numbers)
        assert {one for first, last in writes.numbers for one in range(first, last + 1)} <= numbers
        assert not numbers or (writes.first_ms, writes.last_ms) == (
            1000 * sent[min(numbers)],
            1000 * sent[max(numbers)],
        )


class Kept:
    """A task whose load keeps a ledger."""

    def __init__(self, ledger: WriteAuditSpec | None = None) -> None:
        self.world = StateMachineDriver()
        self._told = list[tuple[str, TaskSample]]()
        sends = LoadParameters(url="redis://cache", requests_per_second=10, ledger=ledger or WriteAuditSpec())
        asserted = (ResolvedAssertion(AssertionKind.LEDGER, 0.0, "orders"),)
        self.world.accept("t", orchestration("parallel", load=(ResolvedLoad("orders", sends),), assertions=asserted))
        self._opened: dict[str, int] = {}

    def tell(self, node: str, findings: WriteAuditFindings | None = None, *, book: str = "", senders: int = 1) -> None:
        """That its first write is confirmed, or what it has found."""
        age_ms = self.world.now_ms - self._opened.setdefault(book or node, self.world.now_ms)
        self.say(node, WriteAuditStatus(book or node, age_ms, senders, 100, 3, findings is not None, findings))

    def say(self, node: str, tally: WriteAuditStatus) -> None:
        self._told.append(
            (node, TaskSample("t", AssertionSource(0), ProbeSample(self.world.now_ms, ((0, 0),), write_audit=tally)))
        )
        self.world.services.on_samples(self.world.now_ms, self.world.state, node, [self._told[-1][1]])

    def new_leader(self, without: str = "") -> None:
        """All nodes but a lost one tell it everything again."""
        self.world.services = SteadyStateEvaluator()
        for node, sent in self._told:
            if node != without:
                self.world.services.on_samples(self.world.now_ms, self.world.state, node, [sent])

    def recover(self) -> None:
        self.world.until(lambda: self.world.state.tasks["t"].status == "recovering")
        self.world.pass_time(15)

    def end(self) -> tuple[str, AnyReason]:
        result = self.world.finish("t")
        return result.verdict, result.evaluation.assertions[0].reason


@pytest.mark.parametrize("leader_lost", [False, True])
def test_the_verdict_names_lost_writes(leader_lost: bool) -> None:
    kept = Kept()
    kept.world.pass_time(5)
    assert not kept.world.state.runs, "no fault before a write is confirmed"
    kept.tell("n1")
    kept.recover()
    if leader_lost:
        kept.new_leader()
        kept.world.pass_time(10)
    kept.tell("n1", LOST)
    lost = DefectiveWrites(4, ((7, 9),), pytest.approx(2300, abs=50), pytest.approx(3200, abs=50))
    assert kept.end() == (
        "failed",
        WritesVerified("orders", 100, failed=3, failed_but_stored=1, complete=True, lost=lost),
    )


def test_counts_whose_sum_exceeds_64_bits_can_still_be_written_to_the_log() -> None:
    audit = Kept()
    lost = WriteSummary(MAX_INT64, ((7, 9),), 2300, 3200)
    log_names = ("first", "second", "third")
    for log_name in log_names:
        audit.tell("n1", book=log_name)
    audit.recover()
    for log_name in log_names:
        audit.tell("n1", WriteAuditFindings(lost, WriteSummary(), WriteSummary(), WriteSummary()), book=log_name)
    verdict, reason = audit.end()
    assert verdict == "failed"
    assert isinstance(reason, WritesVerified)
    assert reason.lost is not None
    assert reason.lost.count == MAX_INT64


@pytest.mark.parametrize(("findings", "allow"), [(WHOLE, None), (LOST, ["lost"])])
def test_what_is_whole_or_allowed_fails_nothing(findings: WriteAuditFindings, allow: list | None) -> None:
    kept = Kept(WriteAuditSpec(allow=allow))
    kept.tell("n1")
    kept.recover()
    kept.tell("n1", findings)
    assert kept.end()[0] == "passed"


@pytest.mark.parametrize("leader_lost", [False, True])
@pytest.mark.parametrize("how", ["node", "process", "one of two", "silence"])
def test_a_book_that_is_lost_proves_nothing(how: str, leader_lost: bool) -> None:
    kept = Kept()
    senders = 1 + (how == "one of two")
    for node in ("n1", "n2")[:senders]:
        kept.tell(node, senders=senders)
    kept.world.pass_time(5)
    heir, book = ("n1", "next") if how == "process" else ("n2", "n2")
    if how in ("node", "process"):
        kept.tell(heir, book=book)
    kept.recover()
    if leader_lost:
        kept.new_leader(without="" if how == "process" else "n1")
    if how != "silence":
        kept.tell(heir, WHOLE, book=book, senders=senders)
    verdict, reason = kept.end()
    assert verdict == "inconclusive"
    assert isinstance(reason, WriteAuditGap)


def test_a_store_that_confirms_nothing_gets_no_fault() -> None:
    kept = Kept()
    kept.say("n1", WriteAuditStatus("a", 0, 1, 0, 1, failure=StoreRequestFailed("WRONGPASS")))
    result = kept.world.finish("t")
    assert (result.verdict, result.runs) == ("inconclusive", ())
    assert result.explanation.reasons == (NoWriteConfirmed("orders", "n1", StoreRequestFailed("WRONGPASS")),)
    assert result.ended_ms < START_MS + 15_000
