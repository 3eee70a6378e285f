"""variables: values that an experiment names once, and `{{ name.path }}` stands for.

The user who runs a file may set them, and only there the environment is read. The peer that is asked puts the values
into the document before anything else looks at it, so the log has values only.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from msgspec import Struct, field
from msgspec.structs import replace

from raftchaos import limits
from raftchaos.model.problem_text import format_problem
from raftchaos.model.problems import Origin, Path, Problems
from raftchaos.model.violations import InvalidExpression, InvalidValue, MissingField, SizeLimitExceeded, Violation
from raftchaos.records.record import is_plain, pack

ENVIRONMENT: Final = "fromEnvironment"
"""`{fromEnvironment: REGION, default: eu-1}` is a variable from the user's environment."""
VARIABLE_RULE: Final = "letters, digits and _, no digit first, and no word of expressions"

SHOWN: Final = 60  # characters of an expression that a message shows
_WORDS: Final = "and|or|not|in|is|if|else|[Tt]rue|[Ff]alse|[Nn]one|self|steps|probes"  # that mean something else
_NAME: Final = rf"(?!({_WORDS})$)[A-Za-z_][A-Za-z0-9_]{{0,62}}"


class WrongExpression(Exception):
    """An expression has no value. The arguments are those of `Problems.add`."""

    def __init__(self, actual: str, violation: Violation, *, word: str = "") -> None:
        super().__init__(format_problem(actual, violation))
        self.found = actual
        self.violation = violation
        self.word = word


class Given(NamedTuple):
    """The values that a user gives to the variables of a file."""

    settings: Mapping[str, Any] = {}
    """By name; they win over what the file says. What was typed as text becomes what the file has there: 1.30 is the
    name of a release where the file has a text, else a number."""
    environment: Mapping[str, str] = {}


def is_variable(name: str) -> bool:
    """Whether expressions can name a variable so."""
    return re.fullmatch(_NAME, name) is not None


def no_value(value: Any) -> Violation | None:
    """Check that a variable has been given its value."""
    if value is None:
        return MissingField("a value, here or with --set NAME=VALUE")
    if not isinstance(value, Mapping) or ENVIRONMENT not in value:
        return None
    if not _reads(value):
        return InvalidValue("{fromEnvironment: NAME, default: VALUE}")
    if "default" in value:  # the reader of the environment has put one of the two there
        return InvalidValue("a plain value: only `raftchaos run` reads an environment")
    return MissingField("a default, --set NAME=VALUE, or this variable in the environment of `raftchaos run`")


def fits(value: Any) -> bool:
    """Whether this is plain data of the size that variables may have."""
    return is_plain(value, limits.DOCUMENT_DEPTH) and len(pack(value)) <= limits.VARIABLES


def with_given(data: Any, given: Given) -> Any:
    """A document whose variables have the values that are given."""
    spec = data.get("spec") if isinstance(data, Mapping) else None
    if not isinstance(spec, Mapping) or not isinstance(variables := spec.get("variables"), Mapping):
        return data
    values = {
        name: _typed(given.settings[name], value) if name in given.settings else _read(value, given.environment)
        for name, value in variables.items()
    }
    return {**data, "spec": {**spec, "variables": values}}


def _typed(given: Any, before: Any) -> Any:
    """A value for a variable that has this one in the file. Where the file has none, what a number would not give back
    stays a text, as 1.30 does."""
    before = before.get("default") if _reads(before) else before
    if not isinstance(given, str) or isinstance(before, str):
        return given
    try:
        found = json.loads(given)
    except ValueError:
        return given
    changed = isinstance(found, int | float) and json.dumps(found) != given
    return given if changed and not isinstance(before, int | float) else found


def _read(value: Any, environment: Mapping[str, str]) -> Any:
    return environment.get(value[ENVIRONMENT], value.get("default", value)) if _reads(value) else value


def _reads(value: Any) -> bool:
    """Whether a variable is to be read from the environment."""
    right = isinstance(value, Mapping) and {ENVIRONMENT} <= value.keys() <= {ENVIRONMENT, "default"}
    return right and isinstance(value[ENVIRONMENT], str)


def rendered(
    data: Mapping[str, Any], origin: Origin, problems: Problems, prefix: Path
) -> tuple[dict[str, Any], Origin]:
    """A document with the values of its expressions, and its origin: about one that has none, nothing else is told."""
    spec = data.get("spec")
    if not isinstance(spec, Mapping):
        return dict(data), origin
    variables = spec.get("variables")
    rendering = _Rendering(origin, problems, variables if isinstance(variables, Mapping) else {})
    path = (*prefix, "spec")
    filled = {key: value if key == "variables" else rendering.value(value, (*path, key)) for key, value in spec.items()}
    return {**data, "spec": filled}, replace(origin, spoiled=origin.spoiled | rendering.spoiled)


class _Rendering(Struct):
    """Fills in one document."""

    origin: Origin
    problems: Problems
    variables: Mapping[str, Any]
    spoiled: set[Path] = field(default_factory=set)
    _known: dict[str, Any] = field(default_factory=dict)
    _size: int = 0

    def value(self, value: Any, path: Path) -> Any:
        """A value of the document with all that is in it."""
        if isinstance(value, str):
            return self._text(value, path) if "{{" in value else value
        if isinstance(value, Mapping):
            return {key: self.value(inner, (*path, key)) for key, inner in value.items()}
        if isinstance(value, list):
            return [self.value(inner, (*path, index)) for index, inner in enumerate(value)]
        return value

    def _text(self, text: str, path: Path) -> Any:
        before, *rest = text.split("{{")
        parts = [before]
        for part in rest:
            expression, closed, after = part.partition("}}")
            try:
                if not closed:
                    raise WrongExpression(
                        "{{ without }}", InvalidExpression("{{ name }}; a text with {{ in it can be a variable")
                    )
                value = self._evaluate(expression.strip())
            except WrongExpression as error:
                found = f"{{{{ {expression.strip()[:SHOWN]} }}}}: {error.found}" if closed else error.found
                self.problems.add(self.origin, path, found, error.violation, word=error.word)
                self.spoiled.add(path)
                return text
            if not (before or after) and len(rest) == 1:
                return value
            parts += [value if isinstance(value, str) else json.dumps(value, ensure_ascii=False), after]
        return "".join(parts)

    def _evaluate(self, expression: str) -> Any:
        from raftchaos.model.expressions import evaluate

        if expression not in self._known:
            if len(self._known) >= limits.EXPRESSIONS:
                raise WrongExpression(
                    f"more than {limits.EXPRESSIONS} different expressions", SizeLimitExceeded("fewer in one document")
                )
            try:
                self._known[expression] = evaluate(expression, self.variables)
            except WrongExpression as error:
                self._known[expression] = error
        value = self._known[expression]
        if isinstance(value, WrongExpression):
            raise value
        if self._size <= limits.DOCUMENT:
            self._size += len(str(value))
        if self._size > limits.DOCUMENT:
            raise WrongExpression(
                f"more than {limits.DOCUMENT:,} bytes of values", SizeLimitExceeded("a smaller document")
            )
        return value
