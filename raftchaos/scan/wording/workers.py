"""The phrases that the checks of a worker share, and the table of its trials."""

from collections.abc import Callable
from typing import Final

from raftchaos.reports.text import count_of, format_count
from raftchaos.scan.history.jobs import WorkerFault, WorkerTrialResult
from raftchaos.scan.results.report import TrialTable
from raftchaos.scan.results.scan_result import Dependency, Description, Finding, ScanResult
from raftchaos.scan.wording.sentences import paragraph, site_label

_EVENTS: Final = {
    WorkerFault.RESTART: "a restart of {}",
    WorkerFault.PAUSE: "a pause of {}",
    WorkerFault.LOST_REPLY: "a lost reply from {}",
    WorkerFault.FAILED_WRITE: "a failed write to {}",
    WorkerFault.HALF_OPEN: "the connections to {} go silent",
    WorkerFault.DEMOTION: "a demotion of {}",
    WorkerFault.RESETS: "many resets by {}",
    WorkerFault.STOP: "the worker is asked to stop",
    WorkerFault.KILL: "the worker is killed",
}
_MAX_DESCRIBED_TRIALS: Final = 3
"""The number of trials that a finding describes. The table has the counts of the others."""


def describe_trials(
    finding: Finding, symptom: str, effect: Callable[[WorkerTrialResult], str], *fix: str
) -> Description:
    """Return the wording of a finding whose evidence is the results of its trials.

    Args:
        symptom: The beginning of the title, such as "The worker exits".
        effect: Returns what followed the fault of a trial, as a clause.
        fix: Sentences, some of which may be empty.
    """
    trials: list[WorkerTrialResult] = [finding.evidence, *finding.further_evidence]
    sentences = [f"After {_past_fault(result)}, {effect(result)}." for result in trials[:_MAX_DESCRIBED_TRIALS]]
    if len(trials) > _MAX_DESCRIBED_TRIALS:
        sentences.append(f"This also happened in {count_of(len(trials) - _MAX_DESCRIBED_TRIALS, 'other trial')}.")
    event = _EVENTS[trials[0].trial.fault].format(finding.dependency)
    return Description(f"{symptom} after {event}", paragraph(*sentences), paragraph(*fix))


def share_of_jobs(count: int, result: WorkerTrialResult) -> str:
    """Return the beginning of a clause, such as "2 of 30 jobs were"."""
    return f"{count} of {count_of(result.enqueued, 'job')} {was_or_were(count)}"


def queue_label(dependency: Dependency) -> str:
    """Return the name of a dependency for use in a fix. The trials that end the worker have none."""
    return dependency.name or "the queue"


def job_fix(result: WorkerTrialResult, dependency: Dependency) -> list[str]:
    """Return the sentences of the fix for a fault at a dependency that only jobs use."""
    name = dependency.name
    sentences = [
        f"The jobs call {name}, but do not come from it. Let the queue retry a job that has failed, with a new "
        "connection and for longer than an outage lasts."
    ]
    if result.trial.fault in (WorkerFault.PAUSE, WorkerFault.HALF_OPEN):
        sentences.append(f"Give each call to {name} a timeout, so that a job fails instead of waiting forever.")
    if result.trial.fault is WorkerFault.LOST_REPLY:
        sentences.append("The failed call may have taken effect, so make the job idempotent.")
    return sentences


def was_or_were(count: int) -> str:
    """Return the verb that agrees with a number."""
    return "was" if count == 1 else "were"


def _past_fault(result: WorkerTrialResult) -> str:
    trial = result.trial
    name = trial.dependency
    occasion = f"while the worker was {'idle' if trial.is_idle else 'busy'}"
    match trial.fault:
        case WorkerFault.LOST_REPLY:
            replies = "a lost reply" if result.injections == 1 else f"{result.injections} lost replies"
            return f"{replies} to {trial.call_label}"
        case WorkerFault.RESETS:
            return f"{count_of(result.injections, 'reset')} of the connections to {name}"
        case WorkerFault.RESTART if result.injections > 1:
            return f"{result.injections} restarts of {name} while the worker was busy"
        case WorkerFault.HALF_OPEN:
            return f"the open connections to {name} went silent {occasion}"
        case WorkerFault.FAILED_WRITE:
            return f"{name} rejected {trial.call}"
        case WorkerFault.STOP:
            return f"{count_of(result.injections, 'stop signal')} to the busy worker, which was then started again"
        case WorkerFault.KILL:
            return f"{count_of(result.injections, 'kill')} of the busy worker, which was then started again"
        case _:
            return f"{_EVENTS[trial.fault].format(name)} {occasion}"


def trial_table(result: ScanResult) -> TrialTable | None:
    """Return the table of a worker's trials, or None if the scan has none."""
    if result.worker is None or not result.worker.trials:
        return None
    trials = result.worker.trials
    has_several_dependencies = len({entry.trial.dependency for entry in trials} - {""}) > 1
    rows = []
    for entry in trials:
        label = site_label(entry.trial.site) if has_several_dependencies else entry.trial.name
        counts = map(format_count, (entry.enqueued, entry.not_done, entry.done_twice))
        state = entry.worker.value if entry.gap is None else f"{entry.worker} (not tested)"
        rows.append((label, *counts, state))
    notes = []
    if any(entry.done_twice for entry in trials) and not result.worker.forbids_duplicates:
        notes.append(
            "Jobs that are done twice are no finding, because most queues deliver a job at least once. If yours must "
            "not, pass `--exactly-once`."
        )
    return TrialTable(("Trial", "Jobs", "Not done", "Done twice", "Worker"), tuple(rows), tuple(notes))
