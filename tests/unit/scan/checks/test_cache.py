"""The cache check, with uses of Redis that only resemble a cache."""

import dataclasses

import pytest

from raftchaos.proxy.protocols.redis.misses import with_absent_key
from raftchaos.proxy.results.calls import Call
from raftchaos.scan.checks import cache
from raftchaos.scan.checks.framework.check import Weakness
from raftchaos.scan.checks.framework.lasting_change import LastingChange
from raftchaos.scan.engine.trial_log import fingerprint
from raftchaos.scan.history.deviations import Deviations, WrongResponse
from raftchaos.scan.history.requests import History, Recovery
from raftchaos.scan.model.cases import Gap, NotApplicable
from raftchaos.scan.model.outcomes import Outcome
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.trials import Trial
from raftchaos.scan.planning import faults, interruptions
from tests.support.scan_traces import (
    bad,
    call,
    good,
    in_sequence,
    judged,
    knowledge_of,
    profile,
)

# ---- The lookup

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
    outage, miss = (item for item in cache.plan(request, request.calls[0], knowledge) if isinstance(item, Trial))
    knowledge.remember(History(outage, bad(), 0.1, True))
    judgment = cache.judge(History(miss, outcome, 0.1, True, tuple(after_miss)), request, knowledge)
    assert isinstance(judgment, Weakness) is is_weakness


def test_an_exit_during_the_outage_does_not_show_that_a_fallback_is_missing() -> None:
    request = profile("GET /items", [GET])
    knowledge = knowledge_of(request)
    outage, miss = (item for item in cache.plan(request, request.calls[0], knowledge) if isinstance(item, Trial))
    knowledge.remember(History(outage, bad(), 0.1, True, recovery=Recovery(exit_code=1)))
    assert cache.judge(History(miss, good(), 0.1, True, (GET, SELECT, SET)), request, knowledge) == Gap.SERVICE_EXITED


def test_a_miss_changes_only_a_complete_first_key() -> None:
    name = b"*3\r\n$4\r\nHGET\r\n"
    assert with_absent_key(name + b"$1\r\na\r\n$1\r\nb\r\n") == name + b"$18\r\n{a}:raftchaos-miss\r\n$1\r\nb\r\n"
    assert with_absent_key(name + b"$9\r\nab") == name + b"$9\r\nab"


# ---- The invalidation

RENAME = profile("PUT /name", [call("postgresql", "UPDATE users"), call("redis", "SET"), call("redis", "INCR")])
READER = profile("GET /name", [call("redis", "GET")])
FAILURE = faults.lasting_failures(RENAME, RENAME.calls[1])[0]
OLD_VALUE = (WrongResponse(READER.name, good()),)
READ_BACK = interruptions.read_back(FAILURE, (READER.name,))


@pytest.mark.parametrize(
    ("outcome", "readers", "expected"),
    [(bad(), [READER], FAILURE), (good(), [READER], READ_BACK), (good(), [], cache.NOT_VISIBLE)],
)
def test_only_an_ignored_failure_is_read_back(outcome, readers, expected):
    knowledge = knowledge_of(RENAME, *readers)
    knowledge.remember(History(FAILURE, outcome, 0.1, took_effect=True))
    assert cache.plan(RENAME, RENAME.calls[1], knowledge)[0] == expected


def test_a_counter_may_be_lost():
    (reason,) = cache.plan(RENAME, RENAME.calls[2], knowledge_of(RENAME, READER))
    assert isinstance(reason, NotApplicable)


@pytest.mark.parametrize(
    ("responses", "expected"),
    [
        (OLD_VALUE, LastingChange(Deviations(10.0, wrong_responses=OLD_VALUE), "reset_peer")),
        ((), None),
        (None, cache.NOT_VISIBLE),
    ],
)
def test_the_responses_decide(responses, expected):
    history = History(READ_BACK, good(), 0.1, took_effect=True, wrong_responses=responses)
    assert judged(cache.CHECK, RENAME, history) == expected


# ---- The call to the source

PRODUCT = profile("GET /product", [call("redis", "GET")])
NOT_FOUND = (WrongResponse(PRODUCT.name, bad(404)),)


@pytest.mark.parametrize(
    ("responses", "expected"),
    [
        (NOT_FOUND, LastingChange(Deviations(10.0, wrong_responses=NOT_FOUND), "reset_peer")),
        ((), None),
        (None, cache.NOT_COMPARABLE),
    ],
)
def test_the_call_behind_a_cache_fails_during_a_miss(responses, expected):
    knowledge = knowledge_of(PRODUCT)
    fallback = in_sequence([call("postgresql", "SELECT products")])
    knowledge.remember(History(faults.outage(PRODUCT, ["redis"]), good(), 0.1, took_effect=True, calls=fallback))
    request = knowledge.profiles[PRODUCT.name]
    trial = cache.plan(request, request.other_calls[0], knowledge)[0]
    assert trial.dependencies == ("redis", "postgresql")
    history = History(trial, good(), 0.1, took_effect=True, wrong_responses=responses)
    assert judged(cache.CHECK, request, history) == expected


@pytest.mark.parametrize(
    ("name", "calls", "is_tried"),
    [("GET /product", [GET], True), ("GET /product", [GET, SET], True), ("PUT /product", [GET, SET], False)],
    ids=["only a lookup", "a session too", "perhaps the only copy of a value"],
)
def test_a_forced_miss_reveals_the_call_behind_a_required_cache(name: str, calls: list[Call], is_tried: bool) -> None:
    request = profile(name, calls)
    knowledge = knowledge_of(request)
    miss = faults.forced_miss(request, "redis")
    assert (miss in cache.plan(request, request.calls[0], knowledge)) is is_tried
    knowledge.remember(History(faults.outage(request, ["redis"]), bad(), 0.1, took_effect=True))
    knowledge.remember(History(miss, good(), 0.1, took_effect=True, calls=in_sequence([GET, SELECT, SET])))
    request = knowledge.profiles[name]
    trials = cache.plan(request, request.all_calls["postgresql", SELECT.name], knowledge)
    assert (trials[0].procedure, trials[0].context) == (ProcedureName.REFILL, miss.faults)


def test_each_kind_of_weakness_has_a_fingerprint_of_its_own():
    items = profile("GET /items", [GET])
    knowledge = knowledge_of(items)
    outage, miss = cache.plan(items, items.calls[0], knowledge)
    knowledge.remember(History(outage, bad(), 0.1, took_effect=True))
    wrong = (WrongResponse(items.name, good()),)
    refill = dataclasses.replace(miss, procedure=ProcedureName.REFILL)
    histories = {
        "cache:redis:no_fallback": History(miss, good(), 0.1, took_effect=True, calls=(GET, SELECT, SET)),
        "cache:redis:PUT /name:stale": History(READ_BACK, good(), 0.1, took_effect=True, wrong_responses=wrong),
        "cache:redis:GET /items:poisoned": History(refill, good(), 0.1, took_effect=True, wrong_responses=wrong),
    }
    for expected, history in histories.items():
        weakness = cache.judge(history, items, knowledge)
        assert fingerprint(cache.CHECK, history.trial, weakness) == expected
