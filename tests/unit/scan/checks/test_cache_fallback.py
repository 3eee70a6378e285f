"""Tests of the cache fallback check, with uses of Redis that only resemble a cache."""

from __future__ import annotations

import pytest

from raftchaos.proxy.protocols.redis.misses import with_absent_key
from raftchaos.proxy.results.calls import Call
from raftchaos.scan.checks import cache_fallback
from raftchaos.scan.checks.framework.check import SERVICE_EXITED, Weakness
from raftchaos.scan.history.requests import History, Recovery
from raftchaos.scan.model.outcomes import Outcome
from raftchaos.scan.model.trials import Trial
from tests.support.scan_traces import bad, call, good, knowledge_of, profile

GET = call("redis", "GET")
SET = call("redis", "SET")
SELECT = call("postgresql", "SELECT items")


@pytest.mark.parametrize(
    ("usual", "after_miss", "outcome", "is_weakness"),
    [
        pytest.param([GET], [GET, SELECT, SET], good(), True, id="cache"),
        pytest.param([GET], [GET, SELECT, SET], bad(401), False, id="session"),
        pytest.param([GET, SELECT], [GET, SET, SELECT], good(), False, id="limit"),
        pytest.param([GET, GET], [GET, GET, SELECT, SET], good(), False, id="limit and cache"),
    ],
)
def test_only_a_cache_needs_a_fallback(
    usual: list[Call], after_miss: list[Call], outcome: Outcome, is_weakness: bool
) -> None:
    request = profile("GET /items", usual)
    knowledge = knowledge_of(request)
    outage, miss = (
        item for item in cache_fallback.plan(request, request.calls[0], knowledge) if isinstance(item, Trial)
    )
    knowledge.remember(History(outage, bad(), 0.1, True))
    judgment = cache_fallback.judge(History(miss, outcome, 0.1, True, tuple(after_miss)), request, knowledge)
    assert isinstance(judgment, Weakness) is is_weakness


def test_an_exit_during_the_outage_does_not_show_that_a_fallback_is_missing() -> None:
    request = profile("GET /items", [GET])
    knowledge = knowledge_of(request)
    outage, miss = (
        item for item in cache_fallback.plan(request, request.calls[0], knowledge) if isinstance(item, Trial)
    )
    knowledge.remember(History(outage, bad(), 0.1, True, recovery=Recovery(exit_code=1)))
    assert (
        cache_fallback.judge(History(miss, good(), 0.1, True, (GET, SELECT, SET)), request, knowledge) == SERVICE_EXITED
    )


def test_a_miss_changes_only_a_complete_first_key() -> None:
    name = b"*3\r\n$4\r\nHGET\r\n"
    assert with_absent_key(name + b"$1\r\na\r\n$1\r\nb\r\n") == name + b"$18\r\n{a}:raftchaos-miss\r\n$1\r\nb\r\n"
    assert with_absent_key(name + b"$9\r\nab") == name + b"$9\r\nab"
