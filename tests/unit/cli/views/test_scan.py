"""Tests of what a scan prints while it runs and at its end, and of what it leaves to `--verbose`."""

import resource
import stat
import sys
import tempfile
import threading
import time
from pathlib import Path

import click
import pytest
from msgspec.structs import replace

from raftchaos.cli.commands.scan import command
from raftchaos.cli.scan.files import keep_details
from raftchaos.cli.views.markup import render_markup
from raftchaos.cli.views.scan import scan_parts
from raftchaos.cli.views.scan_findings import FindingsView
from raftchaos.cli.views.scan_progress import SILENCE_SECONDS, ScanDisplay
from raftchaos.scan.model.cases import Gap, Site
from raftchaos.scan.model.harms import Severity
from raftchaos.scan.reports import render_scan_report
from raftchaos.scan.reports.excerpts import excerpt
from raftchaos.scan.results import progress
from raftchaos.scan.results.finding_details import EventKind, FindingDetails, SourceLine, TimelineEvent
from raftchaos.scan.results.left_behind import ChangedRecord, LeftRecords
from raftchaos.scan.results.scan_result import ScanResult
from raftchaos.scan.wording.accepted import with_findings
from raftchaos.scan.wording.summary import build_scan_report, with_result
from tests.support.report.scan_results import DUPLICATE_WRITE, RESULT, TIMEOUT, untested

Capture = pytest.CaptureFixture[str]
KINDS = {"SELECT": EventKind.OTHER_CALL, "COMMIT": EventKind.TRANSACTION_END, "response:": EventKind.MILESTONE}
WRITES = [f"INSERT table{number}" for number in range(20)]


def events(*texts: str, copy: int | None = None) -> tuple[TimelineEvent, ...]:
    """Return a timeline. An exclamation mark gives a call a fault."""
    timeline = []
    for text in texts:
        name = text.removesuffix("!")
        kind = KINDS.get(name.split()[0], EventKind.WRITE)
        dependency = "" if kind is EventKind.MILESTONE else "db"
        fault = "" if name == text else "reset"
        timeline.append(TimelineEvent(0, dependency, name, fault, copy=copy, kind=kind, subject=name.split()[-1]))
    return tuple(timeline)


def joined(timeline: tuple[TimelineEvent, ...]) -> str:
    return ", ".join(event.text for event in timeline)


def ending(result: ScanResult, view: FindingsView | None = None) -> str:
    parts = scan_parts(with_result(build_scan_report(result), result), view)
    return "\n".join(render_markup(str(part), color=False) for part in parts)


def test_an_excerpt_has_the_writes_and_the_fault_and_what_differs_in_a_normal_run() -> None:
    start = ("SELECT users", "INSERT orders", "COMMIT")
    details = FindingDetails(
        timeline=events(*start, "SELECT carts!", "SELECT carts", "response: 200"),
        normal_timeline=events(*start, "SELECT carts", "DELETE carts", "response: 200"),
    )
    short = excerpt(details)
    assert joined(short.timeline) == "INSERT orders, COMMIT, SELECT carts, SELECT carts, response: 200"
    assert joined(short.normal_timeline) == "DELETE carts"


def test_an_excerpt_has_the_second_attempt_of_a_failed_call() -> None:
    details = FindingDetails(timeline=events("LPUSH!", *WRITES, "LPUSH", "response: 200"))
    assert joined(excerpt(details).timeline).endswith("…, LPUSH, response: 200")


def test_the_excerpt_of_a_retry_shows_what_the_first_copy_has_committed() -> None:
    first = events("SELECT orders", "UPDATE payments", "COMMIT", *WRITES, "UPDATE orders", "COMMIT!", copy=1)
    details = FindingDetails(timeline=first + events("SELECT orders", "response: 400", copy=2))
    assert joined(excerpt(details, ["orders"]).timeline) == (
        "UPDATE payments, COMMIT, INSERT table0, …, UPDATE orders, COMMIT, response: 400"
    )


def test_the_excerpt_of_a_race_begins_with_the_stale_read() -> None:
    reads = ("SELECT users", "SELECT carts")
    timeline = events(*reads, copy=1) + events(*reads, "UPDATE carts", copy=2) + events("UPDATE carts!", copy=1)
    assert joined(excerpt(FindingDetails(timeline=timeline)).timeline) == (
        "SELECT carts, SELECT carts, UPDATE carts, UPDATE carts"
    )


