"""Imports PySyncObj, and undoes what that import breaks. All other modules take the library's names from here."""

import socket
from _socket import inet_ntop

from pysyncobj import SyncObj, SyncObjConf, SyncObjConsumer, replicated, syncobj
from pysyncobj.journal import Journal
from pysyncobj.node import Node
from pysyncobj.transport import Transport

__all__ = ["Journal", "Node", "SyncObj", "SyncObjConf", "SyncObjConsumer", "Transport", "replicated", "syncobj"]

# PySyncObj 0.3.17 replaces `socket.inet_ntop` with a version that works only on Windows, and does so on Linux too.
# Every library that formats an address would then fail, as psutil does when it lists connections.
socket.inet_ntop = inet_ntop
