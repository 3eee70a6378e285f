"""The procedures whose fault follows a response: a restart between two steps, and a long outage for a job.

Both go the same way, and so does the normal run with which they are compared:

1. Send the request, and keep its response from the flow. If the trial is about a job, hold that job's first call.
2. Read the rows, and send the flow's later reads ahead of it.
3. Bring about the fault, and end it.
4. Wait until the state is normal or the job has been quiet for long enough, and read everything again.
5. Let the flow go on, and see whether it fails.

A job is met only at its first call to a dependency, and not at all if it uses only Redis or SQLite. It counts as
vanished if only a file or a result in Redis records its failure, or if a retry from memory comes after the wait. Data
that is kept in a session, or that looks the same as without a login once it is lost, passes for a lost login.
"""

from abc import abstractmethod
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final

from msgspec import structs

from raftchaos.proxy.results.calls import Call
from raftchaos.scan.history.classifier import Classifier, tables_used_by
from raftchaos.scan.history.later_state import (
    LOGIN_STATUSES,
    FailedStep,
    FlowResult,
    LaterState,
    StateComparison,
    Stop,
    may_be_work,
)
from raftchaos.scan.history.requests import History, Recovery, Response
from raftchaos.scan.history.writes import confirmed_writes, is_lasting_write, is_outside_write
from raftchaos.scan.model.cases import Exemption, Gap, GapKind, NotApplicable, NotTested
from raftchaos.scan.model.outcomes import ClientFailure
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.profiles import SETUP_KINDS, CallKey, JobCall, NextStep, RequestProfile, call_key
from raftchaos.scan.model.trace import TrialFault
from raftchaos.scan.model.trials import JobState, Trial
from raftchaos.scan.planning import after_response
from raftchaos.scan.procedures.in_flight import Sends, tear_down_flows
from raftchaos.scan.procedures.procedure import Procedure, TimeShare
from raftchaos.scan.procedures.request import FlowStep, LaterRead
from raftchaos.scan.procedures.shutdown import finish_shutdown
from raftchaos.scan.procedures.state_watch import BrokerWatch, ValueWatch, WatchedRun
from raftchaos.scan.proxies.tracer import now

_BUDGET_SHARE: Final = 0.15
"""The share of a scan's time after which further restarts are postponed. Long outages have an equal share.

Races and retries find more for their time, so they must keep most of it.
"""
_MAX_READS: Final = 8
"""The number of later reads that are sent before the fault.

A job's client may give up on its held call if they take more than a second.
"""
_RESPONSE_SECONDS: Final = 0.5
"""How much longer than usual a response is awaited while a call is held. It is less than most clients' timeouts."""
_JOB_START_SECONDS: Final = 2.5
"""How much longer than usual a job may take to make its first call. Many workers poll their queue once a second."""
_POLL_SECONDS: Final = 0.5
_MAX_QUIET_PERIODS: Final = 2
"""The longest watch of a job that keeps making calls, as a multiple of the quiet period."""
_MAX_NORMAL_RUNS: Final = 2
"""The number of tries for a normal run.

If the flow fails in the first, the second sends no read ahead of the flow, since such a read may have used something
up.
"""
_WORKER_RENEWAL_SECONDS: Final = 6.0
"""How long a worker may take to renew its blocking call. That takes a second in Celery, and five in BullMQ."""
_SIGNAL_SECONDS: Final = 0.5
"""The time in which a service begins its shutdown. A held call is then released, so that the job can be finished."""
_MAX_SHUTDOWN_SECONDS: Final = 10.0
"""The longest wait for a graceful shutdown.

A slower service is killed, because the flow is waiting. Only the shutdown check allows the full grace period.
"""
_REDIRECT_STATUSES: Final = (301, 302, 303, 307)
"""The statuses of HTTP redirects that may go to a login page.

They count as a lost login only if the flow may have had a session.
"""

