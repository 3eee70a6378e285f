"""The data that a scan exchanges with the proxies: the faults of its trials, and the calls that they have seen."""

from collections.abc import Sequence
from typing import Annotated, Any, Final

from msgspec import Meta, field

from raftchaos.common import limits
from raftchaos.common.records.record import Count, Record
from raftchaos.proxy.results.calls import Call, ProxyClient

MAX_SOUGHT_VALUES: Final = 8
"""The number of values for which a scan can have calls searched. Each costs a pass over all content."""
MIN_SOUGHT_VALUE_LENGTH: Final = 6
"""A shorter value would occur by chance."""
MAX_SOUGHT_VALUE_LENGTH: Final = 200

_Name = Annotated[str, Meta(min_length=1, max_length=limits.MAX_PROXY_NAME_LENGTH)]


class TrialFault(Record, frozen=True):
    """An ordinary proxy fault that a scan injects into one of its proxies."""

    id: _Name
    """An ID that the scan chooses. It must not be reused for a different fault."""
    proxy: _Name
    type: _Name
    parameters: dict[str, Any] = field(default_factory=dict)
    """The parameters as in an experiment document, but without `proxy` and `pulse`.

    The names in `call` are not patterns: each selects only the calls that have exactly this name in the trace.
    """
    spares_new_connections: bool = False
    """Whether the fault affects only the connections that are open at its injection."""


def fault_id(fault_type: str, number: int) -> str:
    """Return the ID of an injected fault. It includes the type, since a call keeps only the IDs of its faults."""
    return f"{fault_type}-{number}"


def fault_type_in(identifier: str) -> str:
    """Return the type from which `fault_id` has made an ID."""
    return identifier.rpartition("-")[0]


class Trace(Record, frozen=True):
    """The traffic that the proxies of a scan have seen since the previous exchange."""

    calls: tuple[Call, ...] = ()
    """The calls that have started or changed, in the order of their IDs."""
    clients: tuple[ProxyClient, ...] = ()
    """The protocol and the client library of each proxy for which they are known so far."""
    affected: dict[str, Count] = field(default_factory=dict)
    """The number of calls that each fault has affected since its injection, by the fault's ID.

    It lists the faults that are active now, and those that this exchange has reverted.
    """
    dropped_calls: Count = 0
    """The number of calls that are missing from `calls`, because there were too many."""
    effective_faults: tuple[str, ...] = ()
    """The faults in `affected` that have had any effect. Resetting an idle connection is one, but affects no call."""
    open_connection_ids: dict[str, tuple[Count, ...]] = field(default_factory=dict)
    """The numbers of the connections that are open now, by their proxy."""
    destination_keys: tuple[str, ...] = ()
    """The keys of the hashes in `Call.destinations`, in hexadecimal. They must not be stored."""


def merge_traces(traces: Sequence[Trace]) -> Trace:
    """Combine traces, oldest first. Of several reports about the same call, fault or proxy, the last one is kept."""
    calls = {call.id: call for trace in traces for call in trace.calls}
    clients = {client.proxy: client for trace in traces for client in trace.clients}
    return Trace(
        calls=tuple(calls[call_id] for call_id in sorted(calls)),
        clients=tuple(clients.values()),
        affected={fault_id: count for trace in traces for fault_id, count in trace.affected.items()},
        dropped_calls=sum(trace.dropped_calls for trace in traces),
        effective_faults=tuple(sorted({fault_id for trace in traces for fault_id in trace.effective_faults})),
        open_connection_ids={
            proxy: numbers for trace in traces for proxy, numbers in trace.open_connection_ids.items()
        },
        destination_keys=tuple(sorted({key for trace in traces for key in trace.destination_keys})),
    )
