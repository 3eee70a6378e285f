"""Tracks the state of an AMQP connection: what was negotiated at the login, the channels, and their consumers.

The state is kept even without a fault, because none of it can be recovered when a fault starts later.
"""

from typing import Final

from pamqp import commands
from pamqp.base import Frame as Method
from pamqp.commands import Basic, Confirm, Connection, Tx

from raftchaos.proxy.calls.call import ActiveCall
from raftchaos.proxy.protocols.amqp.channel import MAX_CHANNELS, Channel, Confirms, Publish
from raftchaos.proxy.protocols.amqp.codec import ClientProperties, Fragment
from raftchaos.proxy.protocols.request_response import ProtocolError
from raftchaos.proxy.toxics.call_tracker import CallTracker

MAX_CONSUMERS: Final = 10_000
"""The number of consumers of a connection at which parsing stops."""
MAX_UNCONFIRMED: Final = 65_536
"""The number of stored publishes of a connection at which parsing stops. Reading pauses at half of it."""


class Session:
    """The state of one connection. Its methods raise `ProtocolError` for malformed methods and exceeded limits."""

    __slots__ = (
        "_calls",
        "_changed_channels",
        "_consumer_count",
        "_unconfirmed_count",
        "accepts_blocked",
        "accepts_cancel",
        "channels",
        "has_logged_in",
        "heartbeat_timeout",
        "is_open",
        "login",
        "virtual_host",
    )

    def __init__(self, calls: CallTracker) -> None:
        self._calls = calls
        self._changed_channels: dict[int, Channel] = {}
        self._consumer_count = 0
        self._unconfirmed_count = 0
        self.channels: dict[int, Channel] = {}
        self.login: ActiveCall | None = None
        """The call that opens the connection, if it is tracked."""
        self.has_logged_in = False
        self.is_open = False
        """Whether the broker has opened the connection, and nobody has begun to close it."""
        self.accepts_blocked = False
        """Whether the client understands `connection.blocked`."""
        self.accepts_cancel = False
        """Whether the client understands a `basic.cancel` from the broker."""
        self.heartbeat_timeout = 0
        """The negotiated timeout in seconds, or 0 if heartbeats are turned off."""
        self.virtual_host = ""

    @property
    def has_changed_channels(self) -> bool:
        """Whether a fault has left client and broker with different views of a channel."""
        return any(
            channel.forced_close is not None
            or channel.cancelled_tags
            or (channel.confirms is not None and channel.confirms.is_renumbering)
            for channel in self._changed_channels.values()
        )

    @property
    def has_forced_close(self) -> bool:
        """Whether a fault has closed a channel, and the client has not confirmed that yet."""
        return any(channel.forced_close is not None for channel in self._changed_channels.values())

    @property
    def has_many_unconfirmed(self) -> bool:
        """Whether reading from the client should pause until the broker has sent confirms."""
        return self._unconfirmed_count >= MAX_UNCONFIRMED // 2

    def channel(self, number: int) -> Channel:
        """Return the state of a channel, which is created if the number is not in use."""
        channel = self.channels.get(number)
        if channel is None:
            if len(self.channels) >= MAX_CHANNELS:
                raise ProtocolError
            channel = self.channels[number] = Channel()
        return channel

    def change_channel(self, number: int) -> Channel:
        """Return the state of a channel that a fault is about to change."""
        channel = self._changed_channels[number] = self.channel(number)
        return channel

    def remove_channel(self, number: int) -> None:
        """Forget a channel that has closed."""
        channel = self.channels.pop(number)
        self._changed_channels.pop(number, None)
        self._consumer_count -= len(channel.consumer_tags)
        if channel.confirms is not None:
            self._unconfirmed_count -= len(channel.confirms.unconfirmed)
        for call in channel.take_calls():
            self._calls.complete(call, self._calls.now, failed=True)

    def remove_consumer(self, channel: Channel, tag: str) -> None:
        """Forget a consumer, if it is known."""
        if tag in channel.consumer_tags:
            channel.consumer_tags.remove(tag)
            self._consumer_count -= 1

    def _add_consumer(self, channel: Channel, tag: str) -> None:
        if self._consumer_count >= MAX_CONSUMERS:
            raise ProtocolError
        if tag not in channel.consumer_tags:
            channel.consumer_tags.add(tag)
            self._consumer_count += 1

    def settle(self, channel: Channel, confirm: Basic.Ack | Basic.Nack) -> list[Publish]:
        """Remove and return the stored publishes that a confirm from the broker covers, oldest first."""
        if channel.confirms is None:
            return []
        publishes = channel.confirms.settle(confirm.delivery_tag, multiple=confirm.multiple)
        self._unconfirmed_count -= len(publishes)
        return publishes

    def on_client_method(self, fragment: Fragment, method_class: type[Method], call: ActiveCall | None = None) -> None:
        """Record a method that the broker receives, and the call that it starts."""
        channel = self.channel(fragment.channel)
        if method_class is Basic.Publish:
            if channel.confirms is not None:
                self._add_publish(channel.confirms, call)
        elif method_class is Basic.Consume:
            consume = fragment.decode(Basic.Consume)
            channel.uses_acknowledgments |= not consume.no_ack
            if consume.nowait and consume.consumer_tag:
                self._add_consumer(channel, consume.consumer_tag)
        elif method_class in (Basic.Get, Basic.Ack, Basic.Nack, Basic.Reject):
            _track_acknowledgments(fragment, method_class, channel)
        elif method_class is Confirm.Select:
            channel.confirms = channel.confirms or Confirms()
        elif method_class is Tx.Select:
            channel.is_transactional = True
        elif method_class is Connection.StartOk:
            self._record_client_properties(ClientProperties.from_login(fragment))
        elif method_class is Connection.TuneOk:
            self.heartbeat_timeout = fragment.decode(Connection.TuneOk).heartbeat
        elif method_class is Connection.Open:
            self.virtual_host = fragment.decode(Connection.Open).virtual_host
        else:
            self._on_ending_method(fragment, method_class, channel)

    def on_broker_method(self, fragment: Fragment, method_class: type[Method]) -> None:
        """Record a method that the client receives."""
        channel = self.channel(fragment.channel)
        if method_class is Connection.OpenOk:
            self.has_logged_in = True
            self.is_open = True
        elif method_class is commands.Channel.OpenOk:
            channel.is_open = True
        elif method_class is Basic.ConsumeOk:
            self._add_consumer(channel, fragment.decode(Basic.ConsumeOk).consumer_tag or "")
        else:
            self._on_ending_method(fragment, method_class, channel)

    def _on_ending_method(self, fragment: Fragment, method_class: type[Method], channel: Channel) -> None:
        """Record a method with which either side ends a consumer, a channel or the connection."""
        if method_class is Basic.Cancel:
            self.remove_consumer(channel, fragment.decode(Basic.Cancel).consumer_tag or "")
        elif method_class is commands.Channel.Close:
            channel.is_open = False
        elif method_class is commands.Channel.CloseOk:
            self.remove_channel(fragment.channel)
        elif method_class is Connection.Close:
            self.is_open = False

    def _add_publish(self, confirms: Confirms, call: ActiveCall | None) -> None:
        if self._unconfirmed_count >= MAX_UNCONFIRMED:
            raise ProtocolError
        previous_count = len(confirms.unconfirmed)
        confirms.add_forwarded(call)
        self._unconfirmed_count += len(confirms.unconfirmed) - previous_count

    def _record_client_properties(self, properties: ClientProperties) -> None:
        self.accepts_blocked = b"connection.blocked" in properties.capabilities
        self.accepts_cancel = b"consumer_cancel_notify" in properties.capabilities
        self._calls.client_library = properties.library
        if self.login is not None:
            self.login.client_library = self._calls.client_library


def _track_acknowledgments(fragment: Fragment, method_class: type[Method], channel: Channel) -> None:
    """Record a method with which the client fetches, acknowledges or rejects messages."""
    if method_class is Basic.Get:
        channel.uses_acknowledgments |= not fragment.decode(Basic.Get).no_ack
    elif method_class is Basic.Ack:
        channel.acknowledge(fragment.decode(Basic.Ack))
    elif method_class is Basic.Nack:
        channel.acknowledge(fragment.decode(Basic.Nack))
    else:
        channel.acknowledged_count += 1
