"""The sites of a service that answers requests, and the reasons why some of them get no trials."""

import itertools
from collections.abc import Set
from typing import Final

from raftchaos.proxy.results.calls import CallKind
from raftchaos.scan.checks.framework.check import Check, Plan
from raftchaos.scan.model import check_names
from raftchaos.scan.model.cases import Exemption, Gap, GapKind, NotApplicable, NotTested, Site
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.profiles import JobCall, Occurrence, RequestProfile
from raftchaos.scan.model.trials import Impact, Preparation, Trial
from raftchaos.scan.planning import after_response
from raftchaos.scan.planning.clients import ClientTrials
from raftchaos.scan.planning.knowledge import Knowledge

_BACKGROUND_CALL: Final = NotApplicable("background_call", "the check tests the calls of requests")
_NOT_A_SERVICE: Final = NotApplicable("not_a_service", "a batch job has no response, and serves no other requests")
_UNREACHABLE_CALLS: Final[dict[Occurrence, Exemption]] = {
    Occurrence.SOMETIMES: Gap.COLD_CALL,
    Occurrence.AFTER_MISS: Gap.COLD_CALL,
    Occurrence.UNCERTAIN: Gap.UNATTRIBUTED_CALL,
    Occurrence.LIKE_BACKGROUND: NotTested(
        "like_background", "the call has no data, so a fault cannot tell it from that of a poller", GapKind.OUT_OF_SCOPE
    ),
}
_MAKES_NO_CALL: Final = NotApplicable("makes_no_call", "the request made no call, even right after a start")
_MAY_SHARE_CACHE: Final = NotTested(
    "may_share_cache",
    "it made no call, perhaps because an earlier request had filled a cache",
    GapKind.UNTESTED,
    remedy="Name it first",
)
_MAY_BE_MISTAKEN: Final = NotTested(
    "may_be_mistaken",
    "it got a 4xx status, and made no call",
    GapKind.UNTESTED,
    remedy="Check its path, its method and its body",
)
_MAY_BE_CACHED: Final = NotTested(
    "may_be_cached",
    "it made no call",
    GapKind.UNTESTED,
    remedy="If a cache in memory hides its calls, let the scan start the service",
)


def _may_fill_cache(profile: RequestProfile) -> bool:
    return any(call.occurrence is Occurrence.AFTER_START and call.kind is CallKind.READ for call in profile.other_calls)


def _needs_independent_sends(item: Trial | Exemption) -> bool:
    """Return whether a trial needs several new requests under its faults, and not only the retries of a failed one."""
    return isinstance(item, Trial) and (
        item.preparation is Preparation.RECONNECT
        or item.impact is Impact.HELD_CALL
        or item.traits.needs_independent_sends
        or item.has_fault("half_open")
    )


def _needs_no_usual_call(item: Trial | Exemption) -> bool:
    """Return whether an item of a plan holds even if an ordinary trial cannot reach its call."""
    return isinstance(item, NotApplicable) or (isinstance(item, Trial) and item.procedure is ProcedureName.REFILL)


class RequestSites:
    """Each distinct call of each request is a site, and so is each background call."""

    def __init__(self, knowledge: Knowledge, *, can_restart: bool) -> None:
        self.requests: list[str] = []
        """The names of the requests, including those that are still being learned."""
        self.gaps: dict[Site, Gap] = {}
        """The sites whose calls are not known."""
        self._knowledge = knowledge
        self._can_restart = can_restart
        self._client_trials = ClientTrials(knowledge)
        self._call_sites: dict[Site, None] = {}
        self._later_sites: dict[Site, JobCall | None] = {}
        self.undecided_trials: set[tuple[str, bytes]] = set()
        """The pairs of a check's name and a trial's key with no decision. Such a trial cannot stand for other calls."""

    def list_all(self, dependencies: Set[str]) -> list[Site]:
        """Return every site that is known so far, and begin a new plan. A dependency without calls is a site too."""
        self._client_trials = ClientTrials(self._knowledge, self.undecided_trials)
        working = {profile.name: profile for profile in self._knowledge.working_profiles}
        calls = [Site(name, *key) for name, profile in working.items() for key in profile.all_calls]
        calls += [Site("", *key) for key in self._knowledge.background_calls]
        without_calls = [Site(name) for name in self.requests if name not in working or not working[name].all_calls]
        unused = sorted(dependencies - {site.dependency for site in calls}) if working else []
        sites = [*calls, *without_calls, *(Site(dependency=name) for name in unused), *self.gaps]
        self._call_sites = dict.fromkeys(sites)
        self._later_sites = after_response.sites(self._knowledge)
        return list(self._call_sites | self._later_sites)

    def has_case(self, check: Check, site: Site) -> bool:
        """Return whether a check is asked about a site. A check whose faults follow a response has its own sites."""
        if check.plan_after_response is not None:
            return site in self._later_sites
        if site not in self._call_sites:
            return False
        if check.name == check_names.RACE_CONDITION_PAIR and site.request in self._knowledge.shared_steps:
            return True  # Its neighbors may differ from those in the earlier flow.
        return self._knowledge.gets_faults(site.request, (site.dependency, site.call) if site.call else None)

    def plan(self, check: Check, site: Site) -> Plan:
        """Return a check's plan for a site, with a gap in the place of each trial that is impossible there."""
        if check.plan_after_response is not None:
            return check.plan_after_response(
                self._knowledge.profiles[site.request], self._later_sites[site], self._knowledge
            )
        if not site.call:
            return [self._why_without_calls(site)]
        if not site.request:
            if check.plan_background is None:
                return [_BACKGROUND_CALL]
            return check.plan_background(self._knowledge.background_calls[site.dependency, site.call], self._knowledge)
        profile = self._knowledge.profiles[site.request]
        if not check.applies_to(profile):
            return [_NOT_A_SERVICE]
        call = profile.all_calls[site.dependency, site.call]
        gap = _UNREACHABLE_CALLS.get(call.occurrence)
        if gap is not None or self._knowledge.is_replay:  # A replay must find its trial wherever that was.
            items = check.plan(profile, call, self._knowledge)
        else:
            items = self._client_trials.select(check.name, check.plan, profile, call)
        if not profile.is_concurrent:
            # A second send would run the earlier steps of a flow, or a whole batch job, under the faults.
            items = [Gap.NOT_CONCURRENT if _needs_independent_sends(item) else item for item in items]
        return [item if gap is None or _needs_no_usual_call(item) else gap for item in items]

    def _why_without_calls(self, site: Site) -> Exemption:
        if site in self.gaps:
            return self.gaps[site]
        if site.dependency:
            return Gap.NO_CALLS
        if site.request not in self._knowledge.profiles:
            return Gap.CANCELLED
        profile = self._knowledge.profiles[site.request]
        if not profile.outcome.is_good:
            return Gap.REQUEST_FAILS
        if profile.writes and profile.is_refused:
            return _MAY_BE_MISTAKEN
        if not self._can_restart:
            return _MAY_BE_CACHED
        earlier = itertools.takewhile(lambda other: other.name != site.request, self._knowledge.working_profiles)
        return _MAY_SHARE_CACHE if any(map(_may_fill_cache, earlier)) else _MAKES_NO_CALL
