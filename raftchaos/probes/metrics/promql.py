"""Finds the selectors of a PromQL query, and how far into the past each of them looks. Nothing here does I/O.

This is no full parser: it ignores operators and types, because the server validates the query. It therefore also reads
most queries in the dialects of compatible servers. The library promql-parser is not used, because it needs a native
build for each version of Python, and rejects those dialects.
"""

import json
import re
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

MIN_CHANGES_PER_RESET: Final = 10
"""A counter falls only when its process restarts, whereas about half of the changes of a gauge are falls."""
_STRING: Final = r"""(?:"(?:\\.|[^"\\])*+"|'(?:\\.|[^'\\])*+'|`[^`]*+`)"""
_TOKEN: Final = re.compile(
    rf"""
    (?P<ignored>\s+|\#[^\n]*)
    | (?P<string>{_STRING})
    | (?P<matchers>\{{(?:{_STRING}|\#[^\n]*+|[^}}"'`])*+\}})
    | (?P<range>\[[^\]]*+\])
    | (?P<number>[\d.]++[eE][+-]\d+|\.?\d[\w.]*)
    | (?P<name>[A-Za-z_:][\w:.]*)
    | (?P<symbol>[<>=!]=|.)
    """,
    re.VERBOSE,
)
_MATCHER: Final = re.compile(
    rf"""
    \#[^\n]*
    | (?P<label>[\w.]++|{_STRING}) \s* (?P<operator>=~|!~|!=|=) \s* (?P<value>{_STRING})
    | (?P<name>{_STRING})
    """,
    re.VERBOSE,
)
"""A comment, a label matcher, or the name of a metric, which Prometheus 3 allows among the matchers, in quotes."""
_PLAIN_NAME: Final = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
_DURATION_PART: Final = re.compile(r"(\d+(?:\.\d+)?)(ms|[smhdwy])")
_UNIT_MS: Final = {
    "ms": 1,
    "s": 1000,
    "m": 60_000,
    "h": 3_600_000,
    "d": 86_400_000,
    "w": 7 * 86_400_000,
    "y": 365 * 86_400_000,
}
_KEYWORDS_WITH_LABELS: Final = frozenset({"by", "without", "on", "ignoring", "group_left", "group_right"})
_OTHER_KEYWORDS: Final = frozenset({"and", "or", "unless", "bool", "atan2", "inf", "nan"})
_DEFAULT_SUBQUERY_STEP_MS: Final = 60_000
"""The step of a subquery that states none is the server's evaluation interval. This is the default of that interval."""
_COUNTER_FUNCTIONS: Final = frozenset({"rate", "increase", "irate"})
_FUNCTIONS_THAT_KEEP_TOTALS: Final = frozenset(
    {"last_over_time", "avg_over_time", "min_over_time", "max_over_time", "sum_over_time"}
)
_TOKENS_THAT_DISCARD_TOTALS: Final = frozenset(
    {"-", "count", "count_values", "group", "absent", "timestamp", "bool", *_COUNTER_FUNCTIONS}
)

Matcher = tuple[str, str, str]
"""A label, an operator and a value."""


class PromQlError(ValueError):
    """A part of a query could not be read. The message is that part."""


class Selector(NamedTuple):
    """A selector of series, with the ranges and offsets that apply to it, including those of enclosing subqueries."""

    name: str
    """The name of the metric, or an empty string if the selector does not name exactly one."""
    text: str
    """The name and the label matchers, which form a query of their own."""
    function: str | None = None
    """The function that is applied to the selector's own range, or None if it has no range."""
    range_ms: int = 0
    """The selector's own range, as in `requests_total[5m]`."""
    window_ms: int = 0
    """The sum of that range and the ranges of the enclosing subqueries."""
    offset_ms: int = 0
    step_ms: int = 0
    """The sum of the steps of the enclosing subqueries. Their newest point can be that old."""
    has_fixed_time: bool = False
    """Whether an `@` with a timestamp ties the selector to one moment."""

    @property
    def is_counter_rate(self) -> bool:
        """Whether the query uses the increase of a counter, which includes the events between two scrapes."""
        return self.function in _COUNTER_FUNCTIONS

    @property
    def target_matchers(self) -> str:
        """The matchers for the labels `job` and `instance`, in braces."""
        matchers = [text for text, (label, _, _) in _read_matchers(self.text) if label in ("job", "instance")]
        return "{" + ", ".join(matchers) + "}"


