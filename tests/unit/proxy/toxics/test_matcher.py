"""Tests of how matchers and sticky samples select the requests that a fault affects."""

import pytest

from raftchaos.proxy.commands import Reset
from raftchaos.proxy.toxics.toxic import TrafficFault
from tests.support.protocols.grpc_wire import GrpcDriver
from tests.support.protocols.http_wire import GET, exchange
from tests.support.proxy.engine_driver import EngineDriver, fault
from tests.support.proxy.process_driver import request


def is_affected(traffic_fault: TrafficFault, sent: bytes, address: str = "192.0.2.1") -> bool:
    before = traffic_fault.effect.report()["affected"]
    exchange(EngineDriver([traffic_fault], address=address), sent)
    return traffic_fault.effect.report()["affected"] > before


@pytest.mark.parametrize(
    ("match", "hit", "missed"),
    [
        ({"method": ["GET", "put"]}, [GET, request("PUT", "/")], [request("POST", "/")]),
        ({"path": "/api/*"}, [request("GET", "/api/a/b?c=/d"), request("GET", "/%61pi/x")], [request("GET", "/ap")]),
        ({"path": ["*.png", "/b"]}, [request("GET", "/a.png"), request("GET", "/b")], [request("GET", "/b/")]),
        ({"header": {"x-user": "a*"}}, [request("GET", "/", X_User="ann")], [GET, request("GET", "/", X_User="bob")]),
        (
            {"header": {"x-user": "J\xfcr*"}},
            [request("GET", "/", X_User="J\xfcrgen"), GET[:-2] + b"X-User: J\xfcrgen\r\n\r\n"],
            [request("GET", "/", X_User="J\xc3\xbcrgen")],
        ),
        (
            {"query": {"q": "\xfc"}},
            [request("GET", "/?q=\xfc"), request("GET", "/?q=%C3%BC")],
            [request("GET", "/?q=u")],
        ),
        ({"query": {"q": "1"}}, [request("GET", "/?p=2&q=1")], [request("GET", "/?q=2"), request("GET", "/?p=1")]),
        ({"query": {"q": "*"}}, [request("GET", "/?q=")], [GET]),
        ({"bodyBytes": {"min": 5}}, [request("POST", "/", b"12345")], [request("POST", "/", b"1234"), GET]),
        ({"bodyBytes": {"max": 5}}, [request("POST", "/", b"12345"), GET], [request("POST", "/", b"123456")]),
        ({"bodyBytes": {"max": 5}}, [], [request("POST", "/", b"123", chunked=True)]),
        ({"method": "GET", "path": "/a"}, [request("GET", "/a")], [GET, request("POST", "/a")]),
    ],
)
def test_all_fields_must_match_and_any_value_of_a_list_may(match, hit, missed) -> None:
    error = fault("http_error", match=match)
    assert all(is_affected(error, sent) for sent in hit)
    assert not any(is_affected(error, sent) for sent in missed)


def test_matching_the_client() -> None:
    error = fault("http_error", match={"clientAddress": ["10.1.0.0/16", "2001:db8::7"]})
    assert is_affected(error, GET, "10.1.255.255")
    assert is_affected(error, GET, "::ffff:10.1.0.1"), "an IPv4 client of a socket for both"
    assert is_affected(error, GET, "2001:db8::7")
    assert not is_affected(error, GET, "10.2.0.0")
    assert not is_affected(error, GET, "2001:db8::8")


def test_a_sample_depends_only_on_the_seed() -> None:
    def users(seed: int) -> list[bool]:
        error = fault("http_error", seed, sample={"percent": 10, "by": "cookie:sid"})
        affected = [is_affected(error, request("GET", "/", Cookie=f"a=b; sid={number}")) for number in range(500)]
        assert not is_affected(error, GET), "a request without the cookie is not sampled"
        report = error.effect.report()
        assert (report["affected"], report["control"]) == (sum(affected), 501 - sum(affected))
        return affected

    assert users(1) == users(1) != users(2)
    assert 30 < sum(users(1)) < 75


def test_a_trace_is_in_the_sample_at_every_hop_or_at_none() -> None:
    sample = {"percent": 30, "by": "trace"}
    error = fault("http_error", 1, sample=sample)
    slow = fault("latency", 2, sample=sample)
    wire = GrpcDriver(fault("grpc", 3, sample=sample))

    def hops(trace: int) -> set[bool]:
        first, second, third = (f"00-{trace:032x}-{span:016x}-0{span % 2}" for span in (1, 2, 3))
        return {
            is_affected(error, request("GET", "/", traceparent=first)),
            is_affected(slow, request("GET", "/", Traceparent=second)),
            wire.unary(traceparent=third).head.get("grpc-status") == "14",
        }

    outcomes = [hops(trace) for trace in range(1, 101)]
    assert {True, False} not in outcomes
    assert 15 < outcomes.count({True}) < 45


@pytest.mark.parametrize(
    ("header", "valid"),
    [
        (f"00-{'a' * 32}-{'b' * 16}-01", True),
        (f"01-{'a' * 32}-{'b' * 16}-01-of-a-later-version", True),
        (f"00-{'0' * 32}-{'b' * 16}-01", False),
        (f"ff-{'a' * 32}-{'b' * 16}-01", False),
        (f"00-{'a' * 31}-{'b' * 16}-01", False),
        ("", False),
    ],
)
def test_only_a_valid_trace_is_in_a_sample(header: str, valid: bool) -> None:
    error = fault("http_error", sample={"percent": 100, "by": "trace"})
    assert is_affected(error, request("GET", "/", traceparent=header)) is valid


def test_a_sample_of_clients_and_of_connections() -> None:
    reset = fault("reset_peer", sample={"percent": 50})
    addresses = [f"192.0.2.{number}" for number in range(100)]
    first, again = ([EngineDriver([reset], address=address).over is Reset for address in addresses] for _ in range(2))
    assert first == again
    assert 30 < sum(first) < 70
    assert reset.effect.report() == {
        "affected": 2 * sum(first),
        "connections": 2 * sum(first),
        "control": 200 - 2 * sum(first),
    }
    per_connection = fault("reset_peer", sample={"percent": 50, "by": "connection"})
    assert 30 < sum(EngineDriver([per_connection]).over is Reset for _ in range(100)) < 70
