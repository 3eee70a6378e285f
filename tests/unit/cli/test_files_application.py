"""Tests of experiments that refer to an Application document, as the command line reads them from files."""

import json
from pathlib import Path
from typing import Any

import pytest
import yaml

from raftchaos.cli.files import experiments_of, read_documents
from raftchaos.common.errors import InvalidDocument
from raftchaos.experiments import scenarios
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.validation.loader import load_documents, parse_submission
from raftchaos.probes.catalog.http_requests import ResponseExpected

APPLICATION_FILE = Path("chaos/application.yaml")
EXPERIMENT_FILE = Path("chaos/experiments/slow.yaml")
APPLICATION = """\
apiVersion: raftchaos.io/v1
kind: Application
metadata: {name: shop}
spec:
  baseUrl: http://127.0.0.1:3000
  headers: {Accept: text/html, Authorization: "Bearer ${token}"}
  login:
    - {path: /login, method: POST, body: {password: {valueFrom: password}}, capture: {token: {jsonPath: $.token}}}
  requests:
    - {name: orders, path: "/orders?page=1", headers: {accept: application/json}, expect: {maxLatencyMs: 2500}}
    - {name: checkout, sequence: [{path: /cart}, {path: /checkout, method: POST}]}
"""
EXPERIMENT = """\
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: slow}
spec:
  application: ../application.yaml
  steps: [{name: slow, scenario: latency}]
"""


