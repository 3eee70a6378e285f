"""dns_answer: lookups of names get other answers than they should."""

from __future__ import annotations

import re
from typing import Annotated, Final, Literal

from msgspec import Meta

from raftchaos.address import is_address
from raftchaos.model.parameters import FaultType
from raftchaos.model.parameters.network import NamespaceParameters
from raftchaos.model.part import ONE_OR_MORE, Rule
from raftchaos.model.violations import FieldConflict, Violation

_FAULT_NAMES: Final = 64  # names whose answers one fault replaces
_FAULT_ADDRESSES: Final = 16  # addresses of one replaced answer: it fits into 512 bytes

_LABEL: Final = r"[A-Za-z0-9_](?:[A-Za-z0-9_-]{0,61}[A-Za-z0-9_])?"
_NAME: Final = re.compile(rf"(?=.{{1,253}}\Z)(?:\*|(?:\*\.)?(?:{_LABEL}\.)*{_LABEL})")


_Name = Annotated[str, Rule(_NAME.fullmatch, "a name such as db.example.com, *.example.com for all below it, or *")]
_Addresses = Annotated[
    list[Annotated[str, Rule(is_address, "an IP address")]],
    Meta(min_length=1, max_length=_FAULT_ADDRESSES),
    ONE_OR_MORE,
]


class DnsAnswerParameters(NamespaceParameters):
    """A small resolver answers in place of the name servers; what it is not told to replace it passes on to them."""

    names: Annotated[
        list[_Name],
        Meta(min_length=1, max_length=_FAULT_NAMES),
        ONE_OR_MORE,
        "Names whose answers are replaced: db.example.com, *.example.com (all below it), *, or a list.",
    ]
    addresses: Annotated[
        _Addresses | None,
        "The addresses that are answered: one or a list, IPv4 and IPv6.",
    ] = None
    error: Annotated[
        Literal["nxdomain", "servfail", "refused", "timeout"] | None,
        "What is answered in place of addresses: nxdomain (no such name), servfail, refused, or timeout (nothing "
        "at all).",
    ] = None
    servers: Annotated[
        _Addresses | None,
        "The name servers whose answers are replaced, an IP address or a list; absent: those of the namespace's "
        "resolv.conf. Others are asked as before.",
    ] = None
    ttl_seconds: Annotated[
        int,
        Meta(ge=0, le=86_400),
        "How long answers may be cached, in seconds, 0 to 86400: they outlive the fault; default 1.",
    ] = 1

    def validate(self) -> Violation | None:
        if (self.addresses is None) is (self.error is None):
            return FieldConflict("either addresses or error")
        return super().validate()


FAULT = FaultType(
    type="dns_answer",
    kind="continuous",
    parameters=DnsAnswerParameters,
    summary="DNS lookups return other addresses or errors, in one network namespace",
    shows="wrong",
    needs=("netAdmin", "nftables"),
    revert_seconds=1.4,
    deed="while its names were answered wrongly",
    example={"names": "db.example.com", "addresses": "203.0.113.1"},
)
