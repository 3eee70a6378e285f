"""Certificates, keys, tokens and TLS: how peers and callers prove who they are.

A *caller* is an API client. Each cluster of peers has a certificate authority (CA). The CA signs a certificate for each
peer, and for any caller that requests one. The *subject* of a certificate consists of the cluster and the holder's role
and name. A new peer presents a *join token* to obtain its certificate.

Callers authenticate with an *API token* or a certificate, or by connecting to the peer's Unix socket. This package has
no access to the cluster's state. `DESIGN.md` explains the security model.

The identity of peers and callers:

- `certificates` creates keys and CAs and signs certificates, and `subjects` parses certificate subjects.
- `keystore` stores a peer's keys, and `private_files` checks the permissions of secret files.
- `tokens` creates and verifies tokens, and `joining` fetches the CA certificate that a join token identifies.
- `tls` builds the TLS contexts, and `tls_listener` accepts connections, limiting the number and duration of handshakes.
- `unix_socket` locates the API sockets of local peers.
- `usage_lock` counts the users of a temporary peer, and tracks the owners of its tasks.
- `temporary_peer` takes the locks for starting or joining such a peer.

TLS interception by the proxies that inject faults:

- `tls_termination` terminates the client's TLS, and `tls_upstream` connects to the real service.
- `mitm_ca` creates the certificates with which a proxy impersonates a service.
- `database_tls` recognizes the database servers whose TLS a proxy can terminate without being asked to.
- `pod_certificates` passes those certificates from a Kubernetes pod to the peer.
"""
