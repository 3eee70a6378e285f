"""Tests of the decision which volumes a capture may remove."""

import pytest

from raftchaos.capture.compose.docker import Config, Container, Mount, NetworkSettings, State
from raftchaos.capture.compose.volumes import (
    VolumeCleanup,
    VolumePolicy,
    created_volumes,
    describe_cleanup,
    plan_cleanup,
)

ANONYMOUS = "a" * 64


def container_with(*volumes: str) -> Container:
    return Container(
        id="1",
        name="/shop-web-1",
        image="web",
        path="serve",
        args=[],
        state=State(running=False, paused=False, exit_code=0, started_at="0001-01-01T00:00:00Z"),
        config=Config(),
        mounts=[Mount(type="volume", destination=f"/{name}", name=name) for name in volumes],
        network_settings=NetworkSettings(),
    )


@pytest.mark.parametrize(
    "log",
    [
        " Volume shop_data Creating \n Volume shop_data Created \n",
        ' Volume "shop_data"  Created\n',
        '{"id":"Volume shop_data","status":"Done","text":"Created"}\n',
    ],
)
def test_a_volume_that_compose_has_created_for_a_container_is_the_captures(log: str) -> None:
    volumes = [ANONYMOUS, "shop_data"]
    assert created_volumes(volumes, [container_with(*volumes)], log) == volumes


@pytest.mark.parametrize(
    ("name", "is_new", "is_mounted", "log"),
    [
        ("shop_data", True, True, " Volume shop_data2 Created\n"),
        ("shop_data", True, True, " Volume shop_data Creating\n Network shop_default Created\n"),
        ("shop_data", True, False, " Volume shop_data Created\n"),
        ("shop_data", False, True, " Volume shop_data Created\n"),
        (ANONYMOUS, False, True, ""),
        (ANONYMOUS, True, False, ""),
    ],
)
def test_any_other_volume_is_the_users(name: str, is_new: bool, is_mounted: bool, log: str) -> None:
    assert created_volumes([name] if is_new else [], [container_with(name)] if is_mounted else [], log) == []


def test_only_unused_volumes_are_removed_and_only_if_the_policy_says_so() -> None:
    created = ("free", "shared")
    unused = ("free", "foreign")
    assert plan_cleanup(created, unused, VolumePolicy.REMOVE) == VolumeCleanup(removed=("free",), kept=("shared",))
    assert plan_cleanup(created, unused, VolumePolicy.KEEP) == VolumeCleanup(removed=(), kept=created)


def test_each_volume_is_named() -> None:
    assert describe_cleanup(VolumeCleanup(removed=(), kept=())) == []
    removed, kept = describe_cleanup(VolumeCleanup(removed=("a", "b"), kept=("c", "d")))
    assert removed.endswith(": a, b.")
    assert kept.endswith("docker volume rm c d")
