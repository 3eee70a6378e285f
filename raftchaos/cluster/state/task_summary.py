"""Compact summaries of finished tasks, which every peer keeps in the replicated state.

Among a fault's effects, `AFFECTED_COUNTER` counts the requests, processes or resources that it affected.

The leader writes a summary (see `raftchaos.verdicts.assembly.summarizing`), and proposes it with `FinishTask`. It takes
at most `limits.MAX_FINISHED_TASK_BYTES` bytes.

Summaries are not compressed, because compressed output differs between library versions. Each node keeps the details in
its own record of the task.
"""

import hashlib
from typing import Any, Final

from msgspec import Raw, field, msgpack
from msgspec.structs import replace

from raftchaos.cluster.state.evaluation import Evaluation
from raftchaos.cluster.state.runs import Effect, Run
from raftchaos.common.records.record import Count, Finite, Record, pack, unpack
from raftchaos.common.runs import RunId, RunStatus
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.independence import Independence
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.statuses import CoordinationMode, TaskStatus
from raftchaos.faults.results.target_loss import TargetLoss

HASH_BYTES: Final = 8
"""The length to which the hashes of task IDs and experiments are truncated."""


class FinishedStep(Record, frozen=True, omit_defaults=True):
    """The result of one step, combined over all nodes."""

    index: Count
    name: str
    status: str
    """The worst status of the step's runs."""
    faults: tuple[str, ...]
    """The types of the step's faults."""
    duration_seconds: Finite
    effects: tuple[Effect, ...] = ()
    """The effects of each fault, summed over all nodes."""
    parameters: tuple[dict[str, Any], ...] = ()
    """The parameters of each fault, with long strings truncated."""
    pods: tuple[str, ...] = ()
    """The targeted Kubernetes pods, as NAMESPACE/NAME."""


class FinishedNode(Record, frozen=True, omit_defaults=True):
    """The result on one node, combined over all steps."""

    outcome: str
    """The worst status of the node's runs."""
    reason: str = ""
    runs: Count = 0
    """The number of runs on the node."""
    affected_count: Count = 0
    """The number of requests, connections, packets or processes that the faults affected on the node."""
    effects: Effect = field(default_factory=dict)


class FinishedRun(Record, frozen=True, array_like=True):
    """The result of a run."""

    id: RunId
    """The run's ID, with the task ID left empty to save space. `FinishedTask.expand_run` restores the task ID."""
    node: str
    status: RunStatus
    reason: str
    granted_ms: Count
    active_ms: Count
    ended_ms: Count
    effects: tuple[Effect, ...]
    target_loss: TargetLoss | None = None


class FinishedTask(Record, frozen=True, omit_defaults=True):
    """The summary of a finished task, with as many details as fit within the size limit."""

    id: str
    name: str
    mode: CoordinationMode
    status: TaskStatus
    verdict: Verdict
    explanation: Explanation
    fingerprint: bytes
    """A hash of the task's experiment."""
    submitted_ms: Count
    started_ms: Count
    ended_ms: Count
    max_nodes: Count
    """The largest number of nodes that were allowed to have faults at the same time."""
    target_count: Count
    """The number of nodes that the task targeted."""
    steps: tuple[FinishedStep, ...]
    nodes: dict[str, FinishedNode]
    outcomes: dict[str, Count]
    """The number of nodes with each outcome."""
    description: str = ""
    disabled_safeguards: tuple[str, ...] = ()
    """The safeguards that the experiment disabled."""
    services: tuple[str, ...] = ()
    """The services that the task's faults affected."""
    runs: tuple[FinishedRun, ...] = ()
    recovery_started_ms: Count = 0
    """The time at which the last fault was reverted, or 0 if the task did not wait for the service to recover."""
    evaluation: Evaluation = Evaluation()
    """The leader's evaluation of the service."""
    approved_by: str = ""
    omitted_details: tuple[str, ...] = ()
    """The names of the details that were dropped to save space."""
    namespace: str = ""
    """The Kubernetes namespace of the experiment's document, or "" if it had none."""
    confined_to: tuple[str, ...] = ()
    """The namespaces outside of which the faults could not act, or nothing if they could act anywhere."""
    url: str = ""
    """The URL that the first HTTP probe or load requested, without credentials and query."""
    redirected_since_ms: Count | None = None
    """The time at which the first redirect was granted, if the task had one."""
    experiment_version: str | None = None
    """The result of `experiments.version.experiment_version`, if the experiment has a cell."""
    independence: Independence | None = None

    @property
    def has_injected(self) -> bool:
        """Whether the task has got past its baseline. A redirect begins before that."""
        return bool(self.recovery_started_ms) or any(run.granted_ms and not run.id.is_redirect for run in self.runs)

    @property
    def nodes_omitted(self) -> int:
        """The number of nodes that `nodes` leaves out to save space."""
        return self.target_count - len(self.nodes)

    def expand_run(self, run: FinishedRun) -> Run:
        """Convert a summarized run into a `Run`. Fields that only unfinished tasks need keep their defaults."""
        return Run(
            run.id._replace(task=self.id),
            run.status,
            run.node,
            granted_ms=run.granted_ms,
            active_ms=run.active_ms,
            ended_ms=run.ended_ms,
            reason=run.reason,
            effects=run.effects,
            target_loss=run.target_loss,
        )


def encode_summary(summary: FinishedTask) -> bytes:
    """Encode a summary as earlier releases did, so that a replayed entry of their logs gives the same bytes.

    msgspec sizes the header of a map by the number of fields that its class has, and `Evaluation` has outgrown the
    short header that those releases wrote.
    """
    evaluation = Raw(msgpack.encode(msgpack.decode(pack(summary.evaluation))))
    return pack(replace(summary, evaluation=evaluation))


def decode_summary(data: bytes) -> FinishedTask:
    """Decode a summary.

    Raises:
        ValueError: If the bytes are invalid.
    """
    try:
        return unpack(data, FinishedTask)
    except ValueError as error:
        raise ValueError(f"not a valid finished task: {error}") from None


def hash_task_id(task_id: str) -> bytes:
    """Return the hash by which a task's ID is remembered after the task's summary has been evicted from the state."""
    return hashlib.sha256(task_id.encode()).digest()[:HASH_BYTES]


def fingerprint(orchestration: ResolvedOrchestration) -> bytes:
    """Return the hash of an experiment, which shows whether a resubmission matches a finished task."""
    return bytes.fromhex(orchestration.digest)[:HASH_BYTES]
