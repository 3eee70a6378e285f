"""The scan of a worker: its backlog, its trials, what it concludes from them, and its report."""

import asyncio
from collections.abc import Sequence
from typing import Any

import msgspec
import pytest

from raftchaos.common.verdict import Verdict
from raftchaos.proxy.results.calls import Call, CallKind, CallOutcome, CallProtocol, ProxyClient
from raftchaos.scan.checks.framework.check import JobCheck
from raftchaos.scan.checks.framework.registry import select_checks
from raftchaos.scan.engine.engine import Engine
from raftchaos.scan.history.jobs import (
    RESET_COUNT,
    FailedWrite,
    ScannedWorker,
    WorkerFault,
    WorkerState,
    WorkerTrial,
    WorkerTrialResult,
    inconclusive_reason,
)
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.model.settings import WorkerSettings
from raftchaos.scan.model.trace import Trace, TrialFault
from raftchaos.scan.planning import worker_trials
from raftchaos.scan.planning.worker_trials import MAX_BACKLOG, MIN_BACKLOG, DependencyUse, WorkerSpeed, plan_trials
from raftchaos.scan.procedures.events import Ran
from raftchaos.scan.proxies.session import parse_trial_fault
from raftchaos.scan.proxies.tracer import Tracer
from raftchaos.scan.reports import render_scan_report
from raftchaos.scan.results.report import ScanReport
from raftchaos.scan.results.scan_result import Dependency, ReportWithResult
from raftchaos.scan.wording.sentences import site_label
from raftchaos.scan.wording.summary import build_scan_report, with_result
from raftchaos.scan.workloads.base import Workload
from raftchaos.scan.workloads.jobs import JobEvidence, JobPlanner, JobWorkload

DEFAULTS = WorkerSettings()
EXACTLY_ONCE = WorkerSettings(forbids_duplicates=True)


def call(name: str, kind: CallKind, protocol: CallProtocol = CallProtocol.REDIS, **fields: Any) -> Call:
    return Call(id=1, proxy="queue", connection=1, protocol=protocol, name=name, kind=kind, started_at=0.0, **fields)


def plan(*calls: Call, settings: WorkerSettings = DEFAULTS) -> worker_trials.WorkerSchedule:
    return plan_trials([Dependency("queue", calls[0].protocol)], calls, settings, DependencyUse())


def trial_result(fault: WorkerFault = WorkerFault.RESTART, call_name: str = "", **fields: Any) -> WorkerTrialResult:
    trial = WorkerTrial(fault, "" if fault in (WorkerFault.STOP, WorkerFault.KILL) else "queue", call_name)
    return WorkerTrialResult(trial=trial, **{"injections": 1, "backlog": 20, "enqueued": 30, **fields})


class RecordedTrials(Workload[JobCheck, WorkerTrial, WorkerTrialResult]):
    """A worker's workload whose trials have given results. It serves as its own session, which has no proxies."""

    judge = JobWorkload.judge

    def __init__(self, results: Sequence[WorkerTrialResult], settings: WorkerSettings) -> None:
        self.tracer = Tracer(self)
        self._settings = settings
        self._results = {result.trial.site: result for result in results}
        self.planner = JobPlanner()
        self.planner.plans = {result.trial.site: result.trial for result in results}
        self.evidence = JobEvidence(self.tracer)

    async def exchange(self, faults: Sequence[TrialFault], sought_values: Sequence[str] = ()) -> Trace:
        return Trace(clients=(ProxyClient("queue", CallProtocol.REDIS),))

    async def learn(self) -> bool:
        await self.tracer.refresh()
        return False

    async def run(self, batch: Sequence[WorkerTrial], *, is_suspect: bool = False) -> None:
        for trial in batch:
            self.evidence.recorded_timelines[trial.key] = ()
            await self.listener.report(Ran(self._results[trial.site]))


