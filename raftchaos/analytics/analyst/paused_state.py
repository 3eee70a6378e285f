"""Carries what an analyst has learned, apart from its recording, over a pause to the next process.

The main process holds the state in memory as opaque bytes, and hands it only to its own child. The state is never
stored, so it needs no stable format: after a restart of the peer, or a crash of the analyst, it is learned again.

The state takes about 30 KiB. From it, a new process needs 0.2 s of CPU time to assess the readings. A fit takes 1.5 s,
of which the import of statsmodels takes 1 s.
"""

import io
import logging
import pickle
import zlib
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field

from raftchaos.analytics.analyst.insight_updater import InsightUpdater
from raftchaos.analytics.engine import AdvancedAnalyticsEngine
from raftchaos.analytics.recording.proxies import ProxyDirectory
from raftchaos.analytics.recording.store import ChaosAnalytics
from raftchaos.common.counters.histogram import LogHistogram

log = logging.getLogger("raftchaos.analytics")


@dataclass(kw_only=True)
class AnalystState:
    """The models, detectors and counters of an analyst."""

    engine: AdvancedAnalyticsEngine
    insight_updater: InsightUpdater
    proxy_directory: ProxyDirectory
    """The one part of the recording that its file lacks and that cannot wait for the next traffic."""
    started_at: float
    """When the counting began, in seconds since the epoch."""
    last_reading_at: float | None = None
    counted_ids: set[str] | None
    """The IDs of the engine's incidents that have been counted, or None until an inherited recording is analyzed."""
    inherited_drops: Mapping[str, int]
    """The events that the recording had dropped when the counting began, by reason."""
    anomaly_counts: Counter[tuple[str, str, bool]] = field(default_factory=Counter)
    """The number of incidents for each (type, severity label, whether the anomaly is expected)."""
    detection_delays: LogHistogram = field(default_factory=LogHistogram)
    """The delays, in milliseconds, from the start of a fault to the detection of its anomaly."""


def encode_state(state: AnalystState) -> bytes:
    """Return the state without the recording to which it refers."""

    class Pickler(pickle.Pickler):
        def persistent_id(self, value: object) -> str | None:
            return "recording" if value is state.engine.analytics else None

    buffer = io.BytesIO()
    Pickler(buffer).dump(state)
    return zlib.compress(buffer.getvalue(), level=1)


def decode_state(data: bytes, recording: ChaosAnalytics) -> AnalystState | None:
    """Return the state, connected to the reloaded `recording`, or None if this version of the program cannot use it."""

    class Unpickler(pickle.Unpickler):
        def persistent_load(self, _: object) -> ChaosAnalytics:
            return recording

    try:
        state: AnalystState = Unpickler(io.BytesIO(zlib.decompress(data))).load()
    except (pickle.UnpicklingError, zlib.error, AttributeError, ImportError, TypeError) as error:
        log.warning("the models are fitted again, since the program has changed during the pause: %r", error)
        return None
    return state
