"""Builds tasks, steps and runs as the API returns them. Keyword arguments use the API's field names."""

from typing import Any

import msgspec

from raftchaos.verdicts.results.tasks import RunView, StepView, TaskView


def run(**more: Any) -> RunView:
    """Return a run that has been active since the first second."""
    fields = {
        "id": "t/1/0/node-1/1",
        "iteration": 1,
        "node": "node-1",
        "attempt": 1,
        "status": "active",
        "targets": [],
        "plannedMs": 0,
        "grantedMs": 0,
        "activeMs": 1_000,
        "endedMs": 0,
        "durationSeconds": 10.0,
        "reason": "",
        "effects": [],
    }
    return msgspec.convert({**fields, **more}, RunView)


def step(*runs: RunView, **more: Any) -> StepView:
    """Return a step with the given runs."""
    fields = {
        "index": 0,
        "name": "slow [web]",
        "scenario": "latency",
        "faults": [],
        "durationSeconds": 0.0,
        "delayBeforeSeconds": 0.0,
        "continueOnFailure": False,
        "status": "running",
        "runs": msgspec.to_builtins(runs),
    }
    return msgspec.convert({**fields, **more}, StepView)


def task(*runs: RunView, **more: Any) -> TaskView:
    """Return a task that has one step with the given runs, unless `steps` is passed."""
    fields = {
        "id": "t",
        "name": "t",
        "description": "",
        "coordinationMode": "parallel",
        "status": "running",
        "finalStatus": None,
        "verdict": None,
        "reason": "",
        "targets": [],
        "maxNodes": 1,
        "disabledSafeguards": [],
        "submittedMs": 0,
        "startedMs": 0,
        "recoveryStartedMs": 0,
        "endedMs": 0,
        "deadlineMs": 0,
        "stepCount": 1,
        "currentStep": 1,
        "progress": 0.5,
        "nowMs": 0,
        "steps": [step(*runs)],
    }
    return msgspec.convert(msgspec.to_builtins({**fields, **more}), TaskView)
