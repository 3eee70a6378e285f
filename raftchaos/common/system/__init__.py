"""Access to the operating system.

- `clock`, `files`, `logs` and `threads` provide clocks, durable writes, logging, and threads for blocking calls.
- `syscalls` has Linux system calls, and `portability` the fallbacks for other systems.
- `users` creates sockets that belong to another user.
- `runtime_directory` locates the private directory for a user's sockets.
"""
