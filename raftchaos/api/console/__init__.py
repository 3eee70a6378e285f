"""The web console: a single-page application, and the local server behind `raftchaos console`.

Every peer serves the page at `/`, where users sign in with a token. The command `raftchaos console` starts a local
server that serves the same page on the loopback interface. This server relays the page's API requests to a peer, using
the same credentials as the other `raftchaos` commands. If that peer fails, the server switches to another one.

Because this local server acts with the user's credentials, it must admit only the user's own browser. It prints a
*link* with a single-use code, which the page exchanges for a *session secret*. The server also checks that each
connection comes from a process of the same OS user.

- `server` serves the page and relays its requests.
- `sessions` manages links and session secrets, and identifies the OS user behind a connection.
- `source/` contains the page's JavaScript, and `static/` contains the built files.

DESIGN.md explains the design of the page.
"""
