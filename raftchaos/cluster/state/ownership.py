"""The work that API tokens own: the suites, schedules and objectives that were last saved or resumed with them.

Such work outlives the expiry of its token, which is kept so that it can still be revoked.
"""

from collections.abc import Iterator
from typing import Final, NamedTuple

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.problems import WorkKind
from raftchaos.cluster.state.suite_runs import MAX_SUITES, MAX_UNFINISHED_SUITE_RUNS
from raftchaos.common import limits
from raftchaos.experiments.schedules import MAX_SCHEDULES, AnySchedule

MAX_OWNING_TOKENS: Final = MAX_SCHEDULES + MAX_SUITES + MAX_UNFINISHED_SUITE_RUNS + limits.MAX_CLUSTER_OBJECTIVES


class OwnedWork(NamedTuple):
    """A suite, a schedule or an objective."""

    kind: WorkKind
    name: str


def all_schedules(state: ClusterState) -> Iterator[tuple[WorkKind, AnySchedule]]:
    """Yield the schedules of experiments and then those of suites, each sorted by name."""
    for name in sorted(state.schedules):
        yield WorkKind.SCHEDULE, state.schedules[name]
    for name in sorted(state.suites):
        if (schedule := state.suites[name].schedule) is not None:
            yield WorkKind.SUITE, schedule


def work_by_token(state: ClusterState) -> dict[str, list[OwnedWork]]:
    """Return what each token owns, by its ID. The owner of a scheduled run counts as one of its suite until it ends."""
    owned = {(schedule.token_id, OwnedWork(kind, schedule.name)) for kind, schedule in all_schedules(state)}
    owned |= {(stored.token_id or "", OwnedWork(WorkKind.OBJECTIVE, name)) for name, stored in state.objectives.items()}
    owned |= {
        (run.token_id, OwnedWork(WorkKind.SUITE, run.name)) for run in state.suite_runs.values() if run.is_scheduled
    }
    by_token: dict[str, list[OwnedWork]] = {}
    for token_id, work in sorted(owned):
        if token_id:
            by_token.setdefault(token_id, []).append(work)
    return by_token
