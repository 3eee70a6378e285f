"""The files of a scan other than its reports: the accepted findings, and the experiments that reproduce findings.

A *finding* is a weakness of the scanned service. Both kinds of file are meant to be committed, so they hold no secrets.
"""

from __future__ import annotations

import itertools
import os
import re
import shlex
import textwrap
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final

from raftchaos.cli.views.output import as_yaml, sanitize
from raftchaos.errors import UsageError
from raftchaos.model.api.scan_report import AcceptedFinding, ReportedFinding
from raftchaos.model.scan.results import Finding, ScanResult
from raftchaos.model.schema.secrets import HIDDEN
from raftchaos.onboarding.credentials import Secrets, move_credentials_to_headers, suspicious_parameters
from raftchaos.onboarding.recorded import RecordedRequest
from raftchaos.probes.secret_files import secret_folder_name
from raftchaos.report.scan.accepted import accepted_document, parse_accepted
from raftchaos.report.scan.experiments import (
    ApplicationSource,
    CommandSource,
    RequestSource,
    UrlSource,
    experiment_name,
    reproducing_experiment,
    requests_of_experiment,
)
from raftchaos.report.scan.summary import build_scan_report
from raftchaos.system.files import read_text

_COMMENT_WIDTH: Final = 100
_ACCEPTED_HEADER: Final = """\
# The findings of `raftchaos scan` that are known, and do not fail the scan.
# Say why in each `reason`. `--update-accepted` keeps reasons, but not comments.
"""


def read_accepted(file: Path) -> tuple[AcceptedFinding, ...]:
    """Read an accepted-findings file.

    Raises:
        UsageError: The file cannot be read, or does not have the expected structure.
        InvalidDocument: The file is not valid YAML.
    """
    if not os.path.lexists(file):
        raise UsageError(f"{file} does not exist", hint="correct the path, or create the file with --update-accepted")
    return parse_accepted(read_text(file), str(file))


def write_accepted(file: Path, result: ScanResult, previous: Sequence[AcceptedFinding]) -> None:
    """Write a file that accepts the scan's findings in addition to the previous entries, or raise `UsageError`."""
    document = accepted_document(build_scan_report(result).findings, previous)
    _write(file, _ACCEPTED_HEADER + as_yaml([document]))


def write_experiments(folder: Path, result: ScanResult, sources: Mapping[str, RequestSource]) -> list[Path]:
    """Write an experiment for each finding, and return the files. Those of an earlier scan are overwritten.

    Raises:
        UsageError: A file cannot be written.
    """
    descriptions = {finding.fingerprint: finding for finding in build_scan_report(result).findings}
    files: list[Path] = []
    for finding in result.findings:
        name = experiment_name(finding)
        numbered_files = (folder / f"{name}-{number}.yaml" for number in itertools.count(2))
        file = next(file for file in itertools.chain([folder / f"{name}.yaml"], numbered_files) if file not in files)
        _write(file, _experiment_text(file, finding, descriptions[finding.fingerprint], result, sources))
        files.append(file)
    return files


def _experiment_text(
    file: Path, finding: Finding, description: ReportedFinding, result: ScanResult, sources: Mapping[str, RequestSource]
) -> str:
    secrets = Secrets()
    public_sources = {
        name: _public_source(sources[name], secrets, file.parent) for name in requests_of_experiment(finding)
    }
    document_text = as_yaml([reproducing_experiment(finding, result, public_sources)])
    remarks = [description.text, f"Fix: {description.fix}", *_instructions(file, public_sources, secrets)]
    if HIDDEN in document_text:
        remarks.append(f"Replace each {HIDDEN} before you run it: this file contains no secrets.")
    comment_lines = (
        line
        for remark in remarks
        for line in textwrap.wrap(
            " ".join(sanitize(remark).split()), _COMMENT_WIDTH, break_long_words=False, break_on_hyphens=False
        )
    )
    return "".join(f"# {line}\n" for line in comment_lines) + document_text


def _instructions(file: Path, sources: Mapping[str, RequestSource], secrets: Secrets) -> Iterator[str]:
    run_command = f"raftchaos run --wait {shlex.quote(str(file))}"
    if any(isinstance(source, CommandSource) for source in sources.values()):
        yield (
            "A peer cannot run your tests, so this experiment only injects the faults. Start the tests with `raftchaos "
            f"exec -- COMMAND`, and run `{run_command}` meanwhile, or inject the same faults with the pytest fixture."
        )
        return
    yield (
        "This experiment fails until that is fixed. Start the service with `raftchaos exec -- COMMAND`, and use it "
        f"once, so that its dependencies get proxies. Then run `{run_command}`."
    )
    urls = [source.url for source in sources.values() if isinstance(source, UrlSource)]
    for name in secrets.values:
        yield f"Put the secret {name} into the file {secret_folder_name(urls[0])}/{name} in the peer's secrets folder."


def _public_source(source: RequestSource, secrets: Secrets, folder: Path) -> RequestSource:
    """Return a source as an experiment in `folder` needs it, with references in place of its secrets."""
    if isinstance(source, ApplicationSource):
        return source._replace(file=Path(os.path.relpath(source.file.resolve(), folder.resolve())))
    if isinstance(source, CommandSource):
        return source
    is_text = source.body is None or isinstance(source.body, str)
    request = RecordedRequest(source.url, source.method, source.headers, source.body if is_text else None)
    try:
        request = move_credentials_to_headers(request)
    except UsageError:
        # The query or the body has a password that no reference can stand for. The user must fill it in again.
        path, separator, _ = request.path.partition("?")
        url = request.origin + path + (f"?{HIDDEN}" if separator else "")
        request = request._replace(url=url, body=request.body and HIDDEN)
    url = request.url
    for parameter in suspicious_parameters(request.path):
        url = re.sub(rf"(?<=[?&;]){re.escape(parameter)}=[^&;]+", lambda match: _hide_value(match[0]), url)
    headers = secrets.protect_headers(request.headers)
    if (data := request.json if is_text else source.body) is not None:
        return UrlSource(url, request.method, headers, body=secrets.protect_data(data))
    if (form := source.form or request.form) is not None:
        return UrlSource(url, request.method, headers, form=secrets.protect_data(dict(form)))
    return UrlSource(url, request.method, headers, request.body)


def _hide_value(parameter: str) -> str:
    name, _, _ = parameter.partition("=")
    return f"{name}={HIDDEN}"


def _write(file: Path, text: str) -> None:
    try:
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text, encoding="utf-8")
    except OSError as error:
        raise UsageError(f"{file} cannot be written: {error.strerror}", hint="name another path") from None
