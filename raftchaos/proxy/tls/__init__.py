"""The proxy's handling of TLS handshakes with clients and upstream servers.

- `sni` peeks at the ClientHello on a socket, and relays connections without decrypting them.
- `pinning` remembers the clients that reject the proxy's certificate.
- `alpn` negotiates the HTTP version with an upstream server.
- `starttls` terminates or refuses TLS that is negotiated inside PostgreSQL's or MySQL's protocol, or SMTP.
- `plain_login` notices that a client or its server insists on the TLS that was refused.
- `starttls_upstream` encrypts such a connection again on its way to a MySQL or SMTP server.
- `termination` terminates the client's TLS, and `upstream` connects to the real service.
- `mitm_ca` creates the certificates with which a proxy impersonates a service, and `pod_certificates` handles a pod's.
- `database_tls` recognizes the database and mail servers whose TLS a proxy can terminate without being asked to.
"""
