"""Documents of chance, with variables, expressions and conditions: an experiment, or an error with its place."""

from __future__ import annotations

import json
import os
from typing import Any

from hypothesis import given, settings
from hypothesis import strategies as st

from raftchaos.errors import InvalidDocument
from raftchaos.model.loader import load_files, parse_submission, resolve
from raftchaos.model.spec.variables import VariableOverrides

WORDS = """
ms|slow.ms|slow['ms']|ms + 1|ms ~ 's'|ms * 2|list[0]|list[9]|zone == 'eu'|not ms|true|false|none|nobody|1 / 0||{%|
steps.s0.status == 'failed'|probes.p.bad == 0|list
"""
EXPRESSIONS = st.sampled_from(WORDS.split("|"))
TEMPLATES = st.builds(
    "{}{{{{ {} }}}}{}".format, st.sampled_from(["", "", "a "]), EXPRESSIONS, st.sampled_from(["", "}}"])
)
PLAIN = (
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=5) | st.sampled_from(["{{", "eu", "a:1"])
)
ANYTHING = st.recursive(
    TEMPLATES | PLAIN,
    lambda inner: (
        st.lists(inner, max_size=3) | st.dictionaries(st.sampled_from(["ms", "name", "when"]), inner, max_size=3)
    ),
    max_leaves=6,
)
VARIABLES = {"ms": 300, "slow": {"ms": 5}, "list": [1, 2], "zone": {"fromEnvironment": "ZONE"}}


def _some(fields: dict[str, st.SearchStrategy[Any]], **more: st.SearchStrategy[Any]) -> st.SearchStrategy[Any]:
    return st.fixed_dictionaries(more, optional=fields)


DEED: dict[str, st.SearchStrategy[Any]] = {
    "durationSeconds": st.sampled_from([5, "{{ ms }}", "{{ slow.ms }}"]) | ANYTHING,
    "parameters": _some({"latencyMs": st.sampled_from(["{{ ms }}", 7]) | ANYTHING, "proxy": st.just("a{{ ms }}")}),
}
OTHER = _some(DEED, name=st.uuids().map(str), scenario=st.just("latency"))
STEP = _some(
    {**DEED, "when": EXPRESSIONS | ANYTHING, "else": OTHER | ANYTHING},
    name=st.uuids().map(str),
    scenario=st.just("latency"),
)
PROBE = _some({}, name=st.just("p"), type=st.just("tcp"), parameters=_some({}, address=st.just("a:1") | ANYTHING))
SPEC = _some(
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


@settings(max_examples=int(os.environ.get("RAFTCHAOS_DOCUMENTS", "200")), deadline=None)
@given(SPEC)
def test_each_is_an_experiment_or_an_error_with_its_place(spec: dict[str, Any]) -> None:
    document = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosOrchestration", "metadata": {"name": "a"}, "spec": spec}
    problems: list[dict[str, Any]] = []
    try:
        documents = load_files([("a.yaml", json.dumps(document))], VariableOverrides({}, {"ZONE": "eu"}))
        resolved = resolve(documents)
        assert [parse_submission(documents[0].source_data, "request")] == resolved, "a peer makes the same of it"
    except InvalidDocument as error:
        problems = error.details["problems"]
    assert all(problem["line"] == 1 and problem["path"] for problem in problems)
