"""HTTP/2 (RFC 9113) and gRPC.

- `filter` tracks the streams of a connection, and applies the actions that faults take on them.
- `bridge` connects HTTP/1.1 clients to a server that speaks only HTTP/2. It is the only module here that does I/O.

`raftchaos.proxy.wire.http2` has the codec, and `raftchaos.proxy.toxics.http2_stream` the state of one stream.
"""
