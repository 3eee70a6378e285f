"""Decides whether MongoDB's updates and deletions are idempotent.

The arguments are those for SQL, in `raftchaos.proxy.protocols.sql_parser.idempotence`. The reply to each of these
commands counts the documents that it has changed. See https://www.mongodb.com/docs/manual/reference/operator/update/.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Final, NamedTuple

from raftchaos.proxy.protocols.mongodb.codec import Document

_STABLE_OPERATORS: Final = frozenset(
    {"$addToSet", "$currentDate", "$max", "$min", "$pull", "$pullAll", "$set", "$setOnInsert", "$unset"}
)
_ACCUMULATING_EXPRESSIONS: Final = frozenset({"$add", "$concat", "$concatArrays", "$multiply", "$subtract"})
_MAX_COMPARISONS: Final = 2_000
"""A statement with more pairs of a tested and an updated field counts as unknown, which bounds the time."""


class Statement(NamedTuple):
    """One update or deletion."""

    query: Document
    update: Any
    """The operators, the replacement or the pipeline of an update, or None for a deletion."""
    is_single: bool
    """Whether it changes only the first document that matches."""
    upserts: bool
    sort: Document


class _FieldUpdate(NamedTuple):
    operator: str
    path: str
    argument: Any


def is_idempotent(statements: Sequence[Statement]) -> bool | None:
    """Return whether a repetition of some statements changes nothing, or None if there is no evidence for either."""
    verdicts = set(map(_verdict, statements))
    if False in verdicts and len(statements) > 1:
        # The reply has one count for all statements, so it cannot show whether a single one has found a document.
        return False if verdicts == {False} or any(map(_always_accumulates, statements)) else None
    return None if None in verdicts else False not in verdicts


def _verdict(statement: Statement) -> bool | None:
    tests = list(_tests(statement.query))
    has_id = any(path == "_id" and len(_required_values(test) or ()) == 1 for path, test in tests)
    if statement.update is None:
        return has_id or not statement.is_single
    updates = _field_updates(statement)
    if any(map(_accumulates, updates)):
        return False
    if not all(update.operator in _STABLE_OPERATORS for update in updates):
        return None
    # The operator `$` stands for the first item of an array that matches, so the document's ID does not fix it.
    chooses_item = any("$" in update.path.split(".") for update in updates)
    if not chooses_item and (has_id or not (statement.is_single or statement.upserts)):
        return True
    if len(tests) * len(updates) > _MAX_COMPARISONS:
        return None
    still_matches = [_still_matches(path, test, update) for path, test in tests for update in updates]
    if False in still_matches:  # The repetition takes the next document, or inserts another one.
        return False
    is_reordered = any(_overlap(path, update.path) for path in statement.sort for update in updates)
    is_opaque = any(path.startswith("$") and _may_read(test, updates) for path, test in tests)
    return None if None in still_matches or is_reordered or is_opaque else True


def _always_accumulates(statement: Statement) -> bool:
    updates = [] if statement.update is None else _field_updates(statement)
    is_guarded = any(_overlap(path, update.path) for path, _ in _tests(statement.query) for update in updates)
    return any(map(_accumulates, updates)) and not is_guarded


def _field_updates(statement: Statement) -> list[_FieldUpdate]:
    """Return what an update does to each field. A pipeline or a replacement is expressed by operators."""
    update = statement.update
    if isinstance(update, list):
        return [each for stage in update for each in _stage_updates(stage)]
    if not isinstance(update, dict):
        return [_FieldUpdate("", "", None)]
    if next(iter(update), "").startswith("$"):
        fields = ((operator, each) for operator, each in update.items() if isinstance(each, dict))
        return [_FieldUpdate(operator, *item) for operator, each in fields for item in each.items()]
    tested = {path.partition(".")[0] for path, _ in _tests(statement.query)}
    removed = [_FieldUpdate("$unset", field, None) for field in tested - update.keys() - {"_id"}]
    return [*(_FieldUpdate("$set", *item) for item in update.items()), *removed]


def _stage_updates(stage: object) -> Iterator[_FieldUpdate]:
    """Yield the updates of a pipeline's stage. The operator "" stands for one that is not understood."""
    fields = (stage.get("$set") or stage.get("$addFields")) if isinstance(stage, dict) else None
    for path, value in fields.items() if isinstance(fields, dict) else [("", {})]:
        if not isinstance(value, dict | list) and (value == "$$NOW" or not str(value).startswith("$")):
            yield _FieldUpdate("$set", path, value)
            continue
        operator, arguments = next(iter(value.items()), ("", None)) if isinstance(value, dict) else ("", None)
        is_accumulating = operator in _ACCUMULATING_EXPRESSIONS and isinstance(arguments, list)
        reads_itself = is_accumulating and any(_is_old_value(argument, path) for argument in arguments or ())
        yield _FieldUpdate("$inc" if reads_itself else "", path, value)


