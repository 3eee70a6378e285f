# The findings, suspicions and gaps of `raftchaos scan` that are known, and do not prevent a pass.
# Say why in each `reason`. `--update-accepted` keeps reasons, but not comments.
version: 1
accepted:
- fingerprint: duplicate_write:localhost:34477:POST /charges
  description: After a lost reply from localhost:34477, POST /checkout sent POST /charges twice, without
    an idempotency key.
  reason: The fix is planned.
  replay: duplicate_write-970fa34d4e5f5cce
  requests:
  - POST /checkout
- fingerprint: isolation:localhost:34477
  description: While localhost:34477 hung and GET /rates was sent 12 times at once, GET /health, GET /product,
    GET /cart and 3 more did not succeed within 1.6 s either, although they do not use localhost:34477.
  reason: ''
  replay: isolation-1160d174ec7dc19a
  requests:
  - GET /rates
- fingerprint: latency_amplification:postgresql:GET /catalog
  description: GET /catalog makes 42 queries to postgresql in sequence, which turn a delay of 20 ms into
    840 ms. 40 of them are SELECT prices.
  reason: ''
  replay: latency_amplification-5fbf7a1d2f035fbf
- fingerprint: recovery:postgresql:never_recovered
  description: 'After a connection to postgresql was reset during GET /stock, the service did not return
    to normal within 20 s: GET /stock still got 503.'
  reason: ''
  replay: recovery-92b47955aa2a5275
  requests:
  - GET /stock
- fingerprint: retry_storm:redis:rapid_retries
  description: While redis was failing, a single GET /offers sent SCARD 27 times in 172 ms.
  reason: ''
  replay: retry_storm-87c848095230b29c
  requests:
  - GET /offers
- fingerprint: swallowed_error:postgresql:POST /reviews
  description: 'When INSERT reviews failed at postgresql, POST /reviews still got 201, but INSERT reviews
    did not take effect. Rows: reviews got 0 rows, expected 1. The scan only guesses that the rows in
    reviews are data. If they are a log, pass `--log-table reviews`.'
  reason: ''
  replay: swallowed_error-a9e2d0a9a2ffa9e2
- fingerprint: timeout:redis
  description: GET /cart was still waiting for redis (HLEN) after 4 s.
  reason: ''
  replay: timeout-916156311bc4c19a
  requests:
  - GET /cart
- fingerprint: wrong_status:postgresql:401
  description: When SELECT users failed at postgresql, GET /account got 401 (normally 200).
  reason: ''
  replay: wrong_status-bc54d15f750946cd
  requests:
  - GET /account
