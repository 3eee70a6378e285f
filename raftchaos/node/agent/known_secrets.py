"""Tracks the secret values of all stored experiments, which this peer hides in its log and its traffic statistics."""

import operator
from collections.abc import Callable, Collection
from typing import Final

from raftchaos.cluster.state_machine.machine import ReplicatedState
from raftchaos.common.concealment import Concealer
from raftchaos.common.system import logs

_MAX_FORMER_VALUES: Final = 100
"""The number of values that stay hidden after their task has ended, since a late line or request may quote them."""


class KnownSecrets:
    """Follows the replicated state, and tells the log and the traffic statistics which values to hide."""

    def __init__(self, machine: ReplicatedState, hide_in_traffic: Callable[[Collection[str]], None]) -> None:
        self._machine = machine
        self._hide_in_traffic = hide_in_traffic
        self._last_inputs: tuple[object, ...] = ()
        self._values: list[str] = []
        self.refresh()

    def refresh(self) -> None:
        """Hide the values of new tasks, schedules and suites too. Call this whenever the state has changed."""
        state = self._machine.state
        inputs = state.tasks, state.schedules, state.suites, state.suite_runs
        if self._last_inputs and all(map(operator.is_, inputs, self._last_inputs, strict=True)):
            return
        self._last_inputs = inputs
        experiments = [task.orchestration for task in state.tasks.values()]
        experiments += [schedule.orchestration for schedule in state.schedules.values()]
        experiments += [experiment for saved in state.suites.values() for experiment in saved.suite.experiments]
        for run in state.suite_runs.values():
            experiments += run.suite.experiments if run.suite else ()
        with_secrets = [experiment for experiment in experiments if experiment.secrets]
        current_values = {value for experiment in with_secrets for value in experiment.secret_values}
        if current_values.issubset(self._values):
            return
        former_values = [value for value in self._values if value not in current_values]
        self._values = [*former_values[-_MAX_FORMER_VALUES:], *current_values]
        logs.conceal_with(Concealer.masking(self._values).conceal)
        self._hide_in_traffic(self._values)
