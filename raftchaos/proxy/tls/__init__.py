"""The proxy's handling of TLS handshakes with clients and upstream servers.

- `sni` reads the server name and a fingerprint from a ClientHello, and relays connections without decrypting them.
- `pinning` remembers the clients that reject the proxy's certificate.
- `alpn` negotiates the HTTP version with an upstream server.
- `starttls` terminates or refuses TLS that is negotiated inside PostgreSQL's or MySQL's protocol.
- `mysql_upstream` encrypts such a connection again on its way to a MySQL server.
"""