def test_a_long_finding_takes_about_20_lines_and_the_other_formats_have_the_rest() -> None:
    details = FindingDetails(
        location=(SourceLine("shop.py", 7),),
        timeline=events(*WRITES, "COMMIT!", "response: 500"),
        normal_timeline=events(*WRITES, "COMMIT", "response: 200"),
        fix_code="set_timeout()",
        fix_code_note="Tested with version 1.",
    )
    result = replace(RESULT, findings=(replace(TIMEOUT, details=details),))
    report = with_result(build_scan_report(result), result)
    assert len(FindingsView().lines(report.findings[0])) <= 20
    files = (render_scan_report(report, form=form) for form in ("html", "markdown", "json"))
    for text in (ending(result, FindingsView(verbose=True)), *files):
        assert all(part in " ".join(text.split()) for part in (*WRITES, details.fix_code, details.fix_code_note))


def test_a_finding_is_printed_at_once_and_the_end_adds_only_what_is_new(capsys: Capture) -> None:
    view = FindingsView()
    ScanDisplay(view).update(progress.FindingConfirmed(TIMEOUT, 1))
    early = capsys.readouterr()
    fix_parts = (TIMEOUT.description.fix, "Set `socket_timeout`.")
    later = replace(
        TIMEOUT,
        sites=(*TIMEOUT.sites, Site("GET /other", "redis")),
        description=replace(TIMEOUT.description, fix=" ".join(fix_parts), fix_parts=fix_parts),
        details=FindingDetails(location=(SourceLine("shop.py", 7),)),
    )
    end = ending(replace(RESULT, findings=(later, DUPLICATE_WRITE), announced=(later.fingerprint,)), view)
    assert not early.err
    for part in ("was still waiting", TIMEOUT.description.fix[:30], TIMEOUT.replay):
        assert part in early.out
        assert part not in end
    for part in (TIMEOUT.description.title, "GET /other", "shop.py:7", "socket_timeout", DUPLICATE_WRITE.replay):
        assert end.count(part) == 1


def test_the_end_says_that_it_corrects_a_source_line() -> None:
    caller = SourceLine("shop.py", 7)
    in_helper = replace(TIMEOUT, details=FindingDetails(location=(SourceLine("db.py", 60), caller)))
    in_caller = replace(TIMEOUT, details=FindingDetails(location=(caller,)))
    view = FindingsView()
    ScanDisplay(view).update(progress.FindingConfirmed(in_helper, 1))
    assert "corrected" not in ending(replace(RESULT, findings=(in_helper,)), view)
    assert "(medium, with a corrected source line)" in ending(replace(RESULT, findings=(in_caller,)), view)


def test_the_end_does_not_repeat_a_text_whose_last_sentence_has_changed() -> None:
    sites = (*TIMEOUT.sites, Site("GET /a", "redis"), Site("GET /b", "redis"))
    view = FindingsView()
    ScanDisplay(view).update(progress.FindingConfirmed(replace(TIMEOUT, sites=sites[:-1]), 1))
    end = ending(replace(RESULT, findings=(replace(TIMEOUT, sites=sites),)), view)
    assert "/b" in end
    assert "still waiting" not in end


def test_the_end_accounts_for_a_finding_that_another_one_explains() -> None:
    result = replace(RESULT, findings=(DUPLICATE_WRITE,), announced=(TIMEOUT.fingerprint,))
    cause = replace(DUPLICATE_WRITE, symptom_variants=(TIMEOUT.as_variant(),))
    assert "Finding 1 has the same cause as finding 2" in ending(replace(result, findings=(cause,)))
    assert "Finding 1 is withdrawn" in ending(result)


