"""Sandboxed evaluation of the expressions in documents.

The language is a subset of Jinja2's expressions, without statements, calls or loops. The sizes of an expression and of
its result are bounded.

Importing this module imports Jinja2, which takes 0.1 s, so callers import it lazily.
"""

from collections.abc import Callable, Mapping
from functools import cache, lru_cache
from typing import Any, Final, NamedTuple

from jinja2 import TemplateError, nodes
from jinja2.sandbox import ImmutableSandboxedEnvironment

from raftchaos.common import limits
from raftchaos.common.schema.errors import ExpressionError, format_value, quote_name
from raftchaos.common.schema.values import fits_variable_limit
from raftchaos.common.schema.violations import InvalidExpression, SizeLimitExceeded, UnknownReference

_MAX_SYNTAX_NODES: Final = 64  # Compiling takes up to 0.2 ms per node.
_SYNTAX_DESCRIPTION: Final = (
    "an expression of names, values, + - / // % ~, comparisons, and, or, not, if … else, and filters"
)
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
_ALLOWED_NODE_TYPES: Final = (
    *(nodes.Const, nodes.List, nodes.Name, nodes.Getattr, nodes.Getitem, nodes.Filter, nodes.CondExpr),
    *(nodes.Add, nodes.Sub, nodes.Div, nodes.FloorDiv, nodes.Mod, nodes.Concat, nodes.Neg, nodes.Pos),
    *(nodes.Compare, nodes.Operand, nodes.And, nodes.Or, nodes.Not),
)


class _Sandbox(ImmutableSandboxedEnvironment):
    """A Jinja2 environment that exposes no attributes of Python objects.

    Both `a.b` and `a[b]` only look up a key or an index. The operators `+` and `%` accept only numbers, because
    concatenating or formatting strings could exhaust memory.
    """

    intercepted_binops = frozenset({"+", "%"})

    def getattr(self, obj: Any, attribute: str) -> Any:
        return _look_up(obj, attribute)

    def getitem(self, obj: Any, argument: Any) -> Any:
        return _look_up(obj, argument)

    def call_binop(self, context: Any, operator: str, left: Any, right: Any) -> Any:
        for operand in (left, right):
            if not isinstance(operand, int | float):
                raise ExpressionError(
                    f"{format_value(operand)} as an operand of {operator}",
                    InvalidExpression("a number (use ~ to join strings)"),
                )
        return left + right if operator == "+" else left % right


class _CompiledExpression(NamedTuple):
    function: Callable[..., Any]
    names: tuple[str, ...]
    """The variables that the expression refers to."""


def evaluate(expression: str, variables: Mapping[str, Any]) -> Any:
    """Evaluate an expression with the given variables. The variables and the result are plain data.

    Raises:
        ExpressionError: The expression is invalid or cannot be computed, or its result is too large.
    """
    compiled = _compile(expression)
    for name in compiled.names:
        if name not in variables:
            violation = UnknownReference(
                tuple(variables), "" if variables else "a variable, but this document defines none"
            )
            raise ExpressionError(f"the unknown name {name}", violation, word=name)
    try:
        value = compiled.function({name: variables[name] for name in compiled.names})
        if fits_variable_limit(value):
            return value
    except (TypeError, ValueError, ArithmeticError, TemplateError) as error:
        raise ExpressionError(
            f"an expression that cannot be computed ({error})", InvalidExpression("compatible operands")
        ) from None
    raise ExpressionError(
        "a value that is too large",
        SizeLimitExceeded(f"at most {limits.MAX_VARIABLES_SIZE:,} bytes, and numbers of 64 bits"),
    )


@lru_cache(maxsize=256)
def _compile(expression: str) -> _CompiledExpression:
    if len(expression.encode(errors="replace")) > limits.MAX_EXPRESSION_LENGTH:
        raise ExpressionError("a long expression", SizeLimitExceeded(f"at most {limits.MAX_EXPRESSION_LENGTH} bytes"))
    environment = _environment()
    try:
        (output,) = environment.parse(f"{{{{ {expression} }}}}").body
        (tree,) = output.iter_child_nodes()
        names = _check_syntax_tree(tree)  # This rejects forbidden syntax before anything is compiled.
        return _CompiledExpression(environment.compile_expression(expression), names)
    except TemplateError as error:
        raise ExpressionError(
            f"an invalid expression ({error.message})", InvalidExpression(_SYNTAX_DESCRIPTION)
        ) from None
    except ValueError, RecursionError:
        raise ExpressionError("an invalid expression", InvalidExpression(_SYNTAX_DESCRIPTION)) from None


def _check_syntax_tree(tree: nodes.Node) -> tuple[str, ...]:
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
        if not isinstance(node, _ALLOWED_NODE_TYPES):
            raise ExpressionError(
                f"{type(node).__name__.lower()} in an expression", InvalidExpression(_SYNTAX_DESCRIPTION)
            )
        if node_count > _MAX_SYNTAX_NODES:
            raise ExpressionError(
                "a complicated expression", SizeLimitExceeded(f"one of at most {_MAX_SYNTAX_NODES} parts")
            )
        # For a string constant with a lone surrogate, this check raises ValueError, which `_compile` handles.
        if isinstance(node, nodes.Const) and not fits_variable_limit(node.value):
            raise ExpressionError("a number that is too large", SizeLimitExceeded("a finite number of at most 64 bits"))
        if isinstance(node, nodes.Filter):
            if node.name not in _FILTERS or node.args or node.kwargs or node.node is None:
                violation = UnknownReference(tuple(_FILTERS), "a filter without arguments")
                raise ExpressionError(f"the filter {node.name}", violation, word=node.name)
        elif isinstance(node, nodes.Name):
            names[node.name] = None
        pending += node.iter_child_nodes()
    return tuple(names)


def _look_up(container: Any, key: Any) -> Any:
    """Return `container[key]` for a mapping or list. This implements both `a.b` and `a[b]`."""
    if isinstance(container, Mapping):
        if isinstance(key, str) and key in container:
            return container[key]
        word = key if isinstance(key, str) else ""
        raise ExpressionError(f"the unknown key {quote_name(key)}", UnknownReference(tuple(container)), word=word)
    if isinstance(container, list) and type(key) is int and -len(container) <= key < len(container):
        return container[key]
    raise ExpressionError(
        f"{format_value(container)}, which has no key or index {quote_name(key)}",
        InvalidExpression("an existing key or index"),
    )


@cache
def _environment() -> _Sandbox:
    environment = _Sandbox(optimized=False)
    environment.filters = _FILTERS
    return environment
