"""Tests of valid documents: their meaning, their defaults, and that nothing is lost on the way to a cluster."""

import json
from typing import Any

import msgpack
import pytest
import yaml
from hypothesis import given, settings
from hypothesis import strategies as st

from raftchaos.common import limits
from raftchaos.common.errors import InvalidDocument
from raftchaos.common.node_selection import TargetRule
from raftchaos.common.records.record import from_plain, pack, to_plain, unpack
from raftchaos.common.schema import syntax, yaml_loader
from raftchaos.common.schema.errors import Problems
from raftchaos.experiments.resolved import OnNoTargets, ResolvedOrchestration, SafetyLimits, seed_of_name
from raftchaos.experiments.spec.documents import ChaosOrchestration, ChaosScenario
from raftchaos.experiments.statuses import CoordinationMode
from raftchaos.experiments.validation.document import referenced_documents
from raftchaos.experiments.validation.loader import load_documents, load_files, parse_submission, resolve
from tests.support.documents import MINIMAL_DOCUMENT, resolve_experiment
from tests.support.sweeps import sweep

SCENARIO = """\
apiVersion: raftchaos.io/v1
kind: ChaosScenario
metadata: {name: slow-backend}
spec:
  faults:
    - {type: latency, parameters: {latencyMs: 300, jitterMs: 20}}
    - {type: http_error, parameters: {statusCode: 500, probability: 0.5}}
"""


def orchestration(**spec: Any) -> dict[str, Any]:
    spec.setdefault("steps", [{"name": "one", "scenario": "latency"}])
    return {
        "apiVersion": "raftchaos.io/v1",
        "kind": "ChaosOrchestration",
        "metadata": {"name": "test"},
        "spec": spec,
    }


def test_the_shortest_spec_means_all_nodes_all_proxies_100_ms_60_seconds() -> None:
    resolved = resolve_experiment(MINIMAL_DOCUMENT)
    (step,) = resolved.steps
    assert step.faults[0].type == "latency"
    assert step.faults[0].parameters["latencyMs"] == 100
    assert "proxy" not in step.faults[0].parameters
    assert (step.duration_seconds, step.delay_before_seconds, step.continue_on_failure, step.retries) == (
        60,
        0,
        False,
        1,
    )
    assert resolved.mode is CoordinationMode.PARALLEL
    assert resolved.targets == TargetRule()
    assert resolved.limits == SafetyLimits()
    assert resolved.deadline_seconds == limits.DEFAULT_DEADLINE
    assert resolved.on_no_targets is OnNoTargets.FAIL
    assert resolved.seed == seed_of_name("shortest") == 3894701509050598


def test_every_field_reaches_the_resolved_orchestration() -> None:
    resolved = parse_submission(
        orchestration(
            description="d",
            coordinationMode="peerToPeer",
            targetNodes={
                "selector": {"zone": "eu-1", "kubernetes.io/arch": "amd64"},
                "count": 3,
                "onNoTargets": "skip",
            },
            steps=[
                {
                    "name": "slow payments",
                    "scenario": "latency",
                    "durationSeconds": 30,
                    "delayBeforeSeconds": 1.5,
                    "continueOnFailure": True,
                    "retries": 4,
                    "parameters": {"proxy": "payments", "latencyMs": 7, "direction": "both"},
                }
            ],
            safety={"maxNodes": 2, "maxPercent": 50, "abortOnHealthBelow": 40, "deadlineSeconds": 900},
            seed=7,
        ),
        "request",
    )
    assert msgpack.unpackb(pack(resolved)) == {
        "name": "test",
        "mode": "peerToPeer",
        "targets": {
            "selector": {"zone": "eu-1", "kubernetes.io/arch": "amd64"},
            "count": 3,
        },
        "steps": [
            {
                "name": "slow payments",
                "scenario": "latency",
                "faults": [
                    {
                        "type": "latency",
                        "parameters": {
                            "proxy": ["payments"],
                            "probability": 1.0,
                            "addFaultHeader": False,
                            "latencyMs": 7.0,
                            "jitterMs": 0.0,
                            "distribution": "uniform",
                            "everyEvent": False,
                            "direction": "both",
                        },
                    }
                ],
                "durationSeconds": 30.0,
                "delayBeforeSeconds": 1.5,
                "continueOnFailure": True,
                "retries": 4,
                "backoffSeconds": 1.0,
                "disabledSafeguards": [],
                "stage": None,
                "podRules": [],
                "pods": [],
                "when": None,
                "retarget": False,
                "impersonation": None,
            }
        ],
        "limits": {"maxNodes": 2, "maxPercent": 50},
        "deadlineSeconds": 900.0,
        "seed": 7,
        "description": "d",
        "onNoTargets": "skip",
        "steadyState": [
            {
                "name": "health",
                "type": "health",
                "parameters": {},
                "expect": {"above": 40.0},
                "during": ["before", "chaos"],
                "sourceNodes": "targets",
                "intervalSeconds": 5.0,
            }
        ],
    }


