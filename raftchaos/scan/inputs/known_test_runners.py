"""Keeps a test suite from being scanned as a batch job.

Such a scan would mislead. Faults would meet the tests' own set-up and clean-up, which can leave a database behind, and
no request would get a race or a retry. Only a command that surely runs tests is refused: scripts are not read, and an
unknown program is a batch job whatever its arguments are.
"""

import itertools
import re
from collections.abc import Sequence
from pathlib import PurePath
from typing import Final

from raftchaos.common.errors import UsageError

_RUNNERS: Final = frozenset(
    {"pytest", "py.test", "unittest", "nose2", "behave", "jest", "vitest", "mocha", "jasmine", "rspec", "phpunit"}
)
"""The programs that do nothing but run tests."""
_TEST_SUBCOMMANDS: Final = frozenset(
    {
        *("manage.py", "django", "django-admin", "npm", "yarn", "pnpm", "bun", "deno", "playwright", "go", "cargo"),
        *("dotnet", "mix", "rails", "artisan", "composer", "hatch", "setup.py"),
    }
)
"""The programs that run tests if their first operand is `test`."""
_SCRIPT_RUNNERS: Final = frozenset({"npm", "yarn", "pnpm", "bun", "composer"})
"""The programs for which `run test` means the same as `test`."""
_TEST_SUBCOMMAND: Final = re.compile(r"test(:(all|api|ci|cov|coverage|e2e|integration|system|unit|watch))*")
"""The subcommands that run tests. A script with another suffix, such as `test:seed`, may do anything."""
_BUILD_TOOLS: Final = frozenset({"mvn", "mvnw", "gradle", "gradlew", "make", "rake"})
"""The programs that take several tasks."""
_SKIPS_TESTS: Final = re.compile(r"-D(skipTests|maven\.test\.skip)(=true)?")
_TEST_TASKS: Final = frozenset({"test", "tests", "check", "verify", "integration-test", "integrationTest"})
_TEST_SESSION: Final = re.compile(r"py\d*|tests?|unit|integration")
"""The usual names of the environments of tox and the sessions of nox that run tests. Others may run anything."""
_SESSION_OPTIONS: Final = ("-e", "-s", "--session", "--sessions", "-m", "-f", "-t", "--tags", "-k", "--keywords")

_LAUNCHERS: Final = frozenset(
    {
        *("env", "nice", "time", "timeout", "xvfb-run", "cross-env", "dotenv", "nyc", "c8"),
        *("python", "php", "node", "npx", "bunx", "uvx", "yarn", "pnpm"),
    }
)
"""The programs whose operands are another command."""
_LAUNCHING_SUBCOMMANDS: Final = {
    **dict.fromkeys(("uv", "poetry", "pipenv", "pdm", "hatch", "pixi", "pipx", "coverage", "dotenv", "yarn"), "run"),
    **dict.fromkeys(("npm", "pnpm", "bundle"), "exec"),
}
_OPTIONS_WITH_VALUE: Final = {
    "env": ("-u", "--unset", "-C", "--chdir"),
    "nice": ("-n",),
    "python": ("-W", "-X"),
    "node": ("-r", "--require", "--import", "--loader"),
    "coverage": ("--source", "--rcfile"),
    "make": ("-C", "-f"),
    **dict.fromkeys(
        ("uv", "uvx"),
        (
            *("--with", "--from", "--extra", "--group", "--python", "-p"),
            *("--package", "--project", "--directory", "--env-file"),
        ),
    ),
    **dict.fromkeys(("npm", "npx"), ("--package", "-p", "--prefix", "--workspace", "-w")),
    **dict.fromkeys(("yarn", "pnpm"), ("--cwd", "--dir", "-C", "--filter", "-F")),
    **dict.fromkeys(("go", "poetry"), ("-C",)),
    **dict.fromkeys(("mvn", "mvnw", "gradle", "gradlew"), ("-f", "-p", "-pl", "-P", "-x", "--exclude-task", "--tests")),
}
"""The common options whose value is the next word. That word is no operand, as in `uv run --with pytest import.py`."""


