"""The `kubernetes` probe, which checks the readiness and the restarts of pods."""

from raftchaos.common.network.kubernetes import Json, count_restarts, is_pod_ready
from raftchaos.measurements.probe_failures import CountOutOfRange, HelperFailed, PendingOperation, ProbeFailure
from raftchaos.probes.access.interface import ProbeAccess, ProbeUnavailableError
from raftchaos.probes.catalog.kubernetes import KubernetesExpected, KubernetesParameters
from raftchaos.probes.probers.base import Prober


class KubernetesProber(Prober):
    """The prober for `kubernetes` probes.

    It runs in a sandbox, so it asks a privileged helper process to list the pods.
    """

    def __init__(self, _: KubernetesParameters, expect: KubernetesExpected, access: ProbeAccess) -> None:
        self._expect = expect
        self._access = access
        self._initial_restarts: dict[str, int] | None = None
        """The restart count of each pod at the first check, by UID."""

    async def check(self) -> ProbeFailure | None:
        """List the pods, and check their readiness and restarts."""
        try:
            return self.check_pods(await self._access.run_privileged(self.key))
        except OSError as error:
            raise ProbeUnavailableError(HelperFailed(str(error))) from None

    def pending_operation(self) -> PendingOperation:
        """Return "kubernetes" to indicate that a check only ever waits for the API server.

        A timeout is therefore attributed to the API server and not to the pods.
        """
        return "kubernetes"

    def check_pods(self, pods: list[Json]) -> CountOutOfRange | None:
        """Check the number of ready pods, the number of unready pods, and the number of restarts.

        Restarts are counted from the first call of this method.
        """
        expect = self._expect
        restarts_by_pod = {pod["metadata"]["uid"]: count_restarts(pod) for pod in pods}
        if self._initial_restarts is None:
            self._initial_restarts = restarts_by_pod
        ready_count = sum(is_pod_ready(pod) for pod in pods)
        self.measured_value = ready_count
        if ready_count < expect.min_ready:
            return CountOutOfRange("readyPods", ready_count, minimum=expect.min_ready)
        unready_count = sum(not (is_pod_ready(pod) or _is_finished(pod)) for pod in pods)
        if expect.max_not_ready is not None and unready_count > expect.max_not_ready:
            return CountOutOfRange("unreadyPods", unready_count, maximum=expect.max_not_ready)
        restart_count = sum(count - self._initial_restarts.get(uid, 0) for uid, count in restarts_by_pod.items())
        if expect.max_restarts is not None and restart_count > expect.max_restarts:
            return CountOutOfRange("restarts", restart_count, maximum=expect.max_restarts)
        return None


def _is_finished(pod: Json) -> bool:
    """Return whether a pod has completed or is being deleted.

    Such a pod does not count as unready, because another pod may replace it.
    """
    return pod["status"].get("phase") == "Succeeded" or "deletionTimestamp" in pod["metadata"]


PROBER = KubernetesProber
