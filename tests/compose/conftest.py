"""These tests need a Docker engine to themselves. `python -m tests.support.docker` provides one."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.docker.projects import ComposeProject, compose_project
from tests.support.docker.scripted_shop import ScriptedShop
from tests.support.requirements import require


@pytest.fixture
def project() -> Iterator[ComposeProject]:
    require(Path("/run/docker.sock").is_socket(), "a Docker engine; see docs/development/tests.md")
    with compose_project() as new_project:
        yield new_project


@pytest.fixture
def shop(project: ComposeProject) -> ScriptedShop:
    return ScriptedShop(project)
