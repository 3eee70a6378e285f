"""The `hooks` of an experiment: actions that run before its first fault or after its last one."""

from __future__ import annotations

from typing import Annotated, Any, Literal

from msgspec import Meta

from raftchaos.model.schema.base import UNIQUE_ITEMS, SpecModel
from raftchaos.model.schema.values import StepName


class Hook(SpecModel):
    """An HTTP request or a command. `parameters` and `expect` are the same as for a probe of that type."""

    name: Annotated[StepName, "Name of the hook, unique in the orchestration."]
    at: Annotated[
        list[Literal["start", "end"]],
        Meta(min_length=1),
        UNIQUE_ITEMS,
        "When: start (before the first fault, which waits for it), end (after the last one is reverted and the "
        "service was watched), or both.",
    ]
    type: Annotated[Literal["http", "command"], "What is done, see [probes.md](probes.md)."]
    parameters: Annotated[dict[str, Any], "As those of a probe of this type."] = {}
    expect: Annotated[dict[str, Any], "What counts as success, as in a probe."] = {}
    timeout_seconds: Annotated[
        float, Meta(gt=0, le=60), "How long one attempt may take, in seconds, above 0, at most 60; default 10."
    ] = 10.0
