"""The sentences on a failed cell: its title, what was done, what the users met, and the evidence."""

from collections.abc import Mapping
from typing import Final

from raftchaos.experiments.cells import (
    Aftermath,
    AuditCounts,
    FaultKind,
    Harm,
    MatrixCell,
    RestartEffect,
    WeaknessCause,
)
from raftchaos.experiments.probe_summaries import RequestCounts
from raftchaos.reports.text import as_sentence, count_of, format_count, format_duration
from raftchaos.suites.report.labels import event_label, on_one_line

_KINDS_OF_DEPENDENCY: Final[Mapping[str | None, str]] = {
    "postgresql": "the database",
    "mysql": "the database",
    "mongodb": "the database",
    "amqp": "the message broker",
    "amqp-1.0": "the message broker",
    "kafka": "the message broker",
}
"""What a reader who does not know the name of a dependency calls it, by its protocol."""
_EVENTS: Final = {
    FaultKind.SLOW: ("when {dependency} is slow", "delayed the calls of {service} to {dependency}"),
    FaultKind.ERRORS: (
        "when {dependency} responds with errors",
        "made {dependency} respond to {service} with errors",
    ),
    FaultKind.SHORT_OUTAGE: (
        "{when} {short_outage} of {dependency}",
        "cut {service} off from {dependency} for {seconds}",
    ),
    FaultKind.DOWN: ("{when} a long outage of {dependency}", "kept {service} from reaching {dependency}"),
    FaultKind.RESTART: ("{when} a restart of {dependency}", "restarted {dependency}, which {service} calls"),
    FaultKind.FAILOVER: (
        "after a failover of {dependency}",
        "cut the open connections of {service} to {dependency} as a failover does, while new ones worked",
    ),
    FaultKind.REPLICA_DOWN: (
        "when one instance of {dependency} is lost",
        "kept {service} from reaching one instance of {dependency}, while the others worked",
    ),
    FaultKind.NEW_ADDRESS: (
        "after {dependency} moves to a new address",
        "gave {service} a new address for {dependency} in DNS, and closed the old one",
    ),
    FaultKind.DNS_FAILURE: ("{when} a DNS failure at {service}", "made the DNS lookups of {service} fail"),
    FaultKind.START_DURING_OUTAGE: (
        "if {service} starts while {dependency} is down",
        "restarted {service} while {dependency} was out of reach",
    ),
}
"""For each event, the end of a title, and the end of "The test ..."."""
_PAST_EVENTS: Final = {
    FaultKind.SLOW: "after {dependency} was slow",
    FaultKind.ERRORS: "after errors from {dependency}",
}
"""The end of a title instead, if the harm outlasts the fault."""
_OWN_EVENTS: Final = {
    FaultKind.DOWN: ("when one instance of {service} is cut off", "cut one instance of {service} off from the network"),
    FaultKind.EVICTION: ("when a pod of {service} is evicted", "evicted a pod of {service}, as draining a node does"),
    FaultKind.ROLLOUT: ("during a rollout of {service}", "replaced all pods of {service} with the same release"),
}
"""The same for the events at a service's own instances."""
_ANY_EVENT: Final = ('in the test "{event}" of {service}', 'put {service} through the event "{event}"')
_HARM_TITLES: Final = {
    Harm.STAYED_BROKEN: "{service} stays broken",
    Harm.LOST_WRITES: "Accepted work is lost or repeated",
    Harm.STUCK_UNDER_FAULT: "{service} does not recover",
    Harm.CRASHED: "{service} crashes",
    Harm.RECOVERED_LATE: "{service} is slow to recover",
    Harm.OTHER_ROUTES: "Unrelated requests to {service} suffer",
    Harm.HUNG: "Requests to {service} hang",
    Harm.LEAKED: "{service} leaks resources",
    Harm.OTHER: "{service} fails its checks",
}
_HARM_EVIDENCE: Final = {
    Harm.STAYED_BROKEN: "the service was still unhealthy when the test ended",
    Harm.LOST_WRITES: "confirmed writes were lost, duplicated or reordered",
    Harm.STUCK_UNDER_FAULT: "the service stayed unhealthy until the fault was reverted",
    Harm.CRASHED: "a process of the service exited",
    Harm.RECOVERED_LATE: "the service was healthy again only after the time limit",
    Harm.OTHER_ROUTES: "requests that do not need the dependency failed or were late",
    Harm.HUNG: "requests got no response",
    Harm.LEAKED: "the service held more connections, threads or descriptors after each outage",
    Harm.OTHER: "the service broke a condition of its test",
}
"""The evidence for failures whose grounds the cluster no longer has."""
_CURES: Final = (RestartEffect.CURED, RestartEffect.WORK_RETURNED)
_HARMS_THAT_OUTLAST_THE_FAULT: Final = (Harm.STAYED_BROKEN, Harm.RECOVERED_LATE, Harm.LEAKED, Harm.LOST_WRITES)


