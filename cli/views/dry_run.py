"""The output of `--dry-run`: where an experiment would inject its faults, and whether it would be accepted.

A *run* is one step of an experiment on one node, and a *load* is traffic that raftchaos itself sends to the service.

An *exploration* is an experiment that searches for the faults that break a service. For an exploration, a dry run also
submits an *observation*: a short experiment that watches the traffic without any fault.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from raftchaos import limits
from raftchaos.cli.runner import submit_and_wait
from raftchaos.cli.views.output import escape, format_duration, print_note, table
from raftchaos.cli.views.task import conditions_part, disabled_safety_nets_part, mode_suffix, pods_part, search_parts
from raftchaos.model.explanations import explain_verdict
from raftchaos.model.faults.proxy import EXPLORE
from raftchaos.report.text import format_fault

if TYPE_CHECKING:
    from rich.console import RenderableType

    from raftchaos.client import Client
    from raftchaos.model.api.tasks import PreviewAnswer, TaskView
    from raftchaos.model.loader import Document

ANY_NODE = "*"
"""The placeholder node of a run that is assigned to whichever node claims it first."""
# An observation normally ends long before this. It takes longer only if other tasks are using the same proxies.
_OBSERVATION_TIMEOUT_SECONDS = 150.0


async def observe_traffic(
    client: Client, experiments: Sequence[Document], previews: Sequence[PreviewAnswer]
) -> dict[str, TaskView]:
    """Run an observation for each exploration that would be accepted, one after another.

    Returns the finished observations, keyed by the name of the exploration. If the command is interrupted, the running
    observation is canceled.
    """
    observations = {}
    for document, preview in zip(experiments, previews, strict=True):
        if not (preview.accepted and any(step.scenario == EXPLORE for step in preview.steps)):
            continue
        # `preview.asked` says whether the nodes were asked if they can run the experiment. They are asked only if the
        # user has the "operator" role.
        nodes_were_checked = preview.asked
        if not nodes_were_checked or (document.data["spec"].get("safety") or {}).get("requireApproval"):
            requirement = "an approval" if nodes_were_checked else "the role operator"
            print_note(
                f"note: {document.name} cannot observe the traffic: observing runs as a task, which needs {requirement}"
            )
            continue
        with_load = ", with its load" if preview.load else ""
        print_note(f"{document.name}: observing traffic for up to a minute without any fault{with_load}")
        (observations[preview.name],) = await submit_and_wait(
            client, _submit_observation(client, document), _OBSERVATION_TIMEOUT_SECONDS, []
        )
    return observations


async def _submit_observation(client: Client, exploration: Document) -> list[TaskView]:
    """Submit an observation under a name of its own, so that it is not mistaken for the exploration in lookups."""
    source = exploration.source_data
    spec = {name: value for name, value in source["spec"].items() if name != "schedule"}
    spec["explore"] = {**exploration.data["spec"]["explore"], "lookOnly": True}
    metadata = {**source["metadata"], "name": f"look-{exploration.name}"[: limits.MAX_NAME_LENGTH].rstrip("-")}
    return [await client.submit({**source, "metadata": metadata, "spec": spec})]


def preview_parts(preview: PreviewAnswer, observation: TaskView | None = None) -> list[RenderableType]:
    """Return the lines and tables that describe a preview, including the results of an exploration's observation."""
    parts: list[RenderableType] = [
        f"[bold]{escape(preview.name)}[/]{mode_suffix(preview)}, not submitted",
        f"runs on {escape(', '.join(preview.targets) or 'no node')}; {_format_limits(preview)}",
    ]
    stages = (f"stage {number} on {', '.join(nodes)}" for number, nodes in enumerate(preview.stages, start=1))
    parts += [escape(stage) for stage in stages]
    parts += disabled_safety_nets_part(preview)
    rows = table("step", "faults", "delay", "seconds", "runs on", right=["delay", "seconds"])
    for step in preview.steps:
        nodes = [run.node for run in step.runs if run.node != ANY_NODE]
        unassigned_count = len(step.runs) - len(nodes)
        if unassigned_count:
            nodes.append(f"the first {unassigned_count} available" if unassigned_count > 1 else "the first available")
        rows.add_row(
            escape(step.name),
            escape("; ".join(format_fault(fault) for fault in step.faults)),
            f"{step.delay_before_seconds:g}",
            f"{step.duration_seconds:g}",
            escape(", ".join(nodes)),
        )
    parts.append(rows)
    parts += pods_part(preview.steps) + conditions_part(preview.steps)
    for step in preview.steps:
        # `step.deeds` describes what the step would do on each node, such as which processes it would affect.
        activities_by_node = step.deeds
        for node, activities in activities_by_node.items():
            parts.append(f"{escape(step.name)} on {escape(node)}: {escape(activities)}")
    for load in preview.load:
        rate_and_target = f"{load.requests_per_second:g} requests per second, {load.target}"
        parts.append(escape(f"load {load.name}, from {', '.join(load.nodes) or 'no node'}: {rate_and_target}"))
    if observation:
        parts += _observation_parts(observation, preview.deadline_seconds)
    for refusal in preview.refusals:
        hint = f" ({escape(refusal.hint)})" if refusal.hint else ""
        parts.append(f"[red]would be refused:[/] {escape(refusal.error)}{hint}")
    if preview.accepted:
        # `preview.asked` says whether the nodes were asked if they can run the experiment.
        nodes_were_checked = preview.asked
        caveat = "" if nodes_were_checked else " if the nodes can run it, which only an operator can check"
        parts.append(f"[green]would be accepted[/]{caveat}")
    return parts


def _observation_parts(observation: TaskView, deadline_seconds: float) -> list[RenderableType]:
    if observation.findings is None or not observation.started_ms:
        return [f"[yellow]it could not observe the traffic:[/] {escape(explain_verdict(observation))}"]
    parts = search_parts(observation)
    if (observation.findings.remaining_seconds or 0) > deadline_seconds:
        parts.append(
            "[yellow]that is longer than its deadline:[/] raise `deadlineSeconds`, or search fewer proxies or faults"
        )
    return parts


def _format_limits(preview: PreviewAnswer) -> str:
    """Describe how many nodes may have faults at once, and when the experiment ends at the latest."""
    bounds = preview.limits
    settings = {"maxNodes": bounds.max_nodes, "maxPercent": bounds.max_percent}
    configured = ", ".join(f"{key} {limit}" for key, limit in settings.items() if limit)
    detail = f" ({configured})" if configured else ""
    # `takers` is the number of nodes on which a step runs at a time. `at_once` is the number that the limits allow.
    nodes_per_step = preview.takers
    max_concurrent = min(bounds.at_once, nodes_per_step or bounds.at_once)
    deadline = f"ends after {format_duration(preview.deadline_seconds)} at the latest"
    if bounds.active_nodes > 1:
        return f"faults on at most {max_concurrent} of {bounds.active_nodes} nodes at once{detail}; {deadline}"
    return deadline
