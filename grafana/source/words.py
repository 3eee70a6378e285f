"""Display texts and colors for the values of metrics."""

from typing import Final

from grafana.source.panels import BLUE, GREEN, GREY, RED, YELLOW
from grafana.source.queries import selector
from raftchaos.monitoring.metrics.catalog.orchestration import CELL_RESULTS

ValueTexts = dict[str, tuple[str, str]]

YES_IS_GOOD: Final[ValueTexts] = {"0": ("no", RED), "1": ("yes", GREEN)}
YES_IS_BAD: Final[ValueTexts] = {"0": ("no", GREEN), "1": ("yes", RED)}
LEADS: Final[ValueTexts] = {"0": ("follows", GREY), "1": ("leads", GREEN)}
NODE: Final[ValueTexts] = {"1": ("active", GREEN), "2": ("degraded", YELLOW), "3": ("failed", RED)}
TASK: Final[ValueTexts] = {
    "1": ("awaitingApproval", GREY),
    "2": ("pending", GREY),
    "3": ("running", BLUE),
    "4": ("paused", YELLOW),
    "5": ("reverting", "purple"),
    "6": ("recovering", "light-blue"),
    "7": ("completed", GREEN),
    "8": ("failed", RED),
    "9": ("aborted", RED),
    "10": ("cancelled", GREY),
    "11": ("halted", "orange"),
    "12": ("revertFailed", "dark-red"),
}


RESULTS: Final = {
    "passed": GREEN,
    "observed": BLUE,
    "failed": RED,
    "aborted": RED,
    "inconclusive": YELLOW,
    "halted": "orange",
    "revertFailed": "dark-red",
}
"""The colours of the results of a task."""

RESULTS_NOTE: Final = (
    "An experiment that did not complete counts by its status, whatever its verdict: "
    "one that a failing probe has stopped counts as aborted."
)
HEALTH_NOTE: Final = "A node without traffic, or in its first seconds, has the score of its host alone."

STATUSES: Final = {text: color for texts in (NODE, TASK) for text, color in texts.values()}
"""The colours of the statuses of nodes and tasks."""

_CELL_TEXTS: Final = {
    "failed": ("✕ failed", RED),
    "weaker": ("! weaker", YELLOW),
    "accepted": ("accepted", GREY),
    "couldNotTell": ("! inconclusive", YELLOW),
    "notRun": ("not run", GREY),
    "outdated": ("outdated", GREY),
    "gone": ("! gone", YELLOW),
    "passed": ("✓ passed", GREEN),
    "doesNotApply": ("n/a", GREY),
}
CELLS: Final = {str(code): _CELL_TEXTS[result] for code, result in enumerate(CELL_RESULTS)}
"""The text and the color of each value of `raftchaos_suite_cell_result`."""

STEPS: Final = {"waiting": GREY, "running": BLUE, "succeeded": GREEN, "failed": RED, "skipped": YELLOW}
HTTP_STATUSES: Final = {"1xx": GREY, "2xx": GREEN, "3xx": BLUE, "4xx": YELLOW, "5xx": RED, "broken": "dark-red"}


def state_number(metric: str, label: str, texts: ValueTexts, key: str, **labels: str) -> str:
    """Convert an enum gauge (0 or 1 per state) into the state's number in `texts`, for each `key`.

    If peers briefly disagree, the largest number wins, which is the later or worse state.
    """
    terms = (f"{number} * {selector(metric, **{label: name}, **labels)}" for number, (name, _) in texts.items())
    return f"max by ({key}) ({' or '.join(terms)})"


def node_states() -> str:
    """Return the query for each node's status, numbered as in `NODE`."""
    return state_number("raftchaos_node_status", "status", NODE, "node", node="~$node")


def task_states() -> str:
    """Return the query for each task's status, numbered as in `TASK`."""
    return state_number("raftchaos_task_status", "status", TASK, "task", task="~$task")
