"""The sentences about peers whose replicated states differ, for the status and the log."""

from raftchaos.client.messages.cluster import StateDifference
from raftchaos.common.text import format_names


def describe_difference(difference: StateDifference) -> str:
    """Return which nodes differ, and at which index."""
    nodes = format_names(difference.nodes)
    if not difference.majority:
        return f"the states of {nodes} differ at index {difference.index}, and no majority of the voters agrees"
    return f"the state of {nodes} differs from that of {format_names(difference.majority)} at index {difference.index}"


def difference_remedy(difference: StateDifference) -> str:
    """Return how to make the states equal again."""
    if not difference.majority:
        return (
            "start the voters that are down; if all are running, run `raftchaos backup FILE --peer HOST:PORT` for the "
            "peer whose state you want to keep, and restore the cluster from that file"
        )
    name = difference.nodes[0] if len(difference.nodes) == 1 else "NAME"
    return f"run `raftchaos node remove {name}`, then start {name} with --join and an empty data directory"
