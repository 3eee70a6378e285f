"""The empty result check: a failure must not be presented as a valid result without data.

A call fails, or its reply is cut short, and the response keeps its usual status. It is a weakness if no data is left in
it, or if it lacks values because the service has accepted a broken reply to a call that it needs.

Not a finding: partial content, which is graceful degradation, and a new field, a new header or a changed flag, which
may say that the response is incomplete. If the service does not parse the reply, an empty one may be valid.
"""

from dataclasses import replace
from http import HTTPStatus
from typing import Final

from raftchaos.common.records.record import Count, Integer
from raftchaos.proxy.results.calls import CallKind, CallProtocol
from raftchaos.reports.text import count_of
from raftchaos.scan.checks.framework.check import Check, Evidence, Judgment, Plan, Weakness
from raftchaos.scan.history.requests import History
from raftchaos.scan.history.writes import surely_writes
from raftchaos.scan.model import harms
from raftchaos.scan.model.cases import Gap, GapKind, NotApplicable, NotTested
from raftchaos.scan.model.content import Content, StableContent
from raftchaos.scan.model.names import method_of
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.profiles import DistinctCall, RequestProfile
from raftchaos.scan.model.trials import Impact, Trial
from raftchaos.scan.planning import faults
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.results.scan_result import Dependency, Description, Finding
from raftchaos.scan.wording.sentences import request_label

_NAME: Final = "empty_result"
_TRUNCATED_BYTES: Final = 1
"""The length to which a reply is cut. No JSON object, list or string is valid at this length."""
_CONFIRMATIONS: Final = (HTTPStatus.CREATED, HTTPStatus.ACCEPTED, HTTPStatus.NO_CONTENT)
"""The statuses that tell the result by themselves, so that a success is true even without the body."""
_RETURNS_NO_DATA: Final = NotApplicable("returns_no_data", "the call fetches no data, or the request returns none")
MAY_BE_DEGRADED: Final = NotTested(
    "may_be_degraded", "the response lost a part of its content, which may be intended", GapKind.NOTE
)
MAY_BE_VALID: Final = NotTested(
    "may_be_valid", "the service does not parse the reply, so an empty one may be valid", GapKind.NOTE
)


class EmptySuccess(Evidence, frozen=True, tag="empty_success"):
    """The response had its usual status, but lacked values that it had before and after the fault."""

    status: Integer | None
    missing_values: Count
    kept_bytes: Count | None = None
    """The length to which the dependency's reply was cut, or None if the call failed."""


def plan(profile: RequestProfile, call: DistinctCall, knowledge: Knowledge) -> Plan:
    has_body = call.protocol is CallProtocol.HTTP and call.example.status not in _CONFIRMATIONS
    if (not has_body and call.kind not in (CallKind.READ, CallKind.UNKNOWN)) or not profile.content.filled_paths:
        yield _RETURNS_NO_DATA
    else:
        yield from faults.lasting_failures(profile, call)
        if has_body and call.is_regular and method_of(call.name) != "HEAD":
            yield _cut_reply(profile, call, _TRUNCATED_BYTES)
            yield _cut_reply(profile, call, 0)


def _cut_reply(profile: RequestProfile, call: DistinctCall, kept_bytes: int) -> Trial:
    fault = faults.fault_at(call, "http_modify", {"keepBytes": kept_bytes})
    return replace(faults.trial_at(profile, call, fault, Impact.LASTING_FAILURE), only_for=_NAME)


def judge(history: History, profile: RequestProfile, knowledge: Knowledge) -> Judgment:
    trial = history.trial
    call = profile.all_calls.get((trial.dependency, trial.call))
    if not history.has_response:
        return Gap.NO_OUTCOME
    if call is None or trial.impact is not Impact.LASTING_FAILURE or trial.procedure is not ProcedureName.SEND:
        return None
    if not history.outcome.is_good or history.outcome.status != profile.outcome.status:
        return None
    content = history.outcome.content
    missing = set(profile.content.missing_from(content))
    if not missing or _announces_failure(content, profile.content):
        return None
    # Values that stay away after the fault may have been deleted by another request.
    missing.intersection_update(history.recovery.content.hashes)
    if not missing:
        return Gap.NOT_REPRODUCED
    evidence = EmptySuccess(history.outcome.status, len(missing), trial.faults[0].parameters.get("keepBytes"))
    if trial.only_for == _NAME:
        doubt = _doubt_about_cut_reply(profile, call, knowledge)
        return doubt or Weakness(harms.MISLEADING_RESPONSE, evidence, "broken_reply")
    if not _is_empty(content, history.recovery.content) or surely_writes(call.example, profile):
        return MAY_BE_DEGRADED
    return Weakness(harms.MISLEADING_RESPONSE, evidence, "failure")


def _announces_failure(content: Content, usual: StableContent) -> bool:
    """Return whether a response has a new field or header, or a flag or text that differs from the usual one."""
    changed = set(usual.changed_in(content)) - content.number_paths
    return bool(changed or usual.added_in(content) or content.header_names - usual.header_names)


def _is_empty(content: Content, normal: Content) -> bool:
    """Return whether a response has no data: it has no text, and its numbers are all zero or one has become zero."""
    has_zero_total = bool(content.zero_paths - normal.zero_paths)
    return not content.text_paths and (content.number_paths == content.zero_paths or has_zero_total)


def _doubt_about_cut_reply(profile: RequestProfile, call: DistinctCall, knowledge: Knowledge) -> NotTested | None:
    """Return why a success after a cut reply may be correct, or None if the request needs and parses the reply."""
    failure = knowledge.past.get(faults.lasting_failures(profile, call)[0].key)
    if failure is None or failure.outcome.is_good:
        return MAY_BE_DEGRADED
    truncation = knowledge.past.get(_cut_reply(profile, call, _TRUNCATED_BYTES).key)
    if truncation is None:
        return MAY_BE_VALID
    is_parsed = not truncation.outcome.is_good or profile.content.missing_from(truncation.outcome.content)
    return None if is_parsed else MAY_BE_VALID


def describe(finding: Finding, dependency: Dependency) -> Description:
    name = dependency.name
    evidence: EmptySuccess = finding.evidence
    response = f"{request_label(finding.site.request)} got {evidence.status}"
    if evidence.kept_bytes is None:
        return Description(
            title=f"A failure of {name} looks like an empty result",
            text=f"When {finding.site.call} failed at {name}, {response} with no data and no sign of an error.",
            fix="Respond with 503, or mark the response as incomplete, so that clients can tell a failure from no "
            "data.",
        )
    body = "a truncated" if evidence.kept_bytes else "an empty"
    return Description(
        title=f"A broken reply from {name} is passed on as a success",
        text=f"When {name} responded to {finding.site.call} with {body} body, {response} without "
        f"{count_of(evidence.missing_values, 'value')} that it normally has.",
        fix=f"Treat a reply from {name} that is empty or cannot be parsed like a failed call.",
    )


CHECK = Check(
    name=_NAME,
    summary="A failed call or a broken reply is not presented as a valid empty result.",
    plan=plan,
    judge=judge,
    describe=describe,
    compares_trials=True,
    needs_service=True,
)
