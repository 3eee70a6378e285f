"""The base class of the faults that need a queueing discipline (qdisc) in addition to nftables rules.

Such a fault installs a qdisc whose traffic classes limit or delay packets. Its nftables rules assign the matched
packets to those classes.

The target of an injection is an interface.
"""

from abc import abstractmethod
from collections.abc import Sequence
from dataclasses import replace

from raftchaos.common.errors import InjectionFailed, NotFound, Refused
from raftchaos.common.schema.fault_type import FaultType
from raftchaos.common.system.threads import run_blocking
from raftchaos.faults.base import EndedInjections, Host
from raftchaos.faults.journal.records import UndoStep
from raftchaos.faults.netstack import tc
from raftchaos.faults.netstack.netns import CommandError, NamespaceGoneError, NetNamespace
from raftchaos.faults.netstack.tc import ForeignQdiscError
from raftchaos.faults.network.nft_fault import NetworkInjection, NftFault, TargetLocation, build_packet_match
from raftchaos.faults.parameters.network_parameters import NetworkParameters
from raftchaos.faults.rules.ruleset import Network, PacketMatch
from raftchaos.faults.selection import target_resolver
from raftchaos.faults.traffic import Traffic


class TcFault[P: NetworkParameters](NftFault[P]):
    """A fault that shapes traffic on network interfaces.

    Its targets have the form `interface:<name>`. If the parameters specify an interface, that is the only target.
    Otherwise, every interface on a route to the remote hosts is a target.
    """

    qdisc_part: str
    """The feature that this fault adds to the qdisc: `tc.LIMIT` or `tc.DELAY`."""

    def __init__(self, catalog: FaultType, parameters: type[P], host: Host) -> None:
        super().__init__(catalog, parameters, host)
        self._handle = tc.handle_of(self._owner)

    @abstractmethod
    def direction(self, parameters: P) -> str:
        """Return the affected direction: "incoming", "outgoing" or "both"."""

    @abstractmethod
    def install_classes(self, namespace: NetNamespace, interface: str, parameters: P) -> None:
        """Add this fault's classes to the qdisc. The call blocks."""

    def packet_match(self, parameters: P, interface: str | None) -> PacketMatch:
        """Return the conditions that the parameters specify, restricted to one interface."""
        return replace(build_packet_match(parameters, interface, self.direction(parameters)), includes_relayed=True)

    def check_followed(self, parameters: P, original: Traffic, changed: Traffic) -> None:
        """Raise `Refused` if a new destination lies behind an interface that has no qdisc of this fault."""
        if (
            parameters.interface is not None
            or not changed.destinations
            or changed.destinations == original.destinations
        ):
            return
        namespace = original.client.namespace
        shaped = target_resolver.egress_interfaces(namespace, target_resolver.remote_networks(original))
        for interface in target_resolver.egress_interfaces(namespace, target_resolver.remote_networks(changed)):
            if interface not in shaped:
                raise Refused(f"the dependency has moved behind the interface {interface}")

    def locate_targets(
        self, parameters: P, namespace: NetNamespace, allows_self_harm: bool, networks: Sequence[Network]
    ) -> dict[str, TargetLocation]:
        """Return one target per interface. Raises `Refused` if the fault would have to replace a custom qdisc."""
        if parameters.interface is not None:
            target_resolver.check_interface(namespace, parameters.interface)
        interfaces = (
            [parameters.interface]
            if parameters.interface is not None
            else target_resolver.egress_interfaces(namespace, networks)
        )
        if self._needs_qdisc(parameters):
            for interface in interfaces:
                self._check_qdisc(namespace, interface)
        indexes = target_resolver.interface_indexes(namespace)
        missing = [name for name in interfaces if name not in indexes]
        if missing:
            raise NotFound(f"the interface {missing[0]} no longer exists")
        return {
            target_resolver.interface_target(namespace, name): TargetLocation(
                namespace, name, allows_self_harm, indexes[name]
            )
            for name in interfaces
        }

    def build_undo_steps(self, injection: NetworkInjection) -> list[UndoStep]:
        """Return the undo steps. They run in reverse order, so the nftables rules are deleted before the qdisc."""
        namespace = injection.location.namespace
        qdisc_step = {
            "do": "network.queue",
            "interface": injection.location.interface,
            "index": injection.location.interface_index,
            "handle": self._handle,
            "part": self.qdisc_part,
            "inode": namespace.inode,
            "path": namespace.path,
        }
        return [qdisc_step, *super().build_undo_steps(injection)]

    async def prepare(self, injection: NetworkInjection, parameters: P) -> None:
        """Install the qdisc if the fault affects outgoing packets."""
        injection.uses_qdisc = False
        if not self._needs_qdisc(parameters):
            return
        interface = injection.location.interface
        try:
            current_name = await run_blocking(
                tc.interface_name, injection.location.namespace, injection.location.interface_index
            )
            if current_name != interface:
                raise NotFound(f"the interface {interface} no longer exists or was renamed")
            await run_blocking(self.install_classes, injection.location.namespace, interface, parameters)
            injection.uses_qdisc = True
        except ForeignQdiscError as error:
            raise _foreign_qdisc_refusal(interface, error) from None
        except CommandError as error:
            raise InjectionFailed(f"the interface {interface} rejected the queueing discipline: {error}") from None

    async def ended_early(self) -> EndedInjections:
        """Return the injections whose rules or qdisc have disappeared."""
        for injection in [
            injection
            for injection in self._injections.values()
            if injection.may_be_active and injection.uses_qdisc and not injection.lost_reason
        ]:
            effect_before = injection.effect
            has_qdisc = await run_blocking(self._has_qdisc, injection.location)
            # Each `inject` call replaces the dictionary `injection.effect`. If that happened during the check, the
            # fault was reverted and injected again, and `has_qdisc` is out of date.
            if not has_qdisc and injection.effect is effect_before:
                injection.lost_reason = "its queueing discipline was deleted"
        for injection in self._injections.values():
            # A neighbor's redirect may begin after the fault.
            if injection.is_installed and injection.follower is not None and not injection.lost_reason:
                injection.lost_reason = self._relayed_neighbor_problem(injection.follower.traffic)
        return await super().ended_early()

    def _has_qdisc(self, location: TargetLocation) -> bool:
        """Return whether the qdisc is still installed. If the interface is missing or unreadable, assume that it is."""
        try:
            return tc.read_classes(location.namespace, location.interface, self._handle) is not None
        except ForeignQdiscError:
            return False
        except CommandError, NamespaceGoneError:
            return True

    def _needs_qdisc(self, parameters: P) -> bool:
        return self.direction(parameters) != "incoming"

    def _check_qdisc(self, namespace: NetNamespace, interface: str) -> None:
        try:
            tc.read_classes(namespace, interface, self._handle)
        except ForeignQdiscError as error:
            raise _foreign_qdisc_refusal(interface, error) from None
        except CommandError as error:
            raise Refused(f"the interface {interface} cannot be inspected: {error}") from None


def _foreign_qdisc_refusal(interface: str, error: ForeignQdiscError) -> Refused:
    return Refused(
        f"the interface {interface} already has a custom queueing discipline ({error}), which is never replaced",
        hint="use another interface, the equivalent proxy fault, or `direction: incoming` if the fault supports it",
    )
