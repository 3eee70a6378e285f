"""Keeps the cluster's objectives equal to those in a file, which Kubernetes fills from a ConfigMap."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from pathlib import Path
from typing import Final

from raftchaos.analytics.spec.objective import Objective
from raftchaos.analytics.spec.objective_file import read_objectives
from raftchaos.cluster.client import Client
from raftchaos.common.errors import RaftchaosError
from raftchaos.common.system.files import read_text
from raftchaos.operator.log_dedup import DeduplicatingErrorLog

GROUP: Final = "kubernetes"
"""The group of the operator's objectives. It removes no others."""
_INTERVAL_SECONDS: Final = 10.0

log = logging.getLogger(__name__)


class ObjectiveReconciler:
    """Applies a file of objectives repeatedly, which writes to the Raft log only if something differs."""

    def __init__(self, file: Path, client: Client) -> None:
        self._file = file
        self._client = client
        self._error_log = DeduplicatingErrorLog()

    async def run(self, is_leader: Callable[[], bool]) -> None:
        """Reconcile whenever this operator leads, until cancelled."""
        while True:
            if is_leader():
                await self.reconcile()
            await asyncio.sleep(_INTERVAL_SECONDS)

    async def reconcile(self) -> None:
        """Apply the file once. A missing file has no objectives, and an invalid one is logged and changes nothing."""
        try:
            objectives = await asyncio.to_thread(self._read)
            # Nobody waits for the result, and Prometheus may be installed later. Unchecked, a query that does not
            # work raises an alert, and does not hold back the others.
            saved = await self._client.save_objectives(objectives, group=GROUP, check=False)
        except RaftchaosError as error:
            self._error_log.report(GROUP, f"the objectives cannot be applied: {error.message}")
            return
        self._error_log.report(GROUP, "")
        for change, name in saved.changes():
            log.info("%s the objective %s", change, name)

    def _read(self) -> list[Objective]:
        return read_objectives(read_text(self._file), str(self._file)) if self._file.exists() else []