def title(cell: MatrixCell) -> str:
    """Return the harm of a failed cell and its event, without a full stop. A service's name keeps its case."""
    dependency = cell.position.dependency
    kind = _KINDS_OF_DEPENDENCY.get(cell.protocol)
    event, _ = _event_phrases(cell, f"{kind} {dependency}" if kind else dependency)
    return on_one_line(f"{_harm_title(cell)} {event}")


def _harm_title(cell: MatrixCell) -> str:
    assert cell.harm is not None
    service = cell.blamed_service
    if cell.harm in (Harm.STAYED_BROKEN, Harm.STUCK_UNDER_FAULT):
        aftermath = cell.aftermath
        if aftermath is not None and aftermath.are_requests_harmed:
            return f"Requests {'keep failing' if _mostly_failed(aftermath.requests) else 'stay slow'}"
        if aftermath is not None and aftermath.have_jobs_stopped:
            return "Jobs stop"
        if cell.has_work_stopped:
            return f"{service} stops its work"
    if cell.audit is not None:
        return f"Accepted work is {next(iter(_defects(cell.audit)))}"
    if cell.cause is WeaknessCause.LIVENESS_PROBE:
        return f"Kubernetes kills {service}"
    if cell.harm is Harm.OTHER and cell.requests is not None and cell.requests.bad:
        return f"Requests {'fail' if _mostly_failed(cell.requests) else 'are late'}"
    return _HARM_TITLES[cell.harm].format(service=service)


def _mostly_failed(requests: RequestCounts) -> bool:
    return requests.failed >= requests.late


def describe_action(cell: MatrixCell) -> str:
    """Return a sentence on what the test did."""
    _, action = _event_phrases(cell, cell.position.dependency)
    return on_one_line(f"The test {action}.")


def _event_phrases(cell: MatrixCell, dependency: str | None) -> tuple[str, str]:
    position = cell.position
    event, action = (_OWN_EVENTS if dependency is None else _EVENTS).get(position.fault, _ANY_EVENT)
    is_lasting = cell.harm in _HARMS_THAT_OUTLAST_THE_FAULT
    if is_lasting and dependency is not None:
        event = _PAST_EVENTS.get(position.fault, event)
    seconds = None if cell.aftermath is None else format_duration(cell.aftermath.fault_seconds)
    values = {
        "service": position.service,
        "dependency": dependency,
        "event": event_label(position),
        "when": "after" if is_lasting else "during",
        "seconds": seconds or "a few seconds",
        "short_outage": "a short outage" if seconds is None else f"a {seconds} outage",
    }
    return event.format_map(values), action.format_map(values)


def describe_impact(cell: MatrixCell) -> str:
    """Return the sentences on what the users met, and on what has ended it."""
    aftermath = cell.aftermath if cell.harm in (Harm.STAYED_BROKEN, Harm.STUCK_UNDER_FAULT) else None
    lasting = None if aftermath is None else _describe_aftermath(cell, aftermath)
    return on_one_line(" ".join(filter(None, (lasting or _describe_whole_task(cell), _describe_end(cell)))))


