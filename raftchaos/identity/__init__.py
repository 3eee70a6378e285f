"""Certificates, keys, tokens and TLS: how peers and callers prove who they are.

Each cluster has a certificate authority (CA). The CA signs a certificate for each peer, and for any *caller* (API
client) that wants one. The *subject* of a certificate names the cluster, the role and the holder. A new peer gets its
certificate with a *join token*.

Callers authenticate with an *API token* or a certificate, or by connecting to the peer's Unix socket. This package has
no access to the cluster's state; `DESIGN.md` explains the security model.

The identity of peers and callers:

- `certificates` creates keys and CAs and signs certificates, and `subjects` parses their subjects.
- `keystore` stores a peer's keys, and `private_files` checks the permissions of secret files.
- `tokens` creates and verifies tokens, and `joining` fetches the CA that a join token pins.
- `tls` builds the TLS contexts, and `tls_listener` accepts connections with bounded handshakes.
- `unix_socket` locates the API sockets of local peers.

TLS interception by proxies:

- `tls_termination` terminates the client's TLS, and `tls_upstream` connects to the real service.
- `mitm_ca` creates the certificates with which a proxy impersonates a service.
- `pod_certificates` passes those certificates from a Kubernetes pod to the peer.
"""
