"""Plans the trials of a deployment from what the trials of the requests have shown."""

from collections.abc import Collection, Sequence
from http import HTTPStatus
from typing import Final

from raftchaos.proxy.results.calls import CallKind
from raftchaos.scan.history.classifier import words_of
from raftchaos.scan.history.deployments import DeploymentEvent, DeploymentTrial
from raftchaos.scan.model.cases import Exemption, GapKind, NotApplicable, NotTested, Site
from raftchaos.scan.model.criticality import Criticality
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.profiles import DistinctCall, RequestProfile
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.planning import matrix
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.planning.sqlite import is_sqlite

SWEEP_FACTOR: Final = 6.0
"""The multiple of the recovery time that a reproduction waits in addition.

With the default settings, the wait covers a retry timer of one minute.
"""
_READINESS_NAMES: Final = frozenset({"ready", "readyz", "readiness"})
_HEALTH_NAMES: Final = frozenset({"health", "healthz", "healthcheck"})
"""The last path segments of health endpoints.

Such an endpoint is taken for a liveness probe if the service also has a readiness endpoint, and for its readiness probe
otherwise.
"""
_MAX_HOLD_SECONDS: Final = 0.5
"""The longest time for which a call is held while the service is stopped.

Even a JVM on a busy machine exits within this time, unless it waits for its requests.
"""

_REQUIRED_BUT_NOT_PROBED: Final = NotTested(
    "required_but_not_probed",
    "the health check does not call this required dependency",
    GapKind.NOTE,
    remedy="That is right for liveness, but rarely for readiness",
)
_NOT_PROBED: Final = NotApplicable("not_probed", "the endpoint does not call the dependency")
_PARTLY_NEEDED: Final = NotTested(
    "partly_needed", "the other requests do not show whether the service is of use without the dependency", GapKind.NOTE
)
_NO_CALL_TO_HOLD: Final = NotTested("no_call_to_hold", "add a request that calls a dependency", GapKind.NOTE)


def plan_trials(knowledge: Knowledge, dependencies: Sequence[str]) -> dict[Site, DeploymentTrial | Exemption]:
    """Return the trial for each site of a deployment, in the order of running, or the reason why the site has none."""
    profiles = knowledge.scanned_profiles
    if not profiles:
        return {}
    available = [profile for profile in profiles if profile.name not in knowledge.dropped_requests] or profiles
    plans: dict[Site, DeploymentTrial | Exemption] = {}
    for endpoint in _named(profiles, _READINESS_NAMES) or _named(profiles, _HEALTH_NAMES):
        for dependency in dependencies:
            site = Site(endpoint.name, dependency, event=DeploymentEvent.READINESS)
            plans[site] = _plan_readiness(site, knowledge)
    for dependency in dependencies:
        site = Site(dependency=dependency, event=DeploymentEvent.START)
        simplest = min(
            available,
            key=lambda profile: (
                profile.may_use(dependency),
                not profile.is_concurrent,
                is_health_check(profile),
                profile.writes,
            ),
        )
        plans[site] = DeploymentTrial(site, simplest.name, overall_criticality(dependency, knowledge))
    for profile in profiles:
        if profile.outcome.status == HTTPStatus.ACCEPTED:
            site = Site(profile.name, event=DeploymentEvent.RESTART)
            plans[site] = DeploymentTrial(site, profile.name)
    site = Site(event=DeploymentEvent.STOP)
    plans[site] = _NO_CALL_TO_HOLD
    if candidates := list(filter(_calls_to_hold, available)) or list(filter(_calls_to_hold, profiles)):
        # The calls after the held one show whether the service closes its clients too early.
        longest = max(candidates, key=lambda profile: (bool(_required_calls(profile, knowledge)), len(profile.calls)))
        plans[site] = DeploymentTrial(site, longest.name)
    return plans