def _describe_aftermath(cell: MatrixCell, aftermath: Aftermath) -> str | None:
    duration = format_duration(aftermath.seconds)
    period = f"the {duration} after the fault" if cell.harm is Harm.STAYED_BROKEN else f"the next {duration}"
    finished = f"only {format_count(aftermath.finished_jobs)}" if aftermath.finished_jobs else "none"
    jobs = f"{finished} of {count_of(aftermath.accepted_jobs, 'job')} finished"
    if aftermath.are_requests_harmed:
        requests = _bad_requests(cell, aftermath.requests)
        return f"In {period}, {requests}{f', and {jobs}' if aftermath.have_jobs_stopped else ''}."
    if aftermath.have_jobs_stopped:
        subject = "Most requests" if aftermath.requests.failed else "Requests"
        answered = f"{subject} were still answered, but " if aftermath.requests.total else ""
        return as_sentence(f"{answered}{jobs} in {period}")
    return None


def _describe_whole_task(cell: MatrixCell) -> str:
    requests = cell.requests
    if cell.harm is Harm.LOST_WRITES:
        failures = f" {_bad_requests(cell, requests)}." if requests is not None and requests.bad else ""
        return _describe_audit(cell.audit) + failures
    if requests is None or not requests.total:
        return "No request was observed, so the harm to the users is unknown."
    if not requests.bad:
        unharmed = f"None of {_requests(cell, requests.total)} failed or was late"
        if cell.has_work_stopped:
            return f"{unharmed}, but other work of {cell.blamed_service} stopped."
        return f"{unharmed}."
    wait_ms = None if cell.figures is None else cell.figures.longest_wait_ms
    if wait_ms and cell.harm is Harm.HUNG:  # A client may have given up before the service did.
        return f"{_bad_requests(cell, requests)}. The longest waited at least {format_duration(wait_ms / 1000)}."
    return f"{_bad_requests(cell, requests)}."


def _describe_audit(audit: AuditCounts | None) -> str:
    if audit is None:
        return "Jobs or writes that the system had accepted were lost, repeated or reordered."
    clauses = (f"{format_count(count)} {_was(count)} {defect}" for defect, count in _defects(audit).items())
    return f"Of {format_count(audit.accepted)} jobs or writes that the system had accepted, {' and '.join(clauses)}."


def _defects(audit: AuditCounts) -> dict[str, int]:
    counts = {"lost": audit.lost, "repeated": audit.duplicated, "reordered": audit.reordered}
    return {defect: count for defect, count in counts.items() if count}


def _was(count: int) -> str:
    return "was" if count == 1 else "were"


def _bad_requests(cell: MatrixCell, requests: RequestCounts) -> str:
    among = _requests(cell, requests.total)
    late = f"{_was(requests.late)} late"
    if not requests.failed:
        return f"{format_count(requests.late)} of {among} {late}"
    failed = f"{format_count(requests.failed)} of {among} failed"
    return f"{failed} and {format_count(requests.late)} {late}" if requests.late else failed


def _requests(cell: MatrixCell, count: int) -> str:
    if cell.are_own_requests:
        return count_of(count, "test request")
    return f"{count_of(count, 'request')} to {cell.counted_at or cell.position.service}"


def _describe_end(cell: MatrixCell) -> str | None:
    service = cell.blamed_service
    if cell.restart_effect in _CURES:
        return f"{service} worked again only after a restart."
    if cell.restart_effect is RestartEffect.STILL_HARMED:
        return f"A restart of {service} did not help."
    if cell.harm is Harm.STAYED_BROKEN:
        return f"{service} was still broken when the test ended."
    if cell.harm is Harm.STUCK_UNDER_FAULT:
        return f"{service} recovered only when the test undid the fault."
    recovery_ms = None if cell.figures is None else cell.figures.recovery_ms
    if cell.harm is Harm.RECOVERED_LATE and recovery_ms is not None:
        return f"The recovery took {format_duration(recovery_ms / 1000)}."
    return None


def describe_evidence(cell: MatrixCell) -> str:
    """Return the sentences on why a cell has failed."""
    assert cell.harm is not None
    evidence = cell.explanation or _HARM_EVIDENCE[cell.harm]
    sentence = f"{evidence}." if evidence.startswith(cell.blamed_service) else as_sentence(evidence)
    if cell.blamed_instead is None:
        return sentence
    tested = cell.position.service
    relation = f"on which {tested} depends" if cell.blames_dependency else f"which depends on {tested}"
    is_proven = cell.restart_effect in _CURES
    blame = f"{'The broken service was' if is_proven else 'The evidence points to'} {cell.blamed_instead}, {relation}."
    return f"{sentence} {on_one_line(blame)}"
