"""The protocol filter for AMQP 0-9-1, which relays frames and lets toxics imitate the errors of a broker.

Methods do no I/O: they append commands, such as "send these bytes", to `out`.

An error must have its real consequences, so the filter also tells the broker: it closes the broker's side of a
connection or channel, which requeues the unacknowledged deliveries, and it cancels a consumer there.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import ClassVar, Final

from pamqp import commands, constants
from pamqp.base import Frame as Method
from pamqp.commands import Basic, Connection
from pamqp.heartbeat import Heartbeat

from raftchaos.common import limits
from raftchaos.proxy.calls.call import ActiveCall
from raftchaos.proxy.catalog.amqp_error import AmqpErrorName
from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM, CloseMode, Command
from raftchaos.proxy.protocols.amqp import errors
from raftchaos.proxy.protocols.amqp.calls import ACKNOWLEDGMENTS, LOGIN, describe_method, route_of
from raftchaos.proxy.protocols.amqp.channel import Channel, ForcedClose, Request
from raftchaos.proxy.protocols.amqp.codec import PROTOCOL_HEADER_TYPE, Fragment, FrameReader
from raftchaos.proxy.protocols.amqp.session import Session
from raftchaos.proxy.protocols.amqp.writer import Disposition, FrameWriter
from raftchaos.proxy.protocols.base import ProtocolFilter, SessionState
from raftchaos.proxy.protocols.request_response import ProtocolError
from raftchaos.proxy.results.coverage import MissCause
from raftchaos.proxy.toxics.delay_queue import NEVER
from raftchaos.proxy.toxics.pipeline import DIRECTIONS, Pipeline
from raftchaos.proxy.toxics.toxic import Toxic

_CLOSE_OK_TIMEOUT_SECONDS: Final = 30.0
"""How long RabbitMQ waits for a client to confirm `connection.close` before it closes the socket."""
_CONTENT_FRAME_TYPES: Final = (constants.FRAME_HEADER, constants.FRAME_BODY)


class AmqpToxic(Toxic):
    """The base class of toxics that imitate an error of an AMQP broker. They only select; the filter acts."""

    __slots__ = ()

    protocol = "amqp"
    error: AmqpErrorName

    @property
    def acts_at_start(self) -> bool:
        """Whether the error happens once, when the toxic is attached, rather than at calls."""
        return False

    def selects(self, call: ActiveCall | None, *, is_publish: bool) -> bool:
        """Return whether the error happens at a method. `call` is None if calls are not tracked."""
        return False

    def count_affected(self) -> None:
        """Record that the error has happened."""


@dataclass(slots=True)
class _Block:
    """The state of a connection that is blocked as during a memory alarm."""

    toxic: AmqpToxic
    call: ActiveCall | None
    """The call of the publish at which the connection was blocked."""
    fragments: list[Fragment]
    """What the client has sent, starting with that publish. Reading pauses, so this is little more than one read."""
    heartbeat_at: float
    """The time of the next heartbeat that the proxy sends for the client, whose own ones cannot get through."""


class AmqpFilter(ProtocolFilter):
    """Relays one connection to a broker."""

    __slots__ = (
        "_block",
        "_calls",
        "_close_deadline",
        "_pipeline",
        "_readers",
        "_session",
        "_to_broker",
        "_to_client",
        "_toxics",
        "_writers",
        "close_mode",
        "delayed_count",
        "is_unparsable",
        "must_reset",
    )

    protocol: ClassVar[str] = "amqp"

    def __init__(self, pipeline: Pipeline) -> None:
        self._pipeline = pipeline
        self._calls = pipeline.calls
        self._session = Session(pipeline.calls)
        self._readers = [FrameReader(expects_protocol_header=direction == UPSTREAM) for direction in DIRECTIONS]
        self._writers = [FrameWriter(pipeline, direction, self._readers[direction]) for direction in DIRECTIONS]
        self._to_broker = self._writers[UPSTREAM]
        self._to_client = self._writers[DOWNSTREAM]
        self._toxics: list[AmqpToxic] = []
        self._block: _Block | None = None
        # Once a fault has closed the connection, the time until which the client may confirm that.
        self._close_deadline: float | None = None
        self.close_mode: CloseMode | None = None
        self.delayed_count = 0
        self.is_unparsable = False
        self.must_reset = False

    # ---- The interface for the engine

    def observe(self, direction: int, data: bytes, now: float) -> None:
        if direction == DOWNSTREAM:
            self._pipeline.record_response_data(data, now)
        elif self._pipeline.opaque_timer is not None:
            self._pipeline.opaque_timer.on_client_data(data, now)
        reader = self._readers[direction]
        try:
            for fragment in reader.feed(data):
                self._on_fragment(direction, fragment._replace(relayed_bytes=len(fragment.data)), now, None)
        except ProtocolError:
            self.is_unparsable = True
        reader.take_unsent()

    def on_data(self, direction: int, data: bytes, now: float, out: list[Command]) -> None:
        if direction == UPSTREAM and self._pipeline.opaque_timer is not None:
            self._pipeline.opaque_timer.on_client_data(data, now)
        reader = self._readers[direction]
        unsent_data = reader.unsent
        handled_bytes = 0
        try:
            for fragment in reader.feed(data):
                self._on_fragment(direction, fragment, now, out)
                handled_bytes += len(fragment.data) - fragment.relayed_bytes
        except ProtocolError:
            self.is_unparsable = True
            # If a fault's change is only half done, it cannot be finished without parsing.
            self.must_reset = self.has_pending_work
            if not self.must_reset:
                self._writers[direction].write_unparsed((unsent_data + data)[handled_bytes:], now, out)
                self._relay_partial_frame(1 - direction, now, out)
            return
        self._finish_event(now, out)

    def set_toxics(self, toxics: Sequence[Toxic], now: float, out: list[Command]) -> None:
        previous_toxics = self._toxics
        self._toxics = [toxic for toxic in toxics if isinstance(toxic, AmqpToxic)]
        for toxic in self._toxics:
            if toxic.acts_at_start and toxic not in previous_toxics and self._session.is_open:
                self._start_error(toxic, now)
        block = self._block
        if block is not None and (block.toxic not in self._toxics or self._close_deadline is not None):
            self._unblock(block, now, out)
        self._finish_event(now, out)

    def flush_partial(self, direction: int, now: float, out: list[Command]) -> None:
        """Handle the end of a direction, after which nothing may be held anymore."""
        if self._close_deadline is not None:
            if direction == UPSTREAM:
                self._close()
            return
        if self._block is not None:
            self._toxics = []
            self._unblock(self._block, now, out)
        self._relay_partial_frame(direction, now, out)
        self._finish_event(now, out)

    def send_due(self, now: float, out: list[Command]) -> None:
        if self._close_deadline is not None and self._close_deadline <= now:
            self._close()
        if self._close_deadline is None and self._block is not None and self._block.heartbeat_at <= now:
            self._block.heartbeat_at = self._next_heartbeat_at(now)
            self._to_broker.insert(0, Heartbeat())
            self._write_inserted(now, out)

    def next_deadline(self) -> float:
        if self._close_deadline is not None:
            return self._close_deadline
        return NEVER if self._block is None else self._block.heartbeat_at

    @property
    def session_state(self) -> SessionState:
        channels = self._session.channels.values()
        if not channels or any(channel.is_transactional for channel in channels):
            return SessionState.UNKNOWN
        is_in_use = any(channel.has_unsettled_messages for channel in channels)
        return SessionState.IN_USE if is_in_use else SessionState.IDLE

    @property
    def has_pending_work(self) -> bool:
        return (
            self._block is not None
            or self._close_deadline is not None
            or self._session.has_changed_channels
            or any(writer.has_pending_work for writer in self._writers)
        )

    @property
    def may_respond(self) -> bool:
        # After a forced close, the filter also answers the client's own closing methods.
        return bool(self._toxics) or self._close_deadline is not None or self._session.has_forced_close

    def is_full(self, direction: int) -> bool:
        return direction == UPSTREAM and (
            self._block is not None
            or self._session.has_many_unconfirmed
            or self._to_client.waiting_count >= limits.MAX_PIPELINED_REQUESTS
        )

    def skippable_bytes(self, direction: int) -> int:
        """Return how many bytes may bypass the filter: the rest of the current frame, except its last byte."""
        return self._readers[direction].remaining_bytes - 1

    def on_skipped(self, direction: int, count: int) -> None:
        self._readers[direction].remaining_bytes -= count

    # ---- Frames

    def _finish_event(self, now: float, out: list[Command]) -> None:
        self._write_inserted(now, out)
        if not (self._toxics or self._calls.is_active or self.has_pending_work):
            for direction in DIRECTIONS:
                self._relay_partial_frame(direction, now, out)
        # While this is not 0, the engine calls `send_due`, and does not pass on a close by the broker.
        is_waiting = self._block is not None or self._close_deadline is not None
        self.delayed_count = int(is_waiting and self.close_mode is None)

    def _relay_partial_frame(self, direction: int, now: float, out: list[Command]) -> None:
        self._writers[direction].write_unparsed(self._readers[direction].take_unsent(), now, out)

    def _write_inserted(self, now: float, out: list[Command]) -> None:
        self._to_broker.write_inserted(now, out)
        self._to_client.write_inserted(now, out)

    def _on_fragment(self, direction: int, fragment: Fragment, now: float, out: list[Command] | None) -> None:
        if direction == UPSTREAM and self._block is not None:
            self._block.fragments.append(fragment)
            return
        writer = self._writers[direction]
        if fragment.is_first and fragment.frame_type in _CONTENT_FRAME_TYPES:
            writer.start_content(fragment)
        elif fragment.is_first:
            disposition = self._decide(direction, fragment, now)
            if disposition is None:
                return
            writer.start(fragment, disposition)
        writer.write(fragment, now, out)
        if out is not None:
            self._write_inserted(now, out)

    def _decide(self, direction: int, fragment: Fragment, now: float) -> Disposition | None:
        """Return the disposition of a frame that is not content, or None if the connection is blocked at it."""
        method_class = fragment.method_class if fragment.frame_type == constants.FRAME_METHOD else None
        if self._close_deadline is not None:
            if direction == UPSTREAM and method_class is Connection.Close:
                self._to_client.insert(0, Connection.CloseOk())
            elif direction == UPSTREAM and method_class is Connection.CloseOk:
                self._close()
            return Disposition(is_dropped=not fragment.relayed_bytes)
        if fragment.frame_type == PROTOCOL_HEADER_TYPE:
            self._session.login = self._calls.begin(LOGIN, now) if self._calls.is_active else None
            return Disposition(self._session.login)
        if method_class is None:
            return Disposition()
        if direction == UPSTREAM:
            return self._on_client_method(fragment, method_class, now)
        return self._on_broker_method(fragment, method_class, now)

    # ---- Methods from the client

    def _on_client_method(self, fragment: Fragment, method_class: type[Method], now: float) -> Disposition | None:
        session = self._session
        channel = session.channel(fragment.channel)
        if channel.forced_close is not None and not fragment.relayed_bytes:
            if method_class is not commands.Channel.Open:
                self._on_method_after_forced_close(fragment.channel, channel.forced_close, method_class)
                return Disposition(is_dropped=True)
            session.remove_channel(fragment.channel)
            channel = session.channel(fragment.channel)
        if not session.has_logged_in:
            session.on_client_method(fragment, method_class)
            return Disposition(session.login)
        call = self._begin_request(fragment, method_class, channel, now) if self._calls.is_active else None
        # A method cannot be intercepted once the broker has received part of it.
        toxic = None if fragment.relayed_bytes else self._selecting_toxic(call, method_class, channel)
        if toxic is not None and toxic.error == "blocked":
            self._block = _Block(toxic, call, [fragment], self._next_heartbeat_at(now))
            if session.accepts_blocked:
                self._to_client.insert(0, errors.MEMORY_ALARM)
            return None
        if toxic is not None and toxic.error == "nack":
            return self._reject_publish(fragment.channel, channel, call)
        if toxic is not None and toxic.error != "consumer_cancel":
            if call is not None and not any(request.call is call for request in channel.requests):
                channel.requests.append(Request([], call))
            if toxic.error == "connection_close":
                self._close_connection(now)
            else:
                self._close_channel(fragment.channel, fragment.decode(method_class) if fragment.is_last else None)
            return Disposition(call, is_dropped=True)
        if toxic is not None:
            self._cancel_consumers(fragment.channel)
        return self._forward_client_method(fragment, method_class, call)

    def _begin_request(
        self, fragment: Fragment, method_class: type[Method], channel: Channel, now: float
    ) -> ActiveCall | None:
        """Begin the call that a method of the client starts. Its answers to the broker's methods start none."""
        if method_class is Basic.Publish:
            has_reply = channel.confirms is not None
        elif method_class.synchronous:
            has_reply = not ("nowait" in method_class.attributes() and fragment.decode(method_class)["nowait"])
        elif method_class in ACKNOWLEDGMENTS:
            has_reply = False
        else:
            return None
        description = describe_method(method_class, has_reply=has_reply, in_transaction=channel.is_transactional)
        call = self._calls.begin(description, now)
        if call is not None and method_class is Basic.Publish and self._calls.is_recorded and fragment.is_last:
            call.destinations = [route_of(fragment)]
        if call is not None and has_reply and method_class.synchronous:
            channel.requests.append(Request(method_class.valid_responses, call))
        return call

    def _forward_client_method(
        self, fragment: Fragment, method_class: type[Method], call: ActiveCall | None
    ) -> Disposition:
        self._session.on_client_method(fragment, method_class, call)
        return Disposition(call, completes_call=call is not None and call.description.reply_direction != DOWNSTREAM)

    def _on_method_after_forced_close(self, number: int, forced_close: ForcedClose, method_class: type[Method]) -> None:
        """Handle a method of the client as a broker does that has closed the channel: only closing methods count."""
        if method_class is commands.Channel.CloseOk:
            self._session.remove_channel(number)
        elif method_class is commands.Channel.Close and forced_close.has_told_client:
            self._to_client.insert(number, commands.Channel.CloseOk())
        elif method_class is commands.Channel.Close:
            forced_close.error = None

    # ---- Methods from the broker

    def _on_broker_method(self, fragment: Fragment, method_class: type[Method], now: float) -> Disposition:
        session = self._session
        channel = session.channel(fragment.channel)
        channel.delivered_count += method_class in (Basic.Deliver, Basic.GetOk)
        if method_class is Basic.Deliver:
            return self._on_delivery(fragment, channel, now)
        if method_class is Basic.Ack:
            return self._on_confirm(fragment, fragment.decode(Basic.Ack), channel)
        if method_class is Basic.Nack:
            return self._on_confirm(fragment, fragment.decode(Basic.Nack), channel)
        if not fragment.relayed_bytes and self._continues_error(fragment, method_class, channel, now):
            return Disposition(is_dropped=True)
        if method_class is Connection.Close:
            call = self._fail_calls(session.channels.values(), now) or session.login
            if call is not None:
                call.has_failed = True
        elif method_class is commands.Channel.Close:
            call = self._fail_calls([channel], now)
        elif not session.has_logged_in:
            call = session.login
        elif channel.requests and method_class.name in channel.requests[0].reply_names:
            call = channel.requests.popleft().call
        else:
            call = None
        session.on_broker_method(fragment, method_class)
        return Disposition(call, completes_call=session.has_logged_in or method_class is Connection.Close)

    def _on_delivery(self, fragment: Fragment, channel: Channel, now: float) -> Disposition:
        if not self._calls.is_active or fragment.relayed_bytes:
            return Disposition()
        description = describe_method(Basic.Deliver, has_reply=True, in_transaction=False)
        call = self._calls.begin(description, now, fragment.data)
        if (toxic := self._selecting_toxic(call, Basic.Deliver, channel)) is not None:
            self._apply_to_channel(toxic.error, fragment.channel, now)
        return Disposition(call, completes_call=True)

    def _on_confirm(self, fragment: Fragment, confirm: Basic.Ack | Basic.Nack, channel: Channel) -> Disposition:
        """Renumber a confirm. Split one that covers several calls, so that a fault can act on a single one."""
        publishes = self._session.settle(channel, confirm)
        calls = [publish.call for publish in publishes if publish.call is not None]
        for call in calls:
            call.has_failed = isinstance(confirm, Basic.Nack)
        if not publishes:
            return Disposition()
        must_split = not fragment.relayed_bytes and any(call.toxics for call in calls)
        is_renumbered = publishes[-1].client_tag > confirm.delivery_tag
        if not must_split:
            for call in calls[:-1]:
                self._calls.complete(call, self._calls.now)
            last_call = calls[-1] if calls else None
            if not is_renumbered:
                return Disposition(last_call, completes_call=True)
            publishes = [publishes[-1]._replace(call=last_call)]
        broker_tag = confirm.delivery_tag
        for publish in publishes:
            confirm.delivery_tag = publish.client_tag
            self._to_client.insert(fragment.channel, confirm, publish.call)
        if confirm.delivery_tag < broker_tag:  # It also covers later publishes, which are not calls.
            confirm.delivery_tag = broker_tag
            self._to_client.insert(fragment.channel, confirm)
        return Disposition(is_dropped=True)

    def _fail_calls(self, channels: Iterable[Channel], now: float) -> ActiveCall | None:
        """Fail the open calls of channels that are closing. Return the one that the closing method will complete."""
        calls = [call for channel in channels for call in channel.take_calls()]
        for call in calls:
            call.has_failed = True
        for call in calls[1:]:
            self._calls.complete(call, now)
        return calls[0] if calls else None

    # ---- Errors

    def _selecting_toxic(
        self, call: ActiveCall | None, method_class: type[Method], channel: Channel
    ) -> AmqpToxic | None:
        """Return the first toxic whose error happens at a method, and count that error."""
        for toxic in self._toxics:
            is_possible = self._session.is_open and (channel.is_open or toxic.error == "connection_close")
            if not (is_possible and toxic.selects(call, is_publish=method_class is Basic.Publish)):
                continue
            if toxic.error == "nack" and channel.is_transactional:
                toxic.on_unsupported_traffic(MissCause.AMQP_FEATURE)
            elif toxic.error != "consumer_cancel" or self._can_cancel(toxic, [channel]):
                toxic.count_affected()
                self._calls.mark_affected(call, toxic)
                return toxic
        return None

    def _can_cancel(self, toxic: AmqpToxic, channels: Iterable[Channel]) -> bool:
        """Return whether there are consumers to cancel.

        A client that cannot be told counts as a miss instead, because it would stay without a consumer after the fault.
        """
        if not any(channel.consumer_tags for channel in channels):
            return False
        if not self._session.accepts_cancel:
            toxic.on_unsupported_traffic(MissCause.AMQP_FEATURE)
        return self._session.accepts_cancel

    def _start_error(self, toxic: AmqpToxic, now: float) -> None:
        """Close the connection, or act on all of its channels that have consumers."""
        channels = {
            number: channel
            for number, channel in self._session.channels.items()
            if (number == 0 if toxic.error == "connection_close" else channel.is_open and channel.consumer_tags)
        }
        if channels and (toxic.error != "consumer_cancel" or self._can_cancel(toxic, channels.values())):
            toxic.count_affected()
            for number in channels:
                self._apply_to_channel(toxic.error, number, now)

    def _apply_to_channel(self, error: AmqpErrorName, number: int, now: float) -> None:
        if error == "connection_close":
            self._close_connection(now)
        elif error == "channel_close":
            self._close_channel(number, None)
        else:
            self._cancel_consumers(number)

    def _close_connection(self, now: float) -> None:
        self._session.is_open = False
        self._close_deadline = now + _CLOSE_OK_TIMEOUT_SECONDS
        self._to_broker.insert(0, errors.ORDERLY_CONNECTION_CLOSE)
        self._to_client.insert(0, errors.SHUTDOWN, self._fail_calls(self._session.channels.values(), now))

    def _close(self) -> None:
        self._close_deadline = NEVER
        self.close_mode = CloseMode.CLOSE
        self.delayed_count = 0

    def _close_channel(self, number: int, cause: Method | None) -> None:
        channel = self._session.change_channel(number)
        channel.is_open = False
        channel.forced_close = ForcedClose(errors.channel_error(number, self._session.virtual_host, cause))
        self._to_broker.insert(number, errors.ORDERLY_CHANNEL_CLOSE)

    def _cancel_consumers(self, number: int) -> None:
        """Cancel a channel's consumers at the broker. The client is told after their last deliveries."""
        channel = self._session.change_channel(number)
        for tag in sorted(channel.consumer_tags):
            self._session.remove_consumer(channel, tag)
            channel.cancelled_tags[tag] = True
            self._to_broker.insert(number, Basic.Cancel(tag))

    def _continues_error(self, fragment: Fragment, method_class: type[Method], channel: Channel, now: float) -> bool:
        """Handle the broker's answer to a method that the proxy has sent, and return whether this is one."""
        number = fragment.channel
        forced_close = channel.forced_close
        if forced_close is not None and method_class is commands.Channel.Close:
            # Both have closed the channel at the same time. The broker still answers the proxy's method.
            self._to_broker.insert(number, commands.Channel.CloseOk())
            return True
        if forced_close is not None and method_class is commands.Channel.CloseOk:
            call = self._fail_calls([channel], now)
            if forced_close.error is None:
                self._session.remove_channel(number)
            forced_close.has_told_client = True
            reply = commands.Channel.CloseOk() if forced_close.error is None else forced_close.error
            self._to_client.insert(number, reply, call)
            return True
        if channel.cancelled_tags and (method_class is Basic.Cancel or method_class is Basic.CancelOk):
            tag = str(fragment.decode(method_class)["consumer_tag"])
            if tag in channel.cancelled_tags and method_class is Basic.Cancel:
                channel.cancelled_tags[tag] = False
            elif tag in channel.cancelled_tags:
                if channel.cancelled_tags.pop(tag):
                    self._to_client.insert(number, Basic.Cancel(tag, nowait=True))
                return True
        return False

    def _reject_publish(self, number: int, channel: Channel, call: ActiveCall | None) -> Disposition:
        """Drop a publish, as a full queue does. Only a channel in confirm mode learns of that."""
        if channel.confirms is not None:
            self._session.change_channel(number)
            if call is not None:
                call.has_failed = True
            self._to_client.insert(number, Basic.Nack(channel.confirms.add_dropped(), requeue=True), call)
        return Disposition(call, completes_call=channel.confirms is None, is_dropped=True)

    def _next_heartbeat_at(self, now: float) -> float:
        timeout_seconds = self._session.heartbeat_timeout
        return now + timeout_seconds / 2 if timeout_seconds else NEVER

    def _unblock(self, block: _Block, now: float, out: list[Command]) -> None:
        self._block = None
        if self._session.accepts_blocked and self._close_deadline is None:
            self._to_client.insert(0, Connection.Unblocked())
        publish, *later_fragments = block.fragments
        try:
            if self._close_deadline is None and self._session.channel(publish.channel).forced_close is None:
                self._to_broker.start(publish, self._forward_client_method(publish, Basic.Publish, block.call))
            else:
                self._to_broker.start(publish, Disposition(is_dropped=True))
            self._to_broker.write(publish, now, out)
            for fragment in later_fragments:
                self._on_fragment(UPSTREAM, fragment, now, out)
        except ProtocolError:
            self.close_mode = CloseMode.RESET
