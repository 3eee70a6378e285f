"""Probes of Litmus."""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable
from typing import Any, Final

from raftchaos import limits
from raftchaos.imports.experiment import patience
from raftchaos.imports.foreign import Part
from raftchaos.imports.http_requests import request, statuses
from raftchaos.imports.never_matters import NeverMatters
from raftchaos.imports.pods import labels_of
from raftchaos.imports.shell import allowed, curl
from raftchaos.imports.units import beyond, number, whole

_LONGEST: Final = 60  # seconds that a probe may wait

_DURING: Final = {
    "SOT": ["before"],
    "EOT": ["after"],
    "Edge": ["before", "after"],
    "OnChaos": ["chaos"],
    "Continuous": ["before", "chaos", "after"],
}


_STATUSES: Final[dict[str, Callable[[int, list[int]], bool]]] = {
    **dict.fromkeys(("==", "equal", "oneof"), lambda code, said: code in said),
    **dict.fromkeys(("!=", "notequal"), lambda code, said: code not in said),
    "<": lambda code, said: code < said[0],
    "<=": lambda code, said: code <= said[0],
    ">": lambda code, said: code > said[0],
    ">=": lambda code, said: code >= said[0],
    "between": lambda code, said: said[0] <= code <= said[-1],
}
"""Whether a status is right, by the criteria of Litmus."""
_PATTERNS: Final[dict[str, Callable[[str], str]]] = {
    **dict.fromkeys(("==", "equal"), lambda value: f"^{re.escape(value)}$"),
    "contains": re.escape,
    "matches": str,
}
"""What an output must match, by the criteria of Litmus."""


def probe(part: Part) -> dict[str, Any] | None:
    """The same as a probe of ours; None, with a remark, if there is none."""
    name, type_ = part.text("name", default="probe"), part.text("type")
    during = _DURING[part.choice("mode", _DURING, "Continuous")]
    times = part.part("runProperties")
    make = {
        "httpProbe": _http,
        "promProbe": _prometheus,
        "cmdProbe": lambda said: _command(said, name),
        "k8sProbe": _pods,
    }.get(type_)
    if make is None:
        part.lose(f"{type_} has no equivalent; the nearest is a probe of type command or prometheus")
        return None
    inputs = part.part(f"{type_}/inputs")
    made = make(inputs)
    if made is None:
        times.lose("its probe is not carried over")
        return None
    between, timeout = (_seconds(times.seconds(name)) for name in ("interval", "probeTimeout"))
    tries = times.number("attempt") or times.number("retry") or 1
    times.approximate("`attempt` takes its place, there and here", "retry")
    for delay in ("initialDelay", "initialDelaySeconds"):
        times.only(delay, 0, "0s", otherwise="the probe is asked from the begin of its phases on")
    times.ignore(NeverMatters.AFTER_FAILURE, NeverMatters.LITMUS_PROBE)
    if timeout > _LONGEST:
        times.decide(f"a probe waits {_LONGEST} s at most", "probeTimeout")
    if "after" in during and "chaos" not in during:
        part.decide("afterwards the service has `recoverWithinSeconds`; there only the attempts of the probe", "mode")
    polling = _seconds(times.seconds("probePollingInterval"))
    found = {"intervalSeconds": polling or between, "timeoutSeconds": min(timeout, _LONGEST)}
    timed = {key: value for key, value in found.items() if value}
    return {"name": name, **made, "during": during, **timed, **patience(tries, between)}


def _seconds(said: float | None) -> float:
    """Numbers without a unit are seconds, but thousands of them are meant as milliseconds."""
    return (said or 0) / 1000 if (said or 0) >= 1000 else said or 0


def _http(inputs: Part) -> dict[str, Any] | None:
    parameters: dict[str, Any] = {"url": inputs.text("url")}
    if inputs.flag("insecureSkipVerify"):
        parameters["verify"] = False
    inputs.approximate("`probeTimeout` says how long an answer may take", "responseTimeout")
    methods = inputs.part("method")
    method = next((name for name in methods.names if name.lower() in ("get", "post")), "get")
    said = methods.part(method)
    if method.lower() == "post":
        parameters["method"] = "POST"
        if type_ := said.text("contentType"):
            parameters["headers"] = {"Content-Type": type_}
        if body := said.text("body"):
            parameters["body"] = body
    expect = _status(
        said,
        said.text("criteria", default="=="),
        said.text("responseCode") or inputs.text("expectedResponseCode") or "200",
    )
    return {"type": "http", "parameters": parameters, "expect": expect}


