"""JSONPath (RFC 9535). Loading this module takes a while: few documents have one."""

from __future__ import annotations

from typing import Any, Final

from jsonpath import JSONPathEnvironment, JSONPathError
from jsonpath.function_extensions import ExpressionType, FilterFunction

from raftchaos.patterns import problem_of, search


class _Matches(FilterFunction):
    """`match` and `search` of filters: the library would compile their expressions with an engine that backtracks."""

    arg_types = [ExpressionType.VALUE, ExpressionType.VALUE]  # noqa: RUF012 - as its base declares it
    return_type = ExpressionType.LOGICAL

    def __init__(self, *, whole: bool) -> None:
        self._whole = whole

    def __call__(self, value: object, pattern: object) -> bool:
        if not (isinstance(value, str) and isinstance(pattern, str)) or problem_of(pattern):
            return False  # as the RFC wants it
        return search(pattern, value, whole=self._whole)


_ENVIRONMENT: Final = JSONPathEnvironment(strict=True)
_ENVIRONMENT.function_extensions |= {"match": _Matches(whole=True), "search": _Matches(whole=False)}


def problem_of_path(path: str) -> str | None:
    """What is wrong with a JSONPath; None if nothing is."""
    try:
        _ENVIRONMENT.compile(path)
    except (JSONPathError, RecursionError) as error:
        return str(error).partition("\n")[0] or "it is nested too deeply"
    return None


def find(path: str, data: Any) -> list[Any]:
    """All values at a valid JSONPath. Raises `patterns.TooLong`."""
    return list(_ENVIRONMENT.findall(path, data))
