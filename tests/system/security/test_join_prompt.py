"""`raftchaos cluster join` asks for its token at a terminal, so that sudo need not pass it on."""

import os
import subprocess
import sys

import pytest

PROMPT = b"Join token"


@pytest.mark.parametrize("options", [[], ["--token-file", "-"]])
def test_one_line_is_read_and_not_shown(options):
    user, terminal = os.openpty()
    command = [sys.executable, "-m", "raftchaos.cli.main", "cluster", "join", "127.0.0.1:1", *options]
    with (
        open(user, "r+b", buffering=0) as keyboard,
        subprocess.Popen(command, stdin=terminal, stderr=subprocess.PIPE, start_new_session=True) as process,
    ):
        try:
            assert process.stderr.read(len(PROMPT)) == PROMPT
            keyboard.write(b"mistyped\n")  # It is refused before the host's service is touched.
            _, errors = process.communicate(timeout=60)
            os.set_blocking(user, False)
            assert b"mistyped" not in (keyboard.read(100) or b"")
        finally:
            process.kill()
            os.close(terminal)
    assert process.returncode == 2
    assert b"invalid join token" in errors
