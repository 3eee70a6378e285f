"""Checkers of the guarantees against a recorded history. Each is pure and returns its violations as sentences.

G1 to G8 name the guarantees. L is the duration of a lease, and R is the time budget for reverting.

Linearizability is checked without a search. Every response carries the log index that it reflects, so the history
already contains the order that a search would have to find. The checkers only compare that order with real time and
with the values. (PyPI has no maintained history checker, and Knossos and Porcupine are not for Python.)
"""

import bisect
import itertools
from collections import defaultdict
from collections.abc import Iterable, Mapping

from raftchaos.common import limits
from tests.system.torture.history import (
    ABSENT,
    DEADLINE,
    FAIL,
    FINAL,
    OK,
    PROCESSES,
    RULES,
    HaltOrder,
    History,
    Operation,
    Sample,
    Span,
)

MAX_REVERT_SECONDS = (limits.LEASE_SECONDS + limits.REVERT_BUDGET) * limits.CLOCK_DRIFT_FACTOR
"""The seconds after which no fault may be active on a node without a quorum, or in a halted cluster."""
MARGIN = 1.0
"""Extra seconds for a busy machine."""
DEAD = ("kill all", "freeze all", "tear log")
"""The disturbances during which no process of a peer can run."""
LOCAL_HALT_SECONDS = 3.0
"""The time for a halt to take effect on the peer that received it: three times the promised second."""


def check(history: History, final: Mapping[str, str]) -> list[str]:
    """Run all checkers.

    Args:
        history: The recorded history.
        final: The status of each task at the end, from a strong read, or `absent` if it does not exist.
    """
    return [
        *answered_submits_end(history, final),
        *refused_submits_do_not_exist(history, final),
        *one_injection_per_run(history.injections),
        *equal_hashes(history),
        *one_leader_per_term(history),
        *linearizable(history),
        *one_ending_per_task(history, final),
        *reads_are_monotonic(history.operations),
        *one_node_at_a_time(history),
        *halts_are_total(history),
        *nothing_outlives_its_lease(history),
        *ends_in_time(history),
        *others_answer_during_disk_hang(history),
        *clocks_end_no_task(history),
    ]


# ---- G4: accepted tasks end


def answered_submits_end(history: History, final: Mapping[str, str]) -> list[str]:
    """Check G4: every accepted task exists and has ended."""
    return [
        f"G4: the submit of {task} was answered, and at the end it is {final.get(task, ABSENT)}"
        for task in sorted(_submits(history, OK))
        if final.get(task, ABSENT) not in FINAL
    ]


def refused_submits_do_not_exist(history: History, final: Mapping[str, str]) -> list[str]:
    """Check that a task does not exist if every submit of it failed with a definite error."""
    refused = _submits(history, FAIL) - {
        operation.task for operation in history.operations if operation.kind == "submit" and operation.outcome != FAIL
    }
    return [
        f"definite: every submit of {task} was refused, and at the end it is {final[task]}"
        for task in sorted(refused)
        if final.get(task, ABSENT) != ABSENT
    ]


def _submits(history: History, outcome: str) -> set[str]:
    return {
        operation.task
        for operation in history.operations
        if operation.kind == "submit" and operation.outcome == outcome
    }


# ---- G3, G8: runs and replicas ---------------------------------------------------------------------------------------


def one_injection_per_run(injections: Mapping[str, int]) -> list[str]:
    """Check G3: no run is injected more than once."""
    return [f"G3: {run} was injected {count} times" for run, count in sorted(injections.items()) if count > 1]


def equal_hashes(history: History) -> list[str]:
    """Check G8: the state hashes are equal at every index that was observed more than once."""
    hashes_by_index: dict[int, dict[str, str]] = defaultdict(dict)
    for sighting in history.sightings:
        hashes_by_index[sighting.index].setdefault(sighting.state_hash, sighting.peer)
    return [
        f"G8: at index {index} the states differ: {hashes}"
        for index, hashes in hashes_by_index.items()
        if len(hashes) > 1
    ]


