"""The entry of a search by events: who takes part, what the service gets, and what is reported."""

from __future__ import annotations

import gzip
import random
import re
from collections import Counter
from urllib.parse import quote, unquote

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftchaos import limits
from raftchaos.core.explore.messages import (
    Assignment,
    EndpointAssignment,
    NonParticipantCounts,
    ResponseClass,
    TrialToken,
)
from raftchaos.proxy.engine.commands import DOWNSTREAM, UPSTREAM
from raftchaos.proxy.explore.baggage import ALTERED_TOKEN, TrialHeaderCodec
from raftchaos.proxy.explore.ingress import ParticipantSelector
from raftchaos.proxy.protocols.http1.parser import parse_request
from tests.support.protocols.grpc_wire import GrpcDriver, is_intact_echo
from tests.support.proxy.exploration_driver import (
    NOW,
    OK,
    SEED,
    assignment,
    connection,
    exchange,
    explore,
    get,
    trial_token,
)


def response(body: bytes, status: int = 200) -> bytes:
    return b"HTTP/1.1 %d X\r\nContent-Length: %d\r\n\r\n%s" % (status, len(body), body)


def redirect(to: str) -> bytes:
    return f"HTTP/1.1 303 See Other\r\nLocation: {to}\r\nContent-Length: 0\r\n\r\n".encode()


def chunked(body: bytes) -> bytes:
    chunks = b"".join(b"1\r\n%c\r\n" % byte for byte in body)
    return b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n%s0\r\n\r\n" % chunks


@pytest.mark.parametrize(
    ("header", "lines", "expected"),
    [
        ("baggage", [], ["baggage: {}"]),
        ("baggage", ["Baggage:a = %20b;p, c=d", "baggage: e=f"], ["Baggage:a = %20b;p, c=d,{}", "baggage: e=f"]),
        ("baggage", ["baggage: notraftchaos=1,tool=raftchaos"], ["baggage: notraftchaos=1,tool=raftchaos,{}"]),
        ("baggage", ["baggage: a=b, raftchaos=x;p,c=d", "baggage: raftchaos=y"], ["baggage: a=b,c=d,{}"]),
        ("x-request-id", ["X-Request-ID: 4711"], ["X-Request-ID: 4711-{}"]),
        ("x-request-id", ["X-Request-ID: 4711-raftchaos_old"], ["X-Request-ID: 4711-{}"]),
        ("tracestate", ["traceparent: p", "tracestate: a=b"], ["traceparent: p", "tracestate: {},a=b"]),
    ],
)
def test_the_member_is_added_and_all_else_kept(header: str, lines: list[str], expected: list[str]) -> None:
    entry = explore("shop", header=header)
    exchange(entry, assignment([0, 3]), NOW)
    driver = connection(entry)
    driver.client(get(*lines))
    assert driver.sent[UPSTREAM] == get(*(line.format(trial_token(1, 0, 3, header=header)) for line in expected))
    assert TrialHeaderCodec(header, SEED).read(parse_request(driver.sent[UPSTREAM])) == (1, b"0-3")
    assert entry.effect.report() == {"touched": 1, "participants": 1}


def test_other_headers_get_what_services_pass_on() -> None:
    assert re.fullmatch(r"[\w-]+", trial_token(1, 0, 3, header="x-request-id"))
    added = TrialHeaderCodec("tracestate", SEED).add_token(parse_request(get()), b"m")
    assert re.search(rb"\ntraceparent: 00-[0-9a-f]{32}-[0-9a-f]{16}-00\r\n", bytes(added.fields))  # type: ignore[arg-type]


@st.composite
def spellings(draw: st.DrawFn) -> tuple[str, bytes]:
    """A valid member as somebody outside may disguise it."""
    header = draw(st.sampled_from(["baggage", "x-request-id"]))
    blank = st.sampled_from(["", " ", "\t", "+", "\r\n "])
    text = trial_token(5, 0, header=header).replace("=", draw(blank) + "=" + draw(blank))
    text = draw(st.sampled_from(["", "a=b,", "a=b,\r\n ", "a=b%2C"])) + draw(blank) + text
    for _ in range(draw(st.integers(0, 2))):
        chance = draw(st.randoms(use_true_random=True))
        text = "".join(f"%{ord(one):02x}" if one not in "\r\n " and chance.random() < 0.2 else one for one in text)
    name = draw(st.sampled_from([header, header.upper(), header.replace("-", "_"), header + " "]))
    head = get(f"{header}: first=1", f"{name}:{text}{draw(st.sampled_from(['', ';p', ',z=1']))}", "Last: 1")
    return header, head.replace(b"\r\n", b"\n") if draw(st.booleans()) else head


