"""The division of a scan among *shards*: separate scans, each with its own copy of the service and its data.

Shards do not communicate. Each learns all requests, lists the same *groups* of cases, and takes every Nth of them. All
cases of a request form one group, since checks compare the trials of a request. The slow tests of a whole dependency
form groups of their own, so that only one shard pays for each.
"""

from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from raftchaos.scan.history.deployments import DeploymentEvent
from raftchaos.scan.model.cases import Site
from raftchaos.scan.results.scan_result import CaseGroup, Subject


class Shard(NamedTuple):
    """A scan that runs a part of the trials."""

    number: int
    """The position of the shard, starting at 1."""
    total: int


WHOLE_SCAN: Final = Shard(1, 1)
_DEPENDENCY_CHECKS: Final = (Subject.FAILOVER, Subject.ISOLATION)


class ShardAssignment:
    """Decides which cases belong to a shard.

    Args:
        requests: The names of all requests, in any order.
        dependencies: Those to which the service has connected before the first fault.
        longest_request: The request with the most calls. A stop interrupts it, so the two share their shard.
    """

    def __init__(
        self, shard: Shard, requests: Iterable[str], dependencies: Sequence[str], longest_request: str | None = None
    ) -> None:
        self._longest_request = longest_request
        subjects = [subject for subject in Subject if subject is not Subject.REQUEST]
        self.groups = (
            *(CaseGroup(Subject.REQUEST, name) for name in sorted(set(requests))),
            *(CaseGroup(subject, name) for subject in subjects for name in sorted(set(dependencies))),
            *map(CaseGroup, subjects),
        )
        """The groups of all shards. The shards cover all cases only if they agree on these."""
        self._other_groups = set(self.groups).difference(self.groups[shard.number - 1 :: shard.total])
        self._dependencies = frozenset(dependencies)

    def owns_request(self, name: str) -> bool:
        """Return whether the shard tests a request, and fills its row of the matrix."""
        return CaseGroup(Subject.REQUEST, name) not in self._other_groups

    def owns_dependency(self, subject: Subject, dependency: str) -> bool:
        """Return whether the shard tests a whole dependency in some respect."""
        return CaseGroup(subject, dependency if dependency in self._dependencies else None) not in self._other_groups

    def owns_case(self, check: str, site: Site, *, is_regular: bool) -> bool:
        """Return whether a case of the requests or of the background work belongs to the shard.

        Args:
            is_regular: Whether the request always makes the call. Otherwise only its own shard may know of it.
        """
        if not site.request:
            return not site.dependency or self.owns_dependency(Subject.BACKGROUND, site.dependency)
        if check in _DEPENDENCY_CHECKS and site.call:
            is_unshared = not is_regular and self.owns_request(site.request)
            return is_unshared or self.owns_dependency(Subject(check), site.dependency)
        return self.owns_request(site.request)

    def needs_whole_matrix(self) -> bool:
        """Return whether the shard needs the outages of all requests, because it tests a start or the stop."""
        starts = (Site(dependency=name, event=DeploymentEvent.START) for name in self._dependencies)
        return any(map(self.owns_event, (*starts, Site(event=DeploymentEvent.STOP))))

    def owns_event(self, site: Site) -> bool:
        """Return whether the shard tests an event of a deployment."""
        if site.event == DeploymentEvent.RESTART:
            return self.owns_request(site.request)
        if site.event == DeploymentEvent.STOP and self._longest_request is not None:
            return self.owns_request(self._longest_request)
        return self.owns_dependency(Subject.DEPLOYMENT, site.dependency)
