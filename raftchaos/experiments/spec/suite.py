"""The `spec` of a ChaosSuite."""

import shlex
from typing import Annotated, Any, Final, Literal

from msgspec import Meta

from raftchaos.common import limits
from raftchaos.common.schema.base import ONE_OR_MORE, UNIQUE_ITEMS, Constraint, Shorthand, SpecModel
from raftchaos.common.schema.names import COMMAND_RULE, is_command
from raftchaos.common.schema.values import Description, Name
from raftchaos.common.schema.violations import MissingField, Violation
from raftchaos.experiments.cell_definition import MAX_CELL_TEXT_LENGTH
from raftchaos.experiments.spec.checks import MAX_CHECKS, ServiceAudit, SuiteCheck
from raftchaos.experiments.spec.schedule import ScheduleField
from raftchaos.experiments.suite_plan import (
    DEFAULT_MAX_RESULT_AGE_DAYS,
    MAX_SERVICE_DEPENDENCIES,
    MAX_SUITE_CELLS,
    MAX_SUITE_SERVICES,
    CellEvent,
    find_event,
)
from raftchaos.experiments.suites import MAX_KNOWN_PARTS, MAX_SUITE_EXPERIMENTS
from raftchaos.faults.parameters.network_parameters import is_dns_name
from raftchaos.probes.catalog.base import ProbeHeaders, Url
from raftchaos.probes.spec.application import ApplicationSpec

_MAX_FAULT_SECONDS: Final = 3600


def split_command(text: str) -> tuple[str, ...] | None:
    """Return the words of a restart command, or None if it is no command from the peer's plug-in folder."""
    try:
        words = shlex.split(text)
    except ValueError:
        return None
    return tuple(words) if words and is_command(words) else None


def _spell_event(value: Any) -> Any:
    event = find_event(value) if isinstance(value, str) else None
    return value if event is None else event.value


_Text = Annotated[str, Meta(min_length=1, max_length=MAX_CELL_TEXT_LENGTH), Constraint(str.strip, "some text")]
_Line = Annotated[_Text, Constraint(str.isprintable, "a name on one line")]
_Names = Annotated[list[_Line], ONE_OR_MORE, Meta(max_length=MAX_SERVICE_DEPENDENCIES), UNIQUE_ITEMS]
_Consents = Annotated[
    list[Literal["closeDatabaseConnections", "disableTls", "restartDependency", "restartService", "replacePods"]],
    ONE_OR_MORE,
    UNIQUE_ITEMS,
]
_Seconds = Annotated[int, Meta(ge=1, le=_MAX_FAULT_SECONDS)]
_Event = Annotated[
    str, Shorthand(_spell_event), Constraint(lambda name: name in CellEvent, f"one of {', '.join(CellEvent)}")
]


class KnownPart(SpecModel):
    """A service, or its link to a dependency, that a suite of listed experiments need not test."""

    service: Annotated[_Text, "Name of the service, as `raftchaos discover` shows it."]
    dependency: Annotated[
        _Text | None, "Name of a server that the service calls; if omitted, the entry is the service itself."
    ] = None


class ServiceInstance(SpecModel):
    """The address at which each instance of a service responds on its own node, without a load balancer."""

    url: Annotated[Url, "Scheme, host and port, such as http://127.0.0.1:8080."]
    headers: Annotated[ProbeHeaders | None, "Headers that the load balancer would add, such as Host."] = None


class SuiteService(SpecModel):
    """A service whose cells the leader plans."""

    dependencies: Annotated[
        _Names, "The servers whose links from this service get faults, as `raftchaos discover` names them."
    ] = []
    optional: Annotated[_Names, "The dependencies without which the service must keep working."] = []
    http: Annotated[_Names, "The dependencies that speak plain HTTP, so that their connections may be closed."] = []
    allow: Annotated[_Consents, "Side effects that its cells may have, besides those that the suite allows."] = []
    objectives: Annotated[
        list[Name], ONE_OR_MORE, Meta(max_length=limits.MAX_PROBES), UNIQUE_ITEMS, "Objectives that judge it too."
    ] = []
    dns_names: Annotated[
        dict[_Text, Annotated[str, Constraint(is_dns_name, "a host name such as db.example.com")]],
        "The names by which it finds dependencies, if it looks them up only at its start.",
    ] = {}
    restart_commands: Annotated[
        dict[_Text, Annotated[str, Meta(max_length=limits.MAX_PATH_LENGTH), Constraint(split_command, COMMAND_RULE)]],
        "Commands from the peer's plug-in folder that restart the service or a dependency, by the name of that.",
    ] = {}
    outage_seconds: Annotated[_Seconds | None, "Length of its long outages; default: that of the suite."] = None
    fault_seconds: Annotated[
        _Seconds | None, "Least length of its faults but the short outage, so that objectives show them; default 15."
    ] = None
    application: Annotated[ApplicationSpec | None, "Its requests and its login, as in an Application."] = None
    instance: Annotated[ServiceInstance | None, "Where those requests are also sent to the affected instance."] = None
    audit: Annotated[ServiceAudit | None, "The requests that look for lost jobs."] = None

    def validate(self) -> Violation | None:
        if self.instance is not None and self.application is None:
            return MissingField("an application, whose requests are sent to the instance")
        return None


