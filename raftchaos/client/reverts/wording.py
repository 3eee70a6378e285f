"""The sentences for reverts that are not confirmed: what is missing, and what to do about it."""

from collections.abc import Sequence
from typing import Final

import msgspec

from raftchaos.client.messages.reverts import RevertConfirmation, RevertObstacle, UnconfirmedNode, UnrevertedFault
from raftchaos.common.errors import RevertFailed
from raftchaos.common.text import format_names
from raftchaos.verdicts.wording.unconfirmed_text import advise_on_faults, describe_faults

_MAX_FAULTS_PER_LINE: Final = 3
_MAX_LINES_PER_OBSTACLE: Final = 3
"""If more lines than this are needed for one obstacle, a single line names all its nodes."""

_OBSTACLE_TEXTS: Final = {
    RevertObstacle.REVERT_FAILED: "the revert failed",
    RevertObstacle.REVERTING: "the revert is still running",
    RevertObstacle.NOT_STOPPED: "the request to stop has not arrived",
    RevertObstacle.PEER_DOWN: "the peer is not running, and its undo journal has open records",
    RevertObstacle.UNREACHABLE: "no response, so faults may still be active",
}
_ADVICE: Final = {
    RevertObstacle.REVERT_FAILED: "Remove the cause of the failure; the node keeps trying to revert.",
    RevertObstacle.REVERTING: "To see whether the faults have ended since, run `raftchaos fault list`.",
    RevertObstacle.NOT_STOPPED: "To see whether the faults have ended since, run `raftchaos fault list`.",
    RevertObstacle.PEER_DOWN: "Start the peer again, or run `raftchaos fault revert --all` on its machine.",
    # The commands are not in backticks, which would give them this command's `--peer`.
    RevertObstacle.UNREACHABLE: 'On each machine that did not respond, run "raftchaos halt", or '
    '"raftchaos fault revert --all" if its peer is down or frozen.',
}


def describe_unconfirmed(confirmation: RevertConfirmation) -> list[str]:
    """Return lines that name each unconfirmed node with its first faults, the dismissed faults and exempt nodes."""
    lines = []
    for obstacle, obstacle_text in _OBSTACLE_TEXTS.items():
        nodes = [node for node in confirmation.unconfirmed_nodes if node.obstacle is obstacle]
        groups = [[node] for node in nodes] if len(nodes) <= _MAX_LINES_PER_OBSTACLE else [nodes]
        lines += [
            f"{', '.join(node.name for node in group)}: {obstacle_text}{_faults_suffix(group)}" for group in groups
        ]
    lines += describe_faults(confirmation.unchecked_faults)
    if confirmation.exempt_nodes:
        lines.append(
            f"{format_names(confirmation.exempt_nodes)}: no confirmation, but no experiment has a fault there; "
            "toxics of the toxiproxy API, if you use it there, were not checked"
        )
    if not confirmation.knows_all_nodes:
        lines.append("The contacted peer is not in touch with a majority, so it may not know all nodes and faults.")
    return lines


def advise(confirmation: RevertConfirmation) -> list[str]:
    """Return a sentence for each thing that the user should do."""
    obstacles = {node.obstacle for node in confirmation.unconfirmed_nodes}
    advice = list(dict.fromkeys(text for obstacle, text in _ADVICE.items() if obstacle in obstacles))
    advice += advise_on_faults(confirmation.unchecked_faults)
    if not advice and not confirmation.settled:
        return ["Repeat the command when `raftchaos status` shows a quorum."]
    return advice


def unconfirmed_error(situation: str, confirmation: RevertConfirmation) -> RevertFailed:
    """Return the error for an incomplete confirmation. `situation` is its first clause."""
    lines = [f"{situation}, and not every revert is confirmed:", *describe_unconfirmed(confirmation)]
    return RevertFailed(
        "\n  ".join(lines), hint=" ".join(advise(confirmation)), details={"reverts": msgspec.to_builtins(confirmation)}
    )


def _faults_suffix(nodes: Sequence[UnconfirmedNode]) -> str:
    faults = [fault for node in nodes for fault in node.faults]
    texts = list(dict.fromkeys(map(_describe_fault, faults[:_MAX_FAULTS_PER_LINE])))
    if more := len(faults[_MAX_FAULTS_PER_LINE:]) + sum(node.faults_omitted for node in nodes):
        texts.append(f"and {more} more")
    return f": {'; '.join(texts)}" if texts else ""


def _describe_fault(fault: UnrevertedFault) -> str:
    # A problem names the fault and the target whose revert has failed.
    subject = fault.problem or " on ".join(filter(None, (fault.fault, fault.target)))
    return f"{' '.join(subject.split())} (run {fault.run})" if subject else f"run {fault.run}"
