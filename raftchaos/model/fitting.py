"""Checks data against the parts of documents, and tells every problem with it."""

from __future__ import annotations

import math
import operator
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from types import UnionType
from typing import Annotated, Any, Final, Literal, Protocol, TypeVar, Union, get_args, get_origin

from msgspec import Meta

from raftchaos.model.part import Checked, Expected, Part, Rule, Written, fields_of, words_of
from raftchaos.model.problems import Origin, Path, Problems, shown
from raftchaos.model.violations import (
    Comparison,
    InvalidValue,
    MissingField,
    NoMatchingForm,
    NotAChoice,
    OutOfRange,
    UnknownField,
    Violation,
    WrongLength,
    WrongType,
)

P = TypeVar("P", bound=Part)

_PLAIN: Final = {str: "text", bool: "true or false", int: "a whole number", float: "a number"}
_UNITS: Final = {"Ms": ("milliseconds", "ms"), "Seconds": ("seconds", "s")}
_IN_MS: Final = {"ms": 1, "s": 1000, "m": 60_000, "min": 60_000, "h": 3_600_000}
"""By the end of a field's name."""
_FIELDS_SHOWN: Final = 12  # of a mapping that breaks a rule
_LARGEST: Final = 1e308  # a whole number beyond it is no float


class Tell(Protocol):
    """Takes one problem."""

    def __call__(self, path: Path, actual: str, violation: Violation, *, word: str = "") -> None:
        """As `Problems.add` does."""


class _Unfit(Exception):
    """This value, or something in it, has a problem that was told."""


def fitted(kind: type[P], data: object, tell: Tell, path: Path = ()) -> P | None:
    """The data at this place of a document as such a part. None if it has problems, all of which are told.

    Nothing is converted: "5" is no number, 1 is no boolean. Fields that a part does not have are problems.
    """
    try:
        found: P = _part(data, kind, path, tell)
    except _Unfit:
        return None
    return found


def read(kind: type[P], data: object) -> P:
    """The same for data that comes from no file. Raises `InvalidDocument`."""
    problems = Problems()
    found = fitted(kind, data, partial(problems.add, Origin("parameters")))
    problems.raise_if_any()
    assert found is not None, "what has no problem fits"
    return found


def _part(data: object, kind: type[Part], path: Path, tell: Tell) -> Any:
    if not isinstance(data, Mapping):
        raise _told(tell, path, data, WrongType("a mapping"))
    said = kind.written(data)
    fields = fields_of(kind)
    values = {}
    wrong = False
    for field in fields:
        if field.word in said:
            try:
                values[field.name] = _value(said[field.word], field.type, (*path, field.word), tell)
            except _Unfit:
                wrong = True
        elif field.required:
            tell((*path, field.word), "nothing", MissingField(f"this field ({field.text.rstrip('.')})"))
            wrong = True
    known = words_of(kind)
    for word in (word for word in said if word not in known):
        tell((*path, word), "an unknown field", UnknownField(known), word=str(word))
        wrong = True
    if wrong:
        raise _Unfit
    part = kind(**values)
    if violation := part.validate():
        raise _broken(tell, path, said, violation)
    return part


def _value(value: Any, hint: Any, path: Path, tell: Tell) -> Any:
    """The value as its type has it."""
    kind = get_origin(hint)
    inner = get_args(hint)
    if kind is Annotated:
        return _marked(value, inner[0], inner[1:], path, tell)
    if kind in (Union, UnionType):
        return _either(value, inner, path, tell)
    if kind is Literal:
        if not isinstance(value, str) or value not in inner:
            tell(path, shown(value), NotAChoice(inner), word=value if isinstance(value, str) else "")
            raise _Unfit
        return value
    if kind is list:
        if not isinstance(value, list):
            raise _told(tell, path, value, WrongType("a list"))
        return [one for _, one in _each(((index, one, inner[0]) for index, one in enumerate(value)), path, tell)]
    if kind is dict:
        if not isinstance(value, Mapping):
            raise _told(tell, path, value, WrongType("a mapping"))
        _each(((key, key, inner[0]) for key in value), path, tell)
        return dict(_each(((key, one, inner[1]) for key, one in value.items()), path, tell))
    if isinstance(hint, type) and issubclass(hint, Part):
        return _part(value, hint, path, tell)
    return _simple(value, hint, path, tell) if hint in _PLAIN else value


def _each(values: Iterable[tuple[Any, Any, Any]], path: Path, tell: Tell) -> list[tuple[Any, Any]]:
    """The values of a list or mapping by their places, each given with its type."""
    found = []
    wrong = False
    for key, value, hint in values:
        try:
            found.append((key, _value(value, hint, (*path, key), tell)))
        except _Unfit:
            wrong = True
    if wrong:
        raise _Unfit
    return found


