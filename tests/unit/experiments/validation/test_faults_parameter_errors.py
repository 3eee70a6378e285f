"""Tests that the rules of faults and loads for their own parameters apply in a document."""

import re

import pytest

from raftchaos.common.errors import InvalidDocument, RaftchaosError
from tests.support.documents import resolve_experiment


@pytest.mark.parametrize(
    ("type_", "error", "hint"),
    [
        ("mysql_error", 2013, "use the fault reset_peer"),
        ("mysql_error", "deadlok", "did you mean .?deadlock"),
        ("postgresql_error", "08006", "use reset_peer"),
        ("postgresql_error", "deadlock_detectd", "did you mean .?deadlock_detected"),
        ("redis_error", "READ_ONLY", "did you mean .?readonly"),
    ],
)
def test_an_error_that_no_server_sends_is_refused_with_a_hint(type_: str, error: object, hint: str) -> None:
    head = "apiVersion: raftchaos.io/v1, kind: ChaosOrchestration, metadata: {name: a}"
    step = f"{{name: a, scenario: {type_}, parameters: {{error: {error!r}}}}}"
    with pytest.raises(InvalidDocument, match=hint):
        resolve_experiment(f"{{{head}, spec: {{steps: [{step}]}}}}")


@pytest.mark.parametrize(
    ("load", "expected"),
    [
        ('url: "redis://cache/orders", audit: {}', "a URL, such as"),
        ('url: "http://shop/orders", audit: {read: "http://shop/orders"}', "{record} in url, headers or body"),
        ('url: "http://shop/{record}", audit: {}', "URL from which the records are read back"),
        ('address: "cache:6379", audit: {read: "http://shop/orders"}', "url together with audit"),
    ],
)
def test_an_invalid_audit_is_refused(load: str, expected: str) -> None:
    head = "{apiVersion: raftchaos.io/v1, kind: ChaosOrchestration, metadata: {name: a}, spec: {"
    with pytest.raises(RaftchaosError, match=re.escape(expected)):
        resolve_experiment(
            f"{head}steps: [{{name: a, scenario: reset_peer}}], load: [{{name: a, requestsPerSecond: 1, {load}}}]}}}}"
        )
