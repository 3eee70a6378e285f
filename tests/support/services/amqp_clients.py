"""The sources of two equivalent AMQP clients, with pika and with amqplib, which print each event as a line.

Both take a URL, a queue to consume without acknowledging, and a queue to which each line of input publishes a message.
"""

from __future__ import annotations

PIKA_CLIENT = """
import sys, threading, pika

url, jobs, results = sys.argv[1:]

def report(*words):
    print(*words, flush=True)

def on_closed(name):
    return lambda _, error: report(name, getattr(error, "reply_code", ""), getattr(error, "reply_text", error))

def on_open(connection):
    connection.add_on_connection_blocked_callback(lambda _, frame: report("blocked", frame.method.reason))
    connection.add_on_connection_unblocked_callback(lambda *_: report("unblocked"))
    connection.channel(on_open_callback=on_channel)

def on_channel(channel):
    channel.add_on_close_callback(on_closed("channel closed"))
    channel.add_on_cancel_callback(lambda _: report("cancelled"))
    channel.confirm_delivery(lambda frame: report(frame.method.NAME.removeprefix("Basic.").lower()))
    channel.basic_consume(jobs, lambda *_: report("delivery"))
    threading.Thread(target=read_input, args=(channel,), daemon=True).start()

def read_input(channel):
    for _ in open(0, "rb", buffering=0):
        connection.ioloop.add_callback_threadsafe(lambda: channel.basic_publish("", results, bytes(200_000)))

connection = pika.SelectConnection(pika.URLParameters(url), on_open, on_close_callback=on_closed("connection closed"))
connection.ioloop.start()
"""

AMQPLIB_CLIENT = """
const [url, jobs, results] = process.argv.slice(1);

require("amqplib").connect(url).then(async (connection) => {
  connection.on("error", (error) => console.log("connection error", error.message));
  connection.on("close", (error) => console.log("connection closed", error?.message));
  connection.on("blocked", (reason) => console.log("blocked", reason));
  connection.on("unblocked", () => console.log("unblocked"));
  const channel = await connection.createConfirmChannel();
  channel.on("error", (error) => console.log("channel closed", error.message));
  require("readline").createInterface({ input: process.stdin }).on("line", () =>
    channel.sendToQueue(results, Buffer.alloc(200000), {}, (error) => console.log(error ? "nack" : "ack")));
  await channel.consume(jobs, (message) => console.log(message ? "delivery" : "cancelled"));
});
"""
