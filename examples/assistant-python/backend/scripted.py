"""A stand-in that demonstrates streaming, a tool call and an approval until .env configures a model."""

import asyncio
import re
from collections.abc import AsyncIterator
from typing import Any

from pydantic_ai import ModelMessage, ModelResponse, UserPromptPart
from pydantic_ai.models.function import AgentInfo, DeltaToolCall, FunctionModel

SCRIPT = [
    (
        "**This reply is scripted,** because no language model is configured yet. First, I search your notes.",
        DeltaToolCall("search_notes", '{"query":"spare key"}'),
    ),
    (
        "A tool that writes needs your approval. You can reload the page first, or decide on another device.",
        DeltaToolCall("add_memory", '{"body":"I am trying KalamDB"}'),
    ),
    (
        "To connect a model, copy `.env.example` to `.env`, set `OPENAI_MODEL` and the key, and restart the backend.",
        None,
    ),
]


async def play(messages: list[ModelMessage], _: AgentInfo) -> AsyncIterator[Any]:
    prompt = max(i for i, one in enumerate(messages) if isinstance(one.parts[-1], UserPromptPart))
    played = sum(isinstance(one, ModelResponse) for one in messages[prompt:])
    text, call = SCRIPT[min(played, len(SCRIPT) - 1)]
    for word in re.split("(?= )", text):
        yield word
        await asyncio.sleep(0.03)
    if call:
        yield {0: call}


scripted_model = FunctionModel(stream_function=play)
