"""The leader's side of a search for weak spots, as a deterministic state machine without I/O.

A *weak spot* is a minimal set of faults that breaks a service, and a *trial* is one request with a chosen set of
faults. An *assignment* is a batch of trials for one node. `SearchEngine` consumes the nodes' trial reports, answers
each with an assignment, and produces the findings that go into the replicated log.

*Participants* are the requests that become trials. *Coverage trials* examine many sets at once, and *control trials*
have no faults. *Diagnostic trials* and *paired tests* examine a set that is suspected of being a weak spot. A *hold
test* proves that a set is harmless.

A *global fault* affects all requests while it is active. A *randomization test*, which activates the fault in randomly
chosen periods, confirms that it breaks the service.

A *survey* (`look_only`) is a search that only observes traffic. The *failure budget* is the number of requests that the
search may cause to fail.

`DESIGN.md` in this package explains the method.
"""

from __future__ import annotations

from collections import Counter
from itertools import islice
from math import ceil
from typing import Final

from msgspec.structs import replace

from raftchaos import limits
from raftchaos.core.explore import summary
from raftchaos.core.explore.baseline import INITIAL_CONTROLS
from raftchaos.core.explore.checkpoint import ProxyTotals, encode_checkpoint, load_checkpoint
from raftchaos.core.explore.confirmation import AlphaBudget, WeakSpotConfirmer
from raftchaos.core.explore.endpoint import EndpointState
from raftchaos.core.explore.fault_sets import SearchSpace, without_fault
from raftchaos.core.explore.global_faults import GlobalFaultScheduler, GlobalFaultState
from raftchaos.core.explore.messages import Assignment, EndpointAssignment, ResponseClass, TrialReport
from raftchaos.core.explore.request_rates import MIN_PARTICIPANT_RATE, DecayingRate, trials_per_assignment
from raftchaos.core.explore.rng import SeededRandom
from raftchaos.core.explore.scheduler import EndpointScheduler
from raftchaos.core.explore.trial_tracker import Trial, TrialPurpose, TrialTracker
from raftchaos.core.stats.traffic_bucket import OTHER
from raftchaos.model.explore.findings import Exploration, ExplorationEndReason, FaultSetState, Findings
from raftchaos.records.record import pack

_MAX_TICK_MS: Final = 1_000
"""The most by which one call advances the search's clock. The rest of a longer gap between calls counts as a pause."""
_PLANNING_INTERVAL_MS: Final = 200
_ESTIMATE_INTERVAL_MS: Final = 2_000
_REQUEST_TIMEOUT_MS: Final = 1000 * limits.TRIAL_GRACE_SECONDS
_WARM_UP_MS: Final = 10_000
"""The time that a leader needs to learn the endpoints and their traffic."""
_ENDPOINT_TIMEOUT_MS: Final = 30_000
"""How long the search waits for endpoints that have too little traffic, or that fail without faults."""
_IDLE_MS_TO_SETTLE: Final = 2_000
"""A search ends once it has had no work for this long."""

# A survey, or a search whose requests reach no proxy, ends after a number of control trials or after a timeout.
_CONTROLS_TO_END_SURVEY: Final = 40
_CONTROLS_TO_GIVE_UP: Final = 100
_SURVEY_TIMEOUT_MS: Final = 60_000
_NO_TRAFFIC_TIMEOUT_MS: Final = 300_000

_TRIAL_NUMBER_BITS: Final = 36
"""The number of low bits of a trial number that count trials. The higher bits hold the leader's term."""
_UNLOGGED_TRIALS: Final = 2**16
"""The number of trials that an earlier engine in the same term may have issued after its last checkpoint."""

# If a trial's outcome is lost, the failure budget is charged with the estimated probability that it failed.
_LOST_SUSPECT_TRIAL_COST: Final = 0.5
_LOST_COVERAGE_TRIAL_COST: Final = 0.02

# One in this many coverage trials is a control, which has no faults.
_CONTROL_INTERVAL: Final = 30
_CONTROL_INTERVAL_IF_MOST_TAKE_PART: Final = 10
_CONTROL_INTERVAL_IF_SUSPICIOUS: Final = 4
_MIN_SUSPICIOUS_RATE: Final = 0.01
"""The share of control responses that look like errors above which `_CONTROL_INTERVAL_IF_SUSPICIOUS` applies."""