def one_leader_per_term(history: History) -> list[str]:
    """Check Raft's election safety: a term has at most one leader."""
    leaders: dict[int, set[str]] = defaultdict(set)
    for sighting in history.sightings:
        if sighting.role == "leader":
            leaders[sighting.term].add(sighting.peer)
    return [f"term {term} has the leaders {sorted(names)}" for term, names in leaders.items() if len(names) > 1]


# ---- histories of clients --------------------------------------------------------------------------------------------


def linearizable(history: History) -> list[str]:
    """Check that a write or strong read reflects every operation that completed before it was invoked."""
    strong = [operation for operation in history.operations if operation.kind != "read" and operation.outcome == OK]
    return [*_indexes_in_real_time(strong), *_values_in_real_time(history.operations), *_values_by_index(history)]


def _indexes_in_real_time(strong: Iterable[Operation]) -> list[str]:
    indexed = [operation for operation in strong if operation.index]
    by_end = sorted(indexed, key=lambda operation: operation.completed)
    ends = [operation.completed for operation in by_end]
    newest = list(itertools.accumulate(by_end, _newer))
    violations = []
    for operation in indexed:
        before = bisect.bisect_left(ends, operation.invoked)
        if before and newest[before - 1].index > operation.index:
            violations.append(
                f"linearizability: {_describe(operation)} shows less than {_describe(newest[before - 1])} did before it"
            )
    return violations


def _newer(first: Operation, second: Operation) -> Operation:
    return first if first.index >= second.index else second


def _rank(operation: Operation) -> int:
    """Return a task's progress, which never decreases: 0 if absent, 1 if unfinished, and 2 if ended."""
    return 0 if operation.status == ABSENT else 2 if operation.status in FINAL else 1


def _values_in_real_time(operations: Iterable[Operation]) -> list[str]:
    """Check the real-time order by the returned statuses, task by task, without trusting any index."""
    violations = []
    for task_operations in _by_task(operations).values():
        answered = sorted(
            (operation for operation in task_operations if operation.outcome == OK),
            key=lambda operation: operation.completed,
        )
        furthest: list[Operation] = []
        for operation in answered:
            furthest.append(operation if not furthest or _rank(operation) > _rank(furthest[-1]) else furthest[-1])
        ends = [operation.completed for operation in answered]
        begun = min(
            (operation.invoked for operation in task_operations if operation.kind == "submit"), default=float("inf")
        )
        for operation in answered:
            if _rank(operation) and operation.completed < begun:
                violations.append(f"linearizability: {_describe(operation)} shows a task that nobody has submitted yet")
            if operation.kind == "read":
                continue
            before = bisect.bisect_left(ends, operation.invoked)
            if before and _rank(furthest[before - 1]) > _rank(operation):
                violations.append(
                    f"linearizability: {_describe(operation)} goes back behind {_describe(furthest[before - 1])}"
                )
    return violations


def _values_by_index(history: History) -> list[str]:
    """Check that progress at one index is visible at every later index, on any peer and in any kind of read."""
    violations = []
    for task_operations in _by_task(history.operations).values():
        indexed = sorted(
            (operation for operation in task_operations if operation.outcome == OK and operation.index),
            key=lambda operation: (operation.index, _rank(operation)),
        )
        for earlier, later in itertools.pairwise(indexed):
            if earlier.index < later.index and _rank(earlier) > _rank(later):
                violations.append(
                    f"linearizability: {_describe(later)} is behind {_describe(earlier)}, of a lesser index"
                )
            reads = {earlier.kind, later.kind} <= {"read", "strong"}
            if reads and earlier.index == later.index and earlier.status != later.status:
                violations.append(
                    f"linearizability: {_describe(earlier)} and {_describe(later)} differ at the same index"
                )
    return violations


def one_ending_per_task(history: History, final: Mapping[str, str]) -> list[str]:
    """Check that a task's final status never changes."""
    violations = []
    for task, task_operations in _by_task(history.operations).items():
        endings = {operation.status for operation in task_operations if operation.status in FINAL} | (
            {final[task]} if task in final else set()
        )
        if len(endings) > 1 and endings - set(FINAL):
            violations.append(f"{task} was seen as {sorted(endings & set(FINAL))} and is {final[task]} at the end")
        elif len(endings) > 1:
            violations.append(f"{task} was seen to end in several ways: {sorted(endings)}")
    return violations


