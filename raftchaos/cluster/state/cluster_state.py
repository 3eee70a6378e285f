"""The replicated state: frozen records in plain dicts that are copied on write.

A published state is never modified, and publishing a new one sets a single reference. Readers therefore need no lock,
and may keep a state for as long as they like.
"""

from msgspec import field

from raftchaos.analytics.resources.catalog import Catalog
from raftchaos.cluster.state.access import Access
from raftchaos.cluster.state.autopilot import AutopilotState
from raftchaos.cluster.state.cells import CellKey, StoredCell
from raftchaos.cluster.state.execution import ExecutionState
from raftchaos.cluster.state.host_settings import HostSettings
from raftchaos.cluster.state.notices import Notice
from raftchaos.cluster.state.objectives import StoredObjective
from raftchaos.cluster.state.open_warnings import OpenWarning
from raftchaos.cluster.state.problems import BrokenService, ServiceKey, Suspension
from raftchaos.cluster.state.seen_services import SeenService
from raftchaos.cluster.state.suite_runs import SuiteRun
from raftchaos.common.records.record import Count, Record
from raftchaos.experiments.schedules import Freeze, Schedule
from raftchaos.experiments.suites import SavedSuite


class HaltRecord(Record, frozen=True):
    """A halt (an emergency stop of all faults) that is in effect."""

    id: str
    reason: str
    origin: str
    """The name of the node at which the halt was requested."""
    wall_ms: Count
    """The time of the halt, in milliseconds since the Unix epoch."""


class ClusterState(ExecutionState, frozen=True):
    """Everything that the peers agree on."""

    task_revisions: dict[str, int] = field(default_factory=dict)
    """For each unfinished task, the log index of the last command that changed the task or one of its runs."""
    retired_task_hashes: dict[bytes, None] = field(default_factory=dict)
    """The hashed IDs of the tasks that were evicted from `finished_tasks`, as an ordered set with the oldest first.

    The hashes are kept to prevent these IDs from being reused.
    """
    halts: dict[str, HaltRecord] = field(default_factory=dict)
    lifted_halts: dict[str, None] = field(default_factory=dict)
    """The IDs of the most recently lifted halts, as an ordered set with the oldest first."""
    term: int = 0
    """The Raft term of the most recent leader that has announced its election in the log."""
    leader: str = ""
    leader_ms: int = 0
    """The time of that announcement, in milliseconds since the Unix epoch."""
    schedules: dict[str, Schedule] = field(default_factory=dict)
    freezes: dict[str, Freeze] = field(default_factory=dict)
    """The periods during which no task is accepted, by ID."""
    objectives: dict[str, StoredObjective] = field(default_factory=dict)
    catalogs: dict[str, Catalog] = field(default_factory=dict)
    """The user's choices for the discovery of resources, by the name of the group of objectives."""
    outcome_counts: dict[str, int] = field(default_factory=dict)
    """The number of finished tasks, for metrics. Each key has the form "<verdict or status>/<coordination mode>"."""
    access: Access = field(default_factory=Access)
    """The tokens, trusted CAs and revocations."""
    notices: dict[str, Notice] = field(default_factory=dict)
    """The undelivered notices by ID, oldest first. Their number is limited."""
    notices_dropped: int = 0
    """The number of undelivered notices that were dropped because `notices` was full, or were abandoned."""
    open_warnings: dict[str, OpenWarning] = field(default_factory=dict)
    """The warnings by key. Those of hosts are recorded only if there is a receiver of notices."""
    suspensions: dict[str, Suspension] = field(default_factory=dict)
    """The suspensions of schedules and suites that no user has asked for, by key."""
    broken_services: dict[ServiceKey, BrokenService] = field(default_factory=dict)
    """The services that tasks have left broken. Their number is limited."""
    announced_problems: dict[str, None] = field(default_factory=dict)
    """The keys of the open problems that have had their notice, as a set."""
    autopilot: AutopilotState = field(default_factory=AutopilotState)
    cells: dict[CellKey, StoredCell] = field(default_factory=dict)
    """The cells of the result matrix, beginning with the one that ran longest ago. Their size is limited."""
    judged_cells: dict[str, bytes] = field(default_factory=dict)
    """The encoded cell of each recent task that has one, by task and oldest first. Only `raftchaos.suites` reads it."""
    suites: dict[str, SavedSuite] = field(default_factory=dict)
    suite_runs: dict[str, SuiteRun] = field(default_factory=dict)
    """The unfinished suite runs by ID, in the order of their submission. Only the first may have begun."""
    finished_suite_runs: dict[str, SuiteRun] = field(default_factory=dict)
    """The latest finished suite runs by ID, oldest first."""
    seen_services: dict[str, SeenService] = field(default_factory=dict)
    """What discovery has seen, by the name of the service. Its size is limited."""
    host_settings: dict[str, HostSettings] = field(default_factory=dict)
    """The settings that outlast a node, by its name. Those of absent hosts are in the order of their removal."""

    @property
    def has_unfinished_work(self) -> bool:
        """Whether a task or a suite run is unfinished, so that the time of the log must not jump."""
        return bool(self.tasks or self.suite_runs)

    @property
    def halted(self) -> bool:
        """Whether a halt is in effect, in which case no task or run may start."""
        return bool(self.halts)

    def find_suite_run(self, run_id: str) -> SuiteRun | None:
        """Return an unfinished or a finished suite run, or None if the ID is unknown."""
        return self.suite_runs.get(run_id) or self.finished_suite_runs.get(run_id)

    def revision_of(self, task: str) -> int:
        """Return the revision of an unfinished task, or 0 if no entry of this cluster's log has changed the task."""
        return self.task_revisions.get(task, 0)
