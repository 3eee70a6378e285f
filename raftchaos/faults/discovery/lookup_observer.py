"""Observe which names the DNS responses in a network namespace give for which addresses, without sending anything.

As in `protocol_observer`, a raw socket gets a copy of each delivered packet, and a classic BPF filter keeps only those
from port 53. This needs the same capabilities. Lookups over TCP, or through a Unix socket, are not seen.
"""

import contextlib
import selectors
import socket
import threading
from collections import Counter, defaultdict
from collections.abc import Sequence
from functools import partial
from typing import Final, Self

from raftchaos.faults.discovery.socket_filter import attach_source_port_filter, without_ip_header
from raftchaos.faults.netstack import dns_messages, netns
from raftchaos.faults.parameters.network_parameters import is_dns_name

_MAX_NAMESPACES: Final = 128
"""Each takes two file descriptors. Kubernetes runs at most 110 pods on a node by default."""
_MAX_RECORDS: Final = 65_536
"""The number of records after which an observation ends, which bounds its memory."""
_MAX_PACKET_BYTES: Final = 1500
_MAX_PACKETS_PER_ROUND: Final = 64
_PAUSE_SECONDS: Final = 0.1
"""With `_MAX_PACKETS_PER_ROUND`, this bounds the work. The kernel drops what does not fit into a socket's buffer."""
_UDP_HEADER_BYTES: Final = 8


class LookupObserver:
    """A context manager that observes some network namespaces in a thread. Its results remain available afterwards."""

    def __init__(self, namespaces: Sequence[netns.NetNamespace]) -> None:
        self._namespaces = sorted(namespaces, key=lambda namespace: not namespace.is_own)[:_MAX_NAMESPACES]
        self._lookups: dict[tuple[int, str], Counter[str]] = defaultdict(Counter)
        self._hosts: dict[tuple[int, str], set[str]] = defaultdict(set)
        self._record_count = 0
        self._resources = contextlib.ExitStack()

    def __enter__(self) -> Self:
        """Begin to observe, except in namespaces that are gone or may not be entered."""
        with contextlib.ExitStack() as resources:
            selector = resources.enter_context(selectors.DefaultSelector())
            for namespace in self._namespaces:
                with contextlib.suppress(netns.NamespaceGoneError, netns.CommandError, OSError):
                    netns.call_in(namespace, partial(_open_sockets, resources, selector, namespace.inode))
            stop = threading.Event()
            thread = threading.Thread(target=self._read_until, args=(selector, stop), name="lookup-observer")
            thread.start()
            resources.callback(thread.join)
            resources.callback(stop.set)
            self._resources = resources.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._resources.close()

    def lookups_of(self, namespace: int, host: str) -> Counter[str]:
        """Return how often each name has given an IP address in the namespace with this inode."""
        return self._lookups.get((namespace, host), Counter())

    def hosts_of(self, namespace: int, name: str) -> set[str]:
        """Return the IP addresses that a name has given in the namespace with this inode."""
        return self._hosts.get((namespace, name), set())

    def _read_until(self, selector: selectors.BaseSelector, stop: threading.Event) -> None:
        is_last_round = False
        while not is_last_round:
            is_last_round = stop.wait(_PAUSE_SECONDS)
            ready = selector.select(timeout=0)
            for key, _ in ready:
                raw, namespace = key.data
                with contextlib.suppress(OSError):
                    for _ in range(max(1, _MAX_PACKETS_PER_ROUND // len(ready))):
                        datagram = without_ip_header(raw.family, raw.recv(_MAX_PACKET_BYTES))
                        self._record(namespace, datagram[_UDP_HEADER_BYTES:])

    def _record(self, namespace: int, message: bytes) -> None:
        response = dns_messages.decode_response(message)
        if response is not None and is_dns_name(response.name) and self._record_count < _MAX_RECORDS:
            self._record_count += len(response.records)
            for record in response.records:
                self._lookups[namespace, str(record.address)][response.name] += 1
                self._hosts[namespace, response.name].add(str(record.address))


def _open_sockets(resources: contextlib.ExitStack, selector: selectors.BaseSelector, namespace: int) -> None:
    # IPv6 comes last, because the kernel may lack it.
    for family in (socket.AF_INET, socket.AF_INET6):
        raw = resources.enter_context(socket.socket(family, socket.SOCK_RAW, socket.IPPROTO_UDP))
        raw.setblocking(False)
        attach_source_port_filter(raw, dns_messages.DNS_PORT, _MAX_PACKET_BYTES)
        selector.register(raw, selectors.EVENT_READ, (raw, namespace))
