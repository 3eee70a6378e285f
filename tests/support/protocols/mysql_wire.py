"""Packets of MySQL's client/server protocol."""

from tests.support.proxy.engine_driver import EngineDriver, fault

MYSQL_GREETING = b"\x0a10.11.19-MariaDB\0" + bytes(13) + b"\xff\xff" + bytes(3) + b"\xff\xff" + bytes(20)
"""The greeting of a server that has all capabilities."""
CLIENT_PROTOCOL_41 = 0x200


def mysql_packet(number: int, body: bytes) -> bytes:
    """Return a packet with this sequence number and payload."""
    return len(body).to_bytes(3, "little") + bytes([number]) + body


def mysql_connection(*faults: str, capabilities: int = 0) -> EngineDriver:
    """Return a driver with these faults whose client has completed the handshake."""
    driver = EngineDriver([fault(name) for name in faults])
    driver.service(mysql_packet(0, MYSQL_GREETING))
    driver.client(mysql_packet(1, (capabilities | CLIENT_PROTOCOL_41).to_bytes(4, "little") + b"shop"))
    driver.service(mysql_packet(2, b"\0\0\0\2\0\0\0"))
    return driver
