"""The methods with which RabbitMQ 4.2 reports the events that faults imitate."""

from typing import Final

from pamqp.base import Frame as Method
from pamqp.commands import Channel, Connection

_REPLY_SUCCESS: Final = 200
_CONNECTION_FORCED: Final = 320
_NOT_FOUND: Final = 404
_PRECONDITION_FAILED: Final = 406
_MAX_TEXT_BYTES: Final = 255
_DEFAULT_CONSUMER_TIMEOUT_MS: Final = 1_800_000

SHUTDOWN: Final = Connection.Close(
    _CONNECTION_FORCED, "CONNECTION_FORCED - broker forced connection closure with reason 'shutdown'", 0, 0
)
MEMORY_ALARM: Final = Connection.Blocked("low on memory")
ORDERLY_CONNECTION_CLOSE: Final = Connection.Close(_REPLY_SUCCESS, "closed by raftchaos", 0, 0)
"""The method with which the proxy closes the broker's side of a connection, so that it requeues the deliveries."""
ORDERLY_CHANNEL_CLOSE: Final = Channel.Close(_REPLY_SUCCESS, "closed by raftchaos", 0, 0)
"""The same for a channel."""


def channel_error(channel: int, virtual_host: str, cause: Method | None) -> Channel.Close:
    """Return the error that closes a channel.

    Args:
        cause: The client's method that fails, if any. If it names a queue or an exchange, that is reported as missing.
            In all other cases, the error is a consumer timeout.
    """
    for resource in ("queue", "exchange"):
        if cause is not None and resource in cause:
            text = f"NOT_FOUND - no {resource} '{cause[resource]!s}' in vhost '{virtual_host}'"
            class_id, method_id = divmod(cause.index, 1 << 16)
            return Channel.Close(
                _NOT_FOUND, text.encode()[:_MAX_TEXT_BYTES].decode(errors="ignore"), class_id, method_id
            )
    text = (
        f"PRECONDITION_FAILED - delivery acknowledgement on channel {channel} timed out. "
        f"Timeout value used: {_DEFAULT_CONSUMER_TIMEOUT_MS} ms. "
        "This timeout value can be configured, see consumers doc guide to learn more"
    )
    return Channel.Close(_PRECONDITION_FAILED, text, 0, 0)
