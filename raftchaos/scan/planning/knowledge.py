"""The knowledge of a scan, which is all that checks may base their plans and judgments on."""

import itertools
import math
import statistics
from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Final

from raftchaos.proxy.results.calls import Call
from raftchaos.scan.history.classifier import Classifier
from raftchaos.scan.history.effects import left_behind, with_effect, with_known_writes
from raftchaos.scan.history.later_work import queue_bookkeeping
from raftchaos.scan.history.repairs import LaterSteps, TrialResult, repair_by, result_of
from raftchaos.scan.history.requests import History, Repair, is_accepted
from raftchaos.scan.history.row_effects import with_row_changes
from raftchaos.scan.history.serializability.baselines import CopyBaseline, PairBaseline
from raftchaos.scan.history.serializability.comparison import Comparison
from raftchaos.scan.history.serializability.single_send import SingleSendRows
from raftchaos.scan.model.outcomes import Outcome, OutcomeKind
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.profiles import (
    SETUP_KINDS,
    WARM_SENDS,
    Background,
    CallKey,
    RequestKind,
    RequestProfile,
    call_key,
    learn_profile,
)
from raftchaos.scan.model.request_patterns import matches_step
from raftchaos.scan.model.roles import TableOverrides
from raftchaos.scan.model.settings import ScanSettings
from raftchaos.scan.model.trials import Pair, Trial
from raftchaos.scan.planning.background import BackgroundCall
from raftchaos.scan.planning.destinations import Destinations
from raftchaos.scan.planning.irregular_calls import with_cold_start, with_fallback_calls, with_irregular_calls
from raftchaos.scan.planning.job_calls import with_job_calls
from raftchaos.scan.planning.observations import (
    BackgroundWork,
    ColdStart,
    ControlSend,
    DroppedRequests,
    IdleTraffic,
    NormalSends,
    Observation,
    SerialCopies,
    SerialPair,
)
from raftchaos.scan.planning.releases import doubtful_transaction, expired_transaction
from raftchaos.scan.planning.shared_steps import same_steps

_RECENT_HOLD_COUNT: Final = 16
"""The number of held calls from which the wait at further ones is estimated. A client has few different timeouts."""
_UNKNOWN_HOLD_SHARE: Final = 1 / 3
"""The share of the scan's timeout that is expected before the first held call.

Either the client gives up sooner than the scan, or the finding makes most other such trials needless.
"""


@dataclass(frozen=True)
class PastTrial:
    """The part of a history that is kept. Its calls are not, because there may be thousands."""

    trial: Trial
    outcome: Outcome
    seconds: float
    affected_calls: int
    has_pending_call: bool
    reached_dependencies: frozenset[str]
    left_behind: tuple[CallKey, ...] = ()
    """The usual writes that became permanent, if the request failed before it had made all of them."""
    has_service_exited: bool = False
    has_expired_transaction: bool = False
    """Whether the service has rolled back the transaction of a held call after the call's release."""
    has_doubtful_transaction: bool = False
    """Whether the request may have continued after that rollback as if the transaction were still open."""
    fails_if_locked: bool = False
    """Whether the trial has held a SQLite transaction that fails, rather than waits, if the write lock is taken."""


