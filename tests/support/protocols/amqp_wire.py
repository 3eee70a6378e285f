"""AMQP 0-9-1 frames for tests."""

from pamqp import frame
from pamqp.body import ContentBody
from pamqp.commands import Basic, Channel, Confirm, Connection
from pamqp.header import ContentHeader

from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM

PROTOCOL_HEADER = b"AMQP\0\0\x09\x01"
HEARTBEAT = b"\x08\0\0\0\0\0\0\xce"
HEARTBEAT_TIMEOUT = 10


def encode(*frames: frame.FrameTypes, channel: int = 1) -> bytes:
    """Return frames as they are sent on a channel."""
    return b"".join(frame.marshal(content, channel) for content in frames)


def decode(data: bytes) -> list[frame.FrameTypes]:
    """Return the frames in `data`, which must end with a complete frame."""
    frames = []
    while data:
        length, _, content = frame.unmarshal(data)
        frames.append(content)
        data = data[length:]
    return frames


def publish(body: bytes = b"secret", channel: int = 1) -> bytes:
    """Return a publish with its content."""
    method = Basic.Publish(exchange="orders", routing_key="secret")
    return encode(method, ContentHeader(body_size=len(body)), ContentBody(body), channel=channel)


def delivery(tag: int, body: bytes = b"secret") -> bytes:
    """Return a delivery to the consumer `worker`, with its content."""
    method = Basic.Deliver("worker", tag, exchange="orders", routing_key="secret")
    return encode(method, ContentHeader(body_size=len(body)), ContentBody(body))


def opening(*, confirms: bool = True, capabilities: bool = True) -> list[tuple[int, bytes]]:
    """Return the directions and data with which a client logs in, and starts the consumer `worker` on channel 1."""
    supported = {"connection.blocked": capabilities, "consumer_cancel_notify": capabilities}
    login = Connection.StartOk(
        {"pid": 7, "platform": ["python"], "product": "sample", "version": "1.0", "capabilities": dict(supported)}
    )
    confirm_mode = [(UPSTREAM, encode(Confirm.Select())), (DOWNSTREAM, encode(Confirm.SelectOk()))]
    return [
        (UPSTREAM, PROTOCOL_HEADER),
        (DOWNSTREAM, encode(Connection.Start(), channel=0)),
        (UPSTREAM, encode(login, channel=0)),
        (DOWNSTREAM, encode(Connection.Tune(), channel=0)),
        (UPSTREAM, encode(Connection.TuneOk(heartbeat=HEARTBEAT_TIMEOUT), Connection.Open(), channel=0)),
        (DOWNSTREAM, encode(Connection.OpenOk(), channel=0)),
        (UPSTREAM, encode(Channel.Open())),
        (DOWNSTREAM, encode(Channel.OpenOk())),
        *(confirm_mode if confirms else []),
        (UPSTREAM, encode(Basic.Consume(queue="jobs"))),
        (DOWNSTREAM, encode(Basic.ConsumeOk("worker"))),
    ]
