"""Render a `ScanReport` as `html`, `markdown` or `junit`. These formats know no check, so a peer can serve them.

The names of requests, calls and dependencies come from the scanned service, so every format escapes them.
"""
