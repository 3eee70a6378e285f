"""Finds out whether a judgment rests on the classifier's guess about a table, and which names the user has mistyped.

Checks are pure, so a trial can be judged again as if the user had contradicted the guess. If the judgment then changes,
it rests on the guess. No check has to keep track of that.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace

from raftchaos.proxy.results.calls import Call
from raftchaos.scan.checks.framework.check import Judgment, Weakness
from raftchaos.scan.history.classifier import tables_used_by, tables_written_by
from raftchaos.scan.history.transactions import may_write
from raftchaos.scan.model.cases import NotTested
from raftchaos.scan.model.roles import Basis, Classification, Role, TableGuess, TableOverrides, selects
from raftchaos.scan.results.progress import TableNotFound
from raftchaos.scan.wording.sentences import describe_guess


def with_guess(
    judgment: Judgment,
    tables: Iterable[tuple[str, Classification]],
    overrides: TableOverrides,
    judge_with: Callable[[TableOverrides], Judgment],
) -> Judgment:
    """Return a judgment with the guess on which it rests, if there is one.

    That is the case if the opposite guess would remove a weakness, change its severity, or turn a note into one.

    Args:
        tables: The table and the classification of each write that the trial concerns.
        overrides: The user's own options.
        judge_with: Judges the trial again, with other options.
    """
    if not isinstance(judgment, Weakness | NotTested):
        return judgment

    def changes_judgment(guess: TableGuess) -> bool:
        other = judge_with(overrides.contradicting(guess))
        if isinstance(judgment, Weakness) and isinstance(other, Weakness):
            return other.severity != judgment.severity
        return isinstance(judgment, Weakness) or isinstance(other, Weakness)

    roles = {name: each.role for name, each in tables if each.basis is Basis.GUESS}
    for is_data in (False, True) if isinstance(judgment, Weakness) else (False,):
        names = tuple(name for name, role in roles.items() if (role is Role.DATA) == is_data)
        if not names or not changes_judgment(TableGuess(names, is_data)):
            continue
        decisive_names = tuple(name for name in names if changes_judgment(TableGuess((name,), is_data)))
        guess = TableGuess(decisive_names or names, is_data)
        if isinstance(judgment, Weakness):
            return replace(judgment, guess=guess)
        return replace(judgment, explanation=f"{judgment.explanation}. {describe_guess(guess)}")
    return judgment


def unknown_tables(overrides: TableOverrides, calls: Sequence[Call]) -> Iterable[TableNotFound]:
    """Yield an event for each pattern of the user that names neither a table nor a written column of some calls."""
    tables = {table for call in filter(may_write, calls) for table in tables_written_by(call)} | tables_used_by(calls)
    columns = {(change.table, each.column) for call in calls for change in call.changes for each in change.assignments}
    for pattern in (*overrides.data, *overrides.logs):
        if not any(selects(pattern, table) for table in tables) and not any(
            selects(pattern, *each) for each in columns
        ):
            yield TableNotFound(pattern, pattern in overrides.data, tuple(sorted(tables - {""})))
