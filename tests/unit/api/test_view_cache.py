"""Tests of when a view of the state is computed again."""

from typing import Any, cast

from msgspec.structs import replace

from raftchaos.api.view_cache import cached_view
from raftchaos.cluster.state.cluster_state import ClusterState


@cached_view
def computed_at(_state: ClusterState, name: str, now_ms: int) -> tuple[str, int]:
    return name, now_ms


def test_a_view_is_kept_for_its_name_until_the_state_changes() -> None:
    state = ClusterState()
    assert computed_at(state, "weekly", 1) == ("weekly", 1)
    assert computed_at(state, "nightly", 2) == ("nightly", 2)
    assert computed_at(state, "weekly", 3) == ("weekly", 1)
    assert computed_at(replace(state, term=2), "weekly", 4) == ("weekly", 4)


def test_a_view_is_renewed_after_a_minute_and_after_a_jump_of_the_clock() -> None:
    state = ClusterState()
    assert [computed_at(state, "weekly", ms)[1] for ms in (0, 60_000, 60_001, 0)] == [0, 0, 60_001, 0]


def test_a_view_is_renewed_each_second_during_a_run() -> None:
    state = replace(ClusterState(), suite_runs={"first": cast(Any, None)})
    assert [computed_at(state, "weekly", ms)[1] for ms in (0, 900, 1100)] == [0, 0, 1100]
