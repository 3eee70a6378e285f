"""Network helpers that know nothing of experiments.

- `address` parses addresses, `own_addresses` recognizes a peer's own, and `well_known_services` common servers.
- `socket_table` reads the sockets of a network namespace, each with its `tcp_address`.
- `http_client` and `blocking_http` are HTTP clients, and `forward_proxy` supports the proxies of company networks.
- `client_tls` creates the TLS contexts of all clients.
- `kubernetes` and `container_engine` call the APIs of Kubernetes and of Docker or Podman.
- `nat` has the rules that divert outbound connections, and `netlink_codec` the messages of the kernel's netlink.
- `moved_addresses` has the addresses that a fault gives to a dependency, which the `service` probe must recognize.
- `tcp_reset` has the socket option that aborts a connection.
- `sse` encodes and decodes server-sent events.
"""
