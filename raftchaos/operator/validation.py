"""Validates and analyzes the experiments and scenarios in Kubernetes resources.

Any user who may create a resource could write one that takes very long to parse. Parsing therefore runs in worker
processes (`ValidatorPool`), which are killed if they exceed a time limit. Each caller, a user or a namespace, can have
only one document parsed at a time.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

import msgspec

from raftchaos.common.records.record import Record
from raftchaos.common.schema.errors import Origin, Problems
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.validation.loader import check_size, parse_submission
from raftchaos.experiments.validation.validator_pool import ValidatorPool
from raftchaos.operator.policy import OperatorPolicy, Spec, risk_warnings

_ALL_NAMESPACES: Final = ""
"""The API server's notation for all namespaces.

An experiment that targets nodes rather than pods counts as affecting all namespaces, because nodes have no namespace.
"""
# The API server waits only five seconds for the webhook, which may be too short to start the workers again.
_VALIDATOR_POOL: Final = ValidatorPool(stop_when_idle=False)


class ExperimentAnalysis(Record, frozen=True):
    """The scope and the risks of an experiment."""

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


def _affected_namespaces(experiment: ResolvedOrchestration) -> tuple[str, ...]:
    return tuple(sorted({rule.namespace for step in experiment.steps for rule in step.pod_rules} or {_ALL_NAMESPACES}))