def report_of(results: Sequence[WorkerTrialResult], settings: WorkerSettings = DEFAULTS) -> ReportWithResult:
    engine = Engine(RecordedTrials(results, settings), select_checks(JobCheck).checks, budget_seconds=60)
    with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
        result = runner.run(engine.run())
    worker = ScannedWorker(jobs_per_second=20.0, baseline_jobs=9, trials=tuple(results))
    result = msgspec.structs.replace(result, stopped_by=inconclusive_reason(results), worker=worker)
    return with_result(build_scan_report(result), result)


def test_the_backlog_follows_the_throughput_within_limits() -> None:
    assert WorkerSpeed(0.1, 40, 2.0).backlog == 30
    assert WorkerSpeed(0.1, 4, 8.0).backlog == MIN_BACKLOG
    assert WorkerSpeed(0.1, 900, 0.5).backlog == MAX_BACKLOG


def test_a_batch_that_runs_all_at_once_does_not_show_the_throughput() -> None:
    assert not WorkerSpeed(latency_seconds=2.0, batch_size=12, batch_seconds=2.1).is_saturated
    speed = WorkerSpeed(latency_seconds=2.0, batch_size=36, batch_seconds=6.0)
    assert speed.is_saturated
    assert speed.backlog > 16


def test_the_fetch_loses_its_reply_first_and_a_redis_transaction_only_at_its_end() -> None:
    schedule = plan(
        call("HGETALL", CallKind.READ),
        call("PING", CallKind.CONTROL),
        call("MULTI", CallKind.BEGIN),
        call("HSET", CallKind.WRITE, in_transaction=True),
        call("EXEC", CallKind.COMMIT, in_transaction=True),
        call("BLMOVE", CallKind.BLOCKING),
    )
    assert [trial.call for trial in schedule.trials if trial.call] == ["BLMOVE", "EXEC", "HGETALL"]
    assert {trial.fault for trial in schedule.trials} == set(WorkerFault) - {WorkerFault.FAILED_WRITE}


def test_calls_beyond_the_limit_and_unused_dependencies_are_listed() -> None:
    calls = [call(f"COMMAND{number}", CallKind.WRITE) for number in range(12)]
    schedule = plan_trials(
        [Dependency("queue", "redis"), Dependency("cache", "redis")], calls, DEFAULTS, DependencyUse()
    )
    reasons = list(schedule.impossible.values())
    assert reasons == [*[Gap.TOO_MANY_CALLS] * 2, Gap.UNUSED_BY_JOBS]
    assert not any(trial.dependency == "cache" for trial in schedule.trials)


def test_a_trial_is_selected_by_its_kind_or_its_name_even_beyond_the_limit() -> None:
    calls = [call(f"COMMAND{number:02}", CallKind.WRITE) for number in range(12)]
    schedule = plan(*calls, settings=WorkerSettings(selection=("lost_reply command11", "pause")))
    assert [trial.name for trial in schedule.trials] == ["pause", "pause while idle", "lost_reply COMMAND11"]
    assert not schedule.impossible


def test_the_commit_of_a_fetch_and_that_of_an_acknowledgment_each_lose_a_reply() -> None:
    statements = ("DELETE jobs", "UPDATE jobs")
    calls = [call("COMMIT", CallKind.COMMIT, CallProtocol.POSTGRESQL, previous_name=name) for name in statements]
    trials = plan(*calls, settings=WorkerSettings(selection=("lost_reply",))).trials
    assert [trial.name for trial in trials] == [f"lost_reply COMMIT after {name}" for name in statements]
    fault = worker_trials.lost_reply(trials[1], 2)
    assert fault.parameters == {"call": {"name": "COMMIT", "after": "UPDATE jobs", "number": 2, "count": 1}}
    parse_trial_fault(fault)


def test_the_resets_of_an_amqp_worker_strike_at_each_delivery() -> None:
    settings = WorkerSettings(selection=("resets",))
    (trial,) = plan(call("basic.deliver", CallKind.BLOCKING, CallProtocol.AMQP), settings=settings).trials
    (fault,) = worker_trials.trial_faults(trial, CallProtocol.AMQP)
    assert (fault.type, fault.parameters) == ("lose_reply", {"call": {"name": "basic.deliver"}})


