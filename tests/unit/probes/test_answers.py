"""What the answers of services and of the monitoring mean: in order, wrong with the reason, or unknown."""

# ruff: noqa: E501 - a case is a line

from __future__ import annotations

import json
import time
from typing import Any

import pytest
from multidict import CIMultiDict

from raftchaos import limits
from raftchaos.address import is_link_local
from raftchaos.model.probes.base import TextExpected
from raftchaos.model.probes.http import BodyExpected, HttpExpected
from raftchaos.model.probes.kubernetes import KubernetesExpected, KubernetesParameters
from raftchaos.model.probes.prometheus import PrometheusExpected
from raftchaos.probes.answers import Answer
from raftchaos.probes.asking import Allowed, CannotAsk, judged, shown, wrong_text
from raftchaos.probes.http import number_at, too_slow, wrong_answer
from raftchaos.probes.kubernetes import KubernetesQuestion
from raftchaos.probes.means import Own
from raftchaos.probes.monitoring import active, firing, values_of, wrong_value


def http(status: int = 200, body: str = "", *, whole: bool = True, **headers: str) -> Answer:
    return Answer(status, CIMultiDict(headers), body, whole)


SHOP = json.dumps({"up": True, "count": 1, "items": [{"name": "a"}, {"name": "b"}]})

HTTP: list[tuple[HttpExpected, Answer, str]] = [
    (HttpExpected(), http(204), ""),
    (HttpExpected(), http(404), "found the status 404, expected 2xx"),
    (HttpExpected(), http(302, Location="/a"), 'found the status 302 and a redirect to "/a", which is not followed, expected 2xx'),
    (HttpExpected(status=["2xx", 404]), http(404), ""),
    (HttpExpected(status=["2xx", 404]), http(302), "found the status 302, expected 2xx or 404"),
    (HttpExpected(headers={"Server": ["ngi*"]}), http(Server="nginx"), ""),
    (HttpExpected(headers={"Server": ["ng.*"]}), http(Server="nginx"), 'found "nginx", expected Server: ng.*'),
    (HttpExpected(headers={"Server": ["a", "b"]}), http(), "found no such header, expected Server: a or b"),
    (HttpExpected(body=BodyExpected(contains="ok")), http(body="it is ok"), ""),
    (HttpExpected(body=BodyExpected(contains="ok")), http(body="no"), 'found "no", expected "ok" in it'),
    (HttpExpected(body=BodyExpected(matches="(?i)^OK$")), http(body="ok"), ""),
    (HttpExpected(body=BodyExpected(matches="^o$")), http(body="ok"), 'found "ok", expected a match of "^o$"'),
    (HttpExpected(body=BodyExpected(json_path="$.up", equals=True)), http(body=SHOP), ""),
    (HttpExpected(body=BodyExpected(json_path="$.count", equals=True)), http(body=SHOP), "found 1 at $.count, expected true"),
    (HttpExpected(body=BodyExpected(json_path="$.items[*].name")), http(body=SHOP), ""),
    (HttpExpected(body=BodyExpected(json_path="$.items[*].name", equals="a")), http(body=SHOP), 'found "b" at $.items[*].name, expected "a"'),
    (HttpExpected(body=BodyExpected(json_path="$.down")), http(body="{}"), 'found nothing at $.down in "{}"'),
    (HttpExpected(body=BodyExpected(json_path="$.up")), http(body="<html>"), 'found "<html>", expected JSON'),
]  # fmt: skip


@pytest.mark.parametrize(("expected", "answer", "told"), HTTP)
def test_an_answer_over_http(expected: HttpExpected, answer: Answer, told: str) -> None:
    assert wrong_answer(expected, answer) == told


