"""Groups the failed cells of a run by their cause, and ranks these weaknesses by what the users meet."""

from collections import defaultdict
from collections.abc import Container, Hashable, Mapping, Sequence
from typing import Final, NamedTuple

from raftchaos.experiments.cells import CellOutcome, CellStatus, FaultKind, Harm, MatrixCell, WeaknessCause
from raftchaos.experiments.reasons.service import ServiceCause, Suspect, incident_of
from raftchaos.probes.results.pod_incidents import IncidentKind
from raftchaos.suites.judging.judged_cell import Cause, DiagnosedCause, ObservedCause
from raftchaos.verdicts.results import diagnosis
from raftchaos.verdicts.wording.pod_sentences import advise_on_incident

_OBSERVED_CAUSES: Final[Mapping[ServiceCause | Suspect, WeaknessCause | None]] = {
    ServiceCause.WORK_STOPPED: WeaknessCause.WORK_NOT_RESUMED,
    ServiceCause.NOT_RECONNECTED: WeaknessCause.BROKEN_CONNECTIONS,
    ServiceCause.KEPT_DEAD_CONNECTIONS: WeaknessCause.SILENT_CONNECTIONS,
    Suspect.UNACKNOWLEDGED_DATA: WeaknessCause.SILENT_CONNECTIONS,
    Suspect.HTTP2_WITHOUT_PINGS: WeaknessCause.SILENT_CONNECTIONS,
    ServiceCause.REQUESTS_HUNG: WeaknessCause.NO_TIMEOUT,
    ServiceCause.UNRELATED_ROUTE_SUFFERED: WeaknessCause.NO_BULKHEAD,
    # These are symptoms. The event says more about their cause.
    ServiceCause.STILL_FAILING: None,
    ServiceCause.RECOVERED_LATE: None,
    ServiceCause.WORK_NOT_SEEN: None,
    ServiceCause.PRODUCER_MAY_HAVE_PAUSED: None,
}
_DIAGNOSED_CAUSES: Final[Mapping[type, WeaknessCause | None]] = {
    diagnosis.NoTimeout: WeaknessCause.NO_TIMEOUT,
    diagnosis.NoReconnect: WeaknessCause.BROKEN_CONNECTIONS,
    diagnosis.NoRecoveryUnderFault: None,
    diagnosis.SlowRecovery: None,
}
_CAUSES_OF_HARMS: Final[Mapping[Harm | None, WeaknessCause]] = {
    Harm.HUNG: WeaknessCause.NO_TIMEOUT,
    Harm.OTHER_ROUTES: WeaknessCause.NO_BULKHEAD,
    Harm.RECOVERED_LATE: WeaknessCause.UNKNOWN_DELAY,
}
_HARMS_TO_REQUESTS: Final = (Harm.OTHER_ROUTES, Harm.HUNG, Harm.OTHER)
_CAUSES_IN_THE_SERVICE: Final = (WeaknessCause.WORK_NOT_RESUMED, WeaknessCause.LOST_WRITES)
"""A service stops or loses its work in the same place, whichever dependency the error has come from."""
_FELT_RANK: Final = list(Harm).index(Harm.STAYED_BROKEN) + 0.5
"""Requests or jobs that stop until a fault is reverted are worse than single lost writes. A real one never is."""
_UNFELT_RANK: Final = list(Harm).index(Harm.STUCK_UNDER_FAULT) + 0.5
"""A service that has not recovered, but whose users met no harm, ranks below all those whose users did."""


class CellGroup(NamedTuple):
    """The failed cells that one change to one service would cure."""

    cause: WeaknessCause
    service: str
    cells: Sequence[MatrixCell]
    """The worst for the users comes first."""
    dependencies: Sequence[str]
    """The service's own dependencies through which the faults have reached it, as far as they are known."""


def seen_cause(cause: Cause | None) -> WeaknessCause | None:
    """Return the kind of weakness that a task's own evidence shows, or None if that has only symptoms."""
    match cause:
        case ObservedCause(finding=finding) if (incident := incident_of(finding)) and advise_on_incident(finding, ""):
            return WeaknessCause.LIVENESS_PROBE if incident.kind is IncidentKind.LIVENESS else WeaknessCause.OTHER
        case ObservedCause():
            return _OBSERVED_CAUSES.get(cause.suspect or cause.finding.cause, WeaknessCause.OTHER)
        case DiagnosedCause():
            return _DIAGNOSED_CAUSES.get(type(cause.diagnosis), WeaknessCause.OTHER)
        case _:
            return None


def group_failures(cells: Sequence[MatrixCell]) -> list[CellGroup]:
    """Return the failed cells by their cause, the worst for the users first. Accepted failures stay apart, and last."""
    cells_by_link: dict[tuple[str, str | None], list[MatrixCell]] = defaultdict(list)
    for cell in cells:
        cells_by_link[cell.position.service, cell.position.dependency].append(cell)
    groups: dict[object, list[MatrixCell]] = defaultdict(list)
    causes: dict[object, WeaknessCause] = {}
    for cell in sorted((cell for cell in cells if cell.harm is not None), key=rank):
        cause = _cause_of(cell, cells_by_link[cell.position.service, cell.position.dependency])
        is_about_link = cause not in _CAUSES_IN_THE_SERVICE and cell.blamed_instead is None
        dependency = cell.position.dependency if is_about_link else None
        detail = _detail_of(cell, cause)
        key = (cell.status, cell.blamed_service, dependency, cause, detail)
        groups[key].append(cell)
        causes[key] = cause
    return [
        CellGroup(causes[key], members[0].blamed_service, members, _dependencies(members, cells_by_link))
        for key, members in groups.items()
    ]


