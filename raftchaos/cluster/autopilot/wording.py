"""The sentences for changes of the members, and for the answers to a peer that asks to rejoin."""

from typing import Final

from raftchaos.cluster.state.autopilot import ChangeAction, ChangeReason, RejoinOutcome

_ACTIONS: Final = {
    ChangeAction.PROMOTED: "became a voter",
    ChangeAction.DEMOTED: "became an observer",
    ChangeAction.REMOVED: "was removed",
    ChangeAction.REJOINED: "rejoined",
}
_REASONS: Final = {
    ChangeReason.TOO_FEW_VOTERS: "the cluster had too few voters",
    ChangeReason.TOO_MANY_VOTERS: "the cluster had more voters than it wants",
    ChangeReason.FAILED: "it had failed",
    ChangeReason.STOPPING: "it was told to stop",
    ChangeReason.REPLACES_STOPPING_VOTER: "another voter was told to stop",
    ChangeReason.REQUESTED: "a user promoted it",
    ChangeReason.FAILED_TOO_LONG: "it had failed and did not return in time",
    ChangeReason.NAME_TAKEN: "it had failed and a new host took its name",
    ChangeReason.RETURNED: "it returned after its automatic removal",
}
_REJOIN_OBSTACLES: Final = {
    RejoinOutcome.NAME_TAKEN: "another host has taken its name",
    RejoinOutcome.CERTIFICATE_EXPIRED: "its certificate has expired",
    RejoinOutcome.UNKNOWN: "the cluster no longer knows it",
}


def describe_change(node: str, action: ChangeAction, reason: ChangeReason) -> str:
    """Return a sentence that says what has happened to a node, and why."""
    return f"{node} {_ACTIONS[action]}, because {_REASONS[reason]}"


def describe_rejoin_obstacle(outcome: RejoinOutcome) -> str:
    """Return why an automatically removed peer cannot rejoin, and what to do."""
    options = "--join, a join token and another --name" if outcome is RejoinOutcome.NAME_TAKEN else "--join and a token"
    return (
        f"this peer was removed while it was away, and cannot rejoin, because {_REJOIN_OBSTACLES[outcome]}; "
        f"its proxies keep relaying. To join again, start it with an empty data directory, {options}"
    )
