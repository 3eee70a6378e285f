"""The Raft port: one TCP or TLS connection between two peers, carrying length-prefixed msgpack frames.

`tcp` manages the connections, `connection` frames the bytes of one, `handshake` defines how a peer identifies itself,
and `messages` lists everything that it may send afterwards.
"""
