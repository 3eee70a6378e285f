"""Tests of injected Redis errors: each command gets its own reply, in any chunking and whenever a fault starts."""

import random

import pytest

from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM, Close, Reset
from raftchaos.proxy.results.coverage import Coverage, Miss, MissCause
from tests.support.protocols.redis_wire import COMMAND_DENIED, FakeRedisServer, redis_command, split_redis_replies
from tests.support.proxy.engine_driver import EngineDriver, fault
from tests.support.sweeps import sweep

READONLY = b"-READONLY You can't write against a read only replica.\r\n"


@pytest.mark.parametrize("seed", sweep(range(60), quick=range(10)))
def test_each_command_gets_its_own_reply(seed: int) -> None:
    """This holds in any pipeline or transaction, whenever a fault starts and ends. Refused commands are not run."""
    rng = random.Random(seed)
    driver = EngineDriver()
    server = FakeRedisServer()
    is_active = False
    expected_replies = 0
    refused = 0
    names: list[str] = []
    for number in range(60):
        if rng.random() < 0.15:
            is_active = not is_active
            driver.set_faults(*([fault("redis_error", seed=seed, probability=0.6)] if is_active else []))
        batch = [("GET", f"k{number}"), ("SET", f"k{number}", f"v{number}" * rng.choice([1, 400]))]
        if rng.random() < 0.3:
            batch = [("MULTI",), *batch, ("EXEC",)]
        data = b"".join(redis_command(*words) for words in batch)
        expected_replies += len(batch)
        names += [words[0] for words in batch]
        while data:
            size = rng.choice([1, 7, 100, 5000])
            driver.client(data[:size])
            data = data[size:]
            if rng.random() < 0.5:
                _deliver_replies(driver, server, rng)
    driver.set_faults()
    _deliver_replies(driver, server, rng)
    replies = split_redis_replies(driver.sent[DOWNSTREAM])
    assert len(replies) == expected_replies
    assert driver.over is None
    is_aborted = False
    for name, reply in zip(names, replies, strict=True):
        is_refused = reply.startswith(b"-READONLY")
        refused += is_refused
        assert not is_refused or name == "SET", "only what a replica refuses"
        if name == "MULTI":
            is_aborted = False
        is_aborted = is_aborted or is_refused
        if name == "EXEC":
            assert reply.startswith(b"-EXECABORT" if is_aborted else b"*2"), reply
        elif not is_refused:
            assert reply in (b"+OK", b"+QUEUED") or reply[:1] in (b"k", b"v"), reply
    sent = driver.sent[UPSTREAM]
    assert sent.count(b"\r\nSET\r\n") == names.count("SET") - refused


def _deliver_replies(driver: EngineDriver, server: FakeRedisServer, rng: random.Random) -> None:
    data = b""
    while data := data + server.answer(driver.sent[UPSTREAM]):
        size = rng.choice([1, 9, 300])
        driver.service(data[:size])
        data = data[size:]


def test_only_matching_commands_are_refused() -> None:
    driver = EngineDriver([fault("redis_error", error="loading", match={"command": "get", "key": "cart:*"})])
    driver.client(redis_command("GET", "cart:1") + redis_command("GET", "user:1") + redis_command("SET", "cart:1", "x"))
    driver.service(redis_command("server", "redis"))
    forwarded = redis_command("GET", "user:1") + redis_command("SET", "cart:1", "x")
    assert driver.sent[UPSTREAM] == redis_command("HELLO") + forwarded
    assert driver.sent[DOWNSTREAM] == b"-LOADING Redis is loading the dataset in memory\r\n"


def test_info_reports_loading_during_a_loading_fault() -> None:
    """Clients query this state when they connect, and then wait."""
    driver = EngineDriver([fault("redis_error", error="loading")])
    driver.client(redis_command("INFO") + redis_command("INFO"))
    driver.service(COMMAND_DENIED + redis_command("server", "redis"))
    driver.service(b"$24\r\n# Persistence\r\nloading:0\r\n" * 2)
    assert driver.sent[DOWNSTREAM] == b"$24\r\n# Persistence\r\nloading:1\r\n" * 2


def test_inline_commands_are_refused_in_order() -> None:
    driver = EngineDriver([fault("redis_error")])
    driver.client(b"PING\r\n")
    driver.client(b"INCR a\r\n")
    driver.service(COMMAND_DENIED)
    assert driver.sent[DOWNSTREAM] == b""
    driver.service(b"+PONG\r\n")
    assert driver.sent[DOWNSTREAM] == b"+PONG\r\n" + READONLY


def _blocked_consumer() -> EngineDriver:
    driver = EngineDriver()
    driver.client(redis_command("BLPOP", "jobs", "0"))
    driver.advance(1)
    return driver


def test_a_blocked_client_gets_its_error_only_when_the_server_has_closed() -> None:
    driver = _blocked_consumer()
    demotion = fault("redis_error")
    driver.set_faults(demotion)
    assert driver.shut == [True, False]
    assert driver.sent[DOWNSTREAM] == b""
    driver.eof(DOWNSTREAM)
    assert driver.sent[DOWNSTREAM].startswith(b"-UNBLOCKED")
    assert driver.over is Close
    assert demotion.effect.report() == {"affected": 1, "commands": 1}


def test_a_job_that_is_on_its_way_to_a_blocked_client_is_delivered() -> None:
    job = redis_command("jobs", "job-1")
    driver = _blocked_consumer()
    driver.set_faults(fault("redis_error"))
    driver.service(job)
    driver.eof(DOWNSTREAM)
    assert driver.sent[DOWNSTREAM] == job
    assert driver.over is Close


