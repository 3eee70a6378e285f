"""Tests of whose failed requests count against an eviction or a rollout, and of what supports a pass."""

from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.experiments.reasons.service import ServiceCause
from raftchaos.probes.results.service_activity import LinkRole, ServiceActivity, size_class
from raftchaos.probes.spec.resolved import ResolvedProbe
from raftchaos.verdicts.evaluation.service.check_reach import Check, CheckSeries
from raftchaos.verdicts.evaluation.service.lost_requests import Observations, WatchedCaller, judge_replacement
from raftchaos.verdicts.evaluation.service.records import Evidence, Second
from tests.support.service_records import activity, link, page

START_MS = 30_000
END_MS = 40_000
UNTIL_MS = 46_000
CLIENT = activity(link(answered_calls=5), background_calls=5)
LOSING_CLIENT = activity(link(answered_calls=3, lost_calls=2), background_calls=5)
FRONT = activity(page(), link(answered_calls=2))
WEB = activity(page(good=5))
CUTTING_WEB = activity(page(good=1, cut_off=1))


def seconds(usual: ServiceActivity, **at: ServiceActivity) -> list[Second]:
    """Return 50 records. A keyword such as `s33` replaces that of one second."""
    return [Second(1000 * number, at.get(f"s{number}", usual)) for number in range(1, 51)]


def checks(*failed_at_ms: int, url: str = "http://web/cart", **parameters: Any) -> list[CheckSeries]:
    probe = ResolvedProbe("page", "http", {"url": url, **parameters}, {})
    return [CheckSeries(probe, [Check(at_ms, at_ms in failed_at_ms, 900) for at_ms in range(0, 50_000, 200)])]


def judge(caller: list[Second] | None = None, **changes: Any) -> Evidence:
    callers = [] if caller is None else [WatchedCaller("front", True, caller)]
    seen = Observations("shop/web", seconds(WEB), callers, [])._replace(**changes)
    return judge_replacement(seen, START_MS, END_MS, UNTIL_MS)


def test_the_lost_calls_of_a_caller_without_readable_requests_are_counted() -> None:
    evidence = judge(seconds(CLIENT, s33=LOSING_CLIENT, s36=LOSING_CLIENT))
    assert evidence == Evidence(ServiceCause.CALLS_LOST, "front", count=4, total=80, duration_ms=4000)


def test_a_caller_that_repeats_a_lost_call_has_lost_no_request() -> None:
    retrying = activity(page(), link(answered_calls=2, lost_calls=1))
    evidence = judge(seconds(FRONT, s33=retrying), own_seconds=seconds(WEB, s33=CUTTING_WEB))
    assert evidence.cause is ServiceCause.NO_REQUEST_LOST


def test_the_probes_of_a_worker_do_not_speak_for_its_calls() -> None:
    worker = activity(page("GET /", with_calls=1), link(answered_calls=5), background_calls=4)
    losing = replace(worker, links=LOSING_CLIENT.links)
    assert judge(seconds(worker, s33=losing)).cause is ServiceCause.CALLS_LOST


@pytest.mark.parametrize(
    ("failure", "cause"),
    [
        (page(good=1, server_errors=1), ServiceCause.REQUESTS_LOST),
        (page(good=1, abandoned=1, slowest_ms=3000), ServiceCause.REQUESTS_LOST),
        (page(good=1, abandoned=1), ServiceCause.NO_REQUEST_LOST),
        (page(slowest_ms=4000), ServiceCause.NO_REQUEST_LOST),
        (page("GET /readyz", good=0, server_errors=1), ServiceCause.NO_REQUEST_LOST),
    ],
)
def test_one_failed_request_of_a_user_is_enough(failure: Any, cause: ServiceCause) -> None:
    assert judge(seconds(FRONT, s44=replace(FRONT, routes=(failure,)))).cause is cause


def test_a_failure_long_after_the_replacement_is_not_its_doing() -> None:
    assert judge(seconds(CLIENT, s48=LOSING_CLIENT)).cause is ServiceCause.NO_REQUEST_LOST


