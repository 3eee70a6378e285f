"""Refuses the experiments and suites of a tenant that would reach beyond the namespace.

These checks come on top of those that every impersonated user gets: the peers ask Kubernetes about each pod that a
fault affects, and about each address that a probe contacts.
"""

from collections.abc import Iterable
from typing import NoReturn

from raftchaos.api.scope import NamespaceScope
from raftchaos.common.errors import Forbidden
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.suites import ResolvedSuite


def check_experiment(experiment: ResolvedOrchestration, scope: NamespaceScope) -> None:
    """Raise `Forbidden` unless an experiment has faults only in pods of the namespace, and results only for it."""
    subject = f"the experiment {experiment.name}"
    if experiment.namespace != scope.namespace:
        _refuse(subject, "belongs to another namespace", scope)
    if not experiment.targets_pods or any(step.faults and not step.pod_rules for step in experiment.steps):
        _refuse(subject, "targets nodes", scope)
    for rule in (rule for step in experiment.steps for rule in step.pod_rules):
        if rule.namespace != scope.namespace:
            _refuse(subject, f"targets the namespace {rule.namespace}", scope)
    tested = () if experiment.cell is None else (experiment.cell.service,)
    check_services(subject, (*tested, *experiment.repaired_services), scope)


def check_suite(suite: ResolvedSuite, scope: NamespaceScope) -> None:
    """Raise `Forbidden` unless the same holds for all cells of a suite, including those that are yet to be planned."""
    subject = f"the suite {suite.name}"
    if not scope.has(suite.name) or suite.plan.namespace != scope.namespace:
        _refuse(subject, "belongs to another namespace", scope)
    for experiment in suite.experiments:
        check_experiment(experiment, scope)
    services = suite.plan.services or ()
    check_services(subject, (service.name for service in services), scope)
    if any(service.restart_commands for service in services):
        _refuse(subject, "runs commands on nodes", scope)
    confinement = None if suite.impersonation is None else suite.impersonation.confinement
    if services and (confinement is None or confinement.namespaces != (scope.namespace,)):
        _refuse(subject, "may affect other namespaces", scope)


def check_services(subject: str, services: Iterable[str], scope: NamespaceScope) -> None:
    """Raise `Forbidden` unless all services, which `subject` names, are workloads of the namespace."""
    for service in services:
        if not scope.has(service):
            _refuse(subject, f"names the service {service}", scope)


def _refuse(subject: str, finding: str, scope: NamespaceScope) -> NoReturn:
    raise Forbidden(
        f"{subject} {finding}, but this request is limited to the pods of the namespace {scope.namespace}",
        hint=f"name workloads as {scope.namespace}/NAME; for several namespaces, use `kubectl apply`",
    )
