"""Tests that every kind of invalid document is refused without a traceback.

Each problem names the file, the path, the line, what was found and what was expected.
"""

# ruff: noqa: E501 - a case is a line

import json

import pytest
import yaml

from raftchaos.common import limits
from raftchaos.common.errors import InvalidDocument
from raftchaos.common.schema import syntax
from raftchaos.common.schema.errors import MAX_PROBLEMS_SHOWN, closest_match
from raftchaos.experiments.validation.loader import check_size, load_documents, load_files
from raftchaos.faults.spec.registry import FAULTS
from tests.support.documents import resolve_experiment

HEAD = "apiVersion: raftchaos.io/v1\nkind: ChaosOrchestration\nmetadata: {name: test}\n"
# Further fields of the step are on line 8.
STEP = "spec:\n  steps:\n    - name: one\n      scenario: latency\n"
SCENARIO = "apiVersion: raftchaos.io/v1\nkind: ChaosScenario\nmetadata: {name: slow}\n"


def problems_of(text: str | bytes, source: str = "test.yaml") -> list[dict[str, object]]:
    with pytest.raises(InvalidDocument) as caught:
        load_documents(text, source)
    problems: list[dict[str, object]] = caught.value.details["problems"]
    for problem in problems:
        assert problem["file"] == source
        assert problem["path"]
        assert isinstance(problem["line"], int)
        assert problem["code"]
        assert problem["found"]
        assert problem["expected"]
        assert f"{source}:{problem['line']}: {problem['path']}: found {problem['found']}" in caught.value.message
    assert caught.value.details["count"] >= len(problems)
    return problems


