"""The `network_delay` fault, which delays outgoing packets.

Its parameters are defined in `raftchaos.faults.catalog.network_delay`.
"""

from raftchaos.common.errors import RevertFailed
from raftchaos.faults.base import EndedInjections, Host
from raftchaos.faults.catalog.network_delay import FAULT, NetworkDelayParameters
from raftchaos.faults.journal.records import UndoStep
from raftchaos.faults.machine import process_tree
from raftchaos.faults.netstack import tc
from raftchaos.faults.netstack.netns import NetNamespace
from raftchaos.faults.network.delay_process import DelayProcess
from raftchaos.faults.network.delay_worker import Impairments
from raftchaos.faults.network.nft_fault import NetworkInjection, NftFault
from raftchaos.faults.network.tc_fault import TcFault
from raftchaos.faults.requirements import capabilities
from raftchaos.faults.results import counters
from raftchaos.faults.rules.ruleset import PacketAction, delay_action


class NetworkDelay(TcFault[NetworkDelayParameters]):
    """A fault that sends outgoing packets through netem, the kernel's network emulator."""

    qdisc_part = tc.DELAY

    def direction(self, parameters: NetworkDelayParameters) -> str:
        """Return "outgoing", because the kernel can delay only the packets that it sends."""
        return "outgoing"

    def packet_action(self, parameters: NetworkDelayParameters) -> PacketAction:
        """Assign the packets to the traffic class that delays them."""
        return delay_action(tc.class_transitions(self._handle, self.qdisc_part))

    def install_classes(self, namespace: NetNamespace, interface: str, parameters: NetworkDelayParameters) -> None:
        """Add the traffic classes that delay packets to the interface's queueing discipline."""
        tc.add_delay(namespace, interface, self._handle, netem_arguments(parameters), self._host.inherited_fds)


class TunDelay(NetworkDelay):
    """The same fault for a kernel without netem. A child process takes the place of the queueing discipline."""

    def __init__(self, host: Host) -> None:
        super().__init__(FAULT, NetworkDelayParameters, host)
        self._processes: dict[str, DelayProcess] = {}
        """The process of each injection, by the injection's name."""

    def build_undo_steps(self, injection: NetworkInjection) -> list[UndoStep]:
        """Return the undo steps. They run in reverse order, so the rules are deleted before the process ends."""
        return [{"do": "network.delay", "token": self._token(injection)}, *NftFault.build_undo_steps(self, injection)]

    async def prepare(self, injection: NetworkInjection, parameters: NetworkDelayParameters) -> None:
        """Start the process that delays the packets."""
        impairments = Impairments(
            delay_ms=parameters.delay_ms,
            jitter_ms=parameters.jitter_ms,
            duplicate_percent=parameters.duplicate_percent,
            reorder_percent=parameters.reorder_percent,
            corrupt_percent=parameters.corrupt_percent,
        )
        # A packet that a bandwidth limit has selected too goes on to that limit's class.
        next_classes = {
            tc.class_id(self._handle, tc.DELAYED_CLASS): 0,
            tc.class_id(self._handle, tc.COMBINED_CLASS): tc.class_id(self._handle, tc.LIMITED_CLASS),
        }
        await self._stop_process(injection)
        process = DelayProcess(self._token(injection))
        self._processes[injection.name] = process
        await process.start(injection.location.namespace, injection.location.interface, next_classes, impairments)

    async def ended_early(self) -> EndedInjections:
        """Return the injections whose rules are gone, or whose process has exited or is frozen."""
        for injection in self._injections.values():
            process = self._processes.get(injection.name)
            if process and injection.is_installed and not injection.lost_reason:
                injection.lost_reason = process.check()
        return await super().ended_early()

    async def effects(self, key: str, target: str) -> dict[str, int]:
        """Return the counters of the rules and of the process."""
        effect = await super().effects(key, target)
        injection = self._injections.get((key, target))
        if injection and (process := self._processes.get(injection.name)):
            counters.add(effect, process.read_counters())
        return effect

    async def forget(self, key: str, target: str) -> None:
        """Discard the state of an injection, including a process that the reaper has killed."""
        injection = self._injections.get((key, target))
        if injection and (process := self._processes.pop(injection.name, None)):
            await process.stop()
        await super().forget(key, target)

    async def _run_undo_step(self, injection: NetworkInjection, step: UndoStep) -> None:
        if step["do"] == "network.delay":
            await self._stop_process(injection)
        else:
            await super()._run_undo_step(injection, step)

    async def _stop_process(self, injection: NetworkInjection) -> None:
        process = self._processes.get(injection.name)
        if process is None:
            return
        if not await process.stop():
            raise RevertFailed(f"the process that delays the packets of {injection.location.interface} did not exit")
        if self._processes.pop(injection.name, None):
            counters.add(injection.effect, process.read_counters())

    def _needs_qdisc(self, parameters: NetworkDelayParameters) -> bool:
        return False

    def _token(self, injection: NetworkInjection) -> str:
        return process_tree.make_token(self._owner, injection.name, injection.location.interface)


def netem_arguments(parameters: NetworkDelayParameters) -> list[str]:
    """Convert the parameters into arguments for tc-netem(8)."""
    arguments = ["delay", f"{round(parameters.delay_ms * 1000)}us", f"{round(parameters.jitter_ms * 1000)}us"]
    for name, percent in (
        ("duplicate", parameters.duplicate_percent),
        ("reorder", parameters.reorder_percent),
        ("corrupt", parameters.corrupt_percent),
    ):
        if percent:
            arguments += [name, f"{percent:f}%"]
    return arguments


def make(host: Host) -> NetworkDelay:
    """Create the fault, with netem if the kernel has it."""
    if not capabilities.has_netem():
        return TunDelay(host)
    return NetworkDelay(FAULT, NetworkDelayParameters, host)
