"""How the segments of a watched service become its messages, requests and routes."""

import random
import string
import struct
from ipaddress import ip_address

import pytest
from hypothesis import given, strategies
from msgspec.structs import replace

from raftchaos.common.network.moved_addresses import MOVED_NETWORKS
from raftchaos.common.network.netlink_codec import encode_attribute, encode_message
from raftchaos.probes.results.service_activity import (
    MAX_BODY_SIZES,
    MAX_ROUTES,
    OTHER_ROUTES,
    LinkActivity,
    LinkRole,
    MessageCount,
    RouteActivity,
    size_class,
)
from raftchaos.probes.service.ipc import ReportRequest, TrafficReport
from raftchaos.probes.service.packets import ACK, FIN, PSH, RST, SYN, parse_segments
from raftchaos.probes.service.routes import RouteNames
from tests.support.watched_wire import BROWSER, SETTINGS, SHOP, Connection, Wire

REQUEST = b"GET /items/17?key=secret HTTP/1.1\r\n"
ROUTE = "GET /items/{id}"
INPUT_HOOK = 1
OUTPUT_HOOK = 3


@pytest.fixture
def wire() -> Wire:
    return Wire()


def logged(packet: bytes, hook: int) -> bytes:
    header = encode_attribute(1, struct.pack(">HBx", 0, hook))
    return encode_message(4 << 8, 0, 0, header + encode_attribute(10, "") + encode_attribute(9, packet))


def test_both_versions_of_ip_are_decoded_from_the_services_side() -> None:
    tcp = struct.pack("!HHI4xBB6x", 80, 50_000, 7, 8 << 4, PSH) + bytes(12) + b"HTTP/"
    near, far = ip_address("fd00::1").packed, ip_address("fd00::2").packed
    ipv4 = struct.pack("!BxH5xB2x4s4s", 0x45, 20 + 32 + 900, 6, SHOP, BROWSER) + tcp
    ipv6 = struct.pack("!B3xHBx16s16s", 0x60, 32 + 900, 6, far, near) + tcp
    assert list(parse_segments(logged(ipv4, OUTPUT_HOOK) + logged(ipv6, INPUT_HOOK))) == [
        ((SHOP, 80, BROWSER, 50_000), True, PSH, 7, 900, b"HTTP/"),
        ((near, 50_000, far, 80), False, PSH, 7, 900, b"HTTP/"),
    ]


@given(strategies.sampled_from([b"", b"\x45", b"\x60"]), strategies.binary(max_size=100))
def test_any_packet_can_be_counted(version: bytes, rest: bytes) -> None:
    wire = Wire()
    wire.counter.add(parse_segments(logged(version + rest, INPUT_HOOK)), 0.0)
    wire.report()


def test_a_message_is_counted_once_however_it_is_split_or_repeated(wire: Wire) -> None:
    call = wire.older_call()
    call.send(bytes(10))
    call.sequences[True] -= 10
    call.send(bytes(10))
    call.sequences[True] -= 1
    call.send(bytes(1))  # a keep-alive probe
    wire.now = 0.6
    call.receive(bytes(100), ACK)
    call.sequences[False] += 4000  # segments that the rules do not copy
    call.receive(bytes(900))
    messages = (MessageCount(False, size_class(5000), second_half=1), MessageCount(True, size_class(10), first_half=1))
    link = LinkActivity(LinkRole.DEPENDENCY, 0, messages, longest_wait_ms=600)
    assert wire.report() == TrafficReport(links=(link,), background_calls=1)
    assert wire.report() == TrafficReport()


def test_the_handshake_of_a_connection_begins_when_it_is_accepted(wire: Wire) -> None:
    call = wire.older_call()
    call.send(flags=SYN)
    call.sequences[True] -= 1
    wire.now = 3.0
    call.send(flags=SYN)
    call.receive(flags=SYN | ACK)
    call.send(bytes(10))
    wire.now = 4.1
    call.send(bytes(10))
    (link,) = wire.report().links
    assert link.attempts == 1
    assert [message.in_handshake for message in link.messages] == [False, True]


