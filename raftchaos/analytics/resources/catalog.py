"""The entries of the catalog, and what users may add to it in a file or in Helm's values."""

import contextlib
import math
from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Annotated, Any, Final

from msgspec import Meta, field

from raftchaos.analytics.objective_file import PrometheusAccess, read_model
from raftchaos.common.errors import UsageError
from raftchaos.common.schema.base import Constraint, SpecModel
from raftchaos.common.schema.values import Name
from raftchaos.common.schema.violations import InvalidValue, Violation
from raftchaos.probes.catalog.base import Text
from raftchaos.probes.catalog.prometheus import QueryValue

_BUILT_IN_FILE: Final = Path(__file__).with_name("catalog.yaml")
_DEFAULT_SHARE: Final = 0.9
"""The limit of a usage. An exporter often fails together with its server, so a warning at 100% would come too late."""
_DEFAULT_DAYS: Final = 7.0
"""The days of warning before a date. Certificates that are renewed automatically are renewed much earlier."""
_MAX_ENTRIES: Final = 100

LabelName = Annotated[
    str, Constraint(lambda name: name.isascii() and name.isidentifier(), "the name of a label, such as instance")
]


class ResourceEntry(SpecModel):
    """A kind of resource, which has either `used` and `capacity`, or `expires`."""

    name: Annotated[Name, "Name of the resource, and of its objective."]
    description: Annotated[Text | None, "What the resource is."] = None
    labels: Annotated[list[LabelName], "The labels that identify one such resource. All others are dropped."]
    used: Annotated[Text | None, "The metric, or an expression in PromQL, of the amount in use."] = None
    capacity: Annotated[Text | None, "The metric, the expression or the number at which the resource runs out."] = None
    expires: Annotated[Text | None, "The metric or the expression of a date, in seconds since 1970."] = None
    failing: Annotated[
        Text | None, "The expression that has a series while a target is scraped, but fails and so reports no value."
    ] = None
    transient: Annotated[bool, "Whether such resources come and go, as containers do; default false."] = False
    note: Annotated[Text | None, "A remark that is shown with the resource."] = None
    tested_with: Annotated[Text | None, "The software against which the entry was tested, if it was."] = None

    @classmethod
    def normalize(cls, data: Mapping[str, Any]) -> Mapping[str, Any]:
        capacity = data.get("capacity")
        return {**data, "capacity": str(capacity)} if type(capacity) in (int, float) else data

    def validate(self) -> Violation | None:
        given = (self.used is not None, self.capacity is not None, self.expires is not None)
        if given not in ((True, True, False), (False, False, True)):
            return InvalidValue("either `used` and `capacity`, or `expires`")
        with contextlib.suppress(ValueError):  # Anything but a number is left to Prometheus.
            if self.capacity is not None and not 0 < float(self.capacity) < math.inf:
                return InvalidValue("a `capacity` that is a metric, an expression, or a finite number above 0")
        return None

    @property
    def is_countdown(self) -> bool:
        """Whether the resource expires at a date. Its series are then days, and otherwise shares from 0 to 1."""
        return self.expires is not None

    @property
    def default_limit(self) -> float:
        """The limit of the resource's objective, unless the user sets another."""
        return _DEFAULT_DAYS if self.is_countdown else _DEFAULT_SHARE


class Catalog(SpecModel):
    """Entries to look for, and the user's choices about them."""

    resources: Annotated[
        list[ResourceEntry],
        Meta(max_length=_MAX_ENTRIES),
        "Further kinds of resource. One replaces a built-in entry of the same name.",
    ] = field(default_factory=list)
    limits: Annotated[
        dict[str, QueryValue], "Limits by the name of the resource: a share such as 0.8, or for a date the days."
    ] = field(default_factory=dict)
    skip: Annotated[list[Name], "The names of resources that get no objective."] = field(default_factory=list)

    def validate(self) -> Violation | None:
        for name, count in Counter(entry.name for entry in self.resources).items():
            if count > 1:
                return InvalidValue(f"each name once, but {count} resources are named {name}")
        return None


def merge_catalogs(stored: Catalog, given: Catalog, *, replaces_entries: bool, included: Sequence[str] = ()) -> Catalog:
    """Return the choices of earlier discoveries together with those that the user makes now.

    Args:
        replaces_entries: Whether the user has given a file, whose entries then take the place of the stored ones.
        included: The names that are no longer to be skipped.

    Raises:
        UsageError: One of these names has no entry.
    """
    resources = given.resources if replaces_entries else stored.resources
    names = {entry.name for entry in (*built_in_entries(), *resources)}
    stored_limits = {name: limit for name, limit in stored.limits.items() if name in names}
    skipped = dict.fromkeys([*(name for name in stored.skip if name in names), *given.skip])
    for name in included:
        if name not in names:
            raise UsageError(f"found the resource {name!r:.100}, expected one of: {', '.join(sorted(names))}")
        skipped.pop(name, None)
    return Catalog(resources=resources, limits=stored_limits | given.limits, skip=list(skipped))


class DiscoveryFile(PrometheusAccess):
    """A Prometheus whose exhaustible resources the operator keeps as objectives."""

    catalog: Annotated[Catalog, "Further resources, other limits, and resources to skip."] = field(
        default_factory=Catalog
    )

    def validate(self) -> Violation | None:
        return self.validate_with("up")


def built_in_entries() -> list[ResourceEntry]:
    """Return the entries that come with raftchaos."""
    return read_model(Catalog, _BUILT_IN_FILE.read_text(encoding="utf-8"), _BUILT_IN_FILE.name).resources


def select_entries(catalog: Catalog) -> list[ResourceEntry]:
    """Return the built-in entries and those of the user's catalog, without the skipped ones.

    Raises:
        UsageError: The catalog has a limit that is out of range, or names a resource that has no entry.
    """
    entries = {entry.name: entry for entry in (*built_in_entries(), *catalog.resources)}
    for name in (*catalog.limits, *catalog.skip):
        if name not in entries:
            raise UsageError(f"found the resource {name!r:.100}, expected one of: {', '.join(entries)}")
    for name, limit in catalog.limits.items():
        if entries[name].is_countdown and not 0 <= limit < math.inf:
            raise UsageError(f"found the limit {limit:g} for {name}, expected a number of days, such as 14")
        if not entries[name].is_countdown and not 0 < limit <= 1:
            raise UsageError(f"found the limit {limit:g} for {name}, expected a share above 0 and up to 1, such as 0.8")
    return [entry for entry in entries.values() if entry.name not in catalog.skip]
