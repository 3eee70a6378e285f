"""Tracks the trials in flight, and combines the reports of several proxies about each trial.

A *trial* is one request with a chosen set of faults. The cluster's leader *issues* a trial by sending a *token* for it
to a node. The *entry*, which is the proxy in front of the service, attaches the token to a request and reports how that
request ended. Each of the other proxies reports when the request arrives there.

These reports may come from different nodes, in any order, or not at all. A finished trial is *joined* once every node
has had time to report on it. A trial is *closed* when nothing more can be learned about it.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Final

from raftchaos import limits
from raftchaos.core.explore.messages import ResponseClass, TrialOutcome, TrialReport, TrialToken
from raftchaos.model.explore.findings import FaultSet

_NODE_SILENCE_TIMEOUT_MS: Final = 5_000
"""The tracker stops waiting for a node's reports if the node has been silent for longer than this."""
_TOKEN_EXPIRY_MS: Final = 1000 * limits.TRIAL_LIFETIME + 1_500
"""The lifetime of a token, plus the time for the token to reach its node and for the node's report to return."""
_REORDER_MARGIN_MS: Final = 50
"""How long after a trial's outcome each other node must have reported before the trial is joined.

Two reports that arrive within this time of each other may have been sent in the opposite order.
"""
_CAUTIOUS_REORDER_MARGIN_MS: Final = 500
"""The longer reorder margin for a trial that failed, or whose request no proxy behind the entry has reported yet.

On a busy machine, reports may be late. With the short margin, a failure could be attributed to an incomplete set of
faults, because some proxies have not reported the request yet.
"""


class TrialPurpose(Enum):
    """The reason for which a trial was issued."""

    COVERAGE = auto()
    """The trial gathers evidence about many subsets of its faults at once, or it is a control without faults.

    Only coverage trials can prove a set harmless.
    """
    DIAGNOSTIC = auto()
    """The trial isolates one set of faults to observe its effect."""
    PAIRED_TEST = auto()
    """The trial belongs to the statistical test that confirms a suspected set of faults."""
    MONITORING = auto()
    """The trial has no faults of its own, and shows the effect of a *global fault*, which affects all requests."""


@dataclass(slots=True, eq=False)
class Trial:
    """A request with a chosen set of faults, and everything that is known about it."""

    purpose: TrialPurpose
    faults: FaultSet
    """The chosen faults, including the active global fault."""
    endpoint: str = ""
    node: str = ""
    issued_ms: float = 0.0
    calls: dict[str, int] = field(default_factory=dict)
    """The number of times that the request arrived at each proxy."""
    outcome: TrialOutcome | None = None
    ended_ms: float = 0.0
    unused: bool = False
    """Whether the trial's token expired or was replaced before any request got it."""
    closed: bool = False
    """Whether the trial is final. A closed trial that has no outcome and is not `unused` was lost."""
    discarded: bool = False
    """Whether the outcome must be ignored.

    This is the case if an open circuit breaker affected the request, or if it is uncertain which global fault was
    active.
    """
    during_outage: bool = False
    """Whether the endpoint was failing without faults when the trial was issued."""
    reached_faults: FaultSet = ()
    """The global fault, and the faults whose proxies the request reached. The field is empty until the trial closes."""
    counts_as_failure: bool = False
    """Whether the request failed, or got a response that looks like an error."""
    baseline_rate: float = 0.0
    """The share of trials without faults whose responses look like errors.

    The field is 0 unless this trial also got such a response.
    """


class TrialTracker:
    """Numbers the trials, and closes each exactly once."""

    def __init__(self, last_number: int, request_timeout_ms: float) -> None:
        """Create a tracker.

        Args:
            last_number: The last trial number that is already in use.
            request_timeout_ms: The time after which the entry reports an outcome even if the request has not finished.
        """
        self.last_number = last_number
        self.in_flight: dict[int, Trial] = {}
        self.in_flight_with_faults = 0
        """The number of trials in flight that have faults."""
        self._loss_timeout_ms = request_timeout_ms + _TOKEN_EXPIRY_MS
        self._awaiting_join: list[int] = []
        self._last_report_ms: dict[str, float] = {}

    def register(self, trial: Trial, faults: FaultSet) -> TrialToken:
        """Start tracking a trial, and return its token.

        `faults` are the faults for the token to name, which are the trial's faults without the global fault.
        """
        self.last_number += 1
        self.in_flight[self.last_number] = trial
        self.in_flight_with_faults += bool(trial.faults)
        return TrialToken(self.last_number, faults)

    def on_report(self, now_ms: float, node: str, report: TrialReport) -> list[Trial]:
        """Apply a node's report, and return the trials that it closes."""
        self._last_report_ms[node] = now_ms
        self._last_report_ms = {
            name: report_ms
            for name, report_ms in self._last_report_ms.items()
            if now_ms - report_ms <= _NODE_SILENCE_TIMEOUT_MS
        }
        for observation in report.proxies:
            for number in observation.trial_numbers:
                if (trial := self.in_flight.get(number)) is not None:
                    trial.calls[observation.proxy] = trial.calls.get(observation.proxy, 0) + 1
        for outcome in report.outcomes:
            if (trial := self.in_flight.get(outcome.trial_number)) is not None and trial.outcome is None:
                trial.outcome = outcome
                trial.ended_ms = now_ms
                self._awaiting_join.append(outcome.trial_number)
        unused_trials = []
        for number in report.unused_trial_numbers:
            if (trial := self.in_flight.get(number)) is not None and trial.outcome is None:
                trial.unused = True
                unused_trials.append(self._close(number))
        joined_numbers = self._take_joined()
        lost_numbers = self._find_lost(now_ms, node, report.oldest_open_trial or 0)
        return [*unused_trials, *map(self._close, joined_numbers + lost_numbers)]

    def _take_joined(self) -> list[int]:
        """Return the numbers of the trials that can now be joined, and remove them from `_awaiting_join`."""
        # A trial waits for the least recent reporter other than its own node, which is always one of these two.
        slowest_nodes = sorted(self._last_report_ms.items(), key=lambda item: item[1])[:2]
        joined_numbers: list[int] = []
        waiting_numbers: list[int] = []
        for number in self._awaiting_join:
            trial = self.in_flight[number]
            was_served = trial.outcome is not None and trial.outcome.result is ResponseClass.SERVED
            until_ms = trial.ended_ms + (
                _REORDER_MARGIN_MS if was_served and trial.calls else _CAUTIOUS_REORDER_MARGIN_MS
            )
            if all(node == trial.node or report_ms >= until_ms for node, report_ms in slowest_nodes):
                joined_numbers.append(number)
            else:
                waiting_numbers.append(number)
        self._awaiting_join = waiting_numbers
        return joined_numbers

    def _find_lost(self, now_ms: float, node: str, oldest_open_trial: int) -> list[int]:
        """Return the numbers of the lost trials.

        A trial without an outcome is lost if its outcome is overdue, or if its token has expired and its node no longer
        has it in flight. `oldest_open_trial` is the lowest trial number that `node` still has in flight.
        """
        lost_numbers = []
        for number, trial in self.in_flight.items():
            age_ms = now_ms - trial.issued_ms
            if age_ms <= _TOKEN_EXPIRY_MS:
                break
            if trial.outcome is None and (
                age_ms > self._loss_timeout_ms or (trial.node == node and number < oldest_open_trial)
            ):
                lost_numbers.append(number)
        return lost_numbers

    def _close(self, number: int) -> Trial:
        trial = self.in_flight.pop(number)
        trial.closed = True
        self.in_flight_with_faults -= bool(trial.faults)
        return trial
