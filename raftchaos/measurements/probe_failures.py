"""The ways in which a probe, a hook, a load request, or a write audit can fail.

The *store* of a write audit is where its load writes the numbered records.

Each kind of failure is a frozen struct whose fields hold the details. A stable `code` identifies the kind in the
replicated log and in JSON. There are two families:

- A `ServiceFailure` counts against the service, which responded incorrectly, late or not at all.
- A `MeasurementFailure` says nothing about the service, because raftchaos could not check the service.

Failures come from a sandboxed process that reads untrusted responses, and they end up in the replicated log and in
reports. Their size is therefore bounded (see `FailureText`). They never hold the query, headers or body of a
request, which may contain secrets.

To add a kind, define its struct here, add it to `ProbeFailure`, and give it a message in
`raftchaos.measurements.probe_failure_text`; mypy reports an error if the message is missing. Codes and field names
are part of the API and of the stored formats.
"""

from typing import Annotated, Final, Literal

from msgspec import Meta
from msgspec.structs import force_setattr

from raftchaos.common.records.record import Count, Finite, Integer, Record
from raftchaos.common.text import shorten_message

MAX_TEXT_BYTES: Final = 200
"""The size limit of each string in a failure."""
MAX_FAILURE_BYTES: Final = 4 * MAX_TEXT_BYTES
"""The size limit of an encoded failure. It is large enough for three strings, the code and the field names."""
MAX_EXCERPT_LENGTH: Final = 60
"""The number of characters that a failure quotes from a response: enough to recognize the response in one line."""
ELLIPSIS: Final = "…"

FailureText = Annotated[str, Meta(max_length=MAX_TEXT_BYTES)]
"""A string in a failure.

Decoding rejects longer strings, so the constructor of a failure truncates them to `MAX_TEXT_BYTES`.
"""
FailureTexts = Annotated[tuple[FailureText, ...], Meta(max_length=MAX_TEXT_BYTES)]
"""A tuple of strings in a failure.

The constructor of a failure keeps as many strings as fit into `MAX_TEXT_BYTES` together, and at least one.
"""

Comparison = Literal["above", "below", "equals"]
"""The kind of a limit on the values of a query."""

PendingOperation = Literal["secret", "certificates", "dns", "monitoring", "kubernetes", "processes", "file", "cpu"]
"""What a probe can be waiting for when it times out, other than the service."""


def _truncate_text(text: str) -> str:
    """Return the text as valid UTF-8 of at most `MAX_TEXT_BYTES`. A longer one loses its middle."""
    return shorten_message(text, MAX_TEXT_BYTES)


def _truncate_texts(texts: tuple[str, ...]) -> tuple[str, ...]:
    fitting_texts: list[str] = []
    size = 0
    for text in map(_truncate_text, texts):
        size += len(text.encode()) + 1  # Even an empty text takes a byte when it is encoded.
        if fitting_texts and size > MAX_TEXT_BYTES:
            break
        fitting_texts.append(text)
    return tuple(fitting_texts)


def excerpt(text: str) -> str:
    """Return the beginning of a text as a single line, for a failure to quote."""
    # Collapsing the whitespace of a whole response would be slow, so only a prefix is processed. Four times the excerpt
    # length leaves enough text even if the response is indented HTML or JSON.
    line = " ".join(text[: 4 * MAX_EXCERPT_LENGTH].split())
    if len(line) <= MAX_EXCERPT_LENGTH:
        return line
    return line[:MAX_EXCERPT_LENGTH] + ELLIPSIS


class _TaggedFailure(Record, frozen=True, tag_field="code"):
    """The base of all failures. Its constructor truncates the strings in their fields."""

    def __post_init__(self) -> None:
        for name in self.__struct_fields__:
            value = getattr(self, name)
            if isinstance(value, str):
                force_setattr(self, name, _truncate_text(value))
            elif isinstance(value, tuple):
                force_setattr(self, name, _truncate_texts(value))

    @property
    def code(self) -> str:
        """The stable name of this kind of failure."""
        return str(self.__struct_config__.tag)


class ServiceFailure(_TaggedFailure, frozen=True):
    """The base of the failures that count against the service."""


class MeasurementFailure(_TaggedFailure, frozen=True):
    """The base of the failures that leave the state of the service unknown."""


# The service did not respond.


class ResponseTimeout(ServiceFailure, frozen=True, tag="timeout"):
    """The service did not respond in time."""

    timeout_seconds: Finite


