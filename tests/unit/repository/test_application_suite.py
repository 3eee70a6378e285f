"""Tests the parts of `tests/applications` that need no application: the truth, the grades and the documents."""

import ast
import dataclasses
import json
import sys
from pathlib import Path

import pytest
from msgspec import structs

from raftchaos.cli.files import experiments_of, read_documents
from raftchaos.scan.model.cases import Site
from raftchaos.scan.model.harms import Severity
from raftchaos.scan.results.finding_details import FindingDetails, SourceLine
from raftchaos.scan.results.scan_result import Finding, Variant
from tests.applications import client
from tests.applications.application import RACE_CHECKS, Application, KnownWeakness, application_document
from tests.applications.catalog import APPLICATIONS, SCANNED_APPLICATIONS, djstripe, indico, oscar
from tests.applications.client import INTERVAL_SECONDS, Observation
from tests.applications.experiments import experiment_document
from tests.applications.processes import SuiteError
from tests.applications.scan import check_findings, is_reported, scanned_document
from tests.applications.truth import FaultPeriod, Grade, Usage, Verdict, acceptable_verdicts, grade, page_evidence

PASSED = Verdict.PASSED
FAILED = Verdict.FAILED
INCONCLUSIVE = Verdict.INCONCLUSIVE
FAULT = FaultPeriod(start=10, end=20)
WATCHED_SECONDS = 50


def truth_of(
    outage: tuple[float, float] = (0, 0),
    *,
    response_seconds: float | None = None,
    usage: Usage = Usage.ALWAYS,
    must_work_during_fault: bool = True,
    duplicate_rows: int = 0,
) -> frozenset[Verdict]:
    """Return the truth for a page whose responses during `outage` are wrong, or take `response_seconds`."""
    observations = []
    for index in range(int(WATCHED_SECONDS / INTERVAL_SECONDS)):
        sent_at = index * INTERVAL_SECONDS
        if not outage[0] <= sent_at < outage[1]:
            observations.append(Observation(sent_at, 0.01, None))
        elif response_seconds is None:
            observations.append(Observation(sent_at, 0.01, "status 302"))
        else:
            observations.append(Observation(sent_at, response_seconds, None))
    return acceptable_verdicts(
        [page_evidence(observations, FAULT, usage)],
        must_work_during_fault=must_work_during_fault,
        duplicate_rows=duplicate_rows,
    )


def grade_of(verdict: Verdict, *truth: Verdict) -> Grade:
    return grade(verdict, frozenset(truth))


def test_a_page_that_keeps_working_has_passed_only_if_it_uses_the_dependency() -> None:
    assert truth_of() == {PASSED}
    assert truth_of(usage=Usage.NEVER) == {INCONCLUSIVE}
    assert truth_of(usage=Usage.SOMETIMES) == {PASSED, INCONCLUSIVE}


def test_wrong_or_late_responses_during_the_fault_have_failed() -> None:
    assert truth_of((10, 20)) == {FAILED}
    assert truth_of((10, 20), usage=Usage.NEVER) == {FAILED}
    assert truth_of((10, 20), response_seconds=3) == {FAILED}


def test_evidence_close_to_a_limit_is_borderline() -> None:
    assert truth_of((10, 12)) == set(Verdict)
    assert truth_of((10, 20), response_seconds=2.1) == set(Verdict)


def test_an_application_that_was_unhealthy_before_the_fault_is_inconclusive() -> None:
    assert truth_of((0, 20)) == {INCONCLUSIVE}


def test_an_experiment_about_recovery_ignores_failures_during_the_fault() -> None:
    assert truth_of((10, 25), must_work_during_fault=False) == {PASSED}
    assert truth_of((10, 45), must_work_during_fault=False) == {FAILED}
    assert truth_of((10, WATCHED_SECONDS), must_work_during_fault=False) == {FAILED}


def test_a_duplicate_row_has_failed() -> None:
    assert truth_of(duplicate_rows=1) == {FAILED}


def test_a_borderline_truth_does_not_excuse_every_verdict() -> None:
    assert grade_of(PASSED, PASSED, INCONCLUSIVE) is Grade.BORDERLINE
    assert grade_of(FAILED, PASSED, INCONCLUSIVE) is Grade.FALSE_FAILED


