"""Describes AMQP methods as calls, under the names that the specification gives them, such as `queue.declare`.

The reply to a publish is its confirm. Two kinds of call consist of a reply alone: a delivery, which answers an earlier
`basic.consume`, and an acknowledgment, with which the client answers a delivery.
"""

import functools
import re
from typing import Final

from pamqp import commands
from pamqp.base import Frame as Method
from pamqp.commands import Basic, Confirm, Tx

from raftchaos.proxy.calls.call import CallDescription
from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM
from raftchaos.proxy.protocols.amqp.codec import Fragment
from raftchaos.proxy.results.calls import LOGIN_CALL, CallKind, CallProtocol

LOGIN: Final = CallDescription(CallProtocol.AMQP, LOGIN_CALL, CallKind.HANDSHAKE, is_idempotent=True)
"""The call that lasts from the protocol header to `connection.open-ok`."""
ACKNOWLEDGMENTS: Final = (Basic.Ack, Basic.Nack, Basic.Reject)

_KIND_BY_METHOD: Final[dict[type[Method], CallKind]] = {
    **dict.fromkeys((commands.Channel.Open, Confirm.Select, Tx.Select), CallKind.HANDSHAKE),
    **dict.fromkeys((Basic.Publish, *ACKNOWLEDGMENTS), CallKind.WRITE),
    Basic.Get: CallKind.READ,
    Basic.Deliver: CallKind.BLOCKING,
    Tx.Commit: CallKind.COMMIT,
    Tx.Rollback: CallKind.ROLLBACK,
}
_ROUTE: Final = slice(2, -1)  # They lie between a reserved number and the flags.
_WORD_BOUNDARY: Final = re.compile(r"(?<=[a-z])(?=[A-Z])")


@functools.cache
def _call_name(pamqp_name: str) -> str:
    return _WORD_BOUNDARY.sub("-", pamqp_name).lower()


def describe_method(method_class: type[Method], *, has_reply: bool, in_transaction: bool) -> CallDescription:
    """Return the description of the call that a method starts."""
    kind = _KIND_BY_METHOD.get(method_class, CallKind.CONTROL)
    reply_direction = DOWNSTREAM if has_reply else None
    return CallDescription(
        CallProtocol.AMQP,
        _call_name(method_class.name),
        kind,
        is_idempotent=method_class is not Basic.Publish,
        in_transaction=in_transaction and kind in (CallKind.WRITE, CallKind.COMMIT, CallKind.ROLLBACK),
        reply_direction=UPSTREAM if method_class in ACKNOWLEDGMENTS else reply_direction,
        is_message=method_class is Basic.Publish,
    )


def route_of(publish: Fragment) -> bytes:
    """Return the exchange and the routing key of a `basic.publish`, as they are encoded."""
    return publish.arguments[_ROUTE]
