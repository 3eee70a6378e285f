"""Failed writes that keep the status of a response, and still are no swallowed errors."""

from __future__ import annotations

from dataclasses import replace

import pytest

from raftchaos.scan.checks.swallowed_error import CHECK, EffectMissing
from raftchaos.scan.model.cases import NotTested
from raftchaos.scan.model.content import Content, StableContent
from tests.support.repeated_requests import write
from tests.support.scan_traces import RESET, call, good, interrupted, judged, profile

SAVED = '{"saved": true, "time": "10:00"}'
SAVED_LATER = '{"saved": true, "time": "10:01"}'


@pytest.mark.parametrize(
    ("during", "after", "expected"),
    [
        ('{"saved": false, "time": "10:00"}', SAVED, NotTested),
        ('{"message": "try again"}', SAVED, NotTested),
        (SAVED, SAVED, EffectMissing),
        (SAVED_LATER, SAVED_LATER, EffectMissing),
    ],
)
def test_a_body_may_report_the_failure(during, after, expected):
    request = profile("POST /notes", [call("postgresql", "INSERT notes")])
    request = replace(request, content=StableContent.of([Content.of(SAVED)]))
    outcome = good().with_content(Content.of(during))
    history = interrupted(request, [call("postgresql", "INSERT notes", **RESET)], outcome)
    history = replace(history, recovery=replace(history.recovery, content=Content.of(after)))
    assert isinstance(judged(CHECK, request, history), expected)


@pytest.mark.parametrize(
    ("columns", "expected"),
    [
        (["last_login"], NotTested),
        (["lastSeenAt", "updatedAt"], NotTested),
        (["last_name"], EffectMissing),
        (["last_login", "password"], EffectMissing),
    ],
)
def test_the_time_of_the_last_use_is_best_effort(columns, expected):
    request = profile("POST /login", [write("UPDATE users", **dict.fromkeys(columns, "new"))])
    history = interrupted(request, [call("postgresql", "UPDATE users", **RESET)], good())
    assert isinstance(judged(CHECK, request, history), expected)
