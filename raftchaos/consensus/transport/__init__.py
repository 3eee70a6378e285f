"""The Raft port: one TCP or TLS connection between two peers, carrying length-prefixed msgpack frames.

`tcp` manages the connections, `connection` splits the bytes of one connection into frames, `handshake` defines how a
peer identifies itself, and `messages` lists the messages that a peer may send afterward.
"""
