"""Runs the steps of replies. You need not change this file to add a tool, or to change the prompt or the model.

One message of the topic is one step, which calls either the model or one tool. A call is stored before it runs, and its
writes commit with its result. `app.advance` rejects a step that is no longer current, so those writes happen once, and
never after Stop. A stream is only a preview. The worker never reads it, because the user can append to it.
"""

import asyncio
import inspect
import json
import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from dataclasses import dataclass, field
from itertools import groupby
from typing import Any, get_type_hints

import pydantic_ai as ai
from kalamdb import AsyncBatch, AsyncJob, AsyncSession, AsyncStreamWriter, KalamError
from pydantic import ValidationError, create_model
from pydantic_ai.direct import model_request_stream
from pydantic_ai.models import ModelRequestParameters
from pydantic_core import to_jsonable_python

from database import BACKEND_USER, Sql, charge, find
from models import AppSteps
from prompt import HISTORY, INSTRUCTIONS, MAX_OUTPUT_TOKENS, with_context
from provider import explain, model

MAX_DELIVERIES = 3
MAX_STEPS = 40
MAX_RESULT_BYTES = 16_000
IMAGE_TOKENS = 3000
MODEL_TIMEOUT_SECONDS = 120
TOOL_TIMEOUT_SECONDS = 30
MAY_HAVE_RUN = "The call has no result, but it may have run."
CURRENT = "FROM app.replies WHERE id = $1 AND step = $2 AND status = 'running'"

Part = dict[str, Any]  # web/src/parts.ts describes the fields.
Send = Callable[[Part], Awaitable[None]]  # appends a chunk to a stream


class ToolError(Exception):
    """Fails a call with a message that the model and the user receive. Other errors are only logged."""


class ToolTimeout(Exception):
    pass


@dataclass
class Context:
    db: Sql
    """Runs statements as the user. They commit with the call's result, unless the tool is external or read-only."""
    user: str
    key: str
    """The idempotency key for an external service. It is equal for every attempt at this call."""


@dataclass
class Tool:
    run: Callable[..., Awaitable[object]]
    """Receives a Context and the input, and returns the result. It runs again after a conflict or a crash."""
    preview: Callable[..., Awaitable[object]] | None = None
    """Returns what the request for approval shows besides the input, such as the rows to be deleted."""
    needs_approval: bool = True
    """The default is True, because a note can manipulate the model."""
    read_only: bool = False
    """Declares that the tool changes nothing. It runs outside the transaction, and its reply can be regenerated."""
    external: bool = False
    """Declares an effect outside the database. The tool runs before the transaction, at least once."""

    def __post_init__(self) -> None:
        types = get_type_hints(self.run, include_extras=True)
        _, *inputs = inspect.signature(self.run).parameters.values()
        fields: dict[str, Any] = {p.name: (types[p.name], ... if p.default is p.empty else p.default) for p in inputs}
        self.name = self.run.__name__
        self.input = create_model(self.name, **fields)
        self.definition = ai.ToolDefinition(
            name=self.name, description=inspect.getdoc(self.run), parameters_json_schema=self.input.model_json_schema()
        )


@dataclass
class Step:
    job: AsyncJob[AppSteps]
    user: AsyncSession
    reply: dict[str, Any]
    parts: list[Part]
    tools: dict[str, Tool]

    async def advance(self, db: Sql | AsyncBatch, parts: list[Part], status: str, error: str | None = None) -> None:
        values = (self.job.row.reply, self.job.row.step, to_json(parts), status, error)
        await db.execute("SELECT app.advance($1, $2, $3::text::json, $4, $5)", *values)

    async def fail(self, error: str) -> None:
        await self.advance(self.user, self.parts, "failed", error)


async def run_step(job: AsyncJob[AppSteps], tools: list[Tool]) -> None:
    """Runs the step that a message names, unless it is no longer current."""
    # The parts are read and written as text, so that only this program decides how numbers and surrogates convert.
    query = f"SELECT id, step, prompt, conversation, parts::text AS parts, approved {CURRENT}"
    reply = await find(job.as_user, query, job.row.reply, job.row.step)
    if not reply:
        return

    step = Step(job, job.as_user, reply, parse_parts(reply), {tool.name: tool for tool in tools})
    calls = [i for i, part in enumerate(step.parts) if is_call(part) and not part["state"].startswith("output-")]
    if job.delivery_count > MAX_DELIVERIES or job.row.step >= MAX_STEPS:
        await is_current(step.fail("The assistant could not reply."))
    else:
        await is_current(run_tool(step, calls[0]) if calls else run_model(step))


