"""The baseline of a run's first task is the trial of the suite's checks.

A check that fails there may be wrong, or the system may be in a real incident. Either way, every other cell would wait
for it in vain, and no fault of this run has broken anything. So the run ends, and blames and restarts no service.
"""

from collections.abc import Iterator
from typing import Final

from msgspec import Struct
from msgspec.structs import astuple

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.damage import short_name
from raftchaos.cluster.state.suite_runs import EntryResult, SuiteRun
from raftchaos.cluster.state.task_summary import decode_summary
from raftchaos.common import limits
from raftchaos.common.text import shorten_message
from raftchaos.experiments.reasons import observations, steady_state
from raftchaos.experiments.statuses import ReasonCategory
from raftchaos.measurements import probe_failures
from raftchaos.suites.planning.cell_checks import HANG_LABEL
from raftchaos.suites.planning.user_requests import check_name, prefixed
from raftchaos.verdicts.wording.sentences import describe

_BASELINE_CATEGORIES: Final = (ReasonCategory.UNHEALTHY_BASELINE, ReasonCategory.UNKNOWN)
_MAY_PASS_SOON: Final = (
    steady_state.Confounder
    | observations.NoResponseInTime
    | observations.ProbeNotReported
    | observations.ResultsMissing
    | probe_failures.MeasurementTimeout
    | probe_failures.ResponseTimeout
    | probe_failures.SlowResponse
)
"""The signs of a busy machine. A check that fails with one of them is tried once more."""
_WRONG_SETTINGS: Final = (
    probe_failures.AddressForbidden
    | probe_failures.CertificatesUnreadable
    | probe_failures.SecretUnavailable
    | probe_failures.TlsHandshakeFailed
)
"""The failures that no restart of a service cures."""


def with_trial(state: ClusterState, run: SuiteRun, result: EntryResult) -> EntryResult:
    """Return the result of a run's current task. If that has failed the trial of a check, it judges no cell."""
    checks = () if run.suite is None else run.suite.plan.checks
    if not checks or result.task not in state.finished_tasks or _has_passed_trial(state, run):
        return result
    summary = decode_summary(state.finished_tasks[result.task])
    if summary.has_injected or summary.explanation.category not in _BASELINE_CATEGORIES:
        return result
    names = {check_name(number, check) for number, check in enumerate(checks, 1)}
    names |= {prefixed(HANG_LABEL, name) for name in names}
    reasons = summary.explanation.reasons
    subjects = (getattr(part, field, "") for part in parts_of(reasons[:1]) for field in ("probe", "load"))
    if not any(subject in names for subject in subjects):
        return result
    if _may_be_earlier_damage(state, run) and not any(isinstance(part, _WRONG_SETTINGS) for part in parts_of(reasons)):
        return result
    may_pass_soon = any(isinstance(part, _MAY_PASS_SOON) for part in parts_of(reasons))
    return EntryResult(
        task=result.task,
        ended_ms=result.ended_ms,
        exit_code=result.exit_code,
        should_repeat=may_pass_soon and failed_check(run) is None,
        failed_check=shorten_message(describe(reasons[0], plain=True), limits.MAX_REASON_LENGTH),
    )


def failed_check(run: SuiteRun) -> str | None:
    """Return a clause with the name of the check that has last failed its trial, and the cause. None if none has."""
    latest = max(_failed_trials(run), key=lambda result: result.ended_ms, default=None)
    return None if latest is None else latest.failed_check


def must_end(run: SuiteRun) -> bool:
    """Return whether a check has failed its trial for good."""
    return any(not result.should_repeat for result in _failed_trials(run))


def _failed_trials(run: SuiteRun) -> list[EntryResult]:
    return [result for result in _own_results(run) if result.failed_check is not None]


def _own_results(run: SuiteRun) -> list[EntryResult]:
    """Return the results without those that a resumed run has kept."""
    return [entry.result for entry in run.entries if entry.result is not None and entry.attempts]


def _has_passed_trial(state: ClusterState, run: SuiteRun) -> bool:
    """Return whether a run may have injected a fault, for which its checks must have worked."""
    tasks = (result.task for result in _own_results(run) if result.failed_check is None)
    return any(
        task not in state.finished_tasks or decode_summary(state.finished_tasks[task]).has_injected for task in tasks
    )


def _may_be_earlier_damage(state: ClusterState, run: SuiteRun) -> bool:
    """Return whether an earlier task has left one of the run's services broken, so that a restart is the remedy."""
    tested = {(entry.environment, short_name(entry.cell.service)) for entry in run.entries if entry.cell is not None}
    return not tested.isdisjoint(state.broken_services)


def parts_of(value: object) -> Iterator[Struct]:
    """Yield the reasons and failures in a value, including the nested ones."""
    if isinstance(value, Struct):
        yield value
        yield from parts_of(astuple(value))
    elif isinstance(value, tuple):
        for item in value:
            yield from parts_of(item)
