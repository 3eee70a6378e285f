"""The `amqp_error` fault: a proxy imitates the errors with which RabbitMQ interrupts its clients."""

from typing import Annotated, Literal

from raftchaos.common.schema.values import Probability
from raftchaos.proxy.spec.fault_parameters import ConnectionFaultParameters, ProxyFaultType

AmqpErrorName = Literal["connection_close", "channel_close", "consumer_cancel", "blocked", "nack"]


class AmqpErrorParameters(ConnectionFaultParameters):
    """Interrupts AMQP 0-9-1 clients as RabbitMQ would.

    connection_close, channel_close and consumer_cancel happen once, when the fault starts, so clients can recover at
    once. To repeat them, use `pulse`. With `call`, they happen at each selected call instead. The broker requeues the
    unacknowledged deliveries of a closed connection or channel.
    """

    error: Annotated[
        AmqpErrorName,
        "connection_close (the default): 320 CONNECTION_FORCED, as when the broker shuts down; channel_close: channels "
        "with consumers get 406 PRECONDITION_FAILED, as after a consumer timeout, and a selected call that names a "
        "queue or an exchange gets 404 NOT_FOUND; consumer_cancel: consumers are cancelled, as when their queue is "
        "deleted; blocked: a connection that publishes is not read until the fault ends, as during a memory alarm; "
        "nack: publishes are dropped, as by a full queue, and only channels with publisher confirms are told.",
    ] = "connection_close"
    probability: Annotated[
        Probability,
        "Share of the connections that are affected, or with nack or `call` the share of the calls, 0 to 1; default 1; "
        "0 affects none.",
    ] = 1.0


FAULT = ProxyFaultType(
    type="amqp_error",
    parameters=AmqpErrorParameters,
    protocol="tcp",
    summary="RabbitMQ closes connections or channels, cancels consumers, or blocks or rejects publishes",
    symptom="wrong",
    activity_phrase="while it interrupted its clients",
    example={"error": "nack"},
    affects_calls_unevenly=False,
    call_delay=None,
    may_be_http=False,
)