# id, text, path, line, code, part of what is found or expected, suggestion
CASES: list[tuple[str, str | bytes, str, int, str, str, str | None]] = [
    ("empty file", "", "(document)", 1, "missing-field", "an empty file", None),
    ("only comments", "# nothing\n\n---\n", "(document)", 1, "missing-field", "an empty file", None),
    ("not YAML", "spec: [1, 2\nkind: }", "(document)", 1, "invalid-syntax", "a [ that is not closed", None),
    ("a tab", "spec:\n\t- 1\n", "(document)", 2, "invalid-syntax", "a tab", None),
    ("binary", b"\x89PNG\r\n\x1a\n\x00\x00", "(document)", 1, "invalid-syntax", "the byte 0x89", None),
    ("binary in the middle", b"kind: x\n\xff\xfe", "(document)", 2, "invalid-syntax", "the byte 0xff", None),
    ("control character", "kind: x\nname: \x07", "(document)", 2, "invalid-syntax", "U+0007", None),
    ("UTF-16", "kind: x".encode("utf-16"), "(document)", 1, "invalid-syntax", "0xff", None),
    ("a text", "hello world", "(document)", 1, "wrong-type", "a single value", None),
    ("a list", "- a\n- b", "(document)", 1, "wrong-type", "a list of 2", None),
    (
        "a number that is none",
        SCENARIO + "spec: {faults: [{type: http_error, parameters: {body: {a: .nan}}}]}",
        "spec.faults[0].parameters.body",
        4,
        "invalid-value",
        "not finite",
        None,
    ),
    (
        "a huge number for a plug-in",
        HEAD
        + f"spec: {{steps: [{{name: a, scenario: custom, parameters: {{plugin: p, arguments: {{n: {2**63}}}}}}}]}}",
        "spec.steps[0].parameters.arguments",
        4,
        "invalid-value",
        "64 bits",
        None,
    ),
    ("no kind", "apiVersion: raftchaos.io/v1", "kind", 1, "missing-field", "nothing", None),
    (
        "unknown kind",
        "apiVersion: raftchaos.io/v1\nkind: ChaosOrchestraton",
        "kind",
        2,
        "not-a-choice",
        "the text",
        "ChaosOrchestration",
    ),
    ("unknown version", HEAD.replace("v1", "v2") + STEP, "apiVersion", 1, "not-a-choice", "raftchaos.io/v1", None),
    (
        "another tool's",
        "apiVersion: apps/v1\nkind: Deployment",
        "apiVersion",
        1,
        "invalid-value",
        "raftchaos.io/v1",
        None,
    ),
    (
        "name not a label",
        HEAD.replace("test", "Te st") + STEP,
        "metadata.name",
        3,
        "invalid-value",
        "lower-case letters",
        None,
    ),
    ("long name", HEAD.replace("test", "x" * 64) + STEP, "metadata.name", 3, "invalid-value", "at most 63", None),
    ("name a list", HEAD.replace("test", "[5]") + STEP, "metadata.name", 3, "wrong-type", "text", None),
    ("no spec", HEAD, "spec", 1, "missing-field", "nothing", None),
    ("empty spec", HEAD + "spec:", "spec", 4, "wrong-type", "nothing (null)", None),
    ("no steps", HEAD + "spec: {}", "spec.steps", 4, "missing-field", "nothing", None),
    ("empty steps", HEAD + "spec: {steps: []}", "spec.steps", 4, "wrong-length", "at least one entry", None),
    (
        "many steps",
        HEAD + f"spec: {{steps: [{'{name: a, scenario: latency},' * 201}]}}",
        "spec.steps",
        4,
        "wrong-length",
        "most 200",
        None,
    ),
    (
        "unknown field",
        HEAD + STEP + "      duratonSeconds: 5",
        "spec.steps[0].duratonSeconds",
        8,
        "unknown-field",
        "an unknown field",
        "durationSeconds",
    ),
    (
        "snake case",
        HEAD + STEP + "      duration_seconds: 5",
        "spec.steps[0].duration_seconds",
        8,
        "unknown-field",
        "unknown",
        "durationSeconds",
    ),
    (
        "no status",
        HEAD + STEP + "      parameters: {match: {status: 50x}}",
        "spec.steps[0].parameters.match.status[0]",
        8,
        "invalid-value",
        "1xx to 5xx",
        None,
    ),
    (
        "condition of itself",
        HEAD + STEP + "      when: steps.test.status == 'succeeded'",
        "spec.steps[0].when",
        8,
        "unknown-reference",
        "expected none, because none exist yet",
        None,
    ),
    (
        "path without /",
        HEAD + STEP + "      parameters: {match: {path: api/*}}",
        "spec.steps[0].parameters.match.path[0]",
        8,
        "invalid-value",
        "begins with /",
        None,
    ),
    (
        "path with query",
        HEAD + STEP + "      parameters: {match: {path: ['/a', '/api?x=1']}}",
        "spec.steps[0].parameters.match.path[1]",
        8,
        "invalid-value",
        "without its query",
        None,
    ),
    (
        "no gRPC status",
        HEAD + STEP.replace("latency", "grpc") + "      parameters: {status: DOWN}",
        "spec.steps[0].parameters.status",
        8,
        "invalid-value",
        "as UNAVAILABLE",
        None,
    ),
    ("field in wrong place", HEAD + STEP + "maxNodes: 5", "maxNodes", 8, "unknown-field", "unknown", None),
    (
        "negative duration",
        HEAD + STEP + "      durationSeconds: -5",
        "spec.steps[0].durationSeconds",
        8,
        "out-of-range",
        "above 0",
        None,
    ),
    (
        "zero duration",
        HEAD + STEP + "      durationSeconds: 0",
        "spec.steps[0].durationSeconds",
        8,
        "out-of-range",
        "above 0",
        None,
    ),
    (
        "long duration",
        HEAD + STEP + "      durationSeconds: 86401",
        "spec.steps[0].durationSeconds",
        8,
        "out-of-range",
        "at most 86400",
        None,
    ),
    (
        "NaN",
        HEAD + STEP + "      durationSeconds: .nan",
        "spec.steps[0].durationSeconds",
        8,
        "invalid-value",
        "nan",
        None,
    ),
    (
        "NaN as text",
        HEAD + STEP + "      durationSeconds: NaN",
        "spec.steps[0].durationSeconds",
        8,
        "wrong-type",
        'the text "NaN"',
        None,
    ),
    (
        "infinity",
        HEAD + STEP + "      durationSeconds: -.inf",
        "spec.steps[0].durationSeconds",
        8,
        "invalid-value",
        "infinity",
        None,
    ),
    (
        "overflow",
        HEAD + STEP + "      durationSeconds: 1e999",
        "spec.steps[0].durationSeconds",
        8,
        "invalid-value",
        "infinity",
        None,
    ),
    (
        "boolean as number",
        HEAD + STEP + "      durationSeconds: true",
        "spec.steps[0].durationSeconds",
        8,
        "wrong-type",
        "found true",
        None,
    ),
    (
        "text as number",
        HEAD + STEP + '      durationSeconds: "5"',
        "spec.steps[0].durationSeconds",
        8,
        "wrong-type",
        'the text "5"',
        None,
    ),
    (
        "1:30",
        HEAD + STEP + "      durationSeconds: 1:30",
        "spec.steps[0].durationSeconds",
        8,
        "wrong-type",
        'the text "1:30"',
        None,
    ),
    (
        "huge integer",
        HEAD + STEP + f"      durationSeconds: 1{'0' * 38}",
        "spec.steps[0].durationSeconds",
        8,
        "out-of-range",
        "at most 86400",
        None,
    ),
    (
        "enormous integer",
        HEAD + STEP + f"      durationSeconds: {'9' * 9000}",
        "spec.steps[0].durationSeconds",
        8,
        "too-large",
        "9000 digits",
        None,
    ),
    (
        "yes as boolean",
        HEAD + STEP + "      continueOnFailure: yes",
        "spec.steps[0].continueOnFailure",
        8,
        "wrong-type",
        "true or false",
        None,
    ),
    (
        "number as boolean",
        HEAD + STEP + "      continueOnFailure: 1",
        "spec.steps[0].continueOnFailure",
        8,
        "wrong-type",
        "true or false",
        None,
    ),
    (
        "fraction as count",
        HEAD + STEP + "  targetNodes: {count: 1.5}",
        "spec.targetNodes.count",
        8,
        "wrong-type",
        "a whole number",
        None,
    ),
    (
        "percent over 100",
        HEAD + STEP + "  targetNodes: {percent: 101}",
        "spec.targetNodes.percent",
        8,
        "out-of-range",
        "at most 100",
        None,
    ),
    (
        "no names",
        HEAD + STEP + "  targetNodes: {names: []}",
        "spec.targetNodes.names",
        8,
        "wrong-length",
        "at least one entry",
        None,
    ),
    (
        "a name twice",
        HEAD + STEP + "  targetNodes: {names: [a, a]}",
        "spec.targetNodes.names",
        8,
        "invalid-value",
        "each name once",
        None,
    ),
    (
        "pods and services",
        HEAD + STEP + "  targetPods: {selector: {a: b}}\n  targetServices: [{name: a}]",
        "spec",
        4,
        "mutually-exclusive",
        "not both",
        None,
    ),
    (
        "pods of the system",
        HEAD + STEP + "  targetPods: {selector: {a: b}, namespace: kube-system}",
        "spec.targetPods.namespace",
        8,
        "invalid-value",
        "never injects faults into",
        None,
    ),
    (
        "pods of nowhere",
        HEAD + STEP + "  targetPods: {selector: {}}",
        "spec.targetPods",
        8,
        "missing-field",
        "selector or namespace",
        None,
    ),
    (
        "pods by name and by label",
        HEAD + STEP + "  targetPods: {names: [web-0], selector: {a: b}}",
        "spec.targetPods",
        8,
        "mutually-exclusive",
        "names or selector, not both",
        None,
    ),
    (
        "pods and nodes",
        HEAD + STEP.replace("latency", "partition") + "  targetPods: {selector: {a: b}}\n  targetNodes: {names: [a]}",
        "spec.targetNodes",
        9,
        "conflict",
        "both nodes and pods",
        None,
    ),
    (
        "pods for whoever is free",
        HEAD
        + STEP.replace("latency", "partition")
        + "  targetPods: {selector: {a: b}}\n  coordinationMode: peerToPeer",
        "spec.coordinationMode",
        9,
        "conflict",
        "parallel or sequential",
        None,
    ),
    (
        "pods for one step",
        HEAD
        + STEP.replace("latency", "partition")
        + "      targetPods: {selector: {a: b}}\n    - {name: two, scenario: cpu_load}",
        "spec.steps[1]",
        9,
        "conflict",
        "target pods in every step",
        None,
    ),
    (
        "a fault that pods cannot have",
        HEAD
        + STEP.replace("latency", "clock_offset")
        + "      parameters: {command: [a], offsetSeconds: 1}\n  targetPods: {selector: {a: b}}",
        "spec.steps[0]",
        6,
        "conflict",
        "cannot target pods",
        None,
    ),
    (
        "a namespace in pods",
        HEAD
        + STEP.replace("latency", "partition")
        + "      parameters: {namespace: {name: a}}\n  targetPods: {selector: {a: b}}",
        "spec.steps[0].parameters.namespace",
        8,
        "conflict",
        "a target other than the step's pods",
        None,
    ),
    (
        "labels as of a Deployment",
        HEAD + STEP + "  targetPods: {selector: {matchLabels: {app: web}}}",
        "spec.targetPods.selector",
        8,
        "invalid-value",
        "the labels themselves",
        None,
    ),
    (
        "a container of pods",
        HEAD
        + STEP.replace("latency", "process_kill")
        + "      parameters: {container: web}\n  targetPods: {selector: {a: b}}",
        "spec.steps[0].parameters.container",
        8,
        "conflict",
        "expected `targetPods: {container: …}`",
        None,
    ),
    (
        "a port of pods",
        HEAD + STEP + "      parameters: {port: 80}\n  targetPods: {selector: {a: b}}",
        "spec.steps[0].parameters.port",
        8,
        "unknown-field",
        "expected `targetPods: {port: …}`",
        None,
    ),
    (
        "names and selector",
        HEAD + STEP + "  targetNodes: {names: [a], selector: {}}",
        "spec.targetNodes",
        8,
        "mutually-exclusive",
        "not both",
        None,
    ),
    (
        "count and percent",
        HEAD + STEP + "  targetNodes: {count: 1, percent: 5}",
        "spec.targetNodes",
        8,
        "mutually-exclusive",
        "not both",
        None,
    ),
    (
        "label a mapping",
        HEAD + STEP + "  targetNodes: {selector: {zone: {a: 1}}}",
        "spec.targetNodes.selector.zone",
        8,
        "wrong-type",
        "text",
        None,
    ),
    (
        "unknown mode",
        HEAD + STEP + "  coordinationMode: peer-to-peer",
        "spec.coordinationMode",
        8,
        "not-a-choice",
        "parallel",
        "peerToPeer",
    ),
    (
        "long description",
        HEAD + STEP + f"  description: {'x' * 5000}",
        "spec.description",
        8,
        "wrong-length",
        "4096",
        None,
    ),
    ("negative seed", HEAD + STEP + "  seed: -1", "spec.seed", 8, "out-of-range", "at least 0", None),
    ("no iteration", HEAD + STEP + "  maxIterations: 0", "spec.maxIterations", 8, "out-of-range", "at least 1", None),
    (
        "many iterations",
        HEAD + STEP + "  maxIterations: 1001",
        "spec.maxIterations",
        8,
        "out-of-range",
        "at most 1000",
        None,
    ),
    (
        "iterations that take too long",
        HEAD + STEP + "  maxIterations: 61",
        "spec.safety.deadlineSeconds",
        4,
        "conflict",
        "a deadline that the steps fit into",
        None,
    ),
    (
        "a bisection in iterations",
        HEAD
        + STEP
        + "      bisect: {parameter: latencyMs, from: 1, to: 9}\n  steadyState: [{name: a, type: traffic, expect: {maxErrorRate: 0.1}}]\n  maxIterations: 2",
        "spec.maxIterations",
        10,
        "conflict",
        "a bisection runs only once",
        None,
    ),
    (
        "a ramp of parameters that are none",
        HEAD + STEP + "      ramp: {parameter: latencyMs, from: 1, to: 9}\n      parameters: much",
        "spec.steps[0].parameters",
        9,
        "wrong-type",
        "a mapping",
        None,
    ),
    (
        "a ramp side by side",
        HEAD + STEP + "      ramp: {parameter: latencyMs, from: 1, to: 9}\n  stepsInParallel: true",
        "spec.stepsInParallel",
        9,
        "conflict",
        "one after another",
        None,
    ),
    (
        "a scenario and faults",
        HEAD + STEP + "      faults: [{type: connection_refused}]",
        "spec.steps[0]",
        6,
        "conflict",
        "found name, scenario, faults, expected exactly one of",
        None,
    ),
    (
        "limits that contradict each other",
        HEAD
        + STEP
        + "  steadyState: [{name: a, type: process, parameters: {name: a}, expect: {atLeast: 3, atMost: 1}}]",
        "spec.steadyState[0].expect",
        8,
        "conflict",
        "found atLeast: 3, atMost: 1, expected",
        None,
    ),
    (
        "a pulse that never comes",
        HEAD
        + STEP
        + "      durationSeconds: 5\n      parameters: {pulse: {activeSeconds: 1, dormantSeconds: 1, initialDelaySeconds: 5}}",
        "spec.steps[0].durationSeconds",
        8,
        "conflict",
        "first active after 5 seconds",
        None,
    ),
    (
        "a backoff without retries",
        HEAD + STEP + "      backoffSeconds: 3",
        "spec.steps[0]",
        6,
        "conflict",
        "backoffSeconds only together with retries",
        None,
    ),
    (
        "a replaced target of no node",
        HEAD + STEP + "  retarget: replacements\n  coordinationMode: peerToPeer",
        "spec.retarget",
        8,
        "conflict",
        "any node may take",
        None,
    ),
    (
        "a rollout that shrinks",
        HEAD + STEP + "  rollout: {stages: [10%, 5%]}",
        "spec.rollout",
        8,
        "invalid-value",
        "stages that grow",
        None,
    ),
    (
        "a rollout in words",
        HEAD + STEP + "  rollout: {stages: [1, some]}",
        "spec.rollout.stages[1]",
        8,
        "invalid-value",
        "such as 10%",
        None,
    ),
    (
        "a rollout that nobody judges",
        HEAD + STEP + "  rollout: {stages: [1, 10%]}",
        "spec.rollout",
        8,
        "conflict",
        "at least one probe",
        None,
    ),
    (
        "a rollout node by node",
        HEAD + STEP + "  rollout: {stages: [1]}\n  coordinationMode: sequential",
        "spec.rollout",
        8,
        "conflict",
        "the mode parallel",
        None,
    ),
    (
        "a step's name twice",
        HEAD + STEP + "    - {name: one, scenario: latency}",
        "spec.steps[1].name",
        8,
        "duplicate",
        "again",
        None,
    ),
    (
        "a slash in a step's name",
        HEAD + STEP.replace("one", "a/b"),
        "spec.steps[0].name",
        6,
        "invalid-value",
        "without /",
        None,
    ),
    (
        "unknown scenario",
        HEAD + STEP.replace("latency", "latncy"),
        "spec.steps[0].scenario",
        7,
        "unknown-reference",
        "unknown scenario",
        "latency",
    ),
    (
        "fault by another name",
        HEAD + STEP.replace("latency", "http-error"),
        "spec.steps[0].scenario",
        7,
        "unknown-reference",
        "unknown",
        "http_error",
    ),
    (
        "unknown parameter",
        HEAD + STEP + "      parameters: {latencyMS: 5}",
        "spec.steps[0].parameters.latencyMS",
        8,
        "unknown-field",
        "unknown parameter of latency",
        "latencyMs",
    ),
    (
        "bad parameter",
        HEAD + STEP + "      parameters:\n        latencyMs: -5",
        "spec.steps[0].parameters.latencyMs",
        9,
        "out-of-range",
        "at least 0",
        None,
    ),
    (
        "bad direction",
        HEAD + STEP + "      parameters: {direction: up}",
        "spec.steps[0].parameters.direction",
        8,
        "not-a-choice",
        "downstream, upstream or both",
        None,
    ),
    (
        "probability below 0",
        HEAD + STEP + "      parameters: {probability: -0.1}",
        "spec.steps[0].parameters.probability",
        8,
        "out-of-range",
        "at least 0",
        None,
    ),
    (
        "nothing delayed",
        HEAD + STEP + "      parameters: {latencyMs: 0}",
        "spec.steps[0].parameters",
        8,
        "conflict",
        "above 0",
        None,
    ),
    (
        "bad proxy",
        HEAD + STEP + "      parameters: {proxy: [a, B c]}",
        "spec.steps[0].parameters.proxy[1]",
        8,
        "invalid-value",
        "letters, digits",
        None,
    ),
    (
        "on as a parameter",
        HEAD + STEP + "      parameters: {on: true}",
        "spec.steps[0].parameters.on",
        8,
        "unknown-field",
        "unknown parameter",
        None,
    ),
    (
        "parameters null",
        HEAD + STEP + "      parameters:",
        "spec.steps[0].parameters",
        8,
        "wrong-type",
        "a mapping",
        None,
    ),
    (
        "an unknown variable",
        HEAD + STEP + '      parameters: {latencyMs: "{{ d }}"}',
        "spec.steps[0].parameters.latencyMs",
        8,
        "unknown-reference",
        "a variable",
        None,
    ),
    (
        "an unknown variable in a probe",
        HEAD + STEP + '  steadyState: [{name: p, type: http, parameters: {url: "{{ d }}"}}]',
        "spec.steadyState[0].parameters.url",
        8,
        "unknown-reference",
        "a variable",
        None,
    ),
    (
        "a template without quotes",
        HEAD + STEP + "      parameters: {latencyMs: {{ d }}}",
        "spec.steps[0].parameters.latencyMs",
        8,
        "invalid-syntax",
        "in quotes",
        None,
    ),
    (
        "valueFrom",
        HEAD + STEP + "      parameters: {proxy: {valueFrom: {env: A}}}",
        "spec.steps[0].parameters.proxy",
        8,
        "invalid-value",
        "only the headers",
        None,
    ),
    (
        "too short a deadline",
        HEAD + STEP + "  safety: {deadlineSeconds: 59}",
        "spec.safety.deadlineSeconds",
        8,
        "conflict",
        "take 60 seconds",
        None,
    ),
    (
        "duplicate key",
        HEAD + STEP + "      scenario: latency",
        "spec.steps[0].scenario",
        8,
        "duplicate",
        "as in line 7",
        None,
    ),
    (
        "an anchor",
        HEAD + STEP + "      parameters: &a {}",
        "spec.steps[0].parameters",
        8,
        "invalid-syntax",
        "the anchor &a",
        None,
    ),
    (
        "a tag",
        HEAD + STEP + "      durationSeconds: !!float 5",
        "spec.steps[0].durationSeconds",
        8,
        "invalid-syntax",
        "the tag",
        None,
    ),
    (
        "a dangerous tag",
        HEAD + STEP + '      parameters: !!python/object/apply:os.system ["id"]',
        "spec.steps[0].parameters",
        8,
        "invalid-syntax",
        "the tag",
        None,
    ),
    (
        "a number as a field",
        HEAD + STEP + "      5: a",
        "spec.steps[0].5",
        8,
        "unknown-field",
        "an unknown field",
        None,
    ),
    (
        "a list as a field",
        HEAD + STEP + "      ? [a]\n      : b",
        "spec.steps[0]",
        8,
        "invalid-syntax",
        "as the name of a field",
        None,
    ),
    (
        "deep nesting",
        HEAD + STEP + "      parameters: {proxy: " + "[" * 40 + "]" * 40 + "}",
        "spec.steps[0].parameters",
        8,
        "too-large",
        "more than 32 levels",
        None,
    ),
    ("very deep nesting", "spec: " + "[" * 900, "spec[0][0][0]", 1, "too-large", "more than 32 levels", None),
    ("very deep blocks", "spec:\n" + "- " * 100_000, "spec[0][0][0]", 2, "too-large", "more than 32 levels", None),
    ("too large", "#" * (limits.MAX_DOCUMENT_BYTES + 1), "(document)", 1, "too-large", "262,145 bytes", None),
    (
        "unknown fault",
        SCENARIO + "spec:\n  faults:\n    - type: latancy",
        "spec.faults[0].type",
        6,
        "unknown-reference",
        "unknown fault",
        "latency",
    ),
    (
        "bad scenario parameter",
        SCENARIO + "spec: {faults: [{type: latency, parameters: {jitterMs: x}}]}",
        "spec.faults[0].parameters.jitterMs",
        4,
        "wrong-type",
        "a number",
        None,
    ),
    (
        "scenario called like a fault",
        SCENARIO.replace("slow", "latency") + "spec: {faults: [{type: latency}]}",
        "metadata.name",
        3,
        "duplicate",
        "fault type",
        None,
    ),
    (
        "both statuses",
        SCENARIO + "spec: {faults: [{type: http_error, parameters: {statusCode: 500, statusCodes: [501]}}]}",
        "spec.faults[0].parameters",
        4,
        "mutually-exclusive",
        "not both",
        None,
    ),
    (
        "no error status",
        SCENARIO + "spec: {faults: [{type: http_error, parameters: {statusCode: 200}}]}",
        "spec.faults[0].parameters.statusCode",
        4,
        "out-of-range",
        "at least 400",
        None,
    ),
    ("a document twice", HEAD + STEP + "---\n" + HEAD + STEP, "metadata.name", 11, "duplicate", "test.yaml:3", None),
]


