"""The output of `--dry-run`: where an experiment would inject its faults, and whether it would be accepted."""

lazy from rich.console import RenderableType

from raftchaos.cli.views.output import escape, format_duration, table
from raftchaos.cli.views.task import conditions_part, disabled_safeguards_part, mode_suffix, pods_part
from raftchaos.verdicts.report.text import format_fault
lazy from raftchaos.verdicts.results.tasks import PlannedMetricProbe, PreviewResponse

ANY_NODE = "*"
"""The placeholder node of a run that is assigned to whichever node claims it first."""


def preview_parts(preview: PreviewResponse) -> list[RenderableType]:
    """Return the lines and tables that describe a preview."""
    parts: list[RenderableType] = [
        f"[bold]{escape(preview.name)}[/]{mode_suffix(preview)}, not submitted",
        f"runs on {escape(', '.join(preview.targets) or 'no node')}; {_format_limits(preview)}",
    ]
    stages = (f"stage {number} on {', '.join(nodes)}" for number, nodes in enumerate(preview.stages, start=1))
    parts += [escape(stage) for stage in stages]
    parts += disabled_safeguards_part(preview)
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
        activities_by_node = step.actions
        for node, activities in activities_by_node.items():
            parts.append(f"{escape(step.name)} on {escape(node)}: {escape(activities)}")
    for redirect in preview.redirects:
        parts += [escape(f"before the baseline on {node}: {action}") for node, action in redirect.items()]
    for load in preview.load:
        rate_and_target = f"{load.requests_per_second:g} requests per second, {load.target}"
        parts.append(escape(f"load {load.name}, from {', '.join(load.nodes) or 'no node'}: {rate_and_target}"))
    for probe in preview.metric_probes:
        parts += _metric_probe_parts(probe, max(step.duration_seconds for step in preview.steps))
    for refusal in preview.refusals:
        hint = f" ({escape(refusal.hint)})" if refusal.hint else ""
        parts.append(f"[red]would be refused:[/] {escape(refusal.error)}{hint}")
    if preview.accepted:
        nodes_were_checked = preview.checked_by_nodes
        caveat = "" if nodes_were_checked else " if the nodes can run it, which only an operator can check"
        parts.append(f"[green]would be accepted[/]{caveat}")
    return parts


def _metric_probe_parts(probe: PlannedMetricProbe, longest_step_seconds: float) -> list[RenderableType]:
    """Describe how the results of a `prometheus` probe lag, and what that means for the verdict and for an abort."""
    subject = escape(f"probe {probe.name}")
    if probe.interval_seconds is None:
        detail = escape(f"asked from {probe.asked_from}: {probe.failure}")
        return [f"[yellow]{subject}: its lag is unknown;[/] {detail}"]
    window = f", each over a window of {probe.window_seconds:g} s" if probe.window_seconds else ""
    age = f"the latest is {probe.age_seconds:.0f} s old"
    parts: list[RenderableType] = [f"{subject}: a new sample every {probe.interval_seconds:g} s{window}; {age}"]
    if probe.window_seconds:
        parts.append(
            f"{subject}: the verdict waits for a scrape after each step, and a recovery takes a window to show"
        )
    if (delay_seconds := probe.max_abort_delay_seconds) is not None:
        too_late = ", so the step may be over by then" if delay_seconds >= longest_step_seconds else ""
        parts.append(f"{subject}: an abort can come up to {delay_seconds:.0f} s after the limit is broken{too_late}")
    if probe.failure:
        parts.append(f"[yellow]{subject} is out of range now:[/] {escape(probe.failure)}")
    if probe.too_coarse:
        parts.append(f"[yellow]inconclusive at best, because the metrics are too coarse:[/] {escape(probe.too_coarse)}")
    return parts


def _format_limits(preview: PreviewResponse) -> str:
    """Describe how many nodes may have faults at once, and when the experiment ends at the latest."""
    bounds = preview.limits
    settings = {"maxNodes": bounds.max_nodes, "maxPercent": bounds.max_percent}
    configured = ", ".join(f"{key} {limit}" for key, limit in settings.items() if limit)
    detail = f" ({configured})" if configured else ""
    nodes_per_step = preview.max_concurrent_nodes
    max_concurrent = min(bounds.effective_max_nodes, nodes_per_step or bounds.effective_max_nodes)
    deadline = f"ends after {format_duration(preview.deadline_seconds)} at the latest"
    if bounds.active_nodes > 1:
        return f"faults on at most {max_concurrent} of {bounds.active_nodes} nodes at once{detail}; {deadline}"
    return deadline