@pytest.mark.parametrize(
    ("failures_during", "cause"),
    [
        (0, ServiceCause.NO_REQUEST_LOST),
        (1, ServiceCause.LOSSES_MAY_BE_USUAL),
        (7, ServiceCause.LOSSES_MAY_BE_USUAL),
        (20, ServiceCause.CHECKS_LOST),
    ],
)
def test_failures_that_occurred_before_have_to_become_more(failures_during: int, cause: ServiceCause) -> None:
    during = range(31_000, 31_000 + 200 * failures_during, 200)
    assert judge(checks=checks(5000, 9000, *during)).cause is cause


def test_the_usual_errors_of_one_route_do_not_excuse_another() -> None:
    noisy = page("GET /flaky", good=1, server_errors=1)
    usual = replace(FRONT, routes=(page(), noisy))
    evidence = judge(seconds(usual, s33=replace(FRONT, routes=(page(good=1, server_errors=1), noisy))))
    assert (evidence.cause, evidence.count) == (ServiceCause.REQUESTS_LOST, 1)


def test_usual_errors_leave_a_pass_to_the_witnesses_without_any() -> None:
    noisy = replace(FRONT, routes=(page(good=1, server_errors=1),))
    assert judge(seconds(noisy)).cause is ServiceCause.NO_REQUEST_LOST
    losing = seconds(noisy, s33=replace(noisy, links=(link(answered_calls=1, lost_calls=1),)))
    assert judge(losing) == Evidence(ServiceCause.LOSSES_MAY_BE_USUAL, "front", count=1, total=32)
    assert judge(seconds(LOSING_CLIENT), checks=checks()).subject == "page"


def test_the_old_pods_can_show_a_loss_but_not_its_absence() -> None:
    assert judge(own_seconds=seconds(WEB, s33=CUTTING_WEB)).cause is ServiceCause.REQUESTS_LOST
    encrypted = activity(link(role=LinkRole.CLIENTS, port=443, turns=page("a call to port 443", good=0, cut_off=1)))
    assert judge(own_seconds=seconds(WEB, s33=encrypted)).cause is ServiceCause.REQUESTS_LOST
    assert judge().cause is ServiceCause.NO_WITNESS


def test_a_stream_may_end_with_its_pod() -> None:
    streaming = activity(page(good=5), page("GET /events", good=0, pending=1, oldest_pending_ms=9000))
    own_seconds = seconds(streaming, s33=activity(page("GET /events", good=0, cut_off=1)))
    assert judge(own_seconds=own_seconds, checks=checks()).cause is ServiceCause.NO_REQUEST_LOST


def test_checks_do_not_speak_for_a_service_without_clients() -> None:
    idle = seconds(activity(page("GET /healthz")))
    assert judge(own_seconds=idle, checks=checks()).cause is ServiceCause.NO_WITNESS
    assert judge(own_seconds=idle, last_job_done_ms=END_MS + 1).cause is ServiceCause.WORK_RESUMED


def test_a_caller_that_is_silent_or_partly_observed_supports_no_pass() -> None:
    assert judge(seconds(activity(link()))).cause is ServiceCause.NO_WITNESS
    assert judge(seconds(CLIENT)[:38]).cause is ServiceCause.NOT_OBSERVED
    assert judge(seconds(replace(CLIENT, is_incomplete=True))).cause is ServiceCause.NOT_OBSERVED


def test_calls_that_fail_all_the_time_support_no_pass() -> None:
    never_answered = activity(link(answered_calls=0, lost_calls=5), background_calls=5)
    assert judge(seconds(never_answered)).cause is ServiceCause.NO_WITNESS


def under_tls(*sizes: int, **changes: Any) -> ServiceActivity:
    """Return one second in which the port 8443 gets a request of each size."""
    turns = page("a call to port 8443", good=len(sizes))
    return activity(link((2000,) * len(sizes), sizes, role=LinkRole.CLIENTS, port=8443, turns=turns, **changes))


