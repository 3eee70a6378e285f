"""The failover check: when the primary becomes a replica, the service must move its writes to new connections.

After a failover by DNS or a load balancer, new connections reach the new primary. The old ones stay open and pass every
ping, so only the error of a write tells a pool to replace them.

Not a finding: a pool that discards one connection after the other. If it keeps one on which no request fails, even in
bursts, the case is not tested.
"""

from collections import Counter
from typing import Final

from raftchaos.common.records.record import Count, Finite
from raftchaos.proxy.results.calls import CallKind, CallOutcome, CallProtocol
from raftchaos.reports.text import count_of, format_duration
from raftchaos.scan.checks.framework.check import Check, Evidence, Judgment, Plan, Weakness
from raftchaos.scan.history.requests import History
from raftchaos.scan.history.writes import NOT_A_WRITE
from raftchaos.scan.model import harms
from raftchaos.scan.model.cases import Gap, GapKind, NotApplicable, NotTested
from raftchaos.scan.model.outcomes import Outcome
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.profiles import DistinctCall, RequestProfile
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.trace import TrialFault
from raftchaos.scan.model.transactions import may_write
from raftchaos.scan.model.trials import Impact, Trial
from raftchaos.scan.planning.faults import MIN_REFUSALS
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.results.scan_result import Dependency, Description, Finding, Problem
from raftchaos.scan.wording.sentences import describe_outcome, request_label

_NAME: Final = "failover"
_NO_DEMOTION: Final = NotApplicable("no_demotion", "the protocol has no replicas, or its clients discover the primary")
STILL_REPLACING: Final = NotTested(
    "still_replacing",
    "writes were still failing when the time was up, but no connection was seen to stay in use",
    GapKind.UNTESTED,
)
OLD_CONNECTION_OPEN: Final = NotTested(
    "old_connection_open",
    "requests succeeded, but the service kept a read-only connection that it may use later",
    GapKind.NOTE,
)
WRITE_IS_OPTIONAL: Final = NotTested(
    "write_is_optional", "the request succeeded although the replica refused its write", GapKind.NOTE
)


class StaysOnReplica(Evidence, frozen=True, tag="stays_on_replica"):
    """The request kept failing on read-only connections, while new ones could write."""

    failed_requests: Count
    waited_seconds: Finite
    outcome: Outcome


def plan(profile: RequestProfile, call: DistinctCall, knowledge: Knowledge) -> Plan:
    traits = traits_of(call.protocol)
    if not may_write(call.example):
        yield NOT_A_WRITE
    elif traits.unreadable and not traits.is_http:
        yield traits.unreadable
    elif traits.demotion is None or call.protocol is CallProtocol.MONGODB:
        yield _NO_DEMOTION
    elif not profile.is_concurrent and knowledge.has_invariant:
        yield Gap.NOT_CONCURRENT  # A step is sent again byte for byte, and a mere duplicate may break the invariant.
    elif not call.is_regular:
        yield Gap.COLD_CALL
    else:
        fault_type, parameters = traits.demotion
        fault = TrialFault(fault_type, call.dependency, fault_type, parameters, spares_new_connections=True)
        yield Trial(
            profile.name, call.dependency, (fault,), Impact.SLOW, procedure=ProcedureName.KEEP_SENDING, only_for=_NAME
        )


def judge(history: History, profile: RequestProfile, knowledge: Knowledge) -> Judgment:
    if history.trial.only_for != _NAME:
        return None
    if history.recovery.exit_code is not None:
        return Gap.SERVICE_EXITED
    if history.keeps_old_connection:
        return OLD_CONNECTION_OPEN
    calls = [call for call in history.calls if call.proxy == history.trial.dependency]
    if history.outcome.is_good:
        writes = list(filter(may_write, calls))
        return None if writes and writes[-1].outcome is not CallOutcome.ERROR else WRITE_IS_OPTIONAL
    new_connections = {call.connection for call in calls if call.kind is CallKind.CONNECT}
    refused = [call for call in calls if call.outcome is CallOutcome.ERROR and call.connection not in new_connections]
    # A pipeline has several errors, even if its connection is closed at once.
    refusals = Counter((call.connection, call.name) for call in refused)
    calls_per_send = {call.name: call.max_count for call in profile.calls_to(history.trial.dependency)}
    most_calls = max(calls_per_send.values())
    if all(count < MIN_REFUSALS * calls_per_send.get(name, most_calls) for (_, name), count in refusals.items()):
        return STILL_REPLACING
    evidence = StaysOnReplica(history.failed_sends, history.seconds, history.outcome)
    return Weakness(harms.FAULT_AMPLIFIED, evidence, is_reproduced=True)


def describe(finding: Finding, dependency: Dependency) -> Description:
    name = dependency.name
    evidence: StaysOnReplica = finding.evidence
    return Description(
        title=f"Writes keep failing after a failover of {name}",
        text=f"The open connections to {name} became read-only, while new ones could write. The service kept the old "
        f"ones for {format_duration(evidence.waited_seconds)}: {request_label(finding.site.request)} "
        f"{describe_outcome(evidence.outcome)} ({count_of(evidence.failed_requests, 'failure')} in a row).",
        fix="Close a connection when a write on it is refused as read-only. If your failovers always close the old "
        "connections, accept this finding.",
        problem=Problem.FAILOVER,
    )


CHECK = Check(
    name=_NAME,
    summary="Writes work again after a failover that leaves the open connections read-only.",
    plan=plan,
    judge=judge,
    describe=describe,
    needs_exploration=False,
    needs_service=True,
)
