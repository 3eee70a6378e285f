"""The events that a dependency can have, such as an outage or a failover, and the faults that imitate each.

An event is a column of the table of `raftchaos run`. Its *builder* returns the part of an experiment that is peculiar
to the event, or None if the event does not apply to the dependency. `service_experiments` adds the rest.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from raftchaos.common.schema.fault_type import SPEAKS_HTTP_PARAMETER
from raftchaos.experiments.cells import FaultKind
from raftchaos.faults.parameters.network_parameters import MAX_INSTANCES_IN_TURN
from raftchaos.faults.results.inventory import ServiceKind
from raftchaos.faults.spec.traffic_access import Consent
from raftchaos.onboarding.http_request import Json
from raftchaos.suites.planning.service_plan import (
    ERROR_FAULTS,
    OUTAGE_SECONDS,
    READ_ONLY_FAULTS,
    RESTART_SECONDS,
    Dependency,
    Replicas,
    ServicePlan,
)

_DELAY_MS: Final = 2000
"""Well above the usual latency limit. Below it, a cell would depend on whether a check had to open a connection."""
_SILENCE_SECONDS: Final = 20
"""How long a dependency is silent. A request counts as hanging after 10 s, or 15 s for the `service` probe."""
_SHORT_OUTAGE_SECONDS: Final = 3
_SHORT_OUTAGE_COUNT: Final = 3
"""Some defects show only if a connection is lost at a certain moment, or for the second time."""
_FAILOVER_SECONDS: Final = 240
"""The upper limit of a step that ends once the service has recovered. It allows for a slow TCP keep-alive."""
_START_OUTAGE_SECONDS: Final = 30
"""The outage within which the service has to stop, to start again, and to call the dependency."""
_POD_START_OUTAGE_SECONDS: Final = 60
"""The same for a container. The kubelet waits for 10, 20 and 40 s before the restarts that follow the first."""
_POD_START_RECOVERY_SECONDS: Final = 330
"""That wait doubles up to five minutes, and is not the service's doing."""


class Event(NamedTuple):
    """The part of an experiment that depends on the event."""

    situation: str
    """What the dependency does, as the end of "Does shop recover if redis ...?"."""
    steps: Sequence[Json]
    consents: Sequence[Consent] = ()
    """The side effects that the steps have, and that the user has accepted."""
    targets: Json | None = None
    """The fields that select the nodes or pods with the fault, unless those are the service's own."""
    affects_all_calls: bool = False
    """Whether the faults may also affect the other dependencies, so that no route has to keep working."""
    interrupts_service: bool = False
    """Whether the service cannot keep working, even if the dependency is optional."""
    recovery_seconds: int | None = None
    """The time that the service gets to recover, unless it is the usual one."""


def fault_step(name: str, fault_type: str, seconds: int, parameters: Json) -> Json:
    """Return a step that injects one fault."""
    return {"name": name, "scenario": fault_type, "durationSeconds": seconds, "parameters": parameters}


def _calls(plan: ServicePlan, dependency: Dependency) -> Json:
    """Return the parameters with which a fault selects the service's calls to a dependency."""
    return {"service": plan.service.name, "dependency": dependency.name}


def _packets(plan: ServicePlan, dependency: Dependency) -> Json:
    """Return the same for a fault on packets. If the link seems unused, it also makes the service reconnect."""
    return {**_calls(plan, dependency), **_reconnect(plan.reconnected_for(dependency))}


def _packet_consents(plan: ServicePlan, dependency: Dependency) -> list[Consent]:
    """Return the consents that the parameters of `_packets` need."""
    return _reconnect_consents(plan.reconnected_for(dependency))


def _reconnect(links: Sequence[Dependency]) -> Json:
    """Return the parameter with which a fault closes the connections of some links, if there are any."""
    if not links:
        return {}
    reconnect: Json = {"dependencies": [link.name for link in links]}
    if all(link.speaks_http for link in links):
        reconnect[SPEAKS_HTTP_PARAMETER] = True
    return {"reconnect": reconnect}


