"""The step that calls the model: it loads the input, reserves its cost, previews the response, and stores it."""

import asyncio
import json
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from dataclasses import dataclass

import pydantic_ai as ai

from .._errors import KalamError
from .._http import log
from .._session import AsyncSession
from .._streams import AsyncStreamWriter
from ._generate import TIMEOUT_SECONDS, Request, Response, generate
from ._input import StoredExchange, newest_within, to_model_messages
from ._options import PromptContext
from ._parts import Part, is_call, stream_of, to_json
from ._step import CURRENT, Step, is_current

_IMAGE_TOKENS = 3000
_FRAMING_TOKENS = 100  # covers the markers and the placeholder of an exchange
_STREAM_TTL_SECONDS = 3600
_STOPPED_POLLS = 20
_STOPPED_POLL_SECONDS = 0.1


@dataclass
class _Input:
    earlier: int
    messages: Callable[[int], list[ai.ModelMessage]]
    max_tokens: Callable[[int], int]
    """Returns an upper bound for the tokens of `messages` with the same argument."""


async def run_model(step: Step) -> None:
    """Calls the model, and advances the reply in the transaction that settles the cost and acknowledges the step."""
    assistant, namespace = step.assistant, step.assistant.namespace
    loaded = await _load_input(step)
    if not loaded:
        return

    # Earlier exchanges are omitted if they exceed the budget.
    earlier = loaded.earlier
    while True:
        reserved = loaded.max_tokens(earlier) + assistant.max_output_tokens
        if day := await step.db.value(f"SELECT {namespace}.charge($1, $2)", reserved, assistant.daily_tokens):
            break
        if earlier == 0:
            return await step.fail("You have used up your daily budget.")
        earlier //= 2

    response = Response()
    path = stream_of(step.id, step.number)
    async with _open_stream(step.db, path) as preview:
        request = Request(earlier, loaded.messages, preview)
        await _race(generate(assistant, request, response), _wait_for_stop(step), asyncio.sleep(TIMEOUT_SECONDS))

    # An interrupted call reports no usage, so it keeps its reservation.
    tokens = reserved if response.tokens is None else response.tokens

    async def commit(parts: list[Part], status: str, error: str | None) -> None:
        async with step.job.once() as tx:
            await step.advance(tx, step.parts + parts, status, error)
            await tx.execute(
                f"UPDATE {namespace}.usage SET tokens = tokens + $1 WHERE day = $2", tokens - reserved, day
            )

    if not await is_current(commit(response.parts, _status_after(response), response.error)):
        await is_current(commit([part for part in response.parts if not is_call(part)], "stopped", None))
    with _log_stream_error(path):
        await step.db.delete_stream(path)


def _status_after(response: Response) -> str:
    if response.error:
        return "failed"
    return "running" if any(map(is_call, response.parts)) else "done"


async def _load_input(step: Step) -> _Input | None:
    """Returns the model's input, or None if the prompt was deleted or regenerated meanwhile."""
    assistant = step.assistant
    branch = await _load_settled_branch(step)
    if not branch or branch[-1].id != step.id:
        return None

    changes = "SELECT reason FROM system.changes WHERE actor = $1 AND undone_by IS NOT NULL"
    undone = {change["reason"] for change in await step.db.sql(changes, assistant.account)}
    texts = [branch[-1].text]
    if assistant.with_context:
        texts = await assistant.with_context(PromptContext(step.db, step.user, step.conversation), texts[0])
    images = await _load_images(step)
    exchanges = newest_within(branch, assistant.max_history_bytes)

    def messages(count: int) -> list[ai.ModelMessage]:
        instructions = ai.ModelRequest([ai.SystemPromptPart(assistant.instructions)])
        return [instructions, *to_model_messages(exchanges[-count - 1 :], [*texts, *images], undone)]

    def max_tokens(count: int) -> int:
        """A token has at least one byte, so rare characters cannot cost more than the reservation."""
        sent = exchanges[-count - 1 :]
        tools = [
            (one.name, one.definition.description, one.definition.parameters_json_schema) for one in assistant.tools
        ]
        size = len(to_json([assistant.instructions, tools, texts, [one.text for one in sent[:-1]]]).encode())
        return size + sum(len(one.parts.encode()) + _FRAMING_TOKENS for one in sent) + _IMAGE_TOKENS * len(images)

    return _Input(len(exchanges) - 1, messages, max_tokens)


