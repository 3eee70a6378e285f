"""Words which steps of the user's flows have got no faults of their own, and which flow stands for them."""

from collections import defaultdict
from collections.abc import Sequence

from raftchaos.reports.text import count_of
from raftchaos.scan.results.scan_result import ScannedRequest
from raftchaos.scan.wording.sentences import join_with_and, without_backticks


def count_steps_without_faults(requests: Sequence[ScannedRequest]) -> str:
    """Return a short sentence for the ending, or an empty string if each step has got its own faults."""
    phrases = []
    if shared_count := sum(request.same_as is not None for request in requests):
        phrases.append(count_of(shared_count, "repeated step"))
    if set_up_count := sum(request.is_set_up for request in requests):
        phrases.append(count_of(set_up_count, "set-up step"))
    return f"That leaves out {join_with_and(phrases)}." if phrases else ""


def describe_shared_steps(requests: Sequence[ScannedRequest]) -> list[str]:
    """Return sentences that name each shared step, and the flow in which it gets its faults."""
    flows = {request.name: request.flow for request in requests}
    steps_by_flows: defaultdict[tuple[str | None, str | None], list[str]] = defaultdict(list)
    for request in requests:
        if request.same_as is not None:
            steps_by_flows[request.flow, flows.get(request.same_as)].append(f"{request.name} as {request.same_as}")
    sentences = []
    for (flow, scanned_flow), steps in steps_by_flows.items():
        place = "another shard" if scanned_flow is None else f'"{scanned_flow}"'
        sentences.append(
            f'Steps of "{flow}" that do the same in {place}, and get their faults only there: {", ".join(steps)}. '
            "Their races with other steps, and the restarts after them, belong to each flow."
        )
    return sentences


def describe_set_up_steps(requests: Sequence[ScannedRequest]) -> list[str]:
    """Return a sentence for each flow that has set-up steps. Code is enclosed in backticks."""
    steps_by_flow: defaultdict[str | None, list[str]] = defaultdict(list)
    for request in requests:
        if request.is_set_up:
            steps_by_flow[request.flow].append(request.name)
    return [
        without_backticks(f'{", ".join(steps)} of "{flow}"') + ": no faults and no races, because of `--set-up`."
        for flow, steps in steps_by_flow.items()
    ]