def _reconnect_consents(links: Sequence[Dependency]) -> list[Consent]:
    return [] if all(link.speaks_http for link in links) else [Consent.CLOSE_DATABASE_CONNECTIONS]


def _outage_seconds(plan: ServicePlan) -> int:
    return plan.outage_seconds or max(plan.step_seconds, OUTAGE_SECONDS)


def _slow(plan: ServicePlan, dependency: Dependency) -> Event:
    parameters = {**_packets(plan, dependency), "delayMs": _DELAY_MS}
    step = fault_step("slow", "network_delay", plan.step_seconds, parameters)
    return Event("is slow", [step], _packet_consents(plan, dependency))


def _errors(plan: ServicePlan, dependency: Dependency) -> Event | None:
    """Return the errors of the dependency's protocol. Unless that is HTTP, they need a consent."""
    if not dependency.has_error_fault or Consent.CLOSE_DATABASE_CONNECTIONS in plan.missing_consents(dependency):
        return None
    if plan.is_hidden_by_tls(dependency) or plan.reconnected_for(dependency):
        return None
    fault_type, parameters = ERROR_FAULTS[dependency.protocol]
    if dependency.speaks_http:
        parameters = {**parameters, SPEAKS_HTTP_PARAMETER: True}
    step = fault_step("errors", fault_type, plan.step_seconds, {**_calls(plan, dependency), **parameters})
    consents = [consent for consent in dependency.relevant_consents if consent in plan.consents]
    return Event("responds with errors", [step], consents)


def _short_outage(plan: ServicePlan, dependency: Dependency) -> Event:
    steps = [
        fault_step(f"outage {number}", "packet_reject", _SHORT_OUTAGE_SECONDS, _packets(plan, dependency))
        for number in range(1, _SHORT_OUTAGE_COUNT + 1)
    ]
    return Event("is briefly down", steps, _packet_consents(plan, dependency))


def _long_outage(plan: ServicePlan, dependency: Dependency) -> Event:
    # Only resets show whether a pool reconnects, and only silence shows whether calls have a timeout. Some
    # clients survive each alone, but never give up an attempt to reconnect that has got no answer. Others limit
    # the time to connect, and not the handshake or the first call that follows.
    calls = _packets(plan, dependency)
    silence_seconds = max(plan.step_seconds, _SILENCE_SECONDS)
    steps = [
        fault_step("refuses connections", "packet_reject", _outage_seconds(plan), calls),
        fault_step("does not respond", "partition", silence_seconds, calls),
        fault_step("disappears", "packet_reject", silence_seconds, {**calls, "ignoreNewConnections": True}),
        fault_step("accepts and hangs", "frozen_server", silence_seconds, {**calls, "resetOpenConnections": True}),
    ]
    return Event("is down", steps, _packet_consents(plan, dependency))


def _restart(plan: ServicePlan, dependency: Dependency) -> Event | None:
    """Return a restart on the dependency's own node, or in one of its pods. Without a peer, the service's node asks."""
    if Consent.RESTART_DEPENDENCY not in plan.consents or not dependency.can_be_restarted:
        return None
    if plan.unconsented(dependency.bound_services):
        return None
    fault_type = "process_restart"
    parameters: Json = {"dependency": dependency.name, **_also_restarts(dependency.bound_services)}
    targets: Json = {"targetNodes": {"count": 1}}
    if dependency.restart_command:
        parameters["command"] = list(dependency.restart_command)
    elif dependency.kind is ServiceKind.WORKLOAD:
        fault_type = "pod_kill"
        namespace, _, _ = dependency.name.partition("/")
        targets = {"targetPods": {"namespace": namespace, "count": 1}}
    step = fault_step("restarts", fault_type, RESTART_SECONDS, parameters)
    consents = [Consent.RESTART_DEPENDENCY, *([Consent.RESTART_SERVICE] if dependency.bound_services else [])]
    takes_service_down = plan.service.name in dependency.bound_services
    situation = "restarts, and systemd restarts both" if takes_service_down else "restarts"
    return Event(situation, [step], consents, targets=targets, interrupts_service=takes_service_down)


