"""HTTP/1.1 (RFC 9112), the protocol that every connection is assumed to speak at first.

- `framing` splits both streams into messages, and pairs each request with its response in an `Exchange`.
- `tracker` records statistics while bytes are relayed unchanged, and hands other protocols to their filters.
- `filter` extends the tracker so that toxics can reply to requests and edit messages.
- `events` finds the boundaries of server-sent events and JSON lines.

`raftchaos.proxy.wire.http1` parses the messages, and `raftchaos.proxy.wire.http1_edits` applies the edits.

HTTP/1.1 hosts the other protocol filters instead of being one, which saves a call on its fast paths.
"""