class ConnectRefused(ServiceFailure, frozen=True, tag="connectionRefused"):
    """Nothing listens on the port of the service."""


class HostNotFound(ServiceFailure, frozen=True, tag="hostNotFound"):
    """The host name of the service cannot be resolved."""


class ConnectFailed(ServiceFailure, frozen=True, tag="connectFailed"):
    """Connecting failed for a reason that has no class of its own. `error` is the operating system's message."""

    error: FailureText


class ClosedAfterAccept(ServiceFailure, frozen=True, tag="closedAfterAccept"):
    """The connection was accepted and closed immediately, for example by a load balancer without a backend."""


class TlsHandshakeFailed(ServiceFailure, frozen=True, tag="tlsHandshakeFailed"):
    """The TLS handshake failed. `verify_error` is set if the certificate was rejected."""

    verify_error: FailureText | None = None


class TunnelRejected(ServiceFailure, frozen=True, tag="tunnelRejected"):
    """The HTTP proxy on the way to the service refused to open a tunnel."""

    status: Count


class InvalidHttpResponse(ServiceFailure, frozen=True, tag="invalidHttpResponse"):
    """The response is not HTTP, or its headers are too long."""


class ClosedWithoutResponse(ServiceFailure, frozen=True, tag="closedWithoutResponse"):
    """The connection ended after the request was sent and before a response arrived."""


class ConnectionBroken(ServiceFailure, frozen=True, tag="connectionBroken"):
    """The request failed in a way that no other class describes.

    Only the type of the exception is recorded, because the exception's message may contain the URL.
    """

    error_type: FailureText


NetworkFailure = (
    ConnectRefused
    | HostNotFound
    | ConnectFailed
    | ClosedAfterAccept
    | TlsHandshakeFailed
    | TunnelRejected
    | InvalidHttpResponse
    | ClosedWithoutResponse
    | ConnectionBroken
)


# The service responded, but not as expected.


class SlowResponse(ServiceFailure, frozen=True, tag="slowResponse"):
    """The response was correct but took at least `limit_ms`."""

    elapsed_ms: Finite
    limit_ms: Finite


def check_latency(limit_ms: float | None, elapsed_ms: float) -> SlowResponse | None:
    """Check that a response took less than the limit, if there is one."""
    if limit_ms is None or elapsed_ms < limit_ms:
        return None
    return SlowResponse(elapsed_ms, limit_ms)


class UnexpectedStatus(ServiceFailure, frozen=True, tag="unexpectedStatus"):
    """The HTTP status matches nothing in `expected`, which lists codes such as "200" and classes such as "2xx"."""

    actual: Count
    expected: FailureTexts
    redirect: FailureText | None = None
    """The target of an HTTP redirect, without identifiers and query. HTTP redirects are not followed."""
    baseline: FailureTexts = ()
    """The statuses before the first fault, if `expected` was derived from them rather than stated by the user."""


class RedirectChanged(ServiceFailure, frozen=True, tag="redirectChanged"):
    """An HTTP redirect leads elsewhere than those before the first fault (`baseline`)."""

    status: Count
    actual: FailureText
    baseline: FailureTexts


class MediaTypeChanged(ServiceFailure, frozen=True, tag="mediaTypeChanged"):
    """The media type differs from those before the first fault (`baseline`). An empty string means that none is set."""

    actual: FailureText
    baseline: FailureTexts


ChangedForm = RedirectChanged | MediaTypeChanged
"""The differences from the baseline that a new release may well have on purpose."""


class IncompleteBody(ServiceFailure, frozen=True, tag="incompleteBody"):
    """The body lacks something that all bodies had before the first fault."""

    problem: Literal["empty", "invalidJson", "missingEnd", "prefix", "unfinishedCompression"]
    end_marker: FailureText = ""
    """For `missingEnd`, the closing tag or the final event that is missing."""


class ErrorInResponse(ServiceFailure, frozen=True, tag="errorInResponse"):
    """The status is acceptable, but the response has a sign of an error that none had before the first fault."""

    status: Count
    indicator: FailureText
    """The sign, such as a JSON field, an event, a query parameter or a description of the page."""


class HeaderMismatch(ServiceFailure, frozen=True, tag="headerMismatch"):
    """The response header `name` has no value that matches any of the `expected` glob patterns."""

    name: FailureText
    actual: FailureTexts
    """Excerpts of the header's values; empty if the header is missing."""
    expected: FailureTexts


