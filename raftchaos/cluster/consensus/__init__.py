"""The replicated log, built from the Raft library PySyncObj, durable storage and an authenticated network.

Other packages use only one class, `replica.Replica`. Most terms come from the Raft paper (Ongaro and Ousterhout, 2014)
and from Ongaro's dissertation ("Consensus: Bridging Theory and Practice", 2014):

- A *voter* elects leaders and counts towards majorities. An *observer* receives the log but does not vote; PySyncObj
  calls it a read-only node. A *learner* is a peer that is catching up in order to become a member.
- The *configuration* lists the voters and observers. The newest configuration in the log applies, committed or not.
- The *journal* holds the log, the latest snapshot and the *hard state* (term and vote). An entry is *stable* once it
  has been synced to this peer's disk.
- A *correction* checks or rewrites one of PySyncObj's messages to enforce a Raft rule that the library would break.
- A voter is *recovering* after its files were restored from a backup. Such a voter may have forgotten its votes and
  acknowledgments, so it neither votes nor counts towards a majority until it has caught up.

`pysyncobj_adapter` is the only module that uses the library's private names. The subpackage `raft` drives the library
and contains the corrections. `storage` implements the journal, and `transport` implements the network. The other
modules implement the methods of `Replica`. DESIGN.md describes the design and its guarantees.
"""

import socket
from _socket import inet_ntop

import pysyncobj  # noqa: F401

# Importing PySyncObj replaces `socket.inet_ntop` with a version that works only on Windows. Restore the original.
socket.inet_ntop = inet_ntop