async def is_current(work: Awaitable[None]) -> bool:
    """Waits for work that advances a reply. Returns False if the reply was stopped, deleted or already advanced."""
    try:
        await work
    except KalamError as error:
        if error.sqlstate == "KA001":
            return False
        raise
    return True


def is_call(part: Part) -> bool:
    return "toolCallId" in part


def parse_parts(reply: dict[str, Any]) -> list[Part]:
    """Returns the parts of a reply, with the user's decision in the call that requested it."""
    parts: list[Part] = json.loads(reply["parts"])
    for part in parts:
        if part.get("state") == "approval-requested" and reply["approved"] is not None:
            part["state"] = "approval-responded"
            part["approval"]["approved"] = reply["approved"]
    return parts


def to_json(value: object, indent: int | None = None) -> str:
    """Encodes a value, and replaces unpaired surrogates and the numbers that JSON lacks, such as NaN."""
    finite = json.loads(json.dumps(value), parse_constant=lambda _: None)
    text = json.dumps(finite, ensure_ascii=False, indent=indent)
    return text.encode("utf-16", "surrogatepass").decode("utf-16", "replace")


def success(output: object) -> Part:
    encoded = to_json(output).encode()
    if len(encoded) > MAX_RESULT_BYTES:
        output = encoded[:MAX_RESULT_BYTES].decode(errors="ignore") + " [truncated]"
    return {"state": "output-available", "output": output}


def failure(text: str) -> Part:
    return {"state": "output-error", "errorText": text[:4000]}


async def with_timeout(work: Awaitable[object]) -> object:
    """Runs a tool's `run` or `preview`. Raises at the timeout, even if the function ignores its cancellation."""
    task = asyncio.ensure_future(work)
    try:
        await asyncio.wait([task], timeout=TOOL_TIMEOUT_SECONDS)
        if not task.done():
            raise ToolTimeout("the tool timed out")
        return task.result()
    finally:
        task.cancel()


def describe_error(error: Exception, tool: Tool, has_effect: bool = False) -> str:
    """Returns what the model learns about a tool's error. Raises it if the step must be retried, or has ended."""
    if isinstance(error, ToolError):
        return str(error)
    if isinstance(error, KalamError) and not has_effect:
        if error.retryable or (error.sqlstate or "").startswith(("40", "KA001")):
            raise error
        # The model can react to an invalid value, a violated constraint, a RAISE or a quota.
        if (error.sqlstate or "").startswith(("22", "23", "P0")) or error.code == "QUOTA_EXCEEDED":
            return error.message
    logging.error("the tool %s failed", tool.name, exc_info=error)  # The error can quote a secret.
    if has_effect:
        return MAY_HAVE_RUN
    return "The tool timed out." if isinstance(error, ToolTimeout) else "The tool failed."


async def run_tool(step: Step, index: int) -> None:
    reply, call = step.reply, step.parts[index]

    async def store(change: Part, status: str = "running", db: Sql = step.user) -> None:
        await step.advance(db, [part | change if part is call else part for part in step.parts], status)

    if reply["approved"] is False:
        return await store({"state": "output-denied"})
    tool = step.tools.get(call["type"].removeprefix("tool-"))
    if not tool:
        return await store(failure("This tool does not exist."))
    try:
        arguments = dict(tool.input.model_validate(call["input"]))
    except ValidationError as error:
        return await store(failure(f"The input is invalid: {error.json(include_url=False, include_input=False)}"))

    async def invoke(work: Callable[..., Awaitable[object]], db: Sql = step.user) -> object:
        context = Context(db, str(step.job.user), f"{reply['id']}/{reply['step']}")
        return to_jsonable_python(await with_timeout(work(context, **arguments)), bytes_mode="base64", fallback=str)

    async def run(db: Sql) -> None:
        await store(success(await invoke(tool.run, db)), "running", db)

    must_wait = tool.needs_approval and not reply["approved"]
    if tool.external and not must_wait:
        try:
            result = success(await invoke(tool.run))
        except Exception as error:
            result = failure(describe_error(error, tool, has_effect=True))
        # Stop cannot cancel the effect, so a stopped reply gets the result too.
        if not await is_current(store(result)):
            await store(result, "stopped")
        return

    try:
        if must_wait:
            approval = {"id": f"{reply['id']}/{reply['step'] + 1}"}
            if tool.preview:
                approval["requestReason"] = to_json(await invoke(tool.preview), indent=2)
            await store({"state": "approval-requested", "approval": approval}, "waiting")
        elif tool.read_only:
            await run(step.user)
        else:
            # An error or a timeout rolls back the transaction, which then rejects the tool's further statements.
            # The page finds the change by this reason, to undo it.
            await step.user.transact(run, reason=f"assistant:{reply['id']}/{index}")
    except Exception as error:
        await store(failure(describe_error(error, tool)))


