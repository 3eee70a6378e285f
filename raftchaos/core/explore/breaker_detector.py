"""Detects that a circuit breaker in the service is open.

A *trial* is a request with a chosen set of faults, and a *control trial* has none. The initial control trials establish
the normal path through the service's proxies. A *detour* is a trial that skips a proxy on that path and reaches a new
proxy instead, although none of the trial's own faults caused the diversion.

Consecutive detours indicate an open breaker. While it is open, all requests depend on the fallback, and a single fault
in the fallback would wrongly appear to break the service. Fault injection is therefore paused.
"""

from __future__ import annotations

from typing import Final

from raftchaos.core.explore.baseline import INITIAL_CONTROLS, Baseline
from raftchaos.core.explore.fault_sets import SearchSpace
from raftchaos.core.explore.trial_tracker import Trial

_DETOURS_TO_PAUSE: Final = 3
"""The number of consecutive detours after which fault injection is paused."""
_DETOURS_TO_CONFIRM: Final = 8
"""The number of consecutive detours that confirms a breaker.

So many are unlikely to occur by chance, even if a share of the requests normally takes another path.
"""
_MAX_SHARE_WITH_BREAKER: Final = 0.25
"""The largest share of requests that may get faults once a breaker is confirmed.

The share is meant to keep the breaker closed. Most breakers open when half of the requests fail, or after several
consecutive failures.
"""
_MAX_PAUSE_MS: Final = 65_000
"""The longest pause in fault injection.

Breakers stay open for up to a minute. If detours continue for longer, they are the service's new normal path.
"""


class BreakerDetector:
    """Detects an open circuit breaker from the trials of one HTTP endpoint."""

    def __init__(self, space: SearchSpace, baseline: Baseline) -> None:
        self._space = space
        self._baseline = baseline
        self._consecutive_detours = 0
        self.is_confirmed = False
        """Whether the endpoint is known to have a breaker that the injected faults can open."""
        self.paused_until_ms = 0.0
        """The time until which the endpoint gets no faults, unless a request takes the normal path earlier."""

    @property
    def max_share(self) -> float:
        """The largest share of requests that may become trials. The others get no faults, so a breaker stays closed."""
        return _MAX_SHARE_WITH_BREAKER if self.is_confirmed else 1.0

    def observe(self, trial: Trial) -> bool:
        """Record the path of a finished trial, and return whether it met an open breaker and must be discarded."""
        space = self._space
        # For each proxy, this is the number of initial control trials that reached it.
        initial_reach = self._baseline.initial_reach
        took_normal_path = all(
            proxy in trial.calls for proxy, control_count in initial_reach.items() if control_count == INITIAL_CONTROLS
        )
        if took_normal_path:
            self._consecutive_detours = 0
            self.paused_until_ms = 0.0
            return False
        reached_new_proxy = not initial_reach.keys() >= trial.calls.keys()
        diverted_by_own_fault = any(
            fault in space.global_faults or space.proxy_by_fault[fault] in initial_reach
            for fault in trial.reached_faults
        )
        if not reached_new_proxy or diverted_by_own_fault:
            return False
        self._consecutive_detours += 1
        if not self.paused_until_ms and (self.is_confirmed or self._consecutive_detours >= _DETOURS_TO_PAUSE):
            self.paused_until_ms = trial.ended_ms + _MAX_PAUSE_MS
        is_paused = trial.ended_ms < self.paused_until_ms
        self.is_confirmed = is_paused and (self.is_confirmed or self._consecutive_detours >= _DETOURS_TO_CONFIRM)
        return is_paused
