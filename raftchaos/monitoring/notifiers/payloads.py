"""The bodies and the signature of notification requests.

Every attempt to deliver a notice sends the same body, even after a change of Raft leader, provided that both leaders
run the same raftchaos version. Only the signature changes, because it includes a timestamp. For a suite run, the link
may lead to the new leader, and the summary shrinks if the cluster has dropped the run's details meanwhile.
"""

import hashlib
import hmac
import json
import re
from collections.abc import Iterable
from datetime import UTC, datetime
from typing import Any, Final

import msgspec

from raftchaos.client.messages.suites import SuiteRunView
from raftchaos.cluster.state.notices import Notice, NoticeKind
from raftchaos.common.errors import RevertFailed
from raftchaos.common.schema.reason import Abridged, NameSample
from raftchaos.common.schema.values import MAX_BODY_CHARS
from raftchaos.monitoring.notifiers.suite_payloads import (
    describe_report,
    describe_run,
    new_failure_lines,
    run_fields,
    task_fields,
)
from raftchaos.monitoring.notifiers.warning_payloads import describe_warning, warning_fields
from raftchaos.monitoring.problem_text import describe_announcement
from raftchaos.probes.catalog.http_requests import UNIQUE_NAME, UUID_NAME
from raftchaos.verdicts.wording.sentences import describe_explanation

ID_HEADER: Final = "Raftchaos-Id"
SIGNATURE_HEADER: Final = "Raftchaos-Signature"
_LIST_LENGTHS: Final = (3, 2, 1)
"""The lengths to which the lists of a summary are cut in turn. People read it in a chat."""
_SLACK_ESCAPES: Final = (("&", "&amp;"), ("<", "&lt;"), (">", "&gt;"))
_PLACEHOLDER_SIGN: Final = re.compile(rf"\$+(?=\{{(?:{UNIQUE_NAME}|{UUID_NAME})\}})")
"""The sending probe would fill in such a placeholder after the body has been signed, so it loses its dollar sign."""


def global_notice_id(cluster: str, notice: Notice) -> str:
    """Return the globally unique ID of a notice, by which receivers recognize duplicates."""
    return f"{cluster}/{notice.id}"


def describe_notice(notice: Notice, view: SuiteRunView | None = None) -> str:
    """Return a one-line description of a notice. `view` is that of its suite run, if that is kept."""
    if notice.warning is not None:
        return describe_warning(notice.kind, notice.warning, notice.end_cause)
    if notice.announcement is not None:
        return describe_announcement(notice.announcement)
    reason = notice.reason or describe_explanation(notice.explanation, plain=True)
    reason_suffix = f": {reason}" if reason else ""
    actor_suffix = f" by {notice.caller_name}" if notice.caller_name else ""
    if notice.kind == NoticeKind.REVERT_FAILED:
        return f"The fault of run {notice.run} on {notice.node} could not be reverted{reason_suffix}"
    if notice.suite_run is not None:
        return describe_run(notice.suite_run, view)
    if notice.kind == NoticeKind.HALTED:
        return f"The cluster was halted from {notice.node}{actor_suffix}{reason_suffix}"
    subject = f"Task {notice.task}"
    if notice.origin is not None and notice.origin.attempt.is_restart:
        subject += f", the restart of {notice.origin.attempt.service} after {notice.origin.attempt.experiment},"
    verdict = f"{notice.verdict} (accepted)" if notice.is_accepted else notice.verdict
    outcome = f"{subject} has ended: {notice.status}, verdict {verdict}{reason_suffix}"
    if notice.unconfirmed_nodes is None:
        return outcome
    return f"{outcome.removesuffix('.')}. {_describe_unconfirmed(notice.unconfirmed_nodes)}"


def _describe_unconfirmed(nodes: NameSample) -> str:
    names = ", ".join(nodes.first)
    if omitted_count := nodes.total - len(nodes.first):
        names += f" and {omitted_count} more"
    return f"Its faults may still be active on {names}: the revert is not confirmed. Run `raftchaos fault list`."