@pytest.mark.parametrize("protocol", CallProtocol)
def test_the_peer_accepts_every_planned_fault(protocol: CallProtocol) -> None:
    trials = plan(call("fetch", CallKind.UNKNOWN, protocol)).trials
    faults = [fault for trial in trials for fault in worker_trials.trial_faults(trial, protocol)]
    for fault in (*faults, worker_trials.shutdown("queue"), worker_trials.throttle("queue", 0.025)):
        parse_trial_fault(fault)


@pytest.mark.parametrize(
    ("fields", "checks"),
    [
        ({}, []),
        ({"done_twice": 2}, []),
        ({"not_done": 3, "done_later": 3}, ["unfinished_jobs"]),
        ({"worker": WorkerState.EXITED, "exit_code": 1}, ["recovery"]),
        ({"worker": WorkerState.STALLED, "not_done": 9, "done_later": 9}, ["recovery"]),
        (
            {"worker": WorkerState.STALLED, "not_done": 9, "done_later": 8},
            ["recovery", "unfinished_jobs"],
        ),
    ],
)
def test_the_findings_of_a_trial(fields: dict[str, Any], checks: list[str]) -> None:
    conclusions = report_of([trial_result(**fields)]).result
    assert [finding.check for finding in conclusions.findings] == checks
    assert not {passed.check for passed in conclusions.passed} & set(checks)


@pytest.mark.parametrize(
    ("fields", "fingerprint"),
    [
        ({"worker": WorkerState.EXITED, "exit_code": 1}, "recovery:queue:worker_exited"),
        ({"worker": WorkerState.STALLED}, "recovery:queue:worker_stalled"),
        ({"worker": WorkerState.STALLED, "fault": WorkerFault.HALF_OPEN}, "recovery:queue:silence:worker_stalled"),
        ({"lost_subscriptions": ("SUBSCRIBE",)}, "background:queue:worker_subscription"),
    ],
)
def test_each_kind_of_finding_has_a_fingerprint_of_its_own(fields: dict[str, Any], fingerprint: str) -> None:
    (finding,) = report_of([trial_result(**fields)]).findings
    assert finding.fingerprint == fingerprint


def test_duplicates_are_a_finding_only_on_request() -> None:
    results = [trial_result(done_twice=2)]
    assert "--exactly-once" in render_scan_report(report_of(results), form="markdown")
    assert [finding.fingerprint for finding in report_of(results, EXACTLY_ONCE).findings] == ["duplicate_jobs:queue"]


@pytest.mark.parametrize(
    ("result", "reason", "verdict"),
    [
        (trial_result(injections=0), Gap.NO_EFFECT, Verdict.PASSED),
        (trial_result(WorkerFault.RESETS, injections=RESET_COUNT - 1), Gap.TOO_FEW_RESETS, Verdict.PASSED),
        (trial_result(WorkerFault.KILL, may_have_missed_jobs=True), Gap.JOB_NOT_HIT, Verdict.PASSED),
        (trial_result(backlog=0), Gap.NO_BACKLOG, Verdict.INCONCLUSIVE),
        (trial_result(injections=0, not_done=1), Gap.FAILS_WITHOUT_FAULT, Verdict.INCONCLUSIVE),
    ],
)
def test_a_trial_that_was_no_real_test_passes_no_check(
    result: WorkerTrialResult, reason: Gap, verdict: Verdict
) -> None:
    report = report_of([result, trial_result(WorkerFault.PAUSE)])
    assert {case.reason for case in report.result.not_tested} == {reason}
    assert {passed.site.event for passed in report.result.passed} == {"pause"}
    assert build_scan_report(report.result, min_coverage=0).verdict is verdict


def test_a_kill_alone_passes_only_if_no_other_fault_was_attempted() -> None:
    kill = trial_result(WorkerFault.KILL)
    assert report_of([kill]).verdict is Verdict.PASSED
    assert report_of([trial_result(injections=0), kill]).verdict is Verdict.INCONCLUSIVE
    assert report_of([]).verdict is Verdict.INCONCLUSIVE


