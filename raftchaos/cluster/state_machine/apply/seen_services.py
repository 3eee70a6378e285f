"""The handler that stores what discovery has seen."""

from raftchaos.cluster.state import results
from raftchaos.cluster.state.results import CommandResult
from raftchaos.cluster.state.seen_services import MAX_SEEN_BYTES
from raftchaos.cluster.state_machine import commands
from raftchaos.cluster.state_machine.apply.transaction import Transaction
from raftchaos.common.records.record import pack


def record_seen_services(transaction: Transaction, command: commands.RecordSeenServices) -> CommandResult:
    """Add or replace services, and forget those that were seen longest ago if there is no room for all."""
    seen = transaction.seen_services
    for service in command.services:
        seen.put(service.name, service)
    excess_bytes = sum(len(pack(service)) for service in seen.values()) - MAX_SEEN_BYTES
    for oldest in sorted(seen.values(), key=lambda service: (service.seen_day, service.name)):
        if excess_bytes <= 0:
            break
        seen.drop(oldest.name)
        excess_bytes -= len(pack(oldest))
    return results.ok()
