"""Onboarding of new users: the logic behind `raftchaos init` and `raftchaos doctor`.

`init` starts from the user's *service*, the program under test. It discovers the service's *dependencies*, such as
databases and other services. It then plans a peer with a proxy in front of each dependency, and
generates the first experiments. `doctor` runs *preflight checks*, which show whether a peer can run on this machine and
which faults it could inject. Prompts and terminal output belong to the parent package.

- `service` parses the service's address and checks how it responds.
- `http_request` defines a request as the user supplies it.
- `application` tries the requests with the client in `browser`, and generates the Application document.
- `login` finds out how to log in. `correlation` and `html_forms` find the CSRF tokens that a form needs.
- `credentials` moves passwords and tokens out of the document, into the peer's secrets.
- `ports` lists the ports that are in use on this machine.
- `clusters` detects the dependencies that redirect their clients to other servers, such as Kafka.
- `experiments` assigns names and ports to the proxies, and generates the experiments.
- `peer` assembles the configuration of the first peer.
- `preflight` holds the checks of `doctor`.
"""
