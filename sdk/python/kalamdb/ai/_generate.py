"""Calls the model. A request that fails before any output is repeated, so the user never sees a text start again."""

import asyncio
import json
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

import pydantic_ai as ai
from pydantic_ai.direct import model_request_stream
from pydantic_ai.exceptions import ModelAPIError, ModelConnectionError, ModelHTTPError
from pydantic_ai.models import ModelRequestParameters
from pydantic_core import to_jsonable_python

from .._http import log
from ._options import Assistant
from ._parts import METADATA, Part

TIMEOUT_SECONDS = 120
_RETRY_DELAYS_SECONDS = (0.5, 1.0, 2.0)
_MAX_RESPONSE_LENGTH = 1_000_000  # in characters, because a provider can ignore the limit for its tokens
_REASONS = {
    401: "The model provider rejected the API key",
    404: "The model provider does not have the configured model",
    429: "The model provider's rate limit or budget is exhausted",
}


@dataclass
class Request:
    earlier: int
    """The number of exchanges before the current one."""
    messages: Callable[[int], list[ai.ModelMessage]]
    """Returns the input with only that many of the newest earlier exchanges."""
    preview: Callable[[Part], Awaitable[None]]
    """Adds a chunk of the AI SDK to the page's preview."""


@dataclass
class Response:
    """The result of a call to the model, which is valid even if the call is canceled at any point."""

    parts: list[Part] = field(default_factory=lambda: [{"type": "step-start"}])
    """The generated parts. They include calls only if there is no error."""
    tokens: int | None = None
    """The tokens to charge. They are None if the provider may have charged an unknown number."""
    error: str | None = "The model did not finish its reply in time."
    """The message for the user, unless the model has finished its response."""
    has_output: bool = False


async def generate(assistant: Assistant, request: Request, response: Response) -> None:
    """Stores the model's output in `response`. The caller cancels this after TIMEOUT_SECONDS, for all attempts."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    delays = list(_RETRY_DELAYS_SECONDS)
    earlier = request.earlier
    is_free = True
    while True:
        response.tokens = None
        try:
            return await _attempt(assistant, request.messages(earlier), request, response)
        except Exception as error:
            failure = error
        is_free = is_free and not response.has_output and _is_uncharged(failure)
        response.tokens = 0 if is_free else None
        if response.has_output:
            break

        # Providers word the error for an exceeded context differently.
        if _status_of(failure) in (400, 413) and earlier > 0:
            earlier //= 2
            continue
        if not _is_transient(failure) or not delays:
            break
        delay = max(delays.pop(0), _retry_after_seconds(failure))
        if time.monotonic() + delay >= deadline:
            break
        await asyncio.sleep(delay)
    response.error = _explain(failure)


async def _attempt(assistant: Assistant, messages: list[ai.ModelMessage], request: Request, response: Response) -> None:
    """Sends one request. Raises the library's error if it fails."""
    # The library receives only the definitions of the tools, so it cannot run them.
    tools = ModelRequestParameters(function_tools=[tool.definition for tool in assistant.tools])
    settings = (assistant.model_settings or ai.ModelSettings()) | {"max_tokens": assistant.max_output_tokens}
    started: set[int] = set()
    length = 0
    async with model_request_stream(
        assistant.model, messages, model_settings=settings, model_request_parameters=tools
    ) as events:
        try:
            async for event in events:
                kind, delta = _text_of(event)
                is_call = isinstance(event, ai.PartStartEvent) and isinstance(event.part, ai.ToolCallPart)
                response.has_output = response.has_output or is_call or bool(delta)
                length += len(delta or _arguments_of(event))
                if length > _MAX_RESPONSE_LENGTH:
                    response.error = "The model's reply is too long."
                    return
                if not delta or not isinstance(event, ai.PartStartEvent | ai.PartDeltaEvent):
                    continue
                if event.index not in started:
                    started.add(event.index)
                    await request.preview({"type": f"{kind}-start", "id": str(event.index)})
                await request.preview({"type": f"{kind}-delta", "id": str(event.index), "delta": delta})
        finally:
            generated = events.get()
            response.parts = _to_parts(assistant, generated, with_calls=False)

    response.tokens = _valid_tokens(generated.usage.total_tokens)
    if generated.finish_reason in ("length", "content_filter", "error"):
        response.error = "The model stopped before the end of its reply."
    else:
        response.parts, response.error = _to_parts(assistant, generated, with_calls=True), None


