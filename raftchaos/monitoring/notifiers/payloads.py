"""The bodies and the signature of notification requests.

Every attempt to deliver a notice sends the same body, even after a change of Raft leader, provided that both leaders
run the same raftchaos version. Only the signature changes, because it includes a timestamp.
"""

from __future__ import annotations

import hashlib
import hmac
import json
from datetime import UTC, datetime
from typing import Any, Final

from raftchaos.cluster.state.notices import Notice, NoticeKind
from raftchaos.common.schema.reason import Abridged, NameSample
from raftchaos.verdicts.wording.sentences import describe_explanation

ID_HEADER: Final = "Raftchaos-Id"
SIGNATURE_HEADER: Final = "Raftchaos-Signature"
_SLACK_ESCAPES: Final = (("&", "&amp;"), ("<", "&lt;"), (">", "&gt;"))


def global_notice_id(cluster: str, notice: Notice) -> str:
    """Return the globally unique ID of a notice, by which receivers recognize duplicates."""
    return f"{cluster}/{notice.id}"


def describe_notice(notice: Notice) -> str:
    """Return a one-line description of a notice."""
    reason = notice.reason or describe_explanation(notice.explanation, plain=True)
    reason_suffix = f": {reason}" if reason else ""
    actor_suffix = f" by {notice.caller_name}" if notice.caller_name else ""
    if notice.kind == NoticeKind.REVERT_FAILED:
        return f"The fault of run {notice.run} on {notice.node} could not be reverted{reason_suffix}"
    if (run := notice.suite_run) is not None:
        counts = run.outcome.counts
        return f"The run {run.id} of {run.suite} has ended: {counts.passed} of {counts.applicable} cells passed"
    if notice.kind == NoticeKind.HALTED:
        return f"The cluster was halted from {notice.node}{actor_suffix}{reason_suffix}"
    outcome = f"Task {notice.task} has ended: {notice.status}, verdict {notice.verdict}{reason_suffix}"
    if notice.unconfirmed_nodes is None:
        return outcome
    return f"{outcome.removesuffix('.')}. {_describe_unconfirmed(notice.unconfirmed_nodes)}"


def _describe_unconfirmed(nodes: NameSample) -> str:
    names = ", ".join(nodes.first)
    if omitted_count := nodes.total - len(nodes.first):
        names += f" and {omitted_count} more"
    return f"Its faults may still be active on {names}: the revert is not confirmed. Run `raftchaos fault list`."


def webhook_body(cluster: str, notice: Notice) -> bytes:
    """Return the JSON body for a generic webhook."""
    payload: dict[str, Any] = {
        "id": global_notice_id(cluster, notice),
        "cluster": cluster,
        "kind": notice.kind,
        "time": datetime.fromtimestamp(notice.wall_ms / 1000, UTC).isoformat(timespec="milliseconds"),
        "text": describe_notice(notice),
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
    return json.dumps(payload, ensure_ascii=False).encode("utf-8", "replace")


def slack_body(cluster: str, notice: Notice) -> bytes:
    """Return the JSON body for Slack and compatible receivers."""
    text = describe_notice(notice)
    for character, escape in _SLACK_ESCAPES:
        text = text.replace(character, escape)
    return json.dumps({"text": f"{text}\n`{global_notice_id(cluster, notice)}`"}, ensure_ascii=False).encode(
        "utf-8", "replace"
    )


def signature(secret: bytes, timestamp: int, body: bytes) -> str:
    """Return the signature header `t=SECONDS,v1=HEX`, where HEX is the HMAC-SHA-256 of `SECONDS.BODY`."""
    digest = hmac.new(secret, f"{timestamp}.".encode() + body, hashlib.sha256).hexdigest()
    return f"t={timestamp},v1={digest}"
