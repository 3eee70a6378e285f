"""Drops the requests that a service refuses for good, as when a token has expired or a quota is used up.

One cause often refuses many requests, and to wait for each of them would take minutes. So as soon as one has been given
up, all others are tried briefly. A flow is dropped as a whole: the steps after a refused one are not reached, and those
before it would be neither checked nor cleaned up. Only a read that works without its flow stays.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from http import HTTPStatus
from typing import Final

from msgspec.structs import replace

from raftchaos.scan.model.outcomes import Outcome
from raftchaos.scan.model.profiles import RequestProfile
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.planning.observations import DroppedRequests
from raftchaos.scan.procedures.in_flight import send_once, tear_down_flows
from raftchaos.scan.procedures.request import ScanRequest
from raftchaos.scan.proxies.tracer import Tracer
from raftchaos.scan.results.progress import RequestRefused, ScanEvent
from raftchaos.scan.results.scan_result import Refusal
from raftchaos.scan.secrets.redaction import Redactor

_SENDS_OF_OTHER_REQUEST: Final = 3
"""The number of refusals in a row after which a further request is dropped.

Some services answer with 4xx if they meet a broken connection, so a single refusal proves little.
"""


class Refusals:
    """The refusals of a scan.

    Args:
        secrets: Returns the values that no quote may show, including the latest token.
    """

    def __init__(
        self,
        requests: Mapping[str, ScanRequest],
        tracer: Tracer,
        knowledge: Knowledge,
        secrets: Callable[[], Sequence[str]],
        on_event: Callable[[ScanEvent], None],
    ) -> None:
        self._requests = requests
        self._tracer = tracer
        self._knowledge = knowledge
        self._secrets = secrets
        self._on_event = on_event
        self.entries: list[Refusal] = []

    async def drop(self, name: str, outcome: Outcome) -> list[str]:
        """Drop a request and the others that are refused by now, and return all their names. No fault may be active."""
        earlier_count = len(self.entries)
        self._add(name, outcome)
        try:
            for profile in _one_for_each_flow(self._knowledge.available_profiles):
                is_dropped = profile.name in self._knowledge.dropped_requests
                if not is_dropped and (refusal := await self._try(profile)) is not None:
                    self._add(profile.name, refusal)
            await tear_down_flows(self._requests.values(), self._tracer)
        finally:  # The scan's time may end meanwhile.
            self.entries[earlier_count:] = _join_equal(self.entries[earlier_count:])
            for entry in self.entries[earlier_count:]:
                self._on_event(RequestRefused(entry))
        return [dropped for entry in self.entries[earlier_count:] for dropped in entry.requests]

    async def _try(self, profile: RequestProfile) -> Outcome | None:
        """Send a request a few times, and return its last outcome if it was refused each time."""
        request = self._requests[profile.name]
        timeout = self._knowledge.settings.timeout_seconds + profile.seconds
        await request.prepare()
        for _ in range(_SENDS_OF_OTHER_REQUEST):
            outcome = (await send_once(self._tracer, request, timeout)).outcome
            if not outcome.blames_client:
                return None
        return outcome

    def _add(self, name: str, outcome: Outcome) -> None:
        flow = self._knowledge.profiles[name].flow
        other_steps = [
            profile.name
            for profile in self._knowledge.available_profiles
            if flow is not None and profile.flow == flow and profile.name != name and _needs_its_flow(profile)
        ]
        redactor = Redactor(self._secrets())
        entry = Refusal(
            request=name,
            outcome=replace(outcome, detail=redactor.known_secrets(outcome.detail)),
            message=_quote(outcome.message, redactor),
            other_requests=tuple(other_steps),
        )
        self.entries.append(entry)
        self._knowledge.observe(DroppedRequests(entry.requests))


def _needs_its_flow(step: RequestProfile) -> bool:
    return step.writes or not step.is_concurrent


def _one_for_each_flow(profiles: Sequence[RequestProfile]) -> list[RequestProfile]:
    """Return the standalone requests, and the last step of each flow, whose send runs all the others."""
    last_steps = {profile.flow: profile for profile in profiles if not profile.is_concurrent}
    return [*(profile for profile in profiles if profile.is_concurrent), *last_steps.values()]


def _quote(message: str, redactor: Redactor) -> str:
    """Return a service's message as one short line, without secrets and without control characters."""
    printable = "".join(character if character.isprintable() else " " for character in redactor.name(message))
    return redactor.log_line(" ".join(printable.split()))


def _join_equal(refusals: Iterable[Refusal]) -> list[Refusal]:
    """Return one refusal for each distinct response. Status 401 has a single cause, whatever its message."""
    by_response: dict[tuple[int | None, str], Refusal] = {}
    for refusal in refusals:
        status = refusal.outcome.status
        key = (status, "" if status == HTTPStatus.UNAUTHORIZED else refusal.message)
        if (first := by_response.get(key)) is None:
            by_response[key] = refusal
        else:
            by_response[key] = replace(first, other_requests=(*first.other_requests, *refusal.requests))
    return list(by_response.values())
