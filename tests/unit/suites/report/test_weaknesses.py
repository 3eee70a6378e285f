"""Failed cells with one cause share a weakness, and the worst for the users comes first."""

from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.experiments.cells import (
    AuditCounts,
    CellFinding,
    CellOutcome,
    CellPosition,
    FaultKind,
    Harm,
    MatrixCell,
    WeaknessCause,
)
from raftchaos.experiments.reasons.service import PodFinding, ServiceCause, ServiceFinding, ServiceResult, Suspect
from raftchaos.probes.results.pod_incidents import IncidentKind, PodIncident
from raftchaos.suites.judging.judged_cell import ObservedCause
from raftchaos.suites.report.weaknesses import group_failures, seen_cause
from tests.support.report.broken_systems import BUILD_RUN, FAILOVER, broken, recorded
from tests.support.report.suite_runs import failed, recovered

STUCK: dict[str, Any] = {"outcome": CellOutcome.NOT_RECOVERED, "finding": CellFinding.STUCK_UNDER_FAULT}


def groups(*cells: MatrixCell) -> list[tuple[WeaknessCause, list[str]]]:
    return [(group.cause, [cell.experiment for cell in group.cells]) for group in group_failures(cells)]


def test_jobs_that_stop_for_good_come_first_whichever_link_had_the_fault() -> None:
    assert groups(*BUILD_RUN.cells) == [
        (WeaknessCause.WORK_NOT_RESUMED, ["builder-pool-short-outage", "pool-postgres-down"]),
        (WeaknessCause.SILENT_CONNECTIONS, ["builder-pool-failover"]),
        (WeaknessCause.OLD_ADDRESS, ["nginx-builder-new-address"]),
    ]


def test_jobs_that_stop_until_the_revert_are_worse_than_lost_ones_which_share_a_cause_across_links() -> None:
    lost = [failed(name, 1, finding=CellFinding.LOST_WRITES) for name in ("a-b-down", "a-c-down")]
    assert [names for _, names in groups(*lost, broken(FAILOVER, CellFinding.STUCK_UNDER_FAULT))] == [
        ["builder-pool-failover"],
        ["a-b-down", "a-c-down"],
    ]


def test_a_broken_service_that_no_user_notices_ranks_below_one_that_they_do() -> None:
    unnoticed = broken(recorded("a-b-short-outage", fault_seconds=3, failing_seconds=3, jobless_seconds=0))
    assert [names for _, names in groups(unnoticed, failed("c-d-failover", 1, **STUCK))] == [
        ["c-d-failover"],
        ["a-b-short-outage"],
    ]


@pytest.mark.parametrize(
    ("failover", "cause"),
    [
        (failed("a-b-failover", 1, **STUCK), WeaknessCause.SILENT_CONNECTIONS),
        (recovered("a-b-failover"), WeaknessCause.OLD_ADDRESS),
    ],
)
def test_the_failover_tells_why_a_new_address_is_missed(failover: MatrixCell, cause: WeaknessCause) -> None:
    moved = failed("a-b-new-address", 1, cause=WeaknessCause.SILENT_CONNECTIONS, **STUCK)
    assert [found for found, _ in groups(moved, failover)] == [cause]


def test_harm_to_other_routes_belongs_to_the_hang_of_the_same_link() -> None:
    hang = failed("a-b-down", 1, observed_harm=Harm.HUNG)
    others = [failed(name, 1, observed_harm=Harm.OTHER_ROUTES) for name in ("a-b-slow", "a-c-slow")]
    assert groups(hang, *others) == [
        (WeaknessCause.NO_TIMEOUT, ["a-b-slow", "a-b-down"]),
        (WeaknessCause.NO_BULKHEAD, ["a-c-slow"]),
    ]


def test_an_accepted_failure_does_not_hide_in_an_open_weakness() -> None:
    hang = failed("a-b-down", 99, observed_harm=Harm.HUNG)
    found = groups(replace(hang, acceptance="later"), failed("a-b-slow", 1, observed_harm=Harm.HUNG))
    assert [names for _, names in found] == [["a-b-slow"], ["a-b-down"]]


def test_a_suspect_or_an_incident_outweighs_the_symptom() -> None:
    failing = ServiceFinding("probe", ServiceResult.NOT_RECOVERED, ServiceCause.STILL_FAILING)
    incident = PodIncident(kind=IncidentKind.LIVENESS, pod="web-1", container="web")
    killed = PodFinding("probe", ServiceResult.DEGRADED, ServiceCause.CRASHED, incident=incident)
    assert seen_cause(ObservedCause(failing, None, has_audit=False)) is None
    assert seen_cause(ObservedCause(failing, Suspect.RETRY_STORM, has_audit=False)) is WeaknessCause.OTHER
    assert seen_cause(ObservedCause(killed, None, has_audit=False)) is WeaknessCause.LIVENESS_PROBE


def test_lost_and_repeated_jobs_need_different_fixes() -> None:
    lost = AuditCounts(accepted=9, lost=1, duplicated=0, reordered=0)
    audits = {"a-b-down": lost, "a-c-down": replace(lost, lost=0, duplicated=1)}
    cells = [failed(name, 1, finding=CellFinding.LOST_WRITES, audit=audit) for name, audit in audits.items()]
    assert [names for _, names in groups(*cells)] == [["a-b-down"], ["a-c-down"]]


def test_a_caller_has_a_weakness_for_each_service_to_which_it_does_not_reconnect() -> None:
    fields = STUCK | {"finding": CellFinding.STAYED_BROKEN, "blamed_instead": "web"}
    cells = [failed(name, 1, **fields) for name in ("a-x-down", "a-y-down", "b-x-down")]
    assert [names for _, names in groups(*cells)] == [["a-x-down", "a-y-down"], ["b-x-down"]]


def test_a_cut_off_instance_does_not_share_the_cause_of_replaced_pods() -> None:
    faults = (FaultKind.DOWN, FaultKind.EVICTION, FaultKind.ROLLOUT)
    cells = [replace(failed(f"a-own-{fault}", 1), position=CellPosition("a", None, fault)) for fault in faults]
    assert [names for _, names in groups(*cells)] == [["a-own-down"], ["a-own-eviction", "a-own-rollout"]]