def _text_of(event: object) -> tuple[str, str | None]:
    """Returns the type of the part to which an event adds text, and that text."""
    match event:
        case (
            ai.PartStartEvent(part=ai.TextPart(content=text))
            | ai.PartDeltaEvent(delta=ai.TextPartDelta(content_delta=text))
        ):
            return "text", text
        case ai.PartStartEvent(part=ai.ThinkingPart(content=reasoning)):
            return "reasoning", reasoning
        case ai.PartDeltaEvent(delta=ai.ThinkingPartDelta(content_delta=more)):
            return "reasoning", more
    return "", None


def _arguments_of(event: object) -> str:
    """Returns the text that an event adds to the arguments of a call."""
    match event:
        case (
            ai.PartStartEvent(part=ai.ToolCallPart(args=arguments))
            | ai.PartDeltaEvent(delta=ai.ToolCallPartDelta(args_delta=arguments))
        ):
            return str(arguments or "")
    return ""


def _valid_tokens(tokens: object) -> int | None:
    """Returns the tokens that a provider has reported, or None if they cannot be a number of tokens."""
    return tokens if isinstance(tokens, int) and 0 < tokens < 2**31 else None


def _metadata(key: str, source: object, *names: str) -> Part:
    """Returns the field of a part that stores those attributes of `source`, if the provider has set any."""
    fields = {name: value for name in names if (value := getattr(source, name, None))}
    return {key: {METADATA: to_jsonable_python(fields, bytes_mode="base64")}} if fields else {}


def _to_parts(assistant: Assistant, response: ai.ModelResponse, *, with_calls: bool) -> list[Part]:
    """Returns the parts to store. Some providers reject reasoning or a call that returns without its signature."""
    returned = ("id", "provider_name", "provider_details")
    parts = [{"type": "step-start"} | _metadata("providerMetadata", response, "provider_name")]
    for part in response.parts:
        if isinstance(part, ai.TextPart | ai.ThinkingPart):
            kind = "text" if isinstance(part, ai.TextPart) else "reasoning"
            metadata = _metadata("providerMetadata", part, "signature", *returned)
            if part.content or metadata:
                parts.append({"type": kind, "text": part.content[:_MAX_RESPONSE_LENGTH]} | metadata)
        elif isinstance(part, ai.ToolCallPart) and with_calls:
            call: Part = {"type": f"tool-{part.tool_name}", "toolCallId": part.tool_call_id, "state": "input-available"}
            try:
                call["input"] = json.loads(part.args) if part.args and isinstance(part.args, str) else part.args or {}
            except ValueError:
                call["input"] = part.args  # The tool's step rejects it.
            if tool := assistant.find_tool(part.tool_name):
                call |= {"external": tool.external, "readOnly": tool.read_only}
            parts.append(call | _metadata("callProviderMetadata", part, *returned))
    return parts


def _status_of(error: Exception) -> int:
    """Returns the status of the provider's response, or of an error in its stream. Returns 0 if there is none."""
    return error.status_code if isinstance(error, ModelHTTPError) else 0


def _is_transient(error: Exception) -> bool:
    """Returns True for a rate limit, an error of the provider's server, and a failed connection."""
    return _status_of(error) == 429 or _status_of(error) >= 500 or isinstance(error, ModelConnectionError)


def _is_uncharged(error: Exception) -> bool:
    """Returns True if the provider cannot have charged for a request, because it has rejected or never received it."""
    if isinstance(error, ModelConnectionError):
        return error.phase in ("pool", "connect")
    return isinstance(error, ModelHTTPError) and 400 <= error.status_code < 500 and not error.in_stream


def _retry_after_seconds(error: Exception) -> float:
    return (error.retry_after or 0) if isinstance(error, ModelAPIError) else 0


def _explain(error: Exception) -> str:
    """Logs a provider's error, which can quote the key, and returns a message that users may see."""
    log.error("the model failed: %r", error)
    if isinstance(error, ModelHTTPError):
        reason = _REASONS.get(error.status_code, "The model provider reported an error")
        return f"{reason} (HTTP {error.status_code})."
    return "The connection to the model failed."
