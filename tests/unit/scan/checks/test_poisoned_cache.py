"""The poisoned cache check."""

from __future__ import annotations

import pytest

from raftchaos.scan.checks import poisoned_cache
from raftchaos.scan.history.requests import History, Response
from raftchaos.scan.planning import faults
from tests.support.scan_traces import (
    bad,
    call,
    good,
    in_sequence,
    judged,
    knowledge_of,
    profile,
)

PRODUCT = profile("GET /product", [call("redis", "GET")])


@pytest.mark.parametrize(
    ("responses", "expected"),
    [
        ((Response(PRODUCT.name, bad(404), 0.1),), poisoned_cache.FailureCached(10.0, bad(404))),
        ((), None),
        (None, poisoned_cache.NOT_COMPARABLE),
    ],
)
def test_the_call_behind_a_cache_fails_during_a_miss(responses, expected):
    knowledge = knowledge_of(PRODUCT)
    fallback = in_sequence([call("postgresql", "SELECT products")])
    knowledge.remember(History(faults.outage(PRODUCT, ["redis"]), good(), 0.1, took_effect=True, calls=fallback))
    request = knowledge.profiles[PRODUCT.name]
    trial = next(poisoned_cache.plan(request, request.other_calls[0], knowledge))
    assert trial.dependencies == ("redis", "postgresql")
    history = History(trial, good(), 0.1, took_effect=True, wrong_responses=responses)
    assert judged(poisoned_cache.CHECK, request, history) == expected
