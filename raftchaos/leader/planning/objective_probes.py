"""Completes the probes that name an objective, so that they run and are judged as any `prometheus` probe.

This happens whenever a task is submitted, also by a schedule or a rerun. A running task keeps the query and the limits
with which it began. The submitter gains no rights, since they could have written the same probe themselves.

The experiment's digest leaves out what is added here. A retried submission is then the same task, even if a limit has
changed.
"""

from msgspec.structs import replace

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.common.errors import Refused
from raftchaos.common.hints import InspectWith
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.probes.spec.resolved import ResolvedProbe


def resolve_objectives(experiment: ResolvedOrchestration, state: ClusterState) -> ResolvedOrchestration:
    """Return the experiment with the current query and limits of each objective that its steady state names.

    Raises:
        Refused: An objective does not exist, has no limit, or is suspended.
    """
    return replace(experiment, steady_state=tuple(_resolve(probe, state) for probe in experiment.steady_state))


def _resolve(probe: ResolvedProbe, state: ClusterState) -> ResolvedProbe:
    if probe.objective is None:
        return probe
    subject = f"the steady state names the objective {probe.objective}"
    stored = state.objectives.get(probe.objective)
    if stored is None:
        raise Refused(
            f"{subject}, which this cluster does not have",
            hint=InspectWith("raftchaos objective list", "the objectives"),
        )
    if not stored.objective.has_limit:
        raise Refused(f"{subject}, which has no limit", hint="give the objective a limit with `below` or `above`")
    if stored.is_suspended(state.access):
        raise Refused(
            f"{subject}, which is suspended: the token of {stored.saved_by} was revoked",
            hint="add or apply the objective again to resume it",
        )
    return replace(
        probe,
        parameters=stored.source.probe_parameters(),
        expect={**probe.as_written().expect, **stored.objective.limits},
        preferred_nodes=stored.candidates,
    )
