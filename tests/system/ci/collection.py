"""Collect the tests of several pytest commands in one process, so that each test module is imported only once.

    python -m tests.system.ci.collection '[["tests"], ["tests/system", "-m", "gate"]]'

The argument is a JSON list with the arguments of each command. The output is a JSON list with the test IDs that each
selects. If a collection fails, the exit code is 1, and standard error has pytest's output.
"""

import contextlib
import io
import json
import re
import sys

import pytest


def collected_tests(arguments: list[str]) -> list[str]:
    """Return the IDs of the tests that pytest selects, or exit with pytest's output if the collection fails."""
    # An earlier collection has already imported the plug-ins, of which pytest warns.
    options = ["--collect-only", "--verbosity=-1", "--runs=1", "-W", "ignore::pytest.PytestAssertRewriteWarning"]
    with contextlib.redirect_stdout(io.StringIO()) as output:
        exit_code = pytest.main([*arguments, *options])
    if exit_code not in (pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED):
        sys.exit(f"pytest could not collect the tests of {arguments}:\n{output.getvalue()}")
    # pytest escapes the backslashes of some IDs once more each time that a process collects them.
    return re.findall(r"^tests/\S+\.py::.+", re.sub(r"\\+", r"\\", output.getvalue()), re.M)


if __name__ == "__main__":
    print(json.dumps([collected_tests(arguments) for arguments in json.loads(sys.argv[1])]))
