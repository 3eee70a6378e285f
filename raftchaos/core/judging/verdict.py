"""The final status of a task, and its verdict on the service."""

from __future__ import annotations

from typing import Final, NamedTuple

from raftchaos.core import reasons
from raftchaos.core.answers import listing, quoted
from raftchaos.core.judging import search
from raftchaos.core.judging.effects import shortfall
from raftchaos.core.progress import FAILING, Progress, SlotState, may_have_happened, slot_of
from raftchaos.core.wording.causes import aftermath
from raftchaos.model.judged import Judged
from raftchaos.model.resolved import Claim, Phase
from raftchaos.model.runs import TOUCHED, Run, RunStatus
from raftchaos.model.statuses import ASSERTION, NO_EVIDENCE, UNDECIDED, TaskStatus, Verdict

_TELLING: Final = (RunStatus.SUCCEEDED, RunStatus.DONE, RunStatus.FAILED)
"""Runs whose reason says why their faults touched nothing; that of others says who ended them."""
_CUT: Final = (reasons.PAUSED, reasons.NODE_DRAINED)  # nobody waited until the target of a one-shot fault was back
_LOST: Final = (reasons.NODE_FAILED, reasons.NODE_REMOVED, reasons.NOBODY_ASKED)
MAYBE: Final = " (it may have happened, and is not repeated)"


class Conclusion(NamedTuple):
    """The end of a task."""

    status: TaskStatus
    verdict: Verdict
    reason: str


def conclude(progress: Progress, judged: Judged) -> Conclusion:
    """The end of a task whose runs have all ended, and whose service the leader has judged.

    One part that broke the service: failed. All parts survived: passed. Anything else: inconclusive.
    """
    task = progress.task
    unreverted = [run for run in progress.runs if run.status is RunStatus.REVERT_FAILED]
    if unreverted:
        return Conclusion(TaskStatus.REVERT_FAILED, Verdict.FAILED, not_reverted(unreverted[0]))
    if task.final is not None:
        broke = task.final is TaskStatus.ABORTED and reasons.of_text(task.reason) == reasons.STEADY_STATE
        if judged.broken and not broke:
            return Conclusion(task.final, Verdict.FAILED, f"{reasons.STEADY_STATE}: {judged.broken}{progress.where}")
        if broke and judged.anyway:
            return Conclusion(task.final, Verdict.INCONCLUSIVE, f"{reasons.UNKNOWN}: {judged.anyway}")
        if broke:
            later = f"; {judged.broken}" if judged.broken else aftermath(judged.probes)
            said = task.judged.broke_in is None  # it ended between two steps, because it did not recover
            return Conclusion(task.final, Verdict.FAILED, task.reason + ("" if said else later))
        return Conclusion(task.final, Verdict.INCONCLUSIVE, task.reason)
    if failure := first_failure(progress):
        return Conclusion(TaskStatus.FAILED, Verdict.INCONCLUSIVE, failure)
    return Conclusion(TaskStatus.COMPLETED, *_verdict(progress, judged))


def _verdict(progress: Progress, judged: Judged) -> tuple[Verdict, str]:
    """That of a task in which everything was done that could be."""
    task, steps = progress.task, progress.task.orchestration.steps
    if not task.targets:
        return Verdict.INCONCLUSIVE, "no node matched"
    decided = {one.held: one.told for one in reversed(judged.assertions)}
    searched = list(search.sentences(progress))
    told = "; ".join(sentence for sentence, _ in searched)
    tried = judged.survived and f"; {judged.survived}"
    if judged.broken:
        return Verdict.FAILED, f"{reasons.STEADY_STATE}: {judged.broken}{tried}{progress.where}"
    if False in decided:
        return Verdict.FAILED, f"{ASSERTION}: {decided[False]}{tried}"
    if any(seen.breaks == 0 for _, seen in searched):
        return Verdict.FAILED, f"{told}{tried}"
    if missing := without_evidence(progress):
        return Verdict.INCONCLUSIVE, missing
    if judged.unknown:
        why = f"{told}; {judged.unknown}" if told else judged.unknown
        return Verdict.INCONCLUSIVE, f"{reasons.UNKNOWN}: {why}{progress.where}"
    if None in decided:
        return Verdict.INCONCLUSIVE, f"{UNDECIDED}: {decided[None]}"
    if all(probe.during == (Phase.BEFORE,) for probe in task.orchestration.steady_state):
        claims = zip(task.orchestration.assertions, judged.assertions, strict=False)
        if kept := [found.told for one, found in claims if one.claim is Claim.LEDGER]:
            return Verdict.PASSED, kept[0]  # a store that shows all records is alive
        return Verdict.OBSERVED, decided.get(True, judged.clients)  # whoever is dead calls nobody, either
    lost = sorted({run.node for run in progress.runs if run.reason in _LOST and steps[run.id.step].continue_on_failure})
    without = f"; it went on without {listing(lost, 2)} (continueOnFailure)" if lost else ""
    return Verdict.PASSED, (f"{told}{tried}" if told else judged.survived + aftermath(judged.probes)) + without


