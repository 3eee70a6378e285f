"""Checks that the installed code and the new settings can take the place of a running peer.

The check runs in a child process of that peer, and changes nothing. It covers each step of a start that depends on the
settings, and the changes with which the peer would start but lose its cluster. A new step of that kind in `event_loop`,
`wiring` or `components` of `raftchaos.peer` needs its counterpart here.
"""

import socket
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from raftchaos.api.toxiproxy.backend import refuse_tls
from raftchaos.api.toxiproxy.config_file import read_definitions
from raftchaos.api.toxiproxy.definitions import listen_address, upstream_address
from raftchaos.api.toxiproxy.errors import internal_proxy_name
from raftchaos.common.errors import HostEnvironmentError, Refused
from raftchaos.common.identity.private_files import check_directory_writers
from raftchaos.common.network.address import UNIX_PREFIX
from raftchaos.common.records.files import check_format_versions
from raftchaos.common.system.clock import SystemClock
from raftchaos.common.system.files import read_bytes
from raftchaos.monitoring.notifiers.notifier import read_secret
from raftchaos.node.config import PeerSettings
from raftchaos.node.data_directory import read_identity
from raftchaos.node.joining.handover import RunningSettings
from raftchaos.node.proxies.port_check import ListenAddress, Listener, proxy_listeners, reserve_ports
from raftchaos.node.proxies.proxy_config import (
    ProxyConfig,
    parse_configured_proxy,
    validate_proxy,
    validate_proxy_names,
)
from raftchaos.node.proxies.proxy_manager import read_stored_proxies
from raftchaos.node.security.identity import PeerIdentity
from raftchaos.peer.conversion.rollback_copy import check_space_for_copy
from raftchaos.peer.conversion.upgrade_check import check_upgrade
from raftchaos.peer.lifecycle.reload import identifying_settings
from raftchaos.proxy.control.inherited import inherited_proxy_addresses

_RESTART_HINT: Final = "if you mean it, stop and start the peer instead"


def check_settings(settings: PeerSettings, running_peer: tuple[str, str, str]) -> list[socket.socket]:
    """Check that this code can continue as a running peer, and return the sockets that reserve its new ports.

    Args:
        running_peer: The name, the data directory and the API address of that peer.

    Raises:
        RaftchaosError: If this code would not start, would start as another peer, or would lose its cluster.
    """
    new_peer = identifying_settings(settings)
    for option, old, new in zip(("name", "data-dir", "listen"), running_peer, new_peer, strict=True):
        if new != old:
            raise Refused(f"a reload cannot change `{option}` from {old} to {new}", hint=_RESTART_HINT)
    check_directory_writers(settings.data_dir)
    check_format_versions(settings.data_dir)
    check_upgrade(settings.data_dir)
    check_space_for_copy(settings.data_dir)
    new_settings = RunningSettings.of(settings)
    running_settings = RunningSettings.from_environment() or new_settings
    _check_changes(running_settings, new_settings)
    if not settings.insecure:
        _check_certificate(settings, running_settings)
    for notifier in settings.notifiers:
        read_secret(notifier)
    return _check_listeners(settings, running_settings)


def _check_changes(old: RunningSettings, new: RunningSettings) -> None:
    """Refuse the changes that a start accepts, but that are most likely mistakes."""
    if (old.ca_file is None) != (new.ca_file is None):
        raise Refused(
            "a reload cannot change `insecure`, because clients and other peers could no longer connect",
            hint=_RESTART_HINT,
        )
    for name, folder in new.folders.items():
        if folder != old.folders.get(name) and not Path(folder).is_dir():
            raise Refused(f"found no folder at {folder} for `{name}`", hint="correct the path, or create the folder")
    if new.advertise is not None and new.advertise != old.advertise:
        try:
            socket.getaddrinfo(new.advertise, None)
        except OSError as error:
            raise Refused(
                f"cannot resolve {new.advertise} for `advertise`: {error.strerror}", hint=_RESTART_HINT
            ) from None


