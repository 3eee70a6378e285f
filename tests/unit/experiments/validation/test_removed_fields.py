"""Tests of the error for a document that uses a field which no longer exists."""

from __future__ import annotations

import pytest

from raftchaos.common.errors import InvalidDocument
from raftchaos.experiments.validation.loader import load_files, resolve

HEADER = """\
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: old}
spec:
"""
DOCUMENT = HEADER + "  explore: {entry: shop, proxies: [payments]}\n"


@pytest.mark.parametrize("steps", ["", "  steps: [{name: slow, scenario: latency}]\n"])
def test_a_document_with_explore_is_pointed_to_the_scan(steps: str) -> None:
    with pytest.raises(InvalidDocument, match=r"spec\.explore.*removed.*`raftchaos scan`"):
        resolve(load_files([("old.yaml", DOCUMENT + steps)]))


@pytest.mark.parametrize(
    ("fields", "new_name"),
    [
        ("recoverWithinSeconds: 5", "recoveryTimeoutSeconds"),
        ("safety: {disarm: [selfHarm]}", "disableSafeguards"),
        ("steadyState: [{name: a, type: traffic, expect: {errorShareBelow: 0.1}}]", "maxErrorRate"),
        ("steadyState: [{name: a, type: traffic, hiccupSeconds: 1}]", "maxOutageSeconds"),
        ("steadyState: [{name: a, type: traffic, parameters: {hiccupSeconds: 1}}]", "maxOutageSeconds"),
        ("load: [{name: a, url: 'http://shop', requestsPerSecond: 1, ledger: {}}]", "audit"),
        ("steps: [{name: a, scenario: latency, search: {parameter: latencyMs, from: 1, to: 9}}]", "bisect"),
        ("steps: [{name: a, scenario: http_error, parameters: {nameFault: true}}]", "addFaultHeader"),
        ("steps: [{name: a, scenario: http_error, parameters: {calls: api.example.com}}]", "externalHost"),
    ],
)
def test_an_old_field_is_refused_with_its_new_name(fields: str, new_name: str) -> None:
    with pytest.raises(InvalidDocument, match=f"found a field that was (renamed|removed), expected {new_name}"):
        resolve(load_files([("old.yaml", f"{HEADER}  {fields}\n")]))


@pytest.mark.parametrize(
    "fields",
    [
        "load: [{name: a, command: [enqueue], requestsPerSecond: 1, audit: {read: {file: done}}}]",
        "load: [{name: a, url: 'http://shop/{record}', requestsPerSecond: 1, audit: {backlog: 5}}]",
        "assertions: [{load: a, maxDrainSeconds: 5}]",
    ],
)
def test_a_document_that_counts_jobs_is_pointed_to_the_scan(fields: str) -> None:
    with pytest.raises(InvalidDocument, match="a field that was removed, expected `raftchaos scan --enqueue`"):
        resolve(load_files([("old.yaml", f"{HEADER}  {fields}\n")]))


@pytest.mark.parametrize("url", ["redis://cache", "postgresql://db/shop", "kafka://broker/orders"])
def test_a_load_on_a_store_is_pointed_to_http(url: str) -> None:
    fields = f"load: [{{name: a, url: '{url}', requestsPerSecond: 1, audit: {{}}}}]"
    with pytest.raises(InvalidDocument, match="no longer supported: write through your HTTP service"):
        resolve(load_files([("old.yaml", f"{HEADER}  {fields}\n")]))
