"""The map draws any graph, and puts no green sign on a service that needs a fix."""

import pytest
from msgspec.structs import replace

from raftchaos.experiments.cells import CellPosition, FaultKind, MatrixCell
from raftchaos.suites.report.formats import render_suite_run
from tests.support.html import ParsedHtml
from tests.support.report.suite_runs import failed, recovered, view_of


def passed(service: str, dependency: str | None) -> MatrixCell:
    position = CellPosition(service, dependency, FaultKind.DOWN)
    return replace(recovered("a-b-down"), experiment=f"{service}-{dependency}", position=position)


def classes(cells: list[MatrixCell]) -> list[str | None]:
    return [attributes.get("class") for _, attributes in ParsedHtml(render_suite_run(view_of(cells), "html")).tags]


@pytest.mark.parametrize(
    ("links", "service_count"),
    [
        ([("a", None)], 1),
        ([("a", "a")], 1),
        ([("a", "b"), ("b", "a"), ("b", "c"), ("c", "a")], 3),
        ([("a" * 253, "b" * 253)], 2),
        ([("a", ""), ("a", None)], 2),
    ],
)
def test_each_service_gets_a_box(links: list[tuple[str, str | None]], service_count: int) -> None:
    assert classes([passed(*link) for link in links]).count("service") == service_count


def test_a_service_that_needs_a_fix_has_no_green_sign() -> None:
    assert "sign passed" in classes([passed("a", None)])
    assert "sign passed" not in classes([passed("a", None), failed("a-b-slow", 1)])


def test_the_legend_explains_a_red_box_if_there_is_one() -> None:
    assert "weak" in classes([failed("a-b-slow", 1)])
    assert "weak" not in classes([passed("a", "b")])