def _dependencies(cells: Sequence[MatrixCell], links: Container[tuple[str, str | None]]) -> list[str]:
    names = []
    for cell in cells:
        if cell.blamed_instead is None:
            names.append(cell.position.dependency)
        elif (cell.blamed_instead, cell.position.service) in links:
            names.append(cell.position.service)
    return list(dict.fromkeys(filter(None, names)))


def _detail_of(cell: MatrixCell, cause: WeaknessCause) -> Hashable:
    """Return what tells the failures with one kind of cause apart, if they need different fixes."""
    match cause:
        case WeaknessCause.OTHER:
            return cell.advice or cell.harm
        case WeaknessCause.LOST_WRITES:
            return cell.audit is not None and cell.audit.has_only_repeated
        case WeaknessCause.BROKEN_CONNECTIONS:
            return cell.position.service  # A broken caller has a client for each of the tested services.
        case _:
            return None


def rank(cell: MatrixCell) -> tuple[bool, float, int, int]:
    """Return the key that sorts failed cells. Of two lasting harms, that of the more common event is worse."""
    assert cell.harm is not None
    harm_rank: float = list(Harm).index(cell.harm)
    event_rank = 0
    if cell.outcome is CellOutcome.NOT_RECOVERED:
        event_rank = list(FaultKind).index(cell.position.fault)
        aftermath = cell.aftermath
        if aftermath is not None and aftermath.has_spared_users:
            harm_rank = max(harm_rank, _UNFELT_RANK)
        elif aftermath is not None and (aftermath.are_requests_harmed or aftermath.have_jobs_stopped):
            harm_rank = min(harm_rank, _FELT_RANK)
    bad_requests = 0 if cell.requests is None else cell.requests.bad
    return cell.status is CellStatus.ACCEPTED, harm_rank, event_rank, -bad_requests


def _cause_of(cell: MatrixCell, link: Sequence[MatrixCell]) -> WeaknessCause:
    """Return the cause of a failure, in the light of all the cells of its link."""
    if cell.harm in (Harm.STAYED_BROKEN, Harm.STUCK_UNDER_FAULT):
        return _cause_of_lasting_harm(cell, link)
    if cell.harm is Harm.LOST_WRITES:
        return WeaknessCause.LOST_WRITES
    if cell.position.is_cut_off and cell.harm in _HARMS_TO_REQUESTS:
        return WeaknessCause.SLOW_FAILOVER
    cause = _own_cause(cell)
    # Calls without a timeout also use up the threads that the other routes need.
    if cause is WeaknessCause.NO_BULKHEAD and WeaknessCause.NO_TIMEOUT in map(_own_cause, link):
        return WeaknessCause.NO_TIMEOUT
    return cause


def _own_cause(cell: MatrixCell) -> WeaknessCause:
    """Return the cause of a failure from which the service has recovered. A cell without grounds has only its harm."""
    if cell.harm is not None and cell.cause is not None:
        return cell.cause
    return _CAUSES_OF_HARMS.get(cell.harm, WeaknessCause.OTHER)


def _cause_of_lasting_harm(cell: MatrixCell, link: Sequence[MatrixCell]) -> WeaknessCause:
    fault = cell.position.fault
    if cell.blames_dependency:
        return WeaknessCause.OTHER  # The known causes are those of clients.
    if cell.cause is WeaknessCause.OTHER or cell.cause is WeaknessCause.LIVENESS_PROBE:
        return cell.cause
    if cell.blamed_instead is None and fault is FaultKind.NEW_ADDRESS:
        # A service that gets through a failover does leave its silent connections.
        failovers = [other.status for other in link if other.position.fault is FaultKind.FAILOVER]
        keeps_connections = cell.cause is WeaknessCause.SILENT_CONNECTIONS and CellStatus.PASSED not in failovers
        has_failed_failover = CellStatus.FAILED in failovers or CellStatus.ACCEPTED in failovers
        is_silent = keeps_connections or has_failed_failover
        return WeaknessCause.SILENT_CONNECTIONS if is_silent else WeaknessCause.OLD_ADDRESS
    if cell.blamed_instead is None:
        if cell.cause is WeaknessCause.SILENT_CONNECTIONS or fault is FaultKind.FAILOVER:
            return WeaknessCause.SILENT_CONNECTIONS
        if cell.cause is WeaknessCause.BROKEN_CONNECTIONS:
            return cell.cause
        if cell.harm is Harm.STUCK_UNDER_FAULT and not cell.has_work_stopped:
            return WeaknessCause.SILENT_CONNECTIONS
    return WeaknessCause.WORK_NOT_RESUMED if cell.has_work_stopped else WeaknessCause.BROKEN_CONNECTIONS