def test_what_is_too_long_proves_nothing() -> None:
    with pytest.raises(CannotAsk, match="a body of more than 1,048,576 bytes"):
        wrong_answer(HttpExpected(body=BodyExpected(json_path="$.a")), http(body='{"a', whole=False))
    with pytest.raises(CannotAsk, match='expected "ok" in it, but only the first 1,048,576 bytes were read'):
        wrong_answer(HttpExpected(body=BodyExpected(contains="ok")), http(body="it", whole=False))


def test_latency_is_judged_without_a_limit_too() -> None:
    assert too_slow(None, 1e6) == ""
    assert too_slow(100, 99) == ""
    assert too_slow(100, 250) == "found an answer after 250 ms, expected one in less than 100 ms"


def prometheus(result: object, kind: str = "vector") -> Answer:
    return http(body=json.dumps({"status": "success", "data": {"resultType": kind, "result": result}}))


def vector(*values: str) -> list[dict[str, Any]]:
    return [{"metric": {"__name__": "up", "job": f"j{i}"}, "value": [0, value]} for i, value in enumerate(values)]


VALUES: list[tuple[PrometheusExpected, Answer, str]] = [
    (PrometheusExpected(below=2), prometheus([0, "1"], "scalar"), ""),
    (PrometheusExpected(below=1), prometheus([0, "1"], "scalar"), "found 1, expected below 1"),
    (PrometheusExpected(above=0, below=2), prometheus(vector("1", "1.5")), ""),
    (PrometheusExpected(above=1), prometheus(vector("2", "+Inf", "1")), 'found 1 for {job="j2"}, expected above 1'),
    (PrometheusExpected(equals=1), prometheus(vector("1", "NaN", "0")), 'found 0 for {job="j2"}, expected 1'),
]

NO_VALUES = [
    (prometheus([]), "finds no series, expected at least one"),
    (prometheus(vector("1", "NaN")), 'gives NaN for {job="j1"}'),
    (prometheus([0, "NaN"], "scalar"), "gives NaN, expected a number"),
    (prometheus([], "matrix"), "gives a matrix, expected a scalar or an instant vector"),
    (prometheus([{"metric": {}, "histogram": []}]), "gives a histogram"),
    (http(400, '{"status": "error", "error": "parse error"}'), "answered with an error: parse error"),
    (http(502, "<html>Bad Gateway"), 'found "<html>Bad Gateway" (status 502), expected the JSON'),
    (http(body="[]"), 'answered with an error: "[]"'),
]


@pytest.mark.parametrize(("expected", "answer", "told"), VALUES)
def test_the_values_of_a_query(expected: PrometheusExpected, answer: Answer, told: str) -> None:
    assert wrong_value(expected, values_of(answer)) == told


@pytest.mark.parametrize(
    ("body", "found"),
    [
        ('{"a": [7]}', 7.0),
        ('{"a": ["7"]}', None),
        ('{"a": [true]}', None),
        ('{"a": []}', None),
        (f'{{"a": [1{"0" * 400}]}}', None),
        ("busy", None),
    ],
)
def test_only_a_number_of_an_answer_is_known_to_conditions(body: str, found: float | None) -> None:
    assert number_at("$.a[0]", http(body=body)) == found


@pytest.mark.parametrize(("answer", "told"), NO_VALUES)
def test_a_query_without_a_number_proves_nothing(answer: Answer, told: str) -> None:
    with pytest.raises(CannotAsk) as caught:
        wrong_value(PrometheusExpected(equals=1), values_of(answer))
    assert told in str(caught.value)


def rules(state: str, health: str = "ok") -> Answer:
    alert = {"labels": {"alertname": "Errors", "severity": "page"}, "state": state}
    rule = {"type": "alerting", "name": "Errors", "alerts": [alert], "health": health, "lastError": "too many"}
    return http(body=json.dumps({"status": "success", "data": {"groups": [{"rules": [rule, {"type": "recording"}]}]}}))