def test_a_finding_is_printed_once_and_the_end_has_only_its_worst_trial(capsys: Capture) -> None:
    first = replace(TIMEOUT, details=FindingDetails(timeline=events("GET!")), replay="timeout-first")
    second = replace(first, replay="timeout-second")
    worst = replace(TIMEOUT, details=FindingDetails(timeline=events("SET!")), severity=Severity.HIGH, replay="worst-id")
    view = FindingsView()
    display = ScanDisplay(view)
    display.update(progress.FindingConfirmed(first, 1))
    assert first.replay in capsys.readouterr().out
    for version in (second, worst, worst):
        display.update(progress.FindingConfirmed(version, 1))
    title = f"1. {TIMEOUT.description.title} (high, was medium)"
    assert capsys.readouterr().out.strip() == title
    end = ending(replace(RESULT, findings=(worst,)), view)
    assert end.count(title) == end.count("SET") == end.count("--replay") == end.count(worst.replay) == 1


def test_a_finding_that_includes_a_printed_one_is_not_printed_again(capsys: Capture) -> None:
    worse = replace(TIMEOUT, fingerprint="timeout:other", variants=(TIMEOUT.as_variant(),))
    view = FindingsView()
    display = ScanDisplay(view)
    for version in (TIMEOUT, worse):
        display.update(progress.FindingConfirmed(version, 1))
    end = ending(replace(RESULT, findings=(worse,), announced=(worse.fingerprint,)), view)
    assert (capsys.readouterr().out + end).count(TIMEOUT.replay) == 1


def test_findings_stay_out_of_json_and_an_accepted_one_takes_one_line(capsys: Capture) -> None:
    display = ScanDisplay(FindingsView(), output="json", accepted=with_findings([], [TIMEOUT]))
    for version in (TIMEOUT, replace(TIMEOUT, replay="timeout-worse")):
        display.update(progress.FindingConfirmed(version, 1))
    assert capsys.readouterr().err.count("\n") == 1
    display.update(progress.FindingConfirmed(DUPLICATE_WRITE, 2))
    printed = capsys.readouterr()
    assert DUPLICATE_WRITE.replay in printed.err
    assert not printed.out


def test_a_closed_stdout_does_not_end_the_scan(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "stdout", None)
    ScanDisplay(FindingsView()).update(progress.FindingConfirmed(TIMEOUT, 1))


def test_the_targets_are_shown_before_the_first_fault(capsys: Capture) -> None:
    display = ScanDisplay(FindingsView(), lambda: {"redis": "127.0.0.1:6379"}, lambda: RESULT.untouched_destinations)
    display.update(progress.LearningFinished(RESULT.dependencies, RESULT.requests))
    printed = capsys.readouterr().err
    assert all(text in printed for text in ("127.0.0.1:6379", "payments", "api.example.com:443"))


@pytest.mark.parametrize(
    ("known_tables", "hint"), [(("carts", "orders"), "did you mean 'orders'?"), (("carts",), "carts"), ((), "no table")]
)
def test_a_name_that_matches_no_table_gets_a_warning(known_tables: tuple[str, ...], hint: str, capsys: Capture) -> None:
    ScanDisplay(FindingsView()).update(progress.TableNotFound("oders", is_data=False, known_tables=known_tables))
    problem, _, remedy = capsys.readouterr().err.partition(";")
    assert problem.startswith("warning: --log-table 'oders' names no table")
    assert hint in remedy


def trial_started(
    site: Site, round_number: int | None, number: int, needed_seconds: float | None
) -> progress.TrialStarted:
    return progress.TrialStarted(site, ("timeout",), round_number, number, 200, needed_seconds, available_seconds=300.0)


def test_the_time_that_is_left_falls_during_a_long_trial() -> None:
    seconds = 0
    display = ScanDisplay(FindingsView(), clock=lambda: seconds)
    display.update(trial_started(Site("GET /", "redis"), 2, 0, 500.0))
    seconds = 120
    assert "ends in 3 min" in display._status().replace("\N{NO-BREAK SPACE}", " ")


