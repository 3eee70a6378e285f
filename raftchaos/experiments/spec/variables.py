"""The `variables` of an experiment, and the substitution of `{{ expression }}` in the experiment's other fields.

The user who runs an experiment file can override its variables. Environment variables are read only on that user's
machine. The peer that receives the document substitutes all expressions before it validates anything else,
so the cluster's replicated log contains no unsubstituted `{{ ... }}` expressions.

A value from the environment is secret. The client sends it as `{fromEnvironment: NAME, value: VALUE}`, so that the peer
knows what to hide, and by which name to call it.
"""

import json
import re
from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from msgspec import Struct, field
from msgspec.structs import replace

from raftchaos.common import limits
from raftchaos.common.concealment import Concealer
from raftchaos.common.schema.errors import ExpressionError, Origin, Path, Problems
from raftchaos.common.schema.violations import (
    InvalidExpression,
    InvalidValue,
    MissingField,
    SizeLimitExceeded,
    Violation,
)
from raftchaos.experiments.secrets import placeholder
lazy from raftchaos.common.schema.expressions import evaluate

MAX_EXPRESSIONS: Final = 100
"""The maximum number of distinct expressions in one document. Each takes about a millisecond to compile."""
FROM_ENVIRONMENT_KEY: Final = "fromEnvironment"
"""The key that makes a variable take its value from the user's environment.

An example is `{fromEnvironment: REGION, default: eu-1}`. Such a mapping is called an *environment reference*.
"""
_SECRET_VALUE_KEY: Final = "value"
VARIABLE_RULE: Final = "letters, digits and _, not starting with a digit, and not a reserved word"

MAX_EXPRESSION_CHARS_SHOWN: Final = 60
_RESERVED_WORDS: Final = "and|or|not|in|is|if|else|[Tt]rue|[Ff]alse|[Nn]one|self|steps|probes"
_NAME_PATTERN: Final = rf"(?!({_RESERVED_WORDS})$)[A-Za-z_][A-Za-z0-9_]{{0,62}}"


class VariableOverrides(NamedTuple):
    """The values that a user supplies for the variables of a file."""

    settings: Mapping[str, Any] = {}
    """Values by variable name, as given with `--set`. They take precedence over the values in the file.

    A string is converted to the type that the variable has in the file: `1.30` remains a string if the file has a
    string, and becomes a number if the file has a number.
    """
    environment: Mapping[str, str] = {}
    """The user's environment variables."""


def is_variable_name(name: str) -> bool:
    """Return whether a name is valid for a variable."""
    return re.fullmatch(_NAME_PATTERN, name) is not None


def validate_has_value(value: Any) -> Violation | None:
    """Check that a variable has a value, rather than null or an unresolved environment reference."""
    if value is None:
        return MissingField("a value, here or with --set NAME=VALUE")
    if not isinstance(value, Mapping) or FROM_ENVIRONMENT_KEY not in value or _is_secret(value):
        return None
    if not _is_environment_reference(value):
        return InvalidValue("{fromEnvironment: NAME, default: VALUE}")
    # `apply_overrides` resolves every reference that has a default. If one remains, the document was submitted without
    # that step, which only `raftchaos run` performs.
    if "default" in value:
        return InvalidValue("a plain value: only `raftchaos run` reads environment variables")
    return MissingField("a default, --set NAME=VALUE, or this variable in the environment of `raftchaos run`")


def apply_overrides(data: Any, overrides: VariableOverrides) -> Any:
    """Return a document whose variables have the values from the user's settings and environment, where given."""
    spec = data.get("spec") if isinstance(data, Mapping) else None
    if isinstance(spec, Mapping) and data.get("kind") == "ChaosSuite" and isinstance(spec.get("experiments"), list):
        members = [apply_overrides(member, overrides) for member in spec["experiments"]]
        return {**data, "spec": {**spec, "experiments": members}}
    if not isinstance(spec, Mapping) or not isinstance(variables := spec.get("variables"), Mapping):
        return data
    values = {
        name: _coerce_override(overrides.settings[name], value)
        if name in overrides.settings
        else _resolve_from_environment(value, overrides.environment)
        for name, value in variables.items()
    }
    return {**data, "spec": {**spec, "variables": values}}


def _coerce_override(override: Any, file_value: Any) -> Any:
    """Convert a string override to the appropriate type, based on the variable's value in the file.

    If the file's value is a string, the override stays a string. Otherwise, the override is parsed as JSON if possible.
    There is one exception: if parsing would change how a number is written, as from `1.30` to `1.3`, the override stays
    a string unless the file's value is a number.
    """
    file_value = file_value.get("default") if _is_environment_reference(file_value) else file_value
    if not isinstance(override, str) or isinstance(file_value, str):
        return override
    try:
        parsed = json.loads(override)
    except ValueError:
        return override
    changes_notation = isinstance(parsed, int | float) and json.dumps(parsed) != override
    return override if changes_notation and not isinstance(file_value, int | float) else parsed


def _resolve_from_environment(value: Any, environment: Mapping[str, str]) -> Any:
    if not _is_environment_reference(value):
        return value
    name = value[FROM_ENVIRONMENT_KEY]
    if name in environment:
        return {FROM_ENVIRONMENT_KEY: name, _SECRET_VALUE_KEY: environment[name]}
    return value.get("default", value)  # Without a default, the reference stays, and validation reports it.


def _is_secret(value: Any) -> bool:
    """Return whether a variable's value is `{fromEnvironment: NAME, value: VALUE}`."""
    if not isinstance(value, Mapping) or value.keys() != {FROM_ENVIRONMENT_KEY, _SECRET_VALUE_KEY}:
        return False
    return all(isinstance(text, str) for text in value.values())


