"""The oracle of all trials that send more than one request: a run must have the effect of a serial one.

**The model** is the service itself, since the scan knows neither the schema nor the purpose of a request. A *run* is
what one trial has sent and stored. An *order* is a sequence of requests that the scan has sent without faults, one
after the other, and several times. A *quantity* is one part of a run's effect: the rows of a table, a column, or the
calls or messages of one name. An order specifies a quantity only if all of its runs agree on it, which leaves out IDs,
times and most background work. The orders that a run may match are its *baseline*:

| the requests | the orders |
|---|---|
| two different ones, A and B | AB and BA |
| the same one, sent by two users | AB alone, since BA is its mirror image |
| two copies of one, as in a race, a retry or a redelivery | AA and A alone, since a copy may fail or be recognized |

**The invariant:** once the requests have ended, there is one order such that each quantity of their *work* has the
*final* value that this order *determines*. That is final-state serializability (Papadimitriou, 1979), applied to whole
requests.

An *anomaly* is a difference from the orders. It violates the invariant only if three premises hold, and each exception
of the oracle says that one of them may not. The anomaly is then *doubtful*, and gives only a note. It gives a
suspicion if the evidence cannot tell a sequence from a running balance.

| the premise | it may not hold for |
|---|---|
| The quantity is the requests' work. | what counts their attempts: a log, a queue, a sequence, or a rate limit |
| Its value is final. | what a job or a later step completes, a refunded charge, or a pending row |
| The order determines that value. | what a request has observed of its own attempt, such as a concurrent request |

Nothing is compared that the trace does not show, such as the rows that a foreign key may have removed. An exception
needs a scan recording in which a sound service would get a finding without it. Read the modules in this order:

- `anomalies` defines the result.
- `runs` attributes the calls of a trial to its requests, and adds up their writes to a `totals.TotalEffect`.
  `repeated_updates` completes those of SQLite.
- `baselines` has the orders, and selects the quantities that are compared.
- `comparison` has the algorithm.
- `counts` and `values` have its rules for one quantity, and `row_updates` groups the updates for the latter.
- `readings` has the same rules for the rows that were read, and `row_judge` weighs those against the statements.
- `premises` checks the three premises.
- `single_send` applies `readings` to a trial with only one request, whose single order is that of the normal sends.
"""
