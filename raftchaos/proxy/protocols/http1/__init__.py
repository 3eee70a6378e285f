"""HTTP/1.1 (RFC 9112), the protocol that every connection is assumed to speak at first.

- `parser` parses message heads and finds the ends of bodies.
- `framing` splits both streams into messages, and pairs each request with its response in an `Exchange`.
- `tracker` records statistics while bytes are relayed unchanged, and hands other protocols to their filters.
- `filter` extends the tracker so that toxics can reply to requests and edit messages.
- `rewrite` applies those edits, `content_coding` decompresses bodies for them, and `events` finds the boundaries of
  server-sent events and JSON lines.

A *toxic* is the state and behavior of one fault on one connection.
"""
