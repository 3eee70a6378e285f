"""Tests of the mistakes with Docker Compose that are refused without an engine."""

import shlex
from collections.abc import Callable

import pytest

from raftchaos.capture.compose.options import refuse_compose_up
from tests.support.cli import CliResult


@pytest.mark.parametrize(
    ("arguments", "advice"),
    [
        ("scan --url localhost:1 -- docker compose up", "--compose SERVICE"),
        ("exec -- sudo /usr/bin/docker-compose -f dev.yaml up -d", "--compose SERVICE"),
        ("init --url localhost:1 -- sh -c 'cd shop; docker compose up'", "--compose SERVICE"),
        ("scan --compose shop", "--url"),
        ("scan --compose shop --url localhost:1 -- npm start", "leave out the command"),
        ("scan --compose shop --enqueue cat --done done --fault-producer", "does not apply"),
        ("scan --compose shop --compose worker --enqueue cat --done done", "only once"),
        ("doctor --compose-options=-pshop", "--compose SERVICE"),
        ("exec", "nothing to run"),
    ],
)
def test_a_mistake_is_refused(raftchaos: Callable[..., CliResult], arguments: str, advice: str) -> None:
    result = raftchaos(*shlex.split(arguments))
    assert (result.code, advice in result.err) == (2, True), result.err


@pytest.mark.parametrize(
    "script",
    ["docker compose up -d db && npm start", "docker compose up -d\nnpm test", "docker compose run web npm start"],
)
def test_a_command_may_use_compose_for_other_purposes(script: str) -> None:
    refuse_compose_up(["sh", "-c", script])
