"""WebSocket (RFC 6455).

`filter` lets toxics act on messages after an HTTP/1.1 upgrade. `raftchaos.proxy.wire.websocket` finds their boundaries.
"""
