"""Leader election among the replicas of the operator, by means of a Kubernetes Lease.

Only the leader reconciles resources. Having two leaders at once does no harm; the election only avoids duplicate work.
If the Lease does not exist or access to it is forbidden, every replica acts as a leader.
"""

import asyncio
import logging
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any, Final

from raftchaos.common.errors import ApiServerFailed
from raftchaos.common.system.clock import Clock
from raftchaos.operator.api_client import ApiServerClient
from raftchaos.operator.log_dedup import DeduplicatingErrorLog

LEASE_SECONDS: Final = 15.0
"""How long a leader keeps the Lease after its last renewal."""
_RENEW_INTERVAL_SECONDS: Final = 4.0
_RELEASE_TIMEOUT_SECONDS: Final = 2.0
_HTTP_CONFLICT: Final = 409
_NO_LEASE_STATUSES: Final = (403, 404)

log = logging.getLogger(__name__)


class LeaderElection:
    """Acquires and renews the Lease `raftchaos-operator` in a namespace."""

    def __init__(
        self, server: ApiServerClient, clock: Clock, namespace: str, identity: str, error_log: DeduplicatingErrorLog
    ) -> None:
        """Create a candidate. A replica that restarts with the same `identity` regains its Lease immediately."""
        self._path = f"/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases/raftchaos-operator"
        self._server = server
        self._clock = clock
        self._identity = identity
        self._error_log = error_log
        self._leads_until = 0.0
        self._observed_version: str | None = None
        self._observed_at = 0.0
        """The time at which this replica first saw `_observed_version`, the Lease's latest resource version.

        The Lease's expiry is measured from this local time rather than from the Lease's `renewTime`, because the clocks
        of other replicas may be wrong.
        """

    def is_leader(self) -> bool:
        """Return whether this replica is the leader."""
        return self._clock.boot() < self._leads_until

    async def run(self) -> None:
        """Take part in the election until cancelled. Then release the Lease, so that a successor need not wait."""
        try:
            while True:
                was_leader = self.is_leader()
                await self._acquire_or_renew()
                if self.is_leader() is not was_leader:
                    log.info(
                        "%s", "this operator is the leader" if self.is_leader() else "another operator is the leader"
                    )
                await asyncio.sleep(_RENEW_INTERVAL_SECONDS)
        finally:
            if self.is_leader():
                with suppress(ApiServerFailed, TimeoutError):
                    async with asyncio.timeout(_RELEASE_TIMEOUT_SECONDS):
                        await self._write_holder(await self._server.get(self._path), "")

    async def _acquire_or_renew(self) -> None:
        now = self._clock.boot()
        try:
            lease = await self._server.get(self._path)
            if lease["metadata"]["resourceVersion"] != self._observed_version:
                self._observed_version = lease["metadata"]["resourceVersion"]
                self._observed_at = now
            holder = (lease.get("spec") or {}).get("holderIdentity")
            if holder in (None, "", self._identity) or now - self._observed_at >= LEASE_SECONDS:
                await self._write_holder(lease, self._identity)
                self._leads_until = now + LEASE_SECONDS
            else:
                self._leads_until = 0.0
            # An empty message clears the previous error.
            self._error_log.report(self._path, "")
        except ApiServerFailed as error:
            if error.status == _HTTP_CONFLICT:
                self._leads_until = 0.0
                return
            self._error_log.report(self._path, f"leader election among operators failed: {error}")
            if error.status in _NO_LEASE_STATUSES:
                self._leads_until = now + LEASE_SECONDS

    async def _write_holder(self, lease: dict[str, Any], holder: str) -> None:
        now = datetime.fromtimestamp(self._clock.wall(), UTC).isoformat(timespec="microseconds").replace("+00:00", "Z")
        spec = {"holderIdentity": holder, "leaseDurationSeconds": int(LEASE_SECONDS), "renewTime": now}
        await self._server.merge_patch(self._path, lease, {"spec": spec})