def test_a_log_has_one_line_for_each_round_with_its_count_and_an_estimate(capsys: Capture) -> None:
    seconds = 0
    display = ScanDisplay(FindingsView(), clock=lambda: seconds)
    for number in range(200):
        display.update(progress.LearningStarted(f"GET /{number}"))
    seconds = 65
    display.update(trial_started(Site("GET /", "redis"), 1, 0, None))
    for number in range(200):
        display.update(trial_started(Site("GET /", "redis"), 3 + number % 2, number, 500.0 / (1 + 3 * number)))
    display.update(trial_started(Site(event="stop"), None, 0, 4.0))
    lines = capsys.readouterr().err.replace("\N{NO-BREAK SPACE}", " ").splitlines()
    assert [line.partition(". ")[0] for line in lines] == [
        "[0:00] Learning the calls without faults",
        "[1:05] Round 1 of 4 (the most promising trials): 0 trials so far",
        "[1:05] Round 3 of 4 (all commit points): 0 of 200 trials, about 9 min left, but --max-duration ends in 5 min",
        "[1:05] Round 4 of 4 (all calls): 1 of 200 trials, about 3 min left",
        "[1:05] Starts and stops: 0 of 200 trials, about 10 s left",
    ]


def test_the_first_wait_for_a_rate_limit_gets_a_line(capsys: Capture) -> None:
    display = ScanDisplay(FindingsView())
    for request in ("GET /cart", "GET /orders"):
        display.update(progress.RateLimitReached(request, 5.0))
    (line,) = capsys.readouterr().err.splitlines()
    assert "GET /cart got status 429" in line


def test_the_report_says_that_a_flow_has_not_cleaned_up() -> None:
    assert "left data" not in build_scan_report(RESULT).summary
    assert "left data" in build_scan_report(replace(RESULT, has_unfinished_flow=True)).summary


@pytest.mark.parametrize("report_format", ["json", "markdown", "html", "junit", "sarif"])
def test_every_report_lists_what_was_left_behind(report_format: str) -> None:
    orders = LeftRecords(operation="POST /orders", count=4, possible_count=2, identifiers=("7", "8", "9", "10"))
    change = ChangedRecord(operation="POST /rates", table="rates")
    report = build_scan_report(replace(RESULT, left_records=(orders,), changed_records=(change,)))
    assert report.ending.changes == "The scan changed or deleted existing records and left 4 new ones."
    text = render_scan_report(report, form=report_format)
    assert "POST /rates wrote to a row of the table rates" in text
    assert "POST /orders: 4 records (IDs 7, 8, 9, " in text
    assert "and possibly 2 more" in text


def test_a_log_gets_the_status_after_a_silence_without_any_event(capsys: Capture) -> None:
    seconds = 0
    display = ScanDisplay(FindingsView(), clock=lambda: seconds)
    threads = threading.enumerate()
    with display.running():
        seconds = SILENCE_SECONDS
        deadline = time.monotonic() + 30
        while not (output := capsys.readouterr().err) and time.monotonic() < deadline:
            time.sleep(0.01)
    assert output.startswith("[0:20] Starting")
    assert set(threading.enumerate()) <= set(threads)


def test_only_a_verbose_scan_prints_its_gaps_and_its_matrix() -> None:
    requests = tuple(replace(RESULT.requests[0], name=f"GET /{number}") for number in range(200))
    result = replace(RESULT, requests=requests, cases=(untested(Gap.CALL_NOT_HIT, "timeout", TIMEOUT.site),))
    for text in ("GET /199", "not made again"):
        assert text not in ending(result)
        assert text in ending(result, FindingsView(verbose=True))


def test_the_details_are_kept_in_a_private_file_unless_the_user_has_asked_for_a_readable_report(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    monkeypatch.setattr(tempfile, "tempdir", None)
    report = build_scan_report(RESULT)
    assert keep_details(report, [Path("scan.xml"), Path("scan.html")]) == "scan.html"
    details = keep_details(report, [Path("scan.xml")])
    (file,) = tmp_path.iterdir()
    assert details == f"$TMPDIR/{file.name}"
    assert "Not fully tested" in file.read_text()
    assert stat.S_IMODE(file.stat().st_mode) == 0o600


def test_details_that_do_not_fit_leave_no_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    report = build_scan_report(RESULT)
    soft_limit, hard_limit = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (100, hard_limit))
    try:
        details = keep_details(report)
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, (soft_limit, hard_limit))
    assert "--verbose" in details
    assert not list(tmp_path.iterdir())


def test_each_option_of_the_scan_itself_is_in_a_group() -> None:
    others = command.get_help(click.Context(command)).partition("Other options:")[2]
    names = [line.split()[0] for line in others.splitlines() if line[:3].strip()]
    assert names[:-1] == ["--config"]  # The last one is the help.
