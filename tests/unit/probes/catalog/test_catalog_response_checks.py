"""Tests of how responses of services and monitoring systems are evaluated: as good, failed or inconclusive."""

import json
import time
from collections.abc import Callable
from typing import Any

import pytest
from multidict import CIMultiDict

from raftchaos.common import limits
from raftchaos.common.network.address import is_link_local
from raftchaos.measurements.probe_failures import (
    BodyPartlySearched,
    CountOutOfRange,
    EmptyQueryResult,
    EvaluationTimeout,
    HeaderMismatch,
    InvalidJsonBody,
    InvalidMonitoringResponse,
    JsonBodyTooLarge,
    JsonPathNotFound,
    JsonValueMismatch,
    MetricOutOfRange,
    MonitoringFailed,
    NonNumericSample,
    PartialMonitoringResponse,
    PatternNotMatched,
    ProbeFailure,
    QueryRejected,
    SlowResponse,
    TextNotFound,
    UnexpectedStatus,
    UnsupportedResultType,
    check_latency,
    excerpt,
)
from raftchaos.probes.access.cpu_limit import PROBE_CHECK_CPU_SECONDS, call_with_cpu_limit, check_text
from raftchaos.probes.access.interface import ProbePolicy, ProbeUnavailableError
from raftchaos.probes.catalog.base import TextExpected
from raftchaos.probes.catalog.http import HttpExpected
from raftchaos.probes.catalog.http_requests import BodyExpected
from raftchaos.probes.catalog.kubernetes import KubernetesExpected, KubernetesParameters
from raftchaos.probes.catalog.prometheus import PrometheusExpected
from raftchaos.probes.http.response import HttpResponse
from raftchaos.probes.http.response_checks import check_response
from raftchaos.probes.metrics.responses import decode_instant
from raftchaos.probes.probers.http import number_at
from raftchaos.probes.probers.kubernetes import KubernetesProber
from raftchaos.probes.probers.prometheus import check_values, labelled_values
from raftchaos.probes.runtime.access import DirectAccess


def http(status: int = 200, body: str = "", *, is_complete: bool = True, **headers: str) -> HttpResponse:
    return HttpResponse(status, CIMultiDict(headers), body, is_complete)


def raised_failure(check: Callable[..., object], *arguments: object) -> ProbeFailure:
    """Return the failure of a check that must be inconclusive."""
    with pytest.raises(ProbeUnavailableError) as caught:
        check(*arguments)
    return caught.value.failure


SHOP = json.dumps({"up": True, "count": 1, "items": [{"name": "a"}, {"name": "b"}]})

HTTP_CASES: list[tuple[HttpExpected, HttpResponse, ProbeFailure | None]] = [
    (HttpExpected(), http(204), None),
    (HttpExpected(), http(404), UnexpectedStatus(404, ("2xx",))),
    (HttpExpected(), http(302, Location="/a"), UnexpectedStatus(302, ("2xx",), redirect="/a")),
    (HttpExpected(status=["2xx", 404]), http(404), None),
    (HttpExpected(status=["2xx", 404]), http(302), UnexpectedStatus(302, ("2xx", "404"))),
    (HttpExpected(headers={"Server": ["ngi*"]}), http(Server="nginx"), None),
    (HttpExpected(headers={"Server": ["ng.*"]}), http(Server="nginx"), HeaderMismatch("Server", ("nginx",), ("ng.*",))),
    (HttpExpected(headers={"Server": ["a", "b"]}), http(), HeaderMismatch("Server", (), ("a", "b"))),
    (HttpExpected(body=BodyExpected(contains="ok")), http(body="it is ok"), None),
    (HttpExpected(body=BodyExpected(contains="ok")), http(body="no"), TextNotFound("no", "ok")),
    (HttpExpected(body=BodyExpected(matches="(?i)^OK$")), http(body="ok"), None),
    (HttpExpected(body=BodyExpected(matches="^o$")), http(body="ok"), PatternNotMatched("ok", "^o$")),
    (HttpExpected(body=BodyExpected(json_path="$.up", equals=True)), http(body=SHOP), None),
    (
        HttpExpected(body=BodyExpected(json_path="$.count", equals=True)),
        http(body=SHOP),
        JsonValueMismatch("$.count", "1", "true"),
    ),
    (HttpExpected(body=BodyExpected(json_path="$.items[*].name")), http(body=SHOP), None),
    (
        HttpExpected(body=BodyExpected(json_path="$.items[*].name", equals="a")),
        http(body=SHOP),
        JsonValueMismatch("$.items[*].name", '"b"', '"a"'),
    ),
    (HttpExpected(body=BodyExpected(json_path="$.down")), http(body="{}"), JsonPathNotFound("$.down", "{}")),
    (HttpExpected(body=BodyExpected(json_path="$.up")), http(body="<html>"), InvalidJsonBody("<html>")),
]


