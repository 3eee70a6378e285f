"""The leader's side of a search for weak spots, as a deterministic state machine without I/O.

A *weak spot* is a minimal set of faults that breaks a service, and a *trial* is one request with a chosen set of
faults. `SearchEngine` consumes the nodes' trial reports, answers each with an assignment of new trials, and produces
the findings that go into the log. A *global fault* affects all requests while it is active. `DESIGN.md` in this package
explains the method.
"""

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

_MAX_TICK_MS: Final = 1_000
"""A longer gap between two calls is a pause, and does not count as search time."""
_PLANNING_INTERVAL_MS: Final = 200
_ESTIMATE_INTERVAL_MS: Final = 2_000
_REQUEST_TIMEOUT_MS: Final = 1000 * limits.EXPLORE_PATIENCE
_WARM_UP_MS: Final = 10_000
"""The time that a leader needs to learn the endpoints and their traffic."""
_ENDPOINT_TIMEOUT_MS: Final = 30_000
"""How long the search waits for endpoints that have too little traffic, or that fail without faults."""
_IDLE_MS_TO_SETTLE: Final = 2_000

# A search that injects nothing, or reaches no proxy, ends after enough control trials or enough time.
_CONTROLS_TO_END_SURVEY: Final = 40
_CONTROLS_TO_GIVE_UP: Final = 100
_SURVEY_TIMEOUT_MS: Final = 60_000
_NO_TRAFFIC_TIMEOUT_MS: Final = 300_000

_TRIAL_NUMBER_BITS: Final = 36
"""A trial number has the leader's term above these bits."""
_UNLOGGED_TRIALS: Final = 2**16
"""The number of trials that an earlier engine in the same term may have issued after its last checkpoint."""

# A lost trial is charged to the failure budget with the estimated probability that it failed.
_LOST_SUSPECT_TRIAL_COST: Final = 0.5
_LOST_COVERAGE_TRIAL_COST: Final = 0.02

# One in this many coverage trials is a control, which has no faults.
_CONTROL_INTERVAL: Final = 30
_CONTROL_INTERVAL_IF_MOST_TAKE_PART: Final = 10
_CONTROL_INTERVAL_IF_SUSPICIOUS: Final = 4
_MIN_SUSPICIOUS_RATE: Final = 0.01

_EARLY_COVERAGE_RANK: Final = 4
"""While some set has had fewer trials than this, low-priority tests yield to coverage trials."""
_LOW_PRIORITY_INTERVAL: Final = 4
"""Meanwhile, they still get trials in one of this many assignments."""

_MIN_TEST_PERIOD_MS: Final = 700
_TRIALS_PER_TEST_PERIOD: Final = 3
_MIN_TRAFFIC_SHARE_FOR_GLOBAL_FAULTS: Final = 0.05
"""An endpoint that reaches no other proxy is tested with global faults only if it has this share of all requests."""
_MAX_SECONDS_TO_DEFER_GLOBAL_FAULTS: Final = 120
_ENCODING_OVERHEAD_BYTES: Final = 64


