"""Do optional work that may hang, such as asking a name server or listing a network file system."""

import queue
import threading
import time
from collections.abc import Callable, Hashable, Iterable


def map_within[K: Hashable, V](
    seconds: float, function: Callable[[K], V], keys: Iterable[K], *, thread_count: int = 1
) -> dict[K, V]:
    """Return the result of a function for each key, without those that were not ready in time.

    The threads are daemons, because those of an executor would keep the peer from exiting while they hang.
    """
    deadline = time.monotonic() + seconds
    pending = queue.SimpleQueue[K]()
    for key in keys:
        pending.put(key)
    results: dict[K, V] = {}

    def work() -> None:
        while time.monotonic() < deadline:
            try:
                key = pending.get_nowait()
            except queue.Empty:
                return
            results[key] = function(key)

    threads = [threading.Thread(target=work, daemon=True) for _ in range(min(thread_count, pending.qsize()))]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(max(0.0, deadline - time.monotonic()))
    return results.copy()
