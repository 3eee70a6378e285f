"""The user-facing descriptions of probe failures. No other module builds or parses this text."""

from collections.abc import Mapping
from typing import Final, assert_never

from raftchaos.common.text import shorten_message
from raftchaos.measurements import probe_failures
from raftchaos.measurements.probe_failures import MAX_FAILURE_BYTES, PendingOperation, ProbeFailure

_SIMPLIFY_ADVICE: Final = "use a simpler expression or a shorter response"
_PAGINATION_ADVICE: Final = "the response is paginated; put {record} in the URL to read each record separately"
_NO_MEDIA_TYPE: Final = "no content type"
_PENDING_OPERATIONS: Final[Mapping[PendingOperation, str]] = {
    "secret": "still reading a secret",
    "certificates": "still reading its certificates",
    "dns": "still resolving its host name",
    "monitoring": "still waiting for the monitoring system",
    "kubernetes": "still waiting for the API server",
    "processes": "still listing processes",
    "file": "still reading the file",
    "cpu": "this machine is too busy to measure",
}
_COUNTED_SUBJECTS: Final = {
    "processes": "matching processes",
    "readyPods": "ready pods",
    "unreadyPods": "pods that are not ready",
    "restarts": "container restarts",
}


def describe_failure(failure: ProbeFailure) -> str:
    """Return a clause that says what went wrong, such as "got status 502, expected 200".

    The clause begins in lowercase and has no final period, so that it fits into a longer sentence. It has at most
    `MAX_FAILURE_BYTES` bytes. It may quote a service's response, so callers must escape it like any other untrusted
    text.
    """
    return shorten_message(_describe(failure), MAX_FAILURE_BYTES)


