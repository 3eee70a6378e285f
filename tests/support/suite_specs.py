"""Suites that are written as the fields of their `spec`, for tests of planning."""

from typing import Any

from raftchaos.experiments.suites import ResolvedSuite
from raftchaos.experiments.validation.loader import parse_suite


def suite_with(name: str = "chaos", **spec: Any) -> ResolvedSuite:
    """Validate a ChaosSuite with these fields."""
    document = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosSuite", "metadata": {"name": name}, "spec": spec}
    return parse_suite(document, "suite").suite


def listing(*links: str) -> dict[str, Any]:
    """Return the `services` that list some links, each given as "shop db"."""
    services: dict[str, Any] = {}
    for service, dependency in map(str.split, links):
        services.setdefault(service, {"dependencies": []})["dependencies"].append(dependency)
    return services


def handwritten(name: str, link: str, fault: str | None = "slow", **annotations: str) -> dict[str, Any]:
    """Return an experiment with a fault on a link. With `fault`, it is that cell of the link."""
    service, dependency = link.split()
    fields = {"service": service, "dependency": dependency, "fault": fault, **annotations} if fault else {}
    step = {"name": "cut", "scenario": "packet_reject", "durationSeconds": 5}
    return {
        "apiVersion": "raftchaos.io/v1",
        "kind": "ChaosOrchestration",
        "metadata": {"name": name, "annotations": {f"raftchaos.io/{key}": value for key, value in fields.items()}},
        "spec": {"steps": [{**step, "parameters": {"service": service, "dependency": dependency}}]},
    }
