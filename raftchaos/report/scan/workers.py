"""The wording of the scan of a worker: its findings with their fixes, and the table of its trials."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from raftchaos.model.api.scan_report import AcceptedFinding, ReportedFinding, TrialTable
from raftchaos.model.scan.results import CheckName, Dependency, Finding, ScanResult
from raftchaos.model.scan.workers import WorkerFault, WorkerState, WorkerTrial, WorkerTrialResult
from raftchaos.report.scan.libraries import client_advice
from raftchaos.report.text import count_of, format_count, format_duration

_TITLES: Final = {
    CheckName.UNFINISHED_JOBS: "Jobs are not done after {}",
    CheckName.DUPLICATE_JOBS: "Jobs are done twice after {}",
    CheckName.WORKER_STALL: "The worker takes no more jobs after {}",
    CheckName.WORKER_EXIT: "The worker exits after {}",
}
_EVENTS: Final = {
    WorkerFault.RESTART: "a restart of {}",
    WorkerFault.PAUSE: "a pause of {}",
    WorkerFault.LOST_REPLY: "a lost reply from {}",
    WorkerFault.HALF_OPEN: "the connections to {} go silent",
    WorkerFault.DEMOTION: "a demotion of {}",
    WorkerFault.RESETS: "many resets by {}",
    WorkerFault.KILL: "the worker is killed",
}
_WORKER_LABELS: Final = {WorkerState.WORKING: "working", WorkerState.EXITED: "exited", WorkerState.STALLED: "stalled"}
_MAX_DESCRIBED_TRIALS: Final = 3
"""The number of trials that a finding describes. The table has the counts of the others."""

_REDELIVERY: Final = (
    "Acknowledge a job only after it has run, and let the queue hand out unacknowledged jobs again after a time that "
    "is shorter than `--recover-within`."
)
_UNFINISHED_FIXES: Final = {
    WorkerFault.RESTART: "When the worker reconnects, it must run or put back the jobs that it had fetched ahead.",
    WorkerFault.PAUSE: "A fetch that has timed out is still carried out later, and its jobs go unseen. Make the "
    "client's timeout longer than the pauses that you expect, or look for such jobs after each reconnection.",
    WorkerFault.LOST_REPLY: "A call may have taken effect although it failed. After each reconnection, look for jobs "
    "that are assigned to the worker but are not running.",
    WorkerFault.HALF_OPEN: "The server may hold jobs for a connection that is dead. Let it notice that sooner, with "
    "heartbeats or a timeout for idle sessions.",
    WorkerFault.DEMOTION: "Treat a read-only error like a lost connection: keep the job, reconnect, and try again.",
    WorkerFault.RESETS: "Do not count a delivery that the worker never started as a failed attempt.",
    WorkerFault.KILL: "",
}
_DELIVERY_LIMIT_FIX: Final = (
    "A quorum queue of RabbitMQ 4 deletes a message after 20 redeliveries, even if it was only prefetched. Give the "
    "queue a dead-letter exchange, or set its `x-delivery-limit` to -1."
)
_SERVER_TIMEOUTS: Final = {
    "amqp": "With RabbitMQ, lower the connection's `heartbeat`: a dead connection is noticed after two or three.",
    "postgresql": "With PostgreSQL, set `idle_in_transaction_session_timeout`.",
}
_LIBRARY_FIXES: Final = {
    ("celery", "redis"): "In Celery, set `task_acks_late`, and lower `visibility_timeout` in "
    "`broker_transport_options` from its default of an hour.",
    ("celery", ""): "In Celery, set `task_acks_late` and `task_reject_on_worker_lost`. With Redis, also lower "
    "`visibility_timeout` in `broker_transport_options`.",
    ("dramatiq", "redis"): "In Dramatiq, a higher `socket_timeout` in the broker's URL helps against a pause. We know "
    "no setting that helps if the reply to a fetch is lost: its jobs stay assigned to the worker for as long as that "
    "process lives. A lower `heartbeat_timeout` and a higher `maintenance_chance` bring them back sooner after that.",
    ("dramatiq", ""): "In Dramatiq with Redis, lower `heartbeat_timeout` and raise `maintenance_chance`.",
    ("rq", "redis"): "In RQ, give jobs a `Retry`, and lower `--maintenance-interval`: only the maintenance of a "
    "worker finds such jobs.",
    ("rq", ""): "In RQ, give jobs a `Retry`, and lower `--maintenance-interval` and `--job-monitoring-interval`.",
}
"""The settings for jobs that are not done, by queue library and protocol. A killed worker has no protocol."""


def worker_finding_title(check: CheckName, trial: WorkerTrial) -> str:
    """Return a few words that name the check, the fault and the dependency of a finding."""
    return _TITLES[check].format(_EVENTS[trial.fault].format(trial.dependency))


def trial_label(trial: WorkerTrial) -> str:
    """Return the name of a trial together with its dependency."""
    return f"{trial.name} at {trial.dependency}" if trial.dependency else trial.name


def describe_worker_finding(
    finding: Finding,
    trials: Sequence[WorkerTrialResult],
    dependency: Dependency,
    library: str,
    accepted: AcceptedFinding | None,
) -> ReportedFinding:
    """Return a finding together with its evidence and its fix. `library` is the queue library, if it is known."""
    sentences = [_evidence(finding.check, result) for result in trials[:_MAX_DESCRIBED_TRIALS]]
    if len(trials) > _MAX_DESCRIBED_TRIALS:
        sentences.append(f"This also happened in {count_of(len(trials) - _MAX_DESCRIBED_TRIALS, 'other trial')}.")
    return ReportedFinding(
        fingerprint=finding.fingerprint,
        check=finding.check,
        severity=finding.severity,
        title=worker_finding_title(finding.check, trials[0].trial),
        text=" ".join(sentences),
        fix=" ".join(filter(None, _fix(finding.check, trials[0].trial, dependency, library))),
        accepted=accepted,
    )


def _evidence(check: CheckName, result: WorkerTrialResult) -> str:
    cause = f"After {_past_fault(result)}"
    of_all_jobs = f"of {count_of(result.enqueued, 'job')}"
    waited = format_duration(result.waited_seconds)
    if check is CheckName.WORKER_EXIT:
        code = result.exit_code or 0
        ending = f"was ended by signal {-code}" if code < 0 else f"exited with code {code}"
        return f"{cause}, the worker {ending}."
    if check is CheckName.DUPLICATE_JOBS:
        return f"{cause}, {result.done_twice} {of_all_jobs} {_were(result.done_twice)} done more than once."
    not_done = f"{result.not_done} {of_all_jobs} {_were(result.not_done)} not done"
    if check is CheckName.WORKER_STALL:
        return f"{cause}, the worker kept running, but did no new job within {waited}, and {not_done}."
    text = f"{cause}, {not_done} within {waited}"
    if result.worker is WorkerState.WORKING:
        text += ", although the worker did later jobs"
    remaining = result.not_done - result.done_later
    if remaining == 0:
        return f"{text}. None was missing at the end of the scan."
    return f"{text}. {remaining} {_were(remaining)} still missing at the end of the scan."


def _were(count: int) -> str:
    return "was" if count == 1 else "were"


def _past_fault(result: WorkerTrialResult) -> str:
    trial = result.trial
    name = trial.dependency
    match trial.fault:
        case WorkerFault.LOST_REPLY:
            replies = "a lost reply" if result.injections == 1 else f"{result.injections} lost replies"
            return f"{replies} to {trial.call_label}"
        case WorkerFault.RESETS:
            return f"{count_of(result.injections, 'reset')} of the connections to {name}"
        case WorkerFault.RESTART if result.injections > 1:
            return f"{result.injections} restarts of {name} while the worker was busy"
        case WorkerFault.HALF_OPEN:
            return f"the open connections to {name} went silent"
        case WorkerFault.KILL:
            return f"{count_of(result.injections, 'kill')} of the busy worker, which was then started again"
        case _:
            return f"{_EVENTS[trial.fault].format(name)} while the worker was {'idle' if trial.is_idle else 'busy'}"


def _fix(check: CheckName, trial: WorkerTrial, dependency: Dependency, library: str) -> list[str]:
    """Return the sentences of a fix, some of which may be empty."""
    name = dependency.name.replace("`", "'") or "the queue"
    client = client_advice(dependency)
    server_timeout = _SERVER_TIMEOUTS.get(dependency.protocol, "") if trial.fault is WorkerFault.HALF_OPEN else ""
    if check is CheckName.DUPLICATE_JOBS:
        return ["Make the job idempotent: store its ID in the same transaction as its result, and skip known IDs."]
    if check is CheckName.WORKER_EXIT:
        return [
            f"Catch errors from {name} in the loop that fetches and acknowledges jobs, and reconnect with a backoff.",
            client.exit,
            "If a supervisor restarts the worker, accept the finding.",
        ]
    if check is CheckName.WORKER_STALL:
        if trial.fault is WorkerFault.HALF_OPEN:
            advice = (
                f"Give every call to {name} a timeout, including the blocking fetch, and reconnect when it expires."
            )
            return [advice, client.timeout, server_timeout]
        if trial.fault is WorkerFault.KILL:
            return ["Let the locks and leases of a dead worker expire, so that its successor can take jobs."]
        return [
            f"After any error from {name}, reconnect and start consuming again, with a limited backoff. Let the "
            "process exit if its consumer has ended, so that a supervisor notices.",
            client.reconnect,
        ]
    if trial.fault is WorkerFault.RESETS and dependency.protocol == "amqp":
        return [_DELIVERY_LIMIT_FIX, "Acknowledge a message only after its job has run."]
    library_fix = _LIBRARY_FIXES.get((library, dependency.protocol))
    return [_UNFINISHED_FIXES[trial.fault], server_timeout, library_fix or _REDELIVERY]


def trial_table(result: ScanResult) -> TrialTable | None:
    """Return the table of a worker's trials, or None if the scan has none."""
    if result.worker is None or not result.worker.trials:
        return None
    unreached = {(entry.request, entry.dependency) for entry in result.not_reached}
    trials = result.worker.trials
    has_several_dependencies = len({entry.trial.dependency for entry in trials} - {""}) > 1
    rows = []
    for entry in trials:
        label = trial_label(entry.trial) if has_several_dependencies else entry.trial.name
        counts = map(format_count, (entry.enqueued, entry.not_done, entry.done_twice))
        state = _WORKER_LABELS[entry.worker]
        if (entry.trial.name, entry.trial.dependency) in unreached:
            state += " (not reached)"
        rows.append((label, *counts, state))
    notes = []
    if any(entry.done_twice for entry in trials) and not _has_judged_duplicates(result):
        notes.append(
            "Jobs that are done twice are no finding, because most queues deliver a job at least once. If yours must "
            "not, pass `--exactly-once`."
        )
    return TrialTable(("Trial", "Jobs", "Not done", "Done twice", "Worker"), tuple(rows), tuple(notes))


def _has_judged_duplicates(result: ScanResult) -> bool:
    checks = {finding.check for finding in result.findings} | {passed.check for passed in result.passed}
    return CheckName.DUPLICATE_JOBS in checks