def test_the_independent_client_imports_only_the_standard_library() -> None:
    nodes = list(ast.walk(ast.parse(Path(client.__file__).read_text())))
    modules = [alias.name for node in nodes if isinstance(node, ast.Import) for alias in node.names]
    modules += [node.module or "" for node in nodes if isinstance(node, ast.ImportFrom)]
    assert {module.partition(".")[0] for module in modules} <= sys.stdlib_module_names


@pytest.mark.parametrize("application", APPLICATIONS, ids=lambda application: application.name)
def test_every_experiment_is_valid(application: Application, tmp_path: Path) -> None:
    base_url = "http://127.0.0.1:3000"
    (tmp_path / "application.yaml").write_text(json.dumps(application_document(application, base_url)))
    files = []
    for experiment in application.experiments:
        files.append(tmp_path / f"{experiment.name}.yaml")
        files[-1].write_text(json.dumps(experiment_document(experiment, base_url, application.ledger)))
    assert len(experiments_of(read_documents(tuple(files), ()))) == len(application.experiments)


@pytest.mark.parametrize("application", SCANNED_APPLICATIONS, ids=lambda application: application.name)
def test_every_scan_has_a_writing_request(application: Application) -> None:
    requests = scanned_document(application, "http://127.0.0.1:3000")["spec"]["requests"]
    assert {request["method"] for request in requests} - {"GET"}


@pytest.mark.parametrize(("file", "expected"), [("/lib/oscar/utils.py", True), ("urls.py", False), (None, False)])
def test_a_known_weakness_needs_its_source_line(file: str | None, expected: bool) -> None:
    (weakness,) = oscar.APPLICATION.known_weaknesses
    finding = Finding(
        fingerprint="mail",
        check=weakness.checks[0],
        cause="",
        severity=Severity.HIGH,
        sites=(Site("POST /checkout/preview/", "postgresql", "COMMIT"),),
        evidence=None,
        replay="",
        details=FindingDetails(location=() if file is None else (SourceLine(file, 1),)),
    )
    assert is_reported(weakness, finding) is expected


def webhook_finding(
    check: str = "race_condition", step: str = "POST /stripe/webhook/*/", file: str = "djstripe/models/core.py"
) -> Finding:
    return Finding(
        fingerprint="webhook",
        check=check,
        cause="",
        severity=Severity.LOW,
        sites=(Site(step, "postgresql", "INSERT djstripe_event"),),
        evidence=None,
        replay="",
        details=FindingDetails(location=(SourceLine(file, 1),)),
    )


@pytest.mark.parametrize(
    "difference", [{"check": "redelivery"}, {"step": "POST /orders"}, {"file": "djstripe/views.py"}]
)
def test_a_known_weakness_needs_its_check_step_and_file(difference: dict[str, str]) -> None:
    other_finding = webhook_finding(**difference)
    check_findings(djstripe.BEFORE_FIX, [other_finding, webhook_finding()])
    with pytest.raises(SuiteError, match="missed"):
        check_findings(djstripe.BEFORE_FIX, [other_finding])


def test_a_fixed_release_must_have_no_finding() -> None:
    check_findings(djstripe.AFTER_FIX, [])
    with pytest.raises(SuiteError, match="false"):
        check_findings(djstripe.AFTER_FIX, [webhook_finding()])


def test_a_fingerprint_tells_the_weaknesses_of_one_step_apart() -> None:
    lost_edit = KnownWeakness("an edit is lost", RACE_CHECKS, fingerprint="*:lost_edit")
    server_error = structs.replace(webhook_finding(), fingerprint="race_condition:PUT /:server_error")
    variant = Variant("race_condition:PUT /:lost_edit", "", "")
    assert not is_reported(lost_edit, server_error)
    assert is_reported(lost_edit, structs.replace(server_error, variants=(variant,)))


def test_a_finding_that_is_known_to_be_false_is_rejected() -> None:
    application = dataclasses.replace(indico.APPLICATION, known_weaknesses=())
    check_findings(application, [webhook_finding()])
    alert = structs.replace(webhook_finding(), fingerprint="unsafe_retry:PUT /event/*/check-in:resent")
    with pytest.raises(SuiteError, match="is false: the additional mail"):
        check_findings(application, [webhook_finding(), alert])