def variable_values(variables: Mapping[str, Any]) -> dict[str, Any]:
    """Return the value that each variable has in expressions."""
    return {name: value[_SECRET_VALUE_KEY] if _is_secret(value) else value for name, value in variables.items()}


def environment_values(variables: Mapping[str, Any]) -> dict[str, str]:
    """Return the values that have come from the user's environment, by the names that they have there."""
    return {value[FROM_ENVIRONMENT_KEY]: value[_SECRET_VALUE_KEY] for value in variables.values() if _is_secret(value)}


def _is_environment_reference(value: Any) -> bool:
    """Return whether a variable's value is a well-formed `{fromEnvironment: NAME}`, with or without a default."""
    if not isinstance(value, Mapping) or FROM_ENVIRONMENT_KEY not in value:
        return False
    has_valid_keys = value.keys() <= {FROM_ENVIRONMENT_KEY, "default"}
    return has_valid_keys and isinstance(value[FROM_ENVIRONMENT_KEY], str)


def render_document(
    data: Mapping[str, Any], origin: Origin, problems: Problems, prefix: Path
) -> tuple[dict[str, Any], Origin]:
    """Substitute all expressions in the `spec` of a document.

    `origin` and `prefix` locate the document for error messages: `prefix` is the path of `data` within `origin`.

    Returns:
        The new document and a new origin. In that origin, each value whose expression failed is marked as unreadable,
        so that no follow-up errors are reported for the value.
    """
    spec = data.get("spec")
    if not isinstance(spec, Mapping):
        return dict(data), origin
    variables = spec["variables"] if isinstance(spec.get("variables"), Mapping) else {}
    concealer = Concealer({value: placeholder(name) for name, value in environment_values(variables).items()})
    renderer = _Renderer(origin, problems, variable_values(variables), concealer)
    path = (*prefix, "spec")
    rendered_spec = {
        key: value if key == "variables" else renderer.render(value, (*path, key)) for key, value in spec.items()
    }
    new_origin = replace(origin, unreadable_paths=origin.unreadable_paths | renderer.unreadable_paths)
    return {**data, "spec": rendered_spec}, new_origin


def _is_label(path: Path) -> bool:
    """Return whether a field only describes or names a part of the experiment, or refers to such a name."""
    match path:
        case (*_, "spec", "description") | (*_, "spec", "steps" | "steadyState" | "hooks" | "load", int(), "name"):
            return True
        case (*_, "else", "name") | (*_, "assertions", int(), "probe") | (*_, "parameters", "load"):
            return True
        case _:
            return False


class _Renderer(Struct):
    """A renderer for the expressions of one document. It limits their number and the total size of their values."""

    origin: Origin
    problems: Problems
    variables: Mapping[str, Any]
    concealer: Concealer
    """Hides the secret values in labels, which nothing needs to know."""
    unreadable_paths: set[Path] = field(default_factory=set)
    _results: dict[str, Any] = field(default_factory=dict)
    """The value or error of each expression that has been evaluated."""
    _output_size: int = 0

    def render(self, value: Any, path: Path) -> Any:
        """Return a value with the expressions substituted at any depth."""
        if isinstance(value, str):
            return self._render_string(value, path) if "{{" in value else value
        if isinstance(value, Mapping):
            return {key: self.render(child, (*path, key)) for key, child in value.items()}
        if isinstance(value, list):
            return [self.render(child, (*path, index)) for index, child in enumerate(value)]
        return value

    def _render_string(self, text: str, path: Path) -> Any:
        """Substitute the expressions in a string.

        If the string consists of exactly one expression, return the expression's value without converting it to a
        string.
        """
        prefix, *segments = text.split("{{")
        parts = [prefix]
        for segment in segments:
            expression, closing_braces, suffix = segment.partition("}}")
            try:
                if not closing_braces:
                    raise ExpressionError(
                        "{{ without }}",
                        InvalidExpression("{{ name }}; to write a literal {{, put the text in a variable"),
                    )
                value = self._evaluate(expression.strip())
            except ExpressionError as error:
                actual = (
                    f"{{{{ {expression.strip()[:MAX_EXPRESSION_CHARS_SHOWN]} }}}}: {error.found}"
                    if closing_braces
                    else error.found
                )
                self.problems.add(self.origin, path, actual, error.violation, word=error.misspelled_word)
                self.unreadable_paths.add(path)
                return text
            if _is_label(path):
                value = self.concealer.conceal(value)
            if not (prefix or suffix) and len(segments) == 1:
                return value
            parts += [value if isinstance(value, str) else json.dumps(value, ensure_ascii=False), suffix]
        return "".join(parts)

    def _evaluate(self, expression: str) -> Any:
        if expression not in self._results:
            if len(self._results) >= MAX_EXPRESSIONS:
                raise ExpressionError(
                    f"more than {MAX_EXPRESSIONS} different expressions",
                    SizeLimitExceeded("fewer expressions in one document"),
                )
            try:
                self._results[expression] = evaluate(expression, self.variables)
            except ExpressionError as error:
                self._results[expression] = error
        value = self._results[expression]
        if isinstance(value, ExpressionError):
            raise value
        if self._output_size <= limits.MAX_DOCUMENT_BYTES:
            self._output_size += len(str(value))
        if self._output_size > limits.MAX_DOCUMENT_BYTES:
            raise ExpressionError(
                f"more than {limits.MAX_DOCUMENT_BYTES:,} bytes of values", SizeLimitExceeded("a smaller document")
            )
        return value
