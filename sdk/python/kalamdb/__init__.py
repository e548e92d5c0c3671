"""The KalamDB client. `AsyncKalam` is for asyncio, and `Kalam` has the same methods in blocking form."""

from ._client import AsyncKalam, AsyncUser, ClientOptions
from ._errors import KalamError
from ._live import AsyncWatch
from ._session import AsyncSession, File
from ._sql import AsyncBatch, AsyncQueries, AsyncTransaction
from ._streams import AsyncStreamWriter
from ._sync import Batch, Job, Kalam, Queries, Session, StreamWriter, Transaction, User
from ._tracing import trace
from ._values import FileRef, Row
from ._worker import AsyncJob, Message, WorkerOptions

__all__ = [
    "AsyncBatch",
    "AsyncJob",
    "AsyncKalam",
    "AsyncQueries",
    "AsyncSession",
    "AsyncStreamWriter",
    "AsyncTransaction",
    "AsyncUser",
    "AsyncWatch",
    "Batch",
    "ClientOptions",
    "File",
    "FileRef",
    "Job",
    "Kalam",
    "KalamError",
    "Message",
    "Queries",
    "Row",
    "Session",
    "StreamWriter",
    "Transaction",
    "User",
    "WorkerOptions",
    "trace",
]