@pytest.mark.parametrize(("expected", "response", "failure"), HTTP_CASES)
def test_an_http_response_is_checked_against_the_expectation(
    expected: HttpExpected, response: HttpResponse, failure: ProbeFailure | None
) -> None:
    assert check_response(expected, response) == failure


def test_a_truncated_body_is_inconclusive() -> None:
    partial_body = http(body='{"a', is_complete=False)
    with_json_path = HttpExpected(body=BodyExpected(json_path="$.a"))
    assert raised_failure(check_response, with_json_path, partial_body) == JsonBodyTooLarge(limits.MAX_PROBE_BODY_BYTES)
    with_text = HttpExpected(body=BodyExpected(contains="ok"))
    failure = raised_failure(check_response, with_text, partial_body)
    assert failure == BodyPartlySearched(TextNotFound('{"a', "ok"), limits.MAX_PROBE_BODY_BYTES)


def test_latency_fails_only_above_a_limit() -> None:
    assert check_latency(None, 1e6) is None
    assert check_latency(100, 99) is None
    assert check_latency(100, 250) == SlowResponse(250, 100)


def prometheus(result: object, kind: str = "vector", **fields: object) -> HttpResponse:
    return http(body=json.dumps({"status": "success", "data": {"resultType": kind, "result": result}, **fields}))


def vector(*values: str) -> list[dict[str, Any]]:
    return [{"metric": {"__name__": "up", "job": f"j{i}"}, "value": [0, value]} for i, value in enumerate(values)]


QUERY_CASES: list[tuple[PrometheusExpected, HttpResponse, ProbeFailure | None]] = [
    (PrometheusExpected(below=2), prometheus([0, "1"], "scalar"), None),
    (PrometheusExpected(below=1), prometheus([0, "1"], "scalar"), MetricOutOfRange(1, "below", 1)),
    (PrometheusExpected(below=1), prometheus([0, "+Inf"], "scalar"), MetricOutOfRange("inf", "below", 1)),
    (PrometheusExpected(below=2), prometheus(vector("1"), warnings=["PromQL info: might not be a counter"]), None),
    (PrometheusExpected(above=0, below=2), prometheus(vector("1", "1.5")), None),
    (PrometheusExpected(above=1), prometheus(vector("2", "+Inf", "1")), MetricOutOfRange(1, "above", 1, '{job="j2"}')),
    (PrometheusExpected(equals=1), prometheus(vector("1", "NaN", "0")), MetricOutOfRange(0, "equals", 1, '{job="j2"}')),
]

INCONCLUSIVE_QUERIES = [
    (prometheus([]), EmptyQueryResult()),
    (prometheus(vector("1", "NaN")), NonNumericSample("nan", '{job="j1"}')),
    (prometheus([0, "NaN"], "scalar"), NonNumericSample("nan")),
    (prometheus([], "matrix"), UnsupportedResultType("matrix")),
    (prometheus([{"metric": {}, "histogram": []}]), NonNumericSample("histogram")),
    (http(400, '{"status": "error", "error": "parse error"}'), QueryRejected("parse error")),
    (http(502, "<html>Bad Gateway"), InvalidMonitoringResponse(502, "<html>Bad Gateway")),
    (http(body="[]"), InvalidMonitoringResponse(200, "[]")),
    (http(503, '{"status": "error", "error": "query timed out"}'), MonitoringFailed("query timed out")),
    (prometheus(vector("1"), warnings=["PromQL info: a", "store is down"]), PartialMonitoringResponse("store is down")),
    (prometheus(vector("1"), isPartial=True), PartialMonitoringResponse(None)),
]


@pytest.mark.parametrize(("expected", "response", "failure"), QUERY_CASES)
def test_query_values_are_checked_against_their_bounds(
    expected: PrometheusExpected, response: HttpResponse, failure: ProbeFailure | None
) -> None:
    assert check_values(expected, labelled_values(decode_instant(response))) == failure


@pytest.mark.parametrize(
    ("body", "number"),
    [
        ('{"a": [7]}', 7.0),
        ('{"a": ["7"]}', None),
        ('{"a": [true]}', None),
        ('{"a": []}', None),
        (f'{{"a": [1{"0" * 400}]}}', None),
        ("busy", None),
    ],
)
def test_only_a_json_number_is_available_to_conditions(body: str, number: float | None) -> None:
    assert number_at("$.a[0]", http(body=body)) == number


