"""Whether processes that were ended have been replaced: as many live again, and take requests where those did."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass

from raftchaos.errors import RaftchaosError
from raftchaos.faults.processes.listening import doors_of
from raftchaos.faults.processes.proc import Process


@dataclass(frozen=True, slots=True)
class Lineup:
    """The processes of a selection, and where each of them took requests, before a fault."""

    processes: tuple[Process, ...]
    doors: Mapping[int, frozenset[str]]
    """By the number of the process."""

    @classmethod
    def of(cls, found: Iterable[Process]) -> Lineup:
        """These processes as they are now."""
        processes = tuple(found)
        return cls(processes, doors_of(processes))

    def is_away(self, hit: Iterable[int], now: Callable[[], Sequence[Process]], *, ending: bool = False) -> bool:
        """Whether one of the processes with the numbers `hit` serves no more, and nothing has taken its place among
        those of the selection `now`. `ending`: they were asked to end, so one that still serves is not yet replaced.
        Blocks."""
        mine = [each for each in self.processes if each.pid in hit]
        alive = [each for each in mine if each.still_runs()]
        open_now = doors_of(alive)
        if (ending and alive) or any(not self.doors[each.pid] <= open_now[each.pid] for each in alive):
            return True  # it is finishing its work
        ended = [each for each in mine if each not in alive]
        if not ended:
            return False
        try:
            found = now()
        except RaftchaosError:  # there is none, or its PID file is just being written
            return True
        before = {(each.pid, each.start) for each in self.processes}
        new = [each for each in found if (each.pid, each.start) not in before]
        if _leaders(new) < _leaders(ended):
            return True
        needed = frozenset[str]().union(*(self.doors[each.pid] for each in ended))
        return bool(needed) and not needed <= frozenset[str]().union(*doors_of(new).values())


def _leaders(some: Sequence[Process]) -> int:
    """How many of them are no children of others: how many workers a program starts again is up to the program."""
    numbers = {each.pid for each in some}
    return sum(1 for each in some if each.parent not in numbers)