class TextNotFound(ServiceFailure, frozen=True, tag="textNotFound"):
    """A body, a file or the output of a command lacks the expected text. Both fields are excerpts."""

    actual: FailureText
    expected: FailureText


class PatternNotMatched(ServiceFailure, frozen=True, tag="patternNotMatched"):
    """A body, a file or the output of a command does not match a regular expression. Both fields are excerpts."""

    actual: FailureText
    pattern: FailureText


class InvalidJsonBody(ServiceFailure, frozen=True, tag="invalidJsonBody"):
    """The probe has a JSONPath, but the body is not JSON."""

    body: FailureText


class JsonPathNotFound(ServiceFailure, frozen=True, tag="jsonPathNotFound"):
    """The JSONPath selects nothing in the body."""

    path: FailureText
    body: FailureText


class JsonValueMismatch(ServiceFailure, frozen=True, tag="jsonValueMismatch"):
    """The JSONPath selects an unexpected value. Both values are given as JSON text."""

    path: FailureText
    actual: FailureText
    expected: FailureText


ResponseFailure = (
    UnexpectedStatus
    | RedirectChanged
    | MediaTypeChanged
    | IncompleteBody
    | ErrorInResponse
    | HeaderMismatch
    | TextNotFound
    | PatternNotMatched
    | InvalidJsonBody
    | JsonPathNotFound
    | JsonValueMismatch
)
"""A way in which an HTTP response can differ from the user's expectation or from the baseline."""


class UnexpectedGrpcStatus(ServiceFailure, frozen=True, tag="unexpectedGrpcStatus"):
    """A gRPC call ended with another status, such as UNAVAILABLE. `actual` is None if the response had none."""

    actual: FailureText | None
    expected: FailureText


class NotServing(ServiceFailure, frozen=True, tag="notServing"):
    """The standard health check of gRPC has responded, but not with SERVING."""


class UnexpectedExitCode(ServiceFailure, frozen=True, tag="unexpectedExitCode"):
    """A command ended with an unexpected exit code."""

    actual: Integer | None
    expected: Integer
    output: FailureText


class CountOutOfRange(ServiceFailure, frozen=True, tag="countOutOfRange"):
    """There are too few or too many processes, pods or container restarts. A bound that is None does not apply."""

    subject: Literal["processes", "readyPods", "unreadyPods", "restarts"]
    actual: Integer
    minimum: Count | None = None
    maximum: Count | None = None


class FileMissing(ServiceFailure, frozen=True, tag="fileMissing"):
    """An expected file does not exist."""

    path: FailureText


class UnexpectedFile(ServiceFailure, frozen=True, tag="unexpectedFile"):
    """A file exists although it should be absent."""

    path: FailureText


class StaleFile(ServiceFailure, frozen=True, tag="staleFile"):
    """A file has not been modified recently enough."""

    age_seconds: Finite
    limit_seconds: Finite


class MetricOutOfRange(ServiceFailure, frozen=True, tag="metricOutOfRange"):
    """A Prometheus query returned a value that is not above, below or equal to `bound`, as `comparison` requires."""

    actual: Finite | Literal["inf", "-inf"]
    """The value that the query returned. Infinities are strings, because JSON cannot represent them as numbers."""
    comparison: Comparison
    bound: Finite
    labels: FailureText = ""
    """The labels of the series in Prometheus notation, such as `{job="shop"}`; empty if it has none."""


class AlertFiring(ServiceFailure, frozen=True, tag="alertFiring"):
    """An alert is firing."""

    name: FailureText
    labels: FailureText = ""


class HealthScoreTooLow(ServiceFailure, frozen=True, tag="healthScoreTooLow"):
    """The health score of a node is below the minimum. `factors` lists what lowers the score most."""

    score: Finite
    minimum: Finite
    factors: FailureText = ""


class UnexplainedAnomaly(ServiceFailure, frozen=True, tag="unexplainedAnomaly"):
    """Analysis of a node's metrics detected an anomaly that no fault explains."""

    summary: FailureText


# The probe could not be run on this node.


class MeasurementTimeout(MeasurementFailure, frozen=True, tag="measurementTimeout"):
    """The probe timed out while waiting for something other than the service."""

    timeout_seconds: Finite
    waiting_for: PendingOperation


