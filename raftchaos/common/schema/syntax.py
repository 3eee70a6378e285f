"""Parses text in YAML or JSON into the events of PyYAML, and says what is wrong with text that is neither.

JSON is almost a subset of YAML, but libyaml rejects some valid JSON, such as an escaped emoji, and accepts some that is
invalid. So JSON gets its own parser, which yields the same events.

A YAML parser notices a missing quote, bracket or colon only when some later text no longer fits. `_YamlFailure` goes
back from that place to the construct that was left open. Its messages quote no text, which might be a secret.
"""

import json
import re
from collections.abc import Iterator
from typing import Any, Final

import yaml

_LOADER: Final[Any] = getattr(yaml, "CSafeLoader", yaml.SafeLoader)  # The former needs a PyYAML with libyaml.

_INTEGER: Final = re.compile(r"[-+]?[0-9]+")
_OCTAL_OR_HEXADECIMAL: Final = re.compile(r"0o[0-7]+|0x[0-9a-fA-F]+")
_FLOAT: Final = re.compile(r"[-+]?(?:\.[0-9]+|[0-9]++(?:\.[0-9]*)?)(?:[eE][-+]?[0-9]+)?")
_NOT_FINITE: Final = re.compile(r"[-+]?\.(?:inf|Inf|INF)|\.(?:nan|NaN|NAN)")
_KEYWORD_VALUES: Final[dict[str, bool | None]] = {
    **dict.fromkeys(("", "~", "null", "Null", "NULL")),
    **dict.fromkeys(("true", "True", "TRUE"), True),
    **dict.fromkeys(("false", "False", "FALSE"), False),
}
MAX_NUMBER_CHARS: Final = 40

_JSON_START: Final = re.compile(r'\s*(?:\[\s*)?\{\s*"')
_JSON_TOKEN: Final = re.compile(r'"(?:[^"\\]|\\.)*+"|[\[\]{}\n]|[^\s,:\[\]{}"]+')
_SURROGATE: Final = re.compile("[\ud800-\udfff]")
_JSON_EXPECTATIONS: Final = {
    "Expecting ',' delimiter": "a comma, or a closing bracket or brace",
    "Expecting ':' delimiter": "a colon after the name",
    "Expecting property name": "a name in double quotes",
    "Expecting value": "a value; a text needs double quotes",
    "Extra data": "nothing after the end of the document",
    "Illegal trailing comma": "no comma after the last entry",
    "Invalid control character": "the closing quote; write a line break as \\n and a tab as \\t",
    "Invalid \\": "a valid escape; write a backslash as \\\\",
    "Unterminated string": "the closing quote",
}
"""What is missing, by the beginning of the message of Python's decoder."""
_QUOTES: Final = ('"', "'")
_DASH_WITHOUT_SPACE: Final = re.compile(r" *-[^ -]")
_CHECK_INDENTATION: Final = "it in line with its neighbors: check the indentation"
_IN_QUOTES: Final = "the whole value in quotes"


class TextSyntaxError(Exception):
    """The text is not valid. `found` and `expected` complete a message, and `line` starts at 1."""

    def __init__(self, line: int, found: str, expected: str) -> None:
        super().__init__(f"found {found}, expected {expected}")
        self.line = line
        self.found = found
        self.expected = expected


class TooDeepError(TextSyntaxError):
    """The text is nested more deeply than libyaml allows. Its scanner looks ahead, so a consumer may not know yet."""


def resolve_scalar(text: str) -> str | int | float | bool | None:
    """Return the value of an unquoted scalar by the core schema of YAML 1.2, in which `on` and `1:30` are strings.

    Raises:
        OverflowError: The scalar is a number of more than `MAX_NUMBER_CHARS` characters.
    """
    if text in _KEYWORD_VALUES:
        return _KEYWORD_VALUES[text]
    if _NOT_FINITE.fullmatch(text):
        return float(text.replace(".", ""))
    is_decimal = _FLOAT.fullmatch(text) is not None
    if not is_decimal and not _OCTAL_OR_HEXADECIMAL.fullmatch(text):
        return text
    if len(text) > MAX_NUMBER_CHARS:
        raise OverflowError
    if not is_decimal:
        return int(text, 0)
    return int(text) if _INTEGER.fullmatch(text) else float(text)


