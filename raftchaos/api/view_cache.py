"""Memoizes the views of suites for as long as the replicated state stays the same.

Consoles and the operator poll them, and counting ten full matrices takes half a second.
"""

from collections.abc import Callable, Hashable
from functools import wraps
from typing import Any, Final, NamedTuple, cast

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.suite_runs import MAX_SUITES

_MAX_AGE_MS: Final = 60_000
"""Between runs, only the age of a result can change a view of the same state, and that is limited in days."""
_MAX_AGE_IN_RUN_MS: Final = 1000
"""The view of an unfinished run counts its remaining seconds."""
_MAX_VIEWS: Final = 3 * MAX_SUITES


class _Views(NamedTuple):
    state: ClusterState
    computed_ms: int
    by_call: dict[Hashable, Any]


_latest: _Views | None = None


def cached_view[View: Callable[..., Any]](view: View) -> View:
    """Memoize a function of the state, of some names, and of the time in milliseconds. Threads may share it."""

    @wraps(view)
    def memoized(state: ClusterState, *arguments: Any) -> Any:
        *names, now_ms = arguments
        views = _views_of(state, now_ms)
        call = (view, *names)
        if call not in views:
            views[call] = view(state, *arguments)
        return views[call]

    return cast(View, memoized)


def _views_of(state: ClusterState, now_ms: int) -> dict[Hashable, Any]:
    global _latest
    views = _latest
    max_age_ms = _MAX_AGE_IN_RUN_MS if state.suite_runs else _MAX_AGE_MS
    is_current = views is not None and views.state is state and abs(now_ms - views.computed_ms) <= max_age_ms
    if views is None or not is_current or len(views.by_call) >= _MAX_VIEWS:
        views = _Views(state, now_ms, {})
        _latest = views
    return views.by_call