def test_refusals_are_counted_on_both_kinds_of_link(wire: Wire) -> None:
    call = wire.older_call()
    call.send(flags=SYN)
    call.receive(flags=RST | ACK)
    client = Connection(wire, (SHOP, 80, BROWSER, 50_000))
    client.receive(flags=SYN)
    client.send(flags=RST | ACK)
    assert [(link.role, link.refused) for link in wire.report().links] == [
        (LinkRole.DEPENDENCY, 1),
        (LinkRole.CLIENTS, 1),
    ]


def test_a_syn_at_the_port_of_a_call_is_no_client(wire: Wire) -> None:
    call = wire.older_call()
    call.receive(flags=SYN)
    call.send(flags=RST)
    assert not wire.report().links


def test_a_request_is_pending_until_its_final_answer(wire: Wire) -> None:
    client = wire.client()
    client.receive(REQUEST)
    client.send(b"HTTP/1.1 100 Continue\r\n\r\n")
    wire.older_call().send(bytes(10))
    wire.now = 1.0
    report = wire.report()
    assert (report.routes, report.background_calls) == ((RouteActivity(ROUTE, pending=1, oldest_pending_ms=1000),), 0)
    client.send(b"HTTP/1.1 503 Unavailable\r\n\r\n")
    client.receive(REQUEST)
    client.send(b"HTTP/1.1 404 Not Found\r\n\r\n")
    expected = RouteActivity(ROUTE, good=1, server_errors=1, with_calls=1, total_ms=1000, slowest_ms=1000, declined=1)
    assert wire.report().routes == (replace(expected, with_prompt_calls=1),)


def test_a_call_is_prompt_only_for_the_request_that_has_just_arrived(wire: Wire) -> None:
    client = wire.client()
    client.receive(REQUEST)
    wire.now = 0.5
    wire.older_call().send(bytes(10))
    client.send(b"HTTP/1.1 204 No Content\r\n\r\n")
    (route,) = wire.report().routes
    assert (route.with_calls, route.with_prompt_calls) == (1, 0)


@pytest.mark.parametrize(("is_new", "wait_ms"), [(True, 3000), (False, 0)])
def test_a_timeout_shows_a_slow_server_only_on_a_new_connection(wire: Wire, is_new: bool, wait_ms: int) -> None:
    call = wire.older_call()
    if is_new:
        call.send(flags=SYN)
        call.receive(flags=SYN | ACK)
    call.send(bytes(10))
    wire.now = 3.0
    call.send(flags=FIN | ACK)
    (link,) = wire.report().links
    assert (link.longest_wait_ms, link.abandoned_wait_ms) == (wait_ms, 3000)


def test_a_call_that_is_sent_again_shows_its_wait_without_the_end_of_its_connection(wire: Wire) -> None:
    call = wire.older_call()
    call.send(bytes(10))
    wire.now = 0.2
    call.sequences[True] -= 10
    call.send(bytes(10))
    (link,) = wire.report().links
    assert (link.resent_wait_ms, link.calls) == (200, 1)


