"""The `hooks` of an experiment: actions that run before its first fault or after its last one."""

from __future__ import annotations

from typing import Annotated, Any, Literal

from msgspec import Meta

from raftchaos.model.schema.base import UNIQUE_ITEMS, SpecModel
from raftchaos.model.schema.values import StepName


class Hook(SpecModel):
    """An HTTP request or a command. `parameters` and `expect` are the same as for a probe of that type."""

    name: Annotated[StepName, "Name of the hook, unique within the experiment."]
    at: Annotated[
        list[Literal["start", "end"]],
        Meta(min_length=1),
        UNIQUE_ITEMS,
        "When the hook runs: start (before the first fault, which waits for the hook), end (after the last fault is "
        "reverted and the service's recovery has been observed), or both.",
    ]
    type: Annotated[Literal["http", "command"], "Type of the action: http or command. See [probes.md](probes.md)."]
    parameters: Annotated[dict[str, Any], "The same parameters as for a probe of this type."] = {}
    expect: Annotated[dict[str, Any], "The result that counts as success, as for a probe of this type."] = {}
    timeout_seconds: Annotated[
        float, Meta(gt=0, le=60), "Time limit for one attempt, in seconds, above 0, at most 60; default 10."
    ] = 10.0
