"""The wording of a `ServiceFinding`: a clause that states what was seen, and the advice for its cause."""

from typing import Final, NamedTuple, assert_never

from raftchaos.experiments.probe_summaries import RequestCounts
from raftchaos.experiments.reasons.execution import MissedBecause
from raftchaos.experiments.reasons.service import ServiceCause, ServiceFinding, Suspect, WatcherFinding, incident_of
from raftchaos.reports import fixes
from raftchaos.reports.text import count_of, format_count
from raftchaos.verdicts.wording.pod_sentences import advise_on_incident, alternatives_for_incident, with_incident
from raftchaos.verdicts.wording.replacement_sentences import FURTHER_STEPS, REPLACEMENT_FIXES

_STATUSES_OF_A_STOP: Final = (None, 0, -15, -9, 128 + 15, 128 + 9)
"""The statuses that a process may have after SIGTERM or SIGKILL, also as a shell or the JVM reports them."""


class Advice(NamedTuple):
    """One thing to do, and what to try if that does not help. Both are in full sentences."""

    fix: str
    alternatives: tuple[str, ...] = ()


def describe_finding(finding: ServiceFinding) -> str:
    """Return a clause without an initial capital or a final period."""
    clause = with_incident(_evidence(finding), finding)
    if isinstance(finding, WatcherFinding):
        clause = f"at {_watched_service(finding)}, {clause}"
    if finding.step is not None:
        clause = f"at the step '{_printable(finding.step)}', {clause}"
    elif finding.cause is ServiceCause.CRASHED:
        clause = f"when its connections were closed to start or end the interception, {clause}"
    if finding.restarts and finding.cause is not ServiceCause.RESTARTED:
        clause += f"; the service was restarted {_times(finding.restarts)}"
    return clause


def _watched_service(finding: WatcherFinding) -> str:
    name = _printable(finding.service)
    return f"the caller {name}" if finding.is_caller else f"another instance of {name}"


def describe_requests(
    requests: RequestCounts | None, *, is_broken: bool, are_own: bool = False, caller: str | None = None
) -> str | None:
    """Return a sentence on the failed and late requests. That there were none is news only if the service is broken.

    `are_own` says that the experiment has sent them. They are fewer than those which a finding counts.
    `caller` is the service in front at which they were counted, if any.
    """
    if requests is None or not requests.total:
        return None
    if not requests.bad:
        unaffected = f"Its {count_of(requests.total, 'request')} since the first fault showed no harm"
        return f"{unaffected}, so look at its background work." if is_broken and not (are_own or caller) else None
    clauses = [f"{format_count(requests.failed)} failed"] if requests.failed else []
    if requests.late:
        clauses.append(f"{format_count(requests.late)} {'was' if requests.late == 1 else 'were'} late")
    sender = " that the experiment itself sent" if are_own else ""
    if caller is not None:
        sender = f" to {_printable(caller)}"
    return f"Of {count_of(requests.total, 'request')}{sender} since the first fault, {' and '.join(clauses)}."


def advise_on_miss(cause: MissedBecause) -> str:
    """Return a sentence on how a fault that has missed the service can reach it."""
    clause = correction_for_miss(cause)
    return f"{clause[0].upper()}{clause[1:]}."


def correction_for_miss(cause: MissedBecause) -> str:
    """Return the same advice as a clause without an initial capital or a final period."""
    match cause:
        case "encrypts":
            return (
                "skip the event, or test it without TLS: for PostgreSQL or MySQL, allow `disableTls`, and let both "
                "ends accept plain connections"
            )
        case "onlyReads":
            return "probe a request that writes to the dependency"
        case "looksUpNothing":
            return (
                "if nscd or nss-resolve makes the service's lookups, skip the event or turn that off; "
                "if it keeps its connections, allow closeDatabaseConnections, so that it has to open new ones; "
                "if it caches names, let the fault outlast that cache"
            )
        case "hasNoConnection":
            return "put the service under load, so that it holds a connection to the dependency"
        case _:
            assert_never(cause)


