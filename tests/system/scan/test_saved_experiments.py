"""Tests that the experiments which a scan saves fail on the weak sample shop, and pass on the repaired one."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Sequence
from pathlib import Path

import pytest

from raftchaos.subprocesses.local_peer import LoggedProcess, PeerProcess
from tests.support.services.sample_shops.deployment import ShopCommand, running_dependencies, shop_command

PASSED = 0
FAILED = 1
CLI = ("-m", "raftchaos.cli.main")


@contextlib.asynccontextmanager
async def started_peer(folder: Path) -> AsyncIterator[str]:
    peer = PeerProcess("n1", folder)
    await peer.start()
    try:
        await peer.wait_ready()
        yield peer.listen
    finally:
        await peer.stop()


async def run_command(log: Path, *arguments: str) -> int:
    """Run `raftchaos` with its output in `log`, and return its exit code."""
    command = LoggedProcess("raftchaos", [*CLI, *arguments], log)
    try:
        return await (await command.start()).wait()
    finally:
        await command.stop()


async def save_experiments(folder: Path, shop: ShopCommand, requests: Sequence[str]) -> None:
    log = folder / "scan.log"
    async with started_peer(folder) as peer:
        options = ["--peer", peer, "--timeout", "3s", "--save-experiments", str(folder / "experiments")]
        exit_code = await run_command(log, "scan", *options, *shop.url_options(requests), "--", *shop.arguments)
    assert exit_code == FAILED, log.read_text()


async def run_experiment(folder: Path, text: str, shop: ShopCommand, warm_up_path: str) -> tuple[int, str]:
    """Run an experiment against a shop that has its own peer, and return the exit code and the output."""
    file = folder / "experiment.yaml"
    log = folder / "run.log"
    async with started_peer(folder) as peer:
        file.write_text(text)
        service = LoggedProcess("shop", [*CLI, "exec", "--peer", peer, "--", *shop.arguments], folder / "shop.log")
        await service.start()
        try:
            await service.wait_until_responding(f"127.0.0.1:{shop.port}", warm_up_path)
            return await run_command(log, "run", str(file), "--wait", "--peer", peer), log.read_text()
        finally:
            await service.stop()


@pytest.mark.servers
async def test_the_experiment_of_a_finding_fails_until_the_weakness_is_fixed(tmp_path: Path) -> None:
    """These two checks are expressed by assertions that count the calls which a fault has affected."""
    warm_up_paths = {"duplicate-write": "/rates", "retry-storm": "/offers"}
    with running_dependencies(tmp_path) as ports:
        scanned_shop = shop_command("python", ports, repaired=False)
        await save_experiments(tmp_path, scanned_shop, ["POST /checkout", "GET /offers"])
        runs = {}
        async with asyncio.TaskGroup() as group:
            for check, path in warm_up_paths.items():
                (file,) = (tmp_path / "experiments").glob(f"{check}-*")
                for expected_code in (FAILED, PASSED):
                    shop = shop_command("python", ports, repaired=expected_code == PASSED)
                    text = file.read_text().replace(f":{scanned_shop.port}/", f":{shop.port}/")
                    folder = tmp_path / f"{check}-{expected_code}"
                    runs[check, expected_code] = group.create_task(run_experiment(folder, text, shop, path))

    for (_, expected_code), run in runs.items():
        exit_code, output = run.result()
        assert exit_code == expected_code, output
