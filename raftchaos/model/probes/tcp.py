"""tcp: a connection is accepted."""

from __future__ import annotations

from typing import Annotated

from raftchaos.model.part import Part
from raftchaos.model.probes.base import Address, AnswersExpected, Latency, ProbeType


class TcpParameters(Part):
    """Where to connect; nothing is sent. A connection that is closed at once does not count: a proxy does so if its
    service is down. That a process is frozen shows only in a probe that gets an answer, such as http."""

    address: Annotated[Address, "HOST:PORT of the service."]


class TcpExpected(AnswersExpected):
    """How fast it must connect; that it connects at all is always expected."""

    below_ms: Annotated[Latency | None, "It connects in less than this many milliseconds."] = None


PROBE = ProbeType(
    type="tcp",
    parameters=TcpParameters,
    expect=TcpExpected,
    summary="a TCP connection is accepted",
    example={"parameters": {"address": "127.0.0.1:6379"}},
)
