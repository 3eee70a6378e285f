"""Test that every transcript in `testdata` reproduces its output. `--rewrite` updates the files."""

import logging
from pathlib import Path

import pytest

from tests.simulation.script import Script, read, write
from tests.support.sweeps import sweep

FOLDER = Path(__file__).parent / "testdata"
FILES = sorted(FOLDER.glob("*.txt"))
QUICK_TRANSCRIPTS = (
    "a_cut_off_peer_reverts_by_itself",
    "a_frozen_main_reverts_by_its_reaper",
    "a_peer_that_was_away_while_another_was_replaced",
    "cancelled_before_it_was_fully_injected",
    "everything_of_a_peer_is_killed",
    "halt_during_an_injection_that_hangs",
    "halt_without_a_quorum",
    "the_leader_is_killed_before_its_verdict",
    "the_leader_is_killed_during_a_task",
)


@pytest.mark.parametrize("name", sweep([file.stem for file in FILES], quick=QUICK_TRANSCRIPTS))
def test_transcript_reproduces_its_output(name: str, request: pytest.FixtureRequest) -> None:
    file = FOLDER / f"{name}.txt"
    blocks = read(file.read_text())
    script = Script(name)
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