def test_alerts_of_a_prometheus() -> None:
    told = 'found the alert Errors for {severity="page"} firing, expected none'
    assert firing(rules("firing"), ["Errors"], {}) == told
    assert firing(rules("firing"), [], {"severity": "page"}) == told
    assert firing(rules("firing"), ["Errors"], {"severity": "info"}) == ""
    assert firing(rules("pending"), ["Errors"], {}) == ""
    with pytest.raises(CannotAsk, match="has no alert Erors, expected the name of a rule"):
        firing(rules("firing"), ["Errors", "Erors"], {})
    with pytest.raises(CannotAsk, match="cannot evaluate the alert Errors: too many"):
        firing(rules("pending", "err"), ["Errors"], {})


def test_alerts_of_an_alertmanager() -> None:
    times = {"updatedAt": "1970-01-01T00:00:07.5Z", "endsAt": "1970-01-01T00:04:00Z"}
    answer = http(body=json.dumps([{"labels": {"alertname": "Errors", "severity": "page"}, **times}]))
    told = 'found the alert Errors for {severity="page"} firing, expected none'
    assert active(answer, ["Errors"], {}) == (told, 240, 7.5)
    assert active(answer, ["Others"], {}) == ("", 0, 7.5)


def pod(uid: str, restarts: int = 0, *, ready: bool = True) -> dict[str, Any]:
    condition = {"type": "Ready", "status": str(ready)}
    return {
        "metadata": {"uid": uid},
        "status": {"conditions": [condition], "containerStatuses": [{"restartCount": restarts}]},
    }


def test_pods_that_are_not_ready() -> None:
    question = KubernetesQuestion(KubernetesParameters(), KubernetesExpected(not_ready_at_most=0), Own(Allowed()))
    finished = {"metadata": {"uid": "job"}, "status": {"phase": "Succeeded"}}
    assert question.judge([pod("a"), finished]) == ""
    assert question.judge([pod("a"), pod("b", ready=False)]) == "found 1 pods that are not ready, expected at most 0"


def test_ready_pods_and_their_restarts_since_the_first_answer() -> None:
    expect = KubernetesExpected(ready_at_least=2, restarts_at_most=1)
    question = KubernetesQuestion(KubernetesParameters(selector={"app": "web"}), expect, Own(Allowed()))
    few = "found 1 ready pods, expected at least 2"
    assert question.judge([pod("a", 7), pod("b", ready=False), {"metadata": {"uid": "c"}, "status": {}}]) == few
    assert question.judge([pod("a", 8), pod("b")]) == ""
    many = "found 2 restarts of containers, expected at most 1"
    assert question.judge([pod("a", 8), pod("new", 1)]) == many


def _endless() -> str:
    while True:
        pass


def test_a_judgement_that_never_ends_is_ended() -> None:
    began = time.process_time()
    with pytest.raises(CannotAsk, match="expected a simpler expression"):
        judged(_endless)
    assert time.process_time() - began < 10 * limits.PROBE_JUDGING
    with pytest.raises(CannotAsk, match="expected a simpler expression"):
        judged(wrong_text, TextExpected(matches="a[ab]{900}c"), "ab" * 50_000)
    assert judged(wrong_text, TextExpected(matches="a+$"), "aa") == ""


def test_what_is_told_of_a_text_is_short() -> None:
    assert shown("a\n b") == '"a b"'
    assert len(shown("a" * 1_000_000)) < 70


@pytest.mark.parametrize(
    ("address", "link_local"),
    [
        ("169.254.169.254", True), ("::ffff:169.254.169.254", True), ("fe80::1%eth0", True), ("fd00:ec2::254", True),
        ("fd20:ce::254", True), ("fd00:c1::a9fe:a9fe", True), ("100.100.100.200", True), ("168.63.129.16", True),
        ("127.0.0.1", False), ("10.0.0.1", False), ("fd00::1", False), ("::1", False),
    ],
)  # fmt: skip
def test_addresses_that_probes_do_not_reach(address: str, link_local: bool) -> None:
    assert is_link_local(address) == link_local
