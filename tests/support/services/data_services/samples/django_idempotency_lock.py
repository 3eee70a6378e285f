"""The Redis lock of django-idempotency-key. After one lost reply, all keys get 423 until the lock expires."""

from django.conf import settings
from django_shop import create_cart, serve
from serving import REDIS_URL, REPAIRED

lock = {"CLASS": "idempotency_key.locks.redis.MultiProcessRedisLock", "LOCATION": REDIS_URL}
if REPAIRED:
    lock.update(TTL=1, TIMEOUT=2)  # The next request waits until a lost lock has expired.
settings.MIDDLEWARE += ["idempotency_key.middleware.IdempotencyKeyMiddleware"]
settings.IDEMPOTENCY_KEY = {"CONFLICT_STATUS_CODE": None, "LOCK": lock}

serve(create_cart)
