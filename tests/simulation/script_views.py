"""The queries of a transcript, which read the newest state of any peer and the actual faults."""

from collections.abc import Callable, Iterator

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.task_summary import decode_summary
from raftchaos.verdicts.wording.obstacle_text import run_reason_text
from raftchaos.verdicts.wording.sentences import describe_explanation
from tests.simulation.cluster import Cluster


class Views:
    """The read-only commands `until`, `expect` and `show`."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster

    @property
    def _state(self) -> ClusterState:
        return self._cluster.checks.state.state

    def condition(self, text: str) -> Callable[[], bool]:
        """Return the condition that `until` waits for."""
        match text.split():
            case ["leader"]:
                return lambda: self._cluster.leader() is not None
            case ["leader", name]:
                return lambda: (leader := self._cluster.leader()) is not None and leader.name == name
            case ["fault", task]:
                return lambda: any(f" {task}" in line for line in self._faults())
            case ["faults", "none"]:
                return lambda: not self._faults()
            case ["task", task, "ended"]:
                return lambda: task in self._state.finished_tasks
            case ["runs", task, "ended"]:
                return lambda: bool(runs := self._state.runs_of(task)) and all(run.ended for run in runs)
            case ["task", task, status]:
                return lambda: task in self._state.tasks and self._state.tasks[task].status == status
            case ["node", name, status]:
                return lambda: name in self._state.nodes and self._state.nodes[name].status == status
            case ["voter", name]:
                return lambda: f"{name} voter" in self._members()
            case ["gone", name]:
                return lambda: self._cluster.machines[name].main is None
            case _:
                raise ValueError(f"found `until {text}`")

    def expect(self, text: str) -> Iterator[str]:
        """Yield `ok`, or record a violation and yield the actual value."""
        actual = self._mismatch(text.split())
        if actual is None:
            yield "ok"
        else:
            self._cluster.world.violated("EXPECTED", f"{text}, found {actual}")
            yield f"NOT SO: {actual}"

    def _mismatch(self, words: list[str]) -> str | None:
        """Return the actual value if it differs from the expected one, else None."""
        match words:
            case ["task", task, *expected]:
                actual = self._task(task)[: len(expected)]
            case ["faults", *expected]:
                actual = self._faults() or ["none"]
                expected = [" ".join(expected)] if expected != ["none"] else expected
            case ["node", name, *expected]:
                node = self._state.nodes.get(name)
                actual = ["unknown"] if node is None else [str(node.status), *(["drained"] if node.drained else [])]
            case [("halted" | "running") as expected_word]:
                expected = [expected_word]
                actual = ["halted" if self._state.halted else "running"]
            case ["leader", *expected]:
                leader = self._cluster.leader()
                actual = ["none" if leader is None else leader.name]
            case _:
                raise ValueError(f"found `expect {' '.join(words)}`")
        return None if actual == expected else " ".join(actual)

    def show(self, text: str) -> Iterator[str]:
        """Yield the output lines of `show`."""
        match text.split():
            case ["task", task]:
                yield " ".join(self._task(task))
                yield from self._runs(task)
            case ["nodes"]:
                for name, node in sorted(self._state.nodes.items()):
                    drained = " drained" if node.drained else ""
                    yield f"{name} {node.status}{drained} incarnation {node.incarnation}"
            case ["faults"]:
                yield from self._faults() or ["none"]
            case ["members"]:
                yield from self._members()
            case _:
                raise ValueError(f"found `show {text}`")

    def _members(self) -> list[str]:
        """Return the members in the leader's configuration."""
        leader = self._cluster.leader()
        if leader is None:
            return ["nobody leads"]
        configuration = leader.replica.node.state.configuration
        roles = {**dict.fromkeys(configuration.voters, "voter"), **dict.fromkeys(configuration.observers, "observer")}
        return [f"{name} {role}" for name, role in sorted(roles.items())]

    def _task(self, task: str) -> list[str]:
        if task in self._state.finished_tasks:
            summary = decode_summary(self._state.finished_tasks[task])
            return [summary.status, summary.verdict, *describe_explanation(summary.explanation).split()]
        if task in self._state.tasks:
            return [
                str(self._state.tasks[task].status),
                *describe_explanation(self._state.tasks[task].explanation).split(),
            ]
        return ["unknown"]

    def _runs(self, task: str) -> Iterator[str]:
        if task in self._state.finished_tasks:
            summary = decode_summary(self._state.finished_tasks[task])
            for run in summary.runs:
                yield f"  {summary.expand_run(run).id} on {run.node}: {run.status} {run.reason}".rstrip()
        else:
            for run in self._state.runs_of(task):
                yield f"  {run.id} on {run.node}: {run.status} {run_reason_text(run, namespace='')}".rstrip()

    def _faults(self) -> list[str]:
        return [
            f"{name} {effect.run} {effect.target}"
            for name, machine in sorted(self._cluster.machines.items())
            for effect in sorted(machine.active(), key=lambda effect: effect.key)
        ]
