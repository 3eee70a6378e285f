"""Tests of hostile clients on the Raft port: they change nothing, are disconnected in time, and are logged once."""

import asyncio
import contextlib
import logging
import pickle
import random
import struct
from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.common import limits
from raftchaos.common.counters.rolling_counter import PerMinuteCounter
from raftchaos.common.network.address import parse_address
from raftchaos.common.records import wire
from raftchaos.common.records.formats import PEER_PROTOCOL
from raftchaos.common.records.record import pack
from raftchaos.raft.transport import handshake
from raftchaos.raft.transport.handshake import Hello, PeerIdentity, RejectionLog
from raftchaos.raft.transport.messages import SCHEMA, validate
from tests.support.consensus.replica_cluster import RealCluster
from tests.support.waiting import until

Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class PickleBomb:
    def __reduce__(self) -> Any:
        return (exit, (99,))


@pytest.fixture(autouse=True)
def _short_handshake(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "HANDSHAKE_TIMEOUT", 0.3)


@pytest.fixture
async def pair(cluster: RealCluster) -> RealCluster:
    await cluster.grow("a", "b")
    return cluster


async def connect(cluster: RealCluster, name: str = "a") -> Streams:
    return await asyncio.open_connection(*parse_address(cluster.addresses[name]))


async def hang_up(writer: asyncio.StreamWriter) -> None:
    """Close this side, and wait until it is closed."""
    writer.close()
    with contextlib.suppress(ConnectionError):
        await writer.wait_closed()


async def read_until_closed(reader: asyncio.StreamReader) -> bytes:
    """Return everything that the peer sends until it closes the connection."""
    async with asyncio.timeout(5):
        try:
            return await reader.read()
        except ConnectionError:
            return b""


def hello(**changes: Any) -> bytes:
    identity = PeerIdentity("test-cluster", "b", "directory-of-b", 7, "127.0.0.1:1")
    identity_changes = {name: changes.pop(name) for name in identity.__struct_fields__ if name in changes}
    message = Hello(replace(identity, **identity_changes), PEER_PROTOCOL, "a", 0)
    return wire.frame(pack(replace(message, **changes)))


HOSTILE_PAYLOADS = {
    "a pickle": wire.LENGTH_PREFIX.pack(len(pickle.dumps(PickleBomb()))) + pickle.dumps(PickleBomb()),
    "a bare pickle": pickle.dumps(PickleBomb()),
    "random bytes": random.Random(4).randbytes(5_000),
    "two gibibytes announced": struct.pack(">I", 2**31) + b"x" * 100,
    "a hello without a name": hello(name=None),
    "a hello without an address": hello(address="somewhere"),
    "a list": wire.LENGTH_PREFIX.pack(3) + b"\x92\x01\x02",
    "nothing at all": b"",
    "half a frame": b"\x00\x00\x00\x40abc",
    "signs of life only": b"\x00" * 40,
}


@pytest.mark.parametrize("kind", HOSTILE_PAYLOADS)
async def test_a_hostile_client_changes_nothing_and_is_logged_once(
    pair: RealCluster, kind: str, caplog: pytest.LogCaptureFixture
) -> None:
    before = (await pair.leader()).status()
    with caplog.at_level(logging.WARNING):
        addresses = []
        for _ in range(3):
            reader, writer = await connect(pair)
            host, port = writer.get_extra_info("sockname")
            addresses.append(f"{host}:{port}")
            writer.write(HOSTILE_PAYLOADS[kind])
            assert await read_until_closed(reader) == b""
            await hang_up(writer)
    complaints = [record.getMessage() for record in caplog.records if "Raft port" in record.getMessage()]
    assert len(complaints) == 3
    assert all(address in complaint for address, complaint in zip(addresses, complaints, strict=True))
    # The term is not compared, because a busy machine may hold an election meanwhile.
    after = (await pair.leader()).status()
    assert after.quorum.voters == before.quorum.voters
    assert not any(machine.commands for machine in pair.machines.values())
    assert (await (await pair.leader()).propose(f"after:{kind}", b"x")).result == {"position": 1}


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"cluster_id": "another"}, "cluster ids differ"),
        ({"protocol": 99}, "protocol 99"),
        ({"protocol": 99, "identity": {"renamed_field": "b"}}, "protocol 99"),
        ({"name": "mallory"}, "not a member"),
        ({"name": "a"}, "another peer already has the name"),
        ({"to": "c"}, "this is a, not c"),
        ({"directory_id": "an empty new one"}, "another data directory"),
    ],
)
async def test_an_unacceptable_hello_is_refused_with_the_reason(
    pair: RealCluster, changes: dict[str, Any], reason: str
) -> None:
    reader, writer = await connect(pair)
    writer.write(hello(**changes))
    assert reason.encode() in await read_until_closed(reader)
    await hang_up(writer)
    leader = await pair.leader()
    assert leader.status().quorum.reachable == ("a", "b")
    assert (await leader.propose("after", b"x")).result == {"position": 1}


