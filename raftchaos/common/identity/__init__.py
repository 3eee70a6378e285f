"""Certificates, keys, tokens and TLS: how peers and callers prove who they are.

Each cluster of peers has a certificate authority (CA). The CA signs a certificate for each peer, and for any caller
that requests one. The *subject* of a certificate consists of the cluster and the holder's role and name. A new peer
presents a join token to obtain its certificate.

Callers authenticate with an API token or a certificate, or by connecting to the peer's Unix socket. This package has no
access to the cluster's state. `DESIGN.md` explains the security model.

- `certificates` creates keys and CAs and signs certificates, and `subjects` parses certificate subjects.
- `keystore` stores a peer's keys, and `private_files` checks the permissions of secret files.
- `tokens` creates and verifies tokens, and `joining` fetches the CA certificate that a join token identifies.
- `tls` builds the TLS contexts, and `tls_listener` accepts connections, limiting the number and duration of handshakes.
- `unix_socket` locates the API sockets of local peers, and `local_data_dirs` their data directories.
- `usage_lock` counts the users of a temporary peer, and tracks the owners of its tasks.
- `callers` identifies who sent a command, `roles` what they may do, and `impersonation` on whose behalf they act.
- `access_review` asks Kubernetes whether such a user may run experiments in a namespace.
- `service_accounts` reads the credentials with which a pod in Kubernetes authenticates.
- `kubernetes_login` defines how a person does so with a kubeconfig.
- `address_book` stores how to reach the other members.
"""
