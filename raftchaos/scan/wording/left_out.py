"""Words the operations that a scan leaves out, with one line for each cause."""

from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence

from raftchaos.common.text import format_names
from raftchaos.scan.results.scan_result import SkippedRequest
from raftchaos.scan.wording.sentences import without_backticks


def describe_left_out(
    skipped: Iterable[SkippedRequest], explain: Callable[[SkippedRequest], str], *, is_brief: bool
) -> list[str]:
    """Return a line for each reason, which also names the operations that only depend on those with that reason.

    Args:
        explain: Returns the clause that says why a request is left out.
        is_brief: Whether long lists of names are shortened.
    """
    entries = {entry.request: entry for entry in skipped}
    names: defaultdict[str, list[str]] = defaultdict(list)
    dependents: defaultdict[str, list[str]] = defaultdict(list)
    for entry in entries.values():
        if entry.cause is None:
            names[explain(entry)].append(entry.request)
        elif entry.cause in entries:
            dependents[explain(entries[entry.cause])].append(entry.request)
        else:  # The user has not selected that operation.
            names[f"it needs {without_backticks(entry.cause)}, which does not work"].append(entry.request)
    lines = []
    for explanation, requests in names.items():
        is_single = len(requests) == 1
        line = f"{_join(requests, is_brief)}{':' if is_single else ', each because'} {explanation}."
        if explanation in dependents:
            pronoun = "it" if is_single else "them"
            line += f" Without {pronoun}, the scan cannot send {_join(dependents[explanation], is_brief)}."
        lines.append(line)
    return lines


def _join(names: Sequence[str], is_brief: bool) -> str:
    return without_backticks(format_names(names) if is_brief else ", ".join(names))
