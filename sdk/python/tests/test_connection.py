"""The HTTP client for small statements, and the blocking calls that use it without the background loop."""

import asyncio
import gzip
import socket
import ssl
import subprocess
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
from conftest import Proxy, eventually

from kalamdb import AsyncKalam, Kalam, KalamError, _connection, _http, _sync
from kalamdb._connection import Parser, Pool

pytestmark = pytest.mark.anyio
OK = b"HTTP/1.1 200 OK\r\nX-Request-ID: a\r\n"
ZIPPED = gzip.compress(b"body")


@pytest.mark.parametrize("step", [1, 7, 1000])
@pytest.mark.parametrize(
    ("wire", "keeps_alive"),
    [
        (OK + b"Content-Length: 4\r\n\r\nbody", True),
        (OK + b"CONTENT-LENGTH:4 \r\nConnection: Close\r\n\r\nbody", False),
        (b"HTTP/1.1 103 Early Hints\r\nLink: a\r\n\r\n" + OK + b"Content-Length: 4\r\n\r\nbody", True),
        (OK + b"Transfer-Encoding: chunked\r\n\r\n1;a=b\r\nb\r\n03\r\nody\r\n0\r\n\r\n", True),
        (OK + b"Transfer-Encoding: chunked\r\nContent-Length: 1\r\n\r\n4\r\nbody\r\n0\r\nA: b\r\n\r\n", True),
        (OK + b"Content-Encoding: gzip\r\nContent-Length: %d\r\n\r\n%s" % (len(ZIPPED), ZIPPED), True),
        (OK.replace(b"1.1", b"1.0") + b"Content-Length: 4\r\n\r\nbody", False),
        (OK + b"\r\nbody", False),
    ],
)
def test_a_response_is_parsed_from_any_pieces(wire: bytes, keeps_alive: bool, step: int) -> None:
    parser = Parser()
    *before, response = [parser.feed(wire[at : at + step]) for at in range(0, len(wire), step)]
    response = response or parser.feed(b"")
    assert not any(before)
    assert response
    assert (response.status, response.body, response.headers["x-request-id"]) == (200, b"body", "a")
    assert parser.keeps_alive == keeps_alive


@pytest.mark.parametrize(
    "wire",
    [
        b"",
        b"SSH-2.0\r\n\r\n",
        OK + b"Content-Length: 5\r\n\r\nbody",
        OK + b"Content-Length: -4\r\n\r\nbody",
        OK + b"Transfer-Encoding: chunked\r\n\r\n4\r\nbody\r\n",
        OK + b"Transfer-Encoding: chunked\r\n\r\nbody\r\n0\r\n\r\n",
        OK + b"Content-Encoding: gzip\r\nContent-Length: 4\r\n\r\nbody",
    ],
)
def test_a_malformed_or_truncated_response_is_an_error(wire: bytes) -> None:
    parser = Parser()
    with pytest.raises(ConnectionError):
        parser.feed(wire)
        parser.feed(b"")


def test_a_prompt_statement_stays_in_the_calling_thread(admin: Kalam, monkeypatch: pytest.MonkeyPatch) -> None:
    admin.value("SELECT 0")
    monkeypatch.setattr(_http, "_PROMPT_SECONDS", 30)
    monkeypatch.delitem(sys.modules, "gevent", raising=False)
    monkeypatch.setattr(_sync, "background_loop", pytest.fail)
    assert admin.value("SELECT 1") == 1
    with pytest.raises(KalamError, match="division by zero") as caught:
        admin.value("SELECT 1 / 0")
    assert caught.value.request_id


def test_threads_receive_their_own_responses_whether_prompt_late_or_long(
    admin: Kalam, monkeypatch: pytest.MonkeyPatch
) -> None:
    thread, poll = threading.local(), _connection.Connection.poll_blocking
    monkeypatch.setattr(_connection.Connection, "poll_blocking", lambda *args: None if thread.is_late else poll(*args))

    def read(n: int) -> None:
        thread.is_late, length = n % 50 == 0, 300_000 * (n % 7 == 0)
        assert admin.value("SELECT $1::int || repeat('x', $2)", n, length) == f"{n}{'x' * length}"

    with ThreadPoolExecutor(8) as threads:
        list(threads.map(read, range(200)))