async def test_many_silent_connections_do_not_keep_a_peer_out(
    pair: RealCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "HANDSHAKE_TIMEOUT", 60.0)
    crowd = [await connect(pair) for _ in range(limits.MAX_OPEN_HANDSHAKES + 20)]
    await until(lambda: sum(reader.at_eof() for reader, _ in crowd) >= 20)
    await pair.stop("b")
    await pair.restart("b")
    await pair.settled()
    for _, writer in crowd:
        await hang_up(writer)


async def test_a_member_that_sends_nonsense_loses_its_connection_only(
    cluster: RealCluster, caplog: pytest.LogCaptureFixture
) -> None:
    await cluster.grow("a", "b", "c")
    leader = await cluster.leader()
    follower = cluster.replicas[cluster.followers()[0]]
    assert follower.network.send(leader.name, {"type": "ping", "term": "many"})
    assert follower.network.send(leader.name, {"type": "os.system"})
    # The member reconnects within milliseconds.
    await until(lambda: "sent an invalid message" in caplog.text)
    await cluster.settled()
    await until(lambda: all(len(replica.status().quorum.reachable) == 3 for replica in cluster.replicas.values()))


def test_messages_are_checked_field_by_field() -> None:
    valid = {
        "type": "append_entries",
        "term": 1,
        "commit_index": 1,
        "prevLogIdx": 3,
        "prevLogTerm": 1,
        "entries": ((b"\x01", 4, 1),),
        "attempt": 0,
        "resting": False,
    }
    assert validate(valid) is valid
    for changes in (
        {"term": -1},
        {"term": "1"},
        {"entries": ((b"\x01", 5, 1),)},
        {"entries": ((b"", 4, 1),)},
        {"entries": ((b"\x01", 4),)},
        {"entries": (7,)},
        {"type": "eval"},
        {"type": None},
        {"attempt": None},
        {"transmission": "start"},
        {"serialized": (b"", True, True), "chunk_number": 0},
        {"serialized": (b"", True), "chunk_number": 0, "entries": ()},
    ):
        with pytest.raises(ValueError):
            validate({**valid, **changes})
    for malformed in (None, 1, (), [], {}, b"x"):
        with pytest.raises(ValueError):
            validate(malformed)
    for kind, fields in SCHEMA.items():
        if fields:
            with pytest.raises(ValueError):
                validate({"type": kind})
    with pytest.raises(ValueError):
        validate({"type": "apply_command", "command": b"\x02 is a membership change", "attempt": 1})


def test_per_minute_counts_are_bounded_and_reset() -> None:
    counts = PerMinuteCounter()
    assert [counts.record("a", now) for now in (0.0, 1.0, 59.0, 60.0)] == [0, 1, 2, 0]
    for number in range(5_000):
        counts.record(str(number), 61.0)
    assert len(counts._counts) <= 1_024
    assert counts.record("a", 62.0) == 0
    assert counts.record("4999", 62.0) == 1


def test_a_host_that_sends_many_does_not_fill_the_log(caplog: pytest.LogCaptureFixture) -> None:
    complaints = RejectionLog()
    with caplog.at_level(logging.WARNING):
        for port in range(1_000):
            complaints.record(("10.0.0.1", port), "rude")
    assert len(caplog.records) < 50
    assert "not logging further ones for now" in caplog.records[-1].getMessage()


def test_a_joining_peer_is_not_logged_as_a_failure(caplog: pytest.LogCaptureFixture) -> None:
    with caplog.at_level(logging.INFO):
        RejectionLog().record(("10.0.0.1", 7000), handshake.NOT_A_MEMBER.reason, may_be_joining=True)
    (log_record,) = caplog.records
    assert log_record.levelno == logging.INFO
    assert "closed" not in log_record.getMessage()
    assert "10.0.0.1:7000 is not a member yet" in log_record.getMessage()


def test_a_hello_survives_the_wire() -> None:
    identity = PeerIdentity("cluster", "a", "directory", 3, "127.0.0.1:1")
    parsed = handshake.parse_hello(handshake.encode(Hello(identity, to="b"))[wire.LENGTH_PREFIX.size :])
    assert (parsed.identity, parsed.to, parsed.protocol) == (identity, "b", PEER_PROTOCOL)
