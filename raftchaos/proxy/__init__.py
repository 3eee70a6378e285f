"""The data plane: a separate process that relays the traffic of a node's proxies and injects faults into that traffic.

The design is sans-I/O (https://sans-io.readthedocs.io): the code that parses protocols and applies faults has no
socket, no clock and no random generator. These concepts explain most of the package:

**Proxy** (`raftchaos.proxy.runtime.proxy`). A listening socket, the upstream server to which it forwards, and the open
connections between clients and that server. Each connection owns two sockets and one engine.

**Engine** (`raftchaos.proxy.engine.engine`). The state machine of one connection. It receives events, such as "data has
arrived", and returns commands, such as "send these bytes" or "wake me at this time". The connection executes the
commands.

**Protocol filter** (`raftchaos.proxy.protocols.base`). The part of an engine that parses one protocol, such as HTTP/2
or Redis, so that a fault can act on whole messages. The term comes from Envoy.

**Fault** and **toxic** (`raftchaos.proxy.toxics.toxic`). A fault is a failure, such as latency, that is injected
into a proxy. A toxic is the state and behavior of one fault on one connection. The engine calls the toxic's hooks,
which delay, change, answer or drop traffic. The term "toxic" comes from toxiproxy.

**Call** (`raftchaos.proxy.calls`). One request with its reply, in any protocol. Protocol filters report calls, so that
any fault can be limited to one of them and a scan can record them.

**Lease** (`raftchaos.proxy.runtime.fault_table`). The time until which faults may stay active. The node's main process
keeps extending the lease through the control socket. When the lease expires, the data plane reverts the faults by
itself and continues to relay traffic.

The layers, from the top. Each imports only from those below it:

- `control` has the control socket, and the supervision of the process.
- `runtime` has the sockets and timers, and `tls` the handshakes on those sockets.
- `engine` is the state machine of a connection.
- `faults` implements the fault types.
- `protocols` has the protocol filters.
- `toxics` defines the hooks that faults implement and filters call, and the pipeline that delays bytes.
- `measurement` counts the traffic, and what faults did to it.
- `calls` describes and selects calls.
- `wire` parses HTTP, WebSocket frames and the TLS ClientHello.
- `commands` defines the two directions of a connection, and what an engine may ask of its sockets.
- `catalog` declares the fault types, `spec` holds what is asked for, and `results` what came out.

DESIGN.md gives the reasons for the design.

This module imports nothing, so that other processes can import `raftchaos.proxy.control` without loading the rest of
the package.
"""