def reads_are_monotonic(operations: Iterable[Operation]) -> list[str]:
    """Check that a read reflects what its client has seen before, or is marked as stale."""
    return [
        f"{_describe(operation)} goes back behind index {operation.least}, "
        "which the client had seen, and does not say so"
        for operation in operations
        if operation.kind == "read"
        and operation.outcome == OK
        and operation.index
        and operation.index < operation.least
        and not operation.stale
    ]


def _by_task(operations: Iterable[Operation]) -> dict[str, list[Operation]]:
    by_task: dict[str, list[Operation]] = defaultdict(list)
    for operation in operations:
        by_task[operation.task].append(operation)
    return by_task


def _describe(operation: Operation) -> str:
    return (
        f"{operation.kind} of {operation.task} by {operation.client} at {operation.peer} "
        f"({operation.invoked:.2f}-{operation.completed:.2f}, index {operation.index}, "
        f"{operation.status or operation.outcome})"
    )


# ---- faults, as observed by requests through the proxies


def _faults(history: History) -> list[Sample]:
    return [sample for sample in history.samples if sample.task]


def one_node_at_a_time(history: History) -> list[str]:
    """Check G5: a sequential task affects one node at a time.

    A task certainly affected a node from the end of the first request that met its fault to the start of the last one.
    These spans must not overlap for any two nodes.
    """
    violations = []
    spans: dict[str, dict[str, Span]] = defaultdict(dict)
    affected: dict[str, list[Sample]] = defaultdict(list)
    for sample in _faults(history):
        if sample.task not in history.sequential:
            continue
        affected[sample.task].append(sample)
        span = spans[sample.task].setdefault(sample.node, Span(sample.node, sample.end, sample.start, sample.task))
        span.begin = min(span.begin, sample.end)
        span.end = max(span.end, sample.start)
    for task, nodes in spans.items():
        for first, second in itertools.combinations(nodes.values(), 2):
            overlapping_sample = next(
                (sample for sample in affected[task] if _is_during_other_span(sample, first, second)), None
            )
            if max(first.begin, second.begin) < min(first.end, second.end):
                violations.append(f"G5: {task} had {_describe_span(first)} and {_describe_span(second)} at once")
            elif overlapping_sample is not None:
                violations.append(
                    f"G5: {task} was on {overlapping_sample.node} at {overlapping_sample.start:.2f}, "
                    f"amid {_describe_span(first)} or {_describe_span(second)}"
                )
    return violations


def _is_during_other_span(sample: Sample, first: Span, second: Span) -> bool:
    """Return whether the sample hit one of the two nodes during the other node's span."""
    return any(
        sample.node == own_span.node and other_span.begin <= sample.start and sample.end <= other_span.end
        for own_span, other_span in ((first, second), (second, first))
    )


def halts_are_total(history: History) -> list[str]:
    """Check G6: until a resume, no fault is active on the halted peer after a moment, or anywhere after L + R."""
    return [
        f"G6: {sample.task} was on {sample.node} at {sample.start:.2f}, {sample.start - halt.answered:.2f} s after "
        f"{halt.id} was answered at {halt.peer}"
        for halt in history.halts
        for sample in _faults(history)
        if _too_late(history, halt, sample)
    ]


def _too_late(history: History, halt: HaltOrder, sample: Sample) -> bool:
    if not halt.logged or sample.end >= halt.resumed:
        return False
    if sample.proxy == PROCESSES and _was_peer_down(history, sample):
        return False
    at_once = sample.node == halt.peer and not _within(history.cut, sample.node, halt.invoked, sample.end)
    # Those faults are numerous, so they take longer to revert.
    is_proxy_fault = sample.proxy not in (RULES, PROCESSES)
    return sample.start > halt.answered + (
        LOCAL_HALT_SECONDS if at_once and is_proxy_fault else MAX_REVERT_SECONDS + MARGIN
    )