class Token(NamedTuple):
    """A word or a symbol of a query. The matchers of a selector form one token, and so does a range."""

    kind: str
    text: str
    position: int = 0
    """The index of its first character in the query."""


END: Final = Token("end", "")


def tokenize(query: str) -> Iterator[Token]:
    """Yield the tokens of a query, without white space and comments."""
    for match in _TOKEN.finditer(query):
        if match.lastgroup != "ignored":
            yield Token(str(match.lastgroup), match[0], match.start())


def find_matchers(text: str) -> frozenset[Matcher]:
    """Return the matchers in the braces of a selector. A quoted name is a matcher for `__name__`.

    Raises:
        PromQlError: The braces contain anything else, such as MetricsQL's `or`.
    """
    if rest := _MATCHER.sub("", text).strip("{}, \t\r\n"):
        raise PromQlError(rest)
    return frozenset(matcher for _, matcher in _read_matchers(text))


def find_metric_name(text: str) -> str | None:
    """Return the name that the braces of a selector give, as in `{"http.requests"}` or `{__name__="up"}`."""
    names = (value for _, (label, operator, value) in _read_matchers(text) if (label, operator) == ("__name__", "="))
    return next(names, None)


def _read_matchers(text: str) -> Iterator[tuple[str, Matcher]]:
    """Yield each matcher of a selector, with its text."""
    for match in _MATCHER.finditer(text):
        if match["name"]:
            yield match[0], ("__name__", "=", match["name"][1:-1])
        elif match["label"]:
            yield match[0], (match["label"].strip("\"'`"), match["operator"], match["value"][1:-1])


def quote_label(name: str) -> str:
    """Return the name of a label as a query must write it: in quotes if it has a dot or another special character."""
    return name if _PLAIN_NAME.fullmatch(name) else json.dumps(name, ensure_ascii=False)


def name_selector(name: str) -> str:
    """Return the selector of all series of a metric, such as `up` or `{"http.requests"}`."""
    return name if _PLAIN_NAME.fullmatch(name.replace(":", "_")) else f"{{{quote_label(name)}}}"


def format_labels(labels: Mapping[str, str]) -> str:
    """Return labels in the notation of a selector, without the name of the metric or alert. It is empty without any."""
    pairs = [
        f'{quote_label(name)}="{value}"' for name, value in labels.items() if name not in ("__name__", "alertname")
    ]
    return f"{{{', '.join(pairs)}}}" if pairs else ""


def find_selectors(query: str) -> list[Selector]:
    """Return the distinct selectors of a query, in their order of appearance.

    Raises:
        PromQlError: A duration is not a constant, or a parenthesis is not matched.
    """
    return list(dict.fromkeys(_SelectorFinder(query).run()))


def add_matchers(query: str, matchers: Sequence[str]) -> str:
    """Return a query in which each selector also has these label matchers. Raises like `find_selectors`."""
    if not matchers:
        return query
    finder = _SelectorFinder(query)
    finder.run()
    for token in reversed(finder.last_tokens):
        end = token.position + len(token.text)
        if token.kind == "matchers":
            separator = "," if token.text[1:-1].strip() else ""
            query = f"{query[: token.position]}{{{','.join(matchers)}{separator}{token.text[1:]}{query[end:]}"
        else:
            query = f"{query[:end]}{{{','.join(matchers)}}}{query[end:]}"
    return query


def find_raw_selectors(query: str) -> list[Selector]:
    """Return the selectors of a query that only combines their present values, and none for any other query.

    If all of them are counters, the query describes the time since their start. A rate, a difference or a number of
    series does not. Raises like `find_selectors`.
    """
    if any(match[0].lower() in _TOKENS_THAT_DISCARD_TOTALS for match in _TOKEN.finditer(query)):
        return []
    selectors = find_selectors(query)
    for selector in selectors:
        has_subquery = selector.window_ms > selector.range_ms
        if has_subquery or (selector.function is not None and selector.function not in _FUNCTIONS_THAT_KEEP_TOTALS):
            return []
    return selectors


