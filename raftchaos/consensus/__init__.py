"""The replicated log, behind one class: `replica.Replica`. DESIGN.md beside this file has its contract."""

import socket
from _socket import inet_ntop

import pysyncobj  # noqa: F401 - it replaces socket.inet_ntop by one that works on Windows only

socket.inet_ntop = inet_ntop