@pytest.mark.parametrize("prompt_seconds", [3600, 0.001], ids=["polled", "supervised"])
async def test_a_canceled_statement_does_not_answer_the_next(
    db: AsyncKalam, admin: Kalam, table: str, prompt_seconds: float, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(_http, "_PROMPT_SECONDS", prompt_seconds)
    await db.value("SELECT 0")
    statement = asyncio.create_task(db.value(f"SELECT count(*), pg_sleep(1000) FROM {table}"))
    await eventually(lambda: table in str(admin.sql("SELECT * FROM system.queries")))
    statement.cancel()
    with pytest.raises(asyncio.CancelledError):
        await statement
    assert await db.value("SELECT 2") == 2


async def test_a_write_avoids_a_connection_that_the_server_has_closed(proxy: Proxy, table: str) -> None:
    async with AsyncKalam(proxy.url) as db:
        await db.value("SELECT 1")
        proxy.disconnect()
        await asyncio.gather(*proxy.tasks)
        proxy.offline = False
        await db.insert(table, body="once")


async def idle_connections(pool: Pool, count: int) -> None:
    for connection in [await pool.connect() for _ in range(count)]:
        connection.parser.feed(OK + b"Content-Length: 0\r\n\r\n")
        pool.release(connection)


@pytest.fixture
def pool() -> Iterator[Pool]:
    with socket.create_server(("127.0.0.1", 0), backlog=100) as listener:
        yield Pool(f"http://127.0.0.1:{listener.getsockname()[1]}", None)


async def test_a_burst_leaves_few_idle_connections(pool: Pool) -> None:
    await idle_connections(pool, 80)
    assert len(list(iter(pool.take, None))) == 64


def test_on_windows_a_connection_stays_with_its_loop(pool: Pool, monkeypatch: pytest.MonkeyPatch) -> None:
    async def finds_connection() -> bool:
        return pool.take() is not None

    monkeypatch.setattr(_connection, "_LOOP_OWNS_SOCKETS", True)
    with asyncio.Runner() as runner:
        runner.run(idle_connections(pool, 2))
        assert pool.take() is None
        assert runner.run(finds_connection())
    assert not asyncio.run(finds_connection())


def test_a_token_cannot_add_a_header() -> None:
    with Kalam(token="a\r\nX-Other: b") as db, pytest.raises(ValueError, match="line break"):
        db.value("SELECT 1")


@pytest.fixture
def tls_server(tmp_path: Path) -> Iterator[tuple[int, ssl.SSLContext]]:
    """Yields the port of a mock for `localhost` that returns the client's port, and a context that trusts it."""

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_POST(self) -> None:
            padding = b" " * 20 * len(self.rfile.read(int(self.headers["Content-Length"])))
            body = b'{"results":[{"row_count":%d}]}%s' % (self.client_address[1], padding)
            self.wfile.write(OK + b"Content-Length: %d\r\n\r\n%s" % (len(body), body))

    cert, key = tmp_path / "cert.pem", tmp_path / "key.pem"
    command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost"
    options = ["-addext", "subjectAltName=DNS:localhost", "-keyout", str(key), "-out", str(cert)]
    subprocess.run([*command.split(), *options], check=True, capture_output=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(cert, key)
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield server.server_address[1], ssl.create_default_context(cafile=cert)
        server.shutdown()


def test_tls_verifies_the_server_and_reuses_the_connection(
    tls_server: tuple[int, ssl.SSLContext], monkeypatch: pytest.MonkeyPatch
) -> None:
    port, trusting = tls_server
    monkeypatch.setattr(_http, "_RETRIES", 0)
    with Kalam(f"https://localhost:{port}", token="a", ssl=trusting) as db:
        assert len({db.execute("x" * length) for length in (1, 1, 15_000, 1)}) == 1
    for other in (
        Kalam(f"https://localhost:{port}", token="a"),
        Kalam(f"https://127.0.0.1:{port}", token="a", ssl=trusting),
    ):
        with other, pytest.raises(KalamError, match=r"NETWORK.*CERTIFICATE_VERIFY_FAILED"):
            other.execute("x")
