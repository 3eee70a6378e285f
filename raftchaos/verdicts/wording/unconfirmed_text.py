"""The sentences about the faults that may still be active."""

from collections.abc import Iterable, Sequence
from typing import Final

from raftchaos.cluster.state.unconfirmed import (
    UnconfirmedFault,
    UnconfirmedStatus,
    left_behind,
    node_names,
    of_ended_runs,
)
from raftchaos.common.text import format_names

_MAX_DESCRIBED_FAULTS: Final = 10


def summarize_reverts(faults: Sequence[UnconfirmedFault]) -> str:
    """Return a clause that says whether the faults of a task are reverted, given those that are unconfirmed."""
    if not faults:
        return "its faults are reverted"
    return f"the revert is not confirmed by {format_names(node_names(faults))}"


def describe_faults(faults: Iterable[UnconfirmedFault]) -> list[str]:
    """Return a line for each of the first faults whose run has ended, with its node and the reason."""
    ended = of_ended_runs(faults)
    lines = list(map(_describe_fault, ended[:_MAX_DESCRIBED_FAULTS]))
    if omitted := ended[_MAX_DESCRIBED_FAULTS:]:
        lines.append(f"and {len(omitted)} more on {format_names(node_names(omitted))}")
    return lines


def _describe_fault(fault: UnconfirmedFault) -> str:
    node = f"{fault.node} (removed)" if fault.is_node_removed else fault.node
    subject = " on ".join(filter(None, (", ".join(fault.faults), format_names(fault.targets) if fault.targets else "")))
    if fault.status is UnconfirmedStatus.DISMISSED:
        reason = f"dismissed by {fault.dismissed_by}, and not known to be reverted"
    elif fault.status is UnconfirmedStatus.REVERT_FAILED:
        reason = "the revert failed"
        subject = " ".join((fault.problem or subject).split())  # A problem names the fault and its target.
    else:
        reason = "the cluster lost the node during the fault, which may still be active"
    return f"{node}: {reason}: {subject} (run {fault.run})" if subject else f"{node}: {reason} (run {fault.run})"


def advise_on_faults(faults: Iterable[UnconfirmedFault]) -> list[str]:
    """Return a sentence for each thing that the user should do about the faults that need attention."""
    open_faults = left_behind(faults)
    if not open_faults:
        return []
    run = open_faults[0].run if len(open_faults) == 1 else "RUN"
    if "*" in run:  # The ID of a run that any node could claim. A shell would expand it.
        run = f"'{run}'"
    return [
        *dict.fromkeys(map(_advice, open_faults)),
        f"If the node cannot confirm the revert, check its machine yourself, and run `raftchaos fault dismiss {run}`.",
    ]


def _advice(fault: UnconfirmedFault) -> str:
    if fault.is_node_removed:
        return "Run `raftchaos fault revert --all` on the machine of the removed node."
    if fault.status is UnconfirmedStatus.REVERT_FAILED:
        return "Remove the cause of the failure; the node keeps trying to revert."
    # A restarted peer counts as lost until it has reverted what its predecessor left, or reported a failure.
    return (
        "Start or reconnect the peer of the lost node, or run `raftchaos fault revert --all` on its machine. "
        "If the peer is running, that command says why the revert fails."
    )
