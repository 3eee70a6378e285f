"""The kubelet's probes of a pod, which faults spare, and its clients, which they do not."""

from __future__ import annotations

import pytest

from raftchaos.model.faults.catalog import FAULTS
from raftchaos.model.faults.proxy import PROXY_FAULTS
from raftchaos.model.kubelet_probes import GRPC_HEALTH_PATH, KubeletProbe
from raftchaos.proxy.engine.commands import DOWNSTREAM, UPSTREAM, Reset
from raftchaos.proxy.engine.toxic import TrafficFault
from raftchaos.proxy.protocols.http2.codec import PREFACE, SETTINGS, encode_frame, headers_frame
from tests.support.proxy.engine_driver import OPAQUE_DATA, EngineDriver, fault

PROBES = (
    KubeletProbe(80, "/ready?full=1"),
    KubeletProbe(80, "/own", "Sentinel/2"),
    KubeletProbe(80, GRPC_HEALTH_PATH),
    KubeletProbe(80),
)
IN_PODS = [name for name in PROXY_FAULTS if FAULTS[name].parameters.supports_pods]
OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"


def request(target: str = "/ready?full=1", agent: str = "kube-probe/1.36") -> bytes:
    """As the kubelet writes it, if nothing else is said."""
    lines = f"GET {target} HTTP/1.1\r\nHost: 10.0.0.7:80\r\nUser-Agent: {agent}\r\nAccept: */*\r\n"
    return f"{lines}Connection: close\r\n\r\n".encode()


def sparing(kind: str, **parameters: object) -> TrafficFault:
    """A fault in a pod."""
    made = fault(kind, **parameters)
    made.exempt_probes = PROBES
    return made


@pytest.mark.parametrize("kind", IN_PODS)
def test_no_fault_touches_a_probe(kind: str) -> None:
    wanted = sparing(kind)
    driver = EngineDriver([wanted])
    driver.client(request())
    driver.service(OK)
    assert driver.sent == [request(), OK]
    driver.set_faults(wanted, sparing("http_error", probability=1))
    driver.eof(DOWNSTREAM)
    assert (driver.shut[DOWNSTREAM], driver.over) == (True, None)
    assert wanted.effect.report()["touched"] == 0
    driver.catch_up()
    assert driver.stats.requests == 0, "nor does it count as what clients saw"


def test_it_is_known_by_its_path_and_by_who_asks() -> None:
    for said, kubelet in (
        (request("/own", "Sentinel/2"), True),
        (request("/ready%3Ffull=1".replace("%3F", "?")), True),
        (request("/pay"), False),
        (request(agent="curl/8"), False),
        (request("/own"), False),
        (request()[:30], False),
        (b"\x16\x03\x01\x02\x00\x01", False),
        (OPAQUE_DATA, False),
    ):
        driver = EngineDriver([sparing("latency", latencyMs=2500)])
        driver.client(said)
        assert (driver.sent[UPSTREAM] == said) is not kubelet or kubelet, said
        driver.service(OK)
        assert (driver.sent[DOWNSTREAM] == OK) is kubelet, said


def test_a_probe_over_grpc_is_known_by_its_call() -> None:
    for agent, kubelet in ((b"kube-probe/1.36 grpc-go/1.72", True), (b"grpc-go/1.72", False)):
        driver = EngineDriver([sparing("reset_peer")])
        settings = encode_frame(SETTINGS, 0, 0, b"")
        driver.service(settings)
        driver.client(PREFACE)
        driver.client(settings)
        assert driver.sent == [PREFACE + settings, settings]
        driver.client(headers_frame(1, [(b":path", GRPC_HEALTH_PATH.encode()), (b"user-agent", agent)]))
        assert (driver.over is None) is kubelet
        assert driver.over in (None, Reset)


def test_one_that_only_connects_sees_no_reset() -> None:
    driver = EngineDriver([sparing("reset_peer")])
    driver.eof(UPSTREAM)
    assert driver.over is None
    driver = EngineDriver([sparing("reset_peer")])
    driver.advance(2)
    assert driver.over is Reset, "a client that waits in silence"
    driver = EngineDriver([sparing("reset_peer")])
    driver.client(request("/pay"))
    assert (driver.sent[UPSTREAM], driver.over) == (b"", Reset)


def test_a_service_that_speaks_first_speaks_to_clients() -> None:
    driver = EngineDriver([sparing("latency", latencyMs=2500)])
    driver.service(b"220 mail\r\n")
    assert driver.sent[DOWNSTREAM] == b""
    driver.advance(2.6)
    assert driver.sent[DOWNSTREAM] == b"220 mail\r\n"


def test_who_wants_to_hit_the_probes_hits_them() -> None:
    driver = EngineDriver([sparing("latency"), fault("http_error")])
    driver.client(request())
    assert driver.sent[DOWNSTREAM].startswith(b"HTTP/1.1 5")
