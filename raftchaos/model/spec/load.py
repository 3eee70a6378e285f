"""The `load` of an experiment: requests that raftchaos sends to a service while the task runs."""

from __future__ import annotations

from typing import Annotated

from msgspec import field

from raftchaos.model.load_parameters import LoadParameters
from raftchaos.model.schema.values import StepName
from raftchaos.model.spec.steady_state import SourceNodes, resolve_source_nodes
from raftchaos.model.state.resolved import AssertionKind, ResolvedAssertion, ResolvedLoad


class Load(LoadParameters):
    """Requests that are sent at a constant rate, whether or not the service responds, from the time the task is
    accepted until it ends.
    """

    name: Annotated[StepName, "Name of the load, unique in the orchestration; probes of traffic name it."]
    from_: Annotated[
        SourceNodes,
        "Which nodes send it: one (the default; another takes over if it is lost), targets, {names} or {selector}; "
        "they share the rate.",
    ] = field(default="one", name="from")

    def implied_assertions(self) -> tuple[ResolvedAssertion, ...]:
        """Return the assertion that the write audit passes, if the load has one."""
        return () if self.ledger is None else (ResolvedAssertion(AssertionKind.LEDGER, 0.0, self.name),)

    def resolve(self) -> ResolvedLoad:
        """Return the load in the form that the replicated log stores."""
        parameters = LoadParameters(**{name: getattr(self, name) for name in LoadParameters.__struct_fields__})
        return ResolvedLoad(self.name, parameters, resolve_source_nodes(self.from_))
