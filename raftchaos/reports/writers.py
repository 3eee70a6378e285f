"""Select the writer of a format."""

from collections.abc import Callable, Sequence

from raftchaos.reports.document import Document
from raftchaos.reports.html import render_html
from raftchaos.reports.json import render_json
from raftchaos.reports.junit import Suite, render_junit
from raftchaos.reports.markdown import render_markdown


def render_format(
    form: str,
    *,
    build_data: Callable[[], object],
    build_document: Callable[[], Document],
    build_suites: Callable[[], Sequence[Suite]],
) -> str:
    """Return a report in one format, and build only the content that this format needs.

    Args:
        form: The name of the format, a key of `raftchaos.reports.formats.FORMATS`.
        build_data: Returns the content for JSON.
        build_document: Returns the content for HTML and Markdown.
        build_suites: Returns the content for JUnit XML.
    """
    if form == "json":
        return render_json(build_data())
    if form == "junit":
        return render_junit(build_suites())
    writers = {"html": render_html, "markdown": render_markdown}
    return writers[form](build_document())
