"""HTTP/2 (RFC 9113) and gRPC.

- `codec` parses and encodes frames and HPACK header blocks.
- `stream` holds the state of one stream, and the action that a fault takes on it.
- `filter` tracks the streams of a connection, and applies those actions.
- `bridge` connects HTTP/1.1 clients to a server that speaks only HTTP/2. It is the only module here that does I/O.
"""
