"""Generate a regression test for a finding of a scan: an ordinary experiment that fails until the weakness is fixed.

The experiment injects the finding's faults, while a *probe* sends the finding's first request again and again. It
demands only what the finding's check demands, so a service that responds with a clean 503 passes.

| check                 | the experiment demands that                                              |
|-----------------------|--------------------------------------------------------------------------|
| timeout               | any response arrives in time                                             |
| recovery              | the request works again soon after the fault                             |
| duplicate write       | one request causes only one write that can take effect                   |
| swallowed error       | the request fails while the write fails                                  |
| wrong status          | the response has its normal status, or reports a server error            |
| retry storm           | one request makes few attempts                                           |
| isolation             | the other requests stay fast while a *load* sends the request that hangs |
| latency amplification | the request takes less than half of the extra time that the scan saw     |
"""

from __future__ import annotations

import math
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final, NamedTuple, assert_never

from raftchaos import limits
from raftchaos.model.scan import results
from raftchaos.model.scan.results import Finding, ScanResult
from raftchaos.model.scan.trials import TrialFault
from raftchaos.model.spec.documents import API_VERSION
from raftchaos.report.scan.findings import finding_title

Json = dict[str, Any]

_STEP_SECONDS: Final = 5
"""The usual duration of the faults. It is long enough for a dozen requests."""
_BRIEF_STEP_SECONDS: Final = 2
"""The duration of a fault whose aftermath is tested. It is long enough for one request to meet it."""
_PROBE_INTERVAL_SECONDS: Final = 0.25
_PROBE_TIMEOUT_SECONDS: Final = 10
"""The time that a probe waits if speed is not what it tests. A scan waits as long by default."""
_MAX_PROBE_TIMEOUT_SECONDS: Final = 60
"""The longest timeout that a probe accepts."""
_QUICK_RECOVERY_SECONDS: Final = 2
"""The time in which a service recovers if hardly any request fails after the fault."""
_ONE_PER_REQUEST: Final = 1.5
"""A limit that tells one call per request from two, although a request may overlap the start or the end of a fault."""
_FEW_ATTEMPTS: Final = 5
"""A limit that allows the first attempt and three retries, which is the default of many clients."""
_STORM_REDUCTION: Final = 3
"""The factor by which a large storm must shrink. Its request may make several calls, each with a few attempts."""
_LONG_RETRY_AFTER_SECONDS: Final = 2 * _STEP_SECONDS
"""A pause that outlasts the fault, so that every repetition during the fault comes too early."""
_MAX_BLOCKED_PROBES: Final = 3
_ANY_STATUS: Final = ("2xx", "3xx", "4xx", "5xx")
_BRACES_VARIABLE: Final = "braces"
"""The variable that stands for a literal `{{`, which would otherwise begin an expression."""


class UrlSource(NamedTuple):
    """A request that is given by its URL."""

    url: str
    method: str = "GET"
    headers: Mapping[str, Any] = {}
    body: Any = None
    form: Mapping[str, Any] | None = None


class ApplicationSource(NamedTuple):
    """A request of an Application document."""

    file: Path
    request: str


class CommandSource:
    """A test command. A peer cannot run it, so its experiment only injects the faults."""


RequestSource = UrlSource | ApplicationSource | CommandSource


def reproducing_experiment(finding: Finding, result: ScanResult, sources: Mapping[str, RequestSource]) -> Json:
    """Return the document of an experiment that reproduces a finding.

    Args:
        sources: How to send each request, by its name. The values are copied into the document, so they must be free
            of secrets, and the file of an application must be relative to the experiment's file.
    """
    spec: Json = {"description": finding_title(finding)}
    used_sources = [sources[name] for name in requests_of_experiment(finding)]
    for source in used_sources:
        if isinstance(source, ApplicationSource):
            spec["application"] = str(source.file)
    if any(isinstance(source, CommandSource) for source in used_sources):
        spec["steps"] = [{"name": "fault", "faults": [_fault(fault) for fault in finding.faults]}]
    else:
        spec |= _check_spec(finding, result, sources)
    escaped_spec = _escape_braces(spec)
    if escaped_spec != spec:
        escaped_spec["variables"] = {_BRACES_VARIABLE: "{{"}
    metadata = {"name": experiment_name(finding)}
    return {"apiVersion": API_VERSION, "kind": "ChaosOrchestration", "metadata": metadata, "spec": escaped_spec}


