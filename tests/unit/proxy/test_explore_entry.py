"""Tests of an exploration's entry proxy: which requests take part, what the service gets, and what is reported."""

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
    TokenKey,
    TrialToken,
)
from raftchaos.proxy.engine.commands import DOWNSTREAM, UPSTREAM
from raftchaos.proxy.explore.baggage import ALTERED_TOKEN
from raftchaos.proxy.explore.ingress import ParticipantSelector
from raftchaos.proxy.protocols.http1.parser import parse_request
from tests.support.protocols.grpc_wire import GrpcDriver, is_intact_echo
from tests.support.proxy.exploration_driver import (
    NOW,
    OK,
    SEED,
    TOKEN_SECONDS,
    assignment,
    codec,
    connection,
    exchange,
    explore,
    get,
    trial_token,
)


def response(body: bytes, status: int = 200) -> bytes:
    return b"HTTP/1.1 %d X\r\nContent-Length: %d\r\n\r\n%s" % (status, len(body), body)


def redirect(location: str) -> bytes:
    return f"HTTP/1.1 303 See Other\r\nLocation: {location}\r\nContent-Length: 0\r\n\r\n".encode()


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
def test_the_trial_token_is_added_and_all_else_is_kept(header: str, lines: list[str], expected: list[str]) -> None:
    entry = explore("shop", header=header)
    exchange(entry, assignment([0, 3]), NOW)
    driver = connection(entry)
    driver.client(get(*lines))
    assert driver.sent[UPSTREAM] == get(*(line.format(trial_token(1, 0, 3, header=header)) for line in expected))
    assert codec(header).read(parse_request(driver.sent[UPSTREAM]), NOW) == (1, b"0-3")
    assert entry.effect.report() == {"touched": 1, "participants": 1}


def test_tokens_in_other_headers_have_a_form_that_services_propagate() -> None:
    assert re.fullmatch(r"[\w-]+", trial_token(1, 0, 3, header="x-request-id"))
    added = codec("tracestate").add_token(parse_request(get()), b"m")
    assert re.search(rb"\ntraceparent: 00-[0-9a-f]{32}-[0-9a-f]{16}-00\r\n", bytes(added.fields))  # type: ignore[arg-type]


@st.composite
def spellings(draw: st.DrawFn) -> tuple[str, bytes]:
    """Generate a valid trial token, disguised as an outside client might disguise it."""
    header = draw(st.sampled_from(["baggage", "x-request-id"]))
    blank = st.sampled_from(["", " ", "\t", "+", "\r\n "])
    text = trial_token(5, 0, header=header).replace("=", draw(blank) + "=" + draw(blank))
    text = draw(st.sampled_from(["", "a=b,", "a=b,\r\n ", "a=b%2C"])) + draw(blank) + text
    for _ in range(draw(st.integers(0, 2))):
        rng = draw(st.randoms(use_true_random=True))
        text = "".join(f"%{ord(char):02x}" if char not in "\r\n " and rng.random() < 0.2 else char for char in text)
    name = draw(st.sampled_from([header, header.upper(), header.replace("-", "_"), header + " "]))
    head = get(f"{header}: first=1", f"{name}:{text}{draw(st.sampled_from(['', ';p', ',z=1']))}", "Last: 1")
    return header, head.replace(b"\r\n", b"\n") if draw(st.booleans()) else head


@given(spellings())
@settings(max_examples=150)
def test_no_token_from_outside_is_honored_behind_the_entry(spelling: tuple[str, bytes]) -> None:
    header, head = spelling
    driver = connection(explore("shop", header=header))
    driver.client(head)
    passed = driver.sent[UPSTREAM]
    assert passed.endswith((b"\r\nLast: 1\r\n\r\n", b"\nLast: 1\n\n"))
    assert b": first=1" in passed
    assert not re.search(rb"\n[ \t]+\r?\n", passed), "some servers take a blank line for the end of the head"
    for name, value in parse_request(passed).headers:
        for text in (value.decode(), unquote(value.decode())):
            if name.lower().replace(b"_", b"-") == header.encode():
                assert codec(header).read(parse_request(get(f"{header}: {text}")), NOW) is None


