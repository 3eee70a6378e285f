"""The experiments of the suite, and the documents that ask raftchaos to run them.

No document says what a good response looks like. raftchaos has to learn that from the responses before the fault.
"""

import enum
from dataclasses import dataclass
from typing import Any

from tests.applications.faults import Fault

Json = dict[str, Any]

FAULT_SECONDS = 10
TIME_LIMIT_SECONDS = 2
"""A response that takes longer is a failure."""
MAX_OUTAGE_SECONDS = 2
"""The longest tolerated burst of failures. The default of 5 s would need longer faults."""
RECOVERY_SECONDS = 20
ERROR_SHARE = 0.05
_PROBE_INTERVAL_SECONDS = 0.5
_LOAD_REQUESTS_PER_SECOND = 4
_LEDGER_WRITES_PER_SECOND = 2
_NEVER_END_EARLY = 100
"""A `failureThreshold` that lets each fault run to its end, so that the client sees more than a borderline outage."""

LEDGER_PREFIX = "ledger-"
LEDGER_RECORD = LEDGER_PREFIX + "{record}"
"""The text that a ledger writes. Its prefix identifies the ledger's rows in the database."""


class Check(enum.StrEnum):
    """How raftchaos checks the application."""

    PROBE = "probe"
    """One `http` probe for each page."""
    SEQUENCE = "sequence"
    """One `http` probe that requests the pages one after another."""
    LOAD = "load"
    """One load for each page, with a `traffic` probe."""
    RECOVERY = "recovery"
    """Like `PROBE`, but the pages may fail while the fault is active."""
    LEDGER = "ledger"
    """Like `RECOVERY`, together with the application's `Ledger`."""


@dataclass(frozen=True)
class Ledger:
    """A write audit, and the query that finds its records without the help of the application."""

    method: str
    write_path: str
    body: Json
    read_path: str
    rows_query: str
    """SQL that returns the text of every record, one row for each time that it was stored."""


@dataclass(frozen=True)
class Experiment:
    """A fault in a dependency, and the pages that are checked. It does not say which verdict is expected."""

    dependency: str
    fault: Fault
    pages: tuple[str, ...]
    check: Check = Check.PROBE

    @property
    def name(self) -> str:
        return "-".join((self.dependency, self.fault.name, *self.pages, self.check))


def experiments(dependency: str, faults: list[Fault], *pages: str, check: Check = Check.PROBE) -> list[Experiment]:
    """Return one experiment for each of the faults."""
    return [Experiment(dependency, fault, pages, check) for fault in faults]


def document(kind: str, name: str, spec: Json) -> Json:
    """Return a raftchaos document."""
    return {"apiVersion": "raftchaos.io/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}


def experiment_document(experiment: Experiment, base_url: str, ledger: Ledger | None) -> Json:
    """Return the document of an experiment, which refers to `application.yaml` in the same folder."""
    step = {
        "name": experiment.fault.name,
        "scenario": experiment.fault.type,
        "durationSeconds": FAULT_SECONDS,
        "parameters": {"proxy": experiment.dependency, **experiment.fault.parameters},
    }
    spec: Json = {"application": "application.yaml", "recoveryTimeoutSeconds": RECOVERY_SECONDS, "steps": [step]}
    match experiment.check:
        case Check.PROBE:
            spec["steadyState"] = [_http_probe(page) for page in experiment.pages]
        case Check.SEQUENCE:
            spec["steadyState"] = [_http_probe(sequence_name(experiment))]
        case Check.RECOVERY:
            spec["steadyState"] = [_recovery_probe(page) for page in experiment.pages]
        case Check.LOAD:
            spec["load"] = [_load(page) for page in experiment.pages]
            spec["steadyState"] = [_traffic_probe(page) for page in experiment.pages]
        case Check.LEDGER:
            assert ledger is not None
            spec["load"] = [_ledger_load(ledger, base_url)]
            spec["steadyState"] = [_recovery_probe(page) for page in experiment.pages]
    return document("ChaosOrchestration", experiment.name, spec)


def sequence_name(experiment: Experiment) -> str:
    """Return the name under which the Application document lists the experiment's pages as a sequence."""
    return "-then-".join(experiment.pages)


def _http_probe(request: str) -> Json:
    return {
        "name": request,
        "type": "http",
        "request": request,
        "intervalSeconds": _PROBE_INTERVAL_SECONDS,
        "timeoutSeconds": TIME_LIMIT_SECONDS,
        "maxOutageSeconds": MAX_OUTAGE_SECONDS,
        "failureThreshold": _NEVER_END_EARLY,
    }


def _recovery_probe(request: str) -> Json:
    return {**_http_probe(request), "during": ["before", "after"]}


def _load(request: str) -> Json:
    return {
        "name": request,
        "request": request,
        "requestsPerSecond": _LOAD_REQUESTS_PER_SECOND,
        "timeoutSeconds": TIME_LIMIT_SECONDS,
    }


def _traffic_probe(load: str) -> Json:
    return {
        "name": load,
        "type": "traffic",
        "parameters": {"load": load},
        "expect": {"maxErrorRate": ERROR_SHARE},
        "maxOutageSeconds": MAX_OUTAGE_SECONDS,
        "failureThreshold": _NEVER_END_EARLY,
    }


def _ledger_load(ledger: Ledger, base_url: str) -> Json:
    return {
        "name": "records",
        "request": "record",
        "requestsPerSecond": _LEDGER_WRITES_PER_SECOND,
        "timeoutSeconds": 2 * TIME_LIMIT_SECONDS,
        "audit": {"read": base_url + ledger.read_path, "retries": 1, "settleSeconds": 3},
    }
