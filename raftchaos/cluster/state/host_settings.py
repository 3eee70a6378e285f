"""The settings that users give a host through the API, and that outlast its node: its proxies and its drain.

A node ends with its data directory, or with its cluster. The settings belong to the node's name instead, so the host
gets them back when it joins anew. Only `raftchaos node remove` discards them.
"""

from typing import Final

from raftchaos.common import limits
from raftchaos.common.records.record import Record, Text

MAX_ABSENT_HOSTS: Final = limits.MAX_NODES
"""The number of hosts without a node whose settings are kept. Beyond this, the oldest are forgotten."""


class ProxyDefinition(Record, frozen=True, omit_defaults=True):
    """What is needed to create a proxy again. `ProxyConfig` describes the fields. It has paths, but no keys."""

    name: Text
    requested_listen: Text
    listen: Text
    upstream: Text
    certificate: Text = ""
    key: Text = ""
    ca: Text = ""
    client_certificate: Text = ""
    tls: Text = ""
    toxiproxy_name: Text = ""
    cluster: Text = ""


class HostSettings(Record, frozen=True):
    """The settings of the host with one node name. The state has no entry that is empty."""

    name: str
    directory: str = ""
    """The ID of the data directory that stores `proxies`. A node with another directory has yet to create them."""
    proxies: tuple[ProxyDefinition, ...] = ()
    drained: bool = False
    """Whether the next node of this name starts drained. While there is a node, `Node.drained` has the drain."""

    @property
    def is_empty(self) -> bool:
        """Whether a new node would get nothing from these settings."""
        return not self.proxies and not self.drained
