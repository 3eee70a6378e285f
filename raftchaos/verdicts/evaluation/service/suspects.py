"""Names the likeliest reason why a service has not recovered, so that the advice can begin with it.

What the records show comes before what the kind of fault merely suggests.
"""

from collections.abc import Sequence
from typing import Final

from raftchaos.experiments.reasons.service import ServiceCause, Suspect
from raftchaos.verdicts.evaluation.service.records import RECENT_MS, FaultPeriod, PeriodKind, Second, between
from raftchaos.verdicts.evaluation.service.work import RETRY_FACTOR, UNACKNOWLEDGED_MS

_MIN_REQUESTS: Final = 10
"""With fewer requests, the calls for each of them depend too much on which routes they were for."""
_CAUSES_WITH_BAD_ANSWERS: Final = (ServiceCause.STILL_FAILING, ServiceCause.RECOVERED_LATE)


def find_suspect(
    cause: ServiceCause, seconds: Sequence[Second], baseline: Sequence[Second], fault: FaultPeriod
) -> Suspect | None:
    """Return the suspect for a service that has not recovered, if any. `seconds` end at the time limit."""
    recent = between(seconds, max(fault.start_ms, seconds[-1].end_ms - RECENT_MS))
    if cause is ServiceCause.KEPT_DEAD_CONNECTIONS:
        if any(second.link().is_http2 for second in baseline):
            return Suspect.HTTP2_WITHOUT_PINGS
        is_waiting = any(second.link().unacknowledged_ms >= UNACKNOWLEDGED_MS for second in recent)
        return Suspect.UNACKNOWLEDGED_DATA if is_waiting else None
    if fault.kind is PeriodKind.INSTANCE_LOST and cause is not ServiceCause.EXITED:
        return Suspect.NEEDS_FIRST_NAME_SERVER if fault.breaks_lookups else Suspect.NEEDS_EVERY_INSTANCE
    # Under a fault that lasts, it is the fault that makes calls fail.
    may_be_storm = cause in _CAUSES_WITH_BAD_ANSWERS and not fault.is_until_recovered
    if may_be_storm and _call_factor(recent, baseline) >= RETRY_FACTOR:
        return Suspect.RETRY_STORM
    if fault.restarts_service and fault.kind is PeriodKind.TEMPORARY:
        return Suspect.FAILED_START
    if fault.breaks_lookups and cause is not ServiceCause.EXITED:
        return Suspect.FAILED_LOOKUP
    return None


def _call_factor(recent: Sequence[Second], baseline: Sequence[Second]) -> float:
    """Return how many times as many calls each request makes as before, or 0 if the dependency's load has not grown.

    Without that growth, the same heartbeats may only be spread over fewer requests.
    """
    requests = _count_requests(recent)
    usual_requests = _count_requests(baseline)
    if min(requests, usual_requests) < _MIN_REQUESTS:
        return 0.0
    # A service that has begun to connect for each call sends more messages, but no more calls.
    connects_for_each_call = not _count_calls(baseline, in_handshake=False)
    calls = _count_calls(recent, in_handshake=connects_for_each_call)
    usual_calls = _count_calls(baseline, in_handshake=connects_for_each_call)
    if not usual_calls or calls / len(recent) < RETRY_FACTOR * usual_calls / len(baseline):
        return 0.0
    return (calls / requests) / (usual_calls / usual_requests)


def _count_requests(seconds: Sequence[Second]) -> int:
    return sum(route.ended for second in seconds for route in second.activity.routes)


def _count_calls(seconds: Sequence[Second], *, in_handshake: bool) -> int:
    """Return the number of messages to the dependency on new connections, or else on the older ones."""
    sent = (counts for second in seconds for counts in second.link().messages if counts.is_sent)
    return sum(counts.first_half + counts.second_half for counts in sent if counts.in_handshake is in_handshake)
