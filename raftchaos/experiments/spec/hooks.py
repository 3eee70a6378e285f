"""The `hooks` of an experiment: actions that run before its first fault or after its last one.

A hook is declared like a probe.
"""

from typing import Annotated, Any, Literal

from msgspec import Meta

from raftchaos.common.schema.base import UNIQUE_ITEMS, SpecModel
from raftchaos.common.schema.values import StepName
from raftchaos.probes.catalog import ActionName


class Hook(SpecModel):
    """An HTTP request or a command. `parameters` and `expect` are the same as for a probe of that type."""

    name: Annotated[StepName, "Name of the hook, unique within the experiment."]
    at: Annotated[
        list[Literal["start", "end"]],
        Meta(min_length=1),
        UNIQUE_ITEMS,
        "When the hook runs: start (the first fault is not injected until the hook has finished), end (after the last "
        "fault is "
        "reverted and the service's recovery has been observed), or both.",
    ]
    type: Annotated[ActionName, "Type of the action: http or command. See [probes.md](probes.md)."]
    parameters: Annotated[dict[str, Any], "The same parameters as for a probe of this type."] = {}
    expect: Annotated[dict[str, Any], "The result that counts as success, as for a probe of this type."] = {}
    timeout_seconds: Annotated[
        float, Meta(gt=0, le=60), "Time limit for one attempt, in seconds, above 0, at most 60; default 10."
    ] = 10.0