class UnsupportedProbe(MeasurementFailure, frozen=True, tag="unsupportedProbe"):
    """The probe has a type or a parameter that requires a newer release of raftchaos."""


class AddressForbidden(MeasurementFailure, frozen=True, tag="addressForbidden"):
    """The peer does not let probes connect to this address."""

    reason: FailureText


class LocalNetworkError(MeasurementFailure, frozen=True, tag="localNetworkError"):
    """This machine could not open a connection, for example because it has run out of ports or file descriptors."""

    error: FailureText


class ResolverFailed(MeasurementFailure, frozen=True, tag="resolverFailed"):
    """The DNS lookup failed without establishing whether the host name exists."""

    error: FailureText


class CertificatesUnreadable(MeasurementFailure, frozen=True, tag="certificatesUnreadable"):
    """The trusted certificates cannot be read. `path` is None for the system's certificate store."""

    path: FailureText | None
    error: FailureText


class SecretUnavailable(MeasurementFailure, frozen=True, tag="secretUnavailable"):
    """The peer cannot provide the secret `name` for a request.

    `host` is the folder of the request's host; for plain HTTP, it includes the port. If the secret's file is
    unreadable, `error` is the operating system's message.
    """

    host: FailureText
    name: FailureText
    problem: Literal["noDirectory", "invalidHost", "unreadable", "malformed"]
    error: FailureText = ""


class FileUnreadable(MeasurementFailure, frozen=True, tag="fileUnreadable"):
    """The file that the probe checks cannot be read."""

    path: FailureText
    error: FailureText


class FileModifiedInFuture(MeasurementFailure, frozen=True, tag="fileModifiedInFuture"):
    """The age of a file is unknown, because the clock was set back after the file was modified."""

    ahead_seconds: Finite


class HelperFailed(MeasurementFailure, frozen=True, tag="helperFailed"):
    """A helper process failed to run a command, list processes or pods, or read a secret.

    Helper processes perform these operations on behalf of the sandboxed probe process.
    """

    error: FailureText


class ServiceNotObservable(MeasurementFailure, frozen=True, tag="serviceNotObservable"):
    """The node cannot or may not watch the service of a `service` probe."""

    reason: FailureText


class ProbeProcessUnresponsive(MeasurementFailure, frozen=True, tag="probeProcessUnresponsive"):
    """The process that runs probes did not report a result in time."""


class ProbeCrashed(MeasurementFailure, frozen=True, tag="probeCrashed"):
    """The probe raised an unexpected exception, whose traceback is in the log of the peer."""

    error: FailureText


class HealthScoreUnavailable(MeasurementFailure, frozen=True, tag="healthScoreUnavailable"):
    """The node has no health score."""

    reason: FailureText


# There was a response, but it could not be evaluated.


class EvaluationTimeout(MeasurementFailure, frozen=True, tag="evaluationTimeout"):
    """Evaluating the response took more CPU time than a probe may use."""

    limit_ms: Finite


class PatternTooExpensive(MeasurementFailure, frozen=True, tag="patternTooExpensive"):
    """The text could not be searched completely, because it is too long for a regular expression of this size."""

    error: FailureText


class BodyPartlySearched(MeasurementFailure, frozen=True, tag="bodyPartlySearched"):
    """The expected text is not in the part of the body that was read, but it may be in the rest."""

    mismatch: TextNotFound | PatternNotMatched
    limit_bytes: Count


class CompletenessUnknown(MeasurementFailure, frozen=True, tag="completenessUnknown"):
    """A body must be complete, but the baseline does not show how to recognize that."""


class JsonBodyTooLarge(MeasurementFailure, frozen=True, tag="jsonBodyTooLarge"):
    """The body is too large to evaluate a JSONPath on it."""

    limit_bytes: Count


# Prometheus or Alertmanager did not provide a usable result.


class MonitoringUnreachable(MeasurementFailure, frozen=True, tag="monitoringUnreachable"):
    """The monitoring server did not respond."""

    cause: NetworkFailure


class MonitoringResponseTooLarge(MeasurementFailure, frozen=True, tag="monitoringResponseTooLarge"):
    """The response of the monitoring server is too large to evaluate."""

    limit_bytes: Count


class InvalidMonitoringResponse(MeasurementFailure, frozen=True, tag="invalidMonitoringResponse"):
    """The response of the monitoring server is not one of Prometheus' or Alertmanager's API."""

    status: Count
    body: FailureText