@pytest.mark.parametrize(("response", "failure"), INCONCLUSIVE_QUERIES)
def test_a_query_without_a_number_is_inconclusive(response: HttpResponse, failure: ProbeFailure | None) -> None:
    with pytest.raises(ProbeUnavailableError) as caught:
        check_values(PrometheusExpected(equals=1), labelled_values(decode_instant(response)))
    assert caught.value.failure == failure


def pod(uid: str, restarts: int = 0, *, ready: bool = True) -> dict[str, Any]:
    condition = {"type": "Ready", "status": str(ready)}
    return {
        "metadata": {"uid": uid},
        "status": {"conditions": [condition], "containerStatuses": [{"restartCount": restarts}]},
    }


def test_pods_that_are_not_ready() -> None:
    prober = KubernetesProber(KubernetesParameters(), KubernetesExpected(max_not_ready=0), DirectAccess(ProbePolicy()))
    finished = {"metadata": {"uid": "job"}, "status": {"phase": "Succeeded"}}
    assert prober.check_pods([pod("a"), finished]) is None
    assert prober.check_pods([pod("a"), pod("b", ready=False)]) == CountOutOfRange("unreadyPods", 1, maximum=0)


def test_a_pod_that_is_being_deleted_is_not_ready() -> None:
    prober = KubernetesProber(KubernetesParameters(), KubernetesExpected(min_ready=1), DirectAccess(ProbePolicy()))
    terminating = {**pod("a"), "metadata": {"uid": "a", "deletionTimestamp": "2026-01-01T00:00:00Z"}}
    assert prober.check_pods([terminating]) == CountOutOfRange("readyPods", 0, minimum=1)


def test_the_restarts_of_a_native_sidecar_count() -> None:
    prober = KubernetesProber(KubernetesParameters(), KubernetesExpected(max_restarts=0), DirectAccess(ProbePolicy()))
    manifest = pod("a")
    assert prober.check_pods([manifest]) is None
    manifest["status"]["initContainerStatuses"] = [{"restartCount": 2}]
    assert prober.check_pods([manifest]) == CountOutOfRange("restarts", 2, maximum=0)


def test_ready_pods_and_their_restarts_since_the_first_check() -> None:
    expect = KubernetesExpected(min_ready=2, max_restarts=1)
    prober = KubernetesProber(KubernetesParameters(selector={"app": "web"}), expect, DirectAccess(ProbePolicy()))
    too_few_ready = CountOutOfRange("readyPods", 1, minimum=2)
    assert (
        prober.check_pods([pod("a", 7), pod("b", ready=False), {"metadata": {"uid": "c"}, "status": {}}])
        == too_few_ready
    )
    assert prober.check_pods([pod("a", 8), pod("b")]) is None
    too_many_restarts = CountOutOfRange("restarts", 2, maximum=1)
    assert prober.check_pods([pod("a", 8), pod("new", 1)]) == too_many_restarts


def _endless() -> str:
    while True:
        pass


def test_an_endless_evaluation_is_interrupted() -> None:
    start = time.process_time()
    assert raised_failure(call_with_cpu_limit, _endless) == EvaluationTimeout(1000 * PROBE_CHECK_CPU_SECONDS)
    assert time.process_time() - start < 10 * PROBE_CHECK_CPU_SECONDS
    failure = raised_failure(call_with_cpu_limit, check_text, TextExpected(matches="a[ab]{900}c"), "ab" * 50_000)
    assert failure.code in ("patternTooExpensive", "evaluationTimeout")
    assert call_with_cpu_limit(check_text, TextExpected(matches="a+$"), "aa") is None


def test_an_excerpt_is_short_and_on_one_line() -> None:
    assert excerpt("a\n b") == "a b"
    assert len(excerpt("a" * 1_000_000)) < 70


@pytest.mark.parametrize(
    ("address", "link_local"),
    [
        ("169.254.169.254", True),
        ("::ffff:169.254.169.254", True),
        ("fe80::1%eth0", True),
        ("fd00:ec2::254", True),
        ("fd20:ce::254", True),
        ("fd00:c1::a9fe:a9fe", True),
        ("100.100.100.200", True),
        ("168.63.129.16", True),
        ("127.0.0.1", False),
        ("10.0.0.1", False),
        ("fd00::1", False),
        ("::1", False),
    ],
)
def test_addresses_that_probes_do_not_reach(address: str, link_local: bool) -> None:
    assert is_link_local(address) == link_local