def test_a_blocked_client_is_unblocked_even_if_the_server_never_closes() -> None:
    driver = _blocked_consumer()
    driver.set_faults(fault("redis_error"))
    driver.set_faults()
    driver.advance(5)
    assert driver.sent[DOWNSTREAM].startswith(b"-UNBLOCKED")
    assert driver.over is Close


def test_a_command_that_is_answered_at_once_does_not_count_as_blocked() -> None:
    driver = EngineDriver()
    driver.client(redis_command("XREAD", "STREAMS", "events", "0"))
    driver.set_faults(fault("redis_error"))
    driver.service(b"*-1\r\n")
    driver.advance(5)
    assert driver.shut == [False, False]


@pytest.mark.parametrize("parameters", [{"error": "oom"}, {"match": {"command": "set"}}, {"match": {"key": "cart:*"}}])
def test_only_a_demotion_unblocks_clients(parameters: dict[str, object]) -> None:
    driver = _blocked_consumer()
    driver.set_faults(fault("redis_error", 1, **parameters))
    driver.advance(5)
    assert driver.shut == [False, False]


def test_a_large_value_is_not_buffered() -> None:
    driver = EngineDriver([fault("redis_error", match={"command": "get"})])
    driver.client(b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$10000000\r\n" + b"x" * 1000)
    assert driver.sent[UPSTREAM].endswith(b"x" * 1000)


def _confirmation(array_type: bytes, command: str, channel: str, count: int) -> bytes:
    return array_type + b"3" + redis_command(command, channel)[2:] + b":%d\r\n" % count


@pytest.mark.parametrize("array_type", [b"*", b">"])
@pytest.mark.parametrize("chunk_size", [1, 1000])
def test_an_error_follows_all_confirmations_of_a_subscriber(array_type: bytes, chunk_size: int) -> None:
    driver = EngineDriver([fault("redis_error", match={"command": "set"})])
    driver.client(redis_command("SUBSCRIBE", "a", "b") + redis_command("UNSUBSCRIBE") + redis_command("SET", "a", "1"))
    received = _confirmation(array_type, "subscribe", "a", 1) + _confirmation(array_type, "subscribe", "b", 2)
    received += array_type + redis_command("message", "a", "news")[1:]
    received += _confirmation(array_type, "unsubscribe", "a", 1) + _confirmation(array_type, "unsubscribe", "b", 0)
    for offset in range(0, len(received), chunk_size):
        driver.service(received[offset : offset + chunk_size])
    assert driver.sent[DOWNSTREAM] == received + READONLY


def test_commands_are_judged_without_a_server_that_does_not_answer() -> None:
    driver = EngineDriver([fault("redis_error")])
    driver.client(redis_command("SET", "a", "1") + redis_command("GET", "a"))
    assert driver.sent[UPSTREAM] == redis_command("COMMAND")
    driver.advance(2)
    assert driver.sent[UPSTREAM] == redis_command("COMMAND") + redis_command("GET", "a")
    driver.service(COMMAND_DENIED + b"$-1\r\n")
    assert driver.sent[DOWNSTREAM] == READONLY + b"$-1\r\n"


def test_the_server_decides_what_writes_and_is_asked_after_the_login() -> None:
    login = redis_command("AUTH", "secret")
    driver = EngineDriver([fault("redis_error")])
    driver.client(login + redis_command("JSON.SET", "a", "$", "1"))
    driver.service(b"+OK\r\n*1\r\n*6\r\n$8\r\nJSON.SET\r\n:-1\r\n*1\r\n+write\r\n:1\r\n:1\r\n:1\r\n")
    assert driver.sent == [login + redis_command("COMMAND"), b"+OK\r\n" + READONLY]


@pytest.mark.parametrize(
    ("error", "command", "cause"),
    [("readonly", "JSON.SET", MissCause.REDIS_COMMAND), ("oom", "EVAL", MissCause.REDIS_SCRIPT)],
)
def test_a_command_that_may_write_is_a_miss(error: str, command: str, cause: MissCause) -> None:
    redis_fault = fault("redis_error", error=error)
    driver = EngineDriver([redis_fault])
    driver.client(redis_command(command, "a", "0"))
    driver.service(COMMAND_DENIED)
    assert driver.sent[UPSTREAM].endswith(redis_command(command, "a", "0"))
    assert Coverage.from_effect(redis_fault.effect.report()).could_not_be_affected == (Miss(cause, 1),)


@pytest.mark.parametrize("seed", range(40))
def test_arbitrary_bytes_do_not_crash_the_engine(seed: int) -> None:
    """The bytes are relayed, or close the connection if an injected reply is pending."""
    rng = random.Random(seed)
    fragments = [b"*", b"$", b"3", b"\r\n", b"GET", b"-1", b"99999999", b"?", b"%2", b">1", b"\x00", b"SET"]
    fragments += [
        *map(redis_command, ("EVAL", "SUBSCRIBE", "BLPOP", "INFO", "ROLE", "MULTI", "EXEC", "INCR")),
        b"+OK\r\n",
        b"=5\r\n",
    ]
    driver = EngineDriver()
    driver.client(b"*1\r\n$4\r\nPING\r\n")
    sent = 0
    for _ in range(200):
        if driver.over is not None:
            break
        if rng.random() < 0.1:
            driver.set_faults(*([fault("redis_error")] if rng.random() < 0.5 else []))
        data = b"".join(rng.choices(fragments, k=rng.randint(1, 9)))
        sent += len(data)
        (driver.client if rng.random() < 0.5 else driver.service)(data)
    assert driver.over in (None, Reset)