def report(call: Part) -> object:
    """Returns the result that the model receives for a call, even if the call has none."""
    if call.get("approval", {}).get("approved") is False:
        return "The user denied this call."
    if call["state"].startswith("output-"):
        return call["errorText"] if "errorText" in call else call["output"]
    return MAY_HAVE_RUN if call.get("external") and call["state"] != "approval-requested" else "The call was canceled."


def to_messages(parts: list[Part]) -> list[ai.ModelMessage]:
    """Converts a reply to the model's responses, each followed by the results of its calls."""
    messages: list[ai.ModelMessage] = []
    for _, group in groupby(parts, lambda part: part["type"] == "step-start"):
        response: list[ai.ModelResponsePart] = []
        results = []
        for part in group:
            if is_call(part):
                name = part["type"].removeprefix("tool-")
                metadata = part.get("callProviderMetadata", {}).get("pydantic_ai", {})
                response.append(ai.ToolCallPart(name, to_json(part["input"]), part["toolCallId"], **metadata))
                results.append(ai.ToolReturnPart(name, report(part), part["toolCallId"]))
            elif part["type"] == "text":
                response.append(ai.TextPart(part["text"]))
        if response:
            messages.append(ai.ModelResponse(response))
        if results:
            messages.append(ai.ModelRequest(results))
    return messages


async def load_messages(step: Step) -> tuple[list[ai.ModelMessage], int]:
    """Returns the recent exchanges and the current one, and an upper bound of their tokens.

    Returns no messages if the current exchange was deleted or regenerated.
    """
    # Only the text of a prompt is copied, because the user wrote its parts.
    rows = await step.user.sql(
        """SELECT r.id, p.parts -> 0 ->> 'text' AS text, p.image, r.parts::text AS parts, r.approved, r.status
           FROM app.replies r JOIN app.prompts p ON p.id = r.prompt
           WHERE r.conversation = $1 AND r.id <= $2 ORDER BY r.id DESC LIMIT $3""",
        step.reply["conversation"],
        step.reply["id"],
        HISTORY + 1,
    )
    if not rows or rows[0]["id"] != step.reply["id"]:
        return [], 0
    undone = await step.user.sql(
        "SELECT reason FROM system.changes WHERE actor = $1 AND undone_by IS NOT NULL", BACKEND_USER
    )
    reasons = {change["reason"] for change in undone}

    messages: list[ai.ModelMessage] = [ai.ModelRequest([ai.SystemPromptPart(INSTRUCTIONS)])]
    tokens = count_tokens(INSTRUCTIONS)
    for row in reversed(rows):
        parts, is_last = parse_parts(row), row["id"] == step.reply["id"]
        if not is_last and not any(is_call(p) or (p["type"] == "text" and row["status"] != "failed") for p in parts):
            continue
        for i, part in enumerate(parts):
            if f"assistant:{row['id']}/{i}" in reasons:
                part["output"] = {"result": part["output"], "note": "The user has undone this call."}

        content: list[Any] = await with_context(step.user, row["text"]) if is_last else [row["text"]]
        tokens += count_tokens([content, parts])
        if is_last and (image := row["image"]):
            content.append(ai.BinaryContent(await step.user.download("app.prompts", image), media_type=image.mime))
            tokens += IMAGE_TOKENS
        messages.append(ai.ModelRequest([ai.UserPromptPart(content if len(content) > 1 else content[0])]))
        messages += to_messages(parts)
    return messages, tokens


def count_tokens(value: object) -> int:
    """Counts bytes. A token has at least one, so rare characters cannot cost more than the reservation."""
    return len(to_json(value).encode())


@dataclass
class Draft:
    """The result of a call to the model. An interrupted call keeps its reserved tokens and this error."""

    tokens: int
    error: str | None = "The model did not finish its reply in time."
    text: str = ""
    calls: list[Part] = field(default_factory=list)


