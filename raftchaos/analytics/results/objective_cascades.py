"""Finds cascading failures among the incidents of objectives, whichever peers have detected them.

A cascade is a chain of three or more objectives, each of which degrades while the previous one still is degraded, and
at least one step later. Among a thousand series, such chains also form by chance. A chain therefore counts only if
the other incidents that are as long and as severe are too rare to form it, taken as a Poisson process (a scan
statistic: J. Naus, JASA 60, 1965). Its order suggests a cause, but does not prove one.

A resource harms nobody while it fills, so it is degraded only from the time at which it has reached its limit.
"""

import hashlib
import itertools
import math
from collections.abc import Iterable, Sequence
from typing import Final

from msgspec.structs import replace

from raftchaos.analytics.results.views import Anomaly, AnomalyType

STEP_EVIDENCE: Final = "stepSeconds"
"""The key of the evidence that gives the precision of an incident's start. Only those of objectives have it."""
LIMIT_EVIDENCE: Final = "limit"
LIMIT_REACHED_EVIDENCE: Final = "limitReachedAt"
"""The keys of the evidence about a resource with a limit. The second is missing while the resource is within it."""
CASCADE_ACTIONS: Final = (
    "start with the first service of the path",
    "shed load or open circuit breakers between the first two services of the path",
)
_MIN_PATH_LENGTH: Final = 3
_MAX_PATH_LENGTH: Final = 10  # This bounds the search, in which every incident may begin a chain.
_MAX_LAG_SECONDS: Final = 900.0
# The worse and the longer that incidents are, the rarer they are. Chains are searched for at each of these levels.
_MIN_SEVERITIES: Final = (0.5, 0.9)  # Twice as bad as usual or at the limit, and ten times as bad.
_MIN_DURATION_SECONDS: Final = (0.0, 600.0, 1_200.0, 2_400.0)
_MAX_CHANCE_CHAINS_PER_DAY: Final = 0.02
_DAY: Final = 86_400.0


def find_cascades(anomalies: Iterable[Anomaly]) -> list[Anomaly]:
    """Return the cascades among incidents, which should cover at least a day. Those of proxies and hosts are ignored.

    A cascade's `affected` lists one series of each objective, in order. It is expected if all of its incidents are.
    """
    # The incidents come from several peers, and have no counts of requests. Only their times are left as evidence, so
    # the more incidents there are, the longer or more severe a chain must be.
    incidents = list(filter(None, map(_as_degradation, anomalies)))
    if not incidents:
        return []
    incidents.sort(key=lambda incident: (incident.opened_at, -incident.updated_at, incident.metric))
    # The ends give the period, since an incident that is still open may have begun long before it.
    ends = [incident.updated_at for incident in incidents]
    observed_seconds = max(_DAY, max(ends) - min(ends))
    chains: list[list[Anomaly]] = []
    for min_severity, min_duration in itertools.product(_MIN_SEVERITIES, _MIN_DURATION_SECONDS):
        severe = (incident for incident in incidents if incident.severity >= min_severity)
        lasting = (incident for incident in severe if incident.updated_at - incident.opened_at >= min_duration)
        onsets = [list(group) for _, group in itertools.groupby(_first_of_each_objective(lasting), key=_start)]
        for index in range(len(onsets)):
            chain = _chain(onsets, index)
            if len(chain) < _MIN_PATH_LENGTH or any(_overlap(chain, other) for other in chains):
                continue
            onsets_per_second = (len(onsets) - len(chain) + 1) / observed_seconds
            if _chance_chains_per_day(chain, onsets_per_second) <= _MAX_CHANCE_CHAINS_PER_DAY:
                chains.append(chain)
    return [_cascade(chain) for chain in chains]


def _as_degradation(anomaly: Anomaly) -> Anomaly | None:
    """Return the part of an objective's incident that can have affected others, if there is one."""
    if STEP_EVIDENCE not in anomaly.evidence:
        return None
    if LIMIT_REACHED_EVIDENCE in anomaly.evidence:
        reached_at = float(anomaly.evidence[LIMIT_REACHED_EVIDENCE])
        is_sudden = reached_at - anomaly.opened_at <= float(anomaly.evidence[STEP_EVIDENCE])
        return anomaly if is_sudden else replace(anomaly, opened_at=reached_at)
    return None if LIMIT_EVIDENCE in anomaly.evidence else anomaly


