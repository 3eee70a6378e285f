"""The checks that judge how a service differs from a normal run after a fault."""

from dataclasses import replace

import pytest
from msgspec import structs

from raftchaos.proxy.results.calls import Call
from raftchaos.reports.text import format_duration
from raftchaos.scan.checks import background, leak, recovery, startup, swallowed_error
from raftchaos.scan.checks.framework.check import Check, JobCheck, Judgment, Weakness
from raftchaos.scan.checks.framework.lasting_change import WORK_STOPPED, harm_of
from raftchaos.scan.checks.framework.registry import select_checks
from raftchaos.scan.history.deployments import DeploymentTrial, StartHistory
from raftchaos.scan.history.deviations import CallOrigin, Deviations, MissingCall, RepeatedFailures, WrongResponse
from raftchaos.scan.history.requests import History, Recovery
from raftchaos.scan.model import harms
from raftchaos.scan.model.cases import Gap, Site
from raftchaos.scan.model.settings import ScanSettings
from raftchaos.scan.model.trials import Trial
from raftchaos.scan.planning import faults
from raftchaos.scan.workloads.judging import judge_request
from tests.support.scan_findings import confirmed_findings
from tests.support.scan_traces import RESET, bad, call, good, interrupted, knowledge_of, profile

ORDER = profile("POST /orders", [call("postgresql", "INSERT orders")])
OUTAGE = faults.outage(ORDER, ["postgresql"])
IDLE_OUTAGE = faults.idle_outage(ORDER, "postgresql")
FORCED_MISS = faults.forced_miss(ORDER, "redis")

JOB = MissingCall(CallOrigin.LATER_WORK, "postgresql", "INSERT receipts", ORDER.name)
POLL = MissingCall(CallOrigin.PERIODIC, "postgresql", "SELECT outbox")
SUBSCRIPTION = MissingCall(CallOrigin.SUBSCRIPTION, "postgresql", "LISTEN")
CONNECTION = MissingCall(CallOrigin.CONNECTION, "postgresql", "connect", ORDER.name)
OWN_CALL = MissingCall(CallOrigin.REQUEST, "postgresql", "INSERT orders", ORDER.name)
OTHER_CONTENT = Deviations(10.0, wrong_responses=(WrongResponse(ORDER.name, good(), ("$.currency",)),))
SKIPPED_WORK = Deviations(10.0, (OWN_CALL,), (WrongResponse(ORDER.name, good(202)),))


def cured(missing_call: MissingCall) -> Deviations:
    return Deviations(10.0, (missing_call,), is_cured_by_restart=True)


def after(trial: Trial, deviations: Deviations) -> History:
    return History(trial, bad(), 0.1, took_effect=True, recovery=Recovery(10.0, deviations=deviations))


def judge(check: Check, history: History) -> Judgment:
    return judge_request(check, history, knowledge_of(ORDER))


def causes(history: History) -> dict[str, object]:
    judgments = {check.name: judge(check, history) for check in (recovery.CHECK, background.CHECK)}
    return {name: getattr(each, "cause", each) for name, each in judgments.items() if each is not None}


@pytest.mark.parametrize("trial", [OUTAGE, IDLE_OUTAGE, FORCED_MISS], ids=lambda trial: trial.name)
@pytest.mark.parametrize(
    ("deviations", "expected"),
    [
        (Deviations(), {}),
        (cured(JOB), {"recovery": "work_stopped"}),
        (cured(POLL), {"background": "poller"}),
        (cured(SUBSCRIPTION), {"background": "subscription"}),
        (Deviations(10.0, (JOB,)), {"recovery": WORK_STOPPED}),
        (Deviations(10.0, (POLL,)), {"background": WORK_STOPPED}),
        (Deviations(10.0, (CONNECTION,)), {"recovery": "never_reconnected"}),
        (SKIPPED_WORK, {"recovery": "work_skipped"}),
    ],
)
def test_one_check_judges_each_deviation_after_any_trial(
    trial: Trial, deviations: Deviations, expected: dict[str, object]
) -> None:
    assert causes(after(trial, deviations)) == expected


@pytest.mark.parametrize(
    ("deviations", "harm"),
    [
        (cured(JOB), harms.STAYS_DOWN),
        (Deviations(10.0, wrong_responses=(WrongResponse(ORDER.name, bad()),)), harms.STAYS_DOWN),
        (OTHER_CONTENT, harms.MISLEADING_RESPONSE),
        (SKIPPED_WORK, harms.STAYS_DEGRADED),
    ],
)
def test_a_service_whose_work_still_succeeds_is_not_down(deviations: Deviations, harm: object) -> None:
    assert harm_of(deviations) is harm


def test_a_response_that_a_fault_of_the_idle_service_has_changed_is_a_weakness() -> None:
    assert causes(after(IDLE_OUTAGE, OTHER_CONTENT)) == {"background": "poller"}


@pytest.mark.parametrize(("status", "is_new"), [(202, False), (200, True)])
def test_skipped_work_that_survives_a_restart_must_be_new(status: int, is_new: bool) -> None:
    later_state = Recovery(10.0, deviations=SKIPPED_WORK, survives_restart=True)
    judgment = judge(recovery.CHECK, History(OUTAGE, good(status), 0.1, took_effect=True, recovery=later_state))
    assert (judgment is not Gap.STORED_DAMAGE) is is_new


