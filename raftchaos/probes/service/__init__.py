"""The part of the `service` probe that reads packets. It runs in a sandboxed process, one for each watched instance.

- `packets` decodes the copies of TCP segments that the kernel delivers.
- `traffic` follows the connections, and counts their messages. It gives each connection of a client to a `reader`,
  which `recognition` chooses.
- `http1` reads HTTP/1, and `responses` tells whether its answers are complete.
- `http2` reads HTTP/2, with `frames`, `header_table` and `grpc_calls`.
- `turns` times the exchanges of any other protocol, and those under TLS.
- `calls` tells which of the instance's own calls to its dependency get a reply.
- `ledger` counts the requests that the readers find, and `routes` names them.
- `ipc` has the messages between the process and the peer, and `__main__` is its entry point.

`raftchaos.faults.observation` holds the part that needs privileges, and starts this one.
"""
