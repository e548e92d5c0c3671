"""A pytest plugin. Enable it with `pytest_plugins = ["kalamdb.testing"]` in conftest.py. `kalam` must be in PATH."""

import json
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from ._sync import Kalam


class Server:
    """A server that has the project's settings, service accounts and migrations. The fixture closes its clients."""

    url: str
    password: str
    """The password of the service accounts, and of the accounts that `user` creates."""
    root: Kalam
    """A client for `root`, which bypasses policies."""

    def __init__(self, credentials: bytes, cleanup: ExitStack) -> None:
        info = json.loads(credentials)
        self.url = info["url"]
        self.password = info["password"]
        self.root = cleanup.enter_context(Kalam(self.url, token=info["token"]))
        self._services: list[str] = info["services"]
        self._users: dict[str, Kalam] = {}
        self._cleanup = cleanup

    def user(self, id: str) -> Kalam:
        """Returns the client of an account. Unless `[dev] services` lists it, it is created with the role `user`."""
        if id not in self._users:
            if id not in self._services:
                quoted = id.replace("'", "''")
                self.root.execute(f"CREATE USER '{quoted}' WITH PASSWORD '{self.password}'")
            self._users[id] = self._cleanup.enter_context(Kalam(self.url, user=id, password=self.password))
        return self._users[id]


def _serve(request: pytest.FixtureRequest, *options: str) -> Iterator[Server]:
    command = ["kalam", "dev", "--test", *options]
    with (
        subprocess.Popen(command, cwd=request.path.parent, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process,
        ExitStack() as cleanup,
    ):
        assert process.stdout
        credentials = process.stdout.readline()
        if not credentials:
            pytest.fail("kalam dev --test failed; see the captured stderr", pytrace=False)
        yield Server(credentials, cleanup)


@pytest.fixture
def kalam(request: pytest.FixtureRequest) -> Iterator[Server]:
    """Starts a new server for the project that contains the test file, and deletes it after the test."""
    yield from _serve(request)


@pytest.fixture
def kalam_listed(request: pytest.FixtureRequest) -> Iterator[Server]:
    """Works like `kalam`, but the server accepts only the allowed statements from users, as in production."""
    yield from _serve(request, "--listed")
