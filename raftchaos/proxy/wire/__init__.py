"""The wire formats of HTTP, WebSocket and the TLS handshake, which several layers of the proxy read.

These modules turn bytes into values and back. They know nothing of calls, faults or sockets. The codec of a database or
a broker is beside its filter in `raftchaos.proxy.protocols`, since no lower layer needs it.

- `http1` parses the heads of HTTP/1.1 messages, and finds the ends of their bodies.
- `http1_edits` changes such a message in transit, and `content_coding` decompresses its body for that.
- `http2` parses and encodes frames and HPACK header blocks.
- `websocket` finds the boundaries of frames and messages.
- `client_hello` reads the server name and a fingerprint from the first message of a TLS handshake.
"""
