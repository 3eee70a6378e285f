"""Logging and metrics for the cluster's events, updated as each event is applied to the replicated state.

The metrics are the number of events of each type, the durations of tasks and steps, and the number of failed steps.

A slot has several runs if the step is retried.
"""

import logging
import re
from typing import Any

from raftchaos.cluster.admission.estimate import StepStatus, step_status
from raftchaos.cluster.state import run_reasons
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.progress import FAILING_STATES, Progress, slot_of, slots
from raftchaos.cluster.state.runs import ENDED_RUN_STATUSES, Run
from raftchaos.cluster.state.task_summary import decode_summary
from raftchaos.common.counters.interface import Meter
from raftchaos.common.events import Event, EventType
from raftchaos.common.runs import RunId, RunStatus
from raftchaos.common.system.logs import log_context
from raftchaos.experiments.statuses import FINAL_TASK_STATUSES
from raftchaos.verdicts.wording.event_text import with_reason_text

log = logging.getLogger(__name__)

_NEEDS_NO_QUOTES = re.compile(r"[\w.:,/+-]+")
_FINAL_RUN_STATUSES = frozenset(map(str, ENDED_RUN_STATUSES))
_FINAL_TASK_STATUSES = frozenset(map(str, FINAL_TASK_STATUSES))
_FINAL_STEP_STATUSES = frozenset({StepStatus.SUCCEEDED, StepStatus.FAILED, StepStatus.SKIPPED})
_StepKey = tuple[int, int]  # The iteration and the index of the step.


class LiveEvents:
    """A listener for new events, as they are applied to the replicated state.

    Do not pass it the events that are replayed at startup, since those have already been counted.
    """

    def __init__(self, meter: Meter) -> None:
        self._meter = meter
        # For each unfinished task, the steps that have already been counted as failed and as ended.
        self._failed_steps: dict[str, set[_StepKey]] = {}
        self._ended_steps: dict[str, set[_StepKey]] = {}

    def on_event(self, event: Event, state: ClusterState) -> None:
        """Count and log an event. `state` is the cluster's state after the event was applied."""
        self._meter.event(event.type)
        if event.type is not EventType.RUN_STATUS:  # A run's status is logged by the node that executes it.
            with log_context(task=event.task):
                log.info("%s", _format_event(with_reason_text(event)))
        # For a status change, `data["to"]` is the new status.
        if event.type is EventType.RUN_STATUS and event.run and event.data.get("to") in _FINAL_RUN_STATUSES:
            self._on_run_ended(RunId.parse(event.run), state)
        elif event.type is EventType.TASK_STATUS and event.data.get("to") in _FINAL_TASK_STATUSES:
            self._failed_steps.pop(event.task, None)
            self._ended_steps.pop(event.task, None)
            self._on_task_ended(event.task, state)

    def _on_task_ended(self, task: str, state: ClusterState) -> None:
        encoded_summary = state.finished_tasks.get(task)
        if encoded_summary is not None:
            summary = decode_summary(encoded_summary)
            self._meter.task_ended(summary.mode, (summary.ended_ms - summary.submitted_ms) / 1000)

    def _on_run_ended(self, run: RunId, state: ClusterState) -> None:
        """Update the step metrics if the end of this run has caused its step to fail or to end.

        A step may have hundreds of runs. To save time, only this run's slot is examined while any run of the step is
        unfinished.
        """
        task = state.tasks.get(run.task)
        step_key = (run.iteration, run.step)
        failed_steps = self._failed_steps.get(run.task, set())
        ended_steps = self._ended_steps.get(run.task, set())
        if task is None or run.is_redirect or step_key in ended_steps:
            return
        step_runs = [
            step_run
            for run_id, step_run in state.runs.items()
            if run_id.task == run.task and (run_id.iteration, run_id.step) == step_key
        ]
        all_ended = all(step_run.ended for step_run in step_runs)
        slot = slot_of(task, run)
        progress = Progress(
            task, step_runs if all_ended else [step_run for step_run in step_runs if slot_of(task, step_run.id) == slot]
        )
        slot_states = [
            progress.state(*slot_key)
            for slot_key in progress.started_slots
            if not _was_stopped_by_user(progress.attempts(*slot_key)[-1])
        ]
        has_failed_slot = not FAILING_STATES.isdisjoint(slot_states)
        if has_failed_slot and step_key not in failed_steps:
            self._failed_steps.setdefault(run.task, set()).add(step_key)
            self._meter.step_failed()
        status = (
            step_status(slot_states, len(slots(task, run.step, run.iteration))) if all_ended else StepStatus.RUNNING
        )
        if status in _FINAL_STEP_STATUSES:
            self._ended_steps.setdefault(run.task, set()).add(step_key)
            planned_ms = min(step_run.planned_ms for step_run in step_runs)
            self._meter.step_ended(status, (progress.step_ended_ms(run.step) - planned_ms) / 1000)


def _was_stopped_by_user(run: Run) -> bool:
    """Return whether a cancellation or an emergency stop ended the run.

    Such a run does not count toward the success or failure of its step.
    """
    return run.status is RunStatus.INTERRUPTED and run.reason in (run_reasons.CANCELLED, run_reasons.HALTED)


def _format_event(event: Event) -> str:
    """Format an event as one line, with its type followed by `name=value` for each field that is not empty."""
    # `data["by"]` describes the API caller who caused the event. Only the caller's name is logged.
    fields = {"node": event.node, **event.data, "by": event.data.get("by", {}).get("name", "")}
    return " ".join(
        (event.type, *(f"{name}={_format_field(value)}" for name, value in fields.items() if value not in ("", [])))
    )


def _format_field(value: Any) -> str:
    """Format a value as a single word or in quotes, so that text from an API request cannot forge a log line."""
    text = ",".join(map(str, value)) if isinstance(value, list) else str(value)
    return text if _NEEDS_NO_QUOTES.fullmatch(text) else repr(text)
