"""Tests of the write audit, which finds exactly a store's defects and is inconclusive if a write log is lost."""

import random

import pytest

from raftchaos.common.records.record import MAX_INT64
from raftchaos.experiments.reasons.assertions import DefectiveWrites, WriteAuditGap, WritesVerified
from raftchaos.experiments.reasons.explanation import AnyReason
from raftchaos.experiments.reasons.observations import NoWriteConfirmed
from raftchaos.experiments.resolved import AssertionKind, ResolvedAssertion
from raftchaos.measurements.probe_failures import LoginFailed, StoreRequestFailed, UnexpectedStatus
from raftchaos.probes.results.write_audit import WriteAuditFindings, WriteAuditStatus, WriteLog, WriteSummary
from raftchaos.probes.spec.load_parameters import LoadParameters
from raftchaos.probes.spec.resolved import ResolvedLoad
from raftchaos.probes.spec.write_audit import WriteAuditSpec
from raftchaos.verdicts.evaluation.evaluator import SteadyStateEvaluator
from raftchaos.verdicts.evaluation.samples import AssertionSource, LoadSource, ProbeSample, TaskSample
from tests.support.core.state_machine_driver import START_MS, StateMachineDriver, orchestration

URL = "http://shop/{record}"
INTACT = WriteAuditFindings(WriteSummary(), WriteSummary(), WriteSummary(), WriteSummary())
LOST = WriteAuditFindings(WriteSummary(4, ((7, 9),), 2300, 3200), WriteSummary(), WriteSummary(), WriteSummary(1))


@pytest.mark.parametrize("seed", range(50))
def test_a_write_log_finds_exactly_the_defects_of_a_store(seed: int) -> None:
    """The store applies a confirmed write before its confirmation, and a failed write at any time or never."""
    rng = random.Random(seed)
    write_log = WriteLog()
    sent = {}
    confirmed = {}
    done = {}
    for at in range(60):
        number = write_log.begin_write(at)
        latency = rng.choice([0.5, 3.3])
        sent[number] = at
        if rng.random() < 0.8:
            confirmed[number] = at + latency
            done[number] = at + rng.uniform(0, latency)
        elif rng.random() < 0.5:
            done[number] = at + rng.uniform(0, 30)
        write_log.end_write(number, at + latency, confirmed=number in confirmed)
    store = sorted(done, key=done.__getitem__)
    assert write_log.compare([*store, 61], 60, ordered=True) == WriteAuditFindings(
        WriteSummary(), WriteSummary(), WriteSummary(), write_log.compare(store, 60, ordered=False).unconfirmed
    )
    lost, duplicated, moved = (rng.sample(store, rng.randint(0, 4)) for _ in range(3))
    store = [number for number in [*(write for write in store if write not in moved), *moved] if number not in lost]
    late = [
        write
        for position, write in enumerate(store)
        if any(sent[earlier] > confirmed.get(write, 99) for earlier in store[:position])
    ]
    findings = write_log.compare(store + [write for write in duplicated if write in store], 60, ordered=True)
    expected = ({*lost} & {*confirmed}, {*duplicated} - {*lost}, {*late}, {*store} - {*confirmed})
    for writes, numbers in zip(
        (findings.lost, findings.duplicated, findings.out_of_order, findings.unconfirmed), expected, strict=True
    ):
        assert writes.count == len(numbers)
        assert {write for first, last in writes.sequence_ranges for write in range(first, last + 1)} <= numbers
        assert not numbers or (writes.first_ms, writes.last_ms) == (
            1000 * sent[min(numbers)],
            1000 * sent[max(numbers)],
        )


class AuditedTask:
    """A task whose load has a write audit."""

    def __init__(self, ledger: WriteAuditSpec | None = None) -> None:
        self.driver = StateMachineDriver()
        self._reports = list[tuple[str, TaskSample]]()
        parameters = LoadParameters(url=URL, requests_per_second=10, audit=ledger or WriteAuditSpec(read=URL))
        assertions = (ResolvedAssertion(AssertionKind.AUDIT, 0.0, "orders"),)
        self.driver.accept(
            "t", orchestration("parallel", load=(ResolvedLoad("orders", parameters),), assertions=assertions)
        )
        self._opened_at_ms: dict[str, int] = {}
        baseline = TaskSample("t", LoadSource(0), ProbeSample(self.driver.now_ms, ((100, 0),)))
        self.driver.services.on_samples(self.driver.now_ms, self.driver.state, "n1", [baseline])

    def report(
        self, node: str, findings: WriteAuditFindings | None = None, *, write_log: str = "", senders: int = 1
    ) -> None:
        """Report that the node's first write was confirmed, or report its findings."""
        age_ms = self.driver.now_ms - self._opened_at_ms.setdefault(write_log or node, self.driver.now_ms)
        self.send_status(
            node, WriteAuditStatus(write_log or node, age_ms, senders, 100, 3, findings is not None, findings)
        )

    def send_status(self, node: str, status: WriteAuditStatus) -> None:
        self._reports.append(
            (node, TaskSample("t", AssertionSource(0), ProbeSample(self.driver.now_ms, ((0, 0),), write_audit=status)))
        )
        self.driver.services.on_samples(self.driver.now_ms, self.driver.state, node, [self._reports[-1][1]])

    def new_leader(self, without: str = "") -> None:
        """Replace the leader, and resend the samples of all nodes except `without`."""
        self.driver.services = SteadyStateEvaluator()
        for node, sent in self._reports:
            if node != without:
                self.driver.services.on_samples(self.driver.now_ms, self.driver.state, node, [sent])

    def recover(self) -> None:
        self.driver.until(lambda: self.driver.state.tasks["t"].status == "recovering")
        self.driver.pass_time(15)

    def end(self) -> tuple[str, AnyReason]:
        result = self.driver.finish("t")
        return result.verdict, result.evaluation.assertions[0].reason


