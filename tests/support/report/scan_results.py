"""A scan result with one finding for every kind of evidence."""

from __future__ import annotations

from typing import Any

from raftchaos.model.scan import results
from raftchaos.model.scan.calls import CallKind
from raftchaos.model.scan.outcomes import Outcome, OutcomeKind
from raftchaos.model.scan.results import CheckName, Need, NotReachedReason, Severity
from raftchaos.model.scan.trials import TrialFault

OK = Outcome(OutcomeKind.GOOD, 200)
UNAVAILABLE = Outcome(OutcomeKind.BAD_STATUS, 503)
CART = "GET /cart"
ORDER = "POST /orders"
HEALTH = "GET /health"


def finding(
    check: CheckName,
    dependency: str,
    evidence: results.Evidence,
    fault_type: str = "reset_peer",
    *,
    request: str = CART,
    call: str = "GET",
    severity: Severity = Severity.MEDIUM,
    **parameters: Any,
) -> results.Finding:
    """Return a finding whose fault affects the first call with the given name."""
    fault = TrialFault("1", dependency, fault_type, {"call": {"name": call, "count": 1}, **parameters})
    return results.Finding(
        f"{check}:{dependency}", check, severity, (request,), dependency, (call,), (fault,), evidence
    )


TIMEOUT = finding(CheckName.TIMEOUT, "redis", results.StillWaiting(10), "blackhole")
DUPLICATE_WRITE = finding(
    CheckName.DUPLICATE_WRITE,
    "payments",
    results.WriteRepeated(2),
    "lose_reply",
    request=ORDER,
    call="POST /charges",
    severity=Severity.HIGH,
)
FINDINGS = (
    TIMEOUT,
    DUPLICATE_WRITE,
    finding(CheckName.RECOVERY, "redis", results.LaterRequestsFailed(5, 0.4, UNAVAILABLE), severity=Severity.LOW),
    finding(CheckName.RECOVERY, "postgresql", results.NeverRecovered(20, 10, UNAVAILABLE), call="SELECT carts"),
    finding(CheckName.RECOVERY, "payments", results.ServiceExited(1), request=ORDER, call="POST /charges"),
    finding(
        CheckName.SWALLOWED_ERROR, "postgresql", results.FailedWriteConfirmed(OK), request=ORDER, call="INSERT orders"
    ),
    finding(CheckName.WRONG_STATUS, "postgresql", results.MisleadingStatus(401, 200), call="SELECT users"),
    finding(CheckName.RETRY_STORM, "redis", results.RapidRetries(27, 0.05)),
    finding(CheckName.RETRY_STORM, "payments", results.RetryAfterIgnored(2, 0.01), "http_error", call="GET /rates"),
    finding(CheckName.ISOLATION, "redis", results.OtherRequestsBlocked((HEALTH,), 8, 2), "blackhole"),
    finding(
        CheckName.LATENCY_AMPLIFICATION,
        "postgresql",
        results.SequentialCalls(45, 0.02, 0.03, 0.93),
        "latency",
        latencyMs=20,
    ),
)


def _request(name: str, *needs: Need) -> results.ScannedRequest:
    cells = tuple(
        results.DependencyNeed(dependency, need, UNAVAILABLE if need is Need.REQUIRED else None)
        for dependency, need in zip(("redis", "postgresql", "payments"), needs, strict=True)
    )
    calls = (results.LearnedCall("postgresql", "SELECT carts", CallKind.READ, 45),) if name == CART else ()
    return results.ScannedRequest(name, name == ORDER, OK, 0.03, calls, cells)


RESULT = results.ScanResult(
    dependencies=(
        results.Dependency("redis", "redis", "redis-py 6.1.0", background_calls=("PING",)),
        results.Dependency("postgresql", "postgresql"),
        results.Dependency("payments", "http", "python-requests/2.32.3"),
    ),
    requests=(
        _request(CART, Need.OPTIONAL, Need.REQUIRED, Need.UNUSED),
        _request(ORDER, Need.NOT_TRIED, Need.REQUIRED, Need.REQUIRED),
        _request(HEALTH, Need.UNUSED, Need.UNUSED, Need.UNUSED),
    ),
    findings=FINDINGS,
    passed=(
        results.PassedCheck(CheckName.TIMEOUT, CART, "postgresql"),
        results.PassedCheck(CheckName.TIMEOUT, ORDER, "postgresql"),
    ),
    not_reached=(
        results.NotReached(NotReachedReason.CALL_NOT_HIT, CheckName.TIMEOUT, ORDER, "postgresql", ("COMMIT",)),
    ),
    untouched=(results.UntouchedDestination("api.example.com:443", "remote", 2),),
    trials=61,
    duration_seconds=24.0,
)
