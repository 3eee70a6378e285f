"""The trials that run once for each client of a dependency, rather than in each request.

Timeouts, the set-up of connections and the reaction to a failover are properties of a *client*, such as a pool. One
dependency can have several, as a cache and a job queue in one Redis. Calls belong to one client if they have shared a
connection. If a request connects for each send, the names of its calls link it to the other requests.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Hashable, Iterable
from typing import Final

from raftchaos.proxy.results.calls import CONNECT_CALL, CallKind
from raftchaos.scan.history.writes import resource_of
from raftchaos.scan.model.cases import WHOLE_DEPENDENCY, Exemption
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.profiles import CallKey, DistinctCall, Occurrence, RequestProfile
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.transactions import DATA_KINDS, may_write
from raftchaos.scan.model.trials import Preparation, Trial
from raftchaos.scan.planning.deployments import is_health_check
from raftchaos.scan.planning.knowledge import Knowledge

_MAX_ATTEMPTS: Final = 3
"""The number of requests in which a client's trial is tried, one after the other, while its check stays undecided."""

_Planner = Callable[[RequestProfile, DistinctCall, Knowledge], Iterable[Trial | Exemption]]


class ClientTrials:
    """Chooses the call at which a client gets a trial.

    Args:
        undecided: The name of a check, and the key of a trial that it has neither passed nor failed.
    """

    def __init__(self, knowledge: Knowledge, undecided: Collection[tuple[str, bytes]] = ()) -> None:
        profiles = knowledge.working_profiles
        self._knowledge = knowledge
        self._undecided = undecided
        self._clients = _find_clients(profiles)
        self._sites: defaultdict[Hashable, list[tuple[RequestProfile, DistinctCall]]] = defaultdict(list)
        for profile, call in sorted(((each, call) for each in profiles for call in each.all_calls.values()), key=_rank):
            if knowledge.gets_faults(profile.name, call.key):
                self._sites[self._clients_at(profile, call)].append((profile, call))
        self._chosen: dict[Hashable, set[bytes]] = {}

    def select(
        self, check: str, plan: _Planner, profile: RequestProfile, call: DistinctCall
    ) -> list[Trial | Exemption]:
        """Return a check's plan for a call, with `WHOLE_DEPENDENCY` in place of the trials that run at another call."""
        items: list[Trial | Exemption] = []
        for item in plan(profile, call, self._knowledge):
            if isinstance(item, Trial) and (kind := _kind_of(item, call)) and not self._is_for_request(item, profile):
                choice = (check, self._clients_at(profile, call), kind)
                if choice not in self._chosen:
                    self._chosen[choice] = self._choose(plan, *choice)
                items.append(item if item.key in self._chosen[choice] else WHOLE_DEPENDENCY)
            else:
                items.append(item)
        return items

    def _is_for_request(self, trial: Trial, profile: RequestProfile) -> bool:
        """Return whether a call is held in this request, even if its client has had that trial in another.

        The held calls of standalone requests overlap, and so cost little time. And once a client is known to have a
        timeout, each writing step must show how it handles a timeout of its first call.
        """
        if not trial.has_fault("blackhole") or trial.preparation is not Preparation.NONE:
            return False
        has_timeout = self._knowledge.has_timeout(trial.dependency)
        first_names = [call.name for call in profile.calls_to(trial.dependency) if call.kind in DATA_KINDS][:1]
        return profile.is_concurrent or (has_timeout and profile.writes and trial.call in first_names)

    def _choose(self, plan: _Planner, check: str, clients: Hashable, kind: Hashable) -> set[bytes]:
        chosen = set()
        for profile, call in self._sites[clients]:
            for item in plan(profile, call, self._knowledge):
                if isinstance(item, Trial) and _kind_of(item, call) == kind:
                    chosen.add(item.key)
                    if self._knowledge.needs_dropped_request(item) and item.key not in self._knowledge.past:
                        continue  # This trial cannot run and stays a gap, so the next request gets one too.
                    if (check, item.key) not in self._undecided or len(chosen) >= _MAX_ATTEMPTS:
                        return chosen
        return chosen

    def _clients_at(self, profile: RequestProfile, call: DistinctCall) -> Hashable:
        """Return the dependency of a call, and the clients that may make the call.

        The set-up of a connection may come from any client that the request uses at that dependency.
        """
        calls = profile.calls_to(call.dependency) if call.is_setup else [call] if call.is_regular else []
        return call.dependency, frozenset(self._clients[profile.name, each.key] for each in calls)


def _kind_of(trial: Trial, call: DistinctCall) -> Hashable | None:
    """Return a value that is equal for trials that test the same property of a client.

    Return None if the trial tests the request rather than its client.
    """
    kind = (trial.procedure, call.occurrence, trial.dependencies, *(fault.type for fault in trial.faults))
    if trial.call and trial.preparation is Preparation.RESTART:
        # Each load of data may fill a cache of its own. The statements without a table only initialize a driver.
        has_table = bool(resource_of(call.example)[1]) or not traits_of(call.protocol).is_sql
        return (kind, call.name, call.example.digest) if call.kind in DATA_KINDS and has_table else kind
    if trial.call and call.is_setup:
        return kind, trial.call
    is_within_transaction = call.example.in_transaction and call.kind is not CallKind.COMMIT
    if trial.procedure is ProcedureName.REPLY_LATE and not (is_within_transaction and trial.call == call.name):
        return None  # Whether a repetition does harm depends on the commit point.
    if trial.has_fault("blackhole") and trial.call and not (trial.is_repetition or trial.is_optional):
        # Each call of an HTTP client may have its own timeout.
        return kind, trial.call if traits_of(call.protocol).is_http else None
    return kind if trial.procedure is ProcedureName.KEEP_SENDING else None


def _rank(site: tuple[RequestProfile, DistinctCall]) -> tuple[bool, ...]:
    """Return a sort key for the calls at which a client may get its trial.

    Calls that a response waits for come first, other than those of health checks. Among them, standalone requests are
    preferred as the cheapest, and then writes, which risk the most.
    """
    profile, call = site
    return (
        call.is_regular and call.example.started_at > profile.last_responded_at,
        call.is_regular and is_health_check(profile),
        not profile.is_concurrent,
        not profile.writes,
        call.kind not in DATA_KINDS,
        not may_write(call.example),
    )


def _find_clients(profiles: Iterable[RequestProfile]) -> dict[tuple[str, CallKey], Hashable]:
    """Return a label of the client for each regular call of each request.

    Calls that have shared a connection get the same label (union-find).
    """
    parents: dict[Hashable, Hashable] = {}

    def root(node: Hashable) -> Hashable:
        while parents.setdefault(node, node) != node:
            node = parents[node]
        return node

    sites = []
    for profile in profiles:
        for call in profile.calls:
            sites.append((profile.name, call.key))
            links: list[Hashable] = [(call.dependency, number) for number in call.connections]
            connect = profile.all_calls.get((call.dependency, CONNECT_CALL))
            if connect is not None and connect.occurrence is Occurrence.ALWAYS:
                links.append(call.key)
            for link in links:
                parents[root(sites[-1])] = root(link)
    return {site: root(site) for site in sites}
