"""The test cases of an experiment, from which JUnit XML is written.

There is one test case for the verdict, and one for each assertion, step and probe. A fault that was left behind
adds another.

A test case is a failure if it failed, an error if it was inconclusive, and skipped if it did not run.
An experiment without a report gets a suite too, so that a CI page never shows only the experiments that ran.
"""

from typing import Final, NamedTuple

from raftchaos.cluster.state.unconfirmed import left_behind
from raftchaos.common.errors import RaftchaosError
from raftchaos.common.runs import RunStatus
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.reasons.service import ServiceResult
from raftchaos.probes.catalog import probe_traits
from raftchaos.probes.catalog.base import SampleKind
from raftchaos.reports.junit import STATUS_BY_VERDICT, Case, Result, Status, Suite
from raftchaos.verdicts.report import moved_text, tables
from raftchaos.verdicts.report import text as report_text
from raftchaos.verdicts.results.report import ReportedProbe, TaskReport
from raftchaos.verdicts.results.tasks import StepView
from raftchaos.verdicts.wording.explanations import explain_run_reason
from raftchaos.verdicts.wording.unconfirmed_text import describe_faults

_FAILED_STATUSES: Final = (RunStatus.FAILED, RunStatus.REVERT_FAILED)
_SUCCESS_STATUSES: Final = (RunStatus.SUCCEEDED, RunStatus.DONE)


class MissingReport(NamedTuple):
    """An experiment that should have run, but has no report."""

    experiment: str
    error: RaftchaosError | None = None
    """The error that prevented the experiment or its report. None if the command ended before submitting it."""


def experiment_suite(report: TaskReport | MissingReport) -> Suite:
    """Return the test suite of one experiment."""
    return _missing_suite(report) if isinstance(report, MissingReport) else _report_suite(report)


def _report_suite(report: TaskReport) -> Suite:
    task = report.task
    seconds = (task.ended_ms - task.submitted_ms) / 1000
    cases = [Case("verdict", "experiment", _verdict_result(report), seconds)]
    cases += [Case(probe.name, "steady state", _probe_result(report, probe)) for probe in report.probes]
    for assertion in report_text.assertion_results(report):
        verdict = report_text.VERDICT_BY_ASSERTION_RESULT[assertion.passed]
        cases.append(Case(assertion.name, "assertions", Result(STATUS_BY_VERDICT[verdict], assertion.message)))
    for step in task.steps:
        active_seconds = max(map(report_text.active_seconds, step.runs), default=0.0)
        cases.append(Case(step.name, "steps", _step_result(step), active_seconds))
    if left_behind(task.unconfirmed_faults):  # The verdict may be "passed" all the same.
        message = "\n".join(describe_faults(task.unconfirmed_faults))
        cases.append(Case("reverts", "experiment", Result(Status.ERROR, message)))
    summary_lines = [
        f"{task.id}: {report_text.headline(report)}",
        *tables.clients_table(report).as_lines(),
        *tables.dependencies_table(report).as_lines(),
    ]
    if (moved := report.moved_metrics) is not None:
        summary_lines += [moved.summary, *map(moved_text.metric_line, moved.metrics), *moved.notes]
    return Suite(name=task.name, cases=cases, seconds=seconds, started_ms=task.submitted_ms, output_lines=summary_lines)


def _missing_suite(missing: MissingReport) -> Suite:
    if missing.error is None:
        result = Result(Status.SKIPPED, "not run, because the command ended before it submitted this experiment")
    else:
        result = Result(Status.ERROR, f"no verdict: {missing.error.message}; {missing.error.hint}")
    return Suite(name=missing.experiment, cases=[Case("verdict", "experiment", result)])


def _verdict_result(report: TaskReport) -> Result:
    lines = [report_text.headline(report), *(f"{diagnosis.text} {diagnosis.advice}" for diagnosis in report.diagnoses)]
    return Result(STATUS_BY_VERDICT[report.task.verdict or Verdict.INCONCLUSIVE], "\n".join(lines))


def _probe_result(report: TaskReport, probe: ReportedProbe) -> Result:
    if report_text.caused_verdict(report, probe):
        return _verdict_result(report)
    if probe_traits(probe.type).samples is SampleKind.SERVICE_ACTIVITY:  # It makes no checks that could be counted.
        observed = report.task.service.observed if report.task.service else None
        has_passed = observed is not None and observed.result is not ServiceResult.UNKNOWN and not observed.is_failure
        return Result(Status.PASSED) if has_passed else Result(Status.SKIPPED, "the probe has no result of its own")
    has_run = probe.total or probe.not_run
    return Result(Status.PASSED) if has_run else Result(Status.SKIPPED, "the probe did not run")


def _step_result(step: StepView) -> Result:
    if step.status in _SUCCESS_STATUSES:
        return Result(Status.PASSED)
    reason = next((explain_run_reason(run.reason) for run in step.runs if run.status == step.status and run.reason), "")
    status = Status.FAILURE if step.status in _FAILED_STATUSES else Status.SKIPPED
    return Result(status, f"{step.status}: {reason}" if reason else step.status)