_IS_AWAITED: Final = NotApplicable("awaited_call", "the response waits for the call, so it is not that of a job")
_JOB_NOT_SEEN: Final = NotTested(
    "job_not_seen", "a call that had followed the response during learning did not come again", GapKind.NOTE
)
_WORKER_KEEPS_WAITING: Final = NotTested(
    "worker_keeps_waiting",
    "the workers did not renew their blocking call in time, so no job could be kept in the broker",
    GapKind.OUT_OF_SCOPE,
)
_JOB_NOT_HELD: Final = NotTested(
    "job_not_held",
    "the request makes the same call as its job, and the workers could not be kept waiting until it had responded",
)


@dataclass
class _Run:
    """The parts of a run that is in progress."""

    trial: Trial
    profile: RequestProfile
    job: JobCall | None
    step: FlowStep | None
    normal: WatchedRun | None
    """The normal run with which this run is compared, or None if it is a normal run itself."""
    hold: Sequence[TrialFault] = ()
    """The fault that holds the job's call."""
    hold_of_workers: Sequence[TrialFault] = ()
    """The fault that keeps the job in its broker."""
    job_began_at: float = 0.0
    stopped_at: float = 0.0
    released_calls: Sequence[Call] = ()
    """The held calls that have reached their server, although their client may be gone."""


