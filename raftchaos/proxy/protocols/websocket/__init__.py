"""WebSocket (RFC 6455).

`codec` finds the boundaries of frames and messages, and `filter` lets toxics act on them after an HTTP/1.1 upgrade.
"""
