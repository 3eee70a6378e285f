"""Builds the data directory of a peer that is not running.

- `offline` writes backups, and restores a lost cluster from one or from the data of a stopped peer.
- `initial_state` removes from a backup whatever is tied to the old cluster's nodes.
- `earlier_release` converts the directory of a release before 0.4.0.
- `rollback` returns a directory to the release before an upgrade, and `lost_safeguards` finds what that allows again.
"""
