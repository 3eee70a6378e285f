"""Finds the calls that may belong to a job, which is whatever the response of a request does not wait for.

A call that has ended after the response is surely one. But a quick worker or thread may send its mail before the
response, so outside writes, and the calls that follow a message to a broker, are candidates too. A trial holds the
call, and sees whether the response comes.
"""

import math
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final

from raftchaos.proxy.results.calls import Call, CallProtocol
from raftchaos.scan.history.later_state import may_be_work
from raftchaos.scan.history.writes import is_job, is_outside_write, stored_writes
from raftchaos.scan.model.profiles import Background, JobCall, RequestProfile, Sample, call_key
from raftchaos.scan.model.transactions import DATA_KINDS

_PROTOCOLS_WITHOUT_TRIALS: Final = (CallProtocol.REDIS, CallProtocol.AMQP, CallProtocol.SQLITE)
"""The protocols whose calls never count as those of a job.

A worker's calls to its broker only fetch and acknowledge jobs, and a SQLite file cannot have an outage.
"""


def with_job_calls(profile: RequestProfile, samples: Sequence[Sample], background: Background) -> RequestProfile:
    """Return a profile with one `JobCall` for each dependency that has one. Those that are certain come first."""
    if not profile.writes or profile.is_batch_job or not profile.outcome.is_good:
        return profile
    # Only the first sample has lasted until the service was quiet, but it may have met cold caches.
    candidates = [*_candidates_in(samples[-1], background), *_candidates_in(samples[0], background)]
    by_dependency: dict[str, JobCall] = {}
    for candidate in sorted(candidates, key=lambda candidate: not candidate.is_certain):
        by_dependency.setdefault(candidate.example.proxy, candidate)
    return replace(profile, job_calls=tuple(by_dependency.values()))


def _candidates_in(sample: Sample, background: Background) -> Iterator[JobCall]:
    all_calls = [*sample.calls, *sample.later_calls]
    calls = [call for call in all_calls if call.kind in DATA_KINDS]
    writes = [write for write in stored_writes(all_calls) if may_be_work(write, background)]
    late_calls = [call for call in calls if (call.ended_at or math.inf) > sample.responded_at]
    late_connections = {call.connection for call in late_calls if call_key(call) not in background.keys}
    for position, call in enumerate(calls):
        if call.protocol in _PROTOCOLS_WITHOUT_TRIALS or call_key(call) in background.keys:
            continue
        may_be_of_worker = _follows_message_on_further_connection(call, calls[:position])
        # A quick worker begins before the response in only some runs, which must not move the trial to a later call.
        is_certain = call in late_calls or (may_be_of_worker and call.connection in late_connections)
        if is_certain or may_be_of_worker or is_outside_write(call):
            # A fault selects calls by name, and a ping such as SELECT 1 may have the same name as a query.
            calls_of_name = [other for other in all_calls if call_key(other) == call_key(call)]
            early_calls = (other for other in calls_of_name if other.started_at <= sample.responded_at)
            yield JobCall(
                example=call,
                number=1 + calls_of_name.index(call),
                is_certain=is_certain,
                is_ambiguous=any(other.connection != call.connection for other in early_calls),
                delay_seconds=max(0.0, call.started_at - sample.responded_at),
                writes=tuple(write for write in writes if write.id >= call.id),
            )


def _follows_message_on_further_connection(call: Call, earlier_calls: Sequence[Call]) -> bool:
    is_first_on_connection = all(other.connection != call.connection for other in earlier_calls)
    return is_first_on_connection and any(map(is_job, earlier_calls))
