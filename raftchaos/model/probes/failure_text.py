"""The sentences that describe probe failures to users. No other module words them, and none parses them."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, assert_never

from raftchaos.model.probes import failures
from raftchaos.model.probes.failures import PendingOperation, ProbeFailure, truncate_text

_SIMPLIFY: Final = "expected a simpler expression or a shorter response"
_PAGINATED: Final = "its response is paginated; put {record} in it to read each record separately"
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

    It begins in lower case and has no full stop, so that it fits into a longer sentence. It has at most
    `MAX_TEXT_BYTES`, and it may quote a response: escape it as any untrusted text.
    """
    return truncate_text(_describe(failure))


def _describe(failure: ProbeFailure) -> str:  # noqa: C901, PLR0915 - one flat case for each kind
    match failure:
        case failures.ResponseTimeout():
            return f"no response within {failure.timeout_seconds:g} s"
        case failures.ConnectRefused():
            return "cannot connect to it: Connection refused"
        case failures.HostNotFound():
            return "cannot connect to it: its host name cannot be resolved"
        case failures.ConnectFailed():
            return f"cannot connect to it: {failure.error}"
        case failures.ClosedAfterAccept():
            return "cannot connect to it: it accepts connections and closes them at once"
        case failures.TlsHandshakeFailed():
            return f"its certificate is not trusted, or TLS failed: {failure.verify_error or 'not TLS'}"
        case failures.TunnelRejected():
            return f"the intermediate proxy returned status {failure.status}"
        case failures.InvalidHttpResponse():
            return "its response is not HTTP, or its headers are too long"
        case failures.ClosedWithoutResponse():
            return "the connection was closed without a response"
        case failures.ConnectionBroken():
            return f"the connection failed ({failure.error_type})"
        case failures.SlowResponse():
            return f"the response took {failure.elapsed_ms:.0f} ms, expected less than {failure.limit_ms:g} ms"
        case failures.UnexpectedStatus():
            return _describe_status(failure)
        case failures.HeaderMismatch():
            actual = " and ".join(f'"{value}"' for value in failure.actual) or "no such header"
            return f"found {actual}, expected {failure.name}: {' or '.join(failure.expected)}"
        case failures.TextNotFound():
            return f'found "{failure.actual}", expected "{failure.expected}" in it'
        case failures.PatternNotMatched():
            return f'found "{failure.actual}", expected a match of "{failure.pattern}"'
        case failures.InvalidJsonBody():
            return f'found "{failure.body}", expected JSON'
        case failures.JsonPathNotFound():
            return f'found nothing at {failure.path} in "{failure.body}"'
        case failures.JsonValueMismatch():
            return f"found {failure.actual} at {failure.path}, expected {failure.expected}"
        case failures.UnexpectedExitCode():
            return f'got exit code {failure.actual} with output "{failure.output}", expected {failure.expected}'
        case failures.CountOutOfRange():
            return f"found {failure.actual} {_COUNTED_SUBJECTS[failure.subject]}, expected {_describe_range(failure)}"
        case failures.FileMissing():
            return f"found no file {failure.path}, expected one"
        case failures.UnexpectedFile():
            return f"found the file {failure.path}, expected none"
        case failures.StaleFile():
            return (
                f"found a file that was changed {failure.age_seconds:.0f} s ago, "
                f"expected a change within {failure.limit_seconds:g} s"
            )
        case failures.MetricOutOfRange():
            return _describe_metric(failure)
        case failures.AlertFiring():
            return f"found the alert {failure.name}{_label_suffix(failure.labels)} firing, expected none"
        case failures.HealthScoreTooLow():
            return _describe_health(failure)
        case failures.UnexplainedAnomaly():
            return failure.summary
        case failures.MeasurementTimeout():
            return f"no result within {failure.timeout_seconds:g} s: {_PENDING_OPERATIONS[failure.waiting_for]}"
        case failures.UnsupportedProbe():
            return "this peer's version does not support this type of probe: upgrade it"
        case failures.AddressForbidden() | failures.HealthScoreUnavailable():
            return failure.reason
        case failures.LocalNetworkError():
            return f"this machine cannot send the request: {failure.error}"
        case failures.ResolverFailed():
            return f"the DNS lookup failed: {failure.error}"
        case failures.CertificatesUnreadable():
            return f"cannot read certificates from {failure.path or 'this machine'}: {failure.error}"
        case failures.SecretUnavailable():
            return _describe_secret(failure)
        case failures.FileUnreadable():
            return f"{failure.path} cannot be read: {failure.error}"
        case failures.FileModifiedInFuture():
            return f"found a file that was changed {failure.ahead_seconds:.0f} s in the future: the clock was set back"
        case failures.HelperFailed():
            return failure.error
        case failures.ProbeProcessUnresponsive():
            return "the probe process did not respond in time"
        case failures.ProbeCrashed():
            return f"the probe could not run: {failure.error}"
        case failures.EvaluationTimeout():
            return f"the response could not be searched within {failure.limit_ms:g} ms of CPU time, {_SIMPLIFY}"
        case failures.PatternTooExpensive():
            return f"{failure.error}, {_SIMPLIFY}"
        case failures.BodyPartlySearched():
            return f"{_describe(failure.mismatch)}, but only the first {failure.limit_bytes:,} bytes were read"
        case failures.JsonBodyTooLarge():
            return f"found a body of more than {failure.limit_bytes:,} bytes, expected a shorter one for jsonPath"
        case failures.MonitoringUnreachable():
            return f"the monitoring system is unreachable: {_describe(failure.cause)}"
        case failures.MonitoringResponseTooLarge():
            return f"the monitoring system returned more than {failure.limit_bytes:,} bytes, expected fewer"
        case failures.InvalidMonitoringResponse():
            return f'found "{failure.body}" (status {failure.status}), expected JSON from Prometheus or Alertmanager'
        case failures.QueryRejected():
            return f"the monitoring system returned an error: {failure.error}"
        case failures.UnsupportedResultType():
            return f"the query returned a {failure.result_type}, expected a scalar or an instant vector"
        case failures.EmptyQueryResult():
            return "the query returned no series, expected at least one; add `or vector(0)` to treat that as 0"
        case failures.NonNumericSample(sample="histogram"):
            return f"the query returned a histogram{_label_suffix(failure.labels)}, expected numbers"
        case failures.NonNumericSample():
            return (
                f"the query returned NaN{_label_suffix(failure.labels)}, expected a number: it may have divided by zero"
            )
        case failures.AlertRuleMissing():
            return f"the monitoring system has no alert {' and no '.join(failure.names)}, expected the name of a rule"
        case failures.AlertRuleBroken():
            return f"the monitoring system cannot evaluate the alert {failure.name}: {failure.error}"
        case failures.AlertFlapping():
            return (
                f"the alert {failure.name}{_label_suffix(failure.labels)} was pending {failure.times_pending} times: "
                "its `for` may hide a service that flaps"
            )
        case failures.AlertExpired():
            return "the alert expired in Alertmanager without being resolved: Prometheus may be down"
        case failures.ErrorStatus():
            return f"status {failure.status}"
        case failures.TooManyOpenRequests():
            return f"not sent, because {failure.limit} other requests are waiting for a response"
        case failures.StoreRequestFailed():
            return failure.error or "it returned an error"
        case failures.StoreTlsFailed():
            return f"TLS failed, see caFile and verify: {failure.verify_error or 'it does not support TLS'}"
        case failures.SenderOverloaded():
            return "this machine was too busy to send them in time"
        case failures.SenderWithoutLease():
            return "this node has no lease"
        case failures.NothingToVerify():
            return f"no write was confirmed: {_describe(failure.cause) if failure.cause else 'none was sent'}"
        case failures.ReadBackFailed():
            return f"they cannot be read: {_describe(failure.cause)}"
        case failures.ReadBackTimeout():
            return "it took too long to read them"
        case failures.RecordsStillAppearing():
            return "records were still appearing when time ran out"
        case failures.NewestRecordsMissing():
            return f"ledger.read shows none after #{failure.last_record}: they are lost, or {_PAGINATED}"
        case failures.RecordsDisappearing():
            return f"ledger.read shows fewer and fewer: they are being lost, or {_PAGINATED}"
        case failures.NoRecordsListed():
            return f"ledger.read shows none of {failure.confirmed}; its response must contain the names of the records"
        case failures.TooManyWrites():
            return f"only its first {failure.limit} writes were recorded"
        case _:
            assert_never(failure)


