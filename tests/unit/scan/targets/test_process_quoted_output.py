"""The output of the user's command, as errors quote it."""

import sys

import pytest

from raftchaos.scan.targets.process import LoggedCommand


@pytest.mark.parametrize("later_characters", [0, 1_985])
async def test_no_part_of_a_password_is_quoted(monkeypatch: pytest.MonkeyPatch, later_characters: int) -> None:
    monkeypatch.setenv("DATABASE_URL", "postgresql://shop:planted-value@db/shop")
    program = f"import os; print(os.environ['DATABASE_URL'] + '.' * {later_characters})"
    async with LoggedCommand([sys.executable, "-c", program]) as command:
        await (await command.start()).wait()
        quoted = command.describe_output()
        log_file = command.keep_log()
    assert "@db/shop" in log_file.read_text()
    log_file.unlink()
    assert "@db/shop" in quoted
    assert "value" not in quoted
