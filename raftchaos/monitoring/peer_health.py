"""The results of a peer's checks of itself, which its API and its metrics report."""

from dataclasses import dataclass

from raftchaos.faults.results.observed_faults import ObservedFault


@dataclass(frozen=True, slots=True)
class DriftReport:
    """The result of comparing this peer's active faults with its undo journal."""

    observed: tuple[ObservedFault, ...] = ()
    mismatches: tuple[str, ...] = ()
    """The state of each fault that disagreed with the undo journal in two consecutive checks.

    Each state is an `ObservedFault.drift_state`, such as `missing` or `leftOver`.
    """
    orphans: int = 0
    """The number of faults that two consecutive checks found active without a lease or an undo record.

    Only faults that belong to a task are counted.
    """


@dataclass(frozen=True, slots=True)
class PeerHealth:
    """The liveness and readiness of this peer."""

    live: bool
    """False if only a restart can help, in which case /healthz returns 503."""
    ready: bool
    """Whether the peer has caught up with the log, knows a leader, and has registered itself since it started."""
    reasons: tuple[str, ...] = ()
    """The reasons why the peer is not live, not ready or not healthy, for users to read."""
    is_expected_by_other_cluster: bool = False
    """Whether the peers of another cluster keep trying to reach this peer as one of their members."""
    incompatible_voters: tuple[str, ...] = ()
    """The voters with another protocol, if this peer can reach no majority because of them."""
