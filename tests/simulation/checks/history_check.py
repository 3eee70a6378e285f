"""Check the history that clients observed.

Writes and strong reads are linearizable, other reads are monotonic, and every accepted task ends.

The replicated state is one register whose versions are the log indices. A history is therefore linearizable if no
response carries a version older than one that was returned before its request was sent, and if a write carries a newer
one.
"""

from dataclasses import dataclass, field

from raftchaos.cluster.state.task_summary import decode_summary
lazy from tests.simulation.cluster import Cluster
lazy from tests.simulation.peer import PeerProcess


@dataclass
class Session:
    """A client and the highest log index that it has observed."""

    name: str
    highest_index: int = 0


@dataclass
class HistoryCheck:
    """The history of all clients."""

    cluster: Cluster
    newest_answered: int = 0
    accepted: dict[str, float] = field(default_factory=dict)
    """The time at which each task's submission was acknowledged."""
    answers: int = 0

    def begin_request(self) -> int:
        """Return the highest index returned so far. Call this when a request is sent."""
        return self.newest_answered

    def written(self, index_at_request: int, index: int, description: str) -> None:
        """Check the response to a write."""
        if index <= index_at_request:
            self._violated(
                f"{description} was answered with entry {index}, "
                f"but {index_at_request} was answered before it was asked"
            )
        self._answered(index)

    def read_strongly(self, index_at_request: int, index: int) -> None:
        """Check the response to a strong read."""
        if index < index_at_request:
            self._violated(f"a strong read saw entry {index}, but {index_at_request} was answered before it was asked")
        self._answered(index)

    def read(self, session: Session, index: int) -> None:
        """Check the response to a read that asked for at least the index that its client had observed."""
        if index < session.highest_index:
            self._violated(f"{session.name} has seen entry {session.highest_index} and then read {index}")
        session.highest_index = max(session.highest_index, index)

    def submitted(self, task: str) -> None:
        """Record an accepted task, which must end provided that a majority comes back."""
        self.accepted.setdefault(task, self.cluster.world.now)

    def unfinished(self, peer: PeerProcess) -> list[str]:
        """Return the accepted tasks that have not ended in this peer's state."""
        state = peer.state.state
        return [task for task in self.accepted if task not in state.finished_tasks]

    def endings(self, peer: PeerProcess) -> dict[str, str]:
        """Return the final status of each accepted task that has ended."""
        finished = peer.state.state.finished_tasks
        return {task: str(decode_summary(finished[task]).status) for task in self.accepted if task in finished}

    def _answered(self, index: int) -> None:
        self.answers += 1
        self.newest_answered = max(self.newest_answered, index)

    def _violated(self, text: str) -> None:
        self.cluster.world.violated("HISTORY", text)
