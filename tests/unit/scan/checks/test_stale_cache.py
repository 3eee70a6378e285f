"""The stale cache check."""

from __future__ import annotations

import pytest

from raftchaos.scan.checks import stale_cache
from raftchaos.scan.history.requests import History, Response
from raftchaos.scan.model.cases import NotApplicable
from raftchaos.scan.planning import faults, interruptions
from tests.support.scan_traces import (
    bad,
    call,
    good,
    judged,
    knowledge_of,
    profile,
)

RENAME = profile("PUT /name", [call("postgresql", "UPDATE users"), call("redis", "SET"), call("redis", "INCR")])
READER = profile("GET /name", [call("redis", "GET")])
FAILURE = faults.lasting_failures(RENAME, RENAME.calls[1])[0]
READ_BACK = interruptions.read_back(FAILURE, (READER.name,))


@pytest.mark.parametrize(
    ("outcome", "readers", "expected"),
    [(bad(), [READER], FAILURE), (good(), [READER], READ_BACK), (good(), [], stale_cache.NOT_VISIBLE)],
)
def test_only_an_ignored_failure_is_read_back(outcome, readers, expected):
    knowledge = knowledge_of(RENAME, *readers)
    knowledge.remember(History(FAILURE, outcome, 0.1, took_effect=True))
    assert next(stale_cache.plan(RENAME, RENAME.calls[1], knowledge)) == expected


def test_a_counter_may_be_lost():
    (reason,) = stale_cache.plan(RENAME, RENAME.calls[2], knowledge_of(RENAME, READER))
    assert isinstance(reason, NotApplicable)


@pytest.mark.parametrize(
    ("responses", "expected"),
    [
        ((Response(READER.name, good(), 0.1),), stale_cache.OldValueServed((READER.name,), 10.0, good())),
        ((), None),
        (None, stale_cache.NOT_VISIBLE),
    ],
)
def test_the_responses_decide(responses, expected):
    history = History(READ_BACK, good(), 0.1, took_effect=True, wrong_responses=responses)
    assert judged(stale_cache.CHECK, RENAME, history) == expected
