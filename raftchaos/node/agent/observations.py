"""Turns a `service` probe into the observation that one node makes for it."""

from collections.abc import Mapping, Sequence

from raftchaos.cluster.state.probe_assignment import probe_nodes
from raftchaos.cluster.state.registry import Node
from raftchaos.cluster.state.tasks import Task
from raftchaos.common.records.record import from_plain
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.faults.observation.instances import Observation, Watcher
from raftchaos.faults.spec.resolved import Pod
from raftchaos.faults.traffic import Selection
from raftchaos.probes.catalog.service import ServiceParameters
from raftchaos.probes.spec.resolved import ResolvedProbe


def assigned_observation(probe: ResolvedProbe, task: Task, node: str, nodes: Mapping[str, Node]) -> Observation:
    """Return what a node watches for a probe of a task that is assigned to it."""
    beside = [tested for tested in task.orchestration.tested_probes if node in probe_nodes(tested, task, nodes)]
    return observation_of(probe, task.orchestration, beside)


def observation_of(
    probe: ResolvedProbe, experiment: ResolvedOrchestration, beside: Sequence[ResolvedProbe]
) -> Observation:
    """Return what a node watches for a probe, if it also runs the probes `beside` of the tested services."""
    parameters = from_plain(probe.parameters, ServiceParameters)
    watcher = None
    if parameters.role == "caller":
        watcher = Watcher()
    elif parameters.role == "otherInstances":
        names = [str(tested.watched_service) for tested in beside]
        watcher = Watcher(
            taken_services=frozenset(name for name in names if not _targeted_pods(experiment, name)),
            taken_pods=frozenset(pod.uid for step in experiment.steps for pod in step.pods),
        )
    pods = _targeted_pods(experiment, parameters.service)
    namespace = experiment.namespace
    if watcher is not None and "/" in parameters.service:
        namespace = ""  # A caller may run in another namespace, if the user has rights there.
    elif watcher is not None and pods:
        namespace = pods[0].namespace
    return Observation(
        selection=Selection(
            parameters.service, parameters.dependency, parameters.external_host, experiment.environment
        ),
        step=experiment.steps_for_nodes[0],
        pods=pods if watcher is None else (),
        kubernetes_namespace=namespace,
        watcher=watcher,
    )


def _targeted_pods(experiment: ResolvedOrchestration, service: str) -> tuple[Pod, ...]:
    return tuple(dict.fromkeys(pod for step in experiment.steps if service in step.services for pod in step.pods))
