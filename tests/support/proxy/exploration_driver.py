"""Builds a small exploration and drives its proxies without sockets."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from raftchaos.core.explore.messages import Assignment, EndpointAssignment, TokenKey, TrialReport, TrialToken
from raftchaos.core.ports.proxy_spec import ProxySpec
from raftchaos.model.explore.findings import Candidate, Exploration
from raftchaos.proxy.explore.baggage import TrialHeaderCodec
from raftchaos.proxy.faults.explore import Explore
from raftchaos.records.record import to_plain
from tests.support.proxy.engine_driver import EngineDriver, complete_parameters

SEED = 7
NOW = 1000.0
KEY = TokenKey(b"k" * 32, age=0.0)
TOKEN_SECONDS = 32
"""The lifetime of a token in an exploration without a latency objective."""
OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"


def candidate(type_: str, proxy: str = "stock", *, everybody: bool = False, **given: Any) -> Candidate:
    parameters = {name: value for name, value in complete_parameters(type_, given).items() if name != "probability"}
    return Candidate(proxy, type_, type_, parameters, everybody)


def parameters(*candidates: Candidate, entry: str = "shop", **more: Any) -> dict[str, Any]:
    exploration = Exploration(entry, candidates or (candidate("http_error"),), **{"customers_share": 1.0, **more})
    return {"exploration": to_plain(exploration)}


def explore(proxy: str, *candidates: Candidate, upstream: str = "127.0.0.1:2", **more: Any) -> Explore:
    fault = Explore.from_parameters(parameters(*candidates, **more), SEED)
    fault.bind_to_proxy(ProxySpec(proxy, "127.0.0.1:1", upstream))
    exchange(fault, Assignment(key=KEY), NOW)
    return fault


def exchange(fault: Explore, new_assignment: Assignment | None, now: float) -> TrialReport:
    """Give the fault an assignment that the main process has just sent, and return its trial report."""
    return fault.exchange(new_assignment, now, now)


def connection(fault: Explore) -> EngineDriver:
    return EngineDriver(fault.active_parts(NOW), NOW)


def assignment(*sets: Sequence[int], endpoint: str = "GET /", share: float = 1.0, first: int = 1) -> Assignment:
    """Return an assignment with one trial for each set of faults, numbered from `first`."""
    trials = tuple(TrialToken(number, tuple(faults)) for number, faults in enumerate(sets, first))
    return Assignment((EndpointAssignment(endpoint, share, trials),), key=KEY)


def codec(header: str = "baggage", seed: int = SEED, key: TokenKey = KEY) -> TrialHeaderCodec:
    """Return a codec that has received the key at `NOW`."""
    new_codec = TrialHeaderCodec(header, seed)
    new_codec.set_key(key, NOW)
    return new_codec


def trial_token(number: int, *faults: int, header: str = "baggage", seed: int = SEED, key: TokenKey = KEY) -> str:
    """Return the token of a trial that begins at `NOW`, as it appears in a header."""
    return codec(header, seed, key).encode_token(TrialToken(number, faults), NOW + TOKEN_SECONDS).decode()


def get(*lines: str, target: str = "/") -> bytes:
    return "\r\n".join([f"GET {target} HTTP/1.1", "Host: shop", *lines, "\r\n"]).encode()
