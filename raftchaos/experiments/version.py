"""The version of an experiment, which says whether the figures of two tasks of a cell can be compared."""

from typing import Final

from raftchaos.experiments.resolved import ResolvedOrchestration, SafetyLimits
from raftchaos.experiments.secrets import without_secrets

_VERSION_LENGTH: Final = 12


def experiment_version(experiment: ResolvedOrchestration) -> str:
    """Return a hash of what an experiment does and measures.

    It leaves out the experiment's description, its safety limits, its secrets, and all that depends on who has started
    it. A planned cell, its printed file and a Kubernetes resource with that spec therefore have the same version.
    """
    public = without_secrets(experiment)
    essence = ResolvedOrchestration(
        name="",
        mode=public.mode,
        targets=public.targets,
        steps=public.steps,
        limits=SafetyLimits(),
        deadline_seconds=1.0,
        seed=0,
        steady_state=public.steady_state,
        recovery_timeout_seconds=public.recovery_timeout_seconds,
        assertions=public.assertions,
        load=public.load,
        iterations=public.iterations,
        steps_in_parallel=public.steps_in_parallel,
        hooks=public.hooks,
        rollout=public.rollout,
        variables=public.variables,
    )
    return essence.digest[:_VERSION_LENGTH]
