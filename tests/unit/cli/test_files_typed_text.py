"""Tests that each kind of file reads a number or a date in a field for text as it was typed, and names its version."""

import json
from pathlib import Path

import msgspec
import pytest

from raftchaos.analytics.objective_file import read_model
from raftchaos.analytics.resources.catalog import Catalog
from raftchaos.cli.scan.config import read_settings
from raftchaos.common.errors import InvalidDocument, UsageError
from raftchaos.experiments.validation.loader import load_documents, parse_submission
from raftchaos.node.config import read_config
from raftchaos.scan.inputs.openapi.document import parse_document
from raftchaos.scan.wording.accepted import accepted_document, parse_accepted
from raftchaos.verdicts.report import render_reports
from raftchaos.verdicts.results.report import TaskReport
from tests.support.report.experiment_reports import passed_report

SPELLINGS = ["7", "007", "1.10", "1e3", "0x1F", "2026-01-31", "NO", "True"]
EXPERIMENT = """\
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: 2026, annotations: {TEXT: TEXT}}
spec:
  description: TEXT
  targetNodes: {selector: {zone: TEXT}}
  steadyState:
    - {name: up, type: http, parameters: {url: "http://shop/", method: POST, headers: {X-V: TEXT}, form: {a: TEXT}}}
  steps:
    - {name: TEXT, scenario: http_error, durationSeconds: 010, parameters: {proxy: 8080, statusCode: 503, body: TEXT}}
"""
OPENAPI = "openapi: 3.0.3\npaths: {/a: {}}\n"


@pytest.mark.parametrize("text", SPELLINGS)
def test_an_experiment_reaches_the_peer_as_if_its_texts_were_quoted(text: str) -> None:
    (unquoted,) = load_documents(EXPERIMENT.replace("TEXT", text), "a.yaml")
    (quoted,) = load_documents(EXPERIMENT.replace("TEXT", f'"{text}"'), "a.yaml")
    assert unquoted.source_data == quoted.source_data
    (step,) = parse_submission(json.loads(json.dumps(unquoted.source_data)), "a").steps
    assert (step.name, step.duration_seconds, step.faults[0].parameters["proxy"]) == (text, 10, ["8080"])


def test_a_number_out_of_range_does_not_become_text() -> None:
    with pytest.raises(InvalidDocument, match="found 700, expected a number of at most 599"):
        load_documents(EXPERIMENT.replace("503", "700"), "a.yaml")


@pytest.mark.parametrize("text", SPELLINGS)
def test_settings_keep_their_spelling(text: str, tmp_path: Path) -> None:
    file = tmp_path / "settings.yaml"
    file.write_text(f"name: {text}\nlabel: {{rack: {text}}}\ninsecure: true")
    assert read_config(file) == {"name": text, "label": {"rack": text}, "insecure": True}
    file.write_text(f"command: [serve, {text}]")
    assert str(read_settings(file)["command"]).replace("'", "") == f"[serve, {text}]"
    (entry,) = parse_accepted(f"accepted: [{{fingerprint: a, reason: {text}}}]", "a.yaml")
    assert entry.reason == text
    catalog = read_model(Catalog, f"resources: [{{name: a, labels: [], used: b, capacity: c, note: {text}}}]", "a.yaml")
    assert catalog.resources[0].note == text


@pytest.mark.parametrize("field", ["description", "reason", "replay", "requests"])
def test_a_field_of_an_accepted_finding_may_be_left_empty(field: str) -> None:
    entries = parse_accepted(f"accepted:\n- fingerprint: a\n  {field}:\n", "a.yaml")
    assert entries == parse_accepted("accepted: [{fingerprint: a}]", "a.yaml")


@pytest.mark.parametrize(
    "mistake", ["  reson: x", "  reason: [x]", "  requests: GET /", "- fingerprint:", "- reason: x"]
)
def test_a_mistake_in_an_accepted_finding_is_reported_with_its_line(mistake: str) -> None:
    with pytest.raises(InvalidDocument, match=r"a\.yaml:3: ") as raised:
        parse_accepted(f"accepted:\n- fingerprint: a\n{mistake}\n", "a.yaml")
    assert "delete" not in str(raised.value.hint)


