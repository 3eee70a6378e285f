"""Dialogs in AMQP for a proxy's engine, which the tests of its faults and of a scan's recorder share."""

from hypothesis import strategies as st
from pamqp import commands
from pamqp.commands import Basic, Channel

from raftchaos.proxy.toxics.toxic import TrafficFault
from tests.support.protocols.amqp_wire import (
    HEARTBEAT,
    delivery,
    encode,
    opening,
    publish,
)
from tests.support.proxy.engine_driver import EngineDriver, fault


def connect(*faults: TrafficFault, confirms: bool = True, capabilities: bool = True) -> EngineDriver:
    """Return a connection that was opened before the faults were injected."""
    driver = EngineDriver()
    for direction, data in opening(confirms=confirms, capabilities=capabilities):
        driver.data(direction, data)
    take(driver)
    driver.set_faults(*faults)
    return driver


def take(driver: EngineDriver) -> list[bytes]:
    """Return and forget what the broker and the client have received."""
    sent = driver.sent
    driver.sent = [b"", b""]
    return sent


def amqp_error(error: str, **parameters: object) -> TrafficFault:
    return fault("amqp_error", error=error, **parameters)


def nack(tag: int) -> bytes:
    return encode(Basic.Nack(tag))


def method_frame(index: int, channel: int, arguments: bytes) -> bytes:
    return b"\1" + channel.to_bytes(2) + (4 + len(arguments)).to_bytes(4) + index.to_bytes(4) + arguments + b"\xce"


VALID_DATA = st.sampled_from(
    [
        *(data for _, data in opening()[1:]),
        publish(),
        delivery(1),
        HEARTBEAT,
        encode(Basic.Ack(1)),
        encode(Basic.Nack(2, multiple=True)),
        encode(Basic.Cancel("worker")),
        encode(Basic.CancelOk("worker")),
        encode(Channel.Close(200, "", 0, 0)),
        encode(Channel.CloseOk()),
    ]
)
ARBITRARY_METHODS = st.builds(
    method_frame,
    st.sampled_from(sorted(commands.INDEX_MAPPING)),
    st.integers(0, 2),
    st.binary(max_size=30) | st.just(bytes(30)),
)
TRAFFIC = st.lists(
    st.tuples(st.integers(0, 1), st.one_of(VALID_DATA, VALID_DATA, ARBITRARY_METHODS, st.binary(max_size=12))),
    max_size=12,
)
READ_SIZES = st.integers(3, 100)


def split(traffic: list[tuple[int, bytes]], read_size: int) -> list[tuple[int, bytes]]:
    return [
        (direction, data[start : start + read_size])
        for direction, data in traffic
        for start in range(0, len(data), read_size)
    ]
