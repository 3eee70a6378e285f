"""Probes of the Chaos Toolkit with their tolerances."""

from __future__ import annotations

import json
import shlex
from collections.abc import Mapping
from typing import Any, Final

from raftchaos.imports.foreign import Part
from raftchaos.imports.http_requests import range_of, request
from raftchaos.imports.never_matters import NeverMatters
from raftchaos.imports.pods import labels_of, selected
from raftchaos.imports.shell import allowed, curl
from raftchaos.imports.units import beyond, number, whole

_PATIENT: Final = 10
"""Seconds for the answer to a probe that waits without a limit there."""


def function(provider: Any) -> str:
    """The function that a provider calls, with its module; empty if it is none."""
    said = provider if isinstance(provider, Mapping) else {}
    return f"{said.get('module') or ''}.{said.get('func') or ''}".strip(".")


def provider_of(part: Part) -> tuple[str, Part]:
    """The function that an activity calls, and the rest of its provider."""
    name, provider = function(part.peek("provider")), part.part("provider")
    if provider.peek("type") not in ("http", "process"):
        provider.take("module")
        provider.take("func")
    provider.ignore(NeverMatters.TOOLKIT_PROVIDER)
    return name, provider


def short(name: str) -> str:
    """The package and the name of a function; the modules between them change, and are often written wrongly."""
    package, _, rest = name.partition(".")
    return f"{package}.{rest.rpartition('.')[2]}"


def is_probe(part: Part) -> bool:
    """Whether an activity only asks something, whatever it is called."""
    called = short(function(part.peek("provider")))
    return called.startswith(_PROMETHEUS) or called in (*_HTTP_TIMES, *_PODS, *_ALL_PODS)


def probe(part: Part, values: Mapping[str, Any], name: str) -> dict[str, Any] | None:
    """Type, parameters and expectation of the same probe here; None, with a remark, if there is none."""
    found = _asked(part, values, name)
    if found and found["type"] in ("http", "command") and "timeoutSeconds" not in found:
        found["timeoutSeconds"] = _PATIENT
        part.decide(f"{name!r} waits as long as it takes there, and {_PATIENT} s here: `timeoutSeconds`")
    return found


def _asked(part: Part, values: Mapping[str, Any], name: str) -> dict[str, Any] | None:
    tolerance = part.part("tolerance") if isinstance(part.peek("tolerance"), Mapping) else part.take("tolerance")
    part.ignore(NeverMatters.TOOLKIT_PROBE, NeverMatters.DESCRIPTION)
    if isinstance(tolerance, Part):
        tolerance.ignore(NeverMatters.LABEL)
    name_there, provider = provider_of(part)
    called = short(name_there)
    type_ = provider.text("type")
    if type_ == "http":
        return request(provider, tolerance)
    if type_ == "process":
        return _process(provider, tolerance, name)
    if called.startswith(_PROMETHEUS):
        return _prometheus(provider, tolerance, values)
    arguments = provider.part("arguments")
    arguments.ignore(NeverMatters.TOOLKIT_RAISES)
    if called == "os.exists":
        return {
            "type": "file",
            "parameters": {"path": arguments.text("path")},
            "expect": {"exists": tolerance is not False},
        }
    if called in _HTTP_TIMES:
        return _fast(provider, arguments, tolerance)
    if called in _ALL_PODS and tolerance in (True, None):
        parameters = {"namespace": arguments.text("ns") or "default"}
        return {"type": "kubernetes", "parameters": parameters, "expect": {"notReadyAtMost": 0}}
    if called in _PODS and (found := _ready(arguments, tolerance, called)):
        return found
    if isinstance(tolerance, Part):
        tolerance.lose("its probe is not carried over")
    provider.lose(f"{name_there} cannot be asked here; the nearest is a probe of type {_nearest(called)}")
    return None


def _nearest(name: str) -> str:
    return next((type_ for word, type_ in _NEAREST.items() if word in name), "command")


def _ready(arguments: Part, tolerance: object, called: str) -> dict[str, Any] | None:
    """Pods that are ready, by their labels, or by those that the pods of a deployment of this name may have."""
    said = arguments.take("label_selector")
    labels, least = labels_of(said), arguments.number("min_count") or (2 if called.endswith("min_pods") else None)
    if called.endswith("count_pods"):
        bounds = range_of(tolerance)
        least = bounds[0] if bounds else number(tolerance)
        if not least:
            return None
        arguments.decide(f"at least {least:g} pods must be ready; more are no failure here")
    elif tolerance not in (True, None):
        return None
    if labels:
        arguments.approximate("the labels select the pods", "name")
    elif name := arguments.text("name"):
        arguments.leave_out(f"pods are selected by labels: does app={name} select those of {name}?")
        labels = {"app": name}
    else:
        return None
    if arguments.peek("phase") not in (None, "Running"):
        return None
    arguments.take("phase")
    arguments.only("conditions", [{"type": "Ready", "status": "True"}], otherwise="the pods must be ready")
    arguments.approximate("`recoverWithinSeconds` says how long the pods may need", "timeout")
    pods = selected(arguments, labels, arguments.text("ns"))["targetPods"]
    expect = {"notReadyAtMost": 0} if called not in _ENOUGH_PODS else {"readyAtLeast": least} if least else {}
    return {"type": "kubernetes", "parameters": pods, "expect": expect}


