"""The network transport for Raft. Each pair of peers exchanges length-prefixed msgpack frames over TCP or TLS.

`tcp` manages the connections, `connection` splits the bytes of one connection into frames, `handshake` defines how a
peer identifies itself, and `messages` lists the messages that a peer may send afterward.
"""
