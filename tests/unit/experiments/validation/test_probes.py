"""Tests of a document's steady state: accepted probes, their defaults, and the messages for invalid ones."""

from copy import deepcopy
from typing import Any

import pytest
import yaml

from raftchaos.common.errors import InvalidDocument
from raftchaos.common.node_selection import TargetRule
from raftchaos.common.schema.json_schema import schema_of
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.spec.steady_state import Probe
from raftchaos.experiments.validation.loader import load_documents, resolve
from raftchaos.probes.catalog import PROBES, probe_type
from raftchaos.probes.spec.resolved import ProbePhase, ResolvedProbe, SourcePolicy
from raftchaos.verdicts.results.redaction import redact_experiment

URL = {"url": "http://shop"}


def resolve_probes(*probes: dict[str, Any], **spec: Any) -> ResolvedOrchestration:
    steps = [{"name": "slow", "scenario": "latency"}]
    document = {
        "apiVersion": "raftchaos.io/v1",
        "kind": "ChaosOrchestration",
        "metadata": {"name": "test"},
        "spec": {"steps": steps, "steadyState": list(probes), **spec},
    }
    return resolve(load_documents(yaml.safe_dump(document), "test.yaml"))[0]


def problem_text(**probe: Any) -> str:
    """Return the path, the found value and the expectation of a probe's only problem."""
    with pytest.raises(InvalidDocument) as caught:
        resolve_probes({"name": "shop", **probe})
    (problem,) = caught.value.details["problems"]
    assert problem["line"] is not None
    suggestion = f"; {problem['suggestion']}?" if problem["suggestion"] else ""
    return (
        f"{problem['path'].removeprefix('spec.steadyState[0].')}: {problem['found']}, {problem['expected']}{suggestion}"
    )


def test_the_shortest_probe_has_all_defaults() -> None:
    (probe,) = resolve_probes({"name": "shop", "type": "http", "parameters": URL}).steady_state
    assert probe == ResolvedProbe(
        "shop",
        "http",
        {**URL, "method": "GET", "verify": True, "keepAlive": False},
        {"maxErrorRate": 0.05},
        allows_extra_checks=True,
    )
    assert probe.during == tuple(ProbePhase)
    assert probe.source_nodes is SourcePolicy.ONE


def test_a_watched_service_gets_longer_to_recover_than_a_sound_client_pauses() -> None:
    page = {"name": "page", "type": "http", "parameters": URL}
    worker = {"name": "worker", "type": "service", "parameters": {"service": "worker"}}
    assert resolve_probes(page).recovery_timeout_seconds == 60
    assert resolve_probes(page, worker).recovery_timeout_seconds == 90
    assert resolve_probes(worker, recoveryTimeoutSeconds=60).recovery_timeout_seconds == 60


def test_every_field_reaches_the_resolved_probe() -> None:
    fields = {
        "name": "shop",
        "type": "http",
        "parameters": {**URL, "method": "POST", "body": {"a": 1}, "headers": {"X-Test": "1"}, "caFile": "/ca.pem"},
        "expect": {
            "maxErrorRate": 0.1,
            "status": ["2xx", 404],
            "maxLatencyMs": 300.0,
            "body": {"jsonPath": "$.up", "equals": True, "complete": True},
        },
        "during": ["after", "before"],
        "from": {"selector": {"zone": "a"}},
        "intervalSeconds": 0.5,
        "timeoutSeconds": 0.4,
        "maxOutageSeconds": 20,
        "failureThreshold": 5,
        "successThreshold": 2,
    }
    experiment = resolve_probes(fields, recoveryTimeoutSeconds=20)
    assert experiment.recovery_timeout_seconds == 20
    (probe,) = experiment.steady_state
    assert probe.parameters == {**fields["parameters"], "body": '{"a": 1}', "verify": True, "keepAlive": False}
    assert probe.expect == fields["expect"]
    assert probe.during == (ProbePhase.BEFORE, ProbePhase.AFTER)
    assert probe.source_nodes == TargetRule(selector={"zone": "a"})
    assert (probe.interval_seconds, probe.timeout_seconds, probe.max_outage_seconds) == (0.5, 0.4, 20)
    assert (probe.failure_threshold, probe.success_threshold) == (5, 2)


@pytest.mark.parametrize("name", PROBES)
def test_a_probe_type_has_a_valid_example_and_documented_fields(name: str) -> None:
    probe = probe_type(name)
    assert probe.type == name
    assert resolve_probes({"name": "x", "type": name, **probe.example}).steady_state[0].type == name
    for model in (probe.parameters, probe.expect):
        properties = schema_of(model)["properties"]
        assert all(entry["description"] for entry in properties.values())


def test_documents_know_every_type() -> None:
    assert schema_of(Probe)["properties"]["type"]["enum"] == list(PROBES)