def _evidence(finding: ServiceFinding) -> str:  # noqa: C901, PLR0915 - one flat case for each cause
    subject = _printable(finding.subject or "the service")
    share = f"{finding.count} of {finding.total} requests"
    duration = f"{finding.duration_ms / 1000:.0f} s"
    dependency = _printable(finding.dependency or "the dependency")
    match finding.cause:
        case ServiceCause.REQUESTS_WELL:
            requests = "1 request" if finding.count == 1 else f"{finding.count} requests"
            called = "came" if finding.dependency is None else f"called {dependency}"
            return (
                f"{requests} {called} during the fault, such as {subject}, with no more errors, delays or "
                "emptied responses than before"
            )
        case ServiceCause.WORK_RESUMED:
            return "the service's work resumed, which alone does not show that no job was lost"
        case ServiceCause.NO_REQUEST_LOST:
            return f"the replacement of pods cost no request, and {subject} sent {finding.total} meanwhile"
        case ServiceCause.REQUESTS_LOST:
            return f"{share} to {subject} failed while pods were replaced, within {duration}"
        case ServiceCause.CHECKS_LOST:
            return f"{share} of the probe '{subject}' failed while pods were replaced, within {duration}"
        case ServiceCause.CALLS_LOST:
            return (
                f"{finding.count} of {finding.total} calls from {subject} failed while pods were replaced, "
                f"within {duration}"
            )
        case ServiceCause.NO_WITNESS:
            return "no caller or check was seen to send enough requests to the service while its pods were replaced"
        case ServiceCause.LOSSES_MAY_BE_USUAL:
            return f"{share} at {subject} failed while pods were replaced, but some had failed before too"
        case ServiceCause.ANSWERS_FAILED:
            return f"{share} for {subject} failed"
        case ServiceCause.ANSWERS_LATE:
            return f"{share} for {subject} were late, and took up to {duration}"
        case ServiceCause.CONTENT_LOST:
            return f"{share} for {subject} got a good status, but a body far smaller than any before the fault"
        case ServiceCause.CONTENT_STILL_LOST:
            return (
                f"{finding.count} of the last {finding.total} requests for {subject} still got a good status with a "
                "body far smaller than any before the fault"
            )
        case ServiceCause.LEAKED_CONNECTIONS:
            return _growth(finding, f"connections to {f'port {finding.total}' if finding.total else dependency}")
        case ServiceCause.LEAKED_THREADS:
            return _growth(finding, "threads")
        case ServiceCause.LEAKED_DESCRIPTORS:
            return _growth(finding, "open sockets and files")
        case ServiceCause.REQUESTS_HUNG:
            return f"a request for {subject} hung for at least {duration}"
        case ServiceCause.UNRELATED_ROUTE_SUFFERED:
            return f"{share} for {subject} failed or were late, although that route does not call {dependency}"
        case ServiceCause.DEPENDENCY_AVOIDED:
            return f"the service's responses are good, but it has stopped calling {dependency}"
        case ServiceCause.RESTARTED:
            return f"{_exit(finding)} and was restarted {_times(finding.restarts)}, without cutting off a client"
        case ServiceCause.CRASHED:
            # The finding counts only the first seconds after the exit. `describe_requests` has the whole harm.
            return f"{_exit(finding)}, and clients were cut off or refused"
        case ServiceCause.RECOVERED_LATE:
            return f"the service recovered only after {duration}"
        case ServiceCause.EXITED:
            return f"{_exit(finding)}, and stayed dead"
        case ServiceCause.STILL_FAILING:
            return f"{finding.count} of the last {finding.total} requests for {subject} still failed or were late"
        case ServiceCause.WORK_STOPPED:
            return f"the service's work stopped: there were no more {subject} for {duration}"
        case ServiceCause.NOT_RECONNECTED:
            return f"there were no more {subject} for {duration}, and the service no longer tries to connect"
        case ServiceCause.KEPT_DEAD_CONNECTIONS if finding.total:
            others = "request" if finding.total == 1 else f"{finding.total} requests"
            return f"a call still hung on an old connection after {duration}, while the last {others} succeeded"
        case ServiceCause.KEPT_DEAD_CONNECTIONS:
            return f"the service still relied on its old connections after {duration}"
        case ServiceCause.KEPT_READ_ONLY_CONNECTIONS:
            writes = f", and {finding.count} refused writes were not repeated elsewhere" if finding.count else ""
            return f"the service still kept connections that refuse its writes after {duration}{writes}"
        case ServiceCause.NO_TRAFFIC:
            return "the service had no requests or work that met the fault"
        case ServiceCause.FAULT_NOT_MET:
            return f"{finding.total} requests succeeded, such as {subject}, but none was seen to call the dependency"
        case ServiceCause.ANSWERS_UNREADABLE:
            return "the service's responses are encrypted or otherwise unreadable, so errors and hangs would not show"
        case ServiceCause.TOO_FEW_REQUESTS:
            return f"there were too few requests for {subject} to show whether it works"
        case ServiceCause.WORK_NOT_SEEN:
            return f"there were few or no more {subject} for {duration}, but there may have been no work"
        case ServiceCause.PRODUCER_MAY_HAVE_PAUSED:
            return f"there were no more {subject} for {duration}, but their producer may have paused during the fault"
        case ServiceCause.START_MISSED_FAULT:
            return f"the service was not seen to start again and call {dependency} before the fault ended"
        case ServiceCause.PROCESS_MISSING:
            return f"{_exit(finding)} and was not replaced, which may have been intended"
        case ServiceCause.SERVER_SLOW:
            return f"{subject} still failed or was late, but a server that the service calls took up to {duration}"
        case ServiceCause.WRITES_MAY_BE_LOST:
            return f"old connections refused {finding.count} of the service's writes, which it may have repeated"
        case ServiceCause.NOT_OBSERVED:
            return "the service was not observed for all of the time"
        case ServiceCause.STILL_OBSERVING:
            return "the service has not been observed for long enough"
        case ServiceCause.NOT_RUNNING:
            return "the service has no process"
        case ServiceCause.FAILING_BEFORE:
            return f"{share} failed without any fault"
        case ServiceCause.WELL_AFTER_RESTART:
            return "the service showed no harm after the restart"
        case ServiceCause.STILL_BROKEN:
            return f"an earlier experiment has left the service without {subject}, and that has not changed"
        case _:
            assert_never(finding.cause)


