"""Plans the trials whose fault follows a response: a restart between two steps, and a long outage for a job.

Both take seconds, and one kind of job usually serves many requests. So each distinct call of a job gets its trials in
only one request, and the trials that are most likely to find a weakness come first.
"""

import math
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final

from raftchaos.proxy.results.calls import CallKind, CallOutcome, CallProtocol
from raftchaos.scan.history.later_state import is_essential
from raftchaos.scan.history.writes import is_job
from raftchaos.scan.model import check_names
from raftchaos.scan.model.cases import Site
from raftchaos.scan.model.names import method_of
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.profiles import CallKey, JobCall, NextStep, RequestProfile, call_key
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.transactions import may_write
from raftchaos.scan.model.trials import Impact, JobState, Restart, Trial
from raftchaos.scan.planning import faults
from raftchaos.scan.planning.knowledge import Knowledge

_RESTARTS: Final = (
    Restart(is_kill=False),
    Restart(is_kill=True, job_state=JobState.RUNNING),
    Restart(is_kill=True),
    Restart(is_kill=True, job_state=JobState.QUEUED),
    Restart(is_kill=False, job_state=JobState.RUNNING),
    Restart(is_kill=False, job_state=JobState.QUEUED),
)
"""The kinds of restart, the most promising first. A graceful stop is first, because every deployment causes one."""


def sites(knowledge: Knowledge) -> dict[Site, JobCall | None]:
    """Return the sites of these trials.

    The site of a job maps to the job's call. The site of a writing step after which the flow continues maps to None.
    """
    jobs_by_site: dict[Site, JobCall | None] = {}
    known_calls: set[CallKey] = set()
    for profile in _without_set_up(knowledge):
        if _precedes_step(profile):
            jobs_by_site[Site(profile.name)] = None
        for job in job_calls(profile, knowledge):
            # A call is known only once it is certainly a job's. One request may wait for it while another does not.
            if job.key not in known_calls:
                jobs_by_site[Site(profile.name, job.example.proxy)] = job
            if job.is_certain:
                known_calls.add(job.key)
    return jobs_by_site


def _without_set_up(knowledge: Knowledge) -> list[RequestProfile]:
    """Return the requests that a fault may follow. Shared steps are among them, since their later steps differ."""
    return [profile for profile in knowledge.working_profiles if profile.name not in knowledge.set_up_steps]


def job_calls(profile: RequestProfile, knowledge: Knowledge) -> list[JobCall]:
    """Return the calls of a request's jobs that are worth a trial.

    The periodic HTTP calls of the idle service are assigned to one step of each flow, which `_fullest_step` chooses.
    """
    jobs = [job for job in profile.job_calls if _matters(job, profile, knowledge)]
    if profile is _fullest_step(profile.flow, knowledge):
        dependencies = {job.example.proxy for job in jobs}
        jobs += [job for job in _periodic_jobs(knowledge) if job.example.proxy not in dependencies]
    return jobs


def job_of(trial: Trial, knowledge: Knowledge) -> JobCall | None:
    """Return the job's call at which a trial injects its fault, or None if the trial has no job.

    The trial itself names only the dependency, which varies less between scans than the call.
    """
    jobs = job_calls(knowledge.profiles[trial.request], knowledge)
    return next((job for job in jobs if job.example.proxy == trial.dependency), None)


def _matters(job: JobCall, profile: RequestProfile, knowledge: Knowledge) -> bool:
    """Return whether a job makes an essential write, or an HTTP read whose failure it may mistake for an answer."""
    asks_service = traits_of(job.example.protocol).is_http and not may_write(job.example)
    return asks_service or any(is_essential(write, profile, knowledge.classifier) for write in job.writes)


def _periodic_jobs(knowledge: Knowledge) -> Iterator[JobCall]:
    """Yield the first call with which the idle service polls each other service."""
    dependencies = set()
    for call in knowledge.background_calls.values():
        example = call.example
        is_poll = traits_of(example.protocol).is_http and example.kind is CallKind.READ
        if is_poll and call.period_seconds not in (None, math.inf) and example.proxy not in dependencies:
            dependencies.add(example.proxy)
            yield JobCall(example=example, delay_seconds=call.period_seconds or 0.0)


