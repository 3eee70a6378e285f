"""Keeps the settings of each host, and passes them on to the next node of its name."""

from msgspec.structs import replace

from raftchaos.cluster.admission import admission
from raftchaos.cluster.state import results
from raftchaos.cluster.state.host_settings import MAX_ABSENT_HOSTS, HostSettings
from raftchaos.cluster.state.results import CommandResult
from raftchaos.cluster.state_machine import commands
from raftchaos.cluster.state_machine.apply.transaction import Transaction
from raftchaos.common import limits
from raftchaos.common.records.record import pack
from raftchaos.common.schema.names import is_proxy_name


def save_proxies(transaction: Transaction, command: commands.SaveProxies) -> CommandResult:
    """Replace the definitions of a host's proxies."""
    node = transaction.nodes.get(command.name)
    if node is None or node.incarnation != command.incarnation:
        return results.refuse(results.NOT_FOUND, f"this start of {results.quoted(command.name)} is not registered")
    if len(command.proxies) > limits.MAX_PROXIES or not all(is_proxy_name(proxy.name) for proxy in command.proxies):
        return results.refuse(
            results.USAGE, f"a proxy name is invalid, or there are more than {limits.MAX_PROXIES} proxies"
        )
    settings = HostSettings(node.name, node.data_directory_id, command.proxies)
    previous = transaction.host_settings.get(node.name)
    extra_bytes = len(pack(settings)) - (0 if previous is None else len(pack(previous)))
    if extra_bytes > 0 and extra_bytes > admission.free_bytes(transaction.base):
        return results.refuse(results.REFUSED, "the replicated state has no space for more proxies")
    _store(transaction, settings)
    return results.ok()


def keep_for_successor(transaction: Transaction, name: str, *, drained: bool) -> None:
    """Keep the settings of a host whose node has just been dropped, although no user has removed it."""
    settings = transaction.host_settings.get(name, HostSettings(name))
    transaction.host_settings.drop(name)  # The entry becomes the newest.
    _store(transaction, replace(settings, drained=drained))
    absent_hosts = [host for host in transaction.host_settings if host not in transaction.nodes]
    for host in absent_hosts[:-MAX_ABSENT_HOSTS]:
        transaction.host_settings.drop(host)


def take_drain(transaction: Transaction, name: str) -> bool:
    """Return whether a new node starts drained, and leave the drain to that node."""
    settings = transaction.host_settings.get(name)
    if settings is None or not settings.drained:
        return False
    _store(transaction, replace(settings, drained=False))
    return True


def _store(transaction: Transaction, settings: HostSettings) -> None:
    if settings.is_empty:
        transaction.host_settings.drop(settings.name)
    else:
        transaction.host_settings.put(settings.name, settings)
