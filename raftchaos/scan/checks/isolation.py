"""The isolation check: while a dependency hangs, the requests that do not use it must still be served.

This is the bulkhead pattern (Nygard, *Release It!*). The requests that do not use the dependency are *bystanders*.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from raftchaos.common.records.record import Count, Finite, Texts
from raftchaos.common.text import format_names
from raftchaos.experiments.results.scan_report import Severity
from raftchaos.scan.cases import Gap, NotTested
from raftchaos.scan.check import (
    NOT_A_SERVICE,
    SERVICE_EXITED,
    WHOLE_DEPENDENCY,
    Check,
    Evidence,
    Judgment,
    Plan,
    Weakness,
)
from raftchaos.scan.history.requests import History
from raftchaos.scan.planning import faults
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.planning.learning import DistinctCall, RequestProfile
from raftchaos.scan.planning.trials import Procedure
from raftchaos.scan.results import Dependency, Description, Finding
from raftchaos.scan.wording.sentences import format_times, precise_duration, request_label, without_backticks

NO_INDEPENDENT_REQUEST: Final = NotTested(
    "no_independent_request", "add a request that does not use the dependency, such as a health check"
)
PROXIES_OVERLOADED: Final = NotTested(
    "proxies_overloaded", "other requests failed, but the scan's own proxies were slow. Scan on a less busy machine"
)
_MAX_PROXY_DELAY_SECONDS: Final = 0.25
"""The proxies usually react within milliseconds. From this delay on, they may trip a client's shortest timeouts."""
_MAX_BYSTANDERS: Final = 6
"""The number of bystanders in one trial. More of them would be a load of their own."""


class OtherRequestsBlocked(Evidence, frozen=True, tag="other_requests_blocked"):
    """While the finding's requests waited for the dependency, requests that do not use it were blocked."""

    blocked_requests: Texts
    concurrent_requests: Count
    """The number of requests that were sent to the hanging dependency at the same time."""
    waited_seconds: Finite
    """How long a blocked request waited."""


def plan(profile: RequestProfile, call: DistinctCall, knowledge: Knowledge) -> Plan:
    # Those without any call come first, because nothing else can be blamed if they are blocked.
    bystanders = knowledge.independent_of(call.dependency)
    if not profile.is_first_call(call):
        yield WHOLE_DEPENDENCY
    elif not profile.is_concurrent:
        yield NOT_A_SERVICE if profile.is_command else Gap.NOT_CONCURRENT
    elif not call.is_regular:
        yield Gap.COLD_CALL
    elif not bystanders:
        yield NO_INDEPENDENT_REQUEST
    else:
        names = tuple(other.name for other in bystanders[:_MAX_BYSTANDERS])
        yield replace(faults.hang(profile, call.dependency), procedure=Procedure.SATURATE, bystanders=names)


def judge(history: History, profile: RequestProfile, knowledge: Knowledge) -> Judgment:
    if history.recovery.exit_code is not None:
        return SERVICE_EXITED
    blocked = [response for response in history.bystanders if not response.outcome.is_good]
    if not blocked:
        return None
    if history.proxy_delay_seconds > _MAX_PROXY_DELAY_SECONDS:
        # The hanging requests load the process that also relays the calls of the bystanders.
        blocked = [response for response in blocked if not _may_make_calls(knowledge.profiles[response.request])]
        if not blocked:
            return PROXIES_OVERLOADED
    evidence = OtherRequestsBlocked(
        tuple(response.request for response in blocked),
        history.concurrent_sends,
        max(response.seconds for response in blocked),
    )
    return Weakness(Severity.MEDIUM, evidence)


def _may_make_calls(profile: RequestProfile) -> bool:
    return bool(profile.all_calls or profile.occasional_calls)


def describe(finding: Finding, dependency: Dependency) -> Description:
    request = request_label(finding.site.request)
    name = without_backticks(dependency.name)
    evidence: OtherRequestsBlocked = finding.evidence
    blocked = format_names([request_label(blocked_name) for blocked_name in evidence.blocked_requests])
    subject = "it does" if len(evidence.blocked_requests) == 1 else "they do"
    return Description(
        title=f"No isolation from {name}",
        text=f"While {name} hung and {request} was sent {format_times(evidence.concurrent_requests)} at once, "
        f"{blocked} did not succeed within {precise_duration(evidence.waited_seconds)} either, "
        f"although {subject} not use {name}.",
        fix=f"Keep calls to {name} from blocking an event loop, a shared lock or all workers: limit how many may "
        "wait at once (a bulkhead), and give them a short timeout.",
    )


CHECK = Check(
    name="isolation",
    summary="While a dependency hangs, the requests that do not use it are still served.",
    plan=plan,
    judge=judge,
    describe=describe,
    compares_requests=True,
)
