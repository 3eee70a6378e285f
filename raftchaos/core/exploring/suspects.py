"""From failures to the sets that are worth a duel, at one endpoint."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final

from raftchaos import limits
from raftchaos.core.exploring.history import History
from raftchaos.core.exploring.routes import Routes
from raftchaos.core.exploring.sets import Bans, Field, parts, within
from raftchaos.core.exploring.table import Dealt
from raftchaos.core.tickets import Result
from raftchaos.model.weak_spots import Faults

_MOST_FAILURES: Final = 32
_WORTH_ASKING: Final = 0.02  # odds
_WORTH_A_DUEL: Final = 5.0
_MOST_QUESTIONS: Final = 12  # about one failure
_MOST_DUELS: Final = 3  # that one set may lose


@dataclass(slots=True)
class _Failure:
    odd: bool
    """It only looked like one."""
    best: Faults | None = None
    questions: int = 0
    passed: Counter[Faults] = field(default_factory=Counter)
    """How often each set was tried alone, and did not do it."""


class Suspects:
    """Keeps each failure until it is explained. Its likeliest cause is tried alone, and challenged if it fails so."""

    def __init__(self, field: Field, history: History, routes: Routes) -> None:
        self._field, self._history, self._routes = field, history, routes
        self._failures: dict[Faults, _Failure] = {}
        self._asking: set[Faults] = set()
        self._certain: set[Faults] = set()  # they wait for their duels
        self._unread: set[Faults] = set()  # answered since `think`, which passes over what is being asked
        self.cleared: dict[Faults, int] = {}
        """How many duels each set has lost."""
        self.room = 6.0
        """How many faults a ticket may have. It shrinks with failures that no small set explains."""

    @property
    def sets(self) -> set[Faults]:
        """The likeliest cause of each failure."""
        return {failure.best or touched for touched, failure in self._failures.items()}

    def see(self, touched: Faults, failed: bool, odd: bool, usual: float) -> None:
        """Count a request; a share of `usual` fails without faults."""
        if not failed and not odd:
            self.room = min(limits.EXPLORE_DRAWN, self.room + 0.01 + usual)
        elif touched in self._failures:
            self._failures[touched].passed.pop(touched, None)
            self._failures[touched].odd = odd
        else:
            self._failures[touched] = _Failure(odd)
            if len(self._failures) > _MOST_FAILURES:
                del self._failures[max(self._failures, key=len)]

    def think(self, contested: Bans, usual: float) -> list[tuple[Faults, bool]]:
        """The sets to challenge, each with whether its responses only look like errors."""
        self._unread.clear()
        if not self._failures:
            return []
        field, challenges = self._field, []
        among = self._history.without([*field.broken.sets, *contested.sets])
        for touched, failure in list(self._failures.items()):
            if contested.hit(touched):
                failure.best = next(one for one in contested.sets if within(one, touched))
            elif field.broken.hit(touched) or (failure.odd and field.odd.hit(touched)):
                del self._failures[touched]
            elif failure.best not in self._asking:
                odds, failure.best = self._explain(touched, failure, among, min(0.6, 0.05 + usual))
                if odds >= _WORTH_A_DUEL and failure.best == touched and not self._for_everybody(touched):
                    challenges.append((touched, failure.odd))
                elif odds < _WORTH_ASKING or self._answered(touched, failure):
                    del self._failures[touched]
                    if odds < _WORTH_ASKING and len(touched) > field.exploration.at_once:
                        self.room = max(field.exploration.at_once, min(self.room, len(touched) + 1) - 0.5)
        self._certain = {faults for faults, _ in challenges}
        return challenges

    def _answered(self, touched: Faults, failure: _Failure) -> bool:
        """Whether questions about this failure would tell nothing new."""
        best = failure.best or touched
        return failure.questions >= _MOST_QUESTIONS or self._for_everybody(best)

    def _for_everybody(self, faults: Faults) -> bool:
        """No ticket can tell what such a fault does alone; its turns do."""
        return self._field.everybody.issuperset(faults)

    def _explain(self, touched: Faults, failure: _Failure, among: int, usual: float) -> tuple[float, Faults]:
        best = 0.0, touched
        for part in parts(touched, 1 if self._field.exploration.at_once == 1 else limits.EXPLORE_AT_ONCE):
            cleared = self.cleared.get(part, 0)
            if cleared >= _MOST_DUELS:
                continue
            odds = min(1e4, self._history.odds(part, among, usual)) * 0.05**cleared * 0.3 ** failure.passed[part]
            if odds > best[0] and (part == touched or self._routes.possible(part)):
                best = odds, part
        return best

    def questions(self, turn: int | None, contested: Bans) -> Iterable[Faults]:
        """The sets to try alone in this turn. Each that is taken counts as asked."""
        for failure in self._failures.values():
            best = failure.best
            if not best or best in self._asking or best in self._certain or best in self._unread:
                continue
            if self._field.turn_of(best) == turn and not contested.hit(best):
                self._asking.add(best)
                yield best

    def answered(self, dealt: Dealt) -> None:
        """The ticket of a question is closed."""
        self._asking.discard(dealt.faults)
        if dealt.ended is not None:
            self._unread.add(dealt.faults)
        for failure in self._failures.values():
            if dealt.ended is not None and failure.best == dealt.faults:
                failure.questions += 1
                failure.passed[dealt.faults] += dealt.ended.result is Result.SERVED or dealt.touched != dealt.faults

    def clear(self, faults: Faults) -> None:
        """This set has lost a duel."""
        self.cleared[faults] = self.cleared.get(faults, 0) + 1
        self._failures.pop(faults, None)

    def forget(self, fault: int) -> None:
        """Drop the failures with this fault."""
        self._failures = {touched: one for touched, one in self._failures.items() if fault not in touched}