@pytest.fixture(params=["C", "Python"])
def either_parser(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Run a test with the C parser, and with the Python parser that is its fallback."""
    if request.param == "Python":
        monkeypatch.setattr(syntax, "_LOADER", yaml.SafeLoader)


@pytest.mark.usefixtures("either_parser")
def test_nesting_beyond_the_limit_of_the_scanner_is_refused_as_too_deep() -> None:
    (problem,) = problems_of("spec: " + "[" * 100_000)
    assert (problem["line"], problem["code"], problem["found"]) == (1, "too-large", "more than 32 levels")


@pytest.mark.usefixtures("either_parser")
@pytest.mark.parametrize(
    ("text", "path", "line", "code", "part", "suggestion"),
    [case[1:] for case in CASES],
    ids=[case[0] for case in CASES],
)
def test_an_invalid_document_is_refused_with_its_location(
    text: str | bytes, path: str, line: int, code: str, part: str, suggestion: str | None
) -> None:
    problems = problems_of(text)
    at_location = [problem for problem in problems if problem["path"] == path and problem["line"] == line]
    assert at_location, problems
    with_text = [
        problem for problem in at_location if part in f"found {problem['found']}, expected {problem['expected']}"
    ]
    assert with_text, at_location
    assert (with_text[0]["code"], with_text[0]["suggestion"]) == (code, suggestion)


def test_an_assertion_must_name_a_steady_state_probe() -> None:
    spec = "  steadyState: [{name: answers, type: tcp, parameters: {address: 'a:1'}}]\n"
    (problem,) = problems_of(HEAD + STEP + spec + "  assertions: [{probe: answer, minSuccessRate: 0.9}]")
    assert problem["path"] == "spec.assertions[0].probe"
    assert (problem["code"], problem["choices"]) == ("unknown-reference", ["answers"])
    (problem,) = problems_of(HEAD + STEP + "  assertions: [{probe: answers, minSuccessRate: 0.9}]")
    assert (problem["code"], problem["choices"]) == ("unknown-reference", [])


@pytest.mark.parametrize(
    ("schedule", "path", "expected"),
    [
        ("5", "schedule", "a mapping"),
        ('"every day"', "schedule", "cron line"),
        ('{cron: "0 2 * * *", at: 2027-01-01}', "schedule", "one of cron, at and meanSecondsBetween"),
        ('{cron: "0 2 * * *", window: "Mon 1:00-2:00"}', "schedule", "window only together with meanSecondsBetween"),
        ('{cron: "0 2 * * *", timeZone: Europe/Berlen}', "schedule.timeZone", "a time zone"),
        ("{at: tomorrow}", "schedule.at", "a date and a time"),
        ('""', "schedule", "a valid schedule"),
        ('{meanSecondsBetween: 60, window: ""}', "schedule", "a window such as"),
        ("{meanSecondsBetween: 60, window: 25-26}", "schedule", "a valid schedule"),
    ],
)
def test_an_invalid_schedule_is_refused(schedule: str, path: str, expected: str) -> None:
    (problem,) = problems_of(HEAD + STEP + f"  schedule: {schedule}")
    assert problem["path"] == f"spec.{path}"
    assert expected in str(problem["expected"])


def test_the_labels_of_a_resource_change_nothing() -> None:
    """`raftchaos run` takes the file that `kubectl apply` takes."""
    labelled = HEAD.replace("name: test", "name: test, labels: {app: shop}, annotations: {team: payments}") + STEP
    assert resolve_experiment(labelled) == resolve_experiment(HEAD + STEP)


def test_optional_fields_accept_their_explicit_defaults() -> None:
    defaults = "variables: {}, hooks: [], assertions: [], schedule: null, concurrencyPolicy: Forbid"
    load_documents(HEAD + f"spec: {{steps: [{{name: a, scenario: latency, when: null}}], {defaults}}}", "test.yaml")


def test_all_problems_are_reported_at_once_in_line_order() -> None:
    text = (
        HEAD
        + "spec:\n  coordinationMode: x\n  steps:\n    - {name: a, scenario: nope, durationSeconds: -1}\n"
        + "    - {name: a, scenario: latency, parameters: {wrong: 1, jitterMs: x}}\n  hooks: [1]\n---\nkind: Nope\n"
    )
    problems = problems_of(text)
    assert [(problem["line"], problem["path"]) for problem in problems] == [
        (5, "spec.coordinationMode"),
        (7, "spec.steps[0].durationSeconds"),
        (7, "spec.steps[0].scenario"),
        (8, "spec.steps[1].parameters.wrong"),
        (8, "spec.steps[1].parameters.jitterMs"),
        (8, "spec.steps[1].name"),
        (9, "spec.hooks[0]"),
        (11, "kind"),
        (11, "apiVersion"),
    ]


def test_documents_before_a_syntax_error_are_checked_too() -> None:
    problems = problems_of(HEAD + STEP + "  seed: -1\n---\n}")
    assert [(problem["line"], problem["path"]) for problem in problems] == [(8, "spec.seed"), (10, "(document)")]


def test_an_alias_bomb_is_not_expanded() -> None:
    bomb = "a: &a [x, x, x, x, x, x, x, x, x]\n"
    for previous, name in zip("abcdefgh", "bcdefghi", strict=True):
        bomb += f"{name}: &{name} [{', '.join(['*' + previous] * 9)}]\n"
    problems = problems_of(bomb + HEAD + STEP)
    assert {"the anchor &a", "the alias *a"} <= {problem["found"] for problem in problems}


def test_an_alias_is_reported_once_without_follow_up_problems() -> None:
    (problem, alias) = problems_of(HEAD + STEP + "      durationSeconds: &d 5\n      delayBeforeSeconds: *d\n")
    assert problem["found"] == "the anchor &d"
    assert (alias["line"], alias["path"]) == (9, "spec.steps[0].delayBeforeSeconds")


def test_a_merge_key_is_refused() -> None:
    problems = problems_of("base: &b {}\n" + HEAD + STEP + "      <<: *b\n")
    assert (9, "the alias *b") in {(problem["line"], problem["found"]) for problem in problems}


def test_the_list_of_problems_is_truncated() -> None:
    text = HEAD + STEP + "      parameters:\n" + "".join(f"        latencyM{i}: 1\n" for i in range(10_000))
    with pytest.raises(InvalidDocument) as caught:
        load_documents(text, "test.yaml")
    assert len(caught.value.details["problems"]) == MAX_PROBLEMS_SHOWN
    assert caught.value.details["count"] > 10_000
    assert "more" in caught.value.message.splitlines()[-1]
    assert len(caught.value.message) < 20_000


def test_a_message_contains_no_control_characters() -> None:
    with pytest.raises(InvalidDocument) as caught:
        load_documents(HEAD + STEP + '      "\\e[31m\\u202e": "\\e[0m"\n      scenari: "\\x9b"', "test\x1b.yaml")
    assert all(line.isprintable() for line in caught.value.message.splitlines())


def test_size_is_refused_before_anything_is_read() -> None:
    check_size(limits.MAX_DOCUMENT_BYTES, "a.yaml")
    with pytest.raises(InvalidDocument, match=r"a\.yaml:1: \(document\): found 52,428,800 bytes, expected .*262,144"):
        check_size(50 * 1024 * 1024, "a.yaml")
    with pytest.raises(InvalidDocument, match="bytes"):
        load_documents("é" * (limits.MAX_DOCUMENT_BYTES // 2 + 1), "a.yaml")  # few characters, too many bytes


def test_problems_of_several_files_are_reported_together() -> None:
    with pytest.raises(InvalidDocument) as caught:
        load_files(
            [("b.yaml", HEAD + STEP + "  seed: -1"), ("a.yaml", SCENARIO + "spec: {faults: []}"), ("c.yaml", "")]
        )
    assert [(problem["file"], problem["line"]) for problem in caught.value.details["problems"]] == [
        ("b.yaml", 8),
        ("a.yaml", 4),
        ("c.yaml", 1),
    ]
    assert caught.value.message.startswith("3 problems in b.yaml, a.yaml, c.yaml")


def test_the_error_carries_exit_code_and_status() -> None:
    with pytest.raises(InvalidDocument) as caught:
        load_documents("", "a.yaml")
    assert caught.value.spec.exit_code == 2
    assert caught.value.spec.http_status == 422
    assert caught.value.message == (
        "a.yaml:1: (document): found an empty file, expected a document with apiVersion, kind, metadata and spec"
    )


@pytest.mark.parametrize("type_", FAULTS)
def test_a_null_parameter_is_refused_with_its_location(type_: str) -> None:
    """Otherwise `hosts:` without a value would cut off every host."""
    step = HEAD + f"spec:\n  steps:\n    - name: one\n      scenario: {type_}\n      parameters:\n"
    example = FAULTS[type_].example
    for name in FAULTS[type_].parameters.field_names():
        other_parameters = {key: value for key, value in example.items() if key != name}
        text = (
            step
            + f"        {name}:\n"
            + "".join(f"        {key}: {json.dumps(other_parameters[key])}\n" for key in other_parameters)
        )
        problems = problems_of(text)
        assert (9, f"spec.steps[0].parameters.{name}", "nothing (null)") in {
            (problem["line"], problem["path"], problem["found"]) for problem in problems
        }


@pytest.mark.parametrize("field", ["targetNodes: {names: }", "safety: {maxNodes: }"])
def test_a_null_limit_is_refused(field: str) -> None:
    (problem,) = problems_of(HEAD + STEP + f"  {field}\n")
    assert (problem["line"], problem["found"]) == (8, "nothing (null)")


def test_fuzzy_matching_considers_only_the_first_candidates() -> None:
    """A request for a task that does not exist must not stall a peer that has thousands of tasks."""
    others = [str(number) for number in range(2_000)]
    assert closest_match("shopp", ["shop", *others]) == "shop"
    assert closest_match("shopp", [*others, "shop"]) is None
    assert closest_match("SHOP", [*others, "shop"]) == "shop"
