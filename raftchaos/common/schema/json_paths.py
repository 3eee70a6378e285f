"""JSONPath queries (RFC 9535).

Import this module lazily: it is slow to load, and few experiments contain a JSONPath.
"""

import functools
from typing import Any, Final

from jsonpath import JSONPathEnvironment, JSONPathError
from jsonpath.function_extensions import ExpressionType, FilterFunction

from raftchaos.common.schema.safe_regex import search, validate_regex


class _RegexFunction(FilterFunction):
    """The JSONPath filter functions `match` and `search`, implemented with RE2.

    They replace the versions in the `jsonpath` library, whose backtracking engine can take exponential time.
    """

    arg_types = [ExpressionType.VALUE, ExpressionType.VALUE]
    return_type = ExpressionType.LOGICAL

    def __init__(self, *, full_match: bool) -> None:
        self._full_match = full_match

    def __call__(self, value: object, pattern: object) -> bool:
        """Return whether `value` matches `pattern`. A non-string argument or an invalid pattern gives False."""
        # `validate_regex` returns an error message if the pattern is invalid.
        if not (isinstance(value, str) and isinstance(pattern, str)) or validate_regex(pattern):
            return False  # The RFC requires false rather than an error.
        return search(pattern, value, full_match=self._full_match)


_ENVIRONMENT: Final = JSONPathEnvironment(strict=True)
_ENVIRONMENT.function_extensions |= {
    "match": _RegexFunction(full_match=True),
    "search": _RegexFunction(full_match=False),
}
_compile: Final = functools.lru_cache(maxsize=1_024)(_ENVIRONMENT.compile)
"""Parsing a path takes longer than applying it to a typical response."""


def validate_json_path(path: str) -> str | None:
    """Return the reason why a JSONPath is invalid, or None if it is valid."""
    try:
        _ENVIRONMENT.compile(path)
    except (JSONPathError, RecursionError) as error:
        return str(error).partition("\n")[0] or "it is nested too deeply"
    return None


def find_all(path: str, data: Any) -> list[Any]:
    """Return all values that a valid JSONPath selects.

    Raises:
        TextTooLongError: A string in `data` is too long to be matched against a regular expression in the path.
    """
    return list(_compile(path).findall(data))
