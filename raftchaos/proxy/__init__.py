"""The data plane: a separate process that relays the traffic of a node's proxies and injects faults into it.

The design is sans-I/O (https://sans-io.readthedocs.io): the code that parses protocols and decides about faults has no
socket, no clock and no random generator. Five concepts explain most of the package:

**Proxy** (`raftchaos.proxy.runtime.proxy`). A listening socket, the upstream server to which it forwards, and the open
connections between them. Each connection owns two sockets and one engine.

**Engine** (`raftchaos.proxy.engine.engine`). The state machine of one connection. It receives events, such as "data has
arrived", and returns commands, such as "send these bytes" or "wake me at this time". The connection executes them.

**Protocol filter** (`raftchaos.proxy.protocols.base`). The part of an engine that parses one protocol, such as HTTP/2
or Redis, so that a fault can act on whole messages. The term comes from Envoy.

**Fault** and **toxic** (`raftchaos.proxy.engine.toxic`). A fault is injected into a proxy, and attaches one toxic to
each connection that it selects. The engine calls the toxic's hooks, which delay, change, answer or drop traffic. The
term comes from toxiproxy.

**Lease** (`raftchaos.proxy.runtime.fault_table`). The time until which faults may stay active. The main process keeps
extending it through the control socket. When it expires, the data plane reverts the faults by itself and continues to
relay.

The subpackages are `control` (the control socket and supervision), `runtime` (sockets and timers), `engine`,
`protocols`, `tls`, `faults`, `explore` and `stats`. DESIGN.md gives the reasons for the design.

This module imports nothing, so that other processes can use the control protocol without loading the data plane.
"""
