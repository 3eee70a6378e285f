"""The times at which a service was down during a scan, and the findings that explain them.

The user may accept a finding, so it must not cover any damage but its own. It explains only damage of the same kind
that has followed a fault at its dependency.
"""

from typing import NamedTuple

from raftchaos.scan.history.requests import History


class ServiceFailure(NamedTuple):
    """The service has exited, or a request has kept failing."""

    has_exited: bool
    dependencies: frozenset[str]
    """The dependencies whose faults may have caused the failure."""


class FailingRequest(NamedTuple):
    """A request whose recovery is being awaited, and whose latest send has failed."""

    name: str
    failed_sends: int
    dependencies: frozenset[str]
    """The dependencies that have had faults since the request last worked."""


class KnownDamage:
    """The damage that the findings so far have shown, by their dependencies."""

    def __init__(self) -> None:
        self._exits: set[str] = set()
        self._lasting_failures: set[str] = set()
        self._failed_sends: dict[str, int] = {}
        """For each dependency, the most requests that have failed before the service recovered by itself."""

    def add(self, history: History) -> None:
        """Take into account that a check has a finding about the recovery from a trial."""
        recovery = history.recovery
        dependency = history.trial.dependency
        has_bad_response = any(not response.outcome.is_good for response in recovery.deviations.wrong_responses)
        if recovery.exit_code is not None:
            self._exits.add(dependency)
        elif not recovery.is_complete or has_bad_response:
            self._lasting_failures.add(dependency)
        else:
            self._failed_sends[dependency] = max(recovery.failed_requests, self._failed_sends.get(dependency, 0))

    def explains(self, service_failure: ServiceFailure) -> bool:
        """Return whether a finding has shown the same kind of damage after a fault that may have caused this one."""
        return not service_failure.dependencies.isdisjoint(
            self._exits if service_failure.has_exited else self._lasting_failures
        )

    def explains_failures(self, request: FailingRequest) -> bool:
        """Return whether a finding has shown at least as many failures after a fault that this request has met."""
        known_count = max((self._failed_sends.get(dependency, 0) for dependency in request.dependencies), default=0)
        return request.failed_sends <= known_count or not request.dependencies.isdisjoint(self._lasting_failures)
