"""The proxies' statistics in the form in which they may be shown or saved.

A proxy takes the names of endpoints and operations from its traffic, so they can contain a secret that an experiment
has sent. The invariant: such a name leaves the main process only through `PublicTraffic`. Probes read the original
buckets, which stay in memory, so a secret changes no verdict.
"""

import re
from collections.abc import Callable, Collection, Iterator
from typing import Final
from urllib.parse import unquote

from raftchaos.common.concealment import Concealer
from raftchaos.measurements.endpoint_names import ID_PLACEHOLDER, MAX_ENDPOINT_LENGTH, path_template
from raftchaos.measurements.merging import rename_in_bucket, rename_in_totals
from raftchaos.measurements.traffic_bucket import OTHER, TrafficBucket, decode_start_time
from raftchaos.measurements.traffic_totals import TrafficTotals

_AROUND_PATH: Final = re.compile(r"^\w+://[^/?#]*|[?#].*")
"""The origin and the query of a URL."""
_OPAQUE_ENDPOINT: Final = re.compile(r"(?:TCP|TLS) [^/]*")
"""The endpoint of a protocol that is not parsed. It is named after its proxy, and not taken from the traffic."""


class PublicTraffic:
    """Conceals secret values in the names of endpoints and operations."""

    def __init__(self, read_totals: Callable[[], TrafficTotals], started_at: float) -> None:
        """Create the filter.

        Args:
            read_totals: Returns the totals of the proxies, with the original names.
            started_at: The Unix time at which this main process started.
        """
        self._read_totals = read_totals
        self._first_own_second: int | None = int(started_at)  # None once a bucket has reached it.
        self._concealer: Concealer | None = None
        # The public form of each name in the totals, where a name can stay for longer than its secret is known.
        self._public_names: dict[str, str] = {}

    def hide(self, values: Collection[str]) -> None:
        """Conceal these values from now on. A name in the totals that has been concealed stays so."""
        self.totals()
        self._concealer = Concealer.masking([*values, *_templates_of(values)], names={OTHER})

    def bucket(self, data: bytes) -> bytes:
        """Return the public form of an encoded bucket. Raises `UsageError` if the bucket is invalid.

        A bucket from before this process started loses all its names, because the secrets of that time are unknown.
        """
        if self._first_own_second is not None and decode_start_time(data) < self._first_own_second:
            return rename_in_bucket(TrafficBucket.decode(data), lambda name: OTHER).encode()
        self._first_own_second = None
        if self._concealer is None:
            return data
        return rename_in_bucket(TrafficBucket.decode(data), self._conceal).encode()

    def totals(self) -> TrafficTotals:
        """Return the public form of the current totals."""
        totals = self._read_totals()
        names = [*totals.affected_by_endpoint, *(operation.name for operation in totals.operations)]
        public_names = {name: self._conceal(self._public_names.get(name, name)) for name in names}
        self._public_names = public_names
        return rename_in_totals(totals, public_names.__getitem__)

    def _conceal(self, name: str) -> str:
        if self._concealer is None or _OPAQUE_ENDPOINT.fullmatch(name):
            return name
        if len(name) == MAX_ENDPOINT_LENGTH:  # The ellipsis tells the concealer that a value may have been cut off.
            return self._concealer.conceal(f"{name}…").removesuffix("…")
        return self._concealer.conceal(name)


def _templates_of(values: Collection[str]) -> Iterator[str]:
    """Yield the values as the name of an endpoint spells them, such as `team/{id}` for `team/42?x=1`."""
    for value in values:
        template = path_template(unquote(_AROUND_PATH.sub("", value)))
        if template.replace(ID_PLACEHOLDER, "").strip("/"):
            yield template
