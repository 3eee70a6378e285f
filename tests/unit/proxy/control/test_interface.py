"""Contract tests of `proxy.control.interface.ProxyControl`, run against the in-memory fake and a real process."""

from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path

import pytest

from raftchaos.common.errors import RaftchaosError
from raftchaos.common.system.clock import SystemClock
from raftchaos.proxy.control.interface import ProxyControl
from raftchaos.proxy.control.supervisor import ProxySupervisor
from raftchaos.proxy.spec.proxy_spec import FaultSpec, ProxySpec
from tests.support.fakes.fake_data_plane import FakeDataPlane
from tests.support.proxy.process_driver import ProxyProcessDriver, boot_time, listener
from tests.support.waiting import until

pytestmark = pytest.mark.usefixtures("forked_proxies")


@dataclass
class Subject:
    proxy: ProxyControl
    traffic: Callable[[str], Awaitable[None]]
    """Sends one request through the proxy `web`, which has the fault with the given key."""


@pytest.fixture(params=["twin", "process"])
async def subject(request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[Subject]:
    if request.param == "twin":
        fake = FakeDataPlane(SystemClock())
        sock = listener()
        await fake.add_proxy(ProxySpec("web", "127.0.0.1:1", "127.0.0.1:2"), sock)

        async def touch(run: str) -> None:
            fake.touch(run)

        yield Subject(fake, touch)
        sock.close()
        return
    process = ProxySupervisor(tmp_path / "proxy.sock", SystemClock())
    await process.start()
    async with ProxyProcessDriver.open(process) as driver:

        async def send(run: str) -> None:
            await driver.get()

        yield Subject(process, send)
    await process.stop()


async def inject(subject: Subject, run: str = "r@web", proxy: str = "web", lease: float = 60.0) -> None:
    await subject.proxy.inject(FaultSpec(run, "http_error", proxy, {"statusCode": 503}, 1, boot_time() + lease))


async def test_a_fault_counts_until_it_is_forgotten(subject: Subject) -> None:
    assert subject.proxy.ready
    await inject(subject)
    await inject(subject)
    await subject.traffic("r@web")
    assert (await subject.proxy.effects())["r@web"]["affected"] == 1
    assert await subject.proxy.types_and_proxies() == {"r@web": ("http_error", "web")}
    for _ in range(2):
        assert (await subject.proxy.revert("r@web"))["affected"] == 1
    assert await subject.proxy.types_and_proxies() == {}
    await subject.traffic("r@web")
    assert (await subject.proxy.effects())["r@web"]["affected"] == 1
    for _ in range(2):
        await subject.proxy.forget("r@web")
    assert await subject.proxy.effects() == {}


async def test_a_fault_keeps_its_counters_when_it_is_replaced(subject: Subject) -> None:
    await inject(subject)
    await subject.traffic("r@web")
    await subject.proxy.inject(FaultSpec("r@web", "http_abort", "web", {}, 2, boot_time() + 60))
    assert await subject.proxy.types_and_proxies() == {"r@web": ("http_abort", "web")}
    assert (await subject.proxy.effects())["r@web"]["affected"] == 1
    assert (await subject.proxy.revert("r@web"))["affected"] == 1
    assert await subject.proxy.types_and_proxies() == {}


async def test_reverting_an_unknown_fault_returns_no_effect(subject: Subject) -> None:
    assert await subject.proxy.revert("never@web") == {}
    await subject.proxy.forget("never@web")


async def test_an_expired_lease_or_unknown_proxy_is_refused(subject: Subject) -> None:
    with pytest.raises(RaftchaosError):
        await inject(subject, lease=-1)
    with pytest.raises(RaftchaosError):
        await inject(subject, proxy="nowhere")
    await subject.traffic("r@web")
    assert (await subject.proxy.revert("r@web")).get("affected", 0) == 0


async def test_an_expired_lease_ends_its_faults(subject: Subject) -> None:
    lease = 0.05
    while True:
        try:
            await inject(subject, lease=lease)
            break
        except RaftchaosError:  # The lease has ended on the way to the proxy.
            lease *= 2
    end = boot_time() + lease
    await until(lambda: boot_time() > end)
    subject.proxy.set_lease(boot_time() + 60)
    await subject.traffic("r@web")
    assert (await subject.proxy.effects())["r@web"]["affected"] == 0
    await inject(subject, "later@web")
    await subject.traffic("later@web")
    assert (await subject.proxy.revert("later@web"))["affected"] == 1


async def test_removing_a_proxy_is_idempotent(subject: Subject) -> None:
    assert "web" in await subject.proxy.stats()
    for _ in range(2):
        await subject.proxy.remove_proxy("web")
    assert "web" not in await subject.proxy.stats()
    with pytest.raises(RaftchaosError):
        await inject(subject)
