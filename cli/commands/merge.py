"""`raftchaos merge`: combine the reports of the shards of a scan."""

from pathlib import Path
from typing import Final

import click
lazy import msgspec

from raftchaos.cli.options import output_option
from raftchaos.cli.scan.run import report_option
from raftchaos.cli.views.output import show
from raftchaos.common.errors import UsageError
from raftchaos.reports.formats import format_for_path
from raftchaos.scan.reports import SCAN_FORMATS, render_scan_report
lazy from raftchaos.cli.report_files import check_report, write_report_file
lazy from raftchaos.cli.scan.files import keep_details
lazy from raftchaos.cli.views.scan import scan_parts
lazy from raftchaos.cli.views.scan_findings import FindingsView
lazy from raftchaos.common.verdict import EXIT_CODES
lazy from raftchaos.scan.model.cases import Gap
lazy from raftchaos.scan.results.report import FORMAT_VERSION
lazy from raftchaos.scan.results.scan_result import ReportWithResult
lazy from raftchaos.scan.wording.summary import merge_reports

_MAX_REPORT_BYTES: Final = 256 * 1024 * 1024
_HINT: Final = "write it with `raftchaos scan --shard K/N --report shard-K.json`, using this version of raftchaos"


@click.command("merge")
@click.argument("files", nargs=-1, required=True, type=click.Path(exists=True, dir_okay=False, path_type=Path))
@report_option
@click.option(
    "--verbose", is_flag=True, help="Also print full timelines, the code of fixes, and all that was not tested."
)
@output_option
def command(files: tuple[Path, ...], reports: tuple[Path, ...], verbose: bool, output: str) -> int:
    """Combine the JSON reports of `scan --shard` into one report with one verdict.

    The options --accepted, --fail-on and --min-coverage of the shards apply to the whole.

    The exit code is 0 without new findings, 1 with new findings, and 4 if a shard is missing or inconclusive.

    \b
    Examples:
      raftchaos merge shard-1.json shard-2.json --report scan.html
    """
    for file in reports:
        check_report(file, format_for_path(file, SCAN_FORMATS))
        if file.exists() and any(map(file.samefile, files)):
            raise UsageError(f"--report {file} would overwrite the report of a shard", hint="choose another name")
    report = merge_reports(list(map(_read_shard, files)))
    details = keep_details(report, reports) if output == "table" and not verbose else None
    try:
        show(output, report, *scan_parts(report, FindingsView(verbose=verbose), details))
    finally:  # The files are written even if standard output is closed.
        for file in reports:
            write_report_file(render_scan_report(report, format_for_path(file, SCAN_FORMATS)), file)
    return EXIT_CODES[report.verdict]


def _read_shard(file: Path) -> ReportWithResult:
    try:
        with file.open("rb") as stream:
            data = stream.read(_MAX_REPORT_BYTES + 1)
        if len(data) > _MAX_REPORT_BYTES:
            raise UsageError(f"{file} has more than {_MAX_REPORT_BYTES:,} bytes", hint=_HINT)
        report = msgspec.json.decode(data, type=ReportWithResult)
    except OSError as error:
        raise UsageError(f"{file} cannot be read: {error.strerror}") from None
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise UsageError(f"{file} is not the JSON report of a scan: {error}", hint=_HINT) from None
    if report.format_version != FORMAT_VERSION:
        raise UsageError(f"{file} has the format {report.format_version}, expected {FORMAT_VERSION}", hint=_HINT)
    if report.result.shard is None:
        raise UsageError(f"{file} is the report of a whole scan, expected that of a shard", hint=_HINT)
    reasons = {case.reason for case in report.result.not_tested if not case.explanation}
    reasons |= {gap.code for counted in report.result.sites for gap in counted.gaps if not gap.explanation}
    if unknown_reasons := reasons - set(Gap):
        raise UsageError(f"{file} has the reason {min(unknown_reasons)!r}, which this version lacks", hint=_HINT)
    return report