def test_a_reencoded_token_is_intact_and_any_other_change_is_detected() -> None:
    token = trial_token(77, 1, 12)
    reader = codec()

    def read(value: str) -> tuple[int, bytes] | None:
        return reader.read(parse_request(get(f"baggage: {value}")), NOW)

    encoded = token.replace(".", "%2E").replace("-", "%2d")
    for intact in (f"{token},a=b", f"a=%20 , {token.replace('=', ' = ')} ;p", encoded, quote(f"a=b,{token}")):
        assert read(intact) == (77, b"1-12")
    for changed in (token[:-1], token[:20], token.upper(), token.replace(".77.", ".78."), "raftchaos=redacted"):
        assert read(changed) is ALTERED_TOKEN
    assert read(trial_token(2**63, 1)) is ALTERED_TOKEN  # A report could not hold this number.
    assert read(trial_token(77, 1, seed=8)) is None
    assert reader.read(parse_request(get(f"Referer: /?a,{token}", target=f"/?a,{token}")), NOW) is None


def test_only_an_unexpired_token_with_the_leaders_signature_gets_a_fault() -> None:
    def gets_fault(token: str, seconds_later: float = 0) -> bool:
        driver = connection(stock)
        driver.now += seconds_later
        driver.client(get(f"baggage: {token}"))
        return not driver.sent[UPSTREAM]

    stock = explore("stock")
    token = trial_token(1, 0)
    next_key = TokenKey(b"n" * 32, age=0.0)
    assert gets_fault(token, TOKEN_SECONDS - 1)
    assert not gets_fault(token, TOKEN_SECONDS)
    assert not gets_fault(token.replace(f".{TOKEN_SECONDS}.", ".99."))
    assert not gets_fault(trial_token(1, 0, key=next_key))

    exchange(stock, Assignment(key=next_key), NOW)
    assert gets_fault(trial_token(1, 0, key=next_key))
    assert gets_fault(token), "a request that began under the previous leader may still be in flight"


@pytest.mark.parametrize("seed", range(8))
def test_no_assignment_selects_more_participants_than_the_document_allows(seed: int) -> None:
    rng = random.Random(seed)
    share = rng.choice([0.01, 0.05, 0.3])
    selector = ParticipantSelector(share, seed)
    arrived = Counter[str]()
    selected = Counter[str]()
    history = []
    for number in range(3000):
        if number % 100 == 0:
            tokens = (TrialToken(0, ()),) * rng.choice([0, 100, 100])
            selector.replace([EndpointAssignment(name, rng.choice([0.1, 1.0]), tokens) for name in "abc"])
        name = rng.choices("abcd", [10, 3, 1, 3])[0]
        arrived[name] += 1
        selected[name] += selector.select(name) is not None
        history.append(selected.total())
        assert selected.total() <= share * arrived.total() + 1e-6
        assert selected[name] <= max(share, limits.MAX_ENDPOINT_SHARE) * arrived[name] + 1e-6
    assert max(after - before for before, after in zip(history, history[100:], strict=False)) <= share * 100 + 6
    assert min(selected[name] for name in "abc") > 0, "a busy endpoint must not starve the others"


def test_the_assigned_share_is_reached_at_irregular_intervals_whatever_the_faults() -> None:
    def chosen(faults: tuple[int, ...]) -> list[int]:
        selector = ParticipantSelector(0.05, 1)
        numbers = []
        for number in range(4000):
            if number % 7 == 0:
                selector.replace([EndpointAssignment("a", 0.05, (TrialToken(number, faults),) * 2)])
            numbers += [number] * (selector.select("a") is not None)
        return numbers

    assert 195 <= len(chosen(())) <= 200
    assert len({number % 20 for number in chosen(())}) > 15
    assert chosen(()) == chosen((1, 2))


def test_trials_are_used_once_in_order_or_returned() -> None:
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
    report = exchange(entry, assignment([0], endpoint="GET /cart/{id}", first=9), NOW)
    assert ([outcome.trial_number for outcome in report.outcomes], report.unused_trial_numbers) == ([1, 2], (3, 4))
    assert report.endpoints == (NonParticipantCounts("GET /", 1, 0),)
    driver.advance(limits.TRIAL_LIFETIME)
    driver.client(get(target="/cart/4"))
    driver.service(response(b"", 503))
    report = exchange(entry, None, driver.now)
    assert (report.outcomes, report.unused_trial_numbers, report.endpoints) == (
        (),
        (9,),
        (NonParticipantCounts("GET /cart/{id}", 1, 1),),
    )
    assert driver.cell().proxies["p"].requests == 5, "all but the one with a fault"


