"""Generate docs/reference/advice.md from the catalog of advice and its samples."""

from collections.abc import Iterator

from raftchaos.scan.advice.catalog import ADVICE_BY_LANGUAGE
from raftchaos.scan.advice.model import Advice
from tests.support.services.data_services.catalog import SERVICES

_INTRODUCTION = """\
# Tested fixes for client libraries

This page is generated (`make pages`); do not edit it.

A [scan](../guides/scan.md) gives this code if it recognizes the library in the stack of a call, or in its handshake.
It is in the report files, and in the output of `--verbose`.
For other libraries, it states the principle. Names in capitals stand for your own values. Choose a timeout above your
slowest normal call, and below a third of the scan's `--timeout`, since a request may wait for a ping and a connection
as well. psycopg2 is recognized only on Linux, and not in a container.

Each fix is tested on the version that is named here. `tests/applications/test_sample_scans.py` scans a sample in
`tests/support/services/data_services/samples`, expects the findings, and pastes in the code from the report. A second
full scan must report neither those findings nor a new one. The fixes for races and retries are mostly examples on the
models of a shop, and their samples are scanned only with the check concerned. The samples for MySQL run on MariaDB.
[Job queues](../guides/job-queues.md) have a page of their own.

<!-- fmt:off -->"""


def advice_page() -> str:
    """Return the text of the page."""
    paragraphs = [_INTRODUCTION]
    for language, pieces in ADVICE_BY_LANGUAGE.items():
        paragraphs.append(f"## {language}")
        for advice in pieces:
            paragraphs += _section(advice, language)
    return "\n\n".join(paragraphs) + "\n"


def _section(advice: Advice, language: str) -> Iterator[str]:
    samples = [service for service in SERVICES if service.advice == advice.name]
    files = dict.fromkeys(f"`{sample.file}`" for sample in samples)
    problems = ", ".join(problem.replace("_", " ") for problem in advice.problems)
    yield f"### {advice.name}"
    yield f"Fixes: {problems}. Tested with {advice.tested_with}, in {' and '.join(files)}."
    yield advice.text
    for problem, text in advice.other_texts.items():
        yield f"*{problem.replace('_', ' ').capitalize()}:* {text}"
    yield f"```{language.lower()}\n{advice.code}\n```"
    if unfixed := sorted({check for sample in samples for check in sample.unfixed}):
        yield f"This does not fix the sample's other findings: {', '.join(unfixed)}."
