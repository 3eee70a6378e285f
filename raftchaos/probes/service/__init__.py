"""The part of the `service` probe that reads packets. It runs in a sandboxed process, one for each watched instance.

- `packets` decodes the copies of TCP segments that the kernel delivers.
- `traffic` follows the connections, and counts their messages and HTTP requests. `routes` names those requests,
  and `responses` tells whether their answers are complete.
- `ipc` has the messages between the process and the peer, and `__main__` is its entry point.

`raftchaos.faults.observation` holds the part that needs privileges, and starts this one.
"""
