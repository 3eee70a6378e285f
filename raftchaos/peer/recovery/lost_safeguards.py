"""Finds what users have forbidden since an upgrade, and what a rollback would therefore allow again."""

from msgspec import Struct, structs

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.experiments.statuses import TaskStatus


class LostSafeguards(Struct, frozen=True, rename="camel"):
    """The restrictions that a later state has, and an earlier one lacks. Each field has sorted names or IDs."""

    drained_nodes: tuple[str, ...] = ()
    removed_nodes: tuple[str, ...] = ()
    revoked_tokens: tuple[str, ...] = ()
    stopped_schedules: tuple[str, ...] = ()
    """The schedules that were active, and have been suspended, changed or deleted."""
    stopped_suites: tuple[str, ...] = ()
    """The same as `stopped_schedules`, for the suites with a schedule."""
    freezes: tuple[str, ...] = ()
    stopped_tasks: tuple[str, ...] = ()
    """The tasks and suite runs that have ended or been paused, and would inject their faults again."""

    def __bool__(self) -> bool:
        """Return whether anything is lost."""
        return any(structs.astuple(self))


def find_lost_safeguards(earlier: ClusterState, later: ClusterState, now_ms: int) -> LostSafeguards:
    """Compare two states of a cluster. Tokens and freezes that have ended by `now_ms` do not count."""
    removed_nodes = {
        name for name, node in earlier.nodes.items() if node.data_directory_id in later.access.revoked_directories
    }
    revoked_tokens = _valid_tokens(earlier, now_ms) - _valid_tokens(later, now_ms)
    stopped_schedules = _active_schedules(earlier) - _active_schedules(later)
    stopped_suites = _active_suites(earlier) - _active_suites(later)
    open_freezes = {freeze.id for freeze in later.freezes.values() if freeze.to_ms > now_ms}
    return LostSafeguards(
        drained_nodes=tuple(sorted(_drained_nodes(later) - _drained_nodes(earlier))),
        removed_nodes=tuple(sorted(removed_nodes)),
        revoked_tokens=tuple(sorted(revoked_tokens)),
        stopped_schedules=tuple(sorted(name for name, _ in stopped_schedules)),
        stopped_suites=tuple(sorted(name for name, _ in stopped_suites)),
        freezes=tuple(sorted(open_freezes - earlier.freezes.keys())),
        stopped_tasks=tuple(sorted(_active_tasks(earlier) - _active_tasks(later))),
    )


def _drained_nodes(state: ClusterState) -> set[str]:
    """Return the names of the drained hosts, including those that the autopilot has removed for being down."""
    absent_hosts = {name for name, settings in state.host_settings.items() if settings.drained}
    return absent_hosts | {name for name, node in state.nodes.items() if node.drained}


def _active_tasks(state: ClusterState) -> set[str]:
    """Return the IDs of the tasks and suite runs that may still inject a fault without being resumed."""
    tasks = {
        task.id for task in state.tasks.values() if task.final_status is None and task.status is not TaskStatus.PAUSED
    }
    return tasks | {run.id for run in state.suite_runs.values() if run.stop_reason is None}


def _valid_tokens(state: ClusterState, now_ms: int) -> set[str]:
    api_tokens = {token.id for token in state.access.tokens.values() if token.expires_ms > now_ms}
    return api_tokens | {token.id for token in state.access.join_tokens.values() if token.expires_ms > now_ms}


def _active_schedules(state: ClusterState) -> set[tuple[str, str]]:
    """Return the name and the digest of each schedule that is not suspended."""
    return {(name, schedule.digest) for name, schedule in state.schedules.items() if not schedule.suspended}


def _active_suites(state: ClusterState) -> set[tuple[str, str]]:
    """Return the name and the digest of each suite that starts by itself."""
    return {
        (name, saved.digest)
        for name, saved in state.suites.items()
        if saved.schedule is not None and not saved.schedule.suspended
    }
