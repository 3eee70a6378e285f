"""Tests of a service that a step restarts, and of the likeliest reason why a service has not recovered."""

from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.cluster.state.evaluation import Evaluation
from raftchaos.common import limits
from raftchaos.common.records.record import MAX_INT64, pack
from raftchaos.experiments.reasons.service import MAX_NAME_BYTES, ServiceFinding, ServiceResult, Suspect
from raftchaos.experiments.reasons.service import ServiceCause as Cause
from raftchaos.probes.results.service_activity import LinkRole, ProcessEvent, ServiceActivity
from raftchaos.verdicts.evaluation.service.judge import Judgment, judge_service
from raftchaos.verdicts.evaluation.service.records import Expectations, FaultPeriod, PeriodKind, Second
from raftchaos.verdicts.wording.service_sentences import advise_on_finding
from tests.support.service_records import CALLS, FAILING_SHOP, SHOP, WORKER, activity, exited, link, page

BASELINE_SECONDS = 30
REFUSED = link(role=LinkRole.CLIENTS, port=80, attempts=2, refused=2, is_http=True, open_connections=0)
STOP = activity(REFUSED, processes=0, ended=exited(-15))
DEAD = activity(REFUSED, processes=0)
ACCEPTING = activity(page(), CALLS, link(role=LinkRole.CLIENTS, port=80, attempts=2, is_http=True))
STARTING = activity(REFUSED, started=(ProcessEvent("shop", is_main=True),))
FAILED_PAGE = page(good=0, server_errors=2)


def judge(
    during: list[ServiceActivity], after: list[ServiceActivity], before: ServiceActivity = SHOP, **fault: Any
) -> Judgment:
    activities = [before] * BASELINE_SECONDS + during + after
    seconds = [Second(1000 * (index + 1), each) for index, each in enumerate(activities)]
    end_ms = 1000 * (BASELINE_SECONDS + len(during)) if after else MAX_INT64
    period = FaultPeriod("step", 1000 * BASELINE_SECONDS, end_ms, **fault)
    return judge_service(seconds, [period], Expectations("shop", "redis", is_last_recovery=True))


@pytest.mark.parametrize("outage", [[STOP, STARTING] + [FAILING_SHOP] * 28, [STOP] + [DEAD] * 29])
def test_a_restart_by_the_step_is_no_crash(outage: list[ServiceActivity]) -> None:
    after = [activity(REFUSED, ended=exited(1)), STARTING] + [ACCEPTING] * 100
    judgment = judge(outage, after, restarts_service=True)
    assert (judgment.finding.result, judgment.finding.is_failure, judgment.finding.restarts) == (
        ServiceResult.DEGRADED,
        False,
        0,
    )
    assert judge(outage, after).finding.cause is Cause.CRASHED


def test_a_restarted_pool_may_be_smaller() -> None:
    pool = activity(page(), CALLS, processes=8)
    judgment = judge([STOP, STARTING] + [FAILING_SHOP] * 28, [ACCEPTING] * 100, pool, restarts_service=True)
    assert judgment.finding.result is ServiceResult.DEGRADED


@pytest.mark.parametrize("outage", [[STOP] + [STARTING] * 29, [FAILING_SHOP] * 29 + [STOP], [FAILING_SHOP] * 30])
def test_a_start_that_may_have_missed_the_outage_is_no_pass(outage: list[ServiceActivity]) -> None:
    judgment = judge(outage, [ACCEPTING] * 100, restarts_service=True)
    assert (judgment.finding.result, judgment.finding.cause) == (ServiceResult.UNKNOWN, Cause.START_MISSED_FAULT)


@pytest.mark.parametrize(("after", "cause"), [(DEAD, Cause.EXITED), (activity(FAILED_PAGE), Cause.STILL_FAILING)])
def test_a_service_that_stays_broken_after_its_start_fails(after: ServiceActivity, cause: Cause) -> None:
    judgment = judge([STOP] + [after] * 29, [after] * 100, restarts_service=True)
    assert (judgment.finding.is_failure, judgment.finding.cause, judgment.suspect) == (
        True,
        cause,
        Suspect.FAILED_START,
    )


@pytest.mark.parametrize(
    ("after", "suspect"),
    [
        (activity(FAILED_PAGE, link((40, 40, 40), (60,))), Suspect.RETRY_STORM),
        (activity(FAILED_PAGE, CALLS), None),
        (activity(page(good=0, server_errors=1), CALLS), None),
        (activity(page(good=0, server_errors=6), link((40, 40, 40), (60,))), None),
    ],
    ids=["retries", "as before", "fewer requests", "more requests"],
)
def test_only_more_calls_for_each_request_are_a_retry_storm(after: ServiceActivity, suspect: Suspect | None) -> None:
    judgment = judge([FAILING_SHOP] * 3, [after] * 100)
    assert (judgment.finding.cause, judgment.suspect) == (Cause.STILL_FAILING, suspect)


def test_new_logins_are_no_retries() -> None:
    logins = link((40, 40, 40), (60,), in_handshake=True)
    reconnecting = activity(FAILED_PAGE, replace(CALLS, messages=CALLS.messages + logins.messages))
    assert judge([FAILING_SHOP] * 3, [reconnecting] * 100).suspect is None


def test_errors_that_outlast_a_failure_of_dns_point_to_the_lookups() -> None:
    judgment = judge([FAILING_SHOP] * 3, [activity(FAILED_PAGE, CALLS)] * 100, breaks_lookups=True)
    assert judgment.suspect is Suspect.FAILED_LOOKUP


@pytest.mark.parametrize(("waiting_ms", "suspect"), [(60_000, Suspect.UNACKNOWLEDGED_DATA), (0, None)])
def test_a_keep_alive_is_advised_only_for_an_idle_dead_connection(waiting_ms: int, suspect: Suspect | None) -> None:
    stuck = activity(link(oldest_connection_ms=3_600_000, unacknowledged_ms=waiting_ms))
    judgment = judge([stuck] * 130, [WORKER] * 10, WORKER, kind=PeriodKind.OLD_CONNECTIONS_DEAD)
    assert (judgment.finding.cause, judgment.suspect) == (Cause.KEPT_DEAD_CONNECTIONS, suspect)


def test_pings_are_advised_for_a_dead_connection_with_http2() -> None:
    stuck = activity(link(oldest_connection_ms=3_600_000, unacknowledged_ms=100_000))
    usual = activity(link((30,), (200,), is_http2=True))
    assert judge([stuck] * 130, [], usual, kind=PeriodKind.OLD_CONNECTIONS_DEAD).suspect is Suspect.HTTP2_WITHOUT_PINGS


@pytest.mark.parametrize("suspect", Suspect)
def test_every_suspect_has_its_own_advice_and_fits_into_the_log(suspect: Suspect) -> None:
    name = "x" * MAX_NAME_BYTES
    numbers = {"count": MAX_INT64, "total": MAX_INT64, "duration_ms": MAX_INT64, "restarts": MAX_INT64}
    plain = ServiceFinding(name, ServiceResult.NOT_RECOVERED, Cause.KEPT_READ_ONLY_CONNECTIONS, **numbers)
    finding = replace(plain, step=name, subject=name, dependency=name)
    assert advise_on_finding(finding, suspect) != advise_on_finding(finding)
    assert len(pack(finding)) + len(pack(Evaluation(service_suspect=suspect))) <= limits.MAX_SERVICE_REASON_BYTES
