"""Tests of the judgment under the loss of one instance, and under a fault that makes the service reconnect."""

from collections.abc import Sequence
from typing import Final

from raftchaos.experiments.reasons.service import ServiceCause, Suspect
from raftchaos.probes.results.service_activity import ServiceActivity
from raftchaos.verdicts.evaluation.service.judge import Judgment, judge_service
from raftchaos.verdicts.evaluation.service.records import Expectations, FaultPeriod, PeriodKind, Second
from tests.support.service_records import CALLS, FAILING_SHOP, SHOP, activity, link, page

BASELINE_SECONDS: Final = 30
START_MS: Final = 1000 * BASELINE_SECONDS
LOSS: Final = FaultPeriod("instance 1 is down", START_MS, kind=PeriodKind.INSTANCE_LOST)
WITHOUT_CALLS: Final = activity(page(with_calls=0))


def judge(usual: ServiceActivity, later: Sequence[ServiceActivity], fault: FaultPeriod) -> Judgment:
    activities = [*[usual] * BASELINE_SECONDS, *later]
    seconds = [Second(1000 * (index + 1), each) for index, each in enumerate(activities)]
    return judge_service(seconds, [fault], Expectations("shop", "api"))


def test_a_service_may_keep_its_connections_to_the_other_instances() -> None:
    pooled = activity(page(), link((40,), (60,), open_connections=2, oldest_connection_ms=600_000))
    assert judge(pooled, [pooled] * 10, LOSS).objection is not None
    assert judge(pooled, [pooled] * 16, LOSS).objection is None


def test_a_service_gets_time_to_notice_the_loss() -> None:
    assert judge(SHOP, [*[FAILING_SHOP] * 20, *[SHOP] * 40], LOSS).objection is None


def test_good_answers_in_between_do_not_clear_a_client_that_still_calls_the_lost_instance() -> None:
    in_turn = [FAILING_SHOP, *[SHOP] * 2] * 43
    assert all(judge(SHOP, in_turn[:count], LOSS).objection for count in range(1, len(in_turn)))
    judgment = judge(SHOP, in_turn, LOSS)
    assert (judgment.finding.cause, judgment.suspect) == (ServiceCause.STILL_FAILING, Suspect.NEEDS_EVERY_INSTANCE)


def test_a_route_is_not_unrelated_once_the_service_has_to_reconnect() -> None:
    usual = activity(page(), page("GET /about", with_calls=0), CALLS)
    outage = activity(page(), page("GET /about", good=0, with_calls=0, server_errors=2), CALLS)
    fault = FaultPeriod("down", START_MS, START_MS + 30_000)
    later = [*[outage] * 30, *[usual] * 40]
    assert judge(usual, later, fault).finding.cause is ServiceCause.UNRELATED_ROUTE_SUFFERED
    assert not judge(usual, later, fault._replace(closes_other_links=True)).finding.is_failure


def test_a_call_for_reconnecting_meets_the_fault() -> None:
    fault = FaultPeriod("slow", START_MS, START_MS + 15_000, closes_other_links=True)
    reconnecting = activity(page(with_calls=0), CALLS, background_calls=1)
    later = [WITHOUT_CALLS] * 40
    assert judge(WITHOUT_CALLS, later, fault).suspect is Suspect.IDLE_LINK
    assert judge(WITHOUT_CALLS, [reconnecting, *later], fault).finding.cause is ServiceCause.WORK_RESUMED
