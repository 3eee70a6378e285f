"""The `kubernetes` probe, which checks the readiness and the restarts of pods."""

from __future__ import annotations

from raftchaos.kubernetes import Json
from raftchaos.model.probe_failures import CountOutOfRange, HelperFailed, PendingOperation, ProbeFailure
from raftchaos.model.probes.kubernetes import KubernetesExpected, KubernetesParameters
from raftchaos.probes.asking import CannotAsk, Means, Question


class KubernetesQuestion(Question):
    """The prober for `kubernetes` probes. It obtains the pods through a privileged operation."""

    def __init__(self, _: KubernetesParameters, expect: KubernetesExpected, access: Means) -> None:
        self._expect = expect
        self._means = access
        self._before: dict[str, int] | None = None
        """The restart count of each pod at the first check, by UID."""

    async def ask(self) -> ProbeFailure | None:
        """List the pods, and check their readiness and restarts."""
        try:
            return self.judge(await self._means.power(self.key))
        except OSError as error:
            raise CannotAsk(HelperFailed(str(error))) from None

    def pending_operation(self) -> PendingOperation:
        """Blame a timeout on the API server, not on the pods."""
        return "kubernetes"

    def judge(self, pods: list[Json]) -> CountOutOfRange | None:
        """Check the numbers of ready pods, of unready pods, and of restarts since the first call."""
        expect = self._expect
        restarts_by_pod = {pod["metadata"]["uid"]: _restarts(pod) for pod in pods}
        if self._before is None:
            self._before = restarts_by_pod
        ready = sum(_is_ready(pod) for pod in pods)
        self.found = ready
        if ready < expect.ready_at_least:
            return CountOutOfRange("readyPods", ready, minimum=expect.ready_at_least)
        unready = sum(not (_is_ready(pod) or _is_over(pod)) for pod in pods)
        if expect.not_ready_at_most is not None and unready > expect.not_ready_at_most:
            return CountOutOfRange("unreadyPods", unready, maximum=expect.not_ready_at_most)
        restarts = sum(count - self._before.get(uid, 0) for uid, count in restarts_by_pod.items())
        if expect.restarts_at_most is not None and restarts > expect.restarts_at_most:
            return CountOutOfRange("restarts", restarts, maximum=expect.restarts_at_most)
        return None


def _is_ready(pod: Json) -> bool:
    conditions = pod["status"].get("conditions", [])
    return any(condition["type"] == "Ready" and condition["status"] == "True" for condition in conditions)


def _is_over(pod: Json) -> bool:
    """Return whether a pod has completed or is being deleted. Another pod may replace it."""
    return pod["status"].get("phase") == "Succeeded" or "deletionTimestamp" in pod["metadata"]


def _restarts(pod: Json) -> int:
    return sum(container["restartCount"] for container in pod["status"].get("containerStatuses", []))
