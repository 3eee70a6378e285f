"""Fixtures of the console tests: a cluster with a shop, its console, a browser and the npm packages."""

import contextlib
import shutil
import subprocess
from collections.abc import AsyncIterator, Callable, Iterator
from pathlib import Path

import pytest

from tests.support.console import ConsoleLinkFactory, running_console
from tests.support.paths import CONSOLE_SOURCE
from tests.support.processes.browser_driver import Browser, chromium
from tests.support.processes.cluster_driver import Cluster, PeerProcess, Shop
from tests.support.processes.http_traffic import Upstream
from tests.support.requirements import require_programs


@pytest.fixture(scope="module")
def packages(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Provide a copy of the console's source with its npm packages installed."""
    require_programs("npm")
    copy = tmp_path_factory.mktemp("page") / "source"
    shutil.copytree(CONSOLE_SOURCE, copy, ignore=shutil.ignore_patterns("node_modules"))
    subprocess.run(["npm", "ci", "--no-audit", "--no-fund", "--prefer-offline"], cwd=copy, check=True, timeout=280)
    return copy


@pytest.fixture(scope="module")
def shared_shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shop]:
    """Provide three nodes, each with a proxy `web` under load. All tests of a file share them and must restore them."""
    upstream = Upstream()
    cluster = Cluster(tmp_path_factory.mktemp("cluster"), ("--label", "zone=eu-1"))
    shop = Shop(cluster, upstream)
    yield shop.start(3)
    shop.close()
    cluster.end()
    upstream.close()


@pytest.fixture
async def browser(tmp_path: Path) -> AsyncIterator[Browser]:
    """Provide a browser, and assert at the end that it logged no errors."""
    require_programs("chromium")
    # The peers have their own CA.
    async with chromium(tmp_path / "profile", "--ignore-certificate-errors") as opened:
        yield opened
        assert opened.complaints == [], opened.complaints


@pytest.fixture
def link() -> Iterator[Callable[[Cluster], str]]:
    """Return a function that starts `raftchaos console` for a cluster and returns its one-time link."""
    with contextlib.ExitStack() as consoles:
        yield lambda cluster: consoles.enter_context(running_console(cluster))


@pytest.fixture(scope="module")
def idle_shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shop]:
    """Provide one node with a proxy `web` that has no clients."""
    upstream = Upstream()
    cluster = Cluster(tmp_path_factory.mktemp("cluster"))
    shop = Shop(cluster, upstream)
    cluster.start(1, shop.proxies)
    yield shop
    cluster.end()
    upstream.close()


@pytest.fixture
async def peer(idle_shop: Shop, browser: Browser, link: ConsoleLinkFactory) -> PeerProcess:
    """Provide the node, with its console open in the browser."""
    await browser.open(link(idle_shop.cluster))
    await browser.sees("Peers that can fail")
    return idle_shop.cluster["node-1"]