def _is_old_value(expression: object, path: str) -> bool:
    alternatives = expression.get("$ifNull") if isinstance(expression, dict) else [expression]
    return isinstance(alternatives, list) and alternatives[:1] == [f"${path}"]


def _accumulates(update: _FieldUpdate) -> bool:
    match update:
        case ("$inc", _, 0) | ("$mul", _, 0 | 1) | ("$push", _, {"$each": []}):
            return False
        case ("$inc" | "$mul" | "$pop" | "$push", _, _) | ("$bit", _, {"xor": _}):
            return True
    return False


def _tests(query: Document) -> Iterator[tuple[str, Any]]:
    """Yield the paths and tests that a document must all pass. An operator such as `$or` takes the place of a path."""
    pending = [query]
    for part in pending:
        for path, test in part.items():
            if path == "$and" and isinstance(test, list):
                pending += (each for each in test if isinstance(each, dict))
            elif isinstance(test, dict) and isinstance(item_test := test.get("$elemMatch"), dict):
                pending.append(
                    {path if key.startswith("$") else f"{path}.{key}": each for key, each in item_test.items()}
                )
            elif path != "$comment":
                yield path, test


def _may_read(alternatives: object, updates: Sequence[_FieldUpdate]) -> bool:
    """Return whether the argument of an operator such as `$or` or `$expr` may depend on an updated field."""
    if not isinstance(alternatives, list):
        return True
    paths = (path for each in alternatives if isinstance(each, dict) for path, _ in _tests(each))
    return any(path.startswith("$") or _overlap(path, update.path) for path in paths for update in updates)


def _required_values(test: object) -> list[Any] | None:
    """Return the values of which a test requires one, or None for any other test. None is also a missing field."""
    match test:
        case {"$eq": value}:
            return [value]
        case {"$in": list(values)}:
            return values
        case {"$exists": False}:
            return [None]
        case dict() if next(iter(test), "").startswith("$"):
            return None
    return None if hasattr(test, "pattern") else [test]  # That is a regular expression.


def _still_matches(path: str, test: object, update: _FieldUpdate) -> bool | None:
    """Return whether a document that has passed a test passes it after an update, or None if that is unknown."""
    if update.operator == "$setOnInsert" or not _overlap(path, update.path):
        return True
    values = _required_values(test)
    if update.operator == "$currentDate" and values == [None]:
        return False
    new_value = None if update.operator == "$unset" else update.argument
    if (
        update.operator not in ("$set", "$unset")
        or path != update.path.replace(".$.", ".")
        or isinstance(new_value, list)
    ):
        return None
    if isinstance(test, dict) and test.keys() == {"$ne"}:
        return bool(new_value != test["$ne"])
    return None if values is None else new_value in values


def _overlap(first: str, second: str) -> bool:
    """Return whether one path may be a part of the other. Positions in arrays do not count."""
    first_fields, second_fields = (
        [part for part in path.split(".") if not part.startswith("$") and not part.isdecimal()]
        for path in (first, second)
    )
    return bool(first_fields) and all(one == other for one, other in zip(first_fields, second_fields, strict=False))
