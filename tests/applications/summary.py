"""Add up the grades, compare them with the targets, and put results into words."""

from __future__ import annotations

import collections
from collections.abc import Sequence
from dataclasses import dataclass

from tests.applications.runner import Result
from tests.applications.truth import Grade, Verdict

MIN_RIGHT_SHARE = 0.98
MAX_NEEDLESSLY_INCONCLUSIVE_SHARE = 0.10


@dataclass(frozen=True)
class Summary:
    """The figures of one run of the suite. A verdict on a borderline truth counts only if it is not acceptable."""

    experiments: int
    borderline: int
    false_passed: int
    false_failed: int
    decided: int
    """The number of counted verdicts that are *passed* or *failed*."""
    right_share: float
    """The share of right verdicts among the decided ones."""
    needlessly_inconclusive: int
    needlessly_inconclusive_share: float

    def meets_targets(self, *, busy: bool) -> bool:
        """Return whether the verdicts are good enough. On a busy machine, they may be inconclusive but never wrong."""
        if busy:
            return self.false_passed + self.false_failed == 0
        return (
            self.false_passed == 0
            and self.right_share >= MIN_RIGHT_SHARE
            and self.needlessly_inconclusive_share <= MAX_NEEDLESSLY_INCONCLUSIVE_SHARE
        )


def summarize(results: Sequence[Result]) -> Summary:
    """Count the grades of the results."""
    grades = collections.Counter(result.grade for result in results)
    counted = [result for result in results if result.grade is not Grade.BORDERLINE]
    decided = [result for result in counted if result.verdict is not Verdict.INCONCLUSIVE]
    wrong = grades[Grade.FALSE_PASSED] + grades[Grade.FALSE_FAILED]
    return Summary(
        experiments=len(results),
        borderline=grades[Grade.BORDERLINE],
        false_passed=grades[Grade.FALSE_PASSED],
        false_failed=grades[Grade.FALSE_FAILED],
        decided=len(decided),
        right_share=1 - wrong / max(len(decided), 1),
        needlessly_inconclusive=grades[Grade.NEEDLESSLY_INCONCLUSIVE],
        needlessly_inconclusive_share=grades[Grade.NEEDLESSLY_INCONCLUSIVE] / max(len(counted), 1),
    )


def describe_result(result: Result) -> str:
    """Return one line for a right verdict, and add the evidence of both sides for any other."""
    grade = result.grade if result.grade in (Grade.RIGHT, Grade.BORDERLINE) else result.grade.upper()
    name = f"{result.application}/{result.experiment}"
    lines = [f"{name:<58} {result.verdict:<12} truth: {' or '.join(result.truth):<12} {grade} ({result.seconds:.0f} s)"]
    if result.grade is not Grade.RIGHT:
        lines.append(f"    raftchaos: {result.reason}")
        lines += [f'    client, page "{page}": {evidence}' for page, evidence in result.pages.items()]
        lines.append(f"    wrong responses: {result.problems}; duplicate rows: {result.duplicate_rows}")
    return "\n".join(lines)


def describe_summary(summary: Summary) -> str:
    """Return the figures with their targets."""
    return (
        f"{summary.experiments} experiments, of which {summary.borderline} were borderline and are not counted\n"
        f"false passed: {summary.false_passed} (target: 0)\n"
        f"false failed: {summary.false_failed}\n"
        f"right: {summary.right_share:.1%} of {summary.decided} decided verdicts "
        f"(target: at least {MIN_RIGHT_SHARE:.0%})\n"
        f"needlessly inconclusive: {summary.needlessly_inconclusive}, or {summary.needlessly_inconclusive_share:.1%} "
        f"(target: at most {MAX_NEEDLESSLY_INCONCLUSIVE_SHARE:.0%})"
    )
