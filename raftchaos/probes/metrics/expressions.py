"""Parses a PromQL query into a tree of expressions, by precedence climbing. Nothing here does I/O.

The tree has what determines the values of a query. It is only built for standard PromQL, and is not checked for types.
"""

import re
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from raftchaos.probes.metrics.promql import END, PromQlError, Token, find_matchers, find_metric_name, tokenize

COMPARISONS: Final = ("==", "!=", "<", "<=", ">", ">=")
_OPERATORS_BY_PRECEDENCE: Final = (
    ("or",),
    ("and", "unless"),
    COMPARISONS,
    ("+", "-"),
    ("*", "/", "%", "atan2"),
    ("^",),
)
_PRECEDENCE: Final = {
    operator: precedence for precedence, operators in enumerate(_OPERATORS_BY_PRECEDENCE) for operator in operators
}


@dataclass(frozen=True)
class Number:
    """A numeric literal."""

    value: float


@dataclass(frozen=True)
class String:
    """A string literal, without its quotes."""

    value: str


@dataclass(frozen=True)
class Metric:
    """A selector of series. Each of its matchers is a label, an operator and a value."""

    name: str
    matchers: frozenset[tuple[str, str, str]]


@dataclass(frozen=True)
class TimeModifier:
    """An operand with a range, a subquery, an `offset` or an `@`."""

    operand: Expression
    text: str


@dataclass(frozen=True)
class Call:
    """A call of a function or of an aggregation operator."""

    function: str
    arguments: tuple[Expression, ...]
    by: frozenset[str] | None = None
    without: frozenset[str] | None = None


@dataclass(frozen=True)
class HistogramQuantile:
    """A call of `histogram_quantile`."""

    quantile: Expression
    buckets: Expression
    buckets_query: str
    """The text of `buckets`, which forms a query of its own."""


@dataclass(frozen=True)
class Operation:
    """A binary operation. A negation is a multiplication by -1."""

    operator: str
    left: Expression
    right: Expression
    returns_bool: bool = False
    has_matching: bool = False
    """Whether `on` or `ignoring` says which series belong together."""
    shared_labels: frozenset[str] = frozenset()
    """The labels that `on` names. A result has the same values of them as both of its operands."""


Expression = Number | String | Metric | TimeModifier | Call | HistogramQuantile | Operation


def parse(query: str) -> Expression:
    """Return the tree of a query. Raises `PromQlError` if it is not standard PromQL, or is nested too deeply."""
    try:
        return _Parser(query).run()
    except RecursionError:
        raise PromQlError("(") from None


def walk(expression: Expression) -> Iterator[Expression]:
    """Yield an expression and all expressions within it."""
    pending = [expression]
    while pending:
        current = pending.pop()
        yield current
        match current:
            case TimeModifier():
                pending.append(current.operand)
            case Call():
                pending += current.arguments
            case HistogramQuantile():
                pending += (current.quantile, current.buckets)
            case Operation():
                pending += (current.left, current.right)


class _Parser:
    def __init__(self, query: str) -> None:
        self._query = query
        self._tokens = deque(tokenize(query))

    def run(self) -> Expression:
        expression = self._expression()
        self._expect(END.text)
        return expression

    def _peek(self) -> Token:
        return self._tokens[0] if self._tokens else END

    def _take(self) -> Token:
        if not self._tokens:
            raise PromQlError("the end")
        return self._tokens.popleft()

    def _accept(self, *texts: str) -> bool:
        """Take the next token if it is one of these, and return whether it was."""
        is_match = self._peek().text.lower() in texts
        if is_match and self._tokens:
            self._take()
        return is_match

    def _expect(self, text: str) -> None:
        if not self._accept(text):
            raise PromQlError(self._peek().text)

    def _expression(self, min_precedence: int = 0) -> Expression:
        expression = self._operand()
        while _PRECEDENCE.get(self._peek().text.lower(), -1) >= min_precedence:
            expression = self._operation(expression)
        return expression

    def _operation(self, left: Expression) -> Operation:
        operator = self._take().text.lower()
        returns_bool = self._accept("bool")
        names_shared_labels = self._accept("on")
        has_matching = names_shared_labels or self._accept("ignoring")
        shared_labels: frozenset[str] = frozenset()
        if has_matching:
            label_names = self._label_names()
            shared_labels = label_names if names_shared_labels else frozenset()
            if self._accept("group_left", "group_right") and self._peek().text == "(":
                self._label_names()
        is_right_associative = operator == "^"
        right = self._expression(_PRECEDENCE[operator] + (0 if is_right_associative else 1))
        return Operation(operator, left, right, returns_bool, has_matching, shared_labels)

    def _operand(self) -> Expression:
        if self._accept("+"):
            return self._expression(_PRECEDENCE["^"])
        if self._accept("-"):
            return Operation("*", Number(-1), self._expression(_PRECEDENCE["^"]))
        operand = self._primary()
        while self._peek().kind == "range" or self._peek().text.lower() in ("offset", "@"):
            operand = TimeModifier(operand, self._time_modifier())
        return operand

    def _time_modifier(self) -> str:
        first = self._take()
        if first.kind == "range":
            return first.text
        sign = self._take().text if self._peek().text in ("+", "-") else ""
        argument = self._take().text
        if self._accept("("):
            self._expect(")")
        return f"{first.text} {sign}{argument}"

    def _primary(self) -> Expression:
        token = self._take()
        if token.kind == "number" or token.text.lower() in ("inf", "nan"):
            return Number(_parse_number(token.text))
        if token.kind == "string":
            return String(token.text[1:-1])
        if token.kind == "matchers":
            name = find_metric_name(token.text) or ""
            return Metric(name, find_matchers(token.text) - {("__name__", "=", name)})
        if token.text == "(":
            expression = self._expression()
            self._expect(")")
            return expression
        if token.kind != "name":
            raise PromQlError(token.text)
        if token.text == "histogram_quantile" and self._accept("("):
            return self._histogram_quantile()
        if self._peek().text.lower() in ("(", "by", "without"):
            return self._call(token.text.lower())
        return Metric(token.text, find_matchers(self._take().text if self._peek().kind == "matchers" else ""))

    def _histogram_quantile(self) -> HistogramQuantile:
        quantile = self._expression()
        self._expect(",")
        start = self._peek().position
        buckets = self._expression()
        end = self._peek().position
        self._expect(")")
        return HistogramQuantile(quantile, buckets, self._query[start:end])

    def _call(self, function: str) -> Call:
        grouping = self._grouping()
        self._expect("(")
        arguments: list[Expression] = []
        while not self._accept(")"):
            if arguments:
                self._expect(",")
            arguments.append(self._expression())
        return Call(function, tuple(arguments), **(grouping or self._grouping()))

    def _grouping(self) -> dict[str, frozenset[str]]:
        keyword = self._peek().text.lower()
        return {keyword: self._label_names()} if self._accept("by", "without") else {}

    def _label_names(self) -> frozenset[str]:
        self._expect("(")
        names = set()
        while not self._accept(")"):
            if not self._accept(","):
                names.add(self._take().text.strip("\"'`"))
        return frozenset(names)


def _parse_number(text: str) -> float:
    """Convert a decimal number. Other literals, such as an octal number or a duration, raise `PromQlError`."""
    if re.fullmatch(r"0\d+", text):
        raise PromQlError(text)
    try:
        return float(text)
    except ValueError:
        raise PromQlError(text) from None
