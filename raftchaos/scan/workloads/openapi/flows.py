"""Puts the operations of a document in order: one flow for each kind of record, and single requests for the rest.

A flow consists of exactly the requests that have worked in two runs. An operation that fails is tried again later in
its flow, and then on a new record with all kinds of children. So `ship` finds its place after `pay`, and `cancel` gets
a flow of its own. The steps that only provide a parent or remove it get no faults, since they have their own flow.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Sequence
from typing import Final, NamedTuple

from raftchaos.scan.inputs.declared_requests import DeclaredRequest
from raftchaos.scan.inputs.openapi import intents
from raftchaos.scan.inputs.openapi.document import Operation
from raftchaos.scan.inputs.openapi.drafts import Purpose
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.workloads.openapi.attempts import Failure, Goal
from raftchaos.scan.workloads.openapi.resources import Resources
from raftchaos.scan.workloads.openapi.steps import RunPair, Sender, Step, declare

MAX_CONTENTS: Final = 2
"""The number of children that a record gets before it is deleted."""
_MAX_READS_PER_FLOW: Final = 5
"""Each trial of a write costs a run of its whole flow, so further reads get another one."""


class Flow(NamedTuple):
    """A flow, or a single request."""

    declared: DeclaredRequest
    steps: Sequence[Step]
    scanned: Sequence[Step]


class FlowGenerator:
    """Makes the flows for the selected operations."""

    def __init__(self, origin: str, operations: Sequence[Operation], resources: Resources, sender: Sender) -> None:
        self._origin = origin
        self._operations = operations
        self._resources = resources
        self._sender = sender
        self.flows: list[Flow] = []
        """The flows and the single requests so far."""
        self._unscanned = set(operations)
        self._failures: dict[Operation, Failure] = {}

    async def generate(self) -> None:
        """Try all operations. Afterwards, `Resources.clean_up` must delete the records that are left."""
        resources = self._resources
        # The lists come first, so that none has a record that is about to be deleted.
        sources = [each for each in self._operations if not (each.writes or each.variables)]
        sources += [each for each in self._operations if each in resources.catalog.creators]
        for operation in sources:
            await resources.result_of(operation)
        goals = {each: await resources.goal_for(each) for each in self._operations if each not in sources}
        await resources.clean_up()

        by_record: defaultdict[Step, list[Goal]] = defaultdict(list)
        others = []
        for operation in self._operations:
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

    def drop_flows_with(self, operation_names: Collection[str]) -> None:
        """Remove the flows that send any of some operations, and leave out the operations that they have scanned."""
        for flow in list(self.flows):
            if any(step.operation.name in operation_names for step in flow.steps):
                self.flows.remove(flow)
                for step in flow.scanned:
                    self._unscanned.add(step.operation)
                    self._failures.pop(step.operation, None)

    def left_out(self) -> dict[Operation, Failure]:
        """Return the reason for each operation that is in no flow so far."""
        unscanned = (each for each in self._operations if each in self._unscanned)
        return {each: self._failures.get(each, Failure(Gap.NO_RECORD)) for each in unscanned}

    async def add_flows(self, record: Step, goals: Sequence[Goal], contents: Sequence[Step] = ()) -> None:
        """Add the flows that begin with the creation of a record, and then pursue some goals.

        Args:
            contents: Steps that add to the record in its first flow, so that its deletion has something to remove.
                By default, they are some that create its children.
        """
        for goal in goals:
            self._failures.pop(goal.operation, None)
        deleter = self._resources.deleters.get(record)
        goals = sorted(
            (each for each in goals if deleter is None or each.operation is not deleter.operation), key=_rank
        )
        further_reads = [each for each in goals if each.purpose is Purpose.READ][_MAX_READS_PER_FLOW:]
        results = self._resources.results.values()
        children = [
            each for each in results if isinstance(each, Step) and each.operation.writes and record in each.needs
        ]
        if deleter is not None:
            in_path = (each for each in children if each.operation.route.startswith(deleter.operation.route))
            contents = [each for each in in_path if set(each.needs) <= set(record.with_needs())]
        await self._add_flow([record, *contents[:MAX_CONTENTS]], [each for each in goals if each not in further_reads])
        for start in range(0, len(further_reads), _MAX_READS_PER_FLOW):
            await self._add_flow([record], further_reads[start : start + _MAX_READS_PER_FLOW])
        if deleter is not None and deleter.operation in self._unscanned:  # An action has used the record up.
            await self._add_flow([record], [])
        has_changes = any(each.operation.writes and each.operation not in self._unscanned for each in goals)
        while (children or has_changes) and (failed := self._worth_retrying(goals)):
            if not await self._add_flow([record, *children], failed):
                break
        for goal in self._worth_retrying(goals):
            if deleter is not None and intents.follows_deletion(goal.operation):
                await self._add_flow([record, deleter], [goal])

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
                self._failures[refusal.step.operation] = Failure(Gap.FAILS_WHEN_REPEATED, refusal.reply)
        set_up = [step for step in set_up if step in runs.steps]
        steps = await self._pursue(goals, runs)
        needed = {each for step in (*set_up, *steps) for each in step.with_needs()}
        deleters = {step: self._resources.deleters.get(step) for step in reversed(runs.steps)}
        if len(set_up) > 1 and (deleter := deleters[set_up[0]]) is not None and await runs.send(deleter) is None:
            # Its children are gone with it. A service that refuses this gets their deletions first.
            deleters = {step: each for step, each in deleters.items() if set_up[0] not in step.with_needs()[:-1]}
        for step, deleter in deleters.items():
            if deleter is not None and await runs.send(deleter) is None and step in needed:
                needed.update(deleter.with_needs())
        own_deleters = filter(None, map(deleters.get, set_up[:1]))
        flow = [step for step in runs.steps if step in needed]
        # The steps that were sent only for goals that have failed may still have enabled others.
        if any(step.operation.writes and step not in needed for step in runs.steps) and not await self._works(flow):
            flow = runs.steps
        self._add_request(flow, [*set_up[:1], *steps, *own_deleters])
        return bool(steps)

    async def _works(self, flow: Sequence[Step]) -> bool:
        """Send a flow in new runs. It continues after a refusal, so that it deletes what it has created."""
        runs = RunPair(self._sender)
        refusals = [await runs.send(step) for step in flow]
        return not any(refusals) and runs.steps == flow

    async def _pursue(self, goals: Sequence[Goal], runs: RunPair) -> list[Step]:
        """Return the steps for the goals that work. Before the destructive ones, try again what a write may enable."""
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
                    steps.append(step)
                    retries = self._worth_retrying(failed) if goal.operation.writes else retries
            pending = retries
        return steps + [step for goal in destructive if (step := await self._try(goal, runs)) is not None]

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
            self.flows.append(Flow(declare(self._origin, steps, scanned), steps, scanned))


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
