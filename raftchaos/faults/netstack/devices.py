"""The constants of network devices that `tun` shares with the process that delays packets."""

from typing import Final

DEVICE_QUEUE_PACKETS: Final = 10_000
"""The packets that a TUN device keeps while its reader waits for a processor."""
LOOPBACK: Final = "lo"
