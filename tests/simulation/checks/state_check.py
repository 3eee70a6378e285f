"""Check the replicated state after every applied command.

The state is valid (G5 and G7 in the registry) and equal on all peers (G8). No run is granted twice (G3), no
schedule fires twice for the same instant, and a stored verdict is that of the state in which it is stored.
"""

from typing import Any

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.dedup import WORDING_KEYS
from raftchaos.cluster.state_machine import commands as c
from raftchaos.cluster.state_machine.invariants import check
from raftchaos.common.errors import RaftchaosError
from raftchaos.common.records.record import pack, to_plain
from raftchaos.common.runs import RunId
from raftchaos.experiments.statuses import ConcurrencyPolicy, CoordinationMode
from raftchaos.raft.replicated_log import CommittedEntry
from raftchaos.verdicts.wording.obstacle_text import run_reason_text
from raftchaos.verdicts.wording.sentences import describe, describe_explanation
from tests.support.core.state_machine_driver import finish_command
lazy from tests.simulation.cluster import Cluster
lazy from tests.simulation.peer import PeerProcess

HASH_EVERY = 7
UNTRACED_FIELDS = (
    "orchestration",
    "directory",
    "term",
    "evaluation",
    "revision",
    "summary",
    "health",
    "damage",
    "suite",
    "saved",
)


class StateCheck:
    """The checker that compares the peers' states at equal log indices."""

    def __init__(self, cluster: Cluster) -> None:
        self._world = cluster.world
        self._results: dict[int, tuple[bytes, dict[str, Any]]] = {}
        self._hashes: dict[int, str] = {}
        self._granted: dict[str, int] = {}
        self._fired: set[tuple[str, int]] = set()
        self.newest = 0
        self.state = ClusterState()
        """The newest state that any peer has."""
        self.modes: dict[str, CoordinationMode] = {}
        """The coordination mode of every task that was ever accepted."""
        self.kinds: dict[str, int] = {}
        """The number of accepted commands of each kind."""

    def applied(self, peer: PeerProcess, entry: CommittedEntry, result: dict[str, Any]) -> None:
        """Check one command that one peer has applied."""
        first = self._results.setdefault(entry.index, (entry.command, result))
        if first[0] != entry.command or _replicated_part(first[1]) != _replicated_part(result):
            self._world.violated(
                "G8", f"{peer.name} answers entry {entry.index} by {result}, another one by {first[1]}"
            )
        if entry.index % HASH_EVERY == 0:
            state_hash = peer.state.state_hash()
            if self._hashes.setdefault(entry.index, state_hash) != state_hash:
                self._world.violated("G8", f"{peer.name} has another state after entry {entry.index}")
        if entry.index > self.newest:
            self.newest = entry.index
            self._check_new_entry(peer, entry, result)

    def _check_new_entry(self, peer: PeerProcess, entry: CommittedEntry, result: dict[str, Any]) -> None:
        self.state = peer.state.state
        for problem in check(peer.state.state):
            self._world.violated("STATE", f"after entry {entry.index}: {problem}")
        for defect in peer.state.internal_errors:
            self._world.violated("DEFECT", defect)
        try:
            command = c.decode(entry.command)
        except RaftchaosError as error:  # The workload also proposes invalid commands.
            self._world.note("log", f"{entry.index}: {error}"[:120])
            return
        if result.get("ok"):
            self.kinds[command.kind] = self.kinds.get(command.kind, 0) + 1
        if isinstance(command, c.SubmitTask) and command.id in self.state.tasks:
            self.modes[command.id] = self.state.tasks[command.id].orchestration.mode
        if isinstance(command, c.StartRun) and result.get("granted") and not result.get("repeated"):
            first_index = self._granted.setdefault(command.run, entry.index)
            if first_index != entry.index:
                self._world.violated("G3", f"{command.run} was granted at {first_index} and {entry.index}")
        if isinstance(command, c.FinishTask) and result.get("ok") and not result.get("repeated"):
            self._check_verdict_is_current(peer.state.previous_state, command)
        self._check_schedules(command, result)
        self._world.note("log", f"{entry.index}: {_format_command(command, result, self.state)}")

    def _check_verdict_is_current(self, state: ClusterState, command: c.FinishTask) -> None:
        """Check that a verdict follows from the state just before its entry, whichever state the leader has seen."""
        current = finish_command(state, command.id, command.summary.evaluation).summary
        stored = command.summary
        is_complete = not stored.omitted_details  # Otherwise the evaluation may lack what the verdict was based on.
        if stored.status is not current.status or (is_complete and pack(stored) != pack(current)):
            self._world.violated("VERDICT", f"{command.id} has the summary {stored}, expected {current}")

    def _check_schedules(self, command: c.Command, result: dict[str, Any]) -> None:
        # A user who got no response may save the schedule again. Its task then has the same ID.
        if isinstance(command, c.SaveSchedule | c.SaveSuite):
            name = command.schedule.name if isinstance(command, c.SaveSchedule) else command.saved.name
            self._fired = {firing_key for firing_key in self._fired if firing_key[0] != name}
        fresh = result.get("ok") and not result.get("repeated")
        if isinstance(command, c.FireSchedule | c.FireSuite) and fresh and "waiting" not in result:
            if (command.name, command.at_ms) in self._fired:
                self._world.violated("SCHEDULE", f"{command.name} has fired twice for {command.at_ms}")
            self._fired.add((command.name, command.at_ms))
        for schedule in self.state.schedules.values():
            live = [firing.task for firing in schedule.firings if firing.task in self.state.tasks]
            if len(set(live)) > 1 and schedule.policy is not ConcurrencyPolicy.ALLOW:
                self._world.violated("SCHEDULE", f"{schedule.name} has several unfinished tasks: {live}")


def _replicated_part(result: dict[str, Any]) -> dict[str, Any]:
    """Return a result without the wording of a repeated refusal, which a snapshot does not hold."""
    return {key: value for key, value in result.items() if key not in WORDING_KEYS or not result.get("repeated")}


def _format_command(command: c.Command, result: dict[str, Any], state: ClusterState) -> str:
    names = [name for name in command.__struct_fields__ if name not in UNTRACED_FIELDS]
    fields = {name: getattr(command, name) for name in names}
    if isinstance(command, c.RegisterNode):
        fields = {"node": command.name, "incarnation": command.incarnation}
    if isinstance(command, c.FinishTask):
        fields["evaluation"] = to_plain(command.summary.evaluation)
    if isinstance(command, c.WindDownTask):
        fields["reason"] = describe_explanation(fields.pop("explanation"))
    if isinstance(command, c.RecordStepEvaluation):
        fields["inconclusiveReason"] = describe(command.inconclusive_reason)
    arguments = " ".join(f"{name}={value}" for name, value in fields.items() if value not in ("", [], {}, None))
    error = result.get("error")
    if isinstance(command, c.StartRun) and result.get("retryable") and not result.get("repeated"):
        run = state.runs[RunId.parse(command.run)]
        error = run_reason_text(run, namespace="") if run.obstacle else error
    answer = "" if result.get("ok") else f" -> REFUSED {result.get('code')}: {error}"
    return f"{command.kind} {arguments[:160]}{answer}{' (repeated)' if result.get('repeated') else ''}"
