"""`spec.explore`: what it resolves to, and what is refused."""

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
FAST = {"errorShareBelow": 0.03, "latency": {"belowMs": 800}}
AROUND = (ProbePhase.BEFORE, ProbePhase.AFTER)
ALWAYS = tuple(ProbePhase)


def resolved(explore: dict[str, Any] | None = None, **spec: Any) -> ResolvedOrchestration:
    spec = {"explore": {"entry": "shop", "proxies": ["stock", "redis"], **(explore or {})}, **spec}
    document = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosOrchestration", "metadata": {"name": "x"}, "spec": spec}
    return parse_submission(document, "x.yaml")


def explored(explore: dict[str, Any] | None = None, **spec: Any) -> Exploration:
    found = resolved(explore, **spec).explore
    assert found is not None
    return found


def traffic(expect: dict[str, Any], **parameters: str) -> dict[str, Any]:
    return {
        "name": " ".join(["of", *parameters.values()]),
        "type": "traffic",
        "parameters": parameters,
        "expect": expect,
    }


def fault(type_: str, **parameters: Any) -> dict[str, Any]:
    return {"name": "bad", "type": type_, "parameters": parameters}


def test_an_entry_and_its_proxies_are_a_whole_search() -> None:
    found = resolved({"everybody": ["redis"], "known": [["redis.slow", "stock.down"]]})
    search, [step], [probe] = found.explore, found.steps, found.steady_state
    assert search is not None
    assert [(str(one), one.type, one.everybody) for one in search.candidates] == [
        ("stock down", "http_error", False),
        ("stock slow", "latency", False),
        ("redis down", "reset_peer", True),
        ("redis slow", "latency", True),
    ]
    assert (search.known, search.customers_share, search.error_share, search.late_ms) == (((0, 3),), 0.05, 0.01, None)
    assert from_plain(step.faults[0].parameters["exploration"], Exploration) == search
    assert (probe.type, probe.parameters, probe.during) == ("traffic", {"proxy": "shop"}, ALWAYS)
    assert unpack(found.packed, ResolvedOrchestration).digest == found.digest


def test_a_fault_may_be_for_some_proxies() -> None:
    faults = [{**fault("redis_error"), "proxies": ["redis"]}, {"name": "slow", "type": "latency"}]
    found = explored({"everybody": ["redis"], "faults": faults})
    assert [*map(str, found.candidates)] == ["stock slow", "redis bad", "redis slow"]


@pytest.mark.parametrize(
    ("spec", "share", "late_ms", "during"),
    [
        ({"steadyState": [traffic(FAST, proxy="shop")]}, 0.05, 800, [ALWAYS]),
        ({"steadyState": [traffic(FAST)]}, 0.05, 800, [AROUND, ALWAYS]),
        ({"steadyState": [traffic(FAST, proxy="stock")]}, 0.05, None, [AROUND, ALWAYS]),
        ({"steadyState": [traffic({"requestsPerSecondAbove": 5}, proxy="shop")]}, 0.05, None, [AROUND, ALWAYS]),
        ({"load": LOAD}, 1, None, [AROUND]),
        ({"load": LOAD, "steadyState": [traffic(FAST, load="shoppers")]}, 1, 800, [AROUND, AROUND]),
        (
            {"load": LOAD, "steadyState": [traffic(FAST, load="shoppers")], "safety": {"customersPercent": 50}},
            0.5,
            800,
            [AROUND, ALWAYS],
        ),
    ],
)
def test_no_probe_counts_those_who_take_part(
    spec: dict[str, Any], share: float, late_ms: float | None, during: list[tuple[ProbePhase, ...]]
) -> None:
    found = resolved(**spec)
    assert found.explore is not None
    assert (found.explore.customers_share, found.explore.late_ms) == (share, late_ms)
    assert found.explore.error_share == (0.03 if late_ms else 0.01)
    assert [probe.during for probe in found.steady_state] == during


