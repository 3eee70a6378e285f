"""Resources of Kubernetes as the documents that `raftchaos run` would take."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from raftchaos.errors import ApiServerFailed, RaftchaosError
from raftchaos.kubernetes import Json
from raftchaos.model.documents import API_VERSION
from raftchaos.model.faults import FAULTS
from raftchaos.model.scenarios import BUILT_IN
from raftchaos.model.steps import entries
from raftchaos.operator.bounds import Bounds
from raftchaos.operator.examining import check_bounds
from raftchaos.operator.kubernetes import ApiServer

_NONE: Final = 404  # HTTP status


def document(kind: str, data: Mapping[str, Any]) -> Json:
    """Without what Kubernetes adds to the metadata."""
    metadata = data["metadata"]
    name = metadata.get("name") or f"{metadata.get('generateName', '')}generated"  # it has none until it is stored
    return {
        "apiVersion": API_VERSION,
        "kind": kind,
        "metadata": {"name": name, "namespace": metadata["namespace"]},
        "spec": data["spec"],
    }


def why_refused(error: RaftchaosError) -> str:
    """In one line why the cluster did not accept an experiment, and what to do next, if the error has its own hint."""
    why = [line.strip() for line in error.message.splitlines()]
    return "; ".join([*why, str(error.hint)] if error.hint and error.has_specific_hint else why)


async def submission(server: ApiServer, data: Mapping[str, Any], bounds: Bounds) -> tuple[Json, list[Json]]:
    """The document of an experiment within these bounds, and the scenarios that it names. Raises InvalidDocument and
    ApiServerFailed."""
    spec, name, namespace = bounds.within(data["spec"]), data["metadata"]["name"], data["metadata"]["namespace"]
    await check_bounds(namespace, bounds, spec, namespace, name)
    return document("ChaosOrchestration", {**data, "spec": spec}), await scenarios_of(server, data)


def named_in(spec: Any) -> set[str]:
    """The scenarios that its steps name."""
    said = {step.get("scenario") for _, step in entries(spec, "steps")}
    return {name for name in said if isinstance(name, str)} - set(FAULTS)


async def scenarios_of(server: ApiServer, data: Mapping[str, Any]) -> list[Json]:
    """The scenarios that the steps of an experiment name, from its namespace. Raises ApiServerFailed."""
    named = named_in(data["spec"])
    if not named:
        return []
    try:
        listed = await server.list("chaosscenarios", data["metadata"]["namespace"])
    except ApiServerFailed as error:
        if error.status != _NONE:
            raise
        if named <= set(BUILT_IN):
            return []
        told = f"found no definition of ChaosScenario in Kubernetes, so {', '.join(sorted(named))} cannot be looked up"
        raise ApiServerFailed(told) from error
    return [document("ChaosScenario", item) for item in listed["items"] if item["metadata"]["name"] in named]
