"""Tests of probe failures: their codes, their size limits, and the only test of their wording."""

from typing import Final, get_args, get_type_hints

import msgspec
import pytest
from msgspec.structs import replace

from raftchaos.common.records.record import from_plain, pack, to_plain, unpack
from raftchaos.measurements import probe_failures
from raftchaos.measurements.probe_failure_text import describe_failure
from raftchaos.measurements.probe_failures import MAX_FAILURE_BYTES, MAX_TEXT_BYTES, ProbeFailure

SENTENCES: Final[list[tuple[ProbeFailure, str]]] = [
    (probe_failures.ResponseTimeout(0.5), "no response within 0.5 s"),
    (probe_failures.ConnectRefused(), "cannot connect: Connection refused"),
    (probe_failures.HostNotFound(), "cannot connect: the host name cannot be resolved"),
    (probe_failures.ConnectFailed("No route to host"), "cannot connect: No route to host"),
    (
        probe_failures.ClosedAfterAccept(),
        "cannot connect: the server accepts connections and closes them at once",
    ),
    (probe_failures.TlsHandshakeFailed(), "the server's certificate is not trusted, or TLS failed: not TLS"),
    (
        probe_failures.TlsHandshakeFailed("self-signed certificate"),
        "the server's certificate is not trusted, or TLS failed: self-signed certificate",
    ),
    (probe_failures.TunnelRejected(407), "the intermediate proxy returned status 407"),
    (probe_failures.InvalidHttpResponse(), "the response is not HTTP, or its headers are too long"),
    (probe_failures.ClosedWithoutResponse(), "the connection was closed without a response"),
    (probe_failures.ConnectionBroken("ClientPayloadError"), "the connection failed (ClientPayloadError)"),
    (probe_failures.SlowResponse(250.4, 100), "the response took 250 ms, expected less than 100 ms"),
    (probe_failures.UnexpectedStatus(502, ("2xx", "404")), "got status 502, expected 2xx or 404"),
    (
        probe_failures.UnexpectedStatus(302, ("200",), redirect="/login"),
        "got status 302 to /login, expected 200 (HTTP redirects are not followed: add a login, or set expect.status)",
    ),
    (
        probe_failures.UnexpectedStatus(302, ("2xx",), redirect="/login", baseline=("200",)),
        "got status 302 to /login; before the fault: 200",
    ),
    (
        probe_failures.RedirectChanged(302, "/login", ("/orders/{id}",)),
        "got status 302 to /login; before the fault: an HTTP redirect to /orders/{id}",
    ),
    (probe_failures.MediaTypeChanged("text/html", ("",)), "got text/html; before the fault: no content type"),
    (
        probe_failures.IncompleteBody("missingEnd", "[DONE]"),
        "the response is incomplete; before the fault, it always ended with [DONE]",
    ),
    (
        probe_failures.ErrorInResponse(200, '"errors"'),
        'got status 200 with "errors"; before the fault, no response was like that',
    ),
    (
        probe_failures.HeaderMismatch("Server", (), ("nginx*", "envoy")),
        "found no such header, expected Server: nginx* or envoy",
    ),
    (
        probe_failures.HeaderMismatch("Set-Cookie", ("lang=en", "id=1"), ("session=*",)),
        'found "lang=en" and "id=1", expected Set-Cookie: session=*',
    ),
    (probe_failures.TextNotFound("down", "up"), 'found "down", expected "up" in it'),
    (probe_failures.PatternNotMatched("down", "^up$"), 'found "down", expected a match of "^up$"'),
    (probe_failures.InvalidJsonBody("<html>"), 'found "<html>", expected JSON'),
    (probe_failures.JsonPathNotFound("$.up", "{}"), 'found nothing at $.up in "{}"'),
    (probe_failures.JsonValueMismatch("$.up", "false", "true"), "found false at $.up, expected true"),
    (probe_failures.UnexpectedGrpcStatus("UNAVAILABLE", "OK"), "got UNAVAILABLE, expected OK"),
    (probe_failures.NotServing(), "the health check does not say SERVING"),
    (probe_failures.UnexpectedExitCode(3, 0, "no orders"), 'got exit code 3 with output "no orders", expected 0'),
    (probe_failures.CountOutOfRange("readyPods", 1, minimum=2), "found 1 ready pods, expected at least 2"),
    (
        probe_failures.CountOutOfRange("unreadyPods", 2, maximum=0),
        "found 2 pods that are not ready, expected at most 0",
    ),
    (probe_failures.CountOutOfRange("restarts", 2, maximum=1), "found 2 container restarts, expected at most 1"),
    (probe_failures.CountOutOfRange("processes", 0, 1, 3), "found 0 matching processes, expected 1 to 3"),
    (probe_failures.CountOutOfRange("processes", 2, 1, 1), "found 2 matching processes, expected 1"),
    (probe_failures.FileMissing("/run/ready"), "the file /run/ready does not exist"),
    (probe_failures.UnexpectedFile("/run/lock"), "the file /run/lock exists, but should not"),
    (probe_failures.StaleFile(50.2, 10), "the file was last changed 50 s ago, expected a change within 10 s"),
    (
        probe_failures.MetricOutOfRange("inf", "below", 1, '{job="shop"}'),
        'found inf for {job="shop"}, expected below 1',
    ),
    (probe_failures.MetricOutOfRange(0, "equals", 1), "found 0, expected 1"),
    (
        probe_failures.AlertFiring("Errors", '{severity="page"}'),
        'the alert Errors for {severity="page"} is firing',
    ),
    (
        probe_failures.HealthScoreTooLow(20, 60, "errors -27.78"),
        "the health score is 20.00, expected at least 60 (errors -27.78)",
    ),
    (probe_failures.UnexplainedAnomaly("latency_anomaly of latency_p95"), "latency_anomaly of latency_p95"),
    (probe_failures.MeasurementTimeout(2, "dns"), "no result within 2 s: still resolving its host name"),
    (probe_failures.UnsupportedProbe(), "this peer's version does not support this type of probe: upgrade the peer"),
    (probe_failures.AddressForbidden("7400 is a port of this peer"), "7400 is a port of this peer"),
    (
        probe_failures.LocalNetworkError("Too many open files"),
        "this machine cannot send the request: Too many open files",
    ),
    (
        probe_failures.ResolverFailed("Temporary failure in name resolution"),
        "the DNS lookup failed: Temporary failure in name resolution",
    ),
    (
        probe_failures.CertificatesUnreadable(None, "Permission denied"),
        "cannot read certificates from this machine: Permission denied",
    ),
    (
        probe_failures.SecretUnavailable("shop", "token", "noDirectory"),
        "this peer has no secret token: start the peer with --secrets DIR",
    ),
    (probe_failures.SecretUnavailable(".", "token", "invalidHost"), "secrets cannot be used with this host name"),
    (
        probe_failures.SecretUnavailable("shop", "token", "unreadable", "Permission denied"),
        "this peer cannot read its secret shop/token: Permission denied",
    ),
    (
        probe_failures.SecretUnavailable("shop", "token", "malformed"),
        "the secret shop/token is not a single line of visible ASCII characters",
    ),
    (probe_failures.FileUnreadable("/run/ready", "Permission denied"), "/run/ready cannot be read: Permission denied"),
    (
        probe_failures.FileModifiedInFuture(3600),
        "the file's modification time is 3600 s in the future: the clock was set back",
    ),
    (probe_failures.HelperFailed("this is not a pod"), "this is not a pod"),
    (probe_failures.ServiceNotObservable("nft is missing"), "could not watch the service: nft is missing"),
    (probe_failures.ProbeProcessUnresponsive(), "the probe process did not respond in time"),
    (probe_failures.ProbeCrashed("KeyError('groups')"), "the probe could not run: KeyError('groups')"),
    (
        probe_failures.HealthScoreUnavailable("no request came through its proxies"),
        "no request came through its proxies",
    ),
    (
        probe_failures.EvaluationTimeout(50),
        "the response could not be searched within 50 ms of CPU time; use a simpler expression or a shorter response",
    ),
    (
        probe_failures.PatternTooExpensive("only 100 bytes were searched"),
        "only 100 bytes were searched; use a simpler expression or a shorter response",
    ),
    (
        probe_failures.BodyPartlySearched(probe_failures.TextNotFound("down", "up"), 1024),
        'found "down", expected "up" in it, but only the first 1,024 bytes were read',
    ),
    (
        probe_failures.CompletenessUnknown(),
        "the response does not show whether it is complete; instead of `complete`, set `matches` to a "
        "regular expression for complete responses and fallbacks (in stream-cut: --set ending=REGEX)",
    ),
    (
        probe_failures.JsonBodyTooLarge(1024),
        "the body is too large for jsonPath (more than 1,024 bytes)",
    ),
    (
        probe_failures.MonitoringUnreachable(probe_failures.ConnectRefused()),
        "the monitoring system is unreachable: cannot connect: Connection refused",
    ),
    (
        probe_failures.MonitoringResponseTooLarge(1024),
        "the monitoring system's response is too large (more than 1,024 bytes)",
    ),
    (
        probe_failures.InvalidMonitoringResponse(502, "<html>"),
        'found "<html>" (status 502), expected JSON from Prometheus or Alertmanager',
    ),
    (probe_failures.QueryRejected("parse error"), "the monitoring system returned an error: parse error"),
    (probe_failures.MonitoringFailed("timed out"), "the monitoring system could not run the query: timed out"),
    (probe_failures.MonitoringBusy(60), "the monitoring system is busy, and has asked for a pause of 60 s"),
    (probe_failures.PartialMonitoringResponse("no store"), "the monitoring system's response is incomplete: no store"),
    (
        probe_failures.NoMatchingAlertRule('{severity="page"}', 3),
        'no rule of the monitoring system can raise the selected alerts for {severity="page"}',
    ),
    (
        probe_failures.NoMatchingAlertRule('{severity="page"}', 0),
        "the monitoring system lists no alerting rules; with VictoriaMetrics, give the address of vmalert",
    ),
    (
        probe_failures.UnsupportedResultType("matrix"),
        "the query returned a matrix, expected a scalar or an instant vector",
    ),
    (
        probe_failures.EmptyQueryResult(),
        "the query returned no series, expected at least one; check its names and labels, or add "
        "`or vector(0)` to treat that as 0",
    ),
    (
        probe_failures.NonNumericSample("nan", '{job="shop"}'),
        'the query returned NaN for {job="shop"}, expected a number: it may have divided by zero',
    ),
    (probe_failures.NonNumericSample("histogram"), "the query returned a histogram, expected numbers"),
    (
        probe_failures.QueryNotUnderstood("5m * 2"),
        "cannot tell which time the query describes; expected a constant duration in place of 5m * 2",
    ),
    (probe_failures.QueryTooComplex(32), "the query and its recording rules have over 32 selectors; use a simpler one"),
    (
        probe_failures.RecordingRuleUnknown("job:errors:rate5m"),
        "a recording rule has an unknown window, because the server does not list it; query its expression instead of "
        "job:errors:rate5m",
    ),
    (probe_failures.ScrapeIntervalUnknown("up"), "the scrape interval is unknown; wait for a second sample of up"),
    (
        probe_failures.SeriesNotScraped("errors_total"),
        "the query has no current samples; check that the server scrapes the target of errors_total",
    ),
    (
        probe_failures.LimitUnreachable("below", 1.5, 1, is_due_to_buckets=True, labels='{page="cart"}'),
        'the query cannot break the limit `below: 1.5`: its value for {page="cart"} is never above 1, because a '
        "quantile cannot leave the finite buckets of its histogram; choose a limit within the buckets, or add a bucket "
        "beyond the limit",
    ),
    (
        probe_failures.LimitUnreachable("above", 5, 5.000000000000001, is_due_to_buckets=False),
        "the query cannot break the limit `above: 5`: its value is always above 5; choose a limit that the query can "
        "reach, or change the query so that it shows a failure as a value",
    ),
    (
        probe_failures.RangeTooShort(60, 60, 120),
        "the query has a range of 60 s, but samples are 60 s apart; use a range of at least 120 s",
    ),
    (
        probe_failures.AlertRuleMissing(("Errors", "Latency")),
        "the monitoring system has no alert Errors and no Latency, expected an active rule",
    ),
    (
        probe_failures.AlertRuleBroken("Errors", "too many samples"),
        "the monitoring system cannot evaluate the alert Errors: too many samples",
    ),
    (
        probe_failures.AlertFlapping("Errors", "", 3),
        "the alert Errors was pending 3 times: the rule's `for` duration may hide a flapping service",
    ),
    (probe_failures.AlertExpired(), "the alert expired in Alertmanager without being resolved: Prometheus may be down"),
    (
        probe_failures.AmbiguousReadStatus(500),
        "a confirmed record got status 500, as a missing one does; to count it as lost, set audit.missingStatus to 500",
    ),
    (probe_failures.TooManyOpenRequests(1000), "not sent, because 1000 other requests are waiting for a response"),
    (probe_failures.StoreRequestFailed("WRONGPASS"), "WRONGPASS"),
    (probe_failures.StoreRequestFailed(""), "the store returned an error"),
    (probe_failures.SenderOverloaded(), "this machine was too busy to send the requests in time"),
    (probe_failures.SenderLoggingIn(), "the load was still logging in"),
    (probe_failures.SenderWithoutLease(), "this node has no lease (permission from the leader to continue)"),
    (probe_failures.CaptureFailed("csrf", 200), 'the response (status 200) has no value to capture as "csrf"'),
    (
        probe_failures.SequenceFailed(2, "POST /cart", probe_failures.UnexpectedStatus(503, ("2xx",))),
        "request 2 (POST /cart): got status 503, expected 2xx",
    ),
    (
        probe_failures.LoginFailed("POST /login", probe_failures.UnexpectedStatus(403, ("2xx", "3xx"))),
        "the login failed at POST /login: got status 403, expected 2xx or 3xx",
    ),
    (probe_failures.NothingToVerify(None), "no write was confirmed: none was sent"),
    (
        probe_failures.NothingToVerify(probe_failures.UnexpectedStatus(503, ("2xx",))),
        "no write was confirmed: got status 503, expected 2xx",
    ),
    (
        probe_failures.ReadBackFailed(probe_failures.ResponseTimeout(5)),
        "the records cannot be read: no response within 5 s",
    ),
    (probe_failures.ReadBackTimeout(), "reading the records took too long"),
    (probe_failures.RecordsStillAppearing(), "records were still appearing when time ran out"),
    (
        probe_failures.NewestRecordsMissing(4),
        "audit.read shows no records after #4: they are lost, or the response is paginated; put "
        "{record} in the URL to read each record separately",
    ),
    (
        probe_failures.RecordsDisappearing(),
        "audit.read shows fewer records each time: they are being lost, or the response is paginated; "
        "put {record} in the URL to read each record separately",
    ),
    (
        probe_failures.NoRecordsListed(10),
        "audit.read shows none of 10 confirmed records; its response must contain the names of the records",
    ),
    (probe_failures.TooManyWrites(1000), "only the first 1000 writes were recorded"),
    (probe_failures.JobRefused("error: full"), 'the producer responded with "error: full"'),
    (probe_failures.ProducerNotStarted("no such file"), "the producer cannot be started: no such file"),
    (
        probe_failures.ProducerExited(1, "KeyError"),
        "the producer exited with code 1, but it must keep running and respond with `error ...` if a job fails: "
        "KeyError",
    ),
    (
        probe_failures.ProducerUnresponsive(60),
        "the producer has not responded for 60 s: it hangs, or does not flush its output after each line",
    ),
    (
        probe_failures.ProducerOutputInvalid("hello"),
        'the producer printed "hello", expected `ok` or `error ...`; send other output to stderr',
    ),
    (
        probe_failures.ProducerOutputInvalid("ok", is_extra_reply=True),
        'the producer printed "ok" although no job was waiting, expected one line per job',
    ),
    (probe_failures.CompletionsUnreadable("denied"), "the completed jobs cannot be read: denied"),
    (
        probe_failures.TooManyJobs(10),
        "the ledger is full after 10 jobs",
    ),
]
EXAMPLES: Final = [failure for failure, _ in SENTENCES]


