"""Tests of which other probes may speak for clients that cannot be read."""

import pytest

from raftchaos.probes.spec.resolved import ResolvedProbe
from raftchaos.verdicts.evaluation.probe_series import PolledSeries
from raftchaos.verdicts.evaluation.service.checks import gather_check_evidence


@pytest.mark.parametrize(("bad_results", "has_met_fault"), [(0, False), (3, True)])
def test_an_objective_is_a_witness_only_if_the_fault_has_moved_it(bad_results: int, has_met_fault: bool) -> None:
    series = PolledSeries(ResolvedProbe("disk", "prometheus", {}, {}), list)
    series.bad = bad_results
    assert gather_check_evidence([series], None).has_met_fault == has_met_fault