SECRET_HEADERS = {"Authorization": {"valueFrom": "shop-token"}}
HTTP: dict[str, Any] = {"type": "http", "parameters": URL}
PROMETHEUS: dict[str, Any] = {"type": "prometheus", "parameters": {**URL, "query": "up"}}
FILE: dict[str, Any] = {"type": "file", "parameters": {"path": "/a"}}
TRAFFIC: dict[str, Any] = {"type": "traffic", "expect": {"maxErrorRate": 0.1}}

REFUSED: list[tuple[dict[str, Any], str]] = [
    ({"type": "htp"}, 'type: the text "htp", service, traffic, http, tcp'),
    ({"type": "http"}, "parameters.url: nothing, this field"),
    ({**HTTP, "expct": {}}, "expct: an unknown field"),
    (
        {**HTTP, "parameters": {**URL, "metod": "GET"}},
        "one of url, headers, caFile, verify, proxyUrl, method, body, keepAlive, alternate, form, login, sequence, "
        "… (1 more); method?",
    ),
    ({**HTTP, "parameters": {"url": "ftp://shop"}}, "a URL, such as http://"),
    ({**HTTP, "parameters": {"url": "http://shop:99999/"}}, "a URL, such as http://"),
    ({**HTTP, "parameters": {**URL, "caFile": "/a", "verify": False}}, ": false, caFile or verify: false, not both"),
    ({**HTTP, "expect": {"body": {"matches": "(a"}}}, 'expect.body.matches: the text "(a", an RE2 regular expression'),
    ({**HTTP, "expect": {"body": {"matches": "a{1001}"}}}, "an RE2 regular expression"),
    ({**HTTP, "expect": {"body": {"jsonPath": "$.a["}}}, "(unexpected end of query)"),
    ({**HTTP, "expect": {"body": {"jsonPath": "status"}}}, "a JSONPath, such as $.status"),
    ({**HTTP, "expect": {"body": {"equals": 1}}}, "expect.body: equals: 1, jsonPath together with equals"),
    ({**HTTP, "expect": {"body": {}}}, "expect.body: an empty mapping, contains, matches or jsonPath"),
    ({**HTTP, "expect": {"body": {"contains": None}}}, "expect.body.contains: nothing (null), a value"),
    ({**HTTP, "expect": {"maxLatencyMs": 2000}}, "expect.maxLatencyMs: 2000, but the timeout is 1000 ms"),
    ({**HTTP, "from": "target"}, 'from: the text "target", one, targets, {names'),
    ({**HTTP, "from": {"names": []}}, "from: names, one, targets, {names"),
    ({**HTTP, "during": ["befor"]}, 'during[0]: the text "befor", before, chaos or after; before?'),
    ({**HTTP, "during": []}, "during: an empty list, at least one entry"),
    ({**HTTP, "successThreshold": 90}, "successThreshold: 90, which takes 90 s at this interval, but recoveryTimeout"),
    ({**HTTP, "intervalSeconds": 90, "during": ["after"]}, "successThreshold: 1, which takes 90 s at this interval"),
    ({**HTTP, "intervalSeconds": 90, "during": ["chaos"]}, "too short to see whether the service survives it"),
    ({**PROMETHEUS}, "expect: an empty mapping, above, below or equals"),
    ({"type": "alert", "parameters": {"url": "http://shop/stop?", "names": ["a"]}}, "a url without ? and #"),
    ({"type": "alert", "parameters": {"url": "http://shop/stop#", "names": ["a"]}}, "a url without ? and #"),
    ({**PROMETHEUS, "expect": {"above": 5, "below": 3}}, "no value can satisfy both"),
    ({**PROMETHEUS, "expect": {"above": 5, "equals": 3}}, "either equals or a range"),
    ({"type": "traffic"}, "expect: an empty mapping, at least one expectation, such as maxErrorRate: 0.01"),
    ({**TRAFFIC, "parameters": {"proxy": "web", "load": "a"}}, "parameters: load, proxy, only one of proxy, endpoint"),
    ({"type": "alert", "parameters": URL}, "parameters: url, names or labels"),
    ({"type": "tcp", "parameters": {"address": "redis"}}, "HOST:PORT, such as redis.example:6379"),
    ({"type": "command", "parameters": {"command": ["/bin/sh"]}}, "the name of a file in the peer's plug-in folder"),
    ({"type": "process"}, "parameters: an empty mapping, name or commandLine"),
    ({"type": "process", "parameters": {"name": "a"}, "expect": {"atLeast": 0}}, "the probe could never fail"),
    ({"type": "process", "parameters": {"name": "a"}, "expect": {"atMost": 0}}, "to be no more than atMost (0)"),
    ({**FILE, "expect": {"exists": False, "contains": "a"}}, "exists: false alone"),
    ({"type": "file", "parameters": {"path": "../a"}}, "an absolute path without .."),
]


@pytest.mark.parametrize(("probe", "expected"), REFUSED, ids=lambda value: value if isinstance(value, str) else "")
def test_an_invalid_probe_is_refused(probe: dict[str, Any], expected: str) -> None:
    assert expected in problem_text(**probe)


