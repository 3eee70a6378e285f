"""Decides whether MongoDB's updates and deletions are idempotent.

The arguments are those for SQL, in `raftchaos.proxy.protocols.sql_parser.idempotence`. The reply to each of these
commands counts the documents that it has changed. See https://www.mongodb.com/docs/manual/reference/operator/update/.
"""

from collections.abc import Iterator, Sequence
from typing import Any, Final, NamedTuple

from raftchaos.proxy.protocols.mongodb.codec import Document

_STABLE_OPERATORS: Final = frozenset(
    {"$addToSet", "$currentDate", "$max", "$min", "$pull", "$pullAll", "$set", "$setOnInsert", "$unset"}
)
_ACCUMULATING_EXPRESSIONS: Final = frozenset({"$add", "$concat", "$concatArrays", "$multiply", "$subtract"})
_MAX_COMPARISONS: Final = 2_000
"""The pairs of a tested and an updated field that the statements of a command share. Beyond them, it is unknown."""
_COMPARISONS_PER_FIELD: Final = 4
"""Each statement may also compare this many pairs for each of its fields, so that a plain bulk write is decided."""


class Statement(NamedTuple):
    """A single update or deletion."""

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
    share = _MAX_COMPARISONS // max(len(statements), 1)
    verdicts = {_verdict(statement, share) for statement in statements}
    if False in verdicts and len(statements) > 1:
        # The reply has one count for all statements, so it cannot show whether a single one has found a document.
        return False if verdicts == {False} or any(_always_accumulates(each, share) for each in statements) else None
    return None if None in verdicts else False not in verdicts


def _verdict(statement: Statement, share: int) -> bool | None:
    tests = list(_tests(statement.query))
    has_id = any(path == "_id" and len(_required_values(test) or ()) == 1 for path, test in tests)
    if statement.update is None:
        return has_id or not statement.is_single
    updates = _field_updates(statement)
    if any(map(_accumulates, updates)):
        return False
    if not all(update.operator in _STABLE_OPERATORS for update in updates) or any(map(_may_add_new_item, updates)):
        return None
    # The operator `$` stands for the first item of an array that matches, so the document's ID does not fix it.
    chooses_item = any("$" in update.path.split(".") for update in updates)
    if not chooses_item and (has_id or not (statement.is_single or statement.upserts)):
        return True
    if _is_too_large(statement, updates, share):
        return None
    may_insert = statement.upserts and not has_id
    if may_insert:
        updates = [each._replace(operator="$set") if each.operator == "$setOnInsert" else each for each in updates]
    still_matches = [_still_matches(path, test, update) for path, test in tests for update in updates]
    if False in still_matches:  # The repetition takes the next document, or inserts another one.
        return False
    if may_insert and not _matches_new_document(statement.query):
        return None
    is_reordered = any(_overlap(path, update.path) for path in statement.sort for update in updates)
    is_opaque = any(path.startswith("$") and _may_read(test, updates) for path, test in tests)
    return None if None in still_matches or is_reordered or is_opaque else True


def _is_too_large(statement: Statement, updates: Sequence[_FieldUpdate], share: int) -> bool:
    """Return whether comparing each tested field with each updated one would take too long."""
    count = len(statement.sort)
    for path, test in _tests(statement.query):
        alternatives = test if path.startswith("$") and isinstance(test, list) else ()
        count += 1 + sum(1 for each in alternatives if isinstance(each, dict) for _ in _tests(each))
    return count * len(updates) > share + _COMPARISONS_PER_FIELD * (count + len(updates))


def _matches_new_document(query: Document) -> bool:
    """Return whether a filter finds the document that an upsert makes of it, which gets only its equalities."""
    if any(isinstance(test, dict) and "$elemMatch" in test for test in query.values()):
        return False
    for path, test in _tests(query):
        accepts_missing_field = isinstance(test, dict) and test.keys() == {"$ne"} and test["$ne"] is not None
        if path.startswith("$") or not (accepts_missing_field or len(_required_values(test) or ()) == 1):
            return False
    return True


def _may_add_new_item(update: _FieldUpdate) -> bool:
    """Return whether an update adds a document with an ID to a set. Mongoose makes a new ID for each attempt."""
    if update.operator != "$addToSet" or not isinstance(update.argument, dict):
        return False
    items = update.argument.get("$each", [update.argument])
    return isinstance(items, list) and any(isinstance(item, dict) and "_id" in item for item in items)


def _always_accumulates(statement: Statement, share: int) -> bool:
    updates = [] if statement.update is None else _field_updates(statement)
    if _is_too_large(statement, updates, share):
        return False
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
    values_by_path: dict[str, object] = fields if isinstance(fields, dict) else {"": {}}
    for path, value in values_by_path.items():
        if not isinstance(value, dict | list) and (value == "$$NOW" or not str(value).startswith("$")):
            yield _FieldUpdate("$set", path, value)
            continue
        operator, arguments = next(iter(value.items()), ("", None)) if isinstance(value, dict) else ("", None)
        is_accumulating = operator in _ACCUMULATING_EXPRESSIONS and isinstance(arguments, list)
        reads_itself = is_accumulating and any(_is_old_value(argument, path) for argument in arguments or ())
        neutral_values: tuple[object, ...] = (0, 1) if operator == "$multiply" else (0, "", [])
        changes = reads_itself and sum(argument not in neutral_values for argument in arguments or ()) > 1
        yield _FieldUpdate("$inc" if changes else "", path, value)


def _is_old_value(expression: object, path: str) -> bool:
    alternatives = expression.get("$ifNull") if isinstance(expression, dict) else [expression]
    return isinstance(alternatives, list) and alternatives[:1] == [f"${path}"]


def _accumulates(update: _FieldUpdate) -> bool:
    if hasattr(update.argument, "to_decimal"):  # That is a Decimal128. Its package is optional.
        number = update.argument.to_decimal()
        update = update._replace(argument=number if number.is_finite() else None)
    match update:
        case ("$inc", _, 0) | ("$mul", _, 0 | 1) | ("$push", _, {"$each": []} | {"$slice": -1 | 0 | 1}):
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
    return bool(first_fields) and all(left == right for left, right in zip(first_fields, second_fields, strict=False))
