"""PromQL of a dashboard, as its parser sees it."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

import promql_parser

VARIABLES: Mapping[str, str] = {"$__rate_interval": "7m", "$__range": "1h", "$__interval": "1m"}
"""What stands for Grafana's times while an expression is looked at."""


def expanded(text: str, values: Mapping[str, str] = VARIABLES) -> str:
    """The expression with its times; the variables in matchers are strings, and stay."""
    for name, value in values.items():
        text = text.replace(name, value)
    return text


def parsed(text: str) -> Any:
    """The tree of an expression. Raises ValueError."""
    return promql_parser.parse(expanded(text))


def nodes(expression: Any) -> Iterator[Any]:
    """Every node of a tree, itself first."""
    yield expression
    for part in ("lhs", "rhs", "expr", "param", "vector_selector"):
        inner = getattr(expression, part, None)
        if isinstance(inner, promql_parser.Expr):
            yield from nodes(inner)
    for argument in getattr(expression, "args", None) or ():
        yield from nodes(argument)


def selectors(text: str) -> list[Any]:
    """The series that an expression names."""
    return [node for node in nodes(parsed(text)) if isinstance(node, promql_parser.VectorSelector)]


def calls_of(text: str, functions: set[str]) -> Iterator[tuple[str, Any]]:
    """The calls of these functions."""
    for node in nodes(parsed(text)):
        if isinstance(node, promql_parser.Call) and node.func.name in functions:
            yield node.func.name, node
