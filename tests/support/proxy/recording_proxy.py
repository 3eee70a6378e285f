"""A proxy that records the calls of real clients."""

import asyncio
import threading
from collections.abc import Callable, Coroutine
from typing import Any

from raftchaos.common.subprocesses.spawn import new_event_loop
from raftchaos.common.system.clock import SystemClock
from raftchaos.proxy.results.calls import Call, RecordedCalls
from raftchaos.proxy.runtime.data_plane import DataPlane
from raftchaos.proxy.spec.proxy_spec import ProxySpec
from raftchaos.proxy.toxics.toxic import TrafficFault
from raftchaos.scan.proxies.recorder import CallRecorder
from tests.support.proxy.process_driver import listener
from tests.support.waiting import finish_closing_after

TIMEOUT_SECONDS = 20


class RecordingProxy:
    """A real proxy that records its calls. It runs in a thread, so that tests can use blocking clients."""

    def __init__(self, upstream_port: int) -> None:
        self._loop = new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever)
        self._thread.start()
        self._recorder = CallRecorder("p", b"key")
        sock = listener()
        self.port = sock.getsockname()[1]
        self._data_plane = self._call(lambda: DataPlane(SystemClock()))
        self._run(
            self._data_plane.add_proxy(ProxySpec("p", f"127.0.0.1:{self.port}", f"127.0.0.1:{upstream_port}"), sock)
        )

    def _run[T](self, coroutine: Coroutine[Any, Any, T]) -> T:
        return asyncio.run_coroutine_threadsafe(coroutine, self._loop).result(TIMEOUT_SECONDS)

    def _call[T](self, function: Callable[[], T]) -> T:
        async def call() -> T:
            return function()

        return self._run(call())

    def record(self, *faults: TrafficFault) -> None:
        """Record calls from now on, with exactly these faults."""
        self._call(lambda: self._data_plane.proxies["p"].set_faults([self._recorder, *faults]))

    def take(self) -> RecordedCalls:
        return self._call(self._recorder.take)

    def calls(self) -> list[Call]:
        return sorted(self.take().calls, key=lambda call: call.id)

    def close(self) -> None:
        self._run(finish_closing_after(self._data_plane.stop()))
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join(TIMEOUT_SECONDS)
        self._loop.close()
