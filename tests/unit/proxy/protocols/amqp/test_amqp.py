"""Tests of the AMQP filter and of the fault `amqp_error`. System tests compare the errors with RabbitMQ's own."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from pamqp.commands import Basic, Channel, Connection, Tx

from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM, Reset
from raftchaos.proxy.protocols.amqp import errors, session
from raftchaos.proxy.results.coverage import Coverage, Miss, MissCause
from raftchaos.proxy.toxics.toxic import TrafficFault
from tests.support.protocols.amqp_wire import (
    HEARTBEAT,
    HEARTBEAT_TIMEOUT,
    PROTOCOL_HEADER,
    delivery,
    encode,
    opening,
    publish,
)
from tests.support.proxy.amqp_dialogs import (
    READ_SIZES,
    TRAFFIC,
    amqp_error,
    connect,
    nack,
    split,
    take,
)
from tests.support.proxy.engine_driver import EngineDriver, fault

ERRORS = ("connection_close", "channel_close", "consumer_cancel", "blocked", "nack")
BLOCKED = encode(errors.MEMORY_ALARM, channel=0)
SHUTDOWN = encode(errors.SHUTDOWN, channel=0)
CLOSE_CHANNEL = encode(errors.ORDERLY_CHANNEL_CLOSE)


def coverage(injected: TrafficFault) -> Coverage:
    return Coverage.from_effect(injected.effect.report())


def test_a_publish_without_confirms_has_no_reply_to_lose() -> None:
    lose_reply = fault("lose_reply")
    driver = connect(lose_reply, confirms=False)
    driver.client(publish())
    assert take(driver) == [publish(), b""]
    assert lose_reply.effect.report() == {"affected": 0, "unmatched": 1}


def test_a_confirm_for_several_publishes_is_split_at_the_lost_one() -> None:
    driver = connect(fault("lose_reply", call={"number": 2, "count": 1}))
    driver.client(publish() * 3)
    driver.service(encode(Basic.Ack(3, multiple=True)))
    assert driver.over is Reset
    assert take(driver) == [publish() * 3, encode(Basic.Ack(1, multiple=True))]


def test_a_channel_without_confirms_is_not_told_of_a_dropped_publish() -> None:
    driver = connect(amqp_error("nack"), confirms=False)
    driver.client(publish()[:-3])
    driver.set_faults()
    driver.client(publish()[-3:] + publish(b"next"))
    assert take(driver) == [publish(b"next"), b""]
    assert driver.engine.is_passive


def test_a_publish_that_began_before_the_fault_is_completed() -> None:
    driver = connect()
    driver.client(publish()[:9])
    driver.set_faults(amqp_error("nack"))
    driver.client(publish()[9:] + publish())
    assert take(driver) == [publish(), nack(2)]


def test_a_blocked_connection_is_kept_alive_and_loses_nothing() -> None:
    driver = connect(amqp_error("blocked"))
    driver.client(encode(Basic.Ack(1)))
    assert take(driver) == [encode(Basic.Ack(1)), b""]
    later_data = publish() + encode(Basic.Ack(2)) + publish()[:9]
    driver.client(later_data)
    driver.service(delivery(3))
    driver.advance(HEARTBEAT_TIMEOUT)
    assert driver.paused[UPSTREAM]
    assert take(driver) == [HEARTBEAT * 2, BLOCKED + delivery(3)]
    driver.set_faults()
    assert take(driver) == [later_data, encode(Connection.Unblocked(), channel=0)]
    assert not driver.paused[UPSTREAM]
    assert driver.engine.is_passive


def test_a_blocked_client_learns_that_the_broker_has_gone() -> None:
    driver = connect(amqp_error("blocked"))
    driver.client(publish())
    driver.eof(DOWNSTREAM)
    assert driver.shut[DOWNSTREAM]


def test_a_client_without_capabilities_gets_no_notifications() -> None:
    cancel = amqp_error("consumer_cancel")
    driver = connect(amqp_error("blocked"), cancel, capabilities=False)
    driver.client(publish())
    assert take(driver) == [b"", b""]
    driver.set_faults()
    assert take(driver) == [publish(), b""]
    assert coverage(cancel) == Coverage(0, 0, (Miss(MissCause.AMQP_FEATURE, 1),))


def test_a_publish_in_a_transaction_is_a_miss() -> None:
    rejection = amqp_error("nack")
    driver = connect(rejection, confirms=False)
    driver.client(encode(Tx.Select()) + publish())
    assert take(driver) == [encode(Tx.Select()) + publish(), b""]
    assert coverage(rejection) == Coverage(0, 0, (Miss(MissCause.AMQP_FEATURE, 1),))


@pytest.mark.parametrize("ending", ["confirms", "closes", "is silent"])
def test_a_forced_close_follows_the_current_message_and_waits_for_the_client(ending: str) -> None:
    driver = connect()
    driver.service(delivery(1)[:-5])
    driver.set_faults(amqp_error("connection_close"))
    driver.service(delivery(1)[-5:] + delivery(2) + encode(Connection.CloseOk(), channel=0))
    driver.eof(DOWNSTREAM)
    driver.set_faults()
    driver.client(publish())
    assert take(driver) == [encode(errors.ORDERLY_CONNECTION_CLOSE, channel=0), delivery(1) + SHUTDOWN]
    assert not driver.shut[DOWNSTREAM]
    if ending == "confirms":
        driver.client(encode(Connection.CloseOk(), channel=0))
    elif ending == "closes":
        driver.eof(UPSTREAM)
    else:
        driver.advance(30)
    assert driver.shut == [True, True]
    assert take(driver) == [b"", b""]


@pytest.mark.parametrize("error", ERRORS[:3])
def test_a_client_that_reconnects_during_the_fault_is_left_alone(error: str) -> None:
    driver = EngineDriver([amqp_error(error)])
    conversation = [*opening(), (UPSTREAM, publish()), (DOWNSTREAM, delivery(1))]
    for direction, data in conversation:
        driver.data(direction, data)
        assert take(driver)[direction] == data


@pytest.mark.parametrize("broker_closes_too", [False, True])
def test_a_closed_channel_can_be_opened_again(broker_closes_too: bool) -> None:
    driver = connect(amqp_error("channel_close"))
    driver.set_faults()
    driver.client(encode(Basic.Ack(1)) + publish() + publish(channel=2))
    assert take(driver) == [CLOSE_CHANNEL + publish(channel=2), b""]
    if broker_closes_too:
        driver.service(encode(Channel.Close(404, "", 0, 0)))
        assert take(driver) == [encode(Channel.CloseOk()), b""]
    driver.service(encode(Channel.CloseOk()))
    driver.client(encode(Channel.CloseOk(), Channel.Open()))
    assert take(driver) == [encode(Channel.Open()), encode(errors.channel_error(1, "/", None))]
    assert driver.engine.is_passive


def test_a_client_that_closes_the_channel_at_the_same_time_gets_no_error() -> None:
    driver = connect(amqp_error("channel_close"))
    driver.client(encode(Channel.Close(200, "", 0, 0)))
    driver.service(encode(Channel.CloseOk()))
    driver.set_faults()
    assert take(driver) == [CLOSE_CHANNEL, encode(Channel.CloseOk())]
    assert driver.engine.is_passive


@pytest.mark.parametrize("broker_cancels_too", [False, True])
def test_a_consumer_is_cancelled_once_after_its_last_delivery(broker_cancels_too: bool) -> None:
    cancel = encode(Basic.Cancel("worker", nowait=True))
    driver = connect(amqp_error("consumer_cancel"))
    driver.set_faults()
    driver.service(delivery(1) + (cancel if broker_cancels_too else b"") + encode(Basic.CancelOk("worker")))
    assert take(driver) == [encode(Basic.Cancel("worker")), delivery(1) + cancel]
    assert driver.engine.is_passive


@pytest.mark.parametrize(
    ("data", "cause"),
    [
        (b"AMQP\0\1\0\0", MissCause.UNKNOWN_BYTES),
        (b"\x16\3\1\0\5hello", MissCause.TLS),
        (PROTOCOL_HEADER + b"not a frame", MissCause.UNKNOWN_BYTES),
    ],
    ids=["AMQP 1.0", "TLS", "garbage"],
)
@pytest.mark.parametrize("is_injected_first", [False, True])
def test_what_cannot_be_parsed_is_relayed_and_reported(data: bytes, cause: MissCause, is_injected_first: bool) -> None:
    rejection = amqp_error("nack")
    driver = EngineDriver([rejection] if is_injected_first else [])
    driver.client(data)
    driver.set_faults(rejection)
    driver.client(publish())
    assert take(driver) == [data + publish(), b""]
    assert coverage(rejection).could_not_be_affected == (Miss(cause, 1),)


def test_reading_pauses_while_too_many_confirms_are_missing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(session, "MAX_UNCONFIRMED", 8)
    driver = connect(amqp_error("nack", call={"count": 1}))
    driver.client(publish() * 5)
    assert driver.paused[UPSTREAM]
    driver.service(encode(Basic.Ack(4, multiple=True)))
    assert not driver.paused[UPSTREAM]


def test_the_arguments_of_a_consumer_are_left_to_the_broker() -> None:
    # The specification has the type U for short integers, which RabbitMQ and pamqp do not use.
    # A field without a name or a value keeps the size of the table.
    consume = encode(Basic.Consume(queue="jobs", consumer_tag="second", nowait=True, arguments={"x-priority": 300}))
    consume = consume.replace(b"x-priorityI\0\0\1,", b"x-priorityU\1,\0V")
    driver = connect()
    driver.client(consume)
    driver.set_faults(amqp_error("consumer_cancel"))
    assert b"x-priorityU" in consume
    assert take(driver) == [consume + encode(Basic.Cancel("second"), Basic.Cancel("worker")), b""]


@settings(max_examples=150, deadline=None)
@given(TRAFFIC, READ_SIZES, st.lists(st.tuples(st.sampled_from(ERRORS), st.booleans()), min_size=1, max_size=2))
def test_no_traffic_breaks_an_error_or_stays_paused_after_it(
    traffic: list[tuple[int, bytes]], read_size: int, choices: list[tuple[str, bool]]
) -> None:
    driver = connect(
        *(amqp_error(error, **({"call": {"count": 2}} if at_calls else {})) for error, at_calls in choices)
    )
    for direction, data in split(traffic, read_size):
        if driver.over is None:
            driver.data(direction, data)
    driver.set_faults()
    assert driver.over is not None or driver.paused == [False, False]
