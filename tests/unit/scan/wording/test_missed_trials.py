"""The wording of what a scan has left untested for lack of time."""

from raftchaos.cli.views.scan import scan_parts
from raftchaos.scan.model.cases import Gap, Site
from raftchaos.scan.reports.document import scan_document
from raftchaos.scan.results.report import MissedChecks, MissedWork
from raftchaos.scan.results.scan_result import ScanResult, SkippedRequest
from raftchaos.scan.results.sites import MissedTrials, SiteKind
from raftchaos.scan.wording.ending import advise_on_time
from raftchaos.scan.wording.missed_trials import describe_missed_work
from raftchaos.scan.wording.summary import build_scan_report


def test_no_site_and_no_request_is_left_out_however_many_there_are() -> None:
    calls = [Site("POST /pay", "db", f"SELECT t{number}") for number in range(20)]
    result = ScanResult(
        missed_trials=(
            *(MissedTrials(SiteKind.CALL, site, ("timeout",)) for site in calls),
            MissedTrials(SiteKind.COMMIT_POINT, Site("POST /pay", "db", "INSERT bills"), ("leak", "timeout")),
        ),
        unreached_requests=tuple(SkippedRequest(Gap.OUT_OF_TIME, f"GET /{number}") for number in range(9)),
    )

    first, *unreached = describe_missed_work(result)

    assert first == MissedWork(
        "POST /pay",
        "1 commit point and 20 calls",
        (
            MissedChecks("commit of INSERT bills at db", "leak, timeout"),
            MissedChecks("; ".join(f"{site.call} at db" for site in calls), "timeout"),
        ),
    )
    assert [work.subject for work in unreached] == [f"GET /{number}" for number in range(9)]


def test_the_advised_duration_is_called_rough_until_the_dependencies_are_tested() -> None:
    def advice(kind: SiteKind) -> str:
        missed = MissedTrials(kind, Site(dependency="db"), ("timeout",))
        return advise_on_time(ScanResult(missed_trials=(missed,), duration_seconds=60.0, missing_seconds=30.0))

    assert advice(SiteKind.CALL) == "scan again with --max-duration=100s"
    assert advice(SiteKind.DEPENDENCY) == "scan again with --max-duration=100s (a rough guess)"


def test_the_terminal_counts_what_lacks_time_and_the_report_names_all_of_it() -> None:
    sites = [Site(f"GET /{number}", "db", f"SELECT t{number}") for number in range(10)]
    missed_trials = tuple(MissedTrials(SiteKind.CALL, site, ("timeout",)) for site in sites)
    report = build_scan_report(ScanResult(missed_trials=missed_trials, stopped_by=Gap.OUT_OF_TIME))

    lines = list(map(str, scan_parts(report)))

    assert "  - GET /0: 1 call" in lines
    assert "  - 2 more, which the details list" in lines
    assert all(f"{site.call} at db" in repr(scan_document(report)) for site in sites)