@pytest.mark.parametrize(("failure", "sentence"), SENTENCES, ids=[failure.code for failure in EXAMPLES])
def test_wording(failure: ProbeFailure, sentence: str) -> None:
    assert describe_failure(failure) == sentence


def test_every_kind_is_in_the_union_and_has_an_example() -> None:
    kinds = {*probe_failures.ServiceFailure.__subclasses__(), *probe_failures.MeasurementFailure.__subclasses__()}
    assert kinds == set(get_args(ProbeFailure))
    assert kinds == {type(failure) for failure in EXAMPLES}


def test_json_carries_the_code_and_the_facts() -> None:
    assert to_plain(probe_failures.ResponseTimeout(0.5)) == {"code": "timeout", "timeoutSeconds": 0.5}
    for failure in EXAMPLES:
        assert to_plain(failure)["code"] == failure.code
        assert msgspec.json.decode(msgspec.json.encode(failure), type=ProbeFailure) == failure


@pytest.mark.parametrize("text", ["x" * 10_000, "ß" * 10_000, "\ud800", ""], ids=["long", "wide", "surrogate", "empty"])
def test_any_text_gives_a_small_failure_that_can_be_decoded(text: str) -> None:
    for example in EXAMPLES:
        changes: dict[str, object] = {}
        for name, annotation in get_type_hints(type(example)).items():
            if annotation in (str, str | None):
                changes[name] = text
            elif annotation == tuple[str, ...]:
                changes[name] = (text,) * 1_000
        failure = replace(example, **changes)
        assert len(pack(failure)) <= MAX_FAILURE_BYTES
        assert unpack(pack(failure), ProbeFailure) == failure
        assert len(describe_failure(failure).encode()) <= MAX_FAILURE_BYTES


def test_an_oversized_text_from_the_sandbox_is_rejected() -> None:
    with pytest.raises(msgspec.ValidationError):
        from_plain({"code": "connectFailed", "error": "x" * (MAX_TEXT_BYTES + 1)}, ProbeFailure)
