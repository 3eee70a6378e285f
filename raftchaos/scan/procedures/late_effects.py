"""Reveals what a failed request does later: whether it still makes its writes, or leaves its transaction open."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from raftchaos.proxy.results.calls import CallKind, CallOutcome
from raftchaos.scan.history.effects import has_abandoned_transaction
from raftchaos.scan.history.later_work import LaterWork
from raftchaos.scan.history.requests import History, Response
from raftchaos.scan.history.writes import BACKGROUND_WORK_SECONDS, is_job, stored_writes
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.profiles import RequestKind, RequestProfile
from raftchaos.scan.model.trace import TrialFault
from raftchaos.scan.model.transactions import may_write
from raftchaos.scan.model.trials import Impact, Trial
from raftchaos.scan.planning.faults import CONCURRENT_REQUESTS
from raftchaos.scan.procedures.in_flight import send_once
from raftchaos.scan.procedures.request import ScanRequest
from raftchaos.scan.proxies.tracer import Tracer, now

_LATE_REPLY_FACTOR: Final = 1.25
"""How long a reply stays held after its request has ended, as a multiple of the request's duration.

This outlasts a ROLLBACK that the request has not awaited.
"""
_RETRY_WATCH_SECONDS: Final = 1.1
"""How long after the response a lost reply may still cause a retry. A common first backoff is one second."""
_MIN_WATCH_SECONDS: Final = 0.2
_BACKOFF_FACTOR: Final = 2.0
"""The time until the next attempt of an exponential backoff, as a multiple of the time that it has taken so far."""


def next_attempt_seconds(profile: RequestProfile, response: Response) -> float:
    """Return how long after a failed response the service may still make another attempt at the call that failed."""
    retry_seconds = max(0.0, response.seconds - profile.seconds)
    return min(_MIN_WATCH_SECONDS + _BACKOFF_FACTOR * retry_seconds, BACKGROUND_WORK_SECONDS)


async def outlast_client(tracer: Tracer, faults: Sequence[TrialFault], response: Response) -> None:
    """Keep a reply back after its request has ended, unless the client closes the connection."""

    def is_closed() -> bool:
        held_calls = (call for fault in faults for call in tracer.calls_affected_by(fault))
        return all(call.outcome is not CallOutcome.PENDING for call in held_calls)

    await tracer.wait_until(is_closed, _LATE_REPLY_FACTOR * response.seconds)


def expect_no_work_without_job(tracer: Tracer, profile: RequestProfile, sent_at: float) -> None:
    """Stop expecting later work if a send without any fault has not enqueued its usual job.

    The request has then found its work done already.
    """
    if any(map(is_job, profile.calls_until_response)) and not any(map(is_job, tracer.calls_since(sent_at))):
        tracer.expected_work.clear()


async def watch_later_work(tracer: Tracer, profile: RequestProfile, response: Response) -> None:
    """Wait for the work that follows a response. Even a request that has failed may have enqueued a job."""
    work = LaterWork.of(profile)
    if not response.outcome.is_good and work.writes and stored_writes(tracer.calls_since(response.sent_at)):
        await tracer.watch(_BACKOFF_FACTOR * work.seconds)
    await tracer.wait_for_later_work()


async def watch_for_late_writes(tracer: Tracer, trial: Trial, profile: RequestProfile, response: Response) -> None:
    """Send nothing for a while after the faults, if the service may still have a write of the failed request."""
    if trial.procedure is ProcedureName.REPLY_LATE:
        await tracer.watch(_MIN_WATCH_SECONDS + profile.seconds)
        return
    calls = [call.example for call in profile.calls_to(trial.dependency) if trial.call in ("", call.name)]
    may_be_duplicated = any(may_write(call) and not (call.is_idempotent or call.in_transaction) for call in calls)
    if trial.has_fault("lose_reply") and profile.writes and may_be_duplicated:
        if tracer.has_any_effect:  # Otherwise no reply was lost, and there is nothing to retry.
            await tracer.watch(_RETRY_WATCH_SECONDS)
        return
    has_blocked_write = any(may_write(call) or call.kind is CallKind.COMMIT for call in calls)
    # The history of a single reset may stand for that of a lasting one, so both are watched alike.
    is_reset = trial.impact is not Impact.SLOW and trial.has_fault("reset_peer")
    if response.outcome.is_good or not (profile.writes and has_blocked_write and is_reset):
        return
    reverted_at = now()
    await tracer.watch(
        next_attempt_seconds(profile, response),
        unless=lambda: any(map(profile.distinct_call, stored_writes(tracer.calls_since(reverted_at)))),
    )


def with_closed_connections(history: History, tracer: Tracer) -> History:
    """Return a history that knows which of its connections have been closed since."""
    closed = (call.connection for call in history.trace if call.connection not in tracer.open_connections(call.proxy))
    return replace(history, closed_connections=frozenset(closed))


async def with_later_calls(history: History, tracer: Tracer, request: ScanRequest, timeout: float) -> History:
    """Return a history with the calls of the sends that have followed it.

    A pool may hand out its connections in turn, so the request is sent until it meets an abandoned transaction.
    """
    if not history.trace or request.kind is RequestKind.BATCH_JOB:
        return history
    known_ids = {call.id for call in history.trace}
    for _ in range(CONCURRENT_REQUESTS):
        later_calls = tuple(call for call in tracer.calls_since(history.sent_at) if call.id not in known_ids)
        history = with_closed_connections(replace(history, later_calls=later_calls), tracer)
        if not history.recovery.is_complete or not has_abandoned_transaction(history):
            break
        await send_once(tracer, request, timeout)
        await tracer.refresh()
    return history
