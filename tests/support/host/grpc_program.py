"""A server (`serve PORT`) or a client (`call PORT`) of grpcio, on loopback.

For each line of its input, the client calls the method of that name on one channel, and prints a line at its end.
"""

import contextlib
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import grpc


def watch(request: bytes, context: grpc.ServicerContext) -> Iterator[bytes]:
    time.sleep(600)
    yield b"news"


def serve(address: str) -> None:
    methods = {
        "good": lambda request, context: bytes(30_000),
        "missing": lambda request, context: context.abort(grpc.StatusCode.NOT_FOUND, "no such item"),
        "broken": lambda request, context: context.abort(grpc.StatusCode.UNAVAILABLE, "no database"),
        "hang": lambda request, context: time.sleep(600),
    }
    handlers = {name: grpc.unary_unary_rpc_method_handler(method) for name, method in methods.items()}
    handlers["watch"] = grpc.unary_stream_rpc_method_handler(watch)
    server = grpc.server(ThreadPoolExecutor(20), [grpc.method_handlers_generic_handler("shop.Shop", handlers)])
    server.add_insecure_port(address)
    server.start()
    server.wait_for_termination()


def call(address: str) -> None:
    channel = grpc.insecure_channel(address, [("grpc.enable_http_proxy", 0)])
    open_calls = []
    for name in map(str.strip, sys.stdin):
        if name == "watch":
            open_calls.append(channel.unary_stream("/shop.Shop/watch")(b"item"))
        elif name == "hang":
            open_calls.append(channel.unary_unary("/shop.Shop/hang").future(b"item", timeout=50))
        else:
            with contextlib.suppress(grpc.RpcError):
                channel.unary_unary(f"/shop.Shop/{name}")(b"item", timeout=30)
        print(flush=True)


if __name__ == "__main__":
    {"serve": serve, "call": call}[sys.argv[1]](f"127.0.0.1:{sys.argv[2]}")