def webhook_body(cluster: str, notice: Notice, view: SuiteRunView | None = None, link: str | None = None) -> bytes:
    """Return the JSON body for a generic webhook. `view` and `link` are those of the notice's suite run, if any."""
    payload: dict[str, Any] = {
        "id": global_notice_id(cluster, notice),
        "cluster": cluster,
        "kind": notice.kind,
        "time": datetime.fromtimestamp(notice.wall_ms / 1000, UTC).isoformat(timespec="milliseconds"),
        "text": describe_notice(notice, view),
        "task": notice.task,
        "run": notice.run,
        "node": notice.node,
        "status": notice.status,
        "verdict": notice.verdict,
        "reason": notice.reason or describe_explanation(notice.explanation),
        # An `Abridged` reason is a shortened replacement for another reason. Report the code of the original.
        "reasonCodes": [
            reason.original_code if isinstance(reason, Abridged) else reason.code
            for reason in notice.explanation.reasons
        ],
        "by": notice.caller_name,
        "revertUnconfirmed": notice.kind == NoticeKind.REVERT_FAILED or notice.unconfirmed_nodes is not None,
    }
    if notice.kind == NoticeKind.VERDICT:
        payload |= {"accepted": notice.is_accepted, "suiteTask": task_fields(notice.origin)}
    if notice.warning is not None:
        payload["warning"] = warning_fields(cluster, notice.warning, notice.end_cause)
    if notice.announcement is not None:
        payload["problems"] = msgspec.to_builtins(notice.announcement.problems)
    run = notice.suite_run
    if run is None:
        return _encode(payload)
    payload["revertUnconfirmed"] = run.outcome.exit_code == RevertFailed.spec.exit_code
    payloads = ({**payload, "suiteRun": run_fields(run, view, link, max_items)} for max_items in _LIST_LENGTHS)
    return _first_that_fits(payloads, {**payload, "suiteRun": run_fields(run, None, link, 0)})


def slack_body(cluster: str, notice: Notice, view: SuiteRunView | None = None, link: str | None = None) -> bytes:
    """Return the JSON body for Slack and compatible receivers. The arguments are those of `webhook_body`."""
    closing_lines = [] if view is None else [describe_report(view, link)]

    def payload_with(lines: Iterable[str]) -> dict[str, Any]:
        text = "\n".join([describe_notice(notice, view), *lines, *closing_lines])
        for character, escape in _SLACK_ESCAPES:
            text = text.replace(character, escape)
        # Without Slack's markup, the asterisks and underscores in a name or a label stay as they are.
        return {"text": f"{text}\n{global_notice_id(cluster, notice)}", "mrkdwn": False}

    summaries = [] if view is None else [new_failure_lines(view, max_items) for max_items in _LIST_LENGTHS]
    if notice.warning is not None and notice.warning.recommendation:
        summaries = [[notice.warning.recommendation]]
    return _first_that_fits(map(payload_with, summaries), payload_with(()))


def _first_that_fits(payloads: Iterable[dict[str, Any]], shortest: dict[str, Any]) -> bytes:
    """Encode the first payload that the sending probe accepts. A longer one could never be delivered."""
    return next((body for body in map(_encode, payloads) if len(body) <= MAX_BODY_CHARS), _encode(shortest))


def _encode(payload: dict[str, Any]) -> bytes:
    return _PLACEHOLDER_SIGN.sub("", json.dumps(payload, ensure_ascii=False)).encode("utf-8", "replace")


def signature(secret: bytes, timestamp: int, body: bytes) -> str:
    """Return the signature header `t=SECONDS,v1=HEX`, where HEX is the HMAC-SHA-256 of `SECONDS.BODY`."""
    digest = hmac.new(secret, f"{timestamp}.".encode() + body, hashlib.sha256).hexdigest()
    return f"t={timestamp},v1={digest}"