@pytest.mark.parametrize("leader_lost", [False, True])
def test_the_verdict_names_lost_writes(leader_lost: bool) -> None:
    audit = AuditedTask()
    audit.driver.pass_time(5)
    assert not audit.driver.state.runs, "no fault before a write is confirmed"
    audit.report("n1")
    audit.recover()
    if leader_lost:
        audit.new_leader()
        audit.driver.pass_time(10)
    audit.report("n1", LOST)
    lost = DefectiveWrites(4, ((7, 9),), pytest.approx(2300, abs=50), pytest.approx(3200, abs=50))
    assert audit.end() == (
        "failed",
        WritesVerified("orders", 100, failed=3, failed_but_stored=1, complete=True, lost=lost),
    )


def test_counts_whose_sum_exceeds_64_bits_can_still_be_written_to_the_log() -> None:
    audit = AuditedTask()
    lost = WriteSummary(MAX_INT64, ((7, 9),), 2300, 3200)
    log_names = ("first", "second", "third")
    for log_name in log_names:
        audit.report("n1", write_log=log_name)
    audit.recover()
    for log_name in log_names:
        audit.report("n1", WriteAuditFindings(lost, WriteSummary(), WriteSummary(), WriteSummary()), write_log=log_name)
    verdict, reason = audit.end()
    assert verdict == "failed"
    assert isinstance(reason, WritesVerified)
    assert reason.lost is not None
    assert reason.lost.count == MAX_INT64


@pytest.mark.parametrize(("findings", "allow"), [(INTACT, None), (LOST, ["lost"])])
def test_intact_writes_and_allowed_defects_pass(findings: WriteAuditFindings, allow: list | None) -> None:
    audit = AuditedTask(WriteAuditSpec(read=URL, allow=allow))
    audit.report("n1")
    audit.recover()
    audit.report("n1", findings)
    assert audit.end()[0] == "passed"


@pytest.mark.parametrize("leader_lost", [False, True])
@pytest.mark.parametrize("how", ["node", "process", "one of two", "silence"])
def test_a_lost_write_log_makes_the_verdict_inconclusive(how: str, leader_lost: bool) -> None:
    audit = AuditedTask()
    senders = 1 + (how == "one of two")
    for node in ("n1", "n2")[:senders]:
        audit.report(node, senders=senders)
    audit.driver.pass_time(5)
    successor, write_log = ("n1", "next") if how == "process" else ("n2", "n2")
    if how in ("node", "process"):
        audit.report(successor, write_log=write_log)
    audit.recover()
    if leader_lost:
        audit.new_leader(without="" if how == "process" else "n1")
    if how != "silence":
        audit.report(successor, INTACT, write_log=write_log, senders=senders)
    verdict, reason = audit.end()
    assert verdict == "inconclusive"
    assert isinstance(reason, WriteAuditGap)


def test_a_rate_limited_login_has_more_time_for_its_first_write() -> None:
    audit = AuditedTask()
    failure = LoginFailed("POST /login", UnexpectedStatus(429, ("2xx",)), is_rate_limited=True)
    audit.send_status("n1", WriteAuditStatus("a", 0, 1, 0, 1, failure=failure))
    result = audit.driver.finish("t")
    assert result.explanation.reasons == (NoWriteConfirmed("orders", "n1", failure),)
    assert result.ended_ms > START_MS + 45_000


def test_a_store_that_confirms_nothing_gets_no_fault() -> None:
    audit = AuditedTask()
    audit.send_status("n1", WriteAuditStatus("a", 0, 1, 0, 1, failure=StoreRequestFailed("WRONGPASS")))
    result = audit.driver.finish("t")
    assert (result.verdict, result.runs) == ("inconclusive", ())
    assert result.explanation.reasons == (NoWriteConfirmed("orders", "n1", StoreRequestFailed("WRONGPASS")),)
    assert result.ended_ms < START_MS + 15_000
