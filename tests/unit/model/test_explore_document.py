"""Tests of `spec.explore`: what it resolves to, and what is refused."""

from __future__ import annotations

from typing import Any

import pytest

from raftchaos.errors import InvalidDocument
from raftchaos.model.explore.findings import Exploration
from raftchaos.model.loader import parse_submission
from raftchaos.model.redaction import fault_view, redact_experiment
from raftchaos.model.state.resolved import ProbePhase, ResolvedOrchestration
from raftchaos.records.record import from_plain, pack, unpack

LOAD = [{"name": "shoppers", "url": "http://shop/", "requestsPerSecond": 10}]
EXPECTATION = {"errorShareBelow": 0.03, "latency": {"belowMs": 800}}
BEFORE_AND_AFTER = (ProbePhase.BEFORE, ProbePhase.AFTER)
ALL_PHASES = tuple(ProbePhase)


def resolve_search(explore: dict[str, Any] | None = None, **spec: Any) -> ResolvedOrchestration:
    spec = {"explore": {"entry": "shop", "proxies": ["stock", "redis"], **(explore or {})}, **spec}
    document = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosOrchestration", "metadata": {"name": "x"}, "spec": spec}
    return parse_submission(document, "x.yaml")


def resolve_exploration(explore: dict[str, Any] | None = None, **spec: Any) -> Exploration:
    exploration = resolve_search(explore, **spec).explore
    assert exploration is not None
    return exploration


def traffic(expect: dict[str, Any], **parameters: str) -> dict[str, Any]:
    return {
        "name": " ".join(["of", *parameters.values()]),
        "type": "traffic",
        "parameters": parameters,
        "expect": expect,
    }


def fault(type_: str, **parameters: Any) -> dict[str, Any]:
    return {"name": "bad", "type": type_, "parameters": parameters}


def test_an_entry_and_its_proxies_define_a_complete_search() -> None:
    experiment = resolve_search({"everybody": ["redis"], "known": [["redis.slow", "stock.down"]]})
    search = experiment.explore
    [step] = experiment.steps
    [probe] = experiment.steady_state
    assert search is not None
    assert [(str(candidate), candidate.type, candidate.everybody) for candidate in search.candidates] == [
        ("stock down", "http_error", False),
        ("stock slow", "latency", False),
        ("redis down", "reset_peer", True),
        ("redis slow", "latency", True),
    ]
    assert (search.known, search.customers_share, search.error_share, search.late_ms) == (((0, 3),), 0.05, 0.01, None)
    assert from_plain(step.faults[0].parameters["exploration"], Exploration) == search
    assert (probe.type, probe.parameters, probe.during) == ("traffic", {"proxy": "shop"}, ALL_PHASES)
    assert unpack(experiment.packed, ResolvedOrchestration).digest == experiment.digest


def test_a_fault_may_be_for_some_proxies() -> None:
    faults = [{**fault("redis_error"), "proxies": ["redis"]}, {"name": "slow", "type": "latency"}]
    exploration = resolve_exploration({"everybody": ["redis"], "faults": faults})
    assert [*map(str, exploration.candidates)] == ["stock slow", "redis bad", "redis slow"]


@pytest.mark.parametrize(
    ("spec", "share", "late_ms", "during"),
    [
        ({"steadyState": [traffic(EXPECTATION, proxy="shop")]}, 0.05, 800, [ALL_PHASES]),
        ({"steadyState": [traffic(EXPECTATION)]}, 0.05, 800, [BEFORE_AND_AFTER, ALL_PHASES]),
        ({"steadyState": [traffic(EXPECTATION, proxy="stock")]}, 0.05, None, [BEFORE_AND_AFTER, ALL_PHASES]),
        (
            {"steadyState": [traffic({"requestsPerSecondAbove": 5}, proxy="shop")]},
            0.05,
            None,
            [BEFORE_AND_AFTER, ALL_PHASES],
        ),
        ({"load": LOAD}, 1, None, [BEFORE_AND_AFTER]),
        (
            {"load": LOAD, "steadyState": [traffic(EXPECTATION, load="shoppers")]},
            1,
            800,
            [BEFORE_AND_AFTER, BEFORE_AND_AFTER],
        ),
        (
            {"load": LOAD, "steadyState": [traffic(EXPECTATION, load="shoppers")], "safety": {"customersPercent": 50}},
            0.5,
            800,
            [BEFORE_AND_AFTER, ALL_PHASES],
        ),
    ],
)
def test_no_probe_counts_participants(
    spec: dict[str, Any], share: float, late_ms: float | None, during: list[tuple[ProbePhase, ...]]
) -> None:
    experiment = resolve_search(**spec)
    assert experiment.explore is not None
    assert (experiment.explore.customers_share, experiment.explore.late_ms) == (share, late_ms)
    assert experiment.explore.error_share == (0.03 if late_ms else 0.01)
    assert [probe.during for probe in experiment.steady_state] == during


def test_look_only_runs_no_probes_or_hooks_and_ends_soon() -> None:
    hook = {"name": "tell", "at": ["start"], "type": "http", "parameters": {"url": "http://chat/"}}
    experiment = resolve_search({"lookOnly": True}, steadyState=[traffic(EXPECTATION, proxy="shop")], hooks=[hook])
    assert (experiment.steady_state, experiment.hooks, experiment.deadline_seconds) == ((), (), 90)
    assert experiment.explore is not None
    assert (experiment.explore.look_only, experiment.explore.late_ms) == (True, 800)


