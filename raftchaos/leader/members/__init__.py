"""Changes to the cluster's members. Any peer accepts a request for one, and the leader carries it out.

- `admission` answers the request of a joining peer.
- `membership` adds and removes members, one at a time.
- `autopilot` replaces voters and removes failed nodes, after `member_polls` has asked the members how they are.
"""
