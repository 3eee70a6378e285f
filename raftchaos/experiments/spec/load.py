"""The `load` of an experiment: requests that raftchaos sends to a service while the experiment runs."""

from typing import Annotated

from msgspec import field

from raftchaos.common.schema.values import StepName
from raftchaos.experiments.resolved import AssertionKind, ResolvedAssertion
from raftchaos.experiments.spec.steady_state import SourceNodes, resolve_source_nodes
from raftchaos.probes.spec.application import RequestReference
from raftchaos.probes.spec.load_parameters import LoadParameters
from raftchaos.probes.spec.resolved import ResolvedLoad


class Load(LoadParameters):
    """Requests that are sent at a constant rate, whether or not the service responds.

    They are sent from the time the task is accepted until it ends.
    """

    name: Annotated[
        StepName, "Name of the load, unique within the experiment. Traffic probes refer to the load by this name."
    ]
    request: Annotated[
        RequestReference,
        "Name of a request of the experiment's `application`, which supplies the name and what is sent. A url then "
        "replaces only the application's baseUrl.",
    ] = None
    from_: Annotated[
        SourceNodes,
        "The nodes that send the load: one (the default; another node takes over if that one is lost), targets, "
        "{names} or {selector}. The request rate is divided among them.",
    ] = field(default="one", name="from")

    def implied_assertions(self) -> tuple[ResolvedAssertion, ...]:
        """Return an assertion that requires the load's write audit to pass, or an empty tuple if there is no audit.

        A write audit checks that confirmed writes can still be read after the faults.
        """
        # This kind of assertion has no threshold, so 0.0 is a placeholder.
        return () if self.audit is None else (ResolvedAssertion(AssertionKind.AUDIT, 0.0, self.name),)

    def resolve(self) -> ResolvedLoad:
        """Return the load in the form that the replicated log stores."""
        parameters = LoadParameters(**{name: getattr(self, name) for name in LoadParameters.__struct_fields__})
        return ResolvedLoad(self.name, parameters, resolve_source_nodes(self.from_))