WITH_LENGTH = b"HTTP/1.1 200 OK\r\ncontent-length: 10\r\n\r\n"
CHUNKED = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"
GOOD = (1, 0, 0)
BROKEN = (0, 1, 0)
UNVERIFIED = (1, 0, 1)
ANSWERS = {
    "whole": ([WITH_LENGTH + b"01234", b"56789"], GOOD),
    "short": ([WITH_LENGTH, b"01234"], BROKEN),
    "short, with a head in pieces": ([WITH_LENGTH[:17], WITH_LENGTH[17:], b"01234"], BROKEN),
    "whole, with an end that was not copied": ([WITH_LENGTH, 10], GOOD),
    "all chunks": ([CHUNKED, b"2\r\nok\r\n0\r\n", b"\r\n"], GOOD),
    "no last chunk": ([CHUNKED, b"2\r\nok\r\n"], BROKEN),
    "no chunk": ([CHUNKED], BROKEN),
    "trailers": ([CHUNKED, b"0\r\nStatus: ok\r\n\r\n"], UNVERIFIED),
    "chunks that were not copied": ([CHUNKED, 5000], UNVERIFIED),
    "a head that was not copied": ([WITH_LENGTH[:17], 5000], UNVERIFIED),
    "ended by its connection": ([b"HTTP/1.0 200 OK\r\n\r\nok"], GOOD),
    "not modified": ([WITH_LENGTH.replace(b"200", b"304")], GOOD),
}


def counts(wire: Wire) -> tuple[int, int, int]:
    (route,) = wire.report().routes
    return route.good, route.cut_off, route.unverified


def answered_client(wire: Wire, parts: list[bytes | int]) -> Connection:
    """Return a client that has got these parts of an answer. A number stands for bytes that were not copied."""
    client = wire.client()
    client.receive(REQUEST)
    for part in parts:
        if isinstance(part, int):
            client.sequences[True] += part
        else:
            client.send(part)
    return client


@pytest.mark.parametrize("name", ANSWERS)
def test_an_answer_that_breaks_off_is_an_error(wire: Wire, name: str) -> None:
    parts, expected = ANSWERS[name]
    client = answered_client(wire, parts)
    client.send(flags=FIN | ACK)
    assert counts(wire) == expected


BODIES = {
    "a length, before the body": ([WITH_LENGTH], 10),
    "a length in a head that is cut short": ([WITH_LENGTH[:-2], 5000], 10),
    "an empty page": ([WITH_LENGTH.replace(b"10", b"0")], 0),
    "chunks": ([CHUNKED, b"2\r\nok\r\n", b"0\r\n\r\n"], 12),
    "chunks that were not copied": ([CHUNKED, 5000, b"0"], 5001),
    "a body that quotes a length": ([CHUNKED + b"\ncontent-length: 7\r\n", 500, b"0"], 521),
    "a part": ([WITH_LENGTH.replace(b"200", b"206")], None),
    "no content": ([WITH_LENGTH.replace(b"200", b"204")], None),
    "an error page": ([WITH_LENGTH.replace(b"200", b"404")], None),
}


@pytest.mark.parametrize("name", BODIES)
def test_the_body_of_a_success_is_measured_once(wire: Wire, name: str) -> None:
    parts, body_bytes = BODIES[name]
    client = answered_client(wire, parts)
    client.receive(REQUEST)
    (route,) = wire.report().routes
    assert route.body_sizes == (() if body_bytes is None else ((size_class(body_bytes), 1),))


@pytest.mark.parametrize(("flags", "sizes"), [(FIN | ACK, ((size_class(5000), 1),)), (RST, ())])
def test_a_body_without_a_length_ends_with_its_connection(wire: Wire, flags: int, sizes: object) -> None:
    client = wire.client()
    client.receive(REQUEST)
    client.send(b"HTTP/1.0 200 OK\r\n\r\n" + bytes(5000))
    client.send(flags=flags)
    assert wire.report().routes[0].body_sizes == sizes


def test_the_sizes_of_a_route_are_bounded_and_keep_their_range(wire: Wire) -> None:
    client = wire.client()
    for length in (0, *range(100, 5000, 10), 60_000):
        client.receive(REQUEST)
        client.send(WITH_LENGTH.replace(b"10", b"%d" % length))
    sizes = wire.report().routes[0].body_sizes
    assert (len(sizes), sizes[0], sizes[-1]) == (MAX_BODY_SIZES, (0, 1), (size_class(60_000), 1))


