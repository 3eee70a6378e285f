"""The `explore` fault, with which a proxy takes part in an exploration.

An *exploration* is an automatic search for sets of faults that break a service. The faults that it may choose from are
its *candidates*. A *trial* is one request with a chosen set of candidates. A *trial token* in a request header names
those candidates. Every few seconds, the leader of the raftchaos cluster sends an *assignment* with the trials to run
next, and receives a report of their outcomes.

This fault consists of up to three parts:

- The *entry* runs on the proxy in front of the service. It adds trial tokens to requests.
- The *injector* runs on each proxy that has candidates. It applies the faults that a token names.
- A *global fault* is a candidate that cannot be limited to single requests, and therefore affects all traffic. It is
  active while an unexpired assignment names it. The field `everybody` is true for such a candidate.

If `look_only` is set, the exploration is a dry run: it observes the traffic and injects no faults. A fault's *effect*
is a set of named counters that report what the fault has done.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import ClassVar, Final, TypeVar

from msgspec import structs

from raftchaos import limits
from raftchaos.core.explore.messages import Assignment, TrialReport
from raftchaos.core.ports.proxy_spec import ProxySpec
from raftchaos.model.faults.proxy.explore import ExploreParameters
from raftchaos.proxy.engine.delay_queue import NEVER
from raftchaos.proxy.engine.toxic import ClientInfo, Toxic, TrafficFault
from raftchaos.proxy.explore.baggage import TrialHeaderCodec
from raftchaos.proxy.explore.candidates import CandidateEffect, build_global_faults, build_request_faults
from raftchaos.proxy.explore.ingress import SearchEntry
from raftchaos.proxy.explore.injector import TrialInjector

_MAX_TRIALS_PER_REPORT: Final = limits.MAX_CONTROL_FRAME_BYTES // 16
"""The maximum number of trials in one report, for all proxies together.

A trial takes up to 9 bytes. Allowing 16 bytes for each ensures that the report fits into one message to the main
process.
"""

F = TypeVar("F", bound=TrafficFault)


class Explore(TrafficFault):
    """A composite fault that delegates to its parts. All parts count their actions in the composite's `effect`."""

    type: ClassVar[str] = "explore"

    def __init__(self, parameters: ExploreParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        self._exploration = parameters.decode_exploration()
        self._codec = TrialHeaderCodec(self._exploration.header, seed)
        self._entry: SearchEntry | None = None
        self._injector: TrialInjector | None = None
        # The counters of this proxy's candidates, by index.
        self._candidate_effects: dict[int, CandidateEffect] = {}
        self._global_fault: int | None = None  # The index of the candidate that is the global fault.
        self._expires_at = 0.0  # The global fault expires at this time.
        # The ordinary faults that implement the global fault. The list is empty if that fault targets another proxy.
        self._global_fault_parts: list[TrafficFault] = []

    def bind_to_proxy(self, proxy: ProxySpec) -> None:
        exploration = self._exploration
        # If several proxies front the servers of one clustered service, the exploration uses that cluster's name.
        proxy_name = proxy.name if proxy.cluster is None else proxy.cluster.name
        if proxy_name == exploration.entry:
            self._entry = self._with_effect(SearchEntry(exploration, self._codec, self.seed))
        local_candidates = {
            index: candidate for index, candidate in enumerate(exploration.candidates) if candidate.proxy == proxy_name
        }
        if not local_candidates:
            return
        for candidate in local_candidates.values():
            if candidate.everybody:
                # Build the faults and discard them, so that an invalid candidate is rejected now rather than on
                # activation.
                build_global_faults(candidate, self.seed)
        self._candidate_effects = {index: CandidateEffect(index, self.effect) for index in local_candidates}
        faults = {
            index: build_request_faults(candidate, self.seed + index, self._candidate_effects[index])
            for index, candidate in local_candidates.items()
            if not (candidate.everybody or exploration.look_only)
        }
        # An HTTPS upstream behind the entry is assumed to be a third party, which should not see the trial tokens.
        is_third_party = proxy.upstream.startswith("https://") and self._entry is None
        max_trials = _MAX_TRIALS_PER_REPORT // len({candidate.proxy for candidate in exploration.candidates})
        self._injector = self._with_effect(
            TrialInjector(proxy_name, faults, self._codec, strip_tokens=is_third_party, max_trials=max_trials)
        )
        for request_faults in faults.values():
            for fault in filter(None, (request_faults.http, request_faults.grpc)):
                self._with_effect(fault, request_faults.effect)

    def _with_effect(self, fault: F, effect: CandidateEffect | None = None) -> F:
        """Assign `effect`, or by default the composite's own counters, to `fault`. Return `fault`."""
        fault.effect = effect or self.effect
        return fault

    def active_parts(self, now: float) -> Sequence[TrafficFault]:
        permanent_parts = [part for part in (self._entry, self._injector) if part is not None]
        return [*permanent_parts, *self._global_fault_parts] if now < self._expires_at else permanent_parts

    def next_switch_at(self, now: float) -> float:
        return self._expires_at if self._global_fault_parts and now < self._expires_at else NEVER

    def exchange(self, assignment: Assignment | None, now: float, sent_at: float) -> TrialReport:
        """Apply a new assignment, if any, and return the report since the last call. This may change `active_parts`.

        Args:
            assignment: The leader's new assignment, or None to keep the current one.
            now: The current time.
            sent_at: The time at which the main process of raftchaos passed the assignment to this process. The
                assignment's lifetime starts then, even if this process was suspended before it could read the
                assignment.
        """
        previous_fault_index = self._global_fault if now < self._expires_at else None
        if assignment is not None:
            if assignment.key is not None:
                self._codec.set_key(assignment.key, sent_at)
            self._set_global_fault(assignment.global_fault, previous_fault_index)
            self._expires_at = sent_at + limits.TRIAL_LIFETIME
        report = TrialReport() if self._entry is None else self._entry.exchange(assignment, now, sent_at)
        proxy_observations = () if self._injector is None else (self._injector.take_observation(),)
        injection_counts = tuple(filter(None, map(CandidateEffect.take_counts, self._candidate_effects.values())))
        return structs.replace(
            report, proxies=proxy_observations, injection_counts=injection_counts, global_fault=previous_fault_index
        )

    def _set_global_fault(self, index: int | None, previous_index: int | None) -> None:
        candidates = () if self._exploration.look_only else self._exploration.candidates
        if index is None or index >= len(candidates) or not candidates[index].everybody:
            self._global_fault = None
            self._global_fault_parts = []
        elif index != previous_index:
            faults = (
                build_global_faults(candidates[index], self.seed + index) if index in self._candidate_effects else []
            )
            self._global_fault = index
            self._global_fault_parts = [self._with_effect(fault, self._candidate_effects[index]) for fault in faults]

    def create_toxic(self, connection_number: int, client: ClientInfo, now: float) -> Toxic | None:
        """Return None, because only the parts from `active_parts` are attached to connections."""
        return None