def test_fault_secrets_are_redacted_and_a_search_without_any_is_unchanged() -> None:
    experiment = resolve_search({"faults": [fault("http_error", headers={"Set-Cookie": "hush"})]})
    assert b"hush" in experiment.packed
    assert b"hush" not in redact_experiment(experiment).packed
    assert b"hush" not in pack(fault_view("explore", experiment.steps[0].faults[0].parameters))
    assert redact_experiment(resolve_search()).digest == resolve_search().digest


@pytest.mark.parametrize(
    ("explore", "spec", "path", "expected"),
    [
        ({"proxies": ["stock", "shop"]}, {}, "explore.proxies[1]", "which is the entry"),
        ({"proxies": []}, {}, "explore.proxies", "at least one"),
        ({"everybody": ["reddis"]}, {}, "explore.everybody[0]", "redis"),
        ({"known": [["stock.dwon"]]}, {}, "explore.known[0][0]", "stock.down"),
        ({"known": [["stock.down", "stock.slow"]]}, {}, "explore.known[0]", "at most one fault per proxy"),
        ({"known": ["stock.down"]}, {}, "explore.known[0]", "[[a.down], [b.down]] are two"),
        ({}, {"safety": {"deadlineSeconds": 5}}, "safety.deadlineSeconds", "at least 20"),
        ({"identity": "none"}, {}, "explore.identity", "raftchaos scan"),
        ({"identity": "Content-Length"}, {}, "explore.identity", "baggage"),
        ({"identity": "traceparent"}, {}, "explore.identity", "tracestate"),
        ({"atOnce": 4}, {}, "explore.atOnce", "at most 3"),
        ({"faults": [fault("latency", match={"path": "/a"})]}, {}, "explore.faults[0]", "without match"),
        ({"faults": [fault("latency", probability=0.5)]}, {}, "explore.faults[0]", "without probability"),
        ({"faults": [fault("latency", sample={"percent": 5})]}, {}, "explore.faults[0]", "without sample"),
        (
            {"faults": [fault("latency", pulse={"activeSeconds": 1, "dormantSeconds": 1})]},
            {},
            "explore.faults[0]",
            "without pulse",
        ),
        ({"faults": [fault("latency", latencyMs=-1)]}, {}, "explore.faults[0].parameters.latencyMs", "at least 0"),
        ({"faults": [fault("cpu_load")]}, {}, "explore.faults[0]", "one of the types"),
        ({"faults": [fault("explore")]}, {}, "explore.faults[0].type", "unknown fault"),
        ({"faults": [fault("redis_error")], "everybody": ["redis"]}, {}, "explore.faults[0]", "`everybody`"),
        ({"faults": [fault("latency"), fault("http_error")]}, {}, "explore.faults[1].name", "again"),
        ({"faults": [{**fault("latency"), "proxies": ["stock"]}]}, {}, "explore.proxies[1]", "gets no fault"),
        ({"proxies": [f"{'p' * 50}{n}" for n in range(64)]}, {}, "explore", "too large"),
        ({}, {"steps": [{"name": "a", "scenario": "latency"}]}, "steps", "both steps and explore"),
        ({}, {"targetPods": {"namespace": "shop"}}, "targetPods", "nodes"),
        ({}, {"targetNodes": {"count": 1}}, "targetNodes", "names or selector"),
        ({}, {"rollout": {"stages": [1, 2]}}, "rollout", "customersPercent"),
        (
            {},
            {"load": [{"name": "a", "command": ["put"], "requestsPerSecond": 1, "ledger": {"read": {"file": "done"}}}]},
            "load",
            "a load of jobs",
        ),
        ({}, {"maxIterations": 2}, "maxIterations", "schedule"),
        ({}, {"coordinationMode": "sequential"}, "coordinationMode", "parallel"),
        ({}, {"safety": {"abortOnHealthBelow": 50}}, "safety.abortOnHealthBelow", "requests with injected faults"),
        ({}, {"safety": {"deadlineSeconds": 100_000}}, "safety.deadlineSeconds", "a day"),
        (
            {},
            {"steadyState": [{**traffic(EXPECTATION), "during": ["chaos"]}]},
            "steadyState[0].during",
            "requests with injected faults",
        ),
    ],
)
def test_an_unsupported_search_is_refused_with_one_problem(
    explore: dict[str, Any], spec: dict[str, Any], path: str, expected: str
) -> None:
    with pytest.raises(InvalidDocument) as caught:
        resolve_search(explore, **spec)
    assert [problem["path"] for problem in caught.value.details["problems"]] == [f"spec.{path}"]
    assert expected in str(caught.value)


def test_search_limits_are_refused_for_steps() -> None:
    spec = {"steps": [{"name": "a", "scenario": "latency"}], "safety": {"customersPercent": 5}}
    document = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosOrchestration", "metadata": {"name": "x"}, "spec": spec}
    with pytest.raises(InvalidDocument, match="a limit that applies only to searches"):
        parse_submission(document, "x.yaml")