async def _load_settled_branch(step: Step) -> list[StoredExchange]:
    """Works like `_load_branch`, but first lets the previous reply store its text, if it was stopped a moment ago.

    Its worker deletes the stream afterward. A crash leaves that stream behind, so the wait is short.
    """
    branch = await _load_branch(step)
    if step.number > 0 or len(branch) < 2 or branch[-2].status != "stopped":
        return branch
    path = stream_of(branch[-2].id, branch[-2].step)
    for _ in range(_STOPPED_POLLS):
        if not await step.db.first("SELECT path FROM system.streams WHERE path = $1", path):
            break
        await asyncio.sleep(_STOPPED_POLL_SECONDS)
    return await _load_branch(step)


async def _load_branch(step: Step) -> list[StoredExchange]:
    """Returns the newest ancestors of the step's prompt and that prompt, each with its reply, oldest first."""
    namespace = step.assistant.namespace
    # Only the text of a prompt is copied, because the user wrote its parts.
    query = f"""WITH RECURSIVE branch AS (
          SELECT id, parent, parts -> 0 ->> 'text' AS text, 0 AS age FROM {namespace}.prompts WHERE id = $1
          UNION ALL
          SELECT p.id, p.parent, p.parts -> 0 ->> 'text', b.age + 1
          FROM branch b JOIN {namespace}.prompts p ON p.id = b.parent WHERE b.age < $2)
        SELECT r.id, b.text, r.parts::text AS parts, r.status, r.step, r.approved
        FROM branch b JOIN {namespace}.replies r ON r.prompt = b.id ORDER BY b.age DESC"""
    return await step.db.sql(query, step.prompt, step.assistant.max_exchanges, model=StoredExchange)


async def _load_images(step: Step) -> list[ai.BinaryContent]:
    """Downloads the image of the current prompt, if it has one."""
    table = f"{step.assistant.namespace}.prompts"
    rows = await step.db.sql(f"SELECT image FROM {table} WHERE id = $1 AND image IS NOT NULL", step.prompt)
    return [ai.BinaryContent(await step.db.download(table, row["image"]), media_type=row["image"].mime) for row in rows]


@contextmanager
def _log_stream_error(path: str) -> Iterator[None]:
    try:
        yield
    except KalamError as error:
        log.error("the stream %s failed: %s", path, error)


@asynccontextmanager
async def _open_stream(db: AsyncSession, path: str) -> AsyncIterator[Callable[[Part], Awaitable[None]]]:
    """Restarts a stream. It is only a preview, so an error is logged and ends the writing, but not the step."""
    writer: AsyncStreamWriter | None = None

    async def send(chunk: Part) -> None:
        nonlocal writer
        try:
            if writer:
                await writer.write(json.dumps(chunk) + "\n")
        except KalamError:
            writer = None  # Closing the stream raises the error again.

    async with AsyncExitStack() as stack:
        with _log_stream_error(path):
            # The stream expires, because a crash can leave it behind.
            writer = await stack.enter_async_context(db.stream(path, restart=True, ttl_seconds=_STREAM_TTL_SECONDS))
        yield send
        with _log_stream_error(path):
            await stack.aclose()


async def _wait_for_stop(step: Step) -> None:
    """Returns when the step is no longer current, for example because the user has stopped the reply."""
    query = f"SELECT id FROM {step.assistant.namespace}.replies WHERE {CURRENT}"
    async with step.db.watch(query, step.id, step.number) as live:
        async for rows in live:
            if not rows:
                return


async def _race(*coroutines: Coroutine[None, None, None]) -> None:
    """Waits for the first coroutine to return or raise, and cancels the others."""
    tasks = [asyncio.create_task(coroutine) for coroutine in coroutines]
    try:
        await next(asyncio.as_completed(tasks))
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
