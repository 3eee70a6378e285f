"""The isolation check: while a dependency hangs, the requests that do not use it must still be served.

This is the bulkhead pattern (Nygard, *Release It!*). The requests that do not use the dependency are *bystanders*.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from raftchaos.core.scan import faults
from raftchaos.core.scan.checks.base import Check, Plan, Weakness
from raftchaos.core.scan.knowledge import Knowledge
from raftchaos.core.scan.learning import RequestProfile
from raftchaos.core.scan.trials import Observation, Procedure
from raftchaos.model.scan.results import (
    CheckName,
    NotReachedReason,
    OtherRequestsBlocked,
    Severity,
)

CONCURRENT_REQUESTS: Final = 12
"""The number of requests that wait for the dependency at once. It fills the common pools of up to ten."""
_MAX_BYSTANDERS: Final = 6
"""The number of bystanders in one trial. More of them would be a load of their own."""
_BLOCKED_SECONDS: Final = 2.0
"""The delay that counts as being blocked. It is far more than a busy machine adds to a request."""
_NORMAL_TIME_FACTOR: Final = 5.0
"""The multiple of its normal time that a bystander may take in addition, since bystanders compete for processors."""


def bystander_timeout(profile: RequestProfile, knowledge: Knowledge) -> float:
    """Return the seconds after which a bystander counts as blocked."""
    return min(_BLOCKED_SECONDS, knowledge.settings.timeout_seconds / 2) + _NORMAL_TIME_FACTOR * profile.seconds


def plan(profile: RequestProfile, dependency: str, knowledge: Knowledge) -> Plan:
    bystanders = [
        other for other in knowledge.working_profiles if other.is_concurrent and not other.may_use(dependency)
    ]
    # Those without any call come first, because nothing else can be blamed if they are blocked.
    bystanders.sort(key=lambda other: (bool(other.calls), other.writes))
    if not profile.is_concurrent:
        yield NotReachedReason.NOT_CONCURRENT
    elif not bystanders:
        yield NotReachedReason.NO_INDEPENDENT_REQUEST
    else:
        names = tuple(other.name for other in bystanders[:_MAX_BYSTANDERS])
        yield replace(faults.hang(profile, dependency), procedure=Procedure.SATURATE, bystanders=names)


def judge(observation: Observation, profile: RequestProfile, knowledge: Knowledge) -> Weakness | None:
    if observation.recovery.exit_code is not None:
        return None
    blocked = [response for response in observation.bystanders if not response.outcome.is_good]
    if not blocked:
        return None
    evidence = OtherRequestsBlocked(
        tuple(response.request for response in blocked),
        CONCURRENT_REQUESTS,
        max(response.seconds for response in blocked),
    )
    return Weakness(Severity.MEDIUM, evidence)


CHECK = Check(CheckName.ISOLATION, plan, judge)
