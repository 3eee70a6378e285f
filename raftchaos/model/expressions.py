"""Expressions of documents: Jinja2's syntax without statements, calls and loops, and with a bounded result.

Loading this module loads Jinja2, which takes 0.1 s: import it late.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import cache, lru_cache
from typing import Any, Final, NamedTuple

from jinja2 import TemplateError, nodes
from jinja2.sandbox import ImmutableSandboxedEnvironment

from raftchaos import limits
from raftchaos.model.problems import quote_name, shown
from raftchaos.model.variables import WrongExpression, fits
from raftchaos.model.violations import InvalidExpression, SizeLimitExceeded, UnknownReference

_PARTS: Final = 64  # of one expression: compiling takes up to 0.2 ms for each
_SYNTAX: Final = "an expression of names, values, + - / // % ~, comparisons, and, or, not, if … else, and filters"
_FILTERS: Final[dict[str, Callable[..., Any]]] = {
    "abs": abs,
    "float": float,
    "int": int,
    "length": len,
    "lower": str.lower,
    "max": max,
    "min": min,
    "round": round,
    "string": str,
    "trim": str.strip,
    "upper": str.upper,
}
_ALLOWED: Final = (
    *(nodes.Const, nodes.List, nodes.Name, nodes.Getattr, nodes.Getitem, nodes.Filter, nodes.CondExpr),
    *(nodes.Add, nodes.Sub, nodes.Div, nodes.FloorDiv, nodes.Mod, nodes.Concat, nodes.Neg, nodes.Pos),
    *(nodes.Compare, nodes.Operand, nodes.And, nodes.Or, nodes.Not),
)


class _Sandbox(ImmutableSandboxedEnvironment):
    """Knows no attributes of Python's objects. `+` and `%` take numbers only: with texts they could fill the memory."""

    intercepted_binops = frozenset({"+", "%"})

    def getattr(self, obj: Any, attribute: str) -> Any:
        return _inner(obj, attribute)

    def getitem(self, obj: Any, argument: Any) -> Any:
        return _inner(obj, argument)

    def call_binop(self, context: Any, operator: str, left: Any, right: Any) -> Any:
        for one in (left, right):
            if not isinstance(one, int | float):
                raise WrongExpression(f"{shown(one)} beside {operator}", InvalidExpression("a number (~ joins texts)"))
        return left + right if operator == "+" else left % right


class _Compiled(NamedTuple):
    value: Callable[..., Any]
    names: tuple[str, ...]


def evaluate(expression: str, names: Mapping[str, Any]) -> Any:
    """The value of an expression, plain data of a bounded size; `names` are plain data, too. Raises WrongExpression."""
    compiled = _compiled(expression)
    for name in compiled.names:
        if name not in names:
            violation = UnknownReference(tuple(names), "" if names else "a variable, and this document has none")
            raise WrongExpression(f"the unknown name {name}", violation, word=name)
    try:
        value = compiled.value({name: names[name] for name in compiled.names})
        if fits(value):
            return value
    except (TypeError, ValueError, ArithmeticError, TemplateError) as error:
        raise WrongExpression(
            f"what cannot be computed ({error})", InvalidExpression("values that fit together")
        ) from None
    raise WrongExpression(
        "a value that is too large", SizeLimitExceeded(f"at most {limits.VARIABLES:,} bytes, and numbers of 64 bits")
    )


@lru_cache(maxsize=256)
def _compiled(expression: str) -> _Compiled:
    if len(expression.encode(errors="replace")) > limits.EXPRESSION:
        raise WrongExpression("a long expression", SizeLimitExceeded(f"at most {limits.EXPRESSION} bytes"))
    environment = _environment()
    try:
        (output,) = environment.parse(f"{{{{ {expression} }}}}").body
        (parsed,) = output.iter_child_nodes()
        names = _names(parsed)  # compiles nothing that is not allowed
        return _Compiled(environment.compile_expression(expression), names)
    except TemplateError as error:
        raise WrongExpression(f"no expression ({error.message})", InvalidExpression(_SYNTAX)) from None
    except (ValueError, RecursionError):
        raise WrongExpression("no expression", InvalidExpression(_SYNTAX)) from None


def _names(parsed: nodes.Node) -> tuple[str, ...]:
    """The names in an expression. Raises WrongExpression if anything in it is not allowed."""
    names: dict[str, None] = {}
    waiting = [parsed]
    count = 0
    while waiting:
        part = waiting.pop()
        count += 1
        if not isinstance(part, _ALLOWED):
            raise WrongExpression(f"{type(part).__name__.lower()} in an expression", InvalidExpression(_SYNTAX))
        if count > _PARTS:
            raise WrongExpression("a complicated expression", SizeLimitExceeded(f"one of at most {_PARTS} parts"))
        if isinstance(part, nodes.Const) and not fits(part.value):  # half a character raises ValueError
            raise WrongExpression("a number that is too large", SizeLimitExceeded("a finite one of at most 64 bits"))
        if isinstance(part, nodes.Filter):
            if part.name not in _FILTERS or part.args or part.kwargs or part.node is None:
                violation = UnknownReference(tuple(_FILTERS), "a filter without arguments")
                raise WrongExpression(f"the filter {part.name}", violation, word=part.name)
        elif isinstance(part, nodes.Name):
            names[part.name] = None
        waiting += part.iter_child_nodes()
    return tuple(names)


def _inner(whole: Any, key: Any) -> Any:
    if isinstance(whole, Mapping):
        if isinstance(key, str) and key in whole:
            return whole[key]
        word = key if isinstance(key, str) else ""
        raise WrongExpression(f"no {quote_name(key)} there", UnknownReference(tuple(whole)), word=word)
    if isinstance(whole, list) and type(key) is int and -len(whole) <= key < len(whole):
        return whole[key]
    raise WrongExpression(f"{shown(whole)}, which has no part {quote_name(key)}", InvalidExpression("a part of it"))


@cache
def _environment() -> _Sandbox:
    environment = _Sandbox(optimized=False)
    environment.filters = _FILTERS
    return environment