def test_a_look_asks_and_calls_nothing_and_ends_soon() -> None:
    hook = {"name": "tell", "at": ["start"], "type": "http", "parameters": {"url": "http://chat/"}}
    found = resolved({"lookOnly": True}, steadyState=[traffic(FAST, proxy="shop")], hooks=[hook])
    assert (found.steady_state, found.hooks, found.deadline_seconds) == ((), (), 90)
    assert found.explore is not None
    assert (found.explore.look_only, found.explore.late_ms) == (True, 800)


def test_people_see_no_secret_of_a_fault_and_what_has_none_can_run_again() -> None:
    found = resolved({"faults": [fault("http_error", headers={"Set-Cookie": "hush"})]})
    assert b"hush" in found.packed
    assert b"hush" not in redact_experiment(found).packed
    assert b"hush" not in pack(fault_view("explore", found.steps[0].faults[0].parameters))
    assert redact_experiment(resolved()).digest == resolved().digest


@pytest.mark.parametrize(
    ("explore", "spec", "path", "words"),
    [
        ({"proxies": ["stock", "shop"]}, {}, "explore.proxies[1]", "which is the entry"),
        ({"proxies": []}, {}, "explore.proxies", "at least one"),
        ({"everybody": ["reddis"]}, {}, "explore.everybody[0]", "redis"),
        ({"known": [["stock.dwon"]]}, {}, "explore.known[0][0]", "stock.down"),
        ({"known": [["stock.down", "stock.slow"]]}, {}, "explore.known[0]", "at most one fault per proxy"),
        ({"known": ["stock.down"]}, {}, "explore.known[0]", "[[a.down], [b.down]] are two"),
        ({}, {"safety": {"deadlineSeconds": 5}}, "safety.deadlineSeconds", "at least 20"),
        ({"identity": "none", "lookOnly": True}, {}, "explore.lookOnly", "an `identity` header"),
        ({"identity": "none", "errorTexts": ["oops"]}, {}, "explore.errorTexts", "expect.body"),
        ({"identity": "none"}, {"safety": {"customersPercent": 5}}, "safety.customersPercent", "100"),
        ({"identity": "none", "durationSeconds": 9}, {}, "explore.durationSeconds", "at least 10"),
        ({"identity": "none", "proxies": list("abcdefghijk")}, {}, "explore", "a lower atOnce"),
        ({"identity": "none", "proxies": ["a"], "known": [["a.down"], ["a.slow"]]}, {}, "explore", "at least one"),
        ({"durationSeconds": 20}, {}, "explore.durationSeconds", "identity: none"),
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
        ({}, {"maxIterations": 2}, "maxIterations", "schedule"),
        ({}, {"coordinationMode": "sequential"}, "coordinationMode", "parallel"),
        ({}, {"safety": {"abortOnHealthBelow": 50}}, "safety.abortOnHealthBelow", "requests with injected faults"),
        ({}, {"safety": {"deadlineSeconds": 100_000}}, "safety.deadlineSeconds", "a day"),
        (
            {},
            {"steadyState": [{**traffic(FAST), "during": ["chaos"]}]},
            "steadyState[0].during",
            "requests with injected faults",
        ),
    ],
)
def test_what_a_search_cannot_do_is_one_problem(
    explore: dict[str, Any], spec: dict[str, Any], path: str, words: str
) -> None:
    with pytest.raises(InvalidDocument) as refused:
        resolved(explore, **spec)
    assert [one["path"] for one in refused.value.details["problems"]] == [f"spec.{path}"]
    assert words in str(refused.value)


def test_steps_have_no_limits_of_a_search() -> None:
    spec = {"steps": [{"name": "a", "scenario": "latency"}], "safety": {"customersPercent": 5}}
    document = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosOrchestration", "metadata": {"name": "x"}, "spec": spec}
    with pytest.raises(InvalidDocument, match="a limit that applies only to searches"):
        parse_submission(document, "x.yaml")
