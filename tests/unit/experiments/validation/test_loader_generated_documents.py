"""Property tests of random documents with variables, expressions and conditions.

Each document must resolve to an experiment, or be refused with the location of every problem.
"""

import json
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftchaos.common.errors import InvalidDocument
from raftchaos.experiments.spec.variables import VariableOverrides
from raftchaos.experiments.validation.loader import load_files, parse_submission, resolve
from tests.support.sweeps import sweep

EXPRESSION_TEXTS = """
ms|slow.ms|slow['ms']|ms + 1|ms ~ 's'|ms * 2|list[0]|list[9]|zone == 'eu'|not ms|true|false|none|nobody|1 / 0||{%|
steps.s0.status == 'failed'|probes.p.failed == 0|list
"""
EXPRESSIONS = st.sampled_from(EXPRESSION_TEXTS.split("|"))
TEMPLATES = st.builds(
    "{}{{{{ {} }}}}{}".format, st.sampled_from(["", "", "a "]), EXPRESSIONS, st.sampled_from(["", "}}"])
)
SCALARS = (
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=5) | st.sampled_from(["{{", "eu", "a:1"])
)
ANYTHING = st.recursive(
    TEMPLATES | SCALARS,
    lambda inner: (
        st.lists(inner, max_size=3) | st.dictionaries(st.sampled_from(["ms", "name", "when"]), inner, max_size=3)
    ),
    max_leaves=6,
)
VARIABLES = {"ms": 300, "slow": {"ms": 5}, "list": [1, 2], "zone": {"fromEnvironment": "ZONE"}}


def _mapping(optional: dict[str, st.SearchStrategy[Any]], **required: st.SearchStrategy[Any]) -> st.SearchStrategy[Any]:
    return st.fixed_dictionaries(required, optional=optional)


STEP_FIELDS: dict[str, st.SearchStrategy[Any]] = {
    "durationSeconds": st.sampled_from([5, "{{ ms }}", "{{ slow.ms }}"]) | ANYTHING,
    "parameters": _mapping({"latencyMs": st.sampled_from(["{{ ms }}", 7]) | ANYTHING, "proxy": st.just("a{{ ms }}")}),
}
ELSE_STEP = _mapping(STEP_FIELDS, name=st.uuids().map(str), scenario=st.just("latency"))
STEP = _mapping(
    {**STEP_FIELDS, "when": EXPRESSIONS | ANYTHING, "else": ELSE_STEP | ANYTHING},
    name=st.uuids().map(str),
    scenario=st.just("latency"),
)
PROBE = _mapping({}, name=st.just("p"), type=st.just("tcp"), parameters=_mapping({}, address=st.just("a:1") | ANYTHING))
SPEC = _mapping(
    {
        "steadyState": st.lists(PROBE, max_size=1),
        "description": ANYTHING,
        "targetNodes": ANYTHING,
        "safety": ANYTHING,
        "environment": ANYTHING,
    },
    variables=st.just(VARIABLES) | ANYTHING,
    steps=st.lists(STEP, min_size=1, max_size=3),
)


@pytest.mark.parametrize("count", sweep([50, 2000], quick=[50]))
def test_a_document_resolves_or_is_refused_with_a_location(count: int) -> None:
    settings(max_examples=count)(given(SPEC)(check_document))()


def check_document(spec: dict[str, Any]) -> None:
    document = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosOrchestration", "metadata": {"name": "a"}, "spec": spec}
    problems: list[dict[str, Any]] = []
    try:
        documents = load_files([("a.yaml", json.dumps(document))], VariableOverrides({}, {"ZONE": "eu"}))
        resolved = resolve(documents)
        assert [parse_submission(documents[0].source_data, "request")] == resolved, (
            "a peer must resolve it to the same experiment"
        )
    except InvalidDocument as error:
        problems = error.details["problems"]
    assert all(problem["line"] == 1 and problem["path"] for problem in problems)