def _describe_status(failure: failures.UnexpectedStatus) -> str:
    actual = f"status {failure.actual}"
    if failure.redirect is not None:
        actual += f' and a redirect to "{failure.redirect}", which is not followed'
    return f"got {actual}, expected {' or '.join(failure.expected)}"


def _describe_range(failure: failures.CountOutOfRange) -> str:
    if failure.maximum is None:
        return f"at least {failure.minimum}"
    if failure.minimum is None:
        return f"at most {failure.maximum}"
    if failure.minimum == failure.maximum:
        return str(failure.minimum)
    return f"{failure.minimum} to {failure.maximum}"


def _describe_metric(failure: failures.MetricOutOfRange) -> str:
    expected = f"{failure.bound:g}"
    if failure.comparison != "equals":
        expected = f"{failure.comparison} {expected}"
    return f"found {float(failure.actual):g}{_label_suffix(failure.labels)}, expected {expected}"


def _describe_health(failure: failures.HealthScoreTooLow) -> str:
    sentence = f"the health score is {failure.score:.2f}, expected at least {failure.minimum:g}"
    return f"{sentence} ({failure.factors})" if failure.factors else sentence


def _describe_secret(failure: failures.SecretUnavailable) -> str:
    match failure.problem:
        case "noDirectory":
            return f"this peer has no secret {failure.name}: start the peer with --secrets DIR"
        case "invalidHost":
            return "its host name is not valid for secrets"
        case "unreadable":
            return f"this peer cannot read its secret {failure.host}/{failure.name}: {failure.error}"
        case "malformed":
            return f"the secret {failure.host}/{failure.name} is not a single line of visible ASCII characters"


def _label_suffix(labels: str) -> str:
    return f" for {labels}" if labels else ""
