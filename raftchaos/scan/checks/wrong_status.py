"""The wrong status check: when a dependency fails, the response must not blame the client or redirect it.

Clients act on such a status. They discard a valid token after 401, and cache a 404, whereas they retry after 503.

Not a finding: the statuses 5xx, 408, 424 and 429. Neither is any status after a lost reply, when "it exists already" is
true, or beside other requests, which may conflict.
"""

from http import HTTPStatus
from typing import Final

from raftchaos.common.records.record import Integer
from raftchaos.reports import fixes
from raftchaos.scan.checks.framework.check import Check, Evidence, Judgment, Plan, Weakness
from raftchaos.scan.history.requests import History
from raftchaos.scan.model import harms
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.profiles import DistinctCall, RequestProfile
from raftchaos.scan.planning import faults
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.results.scan_result import Dependency, Description, Finding
from raftchaos.scan.wording.sentences import request_label

_RETRYABLE_STATUSES: Final = frozenset(
    {HTTPStatus.REQUEST_TIMEOUT, HTTPStatus.FAILED_DEPENDENCY, HTTPStatus.TOO_MANY_REQUESTS}
)
"""The client errors that tell the truth about a failed dependency, or at least make the client try again."""


class MisleadingStatus(Evidence, frozen=True, tag="misleading_status"):
    """The dependency failed, and the response blamed the client (4xx) or redirected it (3xx)."""

    status: Integer
    normal_status: Integer


def plan(profile: RequestProfile, call: DistinctCall, knowledge: Knowledge) -> Plan:
    yield from faults.resets(profile, call)
    yield from faults.lasting_failures(profile, call)
    if call.is_regular:
        yield faults.outage(profile, [call.dependency])


def judge(history: History, profile: RequestProfile, knowledge: Knowledge) -> Judgment:
    if not history.has_response:
        return Gap.NO_OUTCOME
    status = history.outcome.status
    normal_status = profile.outcome.status
    if history.outcome.is_good or status is None or normal_status is None or status == normal_status:
        return None
    if not HTTPStatus.MULTIPLE_CHOICES <= status < HTTPStatus.INTERNAL_SERVER_ERROR or status in _RETRYABLE_STATUSES:
        return None
    # After a lost reply, the write has happened, so "it exists already" is true. Concurrent requests may conflict.
    if history.trial.has_fault("lose_reply") or history.trial.procedure is not ProcedureName.SEND:
        return None
    return Weakness(harms.MISLEADING_RESPONSE, MisleadingStatus(status, normal_status), str(status))


def describe(finding: Finding, dependency: Dependency) -> Description:
    request = request_label(finding.site.request)
    name = dependency.name
    evidence: MisleadingStatus = finding.evidence
    fault = f"When {finding.site.call} failed at {name}" if finding.site.call else f"With {name} down"
    return Description(
        title=f"Wrong status {evidence.status} when {name} fails",
        text=f"{fault}, {request} got {evidence.status} (normally {evidence.normal_status}).",
        fix=fixes.correct_status(name, str(evidence.status), is_redirect=evidence.status < HTTPStatus.BAD_REQUEST),
    )


CHECK = Check(
    name="wrong_status",
    summary="A failed dependency does not become a status that blames or redirects the client.",
    plan=plan,
    judge=judge,
    describe=describe,
    needs_service=True,
    applies_to_sqlite=True,
)
