"""The state of an AMQP channel, and the numbering of its publisher confirms.

After `confirm.select`, client and broker each count the publishes of the channel from 1, and the broker confirms them
by these *tags* (https://www.rabbitmq.com/docs/confirms). Once a fault has kept a publish from the broker, the two
counts differ until the channel closes, so every later confirm has to be renumbered.

The renumbering goes on after the fault. Publishing a rejected message to a missing queue instead would keep the
numbers, but needs a permission that the client may lack.
"""

import itertools
from collections import OrderedDict, deque
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from pamqp import commands

from raftchaos.common import limits
from raftchaos.proxy.calls.call import ActiveCall

MAX_CHANNELS: Final = 4096
"""The number of channels of a connection at which parsing stops. By default, RabbitMQ allows 2047."""


class Publish(NamedTuple):
    """A publish that the broker has not confirmed yet."""

    client_tag: int
    call: ActiveCall | None


class Confirms:
    """The publishes of a channel in confirm mode. It stores only those that are calls or need renumbering."""

    __slots__ = ("_broker_tag", "_client_tag", "_confirmed_tag", "unconfirmed")

    def __init__(self) -> None:
        self._client_tag = 0
        self._broker_tag = 0
        self._confirmed_tag = 0
        self.unconfirmed: OrderedDict[int, Publish] = OrderedDict()
        """The stored publishes by the broker's tag, oldest first."""

    @property
    def is_renumbering(self) -> bool:
        """Whether the client has counted more publishes than the broker."""
        return self._client_tag != self._broker_tag

    @property
    def awaits_confirm(self) -> bool:
        """Whether the latest publish, or a stored one, has not been confirmed."""
        return self._confirmed_tag < self._broker_tag or bool(self.unconfirmed)

    def add_forwarded(self, call: ActiveCall | None) -> None:
        """Count a publish that the broker receives."""
        self._client_tag += 1
        self._broker_tag += 1
        if call is not None or self.is_renumbering:
            self.unconfirmed[self._broker_tag] = Publish(self._client_tag, call)

    def add_dropped(self) -> int:
        """Count a publish that the broker does not receive, and return the client's tag for it."""
        self._client_tag += 1
        return self._client_tag

    def settle(self, broker_tag: int, *, multiple: bool) -> list[Publish]:
        """Remove and return the stored publishes that a confirm covers, oldest first.

        Args:
            multiple: Whether the confirm also covers all lower tags.
        """
        self._confirmed_tag = max(self._confirmed_tag, broker_tag)
        if multiple:
            tags = list(itertools.takewhile(lambda tag: tag <= broker_tag, self.unconfirmed))
        else:
            tags = [broker_tag] if broker_tag in self.unconfirmed else []
        return [self.unconfirmed.pop(tag) for tag in tags]


class Request(NamedTuple):
    """A call that waits for a method from the broker."""

    reply_names: list[str]
    """The names of the methods that answer it, as pamqp spells them."""
    call: ActiveCall


@dataclass(slots=True)
class ForcedClose:
    """The progress of a fault in closing a channel.

    The broker's side is closed first, and its `close-ok` is replaced by the error. In the opposite order, the client
    could reuse the number of the channel while the broker still has it open.
    """

    error: commands.Channel.Close | None
    """The method for the client, or None if the client has meanwhile asked to close the channel itself."""
    has_told_client: bool = False


@dataclass(slots=True)
class Channel:
    """The state of one channel."""

    is_open: bool = False
    """Whether the broker has opened the channel, and nobody has begun to close it."""
    is_transactional: bool = False
    uses_acknowledgments: bool = False
    """Whether the client has asked for messages that it must acknowledge."""
    delivered_count: int = 0
    acknowledged_count: int = 0
    """A lower bound on the number of deliveries that the client has acknowledged or rejected."""
    confirms: Confirms | None = None
    """The publishes, or None if the channel is not in confirm mode."""
    requests: deque[Request] = field(default_factory=lambda: deque(maxlen=limits.MAX_OPEN_CALLS))
    consumer_tags: set[str] = field(default_factory=set)
    cancelled_tags: dict[str, bool] = field(default_factory=dict)
    """The consumers that a fault has asked the broker to cancel, each with whether the client has yet to be told."""
    forced_close: ForcedClose | None = None

    @property
    def has_unsettled_messages(self) -> bool:
        """Whether a publish awaits its confirm, or a delivery may await its acknowledgment."""
        awaits_confirm = self.confirms is not None and self.confirms.awaits_confirm
        return awaits_confirm or (self.uses_acknowledgments and self.acknowledged_count < self.delivered_count)

    def acknowledge(self, method: commands.Basic.Ack | commands.Basic.Nack) -> None:
        """Count the deliveries that the client settles. Their tags count from 1, and 0 stands for all."""
        if method.multiple:
            self.acknowledged_count = max(self.acknowledged_count, method.delivery_tag or self.delivered_count)
        else:
            self.acknowledged_count += 1

    def take_calls(self) -> list[ActiveCall]:
        """Remove and return the calls that are waiting for a reply or a confirm."""
        calls = [request.call for request in self.requests]
        self.requests.clear()
        if self.confirms is not None:
            calls += [publish.call for publish in self.confirms.unconfirmed.values() if publish.call is not None]
        return calls
