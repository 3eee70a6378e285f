"""Learns an application's requests, and writes the first files of a project: what every form of `raftchaos init` needs.

Prompts and terminal output belong to `raftchaos.cli.init`, and the cells of running services to `raftchaos.suites`.

- `service` parses the service's address and checks how it responds.
- `http_request` defines a request as the user supplies it.
- `application` tries the requests with the client in `browser`, and generates the Application document.
- `application_options` reads the options of an earlier `init` back from that document.
- `login` finds out how to log in. `correlation` and `html_forms` find the CSRF tokens that a form needs.
- `credentials` moves passwords and tokens out of the document, into the peer's secrets.
- `experiments` generates the experiments after a scan.
- `project_files` writes the files without losing the user's edits.
"""