def _start(incident: Anomaly) -> float:
    return incident.opened_at


def _first_of_each_objective(incidents: Iterable[Anomaly]) -> list[Anomaly]:
    """Drop the incidents that closely follow another of their objective, since that was already degraded."""
    latest: dict[str, Anomaly] = {}
    first_incidents = []
    for incident in incidents:
        previous = latest.get(incident.service)
        if previous is None or not _may_have_spread(previous, incident):
            first_incidents.append(incident)
        latest[incident.service] = incident
    return first_incidents


def _may_have_spread(earlier: Anomaly, later: Anomaly) -> bool:
    return later.opened_at < earlier.updated_at and later.opened_at - earlier.opened_at <= _MAX_LAG_SECONDS


def _chain(onsets: Sequence[Sequence[Anomaly]], first: int) -> list[Anomaly]:
    """Return the chain from the onset with the index `first`. An onset lists its incidents, the longest first."""
    chain = [onsets[first][0]]
    for index in range(first + 1, len(onsets)):
        if len(chain) == _MAX_PATH_LENGTH or not _may_have_spread(chain[-1], onsets[index][0]):
            break
        follower = next((incident for incident in onsets[index] if _can_follow(chain, incident)), None)
        if follower is not None:
            chain.append(follower)
    return chain


def _can_follow(chain: Sequence[Anomaly], incident: Anomaly) -> bool:
    precision = max(float(chain[-1].evidence[STEP_EVIDENCE]), float(incident.evidence[STEP_EVIDENCE]))
    is_later = incident.opened_at - chain[-1].opened_at >= precision
    # More traffic can begin a cascade, but is no failure to which one spreads.
    is_failure = incident.type is not AnomalyType.EVENT_SPIKE
    return is_later and is_failure and all(link.service != incident.service for link in chain)


def _overlap(chain: Sequence[Anomaly], other: Sequence[Anomaly]) -> bool:
    return chain[0].opened_at <= other[-1].opened_at and other[0].opened_at <= chain[-1].opened_at


def _chance_chains_per_day(chain: Sequence[Anomaly], onsets_per_second: float) -> float:
    """Return how often a day as many independent onsets follow another one within the time that the chain took."""
    mean = onsets_per_second * (chain[-1].opened_at - chain[0].opened_at)
    probability_of_fewer = sum(math.exp(-mean) * mean**count / math.factorial(count) for count in range(len(chain) - 1))
    return onsets_per_second * _DAY * (1 - probability_of_fewer)


def _cascade(chain: Sequence[Anomaly]) -> Anomaly:
    first = chain[0]
    lags = [
        f"{later.opened_at - earlier.opened_at:g} s → {later.service}" for earlier, later in itertools.pairwise(chain)
    ]
    is_expected = all(link.expected for link in chain)
    causes = {cause for link in chain for cause in link.explained_by}
    # One incident that outlasts all others is no cascade any more.
    last_but_one = sorted(chain, key=lambda link: (link.closed_at is None, link.updated_at))[-2]
    return Anomaly(
        id=hashlib.sha256(f"cascade {first.id}".encode()).hexdigest()[:16],
        type=AnomalyType.CASCADING_FAILURE,
        metric=first.metric,
        node=first.node,
        service=first.service,
        opened_at=first.opened_at,
        updated_at=last_but_one.updated_at,
        closed_at=last_but_one.closed_at,
        severity=1 - 1 / len(chain),
        expected=is_expected,
        explained_by=tuple(sorted(causes)) if is_expected else (),
        affected=tuple(link.metric for link in chain),
        evidence={
            "path": " → ".join(link.service for link in chain),
            "lags": " → ".join([first.service, *lags]),
            "services": len(chain),
        },
        actions=CASCADE_ACTIONS,
    )
