"""TLS within PostgreSQL and MySQL: however the bytes are cut, the server sees a client that never asked for it."""

from __future__ import annotations

import contextlib
import random
import ssl

import pytest

from raftchaos.core.evaluation.fault_coverage import shortfall
from raftchaos.model.reasons.execution import ConnectionsUnreadable
from raftchaos.proxy.tls.starttls import StartTlsSession
from tests.support.protocols.mysql_wire import mysql_packet
from tests.support.protocols.postgresql_wire import READY_FOR_QUERY, STARTUP_MESSAGE, postgresql_message
from tests.support.proxy.engine_driver import EngineDriver, fault
from tests.support.tls.server_certificates import write_certificate

ASKS = b"\0\0\0\x08\x04\xd2\x16\x2f"


def greeting(tls: int) -> bytes:
    return mysql_packet(0, b"\x0a10.11.6\0" + b"id.." + b"saltsalt\0" + bytes([0xFE, 0xF7 | tls]) + bytes(20))


@pytest.fixture(scope="module")
def context(tmp_path_factory: pytest.TempPathFactory) -> ssl.SSLContext:
    made = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    made.load_cert_chain(*write_certificate(tmp_path_factory.mktemp("tls")))
    return made


class Client:
    """Its bytes come in pieces of any size."""

    def __init__(self, context: ssl.SSLContext | None, seed: int) -> None:
        self.remarks = list[tuple[str, str]]()
        self.server = b""
        self._chance = random.Random(seed)
        self._inner = StartTlsSession(context, lambda *told: self.remarks.append(told))
        trusting = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        trusting.check_hostname = False
        trusting.verify_mode = ssl.CERT_NONE
        self._in = ssl.MemoryBIO()
        self._out = ssl.MemoryBIO()
        self._tls = trusting.wrap_bio(self._in, self._out)

    def _pieces(self, data: bytes) -> list[bytes]:
        size = self._chance.choice([1, 3, 50, 5000])
        return [data[at : at + size] for at in range(0, len(data), size)]

    def say(self, data: bytes) -> bytes:
        self.server += b"".join(map(self._inner.from_client, self._pieces(data)))
        return self._inner.take_client_output()

    def hear(self, data: bytes) -> bytes:
        return b"".join(map(self._inner.from_server, self._pieces(data)))

    def shake(self, along: bytes = b"") -> None:
        for _ in range(2):
            with contextlib.suppress(ssl.SSLWantReadError):
                self._tls.do_handshake()
            self._in.write(self.say(along + self._out.read()))
            along = b""

    def exchange(self, asked: bytes, answer: bytes) -> bytes:
        self._tls.write(asked)
        self._in.write(self.say(self._out.read()) + self.hear(answer))
        found = b""
        with contextlib.suppress(ssl.SSLWantReadError):
            while True:
                found += self._tls.read()
        return found


@pytest.mark.parametrize("seed", range(8))
def test_it_is_ended(context: ssl.SSLContext, seed: int) -> None:
    one = Client(context, seed)
    assert one.say(ASKS[:7] + b"\x30") + one.say(ASKS) == b"NS"
    one.shake()
    assert (one.exchange(STARTUP_MESSAGE, READY_FOR_QUERY), one.server) == (READY_FOR_QUERY, STARTUP_MESSAGE)
    other = Client(context, seed)
    assert other.hear(greeting(0)) == greeting(8)
    other.shake(mysql_packet(1, b"\1\x08" + bytes(30)))
    assert other.exchange(mysql_packet(2, b"\1\x08user"), mysql_packet(2, b"\xfeswitch")) == mysql_packet(
        3, b"\xfeswitch"
    )
    assert other.exchange(mysql_packet(4, b"\1\x08proof"), mysql_packet(4, bytes(7))) == mysql_packet(5, bytes(7))
    assert other.exchange(mysql_packet(0, b"\3select"), mysql_packet(1, b"\1")) == mysql_packet(1, b"\1")
    assert other.server == mysql_packet(1, b"\1\0user") + mysql_packet(3, b"\1\x08proof") + mysql_packet(0, b"\3select")
    assert one.remarks + other.remarks == [("postgresql", "tls_ended"), ("mysql", "tls_ended")]


@pytest.mark.parametrize("seed", range(4))
def test_it_is_refused(seed: int) -> None:
    one = Client(None, seed)
    other = Client(None, seed)
    assert (one.say(ASKS) + one.say(STARTUP_MESSAGE), one.server) == (b"N", STARTUP_MESSAGE)
    assert other.hear(greeting(8)) == greeting(0)
    assert one.remarks + other.remarks == [("postgresql", "tls_refused"), ("mysql", "tls_refused")]


@pytest.mark.parametrize("seed", range(30))
def test_no_bytes_do_harm(context: ssl.SSLContext, seed: int) -> None:
    chance = random.Random(seed)
    one = Client(context if seed % 3 else None, seed)
    words = [ASKS, ASKS[:5], greeting(8), mysql_packet(1, b"\1\x08"), b"\xff" * 4, b"\0", b"\x16\3\1", b"\0\0\x0a"]
    with contextlib.suppress(ssl.SSLError):
        for _ in range(30):
            chance.choice([one.say, one.hear])(b"".join(chance.choices(words, k=chance.randint(1, 3))))
    assert len(one.remarks) <= 2


@pytest.mark.parametrize("before", [True, False])
def test_a_connection_with_tls_spoils_what_others_prove(before: bool) -> None:
    """Whether the fault begins before it or later."""
    refusing = fault("postgresql_error")
    other = fault("redis_error")
    sealed = EngineDriver([refusing, other] * before)
    plain = EngineDriver([refusing])
    sealed.client(ASKS)
    sealed.service(b"S")
    sealed.set_faults(refusing, other)
    plain.client(STARTUP_MESSAGE)
    plain.service(READY_FOR_QUERY)
    plain.client(postgresql_message(b"Q", b"delete from orders\0"))
    effect = refusing.effect.report()
    assert effect["touched"] == 1
    assert shortfall("postgresql_error", effect) == ConnectionsUnreadable({"unread_tls": 1})
    assert not shortfall("redis_error", other.effect.report())
