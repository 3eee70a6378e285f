"""Keeps the cluster's objectives in line with two files, which Kubernetes fills from a ConfigMap.

One lists objectives. The other names a Prometheus, in which the exhaustible resources are discovered.
"""

import asyncio
import logging
from collections.abc import Callable
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from raftchaos.analytics.objective_file import read_model, read_objectives
from raftchaos.analytics.resources.catalog import DiscoveryFile, select_entries
from raftchaos.analytics.results.resources import Discovery, ResourceOutcome
from raftchaos.analytics.spec.objective import Objective
from raftchaos.client.api_client import Client
from raftchaos.common.errors import RaftchaosError
from raftchaos.common.system.clock import Clock
from raftchaos.common.system.files import read_text
from raftchaos.operator.log_dedup import DeduplicatingErrorLog

GROUP: Final = "kubernetes"
"""The group of the listed objectives."""
DISCOVERY_GROUP: Final = "kubernetes-discovered"
"""The group of the discovered objectives. The operator removes none outside its two groups."""
_INTERVAL_SECONDS: Final = 10.0
DISCOVERY_INTERVAL_SECONDS: Final = 300.0
"""An objective covers new series by itself, so only a new kind of resource has to wait this long."""
_RETRY_SECONDS: Final = 30.0

log = logging.getLogger(__name__)


class ObjectiveReconciler:
    """Applies a file of objectives repeatedly, which writes to the Raft log only if something differs."""

    def __init__(self, file: Path, client: Client) -> None:
        self._file = file
        self._client = client
        self._error_log = DeduplicatingErrorLog()

    async def reconcile(self) -> None:
        """Apply the file once. A missing file has no objectives, and an invalid one is logged and changes nothing."""
        try:
            await _save(self._client, await asyncio.to_thread(self._read), GROUP)
        except RaftchaosError as error:
            self._error_log.report(GROUP, f"the objectives cannot be applied: {error.message}")
            return
        self._error_log.report(GROUP, "")

    def _read(self) -> list[Objective]:
        return read_objectives(read_text(self._file), str(self._file)) if self._file.exists() else []


class DiscoveryReconciler:
    """Repeats the discovery that a file asks for. The peers run its queries, since only they have the secrets."""

    def __init__(self, file: Path, client: Client, clock: Clock) -> None:
        self._file = file
        self._client = client
        self._clock = clock
        self._error_log = DeduplicatingErrorLog()
        self._attempted: DiscoveryFile | None = None
        self._next_discovery_at = 0.0

    async def reconcile(self) -> None:
        """Discover and save, if the file has changed or it is time. Without the file, remove what was discovered.

        An invalid file, or a Prometheus that does not answer, is logged and changes nothing.
        """
        try:
            settings = await asyncio.to_thread(self._read)
            if settings == self._attempted and self._clock.boot() < self._next_discovery_at:
                return
            self._attempted = settings
            self._next_discovery_at = self._clock.boot() + _RETRY_SECONDS
            await _save(self._client, [] if settings is None else await self._discover(settings), DISCOVERY_GROUP)
        except RaftchaosError as error:
            self._error_log.report(DISCOVERY_GROUP, f"the resources cannot be discovered: {error.message}")
            return
        self._next_discovery_at = self._clock.boot() + DISCOVERY_INTERVAL_SECONDS
        self._error_log.report(DISCOVERY_GROUP, "")

    def _read(self) -> DiscoveryFile | None:
        return read_model(DiscoveryFile, read_text(self._file), str(self._file)) if self._file.exists() else None

    async def _discover(self, settings: DiscoveryFile) -> list[Objective]:
        # The file is the whole truth. Without a limit in the catalog, an objective would keep the one that it has.
        defaults = {entry.name: entry.default_limit for entry in select_entries(settings.catalog)}
        catalog = replace(settings.catalog, limits=defaults | settings.catalog.limits)
        discovery = await self._client.discover_resources(settings.source("up"), catalog, DISCOVERY_GROUP)
        self._log_caveats(discovery)
        return discovery.objectives()

    def _log_caveats(self, discovery: Discovery) -> None:
        for resource in discovery.resources:
            if resource.outcome is ResourceOutcome.NAME_TAKEN:
                caveat = f"the resource {resource.name} is left out, because another objective has its name"
            elif resource.outcome is ResourceOutcome.TOO_MANY:
                caveat = f"the resource {resource.name} has too many series; select fewer in an entry of your own"
            elif resource.outcome is ResourceOutcome.FOUND and resource.tested_with is None:
                caveat = f"the entry of the resource {resource.name} is untested, so check that its values are right"
            else:
                caveat = ""
            self._error_log.report(f"resource {resource.name}", caveat)


async def keep_reconciled(reconciler: ObjectiveReconciler | DiscoveryReconciler, is_leader: Callable[[], bool]) -> None:
    """Reconcile whenever this operator leads, until cancelled."""
    while True:
        if is_leader():
            await reconciler.reconcile()
        await asyncio.sleep(_INTERVAL_SECONDS)


async def _save(client: Client, objectives: list[Objective], group: str) -> None:
    # Nobody waits for the result, and Prometheus may be installed later. Unchecked, a query that does not work raises
    # an alert, and does not hold back the others.
    saved = await client.save_objectives(objectives, group=group, check=False)
    for change, name in saved.changes():
        log.info("%s the objective %s", change, name)
