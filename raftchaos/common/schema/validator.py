"""Validation of plain data against `SpecModel` classes.

The validator traverses the data, guided by the type annotations of a model, and builds an instance. It passes each
problem to a `ProblemReporter` and then raises `_InvalidValueError`, so that the enclosing lists and models are not
built. The remaining fields and elements are still validated, so that all problems of a document are reported at once.
"""

import math
import operator
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from types import UnionType
from typing import Annotated, Any, Final, Literal, Protocol, Union, get_args, get_origin

from msgspec import Meta

from raftchaos.common.schema.base import (
    Constraint,
    ErrorMessage,
    Shorthand,
    SpecModel,
    Validator,
    document_fields,
    document_keys,
)
from raftchaos.common.schema.errors import NEEDS_TEXT, Origin, Path, Problems, format_value
from raftchaos.common.schema.violations import (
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

_SCALAR_DESCRIPTIONS: Final = {str: "text", bool: "true or false", int: "a whole number", float: "a number"}
_UNITS_BY_SUFFIX: Final = {"Ms": ("milliseconds", "ms"), "Seconds": ("seconds", "s")}
"""The name and symbol of a field's unit, by the suffix of the field's name."""
_MS_PER_UNIT: Final = {"ms": 1, "s": 1000, "m": 60_000, "min": 60_000, "h": 3_600_000}
_MAX_FIELDS_SHOWN: Final = 12  # Error messages list the keys of mappings up to this size.
_MAX_FLOAT: Final = 1e308  # A larger integer may overflow a float.


class ProblemReporter(Protocol):
    """A callback that receives validation problems."""

    def __call__(self, path: Path, actual: str, violation: Violation, *, word: str = "") -> None:
        """Record that the value at `path`, which `actual` describes, breaks a rule.

        `word` is a possibly misspelled word for which a correction can be suggested.
        """


class _InvalidValueError(Exception):
    """A value, or something inside it, is invalid. The problem has already been reported."""


def parse_model[ModelT: SpecModel](
    model_class: type[ModelT], data: object, report: ProblemReporter, path: Path = ()
) -> ModelT | None:
    """Build a model from plain data, or report all problems and return None.

    Validation is strict: "5" is not a number, 1 is not a boolean, and unknown fields are errors.

    Args:
        model_class: The class to build.
        data: The value in the document.
        report: The callback that receives the problems.
        path: The location of `data` within its document.
    """
    try:
        model: ModelT = _parse_fields(data, model_class, path, report)
    except _InvalidValueError:
        return None
    return model


def parse_model_or_raise[ModelT: SpecModel](model_class: type[ModelT], data: object) -> ModelT:
    """Build a model from data that does not come from a file.

    Raises:
        InvalidDocument: The data is invalid.
    """
    problems = Problems()
    model = parse_model(model_class, data, partial(problems.add, Origin("parameters")))
    problems.raise_if_any()
    assert model is not None, "data without problems yields a model"
    return model


def _parse_fields(data: object, model_class: type[SpecModel], path: Path, report: ProblemReporter) -> Any:
    if not isinstance(data, Mapping):
        raise _reject(report, path, data, WrongType("a mapping"))
    normalized = model_class.normalize(data)
    fields = document_fields(model_class)
    values = {}
    has_errors = False
    for field in fields:
        if field.key in normalized:
            try:
                values[field.name] = _parse_value(normalized[field.key], field.type, (*path, field.key), report)
            except _InvalidValueError:
                has_errors = True
        elif field.required:
            report((*path, field.key), "nothing", MissingField(f"this field ({field.description.rstrip('.')})"))
            has_errors = True
    valid_keys = document_keys(model_class)
    for key in (key for key in normalized if key not in valid_keys):
        report((*path, key), "an unknown field", UnknownField(valid_keys), word=str(key))
        has_errors = True
    if has_errors:
        raise _InvalidValueError
    model = model_class(**values)
    if violation := model.validate():
        raise _reject_with_fields(report, path, normalized, violation)
    return model


def _parse_value(value: Any, hint: Any, path: Path, report: ProblemReporter) -> Any:
    """Validate a value against a type annotation, and return the parsed value."""
    origin = get_origin(hint)
    arguments = get_args(hint)
    if origin is Annotated:
        return _parse_annotated(value, arguments[0], arguments[1:], path, report)
    if origin in (Union, UnionType):
        return _parse_union(value, arguments, path, report)
    if origin is Literal:
        if not isinstance(value, str) or value not in arguments:
            report(path, format_value(value), NotAChoice(arguments), word=value if isinstance(value, str) else "")
            raise _InvalidValueError
        return value
    if origin is list:
        if not isinstance(value, list):
            raise _reject(report, path, value, WrongType("a list"))
        indexed_elements = ((index, element, arguments[0]) for index, element in enumerate(value))
        return [element for _, element in _parse_elements(indexed_elements, path, report)]
    if origin is dict:
        if not isinstance(value, Mapping):
            raise _reject(report, path, value, WrongType("a mapping"))
        key_type, value_type = arguments
        _parse_elements(((key, key, key_type) for key in value), path, report)  # This only validates the keys.
        return dict(_parse_elements(((key, element, value_type) for key, element in value.items()), path, report))
    if isinstance(hint, type) and issubclass(hint, SpecModel):
        return _parse_fields(value, hint, path, report)
    return _parse_scalar(value, hint, path, report) if hint in _SCALAR_DESCRIPTIONS else value


def _parse_elements(
    elements: Iterable[tuple[Any, Any, Any]], path: Path, report: ProblemReporter
) -> list[tuple[Any, Any]]:
    """Parse the elements of a list or mapping, given as (key, value, type), and return (key, parsed value) pairs."""
    parsed = []
    has_errors = False
    for key, value, hint in elements:
        try:
            parsed.append((key, _parse_value(value, hint, (*path, key), report)))
        except _InvalidValueError:
            has_errors = True
    if has_errors:
        raise _InvalidValueError
    return parsed


def _parse_union(value: Any, members: Iterable[Any], path: Path, report: ProblemReporter) -> Any:
    """Parse a value as the first member of a union that accepts it.

    If no member accepts the value, and all problems concern the value as a whole, they are combined into one problem.
    If any problem concerns a nested value, all problems are reported individually.
    """
    problems: list[tuple[Path, str, Violation, str]] = []

    def collect(path: Path, actual: str, violation: Violation, *, word: str = "") -> None:
        problems.append((path, actual, violation, word))

    for member in members:
        if member is type(None):
            if value is None:
                return None
            continue
        try:
            return _parse_value(value, member, path, collect)
        except _InvalidValueError:
            pass
    top_level_violations = [violation for problem_path, _, violation, _ in problems if problem_path == path]
    if NEEDS_TEXT in top_level_violations and all(
        isinstance(violation, WrongType | NotAChoice) for violation in top_level_violations
    ):
        raise _reject(report, path, value, NEEDS_TEXT)
    if len(top_level_violations) == len(problems) > 1:
        alternatives = tuple(dict.fromkeys(top_level_violations))
        raise _reject(report, path, value, NoMatchingForm(alternatives) if len(alternatives) > 1 else alternatives[0])
    for problem_path, actual, violation, word in problems:
        report(problem_path, actual, violation, word=word)
    raise _InvalidValueError


def _parse_annotated(value: Any, hint: Any, markers: Sequence[Any], path: Path, report: ProblemReporter) -> Any:
    """Parse a value of an `Annotated` type. Constraints do not apply to an optional value that is None."""
    for marker in markers:
        if isinstance(marker, ErrorMessage):
            return _parse_with_message(
                value, hint, [other for other in markers if other is not marker], marker, path, report
            )
    parsed = value
    for marker in markers:
        if isinstance(marker, Shorthand):
            try:
                parsed = marker.expand(parsed)
            except ValueError as error:
                raise _reject_with_fields(report, path, value, InvalidValue(str(error))) from None
    parsed = _parse_value(parsed, hint, path, report)
    if parsed is None and hint is not Any:
        return None
    for marker in markers:
        if isinstance(marker, Meta) and (violation := _validate_constraints(parsed, marker)):
            raise _reject(report, path, value, violation)
        if isinstance(marker, Constraint) and not marker.predicate(parsed):
            raise _reject_with_fields(report, path, value, InvalidValue(marker.expected))
        if isinstance(marker, Validator) and (violation := marker.validate(parsed)):
            raise _reject_with_fields(report, path, value, violation)
    return parsed


def _parse_with_message(
    value: Any, hint: Any, markers: Sequence[Any], message: ErrorMessage, path: Path, report: ProblemReporter
) -> Any:
    """Parse a value whose problems are replaced by one message, except for numbers that should be read as text."""
    misplaced_numbers: dict[Path, str] = {}

    def collect(path: Path, actual: str, violation: Violation, *, word: str = "") -> None:
        if violation == NEEDS_TEXT:
            misplaced_numbers[path] = actual

    try:
        return _parse_annotated(value, hint, markers, path, collect)
    except _InvalidValueError:
        if not misplaced_numbers:
            raise _reject_with_fields(report, path, value, InvalidValue(message.text)) from None
        for number_path, actual in misplaced_numbers.items():
            report(number_path, actual, NEEDS_TEXT)
        raise


def _parse_scalar(value: Any, scalar_type: type, path: Path, report: ProblemReporter) -> Any:
    if scalar_type is float and isinstance(value, int) and not isinstance(value, bool):
        if abs(value) > _MAX_FLOAT:
            raise _reject(report, path, value, InvalidValue("a smaller number"))
        return float(value)
    if not isinstance(value, scalar_type) or (isinstance(value, bool) and scalar_type is not bool):
        if isinstance(value, int | float) and scalar_type is str:
            raise _reject(report, path, value, NEEDS_TEXT)
        raise _reject(report, path, value, WrongType(f"{_SCALAR_DESCRIPTIONS[scalar_type]}{_unit_hint(value, path)}"))
    if isinstance(value, float) and not math.isfinite(value):
        raise _reject(report, path, value, InvalidValue("a finite number"))
    return value


def _unit_hint(value: Any, path: Path) -> str:
    """Return advice for a string such as "300ms" in a numeric field, or "" if no advice applies.

    The advice continues the phrase "expected a number". It names the field's unit and, if possible, the number to
    write.
    """
    unit = next(
        (candidate for suffix, candidate in _UNITS_BY_SUFFIX.items() if path and str(path[-1]).endswith(suffix)), None
    )
    if unit is None or not isinstance(value, str) or not value[:1].isdigit():
        return ""
    unit_name, unit_symbol = unit
    duration = re.fullmatch(r"([0-9]{1,9}(?:\.[0-9]{1,3})?) ?(ms|s|m|min|h)", value)
    if duration is None:
        return f" of {unit_name}, without the unit"
    amount, written_unit = duration.groups()
    converted_amount = float(amount) * _MS_PER_UNIT[written_unit] / _MS_PER_UNIT[unit_symbol]
    number = f"{converted_amount:f}".rstrip("0").rstrip(".")
    return f" of {unit_name}: write {number}"


def _validate_constraints(value: Any, meta: Meta) -> Violation | None:
    """Check a number against the bounds of `meta`, and any other value against its length and pattern."""
    if isinstance(value, int | float):
        bounds: tuple[tuple[Comparison, float | None, Callable[[float, float], bool]], ...] = (
            ("above", meta.gt, operator.gt),
            ("atLeast", meta.ge, operator.ge),
            ("below", meta.lt, operator.lt),
            ("atMost", meta.le, operator.le),
        )
        for comparison, limit, compare in bounds:
            if limit is not None and not compare(value, limit):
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


def _reject(report: ProblemReporter, path: Path, value: object, violation: Violation) -> _InvalidValueError:
    """Report a problem with a value, and return the exception for the caller to raise."""
    report(path, format_value(value), violation)
    return _InvalidValueError()


def _reject_with_fields(report: ProblemReporter, path: Path, value: object, violation: Violation) -> _InvalidValueError:
    """Report a problem like `_reject`, but describe a small mapping by listing its keys and its numeric values.

    These details help because a rule on a mapping usually concerns which fields occur together, or how their values
    compare.
    """
    if not isinstance(value, Mapping) or not 0 < len(value) <= _MAX_FIELDS_SHOWN:
        return _reject(report, path, value, violation)
    descriptions = (
        f"{key}: {format_value(field_value)}" if isinstance(field_value, int | float) else str(key)
        for key, field_value in value.items()
    )
    report(path, ", ".join(descriptions), violation)
    return _InvalidValueError()


def ignore_problem(path: Path, actual: str, violation: Violation, *, word: str = "") -> None:
    """Discard a problem. Use this as the `ProblemReporter` when the problem is reported elsewhere."""