def test_the_answer_to_head_has_no_body(wire: Wire) -> None:
    client = wire.client()
    client.receive(REQUEST.replace(b"GET", b"HEAD"))
    client.send(WITH_LENGTH, PSH | FIN | ACK)
    assert counts(wire) == GOOD


def test_a_client_that_leaves_a_download_causes_no_error(wire: Wire) -> None:
    client = wire.client()
    client.receive(REQUEST)
    client.send(WITH_LENGTH)
    client.receive(flags=FIN | ACK)
    client.send(flags=FIN | ACK)
    assert counts(wire) == UNVERIFIED


def test_an_answer_may_break_off_after_it_was_reported(wire: Wire) -> None:
    client = wire.client()
    client.receive(REQUEST)
    client.send(WITH_LENGTH)
    assert counts(wire) == GOOD
    client.send(flags=RST)
    assert counts(wire) == BROKEN


@pytest.mark.parametrize(("status", "declined"), [(204, 0), (302, 1), (304, 0), (429, 1)])
def test_redirects_and_client_errors_are_told_from_successes(wire: Wire, status: int, declined: int) -> None:
    client = wire.client()
    client.receive(REQUEST)
    client.send(b"HTTP/1.1 %d Text\r\n\r\n" % status)
    assert wire.report().routes == (RouteActivity(ROUTE, good=1, declined=declined),)


@pytest.mark.parametrize("flags", [FIN | ACK, RST])
def test_whoever_closes_first_has_ended_the_request(wire: Wire, flags: int) -> None:
    for close in (Connection.send, Connection.receive):
        client = wire.client()
        client.receive(REQUEST)
        wire.now += 1
        close(client, flags=flags)
        client.send(flags=RST)
    assert wire.report().routes == (RouteActivity(ROUTE, cut_off=1, abandoned=1, total_ms=2000, slowest_ms=1000),)


def test_a_probe_of_the_kubelet_is_no_client_that_was_cut_off(wire: Wire) -> None:
    client = wire.client()
    client.receive(b"GET /about HTTP/1.1\r\nHost: 10.88.0.16:8000\r\nUser-Agent: kube-probe/1.34\r\n\r\n")
    client.send(flags=RST)
    assert not wire.report().routes


def test_a_client_may_end_its_stream_with_its_request(wire: Wire) -> None:
    client = wire.client()
    client.receive(REQUEST, PSH | FIN | ACK)
    client.send(b"HTTP/1.0 200 OK\r\n\r\n")
    assert wire.report().routes == (RouteActivity(ROUTE, good=1),)


def test_a_request_that_crosses_the_closing_of_an_idle_connection_is_not_cut_off(wire: Wire) -> None:
    client = wire.client()
    client.send(flags=FIN | ACK)
    client.receive(REQUEST)
    client.send(flags=RST)
    assert not wire.report().routes


def test_another_protocol_has_no_requests(wire: Wire) -> None:
    client = wire.client()
    client.receive(b"GET /config/key\r\n")
    client.send(b"$-1\r\n")
    assert not wire.report().routes


def test_a_request_whose_answer_may_have_been_lost_does_not_hang(wire: Wire) -> None:
    wire.client().receive(REQUEST)
    wire.counter.note_loss()
    report = wire.report()
    assert (report.routes, report.is_incomplete) == ((), True)
    assert not wire.report().is_incomplete


def test_an_open_connection_moves_to_the_dependency_when_its_address_becomes_known(wire: Wire) -> None:
    call = wire.older_call(BROWSER)
    call.send(bytes(10))
    settings = ReportRequest(dependency=frozenset({(BROWSER, 6379)}))
    assert [(link.role, link.port) for link in wire.report(settings).links] == [(LinkRole.SERVER, 6379)]
    call.send(bytes(10))
    assert [link.role for link in wire.report(settings).links] == [LinkRole.DEPENDENCY]


