"""The socket option with which a connection is aborted."""

import struct
from typing import Final

LINGER_RESET: Final = struct.pack("ii", 1, 0)
"""The SO_LINGER value that makes closing a socket send a TCP reset."""