def _describe(failure: ProbeFailure) -> str:  # noqa: C901, PLR0915 - one flat case for each kind
    match failure:
        case probe_failures.ResponseTimeout():
            return f"no response within {failure.timeout_seconds:g} s"
        case probe_failures.ConnectRefused():
            return "cannot connect: Connection refused"
        case probe_failures.HostNotFound():
            return "cannot connect: the host name cannot be resolved"
        case probe_failures.ConnectFailed():
            return f"cannot connect: {failure.error}"
        case probe_failures.ClosedAfterAccept():
            return "cannot connect: the server accepts connections and closes them at once"
        case probe_failures.TlsHandshakeFailed():
            return f"the server's certificate is not trusted, or TLS failed: {failure.verify_error or 'not TLS'}"
        case probe_failures.TunnelRejected():
            return f"the intermediate proxy returned status {failure.status}"
        case probe_failures.InvalidHttpResponse():
            return "the response is not HTTP, or its headers are too long"
        case probe_failures.ClosedWithoutResponse():
            return "the connection was closed without a response"
        case probe_failures.ConnectionBroken():
            return f"the connection failed ({failure.error_type})"
        case probe_failures.SlowResponse():
            return f"the response took {failure.elapsed_ms:.0f} ms, expected less than {failure.limit_ms:g} ms"
        case probe_failures.UnexpectedStatus():
            return _describe_status(failure)
        case probe_failures.RedirectChanged():
            before = f"an HTTP redirect to {' or '.join(failure.baseline)}" if failure.baseline else "no HTTP redirect"
            return f"got status {failure.status} to {failure.actual}; before the fault: {before}"
        case probe_failures.MediaTypeChanged():
            before = " or ".join(media_type or _NO_MEDIA_TYPE for media_type in failure.baseline)
            return f"got {failure.actual or _NO_MEDIA_TYPE}; before the fault: {before}"
        case probe_failures.IncompleteBody():
            return _describe_incomplete_body(failure)
        case probe_failures.ErrorInResponse():
            return f"got status {failure.status} with {failure.indicator}; before the fault, no response was like that"
        case probe_failures.HeaderMismatch():
            actual = " and ".join(f'"{value}"' for value in failure.actual) or "no such header"
            return f"found {actual}, expected {failure.name}: {' or '.join(failure.expected)}"
        case probe_failures.TextNotFound():
            return f'found "{failure.actual}", expected "{failure.expected}" in it'
        case probe_failures.PatternNotMatched():
            return f'found "{failure.actual}", expected a match of "{failure.pattern}"'
        case probe_failures.InvalidJsonBody():
            return f'found "{failure.body}", expected JSON'
        case probe_failures.JsonPathNotFound():
            return f'found nothing at {failure.path} in "{failure.body}"'
        case probe_failures.JsonValueMismatch():
            return f"found {failure.actual} at {failure.path}, expected {failure.expected}"
        case probe_failures.UnexpectedGrpcStatus():
            return f"got {failure.actual or 'no gRPC status'}, expected {failure.expected}"
        case probe_failures.NotServing():
            return "the health check does not say SERVING"
        case probe_failures.UnexpectedExitCode():
            return f'got exit code {failure.actual} with output "{failure.output}", expected {failure.expected}'
        case probe_failures.CountOutOfRange():
            return f"found {failure.actual} {_COUNTED_SUBJECTS[failure.subject]}, expected {_describe_range(failure)}"
        case probe_failures.FileMissing():
            return f"the file {failure.path} does not exist"
        case probe_failures.UnexpectedFile():
            return f"the file {failure.path} exists, but should not"
        case probe_failures.StaleFile():
            return (
                f"the file was last changed {failure.age_seconds:.0f} s ago, "
                f"expected a change within {failure.limit_seconds:g} s"
            )
        case probe_failures.MetricOutOfRange():
            return _describe_metric(failure)
        case probe_failures.AlertFiring():
            return f"the alert {failure.name}{_label_suffix(failure.labels)} is firing"
        case probe_failures.HealthScoreTooLow():
            return _describe_health(failure)
        case probe_failures.UnexplainedAnomaly():
            return failure.summary
        case probe_failures.MeasurementTimeout():
            return f"no result within {failure.timeout_seconds:g} s: {_PENDING_OPERATIONS[failure.waiting_for]}"
        case probe_failures.UnsupportedProbe():
            return "this peer's version does not support this type of probe: upgrade the peer"
        case probe_failures.AddressForbidden() | probe_failures.HealthScoreUnavailable():
            return failure.reason
        case probe_failures.LocalNetworkError():
            return f"this machine cannot send the request: {failure.error}"
        case probe_failures.ResolverFailed():
            return f"the DNS lookup failed: {failure.error}"
        case probe_failures.CertificatesUnreadable():
            return f"cannot read certificates from {failure.path or 'this machine'}: {failure.error}"
        case probe_failures.SecretUnavailable():
            return _describe_secret(failure)
        case probe_failures.FileUnreadable():
            return f"{failure.path} cannot be read: {failure.error}"
        case probe_failures.FileModifiedInFuture():
            return (
                f"the file's modification time is {failure.ahead_seconds:.0f} s in the future: the clock was set back"
            )
        case probe_failures.HelperFailed():
            return failure.error
        case probe_failures.ServiceNotObservable():
            return f"could not watch the service: {failure.reason}"
        case probe_failures.ProbeProcessUnresponsive():
            return "the probe process did not respond in time"
        case probe_failures.ProbeCrashed():
            return f"the probe could not run: {failure.error}"
        case probe_failures.EvaluationTimeout():
            return f"the response could not be searched within {failure.limit_ms:g} ms of CPU time; {_SIMPLIFY_ADVICE}"
        case probe_failures.PatternTooExpensive():
            return f"{failure.error}; {_SIMPLIFY_ADVICE}"
        case probe_failures.BodyPartlySearched():
            return f"{_describe(failure.mismatch)}, but only the first {failure.limit_bytes:,} bytes were read"
        case probe_failures.CompletenessUnknown():
            return (
                "the response does not show whether it is complete; instead of `complete`, set `matches` to a "
                "regular expression for complete responses and fallbacks (in stream-cut: --set ending=REGEX)"
            )
        case probe_failures.JsonBodyTooLarge():
            return f"the body is too large for jsonPath (more than {failure.limit_bytes:,} bytes)"
        case probe_failures.MonitoringUnreachable():
            return f"the monitoring system is unreachable: {_describe(failure.cause)}"
        case probe_failures.MonitoringResponseTooLarge():
            return f"the monitoring system's response is too large (more than {failure.limit_bytes:,} bytes)"
        case probe_failures.InvalidMonitoringResponse():
            return f'found "{failure.body}" (status {failure.status}), expected JSON from Prometheus or Alertmanager'
        case probe_failures.QueryRejected():
            return f"the monitoring system returned an error: {failure.error}"
        case probe_failures.MonitoringFailed():
            return f"the monitoring system could not run the query: {failure.error}"
        case probe_failures.MonitoringBusy():
            return f"the monitoring system is busy, and has asked for a pause of {failure.remaining_seconds:,} s"
        case probe_failures.PartialMonitoringResponse():
            return f"the monitoring system's response is incomplete: {failure.warning or 'a storage node is missing'}"
        case probe_failures.UnsupportedResultType():
            return f"the query returned a {failure.result_type}, expected a scalar or an instant vector"
        case probe_failures.EmptyQueryResult():
            return (
                "the query returned no series, expected at least one; check its names and labels, or add "
                "`or vector(0)` to treat that as 0"
            )
        case probe_failures.NonNumericSample(sample="histogram"):
            return f"the query returned a histogram{_label_suffix(failure.labels)}, expected numbers"
        case probe_failures.NonNumericSample():
            return (
                f"the query returned NaN{_label_suffix(failure.labels)}, expected a number: it may have divided by zero"
            )
        case probe_failures.QueryNotUnderstood():
            return (
                f"cannot tell which time the query describes; expected a constant duration in place of {failure.part}"
            )
        case probe_failures.QueryTooComplex():
            return f"the query and its recording rules have over {failure.max_selectors} selectors; use a simpler one"
        case probe_failures.RecordingRuleUnknown():
            return (
                "a recording rule has an unknown window, because the server does not list it; query its expression "
                f"instead of {failure.name}"
            )
        case probe_failures.ScrapeIntervalUnknown():
            return f"the scrape interval is unknown; wait for a second sample of {failure.selector}"
        case probe_failures.SeriesNotScraped():
            return f"the query has no current samples; check that the server scrapes the target of {failure.selector}"
        case probe_failures.RangeTooShort():
            return (
                f"the query has a range of {failure.range_seconds:g} s, but samples are {failure.interval_seconds:g} s "
                f"apart; use a range of at least {failure.min_range_seconds:g} s"
            )
        case probe_failures.LimitUnreachable():
            return f"{describe_unreachable_limit(failure)}; {remedy_for_unreachable_limit(failure)}"
        case probe_failures.AlertRuleMissing():
            return f"the monitoring system has no alert {' and no '.join(failure.names)}, expected an active rule"
        case probe_failures.NoMatchingAlertRule(rule_count=0):
            return "the monitoring system lists no alerting rules; with VictoriaMetrics, give the address of vmalert"
        case probe_failures.NoMatchingAlertRule():
            return f"no rule of the monitoring system can raise the selected alerts{_label_suffix(failure.labels)}"
        case probe_failures.AlertRuleBroken():
            return f"the monitoring system cannot evaluate the alert {failure.name}: {failure.error}"
        case probe_failures.AlertFlapping():
            return (
                f"the alert {failure.name}{_label_suffix(failure.labels)} was pending {failure.times_pending} times: "
                "the rule's `for` duration may hide a flapping service"
            )
        case probe_failures.AlertExpired():
            return "the alert expired in Alertmanager without being resolved: Prometheus may be down"
        case probe_failures.TooManyOpenRequests():
            return f"not sent, because {failure.limit} other requests are waiting for a response"
        case probe_failures.StoreRequestFailed():
            return failure.error or "the store returned an error"
        case probe_failures.AmbiguousReadStatus():
            return (
                f"a confirmed record got status {failure.status}, as a missing one does; to count it as lost, set "
                f"audit.missingStatus to {failure.status}"
            )
        case probe_failures.SenderOverloaded():
            return "this machine was too busy to send the requests in time"
        case probe_failures.SenderLoggingIn():
            return "the load was still logging in"
        case probe_failures.SenderWithoutLease():
            return "this node has no lease (permission from the leader to continue)"
        case probe_failures.CaptureFailed():
            return f'the response (status {failure.status}) has no value to capture as "{failure.name}"'
        case probe_failures.SequenceFailed():
            return f"request {failure.number} ({failure.request}): {_describe(failure.cause)}"
        case probe_failures.LoginFailed():
            return f"the login failed at {failure.request}: {_describe(failure.cause)}"
        case probe_failures.NothingToVerify():
            return f"no write was confirmed: {_describe(failure.cause) if failure.cause else 'none was sent'}"
        case probe_failures.ReadBackFailed():
            return f"the records cannot be read: {_describe(failure.cause)}"
        case probe_failures.ReadBackTimeout():
            return "reading the records took too long"
        case probe_failures.RecordsStillAppearing():
            return "records were still appearing when time ran out"
        case probe_failures.NewestRecordsMissing():
            return f"audit.read shows no records after #{failure.last_record}: they are lost, or {_PAGINATION_ADVICE}"
        case probe_failures.RecordsDisappearing():
            return f"audit.read shows fewer records each time: they are being lost, or {_PAGINATION_ADVICE}"
        case probe_failures.NoRecordsListed():
            return (
                f"audit.read shows none of {failure.confirmed} confirmed records; its response must contain the "
                "names of the records"
            )
        case probe_failures.TooManyWrites():
            return f"only the first {failure.limit} writes were recorded"
        case probe_failures.JobRefused():
            return f'the producer responded with "{failure.error}"'
        case _:
            return _describe_job_ledger_failure(failure)