def advise_on_finding(
    finding: ServiceFinding, suspect: Suspect | None = None, *, has_audit: bool = False
) -> str | None:
    """Return the whole of `advice_for` as one text, which also says if it concerns another service."""
    advice = advice_for(finding, suspect, has_audit=has_audit)
    if advice is None:
        return None
    place = [f"This concerns {_watched_service(finding)}."] if isinstance(finding, WatcherFinding) else []
    return " ".join((*place, advice.fix, *advice.alternatives))


def advice_for(finding: ServiceFinding, suspect: Suspect | None = None, *, has_audit: bool = False) -> Advice | None:
    """Return what to do about a finding, or None if it calls for nothing."""
    dependency = finding.dependency or "each dependency"
    if (incident := incident_of(finding)) and (fix := advise_on_incident(finding, dependency)):
        return Advice(fix, alternatives_for_incident(incident, dependency))
    if suspect is None:
        fix = _advise_on_cause(finding, dependency, has_audit=has_audit)
    else:
        fix = _advise_on_suspect(suspect, finding.cause, dependency)
    return None if fix is None else Advice(fix, _alternatives(finding, suspect, dependency))


def _alternatives(finding: ServiceFinding, suspect: Suspect | None, dependency: str) -> tuple[str, ...]:
    match suspect or finding.cause:
        case Suspect.FAILED_START if finding.cause is ServiceCause.EXITED:
            return (f"The service can also retry at its start until {dependency} responds.",)
        case Suspect.FAILED_START:
            return ("The service can also exit, so that a supervisor starts it again.",)
        case Suspect() as other:
            return FURTHER_STEPS.get(other, ())
        case ServiceCause.ANSWERS_FAILED:
            return (f"If the service cannot work without {dependency}, test only that it recovers.",)
        case ServiceCause.UNRELATED_ROUTE_SUFFERED:
            return ("If this outage is acceptable, raise the probe's `maxOutageSeconds`.",)
        case ServiceCause.RECOVERED_LATE:
            return ("If this time is acceptable, raise `recoveryTimeoutSeconds`.",)
        case ServiceCause.CRASHED | ServiceCause.RESTARTED if finding.exit_status in _STATUSES_OF_A_STOP:
            return (
                "If the log has no error, a supervisor may have stopped the service: its liveness check must not "
                f"need {dependency}.",
            )
        case _:
            return ()


