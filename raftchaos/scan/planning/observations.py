"""The observations from which a scan derives its knowledge.

They hold what was measured rather than what follows from it, so that changed rules can be applied to a scan recording.
"""

from collections.abc import Mapping
from dataclasses import dataclass

from raftchaos.proxy.results.calls import Call
from raftchaos.scan.history.repairs import LaterSteps
from raftchaos.scan.history.requests import History
from raftchaos.scan.model.profiles import Background, RequestTraits, Sample
from raftchaos.scan.planning.background import BackgroundCall


@dataclass(frozen=True, kw_only=True)
class IdleTraffic:
    """The calls of the idle service, and those with which it has set up its connections so far."""

    background: Background
    handshakes: tuple[Call, ...]
    client_libraries: Mapping[str, str]


@dataclass(frozen=True, kw_only=True)
class NormalSends:
    """The sends of a request during learning."""

    traits: RequestTraits
    samples: tuple[Sample, ...]
    first_calls: tuple[Call, ...]
    """The calls during the very first send, which precedes the samples."""


@dataclass(frozen=True, kw_only=True)
class ColdStart:
    """A restart of the service, and the first send of a request after it."""

    request: str
    startup_calls: tuple[Call, ...]
    sample: Sample


@dataclass(frozen=True)
class BackgroundWork:
    """Subscriptions and periodic calls of the idle service."""

    calls: tuple[BackgroundCall, ...]


@dataclass(frozen=True)
class ControlSend:
    """The calls of a request in a control."""

    request: str
    trace: tuple[Call, ...]


@dataclass(frozen=True)
class SerialCopies:
    """An attempt at a serial run. It has succeeded if its history has taken effect."""

    history: History


@dataclass(frozen=True)
class SerialPair:
    """An attempt to send the two requests of a pair in sequence."""

    history: History


@dataclass(frozen=True)
class DroppedRequests:
    """Requests that had worked, and that the service now refuses for good."""

    names: tuple[str, ...]


Observation = (
    IdleTraffic
    | NormalSends
    | ColdStart
    | BackgroundWork
    | ControlSend
    | SerialCopies
    | SerialPair
    | DroppedRequests
    | LaterSteps
    | History
)
"""Anything that changes the knowledge of a scan. A `History` here is always of a trial that has taken effect."""
