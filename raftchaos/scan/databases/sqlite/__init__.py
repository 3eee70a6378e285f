"""SQLite as a dependency. No proxy sees it, so the scan follows its locks, and reads what each transaction has changed.

- `session` adds the transactions to the trace, and takes the faults that are meant for them.
- `database` follows the transactions of one file, and `faults` decides which of them are held or fail.
- `writers` recognizes the threads that only write in the background.
- `reading` reads the rows, and `writes` turns their changes into calls.

`raftchaos.capture.sqlite_locks` reports the locks, and `raftchaos.scan.planning.sqlite` adapts the trials.
"""