def test_a_health_limit_is_accepted_for_short_steps() -> None:
    """If a step is too short for three samples in a row, the probe still checks the service before the step."""
    short_step = {
        "name": "slow",
        "scenario": "latency",
        "durationSeconds": 3,
        "parameters": {"proxy": "p", "latencyMs": 1},
    }
    resolved = parse_submission(orchestration(steps=[short_step], safety={"abortOnHealthBelow": 40}), "request")
    assert [probe.name for probe in resolved.steady_state] == ["health"]


@pytest.mark.parametrize("parser", ["C", "Python"])
def test_plain_scalars_follow_yaml_1_2(parser: str, monkeypatch: pytest.MonkeyPatch) -> None:
    if parser == "Python":
        monkeypatch.setattr(syntax, "_LOADER", yaml.SafeLoader)
    text = (
        "a: [yes, no, on, off, y, 1:30, 2001-01-01, 1_000, '5', \"true\", =, .5e, 0b1]\n"
        "b: [true, False, TRUE, null, ~, null, 007, -5, +5, 0o17, 0x1F, 1., .5, 1e3, -1.5E-2, .inf, -.inf]\n"
        "c:\non: x\n"
        "d: |\n  5\n"
    )
    problems = Problems()
    (document,) = yaml_loader.read_yaml(text, "a.yaml", problems)
    assert problems.recorded == []
    assert document.data == {
        "a": ["yes", "no", "on", "off", "y", "1:30", "2001-01-01", "1_000", "5", "true", "=", ".5e", "0b1"],
        "b": [
            True,
            False,
            True,
            None,
            None,
            None,
            7,
            -5,
            5,
            15,
            31,
            1.0,
            0.5,
            1000.0,
            -0.015,
            float("inf"),
            -float("inf"),
        ],
        "c": None,
        "on": "x",
        "d": "5\n",
    }
    assert [type(value) for value in document.data["b"][:4]] == [bool, bool, bool, type(None)]
    assert document.origin.line(("on",)) == 4
    assert document.origin.line(("a", 3, "nowhere")) == 1


def test_bytes_with_a_byte_order_mark_and_several_documents() -> None:
    documents = load_documents(
        b"\xef\xbb\xbf---\n" + MINIMAL_DOCUMENT.encode() + b"---\n# nothing\n---\n" + SCENARIO.encode(), "a"
    )
    assert [(document.kind, document.name) for document in documents] == [
        ("ChaosOrchestration", "shortest"),
        ("ChaosScenario", "slow-backend"),
    ]
    assert isinstance(documents[0].model, ChaosOrchestration)
    assert isinstance(documents[1].model, ChaosScenario)
    assert documents[1].origin.line(("spec", "faults", 1)) == 16


