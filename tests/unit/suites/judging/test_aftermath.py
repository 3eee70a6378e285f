"""The aftermath counts the requests and the jobs of the time in which a service should have been well."""

from msgspec.structs import replace

from raftchaos.experiments.cells import Aftermath, CellFinding
from raftchaos.experiments.probe_summaries import RequestCounts
from raftchaos.suites.judging.aftermath import measure_aftermath
from tests.support.report.broken_systems import JOBS_STOP, OLD_ADDRESS


def test_the_errors_under_the_fault_are_no_part_of_what_follows_it() -> None:
    aftermath = measure_aftermath(JOBS_STOP, CellFinding.STAYED_BROKEN, "nginx")
    assert aftermath == Aftermath(fault_seconds=3, seconds=115, requests=RequestCounts(690), accepted_jobs=23)
    assert (aftermath.have_jobs_stopped, aftermath.are_requests_harmed) == (True, False)


def test_the_recovery_after_the_revert_is_no_part_of_a_fault_that_had_to_be_escaped() -> None:
    aftermath = measure_aftermath(OLD_ADDRESS, CellFinding.STUCK_UNDER_FAULT, "nginx")
    assert aftermath == Aftermath(fault_seconds=90, seconds=88, requests=RequestCounts(528, 528))
    assert (aftermath.have_jobs_stopped, aftermath.are_requests_harmed) == (False, True)


def test_a_service_that_has_recovered_or_was_not_recorded_has_none() -> None:
    assert measure_aftermath(JOBS_STOP, CellFinding.REQUESTS_FAILED, "nginx") is None
    assert measure_aftermath(replace(JOBS_STOP, timeline=None), CellFinding.STAYED_BROKEN, "nginx") is None
