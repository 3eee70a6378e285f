"""The public form of an experiment and of its task, without the secret values that were inserted into it.

The invariant: a secret value is only in the experiments of a schedule, a saved suite, or an unfinished task or suite
run, because the nodes need it. Whatever is shown or saved is made from `without_secrets`, or has passed `concealer_of`.

A value that selects something, such as a proxy or a node, stays visible in that place: the cluster lists these names.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from raftchaos.cluster.state.tasks import Task
from raftchaos.common.concealment import Concealer
from raftchaos.common.runs import RunStatus
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.secrets import (
    without_secrets,
)
from raftchaos.experiments.statuses import TaskStatus


def concealer_of(experiment: ResolvedOrchestration, names: Iterable[str]) -> Concealer:
    """Return the concealer for whatever may quote an experiment: errors, responses of services, and their results.

    Args:
        names: The identifiers to keep, besides those of the experiment's own parts. Examples are the names of nodes.
    """
    values = experiment.secret_values
    if not values:
        return Concealer({})
    kept_names = {*names, *RunStatus, *TaskStatus, experiment.name, experiment.namespace, experiment.environment}
    kept_names.update(load.name for load in experiment.load)
    for probe in (*experiment.steady_state, *(hook.action for hook in experiment.hooks)):
        kept_names.update(filter(None, (probe.name, probe.type, probe.watched_service, probe.watched_dependency)))
    for step in experiment.steps:
        kept_names.update((step.name, *step.services, *map(str, step.pods), *(pod.namespace for pod in step.pods)))
        for fault in step.faults:
            kept_names.update((fault.type, *fault.common.proxies))
    return Concealer.masking(values, kept_names)


def concealer_of_task(task: Task, names: Iterable[str]) -> Concealer:
    """Return `concealer_of` for the experiment of a task."""
    return concealer_of(task.orchestration, (*names, task.id, *task.targets, *task.services))


def task_without_secrets(task: Task) -> Task:
    """Return a task in the form in which it may be saved."""
    # Unlike other observations, the baselines are not concealed in the state, because responses are compared with them.
    baselines = concealer_of_task(task, ()).conceal(task.response_baselines)
    return replace(task, orchestration=without_secrets(task.orchestration), response_baselines=baselines)