def _also_restarts(bound_services: Sequence[str]) -> Json:
    return {"alsoRestarts": list(bound_services)} if bound_services else {}


def _failover(plan: ServicePlan, dependency: Dependency) -> Event | None:
    """Return a failover that leaves the open connections silent, and with a consent one that leaves them read-only."""
    if not dependency.has_lasting_connections:
        return None
    calls = _calls(plan, dependency)
    packets = _packets(plan, dependency)
    steps = [fault_step("old connections are silent", "dead_connections", _FAILOVER_SECONDS, packets)]
    consents = _packet_consents(plan, dependency)
    can_intercept = Consent.CLOSE_DATABASE_CONNECTIONS in plan.consents and not plan.is_hidden_by_tls(dependency)
    if dependency.protocol in READ_ONLY_FAULTS and can_intercept and not plan.reconnected_for(dependency):
        fault_type, error = READ_ONLY_FAULTS[dependency.protocol]
        parameters = {**calls, "error": error, "onlyOpenConnections": True}
        steps.append(fault_step("old connections are read-only", fault_type, _FAILOVER_SECONDS, parameters))
        consents = [consent for consent in dependency.relevant_consents if consent in plan.consents]
    return Event("fails over", [{**step, "until": "recovered"} for step in steps], consents)


def _replica_down(plan: ServicePlan, dependency: Dependency) -> Event | None:
    """Return the loss of each instance in turn: it is down, or it is frozen. Only the service's own calls meet that.

    A client may keep to whichever instance last worked, so one round takes all of them down before the next freezes
    them. A service that has passed the first round has shown that they are replicas. A single address that it has
    left would get no further call, so that is frozen first, which is harder to survive.
    """
    replicas = plan.replicas_of(dependency)
    if replicas not in (Replicas.KNOWN, Replicas.POSSIBLE):
        return None
    count = min(dependency.instance_count, MAX_INSTANCES_IN_TURN)
    rounds = [("is down", "packet_reject"), ("is frozen", "frozen_server")]
    steps = []
    for round_index, (state, fault_type) in enumerate(rounds if count > 1 else reversed(rounds)):
        for number in range(1, count + 1):
            parameters = {**_packets(plan, dependency), "instance": number}
            if replicas is Replicas.POSSIBLE and round_index == 0:
                parameters["mayBeNeeded"] = True
            step = fault_step(f"instance {number} {state}", fault_type, _FAILOVER_SECONDS, parameters)
            steps.append({**step, "until": "recovered"})
    return Event("loses one of its instances", steps, _packet_consents(plan, dependency))


def _new_address(plan: ServicePlan, dependency: Dependency) -> Event | None:
    """Return a change of the dependency's address. Without a name, the service may rightly use a fixed one."""
    if dependency.host_name is None:
        return None
    parameters = {**_calls(plan, dependency), "name": dependency.host_name}
    step = fault_step("has a new address", "address_change", _FAILOVER_SECONDS, parameters)
    return Event("moves to a new address", [{**step, "until": "recovered"}])


