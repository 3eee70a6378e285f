"""Puts the operations of a document in order: one flow for each kind of record, and single requests for the rest.

A flow consists of exactly the requests that have worked in two runs. An operation that fails is tried again later in
its flow, and then on a new record with all kinds of children. So `ship` finds its place after `pay`, and `cancel` gets
a flow of its own. The steps that only provide a parent or remove it get no faults, since they have their own flow.

The flows are made on demand, so that the trials of one need not wait for the others. No record outlasts a demand.
"""

from collections import defaultdict
from collections.abc import AsyncIterator, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

from raftchaos.scan.inputs.declared_requests import DeclaredRequest
from raftchaos.scan.inputs.openapi import intents
from raftchaos.scan.inputs.openapi.document import Operation
from raftchaos.scan.inputs.openapi.drafts import Purpose
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.workloads.openapi.attempts import Failure, Goal
from raftchaos.scan.workloads.openapi.grouping import child_creators, group_by_record
from raftchaos.scan.workloads.openapi.resources import Resources
from raftchaos.scan.workloads.openapi.steps import Reply, RunPair, Sender, Step, declare

MAX_CONTENTS: Final = 2
"""The number of children that a record gets before it is deleted."""
_MAX_READS_BESIDE_WRITES: Final = 2
"""The number of reads in a flow that writes. Each trial of a write runs the whole flow, so more reads get their own."""
_MAX_READS_PER_FLOW: Final = 5
_MAX_SINGLE_READS: Final = 10
"""The number of single reads that are learned together. Each such set costs one watch of the idle service."""


class Flow(NamedTuple):
    """A flow, or a single request."""

    declared: DeclaredRequest
    steps: Sequence[Step]
    scanned: Sequence[Step]


class _RecordGoals(NamedTuple):
    """Some goals that concern the record of a step."""

    record: Step
    goals: Sequence[Goal]


