"""Tests that one page of the documentation, typed verbatim, finds the weak spot of the demo's shop."""

from __future__ import annotations

import json
import os
import re

import pytest

from tests.support.doc_pages import fenced_block, read_page, shell_commands
from tests.support.processes.cluster_driver import wait_until
from tests.support.terminal import UserTerminal, start_and_wait, terminal

__all__ = ["terminal"]  # a fixture

pytestmark = pytest.mark.timeout(600)  # The search has a deadline of four minutes.


def _commands(terminal: UserTerminal) -> list[str]:
    """Save the page's search, and return its commands about the demo's shop."""
    text = read_page("how-to/weak-spots").partition("\n## In your own service")[0]
    (terminal.folder / "weak-spots.yaml").write_text(terminal.here(fenced_block(text, "yaml")))
    return shell_commands(text)


def _close_shop(terminal: UserTerminal) -> None:
    shop = terminal.endless[-1][1]
    shop.terminate()
    assert shop.wait(60) == 0
    wait_until(lambda: not terminal.processes(), 15, "every process of the shop has ended")


def test_the_weak_spot_of_the_shop_is_found_and_shown_again(terminal: UserTerminal) -> None:
    shop, search, export, replay = _commands(terminal)
    start_and_wait(terminal, shop)
    output = terminal.type(search, seconds=300, code=1)
    assert re.findall(r"^ (\d)  (.*)", output, re.MULTILINE) == [
        ("1", "prices down + catalogue down breaks GET /checkout")
    ]
    assert "retries multiply: 1 failed request to stock becomes 3" in output
    assert "\nheld: " in output
    terminal.type(export)
    assert "verdict failed" in terminal.type(replay, code=1)
    _close_shop(terminal)
    if os.environ.get("RAFTCHAOS_SOAK"):  # This takes another minute.
        start_and_wait(terminal, f"{shop} --fixed")
        assert "verdict passed" in terminal.type(replay)
        _close_shop(terminal)


def test_a_dry_run_observes_traffic_without_any_fault(terminal: UserTerminal) -> None:
    shop, search, *_ = _commands(terminal)
    start_and_wait(terminal, shop)
    output = terminal.type(search.replace("--wait", "--dry-run"), seconds=200)
    assert "one request uses prices together with: stock, payments" in output
    assert "the search will take: about " in output
    task = json.loads(terminal.type("raftchaos task show look-weak-spots -o json"))
    assert (task["verdict"], task["findings"].get("failed", 0)) == ("observed", 0)
