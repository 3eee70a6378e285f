"""Render a `ScanReport` as `html`, `markdown`, `junit` or `sarif`. These formats know no check.

The names of requests, calls and dependencies come from the scanned service, so every format escapes them.
"""
