"""A scan result with one finding for every kind of evidence."""

from raftchaos.capture.untouched import UntouchedDestination
from raftchaos.proxy.results.calls import CallKind
from raftchaos.scan.checks.duplicate_write import WriteRepeated
from raftchaos.scan.checks.framework.check import Check, Evidence, Weakness
from raftchaos.scan.checks.framework.lasting_change import LastingChange
from raftchaos.scan.checks.framework.registry import select_checks
from raftchaos.scan.checks.isolation import OtherRequestsBlocked
from raftchaos.scan.checks.latency_amplification import SequentialCalls
from raftchaos.scan.checks.recovery import LaterRequestsFailed, ServiceExited
from raftchaos.scan.checks.retry_storm import RapidRetries, RetryAfterIgnored
from raftchaos.scan.checks.swallowed_error import EffectMissing, Loss
from raftchaos.scan.checks.timeout import StillWaiting
from raftchaos.scan.checks.wrong_status import MisleadingStatus
from raftchaos.scan.history.deviations import Deviations, WrongResponse
from raftchaos.scan.model.cases import Case, CaseStatus, Gap, Site, kind_of_gap
from raftchaos.scan.model.criticality import Criticality
from raftchaos.scan.model.harms import Severity
from raftchaos.scan.model.outcomes import Outcome, OutcomeKind
from raftchaos.scan.model.trials import Impact, Trial
from raftchaos.scan.results import scan_result as results
from tests.support.scan_findings import confirmed_findings

OK = Outcome(OutcomeKind.GOOD, 200)
UNAVAILABLE = Outcome(OutcomeKind.BAD_STATUS, 503)
CART = "GET /cart"
ORDER = "POST /orders"
HEALTH = "GET /health"


def finding(
    check: str,
    dependency: str,
    evidence: Evidence,
    *,
    request: str = CART,
    call: str = "GET",
    severity: Severity = Severity.MEDIUM,
    cause: str = "",
) -> results.Finding:
    """Return the finding of a built-in check, in that check's wording."""
    trial = Trial(request, dependency, (), Impact.SINGLE_FAILURE, call)
    weakness = (select_checks(Check, only=[check]).checks[0], trial, Weakness(severity, evidence, cause))
    return confirmed_findings([weakness], [results.Dependency("payments", "http")])[0]


def untested(reason: Gap, check: str, site: Site) -> Case:
    return Case(check, site, CaseStatus.NOT_TESTED, reason=reason, gap_kind=kind_of_gap(reason))


def flaky(fingerprint: str, severity: Severity = Severity.MEDIUM, code: Gap = Gap.NOT_REPRODUCED) -> results.Suspicion:
    """Return a weakness that a trial has shown, but that is not confirmed."""
    check = fingerprint.partition(":")[0]
    return results.Suspicion(
        code=code,
        check=check,
        site=Site(CART),
        subject=fingerprint,
        explanation="It hung.",
        severity=severity,
        replay=f"{check}-0123456789abcdef",
    )


TIMEOUT = finding("timeout", "redis", StillWaiting(10))
DUPLICATE_WRITE = finding(
    "duplicate_write",
    "payments",
    WriteRepeated(2),
    request=ORDER,
    call="POST /charges",
    severity=Severity.HIGH,
)
FINDINGS = (
    TIMEOUT,
    DUPLICATE_WRITE,
    finding(
        "recovery",
        "redis",
        LaterRequestsFailed(5, 0.4, UNAVAILABLE),
        cause="later_requests_failed",
        severity=Severity.LOW,
    ),
    finding(
        "recovery",
        "postgresql",
        LastingChange(Deviations(10, wrong_responses=(WrongResponse("GET /cart", UNAVAILABLE),)), "reset_peer"),
        cause="never_recovered",
        call="SELECT carts",
    ),
    finding("recovery", "payments", ServiceExited(1), request=ORDER, call="POST /charges"),
    finding(
        "swallowed_error",
        "postgresql",
        EffectMissing(Loss.IGNORED_ERROR, OK, ("INSERT orders",)),
        request=ORDER,
        call="INSERT orders",
    ),
    finding("wrong_status", "postgresql", MisleadingStatus(401, 200), call="SELECT users"),
    finding("retry_storm", "redis", RapidRetries(27, 0.05)),
    finding("retry_storm", "payments", RetryAfterIgnored(2, 0.01), call="GET /rates"),
    finding("isolation", "redis", OtherRequestsBlocked((HEALTH,), 8, 2)),
    finding(
        "latency_amplification",
        "postgresql",
        SequentialCalls(45, 0.02, "SELECT prices", 40),
    ),
)


def _request(name: str, *criticalities: Criticality) -> results.ScannedRequest:
    cells = tuple(
        results.DependencyCriticality(
            dependency, criticality, UNAVAILABLE if criticality is Criticality.REQUIRED else None
        )
        for dependency, criticality in zip(("redis", "postgresql", "payments"), criticalities, strict=True)
    )
    calls = (results.LearnedCall("postgresql", "SELECT carts", CallKind.READ, 45),) if name == CART else ()
    return results.ScannedRequest(name, name == ORDER, OK, 0.03, calls, cells)


RESULT = results.ScanResult(
    dependencies=(
        results.Dependency("redis", "redis", "redis-py 6.1.0", background_call_names=("PING",)),
        results.Dependency("postgresql", "postgresql"),
        results.Dependency("payments", "http", "python-requests/2.32.3"),
    ),
    requests=(
        _request(CART, Criticality.OPTIONAL, Criticality.REQUIRED, Criticality.UNUSED),
        _request(ORDER, Criticality.UNKNOWN, Criticality.REQUIRED, Criticality.REQUIRED),
        _request(HEALTH, Criticality.UNUSED, Criticality.UNUSED, Criticality.UNUSED),
    ),
    findings=FINDINGS,
    cases=(
        Case("timeout", Site(CART, "postgresql", "SELECT carts"), CaseStatus.PASSED),
        Case("timeout", Site(ORDER, "postgresql", "INSERT orders"), CaseStatus.PASSED),
        untested(Gap.CALL_NOT_HIT, "timeout", Site(ORDER, "postgresql", "COMMIT")),
    ),
    untouched_destinations=(UntouchedDestination("api.example.com:443", "remote", 2),),
    trials=61,
    duration_seconds=24.0,
)
