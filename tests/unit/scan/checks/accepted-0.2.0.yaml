# The findings of `raftchaos scan` that are known, and do not fail the scan.
# Say why in each `reason`. `--update-accepted` keeps reasons, but not comments.
accepted:
- fingerprint: background:redis:worker_subscription
  description: ''
  reason: known
  replay: ''
- fingerprint: cache:redis:GET /name:poisoned
  description: ''
  reason: known
  replay: ''
- fingerprint: cache:redis:GET /name:stale
  description: ''
  reason: known
  replay: ''
- fingerprint: cache:redis:no_fallback
  description: ''
  reason: known
  replay: ''
- fingerprint: invariant:restart:deployment
  description: ''
  reason: known
  replay: ''
- fingerprint: leak:postgresql:transaction
  description: ''
  reason: known
  replay: ''
- fingerprint: race_condition:POST /coupons
  description: ''
  reason: known
  replay: ''
- fingerprint: race_condition:POST /orders/*/pay:orders
  description: ''
  reason: known
  replay: ''
- fingerprint: recovery:redis:silence:worker_stalled
  description: ''
  reason: known
  replay: ''
- fingerprint: recovery:redis:worker_exited
  description: ''
  reason: known
  replay: ''
- fingerprint: recovery:worker_stalled
  description: ''
  reason: known
  replay: ''
- fingerprint: timeout:stale_cache
  description: ''
  reason: known
  replay: ''
- fingerprint: unsafe_retry:POST /pay:unfinished:crash
  description: ''
  reason: known
  replay: ''
- fingerprint: wrong_status:postgresql:POST /graphql
  description: ''
  reason: known
  replay: ''
