"""The user-facing descriptions of what a job ledger found. A job is "not done after N s", and is never called lost."""

from __future__ import annotations

from typing import assert_never

from raftchaos.experiments.reasons import assertions
from raftchaos.probes.results.probe_failure_text import describe_failure


def describe_jobs(reason: assertions.JobReason, load: str) -> str:
    """Return a clause that states the reason. `load` is the quoted name of the load."""
    match reason:
        case assertions.JobsCounted():
            return _counted_jobs(reason, load)
        case assertions.JobsStillRefused(_, waited_seconds, refusal):
            return (
                f"jobs of {load} were still refused {waited_seconds:.0f} s after the faults: "
                f"{describe_failure(refusal)}"
            )
        case assertions.JobsNotCounted(_, failure):
            cause = "the task ended too early, or a node that submitted them was lost"
            return f"could not count the jobs of {load}: {describe_failure(failure) if failure else cause}"
        case assertions.BacklogDrained(_, after_seconds, limit_seconds):
            return (
                f"the backlog of {load} was gone {after_seconds:.1f} s after the faults, expected within "
                f"{limit_seconds:g} s"
            )
        case assertions.BacklogNotDrained(_, count, waited_seconds, limit_seconds):
            return (
                f"the backlog of {load} still had {count} {'job' if count == 1 else 'jobs'} {waited_seconds:.0f} s "
                f"after the faults, expected none after {limit_seconds:g} s"
            )
        case _:
            assert_never(reason)


def _counted_jobs(reason: assertions.JobsCounted, load: str) -> str:
    accepted = f"{reason.accepted} accepted jobs of {load}"
    defects = []
    if reason.not_done:
        defects.append(_defective_jobs(reason.not_done, f"not done after {reason.waited_seconds:.0f} s"))
    if reason.done_twice:
        defects.append(_defective_jobs(reason.done_twice, "done twice"))
    clauses = [f"of {accepted}, {' and '.join(defects)}" if defects else f"all {accepted} were done once"]
    if not reason.not_done:
        clauses.append(f"the backlog was gone {reason.drain_seconds:.1f} s after the faults")
        clauses.append(f"the median delay was {reason.median_delay_seconds:.1f} s")
        clauses[-1] += f", the longest {reason.max_delay_seconds:.1f} s"
    if reason.refused:
        clauses.append(f"{reason.refused} more {'was' if reason.refused == 1 else 'were'} refused")
    return "; ".join(clauses)


def _defective_jobs(jobs: assertions.DefectiveJobs, defect: str) -> str:
    times = dict.fromkeys(f"{seconds:+.1f}" for seconds in (jobs.first_submitted_seconds, jobs.last_submitted_seconds))
    subject = "1 was" if jobs.count == 1 else f"{jobs.count} were"
    example = jobs.example if jobs.count == 1 else f"such as {jobs.example}"
    return f"{subject} {defect} ({example}, submitted at {' to '.join(times)} s from the end of the faults)"