@given(spellings())
@settings(max_examples=150)
def test_no_member_from_outside_is_obeyed_behind_the_entry(spelled: tuple[str, bytes]) -> None:
    header, head = spelled
    driver = connection(explore("shop", header=header))
    driver.client(head)
    passed = driver.sent[UPSTREAM]
    assert passed.endswith((b"\r\nLast: 1\r\n\r\n", b"\nLast: 1\n\n"))
    assert b": first=1" in passed
    assert not re.search(rb"\n[ \t]+\r?\n", passed), "some take that for the end of the head"
    for name, value in parse_request(passed).headers:
        for text in (value.decode(), unquote(value.decode())):
            if name.lower().replace(b"_", b"-") == header.encode():
                assert TrialHeaderCodec(header, SEED).read(parse_request(get(f"{header}: {text}"))) is None


def test_what_propagators_make_of_a_member_is_intact_and_all_else_rewritten() -> None:
    ours = trial_token(77, 1, 12)
    reader = TrialHeaderCodec("baggage", SEED)

    def read(value: str) -> tuple[int, bytes] | None:
        return reader.read(parse_request(get(f"baggage: {value}")))

    encoded = ours.replace(".", "%2E").replace("-", "%2d")
    for intact in (f"{ours},a=b", f"a=%20 , {ours.replace('=', ' = ')} ;p", encoded, quote(f"a=b,{ours}")):
        assert read(intact) == (77, b"1-12")
    for changed in (ours[:-1], ours[:20], ours.upper(), ours.replace(".77.", ".78."), "raftchaos=redacted"):
        assert read(changed) is ALTERED_TOKEN
    assert read(trial_token(2**63, 1)) is ALTERED_TOKEN  # no report could be read with such a number
    assert read(trial_token(77, 1, seed=8)) is None
    assert reader.read(parse_request(get(f"Referer: /?a,{ours}", target=f"/?a,{ours}"))) is None


@pytest.mark.parametrize("seed", range(8))
def test_no_deal_makes_more_take_part_than_the_document_allows(seed: int) -> None:
    chance = random.Random(seed)
    share = chance.choice([0.01, 0.05, 0.3])
    choosing = ParticipantSelector(share, seed)
    came = Counter[str]()
    took = Counter[str]()
    history = []
    for number in range(3000):
        if number % 100 == 0:
            tickets = (TrialToken(0, ()),) * chance.choice([0, 100, 100])
            choosing.replace([EndpointAssignment(name, chance.choice([0.1, 1.0]), tickets) for name in "abc"])
        name = chance.choices("abcd", [10, 3, 1, 3])[0]
        came[name] += 1
        took[name] += choosing.select(name) is not None
        history.append(took.total())
        assert took.total() <= share * came.total() + 1e-6
        assert took[name] <= max(share, limits.MAX_ENDPOINT_SHARE) * came[name] + 1e-6
    assert max(after - before for before, after in zip(history, history[100:], strict=False)) <= share * 100 + 6
    assert min(took[name] for name in "abc") > 0, "a busy endpoint takes all"


def test_the_share_of_a_hand_is_reached_at_uneven_distances_whatever_the_faults() -> None:
    def chosen(faults: tuple[int, ...]) -> list[int]:
        choosing = ParticipantSelector(0.05, 1)
        found = []
        for number in range(4000):
            if number % 7 == 0:
                choosing.replace([EndpointAssignment("a", 0.05, (TrialToken(number, faults),) * 2)])
            found += [number] * (choosing.select("a") is not None)
        return found

    assert 195 <= len(chosen(())) <= 200
    assert len({number % 20 for number in chosen(())}) > 15
    assert chosen(()) == chosen((1, 2))


