"""Descriptions of the kubelet's liveness and readiness probes.

A proxy in front of a pod uses them to recognize the kubelet's requests.
"""

from typing import Final

from raftchaos.common.records.record import Count, Record

KUBELET_USER_AGENT: Final = "kube-probe/"
"""The default prefix of the kubelet's User-Agent header. A pod's probe can override the header."""
GRPC_HEALTH_PATH: Final = "/grpc.health.v1.Health/Check"

KUBELET_PROBES_SAFEGUARD: Final = "kubeletProbes"
"""The name of the safeguard that exempts the kubelet's requests from proxy faults and packet faults."""


class KubeletProbe(Record, frozen=True, array_like=True):
    """An HTTP, gRPC or TCP probe of a pod."""

    port: Count
    path: str = ""
    """The path and query of the request. It is `GRPC_HEALTH_PATH` for a gRPC probe, and empty for a TCP probe."""
    agent: str = KUBELET_USER_AGENT
    """The prefix of the request's User-Agent."""
    tls: bool = False
    """Whether the request uses TLS, in which case the proxy cannot read it."""