def first_failure(progress: Progress) -> str:
    """The first step that failed and must not, as text; empty if there is none."""
    for index, step in enumerate(progress.task.orchestration.steps):
        if step.continue_on_failure:
            continue
        for slot, state in progress.states(index).items():
            if state in FAILING:
                return step_failure(progress, index, slot, state)
    return ""


def step_failure(progress: Progress, step: int, slot: str, state: SlotState) -> str:
    """Says which run failed its step, and why."""
    name = progress.task.orchestration.steps[step].name
    last = progress.attempts(step, slot)[-1]
    where = f" on {last.node}" if last.node != "*" else ""
    what = "failed" if state is SlotState.FAILED else "was lost" if last.status is RunStatus.INTERRUPTED else "not run"
    maybe = may_have_happened(progress.task.orchestration.steps[step], last)
    return (
        f"the step {quoted(name)} {what}{where}: {last.reason or last.status}{MAYBE if maybe else ''}{progress.where}"
    )


def not_reverted(run: Run) -> str:
    """Says which fault could not be reverted."""
    return f"the fault of {run.id} on {run.node} could not be reverted: {run.reason or 'unknown reason'}"


def touched(runs: list[Run], fault: int) -> int:
    """How often a fault of a step did something, over the runs of the step."""
    return sum(run.effects[fault].get(TOUCHED, 0) for run in runs if fault < len(run.effects))


def without_evidence(progress: Progress) -> str:
    """The first step that did not take place on a node, or fault that touched nothing or too little, as text; empty if
    there is none. Without evidence a task has not passed."""
    steps = progress.task.orchestration.steps
    if progress.runs and all(run.reason == reasons.NOT_WANTED for run in progress.runs):
        return f"{NO_EVIDENCE}: no step took place, since no condition held"
    there: dict[tuple[int, int], list[Run]] = {}
    for run in progress.runs:
        if run.reason != reasons.NOT_WANTED and not search.surpassed(progress, run.id.step):
            there.setdefault((run.id.iteration, run.id.step), []).append(run)
    for (iteration, index), runs in there.items():
        name = quoted(steps[index].name)
        for slot, state in progress.at(iteration).states(index).items():
            last = next((run for run in reversed(runs) if slot_of(progress.task, run.id) == slot), None)
            if state in (SlotState.SKIPPED, SlotState.FAILED) and last is not None:
                what = "failed" if state is SlotState.FAILED else "did not take place"
                return f"{NO_EVIDENCE}: the step {name} {what} on {last.node}: {last.reason}"
        if not steps[index].lasts and (cut := next((run.reason for run in runs if run.reason in _CUT), "")):
            return f"{NO_EVIDENCE}: the step {name} was cut short: {cut}"
        for place, fault in enumerate(steps[index].faults):
            for run in runs:
                if len(run.effects) > place and (told := shortfall(fault.type, run.effects[place])):
                    return f"{NO_EVIDENCE}: {fault.type} of the step {name} {told} on {run.node}"
            if touched(runs, place) <= 0:
                why = next((run.reason for run in runs if run.status in _TELLING and run.reason), "")
                told = f": {why}" if why and why != reasons.BROKE else ""
                return f"{NO_EVIDENCE}: {fault.type} of the step {name} touched nothing{told}"
    return ""