def test_step_parameters_override_those_of_each_fault_that_has_them() -> None:
    text = MINIMAL_DOCUMENT.replace(
        "scenario: latency", "scenario: slow-backend, parameters: {proxy: [a, b], latencyMs: 5, probability: 0.25}"
    )
    (step,) = resolve_experiment(text + "---\n" + SCENARIO).steps
    assert step.scenario == "slow-backend"
    latency, error = (fault.parameters for fault in step.faults)
    assert latency.items() >= {"latencyMs": 5.0, "jitterMs": 20.0, "probability": 0.25}.items()
    assert error.items() >= {"statusCode": 500, "probability": 0.25}.items()
    assert latency["proxy"] == error["proxy"] == ["a", "b"]


def test_combined_faults_target_the_processes_of_pods_like_single_ones() -> None:
    faults = [{"type": "cpu_load"}, {"type": "process_pause"}]
    combined_step = {"name": "both", "faults": faults, "targetPods": {"selector": {"app": "web"}}}
    [step] = parse_submission(orchestration(steps=[combined_step]), "").steps
    assert step.faults[1].parameters["name"] == "*"


def test_status_codes_of_a_step_replace_the_status_code_of_a_scenario() -> None:
    text = MINIMAL_DOCUMENT.replace(
        "scenario: latency", "scenario: slow-backend, parameters: {statusCodes: [502, 504]}"
    )
    (step,) = resolve_experiment(text + "---\n" + SCENARIO).steps
    parameters = step.faults[1].parameters
    assert (parameters["statusCodes"], parameters["probability"]) == ([502, 504], 0.5)
    assert "statusCode" not in parameters


def test_scenarios_of_other_files_are_found_and_take_the_place_of_built_in_ones() -> None:
    experiment = MINIMAL_DOCUMENT.replace("scenario: latency", "scenario: slow-network")
    assert resolve_experiment(experiment).steps[0].faults[0].parameters["latencyMs"] == 300
    custom_scenario = SCENARIO.replace("slow-backend", "slow-network").replace("300", "1")
    (resolved,) = resolve(load_files([("a.yaml", experiment), ("b.yaml", custom_scenario)]))
    assert resolved.steps[0].faults[0].parameters["latencyMs"] == 1


def test_resolving_without_the_scenario_reports_it_as_missing() -> None:
    experiment = MINIMAL_DOCUMENT.replace("scenario: latency", "scenario: slow-backend")
    documents = load_files([("a.yaml", experiment), ("b.yaml", SCENARIO)])
    with pytest.raises(InvalidDocument) as caught:
        resolve(documents[:1])
    (problem,) = caught.value.details["problems"]
    assert (problem["file"], problem["line"], problem["path"]) == ("a.yaml", 5, "spec.steps[0].scenario")
    assert problem["code"] == "unknown-reference"


def test_a_submission_carries_the_scenarios_it_uses_and_resolves_to_the_same() -> None:
    experiment = MINIMAL_DOCUMENT.replace("scenario: latency", "scenario: slow-backend")
    unused = SCENARIO.replace("slow-backend", "unused")
    documents = load_documents("---\n".join([experiment, SCENARIO, unused]), "a.yaml")
    referenced = referenced_documents(documents[0], documents)
    assert [scenario.name for scenario in referenced] == ["slow-backend"]
    submitted = json.loads(json.dumps([documents[0].data, *(scenario.data for scenario in referenced)]))
    assert parse_submission(submitted[0], "request", submitted[1:]) == resolve(documents)[0]


