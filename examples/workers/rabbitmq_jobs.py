"""A quorum queue of RabbitMQ, with pika. The producer is this script, and the worker is this script with `worker`."""

import os
import sys
import time

import pika


def open_channel():
    # The producer cannot answer heartbeats while it waits for its next line.
    url = os.environ.get("QUEUE_URL", "amqp://localhost") + ("?heartbeat=5" if "worker" in sys.argv else "?heartbeat=0")
    channel = pika.BlockingConnection(pika.URLParameters(url)).channel()
    limit = {"x-delivery-limit": -1} if os.environ.get("TUNED") else {}
    channel.queue_declare("jobs", durable=True, arguments={"x-queue-type": "quorum", **limit})
    return channel


def consume(channel):
    channel.basic_qos(prefetch_count=10)
    for delivery, _, job_id in channel.consume("jobs"):
        time.sleep(0.1)
        with open("done.log", "ab") as done:
            done.write(job_id + b"\n")
        channel.basic_ack(delivery.delivery_tag)


if "worker" in sys.argv:
    while True:
        try:
            consume(open_channel())
        except Exception as error:  # noqa: BLE001 - The errors of pika have no common base class.
            print(f"Reconnecting after {error!r}", file=sys.stderr)
            time.sleep(0.5)
else:
    producer = open_channel()
    producer.confirm_delivery()
    for line in sys.stdin:
        producer.basic_publish("", "jobs", line.strip(), pika.BasicProperties(delivery_mode=2))
        print("ok", flush=True)