def test_a_kill_that_may_have_missed_the_jobs_can_fail_but_cannot_pass() -> None:
    assert report_of([trial_result(WorkerFault.KILL, may_have_missed_jobs=True)]).verdict is Verdict.INCONCLUSIVE
    assert report_of([trial_result(WorkerFault.KILL, may_have_missed_jobs=True, not_done=1)]).verdict is Verdict.FAILED


def calls_of_jobs(*start_times: float) -> list[Call]:
    """Return a fetch and an acknowledgment of one second each for jobs of ten seconds."""
    return [
        msgspec.structs.replace(call(name, CallKind.WRITE), started_at=time, ended_at=time + 1)
        for start in start_times
        for name, time in (("LMOVE", start), ("LREM", start + 11))
    ]


@pytest.mark.parametrize(
    ("frozen_at", "call_count", "is_in_job"),
    [
        pytest.param(0.5, 1, False, id="fetching"),
        pytest.param(4, 1, True, id="running"),
        pytest.param(4, 2, False, id="not really frozen"),
        pytest.param(10.9, 1, False, id="perhaps finished"),
        pytest.param(15, 2, False, id="acknowledged"),
    ],
)
def test_the_calls_show_whether_a_worker_was_frozen_in_a_job(
    frozen_at: float, call_count: int, is_in_job: bool
) -> None:
    calls_with_a_stall = calls_of_jobs(0, 13, 500, 513)
    phase = worker_trials.find_job_phases(calls_with_a_stall, is_throttled=False)[0]
    assert phase.includes(frozen_at, calls_of_jobs(0)[:call_count]) is is_in_job


def test_a_single_job_shows_no_phase() -> None:
    assert worker_trials.find_job_phases(calls_of_jobs(0), is_throttled=False) == []


def test_a_worker_that_sleeps_longer_than_it_works_is_also_killed_in_a_job() -> None:
    phases = worker_trials.find_job_phases(calls_of_jobs(0, 52, 104, 156), is_throttled=False)
    assert [phase.includes(4, calls_of_jobs(0)[:1]) for phase in phases] == [False, True]


def test_lost_replies_at_several_calls_share_a_finding() -> None:
    results = [trial_result(WorkerFault.LOST_REPLY, name, not_done=1) for name in ("BRPOP", "EXEC")]
    (finding,) = report_of(results).result.findings
    assert (finding.fingerprint, finding.calls) == ("unfinished_jobs:queue:lost_reply", ("BRPOP", "EXEC"))


def test_the_wording_of_jobs_that_are_not_done() -> None:
    (finding,) = report_of([trial_result(not_done=8, done_later=1, waited_seconds=32.0)]).findings
    assert finding.title == "Jobs are not done after a restart of queue"
    assert " ".join(finding.text.split()) == (
        "After a restart of queue while the worker was busy, 8 of 30 jobs were not done within 32 s, although the "
        "worker did later jobs. 7 were still missing at the end of the scan."
    )
    assert "Acknowledge a job only after it has run" in finding.fix


@pytest.mark.parametrize("form", ["html", "markdown", "junit", "json"])
@pytest.mark.parametrize("state", [WorkerState.EXITED, WorkerState.STALLED])
def test_every_format_has_every_kind_of_finding(form: str, state: WorkerState) -> None:
    results = [
        trial_result(fault, "<b>" if fault is WorkerFault.LOST_REPLY else "", worker=state, not_done=2, done_twice=1)
        for fault in WorkerFault
    ]
    report = report_of(results, EXACTLY_ONCE)
    assert len({finding.title for finding in report.findings if finding.fix}) == len(report.findings)
    assert len(report.findings) == (8 if state is WorkerState.EXITED else 9)
    text = render_scan_report(report, form=form)
    assert "Done twice" in text
    if form == "json":
        assert msgspec.json.decode(text, type=ScanReport) == build_scan_report(report.result)
    else:
        assert "<b> " not in text