@pytest.mark.parametrize(
    ("data", "path", "part"),
    [
        (None, "(document)", "nothing (null)"),
        ([], "(document)", "an empty list"),
        ("x", "(document)", "a mapping"),
        ({"kind": "ChaosScenario"}, "apiVersion", "nothing"),
        (orchestration(seed=True), "spec.seed", "found true"),
        (orchestration(seed=2**53), "spec.seed", "9007199254740991"),
        (
            orchestration(steps=[{"name": "a", "scenario": "latency", "durationSeconds": 10**400}]),
            "spec.steps[0].durationSeconds",
            "digits",
        ),
        (
            orchestration(steps=[{"name": "a", "scenario": "latency", "durationSeconds": float("nan")}]),
            "spec.steps[0].durationSeconds",
            "nan",
        ),
        (orchestration(steps=[5, {"name": "a", "scenario": "latency"}]), "spec.steps[0]", "a mapping"),
        (orchestration(steps={"a": 1}), "spec.steps", "a list"),
        (orchestration(seed=-1), "spec.seed", "at least 0"),
        (yaml.safe_load(SCENARIO), "kind", "ChaosOrchestration"),
    ],
)
def test_invalid_data_is_reported_with_paths_and_without_lines(data: object, path: str, part: str) -> None:
    with pytest.raises(InvalidDocument) as caught:
        parse_submission(data, "request")
    (problem, *_) = [candidate for candidate in caught.value.details["problems"] if candidate["path"] == path]
    assert problem["line"] is None
    assert part in f"found {problem['found']}, expected {problem['expected']}"
    assert f"request: {path}: found" in caught.value.message


def test_data_that_nests_deeper_than_python_does_is_refused() -> None:
    deep: list[Any] = []
    for _ in range(100_000):
        deep = [deep]
    with pytest.raises(InvalidDocument, match="more than 32 levels"):
        parse_submission(orchestration(hooks=deep), "request")


def test_data_needs_the_scenarios_that_it_names() -> None:
    data = orchestration(steps=[{"name": "a", "scenario": "slow-backend"}])
    assert parse_submission(data, "request", [yaml.safe_load(SCENARIO)]).steps[0].faults
    with pytest.raises(InvalidDocument) as caught:
        parse_submission(data, "request")
    (problem,) = caught.value.details["problems"]
    assert (problem["path"], problem["code"]) == ("spec.steps[0].scenario", "unknown-reference")


NAMES = st.from_regex(r"[a-z0-9]([-a-z0-9]{0,10}[a-z0-9])?", fullmatch=True)
SECONDS = st.floats(min_value=0.001, max_value=10)
FAULT = st.one_of(
    st.builds(
        lambda ms, d: ("latency", {"latencyMs": ms, "direction": d}),
        st.floats(0.1, 600_000),
        st.sampled_from(["upstream", "both"]),
    ),
    st.builds(
        lambda codes: ("http_error", {"statusCodes": codes}), st.lists(st.integers(400, 599), min_size=1, max_size=5)
    ),
    st.builds(lambda p: ("reset_peer", {"probability": p}), st.floats(0.001, 1)),
    st.just(("slow-network", {})),
)


@st.composite
def orchestrations(draw: st.DrawFn) -> dict[str, Any]:
    """Generate valid documents with varying steps, targets, modes and seeds."""
    steps = []
    for number in range(draw(st.integers(1, 4))):
        scenario, parameters = draw(FAULT)
        step = {
            "name": f"step {number}",
            "scenario": scenario,
            "parameters": parameters,
            "durationSeconds": draw(SECONDS),
        }
        steps.append({**step, "delayBeforeSeconds": draw(SECONDS), "continueOnFailure": draw(st.booleans())})
    targets = draw(
        st.one_of(
            st.fixed_dictionaries({"names": st.lists(NAMES, min_size=1, max_size=5, unique=True)}),
            st.fixed_dictionaries(
                {"selector": st.dictionaries(NAMES, NAMES, max_size=3), "percent": st.integers(1, 100)}
            ),
            st.fixed_dictionaries({}, optional={"count": st.integers(1, 9), "onNoTargets": st.just("skip")}),
        )
    )
    return orchestration(
        steps=steps,
        targetNodes=targets,
        coordinationMode=draw(st.sampled_from([mode.value for mode in CoordinationMode])),
        description=draw(st.text(st.characters(codec="utf-8", exclude_categories=["C", "Zl", "Zp"]), max_size=50)),
        seed=draw(st.none() | st.integers(0, 2**53 - 1)),
    )


