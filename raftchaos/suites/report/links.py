"""Gives each link between two services the worst result of its cells."""

from collections import defaultdict
from collections.abc import Sequence

from raftchaos.client.messages.suite_summary import LinkResult, LinkStatus
from raftchaos.cluster.state.seen_services import SeenServices
from raftchaos.experiments.cells import CellStatus, MatrixCell
from raftchaos.experiments.suites import SystemPart


def link_results(cells: Sequence[MatrixCell], untested: Sequence[SystemPart] = ()) -> list[LinkResult]:
    """Return a result for each row of the matrix and each untested part, the most urgent first.

    The links come from the cells and not from discovery, which no longer sees those of a broken service.
    """
    cells_by_link: dict[tuple[str, str | None], list[MatrixCell]] = defaultdict(list)
    cells_by_link |= {(part.service, part.dependency): [] for part in untested}
    for cell in cells:
        cells_by_link[cell.position.service, cell.position.dependency].append(cell)
    results = [_result(service, dependency, own) for (service, dependency), own in cells_by_link.items()]
    urgency = {status: index for index, status in enumerate(LinkStatus)}
    return sorted(
        results, key=lambda link: (urgency[link.status], link.service, link.dependency is None, link.dependency)
    )


def omitted_links(cells: Sequence[MatrixCell], seen: SeenServices) -> list[SystemPart]:
    """Return the calls among the services of some cells that have no cell, without which the map would mislead."""
    tested = {(cell.position.service, cell.position.dependency) for cell in cells}
    names = {name for link in tested for name in link if name is not None}
    return [
        SystemPart(name, link.dependency)
        for name in sorted(names & seen.keys())
        for link in seen[name].links
        if link.dependency in names and (name, link.dependency) not in tested
    ]


def _result(service: str, dependency: str | None, cells: Sequence[MatrixCell]) -> LinkResult:
    statuses = [cell.status for cell in cells if cell.status is not CellStatus.DOES_NOT_APPLY]
    passed = statuses.count(CellStatus.PASSED)
    if CellStatus.FAILED in statuses:
        status = LinkStatus.FAILED
    elif any(cell.is_weaker and cell.status is CellStatus.PASSED for cell in cells):
        status = LinkStatus.WEAKER
    elif CellStatus.ACCEPTED in statuses:
        status = LinkStatus.ACCEPTED
    elif statuses and passed == len(statuses):
        status = LinkStatus.PASSED
    elif passed or CellStatus.COULD_NOT_TELL in statuses:
        status = LinkStatus.PARTLY_TESTED
    else:
        status = LinkStatus.GONE if set(statuses) == {CellStatus.GONE} else LinkStatus.UNTESTED
    return LinkResult(
        service=service,
        dependency=dependency,
        status=status,
        passed=passed,
        failed=statuses.count(CellStatus.FAILED) + statuses.count(CellStatus.ACCEPTED),
        total=len(statuses),
    )
