"""Start two peers with a proxy each in front of a service, run one experiment, and print its result.

Usage: python examples/quickstart.py
"""

import asyncio
import contextlib

from raftchaos import DistributedCoordinator, OrchestratedScenario, ScenarioStep

RESPONSE = b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nok\n"
REQUEST = b"GET / HTTP/1.1\r\nHost: service\r\nConnection: close\r\n\r\n"


async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """The service under test: answers every request with "ok"."""
    with contextlib.suppress(asyncio.IncompleteReadError, ConnectionError):  # a client may leave before the end
        await reader.readuntil(b"\r\n\r\n")
        writer.write(RESPONSE)
        await writer.drain()
    writer.close()


async def timed_request(address: str) -> float:
    """Send one request and return the seconds that it took."""
    loop = asyncio.get_running_loop()
    started_at = loop.time()
    host, port = address.split(":")
    reader, writer = await asyncio.open_connection(host, int(port))
    writer.write(REQUEST)
    await reader.read()
    writer.close()
    return loop.time() - started_at


async def send_traffic(addresses: list[str]) -> None:
    """Send requests through every proxy until cancelled."""
    while True:
        for address in addresses:
            await timed_request(address)
        await asyncio.sleep(0.05)


async def main() -> None:
    """Run the example."""
    service = await asyncio.start_server(serve, "127.0.0.1", 0)
    port = service.sockets[0].getsockname()[1]

    async with service, DistributedCoordinator("node-1") as coordinator:
        await coordinator.register_node("node-2")
        client = coordinator.client
        proxies = [
            await client.add_proxy("web", "127.0.0.1:0", f"127.0.0.1:{port}", peer=peer) for peer in client.peers
        ]
        addresses = [proxy.listen for proxy in proxies]
        print(f"without a fault: {1000 * await timed_request(addresses[0]):.0f} ms")

        scenario = OrchestratedScenario("test")
        scenario.add_step(
            ScenarioStep("slow web", "latency", duration_seconds=3, parameters={"proxy": "web", "latencyMs": 200})
        )
        task = await coordinator.create_task(scenario)
        traffic = asyncio.create_task(send_traffic(addresses))
        result = await task.wait(timeout=60)
        traffic.cancel()

        print(f"the task {result.status}, verdict {result.verdict}: {result.reason}")
        for step in result.steps:
            for run in step.runs:
                print(f"{step.name} on {run.node}: {run.status}, {run.effects}")
        print(f"afterwards: {1000 * await timed_request(addresses[0]):.0f} ms")


if __name__ == "__main__":
    asyncio.run(main())