def _advise_on_cause(  # noqa: C901 - one case for each cause
    finding: ServiceFinding, dependency: str, *, has_audit: bool
) -> str | None:
    match finding.cause:
        case ServiceCause.REQUESTS_WELL | ServiceCause.WORK_RESUMED | ServiceCause.WELL_AFTER_RESTART:
            return None
        case ServiceCause.NO_REQUEST_LOST:
            return None
        case ServiceCause.REQUESTS_LOST | ServiceCause.CHECKS_LOST | ServiceCause.CALLS_LOST:
            return REPLACEMENT_FIXES[Suspect.NO_PRE_STOP]
        case ServiceCause.NO_WITNESS:
            return (
                "Check a URL that leads to the service: add it to the suite's `checks`, or repeat init with --force "
                "--url URL. A worker needs an audit of its jobs."
            )
        case ServiceCause.LOSSES_MAY_BE_USUAL:
            return "Remove the errors that occur without a fault, and run the experiment again."
        case ServiceCause.ANSWERS_FAILED:
            return fixes.add_fallback(dependency) if finding.is_failure else None
        case ServiceCause.ANSWERS_LATE:
            return fixes.add_timeout(dependency) if finding.is_failure else None
        case ServiceCause.CONTENT_LOST:
            return (
                "That is fine for a deliberate fallback. If clients would take such a response for the real result, "
                "send an error status instead."
            )
        case ServiceCause.CONTENT_STILL_LOST:
            return (
                f"Do not cache or keep the empty result that stands in for a failed call to {dependency}, or keep it "
                "for a few seconds only. Clear what has been cached so far."
            )
        case ServiceCause.LEAKED_CONNECTIONS:
            return (
                "Close the old pool or client before opening a new one, or create it only once and let it reconnect. "
                "Otherwise, repeated outages will use up the server's connections."
            )
        case ServiceCause.LEAKED_THREADS:
            return "Stop the threads of the old client when reconnecting, and do not start a new one for each retry."
        case ServiceCause.LEAKED_DESCRIPTORS:
            return (
                f"Close the old pool or client when reconnecting to {dependency}, and close sockets and files also "
                'when a call fails. Otherwise, repeated outages will end in "too many open files".'
            )
        case ServiceCause.REQUESTS_HUNG:
            return fixes.add_timeout(dependency)
        case ServiceCause.UNRELATED_ROUTE_SUFFERED:
            return (
                f"Limit how many threads or connections may wait for {dependency} at once (a bulkhead), and fail "
                "further calls immediately."
            )
        case ServiceCause.DEPENDENCY_AVOIDED:
            return f"That is fine for a cache. If the service has to store data in {dependency}, check that it does."
        case ServiceCause.SERVER_SLOW:
            return "Find out why that server is slow, and run the experiment again when it is healthy."
        case ServiceCause.WRITES_MAY_BE_LOST:
            return f"{fixes.discard_read_only_connections(dependency)} An audit shows whether writes are lost."
        case ServiceCause.STILL_BROKEN:
            return "Restart the service. If it works as intended, repeat the command with --repaired and its name."
        case ServiceCause.RESTARTED:
            return f"If the exit is not deliberate, work in progress may be lost. {fixes.keep_running(dependency)}"
        case ServiceCause.CRASHED | ServiceCause.EXITED:
            return fixes.keep_running(dependency)
        case ServiceCause.RECOVERED_LATE:
            return fixes.recover_sooner()
        case ServiceCause.STILL_FAILING:
            return fixes.restore_state(dependency)
        case ServiceCause.WORK_STOPPED:
            return fixes.resume_work(dependency)
        case ServiceCause.NOT_RECONNECTED:
            return fixes.keep_reconnecting(dependency)
        case ServiceCause.KEPT_DEAD_CONNECTIONS:
            return fixes.leave_old_connections(dependency)
        case ServiceCause.KEPT_READ_ONLY_CONNECTIONS:
            return fixes.discard_read_only_connections(dependency)
        case ServiceCause.TOO_FEW_REQUESTS:
            route = _printable(finding.subject or "that route")
            return f"Repeat the experiment with more requests for {route}, such as those of a probe."
        case ServiceCause.NO_TRAFFIC:
            return f"Run the experiment while the service is in use, or probe a URL that calls {dependency}."
        case ServiceCause.START_MISSED_FAULT:
            return "Raise the step's `durationSeconds` above the time that the service takes to stop and to start."
        case ServiceCause.FAULT_NOT_MET:
            return f"These requests are cached, or do not need {dependency}. Probe a URL that calls it every time."
        case ServiceCause.ANSWERS_UNREADABLE:
            port = f" on port {finding.count}" if finding.count else ""
            return (
                f"Check a URL that takes the way of the clients{port}, and calls {dependency}: add it to the suite's "
                "`checks`, or repeat init with --force --url URL. A probe of your own needs `keepAlive: true`."
            )
        case ServiceCause.WORK_NOT_SEEN | ServiceCause.PRODUCER_MAY_HAVE_PAUSED if has_audit:
            return "Check that the service still does the work behind these messages. The audit has not decided that."
        case ServiceCause.WORK_NOT_SEEN | ServiceCause.PRODUCER_MAY_HAVE_PAUSED:
            return (
                "Check that the service still does its work. With `restartService`, a suite finds that out by one "
                "restart. If the work is to process jobs, an audit tells a stopped worker from an idle one: add it to "
                f"the suite's `checks`, or repeat init with --force {fixes.AUDIT_EXAMPLE}."
            )
        case ServiceCause.PROCESS_MISSING:
            return "Check in the service's log whether that process was meant to end. If not, restart the service."
        case ServiceCause.NOT_OBSERVED | ServiceCause.STILL_OBSERVING:
            return "Run the experiment again."
        case ServiceCause.NOT_RUNNING | ServiceCause.FAILING_BEFORE:
            return "Repair or restart the service."
        case _:
            assert_never(finding.cause)