def parse_events(text: str, file: str) -> Iterator[Any]:
    """Yield the events of a text, which is JSON if the name of its file says so, or if it is valid as such.

    The parsers do not recurse, so the consumer decides how deep a document may be.

    Raises:
        TextSyntaxError: The text is invalid. Events may precede the error.
    """
    must_be_json = file.lower().endswith(".json") and bool(text.strip())
    if not must_be_json and not _JSON_START.match(text):
        yield from _yaml_events(text)
    elif (json_error := _find_json_error(text)) is None:
        yield from _json_events(text)
    elif must_be_json:
        raise json_error
    else:
        try:
            yield from _yaml_events(text)
        except TextSyntaxError:
            raise json_error from None


def _find_json_error(text: str) -> TextSyntaxError | None:
    try:
        json.loads(text, parse_int=str)
    except RecursionError:
        return None  # The text is valid up to a depth at which every consumer has stopped.
    except json.JSONDecodeError as error:
        expected = next((hint for start, hint in _JSON_EXPECTATIONS.items() if error.msg.startswith(start)), "JSON")
        if text.startswith(("//", "/*", "#", "```"), error.pos):
            expected = "no comments and no code fences"
        # A missing delimiter belongs after the last token, which may be on an earlier line.
        is_after_token = "delimiter" in error.msg or error.pos >= len(text.rstrip())
        position = len(text[: error.pos].rstrip()) if is_after_token else error.pos
        return TextSyntaxError(text.count("\n", 0, position) + 1, "invalid JSON", expected)
    return None


def _json_events(text: str) -> Iterator[Any]:
    """Yield the events of valid JSON."""
    line = 0
    yield yaml.DocumentStartEvent()
    for match in _JSON_TOKEN.finditer(text):
        token = match[0]
        mark = yaml.Mark("", match.start(), line, 0, None, 0)
        if token == "\n":
            line += 1
        elif token == "{":
            yield yaml.MappingStartEvent(None, None, True, mark, mark)
        elif token == "[":
            yield yaml.SequenceStartEvent(None, None, True, mark, mark)
        elif token == "}":
            yield yaml.MappingEndEvent(mark, mark)
        elif token == "]":
            yield yaml.SequenceEndEvent(mark, mark)
        elif token.startswith('"'):
            value = json.loads(token) if "\\" in token else token[1:-1]
            if _SURROGATE.search(value):
                raise TextSyntaxError(line + 1, "half of an escaped character", "both of its escapes")
            yield yaml.ScalarEvent(None, None, (False, True), value, mark, mark, '"')
        elif token.endswith(("NaN", "Infinity")):
            raise TextSyntaxError(line + 1, "invalid JSON", "a finite number")
        else:
            yield yaml.ScalarEvent(None, None, (True, False), token, mark, mark)


def _yaml_events(text: str) -> Iterator[Any]:
    if unprintable := yaml.reader.Reader.NON_PRINTABLE.search(text):
        line = text.count("\n", 0, unprintable.start()) + 1
        raise TextSyntaxError(line, f"the control character U+{ord(unprintable[0]):04X}", "text in YAML")
    last_scalar = None
    try:
        for event in yaml.parse(text, Loader=_LOADER):
            if isinstance(event, yaml.ScalarEvent):
                last_scalar = event
            yield event
    except yaml.MarkedYAMLError as error:
        raise _YamlFailure(text, error, last_scalar).diagnose() from None