def test_findings_are_grouped_by_cause_and_listed_as_they_were_found() -> None:
    exits = [trial_result(fault, worker=WorkerState.EXITED) for fault in (WorkerFault.RESTART, WorkerFault.RESETS)]
    losses = [trial_result(fault, not_done=1) for fault in (WorkerFault.PAUSE, WorkerFault.HALF_OPEN)]
    fingerprints = [finding.fingerprint for finding in report_of([*exits, *losses]).findings]
    assert fingerprints == ["recovery:queue:worker_exited", "unfinished_jobs:queue:lost_reply"]


def test_a_subscription_alone_gets_trials() -> None:
    use = DependencyUse(subscriptions=[("queue", "SUBSCRIBE")])
    schedule = plan_trials([Dependency("queue", "redis")], [], WorkerSettings(selection=("restart",)), use)
    assert [trial.name for trial in schedule.trials] == ["restart", "restart while idle"]


def test_writes_to_the_queue_or_to_redis_are_not_those_of_a_job() -> None:
    writes = {"UPDATE jobs": CallProtocol.MYSQL, "INSERT mails": CallProtocol.MYSQL, "XADD events": CallProtocol.REDIS}
    busy_calls = [call(name, CallKind.WRITE, writes[name], outcome=CallOutcome.ANSWERED) for name in writes]
    idle_calls = [call("SELECT jobs", CallKind.READ, CallProtocol.MYSQL)]
    assert worker_trials.find_job_writes(busy_calls, idle_calls) == [("queue", "INSERT mails")]


@pytest.mark.parametrize(
    ("name", "changes", "status"),
    [
        ("POST /hooks", {}, "finding"),
        ("INSERT orders", {"stored_writes": ("POST /hooks",)}, "finding"),
        ("POST /hooks", {"was_repeated": True}, "passed"),
        ("POST /hooks", {"is_job_done": False}, "passed"),
        ("POST /hooks", {"is_awaited": False}, "not_tested"),
        ("POST /hooks", {"has_written_elsewhere": True}, "not_tested"),
        ("POST /hooks", {"stored_writes": ("INSERT orders",)}, "not_tested"),
        ("POST /metrics", {}, "not_tested"),
    ],
)
def test_a_lost_write_is_a_finding_only_if_the_job_stands_for_it(
    name: str, changes: dict[str, Any], status: str
) -> None:
    lost = FailedWrite(
        is_awaited=True,
        is_job_done=True,
        was_repeated=False,
        has_written_elsewhere=False,
        normal_writes=(name,),
        stored_writes=(),
        waited_seconds=30.0,
    )
    result = trial_result(WorkerFault.FAILED_WRITE, name, failed_write=msgspec.structs.replace(lost, **changes))
    (case,) = (case for case in report_of([result]).result.cases if case.check == "swallowed_error")
    assert case.status.name.lower() == status


def test_a_trial_is_selected_by_its_name_in_the_result() -> None:
    at_queue = WorkerTrial(WorkerFault.RESTART, "queue", is_idle=True)
    at_database = WorkerTrial(WorkerFault.RESTART, "database", is_idle=True)
    settings = WorkerSettings(selection=(site_label(at_database.site),))
    assert at_database.is_selected(settings)
    assert not at_queue.is_selected(settings)


def test_the_broker_is_what_the_idle_worker_waits_at() -> None:
    fetch = call("BRPOP", CallKind.BLOCKING)
    query = msgspec.structs.replace(call("SELECT", CallKind.READ), proxy="database")
    ping = msgspec.structs.replace(query, kind=CallKind.CONTROL)
    assert worker_trials.find_job_dependencies([fetch, query], [fetch, ping]) == {"database"}
    assert worker_trials.find_job_dependencies([fetch, query], [ping]) == set()


@pytest.mark.parametrize("damage", [{"not_done": 3}, {"worker": WorkerState.STALLED}, {"worker": WorkerState.EXITED}])
@pytest.mark.parametrize("is_outside_queue", [True, False])
def test_a_retry_is_advised_for_a_dependency_that_only_jobs_use(damage: dict[str, Any], is_outside_queue: bool) -> None:
    (finding,) = report_of([trial_result(is_outside_queue=is_outside_queue, **damage)]).findings
    assert ("retry a job" in finding.fix) is is_outside_queue