@pytest.mark.parametrize("version", MOVED_NETWORKS)
def test_a_new_address_that_a_fault_gives_out_is_the_dependencys(version: int) -> None:
    network = MOVED_NETWORKS[version]
    addresses = (network[0] - 1, network[0], network[-1], network[-1] + 1)
    assert [SETTINGS.is_dependency(address.packed, 6379) for address in addresses] == [False, True, True, False]
    assert not SETTINGS.is_dependency(network[0].packed, 5432)


@pytest.mark.parametrize(
    ("path", "template"),
    [
        (b"/", "/"),
        (b"/api/v2/sign_in/", "/api/v2/sign_in"),
        (b"/users/alice@example.com/orders/17", "/users/{id}/orders/{id}"),
        (b"/users/alice", "/users/al***"),
        (b"/ann/orders", "/a**/orders"),
        (b"/files/alice.json", "/files/al********"),
        (b"/reset/kXwQpzRt", "/reset/{id}"),
        (b"/reset/abcdefghijklmnopqrstuvwxyz", "/reset/{id}"),
        (b"/shop/Cart/items/add/7", "/shop/Cart/items/add/..."),
        (b"/pulp/api/v3/repositories/file/file/", "/p***/api/v3/repositories/file/file"),
        (b"/api/v1/repos/alice/17/branches/main", "/api/v1/repos/al***/{id}/branches/..."),
        (b"/rpc/getUserProfile", "/rpc/getUserProfile"),
        (b"/auth/request-password-reset", "/auth/request-password-reset"),
        (b"/.well-known/openid-configuration", "/.well-known/openid-configuration"),
        (b"/oauth2/v1beta1/token", "/oauth2/v1beta1/token"),
        (b"/users/shadow/settings", "/users/sh****/settings"),
        (b"/patients/shadow", "/patients/sh****"),
        (b"/wiki/alice-and-the-secret", "/wiki/{id}"),
        (b"/invite/correct-horse-battery-staple", "/invite/{id}"),
        (b"/invite/v2secret", "/invite/{id}"),
        (b"/keys/sk_live_token9", "/keys/{id}"),
        (b"/\xff\x1b[2J", "/{id}"),
    ],
)
def test_a_route_keeps_only_known_words(path: bytes, template: str) -> None:
    assert RouteNames().name(b"GET", path) == f"GET {template}"


def test_an_api_has_as_many_resources_below_its_prefix_as_a_root() -> None:
    names = RouteNames()
    words = "alerts backups carts devices events files groups hosts invoices jobs keys labels"
    paths = [f"/api/v1/{word}" for word in words.split()]
    assert [names.name(b"GET", path.encode()) for path in paths] == [f"GET {path}" for path in paths]


def test_no_random_token_is_shown() -> None:
    generator = random.Random(1)
    for alphabet in (string.ascii_lowercase, string.ascii_letters, string.hexdigits, string.ascii_letters + "-_"):
        for length in [*range(8, 41)] * 20:
            token = "".join(generator.choices(alphabet, k=length))
            assert token[:3] not in RouteNames().name(b"GET", f"/{token}".encode()).removeprefix("GET")


def test_versions_of_an_api_are_different_routes() -> None:
    names = RouteNames()
    paths = (b"/v1/videos/7", b"/v2/videos/7", b"/v2/videos/8")
    assert [names.name(b"GET", path) for path in paths] == ["GET /v1/videos/{id}", *2 * ["GET /v2/videos/{id}"]]


def test_routes_are_bounded_and_keep_their_names() -> None:
    names = RouteNames()
    words = [bytes([letter]) * 3 for letter in range(ord("a"), ord("z"))]
    users = [names.name(b"GET", b"/users/" + word) for word in words]
    assert users[-1] == "GET /users/{id}"
    others = {names.name(b"GET", b"/%b/%b" % (first, second)) for first in words for second in words}
    assert OTHER_ROUTES in others
    assert len(others | set(users)) == MAX_ROUTES
    assert [names.name(b"GET", b"/users/" + word) for word in words] == users
