"""The steady state of a document: what is taken, with which defaults, and what is refused in which words."""

from __future__ import annotations

from copy import deepcopy
from typing import Any

import pytest
import yaml

from raftchaos.errors import InvalidDocument
from raftchaos.model.loader import load_documents, resolve
from raftchaos.model.probes import PROBES, probe_type
from raftchaos.model.redaction import redact_experiment
from raftchaos.model.schema.json_schema import schema_of
from raftchaos.model.spec.steady_state import Probe
from raftchaos.model.state.resolved import ProbePhase, ResolvedOrchestration, ResolvedProbe, SourcePolicy, TargetRule

URL = {"url": "http://shop"}


def resolved(*probes: dict[str, Any], **spec: Any) -> ResolvedOrchestration:
    steps = [{"name": "slow", "scenario": "latency"}]
    document = {
        "apiVersion": "raftchaos.io/v1",
        "kind": "ChaosOrchestration",
        "metadata": {"name": "test"},
        "spec": {"steps": steps, "steadyState": list(probes), **spec},
    }
    return resolve(load_documents(yaml.safe_dump(document), "test.yaml"))[0]


def problem(**probe: Any) -> str:
    """Path, what was found and what was expected of the only problem with a probe."""
    with pytest.raises(InvalidDocument) as caught:
        resolved({"name": "shop", **probe})
    (told,) = caught.value.details["problems"]
    assert told["line"] is not None
    meant = f"; {told['suggestion']}?" if told["suggestion"] else ""
    return f"{told['path'].removeprefix('spec.steadyState[0].')}: {told['found']}, {told['expected']}{meant}"


def test_the_shortest_probe_has_all_defaults() -> None:
    (probe,) = resolved({"name": "shop", "type": "http", "parameters": URL}).steady_state
    assert probe == ResolvedProbe(
        "shop", "http", {**URL, "method": "GET", "verify": True, "keepAlive": False}, {"errorShareBelow": 0.05}
    )
    assert probe.during == tuple(ProbePhase)
    assert probe.source_nodes is SourcePolicy.ONE


def test_every_field_arrives() -> None:
    said = {
        "name": "shop",
        "type": "http",
        "parameters": {**URL, "method": "POST", "body": {"a": 1}, "headers": {"X-Test": "1"}, "caFile": "/ca.pem"},
        "expect": {
            "errorShareBelow": 0.1,
            "status": ["2xx", 404],
            "belowMs": 300.0,
            "body": {"jsonPath": "$.up", "equals": True},
        },
        "during": ["after", "before"],
        "from": {"selector": {"zone": "a"}},
        "intervalSeconds": 0.5,
        "timeoutSeconds": 0.4,
        "hiccupSeconds": 20,
        "failureThreshold": 5,
        "successThreshold": 2,
    }
    found = resolved(said, recoverWithinSeconds=20)
    assert found.recover_within_seconds == 20
    (probe,) = found.steady_state
    assert probe.parameters == {**said["parameters"], "body": '{"a": 1}', "verify": True, "keepAlive": False}
    assert probe.expect == said["expect"]
    assert probe.during == (ProbePhase.BEFORE, ProbePhase.AFTER)
    assert probe.source_nodes == TargetRule(selector={"zone": "a"})
    assert (probe.interval_seconds, probe.timeout_seconds, probe.hiccup_seconds) == (0.5, 0.4, 20)
    assert (probe.failure_threshold, probe.success_threshold) == (5, 2)


def test_a_tolerated_burst_may_stand_among_the_parameters_as_it_did_for_traffic() -> None:
    said = {"type": "traffic", "expect": {"errorShareBelow": 0.1}}
    old = resolved({"name": "shop", **said, "parameters": {"proxy": "shop", "hiccupSeconds": 12}})
    new = resolved({"name": "shop", **said, "parameters": {"proxy": "shop"}, "hiccupSeconds": 12})
    assert old == new
    assert new.steady_state[0].hiccup_seconds == 12


@pytest.mark.parametrize("name", PROBES)
def test_a_type_says_all_about_itself(name: str) -> None:
    """Its example is valid, and what it takes is described for the schema."""
    probe = probe_type(name)
    assert probe.type == name
    assert resolved({"name": "x", "type": name, **probe.example}).steady_state[0].type == name
    for part in (probe.parameters, probe.expect):
        properties = schema_of(part)["properties"]
        assert all(entry["description"] for entry in properties.values())


def test_documents_know_every_type() -> None:
    assert schema_of(Probe)["properties"]["type"]["enum"] == list(PROBES)