def _describe_job_ledger_failure(failure: probe_failures.JobLedgerFailure) -> str:
    match failure:
        case probe_failures.ProducerNotStarted():
            return f"the producer cannot be started: {failure.error}"
        case probe_failures.ProducerExited():
            ending = "closed its output" if failure.exit_code is None else f"exited with code {failure.exit_code}"
            clause = f"the producer {ending}, but it must keep running and respond with `error ...` if a job fails"
            return f"{clause}: {failure.last_error_line}" if failure.last_error_line else clause
        case probe_failures.ProducerUnresponsive():
            return (
                f"the producer has not responded for {failure.waited_seconds:.0f} s: it hangs, or does not flush its "
                "output after each line"
            )
        case probe_failures.ProducerOutputInvalid():
            if failure.is_extra_reply:
                return f'the producer printed "{failure.line}" although no job was waiting, expected one line per job'
            return f'the producer printed "{failure.line}", expected `ok` or `error ...`; send other output to stderr'
        case probe_failures.CompletionsUnreadable():
            return f"the completed jobs cannot be read: {failure.error}"
        case probe_failures.TooManyJobs():
            return f"the ledger is full after {failure.limit} jobs"
        case _:
            assert_never(failure)


def _describe_status(failure: probe_failures.UnexpectedStatus) -> str:
    actual = f"status {failure.actual}"
    if failure.redirect is not None:
        actual += f" to {failure.redirect}"
    if failure.baseline:
        return f"got {actual}; before the fault: {' or '.join(failure.baseline)}"
    advice = "" if failure.redirect is None else " (HTTP redirects are not followed: add a login, or set expect.status)"
    return f"got {actual}, expected {' or '.join(failure.expected)}{advice}"


