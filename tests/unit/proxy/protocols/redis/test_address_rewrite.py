"""Tests that only the announced addresses in Redis replies are rewritten, in any chunking."""

import random
from collections.abc import Callable

import pytest

from raftchaos.common import limits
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
            return head.encode() + b"".join(resp(element, version) for pair in value.items() for element in pair)
    assert isinstance(value, list)
    return b"*%d\r\n" % len(value) + b"".join(resp(element, version) for element in value)


def verbatim_text(text: str, version: int) -> object:
    return text if version == 2 else f"={len(text) + 4}\r\ntxt:{text}\r\n".encode()


ANNOUNCED: dict[str, Callable[[str, int, int], object]] = {
    "CLUSTER SLOTS": lambda host, port, _: [
        [0, 9, [host, port, ID, {}], [host, port + 1, ID, {"hostname": host}]],
        [10, 11, [host, port, ID]],
    ],
    "cluster shards": lambda host, port, _: [
        {"slots": [0, 9], "nodes": [{"id": ID, "port": port, "ip": host, "endpoint": host}]}
    ],
    "CLUSTER NODES": lambda host, port, version: verbatim_text(
        f"{ID} {host}:{port}@1 myself\n{ID} {host}:{port + 1}@2,{host} slave\n{ID} :0@0 x\n", version
    ),
    f"CLUSTER REPLICAS {ID}": lambda host, port, _: [f"{ID} {host}:{port}@1 slave"],
    "SENTINEL get-master-addr-by-name shop": lambda host, port, _: [host, str(port)],
    "SENTINEL masters": lambda host, port, _: [{"name": "shop", "ip": host, "port": str(port), "runid": ID}],
    "SENTINEL sentinels shop": lambda host, port, _: [{"name": ID, "ip": host, "port": str(port), "runid": ID}] * 2,
    "GET moved": lambda host, port, _: f"-MOVED 12 {host}:{port}\r\n".encode(),
    "GET asked": lambda host, port, _: f"-ASK 12 {host}:{port}\r\n".encode(),
}


@pytest.mark.parametrize("seed", range(40))
def test_announced_addresses_change_and_stored_ones_do_not(seed: int) -> None:
    """Applications may store values that look like any kind of announcement."""
    rng = random.Random(seed)
    problems = []
    rewriter = RedisAddressRewriter(proxied_address, problems.append)
    version = rng.choice((2, 3))
    for _ in range(8):
        commands = replies = expected = b""
        for command in rng.choices(list(ANNOUNCED), k=rng.randint(1, 4)):
            server = rng.choice(("10.0.0.7", "redis-0.shop", "fd00::7")), rng.randint(7000, 7005)
            original, rewritten = (
                resp(ANNOUNCED[command](*address, version), version) for address in (server, proxied_address(server))
            )
            if rng.random() < 0.4:
                command = "GET stored"
                original = resp(original.decode(), version) if original[:1] == b"-" else original
                rewritten = original
            pushed = b">2\r\n$10\r\ninvalidate\r\n_\r\n" * (version == 3 and rng.random() < 0.3)
            commands = commands + redis_command(*command.split())
            replies = replies + pushed + original
            expected = expected + pushed + rewritten
        for piece in random_chunks(commands, rng):
            rewriter.on_client_data(piece)
        assert b"".join(map(rewriter.on_server_data, random_chunks(replies, rng))) == expected
    assert problems == []


def test_a_subscriber_may_send_commands_on_the_same_connection() -> None:
    rewriter = RedisAddressRewriter(proxied_address, pytest.fail)
    rewriter.on_client_data(
        redis_command("SUBSCRIBE", "+switch-master", "news") + redis_command("SENTINEL", "get-master-addr-by-name", "a")
    )

    def server_output(host: str, port: int) -> bytes:
        event = resp(["message", "+switch-master", f"a {host} {port} {host} {port + 1}"], 3)
        other = resp(["message", "news", "a 10.0.0.7 7000 10.0.0.7 7001"], 3)
        return b">" + event[1:] + resp([host, str(port)], 3) + b">" + other[1:] + resp(["10.0.0.7", "7000"], 3)

    assert b"".join(
        map(rewriter.on_server_data, random_chunks(server_output("10.0.0.7", 7000), random.Random(1)))
    ) == server_output("proxy.example", 17000)


def test_an_endless_reply_is_not_buffered() -> None:
    problems: list[str] = []
    rewriter = RedisAddressRewriter(proxied_address, problems.append)
    piece = b"x" * 2**20
    rewriter.on_client_data(redis_command("CLUSTER", "NODES"))
    relayed_bytes = len(rewriter.on_server_data(b"$999999999\r\n"))
    for _ in range(8):
        relayed_bytes += len(rewriter.on_server_data(piece))
        assert len(rewriter.buffer) <= limits.MAX_REWRITE_BYTES
    assert relayed_bytes == 12 + 8 * 2**20
    assert "real addresses" in problems[0]


@pytest.mark.parametrize("seed", range(20))
def test_damaged_bytes_pass_and_break_nothing(seed: int) -> None:
    """Every byte arrives unless an address was rewritten."""
    rng = random.Random(seed)
    for command in rng.choices(list(ANNOUNCED), k=40):
        moved: list[HostPort] = []
        rewriter = RedisAddressRewriter(lambda server, moved=moved: moved.append(server) or server, lambda _: None)
        damaged = [
            bytearray(redis_command(*command.split())),
            bytearray(resp(ANNOUNCED[command]("10.0.0.7", 7000, 3), 3) * 2),
        ]
        for data in rng.choices(damaged, k=3):
            offset = rng.randrange(len(data))
            data[offset : offset + rng.randint(0, 2)] = rng.choice((b"", b"\r\n", b"*9999999999", b"-", b"\xff", b"$"))
        for piece in random_chunks(bytes(damaged[0]), rng):
            rewriter.on_client_data(piece)
        relayed = b"".join(map(rewriter.on_server_data, random_chunks(bytes(damaged[1]), rng))) + rewriter.flush()
        assert moved or relayed == damaged[1]