class QueryRejected(MeasurementFailure, frozen=True, tag="queryRejected"):
    """The monitoring server refused a request with an error."""

    error: FailureText


class MonitoringFailed(MeasurementFailure, frozen=True, tag="monitoringFailed"):
    """The monitoring server reported an error of its own, such as a timeout or a failure of its storage."""

    error: FailureText


class MonitoringBusy(MeasurementFailure, frozen=True, tag="monitoringBusy"):
    """The monitoring server has asked for a pause, with the status 429 or a Retry-After header."""

    remaining_seconds: Count


class PartialMonitoringResponse(MeasurementFailure, frozen=True, tag="partialMonitoringResponse"):
    """The monitoring server said that its response may lack data, as when one of its stores is down."""

    warning: FailureText | None


class UnsupportedResultType(MeasurementFailure, frozen=True, tag="unsupportedResultType"):
    """The result of the query is neither a scalar nor an instant vector."""

    result_type: FailureText


class EmptyQueryResult(MeasurementFailure, frozen=True, tag="emptyQueryResult"):
    """The query returned no series."""


class NonNumericSample(MeasurementFailure, frozen=True, tag="nonNumericSample"):
    """A series of the result has NaN or a native histogram in place of a number."""

    sample: Literal["nan", "histogram"]
    labels: FailureText = ""


class QueryNotUnderstood(MeasurementFailure, frozen=True, tag="queryNotUnderstood"):
    """The period that a query describes is unknown, because raftchaos cannot read a part of the query."""

    part: FailureText


class QueryTooComplex(MeasurementFailure, frozen=True, tag="queryTooComplex"):
    """A query and its recording rules have too many selectors to ask for the age of each."""

    max_selectors: Count


class RecordingRuleUnknown(MeasurementFailure, frozen=True, tag="recordingRuleUnknown"):
    """A metric is named like a recording rule, but the server does not show the rule, so its window is unknown."""

    name: FailureText


class ScrapeIntervalUnknown(MeasurementFailure, frozen=True, tag="scrapeIntervalUnknown"):
    """No series of a query has two consecutive samples yet."""

    selector: FailureText


class SeriesNotScraped(MeasurementFailure, frozen=True, tag="seriesNotScraped"):
    """A query has a value, but none of its series has a current sample."""

    selector: FailureText


class RangeTooShort(MeasurementFailure, frozen=True, tag="rangeTooShort"):
    """A range of a query does not always contain enough samples for its function."""

    range_seconds: Finite
    interval_seconds: Finite
    min_range_seconds: Finite


class LimitUnreachable(MeasurementFailure, frozen=True, tag="limitUnreachable"):
    """No value that a query can return breaks a limit, so a value within that limit proves nothing."""

    comparison: Comparison
    bound: Finite
    nearest_value: Finite
    """The value that is nearest to the limit, among those that the query can return."""
    is_due_to_buckets: bool
    """Whether the query could break the limit if its histograms had more buckets."""
    labels: FailureText = ""
    """The labels of the series that cannot break the limit; empty if none can."""


class AlertRuleMissing(MeasurementFailure, frozen=True, tag="alertRuleMissing"):
    """Prometheus has no alerting rules with these names, or they are paused."""

    names: FailureTexts


class NoMatchingAlertRule(MeasurementFailure, frozen=True, tag="noMatchingAlertRule"):
    """None of the alerting rules that the server lists can raise an alert with these labels."""

    labels: FailureText
    rule_count: Count


class AlertRuleBroken(MeasurementFailure, frozen=True, tag="alertRuleBroken"):
    """Prometheus cannot evaluate an alerting rule."""

    name: FailureText
    error: FailureText


class AlertFlapping(MeasurementFailure, frozen=True, tag="alertFlapping"):
    """An alert became pending several times without firing."""

    name: FailureText
    labels: FailureText
    times_pending: Count


class AlertExpired(MeasurementFailure, frozen=True, tag="alertExpired"):
    """An alert disappeared from Alertmanager because it expired, not because Prometheus resolved it."""


# A load request failed, or was not sent.


class TooManyOpenRequests(ServiceFailure, frozen=True, tag="tooManyOpenRequests"):
    """The request was not sent, because `limit` earlier requests were still waiting for the service."""

    limit: Count


