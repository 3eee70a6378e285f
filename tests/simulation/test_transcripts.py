"""Test that every transcript in `testdata` reproduces its output. `--rewrite` updates the files."""

from __future__ import annotations

import logging
from pathlib import Path

import pytest

from tests.simulation.script import Script, read, write

FOLDER = Path(__file__).parent / "testdata"
FILES = sorted(FOLDER.glob("*.txt"))


@pytest.mark.parametrize("file", FILES, ids=[file.stem for file in FILES])
def test_transcript_reproduces_its_output(file: Path, request: pytest.FixtureRequest) -> None:
    blocks = read(file.read_text())
    script = Script(file.stem)
    logging.disable(logging.CRITICAL)
    try:
        played = write(script.run(blocks))
    finally:
        logging.disable(logging.NOTSET)
    if request.config.getoption("--rewrite", default=False):
        file.write_text(played)
    assert not script.world.violations, "\n".join([*script.world.trace[-40:], *script.world.violations])
    assert played == file.read_text(), (
        "the output differs; if the new output is right, run with --rewrite and review the diff"
    )


def test_there_are_enough_transcripts_and_each_has_a_description() -> None:
    assert len(FILES) >= 25
    assert all(file.read_text().startswith("# ") for file in FILES)
