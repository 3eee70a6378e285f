"""Tests of what `raftchaos objective add` refuses without asking a peer."""

from collections.abc import Callable

import pytest

from tests.support.cli import CliResult


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        (["--prometheus", "https://user:hunter2@prometheus"], "without credentials"),
        (["--secret-header", "Authorization=Bearer hunter2"], "headers.Authorization"),
        (["--secret-header", "Authorization: hunter2"], "HEADER=SECRET"),
        (["--header", "Authorization=Bearer hunter2"], "name a secret"),
        (["--header", "hunter2"], "HEADER=VALUE"),
        (["--below", "nan"], "below, expected a finite number"),
    ],
)
def test_an_invalid_option_is_refused_without_its_value(
    raftchaos: Callable[..., CliResult], options: list[str], expected: str
) -> None:
    valid_options = ["--prometheus", "https://prometheus", "--kind", "traffic", "--query", "orders"]
    result = raftchaos("objective", "add", "orders", *valid_options, *options)
    assert result.code == 2
    assert expected in result.err
    assert "hunter2" not in result.err
