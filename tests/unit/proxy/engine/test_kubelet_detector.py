"""Tests that faults in a pod exempt the kubelet's probes but not the pod's clients."""

import pytest

from raftchaos.proxy.catalog import PROXY_FAULTS, proxy_fault_type
from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM, Reset
from raftchaos.proxy.spec.kubelet_probes import GRPC_HEALTH_PATH, KubeletProbe
from raftchaos.proxy.toxics.toxic import TrafficFault
from raftchaos.proxy.wire.http2 import PREFACE, SETTINGS, encode_frame, encode_header_block
from tests.support.proxy.engine_driver import OPAQUE_DATA, EngineDriver, fault

PROBES = (
    KubeletProbe(80, "/ready?full=1"),
    KubeletProbe(80, "/own", "Sentinel/2"),
    KubeletProbe(80, GRPC_HEALTH_PATH),
    KubeletProbe(80),
)
POD_FAULTS = [name for name in PROXY_FAULTS if proxy_fault_type(name).parameters.supports_pods]
OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"


def request(target: str = "/ready?full=1", agent: str = "kube-probe/1.36") -> bytes:
    """Return a request, which by default is the kubelet's readiness probe."""
    lines = f"GET {target} HTTP/1.1\r\nHost: 10.0.0.7:80\r\nUser-Agent: {agent}\r\nAccept: */*\r\n"
    return f"{lines}Connection: close\r\n\r\n".encode()


def pod_fault(kind: str, **parameters: object) -> TrafficFault:
    """Return a fault that exempts the kubelet's probes, as faults in a pod do."""
    traffic_fault = fault(kind, **parameters)
    traffic_fault.exempt_probes = PROBES
    return traffic_fault


@pytest.mark.parametrize("kind", POD_FAULTS)
def test_no_fault_affects_a_probe(kind: str) -> None:
    injected = pod_fault(kind)
    driver = EngineDriver([injected])
    driver.client(request())
    driver.service(OK)
    assert driver.sent == [request(), OK]
    driver.set_faults(injected, pod_fault("http_error", probability=1))
    driver.eof(DOWNSTREAM)
    assert (driver.shut[DOWNSTREAM], driver.over) == (True, None)
    assert injected.effect.report()["affected"] == 0
    driver.catch_up()
    assert driver.stats.requests == 0, "a probe does not count as client traffic"


def test_a_probe_is_recognized_by_its_path_and_user_agent() -> None:
    for sent, is_kubelet in (
        (request("/own", "Sentinel/2"), True),
        (request("/ready%3Ffull=1".replace("%3F", "?")), True),
        (request("/pay"), False),
        (request(agent="curl/8"), False),
        (request("/own"), False),
        (request()[:30], False),
        (b"\x16\x03\x01\x02\x00\x01", False),
        (OPAQUE_DATA, False),
    ):
        driver = EngineDriver([pod_fault("latency", latencyMs=2500)])
        driver.client(sent)
        assert driver.sent[UPSTREAM] == sent, "the fault delays only responses"
        driver.service(OK)
        assert (driver.sent[DOWNSTREAM] == OK) is is_kubelet, sent


def test_a_grpc_probe_is_recognized_by_its_call() -> None:
    for agent, is_kubelet in ((b"kube-probe/1.36 grpc-go/1.72", True), (b"grpc-go/1.72", False)):
        driver = EngineDriver([pod_fault("reset_peer")])
        settings = encode_frame(SETTINGS, 0, 0, b"")
        driver.service(settings)
        driver.client(PREFACE)
        driver.client(settings)
        acknowledgement = encode_frame(SETTINGS, 1, 0, b"")
        driver.service(acknowledgement)
        assert driver.sent == [PREFACE + settings, settings + acknowledgement]
        driver.client(encode_header_block(1, [(b":path", GRPC_HEALTH_PATH.encode()), (b"user-agent", agent)]))
        assert (driver.over is None) is is_kubelet
        assert driver.over in (None, Reset)


def test_a_probe_that_only_connects_is_not_reset() -> None:
    driver = EngineDriver([pod_fault("reset_peer")])
    driver.eof(UPSTREAM)
    assert driver.over is None
    driver = EngineDriver([pod_fault("reset_peer")])
    driver.advance(2)
    assert driver.over is Reset, "a client that waits in silence"
    driver = EngineDriver([pod_fault("reset_peer")])
    driver.client(request("/pay"))
    assert (driver.sent[UPSTREAM], driver.over) == (b"", Reset)


def test_a_greeting_from_the_service_is_treated_as_client_traffic() -> None:
    driver = EngineDriver([pod_fault("latency", latencyMs=2500)])
    driver.service(b"220 mail\r\n")
    assert driver.sent[DOWNSTREAM] == b""
    driver.advance(2.6)
    assert driver.sent[DOWNSTREAM] == b"220 mail\r\n"


def test_a_fault_without_exemptions_affects_probes() -> None:
    driver = EngineDriver([pod_fault("latency"), fault("http_error")])
    driver.client(request())
    assert driver.sent[DOWNSTREAM].startswith(b"HTTP/1.1 5")
