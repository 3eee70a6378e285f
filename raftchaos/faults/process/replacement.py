"""Detect whether terminated processes have been replaced.

They count as replaced when at least as many new processes are running and listening on the same sockets.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass

from raftchaos.common.errors import RaftchaosError
from raftchaos.faults.machine.procfs import ProcessStatus, listeners_by_pid


@dataclass(frozen=True, slots=True)
class ProcessSnapshot:
    """The selected processes and their listening sockets, recorded before a fault."""

    processes: tuple[ProcessStatus, ...]
    listeners: Mapping[int, frozenset[str]]
    """The descriptions of each process's listening sockets, by PID."""

    @classmethod
    def capture(cls, selected: Iterable[ProcessStatus]) -> ProcessSnapshot:
        """Record the current state of the given processes."""
        processes = tuple(selected)
        return cls(processes, listeners_by_pid(processes))

    def is_awaiting_replacement(
        self,
        affected_pids: Iterable[int],
        reselect: Callable[[], Sequence[ProcessStatus]],
        *,
        terminating: bool = False,
    ) -> bool:
        """Return whether an affected process has stopped serving and has not been replaced yet. This call blocks.

        Args:
            affected_pids: The processes that the fault hit.
            reselect: Returns the processes that match the selection now.
            terminating: Whether the processes were asked to exit. If so, a process that is still running also counts as
                awaiting replacement.
        """
        affected = [proc for proc in self.processes if proc.pid in affected_pids]
        alive = [proc for proc in affected if proc.is_still_running()]
        current_listeners = listeners_by_pid(alive)
        if terminating and alive:
            return True
        if any(not self.listeners[proc.pid] <= current_listeners[proc.pid] for proc in alive):
            return True  # A process has closed a listening socket, so it is shutting down.
        ended = [proc for proc in affected if proc not in alive]
        if not ended:
            return False
        try:
            current_matches = reselect()
        except RaftchaosError:  # Nothing matches, or the PID file is being rewritten.
            return True
        old_identities = {(proc.pid, proc.start_ticks) for proc in self.processes}
        replacements = [proc for proc in current_matches if (proc.pid, proc.start_ticks) not in old_identities]
        if _count_roots(replacements) < _count_roots(ended):
            return True
        needed_listeners = frozenset[str]().union(*(self.listeners[proc.pid] for proc in ended))
        if not needed_listeners:
            return False
        replacement_listeners = frozenset[str]().union(*listeners_by_pid(replacements).values())
        return not needed_listeners <= replacement_listeners


def _count_roots(group: Sequence[ProcessStatus]) -> int:
    """Count the processes whose parent is not among them.

    Children are ignored because a restarted program may choose a different number of workers.
    """
    pids = {proc.pid for proc in group}
    return sum(1 for proc in group if proc.parent not in pids)