def experiment_name(finding: Finding) -> str:
    """Return the name of a finding's experiment. It is safe as the name of a file, but may not be unique."""
    return re.sub("[^a-z0-9]+", "-", finding.fingerprint.lower())[: limits.MAX_NAME_LENGTH].strip("-")


def requests_of_experiment(finding: Finding) -> tuple[str, ...]:
    """Return the names of the requests that a finding's experiment sends."""
    if isinstance(finding.evidence, results.OtherRequestsBlocked):
        return (finding.requests[0], *finding.evidence.blocked_requests[:_MAX_BLOCKED_PROBES])
    return finding.requests[:1]


def _check_spec(finding: Finding, result: ScanResult, sources: Mapping[str, RequestSource]) -> Json:
    """Return the probes, loads, steps and assertions that express a finding's check."""
    request, *blocked_requests = requests_of_experiment(finding)
    probe = _probe(request, sources[request])
    lasting_faults = [_lasting_fault(fault) for fault in finding.faults]
    assert not isinstance(finding.evidence, results.FailedTrials), "findings about a worker have no experiment"
    match finding.evidence:
        case results.StillWaiting(waited_seconds):
            timeout = min(math.ceil(waited_seconds), _MAX_PROBE_TIMEOUT_SECONDS)
            probe = _strict(probe, _status_only(probe, _ANY_STATUS)) | {"timeoutSeconds": timeout}
            return {"steadyState": [probe], "steps": _steps(lasting_faults, timeout + _STEP_SECONDS)}
        case results.LaterRequestsFailed():
            # With one request a second, a number of failed requests takes as many seconds.
            return _recovery_spec(finding, [probe | {"intervalSeconds": 1}], _QUICK_RECOVERY_SECONDS)
        case results.NeverRecovered(_, waited_seconds, outcome):
            # A service with a fallback keeps working. Only the dependency's traffic shows whether it has reconnected.
            probes = [probe, _traffic_probe(finding.dependency)] if outcome.is_good else [probe]
            return _recovery_spec(finding, probes, math.ceil(waited_seconds))
        case results.ServiceExited():
            return _recovery_spec(finding, [probe], _STEP_SECONDS)
        case results.WriteRepeated():
            return _assertion_spec(probe, lasting_faults, {"writesPerRequestBelow": _ONE_PER_REQUEST})
        case results.FailedWriteConfirmed():
            return _assertion_spec(probe, lasting_faults, {"detectsWithinSeconds": _STEP_SECONDS})
        case results.MisleadingStatus(_, normal_status):
            probe = _strict(probe, _status_only(probe, (normal_status, 429, "5xx")))
            return {"steadyState": [probe], "steps": _steps(lasting_faults, _STEP_SECONDS)}
        case results.RapidRetries(attempts):
            limit = max(_FEW_ATTEMPTS, attempts // _STORM_REDUCTION)
            return _assertion_spec(probe, lasting_faults, {"attemptsPerRequestBelow": limit})
        case results.RetryAfterIgnored():
            faults = [_with_long_retry_after(fault) for fault in lasting_faults]
            # The probe must give up on a service that waits as asked, or none of its checks would end in time.
            probe |= {"timeoutSeconds": _BRIEF_STEP_SECONDS}
            return _assertion_spec(probe, faults, {"attemptsPerRequestBelow": _ONE_PER_REQUEST})
        case results.OtherRequestsBlocked(_, concurrent_requests, waited_seconds):
            load = {"name": _label(request), **_request_fields(sources[request])}
            load |= {"requestsPerSecond": 2 * concurrent_requests, "timeoutSeconds": _PROBE_TIMEOUT_SECONDS}
            normal_seconds = {scanned.name: scanned.normal_seconds for scanned in result.requests}
            probes = [
                _faster_probe(_probe(name, sources[name]), normal_seconds.get(name, 0.0), waited_seconds)
                for name in blocked_requests
            ]
            return {"load": [load], "steadyState": probes, "steps": _steps(lasting_faults, _STEP_SECONDS)}
        case results.SequentialCalls(_, _, fast_seconds, slowed_seconds):
            step_seconds = _STEP_SECONDS + math.ceil(2 * slowed_seconds)
            probes = [_faster_probe(probe, fast_seconds, slowed_seconds)]
            return {"steadyState": probes, "steps": _steps(lasting_faults, step_seconds)}
        case _:
            assert_never(finding.evidence)


def _recovery_spec(finding: Finding, probes: list[Json], seconds: int) -> Json:
    return {
        "steadyState": [probe | {"during": ["before", "after"]} for probe in probes],
        "recoverWithinSeconds": seconds,
        "steps": _steps([_fault(fault) for fault in finding.faults], _BRIEF_STEP_SECONDS),
    }


def _assertion_spec(probe: Json, faults: list[Json], condition: Json) -> Json:
    """Return a spec whose probe may fail during the faults, and is judged by an assertion instead."""
    return {
        "steadyState": [probe | {"during": ["before", "after"]}],
        "steps": _steps(faults, _STEP_SECONDS),
        "assertions": [{"probe": probe["name"], **condition}],
    }


def _steps(faults: list[Json], seconds: int) -> list[Json]:
    return [{"name": "fault", "durationSeconds": seconds, "faults": faults}]


def _fault(fault: TrialFault) -> Json:
    return {"type": fault.type, "parameters": {"proxy": fault.proxy, **fault.parameters}}


def _lasting_fault(fault: TrialFault) -> Json:
    """Return a fault that affects the selected call of every request, whereas a trial affects only one request."""
    document = _fault(fault)
    if selector := fault.parameters.get("call"):
        document["parameters"]["call"] = {key: selector[key] for key in ("name", "after") if key in selector}
    return document


def _with_long_retry_after(fault: Json) -> Json:
    headers = {"Retry-After": str(_LONG_RETRY_AFTER_SECONDS)}
    return fault | {"parameters": fault["parameters"] | {"headers": headers}}


def _probe(name: str, source: RequestSource) -> Json:
    fields = _request_fields(source)
    request = fields if isinstance(source, ApplicationSource) else {"type": "http", "parameters": fields}
    return {
        "name": _label(name),
        **request,
        "intervalSeconds": _PROBE_INTERVAL_SECONDS,
        "timeoutSeconds": _PROBE_TIMEOUT_SECONDS,
    }


def _traffic_probe(proxy: str) -> Json:
    """Return a probe that holds while the requests of another probe reach a dependency."""
    expect = {"requestsPerSecondAbove": 1}
    return {"name": _label(f"calls to {proxy}"), "type": "traffic", "parameters": {"proxy": proxy}, "expect": expect}


def _request_fields(source: RequestSource) -> Json:
    """Return the fields with which a probe or a load sends a request."""
    if isinstance(source, ApplicationSource):
        return {"request": source.request}
    assert isinstance(source, UrlSource), "the experiment for a test command sends no request"
    defaults = UrlSource._field_defaults
    return {name: value for name, value in source._asdict().items() if value != defaults.get(name)}


def _strict(probe: Json, expect: Json) -> Json:
    """Return a probe that tolerates no burst of failures."""
    return probe | {"expect": expect, "hiccupSeconds": 0}


def _status_only(probe: Json, statuses: tuple[int | str, ...]) -> Json:
    """Return an expectation of the status alone, without the expectations that an application would add."""
    overrides = dict.fromkeys(("headers", "body", "belowMs")) if "request" in probe else {}
    return {"status": list(statuses), **overrides}


def _faster_probe(probe: Json, normal_seconds: float, slow_seconds: float) -> Json:
    """Return a probe whose latency limit lies halfway between the two times. It tolerates one slow second."""
    limit_seconds = min((normal_seconds + slow_seconds) / 2, _MAX_PROBE_TIMEOUT_SECONDS - 1)
    timeout = max(_PROBE_TIMEOUT_SECONDS, math.ceil(limit_seconds) + 1)
    expect = {"belowMs": math.ceil(1000 * limit_seconds)}
    return probe | {"timeoutSeconds": timeout, "expect": expect, "hiccupSeconds": 1}


def _label(request_name: str) -> str:
    """Return a request's name as the name of a probe or load, which is short and has no slashes."""
    words = "".join(character if character.isprintable() else " " for character in request_name).replace("/", " ")
    # The end of a long path is its distinctive part.
    return " ".join(words.split())[-limits.MAX_NAME_LENGTH :].strip() or "request"


def _escape_braces(data: Any) -> Any:
    if isinstance(data, Mapping):
        return {key: _escape_braces(value) for key, value in data.items()}
    if isinstance(data, list | tuple):
        return [_escape_braces(value) for value in data]
    return data.replace("{{", f"{{{{ {_BRACES_VARIABLE} }}}}") if isinstance(data, str) else data
