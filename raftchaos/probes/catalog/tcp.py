"""The `tcp` probe, which checks that a service accepts connections."""

from typing import Annotated

from raftchaos.common.schema.base import SpecModel
from raftchaos.probes.catalog.base import Address, EvidenceSource, Latency, Network, PolledExpected, ProbeType
lazy from raftchaos.measurements.probe_failures import ProbeFailure, check_latency


class TcpParameters(SpecModel):
    """The address to connect to. No data is sent.

    A connection that is closed immediately counts as a failure, because a proxy does that when its service is down. To
    detect a frozen process, use a probe that waits for a response, such as `http`.
    """

    address: Annotated[Address, "HOST:PORT of the service."]


class TcpExpected(PolledExpected):
    """The time limit for connecting. The connection is always expected to succeed."""

    max_latency_ms: Annotated[Latency | None, "Time limit for establishing the connection, in milliseconds."] = None


async def check(parameters: TcpParameters, expect: TcpExpected, network: Network) -> ProbeFailure | None:
    """Open one connection, and check how long that took."""
    elapsed_ms = await network.time_connection(parameters.address)
    return check_latency(expect.max_latency_ms, elapsed_ms)


PROBE = ProbeType(
    type="tcp",
    source=EvidenceSource.REQUEST,
    parameters=TcpParameters,
    expect=TcpExpected,
    summary="a TCP connection is accepted",
    example={"parameters": {"address": "127.0.0.1:6379"}},
    check=check,
)
