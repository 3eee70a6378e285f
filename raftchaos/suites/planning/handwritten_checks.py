"""Adds a suite's checks to one of its handwritten experiments.

The author has said what must hold under the faults. So the checks must pass only before and after those, and a URL
cannot make the experiment pass.
"""

from typing import Final

from msgspec.structs import replace

from raftchaos.common import limits
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.spec.documents import API_VERSION
from raftchaos.experiments.suite_plan import CellEvent, CheckSettings, event_of
from raftchaos.experiments.validation.loader import parse_submission
from raftchaos.suites.planning.cell_checks import beside_targets, hang_probes_of
from raftchaos.suites.planning.dependency_events import fault_step
from raftchaos.suites.planning.literal_text import literal_spec
from raftchaos.suites.planning.service_plan import OUTAGE_SECONDS
from raftchaos.suites.planning.user_requests import check_requests

_ANY_STEP: Final = fault_step("outage", "partition", OUTAGE_SECONDS, {"service": "service"})
"""The checks are resolved in a document of their own, which needs a step."""


def with_checks(experiment: ResolvedOrchestration, checks: tuple[CheckSettings, ...]) -> ResolvedOrchestration:
    """Return an experiment with those checks for which it has room, and that it lacks.

    A copy of a planned cell has them already, under the same names.
    """
    if not checks:
        return experiment
    cell = experiment.cell
    is_long_outage = cell is not None and event_of(cell.dependency, cell.fault) is CellEvent.LONG_OUTAGE
    requests = check_requests(checks)
    taken_names = {each.name for each in experiment.steady_state} | {each.name for each in experiment.load}
    probes = [probe | {"during": ["before", "after"]} for probe in requests.probes if probe["name"] not in taken_names]
    hang_probes = [each for each in hang_probes_of(probes) if is_long_outage and each["name"] not in taken_names]
    loads = [beside_targets(load) for load in requests.loads if load["name"] not in taken_names]
    probes = [*probes, *hang_probes][: max(0, limits.MAX_PROBES - len(experiment.steady_state))]
    spec = {
        "steadyState": probes,
        "load": loads[: limits.MAX_LOADS - len(experiment.load)],
        "assertions": [{"probe": probe["name"], "minSuccessRate": 1} for probe in hang_probes if probe in probes],
        "steps": [_ANY_STEP],
    }
    document = {"apiVersion": API_VERSION, "kind": "ChaosOrchestration", "metadata": {"name": experiment.name}}
    added = parse_submission(document | {"spec": literal_spec(spec, None)}, "the checks of the suite")
    return replace(
        experiment,
        steady_state=(
            *experiment.steady_state,
            *(replace(each, is_recovery_check=True) for each in added.steady_state),
        ),
        load=(*experiment.load, *added.load),
        assertions=(*experiment.assertions, *added.assertions),
    )
