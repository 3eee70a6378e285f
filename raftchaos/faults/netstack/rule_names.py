"""Name the nftables objects of one injection and build the `nft -f` script that creates them.

In each network namespace, a peer keeps all of its injections in one nftables table. An injection's sets, counters and
chains are named `<injection name>.<suffix>`. Objects without a dot in their names are shared by all injections.
"""

from collections.abc import Sequence
from typing import Final

from raftchaos.common.network import nat

KEYWORD_BY_IP_VERSION: Final = {4: "ip", 6: "ip6"}
"""The name by which a rule refers to the header of each version of IP."""


OWN_LOOKUP_MARK: Final = 0x7261666C
"""The mark of the DNS queries that the peer sends from the network namespace of a service."""
DELAYED_MARK: Final = 0x72616664
"""The mark of a packet that returns to loopback from a TUN device, and so passes the output hook a second time."""


class NftScriptBuilder:
    """A builder of an idempotent `nft` script: existing objects are flushed and then refilled."""

    def __init__(self, table: str, prefix: str) -> None:
        """Start a script for `table`. `prefix` is the injection's name."""
        self._table = table
        self._prefix = prefix
        self._declarations: dict[str, None] = {f"add table inet {table}": None}
        """The declarations in order. The dictionary serves as an ordered set."""
        self._rules: list[str] = []

    def add_live_set(self, comment: str, timeout: float) -> None:
        """Add the `live` set, whose elements expire after `timeout` seconds.

        The rules that follow `lease_guard` stop matching packets when the elements expire.
        """
        milliseconds = max(1, int(timeout * 1000))
        definition = f'typeof meta nfproto; flags timeout; comment "{comment}"'
        self.add_set("live", definition, [f"{family} timeout {milliseconds}ms" for family in ("ipv4", "ipv6")])

    def lease_guard(self) -> str:
        """Return the rule that must precede a fault's rules in a base chain. It ends the chain once `live` is empty."""
        return nat.lease_guard(self.qualified_name("live")).text

    def protocol_guard(self, name: str, protocols: Sequence[str]) -> str:
        """Add a shared set of transport protocols, and return the rule that ends a base chain for all others."""
        self.add_set(name, "type inet_proto", protocols, shared=True)
        return nat.accept_unless_in("l4proto", name).text

    def add_set(self, name: str, definition: str, elements: Sequence[str], *, shared: bool = False) -> str:
        """Add a set, and return the expression by which rules refer to it. A `shared` set's name gets no prefix."""
        full_name = name if shared else self.qualified_name(name)
        self._declare("set", full_name, definition)
        if elements:
            self._declarations[f"add element inet {self._table} {full_name} {{ {', '.join(elements)} }}"] = None
        return f"@{full_name}"

    def add_map(self, name: str, definition: str) -> str:
        """Add an empty map, and return its full name."""
        self._declare("map", self.qualified_name(name), definition)
        return self.qualified_name(name)

    def add_counter(self, name: str) -> None:
        """Add a named counter."""
        self._declarations[f"add counter inet {self._table} {self.qualified_name(name)}"] = None

    def add_chain(self, name: str, rules: Sequence[str], hook_spec: str = "", *, shared: bool = False) -> str:
        """Add a chain and return its full name. A `shared` chain's name gets no prefix.

        To attach the chain to a netfilter hook, pass the result of `base_chain_spec` as `hook_spec`.
        """
        full_name = name if shared else self.qualified_name(name)
        self._declare("chain", full_name, hook_spec)
        self._rules += [f"add rule inet {self._table} {full_name} {rule}" for rule in rules]
        return full_name

    def qualified_name(self, suffix: str) -> str:
        """Return the full name of one of the injection's objects."""
        return f"{self._prefix}.{suffix}"

    def render(self) -> str:
        """Return the script. All chains are declared before the rules that jump to them."""
        return "\n".join([*self._declarations, *self._rules, ""])

    def _declare(self, object_type: str, name: str, definition: str) -> None:
        body = f" {{ {definition}; }}" if definition else ""
        self._declarations[f"add {object_type} inet {self._table} {name}{body}"] = None
        self._declarations[f"flush {object_type} inet {self._table} {name}"] = None


def base_chain_spec(kind: str, hook: str, priority: int) -> str:
    """Return the definition that attaches a chain to a netfilter hook. `kind` is the chain type, such as "filter"."""
    return f"type {kind} hook {hook} priority {priority}; policy accept"
