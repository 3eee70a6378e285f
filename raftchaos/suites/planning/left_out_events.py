"""Says which events a plan leaves out for each dependency, and why. `dependency_events` builds the others."""

from enum import StrEnum
from typing import Final

from raftchaos.faults.spec.traffic_access import Consent
from raftchaos.suites.planning.service_plan import Dependency, Replicas, ServicePlan


class LeftOut(StrEnum):
    """An event that a dependency does not get, with the reason."""

    EVENTS_WITHOUT_TRAFFIC = "eventsWithoutTraffic"
    """All but those of `IDLE_LINK_EVENTS`."""
    EVENTS_BEYOND_RECONNECTING = "eventsBeyondReconnecting"
    """The link is tested while the service reconnects, which does not work with all events."""
    ERRORS_OF_UNKNOWN_PROTOCOL = "errorsOfUnknownProtocol"
    ERRORS_OF_UNSUPPORTED_PROTOCOL = "errorsOfUnsupportedProtocol"
    ERRORS_WITHOUT_CONSENT = "errorsWithoutConsent"
    ERRORS_UNDER_TLS = "errorsUnderTls"
    FAILOVER_WITHOUT_CONNECTIONS = "failoverWithoutConnections"
    REPLICAS_UNKNOWN = "replicasUnknown"
    REPLICAS_WITH_ROLES = "replicasWithRoles"
    REPLICAS_NOT_CHOSEN = "replicasNotChosen"
    RESTART_WITHOUT_CONSENT = "restartWithoutConsent"
    RESTART_OF_SYSTEM_PROGRAM = "restartOfSystemProgram"
    RESTART_WITHOUT_SUPERVISOR = "restartWithoutSupervisor"
    RESTART_TAKES_DOWN_OTHERS = "restartTakesDownOthers"
    """systemd would also restart a service that may not be restarted."""
    NEW_ADDRESS_WITHOUT_NAME = "newAddressWithoutName"
    DNS_WITHOUT_LOOKUP = "dnsWithoutLookup"
    DNS_BESIDE_OTHER_LINKS = "dnsBesideOtherLinks"
    """The fault would also reach the links that the plan does not cover."""
    START_WITHOUT_CONSENT = "startWithoutConsent"
    START_WITHOUT_SUPERVISOR = "startWithoutSupervisor"
    START_IN_CONTAINER = "startInContainer"
    START_TAKES_DOWN_OTHERS = "startTakesDownOthers"
    REPLACEMENT_WITHOUT_CONSENT = "replacementWithoutConsent"
    """No eviction and no rollout. This and the following concern a workload, and none of its dependencies."""
    REPLACEMENT_WITH_VOLUMES = "replacementWithVolumes"
    REPLACEMENT_WITHOUT_REQUESTS = "replacementWithoutRequests"


_REASONS_OF_REPLICAS: Final = {
    Replicas.NONE: LeftOut.REPLICAS_UNKNOWN,
    Replicas.HAVE_ROLES: LeftOut.REPLICAS_WITH_ROLES,
    Replicas.NOT_CHOSEN: LeftOut.REPLICAS_NOT_CHOSEN,
}


def left_out_events(plan: ServicePlan, dependency: Dependency) -> set[LeftOut]:
    """Return one reason for each event that a dependency does not get."""
    if plan.lacks_traffic(dependency):
        reconnects = plan.reconnected_for(dependency)
        return {LeftOut.EVENTS_BEYOND_RECONNECTING if reconnects else LeftOut.EVENTS_WITHOUT_TRAFFIC}
    reasons = set()
    if errors_reason := _why_no_errors(plan, dependency):
        reasons.add(errors_reason)
    if replicas_reason := _REASONS_OF_REPLICAS.get(plan.replicas_of(dependency)):
        reasons.add(replicas_reason)
    if not dependency.has_lasting_connections:
        reasons.add(LeftOut.FAILOVER_WITHOUT_CONNECTIONS)
    if restart_reason := _why_no_restart(plan, dependency):
        reasons.add(restart_reason)
    if dependency.host_name is None:
        reasons.add(LeftOut.NEW_ADDRESS_WITHOUT_NAME)
    if not plan.covers_all_links:
        reasons.add(LeftOut.DNS_BESIDE_OTHER_LINKS)
    elif plan.first_looked_up is None:
        reasons.add(LeftOut.DNS_WITHOUT_LOOKUP)
    if start_reason := _why_no_start_during_outage(plan):
        reasons.add(start_reason)
    return reasons


def _why_no_errors(plan: ServicePlan, dependency: Dependency) -> LeftOut | None:
    if plan.reconnected_for(dependency):
        return LeftOut.EVENTS_BEYOND_RECONNECTING
    if dependency.protocol is None:
        return LeftOut.ERRORS_OF_UNKNOWN_PROTOCOL
    if not dependency.has_error_fault:
        return LeftOut.ERRORS_OF_UNSUPPORTED_PROTOCOL
    if Consent.CLOSE_DATABASE_CONNECTIONS in plan.missing_consents(dependency):
        return LeftOut.ERRORS_WITHOUT_CONSENT
    return LeftOut.ERRORS_UNDER_TLS if plan.is_hidden_by_tls(dependency) else None


def _why_no_restart(plan: ServicePlan, dependency: Dependency) -> LeftOut | None:
    if not dependency.can_be_restarted:
        return LeftOut.RESTART_OF_SYSTEM_PROGRAM if dependency.is_system_program else LeftOut.RESTART_WITHOUT_SUPERVISOR
    if Consent.RESTART_DEPENDENCY not in plan.consents:
        return LeftOut.RESTART_WITHOUT_CONSENT
    return LeftOut.RESTART_TAKES_DOWN_OTHERS if plan.unconsented(dependency.bound_services) else None


def _why_no_start_during_outage(plan: ServicePlan) -> LeftOut | None:
    if not plan.can_restart_service:
        return LeftOut.START_WITHOUT_SUPERVISOR
    if not plan.can_start_under_fault:
        return LeftOut.START_IN_CONTAINER
    if Consent.RESTART_SERVICE not in plan.consents:
        return LeftOut.START_WITHOUT_CONSENT
    return LeftOut.START_TAKES_DOWN_OTHERS if plan.unconsented(plan.service.bound_services) else None
