"""The wrong status check: when a dependency fails, the response must not blame the client or redirect it.

Clients act on such a status. They discard a valid token after 401, and cache a 404, whereas they retry after 503.
"""

from __future__ import annotations

from http import HTTPStatus
from typing import Final

from raftchaos.core.scan import faults
from raftchaos.core.scan.checks.base import Check, Plan, Weakness
from raftchaos.core.scan.knowledge import Knowledge
from raftchaos.core.scan.learning import RequestProfile
from raftchaos.core.scan.trials import Observation, Procedure
from raftchaos.model.scan.results import (
    CheckName,
    MisleadingStatus,
    NotReachedReason,
    Severity,
)

_RETRYABLE_STATUSES: Final = frozenset(
    {HTTPStatus.REQUEST_TIMEOUT, HTTPStatus.FAILED_DEPENDENCY, HTTPStatus.TOO_MANY_REQUESTS}
)
"""The client errors that tell the truth about a failed dependency, or at least make the client try again."""


def plan(profile: RequestProfile, dependency: str, knowledge: Knowledge) -> Plan:
    if not profile.is_concurrent:
        yield NotReachedReason.NOT_CONCURRENT
    elif profile.outcome.status is not None:
        yield faults.outage(profile, [dependency])


def judge(observation: Observation, profile: RequestProfile, knowledge: Knowledge) -> Weakness | None:
    status = observation.outcome.status
    normal_status = profile.outcome.status
    if observation.outcome.is_good or status is None or normal_status is None or status == normal_status:
        return None
    if not HTTPStatus.MULTIPLE_CHOICES <= status < HTTPStatus.INTERNAL_SERVER_ERROR or status in _RETRYABLE_STATUSES:
        return None
    # After a lost reply, the write has happened, so "it exists already" is true. Concurrent requests may conflict.
    if observation.trial.has_fault("lose_reply") or observation.trial.procedure is not Procedure.SEND:
        return None
    return Weakness(Severity.MEDIUM, MisleadingStatus(status, normal_status), str(status))


CHECK = Check(CheckName.WRONG_STATUS, plan, judge)
