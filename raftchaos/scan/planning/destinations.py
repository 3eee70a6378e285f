"""Tells the outside writes of a request from other writes of the same name, by where they go.

All mails have the same call name, and so have all jobs of a protocol. A write is therefore a usual one only if it goes
where the request's writes of that name go without faults. Recipients that are new in each run are `OWN_ADDRESS` in all
of them. If the destinations vary in any other way, as with an ID in a path, the name alone counts.

An *alert* tells the operators of an error. It is no effect of the request, no record of it, and undoes nothing:

- A mail to an unusual recipient who is not the run's own is an alert, unless the request has succeeded without one of
  its outside calls. It may then have taken the place of that call.
- An HTTP call is an alert if some request has made it after failing without any effect, when there was nothing to undo
  or to complete. That excludes the services to which the request usually writes, since a refund may be unconditional.

Every other unusual write still counts, because it may be a compensation or a fallback.
"""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Final

from msgspec import structs

from raftchaos.proxy.results.calls import Call, CallKind, CallProtocol
from raftchaos.scan.history.effects import Effects
from raftchaos.scan.history.requests import History
from raftchaos.scan.history.writes import is_job
from raftchaos.scan.model.profiles import CallKey, RequestProfile, call_key
from raftchaos.scan.model.protocols import traits_of

OWN_ADDRESS: Final = "own"
"""The placeholder for the digest of a mail address that is new in a run, and that the run has sent or received."""
_ELSEWHERE: Final = " (elsewhere)"


class Destinations:
    """The usual destinations of outside writes, and the alerts, as a scan has learned them."""

    def __init__(self) -> None:
        self._usual: dict[str, dict[CallKey, frozenset[str]]] = {}
        """For each request, the destinations of those writes for which all sends without faults have agreed."""
        self._alerts: set[CallKey] = set()

    def learn(self, request: str, calls_per_send: Sequence[Iterable[Call]]) -> None:
        """Replace the usual destinations of a request by those that some normal sends agree on."""
        first, *others = map(_destinations_of, calls_per_send)
        self._usual[request] = {
            key: destinations
            for key, destinations in first.items()
            if all(other.get(key) == destinations for other in others)
        }

    def note_control(self, request: str, calls: Iterable[Call]) -> None:
        """Update the usual destinations after a control, and forget those that it has shown to vary."""
        usual = self._usual.get(request, {})
        for key, destinations in _destinations_of(calls).items():
            if key in usual and destinations - {OWN_ADDRESS} <= usual[key]:
                usual[key] |= destinations  # A step that is sent without its flow has the address of the first run.
            else:
                usual.pop(key, None)

    def note_trial(self, history: History, profile: RequestProfile) -> None:
        """Record as alerts the HTTP writes that a request has made after failing without any effect."""
        effects = Effects.of(history)
        has_effect = effects.unknown or not all(self._is_unusual(write, profile) for write in effects.stored)
        if history.has_failed and not has_effect:
            self._alerts.update(call_key(write) for write in effects.stored if _may_be_http_alert(write, profile))

    def attribute(self, history: History, profile: RequestProfile) -> History:
        """Return a history without its alerts, in which a write to an unusual destination has a suffix on its name."""
        unusual_ids = {call.id for call in history.trace or history.calls if self._is_unusual(call, profile)}
        if not unusual_ids:
            return history
        usual = self._usual.get(profile.name, {})

        def attributed(calls: Iterable[Call]) -> tuple[Call, ...]:
            without_alerts = (
                call for call in calls if call.id not in unusual_ids or not self._is_alert(call, history, profile)
            )
            return tuple(
                structs.replace(call, name=call.name + _ELSEWHERE)
                if call.id in unusual_ids and call_key(call) in usual
                else call
                for call in without_alerts
            )

        return replace(history, calls=attributed(history.calls), trace=attributed(history.trace))

    def goes_elsewhere(self, call: Call, profile: RequestProfile) -> bool:
        """Return whether a mail, sent by SMTP or HTTP, goes neither to its usual recipients nor to the run's user.

        Jobs are excluded. A job in another queue, such as one of a lower priority, is no alert.
        """
        is_to_others = call.is_message and not is_job(call) and OWN_ADDRESS not in call.destinations
        return is_to_others and self._is_unusual(call, profile)

    def _is_unusual(self, call: Call, profile: RequestProfile) -> bool:
        """Return whether a call is an outside write that the request does not make without faults."""
        # A fault may have interrupted the call before it named its recipient.
        if not call.destinations or call.fault_ids:
            return False
        key = call_key(call)
        if (usual := self._usual.get(profile.name, {}).get(key)) is not None:
            return usual.isdisjoint(call.destinations)
        return key not in profile.all_calls and all(write.key != key for write in profile.known_writes)

    def _is_alert(self, write: Call, history: History, profile: RequestProfile) -> bool:
        if OWN_ADDRESS in write.destinations:
            return False
        if write.protocol is not CallProtocol.SMTP:
            return call_key(write) in self._alerts and _may_be_http_alert(write, profile)
        disturbed_calls = (call for name in history.trial.dependencies for call in profile.calls_to(name))
        return not history.outcome.is_good or all(traits_of(call.protocol).is_database for call in disturbed_calls)


def _may_be_http_alert(write: Call, profile: RequestProfile) -> bool:
    is_usual_service = any(call.kind is not CallKind.READ for call in profile.calls_to(write.proxy))
    return traits_of(write.protocol).is_http and not is_usual_service


def _destinations_of(calls: Iterable[Call]) -> dict[CallKey, frozenset[str]]:
    destinations: defaultdict[CallKey, frozenset[str]] = defaultdict(frozenset)
    for call in calls:
        if call.destinations:
            destinations[call_key(call)] |= set(call.destinations)
    return dict(destinations)