class FlowGenerator:
    """Makes the flows for the selected operations. Exhaust `writing_flows` first, and then `reading_flows`."""

    def __init__(self, origin: str, operations: Sequence[Operation], resources: Resources, sender: Sender) -> None:
        self._origin = origin
        self._operations = operations
        self._resources = resources
        self._sender = sender
        self._new_flows: list[Flow] = []
        self._unscanned = set(operations)
        self._unfinished = set(operations)
        """The operations that have not been tried yet, or will be tried again."""
        self._failures: dict[Operation, Failure] = {}
        self._retries: list[_RecordGoals] = []
        """The goals that may work on a record in another state. They wait until all its children are known."""
        self._further_reads: list[_RecordGoals] = []
        self._reading_groups: list[list[Operation]] = []

    async def writing_flows(self) -> AsyncIterator[list[Flow]]:
        """Yield the flows of each kind of record that the scan may write, and then those of the second attempts."""
        writing_groups: list[list[Operation]] = []
        for group in group_by_record(self._resources.catalog, self._operations):
            is_writing = any(operation.writes for operation in group)
            (writing_groups if is_writing else self._reading_groups).append(group)
        for group in writing_groups:
            await self._try_group(group)
            yield self.take_new_flows()
        async for flows in self._retried_flows():
            yield flows

    async def reading_flows(self) -> AsyncIterator[list[Flow]]:
        """Yield the single reads in sets, and the flows that create a record only in order to read it."""
        # The lists precede the reads that take a record from them.
        for group in sorted(self._reading_groups, key=lambda group: bool(group[0].variables)):
            await self._try_group(group)
            if len(self._new_flows) >= _MAX_SINGLE_READS or any(len(flow.steps) > 1 for flow in self._new_flows):
                yield self.take_new_flows()
        yield self.take_new_flows()
        for record, goals in self._further_reads:
            await self._add_flow([record], goals)
            self._finish_or_retry(record, goals)
            yield self.take_new_flows()
        async for flows in self._retried_flows():
            yield flows

    @property
    def unfinished_count(self) -> int:
        """The number of operations that have not been tried yet, or will be tried again."""
        return len(self._unfinished)

    def take_new_flows(self) -> list[Flow]:
        """Return the flows and the single requests that were made since the previous call."""
        flows = self._new_flows
        self._new_flows = []
        return flows

    def without_refused_step(self, flow: Flow, refused: Step, reply: Reply) -> Flow | None:
        """Return a flow without a step that has stopped working or must not be sent, and without those that need it.

        Return None if none of the remaining steps gets faults.
        """
        steps = []
        for step in flow.steps:
            is_other_edit = step.is_second_edit and step.operation is refused.operation
            if refused not in step.with_needs() and not is_other_edit:
                steps.append(step)
            elif step in flow.scanned and not step.is_second_edit:
                self._unscanned.add(step.operation)
                if step is refused:
                    self._failures[step.operation] = Failure.of_repetition(reply)
                else:
                    self._failures[step.operation] = Failure(Gap.NO_RECORD, cause=refused.operation)
        scanned = [step for step in flow.scanned if step in steps]
        return Flow(declare(self._origin, steps, scanned), steps, scanned) if scanned else None

    def left_out(self) -> dict[Operation, Failure]:
        """Return the reason for each operation that is in no flow, and will not be tried again."""
        failures = {}
        for operation in self._operations:
            if operation in self._unscanned and operation not in self._unfinished:
                failure = self._failures.get(operation) or Failure(Gap.NO_RECORD)
                cause = self._first_cause_of(operation)
                failures[operation] = failure if cause is failure.cause else failure._replace(cause=cause)
        return failures

    def _first_cause_of(self, operation: Operation) -> Operation | None:
        """Return the failed operation at the start of the chain on which one depends, or None if it failed itself."""
        chain = [operation]
        while (cause := self._direct_cause_of(chain[-1])) is not None:
            if cause in chain:  # The operations need each other, so none is the first.
                return None
            chain.append(cause)
        return chain[-1] if len(chain) > 1 else None

    def _direct_cause_of(self, operation: Operation) -> Operation | None:
        failure = self._failures.get(operation) or self._resources.results.get(operation)
        if not isinstance(failure, Failure) or failure.gap not in (Gap.NO_RECORD, Gap.NOT_OWN_RECORD):
            return None
        # A read that gets 401 or 403 would not work with a record either.
        return None if failure.is_forbidden else failure.cause or self._resources.failed_creator_of(operation)

    async def _try_group(self, group: Sequence[Operation]) -> None:
        """Find the records that some operations need, and add the first flow of each record."""
        resources = self._resources
        sources = [operation for operation in group if not (operation.writes or operation.variables)]
        sources += [operation for operation in group if operation in resources.catalog.creators]
        for operation in (*sources, *child_creators(resources.catalog, group, self._operations)):
            await resources.result_of(operation)
        goals = {operation: await resources.goal_for(operation) for operation in group if operation not in sources}
        await resources.clean_up()

        self._unfinished.difference_update(group)
        by_record: defaultdict[Step, list[Goal]] = defaultdict(list)
        others = []
        for operation in group:
            result = resources.results.get(operation) if operation in sources or operation.writes else None
            goal = result or goals[operation]
            if isinstance(goal, Failure):
                self._failures[operation] = goal
            elif isinstance(goal, Step):
                by_record.setdefault(goal, [])
            elif goal.subject is not None and goal.subject.step is not None:
                by_record[goal.subject.step].append(goal)
            else:
                others.append(goal)
        for record in sorted(by_record, key=lambda step: len(step.with_needs())):
            await self.add_flows(record, by_record[record])
        for goal in others:
            await self._add_flow([], [goal])

    async def add_flows(self, record: Step, goals: Sequence[Goal], contents: Sequence[Step] = ()) -> None:
        """Add the flow that begins with the creation of a record, and then pursues some goals.

        The goals that fail there, and the reads that do not fit, get further flows later.

        Args:
            contents: Steps that add to the record in its first flow, so that its deletion has something to remove.
                By default, they are some that create its children.
        """
        for goal in goals:
            self._failures.pop(goal.operation, None)
        deleter = self._resources.deleters.get(record)
        goals = sorted(
            (goal for goal in goals if deleter is None or goal.operation is not deleter.operation), key=_rank
        )
        further_reads = [goal for goal in goals if goal.purpose is Purpose.READ][_MAX_READS_BESIDE_WRITES:]
        first_goals = [goal for goal in goals if goal not in further_reads]
        if deleter is not None:
            contents = []
            for child in self._children_of(record):
                is_in_path = child.operation.route.startswith(deleter.operation.route)
                if is_in_path and set(child.needs) <= set(record.with_needs()):
                    contents.append(child)
        await self._add_flow([record, *contents[:MAX_CONTENTS]], first_goals)
        if deleter is not None and deleter.operation in self._unscanned:  # An action has used the record up.
            await self._add_flow([record], [])
        self._finish_or_retry(record, first_goals)
        self._unfinished.update(goal.operation for goal in further_reads)
        for start in range(0, len(further_reads), _MAX_READS_PER_FLOW):
            self._further_reads.append(_RecordGoals(record, further_reads[start : start + _MAX_READS_PER_FLOW]))

    def _children_of(self, record: Step) -> list[Step]:
        """Return the creations so far that need a record."""
        steps = [result for result in self._resources.results.values() if isinstance(result, Step)]
        return [step for step in steps if step.operation.writes and record in step.needs]

    def _finish_or_retry(self, record: Step, goals: Sequence[Goal]) -> None:
        self._unfinished.difference_update(goal.operation for goal in goals)
        if failed := self._worth_retrying(goals):
            self._unfinished.update(goal.operation for goal in failed)
            self._retries.append(_RecordGoals(record, goals))

    async def _retried_flows(self) -> AsyncIterator[list[Flow]]:
        """Yield flows for the goals that work on a new record with all kinds of children, or on a deleted one."""
        while self._retries:
            record, goals = self._retries.pop(0)
            children = self._children_of(record)
            has_changes = any(goal.operation.writes and goal.operation not in self._unscanned for goal in goals)
            while (children or has_changes) and (failed := self._worth_retrying(goals)):
                if not await self._add_flow([record, *children], failed):
                    break
            deleter = self._resources.deleters.get(record)
            for goal in self._worth_retrying(goals):
                if deleter is not None and intents.follows_deletion(goal.operation):
                    await self._add_flow([record, deleter], [goal])
            self._unfinished.difference_update(goal.operation for goal in goals)
            yield self.take_new_flows()

    def _worth_retrying(self, goals: Sequence[Goal]) -> list[Goal]:
        failures = ((goal, self._failures.get(goal.operation)) for goal in goals if goal.operation in self._unscanned)
        return [goal for goal, failure in failures if failure is not None and failure.may_depend_on_state]

    async def _add_flow(self, set_up: Sequence[Step], goals: Sequence[Goal]) -> bool:
        """Add a flow with those goals that work after some steps. Return whether any of them does."""
        if not goals and all(step.is_static for step in set_up):
            self._add_request(set_up, set_up)
            return False
        runs = RunPair(self._sender)
        for step in set_up:
            if (refusal := await runs.send(step)) is not None:
                self._failures[refusal.step.operation] = Failure.of_repetition(refusal.reply)
        set_up = [step for step in set_up if step in runs.steps]
        steps = await self._pursue(goals, runs)
        await self._resources.clean_up()  # A field of a goal may have called for a further kind of record.
        needed = {need for step in (*set_up, *steps) for need in step.with_needs()}
        deleters = {step: self._resources.deleters.get(step) for step in reversed(runs.steps)}
        if len(set_up) > 1 and (deleter := deleters[set_up[0]]) is not None and await runs.send(deleter) is None:
            # Its children are gone with it. A service that refuses this gets their deletions first.
            deleters = {
                step: deletion for step, deletion in deleters.items() if set_up[0] not in step.with_needs()[:-1]
            }
        for step, deleter in deleters.items():
            if deleter is None:
                continue
            if (refusal := await runs.send(deleter)) is not None:
                if (failure := Failure.of_repetition(refusal.reply)).gap is Gap.MAY_CASCADE:
                    self._failures[deleter.operation] = failure
            elif step in needed:
                needed.update(deleter.with_needs())
        own_deleters = filter(None, map(deleters.get, set_up[:1]))
        flow = [step for step in runs.steps if step in needed]
        # The steps that were sent only for goals that have failed may still have enabled others.
        if any(step.operation.writes and step not in needed for step in runs.steps) and not await self._works(flow):
            flow = runs.steps
        self._add_request(flow, [*set_up[:1], *steps, *own_deleters])
        return bool(steps)

    async def _works(self, flow: Sequence[Step]) -> bool:
        """Send a flow in a new run. It continues after a refusal, so that it deletes what it has created."""
        runs = RunPair(self._sender, count=1)  # Earlier runs have shown that its steps can be repeated.
        refusals = [await runs.send(step) for step in flow]
        return not any(refusals) and runs.steps == flow

    async def _pursue(self, goals: Sequence[Goal], runs: RunPair) -> list[Step]:
        """Return the steps for the goals that work.

        Failed goals are retried after a write, and destructive ones come last.
        """
        steps: list[Step] = []
        destructive = [goal for goal in goals if intents.is_destructive(goal.operation)]
        pending = [goal for goal in goals if goal not in destructive]
        while pending:
            failed: list[Goal] = []
            retries: list[Goal] = []
            for goal in pending:
                if (step := await self._try(goal, runs)) is None:
                    failed.append(goal)
                else:
                    steps += [step, *await self._second_edits(goal, runs)]
                    retries = self._worth_retrying(failed) if goal.operation.writes else retries
            pending = retries
        return steps + [step for goal in destructive if (step := await self._try(goal, runs)) is not None]

    async def _second_edits(self, goal: Goal, runs: RunPair) -> list[Step]:
        """Return a step that changes other fields than the PATCH which has just worked, if the service accepts one.

        A race of the two shows whether either overwrites the other's change. A PUT is meant to do that.
        """
        if goal.purpose is not Purpose.CHANGE or goal.operation.method != "PATCH":
            return []
        result = await self._resources.find_step(replace(goal, is_second_edit=True), runs)
        return [result] if isinstance(result, Step) else []

    async def _try(self, goal: Goal, runs: RunPair) -> Step | None:
        result = await self._resources.find_step(goal, runs)
        if isinstance(result, Step):
            return result
        self._failures.setdefault(goal.operation, result)
        return None

    def _add_request(self, steps: Sequence[Step], candidates: Sequence[Step]) -> None:
        """Add a flow, in which those candidates get faults whose operations get none in another flow."""
        scanned = [step for step in candidates if step in steps and step.operation in self._unscanned]
        if scanned:
            self._unscanned.difference_update(step.operation for step in scanned)
            self._new_flows.append(Flow(declare(self._origin, steps, scanned), steps, scanned))


def _rank(goal: Goal) -> tuple[bool, bool, bool, bool]:
    """Return the place of a goal in its flow: the read of the record, changes, actions, further reads, removals."""
    is_whole_record = goal.operation.route.endswith("{}")
    is_read = goal.purpose is Purpose.READ
    return (
        intents.deletes_record(goal.operation),
        not (is_read and is_whole_record),
        is_read,
        goal.purpose is Purpose.ACT,
    )
