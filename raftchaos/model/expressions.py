"""Sandboxed evaluation of the expressions in documents.

The language is a subset of Jinja2's expressions, without statements, calls or loops. The sizes of an expression and of
its result are bounded.

Importing this module imports Jinja2, which takes 0.1 s, so callers import it lazily.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import cache, lru_cache
from typing import Any, Final, NamedTuple

from jinja2 import TemplateError, nodes
from jinja2.sandbox import ImmutableSandboxedEnvironment

from raftchaos import limits
from raftchaos.model.problems import WrongExpression, quote_name, shown
from raftchaos.model.values import fits
from raftchaos.model.violations import InvalidExpression, SizeLimitExceeded, UnknownReference

_PARTS: Final = 64  # Compiling takes up to 0.2 ms per node.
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
    """A Jinja2 environment that exposes no attributes of Python objects.

    The operators `+` and `%` accept only numbers, because with strings they could exhaust the memory.
    """

    intercepted_binops = frozenset({"+", "%"})

    def getattr(self, obj: Any, attribute: str) -> Any:
        return _inner(obj, attribute)

    def getitem(self, obj: Any, argument: Any) -> Any:
        return _inner(obj, argument)

    def call_binop(self, context: Any, operator: str, left: Any, right: Any) -> Any:
        for operand in (left, right):
            if not isinstance(operand, int | float):
                raise WrongExpression(
                    f"{shown(operand)} as an operand of {operator}", InvalidExpression("a number (~ joins texts)")
                )
        return left + right if operator == "+" else left % right


class _Compiled(NamedTuple):
    value: Callable[..., Any]
    names: tuple[str, ...]
    """The variables that the expression refers to."""


def evaluate(expression: str, variables: Mapping[str, Any]) -> Any:
    """Evaluate an expression with the given variables. The variables and the result are plain data.

    Raises:
        ExpressionError: The expression is invalid, cannot be computed, or has too large a result.
    """
    compiled = _compiled(expression)
    for name in compiled.names:
        if name not in variables:
            violation = UnknownReference(
                tuple(variables), "" if variables else "a variable, and this document has none"
            )
            raise WrongExpression(f"the unknown name {name}", violation, word=name)
    try:
        value = compiled.value({name: variables[name] for name in compiled.names})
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
        (tree,) = output.iter_child_nodes()
        names = _names(tree)  # This rejects forbidden syntax before anything is compiled.
        return _Compiled(environment.compile_expression(expression), names)
    except TemplateError as error:
        raise WrongExpression(f"no expression ({error.message})", InvalidExpression(_SYNTAX)) from None
    except (ValueError, RecursionError):
        raise WrongExpression("no expression", InvalidExpression(_SYNTAX)) from None


def _names(tree: nodes.Node) -> tuple[str, ...]:
    """Check that an expression uses only allowed syntax, and return the variables that it refers to.

    Raises:
        ExpressionError: The expression contains something that is not allowed.
    """
    names: dict[str, None] = {}
    pending = [tree]
    node_count = 0
    while pending:
        node = pending.pop()
        node_count += 1
        if not isinstance(node, _ALLOWED):
            raise WrongExpression(f"{type(node).__name__.lower()} in an expression", InvalidExpression(_SYNTAX))
        if node_count > _PARTS:
            raise WrongExpression("a complicated expression", SizeLimitExceeded(f"one of at most {_PARTS} parts"))
        if isinstance(node, nodes.Const) and not fits(node.value):  # A lone surrogate raises ValueError.
            raise WrongExpression("a number that is too large", SizeLimitExceeded("a finite one of at most 64 bits"))
        if isinstance(node, nodes.Filter):
            if node.name not in _FILTERS or node.args or node.kwargs or node.node is None:
                violation = UnknownReference(tuple(_FILTERS), "a filter without arguments")
                raise WrongExpression(f"the filter {node.name}", violation, word=node.name)
        elif isinstance(node, nodes.Name):
            names[node.name] = None
        pending += node.iter_child_nodes()
    return tuple(names)


def _inner(container: Any, key: Any) -> Any:
    """Return `container[key]` for a mapping or list. This implements both `a.b` and `a[b]`."""
    if isinstance(container, Mapping):
        if isinstance(key, str) and key in container:
            return container[key]
        word = key if isinstance(key, str) else ""
        raise WrongExpression(f"no {quote_name(key)} there", UnknownReference(tuple(container)), word=word)
    if isinstance(container, list) and type(key) is int and -len(container) <= key < len(container):
        return container[key]
    raise WrongExpression(f"{shown(container)}, which has no part {quote_name(key)}", InvalidExpression("a part of it"))


@cache
def _environment() -> _Sandbox:
    environment = _Sandbox(optimized=False)
    environment.filters = _FILTERS
    return environment