def refuse_test_runner(command: Sequence[str]) -> None:
    """Raise `UsageError` if a command is known to run tests."""
    if (runner := find_test_runner(command)) is not None:
        raise UsageError(
            f"found the test runner `{runner}`, expected the command of a service, a worker or a batch job",
            hint="if the tests send HTTP requests to your service, make them a flow:\n"
            "  raftchaos scan --flow 'TEST COMMAND' -- SERVICE COMMAND\n"
            "Otherwise, scan its API:\n"
            "  raftchaos scan --openapi http://localhost:8000/openapi.json -- SERVICE COMMAND\n"
            "If the command is a batch job after all, start it from a script",
        )


def find_test_runner(command: Sequence[str]) -> str | None:
    """Return the name of the test runner that a command starts, such as "npm test", or None if it is not known to."""
    if not command:
        return None
    program = _program_name(command[0])
    arguments = _from_first_operand(program, command[1:])
    if program == "timeout":
        arguments = arguments[1:]  # Its first operand is a duration.
    if program in _RUNNERS or (program in ("tox", "nox") and _selects_only_tests(command[1:])):
        return program
    if program == "node" and "--test" in command[1 : len(command) - len(arguments)]:
        return "node --test"
    if (
        program in _BUILD_TOOLS
        and _has_only_test_tasks(program, arguments)
        and not any(map(_SKIPS_TESTS.fullmatch, command))
    ):
        return f"{program} test"
    if program in _TEST_SUBCOMMANDS and _has_test_subcommand(program, arguments):
        return f"{program} test"
    if arguments and arguments[0] == _LAUNCHING_SUBCOMMANDS.get(program):
        return find_test_runner(_from_first_operand(program, arguments[1:]))
    return find_test_runner(arguments) if program in _LAUNCHERS else None


def _program_name(word: str) -> str:
    """Return a program's name without its folder and its version, as in `bin/python3.12` or `jest@29`."""
    path = PurePath(word)
    name = path.stem if "node_modules" in path.parts else path.name.partition("@")[0]
    return "python" if re.fullmatch(r"python[\d.]*", name) else name


def _from_first_operand(program: str, arguments: Sequence[str]) -> Sequence[str]:
    """Return the arguments without the options and the assignments at their beginning."""
    while arguments and (arguments[0].startswith("-") or "=" in arguments[0]):
        has_value = arguments[0] in _OPTIONS_WITH_VALUE.get(program, ())
        arguments = arguments[2 if has_value else 1 :]
    return arguments


def _has_test_subcommand(program: str, arguments: Sequence[str]) -> bool:
    if program in _SCRIPT_RUNNERS and arguments and arguments[0] == "run":
        arguments = _from_first_operand(program, arguments[1:])
    return bool(arguments) and _TEST_SUBCOMMAND.fullmatch(arguments[0]) is not None


def _has_only_test_tasks(program: str, arguments: Sequence[str]) -> bool:
    """Return whether a build ends with its tests. Any further task, such as `bootRun`, may start a program."""
    tasks = set()
    while arguments:
        tasks.add(arguments[0].rpartition(":")[2])
        arguments = _from_first_operand(program, arguments[1:])
    tasks.discard("clean")
    return bool(tasks) and tasks <= _TEST_TASKS


def _selects_only_tests(arguments: Sequence[str]) -> bool:
    """Return whether tox or nox runs its default sessions, or only some whose names stand for tests."""
    if arguments and arguments[0] == "exec":  # This runs any command in an environment of tox.
        return False
    names: list[str] = []
    is_in_selection = False  # nox takes several names after one option.
    for argument in itertools.takewhile(lambda each: each != "--", arguments):
        if argument.startswith("-"):
            option = next((each for each in _SESSION_OPTIONS if argument.startswith(each)), None)
            is_in_selection = option is not None
            if option is not None:
                names.append(argument.partition("=")[2] if option.startswith("--") else argument.removeprefix(option))
        elif is_in_selection:
            names.append(argument)
    return all(_TEST_SESSION.fullmatch(name.partition("-")[0]) for name in ",".join(names).split(",") if name)
