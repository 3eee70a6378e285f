"""Of all that Redis says, exactly the announced addresses change, however the bytes are cut."""

from __future__ import annotations

import random
from collections.abc import Callable

import pytest

from raftchaos import limits
from raftchaos.proxy.protocols.address_rewrite import HostPort
from raftchaos.proxy.protocols.redis.address_rewrite import RedisAddressRewriter
from tests.support.protocols.address_rewriting import proxied_address
from tests.support.protocols.chunking import random_chunks
from tests.support.protocols.redis_wire import redis_command

ID = "0123456789" * 4


def resp(value: object, version: int) -> bytes:
    match value:
        case bytes():
            return value
        case int():
            return b":%d\r\n" % value
        case str():
            return f"${len(value)}\r\n{value}\r\n".encode()
        case dict():
            head = f"%{len(value)}\r\n" if version == 3 else f"*{2 * len(value)}\r\n"
            return head.encode() + b"".join(resp(one, version) for pair in value.items() for one in pair)
    assert isinstance(value, list)
    return b"*%d\r\n" % len(value) + b"".join(resp(one, version) for one in value)


def lines(text: str, version: int) -> object:
    return text if version == 2 else f"={len(text) + 4}\r\ntxt:{text}\r\n".encode()


ANNOUNCED: dict[str, Callable[[str, int, int], object]] = {
    "CLUSTER SLOTS": lambda h, p, _: [[0, 9, [h, p, ID, {}], [h, p + 1, ID, {"hostname": h}]], [10, 11, [h, p, ID]]],
    "cluster shards": lambda h, p, _: [{"slots": [0, 9], "nodes": [{"id": ID, "port": p, "ip": h, "endpoint": h}]}],
    "CLUSTER NODES": lambda h, p, v: lines(f"{ID} {h}:{p}@1 myself\n{ID} {h}:{p + 1}@2,{h} slave\n{ID} :0@0 x\n", v),
    f"CLUSTER REPLICAS {ID}": lambda h, p, _: [f"{ID} {h}:{p}@1 slave"],
    "SENTINEL get-master-addr-by-name shop": lambda h, p, _: [h, str(p)],
    "SENTINEL masters": lambda h, p, _: [{"name": "shop", "ip": h, "port": str(p), "runid": ID}],
    "SENTINEL sentinels shop": lambda h, p, _: [{"name": ID, "ip": h, "port": str(p), "runid": ID}] * 2,
    "GET moved": lambda h, p, _: f"-MOVED 12 {h}:{p}\r\n".encode(),
    "GET asked": lambda h, p, _: f"-ASK 12 {h}:{p}\r\n".encode(),
}


@pytest.mark.parametrize("seed", range(40))
def test_announced_addresses_change_and_stored_ones_do_not(seed: int) -> None:
    """Applications store values of every form that an announcement has."""
    chance = random.Random(seed)
    complaints = []
    rewriter = RedisAddressRewriter(proxied_address, complaints.append)
    version = chance.choice((2, 3))
    for _ in range(8):
        asked = said = wanted = b""
        for words in chance.choices(list(ANNOUNCED), k=chance.randint(1, 4)):
            server = chance.choice(("10.0.0.7", "redis-0.shop", "fd00::7")), chance.randint(7000, 7005)
            true, ours = (
                resp(ANNOUNCED[words](*place, version), version) for place in (server, proxied_address(server))
            )
            if chance.random() < 0.4:
                words = "GET stored"
                true = resp(true.decode(), version) if true[:1] == b"-" else true
                ours = true
            pushed = b">2\r\n$10\r\ninvalidate\r\n_\r\n" * (version == 3 and chance.random() < 0.3)
            asked = asked + redis_command(*words.split())
            said = said + pushed + true
            wanted = wanted + pushed + ours
        for piece in random_chunks(asked, chance):
            rewriter.on_client_data(piece)
        assert b"".join(map(rewriter.on_server_data, random_chunks(said, chance))) == wanted
    assert complaints == []


def test_a_subscriber_may_ask_on_the_same_connection() -> None:
    rewriter = RedisAddressRewriter(proxied_address, pytest.fail)
    rewriter.on_client_data(
        redis_command("SUBSCRIBE", "+switch-master", "news") + redis_command("SENTINEL", "get-master-addr-by-name", "a")
    )

    def told(host: str, port: int) -> bytes:
        event = resp(["message", "+switch-master", f"a {host} {port} {host} {port + 1}"], 3)
        other = resp(["message", "news", "a 10.0.0.7 7000 10.0.0.7 7001"], 3)
        return b">" + event[1:] + resp([host, str(port)], 3) + b">" + other[1:] + resp(["10.0.0.7", "7000"], 3)

    assert b"".join(map(rewriter.on_server_data, random_chunks(told("10.0.0.7", 7000), random.Random(1)))) == told(
        "proxy.example", 17000
    )


def test_an_endless_answer_is_not_held() -> None:
    complaints: list[str] = []
    rewriter = RedisAddressRewriter(proxied_address, complaints.append)
    piece = b"x" * 2**20
    rewriter.on_client_data(redis_command("CLUSTER", "NODES"))
    got = len(rewriter.on_server_data(b"$999999999\r\n"))
    for _ in range(8):
        got += len(rewriter.on_server_data(piece))
        assert len(rewriter.buffer) <= limits.MAX_REWRITE_BYTES
    assert got == 12 + 8 * 2**20
    assert "real addresses" in complaints[0]


@pytest.mark.parametrize("seed", range(20))
def test_damaged_bytes_pass_and_break_nothing(seed: int) -> None:
    """Where no address is found, every byte arrives."""
    chance = random.Random(seed)
    for words in chance.choices(list(ANNOUNCED), k=40):
        moved: list[HostPort] = []
        rewriter = RedisAddressRewriter(lambda server, moved=moved: moved.append(server) or server, lambda _: None)
        both = [bytearray(redis_command(*words.split())), bytearray(resp(ANNOUNCED[words]("10.0.0.7", 7000, 3), 3) * 2)]
        for data in chance.choices(both, k=3):
            at = chance.randrange(len(data))
            data[at : at + chance.randint(0, 2)] = chance.choice((b"", b"\r\n", b"*9999999999", b"-", b"\xff", b"$"))
        for piece in random_chunks(bytes(both[0]), chance):
            rewriter.on_client_data(piece)
        got = b"".join(map(rewriter.on_server_data, random_chunks(bytes(both[1]), chance))) + rewriter.flush()
        assert moved or got == both[1]
