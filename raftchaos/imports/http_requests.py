"""Requests of HTTP with what they expect, as the Chaos Toolkit says them."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from typing import Any, Final
from urllib.parse import urlencode

from raftchaos.imports.foreign import Part
from raftchaos.imports.never_matters import NeverMatters
from raftchaos.imports.units import number

Expected = dict[str, Any]
JSON_TYPE: Final = "application/json"
FORM_TYPE: Final = "application/x-www-form-urlencoded"
_TYPE_NAMES: Final = ("Content-Type", "content-type")


def request(provider: Part, tolerance: object = None) -> dict[str, Any]:
    """An HTTP request, as a probe or a hook says it. A tolerance that is a mapping comes as a `Part`."""
    url = provider.text("url")
    parameters: dict[str, Any] = {"url": url}
    method = provider.text("method", default="GET").upper()
    if method != "GET":
        parameters["method"] = method
    headers = {name: str(value) for name, value in provider.mapping("headers").items()}
    if not provider.flag("verify_tls", default=True):
        parameters["verify"] = False
    arguments = provider.take("arguments")
    if arguments and method == "GET" and isinstance(arguments, Mapping):
        parameters["url"] = f"{url}{'&' if '?' in url else '?'}{urlencode(arguments)}"
    elif arguments:
        parameters["body"] = arguments
        if isinstance(arguments, Mapping) and JSON_TYPE not in (headers.get(name) for name in _TYPE_NAMES):
            parameters["body"] = urlencode(arguments, doseq=True)  # a form, unless it says that it is JSON
            headers.setdefault("Content-Type", FORM_TYPE)
    if headers:
        parameters["headers"] = headers
    found: dict[str, Any] = {"type": "http", "parameters": parameters, "expect": _answer(provider, tolerance)}
    if isinstance(timeout := provider.peek("timeout"), list):  # to connect, and to read
        provider.put("timeout", sum(number(one) or 0 for one in timeout))
    if seconds := provider.seconds("timeout"):
        found["timeoutSeconds"] = seconds
    provider.only("max_retries", 0, otherwise="a request is sent once; `hiccupSeconds` tolerates single failures")
    provider.ignore(NeverMatters.TOOLKIT_PROVIDER)
    return found


def _answer(provider: Part, tolerance: object) -> Expected:
    """What a tolerance asks of an HTTP answer. Two numbers in a list are a choice of two statuses there."""
    if tolerance is None:
        return {}
    if isinstance(tolerance, Part):
        return _described(tolerance)
    if (status := number(tolerance)) is not None:
        return {"status": int(status)}
    if isinstance(tolerance, list):
        return {"status": [int(number(value) or 0) for value in tolerance]}
    if isinstance(tolerance, bool):
        provider.decide(f"no answer equals the tolerance {str(tolerance).lower()} there; here any of 2xx is right")
        return {}
    provider.decide(f"no answer equals the tolerance {tolerance!r} there; here the body must contain it")
    return {"body": {"contains": str(tolerance)}}


def _described(tolerance: Part) -> Expected:
    kind, target = tolerance.text("type"), tolerance.text("target")
    if kind == "regex" and target in ("", "body"):
        return {"body": {"matches": tolerance.text("pattern")}}
    if kind == "regex" and target == "status":
        pattern = tolerance.text("pattern")
        try:
            return {"status": statuses(lambda code: re.search(pattern, str(code)))}
        except re.error:
            tolerance.leave_out(f"the pattern {pattern!r} cannot be read")
            return {}
    if kind == "jsonpath" and target in ("", "body"):
        return _json(tolerance, target)
    if kind == "range" and target == "status" and (bounds := range_of(tolerance)):
        return {"status": statuses(lambda code: bounds[0] <= code <= bounds[1])}
    if "status" in tolerance:
        return {"status": tolerance.take("status")}
    tolerance.lose(f"a tolerance of the type {kind} for {target or 'the answer'}: any status of 2xx is right here")
    return {}


def range_of(tolerance: object) -> tuple[float, float] | None:
    """The least and the greatest number that a tolerance allows; None if it is no range."""
    said = tolerance.take("range") if isinstance(tolerance, Part) else tolerance
    low, high = map(number, said) if isinstance(said, list) and len(said) == 2 else (None, None)
    return None if low is None or high is None else (low, high)


def statuses(right: Callable[[int], object]) -> list[int | str]:
    """The statuses that are right; a whole hundred of them is 2xx, as lists are short."""
    codes = [code for code in range(100, 600) if right(code)]
    hundreds = [first for first in range(1, 6) if set(range(100 * first, 100 * first + 100)) <= set(codes)]
    return [*(f"{first}xx" for first in hundreds), *(code for code in codes if code // 100 not in hundreds)]


def _json(tolerance: Part, target: str) -> Expected:
    path, wanted = tolerance.text("path", default="$"), tolerance.take("expect")
    if wanted is not None:
        tolerance.approximate("`expect` takes its place, there and here", "count")
    count = tolerance.number("count")
    if not target:  # then the path begins above the body
        if path == "$.status" and wanted:
            return {"status": wanted}
        path = re.sub(r"^\$\.body\b", "$", path)
    if count == 0:
        return {"body": {"jsonPath": f"$[?!{path}]"}}  # anything, as long as the path finds nothing
    if isinstance(wanted, list) and len(wanted) == 1:
        wanted = wanted[0]
    if isinstance(wanted, str | int | float):
        return {"body": {"jsonPath": path, "equals": wanted}}
    if wanted is not None or count is not None:
        tolerance.leave_out("the JSONPath must find something; how much, or one of several values, is not asked")
    return {"body": {"jsonPath": path}}