def test_a_pool_that_repeated_failures_have_emptied_is_only_a_leak() -> None:
    (trial,) = leak.plan(ORDER, ORDER.calls[0], knowledge_of(ORDER))
    history = replace(after(trial, cured(JOB)), repeated_failures=RepeatedFailures(100, 0, is_exhaustive=True))
    assert causes(history) == {"recovery": "work_stopped"}
    assert causes(replace(history, recovery=Recovery(10.0, 40, bad(), succeeds=False))) == {}


QUERY = call("postgresql", "SELECT users")
CLAIM = call("postgresql", "UPDATE tasks", rows_changed=1)
SWEEP = call("postgresql", "UPDATE carts", rows_changed=1)
REPORT = call("postgresql", "INSERT reports", rows_changed=1)


@pytest.mark.parametrize(
    ("work", "later_rows", "is_lost"),
    [([CLAIM, SWEEP], 2, False), ([CLAIM, SWEEP], 1, True), ([CLAIM, SWEEP, REPORT], 2, True)],
    ids=["the next run catches up", "it does not", "it does not repeat an insert"],
)
def test_a_task_may_leave_its_rows_to_its_next_run(work: list[Call], later_rows: int, is_lost: bool) -> None:
    task = profile("POST /sweeps", [QUERY], 202, later=work)
    next_run = [QUERY, CLAIM, structs.replace(SWEEP, rows_changed=later_rows)]
    history = interrupted(task, [QUERY], good(202), after_response=[structs.replace(CLAIM, **RESET)], later=next_run)
    assert isinstance(judge_request(swallowed_error.CHECK, history, knowledge_of(task)), Weakness) is is_lost


def test_accepted_work_that_is_abandoned_and_never_runs_again_is_one_finding() -> None:
    task = profile("POST /sweeps", [QUERY], 202, later=[SWEEP, CLAIM])
    history = interrupted(task, [QUERY], good(202), after_response=[SWEEP, structs.replace(CLAIM, **RESET)])
    history = replace(history, recovery=Recovery(deviations=cured(JOB)))
    checks = (swallowed_error.CHECK, recovery.CHECK)
    (finding,) = confirmed_findings(
        (check, history.trial, judge_request(check, history, knowledge_of(task))) for check in checks
    )
    assert (finding.check, finding.symptom_fingerprints) == ("recovery", ("swallowed_error:postgresql:POST /sweeps",))


def test_a_check_that_was_not_selected_reports_only_what_needs_a_restart() -> None:
    observers = select_checks(Check, only=["race_condition"]).observers
    (observer,) = (check for check in observers if check.name == "recovery")
    passing_failures = replace(after(OUTAGE, Deviations()), recovery=Recovery(1.0, 5, bad()))
    assert isinstance(judge(recovery.CHECK, passing_failures), Weakness)
    assert judge(observer, passing_failures) is None
    assert isinstance(judge(observer, after(OUTAGE, cured(JOB))), Weakness)


@pytest.mark.parametrize(("skip", "observers"), [([], ["recovery"]), (["recovery"], [])], ids=str)
def test_a_check_that_is_skipped_by_name_reports_nothing(skip: list[str], observers: list[str]) -> None:
    assert [check.name for check in select_checks(JobCheck, only=["duplicate_jobs"], skip=skip).observers] == observers


@pytest.mark.parametrize(
    ("deviations", "cause"),
    [
        (Deviations(), None),
        (OTHER_CONTENT, "wrong_state"),
        (cured(CONNECTION), "never_connects"),
        (cured(JOB), "work_stopped"),
        (cured(POLL), "work_stopped"),
    ],
)
def test_a_start_during_an_outage_leaves_no_deviation(deviations: Deviations, cause: str | None) -> None:
    trial = DeploymentTrial(Site(dependency="postgresql", event="start"), ORDER.name)
    history = StartHistory(trial=trial, came_up=True, outage_seconds=1.0, deviations=deviations)
    assert getattr(startup.judge(history, ScanSettings()), "cause", None) == cause


@pytest.mark.parametrize(
    ("check", "deviations", "symptom"),
    [
        (
            recovery.CHECK,
            cured(JOB),
            "the work that follows POST /orders (INSERT receipts at postgresql) did not run again. It took a restart "
            "to end that.",
        ),
        (
            recovery.CHECK,
            SKIPPED_WORK,
            "POST /orders still got 202, which is not its usual status, and POST /orders left out INSERT orders at "
            "postgresql.",
        ),
        (
            background.CHECK,
            cured(POLL),
            "its periodic call (SELECT outbox at postgresql) was missing. It took a restart to end that.",
        ),
    ],
)
def test_a_finding_names_what_was_missing(check: Check, deviations: Deviations, symptom: str) -> None:
    (finding,) = confirmed_findings([(check, OUTAGE, judge(check, after(OUTAGE, deviations)))])
    assert finding.description.text == (
        "After a short outage of postgresql during POST /orders, the service did not return to normal within "
        f"{format_duration(10.0)}: {symptom}"
    )
