"""A judged cell, and the form in which the cluster stores it. It holds codes and figures, and no sentences."""

from collections.abc import Iterator

import msgspec
from msgspec.structs import replace

from raftchaos.cluster.state.cells import MAX_JUDGED_CELL_BYTES
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.suite_runs import SuiteEntry
from raftchaos.common.records.record import Count, Record, pack, unpack
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.cell_definition import CellDefinition
from raftchaos.experiments.cells import CellJudgment, MatrixCell
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.experiments.reasons.service import AnyServiceFinding, Suspect
from raftchaos.experiments.statuses import TaskStatus
from raftchaos.suites.judging.compact import decode_judgment, encode_judgment, is_compact
from raftchaos.verdicts.results.diagnosis import ClientDiagnosis


class ObservedCause(Record, frozen=True, tag="observed"):
    """The `service` probe has seen what decided the verdict."""

    finding: AnyServiceFinding
    suspect: Suspect | None
    has_audit: bool


class DiagnosedCause(Record, frozen=True, tag="diagnosed"):
    """The experiment's own requests have failed in a known way."""

    diagnosis: ClientDiagnosis


class OtherTasksCause(Record, frozen=True, tag="otherTasks"):
    """The faults of other experiments may explain what was seen."""


Cause = ObservedCause | DiagnosedCause | OtherTasksCause


class Grounds(Record, frozen=True, kw_only=True, omit_defaults=True):
    """The facts from which a cell is explained. They are copied from its task, which the cell may outlive."""

    status: TaskStatus
    verdict: Verdict
    """The task's verdict. The cell is inconclusive if the task has passed without evidence."""
    explanation: Explanation
    assertion_count: Count = 0
    has_probes: bool = False
    time_to_recovery_ms: int | None = None
    cause: Cause | None = None
    """What the advice is for, or None if nothing more specific than the cell's finding is known."""


class JudgedCell(Record, frozen=True):
    """The one result of a cell's task, which the cell's history, its suite run and the task's report all take."""

    judgment: CellJudgment
    grounds: Grounds | None
    """None if they were dropped, or if 0.5.0 has stored the cell as a `MatrixCell`, which has the sentences."""


def encode_cell(cell: JudgedCell) -> bytes | None:
    """Return a cell as it is stored, without the details that make it too large, or None if it cannot fit."""
    encodings = map(pack, _ever_shorter(cell))
    return next((encoded for encoded in encodings if len(encoded) <= MAX_JUDGED_CELL_BYTES), None)


def _ever_shorter(cell: JudgedCell) -> Iterator[JudgedCell]:
    yield cell
    without_cause = replace(cell, grounds=cell.grounds and replace(cell.grounds, cause=None))
    yield without_cause
    # The nodes go last, because a broken service is restarted on them.
    judgment = replace(cell.judgment, nodes=cell.judgment.nodes[:1])
    yield replace(cell, judgment=judgment)
    yield replace(without_cause, judgment=judgment)


def encode_grounds(grounds: Grounds) -> bytes | None:
    """Return the grounds of a failure as its cell keeps them, or None if they are too large."""
    encodings = map(pack, (grounds, replace(grounds, cause=None)))
    return next((encoded for encoded in encodings if len(encoded) <= MAX_JUDGED_CELL_BYTES), None)


def decode_grounds(encoded: bytes | None) -> Grounds | None:
    """Return the grounds that a cell has kept, or None if it has none or only a later release understands them."""
    try:
        return None if encoded is None else unpack(encoded, Grounds)
    except ValueError:
        return None


def without_grounds(encoded: bytes) -> bytes:
    """Return a stored cell in a compact form without its grounds, which `decode_cell` reads.

    A cell that cannot be decoded is returned as it is, and so is one of 0.5.0, whose sentences are its only grounds.
    """
    cell = decode_cell(encoded)
    return encoded if cell is None or isinstance(cell.judgment, MatrixCell) else encode_judgment(cell.judgment)


def decode_cell(encoded: bytes | None) -> JudgedCell | None:
    """Return a stored cell, or None if there is none or only a later release understands it."""
    if encoded is None:
        return None
    try:
        if encoded.startswith(b"{"):  # 0.5.0 has stored its cells as JSON.
            return JudgedCell(msgspec.json.decode(encoded, type=MatrixCell), grounds=None)
        if is_compact(encoded):
            return JudgedCell(decode_judgment(encoded), grounds=None)
        return unpack(encoded, JudgedCell)
    except ValueError, msgspec.DecodeError:
        return None


def cell_of_entry(entry: SuiteEntry) -> JudgedCell | None:
    """Return the cell of the latest task of a suite run's entry, if it has one."""
    return None if entry.result is None else decode_cell(entry.result.judged_cell)


def cell_of_task(state: ClusterState, task: str) -> JudgedCell | None:
    """Return the cell of a finished task, or None if it is yet to be judged or the state no longer has it."""
    if task in state.judged_cells:
        return decode_cell(state.judged_cells[task])
    runs = (*state.suite_runs.values(), *state.finished_suite_runs.values())
    entries = (entry for run in runs for entry in run.entries if entry.result and entry.result.task == task)
    return next(map(cell_of_entry, entries), None)


def unjudged_tasks(state: ClusterState) -> dict[str, CellDefinition]:
    """Return the finished tasks that the leader has yet to judge, each with the definition of its cell.

    A suite run needs the cell of its task even if no history awaits it. A later task of that cell may have ended
    since, or a leader of 0.5.0 may have stored only the history.
    """
    tasks = {cell.task: cell.definition for cell in state.cells.values() if cell.awaits_result}
    for run in state.suite_runs.values():
        if run.current is None or run.current.is_restart:
            continue
        task = run.current.task_id(run.id)
        entry = run.entry(run.current.experiment)
        if entry and entry.cell and task in state.finished_tasks and task not in state.judged_cells:
            tasks.setdefault(task, entry.cell)
    return tasks
