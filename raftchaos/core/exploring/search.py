"""A search for weak spots, as the leader sees it: it hears reports, deals tickets, and says what it has found."""

from __future__ import annotations

from collections import Counter
from itertools import islice
from math import ceil
from typing import Final

from msgspec.structs import replace

from raftchaos import limits
from raftchaos.core.exploring import memory, summary
from raftchaos.core.exploring.agenda import Agenda
from raftchaos.core.exploring.baseline import LOOK
from raftchaos.core.exploring.chance import Chance
from raftchaos.core.exploring.contests import Numbers
from raftchaos.core.exploring.endpoint import Endpoint
from raftchaos.core.exploring.referee import Referee
from raftchaos.core.exploring.sets import Field, minus
from raftchaos.core.exploring.table import Dealt, Purpose, Table
from raftchaos.core.exploring.traffic import SILENT, Rate, hand_size
from raftchaos.core.exploring.turns import Schedule, Turns
from raftchaos.core.measures.cells import OTHER
from raftchaos.core.tickets import Deal, Hand, Result, Seen
from raftchaos.model.weak_spots import Ending, Exploration, Findings, State
from raftchaos.records.record import pack

_LONGEST_GAP_MS: Final = 1_000  # between two calls; more is a pause
_THINK_MS: Final = 200
_OPEN_MS: Final = 1000 * limits.EXPLORE_PATIENCE
_PATIENCE_MS: Final = 30_000  # for endpoints that have too few requests, or fail without faults
_LEAST_MS: Final = 10_000  # until a leader knows the endpoints and their traffic
_LOOKING_MS: Final = 60_000


