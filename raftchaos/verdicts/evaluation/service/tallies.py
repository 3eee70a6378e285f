"""The requests of an instance second by second, with the baseline and the rules of its judgment."""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from raftchaos.experiments.probe_summaries import RequestCounts
from raftchaos.verdicts.evaluation.service import answers, content, exposure
from raftchaos.verdicts.evaluation.service.judge import choose_baseline
from raftchaos.verdicts.evaluation.service.records import Expectations, FaultPeriod, Second


class SecondTally(NamedTuple):
    """The requests of the second that ended at `end_ms`."""

    end_ms: int
    requests: RequestCounts
    longest_wait_ms: int | None
    is_bad: bool
    """Whether the answers were worse than usual, or the instance had no process."""
    is_exposed: bool
    """Whether the second is one of those whose requests the judgment adds up."""


def tally_seconds(
    seconds: Sequence[Second], faults: Sequence[FaultPeriod], expectations: Expectations
) -> Iterator[SecondTally]:
    """Yield a tally for each record that the task has made itself. The arguments are those of `judge_service`."""
    baseline = choose_baseline(seconds, faults, expectations)
    routes = {} if baseline is None else baseline.routes
    exposed = exposure.exposed_seconds(seconds, faults) if faults and baseline is not None else ()
    exposed_ends_ms = {second.end_ms for second in exposed}
    shrunken = content.count_by_second(() if baseline is None else baseline.losses)
    shrunken_ends_ms = {end_ms for _, end_ms in shrunken}
    http_ports = answers.find_http_ports(seconds)
    for second in seconds:
        if not second.activity.is_from_earlier_task:
            yield SecondTally(
                end_ms=second.end_ms,
                requests=answers.count_requests_at(http_ports, [second], routes, shrunken),
                longest_wait_ms=answers.longest_wait_ms([second], routes),
                is_bad=not second.activity.processes
                or second.end_ms in shrunken_ends_ms
                or answers.is_bad_second(second, routes),
                is_exposed=second.end_ms in exposed_ends_ms,
            )
