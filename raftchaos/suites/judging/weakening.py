"""Decides whether a cell has become weaker: whether a fault costs clearly more than it used to, with the same verdict.

A result is compared with the cell's *baseline*, the figures of its last few ordinary results. Five samples do not give
a distribution, so the limit is a generous one instead of a test: twice the median, and more than any of the samples,
both by a margin. As in a control chart's run rule, two results in a row must exceed it.

    usual --worse--> suspected --worse in the same figure--> weaker --for long enough--> usual, with a new baseline
      ^---not worse------'----------------not worse------------'

A worse result never enters the baseline by itself, so neither an outlier nor a regression hides the next one.
"""

from collections.abc import Iterable, Sequence
from statistics import median_high
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftchaos.cluster.state.cells import MAX_PAST_FIGURES, CellHistory, StoredFigures
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.cells import CellJudgment, CellOutcome, Figure, Weakening
from raftchaos.suites.judging.compact import shown_figures, stored_figures

_FACTOR: Final = 2
"""A client that backs off exponentially needs twice as long whenever it just misses the end of a fault."""
_FAILED_REQUESTS_MARGIN: Final = 10
"""With little traffic, it is a matter of chance whether a few requests more meet the fault."""
_LOST_TIME_MARGIN_MS: Final = 1_000
"""With much traffic, a fault that is reverted a moment later fails many requests more."""
_WAIT_MARGIN_MS: Final = 3_000
"""TCP retransmits a lost request for a connection after one second, and again after two more."""
_RECOVERY_MARGIN_MS: Final = 5_000
"""Health checks, and with them the recovery, often come only every few seconds."""
MIN_WEAKER_MS: Final = 7 * 24 * 3600 * 1000
"""How long a cell counts as weaker before the new level can become its usual one, however often it runs."""


class Comparison(NamedTuple):
    """A cell's history with the figures of a further result, and whether those are worse."""

    history: CellHistory
    weakening: Weakening | None = None


def compare_figures(history: CellHistory, judgment: CellJudgment, version: str | None, ended_ms: int) -> Comparison:
    """Compare a result with the history before it.

    Args:
        version: The version of the experiment. A task without one is taken to have the known version.
    """
    if not judgment.is_conclusive:
        return Comparison(history)
    has_failed = judgment.verdict is Verdict.FAILED
    is_edited = None not in (version, history.experiment_version) and version != history.experiment_version
    history = replace(history, experiment_version=version or history.experiment_version)
    if is_edited:
        history = _with_baseline(history, ())
    # The figures of a service that has not recovered show only how long the task has waited for it.
    is_unbounded = judgment.outcome is CellOutcome.NOT_RECOVERED
    is_new_failure = has_failed and history.conclusive is not None and history.failing_since_ms is None
    if judgment.figures is None or is_unbounded or is_new_failure:
        # A failure is reported as such. The baseline stays for the release that repairs it.
        return Comparison(_with_baseline(history, history.usual_figures) if has_failed else history)
    figures = stored_figures(judgment.figures)
    if has_failed != history.are_figures_of_failures:
        # A failure cuts its task short, so its figures cannot be compared with those of a pass.
        return Comparison(replace(_with_baseline(history, (figures,)), are_figures_of_failures=has_failed))
    worse = worse_figures(figures, history.usual_figures)
    if not worse:
        return Comparison(_with_baseline(history, (*history.usual_figures, figures)))
    weakening = Weakening(worse=worse, usual=shown_figures(_typical(history.usual_figures)))
    if history.weaker_since_ms is not None:
        return _continue_weakening(history, history.weaker_since_ms, figures, weakening, ended_ms)
    confirmed = _worse_again(figures, history.weaker_figures, history.usual_figures)
    if not confirmed:
        return Comparison(replace(history, weaker_figures=(figures,)), weakening)
    return _confirm(history, figures, replace(weakening, worse=confirmed), ended_ms)


