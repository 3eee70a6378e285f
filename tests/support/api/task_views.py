"""Tasks and runs as the API answers them, for those who read them."""

from __future__ import annotations

from typing import Any

import msgspec

from raftchaos.model.api.tasks import RunView, StepView, TaskView


def run(**more: Any) -> RunView:
    """A run that is on since the first second; `more` by the names of the API."""
    fields = {
        "id": "t/1/0/node-1/1", "iteration": 1, "node": "node-1", "attempt": 1, "status": "active", "targets": [],
        "plannedMs": 0, "grantedMs": 0, "activeMs": 1_000, "endedMs": 0, "durationSeconds": 10.0, "reason": "",
        "effects": [],
    }  # fmt: skip
    return msgspec.convert({**fields, **more}, RunView)


def step(*runs: RunView, **more: Any) -> StepView:
    """A step with these runs."""
    fields = {
        "index": 0, "name": "slow [web]", "scenario": "latency", "faults": [], "durationSeconds": 0.0,
        "delayBeforeSeconds": 0.0, "continueOnFailure": False, "status": "running", "runs": msgspec.to_builtins(runs),
    }  # fmt: skip
    return msgspec.convert({**fields, **more}, StepView)


def task(*runs: RunView, **more: Any) -> TaskView:
    """A task of one step with these runs, or of `steps`."""
    fields = {
        "id": "t", "name": "t", "description": "", "mode": "parallel", "status": "running", "final": None,
        "verdict": None, "reason": "", "targets": [], "maxNodes": 1, "disarmed": [], "submittedMs": 0, "startedMs": 0,
        "recoveringMs": 0,
        "endedMs": 0, "deadlineMs": 0, "stepCount": 1, "currentStep": 1, "progress": 0.5, "nowMs": 0,
        "steps": [step(*runs)],
    }  # fmt: skip
    return msgspec.convert(msgspec.to_builtins({**fields, **more}), TaskView)