class _AfterResponse(Procedure):
    """The common course of both procedures. A subclass brings about the fault."""

    max_attempts = 2

    @abstractmethod
    async def _disturb(self, run: _Run, values: ValueWatch) -> Stop | None:
        """Inject the fault, and then end both the fault and the hold of the job.

        Return how the service was stopped, or None if it was not restarted.
        """

    # ---- Planning

    def time_share(self, trial: Trial) -> TimeShare | None:
        if self._knowledge.is_replay:
            return None
        return TimeShare(self.name, _BUDGET_SHARE * self._knowledge.settings.budget_seconds)

    def prerequisite(self, trial: Trial) -> Trial | None:
        runs = self._service.normal_runs[trial.site]
        is_known = bool(runs) and (_is_usable(runs[-1]) or runs[-1].gap is _IS_AWAITED)
        return None if is_known or len(runs) >= _MAX_NORMAL_RUNS else self.controls(trial)[0]

    def reason_to_skip(self, trial: Trial) -> Exemption | None:
        if self.prerequisite(trial) is not None:
            return None
        normal = self._service.normal_runs[trial.site][-1]
        return None if _is_usable(normal) else normal.gap or Gap.FLOW_CANNOT_WAIT

    def controls(self, trial: Trial) -> list[Trial]:
        return [replace(trial, faults=(), restart=None)]

    async def note_control(self, control: History, history: History) -> bool:
        if control.later_state is None or history.usual_later_state is None:
            return False
        comparison = self._compare(control.later_state, history.usual_later_state, history.trial)
        return _is_usable(WatchedRun(state=control.later_state)) and not comparison.missing_writes

    async def note_run(self, history: History) -> bool:
        """Add nothing to the knowledge, because the request itself has met no fault."""
        return True

    # ---- Running

    async def run(self, trial: Trial, grace_seconds: float) -> History:
        normal_runs = self._service.normal_runs[trial.site]
        if trial.faults or trial.restart is not None:
            history, _ = await self._watch(trial, normal_runs[-1])
            return history
        history, watched = await self._watch(trial, None)
        if not (normal_runs and _is_usable(normal_runs[-1])):
            normal_runs.append(watched)
        return history

    async def finish(self, history: History, *, may_resend: bool = False) -> History:
        history = await super().finish(history)
        actual = history.later_state
        usual = history.usual_later_state
        if actual is None or usual is None:
            return history
        if not self._compare(actual, usual, history.trial).depends_on_time or history.recovery.needs_restart:
            return history
        (control,) = self.controls(history.trial)
        await self.prepare([control], 0.0)
        _, watched = await self._watch(control, None, pause_seconds=actual.pause_seconds)
        await self._service.finish_flows()
        if watched.gap is not None:
            return replace(history, took_effect=False)
        self._service.normal_runs[history.trial.site].append(watched)
        return replace(history, later_state=actual.without(watched.noisy_keys), usual_later_state=watched.state)

    async def _watch(
        self, trial: Trial, normal: WatchedRun | None, pause_seconds: float = 0.0
    ) -> tuple[History, WatchedRun]:
        """Carry out the five steps that the module's docstring lists.

        Without `normal`, this is a normal run: there is no fault, and the flow waits for `pause_seconds`.
        """
        run = self._new_run(trial, normal)
        brokers = BrokerWatch(self._tracer, self._service.rows)
        await brokers.start()
        response, gap = await self._send(run)
        history = History(trial, response.outcome, response.seconds, took_effect=gap is None, sent_at=response.sent_at)
        if gap is not None:
            await self._tracer.revert_all()
            return history, WatchedRun(gap=gap)

        sends_reads = self._may_send_reads(trial)
        reads = self._later_reads(run) if sends_reads else []
        values = ValueWatch(reads, self._service.rows, run.profile.response_timeout_seconds)
        await values.start(may_lose_login=trial.restart is not None)
        began_at = now()
        stop = None
        if normal is None:
            await self._tracer.revert_all()
            await self._tracer.wait_for_later_work()
        else:
            stop = await self._disturb(run, values)
        ended_at = now()
        state = await self._settle(run, values)
        await self._tracer.watch(began_at + pause_seconds - now())
        noisy_keys = await values.find_noise() if normal is None else normal.noisy_keys
        if pause_seconds:  # The rows may have changed meanwhile too.
            state = await self._read_state(run, values)
        new_entries = await brokers.finish(Counter() if normal is None else normal.entry_counts)
        state = structs.replace(
            state.without(noisy_keys),
            read_stores=(*state.read_stores, *brokers.read_servers),
            revisited_tables=() if trial.restart is None else self._tables_used_since(run.stopped_at, values),
            new_entries=new_entries,
            stop=stop,
            fault_began_at=began_at,
            fault_ended_at=ended_at,
            settled_at=now(),
        )
        history = replace(history, reported_calls=self._calls_to_report(run, response.sent_at))
        state = await self._continue_flow(run, values, state)
        history = replace(history, later_state=state, usual_later_state=None if normal is None else normal.state)
        watched = WatchedRun(
            state=state, noisy_keys=noisy_keys, entry_counts=brokers.entry_counts, sends_reads=sends_reads
        )
        return history, watched

    def _new_run(self, trial: Trial, normal: WatchedRun | None) -> _Run:
        profile = self._knowledge.profiles[trial.request]
        request = self._service.requests[trial.request]
        return _Run(
            trial=trial,
            profile=profile,
            job=after_response.job_of(trial, self._knowledge),
            step=request if isinstance(request, FlowStep) else None,
            normal=normal,
        )

    async def _send(self, run: _Run) -> tuple[Response, Exemption | None]:
        """Send the request, and keep its job waiting. Return the response, and the reason if that has not worked."""
        tracer = self._tracer
        profile = run.profile
        gap = await self._hold_job(run)
        async with Sends(tracer) as sends:
            timeout = self._knowledge.settings.timeout_seconds + profile.seconds
            send = sends.start(self._service.requests[profile.name], timeout)
            await sends.wait([send], _RESPONSE_SECONDS + 2 * profile.seconds)
            await tracer.refresh()
            if not send.has_ended and run.job is not None and not run.job.is_certain:
                gap = gap or (_IS_AWAITED if self._held_calls(run) else None)
            if gap is not None:
                await tracer.revert_all()
            await sends.wait([send], timeout)
        response = send.response()
        run.job_began_at = response.sent_at
        if not response.outcome.is_good:
            return response, gap or Gap.CALL_NOT_HIT
        return response, gap or await self._await_job(run)

    async def _hold_job(self, run: _Run) -> Exemption | None:
        """Inject the fault that keeps the job waiting, if the trial has one."""
        if run.job is None:
            return None
        waiting_call = after_response.waiting_call(run.profile, self._knowledge)
        if run.job.is_ambiguous and waiting_call is not None:
            if await self._hold_workers(run, waiting_call, is_cut_off=False):
                return None
            # These workers do not renew their blocking call in time. So the job's call is selected by its position
            # during learning, which is less reliable, but often right.
            await self._tracer.revert(run.hold_of_workers)
            run.hold_of_workers = ()
        await self._hold_call(run, run.job.key, run.job.number)
        return None

    async def _hold_call(self, run: _Run, call: CallKey, number: int) -> None:
        # A call that a fault cuts off must not reach its server once the hold ends.
        is_cut_off = bool(run.trial.faults) or (run.trial.restart is not None and run.trial.restart.is_kill)
        run.hold = await self._tracer.inject([_hold(call, is_cut_off=is_cut_off, number=number, count=1)])

    async def _hold_workers(self, run: _Run, waiting_call: CallKey, *, is_cut_off: bool) -> bool:
        """Hold the workers' next blocking call, and return whether all of them have made it in time."""
        run.hold_of_workers = await self._tracer.inject([_hold(waiting_call, is_cut_off=is_cut_off)])

        def holds_all_workers() -> bool:
            calls = self._tracer.background.waiting_calls(waiting_call)
            return bool(calls) and all(call.fault_ids for call in calls)

        return await self._tracer.wait_until(holds_all_workers, _WORKER_RENEWAL_SECONDS)

    async def _await_job(self, run: _Run) -> Exemption | None:
        """Wait until the job's call is held or, without a job, until the request's later work is done."""
        if run.job is None:
            await self._tracer.wait_for_later_work()
            run.job_began_at = now()
            return None
        if run.hold_of_workers:  # The request has responded, so the next call of that name is the job's.
            await self._hold_call(run, run.job.key, number=1)
            await self._tracer.revert(run.hold_of_workers)
        seconds = _JOB_START_SECONDS + 2 * run.job.delay_seconds
        if not await self._tracer.wait_until(lambda: bool(self._held_calls(run)), seconds):
            return _JOB_NOT_SEEN
        held_call = self._held_calls(run)[0]
        run.job_began_at = held_call.started_at
        if held_call.ended_at is None:
            return None
        # The client gave up on the call before the response. If a job is known to exist, the held call was the
        # request's own.
        return _JOB_NOT_HELD if run.job.is_certain and run.job.is_ambiguous else _IS_AWAITED

    def _held_calls(self, run: _Run) -> list[Call]:
        return [call for fault in run.hold for call in self._tracer.calls_affected_by(fault)]

    def _may_send_reads(self, trial: Trial) -> bool:
        """Return whether to send the flow's later reads ahead of it.

        They are left out once they may have made a normal run fail.
        """
        runs = self._service.normal_runs[trial.site]
        return not runs or runs[-1].gap is not None or (runs[-1].sends_reads and _is_usable(runs[-1]))

    def _later_reads(self, run: _Run) -> list[LaterRead]:
        """Return the first reads that the flow has yet to send, without those that change data.

        A read without a profile was left out during learning, because it makes no call.
        """
        # The learned classifier would take every write of a reading request for bookkeeping.
        classifier = Classifier(self._knowledge.settings.tables)
        reads = []
        for read in () if run.step is None else run.step.later_reads():
            profile = self._knowledge.profiles.get(read.name)
            writes = [] if profile is None else [write.example for write in profile.effect]
            if all(not is_lasting_write(write) or classifier.is_record(write, run.profile) for write in writes):
                reads.append(read)
        return reads[:_MAX_READS]

    # ---- After the fault

    async def _settle(self, run: _Run, values: ValueWatch) -> LaterState:
        """Wait until the state is normal, or none of the job's calls has come for the quiet period."""
        quiet_seconds = _POLL_SECONDS if run.normal is None else self._knowledge.settings.quiet_seconds
        began_at = now()
        deadline = began_at + _MAX_QUIET_PERIODS * self._knowledge.settings.quiet_seconds
        while True:
            await self._tracer.watch(_POLL_SECONDS)
            last_call_at = max([began_at, *(call.started_at for call in self._calls_of_job(run))])
            is_quiet = now() - last_call_at >= quiet_seconds
            if is_quiet or now() >= deadline or self._health.exit_code() is not None:
                return structs.replace(await self._read_state(run, values), is_job_active=not is_quiet)
            if run.normal is None:
                continue
            # The reads must wait for the writes, because each of them may count against a limit.
            writes_only = LaterState(writes=self._writes_of_job(run))
            if not self._compare(writes_only, run.normal.state, run.trial).missing_writes:
                state = await self._read_state(run, values)
                comparison = self._compare(state.without(run.normal.noisy_keys), run.normal.state, run.trial)
                if comparison.is_normal and values.has_all_responses:
                    return state

    async def _read_state(self, run: _Run, values: ValueWatch) -> LaterState:
        state = await values.read()
        profiles = (self._knowledge.profiles[name] for name in state.answered_reads if name in self._knowledge.profiles)
        dependent_reads = (each.name for each in profiles if any(map(each.may_use, run.trial.dependencies)))
        return structs.replace(state, writes=self._writes_of_job(run), dependent_reads=tuple(dependent_reads))

    def _tables_used_since(self, start: float, values: ValueWatch) -> tuple[str, ...]:
        calls = (call for call in self._tracer.calls_since(start) if not values.may_have_caused(call))
        return tuple(sorted(tables_used_by(calls)))

    def _calls_of_job(self, run: _Run) -> list[Call]:
        """Return the calls that show the job at work. Those of the idle service and of the reads do not."""
        if run.job is None:
            return []
        keys = {run.job.key, *map(call_key, run.job.writes)} - self._knowledge.background.keys
        keys -= self._knowledge.background_calls.keys()
        for profile in self._knowledge.working_profiles:
            if not profile.writes and profile.flow == run.profile.flow:
                keys -= {call_key(call) for call in profile.calls_until_response}
        return [call for call in self._tracer.calls_since(run.job_began_at) if call_key(call) in keys]

    def _writes_of_job(self, run: _Run) -> tuple[Call, ...]:
        calls = self._tracer.calls_since(0.0)  # The job's transaction may have begun before its held call.
        writes = {write.id: write for write in (*run.released_calls, *confirmed_writes(calls))}.values()
        own_writes = (write for write in writes if may_be_work(write, self._knowledge.background))
        return tuple(write for write in own_writes if write.started_at >= run.job_began_at)

    async def _continue_flow(self, run: _Run, values: ValueWatch, state: LaterState) -> LaterState:
        """Let the flow end, and return the state with its result. Its later steps may still get the work done."""
        if run.step is None or run.profile.next_step is NextStep.NOTHING:
            return state
        has_given_up = run.step.has_given_up
        responses: list[Response] = []
        failure = await tear_down_flows([run.step], self._tracer, on_response=responses.append)
        await self._tracer.refresh()
        writing_steps = {name for name, profile in self._knowledge.profiles.items() if profile.writes}
        reads = [response.request for response in responses if response.request not in writing_steps]
        unusual = next((response for response in responses if not response.outcome.is_good), None)
        state = structs.replace(
            state,
            writes=(*state.writes, *self._work_during_later_steps(run, state.settled_at)),
            last_read=reads[-1] if reads else None,
            failed_step=None if unusual is None else FailedStep(unusual.request, unusual.outcome),
            may_have_login=run.step.may_have_login,
        )
        if run.normal is not None and run.trial.restart is not None and _has_lost_login(state, run.normal, values):
            rows = tuple(change for change in state.changes if change.is_row)
            return structs.replace(state, changes=rows, answered_reads=(), flow_result=FlowResult.LOGGED_OUT)
        if has_given_up or failure is ClientFailure.AT_ONCE:
            return structs.replace(state, flow_result=FlowResult.GAVE_UP)
        return structs.replace(state, flow_result=FlowResult.PASSED if failure is None else FlowResult.FAILED)

    def _work_during_later_steps(self, run: _Run, since: float) -> list[Call]:
        """Return the job's usual writes from some time on, unless another step makes such writes too."""
        if run.normal is None:
            return []
        other_steps = (step for step in self._knowledge.sent_with(run.profile) if step.name != run.profile.name)
        keys = set(map(call_key, run.normal.state.writes)) - {
            write.key for step in other_steps for write in step.effect
        }
        return [write for write in self._writes_of_job(run) if write.started_at > since and call_key(write) in keys]

    def _calls_to_report(self, run: _Run, sent_at: float) -> tuple[Call, ...]:
        """Return the calls of the request and of its job, and the attempts that the fault has refused."""
        job_ids = {call.id for call in self._calls_of_job(run)}
        calls = run.profile.own_calls(self._tracer.calls_since(sent_at), self._knowledge.background)
        return tuple(
            call
            for call in calls
            if call.fault_ids
            or call.id in job_ids
            or (call.started_at < run.job_began_at and call.kind not in SETUP_KINDS)
        )

    def _compare(self, actual: LaterState, usual: LaterState, trial: Trial) -> StateComparison:
        knowledge = self._knowledge
        return StateComparison(
            actual, usual, knowledge.profiles[trial.request], knowledge.classifier, knowledge.background
        )