def _continue_weakening(
    history: CellHistory, since_ms: int, figures: StoredFigures, weakening: Weakening, ended_ms: int
) -> Comparison:
    """Add another worse result to a cell that is known to be weaker."""
    if _worse_again(figures, history.weaker_figures, history.weaker_figures[:-1]):
        return _confirm(history, figures, weakening, ended_ms)  # It has become weaker once more.
    weaker_figures = (*history.weaker_figures, figures)[-MAX_PAST_FIGURES:]
    if len(weaker_figures) == MAX_PAST_FIGURES and ended_ms - since_ms >= MIN_WEAKER_MS:
        return Comparison(_with_baseline(history, weaker_figures))
    return Comparison(replace(history, weaker_figures=weaker_figures), replace(weakening, is_confirmed=True))


def _confirm(history: CellHistory, figures: StoredFigures, weakening: Weakening, ended_ms: int) -> Comparison:
    history = replace(history, weaker_figures=(history.weaker_figures[-1], figures), weaker_since_ms=ended_ms)
    return Comparison(history, replace(weakening, is_confirmed=True, is_new=True))


def _with_baseline(history: CellHistory, baseline: tuple[StoredFigures, ...]) -> CellHistory:
    return replace(history, usual_figures=baseline[-MAX_PAST_FIGURES:], weaker_figures=(), weaker_since_ms=None)


def _worse_again(
    figures: StoredFigures, earlier: Sequence[StoredFigures], baseline: Sequence[StoredFigures]
) -> tuple[Figure, ...]:
    """Return the figures in which both a result and the last of the `earlier` ones are worse than a baseline."""
    worse_before = worse_figures(earlier[-1], baseline) if earlier else ()
    return tuple(figure for figure in worse_figures(figures, baseline) if figure in worse_before)


def worse_figures(figures: StoredFigures, baseline: Sequence[StoredFigures]) -> tuple[Figure, ...]:
    """Return the figures of a result that exceed their limits. One that the baseline lacks has no limit."""
    is_worse = {
        Figure.FAILED_REQUESTS: _has_more_failures(figures, baseline),
        Figure.LONGEST_WAIT: _exceeds(
            figures.longest_wait_ms, (usual.longest_wait_ms for usual in baseline), _WAIT_MARGIN_MS
        ),
        Figure.RECOVERY: _exceeds(figures.recovery_ms, (usual.recovery_ms for usual in baseline), _RECOVERY_MARGIN_MS),
    }
    return tuple(figure for figure in Figure if is_worse[figure])


def _has_more_failures(figures: StoredFigures, baseline: Sequence[StoredFigures]) -> bool:
    if not (figures.requests and figures.counted_ms):
        return False
    ms_per_request = figures.counted_ms / figures.requests
    margin_ms = max(_LOST_TIME_MARGIN_MS, _FAILED_REQUESTS_MARGIN * ms_per_request)
    return _exceeds(_lost_ms(figures), map(_lost_ms, baseline), margin_ms)


def _lost_ms(figures: StoredFigures) -> float | None:
    """Return the length of a total outage that would have failed as many requests.

    The count of failures grows with the traffic. Their share shrinks when the task lasts longer, as it does whenever
    the service is slower to recover. This product of the share and the time depends on neither.
    """
    if figures.failed_requests is None or not (figures.requests and figures.counted_ms):
        return None
    return figures.counted_ms * figures.failed_requests / figures.requests


def _exceeds(value: float | None, samples: Iterable[float | None], margin: float) -> bool:
    known = [sample for sample in samples if sample is not None]
    if value is None or not known:
        return False
    return value > max(_FACTOR * median_high(known), *known) + margin


def _typical(baseline: Sequence[StoredFigures]) -> StoredFigures:
    """Return the median of each figure. The counts of requests all come from one result, so that they fit together."""
    by_lost_ms = {_lost_ms(usual): usual for usual in baseline}
    return replace(
        by_lost_ms.get(_median(map(_lost_ms, baseline)), StoredFigures()),
        longest_wait_ms=_median(usual.longest_wait_ms for usual in baseline),
        recovery_ms=_median(usual.recovery_ms for usual in baseline),
    )


def _median[T: (int, float)](samples: Iterable[T | None]) -> T | None:
    known = [sample for sample in samples if sample is not None]
    return median_high(known) if known else None