def _dns_failure(plan: ServicePlan, dependency: Dependency) -> Event | None:
    """Return a failure of all the service's lookups, once for a service. It lasts longer than most caches keep names.

    A name may lead to others that discovery cannot see, as SRV records do. The lookups are refused, since a silent
    server would only test the timeouts of the system's resolver. If the service has several name servers, it first has
    to go on without the first of them, which is down and then silent.

    The fault reaches every dependency, so a plan that covers only some gets none: the user has excluded the others, or
    has yet to list them.

    A service that keeps all its connections may look no name up meanwhile, so those are closed where that is allowed.
    """
    if not plan.covers_all_links or dependency != plan.first_looked_up:
        return None
    parameters = {"service": plan.service.name, "mode": "refused"}
    steps = []
    if dependency.name_server_count > 1:
        for state, mode in (("down", "refused"), ("silent", "timeout")):
            first_server = {**parameters, "mode": mode, "onlyFirstServer": True}
            step = fault_step(f"first name server is {state}", "dns_failure", _FAILOVER_SECONDS, first_server)
            steps.append({**step, "until": "recovered"})
    repeats_lookups = any(each.is_looked_up and not each.has_lasting_connections for each in plan.dependencies)
    closed = [] if repeats_lookups else [link for link in plan.closable_links if link.is_found_by_name]
    steps.append(fault_step("DNS fails", "dns_failure", _outage_seconds(plan), {**parameters, **_reconnect(closed)}))
    situation = "and all other names cannot be looked up"
    return Event(situation, steps, _reconnect_consents(closed), affects_all_calls=True, interrupts_service=True)


def _start_during_outage(plan: ServicePlan, dependency: Dependency) -> Event | None:
    """Return a restart of the service while the dependency refuses connections."""
    if Consent.RESTART_SERVICE not in plan.consents or not plan.can_start_under_fault:
        return None
    if plan.unconsented(plan.service.bound_services):
        return None
    restart: Json = {"service": plan.service.name, **_also_restarts(plan.service.bound_services)}
    if plan.restart_command:
        restart["command"] = list(plan.restart_command)
    is_pod = plan.service.kind is ServiceKind.WORKLOAD
    faults = [
        {"type": "packet_reject", "parameters": _calls(plan, dependency)},
        {"type": "pod_restart", "parameters": {"service": plan.service.name}}
        if is_pod
        else {"type": "process_restart", "parameters": restart},
    ]
    seconds = max(plan.step_seconds, _POD_START_OUTAGE_SECONDS if is_pod else _START_OUTAGE_SECONDS)
    step = {"name": "starts during an outage", "faults": faults, "durationSeconds": seconds}
    event = Event("is down while it starts", [step], [Consent.RESTART_SERVICE], interrupts_service=True)
    return event._replace(recovery_seconds=_POD_START_RECOVERY_SECONDS) if is_pod else event


IDLE_LINK_EVENTS: Final = frozenset({FaultKind.SHORT_OUTAGE})
"""The events that show something without traffic. Some services exit when an idle connection is closed."""
_RECONNECTION_EVENTS: Final = IDLE_LINK_EVENTS | {FaultKind.SLOW, FaultKind.DOWN, FaultKind.REPLICA_DOWN}
"""The events that an idle link gets if the service can be made to reconnect."""
_EVENT_BUILDERS: Final[Mapping[FaultKind, Callable[[ServicePlan, Dependency], Event | None]]] = {
    FaultKind.SLOW: _slow,
    FaultKind.ERRORS: _errors,
    FaultKind.SHORT_OUTAGE: _short_outage,
    FaultKind.DOWN: _long_outage,
    FaultKind.RESTART: _restart,
    FaultKind.FAILOVER: _failover,
    FaultKind.REPLICA_DOWN: _replica_down,
    FaultKind.NEW_ADDRESS: _new_address,
    FaultKind.DNS_FAILURE: _dns_failure,
    FaultKind.START_DURING_OUTAGE: _start_during_outage,
}


def events_of(plan: ServicePlan, dependency: Dependency) -> Iterator[tuple[FaultKind, Event]]:
    """Yield the events that apply to a dependency."""
    idle_events = _RECONNECTION_EVENTS if plan.reconnected_for(dependency) else IDLE_LINK_EVENTS
    for fault, build_event in _EVENT_BUILDERS.items():
        if plan.lacks_traffic(dependency) and fault not in idle_events:
            continue
        if event := build_event(plan, dependency):
            yield fault, event
