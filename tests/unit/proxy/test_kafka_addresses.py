"""Of all that a broker says, exactly the announced addresses change, in every version and however the bytes are cut."""

from __future__ import annotations

import random

import pytest

from raftchaos.proxy.protocols.address_rewrite import HostPort
from raftchaos.proxy.protocols.kafka.address_rewrite import KafkaAddressRewriter
from raftchaos.proxy.protocols.kafka.messages import APIS, FETCH
from tests.support.protocols.address_rewriting import proxied_address
from tests.support.protocols.chunking import random_chunks
from tests.support.protocols.kafka_wire import BROKERS, MESSAGE_CLASSES, answer, decode_frame, request, versions


def through(asked: bytes, said: bytes, seed: int = 0) -> bytes:
    chance = random.Random(seed)
    rewriter = KafkaAddressRewriter(proxied_address, pytest.fail)
    for piece in random_chunks(asked, chance):
        rewriter.on_client_data(piece)
    return b"".join(map(rewriter.on_server_data, random_chunks(said, chance)))


@pytest.mark.parametrize("kind", sorted(MESSAGE_CLASSES))
def test_every_announced_address_changes(kind: str) -> None:
    assert APIS[MESSAGE_CLASSES[kind][0].API_KEY].max_version >= versions(kind)[-1] or pytest.skip(
        "the library knows later versions"
    )
    asked = said = wanted = b""
    for version in versions(kind):
        for more in ({}, {"node_endpoints": True}, {"node_endpoints": True, "rack": "a", "current_leader": True}):
            number = len(asked)
            asked += request("Produce", 9, -1, acks=0) + request(kind, version, number)
            said += answer(kind, version, number, **more)
            wanted += answer(kind, version, number, servers=list(map(proxied_address, BROKERS)), **more)
    assert through(asked, said) == wanted
    assert (said != wanted) == (kind in ("Metadata", "FindCoordinator", "DescribeCluster", "Produce", "Fetch"))


@pytest.mark.parametrize("leaders", [False, True])
def test_a_large_answer_is_not_held(leaders: bool) -> None:
    """The leaders at its end are hidden, as its length is on its way by then."""
    rewriter = KafkaAddressRewriter(proxied_address, pytest.fail)
    rewriter.on_client_data(request("Fetch", 16))
    said = answer("Fetch", 16, records=bytes(range(256)) * 400, node_endpoints=leaders)
    got = b""
    for at in range(0, len(said), 7000):
        got += rewriter.on_server_data(said[at : at + 7000])
        assert at - len(got) < 70_000
    assert len(got) == len(said)
    assert sum(one != other for one, other in zip(got, said, strict=True)) == leaders
    assert not MESSAGE_CLASSES["Fetch"][1].decode(got, version=16, header=True, framed=True).node_endpoints


def test_clients_are_offered_no_version_that_cannot_be_read() -> None:
    said = answer("ApiVersions", 3, api_key=FETCH.key, max_version=FETCH.max_version + 1)
    got = decode_frame(MESSAGE_CLASSES["ApiVersions"][1], 3, through(request("ApiVersions", 3), said))
    assert {one["max_version"] for one in got["api_keys"]} == {FETCH.max_version}


@pytest.mark.parametrize("seed", range(12))
def test_damaged_bytes_pass_and_break_nothing(seed: int) -> None:
    """Where no address is found, every byte arrives."""
    chance = random.Random(seed)
    kind = sorted(MESSAGE_CLASSES)[seed % len(MESSAGE_CLASSES)]
    version = chance.choice(versions(kind))
    true = request(kind, version), answer(kind, version, node_endpoints=True)
    for _ in range(60):
        moved: list[HostPort] = []
        rewriter = KafkaAddressRewriter(lambda server, moved=moved: moved.append(server) or server, lambda _: None)
        both = [bytearray(one * 2) for one in true]
        for data in chance.choices(both, k=3):
            at = chance.randrange(min(len(data), chance.choice((40, 4000))))
            data[at : at + 1] = chance.choice((b"", b"\0", b"\xff", b"\xff" * 9, b"\x7f\xff\xff\xff"))
        for piece in random_chunks(bytes(both[0]), chance):
            rewriter.on_client_data(piece)
        got = b"".join(map(rewriter.on_server_data, random_chunks(bytes(both[1]), chance))) + rewriter.flush()
        assert moved or got == both[1] or kind == "ApiVersions"