class SkippedCells(SpecModel):
    """The cells that have all of the given fields."""

    service: Annotated[_Line | None, "Name of the service; default: any."] = None
    dependency: Annotated[_Line | None, "Name of the dependency; default: any."] = None
    event: Annotated[_Event | None, f"One of {', '.join(CellEvent)}; default: any."] = None
    reason: Annotated[_Text | None, "Why they are skipped."] = None

    def validate(self) -> Violation | None:
        if self.service is None and self.dependency is None and self.event is None:
            return MissingField("a service, a dependency or an event")
        return None


class AcceptedCells(SkippedCells):
    """The cells that have all of the given fields, and the reason for which their failures are accepted."""

    reason: Annotated[_Text, "Why a failure is accepted."]


class SuiteSpec(SpecModel):
    """What a suite tests, and the times and limits of its runs."""

    description: Annotated[Description, "Free text that says what the suite covers."] = ""
    schedule: Annotated[
        ScheduleField,
        "When the cluster runs the saved suite: a cron expression, or {cron, at, meanSecondsBetween, …}. A run that is "
        "due while the previous one is unfinished is skipped.",
    ] = None
    window_seconds: Annotated[
        Annotated[float, Meta(ge=60, le=limits.MAX_DEADLINE)] | None,
        "Time within which a run ends, in seconds, from a minute to a week; if omitted, there is no limit. A run "
        "begins with the cells of new releases, followed by those that have waited longest.",
    ] = None
    max_result_age_days: Annotated[
        int, Meta(ge=1, le=3660), f"Age at which a result is too old to count; default {DEFAULT_MAX_RESULT_AGE_DAYS}."
    ] = DEFAULT_MAX_RESULT_AGE_DAYS
    allow: Annotated[
        _Consents,
        "Side effects that the planned cells may have. restartService also restarts a service that any experiment of "
        "the suite has left broken.",
    ] = []
    checks: Annotated[
        list[SuiteCheck], Meta(max_length=MAX_CHECKS), "The URLs and job audits by which all cells are judged."
    ] = []
    outage_seconds: Annotated[_Seconds | None, "Length of the long outages, in seconds; default 65."] = None
    services: Annotated[
        Annotated[
            dict[_Line, Annotated[SuiteService, Shorthand(lambda value: {} if value is None else value)]],
            Meta(max_length=MAX_SUITE_SERVICES),
        ]
        | None,
        "The services whose cells the leader plans, by name. Any other service or link that runs is untested, which "
        "makes the exit code at least 4, unless `never` or `skip` has it.",
    ] = None
    never: Annotated[
        list[_Line],
        ONE_OR_MORE,
        Meta(max_length=MAX_SUITE_CELLS),
        "Services and hosts that are never tested, restarted or cut off, also not as a dependency or by a DNS fault.",
    ] = []
    skip: Annotated[list[SkippedCells], Meta(max_length=MAX_SUITE_CELLS), "The cells that do not run."] = []
    accepted: Annotated[
        list[AcceptedCells], Meta(max_length=MAX_SUITE_CELLS), "The cells whose failures cause no alert or exit code 1."
    ] = []
    known: Annotated[
        Annotated[list[KnownPart], Meta(max_length=MAX_KNOWN_PARTS)] | None,
        "For a suite without `services`: the services and links that need no experiment. Any other is untested.",
    ] = None
    experiments: Annotated[
        list[dict[str, Any]],
        "Handwritten ChaosOrchestration documents, and the ChaosScenario documents that they refer to. One with the "
        "annotations of a planned cell replaces that. In a folder, the command line reads them from the other files.",
    ] = []
    saved_experiments: Annotated[
        list[Name],
        Meta(max_length=MAX_SUITE_EXPERIMENTS),
        UNIQUE_ITEMS,
        "Names of handwritten experiments that stay as the cluster has saved them. It shows them in this form, "
        "because they may hold secrets.",
    ] = []
