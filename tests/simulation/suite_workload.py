"""Simulated users of suites, who edit them, and submit, schedule, attend, abandon, resume and cancel their runs."""

from collections.abc import Callable

from msgspec.structs import replace

from raftchaos.cluster.state.suite_runs import WINDOW_MARGIN_MS, SuiteRunOptions
from raftchaos.cluster.state_machine import commands as c
from raftchaos.experiments.cell_definition import CellDefinition
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.schedules import ScheduleTiming, SuiteSchedule
from raftchaos.experiments.suite_plan import CellEvent, CellSelector, ServiceSettings, SuitePlan
from raftchaos.experiments.suites import SUITE_RENEWAL_SECONDS, ResolvedSuite, SavedSuite
from raftchaos.faults.spec.traffic_access import Consent
from tests.simulation.peer import PeerProcess
from tests.simulation.suites import CALLS, TEAM_CALLS, simulated_experiment
from tests.simulation.workload import Workload

CELLS = ("front-shop-slow", "shop-db-slow", "shop-db-down", "mail-db-slow")
OPEN_RUNS = 2
OWN_ESTIMATE_SECONDS = 22
PLANNED_ESTIMATE_SECONDS = 37
"""The time that a window must have for a cell that has never run."""
RENEWAL_COUNTS = (0, 0, 1, 100)
"""How often a command renews its lease before it is killed."""
SHOP_SUITE_SHARE = 0.15


class SuiteWorkload(Workload):
    """A workload in which most tasks are those of suite runs."""

    def _actions(self) -> list[tuple[float, Callable[[PeerProcess], None]]]:
        state = self._cluster.checks.state.state
        return [
            (0.50 if len(state.suite_runs) < OPEN_RUNS else 0.0, self._submit_run),
            (0.05 if not any(saved.schedule for saved in state.suites.values()) else 0.0, self._schedule_suite),
            (0.08 if state.suite_runs else 0.0, self._edit_suite),
            (0.01 if state.suite_runs else 0.0, self._cancel_run),
            (0.03 if self._open_tasks() < OPEN_RUNS else 0.0, self._submit_cell),
            (0.02, self._cancel),
            (0.006, self._halt),
            (0.50 if state.halted else 0.0, self._resume),
            (0.50, self._read),
        ]

    def _execute(self, peer: PeerProcess, description: str, command: c.Command) -> None:
        self._write(peer, description, lambda target: target.services.execute(command))

    def _submit_run(self, peer: PeerProcess) -> None:
        self._submit_run_of(peer, "once")

    def _submit_run_of(self, peer: PeerProcess, name: str) -> None:
        run_id = f"run{self._count}"
        options = SuiteRunOptions(is_attended=self._rng.random() < 0.4, resume=self._rng.random() < 0.2)
        self._execute(peer, f"submit {run_id}", c.SubmitSuiteRun(run_id, self._suite(name), options))
        if options.is_attended:
            self._world.at(SUITE_RENEWAL_SECONDS, self._renew, run_id, self._rng.choice(RENEWAL_COUNTS))

    def _renew(self, run_id: str, renewals_left: int) -> None:
        if not renewals_left or run_id not in self._cluster.checks.state.state.suite_runs:
            return
        self._world.at(SUITE_RENEWAL_SECONDS, self._renew, run_id, renewals_left - 1)
        if peers := list(self._cluster.peers()):
            self._execute(self._rng.choice(peers), f"renew {run_id}", c.RenewSuiteRun(run_id))

    def _schedule_suite(self, peer: PeerProcess) -> None:
        suite = self._suite(f"every{self._count}")
        due_ms = int(peer.machine.wall() * 1000) + self._rng.randint(0, 2_000)
        schedule = SuiteSchedule(suite.name, ScheduleTiming(mean_seconds=4.0), next_due_ms=due_ms)
        self._execute(peer, f"save the suite {suite.name}", c.SaveSuite(SavedSuite(suite, schedule)))

    def _cancel_run(self, peer: PeerProcess) -> None:
        run_id = self._rng.choice(list(self._cluster.checks.state.state.suite_runs))
        self._execute(peer, f"cancel {run_id}", c.CancelSuiteRun(run_id, "a user", self._rng.random() < 0.3))

    def _submit_cell(self, peer: PeerProcess) -> None:
        """Submit a single cell, for which the runs have to wait."""
        task = f"t{self._count}"
        experiment = self._cell("other-db-slow")
        self._request(peer, f"submit {task}", lambda target: target.services.submit(task, experiment), lambda _: None)

    def _edit_suite(self, peer: PeerProcess) -> None:
        """Save another suite under the name of one that runs or waits."""
        state = self._cluster.checks.state.state
        name = self._rng.choice(list(state.suite_runs.values())).name
        saved = SavedSuite(self._suite(name), state.suites[name].schedule if name in state.suites else None)
        self._execute(peer, f"edit the suite {name}", c.SaveSuite(saved))

    def _suite(self, name: str) -> ResolvedSuite:
        rng = self._rng
        has_window = rng.random() < 0.3
        is_planned = rng.random() < 0.6
        own_count = rng.randint(0, 1) if is_planned else rng.randint(2, len(CELLS))
        estimate_seconds = PLANNED_ESTIMATE_SECONDS if is_planned else OWN_ESTIMATE_SECONDS
        may_restart_services = rng.random() < 0.5
        return ResolvedSuite(
            name,
            tuple(map(self._cell, rng.sample(CELLS, own_count))),
            window_seconds=WINDOW_MARGIN_MS / 1000 + estimate_seconds + rng.uniform(1.0, 8.0) if has_window else None,
            may_restart_services=may_restart_services,
            plan=self._plan(may_restart_services) if is_planned else SuitePlan(),
        )

    def _plan(self, may_restart_services: bool) -> SuitePlan:
        """Return a plan of a few cells. Each link gets "slow", and "errors" once it was seen to speak HTTP."""
        rng = self._rng
        services = [
            ServiceSettings(service, tuple(rng.sample(CALLS[service], rng.randint(1, len(CALLS[service])))))
            for service in rng.sample(list(CALLS), rng.randint(1, 2))
        ]
        skip = [CellSelector(event=event) for event in CellEvent if event not in (CellEvent.SLOW, CellEvent.ERRORS)]
        if rng.random() < 0.3:
            skip.append(CellSelector(service=rng.choice(list(CALLS))))
        return SuitePlan(
            services=tuple(services),
            allow=(Consent.RESTART_SERVICE,) if may_restart_services else (),
            never=(rng.choice(("db", "cache", "shop")),) if rng.random() < 0.3 else (),
            skip=tuple(skip),
        )

    def _cell(self, name: str) -> ResolvedOrchestration:
        return simulated_experiment(name, CellDefinition(*name.split("-")), self._rng)


class TeamSuiteWorkload(SuiteWorkload):
    """A workload in which most suites test one service of a team, so that their runs can go side by side."""

    def _submit_run(self, peer: PeerProcess) -> None:
        self._submit_run_of(peer, f"team{self._count}")

    def _suite(self, name: str) -> ResolvedSuite:
        suite = super()._suite(name)
        if self._rng.random() < SHOP_SUITE_SHARE:
            return suite
        service = self._rng.choice(list(TEAM_CALLS))
        services = (ServiceSettings(service, tuple(TEAM_CALLS[service])),)
        return replace(suite, experiments=(), plan=replace(self._plan(suite.may_restart_services), services=services))