@pytest.mark.parametrize("count", sweep([20, 100], quick=[20]))
def test_a_resolved_orchestration_survives_json_and_yaml(count: int) -> None:
    settings(max_examples=count)(given(orchestrations())(check_round_trips))()


def check_round_trips(data: dict[str, Any]) -> None:
    resolved = parse_submission(data, "request")
    assert from_plain(json.loads(json.dumps(to_plain(resolved))), ResolvedOrchestration) == resolved
    text = json.dumps(data, ensure_ascii=False, indent=1)  # JSON is YAML
    assert resolve(load_documents(text, "a.yaml")) == [resolved]


@given(st.binary(max_size=200) | st.text(max_size=200))
def test_arbitrary_text_is_refused_without_a_crash(text: bytes | str) -> None:
    with pytest.raises(InvalidDocument):
        load_documents(text, "a.yaml")


JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=10),
    lambda inner: (
        st.lists(inner, max_size=3)
        | st.dictionaries(
            st.sampled_from(["name", "scenario", "type", "parameters", "steps", "faults", "latencyMs", "proxy"]),
            inner,
            max_size=3,
        )
    ),
    max_leaves=15,
)


@given(JSON, st.sampled_from(["ChaosOrchestration", "ChaosScenario"]))
def test_arbitrary_data_is_accepted_or_refused_without_a_crash(spec: Any, kind: str) -> None:
    data = {"apiVersion": "raftchaos.io/v1", "kind": kind, "metadata": {"name": "a"}, "spec": spec}
    try:
        if kind == "ChaosScenario":
            parse_submission(orchestration(), "request", [data])
        else:
            parse_submission(data, "request")
    except InvalidDocument as error:
        message = error.message.encode()
    else:
        return
    assert b"request: " in message


NAN = float("nan")
VALID_PLAIN = to_plain(resolve_experiment(MINIMAL_DOCUMENT))
STEP = VALID_PLAIN["steps"][0]


@pytest.mark.parametrize(
    "changes",
    [
        {"steps": 5},
        {"steps": []},
        {"mode": "upside-down"},
        {"targets": None},
        {"targets": {"count": 0}},
        {"targets": {"percent": 101}},
        {"limits": {"maxNodes": "two"}},
        {"seed": None},
        {"seed": 2**63},
        {"deadlineSeconds": NAN},
        {"deadlineSeconds": -1},
        {"steps": [{**STEP, "durationSeconds": 0}]},
        {"steps": [{**STEP, "durationSeconds": 1e300}]},
        {"steps": [{**STEP, "retries": -1}]},
        {"steps": [{**STEP, "faults": []}]},
        {"steps": [{**STEP, "faults": [{"type": "latency"}]}]},
        {"steps": [{**STEP, "faults": [{"type": "latency", "parameters": {"x": b"bytes"}}]}]},
        {"steps": [{**STEP, "faults": [{"type": "latency", "parameters": {"x": NAN}}]}]},
        {"steps": [{**STEP, "faults": [{"type": "latency", "parameters": {"x": 2**63}}]}]},
        {"steps": [{**STEP, "faults": [{"type": "latency", "parameters": {1: 2}}]}]},
        {"surprise": 1},
    ],
)
def test_an_invalid_stored_orchestration_cannot_be_unpacked(changes: dict[str, Any]) -> None:
    assert unpack(msgpack.packb(VALID_PLAIN), ResolvedOrchestration) == resolve_experiment(MINIMAL_DOCUMENT)
    with pytest.raises(ValueError):
        unpack(msgpack.packb({**VALID_PLAIN, **changes}), ResolvedOrchestration)
