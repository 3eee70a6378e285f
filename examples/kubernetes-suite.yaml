# A nightly suite for the namespace shop, as `raftchaos init --all` writes it, with a schedule and a few edits.
apiVersion: raftchaos.io/v1
kind: ChaosSuite
metadata: {name: nightly, namespace: shop}
spec:
  schedule: {cron: "0 3 * * *", timeZone: Europe/Berlin}
  windowSeconds: 7200
  allow: [replacePods, restartDependency, restartService] # each ends pods or containers
  checks:
    - url: http://web.shop/
  services:
    shop/web: {dependencies: [shop/cart]}
    shop/cart: {dependencies: [shop/postgres, shop/redis], optional: [shop/redis]}
  never: [billing/ledger]
  skip:
    - {dependency: shop/postgres, event: restart, reason: It has no replica.}