def _was_peer_down(history: History, sample: Sample) -> bool:
    """Return whether no process of the peer could run until recently.

    A fault that does not expire by itself stays until the peer starts again.
    """
    dead = [span for span in history.cut if span.what in DEAD]
    return _within(dead, sample.node, sample.start - MAX_REVERT_SECONDS - MARGIN, sample.end)


def nothing_outlives_its_lease(history: History) -> list[str]:
    """Check G1: a node without a quorum, or whose main process is dead or frozen, is clean after L + R."""
    return [
        f"G1: {sample.task} was on {sample.node} at {sample.start:.2f}, {sample.start - span.begin:.2f} s into: "
        f"{span.what}"
        for span in history.cut
        for sample in _faults(history)
        if sample.node == span.node
        and span.begin + MAX_REVERT_SECONDS + MARGIN < sample.start
        and sample.end < span.end
        if sample.proxy != PROCESSES or not _was_peer_down(history, sample)
    ]


def ends_in_time(history: History) -> list[str]:
    """Check G1: a fault lasts at most its duration plus L + R, whatever happens to node, disk, clock or network."""
    violations = []
    by_proxy: dict[tuple[str, str], list[Sample]] = defaultdict(list)
    for sample in history.samples:
        if sample.fault or sample.result == "ok":  # Other results do not show whether the fault is active.
            by_proxy[sample.node, sample.proxy].append(sample)
    for samples in by_proxy.values():
        for fault, group in itertools.groupby(samples, key=lambda sample: sample.fault):
            first, *_, last = [*group] * 2
            max_seconds = history.durations.get(fault, float("inf")) + MAX_REVERT_SECONDS + MARGIN
            if last.start - first.end > max_seconds:
                violations.append(f"G1: {fault} was on {first.node} from {first.end:.2f} to {last.start:.2f}")
    return violations


# ---- disks and clocks ------------------------------------------------------------------------------------------------


def others_answer_during_disk_hang(history: History) -> list[str]:
    """Check that all other nodes answer strong reads while the disk of one node hangs.

    A peer that refuses connections is exempt, because it is still starting after an earlier disturbance. If too many
    are, there is no majority and the span is skipped.
    """
    nodes = {sighting.peer for sighting in history.sightings}
    violations = []
    for span in history.hangs:
        reads_by_node = {node: _strong_reads(history, node, span) for node in sorted(nodes - {span.node})}
        listening = {
            node: reads
            for node, reads in reads_by_node.items()
            if not reads or "ConnectionRefused" not in reads[-1].problem
        }
        if len(listening) <= len(nodes) // 2:
            continue
        for node, reads in listening.items():
            if not any(operation.outcome == OK for operation in reads):
                hung = f"the disk of {span.node} hung ({span.begin:.2f}-{span.end:.2f})"
                violations.append(f"{node} answered no strong read while {hung}")
    return violations


def _strong_reads(history: History, node: str, span: Span) -> list[Operation]:
    """Return the strong reads that completed on a node during this span, with any outcome, oldest first."""
    reads = (operation for operation in history.operations if operation.peer == node and operation.kind == "strong")
    return sorted(
        (operation for operation in reads if span.begin < operation.completed < span.end),
        key=lambda operation: operation.completed,
    )


def clocks_end_no_task(history: History) -> list[str]:
    """Check that the log's time advances plausibly during a task, whatever the leader's wall clock says."""
    return [
        f"{task} took {seconds:.0f} s by the time in the log"
        for task, seconds in sorted(history.lived.items())
        if not 0 <= seconds < 2 * DEADLINE
    ]


def _within(spans: Iterable[Span], node: str, begin: float, end: float) -> bool:
    """Return whether any of the node's spans overlaps the given period."""
    return any(span.node == node and span.begin < end and begin < span.end for span in spans)


def _describe_span(span: Span) -> str:
    return f"{span.node} ({span.begin:.2f}-{span.end:.2f})"
