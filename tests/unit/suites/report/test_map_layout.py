"""The layout of the map keeps boxes and lines apart, for any call graph."""

from itertools import combinations, pairwise

from hypothesis import given
from hypothesis import strategies as st

from raftchaos.suites.report.map_layout import Edge, lay_out

SERVICES = list("abcdefg")
SIZE = 10
EDGES = st.lists(st.permutations(SERVICES).map(lambda order: (order[0], order[1])), unique=True, max_size=14)


@given(EDGES)
def test_no_line_or_box_meets_another_box(edges: list[Edge]) -> None:
    layout = lay_out(SERVICES, edges, lambda _: SIZE, gap=2)
    for one, other in combinations(layout.places.values(), 2):
        assert one.layer != other.layer or abs(one.offset - other.offset) >= SIZE
    for (caller, dependency), route in layout.routes.items():
        assert (route[0], route[-1]) == (layout.places[caller], layout.places[dependency])
        assert all(abs(one.layer - other.layer) == 1 for one, other in pairwise(route))
        for bend in route[1:-1]:
            boxes = (place for place in layout.places.values() if place.layer == bend.layer)
            assert all(abs(place.offset - bend.offset) > SIZE / 2 for place in boxes)


def test_callers_stand_above_their_dependencies_and_a_worker_just_above_its_own() -> None:
    edges = [("front", "web"), ("web", "db"), ("worker", "db")]
    layout = lay_out(["db", "front", "web", "worker"], edges, lambda _: SIZE, gap=2)
    assert {name: place.layer for name, place in layout.places.items()} == {"front": 0, "web": 1, "worker": 1, "db": 2}
