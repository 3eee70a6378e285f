"""Tests that the templates, examples, built-in scenarios, fault catalog and schema are consistent."""

import json
from collections.abc import Iterator
from typing import Any

import jsonschema
import pytest

from raftchaos.common import limits
from raftchaos.common.schema.json_schema import schema_of
from raftchaos.common.schema.validator import parse_model_or_raise
from raftchaos.experiments.spec.builtin_scenarios import BUILT_IN_SCENARIOS, SCENARIO_SUMMARIES
from raftchaos.experiments.spec.documents import DOCUMENT_KINDS
from raftchaos.experiments.spec.templates import TEMPLATES
from raftchaos.experiments.statuses import CoordinationMode
from raftchaos.experiments.validation.loader import load_documents, resolve
from raftchaos.faults.spec.registry import FAULTS
from raftchaos.node.agent.agent import REVERT_SLACK
from tests.support.documents import MINIMAL_DOCUMENT, resolve_experiment
from tests.support.paths import REPOSITORY_ROOT

EXAMPLES = REPOSITORY_ROOT / "examples"


@pytest.mark.parametrize("name", TEMPLATES)
def test_each_template_is_valid_and_matches_its_example_file(name: str) -> None:
    assert resolve(load_documents(TEMPLATES[name], f"{name}.yaml"))
    assert (EXAMPLES / f"{name}.yaml").read_text(encoding="utf-8") == TEMPLATES[name]


def test_the_templates_show_all_modes() -> None:
    assert {resolve_experiment(TEMPLATES[name]).mode for name in TEMPLATES} == set(CoordinationMode)


def test_every_example_file_is_valid() -> None:
    files = sorted(EXAMPLES.glob("*.yaml"))
    assert files
    for path in files:
        load_documents(path.read_bytes(), path.name)


def test_built_in_scenarios_are_valid_and_named_unlike_faults() -> None:
    assert not set(BUILT_IN_SCENARIOS) & set(FAULTS)
    assert set(SCENARIO_SUMMARIES) == set(BUILT_IN_SCENARIOS)
    for name in (*FAULTS, *BUILT_IN_SCENARIOS):
        parameters = json.dumps(dict(FAULTS[name].example) if name in FAULTS else {})
        text = MINIMAL_DOCUMENT.replace("scenario: latency", f"scenario: {name}, parameters: {parameters}")
        if name in FAULTS and FAULTS[name].parameters.requires_pods:
            text = text.replace("spec:", "spec:\n  targetPods: {selector: {a: b}}")
        assert resolve_experiment(text).steps[0].faults


@pytest.mark.parametrize("name", FAULTS)
def test_a_fault_type_has_a_valid_example_and_documented_parameters(name: str) -> None:
    fault = FAULTS[name]
    assert fault.type == name
    assert name == "custom" or fault.symptom != "other"
    assert fault.revert_seconds + REVERT_SLACK <= limits.REVERT_BUDGET
    complete = parse_model_or_raise(fault.parameters, fault.example).to_document()
    assert parse_model_or_raise(fault.parameters, complete).to_document() == complete
    schema = schema_of(fault.parameters)
    for parameters in (dict(fault.example), complete):
        jsonschema.Draft202012Validator(schema).validate(parameters)
    properties = schema["properties"]
    assert set(properties) == set(fault.parameters.field_names())
    assert all(field_schema["description"] for field_schema in properties.values())
    assert "_" not in "".join(properties)


def test_fault_parameters_give_their_target_proxies_and_status_codes() -> None:
    parameters = FAULTS["latency"].parameters
    assert parse_model_or_raise(parameters, {}).target_proxies(["a", "b"]) == ["a", "b"]
    assert parse_model_or_raise(parameters, {"proxy": "c"}).target_proxies(["a", "b"]) == ["c"]
    assert parse_model_or_raise(
        FAULTS["http_error"].parameters, {"statusCodes": [500, 501]}
    ).possible_status_codes() == [500, 501]
    assert parse_model_or_raise(FAULTS["http_error"].parameters, {}).possible_status_codes() == [503]


def mappings(data: Any) -> Iterator[dict[str, Any]]:
    """Yield every mapping in the data, at any depth."""
    if isinstance(data, dict):
        yield data
    for child in data.values() if isinstance(data, dict) else data if isinstance(data, list) else ():
        yield from mappings(child)


@pytest.mark.parametrize("kind", DOCUMENT_KINDS)
def test_the_schema_describes_every_field(kind: str) -> None:
    schema = schema_of(DOCUMENT_KINDS[kind])
    json.dumps(schema)
    for subschema in mappings(schema):
        if "properties" in subschema:
            assert subschema["additionalProperties"] is False
            assert all(entry["description"] for entry in subschema["properties"].values()), subschema
