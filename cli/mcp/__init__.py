"""A Model Context Protocol (MCP) server that lets AI assistants use raftchaos.

`raftchaos mcp` runs the server. Each *tool* is a function that an assistant can call. Tools reach the cluster through
the ordinary API client, so roles, limits and the audit trail apply as they do on the command line. The tools that
change the cluster (`run`, `cancel` and `halt`) exist only if the user allows them.

- `server` defines the tools. Their docstrings are the descriptions that the assistant reads.
- `scans` adds the tools for a project's saved scan, which need the same permission.
- `answers` defines the results of the tools. They are condensed versions of the API's responses.
"""