def test_accepted_findings_name_their_version() -> None:
    assert accepted_document([]) == {"version": 1, "accepted": []}
    assert parse_accepted("version: 1\naccepted: []", "a.yaml") == parse_accepted("accepted: []", "a.yaml") == ()
    with pytest.raises(UsageError, match="has the version 2, expected 1"):
        parse_accepted("version: 2\naccepted: [{new: field}]", "a.yaml")


def test_a_report_names_its_version_and_is_read_without_one() -> None:
    document = json.loads(render_reports(passed_report(), form="json"))
    assert document.pop("formatVersion") == 1
    assert msgspec.json.decode(json.dumps(document), type=TaskReport).format_version == 1


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_openapi_is_yaml_1_2_with_aliases(encoding: str) -> None:
    text = OPENAPI + (
        "text: &text {type: string, enum: [NO, on, 12:30, 01234, 1.10, 2026-01-31, true, null], maxLength: 5}\n"
        "number: {<<: *text, type: integer, enum: [010, 0x10]}\n"
        "parameter: {schema: {type: [string, 'null']}, example: 1.10, required: true}\n"
        "untyped: {200: {zip: 01234, day: 2026-01-31, price: 1.10}}\n"
    )
    content = parse_document(text.encode(encoding), "a.yaml").content
    assert content["text"]["enum"] == ["NO", "on", "12:30", "01234", "1.10", "2026-01-31", "true", None]
    assert content["number"] == {"type": "integer", "enum": [10, 16], "maxLength": 5}
    assert (content["parameter"]["example"], content["parameter"]["required"]) == ("1.10", True)
    assert content["untyped"] == {"200": {"zip": "01234", "day": "2026-01-31", "price": 1.1}}


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("a0: &a0 x\n" + "".join(f"a{n + 1}: &a{n + 1} [*a{n}, *a{n}]\n" for n in range(20)), "aliases that stand for"),
        ("a0: &a0 x\n" + "".join(f"a{n + 1}: &a{n + 1} [*a{n}]\n" for n in range(101)), "more than 100 levels"),
        ("a: " + "[" * 101 + "]" * 101, "more than 100 levels"),
        ("a: &a [*a]", "an alias of no earlier value"),
        ('a: "b\nc: "d"', r"a\.yaml:3: found a quote that is not closed"),
    ],
    ids=["many aliases", "deep aliases", "deep", "circular", "syntax"],
)
def test_a_bad_openapi_document_is_refused_with_the_cause(text: str, message: str) -> None:
    with pytest.raises(UsageError, match=message):
        parse_document(OPENAPI + text, "a.yaml")


@pytest.mark.parametrize(
    ("text", "key"),
    [
        ("openapi: 3.1.0\npaths:\n  /a: {get: {}}\n  '/a': {post: {}}", "/a"),
        ('{"openapi": "3.1.0",\n"paths": {\n"/a": {"get": {}},\n"\\/a": {"post": {}}}}', "/a"),
        ("openapi: 3.1.0\npaths:\n  <<: {/a: {get: {}}}\n  <<: {/a: {post: {}}}", "/a"),
        ("openapi: 3.1.0\npaths: {/a: {get: {responses: {\n  200: {description: a},\n  '200': {}}}}}", "200"),
    ],
    ids=["YAML", "JSON", "merge keys", "status"],
)
def test_a_key_with_two_values_is_refused_with_both_lines(text: str, key: str) -> None:
    with pytest.raises(UsageError, match=rf"api:4: found the key .{key}. again \(as in line 3\)"):
        parse_document(text, "api")


def test_a_key_may_be_repeated_with_the_same_value() -> None:
    assert parse_document(OPENAPI + "a: {b: [1], b: [1]}", "a.yaml").content["a"] == {"b": [1]}