_EARLY_COVERAGE_RANK: Final = 4
"""While some undecided set has had fewer trials than this, coverage trials take precedence over low-priority tests."""
_LOW_PRIORITY_INTERVAL: Final = 4
"""While coverage trials take precedence, low-priority tests get trials in one out of this many assignments."""

# Each period of a randomization test lasts at least `_MIN_TEST_PERIOD_MS`, and long enough for
# `_TRIALS_PER_TEST_PERIOD` trials.
_MIN_TEST_PERIOD_MS: Final = 700
_TRIALS_PER_TEST_PERIOD: Final = 3
_MIN_TRAFFIC_SHARE_FOR_GLOBAL_FAULTS: Final = 0.05
"""The share of all requests that an endpoint needs to be tested with global faults if it calls no known proxy."""
_MAX_SECONDS_TO_DEFER_GLOBAL_FAULTS: Final = 120
"""Global faults wait for the remaining hold tests only if those are expected to end within this time."""
_ENCODING_OVERHEAD_BYTES: Final = 64
"""The space reserved in the encoded findings for the headers of their fields `cells` and `memory`."""


class SearchEngine:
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
        self._space = space = SearchSpace(exploration)
        for spot in logged.weak_spots:
            space.weak_spots.add(spot.faults)
        self._checkpoint, endpoints = load_checkpoint(logged, space)
        for faults in self._checkpoint.suspicious_sets:
            space.suspicious_sets.add(faults)
        self._rng = SeededRandom(seed, term, self._checkpoint.trials_issued)
        self._now_ms = self._planned_ms = self._last_busy_ms = 1000 * logged.seconds
        self._started_ms = self._now_ms
        self._last_call_ms: float | None = None
        self._requests = logged.requests
        self._participants = logged.participants
        self._failed = logged.failed
        self._ending = logged.ending
        # The findings of a finished search have no checkpoint from which they could be rebuilt, so keep them unchanged.
        self._final_findings = logged if logged.ending else None
        self._term_base = term << _TRIAL_NUMBER_BITS
        last_number = self._term_base + self._checkpoint.trials_issued
        if logged.memory:
            last_number += _UNLOGGED_TRIALS
        self._tracker = TrialTracker(last_number, (exploration.late_ms or _REQUEST_TIMEOUT_MS) + _REQUEST_TIMEOUT_MS)
        self._global_faults = GlobalFaultScheduler(
            self._checkpoint.global_fault_state or GlobalFaultState(), self._rng, exploration
        )
        self._confirmer = WeakSpotConfirmer(
            space, self._checkpoint.alpha_budget or AlphaBudget(), logged.weak_spots, self._rng
        )
        for test_state in self._checkpoint.tests:
            self._confirmer.run_test(test_state)
        self._scheduler = EndpointScheduler(space, endpoints, self._confirmer, self._rng)
        self._endpoints = self._scheduler.endpoints
        self._global_faults_enabled = bool(self._global_faults.state.active_ms)
        if self._global_faults_enabled:
            self._global_faults.end_phase(self._now_ms)
        # The time of the last estimate of the remaining seconds, and its result. The initial time is in the past, so
        # that the first call of `_remaining_seconds` computes a new estimate.
        self._cached_estimate: tuple[float, float | None] = -_ESTIMATE_INTERVAL_MS, logged.remaining_seconds

    def _tick(self, now_ms: float) -> None:
        """Advance the search's own clock, which stands still during pauses."""
        if self._last_call_ms is not None:
            self._now_ms += min(_MAX_TICK_MS, max(0, now_ms - self._last_call_ms))
        self._last_call_ms = now_ms

    # ---- Reports

    def on_report(self, now_ms: float, node: str, report: TrialReport) -> None:
        """Process a node's trial report. `now_ms` may come from any monotonic clock."""
        self._tick(now_ms)
        self._record_proxies(report)
        request_counts = Counter[str]()
        for counts in report.endpoints:
            self._requests += counts.requests
            # `OTHER` stands for all endpoints that are not counted individually.
            if counts.endpoint == OTHER:
                continue
            endpoint = self._scheduler.find_or_add(self._now_ms, counts.endpoint)
            if endpoint is not None:
                request_counts[endpoint.name] += counts.requests
                self._record_non_participants(endpoint, counts.requests, counts.failed)
        self._requests += len(report.outcomes)
        self._participants += len(report.outcomes)
        for outcome in report.outcomes:
            if outcome.trial_number in self._tracker.in_flight:
                request_counts[self._tracker.in_flight[outcome.trial_number].endpoint] += 1
        for name, count in request_counts.items():
            if name in self._endpoints:
                self._endpoints[name].rates.setdefault(node, DecayingRate(self._now_ms)).add(self._now_ms, count)
        for trial in self._tracker.on_report(self._now_ms, node, report):
            self._on_trial_closed(trial)

    def _record_proxies(self, report: TrialReport) -> None:
        """Add a report's traffic and injections to the totals, and detect a node that lacks the active global fault."""
        active_global_fault = self._global_faults.active
        for observation in report.proxies:
            if observation.proxy in self._space.faults_by_proxy:
                totals = self._checkpoint.proxies.setdefault(observation.proxy, ProxyTotals())
                totals.requests += observation.requests
                totals.with_token += len(observation.trial_numbers)
                totals.with_altered_token += observation.with_altered_token
                totals.other_protocols += observation.other_protocols
                totals.grpc_calls += observation.grpc_calls
                if (
                    active_global_fault is not None
                    and report.global_fault != active_global_fault
                    and observation.proxy == self._space.proxy_by_fault[active_global_fault]
                ):
                    self._global_faults.on_node_out_of_sync(self._now_ms)
        for counts in report.injection_counts:
            effect_count, completed_requests = self._checkpoint.injection_counts.get(counts.fault, (0, 0))
            self._checkpoint.injection_counts[counts.fault] = (
                effect_count + counts.effect_count,
                completed_requests + counts.completed_requests,
            )

    def _record_non_participants(self, endpoint: EndpointState, requests: int, failed: int) -> None:
        """Count requests that are not trials, and charge failures caused by a global fault to the failure budget."""
        if self._global_faults.active is not None:
            endpoint.baseline.non_participants += requests
            if not endpoint.baseline.is_unhealthy:
                self._failed += failed
            self._monitor_global_fault(endpoint, requests, failed)
        elif self._global_faults.is_steady(self._now_ms):
            endpoint.record_non_participants(self._now_ms, requests, failed)
        else:
            # A global fault was active recently or is about to be. A slow request may fail after the fault has ended,
            # so charge the failures that exceed the usual failure rate.
            endpoint.baseline.non_participants += requests
            self._failed += max(0, failed - ceil(endpoint.baseline.failure_rate * requests))

    def _monitor_global_fault(self, endpoint: EndpointState, requests: int, failed: int) -> None:
        """Count requests that had only the global fault. If too many fail, end the fault and start testing it."""
        if self._global_faults.detect_failures(endpoint.name, requests, failed, endpoint.baseline.failure_rate):
            self._start_randomization_test(endpoint)

    def _start_randomization_test(self, endpoint: EndpointState) -> None:
        if (fault := self._global_faults.active) is not None:
            ms_for_enough_trials = 1000 * _TRIALS_PER_TEST_PERIOD / max(MIN_PARTICIPANT_RATE, endpoint.participant_rate)
            min_period_ms = max(_MIN_TEST_PERIOD_MS, ms_for_enough_trials)
            self._global_faults.start_test(
                self._now_ms, fault, endpoint.name, self._confirmer.alpha_budget.take(), min_period_ms
            )
            self._discard_trials_in_flight()
            for known_endpoint in self._endpoints.values():
                known_endpoint.triage.drop_failures_with(fault)

    def _discard_trials_in_flight(self) -> None:
        for trial in self._tracker.in_flight.values():
            trial.discarded = True

    def _on_trial_closed(self, trial: Trial) -> None:
        """Charge a closed trial to the failure budget, and pass it to its endpoint."""
        space = self._space
        outcome = trial.outcome
        endpoint = self._endpoints.get(trial.endpoint)
        trial.reached_faults = tuple(
            fault
            for fault in trial.faults
            if space.proxy_by_fault[fault] in trial.calls or fault in space.global_faults
        )
        failed = outcome is not None and outcome.result in (ResponseClass.FAILED, ResponseClass.LATE)
        if failed and trial.reached_faults:
            fails_anyway = (
                endpoint is not None and endpoint.baseline.is_unhealthy and space.global_faults.issuperset(trial.faults)
            )
            if not fails_anyway:
                self._failed += 1
        elif failed and trial.faults:
            self._checkpoint.estimated_failures += 1
        elif outcome is None and not trial.unused and trial.faults:
            had_suspected_set = trial.purpose in (TrialPurpose.PAIRED_TEST, TrialPurpose.DIAGNOSTIC)
            self._checkpoint.estimated_failures += (
                _LOST_SUSPECT_TRIAL_COST if had_suspected_set else _LOST_COVERAGE_TRIAL_COST
            )
        if endpoint is None:
            return
        endpoint.on_trial_closed(trial)
        if trial.unused and trial.purpose is TrialPurpose.COVERAGE and trial.faults:
            self._scheduler.samplers[endpoint.name].unused_sets.append(trial.faults)
        elif (
            outcome is not None
            and trial.reached_faults == (self._global_faults.active,)
            and not endpoint.baseline.is_unhealthy
        ):
            self._monitor_global_fault(endpoint, 1, failed)

    # ---- Assignments

    def next_assignment(self, now_ms: float, node: str) -> Assignment:
        """Return the trials that a node should run until its next report. Call this at most once per `on_report`."""
        self._tick(now_ms)
        if not self._ending and self._now_ms - self._planned_ms >= _PLANNING_INTERVAL_MS:
            self._planned_ms = self._now_ms
            self._plan()
        if self._ending:
            return Assignment()
        assignments = []
        for name, share in self._scheduler.shares.items():
            if (endpoint := self._endpoints.get(name)) is not None and node in endpoint.rates:
                trial_count = trials_per_assignment(share * endpoint.rates[node].per_second(self._now_ms))
                assignments.append(self._assign_endpoint(endpoint, node, share, trial_count))
        return Assignment(tuple(assignments), self._global_faults.active)

    def _remaining_budget(self) -> float:
        """Return how many more trials may have faults within the budget, even if all trials in flight fail."""
        return (
            self._exploration.failures_at_most
            - self._failed
            - self._checkpoint.estimated_failures
            - self._tracker.in_flight_with_faults
        )

    def _assign_endpoint(
        self, endpoint: EndpointState, node: str, share: float, trial_count: int
    ) -> EndpointAssignment:
        """Issue `trial_count` trials for an endpoint.

        Trials of specific sets come first, and coverage trials fill the rest. If no faults may be injected at present,
        all trials are controls.
        """
        global_fault = self._global_faults.active
        # The state is *steady* if a request that starts now cannot be affected by a global fault starting or ending.
        is_steady = self._global_faults.is_steady(self._now_ms)
        control_faults = () if global_fault is None else (global_fault,)
        is_paused = endpoint.is_paused(self._now_ms)
        sampler = self._scheduler.prepare(endpoint)
        may_inject = is_steady and endpoint.accepts_faults and not is_paused and not self._exploration.look_only
        targeted_trials = (
            self._targeted_trials(endpoint, min(trial_count, int(self._remaining_budget()))) if may_inject else []
        )
        control_interval = _control_interval(endpoint, share)
        tokens = []
        for index in range(trial_count):
            if index < len(targeted_trials):
                trial = targeted_trials[index]
            elif may_inject and self._remaining_budget() >= 1:
                trial = Trial(TrialPurpose.COVERAGE, sampler.sample(global_fault, control_interval))
            else:
                trial = Trial(TrialPurpose.COVERAGE if is_steady else TrialPurpose.MONITORING, control_faults)
            trial.endpoint = endpoint.name
            trial.node = node
            trial.issued_ms = self._now_ms
            trial.during_outage = is_paused
            endpoint.on_trial_issued(trial)
            self._global_faults.on_trial_issued(self._now_ms, trial)
            tokens.append(self._tracker.register(trial, without_fault(trial.faults, global_fault)))
        return EndpointAssignment(endpoint.name, share, tuple(tokens))

    def _targeted_trials(self, endpoint: EndpointState, limit: int) -> list[Trial]:
        """Return up to `limit` trials of specific sets: diagnostic trials first, then those of paired tests."""
        global_fault = self._global_faults.active
        limit = max(0, limit)
        diagnostics = list(islice(endpoint.triage.take_diagnostics(global_fault, self._confirmer.under_test), limit))
        diagnostics += islice(endpoint.call_graph.take_diagnostics(global_fault), limit - len(diagnostics))
        trials = [Trial(TrialPurpose.DIAGNOSTIC, faults) for faults in diagnostics]
        sampler = self._scheduler.samplers[endpoint.name]
        coverage_is_early = (
            sampler.has_open_sets(global_fault) and sampler.lowest_rank(global_fault) < _EARLY_COVERAGE_RANK
        )
        skip_low_priority = coverage_is_early and self._rng.below(_LOW_PRIORITY_INTERVAL) > 0
        for test in sorted(self._confirmer.tests_at(endpoint.name), key=lambda test: -test.failure_rate):
            if test.global_fault == global_fault and not (skip_low_priority and test.is_low_priority):
                trials += test.issue_trials(limit - len(trials))
        return trials

    # ---- Planning

    def _plan(self) -> None:
        """Advance all tests, redistribute participants among the endpoints, and check whether the search is over."""
        if self._space.global_faults:
            self._advance_global_faults()
        self._confirmer.advance(self._now_ms, self._endpoints)
        for endpoint in self._endpoints.values():
            if (
                endpoint.participant_rate < MIN_PARTICIPANT_RATE
                and self._now_ms - self._started_ms > _ENDPOINT_TIMEOUT_MS
            ):
                self._confirmer.cancel_tests(endpoint.name)
            self._scheduler.prepare(endpoint)
        test = self._global_faults.state.test
        self._scheduler.rebalance(self._now_ms, self._global_faults.active, test.endpoint if test else None)
        self._ending = self._check_ending()

    def _waiting_global_faults(self) -> list[int]:
        """Return the global faults that need to be activated again."""
        faults = sorted(self._space.global_faults)
        return [
            fault
            for fault in faults
            if not self._global_faults.is_exhausted(fault) and self._scheduler.has_pending_work(fault)
        ]

    def _advance_global_faults(self) -> None:
        """Add the global faults to each endpoint's sets, and advance the faults' schedule and randomization test."""
        space = self._space
        global_scheduler = self._global_faults
        total_rate = sum(endpoint.request_rate(self._now_ms) for endpoint in self._endpoints.values())
        min_rate = _MIN_TRAFFIC_SHARE_FOR_GLOBAL_FAULTS * total_rate
        for endpoint in self._endpoints.values():
            is_relevant = bool(endpoint.call_graph.routes) or endpoint.request_rate(self._now_ms) >= min_rate
            if endpoint.baseline.controls >= INITIAL_CONTROLS and is_relevant:
                for fault in sorted(space.global_faults):
                    endpoint.assume_reached(space.proxy_by_fault[fault])
                endpoint.update_sets()
        if self._exploration.look_only:
            return
        hanging_endpoint = self._endpoints.get(
            global_scheduler.find_hanging_endpoint(self._now_ms, self._tracker.in_flight.values()) or ""
        )
        if hanging_endpoint is not None and not hanging_endpoint.baseline.is_unhealthy:
            self._start_randomization_test(hanging_endpoint)
        if (test := global_scheduler.state.test) is not None and (test.is_significant or test.is_futile):
            global_scheduler.conclude_test(self._now_ms, test)
            if test.is_significant:
                self._confirmer.record_weak_spot(self._now_ms, test.endpoint, test.number, test.arms, self._endpoints)
        # A global fault that breaks the service may end the task, so search for the other weak spots first.
        # `has_pending_work(None)` refers to the work that needs no global fault.
        has_observed_traffic = self._now_ms - self._started_ms >= _WARM_UP_MS / 2
        if (
            not self._global_faults_enabled
            and has_observed_traffic
            and not self._scheduler.has_pending_work(None, include_hold_tests=False)
        ):
            self._global_faults_enabled = (
                not self._scheduler.has_pending_work(None)
                or (self._remaining_seconds() or 0) > _MAX_SECONDS_TO_DEFER_GLOBAL_FAULTS
            )
        if global_scheduler.advance(
            self._now_ms,
            self._waiting_global_faults() if self._global_faults_enabled else [],
            self._scheduler.has_pending_work,
        ):
            self._discard_trials_in_flight()

    def _remaining_seconds(self) -> float | None:
        estimated_at_ms, seconds = self._cached_estimate
        if self._now_ms - estimated_at_ms >= _ESTIMATE_INTERVAL_MS:
            seconds = summary.estimate_remaining_seconds(self._space, list(self._endpoints.values()))
            self._cached_estimate = self._now_ms, seconds
        return seconds

    def _check_ending(self) -> ExplorationEndReason:
        """Return why the search is over, or `ExplorationEndReason.NONE` if it continues."""
        endpoints = self._endpoints.values()
        warmed_up = self._now_ms - self._started_ms >= _WARM_UP_MS
        controls = [endpoint.baseline.controls for endpoint in endpoints]
        if self._exploration.look_only:
            is_complete = warmed_up and min(controls, default=0) >= _CONTROLS_TO_END_SURVEY
            if is_complete or self._now_ms >= _SURVEY_TIMEOUT_MS:
                return ExplorationEndReason.LOOKED
            return ExplorationEndReason.NONE
        if self._confirmer.is_full:
            return ExplorationEndReason.FULL
        if self._remaining_budget() + self._tracker.in_flight_with_faults < 1:
            return ExplorationEndReason.BUDGET
        if not any(endpoint.call_graph.routes for endpoint in endpoints):
            has_enough_controls = warmed_up and min(controls, default=0) >= _CONTROLS_TO_GIVE_UP
            timeout_ms = _SURVEY_TIMEOUT_MS if max(controls, default=0) >= INITIAL_CONTROLS else _NO_TRAFFIC_TIMEOUT_MS
            if has_enough_controls or self._now_ms >= timeout_ms:
                return ExplorationEndReason.NOTHING_REACHED
            return ExplorationEndReason.NONE
        if not warmed_up or self._has_unfinished_work():
            self._last_busy_ms = self._now_ms
        settled = self._now_ms - self._last_busy_ms >= _IDLE_MS_TO_SETTLE and not self._tracker.in_flight_with_faults
        return ExplorationEndReason.SETTLED if settled else ExplorationEndReason.NONE

    def _has_unfinished_work(self) -> bool:
        endpoints = self._endpoints.values()
        all_healthy = all(endpoint.accepts_faults and not endpoint.is_noisy for endpoint in endpoints)
        awaits_recovery = self._now_ms < _ENDPOINT_TIMEOUT_MS and not all_healthy
        awaits_baseline = any(endpoint.awaits_baseline for endpoint in endpoints)
        awaits_traffic = (
            any(endpoint.evidence for endpoint in endpoints)
            and self._scheduler.max_participant_rate < MIN_PARTICIPANT_RATE
        )
        in_global_fault = self._global_faults.active is not None or not self._global_faults.is_steady(self._now_ms)
        if awaits_recovery or awaits_baseline or awaits_traffic or in_global_fault:
            return True
        return self._scheduler.has_pending_work(None) or bool(self._waiting_global_faults())

    # ---- Findings

    def findings(self) -> Findings:
        """Return the current findings and a checkpoint, in at most `limits.MAX_FINDINGS_BYTES` bytes.

        In the result, `cells` contains the result for each fault and each pair of faults. `reach` says whether the
        trial header arrives at each proxy. `strains` lists the faults that multiply retries or concurrent requests.
        `turn` is the current global fault, and `memory` is the checkpoint for the next leader.
        """
        if self._final_findings is not None:
            return self._final_findings
        space = self._space
        endpoints = list(self._endpoints.values())
        # If requests fail before they reach any proxy, as they do in an overloaded service, it is unknown whether the
        # header that identifies a trial is propagated to the proxies.
        reach_is_known = self._ending or any(
            endpoint.accepts_faults or (endpoint.baseline.controls >= INITIAL_CONTROLS and endpoint.call_graph.routes)
            for endpoint in endpoints
        )
        reach = summary.header_reach(space, self._checkpoint.proxies, endpoints) if reach_is_known else ()
        arms_under_test = [test.state.arms[0] for test in self._confirmer.tests]
        if (global_test := self._global_faults.state.test) is not None:
            arms_under_test.append(global_test.arms[0])
        counts_by_suspected_set = {arm.faults: (arm.requests, arm.failed) for arm in arms_under_test}
        # `passing` says whether the header reaches the proxy intact.
        propagation_by_proxy = {proxy_reach.proxy: proxy_reach.passing for proxy_reach in reach}
        is_settled = self._ending is ExplorationEndReason.SETTLED
        cells = list(
            summary.build_fault_set_results(
                space, endpoints, self._confirmer.weak_spots, counts_by_suspected_set, propagation_by_proxy, is_settled
            )
        )
        cells = [summary.downgrade_if_ineffective(self._checkpoint.injection_counts, cell) for cell in cells]
        if self._exploration.look_only:
            cells = [summary.with_usage_count(space, endpoints, cell) for cell in cells]
        findings = Findings(
            seconds=round(self._now_ms / 1000, 3),
            requests=self._requests,
            participants=self._participants,
            failed=self._failed,
            weak_spots=tuple(self._confirmer.weak_spots),
            reach=reach,
            strains=tuple(summary.find_load_amplifications(space, endpoints)),
            unsearched=summary.unsearched_endpoints(endpoints),
            unsearched_share=summary.unsearched_share(endpoints, self._requests, self._participants),
            turn=global_test.fault if global_test else self._global_faults.active,
            remaining_seconds=0.0 if is_settled else self._remaining_seconds(),
            ending=self._ending,
        )
        checkpoint = replace(
            self._checkpoint,
            trials_issued=self._tracker.last_number - self._term_base,
            alpha_budget=self._confirmer.alpha_budget,
            global_fault_state=self._global_faults.state,
            tests=[test.state for test in self._confirmer.tests],
            suspicious_sets=space.suspicious_sets.sets,
        )
        free_bytes = limits.MAX_FINDINGS_BYTES - len(pack(findings)) - _ENCODING_OVERHEAD_BYTES
        encoded_checkpoint = b"" if self._ending else encode_checkpoint(checkpoint, endpoints, free_bytes // 3)
        free_bytes -= len(encoded_checkpoint)
        if len(pack(cells)) > free_bytes:
            # A set without a cell is shown as not yet decided, so dropping cells never leads to a false claim. Sort the
            # least informative cells to the end, and drop a tenth of the cells at a time.
            cells.sort(key=lambda cell: (cell.state is FaultSetState.OPEN, cell.state is FaultSetState.NEVER_TOGETHER))
            while cells and len(pack(cells)) > free_bytes:
                del cells[len(cells) * 9 // 10 :]
        return replace(findings, cells=tuple(cells), memory=encoded_checkpoint)


def _control_interval(endpoint: EndpointState, share: float) -> int:
    """Return the average number of coverage trials for each control trial.

    Controls measure how many responses look like errors without any fault. `share` is the share of the endpoint's
    requests that become trials. If it is high, too few other requests remain to measure the normal failure rate, so
    controls have to measure that rate as well.
    """
    if endpoint.baseline.conservative_suspicious_rate > _MIN_SUSPICIOUS_RATE:
        return _CONTROL_INTERVAL_IF_SUSPICIOUS
    return _CONTROL_INTERVAL_IF_MOST_TAKE_PART if share > 0.5 else _CONTROL_INTERVAL
