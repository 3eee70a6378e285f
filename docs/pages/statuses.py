"""docs/statuses.md: the life cycles of tasks and runs, drawn from the tables that `apply` obeys."""

from __future__ import annotations

from collections.abc import Iterable

from raftchaos.core.apply.transitions import RUN_TRANSITIONS, TASK_TRANSITIONS, RunTransition, TaskTransition


def statuses_page() -> str:
    """The page."""
    return f"""# Statuses

This page is generated (`make pages`); do not edit it. Each arrow names the commands of the log that cause it.

## A task

{_diagram(TASK_TRANSITIONS)}

## A run

A run of a one-shot step (such as `process_kill`) ends as `done` and is never retried.

{_diagram(RUN_TRANSITIONS)}
"""


def _diagram(moves: Iterable[RunTransition | TaskTransition]) -> str:
    """One arrow for each pair of statuses, its causes in the order of the table; ends where no arrow leaves."""
    arrows: dict[tuple[str, str], list[str]] = {}
    for move in moves:
        arrows.setdefault((str(move.before or "[*]"), str(move.after)), []).append(move.cause)
    leaving = {before for before, _ in arrows}
    ends = dict.fromkeys(after for _, after in arrows if after not in leaving)
    lines = [f"    {before} --> {after}: {', '.join(causes)}" for (before, after), causes in arrows.items()]
    lines += [f"    {end} --> [*]" for end in ends]
    return "\n".join(["```mermaid", "stateDiagram-v2", *lines, "```"])
