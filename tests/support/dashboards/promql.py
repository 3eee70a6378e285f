"""Parses and inspects the PromQL expressions of dashboards."""

from collections.abc import Iterator, Mapping
from typing import Any

import promql_parser

VARIABLES: Mapping[str, str] = {"$__rate_interval": "7m", "$__range": "1h", "$__interval": "1m"}
"""The durations that replace Grafana's time variables before an expression is parsed."""
ALL_SELECTED: Mapping[str, str] = dict.fromkeys(
    ("$job", "$instance", "$node", "$task", "$proxy", "$objective", "${series:regex}"), ".+"
)
"""The default value of each variable of the dashboards."""


def expand_variables(text: str, values: Mapping[str, str] = VARIABLES) -> str:
    """Replace the time variables in an expression. Variables in matchers are valid strings and remain."""
    for name, value in values.items():
        text = text.replace(name, value)
    return text


def parse_expression(text: str) -> Any:
    """Return the syntax tree of an expression.

    Raises:
        ValueError: The expression is not valid PromQL.
    """
    return promql_parser.parse(expand_variables(text))


def nodes(expression: Any) -> Iterator[Any]:
    """Yield every node of a syntax tree in preorder."""
    yield expression
    for attribute in ("lhs", "rhs", "expr", "param", "vector_selector"):
        child = getattr(expression, attribute, None)
        if isinstance(child, promql_parser.Expr):
            yield from nodes(child)
    for argument in getattr(expression, "args", None) or ():
        yield from nodes(argument)


def selectors(text: str) -> list[Any]:
    """Return the vector selectors of an expression."""
    return [node for node in nodes(parse_expression(text)) if isinstance(node, promql_parser.VectorSelector)]


def calls_of(text: str, functions: set[str]) -> Iterator[tuple[str, Any]]:
    """Yield the name and the node of each call to one of the given functions."""
    for node in nodes(parse_expression(text)):
        if isinstance(node, promql_parser.Call) and node.func.name in functions:
            yield node.func.name, node
