"""The step that runs one call of a tool, or requests the user's approval for it."""

import asyncio
from collections.abc import Awaitable, Callable

from pydantic import ValidationError
from pydantic_core import to_jsonable_python

from .._errors import KalamError
from .._http import log
from .._values import dict_or_str
from ._input import MAY_HAVE_RUN
from ._options import Context, Sql, Tool, ToolError
from ._parts import Part, name_of, reason_of, to_json
from ._step import NOT_CURRENT, Step, is_current

_MAX_RESULT_BYTES = 16_000
_MAX_ERROR_LENGTH = 4000
_TIMEOUT_SECONDS = 30


class _ToolTimeout(Exception):
    pass


def _success(output: object) -> Part:
    """Returns the fields of a call with this result, or with the beginning of its JSON if it is too large."""
    encoded = to_json(output).encode()
    if len(encoded) > _MAX_RESULT_BYTES:
        output = encoded[:_MAX_RESULT_BYTES].decode(errors="ignore") + " [truncated]"
    return {"state": "output-available", "output": output}


def _failure(text: str) -> Part:
    return {"state": "output-error", "errorText": text[:_MAX_ERROR_LENGTH]}


async def _with_timeout(work: Awaitable[object]) -> object:
    """Runs a tool's `run` or `preview`. Raises at the timeout, even if the function ignores its cancellation."""
    task = asyncio.ensure_future(work)
    try:
        await asyncio.wait([task], timeout=_TIMEOUT_SECONDS)
        if not task.done():
            raise _ToolTimeout("the tool timed out")
        return task.result()
    finally:
        task.cancel()


def _describe_error(error: Exception, tool: Tool, has_effect: bool = False) -> str:
    """Returns the message for the model about a tool's error. Raises it if the step must be retried, or has ended."""
    if isinstance(error, ToolError):
        return str(error)
    if isinstance(error, KalamError) and not has_effect:
        sqlstate = error.sqlstate or ""
        if error.retryable or sqlstate.startswith(("40", NOT_CURRENT)):
            raise error
        # The model can react to an invalid value, a violated constraint, a RAISE or a quota.
        if sqlstate.startswith(("22", "23", "P0")) or error.code == "QUOTA_EXCEEDED":
            return error.message

    log.error("the tool %s failed", tool.name, exc_info=error)  # The error can quote a secret.
    if has_effect:
        return MAY_HAVE_RUN
    return "The tool timed out." if isinstance(error, _ToolTimeout) else "The tool failed."


async def run_tool(step: Step, index: int) -> None:
    """Runs the call at position `index` of the reply's parts, or requests its approval, and advances the reply."""
    call = step.parts[index]

    async def store(change: Part, status: str = "running", db: Sql = step.db) -> None:
        await step.advance(db, [part | change if part is call else part for part in step.parts], status)

    if step.approved is False:
        return await store({"state": "output-denied"})
    tool = step.assistant.find_tool(name_of(call))
    if not tool:
        return await store(_failure("This tool does not exist."))
    try:
        arguments = dict(tool.input.model_validate(call["input"]))
    except ValidationError as error:
        return await store(_failure(f"The input is invalid: {error.json(include_url=False, include_input=False)}"))

    async def invoke(work: Callable[..., Awaitable[object]], db: Sql = step.db) -> object:
        context = Context(db, step.user, step.conversation, f"{step.id}/{step.number}")
        output = await _with_timeout(work(context, **arguments))
        return to_jsonable_python(output, bytes_mode="base64", fallback=dict_or_str)

    async def run(db: Sql) -> None:
        await store(_success(await invoke(tool.run, db)), "running", db)

    must_wait = tool.needs_approval and not step.approved
    if tool.external and not must_wait:
        try:
            result = _success(await invoke(tool.run))
        except Exception as error:
            result = _failure(_describe_error(error, tool, has_effect=True))
        # Stop cannot cancel the effect, so a stopped reply gets the result too.
        if not await is_current(store(result)):
            await store(result, "stopped")
        return

    try:
        if must_wait:
            approval = {"id": f"{step.id}/{step.number + 1}"}
            if tool.preview:
                approval["requestReason"] = to_json(await invoke(tool.preview), indent=2)
            await store({"state": "approval-requested", "approval": approval}, "waiting")
        elif tool.read_only:
            await run(step.db)
        else:
            # An error or a timeout rolls back the transaction, which then rejects the tool's further statements.
            await step.db.transact(run, reason=reason_of(step.id, index))
    except Exception as error:
        await store(_failure(_describe_error(error, tool)))
