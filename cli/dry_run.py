"""How a preview is shown: which nodes and runs an orchestration would touch now, and whether it would be accepted."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from raftchaos import limits
from raftchaos.cli.output import plain, roughly, say, table
from raftchaos.cli.task_view import conditions_part, disarmed_part, mode_of, pods_part, search_parts
from raftchaos.cli.waiting import see_through
from raftchaos.model.explained import verdict_words
from raftchaos.model.proxy_faults import EXPLORE
from raftchaos.report.words import given

if TYPE_CHECKING:
    from rich.console import RenderableType

    from raftchaos.client import Client
    from raftchaos.model.api.tasks import PreviewAnswer, TaskView
    from raftchaos.model.loading import Document

ANYBODY = "*"
_PATIENCE = 150.0  # seconds: a look ends by itself well before, unless other tasks keep its proxies


async def look_at_searches(
    client: Client, chosen: Sequence[Document], previews: Sequence[PreviewAnswer]
) -> dict[str, TaskView]:
    """Lets each search that would be accepted look at the traffic, one after another: a task without any fault, which
    ends with this command. Returns these tasks by the names of the searches."""
    looks = {}
    for document, preview in zip(chosen, previews, strict=True):
        if not (preview.accepted and any(step.scenario == EXPLORE for step in preview.steps)):
            continue
        if not preview.asked or (document.data["spec"].get("safety") or {}).get("requireApproval"):
            needs = "an approval" if preview.asked else "the role operator"
            say(f"note: {document.name} does not look at the traffic: that is a task, which needs {needs}")
            continue
        say(f"{document.name}: looking for up to a minute without any fault{', with its load' * bool(preview.load)}")
        (looks[preview.name],) = await see_through(client, _look(client, document), _PATIENCE, [])
    return looks


async def _look(client: Client, search: Document) -> list[TaskView]:
    """Under a name of its own, so that the name of the search still means its last real task."""
    written = search.written
    spec = {name: value for name, value in written["spec"].items() if name != "schedule"}
    spec["explore"] = {**search.data["spec"]["explore"], "lookOnly": True}
    metadata = {**written["metadata"], "name": f"look-{search.name}"[: limits.NAME].rstrip("-")}
    return [await client.submit({**written, "metadata": metadata, "spec": spec})]


def preview_parts(preview: PreviewAnswer, look: TaskView | None = None) -> list[RenderableType]:
    """A preview for people, with what the `look` of a search has seen. The experiment itself was not submitted."""
    parts: list[RenderableType] = [
        f"[bold]{plain(preview.name)}[/]{mode_of(preview)}, not submitted",
        f"runs on {plain(', '.join(preview.targets) or 'no node')}; {_limits(preview)}",
    ]
    stages = (f"stage {place} on {', '.join(nodes)}" for place, nodes in enumerate(preview.stages, start=1))
    parts += [plain(stage) for stage in stages]
    parts += disarmed_part(preview)
    rows = table("step", "faults", "delay", "seconds", "runs on", right=["delay", "seconds"])
    for step in preview.steps:
        nodes = [run.node for run in step.runs if run.node != ANYBODY]
        offered = len(step.runs) - len(nodes)
        nodes += [f"the first {offered} to ask" if offered > 1 else "the first to ask"] if offered else []
        rows.add_row(
            plain(step.name),
            plain("; ".join(given(fault) for fault in step.faults)),
            f"{step.delay_before_seconds:g}",
            f"{step.duration_seconds:g}",
            plain(", ".join(nodes)),
        )
    parts.append(rows)
    parts += pods_part(preview.steps) + conditions_part(preview.steps)
    for step in preview.steps:
        for node, deeds in step.deeds.items():
            parts.append(f"{plain(step.name)} on {plain(node)}: {plain(deeds)}")
    for load in preview.load:
        sent = f"{load.requests_per_second:g} requests a second, {load.target}"
        parts.append(plain(f"load {load.name}, from {', '.join(load.nodes) or 'no node'}: {sent}"))
    parts += _look_parts(look, preview.deadline_seconds) if look else []
    for refusal in preview.refusals:
        hint = f" ({plain(refusal.hint)})" if refusal.hint else ""
        parts.append(f"[red]would be refused:[/] {plain(refusal.error)}{hint}")
    if preview.accepted:
        unknown = "" if preview.asked else " if the nodes can run it, which only an operator can check"
        parts.append(f"[green]would be accepted[/]{unknown}")
    return parts


def _look_parts(look: TaskView, deadline_seconds: float) -> list[RenderableType]:
    if look.findings is None or not look.started_ms:
        return [f"[yellow]it could not look at the traffic:[/] {plain(verdict_words(look))}"]
    late = (look.findings.remaining_seconds or 0) > deadline_seconds
    told = "[yellow]that is longer than its deadline:[/] raise `deadlineSeconds`, or search fewer proxies or faults"
    return [*search_parts(look), *[told] * late]


def _limits(preview: PreviewAnswer) -> str:
    bounds = preview.limits
    given = {"maxNodes": bounds.max_nodes, "maxPercent": bounds.max_percent}
    said = ", ".join(f"{key} {most}" for key, most in given.items() if most)
    at_once = min(bounds.at_once, preview.takers or bounds.at_once)
    nodes = f"faults on at most {at_once} of {bounds.active_nodes} nodes at once{said and f' ({said})'}; "
    return f"{nodes if bounds.active_nodes > 1 else ''}ends after {roughly(preview.deadline_seconds)} at the latest"
