"""The certificates and tokens of a running peer.

Peers authenticate each other with mutual TLS. By default the cluster has its own certificate authority (CA), whose key
is held only by the voting peers. Alternatively the user supplies certificates from an external CA, or disables TLS with
`--insecure`.

- `identity` holds this peer's key, certificate and trusted CAs.
- `cert_rotation` renews the certificate, distributes CA keys, and completes the rotation of a CA.
- `access` issues tokens and certificates for the API.

The cryptographic primitives are in `raftchaos.common.identity`.
"""