@contextmanager
def log_stream_error(path: str) -> Iterator[None]:
    try:
        yield
    except KalamError as error:
        logging.error("the stream %s failed: %s", path, error)


@asynccontextmanager
async def open_stream(user: AsyncSession, path: str) -> AsyncIterator[Send]:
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
        with log_stream_error(path):
            # The stream expires, because a crash can leave it behind.
            writer = await stack.enter_async_context(user.stream(path, restart=True, ttl_seconds=3600))
        yield send
        with log_stream_error(path):
            await stack.aclose()


async def run_model(step: Step) -> None:
    messages, tokens = await load_messages(step)
    if not messages:
        return
    definitions = [(t.name, t.definition.description, t.definition.parameters_json_schema) for t in step.tools.values()]
    reserved = tokens + count_tokens(definitions) + MAX_OUTPUT_TOKENS
    day = await charge(step.user, reserved)
    if not day:
        return await step.fail("You have used up your daily budget.")

    draft = Draft(reserved)
    path = f"replies/{step.reply['id']}/{step.reply['step']}"
    async with open_stream(step.user, path) as send:
        await race(generate(step, messages, send, draft), wait_for_stop(step), asyncio.sleep(MODEL_TIMEOUT_SECONDS))
    parts = [*step.parts, {"type": "step-start"}, *([{"type": "text", "text": draft.text}] if draft.text else [])]

    async def commit(calls: list[Part], status: str, error: str | None) -> None:
        async with step.job.once() as tx:
            await step.advance(tx, parts + calls, status, error)
            await tx.execute("UPDATE app.usage SET tokens = tokens + $1 WHERE day = $2", draft.tokens - reserved, day)

    status = "failed" if draft.error else "running" if draft.calls else "done"
    if not await is_current(commit(draft.calls, status, draft.error)):
        await is_current(commit([], "stopped", None))
    with log_stream_error(path):
        await step.user.delete_stream(path)


async def generate(step: Step, messages: list[ai.ModelMessage], send: Send, draft: Draft) -> None:
    """Calls the model, and streams its text as chunks of the AI SDK. Stores the result in `draft`."""
    # The library receives only the definitions of the tools, so it cannot run them.
    tools = ModelRequestParameters(function_tools=[tool.definition for tool in step.tools.values()])
    await send({"type": "text-start", "id": "0"})
    try:
        async with model_request_stream(
            model, messages, model_settings={"max_tokens": MAX_OUTPUT_TOKENS}, model_request_parameters=tools
        ) as events:
            async for event in events:
                match event:
                    case (
                        ai.PartStartEvent(part=ai.TextPart(content=delta))
                        | ai.PartDeltaEvent(delta=ai.TextPartDelta(content_delta=delta))
                    ):
                        draft.text += delta
                        await send({"type": "text-delta", "id": "0", "delta": delta})
            response = events.get()
    except Exception as error:
        draft.error = explain(error)
        return

    draft.tokens = response.usage.total_tokens or draft.tokens
    if response.finish_reason in ("length", "content_filter", "error"):
        draft.error = "The model stopped before the end of its reply."
        return
    draft.error = None
    for call in response.tool_calls:
        part: Part = {"type": f"tool-{call.tool_name}", "toolCallId": call.tool_call_id, "state": "input-available"}
        try:
            part["input"] = json.loads(call.args) if call.args and isinstance(call.args, str) else call.args or {}
        except ValueError:
            part["input"] = call.args  # The tool's step rejects it.
        if call.id or call.provider_details:  # Some providers reject a call that returns without its signature.
            metadata = {"id": call.id, "provider_name": call.provider_name, "provider_details": call.provider_details}
            part["callProviderMetadata"] = {"pydantic_ai": to_jsonable_python(metadata, bytes_mode="base64")}
        if tool := step.tools.get(call.tool_name):
            part |= {"external": tool.external, "readOnly": tool.read_only}
        draft.calls.append(part)


async def wait_for_stop(step: Step) -> None:
    """Returns when the step is no longer current, for example because the user has stopped the reply."""
    async with step.user.watch(f"SELECT id {CURRENT}", step.reply["id"], step.reply["step"]) as live:
        async for rows in live:
            if not rows:
                return


async def race(*coroutines: Coroutine[None, None, None]) -> None:
    """Waits for the first coroutine to return or raise, and cancels the others."""
    tasks = [asyncio.create_task(coroutine) for coroutine in coroutines]
    try:
        await next(asyncio.as_completed(tasks))
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