class StoreRequestFailed(ServiceFailure, frozen=True, tag="storeRequestFailed"):
    """The store of a write audit responded with an error, violated its protocol, or lost the connection."""

    error: FailureText


class AmbiguousReadStatus(MeasurementFailure, frozen=True, tag="ambiguousReadStatus"):
    """Reading a record gave the same error as reading one that does not exist. The record is lost or unavailable."""

    status: Count


class SenderOverloaded(MeasurementFailure, frozen=True, tag="senderOverloaded"):
    """This machine was too busy to send the request when it was due."""


class SenderLoggingIn(MeasurementFailure, frozen=True, tag="senderLoggingIn"):
    """The request was not sent, because the load was still waiting for its login or secrets."""


class SenderWithoutLease(MeasurementFailure, frozen=True, tag="senderWithoutLease"):
    """The request was not sent, because this node has no lease (a time-limited permission from the leader)."""


# A request of a sequence or login failed.


class CaptureFailed(ServiceFailure, frozen=True, tag="captureFailed"):
    """The response has no usable value for the capture `name`. The body is not quoted, because it may hold a token."""

    name: FailureText
    status: Count


RequestFailure = ResponseTimeout | NetworkFailure | SlowResponse | ResponseFailure | CaptureFailed
"""A failure of the service to answer one HTTP request as expected."""


class SequenceFailed(ServiceFailure, frozen=True, tag="sequenceFailed"):
    """A request of a sequence failed. `number` is its position, starting at 1."""

    number: Count
    request: FailureText
    """The method and path as the document declares them, such as `POST /cart/${cart}`."""
    cause: RequestFailure


class LoginFailed(MeasurementFailure, frozen=True, tag="loginFailed"):
    """No login has succeeded yet, so it is unknown how the service treats users who are logged in."""

    request: FailureText
    cause: RequestFailure
    is_rate_limited: bool = False
    """Whether the service asked for a later attempt, with the status 429 or a Retry-After header."""


def is_rate_limited_login(failure: ProbeFailure | None) -> bool:
    """Return whether a failure is a login that has to wait its turn.

    All probes and loads of an experiment log in at once, which can exceed the limit of a healthy service.
    """
    return isinstance(failure, LoginFailed) and failure.is_rate_limited


SessionFailure = (
    LoginFailed
    | SecretUnavailable
    | CertificatesUnreadable
    | HelperFailed
    | MeasurementTimeout
    | AddressForbidden
    | LocalNetworkError
    | ResolverFailed
    | EvaluationTimeout
    | PatternTooExpensive
    | BodyPartlySearched
    | CompletenessUnknown
    | JsonBodyTooLarge
)
"""A reason why an HTTP request could not be sent, or why its response could not be evaluated."""

StoreFailure = (
    RequestFailure | SequenceFailed | SessionFailure | StoreRequestFailed | AmbiguousReadStatus | SenderWithoutLease
)
"""A failure of one attempt to write to, or read from, the store of a write audit."""


# Some or all of the writes of a write audit could not be verified.


class NothingToVerify(MeasurementFailure, frozen=True, tag="nothingToVerify"):
    """The store confirmed no write. `cause` is the failure of the last write, or None if no write was sent."""

    cause: StoreFailure | None


class ReadBackFailed(MeasurementFailure, frozen=True, tag="readBackFailed"):
    """The records could not be read back."""

    cause: StoreFailure


class ReadBackTimeout(MeasurementFailure, frozen=True, tag="readBackTimeout"):
    """Reading the records back took too long."""


class RecordsStillAppearing(MeasurementFailure, frozen=True, tag="recordsStillAppearing"):
    """Records that were missing at first were still appearing in the store when the time limit was reached."""


class NewestRecordsMissing(MeasurementFailure, frozen=True, tag="newestRecordsMissing"):
    """The list that was read back lacks the records after number `last_record`.

    Either these records are lost, or the response is only the first page of the list.
    """

    last_record: Count


class RecordsDisappearing(MeasurementFailure, frozen=True, tag="recordsDisappearing"):
    """Each read returns fewer records. Either records are being lost, or the response is only the latest page."""


class NoRecordsListed(MeasurementFailure, frozen=True, tag="noRecordsListed"):
    """The response from the `audit.read` URL contains none of the confirmed records, so the URL is probably wrong."""

    confirmed: Count
    """The number of writes that the store confirmed."""


