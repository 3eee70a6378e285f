"""Generate docs/reference/statuses.md: state diagrams of tasks and runs, from the state machine's transition tables."""

from collections.abc import Iterable

from raftchaos.cluster.state_machine.apply.transitions import (
    RUN_TRANSITIONS,
    TASK_TRANSITIONS,
    RunTransition,
    TaskTransition,
)


def statuses_page() -> str:
    """Return the text of the page."""
    return f"""# Statuses

This page is generated (`make pages`); do not edit it. Each arrow names the log commands that cause the transition.

## A task

{_diagram(TASK_TRANSITIONS)}

## A run

A run of a one-shot step (such as `process_kill`) ends as `done` and is never retried.

{_diagram(RUN_TRANSITIONS)}
"""


def _diagram(transitions: Iterable[RunTransition | TaskTransition]) -> str:
    """Return a Mermaid diagram with one arrow per pair of statuses. A status without exits is final."""
    arrows: dict[tuple[str, str], list[str]] = {}
    for transition in transitions:
        arrows.setdefault((str(transition.before or "[*]"), str(transition.after)), []).append(transition.cause)
    non_final = {before for before, _ in arrows}
    final_statuses = dict.fromkeys(after for _, after in arrows if after not in non_final)
    lines = [f"    {before} --> {after}: {', '.join(causes)}" for (before, after), causes in arrows.items()]
    lines += [f"    {status} --> [*]" for status in final_statuses]
    return "\n".join(["```mermaid", "stateDiagram-v2", *lines, "```"])
