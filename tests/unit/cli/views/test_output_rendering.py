"""Tests of how tables and lines of markup are rendered in pipes and on terminals."""

import subprocess
import sys

import pytest
from hypothesis import given
from hypothesis import strategies as st
from rich.text import Text

from raftchaos.cli.views.markup import escape_markup, render_markup
from raftchaos.cli.views.output import escape, render, table


@pytest.mark.parametrize(
    "markup",
    ["", "a  ", ":smile: 12 http://b.c/d \\", "[red]no[/], [bold red]but[/] [1]", r"größer \[web]", r"a\\[dim]b[/]"],
)
def test_a_line_reads_the_same_as_in_rich(markup: str) -> None:
    assert render_markup(markup, color=False) == Text.from_markup(markup, emoji=False).plain


def test_tags_become_ansi_sequences() -> None:
    assert render_markup("[bold red]no[/] way", color=True) == "\x1b[1;31mno\x1b[0m way"


@given(st.lists(st.sampled_from(["[", "]", "/", "red", "[red]", "[/]", "\\[web]", "\\\\[/]", " "])).map("".join))
def test_escaped_text_is_displayed_literally(text: str) -> None:
    markup = escape_markup(text)
    assert render_markup(markup, color=True) == text
    assert Text.from_markup(markup).plain == text


def test_a_trailing_backslash_does_not_escape_the_closing_tag() -> None:
    assert render_markup("[red]" + escape_markup("a\\") + "[/]", color=False) == "a\\"


def test_piped_output_is_plain_and_neither_wrapped_nor_cut(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("FORCE_COLOR", "1")
    monkeypatch.setenv("COLUMNS", "40")
    long_text = " ".join(["word"] * 200)
    wide_table = table("task", "reason", "count", right=["count"])
    wide_table.add_row("[green]a-1[/]", long_text, "7")
    wide_table.add_row(escape("\x1b[31m"), "", "12")
    narrow_table = table("task")
    narrow_table.title = long_text
    narrow_table.add_row("a-1")

    render(wide_table, narrow_table, f"[red]{long_text}[/]")
    render(f"[red]{long_text}[/]")

    lines = capsys.readouterr().out.splitlines()
    assert sum(long_text in line for line in lines) == 4
    assert all(line.isprintable() for line in lines)


@pytest.mark.parametrize(
    ("statement", "imports_rich"),
    [
        ("render('[red]größer[/]', escape('[web]'), 'x' * 500)", False),
        ("render(table('task'))", False),
        ("show('json', {}, tasks)", False),
        ("show('table', {}, tasks)", False),
        ("tasks.add_row('日本'); render(tasks)", True),
    ],
)
def test_rich_is_imported_only_for_a_table_that_needs_more_than_padding(statement: str, imports_rich: bool) -> None:
    program = f"""
import sys
from raftchaos.cli.views.output import escape, render, show, table
tasks = table('task')
tasks.add_row(escape('[web]'))
{statement}
print('rich' in sys.modules)
"""
    result = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=60, check=True)
    assert result.stdout.splitlines()[-1] == str(imports_rich)


@pytest.mark.parametrize("show_header", [True, False])
def test_a_padded_table_looks_as_rich_draws_it(show_header: bool, capsys: pytest.CaptureFixture[str]) -> None:
    rows = table("task", "count", "reason", right=["count"])
    rows.show_header = show_header
    rows.add_row("[green]a-1[/]", "7", escape("[red] is no tag"))
    rows.add_row("a-long-name", "1234567", "")
    render(rows, "a line", rows)
    padded = capsys.readouterr().out
    render(rows.__rich__(), "a line", rows.__rich__())
    assert padded == capsys.readouterr().out
    assert rows.padded(20, color=False) is None
