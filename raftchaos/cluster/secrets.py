"""Keeps the secret values of experiments out of the rest of the replicated state, and out of backups.

`raftchaos.cluster.state.secrets` states the invariant. Summaries, events, notifications and cells are all derived
from commands, so they cannot quote a secret that `conceal_command` has removed.
"""

from msgspec.structs import replace

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.secrets import concealer_of_task, task_without_secrets
from raftchaos.cluster.state_machine import commands
from raftchaos.common.runs import RunId
from raftchaos.experiments.secrets import without_secrets


def conceal_command(state: ClusterState, command: commands.Command) -> commands.Command:
    """Return a command without its task's secrets, if it reports what a node or the leader has observed."""
    match command:
        case commands.RunActive(run=subject) | commands.RunFinished(run=subject) | commands.SkipRun(run=subject):
            task = state.tasks.get(RunId.parse(subject).task)
        case (
            commands.WindDownTask(id=subject)
            | commands.RecordStepEvaluation(id=subject)
            | commands.EndRedirects(id=subject)
            | commands.RecordSwitch(id=subject)
            | commands.WatchRecovery(id=subject)
            | commands.CallHooks(id=subject)
            | commands.HookCalled(id=subject)
            | commands.FinishTask(id=subject)
        ):
            task = state.tasks.get(subject)
        case _:
            return command
    if task is None or not task.orchestration.secrets:
        return command
    return concealer_of_task(task, (subject, *state.nodes)).conceal(command)


def state_without_secrets(state: ClusterState) -> ClusterState:
    """Return the state as a backup stores it."""
    schedules = {
        name: replace(schedule, orchestration=without_secrets(schedule.orchestration))
        for name, schedule in state.schedules.items()
    }
    tasks = {task_id: task_without_secrets(task) for task_id, task in state.tasks.items()}
    suites = {name: replace(saved, suite=saved.suite.without_secrets()) for name, saved in state.suites.items()}
    suite_runs = {
        run_id: replace(run, suite=run.suite and run.suite.without_secrets())
        for run_id, run in state.suite_runs.items()
    }
    return replace(state, schedules=schedules, tasks=tasks, suites=suites, suite_runs=suite_runs)
