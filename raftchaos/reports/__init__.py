"""What the reports of experiments and those of scans share.

- `text` formats numbers, durations and times.
- `fixes` says how to fix each kind of weakness of a service.
"""
