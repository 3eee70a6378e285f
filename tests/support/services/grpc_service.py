"""A gRPC service that needs no schema."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import grpc
import grpc.aio


class GrpcCartService(grpc.GenericRpcHandler):
    """A handler of raw bytes with a unary method (Echo) and one for each kind of stream (Count, Sum, Chat)."""

    def __init__(self) -> None:
        self.calls: list[str] = []
        self.counted = asyncio.Event()

    def service(self, details: grpc.HandlerCallDetails) -> grpc.RpcMethodHandler | None:
        self.calls.append(details.method)
        match details.method.rpartition("/")[2]:
            case "Count":
                return grpc.unary_stream_rpc_method_handler(self.count)
            case "Sum":
                return grpc.stream_unary_rpc_method_handler(self.sum)
            case "Chat":
                return grpc.stream_stream_rpc_method_handler(self.chat)
        return grpc.unary_unary_rpc_method_handler(self.echo)

    async def echo(self, request: bytes, context: Any) -> bytes:
        return request

    async def count(self, request: bytes, context: Any) -> AsyncIterator[bytes]:
        context.add_done_callback(lambda _: self.counted.set())
        for number in range(int(request)):
            yield b"%d" % number
            await asyncio.sleep(0)

    async def sum(self, requests: AsyncIterator[bytes], context: Any) -> bytes:
        return b"%d" % sum([int(request) async for request in requests])

    async def chat(self, requests: AsyncIterator[bytes], context: Any) -> AsyncIterator[bytes]:
        async for request in requests:
            yield request
