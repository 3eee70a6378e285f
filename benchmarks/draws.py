"""Measure a proxy's cost per request during an exploration, compared with one ordinary matching fault.

No sockets are involved, so the figures are only the CPU microseconds that differ.
"""

from __future__ import annotations

import argparse
import time
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final

from raftchaos.core.explore.messages import Assignment, EndpointAssignment, TokenKey, TrialToken
from raftchaos.core.ports.proxy_spec import ProxySpec
from raftchaos.model.explore.findings import Candidate, Exploration
from raftchaos.proxy.engine.commands import DOWNSTREAM, UPSTREAM, Send
from raftchaos.proxy.engine.delay_queue import BufferBudget
from raftchaos.proxy.engine.engine import Engine
from raftchaos.proxy.engine.toxic import TrafficFault
from raftchaos.proxy.explore.baggage import TrialHeaderCodec
from raftchaos.proxy.faults import FAULTS
from raftchaos.proxy.faults.explore import Explore
from raftchaos.proxy.stats.counters import ProxyCounters
from raftchaos.records.record import to_plain

_REPETITIONS: Final = 300
_ROUNDS: Final = 40
_HEAD: Final = (
    b"GET /api/stock/17 HTTP/1.1\r\nHost: stock.shop.svc:8080\r\nUser-Agent: python-httpx/0.27.0\r\nAccept: */*\r\n"
    b"Accept-Encoding: gzip, deflate\r\ntraceparent: 00-%032x-00f067aa0ba902b7-01\r\nbaggage: tenant=acme%s\r\n\r\n"
)
_BODY: Final = b'{"id": 17, "name": "kettle", "left": 4, "stores": [%s]}' % b", ".join([b'"Hamburg"'] * 40)
_RESPONSE: Final = b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s" % (
    len(_BODY),
    _BODY,
)
_DOWN: Final = Candidate("stock", "down", "http_error", {"statusCode": 503})
_SLOW: Final = Candidate("stock", "slow", "latency", {"latencyMs": 1.0})
_MARKS: Final = Candidate("shop", "", "http_modify", {"direction": "upstream", "setHeaders": {"baggage": "a=b"}})
_KEY: Final = TokenKey(bytes(32), age=0.0)
_NEVER: Final = 1e6
_ASSIGNMENT: Final = Assignment(
    (EndpointAssignment("GET /api/stock/{id}", 1.0, tuple(TrialToken(n, (0, 5)) for n in range(_REPETITIONS))),)
)

Case = Callable[[], Sequence[TrafficFault]]


def _explore(proxy: str, assignment: Assignment | None = None) -> Case:
    def make_faults() -> Sequence[TrafficFault]:
        exploration = Exploration("shop", (_DOWN, _SLOW), customers_share=1.0)
        fault = Explore.from_parameters({"exploration": to_plain(exploration)}, 1)
        fault.bind_to_proxy(ProxySpec(proxy, "127.0.0.1:1", "127.0.0.1:2"))
        fault.exchange(Assignment(key=_KEY), 1.0, 1.0)
        fault.exchange(assignment, 1.0, _NEVER)
        return fault.active_parts(1.0)

    return make_faults


def _matching(candidate: Candidate, *, hits: bool) -> list[Case]:
    """Return ordinary faults that match by header, as for hand-marked requests, and by path, which is cheaper."""
    patterns = ["*" if hits else "*other*"]

    def make_faults(match: dict[str, Any]) -> Sequence[TrafficFault]:
        return [FAULTS[candidate.type].from_parameters({**candidate.parameters, "match": match}, 1)]

    return [partial(make_faults, {"header": {"baggage": patterns}}), partial(make_faults, {"path": patterns})]


CASES: Final[dict[str, tuple[Case, list[Case], tuple[int, ...] | None]]] = {
    "entry, with a ticket": (_explore("shop", _ASSIGNMENT), _matching(_MARKS, hits=True), None),
    "entry, without": (_explore("shop"), _matching(_MARKS, hits=False), None),
    "behind it, an error": (_explore("stock"), _matching(_DOWN, hits=True), (0, 5)),
    "behind it, a delay": (_explore("stock"), _matching(_SLOW, hits=True), (1, 5)),
    "behind it, a ticket for others": (_explore("stock"), _matching(_DOWN, hits=False), (4, 5)),
    "behind it, no ticket": (_explore("stock"), _matching(_DOWN, hits=False), None),
}
"""For each case: the exploration, the faults to compare it with, and the faults in the trial tokens."""


def microseconds(faults: Sequence[TrafficFault], requests: Sequence[bytes]) -> float:
    """Return the CPU microseconds for one request and its response."""
    engine = Engine(ProxyCounters(), BufferBudget())
    now = 1.0
    engine.on_open(faults, now)
    started_at = time.process_time()
    for request in requests:
        command = engine.on_data(UPSTREAM, request, now)[0]
        assert type(command) is Send
        if command.direction == UPSTREAM and type(engine.on_data(DOWNSTREAM, _RESPONSE, now)[0]) is not Send:
            now += 0.002
            engine.on_wake(now)
    return (time.process_time() - started_at) / len(requests) * 1e6


def main() -> None:
    """Print the minimum of several alternating rounds."""
    codec = TrialHeaderCodec("baggage", 1)
    codec.set_key(_KEY, 1.0)
    for name, (search, faults, token_faults) in CASES.items():
        members = (
            b"" if token_faults is None else b"," + codec.encode_token(TrialToken(number, token_faults), _NEVER)
            for number in range(_REPETITIONS)
        )
        requests = [_HEAD % pair for pair in enumerate(members)]
        rounds = [[microseconds(case(), requests) for case in (search, *faults)] for _ in range(_ROUNDS)]
        ours, header, path = map(min, zip(*rounds, strict=True))
        print(f"{name:32} {ours:5.1f} µs: {ours - header:+5.1f} beside a match by header, {ours - path:+5.1f} by path")


if __name__ == "__main__":
    argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter).parse_args()
    main()
