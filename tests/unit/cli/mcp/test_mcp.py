"""Tests of `raftchaos mcp` when its optional dependency is not installed."""

import subprocess
import sys

RUN_WITHOUT_MCP = "import sys; sys.modules['mcp'] = None; from raftchaos.cli.main import main; sys.exit(main(['mcp']))"


def test_the_error_names_the_extra_to_install() -> None:
    result = subprocess.run(
        [sys.executable, "-c", RUN_WITHOUT_MCP], capture_output=True, text=True, check=False, timeout=60
    )
    assert result.returncode == 2
    assert "pip install 'raftchaos[mcp]'" in result.stderr
