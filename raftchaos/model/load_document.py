"""load: requests for a service while the task lasts, as documents say it."""

from __future__ import annotations

from typing import Annotated

from msgspec import field

from raftchaos.model.load import LoadParameters
from raftchaos.model.resolved import Claim, ResolvedAssertion, ResolvedLoad
from raftchaos.model.steady_state import From, rule_of
from raftchaos.model.values import StepName


class Load(LoadParameters):
    """Requests that arrive at an even rate, whether the service answers or not, from the acceptance of the task until
    its end."""

    name: Annotated[StepName, "Name of the load, unique in the orchestration; probes of traffic name it."]
    from_: Annotated[
        From,
        "Which nodes send it: one (the default; another takes over if it is lost), targets, {names} or {selector}; "
        "they share the rate.",
    ] = field(default="one", name="from")

    def asserted(self) -> tuple[ResolvedAssertion, ...]:
        """What its ledger claims, if it has one."""
        return () if self.ledger is None else (ResolvedAssertion(Claim.LEDGER, 0.0, self.name),)

    def resolved(self) -> ResolvedLoad:
        """As the log carries it."""
        sends = LoadParameters(**{name: getattr(self, name) for name in LoadParameters.__struct_fields__})
        return ResolvedLoad(self.name, sends, rule_of(self.from_))
