"""Faults that everybody gets, one at a time: when each is active, and whether it breaks the service alone."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final

from msgspec import Struct

from raftchaos.core.exploring.chance import Chance
from raftchaos.core.exploring.contests import Tally
from raftchaos.core.exploring.table import Dealt
from raftchaos.core.judging.duel import enough, lineup
from raftchaos.core.tickets import Result
from raftchaos.model.weak_spots import Exploration

_SETTLING_MS: Final = 750  # until all nodes have a new turn
_LONGEST_MS: Final = 20_000
_MOST_MS: Final = 300_000  # that everybody has one fault, all turns together
_PERIODS: Final = 8  # of a block of a trial; one of them has the fault
_GAP_MS: Final = 300
_ALARM: Final = 3.0  # failures beyond what is usual


class Trial(Struct, array_like=True):
    """What outlives a leader of the test of one fault alone."""

    fault: int
    endpoint: str
    number: int
    period_ms: float
    tallies: tuple[Tally, Tally]
    """With the fault, and without."""
    money: float = 1.0
    blocks: int = 0

    @property
    def won(self) -> bool:
        """Whether the fault is proven to break the service."""
        return self.money >= enough(self.number)

    @property
    def lost(self) -> bool:
        """Whether it is given up."""
        return not self.won and (self.money < 0.5 * 1.5**self.blocks or self.blocks >= 8)


class Schedule(Struct, array_like=True):
    """What outlives a leader of the turns."""

    active_ms: dict[int, float] = {}
    acquitted: dict[int, float] = {}
    """How many trials each fault has lost; one beside failures without any fault counts a quarter."""
    trial: Trial | None = None


class Turns:
    """A turn with a fault, then one without, each of a drawn length; and trials, which interrupt both."""

    def __init__(self, schedule: Schedule, chance: Chance, exploration: Exploration) -> None:
        self.schedule = schedule
        self.turn: int | None = None
        """What everybody has now."""
        self._chance, self._promise = chance, exploration.error_share
        self._open_ms = min(9_000, exploration.late_ms or 500)  # that requests are waited for before a turn ends
        self._overdue_ms = (exploration.late_ms or 5_000) + _SETTLING_MS
        self._began_ms = self._steady_ms = self._until_ms = self._now_ms = 0.0
        self._closing: tuple[float, int | None] | None = None
        self._excess: dict[str, float] = {}
        self._periods: list[list[Dealt]] = []
        self._drawn = 0

    def steady(self, now_ms: float) -> bool:
        """Whether a request that begins now meets the present turn, and no other."""
        return now_ms >= self._steady_ms and self._closing is None and self.schedule.trial is None

    def spent(self, fault: int) -> bool:
        """Whether this fault gets no more turns."""
        return self.schedule.active_ms.get(fault, 0) >= _MOST_MS or self.schedule.acquitted.get(fault, 0) >= 2

    def unsettle(self, now_ms: float) -> None:
        """A node does not have the turn yet, or has lost it."""
        self._steady_ms = max(self._steady_ms, now_ms + _SETTLING_MS / 2)

    def step(self, now_ms: float, waiting: list[int], busy: Callable[[int | None], bool]) -> bool:
        """Go on in time. `waiting` faults need turns; `busy` says whether a turn has work. Returns whether the tickets
        that are out no longer know their turn."""
        if self.turn is not None:
            self.schedule.active_ms[self.turn] = self.schedule.active_ms.get(self.turn, 0) + now_ms - self._now_ms
        self._now_ms = now_ms
        if self.schedule.trial is not None:
            self._try(now_ms, self.schedule.trial)
        elif self._closing is not None:
            if now_ms >= self._closing[0]:
                self._change(now_ms, self._closing[1])
                return True
        elif self.turn is not None:
            if now_ms >= self._until_ms or self.turn not in waiting:
                self._closing = now_ms + self._open_ms, None
        elif waiting and now_ms >= self._steady_ms and (now_ms >= self._until_ms or not busy(None)):
            self._closing = now_ms + self._open_ms, waiting[self._chance.below(len(waiting))]
        return False

    def _change(self, now_ms: float, turn: int | None) -> None:
        self.turn, self._closing, self._excess = turn, None, {}
        # after a fault, connections have to be made again
        self._began_ms, self._steady_ms = now_ms, now_ms + _SETTLING_MS * (2 if turn is None else 1)
        self._until_ms = now_ms + _LONGEST_MS / 2 + self._chance.below(_LONGEST_MS // 2)

    def alarms(self, endpoint: str, requests: int, failed: int, usual: float) -> bool:
        """Count requests that had only the fault of the turn; returns whether they visibly fail."""
        if self.turn is None or self.schedule.trial is not None:
            return False
        excess = self._excess.get(endpoint, 0.0) + failed - (self._promise + 0.04 + 1.5 * usual) * requests
        self._excess[endpoint] = max(0.0, excess)
        return excess >= _ALARM

    def hanging(self, now_ms: float, out: Iterable[Dealt]) -> str | None:
        """An endpoint whose requests with only the fault of the turn do not end. The tickets of one or two deals may
        merely be lost."""
        if self.turn is None or self.schedule.trial is not None:
            return None
        deals: dict[str, set[float]] = {}
        for dealt in out:
            if dealt.faults == (self.turn,) and not dealt.ended and now_ms - dealt.dealt_ms > self._overdue_ms:
                deals.setdefault(dealt.endpoint, set()).add(dealt.dealt_ms)
        return next((endpoint for endpoint, times in deals.items() if len(times) >= _ALARM), None)

    def stop(self, now_ms: float) -> None:
        """End the turn at once, whoever began it."""
        self._change(now_ms, None)
        self._periods, self._until_ms = [], self._steady_ms

    def accuse(self, now_ms: float, fault: int, endpoint: str, number: int, least_ms: float) -> None:
        """End the turn at once, and begin a trial whose periods last at least this long."""
        period_ms = min(10_000.0, max(least_ms, min(now_ms - self._began_ms, self._open_ms + _SETTLING_MS)))
        self.schedule.trial = Trial(fault, endpoint, number, period_ms, (Tally((fault,)), Tally(())))
        self.stop(now_ms)

    def watch(self, now_ms: float, dealt: Dealt) -> None:
        """A ticket without faults is dealt."""
        trial = self.schedule.trial
        if trial and self._periods and dealt.endpoint == trial.endpoint and now_ms < self._until_ms - _GAP_MS:
            self._periods[-1].append(dealt)

    def _try(self, now_ms: float, trial: Trial) -> None:
        if now_ms >= self._until_ms - _GAP_MS:
            self.turn = None
        if now_ms < self._until_ms:
            return
        if len(self._periods) < _PERIODS:
            if not self._periods:
                self._drawn = self._chance.below(_PERIODS)
            self.turn = trial.fault if len(self._periods) == self._drawn else None
            self._periods.append([])
            self._until_ms = now_ms + trial.period_ms + _GAP_MS
        elif all(dealt.closed for period in self._periods for dealt in period):
            shares = []
            for place, period in enumerate(self._periods):
                ends = [(one.ended, one.ended.result in (Result.FAILED, Result.LATE)) for one in period if one.ended]
                shares.append(max(0.0, sum(failed for _, failed in ends) / max(1, len(ends)) - self._promise))
                for ended, failed in ends:
                    trial.tallies[place != self._drawn].add(ended, failed)
            trial.money *= lineup(shares, self._drawn)
            trial.blocks += 1
            self._periods = []

    def close(self, now_ms: float, trial: Trial) -> None:
        """The trial is won or lost."""
        if trial.lost:
            # where requests fail anyway, as on a busy machine, an alarm says little against the fault
            lost = 0.25 if trial.tallies[1].failed else 1.0
            self.schedule.acquitted[trial.fault] = self.schedule.acquitted.get(trial.fault, 0) + lost
        self.schedule.trial = None
        self._change(now_ms, None)
