"""Leader election among the replicas of the operator, by means of a Kubernetes Lease.

Two active operators do no harm, so the election only avoids duplicate work. If the Lease does not exist or is not
accessible, every operator is active.
"""

from __future__ import annotations

import asyncio
import logging
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any, Final

from raftchaos.clock import Clock
from raftchaos.errors import ApiServerFailed
from raftchaos.operator.kubernetes import ApiServer
from raftchaos.operator.troubles import Troubles

LEASE: Final = 15.0
"""The time after its last renewal for which a leader is not replaced."""
_PAUSE: Final = 4.0
_RELEASE: Final = 2.0
_CHANGED: Final = 409
_NONE: Final = (403, 404)

log = logging.getLogger(__name__)


class Election:
    """Acquires and renews the Lease `raftchaos-operator` in a namespace."""

    def __init__(self, server: ApiServer, clock: Clock, namespace: str, identity: str, error_log: Troubles) -> None:
        """Create a candidate. An operator that restarts with the same `identity` regains its Lease immediately."""
        self._path = f"/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases/raftchaos-operator"
        self._server = server
        self._clock = clock
        self._name = identity
        self._troubles = error_log
        self._until = 0.0
        self._seen = ""
        self._since = 0.0
        """The time at which `_observed_version` was first seen. The clocks of other operators are not trusted."""

    def leads(self) -> bool:
        """Return whether this operator is the active one."""
        return self._clock.boot() < self._until

    async def run(self) -> None:
        """Take part in the election until canceled. Then release the Lease, so that a successor need not wait."""
        try:
            while True:
                was_leader = self.leads()
                await self._look()
                if self.leads() is not was_leader:
                    log.info("%s", "this operator is the leader" if self.leads() else "another operator is the leader")
                await asyncio.sleep(_PAUSE)
        finally:
            if self.leads():
                with suppress(ApiServerFailed, TimeoutError):
                    async with asyncio.timeout(_RELEASE):
                        await self._write(await self._server.get(self._path), "")

    async def _look(self) -> None:
        now = self._clock.boot()
        try:
            lease = await self._server.get(self._path)
            if lease["metadata"]["resourceVersion"] != self._seen:
                self._seen = lease["metadata"]["resourceVersion"]
                self._since = now
            holder = (lease.get("spec") or {}).get("holderIdentity")
            if holder in (None, "", self._name) or now - self._since >= LEASE:
                await self._write(lease, self._name)
                self._until = now + LEASE
            else:
                self._until = 0.0
            self._troubles.tell(self._path, "")
        except ApiServerFailed as error:
            if error.status == _CHANGED:
                self._until = 0.0
                return
            self._troubles.tell(self._path, f"leader election among operators failed: {error}")
            if error.status in _NONE:
                self._until = now + LEASE

    async def _write(self, lease: dict[str, Any], holder: str) -> None:
        now = datetime.fromtimestamp(self._clock.wall(), UTC).isoformat(timespec="microseconds").replace("+00:00", "Z")
        spec = {"holderIdentity": holder, "leaseDurationSeconds": int(LEASE), "renewTime": now}
        await self._server.change(self._path, lease, {"spec": spec})
