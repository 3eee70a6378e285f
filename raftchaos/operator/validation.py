"""Validates and analyzes the experiments, scenarios and suites in Kubernetes resources.

Any user who may create a resource could write one that takes very long to parse. Parsing therefore runs in worker
processes (`ValidatorPool`), which are killed if they exceed a time limit. Each caller, a user or a namespace, can have
only one document parsed at a time.
"""

from collections.abc import Mapping, Sequence
from typing import Any, Final

import msgspec

from raftchaos.common.network.kubernetes import Json
from raftchaos.common.records.record import Record
from raftchaos.common.schema.errors import Origin, Problems, format_value
from raftchaos.common.schema.names import SYSTEM_NAMESPACES, is_name
from raftchaos.common.schema.violations import DuplicateName, FieldConflict, InvalidValue
from raftchaos.experiments.cells import SERVICE_ANNOTATION
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.suite_plan import CellEvent, SuitePlan
from raftchaos.experiments.suites import ResolvedSuite
from raftchaos.experiments.validation.loader import check_size, parse_submission, parse_suite
from raftchaos.experiments.validation.validator_pool import ValidatorPool
from raftchaos.faults.spec.traffic_access import Consent
from raftchaos.operator.policy import OperatorPolicy, Spec, check_warnings, risk_warnings, service_warnings
from raftchaos.suites.planning.discovery_memory import SeenSystem
from raftchaos.suites.planning.plan_check import check_settings
from raftchaos.suites.planning.selection import Exclusions
from raftchaos.suites.planning.service_restart import restart_experiment

_ALL_NAMESPACES: Final = ""
"""The API server's notation for all namespaces.

An experiment that targets nodes rather than pods counts as affecting all namespaces, because nodes have no namespace.
"""
# The API server waits only five seconds for the webhook, which may be too short to start the workers again.
_VALIDATOR_POOL: Final = ValidatorPool(stop_when_idle=False)


class ExperimentAnalysis(Record, frozen=True):
    """The scope and the risks of an experiment, or of a whole suite."""

    namespaces: tuple[str, ...]
    """The namespaces that the experiment affects."""
    risks: tuple[str, ...]
    """Warnings about risks that the author may have overlooked."""


async def check_policy(caller: str, policy: OperatorPolicy, spec: Spec, namespace: str, name: str) -> None:
    """Check a spec against the operator's policy. Errors of the validator pool propagate.

    Args:
        caller: The user or namespace on whose behalf the check runs. Each caller has its own queue.
        namespace: The namespace of the resource.
        name: The name of the resource, for error messages.

    Raises:
        InvalidDocument: The spec violates the policy.
    """
    await _VALIDATOR_POOL.run_in_worker(caller, type(None), check_policy_in_worker, policy, spec, namespace, name)


async def analyze_experiment(
    caller: str, document: object, name: str, scenarios: Sequence[object]
) -> ExperimentAnalysis:
    """Validate an experiment with its scenarios, and return its analysis. Raises `InvalidDocument` if invalid."""
    return await _VALIDATOR_POOL.run_in_worker(caller, ExperimentAnalysis, analyze_in_worker, document, name, scenarios)


async def analyze_suite(caller: str, policy: OperatorPolicy, document: Json, name: str) -> ExperimentAnalysis:
    """Validate the result of `to_suite_document`, check it against the policy, and return its analysis.

    Raises:
        InvalidDocument: The suite is invalid, or violates the policy.
    """
    return await _VALIDATOR_POOL.run_in_worker(
        caller, ExperimentAnalysis, analyze_suite_in_worker, policy, document, name
    )


async def check_scenario(caller: str, document: object, name: str) -> None:
    """Validate a scenario. Raises `InvalidDocument` if it is invalid."""
    await _VALIDATOR_POOL.validate_scenario(caller, name, document)


# ---- Functions that run in a worker process


def check_policy_in_worker(policy: Mapping[str, Any], spec: Spec, namespace: str, name: str) -> None:
    """Do the work of `check_policy`. The policy arrives as plain data."""
    check_size(len(msgspec.json.encode(spec)), name)
    problems = Problems()
    msgspec.convert(policy, OperatorPolicy).check(spec, namespace, Origin(name), problems)
    problems.raise_if_any()


def analyze_in_worker(document: object, name: str, scenarios: Sequence[object]) -> ExperimentAnalysis:
    """Do the work of `analyze_experiment`."""
    check_size(len(msgspec.json.encode([document, scenarios])), name)
    experiment = parse_submission(document, name, scenarios)
    return ExperimentAnalysis(_affected_namespaces(experiment), tuple(risk_warnings(experiment)))