def _named(profiles: Sequence[RequestProfile], names: Collection[str]) -> list[RequestProfile]:
    def last_segment(profile: RequestProfile) -> str:
        return "".join(words_of(profile.name.partition("?")[0].rstrip("/").rpartition("/")[2]))

    return [profile for profile in profiles if not profile.writes and last_segment(profile) in names]


def is_health_check(profile: RequestProfile) -> bool:
    """Return whether a request is a health or readiness endpoint, judging by its path."""
    return bool(_named([profile], _READINESS_NAMES | _HEALTH_NAMES))


def _plan_readiness(site: Site, knowledge: Knowledge) -> DeploymentTrial | Exemption:
    criticality = overall_criticality(site.dependency, knowledge)
    if not knowledge.profiles[site.request].may_use(site.dependency):
        return _REQUIRED_BUT_NOT_PROBED if criticality is Criticality.REQUIRED else _NOT_PROBED
    if criticality is Criticality.UNKNOWN:
        return _PARTLY_NEEDED
    scanned = (profile for profile in _working_requests(knowledge) if knowledge.gets_faults(profile.name))
    users = [profile for profile in scanned if profile.may_use(site.dependency)]
    user = max(users, key=lambda profile: (profile.name not in knowledge.dropped_requests, profile.is_concurrent))
    return DeploymentTrial(site, user.name, criticality)


def _working_requests(knowledge: Knowledge) -> list[RequestProfile]:
    profiles = (profile for profile in knowledge.working_profiles if profile.name not in knowledge.shared_steps)
    return [profile for profile in profiles if profile.all_calls and not is_health_check(profile)]


def _criticality(profile: RequestProfile, dependency: str, knowledge: Knowledge) -> Criticality:
    return matrix.criticalities(profile, [dependency], knowledge)[0].criticality


def overall_criticality(dependency: str, knowledge: Knowledge) -> Criticality:
    """Return whether a dependency is required or optional for the whole service, or else `Criticality.UNKNOWN`.

    A service that loses one of several external APIs is still of use. So a dependency is required only if all requests
    that call anything require it. For a database, it is enough that all requests which call the database require it.
    What a set-up step needs is not known, so it keeps each dependency that it calls from being optional.
    """
    profiles = _working_requests(knowledge)
    criticalities = {_criticality(profile, dependency, knowledge) for profile in profiles}
    if criticalities - {Criticality.UNUSED} == {Criticality.OPTIONAL}:
        return Criticality.OPTIONAL
    if any(traits_of(call.protocol).is_database for profile in profiles for call in profile.calls_to(dependency)):
        scanned = (profile for profile in profiles if knowledge.gets_faults(profile.name))
        criticalities = {_criticality(profile, dependency, knowledge) for profile in scanned}
        criticalities -= {Criticality.UNUSED, Criticality.FALLBACK}
    return Criticality.REQUIRED if criticalities == {Criticality.REQUIRED} else Criticality.UNKNOWN


def _required_calls(profile: RequestProfile, knowledge: Knowledge) -> list[DistinctCall]:
    return [call for call in profile.calls if _criticality(profile, call.dependency, knowledge) is Criticality.REQUIRED]


def _calls_to_hold(profile: RequestProfile) -> list[DistinctCall]:
    return [call for call in profile.calls if not is_sqlite(call.example) or call.kind is CallKind.WRITE]


def call_to_hold(profile: RequestProfile, knowledge: Knowledge) -> tuple[DistinctCall, float]:
    """Return an early call for which a request waits, and the seconds for which it can be held without a timeout."""
    call = (_required_calls(profile, knowledge) or _calls_to_hold(profile))[0]
    past_trials = knowledge.past_trials(profile.name, call.dependency)
    held = (past for past in past_trials if past.trial.procedure is ProcedureName.HOLD and past.trial.call == call.name)
    return call, min([_MAX_HOLD_SECONDS, *(past.seconds / 2 for past in held)])
