"""Finds out whether a judgment rests on the classifier's guess about a table, and which names the user has mistyped.

Checks are pure, so a trial can be judged again as if the user had contradicted the guess. If the judgment then changes,
it rests on the guess. No check has to keep track of that.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace

from msgspec import structs

from raftchaos.proxy.results.calls import Call
from raftchaos.scan.checks.framework.check import Judgment, Weakness
from raftchaos.scan.history.classifier import Classifier, tables_used_by, tables_written_by
from raftchaos.scan.model.cases import NotTested
from raftchaos.scan.model.roles import NO_OVERRIDES, Basis, Classification, Role, TableGuess, TableOverrides, selects
from raftchaos.scan.model.transactions import may_write
from raftchaos.scan.results.progress import TableNotFound
from raftchaos.scan.wording.sentences import describe_guess


def with_guess(
    judgment: Judgment,
    tables: Iterable[tuple[str, Classification]],
    overrides: TableOverrides,
    judge_with: Callable[[TableOverrides], Judgment],
) -> Judgment:
    """Return a judgment with the guess on which it rests, if there is one.

    A judgment rests on a guess if the opposite guess would remove a weakness, change its severity, or turn a note into
    one.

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

    candidates = _candidates(list(tables))
    for candidate in (each for each in candidates if isinstance(judgment, Weakness) or not each.is_data):
        if not candidate.tables or not changes_judgment(candidate):
            continue
        names = tuple(name for name in candidate.tables if changes_judgment(TableGuess((name,), candidate.is_data)))
        guess = structs.replace(candidate, tables=names or candidate.tables)
        if isinstance(judgment, Weakness):
            return replace(judgment, guess=guess)
        return replace(judgment, remark=". ".join(filter(None, (judgment.remark, describe_guess(guess)))))
    return judgment


def _candidates(tables: Sequence[tuple[str, Classification]]) -> list[TableGuess]:
    """Return the guesses that a judgment may rest on. A cache is read like data, so its name is worth a hint."""
    guessed = {name: each.role for name, each in tables if each.basis is Basis.GUESS}
    data = dict.fromkeys(name for name, each in tables if each == Classification(Role.DATA, Basis.EVIDENCE))
    named_like_logs = (name for name in data if Classifier(NO_OVERRIDES).classify_table(name).role.may_be_lost)
    return [
        TableGuess(tuple(name for name, role in guessed.items() if role is not Role.DATA), is_data=False),
        TableGuess(tuple(name for name, role in guessed.items() if role is Role.DATA), is_data=True),
        TableGuess(tuple(named_like_logs), is_data=True, is_against_name=True),
    ]


def unknown_tables(overrides: TableOverrides, calls: Sequence[Call]) -> Iterable[TableNotFound]:
    """Yield an event for each pattern of the user that names neither a table nor a written column of some calls."""
    tables = {table for call in filter(may_write, calls) for table in tables_written_by(call)} | tables_used_by(calls)
    columns = {(change.table, each.column) for call in calls for change in call.changes for each in change.assignments}
    for pattern in (*overrides.data, *overrides.logs):
        if not any(selects(pattern, table) for table in tables) and not any(
            selects(pattern, *each) for each in columns
        ):
            yield TableNotFound(pattern, pattern in overrides.data, tuple(sorted(tables - {""})))
