"""The isolation check: while a dependency hangs, the requests that do not use it must still be served.

This is the bulkhead pattern (Nygard, *Release It!*). The requests that do not use the dependency are *bystanders*.

It is a weakness if a bystander fails, or waits about 2 s longer than usual, while other requests wait for the
dependency. Their number begins at twelve, and doubles for as long as all of them reach the dependency. It has a limit,
so a very large pool passes.

Not a finding: the same under the same load without the fault. The load can also slow down a service that is short of
processor time, so above twelve requests a bystander must fail twice in a row. An overload that outlasts both attempts
still looks like a full pool, so replay a finding from a busy machine on an idle one.
"""

from dataclasses import replace
from typing import Final

from raftchaos.common.records.record import Count, Finite, Texts
from raftchaos.common.text import format_names
from raftchaos.scan.checks.framework.check import Check, Evidence, Judgment, Plan, Weakness
from raftchaos.scan.history.requests import History
from raftchaos.scan.model import harms
from raftchaos.scan.model.cases import WHOLE_DEPENDENCY, Gap, GapKind, NotTested
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.profiles import DistinctCall, RequestProfile
from raftchaos.scan.planning import faults
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.results.scan_result import Dependency, Description, Finding
from raftchaos.scan.wording.sentences import format_times, precise_duration, request_label

NO_INDEPENDENT_REQUEST: Final = NotTested(
    "no_independent_request",
    "add a request that does not use the dependency, such as a health check",
    GapKind.OUT_OF_SCOPE,
)
FAILED_ONLY_ONCE: Final = NotTested(
    "failed_only_once",
    "other requests failed once, and the hanging ones timed out before that could be confirmed",
    GapKind.SUSPICIOUS,
    remedy="If the machine was busy, scan again",
)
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
    # Bystanders that make no calls come first, because nothing else can be blamed if they are blocked.
    bystanders = knowledge.independent_of(call.dependency)
    if not profile.is_first_call(call):
        yield WHOLE_DEPENDENCY
    elif not profile.is_concurrent:
        yield Gap.NOT_CONCURRENT
    elif not call.is_regular:
        yield Gap.COLD_CALL
    elif not bystanders:
        yield NO_INDEPENDENT_REQUEST
    else:
        names = tuple(other.name for other in bystanders[:_MAX_BYSTANDERS])
        yield replace(faults.hang(profile, call.dependency), procedure=ProcedureName.SATURATE, bystanders=names)


def judge(history: History, profile: RequestProfile, knowledge: Knowledge) -> Judgment:
    if history.recovery.exit_code is not None:
        return Gap.SERVICE_EXITED
    blocked = [response for response in history.bystanders if not response.outcome.is_good]
    if not blocked:
        # A success proves nothing once the hanging requests have begun to free what they share with the bystanders.
        return FAILED_ONLY_ONCE if history.is_second_attempt_late else None
    evidence = OtherRequestsBlocked(
        tuple(response.request for response in blocked),
        history.concurrent_sends,
        max(response.seconds for response in blocked),
    )
    return Weakness(harms.FAULT_AMPLIFIED, evidence)


def describe(finding: Finding, dependency: Dependency) -> Description:
    request = request_label(finding.site.request)
    name = dependency.name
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
    needs_exploration=False,
    compares_requests=True,
    needs_service=True,
)
