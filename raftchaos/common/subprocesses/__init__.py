"""Starting, supervising and confining child processes.

A peer often runs as root, so this package controls which code its children run and which privileges they keep. All
processes are started through `spawn`, which trusts a program only if no other user can replace it. A process that
handles untrusted input, such as responses from the services under test, also confines itself in a *sandbox*.

Modules:

- `spawn` starts processes with a safe search path, environment and working directory.
- `child` supervises a long-running helper process and restarts it when it fails.
- `sandbox` drops privileges and applies Landlock and resource limits.
- `seccomp` builds the sandbox's allowlist of system calls.
- `plugin_files` checks that the executable of a plug-in is safe to run.
- `trust_stores` makes a command trust the certificates of proxies, for `raftchaos exec` and `raftchaos scan`.
- `host_override` runs a command with its own `/etc/hosts`, where its connections cannot be captured.
- `mount_watch` kills that command if it loses the file.
- `ports` chooses loopback ports for servers that start as child processes.
"""