def _fast(provider: Part, arguments: Part, tolerance: object) -> dict[str, Any] | None:
    """How long an answer takes, in seconds."""
    if isinstance(tolerance, Part) and tolerance.choice("type", ("range", "probe")) == "probe":
        called, judge = provider_of(tolerance)
        judge.only("type", "python", otherwise="only functions are known")
        most = judge.part("arguments").number("latency") if called.endswith("response_time_must_be_under") else None
    else:
        most = bounds[1] if (bounds := range_of(tolerance)) else number(tolerance)
    parameters = {"url": arguments.text("url")}
    if not most:
        provider.leave_out("how fast it must answer was said by code: set `belowMs`")
    return {"type": "http", "parameters": parameters, "expect": {"belowMs": whole(most * 1000)} if most else {}}


def _curl(provider: Part, sent: Mapping[str, Any], tolerance: object, *, status: bool) -> dict[str, Any]:
    """The request of curl; `status`: it writes the status, not the body."""
    for field, value in sent.items():
        provider.put(field, value)
    if isinstance(tolerance, Part):
        tolerance.only("target", "stdout", otherwise="only what curl writes is asked")
        tolerance.put("target", "status" if status else "body")
    elif number(tolerance) == 0:
        tolerance = None
    elif not isinstance(tolerance, str):
        provider.leave_out(f"the tolerance {json.dumps(tolerance)[:80]}: any status of 2xx is right here")
        tolerance = None
    return request(provider, tolerance)


def _process(provider: Part, tolerance: object, name: str) -> dict[str, Any] | None:
    words = command(provider)
    if not words:
        provider.lose("a program without a path")
        return None
    if sent := curl(words):
        return _curl(provider, sent, tolerance, status="http_code" in " ".join(words))
    expect: dict[str, Any] = {}
    if isinstance(tolerance, Part) and tolerance.peek("type") == "regex":
        tolerance.take("type")
        tolerance.only("target", "stdout", otherwise="the pattern is looked for in the whole output")
        expect["output"] = {"matches": tolerance.text("pattern")}
    elif isinstance(tolerance, Part):
        tolerance.lose(f"a tolerance of the type {tolerance.peek('type')}: here the program must end with 0")
    elif isinstance(tolerance, str):
        provider.decide(f"no result equals the tolerance {tolerance!r} there; here the output must contain it")
        expect["output"] = {"contains": tolerance}
    elif (code := number(tolerance)) is not None:
        expect["exitCode"] = int(code)
    elif tolerance is not None:
        provider.leave_out(f"the tolerance {json.dumps(tolerance)[:80]}: here the program must end with 0")
    parameters = {"command": allowed(provider, words, name)}
    found: dict[str, Any] = {"type": "command", "parameters": parameters, "expect": expect}
    if timeout := provider.seconds("timeout"):
        found["timeoutSeconds"] = timeout
    return found


def command(provider: Part) -> list[str]:
    """The words of a process provider: its path, and its arguments as text, list or mapping."""
    arguments = provider.take("arguments")
    if isinstance(arguments, Mapping):
        arguments = [str(word) for pair in arguments.items() for word in pair if word not in (None, "")]
    try:
        words = shlex.split(provider.text("path"))
        if isinstance(arguments, list):
            return [*words, *map(str, arguments)]
        return [*words, *shlex.split(str(arguments or ""))]
    except ValueError:
        return []


def _prometheus(provider: Part, tolerance: object, values: Mapping[str, Any]) -> dict[str, Any] | None:
    arguments = provider.part("arguments")
    arguments.only("when", "now", otherwise="the query is asked for the present moment")
    arguments.lose("the query is asked for the present moment", "window", "start", "end", "step")
    url = arguments.text("api_url") or str(values.get("prometheus_base_url", "http://127.0.0.1:9090"))
    expect: dict[str, Any] = {}
    exact = number(tolerance)
    if isinstance(tolerance, Part):
        if tolerance.peek("type") not in ("range", "jsonpath"):
            tolerance.lose("only a range or a value can be expected of a query")
        tolerance.take("type")
        tolerance.approximate("the values of the query are compared, wherever they are in the answer", "path", "target")
        exact = 0 if tolerance.peek("count") == 0 else tolerance.number("expect")
        tolerance.only("count", 0, otherwise="how many series there are is not asked")
    if bounds := range_of(tolerance):  # for a number, two are a range
        expect = {"above": beyond(bounds[0], -1), "below": beyond(bounds[1], 1)}
    elif exact is not None:
        expect = {"equals": exact}
    if not expect:
        provider.lose(
            "what the query must find was said by code; the nearest is a probe of type prometheus with `expect`"
        )
        return None
    unchecked = {} if arguments.flag("verify_tls", default=True) else {"verify": False}
    parameters = {"url": url, "query": arguments.text("query"), **unchecked}
    waits = {"timeoutSeconds": timeout} if (timeout := arguments.seconds("timeout")) else {}
    return {"type": "prometheus", "parameters": parameters, "expect": expect, **waits}


_PROMETHEUS: Final = "chaosprometheus.query"
"""What all of its questions begin with."""
_HTTP_TIMES: Final = ("chaosreliably.measure_response_time",)
_ALL_PODS: Final = ("chaosk8s.all_microservices_healthy", "chaosk8s.all_pods_healthy")
_ENOUGH_PODS: Final = ("chaosk8s.count_pods", "chaosk8s.count_min_pods", "chaosk8s.deployment_partially_available")
_PODS: Final = (
    *_ENOUGH_PODS,
    "chaosk8s.microservice_available_and_healthy",
    "chaosk8s.deployment_available_and_healthy",
    "chaosk8s.deployment_is_fully_available",
    "chaosk8s.deployment_fully_available",
    "chaosk8s.statefulset_fully_available",
    "chaosk8s.pods_in_phase",
    "chaosk8s.pods_in_conditions",
)

_NEAREST: Final = {"chaosk8s": "kubernetes", "prometheus": "prometheus", "alert": "alert", "http": "http"}
"""Types of probes by a part of the name of a function."""