def _either(value: Any, kinds: Iterable[Any], path: Path, tell: Tell) -> Any:
    """Of several types; what fits none of them is one problem, unless it is within the value."""
    problems: list[tuple[Path, str, Violation, str]] = []

    def note(path: Path, actual: str, violation: Violation, *, word: str = "") -> None:
        problems.append((path, actual, violation, word))

    for kind in kinds:
        if kind is type(None):
            if value is None:
                return None
            continue
        try:
            return _value(value, kind, path, note)
        except _Unfit:
            pass
    here = [violation for where, _, violation, _ in problems if where == path]
    if len(here) == len(problems) > 1:
        alternatives = tuple(dict.fromkeys(here))
        raise _told(tell, path, value, NoMatchingForm(alternatives) if len(alternatives) > 1 else alternatives[0])
    for where, actual, violation, word in problems:
        tell(where, actual, violation, word=word)
    raise _Unfit


def _marked(value: Any, hint: Any, marks: Sequence[Any], path: Path, tell: Tell) -> Any:
    """Of a type with marks. Where a value may be absent, they are about those that are there."""
    for mark in marks:
        if isinstance(mark, Expected):
            try:
                return _marked(value, hint, [other for other in marks if other is not mark], path, silent)
            except _Unfit:
                raise _broken(tell, path, value, InvalidValue(mark.text)) from None
    meant = value
    for mark in marks:
        if isinstance(mark, Written):
            try:
                meant = mark.meant(meant)
            except ValueError as error:
                raise _broken(tell, path, value, InvalidValue(str(error))) from None
    meant = _value(meant, hint, path, tell)
    for mark in marks if meant is not None or hint is Any else ():
        if isinstance(mark, Meta) and (violation := _validate_constraints(meant, mark)):
            raise _told(tell, path, value, violation)
        if isinstance(mark, Rule) and not mark.holds(meant):
            raise _broken(tell, path, value, InvalidValue(mark.expected))
        if isinstance(mark, Checked) and (violation := mark.validate(meant)):
            raise _broken(tell, path, value, violation)
    return meant


def _simple(value: Any, kind: type, path: Path, tell: Tell) -> Any:
    if kind is float and isinstance(value, int) and not isinstance(value, bool):
        if abs(value) > _LARGEST:
            raise _told(tell, path, value, InvalidValue("a smaller number"))
        return float(value)
    if not isinstance(value, kind) or (isinstance(value, bool) and kind is not bool):
        number = isinstance(value, int | float) and kind is str
        raise _told(
            tell, path, value, WrongType("text (in quotes)" if number else f"{_PLAIN[kind]}{_unit(value, path)}")
        )
    if isinstance(value, float) and not math.isfinite(value):
        raise _told(tell, path, value, InvalidValue("a finite number"))
    return value


def _unit(value: Any, path: Path) -> str:
    """For a text such as "300ms" in place of a number: which unit the number has, and what to write."""
    unit = next((one for end, one in _UNITS.items() if path and str(path[-1]).endswith(end)), None)
    if unit is None or not isinstance(value, str) or not value[:1].isdigit():
        return ""
    words, short = unit
    time = re.fullmatch(r"([0-9]{1,9}(?:\.[0-9]{1,3})?) ?(ms|s|m|min|h)", value)
    if time is None:
        return f" of {words}, without the unit"
    number = f"{float(time[1]) * _IN_MS[time[2]] / _IN_MS[short]:f}".rstrip("0").rstrip(".")
    return f" of {words}: write {number}"


def _validate_constraints(value: Any, meta: Meta) -> Violation | None:
    """Check a number against the bounds of `meta`, and any other value against its length and pattern."""
    if isinstance(value, int | float):
        bounds: tuple[tuple[Comparison, float | None, Callable[[float, float], bool]], ...] = (
            ("above", meta.gt, operator.gt),
            ("atLeast", meta.ge, operator.ge),
            ("below", meta.lt, operator.lt),
            ("atMost", meta.le, operator.le),
        )
        for comparison, limit, holds in bounds:
            if limit is not None and not holds(value, limit):
                return OutOfRange(comparison, limit)
        return None
    unit: Literal["characters", "entries"] = "characters" if isinstance(value, str) else "entries"
    if meta.min_length is not None and len(value) < meta.min_length:
        return WrongLength("atLeast", meta.min_length, unit)
    if meta.max_length is not None and len(value) > meta.max_length:
        return WrongLength("atMost", meta.max_length, unit)
    if meta.pattern is not None and not re.search(meta.pattern, value):
        return InvalidValue(f"text that matches {meta.pattern}")
    return None


def _told(tell: Tell, path: Path, value: object, violation: Violation) -> _Unfit:
    tell(path, shown(value), violation)
    return _Unfit()


def _broken(tell: Tell, path: Path, value: object, violation: Violation) -> _Unfit:
    """A rule of ours. For a mapping it is about which fields there are together, and how their numbers compare."""
    if not isinstance(value, Mapping) or not 0 < len(value) <= _FIELDS_SHOWN:
        return _told(tell, path, value, violation)
    said = (f"{word}: {shown(one)}" if isinstance(one, int | float) else str(word) for word, one in value.items())
    tell(path, ", ".join(said), violation)
    return _Unfit()


def silent(path: Path, actual: str, violation: Violation, *, word: str = "") -> None:
    """Ignore a problem that another check reports."""