def test_tickets_are_used_once_in_their_order_or_given_back() -> None:
    entry = explore("shop")
    exchange(entry, assignment([0], [], [0], [0], endpoint="GET /cart/{id}"), NOW)
    driver = connection(entry)
    probes = ("Raftchaos-Probe: 1", "User-Agent: kube-probe/1.31")
    for lines, target in [
        (probes[:1], "/cart/1"),
        (probes[1:], "/cart/1"),
        ((), "/cart/2?x"),
        ((), "/"),
        ((), "/cart/3"),
    ]:
        driver.client(get(*lines, target=target))
        driver.service(OK)
    seen = exchange(entry, assignment([0], endpoint="GET /cart/{id}", first=9), NOW)
    assert ([one.trial_number for one in seen.outcomes], seen.unused_trial_numbers) == ([1, 2], (3, 4))
    assert seen.endpoints == (NonParticipantCounts("GET /", 1, 0),)
    driver.advance(limits.TRIAL_LIFETIME)
    driver.client(get(target="/cart/4"))
    driver.service(response(b"", 503))
    seen = exchange(entry, None, driver.now)
    assert (seen.outcomes, seen.unused_trial_numbers, seen.endpoints) == (
        (),
        (9,),
        (NonParticipantCounts("GET /cart/{id}", 1, 1),),
    )
    assert driver.cell().proxies["p"].requests == 5, "all but the one with a fault"


@pytest.mark.parametrize(
    ("said", "result"),
    [
        (OK, ResponseClass.SERVED),
        (response(b'{"error": "no such page"}', 404), ResponseClass.LOOKS_WRONG),
        (response(b"", 429), ResponseClass.LOOKS_WRONG),
        (response(b"Sold out", 409), ResponseClass.FAILED),
        (response(b"", 302), ResponseClass.LOOKS_WRONG),
        (redirect("/?Sold out"), ResponseClass.FAILED),
        (b"HTTP/1.1 304 Not Modified\r\n\r\n", ResponseClass.SERVED),
        (response(b"", 500), ResponseClass.FAILED),
        (response(b"<p>Sold out, sorry</p>"), ResponseClass.FAILED),
        (chunked(b"we are Sold out"), ResponseClass.FAILED),
        (response(gzip.compress(b"we are Sold out" * 1000)), ResponseClass.FAILED),
        (response(b" " * 5000 + b"Sold out"), ResponseClass.SERVED),
        (response(b'{"id": 7, "error": "no stock"}'), ResponseClass.LOOKS_WRONG),
        (chunked(b'{"data":null,"errors":[{"message":"x"}]}'), ResponseClass.LOOKS_WRONG),
        (response(b'{"ok": false}'), ResponseClass.LOOKS_WRONG),
        (response(b"Error: no stock"), ResponseClass.LOOKS_WRONG),
        (response(b"<html><title>Service Unavailable</title>"), ResponseClass.LOOKS_WRONG),
        (response(b'{"error": null, "errors": [ ], "ok": true}'), ResponseClass.SERVED),
        (response(b'{"error": "", "jobs": [{"error": "disk full"}]}'), ResponseClass.SERVED),
        (response(b"<title>Error handling in Python</title>"), ResponseClass.SERVED),
    ],
)
@pytest.mark.parametrize("piece", [9, 10_000])
def test_what_became_of_a_request(said: bytes, result: ResponseClass, piece: int) -> None:
    entry = explore("shop", error_texts=("Sold out",), late_ms=500.0)
    exchange(entry, assignment([0], [0]), NOW)
    driver = connection(entry)
    for seconds in (0.25, 0.75):
        driver.client(get())
        driver.advance(seconds)
        for start in range(0, len(said), piece):
            driver.service(said[start : start + piece])
    late = ResponseClass.FAILED if result is ResponseClass.FAILED else ResponseClass.LATE
    assert [(one.result, one.duration_ms) for one in exchange(entry, None, NOW).outcomes] == [
        (result, 250),
        (late, 750),
    ]
    assert driver.sent[DOWNSTREAM] == said * 2
    assert not driver.cell().proxies