def analyze_suite_in_worker(policy_data: Mapping[str, Any], document: Json, name: str) -> ExperimentAnalysis:
    """Do the work of `analyze_suite`."""
    check_size(len(msgspec.json.encode(document)), name)
    policy = msgspec.convert(policy_data, OperatorPolicy)
    own_namespace = document["metadata"]["namespace"]
    origin = Origin(name)
    problems = Problems()
    policy.check_namespace(own_namespace, origin, problems, ("metadata", "namespace"))
    problems.raise_if_any()
    suite = parse_suite(document, name).suite
    experiments = {experiment.name: experiment for experiment in suite.experiments}
    # Whoever creates a ChaosOrchestration has the right in its namespace. The author of a suite has yet to prove that.
    namespaces = {own_namespace, *_check_services(suite.plan, policy, origin, problems)}
    if document["spec"].get("savedExperiments"):
        # Whoever applied an earlier spec may have had more rights.
        violation = FieldConflict("the experiments themselves, as `raftchaos operator suite FOLDER` prints them")
        problems.add(origin, ("spec", "savedExperiments"), "names of saved experiments", violation)
    for index, member in enumerate(document["spec"].get("experiments") or ()):
        path = ("spec", "experiments", index)
        if (namespace := member["metadata"]["namespace"]) != own_namespace:
            violation = FieldConflict(f"{own_namespace}, the namespace of the suite")
            problems.add(origin, (*path, "metadata", "namespace"), format_value(namespace), violation)
        if member["kind"] != "ChaosOrchestration":
            continue
        policy.check(member["spec"], own_namespace, origin, problems, path)
        experiment = experiments.get(member["metadata"]["name"])
        if experiment is None:
            violation = FieldConflict("none, because a step's orchestration field does not work in a resource")
            problems.add(origin, path, "an experiment that is a step of another", violation)
            continue
        cell_namespaces = _namespaces_of_cell(suite, experiment)
        for namespace in sorted(cell_namespaces):
            policy.check_namespace(namespace, origin, problems, (*path, "metadata", "annotations", SERVICE_ANNOTATION))
        namespaces |= {*_affected_namespaces(experiment), *cell_namespaces}
    problems.raise_if_any()
    check_settings(suite, name)
    risks = {risk for experiment in suite.experiments for risk in risk_warnings(experiment)}
    risks.update(risk for service in suite.plan.services or () for risk in service_warnings(service))
    risks.update(check_warnings(suite.plan.checks))
    return ExperimentAnalysis(tuple(sorted(namespaces)), tuple(sorted(risks)))


def _check_services(plan: SuitePlan, policy: OperatorPolicy, origin: Origin, problems: Problems) -> set[str]:
    """Check a suite's `services` against the policy, and return the namespaces to which their cells are confined.

    A fault on a link affects only the caller's pods, so a dependency's namespace counts only if it may be restarted.
    """
    exclusions = Exclusions(plan, SeenSystem({}))
    namespaces = set()
    for service in plan.services or ():
        path = ("spec", "services", service.name)
        namespace, separator, _ = service.name.partition("/")
        if not separator:
            violation = DuplicateName(f"either {service.name} or {plan.namespace}/{service.name}")
            problems.add(origin, path, "both names of one workload", violation)
        elif not is_name(namespace):
            problems.add(origin, path, format_value(service.name), InvalidValue("WORKLOAD or NAMESPACE/WORKLOAD"))
        policy.check_namespace(namespace, origin, problems, path)
        namespaces.add(namespace)
        if service.restart_commands:
            namespaces.add(_ALL_NAMESPACES)  # A command runs on a node.
        if Consent.RESTART_DEPENDENCY not in (*plan.allow, *service.allow):
            continue
        for dependency in service.dependencies:
            namespace, separator, _ = dependency.partition("/")
            # The planner restarts nothing that belongs to Kubernetes.
            is_workload = bool(separator) and is_name(namespace) and namespace not in SYSTEM_NAMESPACES
            if is_workload and not exclusions.excludes_cell(service.name, dependency, CellEvent.RESTART):
                policy.check_namespace(namespace, origin, problems, (*path, "dependencies"))
                namespaces.add(namespace)
    return namespaces


def _namespaces_of_cell(suite: ResolvedSuite, experiment: ResolvedOrchestration) -> set[str]:
    """Return the namespaces that a run reaches because of an experiment's cell, whatever its steps target.

    The run compares the namespace of the cell's service with the suite, and may restart that service.
    """
    if experiment.cell is None:
        return set()
    namespace, separator, _ = experiment.cell.service.partition("/")
    namespaces = {namespace if separator else _ALL_NAMESPACES}
    if suite.may_restart_after(experiment.name):
        namespaces.update(_affected_namespaces(restart_experiment(experiment, others=suite.experiments)))
    return namespaces


def _affected_namespaces(experiment: ResolvedOrchestration) -> tuple[str, ...]:
    return tuple(sorted({rule.namespace for step in experiment.steps for rule in step.pod_rules} or {_ALL_NAMESPACES}))