def _advise_on_suspect(suspect: Suspect, cause: ServiceCause, dependency: str) -> str:
    match suspect:
        case Suspect.RETRY_STORM:
            return fixes.end_retry_storm(dependency)
        case Suspect.UNACKNOWLEDGED_DATA:
            return fixes.limit_unacknowledged_data(dependency)
        case Suspect.HTTP2_WITHOUT_PINGS:
            return fixes.send_http2_pings(dependency)
        case Suspect.NEEDS_EVERY_INSTANCE:
            return fixes.use_other_instances(dependency)
        case Suspect.NEEDS_FIRST_NAME_SERVER:
            return fixes.use_other_name_servers()
        case Suspect.FAILED_LOOKUP:
            return fixes.forget_failed_lookups()
        case Suspect.FAILED_START if cause is ServiceCause.EXITED:
            return fixes.keep_starting(dependency)
        case Suspect.FAILED_START:
            return fixes.finish_start(dependency)
        case Suspect.IDLE_LINK:
            return (
                f"The service made no call to {dependency}. Probe a URL that calls it every time. "
                "If nothing does, skip the event."
            )
        case Suspect.OLD_CONNECTIONS_UNUSED:
            return (
                "Run the experiment again. No call was seen to use a silent connection, so the service's pool may have "
                "kept to one that it opened just as the failover began."
            )
        case Suspect.REQUESTS_STOPPED:
            return (
                "These requests came steadily before the fault, and no longer reach the service. Check whether a cache "
                "in front of it has kept a fallback, or whether a load balancer or the clients have given up."
            )
        case _:
            return REPLACEMENT_FIXES[suspect]


def _growth(finding: ServiceFinding, resource: str) -> str:
    levels = " and ".join(_printable(finding.subject or "more").rsplit(", ", 1))
    return f"the service held more after each outage, and kept it: {finding.count}, then {levels} {resource}"


def _exit(finding: ServiceFinding) -> str:
    process = "the service" if finding.subject is None else f"the process {_printable(finding.subject)}"
    if finding.exit_status is None:
        return f"{process} exited"
    if finding.exit_status < 0:
        return f"{process} exited on signal {-finding.exit_status}"
    return f"{process} exited with status {finding.exit_status}"


def _times(count: int) -> str:
    return "once" if count == 1 else f"{count} times"


def _printable(text: str) -> str:
    """Replace control characters, since the service's clients choose the routes."""
    return "".join(character if character.isprintable() else "?" for character in text)
