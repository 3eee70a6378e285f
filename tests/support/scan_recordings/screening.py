"""Removes the trials that the repository must not publish from a recording.

A history is a recipe. So the corpus has no trial in which other people's software has crashed or hung, or in which a
request has got past a permission, a quota or a rate limit. A history cannot tell whose code was the cause, and even our
samples run on real libraries and servers. All such trials are therefore removed, except for those that show a weakness
which we have planted in the code of our own sample.
"""

from collections.abc import Collection, Iterable, Sequence
from http import HTTPStatus
from typing import Any

from raftchaos.scan.checks.fail_open import MAY_FAIL_OPEN
from raftchaos.scan.history.deployments import DeploymentHistory, ReadinessHistory, StartHistory, StopHistory
from raftchaos.scan.history.jobs import WorkerTrialResult
from raftchaos.scan.history.repairs import LaterSteps
from raftchaos.scan.history.requests import History
from raftchaos.scan.model.cases import AnyTrial
from raftchaos.scan.model.outcomes import Outcome, OutcomeKind
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.trials import Trial
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.planning.observations import ColdStart, NormalSends, SerialCopies
from raftchaos.scan.recording.entries import Entry
from tests.support.scan_recordings.judgments import JudgedScan, judge_recording

SENSITIVE_CHECKS = frozenset(
    {"timeout", "recovery", "isolation", "leak", "background", "failover", "shutdown", "startup", "fail_open"}
)
"""The checks whose weakness is a crash, a hang or a skipped refusal, even if no single outcome shows that."""
_NO_LIMIT_STATUSES = (HTTPStatus.NOT_FOUND, HTTPStatus.GONE, HTTPStatus.PRECONDITION_FAILED)
"""These say that the data has changed. Any other refusal may enforce a limit, even a form's error with status 200."""


def screen(entries: Iterable[Entry], planted_checks: Collection[str] = ()) -> list[Entry]:
    """Return a recording without the trials that must not be published.

    Args:
        planted_checks: The checks whose weaknesses the scanned program has in its own code, which we have written.
    """
    entries = list(entries)
    # A removed trial changes the knowledge of later ones, and so perhaps their judgments.
    while True:
        remaining = publishable(entries, judge_recording(entries, with_all_checks=True), planted_checks)
        if len(remaining) == len(entries):
            return entries
        entries = remaining


def publishable(entries: Sequence[Entry], scan: JudgedScan, planted_checks: Collection[str] = ()) -> list[Entry]:
    """Return the entries that may be published. If any history of a trial may not, none of them is returned."""
    sensitive = [entry.value for entry in entries if _is_sensitive(entry.value, scan.knowledge)]
    trial_keys = {trial.key for trial in map(_trial_of, sensitive) if trial is not None}
    trial_keys |= {
        each.trial.key
        for each in scan.judgments
        if each.judgment is MAY_FAIL_OPEN or (each.fingerprint and each.check.name in SENSITIVE_CHECKS)
    }
    trial_keys -= {each.trial.key for each in scan.weaknesses() if each.check.name in planted_checks}
    # Without all of its serial runs, no repetition of a request can be judged.
    serial_trials = (entry.value.history.trial for entry in entries if isinstance(entry.value, SerialCopies))
    without_baseline = {trial.request for trial in serial_trials if trial.key in trial_keys}

    def is_publishable(value: Any) -> bool:
        trial = _trial_of(value)
        if trial is None:
            return not _is_sensitive(value, scan.knowledge)
        lacks_baseline = isinstance(trial, Trial) and trial.is_repetition and trial.request in without_baseline
        return trial.key not in trial_keys and not lacks_baseline

    return [entry for entry in entries if is_publishable(entry.value)]


def _trial_of(value: Any) -> AnyTrial | None:
    return value.history.trial if isinstance(value, SerialCopies | LaterSteps) else getattr(value, "trial", None)


def _is_sensitive(value: Any, knowledge: Knowledge) -> bool:
    match value:
        case History():
            return _has_crashed_or_hung(value) or _has_passed_limit(value, knowledge)
        case SerialCopies():
            return _has_crashed_or_hung(value.history)
        case NormalSends():
            return _lacks_response(sample.outcome for sample in value.samples)
        case ColdStart():
            return _lacks_response([value.sample.outcome])
        case WorkerTrialResult():
            return value.has_damage
        case DeploymentHistory():
            return _has_failed_deployment(value)
    return False


def _has_crashed_or_hung(history: History) -> bool:
    recovery = history.recovery
    outcomes = [response.outcome for response in history.copies] or [history.outcome]
    if history.trial.procedure is ProcedureName.CRASH and history.took_effect:  # The scan has cut off the first copy.
        outcomes = outcomes[1:]
    outcomes += [response.outcome for response in (*history.bystanders, *(history.wrong_responses or ()))]
    outcomes += [] if recovery.last_failure is None else [recovery.last_failure]
    outcomes += [] if history.verification is None else [history.verification.after]
    return _lacks_response(outcomes) or recovery.needs_restart or history.has_pending_call


def _has_failed_deployment(history: DeploymentHistory) -> bool:
    match history:
        case StartHistory():
            return not history.came_up or history.exit_code is not None or bool(history.deviations)
        case StopHistory():
            return not history.has_ended or _lacks_response([history.outcome])
        case ReadinessHistory():
            return _lacks_response([history.readiness, history.outcome])
    return False


def _lacks_response(outcomes: Iterable[Outcome]) -> bool:
    """Return whether any request got no response. A step that was not reached has the status of the one before."""
    kinds = (OutcomeKind.NO_RESPONSE, OutcomeKind.NO_CONNECTION, OutcomeKind.NOT_REACHED)
    return any(outcome.kind in kinds and outcome.status is None for outcome in outcomes)


def _has_passed_limit(history: History, knowledge: Knowledge) -> bool:
    """Return whether a request has succeeded, although it is refused without faults, or as a second copy."""
    outcomes = [response.outcome for response in history.copies] or [history.outcome]
    if knowledge.profiles[history.trial.request].is_refused:
        return any(outcome.status is not None and outcome.status < HTTPStatus.BAD_REQUEST for outcome in outcomes)
    baseline = knowledge.baselines.get(history.trial.request)
    is_limited = baseline is not None and any(
        not run.outcomes[1].is_good and run.outcomes[1].status not in _NO_LIMIT_STATUSES for run in baseline.runs
    )
    return is_limited and sum(outcome.is_good for outcome in outcomes) > 1
