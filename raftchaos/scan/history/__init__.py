"""The events of a trial, as data for checks to judge. Nothing here performs I/O.

- `requests` has the history of a request, `jobs` that of a worker's trial, and `deployments` those of starts and stops.
- `deviations` has the ways in which a service still differs from a normal run afterwards.
- `writes` derives from the calls of a history which writes took effect.
- `classifier` tells the writes of data from those of logs and the like, and `sequences` finds counters with gaps.
- `effects` compares them with those of a normal run, and `later_work` counts those that follow a response.
- `effect_comparison` finds the writes that one send under faults has lost or repeated.
- `serializability` compares the `totals` of a race, a retry or a redelivery with those of serial runs.
- `repairs` finds the differences that the later steps of a flow correct.
- `stale_reads` finds the reads on which a race has relied, and `conflicts` the calls by which a pair has collided.
"""
