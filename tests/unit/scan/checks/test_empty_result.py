"""Tests of the empty result check, above all with degradation that resembles an empty result."""

from dataclasses import replace

import pytest

from raftchaos.scan.checks import empty_result
from raftchaos.scan.checks.framework.check import Judgment, Weakness
from raftchaos.scan.history.requests import History, Recovery
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.model.content import Content, StableContent
from raftchaos.scan.model.outcomes import Outcome
from raftchaos.scan.model.trials import Trial
from tests.support.scan_traces import bad, call, good, knowledge_of, profile


def response(body: str, *headers: str) -> Outcome:
    return good().with_content(Content.of(body, headers))


def judge_last(usual: str, *outcomes: Outcome, afterwards: str = "") -> Judgment:
    """Judge the last of the outcomes of a reset, an error, a truncated reply and an empty reply."""
    request = profile("GET /rates", [call("payments", "GET /rates")])
    request = replace(request, content=StableContent.of([Content.of(usual)]))
    knowledge = knowledge_of(request)
    for trial, outcome in zip(empty_result.plan(request, request.calls[0], knowledge), outcomes, strict=False):
        assert isinstance(trial, Trial)
        history = History(trial, outcome, 0.1, True, recovery=Recovery(content=Content.of(afterwards or usual)))
        knowledge.remember(history)
    return empty_result.judge(history, request, knowledge)


@pytest.mark.parametrize(
    ("usual", "outcome", "is_weakness"),
    [
        ("[1]", response("[]"), True),
        ('{"ok": true, "a": [1], "total": 1, "page": 1}', response('{"ok": true, "total": 0, "page": 1}'), True),
        ("[1]", response("[]", "X-Degraded"), False),
        ('{"a": [1]}', response('{"a": [], "partial": true}'), False),
        ('{"a": [1], "partial": false}', response('{"a": [], "partial": true}'), False),
        ('{"name": "tea", "similar": [1]}', response('{"name": "tea", "similar": []}'), False),
        ('{"price": 5, "similar": [1]}', response('{"price": 5, "similar": []}'), False),
    ],
)
def test_only_a_silent_loss_of_all_data_is_a_weakness(usual: str, outcome: Outcome, is_weakness: bool) -> None:
    assert isinstance(judge_last(usual, outcome), Weakness) is is_weakness


def test_data_that_is_gone_without_the_fault_is_no_weakness() -> None:
    assert judge_last("[1]", response("[]"), afterwards="[]") is Gap.NOT_REPRODUCED


def test_an_empty_reply_counts_only_if_the_call_is_needed_and_its_reply_is_parsed() -> None:
    usual = '{"answer": "yes"}'
    empty = response('{"answer": ""}')
    assert isinstance(judge_last(usual, bad(), bad(), bad(), empty), Weakness)
    assert judge_last(usual, empty, empty, empty, empty) is empty_result.MAY_BE_DEGRADED
    assert judge_last(usual, bad(), bad(), response('{"answer": "y"}'), empty) is empty_result.MAY_BE_VALID


def test_the_reply_to_head_has_no_body_to_cut() -> None:
    request = profile("GET /rates", [call("payments", "HEAD /rates")])
    request = replace(request, content=StableContent.of([Content.of("[1]")]))
    trials = list(empty_result.plan(request, request.calls[0], knowledge_of(request)))
    assert trials
    assert all(isinstance(trial, Trial) and not trial.has_fault("http_modify") for trial in trials)