def _precedes_step(profile: RequestProfile) -> bool:
    return profile.writes and not profile.is_refused and profile.next_step is not NextStep.NOTHING


def _fullest_step(flow: str | None, knowledge: Knowledge) -> RequestProfile | None:
    """Return the writing step after which a flow has the most data to lose, or None if it has no such step.

    This is the last one, and if possible one that a read follows. A DELETE is chosen only if there is no other.
    """
    steps = [profile for profile in _without_set_up(knowledge) if profile.flow == flow and _precedes_step(profile)]
    return max(
        reversed(steps),
        key=lambda step: (method_of(step.name) != "DELETE", step.next_step is NextStep.READ),
        default=None,
    )


def waiting_call(profile: RequestProfile, knowledge: Knowledge) -> CallKey | None:
    """Return the blocking call with which workers take a request's job from Redis, or None if there is none."""
    brokers = {call.proxy for call in profile.last_calls if is_job(call) and call.protocol is CallProtocol.REDIS}
    calls = (call.example for call in knowledge.background_calls.values() if call.example.kind is CallKind.BLOCKING)
    # A subscription, such as Celery's to its control channel, is answered at once and never renewed.
    waiting_calls = (call for call in calls if call.outcome is CallOutcome.PENDING and call.proxy in brokers)
    return next(map(call_key, waiting_calls), None)


def restarts(profile: RequestProfile, job: JobCall | None, knowledge: Knowledge) -> list[Trial]:
    """Return the restart trials of a request: after all of its work or, given a job, before that job is done."""
    job_states = {JobState.DONE} if job is None else {JobState.RUNNING}
    if job is not None and job in profile.job_calls and waiting_call(profile, knowledge) is not None:
        job_states.add(JobState.QUEUED)
    dependency = "" if job is None else job.example.proxy
    trial = Trial(
        profile.name,
        dependency,
        (),
        Impact.SLOW,
        procedure=ProcedureName.RESTART,
        only_for=check_names.ACCEPTED_WORK_RESTART,
    )
    return [replace(trial, restart=restart) for restart in _RESTARTS if restart.job_state in job_states]


def long_outage(profile: RequestProfile, job: JobCall) -> Trial:
    """Return the trial in which a dependency is down from a job's first call to it."""
    trial = faults.outage(profile, [job.example.proxy])
    return replace(
        trial,
        impact=Impact.SLOW,
        procedure=ProcedureName.LONG_OUTAGE,
        only_for=check_names.BACKGROUND_LONG_OUTAGE,
    )


def first_round(profiles: Sequence[RequestProfile], knowledge: Knowledge) -> list[Trial]:
    """Return one restart and one long outage for each flow of some requests.

    All requests without a flow are treated as one flow.
    """
    all_sites = sites(knowledge)
    trials = []
    for flow in dict.fromkeys(profile.flow for profile in profiles):
        if (step := _fullest_step(flow, knowledge)) is not None:
            trials.append(restarts(step, None, knowledge)[0])
        names = {profile.name for profile in profiles if profile.flow == flow}
        jobs = [(site.request, job) for site, job in all_sites.items() if job is not None and site.request in names]
        if jobs:
            name, job = min(jobs, key=lambda entry: _rank_of_job(entry[1]))
            trials.append(long_outage(knowledge.profiles[name], job))
    return trials


def _rank_of_job(job: JobCall) -> tuple[bool, bool]:
    """Return a sort key that prefers certain jobs, and then dependencies other than databases, which rarely fail."""
    return (not job.is_certain, traits_of(job.example.protocol).is_database)


def turn_of(trial: Trial, knowledge: Knowledge) -> int:
    """Return the sort key of a trial of this module.

    Each request gets its trial with one key before any gets the next.
    """
    if trial.restart is None:
        return 0
    profile = knowledge.profiles[trial.request]
    is_other_step = not trial.dependency and profile is not _fullest_step(profile.flow, knowledge)
    return _RESTARTS.index(trial.restart) + (len(_RESTARTS) if is_other_step else 0)