class LongOutage(_AfterResponse):
    """Keeps a dependency down from a job's first call to it, until the time is up or the attempts have stopped."""

    name = ProcedureName.LONG_OUTAGE

    def waiting_seconds(self, trial: Trial) -> float:
        return self._knowledge.settings.outage_seconds

    async def _disturb(self, run: _Run, values: ValueWatch) -> Stop | None:
        settings = self._knowledge.settings
        began_at = now()
        await self._tracer.inject(run.trial.faults)
        await self._tracer.revert(run.hold)

        def is_over() -> bool:
            attempts = (call for call in self._tracer.calls_since(began_at) if call.proxy == run.trial.dependency)
            last_attempt_at = max((call.started_at for call in attempts), default=began_at)
            return now() - last_attempt_at >= settings.quiet_seconds or self._health.exit_code() is not None

        await self._tracer.watch(settings.outage_seconds, unless=is_over)
        await self._tracer.revert_all()
        return None


class RestartBetweenSteps(_AfterResponse):
    """Stops the service while the flow waits for a response, and starts it again."""

    name = ProcedureName.RESTART
    may_restart_service = True
    _can_keep_job_queued = True

    def waiting_seconds(self, trial: Trial) -> float:
        return self._service.warm_up.seconds

    def reason_to_skip(self, trial: Trial) -> Exemption | None:
        if not self._health.can_kill:
            return Gap.CANNOT_KILL
        if _is_for_queued_job(trial) and not self._can_keep_job_queued:
            return _WORKER_KEEPS_WAITING
        return super().reason_to_skip(trial)

    async def _hold_job(self, run: _Run) -> Exemption | None:
        """Hold the workers' next blocking call, if the job is to stay in its broker."""
        waiting_call = after_response.waiting_call(run.profile, self._knowledge)
        if not _is_for_queued_job(run.trial) or waiting_call is None:
            return await super()._hold_job(run)
        self._can_keep_job_queued = await self._hold_workers(run, waiting_call, is_cut_off=True)
        return None if self._can_keep_job_queued else _WORKER_KEEPS_WAITING

    async def _await_job(self, run: _Run) -> Exemption | None:
        if not _is_for_queued_job(run.trial):
            return await super()._await_job(run)
        run.job_began_at = now()
        await self._tracer.watch(_POLL_SECONDS)
        assert run.job is not None, "the trial is about a job"
        calls = self._tracer.calls_since(run.job_began_at - run.profile.seconds - _POLL_SECONDS)
        # If the call is ambiguous, the request makes one too, even if a quick worker's came first during learning.
        request_call_count = max(run.job.number - 1, 1 if run.job.is_ambiguous else 0)
        self._can_keep_job_queued = [*map(call_key, calls)].count(run.job.key) <= request_call_count
        return None if self._can_keep_job_queued else _WORKER_KEEPS_WAITING

    async def _disturb(self, run: _Run, values: ValueWatch) -> Stop | None:
        assert run.trial.restart is not None, "the trial is no control"
        tracer = self._tracer
        was_killed = run.trial.restart.is_kill
        if was_killed:
            await self._health.kill()
        else:
            target = await self._health.signal_stop()
            if run.hold or run.hold_of_workers:
                await tracer.watch(_SIGNAL_SECONDS)
                run.released_calls = [call for call in self._held_calls(run) if is_outside_write(call)]
                await tracer.revert_all()
            seconds = min(self._knowledge.settings.stop_grace_seconds, _MAX_SHUTDOWN_SECONDS)
            was_killed = not await finish_shutdown(target, tracer, seconds)
        await tracer.revert_all()
        run.stopped_at = now()
        await self._start(values)
        return Stop.KILL if was_killed else Stop.SIGNAL

    async def _start(self, values: ValueWatch) -> None:
        """Start the service, and wait until it answers and its workers have subscribed.

        Only the later reads are sent, since any other request could end the paused run of the flow.
        """
        tracer = self._tracer
        started_at = now()
        await self._health.restart()
        usual_calls = self._health.recovery_watch.usual_background_calls()
        subscriptions = [call for call in usual_calls if call.period_seconds is None]
        await tracer.wait_until(
            lambda: not tracer.background.absent(subscriptions, tracer.calls_since(started_at)),
            self._health.work_seconds,
        )
        if not values.read_count:
            await tracer.watch(self._service.warm_up.boot_seconds)
        # A port may accept connections long before the application behind it answers.
        deadline = started_at + self._service.warm_up.seconds + self._health.work_seconds
        while values.read_count and not (await values.read()).answered_reads and now() < deadline:
            await tracer.watch(_POLL_SECONDS)

    async def _recover(self, history: History) -> Recovery:
        if history.trial.restart is None or not history.took_effect:
            return await super()._recover(history)
        await self._service.requests[history.trial.request].prepare()  # The restart may have ended its session.
        return await self._health.recover(history.trial.request)


def _is_for_queued_job(trial: Trial) -> bool:
    return trial.restart is not None and trial.restart.job_state is JobState.QUEUED


def _hold(call: CallKey, *, is_cut_off: bool, **selector: int) -> TrialFault:
    """Return the fault that keeps a call from its server. At its end, the call is either cut off or delivered."""
    dependency, name = call
    afterwards = "close" if is_cut_off else "resume"
    parameters = {"direction": "upstream", "afterwards": afterwards, "call": {"name": name, **selector}}
    return TrialFault("blackhole", dependency, "blackhole", parameters)


def _is_usable(normal: WatchedRun) -> bool:
    return normal.gap is None and normal.state.flow_result in (FlowResult.PASSED, FlowResult.NO_FLOW)


def _has_lost_login(state: LaterState, normal: WatchedRun, values: ValueWatch) -> bool:
    """Return whether a later step was asked for a login, or the reads look like those of a client without one."""
    status = None if state.failed_step is None else state.failed_step.outcome.status
    if status in LOGIN_STATUSES or (status in _REDIRECT_STATUSES and state.may_have_login):
        return True
    usual_keys = {change.key for change in normal.state.changes}
    return values.shows_lost_login(state.changes, normal.noisy_keys | usual_keys)
