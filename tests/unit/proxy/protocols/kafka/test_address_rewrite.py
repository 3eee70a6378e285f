"""Tests that only the addresses in a broker's responses are rewritten, in every version and any chunking."""

import random

import pytest

from raftchaos.proxy.protocols.address_rewrite import HostPort
from raftchaos.proxy.protocols.kafka.address_rewrite import KafkaAddressRewriter
from raftchaos.proxy.protocols.kafka.messages import APIS, FETCH
from tests.support.protocols.address_rewriting import proxied_address
from tests.support.protocols.chunking import random_chunks
from tests.support.protocols.kafka_wire import BROKERS, MESSAGE_CLASSES, answer, decode_frame, request, versions


def rewrite(requests: bytes, responses: bytes, seed: int = 0) -> bytes:
    rng = random.Random(seed)
    rewriter = KafkaAddressRewriter(proxied_address, pytest.fail)
    for piece in random_chunks(requests, rng):
        rewriter.on_client_data(piece)
    return b"".join(map(rewriter.on_server_data, random_chunks(responses, rng)))


@pytest.mark.parametrize("kind", sorted(MESSAGE_CLASSES))
def test_every_announced_address_changes(kind: str) -> None:
    assert APIS[MESSAGE_CLASSES[kind][0].API_KEY].max_version >= versions(kind)[-1] or pytest.skip(
        "the library knows later versions"
    )
    requests = responses = expected = b""
    for version in versions(kind):
        for fields in ({}, {"node_endpoints": True}, {"node_endpoints": True, "rack": "a", "current_leader": True}):
            number = len(requests)
            requests += request("Produce", 9, -1, acks=0) + request(kind, version, number)
            responses += answer(kind, version, number, **fields)
            expected += answer(kind, version, number, servers=list(map(proxied_address, BROKERS)), **fields)
    assert rewrite(requests, responses) == expected
    assert (responses != expected) == (kind in ("Metadata", "FindCoordinator", "DescribeCluster", "Produce", "Fetch"))


@pytest.mark.parametrize("leaders", [False, True])
def test_a_large_response_is_not_buffered(leaders: bool) -> None:
    """The leader addresses at its end are hidden, because the response's length has already been sent."""
    rewriter = KafkaAddressRewriter(proxied_address, pytest.fail)
    rewriter.on_client_data(request("Fetch", 16))
    responses = answer("Fetch", 16, records=bytes(range(256)) * 400, node_endpoints=leaders)
    rewritten = b""
    for offset in range(0, len(responses), 7000):
        rewritten += rewriter.on_server_data(responses[offset : offset + 7000])
        assert offset - len(rewritten) < 70_000
    assert len(rewritten) == len(responses)
    assert sum(new_byte != old_byte for new_byte, old_byte in zip(rewritten, responses, strict=True)) == leaders
    assert not MESSAGE_CLASSES["Fetch"][1].decode(rewritten, version=16, header=True, framed=True).node_endpoints


def test_clients_are_offered_no_version_that_cannot_be_read() -> None:
    responses = answer("ApiVersions", 3, api_key=FETCH.key, max_version=FETCH.max_version + 1)
    rewritten = decode_frame(MESSAGE_CLASSES["ApiVersions"][1], 3, rewrite(request("ApiVersions", 3), responses))
    assert {api["max_version"] for api in rewritten["api_keys"]} == {FETCH.max_version}


@pytest.mark.parametrize("seed", range(12))
def test_damaged_bytes_pass_and_break_nothing(seed: int) -> None:
    """Every byte arrives unless an address was rewritten."""
    rng = random.Random(seed)
    kind = sorted(MESSAGE_CLASSES)[seed % len(MESSAGE_CLASSES)]
    version = rng.choice(versions(kind))
    messages = request(kind, version), answer(kind, version, node_endpoints=True)
    for _ in range(60):
        moved: list[HostPort] = []
        rewriter = KafkaAddressRewriter(lambda server, moved=moved: moved.append(server) or server, lambda _: None)
        damaged = [bytearray(message * 2) for message in messages]
        for data in rng.choices(damaged, k=3):
            offset = rng.randrange(min(len(data), rng.choice((40, 4000))))
            data[offset : offset + 1] = rng.choice((b"", b"\0", b"\xff", b"\xff" * 9, b"\x7f\xff\xff\xff"))
        for piece in random_chunks(bytes(damaged[0]), rng):
            rewriter.on_client_data(piece)
        rewritten = b"".join(map(rewriter.on_server_data, random_chunks(bytes(damaged[1]), rng))) + rewriter.flush()
        assert moved or rewritten == damaged[1] or kind == "ApiVersions"