class TooManyWrites(MeasurementFailure, frozen=True, tag="tooManyWrites"):
    """Only the first `limit` writes were tracked and verified."""

    limit: Count


# A job ledger (see `raftchaos.probes.jobs`) could not submit jobs, or could not tell which are done.


class JobRefused(ServiceFailure, frozen=True, tag="jobRefused"):
    """The producer reported that the queue did not accept a job. `error` is an excerpt of its reply."""

    error: FailureText


class ProducerNotStarted(MeasurementFailure, frozen=True, tag="producerNotStarted"):
    """The producer's command does not exist, or may not be run."""

    error: FailureText


class ProducerExited(MeasurementFailure, frozen=True, tag="producerExited"):
    """The producer has exited. `exit_code` is None if it has only closed its output."""

    exit_code: Integer | None
    last_error_line: FailureText = ""


class ProducerUnresponsive(MeasurementFailure, frozen=True, tag="producerUnresponsive"):
    """The producer has not replied to a job."""

    waited_seconds: Finite


class ProducerOutputInvalid(MeasurementFailure, frozen=True, tag="producerOutputInvalid"):
    """The producer printed a line that is not a reply, or a reply although no job awaited one."""

    line: FailureText
    is_extra_reply: bool = False


class CompletionsUnreadable(MeasurementFailure, frozen=True, tag="completionsUnreadable"):
    """The file, command or URL that lists the completed jobs cannot be read."""

    error: FailureText


class TooManyJobs(MeasurementFailure, frozen=True, tag="tooManyJobs"):
    """The ledger is full, so no further job was submitted."""

    limit: Count


JobLedgerFailure = (
    ProducerNotStarted
    | ProducerExited
    | ProducerOutputInvalid
    | TooManyJobs
    | ProducerUnresponsive
    | CompletionsUnreadable
)
"""A reason why a job ledger says nothing about the workers."""


ProbeFailure = (
    ResponseTimeout
    | NetworkFailure
    | SlowResponse
    | ResponseFailure
    | UnexpectedGrpcStatus
    | NotServing
    | UnexpectedExitCode
    | CountOutOfRange
    | FileMissing
    | UnexpectedFile
    | StaleFile
    | MetricOutOfRange
    | AlertFiring
    | HealthScoreTooLow
    | UnexplainedAnomaly
    | MeasurementTimeout
    | UnsupportedProbe
    | AddressForbidden
    | LocalNetworkError
    | ResolverFailed
    | CertificatesUnreadable
    | SecretUnavailable
    | FileUnreadable
    | FileModifiedInFuture
    | HelperFailed
    | ServiceNotObservable
    | ProbeProcessUnresponsive
    | ProbeCrashed
    | HealthScoreUnavailable
    | EvaluationTimeout
    | PatternTooExpensive
    | BodyPartlySearched
    | CompletenessUnknown
    | JsonBodyTooLarge
    | MonitoringUnreachable
    | MonitoringResponseTooLarge
    | InvalidMonitoringResponse
    | QueryRejected
    | MonitoringFailed
    | MonitoringBusy
    | PartialMonitoringResponse
    | UnsupportedResultType
    | EmptyQueryResult
    | NonNumericSample
    | QueryNotUnderstood
    | QueryTooComplex
    | RecordingRuleUnknown
    | ScrapeIntervalUnknown
    | SeriesNotScraped
    | RangeTooShort
    | LimitUnreachable
    | AlertRuleMissing
    | NoMatchingAlertRule
    | AlertRuleBroken
    | AlertFlapping
    | AlertExpired
    | TooManyOpenRequests
    | StoreRequestFailed
    | AmbiguousReadStatus
    | SenderOverloaded
    | SenderLoggingIn
    | SenderWithoutLease
    | CaptureFailed
    | SequenceFailed
    | LoginFailed
    | NothingToVerify
    | ReadBackFailed
    | ReadBackTimeout
    | RecordsStillAppearing
    | NewestRecordsMissing
    | RecordsDisappearing
    | NoRecordsListed
    | TooManyWrites
    | JobRefused
    | JobLedgerFailure
)
"""Any failure. Functions that return a failure return None on success."""


def is_slowness(failure: ProbeFailure | None) -> bool:
    """Return whether the only known problem of a response is that it did not arrive in time."""
    cause = failure.cause if isinstance(failure, SequenceFailed) else failure
    return isinstance(cause, ResponseTimeout | SlowResponse)
