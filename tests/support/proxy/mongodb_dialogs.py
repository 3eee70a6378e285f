"""Dialogs in MongoDB for a proxy's engine, which the tests of its faults and of a scan's recorder share."""

from raftchaos.proxy.toxics.toxic import TrafficFault
from tests.support.protocols.mongodb_wire import message, reply
from tests.support.proxy.engine_driver import EngineDriver

VERSION = {"processId": 1, "counter": 6}
PRIMARY = {"topologyVersion": VERSION, "hosts": ["a:1"], "setName": "rs", "isWritablePrimary": True, "ok": 1.0}
INSERT = {"insert": "orders", "lsid": {"id": 1}, "txnNumber": 1}
STREAM_REQUEST = message({"hello": 1, "maxAwaitTimeMS": 10_000}, flags=1 << 16)


def connect(*faults: TrafficFault) -> EngineDriver:
    """Return a connection after its handshake."""
    driver = EngineDriver(faults)
    driver.client(message({"hello": 1}))
    driver.service(reply(PRIMARY))
    driver.sent = [b"", b""]
    return driver