class _YamlFailure:
    """The place at which the parser gave up, and the explanations for it."""

    def __init__(self, text: str, error: Any, last_scalar: Any) -> None:
        """`error` is a `MarkedYAMLError`, and `last_scalar` the last scalar event before it, if there was one."""
        self._text = text
        self._lines = [*text.splitlines(), "", ""]
        self._problem = error.problem or ""
        self._context = error.context or ""
        self._mark = error.problem_mark or error.context_mark
        self._context_mark = error.context_mark or self._mark
        self._last_scalar = last_scalar
        self._line = self._lines[self._mark.line]
        self._before = self._line[: self._mark.column]
        self._character = self._line[self._mark.column : self._mark.column + 1]
        # A scalar that lacks its end swallows the following lines.
        self._has_run_on = bool(
            last_scalar and last_scalar.start_mark.line < last_scalar.end_mark.line == self._mark.line
        )

    def diagnose(self) -> TextSyntaxError:
        """Return the most likely cause."""
        if "maximum nesting depth" in self._problem:
            return TooDeepError(self._mark.line + 1, "too many levels", "a less deeply nested document")
        return self._open_quote() or self._bad_line_start() or self._unpaired_character() or self._misplaced_token()

    def _open_quote(self) -> TextSyntaxError | None:
        if "quoted scalar" in self._context:
            is_escape = "escape" in self._problem or "hexdecimal" in self._problem  # As libyaml spells it.
            if is_escape and _has_paired_quotes(self._lines[self._context_mark.line]):
                return _at(self._mark, "an invalid escape in double quotes", "single quotes, or \\\\ for a backslash")
            return _at(self._context_mark, "a quote that is not closed", "the closing quote")
        if self._has_run_on and self._last_scalar.style in _QUOTES:
            return _at(self._last_scalar.start_mark, "a quote that is not closed", "the closing quote")
        return None

    def _bad_line_start(self) -> TextSyntaxError | None:
        if indentation := re.match(r" *([\t\xa0])", self._line):
            return _at(self._mark, "a tab" if indentation[1] == "\t" else "a no-break space", "spaces for indentation")
        if self._line.lstrip().startswith("```"):
            return _at(self._mark, "a code fence of Markdown", "only the text inside it")
        if "simple key" in self._context:
            return _at(self._context_mark, *_missing_separator(self._lines[self._context_mark.line]))
        if self._has_run_on and "mapping values" in self._problem:
            start = self._last_scalar.start_mark
            first_line = self._lines[start.line]
            if first_line.lstrip(" ").startswith("\xa0"):
                return _at(start, "a no-break space", "spaces for indentation")
            if not first_line[: start.column].strip(" -") or _DASH_WITHOUT_SPACE.match(first_line):
                return _at(start, *_missing_separator(first_line))
            return _at(self._mark, "a field that is indented more than the one before it", _CHECK_INDENTATION)
        if _DASH_WITHOUT_SPACE.match(self._line):
            return _at(self._mark, *_missing_separator(self._line))
        return None

    def _unpaired_character(self) -> TextSyntaxError | None:
        if not _has_paired_quotes(self._line) and '"' in self._before:
            return _at(self._mark, "a quote without its counterpart", "a quote at both ends of the text")
        surpluses = [
            (left, right, self._text.count(left) - self._text.count(right)) for left, right in (("{", "}"), ("[", "]"))
        ]
        for opener, closer, surplus in surpluses:
            if surplus > 0 and "flow" in self._context:
                return _at(self._context_mark, f"a {opener} that is not closed", f"its {closer}")
        for opener, closer, surplus in surpluses:
            if surplus < 0 and self._line.count(closer) > self._line.count(opener):
                return _at(self._mark, f"a {closer} that closes nothing", f"a {opener} before it")
        return None

    def _misplaced_token(self) -> TextSyntaxError:
        if "flow" in self._context:
            if self._character in ("{", "[", "?") and not self._before.endswith(" "):
                return _at(self._mark, f"a {self._character} in a value without quotes", _IN_QUOTES)
            is_on_line = self._last_scalar is None or (self._before.strip() and not self._has_run_on)
            mark = self._mark if is_on_line else self._last_scalar.start_mark
            return _at(mark, "entries that are not separated", "a comma between entries, and `: ` after each name")
        if "mapping values" in self._problem:
            return _at(self._mark, "a second colon and space in the line", f"{_IN_QUOTES}, or one field on each line")
        if self._before.strip(" -") or "cannot start any token" in self._problem:
            return _at(self._mark, "a character that has a meaning in YAML", _IN_QUOTES)
        if "block" in self._context or "document start" in self._problem:
            return _at(self._mark, "a line that fits no list or mapping above it", _CHECK_INDENTATION)
        return _at(self._mark, f"invalid YAML ({self._problem or self._context})", "a YAML document")


def _at(mark: Any, found: str, expected: str) -> TextSyntaxError:
    return TextSyntaxError(mark.line + 1, found, expected)


def _has_paired_quotes(line: str) -> bool:
    return line.replace('\\"', "").count('"') % 2 == 0


def _missing_separator(line: str) -> tuple[str, str]:
    """Return what is found and expected in a line that should be a field or a list's entry, but is a bare text."""
    if _DASH_WITHOUT_SPACE.match(line):
        return "no space after the dash", "`- ` before each entry of a list"
    if re.match(r"[ -]*[\w./-]+:\xa0", line):
        return "a no-break space after the colon", "a plain space"
    if re.match(r"[ -]*[\w./-]+:\S", line):
        return "no space after the colon", "`name: value`"
    return "no colon after the name", "`name: value`"
