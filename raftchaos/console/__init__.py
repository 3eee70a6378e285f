"""The web console: a single-page application, and the local server behind `raftchaos console`.

Every *peer* (a running `raftchaos peer`) serves the page at `/`, where users sign in with a token. `raftchaos console`
serves the same page on the loopback interface. It relays the page's API requests with the credentials of the command
line, and fails over between peers.

Because this local server acts with the user's credentials, it must admit only the user's own browser. It prints a
*link* with a single-use code, which the page exchanges for a *session secret*. The server also checks that each
connection comes from a process of the same user.

- `server` serves the page and relays its requests.
- `sessions` manages links and session secrets, and identifies the user of a connection.
- `source/` contains the page's JavaScript, and `static/` the built files.

DESIGN.md explains the design of the page.
"""