def test_redirects_are_alike_if_only_identifiers_differ() -> None:
    entry = explore("shop")
    exchange(entry, assignment([], [], [], []), NOW)
    driver = connection(entry)
    for to in ("/order/7?key=a", "/order/8?key=b", "/order/8?error=b", "/sorry"):
        driver.client(get())
        driver.service(redirect(to))
    forms = [one.fingerprint for one in exchange(entry, None, NOW).outcomes]
    assert [forms.index(form) for form in forms] == [0, 0, 2, 3]


def test_the_entry_says_which_tickets_may_still_be_under_way() -> None:
    entry = explore("shop")
    exchange(entry, assignment([0], [0]), NOW)
    slow = connection(entry)
    quick = connection(entry)
    slow.client(get())
    quick.client(get())
    quick.service(OK)
    assert exchange(entry, None, NOW).oldest_open_trial == 1
    slow.service(OK)
    assert (exchange(entry, None, NOW).oldest_open_trial or 0) > 2


@pytest.mark.parametrize("who", [UPSTREAM, DOWNSTREAM])
def test_a_request_has_failed_when_its_client_gives_up_or_the_service_breaks_off(who: int) -> None:
    entry = explore("shop")
    exchange(entry, assignment([0]), NOW)
    driver = connection(entry)
    driver.client(get())
    driver.advance(0.5)
    driver.eof(who)
    driver.advance(0.25)
    if who == UPSTREAM:
        driver.service(OK)
    driver.eof(1 - who)
    assert [(one.result, one.duration_ms) for one in exchange(entry, None, NOW).outcomes] == [
        (ResponseClass.FAILED, 500)
    ]


def test_a_request_that_hangs_is_reported_once_and_the_judge_does_not_see_it_wait() -> None:
    entry = explore("shop", late_ms=1000.0)
    exchange(entry, assignment([0]), NOW)
    driver = connection(entry)
    driver.client(get())
    driver.advance(limits.TRIAL_GRACE_SECONDS)
    assert not exchange(entry, Assignment(), driver.now).outcomes
    assert not driver.cell().proxies
    driver.advance(1.25)
    assert [one.result for one in exchange(entry, None, driver.now).outcomes] == [ResponseClass.LATE]
    driver.service(OK)
    assert not exchange(entry, None, driver.now).outcomes


def test_a_report_is_bounded_however_many_endpoints_there_are() -> None:
    entry = explore("shop")
    driver = connection(entry)
    for number in range(1100):
        driver.client(get(target=f"/page{number}"))
        driver.service(OK)
    endpoints = exchange(entry, None, NOW).endpoints
    assert (len(endpoints), sum(one.requests for one in endpoints)) == (65, 1100)


def test_calls_of_grpc_take_part() -> None:
    entry = explore("shop")
    exchange(entry, assignment([0], endpoint="POST /shop.Cart/Add"), NOW)
    wire = GrpcDriver(*entry.active_parts(NOW))
    for path in ("/shop.Cart/Add", "/shop.Cart/Add", "/grpc.health.v1.Health/Check"):
        assert is_intact_echo(wire.unary(path, baggage=f"a=b,{trial_token(9, 0)}"), b"q")
    assert [call.head["baggage"] for call in wire.got[1].values()] == [f"a=b,{trial_token(1, 0)}", "a=b", "a=b"]
    seen = exchange(entry, None, NOW)
    assert [(one.trial_number, one.result) for one in seen.outcomes] == [(1, ResponseClass.SERVED)]
    assert seen.endpoints == (NonParticipantCounts("POST /shop.Cart/Add", 1, 0),)
    assert wire.driver.cell().proxies["p"].requests == 2


def test_the_hand_of_a_family_is_for_its_endpoints_that_have_none() -> None:
    choosing = ParticipantSelector(1.0, SEED)
    hands = [
        EndpointAssignment("GET /p/{any}", 1.0, (TrialToken(1, ()), TrialToken(2, ()))),
        EndpointAssignment("GET /p/all", 1.0, (TrialToken(3, ()),)),
    ]
    choosing.replace(hands)
    names = "POST /p/hat", "GET /q/hat", "", "GET /p/all", "GET /p/all", "GET /p/hat", "GET /p/shoe"
    assert [one and one.number for one in map(choosing.select, names)] == [None, None, None, 3, None, 1, 2]
