"""Scan recordings: the files in which `raftchaos scan --record` keeps what a scan has observed.

Checks are pure functions of histories and knowledge. A recording has both, so the checks can judge a scan again without
its service, also after their rules have changed. etcd's robustness tests keep their histories for the same purpose.

`entries` defines the content, `encoding` turns it into plain data without secrets, and `files` stores that.
"""
