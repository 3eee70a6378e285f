"""Pairs replies with commands on a connection that has subscribed to channels.

Such a connection can still write: at any time in RESP3, and after it has unsubscribed in RESP2. Two things break the
rule of one reply per command. A command such as SUBSCRIBE gets one *confirmation* for each channel, and in RESP2 a
published message looks like a reply. See https://redis.io/docs/latest/develop/pubsub/.
"""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from raftchaos.proxy.protocols.redis.codec import ReplyFragment, ReplyReader

SUBSCRIPTION_COMMANDS: Final = ("subscribe", "psubscribe", "ssubscribe", "unsubscribe", "punsubscribe", "sunsubscribe")

_EDGE_BYTES: Final = 32  # This many bytes at each end of a reply suffice for the patterns below.
_MESSAGE_START: Final = re.compile(rb"\*[34]\r\n\$[78]\r\n[ps]?message\r\n")
_CONFIRMATION_START: Final = re.compile(rb"[*>]3\r\n\$\d\d?\r\n(([ps]?)(?:un)?subscribe)\r\n")
"""Groups: the command, and its prefix, which says whether it is about channels, patterns or shard channels."""
_SUBSCRIPTION_COUNT: Final = re.compile(rb":(\d+)\r\n\Z")
_RESET_REPLY: Final = b"+RESET\r\n"
_CHANNELS: Final = b""
_PATTERNS: Final = b"p"
_COUNTED_TOGETHER: Final = {_CHANNELS: _PATTERNS, _PATTERNS: _CHANNELS}
"""A confirmation gives the sum of the subscriptions of these two kinds. Shard channels are counted apart."""


@dataclass(slots=True)
class ExpectedConfirmations:
    """The confirmations that one command has yet to get."""

    command: bytes
    count: int
    """The number of missing confirmations, or 0 if the command ends all subscriptions of its kind."""


class SubscriberReplyReader(ReplyReader):
    """A reader that takes the last confirmation of a command as its reply, and the others and messages as pushes."""

    __slots__ = ("_expected_replies", "_is_resp2", "_reply_end", "_reply_start", "_subscription_counts")

    def __init__(self, predecessor: ReplyReader, expected_replies: Sequence[object]) -> None:
        """Continue where another reader has stopped.

        Args:
            expected_replies: The caller's queue of expected replies, from which it removes each reply that ends.
        """
        super().__init__()
        self.continue_from(predecessor)
        self._expected_replies = expected_replies
        self._subscription_counts: dict[bytes, int] = {}
        self._is_resp2 = False
        self._reply_start = b""
        self._reply_end = b""

    @property
    def accepts_only_subscriptions(self) -> bool:
        return self._is_resp2 and any(self._subscription_counts.values())

    def is_single_reply(self, data: bytes) -> bool:
        return data != _RESET_REPLY and super().is_single_reply(data)

    def feed(self, data: bytes) -> Iterator[ReplyFragment]:
        for fragment in super().feed(data):
            self._reply_start += fragment.data[: _EDGE_BYTES - len(self._reply_start)]
            self._reply_end = (self._reply_end + fragment.data[-_EDGE_BYTES:])[-_EDGE_BYTES:]
            if fragment.is_last:
                is_push = self._finish_reply(is_push=fragment.is_push)
            else:
                is_push = fragment.is_push or (self.accepts_only_subscriptions and self._reply_start.startswith(b"*"))
            yield ReplyFragment(fragment.data, fragment.is_last, is_push, fragment.is_error)

    def _finish_reply(self, *, is_push: bool) -> bool:
        """Update the subscriptions from a complete reply, and return whether it leaves the oldest command waiting."""
        start = self._reply_start
        self._reply_start = b""
        if start == _RESET_REPLY:
            self._subscription_counts.clear()
        if _MESSAGE_START.match(start):
            return self.accepts_only_subscriptions
        expected = self._expected_replies[0] if self._expected_replies else None
        may_be_confirmation = is_push or self.accepts_only_subscriptions or isinstance(expected, ExpectedConfirmations)
        confirmation = _CONFIRMATION_START.match(start) if may_be_confirmation else None
        count = _SUBSCRIPTION_COUNT.search(self._reply_end) if confirmation else None
        if confirmation is None or count is None:
            return is_push
        command, kind = confirmation.groups()
        self._is_resp2 = not is_push
        others = self._subscription_counts.get(_COUNTED_TOGETHER[kind], 0) if kind in _COUNTED_TOGETHER else 0
        self._subscription_counts[kind] = int(count[1]) - others
        if not isinstance(expected, ExpectedConfirmations) or expected.command != command:
            return True  # A cluster node unsubscribes its clients from a slot that has moved.
        if not expected.count:
            return self._subscription_counts[kind] > 0
        expected.count -= 1
        return expected.count > 0
