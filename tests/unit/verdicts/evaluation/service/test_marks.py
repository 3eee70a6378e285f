"""Tests of how a probe reads and writes what the cluster remembers of a service."""

import pytest
from msgspec.structs import replace

from raftchaos.cluster.state.damage import Certainty, Defect, Dismissal, MissingProcesses, StoppedWork
from raftchaos.experiments.reasons.service import ServiceCause, ServiceFinding, ServiceResult
from raftchaos.probes.results.service_activity import LinkRole
from raftchaos.verdicts.evaluation.service.judge import Judgment
from raftchaos.verdicts.evaluation.service.marks import certainty_of, dismissed_work
from raftchaos.verdicts.evaluation.service.records import Second
from tests.support.service_records import activity, link

REQUESTS = StoppedWork(LinkRole.CLIENTS, 6432, False, 20, 22)
SAME_CALLS = StoppedWork(LinkRole.DEPENDENCY, 0, True, 21, 23)
OTHER_CALLS = StoppedWork(LinkRole.DEPENDENCY, 0, True, 30, 32)
REPLIES = replace(REQUESTS, is_sent=True)
SAME_REPLIES = replace(SAME_CALLS, is_sent=False)
SERVING = [Second(1000, activity(link((90,), (40,), role=LinkRole.CLIENTS, port=6432)))]


@pytest.mark.parametrize(
    ("cause", "damage", "expected"),
    [
        (ServiceCause.WORK_NOT_SEEN, (OTHER_CALLS,), Certainty.SUSPECTED),
        (ServiceCause.WORK_NOT_SEEN, (REQUESTS, SAME_CALLS), Certainty.STARVED),
        (ServiceCause.WORK_NOT_SEEN, (REPLIES, SAME_REPLIES), Certainty.STARVED),
        (ServiceCause.WORK_NOT_SEEN, (REQUESTS, SAME_REPLIES), Certainty.SUSPECTED),
        (ServiceCause.WORK_NOT_SEEN, (REQUESTS, SAME_CALLS, OTHER_CALLS), Certainty.SUSPECTED),
        (ServiceCause.WORK_NOT_SEEN, (OTHER_CALLS, MissingProcesses(2)), Certainty.PROVEN),
        (ServiceCause.TOO_FEW_REQUESTS, (OTHER_CALLS,), Certainty.SUSPECTED),
        (ServiceCause.NOT_RECONNECTED, (OTHER_CALLS,), Certainty.PROVEN),
    ],
)
def test_missing_traffic_points_to_a_service_unless_it_only_passes_that_on(
    cause: ServiceCause, damage: tuple[Defect, ...], expected: Certainty
) -> None:
    finding = ServiceFinding("pool", ServiceResult.UNKNOWN, cause)
    assert certainty_of(Judgment(finding, finding, damage=damage), SERVING) is expected


def test_a_service_is_suspected_if_the_port_of_its_workers_has_fallen_silent() -> None:
    finding = ServiceFinding("scheduler", ServiceResult.UNKNOWN, ServiceCause.WORK_NOT_SEEN)
    silent = [Second(1000, activity(link(role=LinkRole.CLIENTS, port=6432)))]
    assert certainty_of(Judgment(finding, finding, damage=(REQUESTS, SAME_CALLS)), silent) is Certainty.SUSPECTED


def test_a_dismissal_also_holds_in_the_cells_of_other_dependencies() -> None:
    to_cache = StoppedWork(LinkRole.SERVER, 6379, True, 10, 12)
    dismissals = [Dismissal(0, "", "shop", "db", (OTHER_CALLS, to_cache, REQUESTS))]
    seconds = [Second(1000, activity(link((30,)), link((30,), role=LinkRole.SERVER, port=5432)))]
    assert dismissed_work(dismissals, "db", seconds) == (OTHER_CALLS, to_cache, REQUESTS)
    assert dismissed_work(dismissals, "cache", seconds) == (
        StoppedWork(LinkRole.SERVER, 5432, True, 30, 32),
        StoppedWork(LinkRole.DEPENDENCY, 0, True, 10, 12),
        REQUESTS,
    )