@pytest.mark.parametrize(
    ("reply", "result"),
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
@pytest.mark.parametrize("chunk_size", [9, 10_000])
def test_responses_are_classified(reply: bytes, result: ResponseClass, chunk_size: int) -> None:
    entry = explore("shop", error_texts=("Sold out",), late_ms=500.0)
    exchange(entry, assignment([0], [0]), NOW)
    driver = connection(entry)
    for seconds in (0.25, 0.75):
        driver.client(get())
        driver.advance(seconds)
        for start in range(0, len(reply), chunk_size):
            driver.service(reply[start : start + chunk_size])
    late = ResponseClass.FAILED if result is ResponseClass.FAILED else ResponseClass.LATE
    assert [(outcome.result, outcome.duration_ms) for outcome in exchange(entry, None, NOW).outcomes] == [
        (result, 250),
        (late, 750),
    ]
    assert driver.sent[DOWNSTREAM] == reply * 2
    assert not driver.cell().proxies


def test_redirects_are_alike_if_only_identifiers_differ() -> None:
    entry = explore("shop")
    exchange(entry, assignment([], [], [], []), NOW)
    driver = connection(entry)
    for location in ("/order/7?key=a", "/order/8?key=b", "/order/8?error=b", "/sorry"):
        driver.client(get())
        driver.service(redirect(location))
    fingerprints = [outcome.fingerprint for outcome in exchange(entry, None, NOW).outcomes]
    assert [fingerprints.index(fingerprint) for fingerprint in fingerprints] == [0, 0, 2, 3]


def test_the_entry_reports_the_oldest_open_trial() -> None:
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


@pytest.mark.parametrize("closing_side", [UPSTREAM, DOWNSTREAM])
def test_a_request_has_failed_when_its_client_gives_up_or_the_service_breaks_off(closing_side: int) -> None:
    entry = explore("shop")
    exchange(entry, assignment([0]), NOW)
    driver = connection(entry)
    driver.client(get())
    driver.advance(0.5)
    driver.eof(closing_side)
    driver.advance(0.25)
    if closing_side == UPSTREAM:
        driver.service(OK)
    driver.eof(1 - closing_side)
    assert [(outcome.result, outcome.duration_ms) for outcome in exchange(entry, None, NOW).outcomes] == [
        (ResponseClass.FAILED, 500)
    ]


def test_a_hanging_request_is_reported_once_and_left_out_of_the_traffic_statistics() -> None:
    entry = explore("shop", late_ms=1000.0)
    exchange(entry, assignment([0]), NOW)
    driver = connection(entry)
    driver.client(get())
    driver.advance(limits.TRIAL_GRACE_SECONDS)
    assert not exchange(entry, Assignment(), driver.now).outcomes
    assert not driver.cell().proxies
    driver.advance(1.25)
    assert [outcome.result for outcome in exchange(entry, None, driver.now).outcomes] == [ResponseClass.LATE]
    driver.service(OK)
    assert not exchange(entry, None, driver.now).outcomes


def test_a_report_is_bounded_however_many_endpoints_there_are() -> None:
    entry = explore("shop")
    driver = connection(entry)
    for number in range(1100):
        driver.client(get(target=f"/page{number}"))
        driver.service(OK)
    endpoints = exchange(entry, None, NOW).endpoints
    assert (len(endpoints), sum(counts.requests for counts in endpoints)) == (65, 1100)


def test_grpc_calls_take_part() -> None:
    entry = explore("shop")
    exchange(entry, assignment([0], endpoint="POST /shop.Cart/Add"), NOW)
    grpc = GrpcDriver(*entry.active_parts(NOW))
    for path in ("/shop.Cart/Add", "/shop.Cart/Add", "/grpc.health.v1.Health/Check"):
        assert is_intact_echo(grpc.unary(path, baggage=f"a=b,{trial_token(9, 0)}"), b"q")
    assert [call.head["baggage"] for call in grpc.got[1].values()] == [f"a=b,{trial_token(1, 0)}", "a=b", "a=b"]
    report = exchange(entry, None, NOW)
    assert [(outcome.trial_number, outcome.result) for outcome in report.outcomes] == [(1, ResponseClass.SERVED)]
    assert report.endpoints == (NonParticipantCounts("POST /shop.Cart/Add", 1, 0),)
    assert grpc.driver.cell().proxies["p"].requests == 2


def test_a_wildcard_assignment_serves_endpoints_without_their_own() -> None:
    selector = ParticipantSelector(1.0, SEED)
    assignments = [
        EndpointAssignment("GET /p/{any}", 1.0, (TrialToken(1, ()), TrialToken(2, ()))),
        EndpointAssignment("GET /p/all", 1.0, (TrialToken(3, ()),)),
    ]
    selector.replace(assignments)
    names = "POST /p/hat", "GET /q/hat", "", "GET /p/all", "GET /p/all", "GET /p/hat", "GET /p/shoe"
    assert [token and token.number for token in map(selector.select, names)] == [None, None, None, 3, None, 1, 2]