@dataclass
class Knowledge:
    """The settings of a scan, what it has learned, and the trials that have taken effect.

    A scan changes it only through `observe`, so the same observations always lead to the same knowledge.
    """

    settings: ScanSettings
    background: Background = field(default_factory=Background)
    profiles: dict[str, RequestProfile] = field(default_factory=dict)
    """The profile of each request, by its name. Only `set_profile` changes it."""
    client_libraries: dict[str, str] = field(default_factory=dict)
    """The client library of each dependency, as far as its handshake has revealed it."""
    is_replay: bool = False
    has_invariant: bool = False
    """Whether the user's own verification follows each trial."""
    past: dict[bytes, PastTrial] = field(default_factory=dict)
    """The trials that have taken effect, by their keys."""
    background_calls: dict[CallKey, BackgroundCall] = field(default_factory=dict)
    """The subscriptions and the periodic calls of the idle service."""
    pair_runs: dict[Pair, list[History]] = field(default_factory=dict)
    """The attempts at a serial run of each pair."""
    held_call_trials: list[PastTrial] = field(default_factory=list)
    """The past trials in which a single call got no reply."""
    dropped_requests: set[str] = field(default_factory=set)
    """The requests that are no longer sent. They keep their profiles, so that their sites still count."""
    set_up_steps: set[str] = field(default_factory=set)
    """The steps that the user wants to run without faults."""
    shared_steps: dict[str, str] = field(default_factory=dict)
    """For each step that an earlier flow has too, the name under which it gets its faults there."""
    on_observation: Callable[[Observation], None] | None = None
    """Receives each observation, in order to record it."""
    _baselines: dict[str, CopyBaseline] = field(default_factory=dict)
    _destinations: Destinations = field(default_factory=Destinations)
    _handshakes: tuple[Call, ...] = ()
    _repairs: dict[TrialResult, Repair | None] = field(default_factory=dict)
    # These indexes keep the time for planning in proportion to the number of requests.
    _past_by_request: dict[str, dict[bytes, PastTrial]] = field(default_factory=dict)
    _past_by_call: dict[CallKey, dict[bytes, PastTrial]] = field(default_factory=dict)
    _recent_hold_seconds: dict[str, deque[float]] = field(default_factory=dict)
    _independent_profiles: dict[str, list[RequestProfile]] = field(default_factory=dict)

    @cached_property
    def working_profiles(self) -> list[RequestProfile]:
        """The profiles of the requests that succeed without faults."""
        return [profile for profile in self.profiles.values() if profile.outcome.is_good]

    @property
    def available_profiles(self) -> list[RequestProfile]:
        """The profiles of the working requests that have not been dropped, and so can still be sent."""
        return [profile for profile in self.working_profiles if profile.name not in self.dropped_requests]

    @property
    def scanned_profiles(self) -> list[RequestProfile]:
        """The profiles of the working requests that get faults."""
        return [profile for profile in self.working_profiles if self.gets_faults(profile.name)]

    def gets_faults(self, request: str, call: CallKey | None = None) -> bool:
        """Return whether a request, or one of its calls, gets trials of its own.

        A shared step gets them only at a call that it has not been seen to make in the earlier flow.
        """
        if request in self.shared_steps:
            return call is not None and call not in self.profiles[self.shared_steps[request]].all_calls
        return request not in self.set_up_steps

    def needs_dropped_request(self, trial: Trial) -> bool:
        """Return whether a trial can no longer run, because the service refuses one of the requests that it sends."""
        if not self.dropped_requests:
            return False
        if trial.procedure is ProcedureName.IDLE:  # An idle trial sends whichever requests are left.
            return not self.available_profiles
        names = set(trial.requests)
        flow = self.profiles[trial.request].flow
        if flow is not None and (
            trial.is_repetition or trial.pair is not None
        ):  # These trials run the whole flow, even for a step that has a standalone copy.
            names.update(profile.name for profile in self.working_profiles if profile.flow == flow)
        return not names.isdisjoint(self.dropped_requests)

    @cached_property
    def classifier(self) -> Classifier:
        """The classifier that tells writes of data from those of logs and the like."""
        return Classifier.of(self.working_profiles, self.background, self.settings.tables)

    @cached_property
    def data_writes_by_step(self) -> dict[str, list[Call]]:
        """The writes of data of each step, which `pairs` caches here.

        The cache is dropped whenever a profile changes.
        """
        return {}

    @cached_property
    def baselines(self) -> dict[str, CopyBaseline]:
        """The serial runs of each request that has been repeated, by its name.

        A request that is learned later may show what a table is for, so the baselines always get the latest classifier.
        """
        for name, baseline in self._baselines.items():
            self._baselines[name] = replace(baseline, classifier=self.classifier)
        return self._baselines

    def with_overrides(self, overrides: TableOverrides) -> Knowledge:
        """Return a copy of the knowledge with other table overrides, for judging a trial.

        The copy shares its contents with the original, and must not be changed.
        """
        return replace(self, settings=replace(self.settings, tables=overrides), _baselines=dict(self._baselines))

    def observe(self, observation: Observation) -> None:
        """Update the knowledge with an observation."""
        if self.on_observation is not None:
            self.on_observation(observation)
        match observation:
            case IdleTraffic():
                self.background = observation.background
                self.client_libraries = dict(observation.client_libraries)
                self._handshakes = observation.handshakes
            case NormalSends():
                self._add_request(self._profile_from(observation))
            case ColdStart(request=request, startup_calls=startup_calls, sample=sample):
                self.set_profile(with_cold_start(self.profiles[request], startup_calls, sample))
            case BackgroundWork(calls=calls):
                self.background_calls |= {call.key: call for call in calls}
            case ControlSend(request=request, trace=trace):
                self.set_profile(with_known_writes(self.profiles[request], trace))
                self._destinations.note_control(request, self.profiles[request].own_calls(trace, self.background))
            case SerialCopies(history=history):
                self._add_serial_run(history)
            case SerialPair(history=history) if history.trial.pair is not None:
                self.pair_runs.setdefault(history.trial.pair, []).append(history)
            case DroppedRequests(names=names):
                self.dropped_requests.update(names)
                self._independent_profiles.clear()
            case LaterSteps(history=history):
                repair = repair_by(observation, self.profiles, self.background)
                self._repairs[result_of(history, self.profiles)] = repair
            case History():
                self._note_trial(observation)

    def _add_request(self, profile: RequestProfile) -> None:
        is_named = any(matches_step(pattern, profile.name) for pattern in self.settings.set_up_steps)
        if is_named and profile.is_users_step:
            self.set_up_steps.add(profile.name)
        elif not self.is_replay:  # A replay must find its trial wherever that was.
            for other in same_steps(profile, self.working_profiles):
                if self.gets_faults(other.name) and other.name not in self.dropped_requests:
                    self.shared_steps.setdefault(profile.name, other.name)
        self.set_profile(profile)

    def _note_trial(self, history: History) -> None:
        if history.trial.is_repetition:
            self._note_optional_writes(self.attributed(history))
        else:
            self._destinations.note_trial(history, self.profiles[history.trial.request])
            self.remember(self.attributed(history))

    def attributed(self, history: History) -> History:
        """Return a history as the checks see it.

        The repair by later steps is added, alerts are removed, and the writes to unusual destinations are renamed.
        """
        if self._repairs:
            history = replace(history, repair=self._repairs.get(result_of(history, self.profiles)))
        if history.trial.pair is not None:  # The usual destinations of one request do not apply to a pair.
            return history
        return self._destinations.attribute(history, self.profiles[history.trial.request])

    def serial_orders(self, pair: Pair) -> PairBaseline:
        """Return the serial runs of a pair so far."""
        return PairBaseline(
            pair=pair,
            histories=tuple(self.pair_runs.get(pair, ())),
            profiles=self.profiles,
            background=self.background,
            classifier=self.classifier,
        )

    def rows_of_send(self, history: History) -> SingleSendRows:
        """Return the rows that a trial with a single send has changed, for comparison with the normal sends."""
        return SingleSendRows(history, self.profiles[history.trial.request], self.classifier, self.background)

    def possible_work(self, calls: Iterable[Call], request: str) -> list[Call]:
        """Return the calls that may be the work of a request, which are all but the mails to unusual recipients.

        A failing job may send an alert in place of its usual mail.
        """
        profile = self.profiles[request]
        return [call for call in calls if not self._destinations.goes_elsewhere(call, profile)]

    def _profile_from(self, sends: NormalSends) -> RequestProfile:
        profile = learn_profile(sends.traits, sends.samples, self.background)
        own_calls = [profile.own_calls(sample.calls, self.background) for sample in sends.samples[-WARM_SENDS:]]
        self._destinations.learn(profile.name, own_calls)
        profile = with_irregular_calls(profile, sends.samples, sends.first_calls, self._handshakes, self.background)
        profile = with_row_changes(profile, sends.samples, self.background)
        profile = with_job_calls(profile, sends.samples, self.background)
        return with_known_writes(with_effect(profile, sends.samples, self.background), sends.first_calls)

    def _add_serial_run(self, history: History) -> None:
        request = history.trial.request
        if request not in self.baselines:
            self.baselines[request] = CopyBaseline(
                profile=self.profiles[request],
                profiles=self.profiles,
                background=self.background,
                classifier=self.classifier,
            )
        if history.took_effect:
            # A service may answer the second copy with an error, and send an alert.
            first_calls = (call for call in history.trace if call.started_at < history.copies[1].sent_at)
            self._destinations.note_control(request, self.profiles[request].own_calls(first_calls, self.background))
            baseline = self.baselines[request]
            baseline.runs.append(baseline.result_of(self.attributed(history)))

    def _note_optional_writes(self, history: History) -> None:
        """Mark as optional in the baseline the writes without which a request has still succeeded."""
        if history.trial.has_fault("reset_peer") and is_accepted(history.outcome):
            baseline = self.baselines[history.trial.request]
            baseline.optional.update(anomaly.quantity for anomaly in Comparison(history, baseline).missing())

    def set_profile(self, profile: RequestProfile) -> None:
        """Add or replace the profile of a request."""
        self.profiles[profile.name] = profile
        vars(self).pop("working_profiles", None)
        vars(self).pop("classifier", None)
        vars(self).pop("data_writes_by_step", None)
        vars(self).pop("baselines", None)
        self._independent_profiles.clear()

    def independent_of(self, dependency: str) -> list[RequestProfile]:
        """Return the standalone requests that do not use a dependency, beginning with those without any call."""
        if dependency not in self._independent_profiles:
            standalone = (profile for profile in self.available_profiles if profile.is_concurrent)
            profiles = (profile for profile in standalone if not profile.may_use(dependency))
            self._independent_profiles[dependency] = sorted(profiles, key=lambda each: (bool(each.calls), each.writes))
        return self._independent_profiles[dependency]

    def sent_with(self, profile: RequestProfile) -> list[RequestProfile]:
        """Return the requests that must be sent to send one request: itself or, for a step, all steps of its flow."""
        if profile.kind is not RequestKind.STEP:
            return [profile]
        steps = (other for other in self.working_profiles if other.kind is RequestKind.STEP)
        return [step for step in steps if step.flow == profile.flow]

    def first_user(self, dependency: str) -> RequestProfile | None:
        """Return the first scanned request that always calls a dependency, if possible an available standalone one."""
        available = self.available_profiles
        standalone = (profile for profile in available if profile.is_concurrent)
        profiles = itertools.chain(standalone, available, self.working_profiles)
        return next((each for each in profiles if self.gets_faults(each.name) and each.calls_to(dependency)), None)

    def remember(self, history: History) -> None:
        """Add a trial that has taken effect, and the calls that it has revealed."""
        trial = history.trial
        profile = with_fallback_calls(self.profiles[trial.request], history)
        if profile is not self.profiles[trial.request]:
            self.set_profile(profile)
        # A connection alone proves little, since pools open them on their own.
        reached = frozenset(call.proxy for call in history.calls if call.kind not in SETUP_KINDS)
        own_keys = {call.key for call in profile.calls if call.is_regular} - queue_bookkeeping(profile)
        past = PastTrial(
            trial=history.trial,
            # A response that came only after the call's release is no sign of a timeout.
            outcome=history.outcome if history.released_at is None else Outcome(OutcomeKind.NO_RESPONSE),
            seconds=history.seconds,
            affected_calls=len(history.affected_calls),
            has_pending_call=history.has_pending_call,
            reached_dependencies=reached,
            left_behind=tuple(key for key in map(call_key, left_behind(history, profile)) if key in own_keys),
            has_service_exited=history.recovery.exit_code is not None,
            has_expired_transaction=expired_transaction(history, profile) is not None,
            has_doubtful_transaction=doubtful_transaction(history, profile) is not None,
            fails_if_locked=any(call.fails_if_locked for call in history.affected_calls),
        )
        self.past[trial.key] = past
        self._past_by_request.setdefault(trial.request, {})[trial.key] = past
        self._past_by_call.setdefault((trial.dependency, trial.call), {})[trial.key] = past
        if trial.traits.withholds_reply:
            self.held_call_trials.append(past)
            waits = self._recent_hold_seconds.setdefault(trial.dependency, deque(maxlen=_RECENT_HOLD_COUNT))
            waits.append(past.seconds)

    def has_timeout(self, dependency: str) -> bool:
        """Return whether any request has responded although a call to a dependency got no reply."""
        held = (past for past in self.held_call_trials if past.trial.dependency == dependency)
        return any(past.outcome.kind is not OutcomeKind.NO_RESPONSE for past in held)

    def lacks_timeout(self, dependency: str) -> bool:
        """Return whether any request has kept waiting while a call to a dependency got no reply."""
        held = (past for past in self.held_call_trials if past.trial.dependency == dependency)
        return any(past.outcome.kind is OutcomeKind.NO_RESPONSE for past in held)

    def expected_hold_seconds(self, dependency: str) -> float:
        """Return how long a request is likely to wait for a call that gets no reply, judging by the trials so far."""
        waits = self._recent_hold_seconds.get(dependency)
        return statistics.fmean(waits) if waits else _UNKNOWN_HOLD_SHARE * self.settings.timeout_seconds

    def background_work(self, dependency: str) -> list[BackgroundCall]:
        """Return the background calls to a dependency that a trial can wait for."""
        calls = self.background_calls.values()
        return [call for call in calls if call.example.proxy == dependency and call.period_seconds != math.inf]

    def needs(self, request: str, call: Call, fault_type: str | None = None) -> bool:
        """Return whether a fault at a call has made a request fail, so that the call is not best effort.

        With `fault_type`, only faults of that type count.
        """
        trials = self.past_trials(request, call.proxy)
        trials = [past for past in trials if fault_type is None or past.trial.has_fault(fault_type)]
        # Even a best-effort call makes its request wait if it gets no reply.
        failures = (past for past in trials if not past.trial.has_fault("blackhole", "latency"))
        return any(
            past.trial.call == call.name and past.outcome.kind not in (OutcomeKind.GOOD, OutcomeKind.NO_RESPONSE)
            for past in failures
        )

    def past_trials(self, request: str, dependency: str) -> list[PastTrial]:
        """Return the trials of a request in which only this dependency had a fault."""
        return [past for past in self.past_of_request(request) if past.trial.dependencies == (dependency,)]

    def past_of_request(self, request: str) -> Iterable[PastTrial]:
        """Return all trials of a request."""
        return self._past_by_request.get(request, {}).values()

    def past_at_call(self, dependency: str, call: str) -> Iterable[PastTrial]:
        """Return the trials of all requests at the calls of one name. An empty name stands for the whole dependency."""
        return self._past_by_call.get((dependency, call), {}).values()