class Search:
    """The search of one task under one leader. It reads no clock; the same calls give the same answers."""

    def __init__(self, exploration: Exploration, seed: int, term: int, known: Findings | None = None) -> None:
        """`known`: what the log has of this search. `term` makes ticket numbers and draws differ between leaders."""
        known = known or Findings()
        self._exploration = exploration
        self._field = field = Field(exploration)
        for spot in known.weak_spots:
            field.broken.add(spot.faults)
        self._memory, endpoints = memory.read(known, field)
        for faults in self._memory.odd:
            field.odd.add(faults)
        self._chance = Chance(seed, term, self._memory.dealt)
        self._now_ms = self._thought_ms = self._busy_ms = 1000 * known.seconds
        self._began_ms = self._now_ms
        self._called_ms: float | None = None
        self._requests, self._participants, self._failed = known.requests, known.participants, known.failed
        self._ending = known.ending
        self._last = known if known.ending else None  # these have no memory from which to say them anew
        self._first = term << 36
        # beyond what a leader of the same term may have dealt after it last wrote
        first = self._first + self._memory.dealt + bool(known.memory) * 2**16
        self._table = Table(first, (exploration.late_ms or _OPEN_MS) + _OPEN_MS)
        self._turns = Turns(self._memory.schedule or Schedule(), self._chance, exploration)
        self._referee = Referee(field, self._memory.numbers or Numbers(), known.weak_spots, self._chance)
        for standing in self._memory.standings:
            self._referee.resume(standing)
        self._agenda = Agenda(field, endpoints, self._referee, self._chance)
        self._endpoints = self._agenda.endpoints
        self._turns_begun = bool(self._turns.schedule.active_ms)
        if self._turns_begun:
            self._turns.stop(self._now_ms)
        self._remaining: tuple[float, float | None] = -_PATIENCE_MS, known.remaining_seconds

    def _tick(self, now_ms: float) -> None:
        if self._called_ms is not None:
            self._now_ms += min(_LONGEST_GAP_MS, max(0, now_ms - self._called_ms))
        self._called_ms = now_ms

    # ---- what nodes report

    def hear(self, now_ms: float, node: str, seen: Seen) -> None:
        """Take in a report of a node. `now_ms` is of any clock that does not go back."""
        self._tick(now_ms)
        turn, requests = self._turns.turn, Counter[str]()
        for at in seen.proxies:
            if at.proxy in self._field.at:
                counts = self._memory.proxies.setdefault(at.proxy, memory.Counts())
                counts.requests += at.requests
                counts.marked += len(at.tickets)
                counts.rewritten += at.rewritten
                counts.other += at.other
                counts.calls += at.calls
                if turn is not None and seen.turn != turn and at.proxy == self._field.proxy[turn]:
                    self._turns.unsettle(self._now_ms)
        for one in seen.injected:
            changed, answered = self._memory.injected.get(one.fault, (0, 0))
            self._memory.injected[one.fault] = changed + one.changed, answered + one.answered
        for others in seen.endpoints:
            self._requests += others.requests
            if (
                others.endpoint != OTHER
                and (endpoint := self._agenda.endpoint(self._now_ms, others.endpoint)) is not None
            ):
                requests[endpoint.name] += others.requests
                self._hear_others(endpoint, others.requests, others.failed)
        self._requests += len(seen.ended)
        self._participants += len(seen.ended)
        requests.update(self._table.out[one.ticket].endpoint for one in seen.ended if one.ticket in self._table.out)
        for name, count in requests.items():
            if name in self._endpoints:
                self._endpoints[name].rates.setdefault(node, Rate(self._now_ms)).add(self._now_ms, count)
        for dealt in self._table.hear(self._now_ms, node, seen):
            self._close(dealt)

    def _hear_others(self, endpoint: Endpoint, requests: int, failed: int) -> None:
        if self._turns.turn is None:
            if self._turns.steady(self._now_ms):
                endpoint.see_others(self._now_ms, requests, failed)
            else:  # those that fail slowly end after their turn
                endpoint.baseline.others += requests
                self._failed += max(0, failed - ceil(endpoint.baseline.failing * requests))
        else:
            endpoint.baseline.others += requests
            self._failed += failed * (not endpoint.baseline.sick)
            self._watch(endpoint, requests, failed)

    def _watch(self, endpoint: Endpoint, requests: int, failed: int) -> None:
        """Requests that had only the fault of the turn: if they fail, it ends at once."""
        if self._turns.alarms(endpoint.name, requests, failed, endpoint.baseline.failing):
            self._accuse(endpoint)

    def _accuse(self, endpoint: Endpoint) -> None:
        if (fault := self._turns.turn) is not None:
            least_ms = max(700, 3_000 / max(SILENT, endpoint.participants))
            self._turns.accuse(self._now_ms, fault, endpoint.name, self._referee.numbers.take(), least_ms)
            self._void()
            for one in self._endpoints.values():
                one.suspects.forget(fault)

    def _void(self) -> None:
        for dealt in self._table.out.values():
            dealt.void = True

    def _close(self, dealt: Dealt) -> None:
        field, ended, endpoint = self._field, dealt.ended, self._endpoints.get(dealt.endpoint)
        dealt.touched = tuple(one for one in dealt.faults if field.proxy[one] in dealt.calls or one in field.everybody)
        failed = ended is not None and ended.result in (Result.FAILED, Result.LATE)
        if failed and dealt.touched:
            self._failed += not (endpoint and endpoint.baseline.sick and field.everybody.issuperset(dealt.faults))
        elif failed and dealt.faults:
            self._memory.unsure += 1
        elif ended is None and not dealt.unused and dealt.faults:
            self._memory.unsure += 0.5 if dealt.purpose in (Purpose.DUEL, Purpose.QUESTION) else 0.02
        if endpoint is None:
            return
        endpoint.close(dealt)
        if dealt.unused and dealt.purpose is Purpose.DRAW and dealt.faults:
            self._agenda.drawings[endpoint.name].returned.append(dealt.faults)
        elif ended is not None and dealt.touched == (self._turns.turn,) and not endpoint.baseline.sick:
            self._watch(endpoint, 1, failed)

    # ---- what they get

    def deal(self, now_ms: float, node: str) -> Deal:
        """What this node is to do until its next report. Call it at most once after each `hear`."""
        self._tick(now_ms)
        if not self._ending and self._now_ms - self._thought_ms >= _THINK_MS:
            self._thought_ms = self._now_ms
            self._think()
        if self._ending:
            return Deal()
        hands = []
        for name, share in self._agenda.shares.items():
            if (endpoint := self._endpoints.get(name)) is not None and node in endpoint.rates:
                size = hand_size(share * endpoint.rates[node].per_second(self._now_ms))
                hands.append(self._hand(endpoint, node, share, size))
        return Deal(tuple(hands), self._turns.turn)

    def _allowance(self) -> float:
        """How many more tickets may have faults: the budget holds even if all that are out fail."""
        return self._exploration.failures_at_most - self._failed - self._memory.unsure - self._table.harmful

    def _hand(self, endpoint: Endpoint, node: str, share: float, size: int) -> Hand:
        turn, steady = self._turns.turn, self._turns.steady(self._now_ms)
        nothing, ill = () if turn is None else (turn,), endpoint.ill(self._now_ms)
        drawing, tickets = self._agenda.prepare(endpoint), []
        active = steady and endpoint.usable and not ill and not self._exploration.look_only
        asked = self._asked(endpoint, min(size, int(self._allowance())))[::-1] if active else []
        # Tickets without faults show how many responses look wrong anyway; if nearly all take part, how many fail, too.
        blank_every = 4 if endpoint.baseline.usually_odd > 0.01 else 10 if share > 0.5 else 30
        for _ in range(size):
            if asked:
                dealt = asked.pop()
            elif active and self._allowance() >= 1:
                dealt = Dealt(Purpose.DRAW, drawing.draw(turn, blank_every))
            else:
                dealt = Dealt(Purpose.DRAW if steady else Purpose.WATCH, nothing)
            dealt.endpoint, dealt.node, dealt.dealt_ms, dealt.ill = endpoint.name, node, self._now_ms, ill
            endpoint.give(dealt)
            self._turns.watch(self._now_ms, dealt)
            tickets.append(self._table.put(dealt, minus(dealt.faults, turn)))
        return Hand(endpoint.name, share, tuple(tickets))

    def _asked(self, endpoint: Endpoint, most: int) -> list[Dealt]:
        """Up to this many tickets whose sets are not drawn: questions, then duels."""
        turn, most = self._turns.turn, max(0, most)
        questions = list(islice(endpoint.suspects.questions(turn, self._referee.contested), most))
        questions += islice(endpoint.routes.ask(turn), most - len(questions))
        found = [Dealt(Purpose.QUESTION, faults) for faults in questions]
        # while sets are hardly examined, duels that are slow or that nobody asked for leave them most of the tickets
        drawing = self._agenda.drawings[endpoint.name]
        hurry = drawing.open(turn) and drawing.least(turn) < 4 and self._chance.below(4) > 0
        for contest in sorted(self._referee.at(endpoint.name), key=lambda one: -one.rate):
            if contest.turn == turn and not (hurry and contest.minor):
                found += contest.tickets(most - len(found))
        return found

    # ---- what is to be done

    def _think(self) -> None:
        if self._field.everybody:
            self._take_turns()
        self._referee.think(self._now_ms, self._endpoints)
        for endpoint in self._endpoints.values():
            if endpoint.participants < SILENT and self._now_ms - self._began_ms > _PATIENCE_MS:
                self._referee.leave(endpoint.name)
            self._agenda.prepare(endpoint)
        trial = self._turns.schedule.trial
        self._agenda.share(self._now_ms, self._turns.turn, trial.endpoint if trial else None)
        self._ending = self._end()

    def _waiting(self) -> list[int]:
        """The faults for everybody that still need turns."""
        faults = sorted(self._field.everybody)
        return [one for one in faults if not self._turns.spent(one) and self._agenda.busy(one)]

    def _take_turns(self) -> None:
        field, turns = self._field, self._turns
        total = sum(one.per_second(self._now_ms) for one in self._endpoints.values())
        for endpoint in self._endpoints.values():
            if endpoint.baseline.looked >= LOOK and (
                endpoint.routes.to or endpoint.per_second(self._now_ms) >= 0.05 * total
            ):
                for fault in sorted(field.everybody):
                    endpoint.include(field.proxy[fault])
                endpoint.plan()
        if self._exploration.look_only:
            return
        hanging = self._endpoints.get(turns.hanging(self._now_ms, self._table.out.values()) or "")
        if hanging is not None and not hanging.baseline.sick:
            self._accuse(hanging)
        if (trial := turns.schedule.trial) is not None and (trial.won or trial.lost):
            turns.close(self._now_ms, trial)
            if trial.won:
                self._referee.find(self._now_ms, trial.endpoint, trial.number, trial.tallies, self._endpoints)
        # a fault that breaks the service for everybody may end the task, so what can be found without one comes first
        known = self._now_ms - self._began_ms >= _LEAST_MS / 2
        if not self._turns_begun and known and not self._agenda.busy(None, holding=False):
            self._turns_begun = not self._agenda.busy(None) or (self._remaining_seconds() or 0) > 120
        if turns.step(self._now_ms, self._waiting() if self._turns_begun else [], self._agenda.busy):
            self._void()

    def _remaining_seconds(self) -> float | None:
        if self._now_ms - self._remaining[0] >= 2_000:
            self._remaining = self._now_ms, summary.remaining_seconds(self._field, list(self._endpoints.values()))
        return self._remaining[1]

    def _end(self) -> Ending:
        endpoints, age_ms = self._endpoints.values(), self._now_ms - self._began_ms
        if self._exploration.look_only:
            clear = bool(endpoints) and age_ms >= _LEAST_MS and all(one.baseline.looked >= 40 for one in endpoints)
            return Ending.LOOKED if clear or self._now_ms >= _LOOKING_MS else Ending.NONE
        if self._referee.full:
            return Ending.FULL
        if self._allowance() + self._table.harmful < 1:
            return Ending.BUDGET
        if not any(one.routes.to for one in endpoints):
            clear = age_ms >= _LEAST_MS and bool(endpoints) and all(one.baseline.looked >= 100 for one in endpoints)
            over = self._now_ms >= _LOOKING_MS and any(one.baseline.looked >= LOOK for one in endpoints)
            return Ending.NOTHING_REACHED if clear or over or self._now_ms >= 5 * _LOOKING_MS else Ending.NONE
        unready = self._now_ms < _PATIENCE_MS and not all(one.usable and not one.noisy for one in endpoints)
        unready |= any(one.awaited for one in endpoints)
        quiet = any(one.proofs for one in endpoints) and self._agenda.fastest < SILENT
        turning = self._turns.turn is not None or not self._turns.steady(self._now_ms)
        if age_ms < _LEAST_MS or unready or quiet or turning or self._agenda.busy(None) or self._waiting():
            self._busy_ms = self._now_ms
        settled = self._now_ms - self._busy_ms >= 2_000 and not self._table.harmful
        return Ending.SETTLED if settled else Ending.NONE

    # ---- what it has found

    def findings(self) -> Findings:
        """All that is known, in at most `limits.EXPLORE_FINDINGS` bytes."""
        if self._last is not None:
            return self._last
        field, endpoints = self._field, list(self._endpoints.values())
        # requests that fail before any proxy, as in an overloaded service, do not show that the header is dropped
        looked = self._ending or any(one.usable or (one.baseline.looked >= LOOK and one.routes.to) for one in endpoints)
        reach = summary.reach(field, self._memory.proxies, endpoints) if looked else ()
        suspected = {
            one.faults: (one.standing.tallies[0].requests, one.standing.tallies[0].failed)
            for one in self._referee.contests
        }
        if (trial := self._turns.schedule.trial) is not None:
            suspected[(trial.fault,)] = trial.tallies[0].requests, trial.tallies[0].failed
        passing, settled = {one.proxy: one.passing for one in reach}, self._ending is Ending.SETTLED
        cells = list(summary.cells(field, endpoints, self._referee.spots, suspected, passing, settled))
        cells = [summary.if_injected(self._memory.injected, cell) for cell in cells]
        if self._exploration.look_only:
            cells = [summary.used_together(field, endpoints, cell) for cell in cells]
        found = Findings(
            seconds=round(self._now_ms / 1000, 3),
            requests=self._requests,
            participants=self._participants,
            failed=self._failed,
            weak_spots=tuple(self._referee.spots),
            reach=reach,
            strains=tuple(summary.strains(field, endpoints)),
            unsearched=summary.unsearched(endpoints),
            unsearched_share=summary.unsearched_share(endpoints, self._requests, self._participants),
            turn=trial.fault if trial else self._turns.turn,
            remaining_seconds=0.0 if settled else self._remaining_seconds(),
            ending=self._ending,
        )
        state = replace(
            self._memory,
            dealt=self._table.next - self._first,
            numbers=self._referee.numbers,
            schedule=self._turns.schedule,
            standings=[one.standing for one in self._referee.contests],
            odd=field.odd.sets,
        )
        room = limits.EXPLORE_FINDINGS - len(pack(found)) - 64
        kept = b"" if self._ending else memory.written(state, endpoints, room // 3)
        room -= len(kept)
        if len(pack(cells)) > room:  # a set without a cell reads as open, so nothing false is said
            cells.sort(key=lambda cell: (cell.state is State.OPEN, cell.state is State.NEVER_TOGETHER))
            while cells and len(pack(cells)) > room:
                del cells[len(cells) * 9 // 10 :]
        return replace(found, cells=tuple(cells), memory=kept)
