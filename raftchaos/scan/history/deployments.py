"""The trials of a deployment, and their histories. Times are in seconds."""

from enum import StrEnum
from http import HTTPStatus

from raftchaos.common.records.record import Finite, Integer, Record, Text, pack
from raftchaos.scan.history.deviations import Deviations, Verification
from raftchaos.scan.model.cases import Gap, Site
from raftchaos.scan.model.criticality import Criticality
from raftchaos.scan.model.outcomes import Outcome


class DeploymentEvent(StrEnum):
    """The kinds of trial, in the order in which they run."""

    READINESS = "readiness"
    """The readiness endpoint is asked while a dependency is down."""
    START = "start"
    """The service starts while a dependency is down."""
    RESTART = "restart"
    """The service is stopped and started after it has accepted work."""
    STOP = "stop"
    """The service is stopped while a request waits for a call."""


class DeploymentTrial(Record, frozen=True):
    """An event of a deployment. Its site identifies it, so a fix that changes the calls does not hide it."""

    site: Site
    request: Text
    """The request that the trial observes. For readiness, it is one that uses the dependency."""
    criticality: Criticality = Criticality.UNKNOWN
    """Whether the service as a whole needs the site's dependency."""

    @property
    def name(self) -> str:
        """The name under which results list the trial, such as "start without redis"."""
        site = self.site
        return f"{site.event} without {site.dependency}" if site.dependency else f"{site.event} during {self.request}"

    @property
    def key(self) -> bytes:
        """A value that is equal for equal trials."""
        return pack(self.site)

    replay_key = key


class DeploymentHistory(Record, frozen=True, kw_only=True):
    """The part that the histories of all events share. It is the whole history if there is a gap."""

    trial: DeploymentTrial
    gap: Gap | None = None
    verification: Verification | None = None

    @property
    def has_damage(self) -> bool:
        """Always False, since the trials of a deployment start the service anew in any case."""
        return False

    @property
    def took_effect(self) -> bool:
        """Whether the trial has run as planned, which means that it has no gap."""
        return self.gap is None


class ReadinessHistory(DeploymentHistory, frozen=True, kw_only=True):
    """The responses during an outage."""

    readiness: Outcome
    outcome: Outcome
    """The outcome of the trial's request."""
    waited_seconds: Finite


class StartHistory(DeploymentHistory, frozen=True, kw_only=True):
    """The course of a start during an outage, and the state after the outage."""

    came_up: bool
    """Whether the service responded during the outage."""
    exit_code: Integer | None = None
    outage_seconds: Finite
    deviations: Deviations = Deviations()
    waited_seconds: Finite = 0.0


class RestartHistory(DeploymentHistory, frozen=True, kw_only=True):
    """The fate of work that was accepted right before a restart."""

    last_write: Text
    """The name of the write with which the work normally ends."""
    was_written: bool
    """Whether `last_write`, or another write to a resource that the work had written, followed the stop signal."""
    was_looked_up: bool
    """Whether the new instance made any call to what the work had written to."""
    waited_seconds: Finite
    development_server: Text = ""


class StopHistory(DeploymentHistory, frozen=True, kw_only=True):
    """The fate of a request, and of the service, after the stop signal."""

    signal: Text
    outcome: Outcome
    has_ended: bool
    grace_seconds: Finite
    development_server: Text = ""


def reports_ready(outcome: Outcome) -> bool:
    """Return whether a load balancer would count a response as ready. It looks only at the status."""
    return outcome.status is not None and outcome.status < HTTPStatus.BAD_REQUEST
