"""Converts Kubernetes resources into the documents that `raftchaos run` accepts, and fetches their scenarios."""

from collections.abc import Mapping
from typing import Any, Final

from raftchaos.common.errors import ApiServerFailed, RaftchaosError
from raftchaos.common.network.kubernetes import Json
from raftchaos.experiments.cell_definition import CellDefinition
from raftchaos.experiments.spec.builtin_scenarios import BUILT_IN_SCENARIOS
from raftchaos.experiments.spec.documents import API_VERSION
from raftchaos.experiments.spec.steps import iter_spec_entries
from raftchaos.experiments.spec.targets import RESOURCE_ANNOTATION
from raftchaos.experiments.validation.cell import CELL_ANNOTATIONS, usable_cell
from raftchaos.faults.spec.registry import FAULTS
from raftchaos.operator.api_client import ApiServerClient
from raftchaos.operator.policy import OperatorPolicy
from raftchaos.operator.validation import check_policy

_HTTP_NOT_FOUND: Final = 404


def to_document(kind: str, manifest: Mapping[str, Any]) -> Json:
    """Convert a resource to a document, without the metadata that Kubernetes adds, and mark it as a resource."""
    metadata = manifest["metadata"]
    # With `generateName`, a resource has no name until it is stored.
    name = metadata.get("name") or f"{metadata.get('generateName', '')}generated"
    return {
        "apiVersion": API_VERSION,
        "kind": kind,
        "metadata": {"name": name, "namespace": metadata["namespace"], "annotations": {RESOURCE_ANNOTATION: "true"}},
        "spec": manifest["spec"],
    }


def cell_annotations(manifest: Mapping[str, Any]) -> dict[str, str]:
    """Return the annotations of a resource that describe a cell, whether or not they are valid."""
    annotations = manifest["metadata"].get("annotations") or {}
    return {name: annotations[name] for name in CELL_ANNOTATIONS if name in annotations}


def cell_of(manifest: Mapping[str, Any]) -> CellDefinition | None:
    """Return the cell of a ChaosOrchestration resource, if it names one of a workload in its own namespace.

    No signature covers the annotations, so they count only where every editor of the resource has rights.
    """
    cell = usable_cell(cell_annotations(manifest))
    return cell if cell is not None and cell.service.startswith(f"{manifest['metadata']['namespace']}/") else None


def to_suite_document(manifest: Mapping[str, Any], policy: OperatorPolicy) -> Json:
    """Convert a ChaosSuite resource to a document in which each experiment is what it would be as a resource itself.

    Its services get their namespace, so that none can turn out to be a host's.

    The suite does not have to be valid. Whatever is malformed is left as it is, for validation to report.
    """
    document = to_document("ChaosSuite", manifest)
    namespace = manifest["metadata"]["namespace"]
    match document["spec"]:
        case {"experiments": [*members]} as spec:
            document["spec"] = {**spec, "experiments": [_as_resource(member, namespace, policy) for member in members]}
    match document["spec"]:
        case {"services": dict(services)} as spec:
            document["spec"] = {**spec, "services": _with_namespace(services, namespace)}
    return document


def _with_namespace(services: Json, namespace: str) -> Json:
    """Return the `services` of a suite with NAMESPACE/NAME for each bare name, unless that is listed as well."""
    qualified: Json = {}
    for name, settings in services.items():
        full_name = name if "/" in name or f"{namespace}/{name}" in services else f"{namespace}/{name}"
        qualified[full_name] = settings
        match settings:
            case {"restartCommands": {**commands}}:
                commands = {full_name if key == name else key: command for key, command in commands.items()}
                qualified[full_name] = {**settings, "restartCommands": commands}
    return qualified


def _as_resource(member: Any, namespace: str, policy: OperatorPolicy) -> Any:
    """Return a document of a suite with a default namespace, the mark of a resource, and the policy's limits."""
    match member:
        case {"metadata": {**metadata}, "spec": {}}:
            annotations = metadata.get("annotations") or {}
            if isinstance(annotations, Mapping):
                annotations = {**annotations, RESOURCE_ANNOTATION: "true"}
            metadata |= {"namespace": metadata.get("namespace") or namespace, "annotations": annotations}
            if member.get("kind") == "ChaosOrchestration":
                return {**member, "metadata": metadata, "spec": policy.apply_limits(member["spec"])}
            return {**member, "metadata": metadata}
        case _:
            return member


def format_refusal(error: RaftchaosError) -> str:
    """Return the reason for a refusal as one line. Append the error's hint unless it is only a generic one."""
    parts = [line.strip() for line in error.message.splitlines()]
    if error.hint and error.has_specific_hint:
        parts.append(str(error.hint))
    return "; ".join(parts)


async def prepare_submission(
    server: ApiServerClient, manifest: Mapping[str, Any], policy: OperatorPolicy
) -> tuple[Json, list[Json]]:
    """Return an experiment's document, with its cell and the policy's limits, and the scenarios that it uses.

    Raises:
        InvalidDocument: The experiment violates the policy.
        ApiServerFailed: The scenarios could not be fetched.
    """
    spec = policy.apply_limits(manifest["spec"])
    name = manifest["metadata"]["name"]
    namespace = manifest["metadata"]["namespace"]
    await check_policy(namespace, policy, spec, namespace, name)
    document = to_document("ChaosOrchestration", {**manifest, "spec": spec})
    if cell_of(manifest) is not None:
        document["metadata"]["annotations"] |= cell_annotations(manifest)
    return document, await fetch_scenarios(server, manifest)


def scenario_names(spec: Any) -> set[str]:
    """Return the names of the scenarios that the steps of a spec refer to.

    A step's `scenario` field can also hold the name of a fault type. Such names are omitted.
    """
    references = {step.get("scenario") for _, step in iter_spec_entries(spec, "steps")}
    return {name for name in references if isinstance(name, str)} - set(FAULTS)


async def fetch_scenarios(server: ApiServerClient, manifest: Mapping[str, Any]) -> list[Json]:
    """Fetch the scenarios that an experiment refers to, from the experiment's namespace. Raises ApiServerFailed."""
    names = scenario_names(manifest["spec"])
    if not names:
        return []
    try:
        listing = await server.list("chaosscenarios", manifest["metadata"]["namespace"])
    except ApiServerFailed as error:
        if error.status != _HTTP_NOT_FOUND:
            raise
        if names <= set(BUILT_IN_SCENARIOS):
            return []
        message = (
            "the ChaosScenario CustomResourceDefinition is not installed, "
            f"so {', '.join(sorted(names))} cannot be looked up"
        )
        raise ApiServerFailed(message) from error
    return [to_document("ChaosScenario", item) for item in listing["items"] if item["metadata"]["name"] in names]