BROWSERS = (700,) * 12
CHECKED = (150,) * 5


@pytest.mark.parametrize(
    ("own", "url"),
    [
        (activity(page("GET /orders", good=5)), "http://other/cart"),
        (activity(page("POST /cart", good=50)), "http://other/cart"),
        (activity(page("GET /", good=50)), "http://other/cart"),
        (activity(page("GET /cart", good=2)), "http://other/cart"),
        (activity(page("GET /", good=50, body_sizes=((size_class(20), 50),))), "http://other/"),
        (under_tls(*BROWSERS), "https://other/"),
        (under_tls(150, 150), "https://web.shop:8443/"),
        (under_tls(*BROWSERS), "https://other.shop:8443/"),
        (under_tls(*BROWSERS), "https://web.shop.example:8443/"),
    ],
)
def test_a_check_that_goes_elsewhere_supports_no_pass(own: ServiceActivity, url: str) -> None:
    assert judge(own_seconds=seconds(own), checks=checks(url=url)).cause is ServiceCause.NO_WITNESS


@pytest.mark.parametrize(
    ("own", "url"),
    [
        (activity(page("GET /", good=50, body_sizes=((size_class(900), 50),))), "http://web.shop"),
        (activity(page("GET /wi****/{id}", good=5)), "https://shop.example/store/widget/7?full=1"),
        (activity(page("GET /a/b/c/d/...", good=5)), "http://web.shop/a/b/c/d/e/f"),
        (activity(page("a call to port 8080", good=5)), "http://web.shop/cart"),
        (under_tls(*CHECKED), "https://front.shop/"),
        (under_tls(*CHECKED, *BROWSERS), "https://192.0.2.1:30443/"),
        (under_tls(*CHECKED, *BROWSERS), "https://shop.example/"),
        (under_tls(*CHECKED * 4), "https://web.shop:8443/"),
        (under_tls(*CHECKED * 4), "https://web.shop.svc.cluster.local:8443/"),
    ],
)
def test_a_check_that_shows_in_the_traffic_of_the_service_supports_a_pass(own: ServiceActivity, url: str) -> None:
    assert judge(own_seconds=seconds(own), checks=checks(url=url)).cause is ServiceCause.NO_REQUEST_LOST


def test_checks_are_found_if_they_are_of_one_size_or_open_new_connections() -> None:
    two_checks = [*checks(url="https://front/"), *checks(url="https://front/cart")]
    assert judge(own_seconds=seconds(under_tls(*CHECKED * 2)), checks=two_checks).cause is ServiceCause.NO_REQUEST_LOST
    kept_half = [Second(1000 * number, under_tls(*CHECKED[: 2 + number % 2])) for number in range(1, 51)]
    alternating = checks(url="https://front/", alternate=True)
    assert judge(own_seconds=kept_half, checks=alternating).cause is ServiceCause.NO_REQUEST_LOST


def test_a_check_is_found_in_the_short_baseline_of_two_pods() -> None:
    first = [Second(1000 * number, replace(under_tls(150, 150), instance="a")) for number in range(26, 31)]
    second = [Second(each.end_ms + 400, replace(under_tls(150, 150, 150), instance="b")) for each in first]
    earlier = [Second(25_000, replace(under_tls(*CHECKED * 9), is_from_earlier_task=True))]
    own_seconds = sorted([*earlier, *first, *second], key=lambda each: each.end_ms)
    assert judge(own_seconds=own_seconds, checks=checks(url="https://front/")).cause is ServiceCause.NO_REQUEST_LOST


def test_a_watched_caller_supports_a_pass_that_the_checks_cannot() -> None:
    evidence = judge(seconds(FRONT), checks=checks(url="https://front/checkout"))
    assert (evidence.cause, evidence.subject) == (ServiceCause.NO_REQUEST_LOST, "front")