def _check_certificate(settings: PeerSettings, running: RunningSettings) -> None:
    stored_identity = read_identity(settings.data_dir)
    if stored_identity is None:
        raise HostEnvironmentError(f"found no identity in {settings.data_dir}", hint="restore the data directory")
    tls_identity = PeerIdentity(settings, settings.data_dir, stored_identity.directory_id, SystemClock())
    tls_identity.check_credentials(stored_identity.cluster)
    if running.ca_file is None or not Path(running.ca_file).exists():
        return
    if not tls_identity.trusts_any_of(read_bytes(Path(running.ca_file))):
        raise Refused(
            f"the peer would trust none of the CAs in {running.ca_file} any more, and would lose its cluster",
            hint=f"keep the present CA in `tls-ca` until no peer uses it; {_RESTART_HINT}",
        )


def _check_listeners(settings: PeerSettings, running: RunningSettings) -> list[socket.socket]:
    all_addresses = inherited_proxy_addresses(settings.proxy_socket)
    proxy_addresses = {name: address for name, address in all_addresses.items() if not address.startswith(UNIX_PREFIX)}
    listeners = _main_process_listeners(settings, proxy_addresses) + _proxy_listeners(settings, proxy_addresses)
    own_addresses = set(map(ListenAddress.resolve, (*running.addresses, *proxy_addresses.values())))
    return reserve_ports(listeners, own_addresses)


def _main_process_listeners(settings: PeerSettings, proxy_addresses: Mapping[str, str]) -> list[Listener]:
    """Return the listeners of the APIs and of Raft. They need their ports while the old proxies are still running."""
    addresses = {
        "`listen`": settings.listen,
        "`raft-listen`": settings.raft_listen,
        "`toxiproxy-listen`": settings.toxiproxy_listen,
    }
    listeners = [Listener(option, ListenAddress.resolve(address)) for option, address in addresses.items() if address]
    for name, proxy_address in proxy_addresses.items():
        for listener in listeners:
            if listener.address.overlaps(ListenAddress.resolve(proxy_address)):
                raise Refused(
                    f"{listener.owner} cannot take {listener.address} from the running proxy {name}",
                    hint="choose another port, or move the proxy in one reload and take its port in the next",
                )
    return listeners


def _proxy_listeners(settings: PeerSettings, proxy_addresses: Mapping[str, str]) -> list[Listener]:
    """Validate the proxies of both configuration files and the stored ones, and return their listeners."""
    configured = {config.name: config for config in map(parse_configured_proxy, settings.proxies)}
    proxies = {**read_stored_proxies(settings.data_dir), **configured}
    toxiproxy_proxies = _toxiproxy_proxies(settings, proxies)
    validate_proxy_names({**toxiproxy_proxies, **proxies}.values())
    toxiproxy_listeners = proxy_listeners(toxiproxy_proxies.values(), proxy_addresses)
    listeners = []
    for name, config in proxies.items():
        # A start skips a stored proxy that cannot listen. If it is not running now, that changes nothing.
        if name not in configured and name not in proxy_addresses:
            continue
        validate_proxy(config)
        # A proxy that toxiproxy's API has created before a start gives up its port to one from toxiproxy's file.
        successors = toxiproxy_listeners if config.toxiproxy_name else []
        for listener in proxy_listeners([config], proxy_addresses):
            loses_port = any(listener.address.overlaps(successor.address) for successor in successors)
            if not loses_port:
                listeners.append(listener)
    return listeners + toxiproxy_listeners


def _toxiproxy_proxies(settings: PeerSettings, other_proxies: Mapping[str, ProxyConfig]) -> dict[str, ProxyConfig]:
    """Validate the proxies of toxiproxy's file, and return those that will listen, by name."""
    if settings.toxiproxy_config is None:
        return {}
    proxies = {}
    for definition in read_definitions(settings.toxiproxy_config):
        name = internal_proxy_name(definition.name)
        listen = listen_address(definition.listen)
        config = ProxyConfig(name, listen, listen, upstream_address(definition.upstream))
        replaced = other_proxies.get(name)
        if replaced is not None and (replaced.listen, replaced.upstream) != (config.listen, config.upstream):
            refuse_tls(replaced.to_record())
        if definition.enabled:
            refuse_tls(config.to_record())
            validate_proxy(config)
            proxies[name] = config
    return proxies