def _describe_incomplete_body(failure: probe_failures.IncompleteBody) -> str:
    match failure.problem:
        case "empty":
            return "the body is empty; before the fault, it never was"
        case "invalidJson":
            return "the body is not valid JSON; before the fault, it always was"
        case "unfinishedCompression":
            return "the compressed body ends early; before the fault, it never did"
        case "missingEnd":
            return f"the response is incomplete; before the fault, it always ended with {failure.end_marker}"
        case "prefix":
            return "the body is only the beginning of the text that was always returned before the fault"


def _describe_range(failure: probe_failures.CountOutOfRange) -> str:
    if failure.maximum is None:
        return f"at least {failure.minimum}"
    if failure.minimum is None:
        return f"at most {failure.maximum}"
    if failure.minimum == failure.maximum:
        return str(failure.minimum)
    return f"{failure.minimum} to {failure.maximum}"


def _describe_metric(failure: probe_failures.MetricOutOfRange) -> str:
    expected = f"{failure.bound:g}"
    if failure.comparison != "equals":
        expected = f"{failure.comparison} {expected}"
    return f"found {float(failure.actual):g}{_label_suffix(failure.labels)}, expected {expected}"


def _describe_health(failure: probe_failures.HealthScoreTooLow) -> str:
    clause = f"the health score is {failure.score:.2f}, expected at least {failure.minimum:g}"
    return f"{clause} ({failure.factors})" if failure.factors else clause


def _describe_secret(failure: probe_failures.SecretUnavailable) -> str:
    match failure.problem:
        case "noDirectory":
            return f"this peer has no secret {failure.name}: start the peer with --secrets DIR"
        case "invalidHost":
            return "secrets cannot be used with this host name"
        case "unreadable":
            return f"this peer cannot read its secret {failure.host}/{failure.name}: {failure.error}"
        case "malformed":
            return f"the secret {failure.host}/{failure.name} is not a single line of visible ASCII characters"


def describe_unreachable_limit(failure: probe_failures.LimitUnreachable) -> str:
    """Return a phrase that says which limit a query cannot break, and why."""
    value = f"{failure.nearest_value:g}"
    bound = f"{failure.bound:g}"
    if failure.comparison == "equals":
        extent = f"is always {value}"
    elif value == bound:  # A strict comparison in the query excludes the limit itself.
        extent = f"is always {failure.comparison} {value}"
    else:
        extent = f"is never {'above' if failure.comparison == 'below' else 'below'} {value}"
    cause = ", because a quantile cannot leave the finite buckets of its histogram" if failure.is_due_to_buckets else ""
    return (
        f"the query cannot break the limit `{failure.comparison}: {bound}`: "
        f"its value{_label_suffix(failure.labels)} {extent}{cause}"
    )


def remedy_for_unreachable_limit(failure: probe_failures.LimitUnreachable) -> str:
    """Return a phrase that says how to get a limit that the query can break."""
    if failure.is_due_to_buckets:
        return "choose a limit within the buckets, or add a bucket beyond the limit"
    return "choose a limit that the query can reach, or change the query so that it shows a failure as a value"


def _label_suffix(labels: str) -> str:
    return f" for {labels}" if labels else ""
