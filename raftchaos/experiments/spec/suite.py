"""The `spec` of a ChaosSuite."""

from typing import Annotated, Any, Literal

from msgspec import Meta

from raftchaos.common import limits
from raftchaos.common.schema.base import UNIQUE_ITEMS, SpecModel
from raftchaos.common.schema.values import Description
from raftchaos.experiments.cell_definition import MAX_CELL_TEXT_LENGTH
from raftchaos.experiments.spec.schedule import ScheduleField
from raftchaos.experiments.suites import MAX_KNOWN_PARTS

_ServiceName = Annotated[str, Meta(min_length=1, max_length=MAX_CELL_TEXT_LENGTH)]


class KnownPart(SpecModel):
    """A service, or its link to a dependency, on which `init --all` has decided."""

    service: Annotated[_ServiceName, "Name of the service, as `raftchaos discover` shows it."]
    dependency: Annotated[
        _ServiceName | None, "Name of a server that the service calls; if omitted, the entry is the service itself."
    ] = None


class SuiteSpec(SpecModel):
    """The experiments of a suite, and the times and limits of its runs."""

    description: Annotated[Description, "Free text that says what the suite covers."] = ""
    schedule: Annotated[
        ScheduleField,
        "When the cluster runs the saved suite: a cron expression, or {cron, at, meanSecondsBetween, …}. A run that is "
        "due while the previous one is unfinished is skipped.",
    ] = None
    window_seconds: Annotated[
        Annotated[float, Meta(ge=60, le=limits.MAX_DEADLINE)] | None,
        "Time within which a run ends, in seconds, from a minute to a week; if omitted, there is no limit. The run "
        "then begins with the cells that have changed or waited longest.",
    ] = None
    allow: Annotated[
        list[Literal["restartService"]],
        UNIQUE_ITEMS,
        "Side effects that a run may have besides those of its experiments. restartService: restarts a service that "
        "an experiment has left broken, so that its further experiments can run.",
    ] = []
    known: Annotated[
        Annotated[list[KnownPart], Meta(max_length=MAX_KNOWN_PARTS)] | None,
        "The services and links that were tested, left out or excluded on purpose. Any other that runs is untested, "
        "which makes the exit code at least 4. In a folder, the command line reads them from known-services.txt.",
    ] = None
    experiments: Annotated[
        list[dict[str, Any]],
        "The ChaosOrchestration documents, and the ChaosScenario documents that they refer to. In a folder, the "
        "command line reads them from the other files.",
    ] = []