class Search:
    """The search of one task under one leader. It reads no clock, and the same calls always give the same results."""

    def __init__(self, exploration: Exploration, seed: int, term: int, logged: Findings | None = None) -> None:
        """Start or resume a search.

        Args:
            exploration: The faults that may be injected, and the limits.
            seed: The task's random seed.
            term: The leader's Raft term, which makes trial numbers and random choices differ between leaders.
            logged: The findings in the log, from which the search resumes.
        """
        logged = logged or Findings()
        self._exploration = exploration
        self._field = space = Field(exploration)
        for spot in logged.weak_spots:
            space.broken.add(spot.faults)
        self._memory, endpoints = memory.read(logged, space)
        for faults in self._memory.odd:
            space.odd.add(faults)
        self._chance = Chance(seed, term, self._memory.dealt)
        self._now_ms = self._thought_ms = self._busy_ms = 1000 * logged.seconds
        self._began_ms = self._now_ms
        self._called_ms: float | None = None
        self._requests = logged.requests
        self._participants = logged.participants
        self._failed = logged.failed
        self._ending = logged.ending
        self._last = logged if logged.ending else None  # Final findings have no checkpoint to rebuild them from.
        self._first = term << _TRIAL_NUMBER_BITS
        last_number = self._first + self._memory.dealt
        if logged.memory:
            last_number += _UNLOGGED_TRIALS
        self._table = Table(last_number, (exploration.late_ms or _REQUEST_TIMEOUT_MS) + _REQUEST_TIMEOUT_MS)
        self._turns = Turns(self._memory.schedule or Schedule(), self._chance, exploration)
        self._referee = Referee(space, self._memory.numbers or Numbers(), logged.weak_spots, self._chance)
        for test_state in self._memory.standings:
            self._referee.resume(test_state)
        self._agenda = Agenda(space, endpoints, self._referee, self._chance)
        self._endpoints = self._agenda.endpoints
        self._turns_begun = bool(self._turns.schedule.active_ms)
        if self._turns_begun:
            self._turns.stop(self._now_ms)
        # This holds the time of the last estimate and its result. The first call computes a new one.
        self._remaining: tuple[float, float | None] = -_ESTIMATE_INTERVAL_MS, logged.remaining_seconds

    def _tick(self, now_ms: float) -> None:
        """Advance the search's own clock, which stands still during pauses."""
        if self._called_ms is not None:
            self._now_ms += min(_MAX_TICK_MS, max(0, now_ms - self._called_ms))
        self._called_ms = now_ms

    # ---- Reports

    def hear(self, now_ms: float, node: str, report: Seen) -> None:
        """Process a node's trial report. `now_ms` may come from any monotonic clock."""
        self._tick(now_ms)
        self._record_proxies(report)
        request_counts = Counter[str]()
        for counts in report.endpoints:
            self._requests += counts.requests
            if counts.endpoint == OTHER:
                continue
            endpoint = self._agenda.endpoint(self._now_ms, counts.endpoint)
            if endpoint is not None:
                request_counts[endpoint.name] += counts.requests
                self._hear_others(endpoint, counts.requests, counts.failed)
        self._requests += len(report.ended)
        self._participants += len(report.ended)
        for outcome in report.ended:
            if outcome.ticket in self._table.out:
                request_counts[self._table.out[outcome.ticket].endpoint] += 1
        for name, count in request_counts.items():
            if name in self._endpoints:
                self._endpoints[name].rates.setdefault(node, Rate(self._now_ms)).add(self._now_ms, count)
        for trial in self._table.hear(self._now_ms, node, report):
            self._close(trial)

    def _record_proxies(self, report: Seen) -> None:
        """Add a report's traffic and injections to the totals, and notice if its node lacks the global fault."""
        active = self._turns.turn
        for observation in report.proxies:
            if observation.proxy in self._field.at:
                totals = self._memory.proxies.setdefault(observation.proxy, memory.Counts())
                totals.requests += observation.requests
                totals.marked += len(observation.tickets)
                totals.rewritten += observation.rewritten
                totals.other += observation.other
                totals.calls += observation.calls
                if active is not None and report.turn != active and observation.proxy == self._field.proxy[active]:
                    self._turns.unsettle(self._now_ms)
        for counts in report.injected:
            changed, answered = self._memory.injected.get(counts.fault, (0, 0))
            self._memory.injected[counts.fault] = changed + counts.changed, answered + counts.answered

    def _hear_others(self, endpoint: Endpoint, requests: int, failed: int) -> None:
        """Count requests without a token, and charge the failures that a global fault caused to the budget."""
        if self._turns.turn is not None:
            endpoint.baseline.others += requests
            if not endpoint.baseline.sick:
                self._failed += failed
            self._watch(endpoint, requests, failed)
        elif self._turns.steady(self._now_ms):
            endpoint.see_others(self._now_ms, requests, failed)
        else:
            # Requests that fail slowly end after the global fault that caused their failure.
            endpoint.baseline.others += requests
            self._failed += max(0, failed - ceil(endpoint.baseline.failing * requests))

    def _watch(self, endpoint: Endpoint, requests: int, failed: int) -> None:
        """Count requests that had only the global fault, and end it at once if too many of them fail."""
        if self._turns.alarms(endpoint.name, requests, failed, endpoint.baseline.failing):
            self._accuse(endpoint)

    def _accuse(self, endpoint: Endpoint) -> None:
        if (fault := self._turns.turn) is not None:
            ms_for_enough_trials = 1000 * _TRIALS_PER_TEST_PERIOD / max(SILENT, endpoint.participants)
            min_period_ms = max(_MIN_TEST_PERIOD_MS, ms_for_enough_trials)
            self._turns.accuse(self._now_ms, fault, endpoint.name, self._referee.numbers.take(), min_period_ms)
            self._void()
            for known_endpoint in self._endpoints.values():
                known_endpoint.suspects.forget(fault)

    def _void(self) -> None:
        for trial in self._table.out.values():
            trial.void = True

    def _close(self, trial: Dealt) -> None:
        """Charge a closed trial to the failure budget, and pass it to its endpoint."""
        space = self._field
        outcome = trial.ended
        endpoint = self._endpoints.get(trial.endpoint)
        trial.touched = tuple(
            fault for fault in trial.faults if space.proxy[fault] in trial.calls or fault in space.everybody
        )
        failed = outcome is not None and outcome.result in (Result.FAILED, Result.LATE)
        if failed and trial.touched:
            fails_anyway = endpoint is not None and endpoint.baseline.sick and space.everybody.issuperset(trial.faults)
            if not fails_anyway:
                self._failed += 1
        elif failed and trial.faults:
            self._memory.unsure += 1
        elif outcome is None and not trial.unused and trial.faults:
            had_suspect = trial.purpose in (Purpose.DUEL, Purpose.QUESTION)
            self._memory.unsure += _LOST_SUSPECT_TRIAL_COST if had_suspect else _LOST_COVERAGE_TRIAL_COST
        if endpoint is None:
            return
        endpoint.close(trial)
        if trial.unused and trial.purpose is Purpose.DRAW and trial.faults:
            self._agenda.drawings[endpoint.name].returned.append(trial.faults)
        elif outcome is not None and trial.touched == (self._turns.turn,) and not endpoint.baseline.sick:
            self._watch(endpoint, 1, failed)

    # ---- Assignments

    def deal(self, now_ms: float, node: str) -> Deal:
        """Return a node's trials until its next report. Call this at most once after each `on_report`."""
        self._tick(now_ms)
        if not self._ending and self._now_ms - self._thought_ms >= _PLANNING_INTERVAL_MS:
            self._thought_ms = self._now_ms
            self._think()
        if self._ending:
            return Deal()
        assignments = []
        for name, share in self._agenda.shares.items():
            if (endpoint := self._endpoints.get(name)) is not None and node in endpoint.rates:
                trial_count = hand_size(share * endpoint.rates[node].per_second(self._now_ms))
                assignments.append(self._hand(endpoint, node, share, trial_count))
        return Deal(tuple(assignments), self._turns.turn)

    def _allowance(self) -> float:
        """Return how many more trials may have faults, so that the budget holds even if all trials in flight fail."""
        return self._exploration.failures_at_most - self._failed - self._memory.unsure - self._table.harmful

    def _hand(self, endpoint: Endpoint, node: str, share: float, trial_count: int) -> Hand:
        """Issue an endpoint's trials: targeted ones first, then coverage trials, or controls if faults are paused."""
        global_fault = self._turns.turn
        steady = self._turns.steady(self._now_ms)
        control_faults = () if global_fault is None else (global_fault,)
        paused = endpoint.ill(self._now_ms)
        sampler = self._agenda.prepare(endpoint)
        may_inject = steady and endpoint.usable and not paused and not self._exploration.look_only
        targeted = self._asked(endpoint, min(trial_count, int(self._allowance()))) if may_inject else []
        control_interval = _control_interval(endpoint, share)
        tokens = []
        for index in range(trial_count):
            if index < len(targeted):
                trial = targeted[index]
            elif may_inject and self._allowance() >= 1:
                trial = Dealt(Purpose.DRAW, sampler.draw(global_fault, control_interval))
            else:
                trial = Dealt(Purpose.DRAW if steady else Purpose.WATCH, control_faults)
            trial.endpoint = endpoint.name
            trial.node = node
            trial.dealt_ms = self._now_ms
            trial.ill = paused
            endpoint.give(trial)
            self._turns.watch(self._now_ms, trial)
            tokens.append(self._table.put(trial, minus(trial.faults, global_fault)))
        return Hand(endpoint.name, share, tuple(tokens))

    def _asked(self, endpoint: Endpoint, limit: int) -> list[Dealt]:
        """Return up to `limit` trials of specific sets: diagnostic trials first, then those of paired tests."""
        global_fault = self._turns.turn
        limit = max(0, limit)
        diagnostics = list(islice(endpoint.suspects.questions(global_fault, self._referee.contested), limit))
        diagnostics += islice(endpoint.routes.ask(global_fault), limit - len(diagnostics))
        trials = [Dealt(Purpose.QUESTION, faults) for faults in diagnostics]
        sampler = self._agenda.drawings[endpoint.name]
        coverage_is_early = sampler.open(global_fault) and sampler.least(global_fault) < _EARLY_COVERAGE_RANK
        skip_low_priority = coverage_is_early and self._chance.below(_LOW_PRIORITY_INTERVAL) > 0
        for test in sorted(self._referee.at(endpoint.name), key=lambda test: -test.rate):
            if test.turn == global_fault and not (skip_low_priority and test.minor):
                trials += test.tickets(limit - len(trials))
        return trials

    # ---- Planning

    def _think(self) -> None:
        """Advance all tests, divide the participants anew, and check whether the search is over."""
        if self._field.everybody:
            self._take_turns()
        self._referee.think(self._now_ms, self._endpoints)
        for endpoint in self._endpoints.values():
            if endpoint.participants < SILENT and self._now_ms - self._began_ms > _ENDPOINT_TIMEOUT_MS:
                self._referee.leave(endpoint.name)
            self._agenda.prepare(endpoint)
        test = self._turns.schedule.trial
        self._agenda.share(self._now_ms, self._turns.turn, test.endpoint if test else None)
        self._ending = self._end()

    def _waiting(self) -> list[int]:
        """Return the global faults that need to be activated again."""
        faults = sorted(self._field.everybody)
        return [fault for fault in faults if not self._turns.spent(fault) and self._agenda.busy(fault)]

    def _take_turns(self) -> None:
        """Add the global faults to the endpoints' sets, and advance their phases and their randomization test."""
        space = self._field
        scheduler = self._turns
        total_rate = sum(endpoint.per_second(self._now_ms) for endpoint in self._endpoints.values())
        min_rate = _MIN_TRAFFIC_SHARE_FOR_GLOBAL_FAULTS * total_rate
        for endpoint in self._endpoints.values():
            is_relevant = bool(endpoint.routes.to) or endpoint.per_second(self._now_ms) >= min_rate
            if endpoint.baseline.looked >= LOOK and is_relevant:
                for fault in sorted(space.everybody):
                    endpoint.include(space.proxy[fault])
                endpoint.plan()
        if self._exploration.look_only:
            return
        hanging = self._endpoints.get(scheduler.hanging(self._now_ms, self._table.out.values()) or "")
        if hanging is not None and not hanging.baseline.sick:
            self._accuse(hanging)
        if (test := scheduler.schedule.trial) is not None and (test.won or test.lost):
            scheduler.close(self._now_ms, test)
            if test.won:
                self._referee.find(self._now_ms, test.endpoint, test.number, test.tallies, self._endpoints)
        # A global fault that breaks the service may end the task, so the other weak spots are searched for first.
        knows_traffic = self._now_ms - self._began_ms >= _WARM_UP_MS / 2
        if not self._turns_begun and knows_traffic and not self._agenda.busy(None, include_hold_tests=False):
            self._turns_begun = (
                not self._agenda.busy(None) or (self._remaining_seconds() or 0) > _MAX_SECONDS_TO_DEFER_GLOBAL_FAULTS
            )
        if scheduler.step(self._now_ms, self._waiting() if self._turns_begun else [], self._agenda.busy):
            self._void()

    def _remaining_seconds(self) -> float | None:
        estimated_at_ms, seconds = self._remaining
        if self._now_ms - estimated_at_ms >= _ESTIMATE_INTERVAL_MS:
            seconds = summary.remaining_seconds(self._field, list(self._endpoints.values()))
            self._remaining = self._now_ms, seconds
        return seconds

    def _end(self) -> Ending:
        """Return why the search is over, or `Ending.NONE` if it continues."""
        endpoints = self._endpoints.values()
        warmed_up = self._now_ms - self._began_ms >= _WARM_UP_MS
        controls = [endpoint.baseline.looked for endpoint in endpoints]
        if self._exploration.look_only:
            complete = warmed_up and min(controls, default=0) >= _CONTROLS_TO_END_SURVEY
            return Ending.LOOKED if complete or self._now_ms >= _SURVEY_TIMEOUT_MS else Ending.NONE
        if self._referee.full:
            return Ending.FULL
        if self._allowance() + self._table.harmful < 1:
            return Ending.BUDGET
        if not any(endpoint.routes.to for endpoint in endpoints):
            certain = warmed_up and min(controls, default=0) >= _CONTROLS_TO_GIVE_UP
            timeout_ms = _SURVEY_TIMEOUT_MS if max(controls, default=0) >= LOOK else _NO_TRAFFIC_TIMEOUT_MS
            return Ending.NOTHING_REACHED if certain or self._now_ms >= timeout_ms else Ending.NONE
        if not warmed_up or self._has_unfinished_work():
            self._busy_ms = self._now_ms
        settled = self._now_ms - self._busy_ms >= _IDLE_MS_TO_SETTLE and not self._table.harmful
        return Ending.SETTLED if settled else Ending.NONE

    def _has_unfinished_work(self) -> bool:
        endpoints = self._endpoints.values()
        all_healthy = all(endpoint.usable and not endpoint.noisy for endpoint in endpoints)
        awaits_recovery = self._now_ms < _ENDPOINT_TIMEOUT_MS and not all_healthy
        awaits_baseline = any(endpoint.awaited for endpoint in endpoints)
        awaits_traffic = any(endpoint.proofs for endpoint in endpoints) and self._agenda.fastest < SILENT
        in_global_fault = self._turns.turn is not None or not self._turns.steady(self._now_ms)
        if awaits_recovery or awaits_baseline or awaits_traffic or in_global_fault:
            return True
        return self._agenda.busy(None) or bool(self._waiting())

    # ---- Findings

    def findings(self) -> Findings:
        """Return the current findings and a checkpoint, in at most `limits.EXPLORE_FINDINGS` bytes."""
        if self._last is not None:
            return self._last
        space = self._field
        endpoints = list(self._endpoints.values())
        # Requests that fail before any proxy, as in an overloaded service, do not show that the header is dropped.
        reach_is_known = self._ending or any(
            endpoint.usable or (endpoint.baseline.looked >= LOOK and endpoint.routes.to) for endpoint in endpoints
        )
        reach = summary.reach(space, self._memory.proxies, endpoints) if reach_is_known else ()
        arms_under_test = [test.standing.tallies[0] for test in self._referee.contests]
        if (global_test := self._turns.schedule.trial) is not None:
            arms_under_test.append(global_test.tallies[0])
        suspected = {arm.faults: (arm.requests, arm.failed) for arm in arms_under_test}
        passing = {proxy_reach.proxy: proxy_reach.passing for proxy_reach in reach}
        settled = self._ending is Ending.SETTLED
        cells = list(summary.cells(space, endpoints, self._referee.spots, suspected, passing, settled))
        cells = [summary.if_injected(self._memory.injected, cell) for cell in cells]
        if self._exploration.look_only:
            cells = [summary.used_together(space, endpoints, cell) for cell in cells]
        findings = Findings(
            seconds=round(self._now_ms / 1000, 3),
            requests=self._requests,
            participants=self._participants,
            failed=self._failed,
            weak_spots=tuple(self._referee.spots),
            reach=reach,
            strains=tuple(summary.strains(space, endpoints)),
            unsearched=summary.unsearched(endpoints),
            unsearched_share=summary.unsearched_share(endpoints, self._requests, self._participants),
            turn=global_test.fault if global_test else self._turns.turn,
            remaining_seconds=0.0 if settled else self._remaining_seconds(),
            ending=self._ending,
        )
        checkpoint = replace(
            self._memory,
            dealt=self._table.next - self._first,
            numbers=self._referee.numbers,
            schedule=self._turns.schedule,
            standings=[test.standing for test in self._referee.contests],
            odd=space.odd.sets,
        )
        free_bytes = limits.EXPLORE_FINDINGS - len(pack(findings)) - _ENCODING_OVERHEAD_BYTES
        encoded = b"" if self._ending else memory.written(checkpoint, endpoints, free_bytes // 3)
        free_bytes -= len(encoded)
        if len(pack(cells)) > free_bytes:
            # A set without a cell is shown as open, so dropping cells never makes a false claim.
            cells.sort(key=lambda cell: (cell.state is State.OPEN, cell.state is State.NEVER_TOGETHER))
            while cells and len(pack(cells)) > free_bytes:
                del cells[len(cells) * 9 // 10 :]
        return replace(findings, cells=tuple(cells), memory=encoded)


def _control_interval(endpoint: Endpoint, share: float) -> int:
    """Return the average number of coverage trials for each control trial.

    Controls measure how many responses are suspicious without faults. If most requests take part, they also take over
    from the non-participants in measuring how many fail.
    """
    if endpoint.baseline.usually_odd > _MIN_SUSPICIOUS_RATE:
        return _CONTROL_INTERVAL_IF_SUSPICIOUS
    return _CONTROL_INTERVAL_IF_MOST_TAKE_PART if share > 0.5 else _CONTROL_INTERVAL
