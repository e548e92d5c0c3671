"""Fixtures. sdk/test/python.test.ts starts the server, creates its users, and sets the environment variables."""

import asyncio
import os
import secrets
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import suppress

import aiohttp
import pytest
from yarl import URL

from kalamdb import AsyncKalam, Kalam

SERVER = os.environ["KALAMDB_URL"]
DEAD_SERVER = "http://127.0.0.1:1"
PATIENCE_SECONDS = int(os.environ["KL_IT_PATIENCE_MS"]) // 1000  # only ends a test that has failed


async def eventually(condition: Callable[[], object]) -> None:
    for _ in range(100 * PATIENCE_SECONDS):
        if condition():
            return
        await asyncio.sleep(0.01)  # timing: a condition in another process must be polled
    pytest.fail("the condition did not become true")


async def crash_server() -> None:
    """Kills the server with SIGKILL, and waits until it has started again."""
    async with aiohttp.request("POST", os.environ["CRASH_URL"]) as response:
        assert response.ok


class Proxy:
    """Forwards connections to the server, records the traffic, and injects network faults."""

    def __init__(self) -> None:
        self.url = ""
        self.sent = self.received = b""
        self.offline = False
        self.lose_response_to: bytes | None = None  # applies to the next request that contains these bytes
        self._clients: list[asyncio.StreamWriter] = []
        self.n_silent = 0  # the number of first connections that discard their requests
        self.tasks: list[asyncio.Task[None]] = []

    def disconnect(self) -> None:
        self.offline = True
        for client in self._clients:
            client.close()

    def silence(self, *, is_balanced: bool) -> None:
        """Simulates a power failure. A load balancer sends new connections to another server."""
        self.n_silent = len(self._clients) if is_balanced else 1000

    def accept(self, requests: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
        self._clients.append(client)
        self.tasks.append(asyncio.create_task(self._serve(requests, client)))

    async def _serve(self, requests: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
        responses, server = await asyncio.open_connection("127.0.0.1", URL(SERVER).port)
        lost = False

        async def forward() -> None:
            nonlocal lost
            with suppress(ConnectionError):
                while not self.offline and (data := await requests.read(65536)):
                    if client in self._clients[: self.n_silent]:
                        continue
                    if self.lose_response_to and self.lose_response_to in data:
                        self.lose_response_to, lost = None, True
                    self.sent += data
                    server.write(data)
            server.close()

        forwarding = asyncio.create_task(forward())
        with suppress(ConnectionError):
            while (data := await responses.read(65536)) and not lost:
                self.received += data
                client.write(data)
        client.close()
        await forwarding


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


@pytest.fixture
async def proxy() -> AsyncIterator[Proxy]:
    proxy = Proxy()
    async with await asyncio.start_server(proxy.accept, "127.0.0.1") as listener:
        proxy.url = f"http://127.0.0.1:{listener.sockets[0].getsockname()[1]}"
        yield proxy
        proxy.disconnect()
        await asyncio.gather(*proxy.tasks)


@pytest.fixture(scope="session")
def admin() -> Iterator[Kalam]:
    with Kalam(user="carol", timeout=PATIENCE_SECONDS) as client:
        yield client


@pytest.fixture
async def db() -> AsyncIterator[AsyncKalam]:
    """A client of the service account."""
    async with AsyncKalam(timeout=PATIENCE_SECONDS) as client:
        yield client


@pytest.fixture
def table(admin: Kalam) -> str:
    name = f"app.t{secrets.token_hex(6)}"
    admin.execute(f"CREATE USER TABLE {name} (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), body TEXT, scan FILE)")
    return name