def _status(said: Part, criteria: str, value: str) -> dict[str, Any]:
    """The statuses that are right, as an HTTP probe expects them."""
    bounds = [int(code) for code in re.findall(r"\d+", value)]
    judge = _STATUSES.get(criteria.lower())
    if judge is None or not bounds:
        said.leave_out(f"a status that is {criteria} {value} cannot be asked for: any of 2xx is right here")
        return {}
    found = statuses(lambda code: judge(code, bounds))
    if len(found) > limits.MATCH_VALUES:  # all but a few
        found = [one for one in found if isinstance(one, str)]
        said.leave_out(f"of the statuses that are {criteria} {value} only {', '.join(map(str, found))} are right here")
    return {"status": found}


def _pods(inputs: Part) -> dict[str, Any] | None:
    labels, resource, operation = (
        labels_of(inputs.text("labelSelector")),
        inputs.text("resource"),
        inputs.text("operation"),
    )
    if resource != "pods" or operation != "present" or not labels:
        inputs.lose("only pods that are there can be asked for, by their labels: a probe of type kubernetes")
        return None
    inputs.ignore(NeverMatters.API_PATH)
    inputs.only(
        "fieldSelector", "status.phase=Running", otherwise="pods are selected by their labels, and must be ready"
    )
    return {
        "type": "kubernetes",
        "parameters": {"namespace": inputs.text("namespace") or "default", "selector": labels},
    }


def _prometheus(inputs: Part) -> dict[str, Any] | None:
    parameters = {"url": inputs.text("endpoint"), "query": inputs.text("query")}
    comparator = inputs.part("comparator")
    value, criteria = number(comparator.text("value")), comparator.text("criteria", default="==")
    comparator.ignore(NeverMatters.LITMUS_COMPARATOR)
    names = {">": "above", ">=": "above", "<": "below", "<=": "below", "==": "equals"}
    if value is None or criteria not in names:
        inputs.lose(f"a value that is {criteria} cannot be asked for; write it into the query")
        return None
    bound = beyond(value, -1 if criteria == ">=" else 1) if criteria in (">=", "<=") else value
    return {"type": "prometheus", "parameters": parameters, "expect": {names[criteria]: bound}}


def _written(inputs: Part, words: list[str], criteria: str, value: str) -> dict[str, Any]:
    """What is expected of what curl writes: a status, a time in seconds, or the answer itself."""
    if "http_code" in " ".join(words):
        return _status(inputs, criteria, value)
    if "time_" in " ".join(words):
        if criteria in ("<", "<=") and (most := number(value)):
            return {"belowMs": whole(most * 1000)}
    elif pattern := _PATTERNS.get(criteria.lower()):
        return {"body": {"matches": pattern(value)}}
    inputs.leave_out(f"an output that is {criteria} {value} cannot be asked for: any answer of 2xx is right here")
    return {}


def _command(inputs: Part, name: str) -> dict[str, Any] | None:
    try:
        words = shlex.split(inputs.text("command"))
    except ValueError:
        words = []
    if not words:
        inputs.lose("no command that can be read")
        return None
    inputs.only("source", "inline", otherwise="the command runs on a peer, in no container of its own")
    judged, comparator = "comparator" in inputs, inputs.part("comparator")
    value, criteria = comparator.text("value"), comparator.text("criteria", default="equal")
    comparator.ignore(NeverMatters.LITMUS_COMPARATOR)
    if sent := curl(words):
        for field, said in sent.items():
            inputs.put(field, said)
        return {**request(inputs), "expect": _written(inputs, words, criteria, value) if judged else {}}
    pattern = _PATTERNS.get(criteria.lower())
    said = pattern(value) if judged and pattern else ""  # else it only has to succeed
    if judged and not pattern:
        inputs.leave_out(f"an output that is {criteria} {value} cannot be asked for; the exit code must be 0")
    return {
        "type": "command",
        "parameters": {"command": allowed(inputs, words, name)},
        "expect": {"output": {"matches": said}} if said else {},
    }
