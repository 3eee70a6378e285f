"""The knowledge of a scan, which is all that checks may base their plans and judgments on."""

from __future__ import annotations

from dataclasses import dataclass, field

from raftchaos.core.scan.learning import Background, RequestProfile
from raftchaos.core.scan.settings import ScanSettings
from raftchaos.core.scan.trials import Observation, Trial
from raftchaos.model.scan.calls import CallKind
from raftchaos.model.scan.outcomes import Outcome


@dataclass(frozen=True)
class PastTrial:
    """The part of an observation that is kept. Its calls are not, because there may be thousands."""

    trial: Trial
    outcome: Outcome
    seconds: float
    affected_calls: int
    has_pending_call: bool
    reached_dependencies: frozenset[str]


@dataclass
class Knowledge:
    """The settings of a scan, what it has learned, and the trials that have taken effect."""

    settings: ScanSettings
    background: Background = field(default_factory=Background)
    profiles: dict[str, RequestProfile] = field(default_factory=dict)
    """The profile of each request, by its name."""
    client_libraries: dict[str, str] = field(default_factory=dict)
    """The client library of each dependency, as far as its handshake has revealed it."""
    history: dict[bytes, PastTrial] = field(default_factory=dict)
    """The trials that have taken effect, by their keys."""

    @property
    def working_profiles(self) -> list[RequestProfile]:
        """The profiles of the requests that succeed without faults. Only these are scanned."""
        return [profile for profile in self.profiles.values() if profile.outcome.is_good]

    def remember(self, observation: Observation) -> None:
        # A connection alone proves little, since pools open them on their own.
        reached = frozenset(
            call.proxy for call in observation.calls if call.kind not in (CallKind.CONNECT, CallKind.HANDSHAKE)
        )
        self.history[observation.trial.key] = PastTrial(
            observation.trial,
            observation.outcome,
            observation.seconds,
            len(observation.affected_calls),
            observation.has_pending_call,
            reached,
        )

    def past_trials(self, request: str, dependency: str) -> list[PastTrial]:
        """Return the trials of a request in which only this dependency had a fault."""
        return [
            past
            for past in self.history.values()
            if past.trial.request == request and past.trial.dependencies == (dependency,)
        ]