KEPT = {"Authorization": {"valueFrom": "shop-token"}}
HTTP: dict[str, Any] = {"type": "http", "parameters": URL}
PROMETHEUS: dict[str, Any] = {"type": "prometheus", "parameters": {**URL, "query": "up"}}
FILE: dict[str, Any] = {"type": "file", "parameters": {"path": "/a"}}
TRAFFIC: dict[str, Any] = {"type": "traffic", "expect": {"errorShareBelow": 0.1}}

REFUSED: list[tuple[dict[str, Any], str]] = [
    ({"type": "htp"}, 'type: the text "htp", traffic, http, tcp'),
    ({"type": "http"}, "parameters.url: nothing, this field"),
    ({**HTTP, "expct": {}}, "expct: an unknown field"),
    (
        {**HTTP, "parameters": {**URL, "metod": "GET"}},
        "one of url, headers, caFile, verify, proxyUrl, method, body, keepAlive; method?",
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
    ({**HTTP, "expect": {"belowMs": 2000}}, "expect.belowMs: 2000, but the timeout is 1000 ms"),
    ({**HTTP, "from": "target"}, 'from: the text "target", one, targets, {names'),
    ({**HTTP, "from": {"names": []}}, "from: names, one, targets, {names"),
    ({**HTTP, "during": ["befor"]}, 'during[0]: the text "befor", before, chaos or after; before?'),
    ({**HTTP, "during": []}, "during: an empty list, at least one entry"),
    ({**HTTP, "successThreshold": 90}, "successThreshold: 90, which takes 90 s at this interval, but recoverWithin"),
    ({**HTTP, "intervalSeconds": 90, "during": ["after"]}, "successThreshold: 1, which takes 90 s at this interval"),
    ({**HTTP, "intervalSeconds": 90, "during": ["chaos"]}, "too short to see whether the service survives it"),
    ({**PROMETHEUS}, "expect: an empty mapping, above, below or equals"),
    ({"type": "alert", "parameters": {"url": "http://shop/stop?", "names": ["a"]}}, "a url without ? and #"),
    ({"type": "alert", "parameters": {"url": "http://shop/stop#", "names": ["a"]}}, "a url without ? and #"),
    ({**PROMETHEUS, "expect": {"above": 5, "below": 3}}, "no value can satisfy both"),
    ({**PROMETHEUS, "expect": {"above": 5, "equals": 3}}, "either equals or a range"),
    ({"type": "traffic"}, "expect: an empty mapping, at least one expectation, such as errorShareBelow: 0.01"),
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


@pytest.mark.parametrize(("probe", "told"), REFUSED, ids=lambda value: value if isinstance(value, str) else "")
def test_what_makes_no_sense_is_refused(probe: dict[str, Any], told: str) -> None:
    assert told in problem(**probe)


def test_names_are_unique() -> None:
    one = {"name": "shop", **HTTP}
    with pytest.raises(InvalidDocument, match=r"again \(as in steadyState\[0\]\), expected a probe with a unique name"):
        resolved(one, deepcopy(one))


def test_a_header_may_name_a_secret_of_the_peer() -> None:
    """People see the name, and never a value."""
    headers = {"Authorization": {"valueFrom": "shop-token"}, "Cookie": "a=b"}
    found = resolved({"name": "shop", "type": "http", "parameters": {"url": "https://shop/", "headers": headers}})
    assert found.steady_state[0].parameters["headers"] == headers
    (seen,) = redact_experiment(found).steady_state
    assert seen.parameters["headers"] == {**headers, "Cookie": "(hidden)"}


@pytest.mark.parametrize(
    ("more", "told"),
    [
        ({"url": "http://127.0.0.1/"}, "https and verify: true when sending a secret"),
        ({"url": "https://shop/", "verify": False}, "https and verify: true when sending a secret"),
        ({"url": "https://shop/", "headers": {**KEPT, "hOst": "other"}}, "no Host header together with a secret"),
    ],
)
def test_a_secret_goes_only_to_who_proves_to_be_its_host(more: dict[str, Any], told: str) -> None:
    assert told in problem(type="http", parameters={"headers": KEPT, **more})


@pytest.mark.parametrize("name", ["../token", "a/b", "", ".", 5, {}])
def test_a_secret_is_a_file_in_the_folder_of_its_host(name: object) -> None:
    told = problem(type="http", parameters={**URL, "headers": {"Authorization": {"valueFrom": name}}})
    assert "or {valueFrom: NAME}" in told