def parse_duration_ms(text: str) -> int:
    """Convert a duration such as `1m30s`, or a number of seconds, to milliseconds. Raises `PromQlError`."""
    text = text.strip()
    if re.fullmatch(r"\d{1,12}(\.\d+)?", text):
        return round(1000 * float(text))
    if not re.fullmatch(r"(\d{1,12}(\.\d+)?(ms|[smhdwy]))+", text):
        raise PromQlError(text)
    return round(sum(float(amount) * _UNIT_MS[unit] for amount, unit in _DURATION_PART.findall(text)))


class _SelectorFinder:
    """A single pass over the tokens of a query.

    A range, `offset` or `@` modifies the operand before it. The selectors of that operand are always the last ones
    that were found, so an index into the list of selectors identifies them.
    """

    def __init__(self, query: str) -> None:
        self.last_tokens: list[Token] = []
        """The last token of each selector: its matchers, or else its name."""
        self._tokens = deque(tokenize(query))
        self._selectors: list[Selector] = []
        self._operand_start = 0
        self._open_parentheses: list[tuple[str, int]] = []
        """For each, the function that it belongs to, if any, and the number of selectors before it."""
        self._function = ""
        """The function to which the next parenthesis belongs."""

    def run(self) -> list[Selector]:
        while self._tokens:
            token = self._take()
            if token.kind == "name":
                self._on_name(token)
            elif token.kind == "matchers":
                self._add_selector("", token)
            elif token.kind == "range":
                self._on_range(token.text[1:-1])
            elif token.text == "@":
                self._on_at_modifier()
            elif token.text == "(":
                self._open_parentheses.append((self._function, len(self._selectors)))
                self._function = ""
            elif token.text == ")":
                if not self._open_parentheses:
                    raise PromQlError(")")
                _, self._operand_start = self._open_parentheses.pop()
        return self._selectors

    def _peek(self) -> Token:
        return self._tokens[0] if self._tokens else END

    def _take(self) -> Token:
        return self._tokens.popleft() if self._tokens else END

    def _skip_parentheses(self) -> None:
        if self._peek().text == "(":
            while self._take().text not in (")", END.text):
                pass

    def _on_name(self, name: Token) -> None:
        keyword = name.text.lower()
        following = self._peek()
        if keyword in _KEYWORDS_WITH_LABELS:
            self._skip_parentheses()
        elif keyword == "offset":
            self._on_offset()
        elif keyword in _OTHER_KEYWORDS:
            return
        elif following.text.lower() in ("(", "by", "without"):
            self._function = keyword
        else:
            self._add_selector(name.text, self._take() if following.kind == "matchers" else name)

    def _add_selector(self, name: str, last_token: Token) -> None:
        self.last_tokens.append(last_token)
        matchers = last_token.text if last_token.kind == "matchers" else ""
        self._operand_start = len(self._selectors)
        self._selectors.append(Selector(find_metric_name(matchers) or name, name + matchers))

    def _on_range(self, content: str) -> None:
        range_text, colon, step_text = content.partition(":")
        range_ms = parse_duration_ms(range_text)
        for index, selector in self._operand():
            widened = selector._replace(window_ms=selector.window_ms + range_ms)
            if colon:
                step_ms = parse_duration_ms(step_text) if step_text.strip() else _DEFAULT_SUBQUERY_STEP_MS
                self._selectors[index] = widened._replace(step_ms=selector.step_ms + step_ms)
            else:
                function, _ = self._open_parentheses[-1] if self._open_parentheses else ("", 0)
                self._selectors[index] = widened._replace(function=function, range_ms=range_ms)

    def _on_offset(self) -> None:
        sign = 1
        if self._peek().text in ("-", "+"):
            sign = -1 if self._take().text == "-" else 1
        offset_ms = sign * parse_duration_ms(self._take().text)
        for index, selector in self._operand():
            self._selectors[index] = selector._replace(offset_ms=selector.offset_ms + offset_ms)

    def _on_at_modifier(self) -> None:
        if self._take().kind == "name":
            self._skip_parentheses()  # In an instant query, `start()` and `end()` are the time of the query.
            return
        for index, selector in self._operand():
            self._selectors[index] = selector._replace(has_fixed_time=True)

    def _operand(self) -> list[tuple[int, Selector]]:
        """Return the selectors of the latest operand, each with its index."""
        return list(enumerate(self._selectors))[self._operand_start :]