def test_names_are_unique() -> None:
    probe = {"name": "shop", **HTTP}
    with pytest.raises(InvalidDocument, match=r"again \(as in steadyState\[0\]\), expected a probe with a unique name"):
        resolve_probes(probe, deepcopy(probe))


def test_a_header_may_name_a_secret_of_the_peer() -> None:
    """Redaction keeps the name of a secret and hides literal values."""
    headers = {"Authorization": {"valueFrom": "shop-token"}, "Cookie": "a=b"}
    experiment = resolve_probes(
        {"name": "shop", "type": "http", "parameters": {"url": "https://shop/", "headers": headers}}
    )
    assert experiment.steady_state[0].parameters["headers"] == headers
    (redacted,) = redact_experiment(experiment).steady_state
    assert redacted.parameters["headers"] == {**headers, "Cookie": "(hidden)"}


@pytest.mark.parametrize(
    ("parameters", "expected"),
    [
        ({"url": "http://shop/"}, "https and verify: true when sending a secret"),
        ({"url": "http://127.0.0.1/", "proxyUrl": "http://proxy:3128"}, "no proxyUrl when sending a secret"),
        ({"url": "https://shop/", "verify": False}, "https and verify: true when sending a secret"),
        (
            {"url": "https://shop/", "headers": {**SECRET_HEADERS, "hOst": "other"}},
            "no Host header together with a secret",
        ),
    ],
)
def test_a_secret_is_sent_only_to_a_verified_host(parameters: dict[str, Any], expected: str) -> None:
    assert expected in problem_text(type="http", parameters={"headers": SECRET_HEADERS, **parameters})


@pytest.mark.parametrize("name", ["../token", "a/b", "", ".", [5], {}])
def test_a_secret_is_a_file_in_the_folder_of_its_host(name: object) -> None:
    text = problem_text(type="http", parameters={**URL, "headers": {"Authorization": {"valueFrom": name}}})
    assert "or {valueFrom: NAME}" in text


@pytest.mark.parametrize(
    ("fields", "assertions", "allowed"),
    [
        ({}, [], True),
        ({"intervalSeconds": 1}, [], False),
        ({"parameters": {**URL, "method": "POST"}}, [], False),
        ({"parameters": {"url": "http://127.0.0.1:8080", "sequence": [{"path": "/a"}]}}, [], False),
        ({}, [{"proxy": "db", "maxRetryAmplification": 2}], False),
    ],
)
def test_extra_checks_are_allowed_only_where_more_requests_change_nothing(
    fields: dict[str, Any], assertions: list[dict[str, Any]], allowed: bool
) -> None:
    probe = {"name": "shop", "type": "http", "parameters": URL, **fields}
    (resolved_probe,) = resolve_probes(probe, assertions=assertions).steady_state
    assert resolved_probe.allows_extra_checks == allowed


def test_a_service_probe_needs_its_baseline_and_its_recovery() -> None:
    text = problem_text(type="service", parameters={"service": "shop"}, during=["chaos", "after"])
    assert text.startswith("during: chaos, after, before and after")


def test_until_needs_a_probe_that_applies_after_the_faults() -> None:
    steps = [{"name": "slow", "scenario": "latency", "until": "recovered"}]
    page = {"name": "shop", "type": "http", "parameters": URL}
    assert resolve_probes(page, steps=steps).steps[0].until_recovered
    with pytest.raises(InvalidDocument):
        resolve_probes({**page, "during": ["before", "chaos"]}, steps=steps)
    with pytest.raises(InvalidDocument, match="too late"):
        resolve_probes({"name": "shop", "objective": "errors"}, steps=steps)


def test_a_service_probe_names_the_dependency_that_gets_the_fault() -> None:
    calls = {"service": "shop", "dependency": "redis"}
    steps = [{"name": "down", "scenario": "partition", "parameters": calls}]
    for parameters in (dict(calls), {"service": "gateway"}):
        assert resolve_probes({"name": "shop", "type": "service", "parameters": parameters}, steps=steps)
    for parameters in ({"service": "shop"}, {**calls, "dependency": "postgres"}):
        with pytest.raises(InvalidDocument, match="no service probe of shop that names redis"):
            resolve_probes({"name": "shop", "type": "service", "parameters": parameters}, steps=steps)


def test_a_watcher_needs_a_tested_service_and_does_not_stand_in_for_its_probe() -> None:
    calls = {"service": "shop", "dependency": "redis"}
    steps = [{"name": "down", "scenario": "partition", "parameters": calls}]
    watcher = {"name": "others", "type": "service", "parameters": {**calls, "role": "otherInstances"}}
    assert resolve_probes({"name": "shop", "type": "service", "parameters": dict(calls)}, watcher, steps=steps)
    with pytest.raises(InvalidDocument, match="only service probes with a role"):
        resolve_probes(watcher, steps=steps)
    with pytest.raises(InvalidDocument, match="no service probe of shop that names redis"):
        resolve_probes({"name": "shop", "type": "service", "parameters": {"service": "shop"}}, watcher, steps=steps)