@pytest.fixture(autouse=True)
def project(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.chdir(tmp_path)
    EXPERIMENT_FILE.parent.mkdir(parents=True)
    APPLICATION_FILE.write_text(APPLICATION)
    EXPERIMENT_FILE.write_text(EXPERIMENT)


def submit(path: Path = EXPERIMENT_FILE, application: Path | None = None) -> ResolvedOrchestration:
    """Return the only experiment at a path, as a peer resolves what the command line sends to it."""
    (experiment,) = experiments_of(read_documents([path], application=application))
    return parse_submission(json.loads(json.dumps(experiment.source_data)), "request")


def problems_of(path: Path = EXPERIMENT_FILE, application: Path | None = None) -> list[tuple[str, int, str]]:
    """Return the file, line and field of each problem."""
    with pytest.raises(InvalidDocument) as raised:
        read_documents([path], application=application)
    return [(problem["file"], problem["line"], problem["path"]) for problem in raised.value.details["problems"]]


@pytest.mark.parametrize("path", [EXPERIMENT_FILE, Path("chaos")])
def test_without_a_steady_state_every_request_is_probed(path: Path) -> None:
    orders, checkout = submit(path).steady_state
    assert (orders.name, orders.parameters["url"]) == ("orders", "http://127.0.0.1:3000/orders?page=1")
    assert orders.parameters["headers"] == {"accept": "application/json", "Authorization": "Bearer ${token}"}
    assert (orders.expect["maxLatencyMs"], orders.timeout_seconds) == (2500, 4)
    assert [request["path"] for request in checkout.parameters["sequence"]] == ["/cart", "/checkout"]
    assert orders.parameters["login"] == checkout.parameters["login"]


def test_the_fields_of_a_probe_or_load_take_precedence() -> None:
    EXPERIMENT_FILE.write_text(
        EXPERIMENT
        + "  steadyState: [{request: orders, name: fast, expect: {maxLatencyMs: 300}, during: [after]}]\n"
        + "  load: [{request: orders, url: 'http://127.0.0.1:13000', requestsPerSecond: 5}]\n"
    )
    experiment = submit()
    probe, _recovery_check = experiment.steady_state
    assert (probe.name, probe.expect["maxLatencyMs"], probe.during) == ("fast", 300, ("after",))
    (load,) = experiment.load
    assert (load.name, load.parameters.url) == ("orders", "http://127.0.0.1:13000/orders?page=1")
    assert load.parameters.login


def test_a_load_expects_the_response_of_its_request_but_not_its_latency() -> None:
    APPLICATION_FILE.write_text(APPLICATION.replace("maxLatencyMs: 2500", "maxLatencyMs: 2500, status: 302"))
    EXPERIMENT_FILE.write_text(EXPERIMENT + "  load: [{request: orders, name: users, requestsPerSecond: 5}]\n")
    (load,) = submit().load
    assert load.parameters.expect == ResponseExpected(status=[302])


def test_an_assertion_about_a_probe_of_every_request_applies_to_each() -> None:
    EXPERIMENT_FILE.write_text(
        EXPERIMENT + "  steadyState: [{request: '*', name: up}]\n  assertions: [{probe: up, minSuccessRate: 0.9}]\n"
    )
    assert [assertion.subject for assertion in submit().assertions] == ["up: orders", "up: checkout"]


@pytest.mark.parametrize(
    ("addition", "line", "field"),
    [
        ("  steadyState:\n  - {request: order}\n", 8, "spec.steadyState[0].request"),
        ("  steadyState:\n  - {request: orders, type: tcp}\n", 8, "spec.steadyState[0].type"),
        ("  steadyState:\n  - {request: '*'}\n  - {name: x, type: tpc}\n", 9, "spec.steadyState[1].type"),
        ("  steadyState:\n  - {request: '*', during: [never]}\n", 8, "spec.steadyState[0].during[0]"),
        ("  steadyState: [{name: x, type: tcp, parameters: {address: 'a:1'}}]\n", 7, "spec.steadyState"),
        ("  load: [{request: '*', requestsPerSecond: 1}]\n", 7, "spec.load[0].request"),
    ],
)
def test_a_mistake_in_the_experiment_is_reported_once_at_its_line(addition: str, line: int, field: str) -> None:
    EXPERIMENT_FILE.write_text(EXPERIMENT + addition)
    assert problems_of() == [(str(EXPERIMENT_FILE), line, field)]


@pytest.mark.parametrize("path", [EXPERIMENT_FILE, Path("chaos")])
def test_a_mistake_in_the_application_is_reported_once_at_its_line(path: Path) -> None:
    APPLICATION_FILE.write_text(APPLICATION.replace("2500", "soon"))
    assert problems_of(path) == [(str(APPLICATION_FILE), 10, "spec.requests[0].expect.maxLatencyMs")]


@pytest.mark.parametrize("content", [None, "password: [hunter2", EXPERIMENT])
def test_a_file_without_an_application_is_reported_at_the_reference(content: str | None) -> None:
    APPLICATION_FILE.unlink()
    if content is not None:
        APPLICATION_FILE.write_text(content)
    assert problems_of() == [(str(EXPERIMENT_FILE), 5, "spec.application")]


def test_a_reference_is_refused_where_no_file_can_be_read() -> None:
    for load in (lambda: load_documents(EXPERIMENT, "text"), lambda: parse_submission(yaml.safe_load(EXPERIMENT), "")):
        with pytest.raises(InvalidDocument) as raised:
            load()
        assert [problem["path"] for problem in raised.value.details["problems"]] == ["spec.application"]


def test_the_option_replaces_the_application_of_an_experiment() -> None:
    staging = Path("staging.yaml")
    staging.write_text(APPLICATION.replace("http://127.0.0.1:3000", "https://staging.example"))
    assert submit(application=staging).steady_state[1].parameters["url"] == "https://staging.example"


def _uses_url(name: str) -> bool:
    document: dict[str, Any] = next(yaml.safe_load_all(scenarios.read_yaml(name) or ""))
    return "url" in document["spec"].get("variables", {})


@pytest.mark.parametrize("name", [name for name in scenarios.names() if _uses_url(name)])
def test_a_built_in_scenario_probes_the_application_instead_of_its_url(name: str) -> None:
    EXPERIMENT_FILE.write_text(scenarios.read_yaml(name) or "")
    experiment = submit(application=APPLICATION_FILE)
    urls = [probe.parameters["url"] for probe in experiment.steady_state if probe.type == "http"]
    urls += [load.parameters.url for load in experiment.load]
    assert urls
    assert all(url.startswith("http://127.0.0.1:3000") for url in urls)
