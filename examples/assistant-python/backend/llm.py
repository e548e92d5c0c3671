"""Calls the language model and the embedding model that .env configures."""

import logging
import os
from collections.abc import AsyncIterator

from dotenv import load_dotenv
from openai import APIError, APIStatusError, AsyncOpenAI
from openai.types.chat import ChatCompletionMessageParam

load_dotenv()
MODEL = os.getenv("OPENAI_MODEL")
EMBEDDING_MODEL = os.getenv("OPENAI_EMBEDDING_MODEL")
client = AsyncOpenAI(api_key=os.getenv("OPENAI_API_KEY") or "none", timeout=60)  # A local model needs no key.

Prompt = list[ChatCompletionMessageParam]

NOT_CONFIGURED = """**No language model is configured yet,** so this is a fixed text from the Python worker.

Create the file `.env` next to `kalam.toml`, and restart the backend:

```sh
OPENAI_BASE_URL=https://api.openai.com/v1
OPENAI_API_KEY=your-key
OPENAI_MODEL=gpt-4.1-mini
```

Any OpenAI-compatible endpoint works, such as Ollama at `http://localhost:11434/v1`.
"""

REASONS = {
    401: "The model provider rejected the API key",
    404: "The model provider does not have the configured model",
    429: "The model provider's rate limit or budget is exhausted",
}


class ModelError(Exception):
    """A failure whose message users may see. The provider's own message is only logged, as it can quote the key."""


async def complete(prompt: Prompt) -> AsyncIterator[str]:
    """Yields the pieces of the model's reply. Raises ModelError if the reply is missing or incomplete."""
    if not MODEL:
        for line in NOT_CONFIGURED.splitlines(keepends=True):
            yield line
        return

    finish = None
    try:
        async with await client.chat.completions.create(model=MODEL, messages=prompt, stream=True) as chunks:
            async for chunk in chunks:
                for choice in chunk.choices:
                    finish = choice.finish_reason or finish
                    if choice.delta and choice.delta.content:
                        yield choice.delta.content
    except Exception as error:
        logging.error("the model failed: %r", error)
        if isinstance(error, APIStatusError):
            reason = REASONS.get(error.status_code, "The model provider reported an error")
            raise ModelError(f"{reason} (HTTP {error.status_code}).") from error
        raise ModelError("The connection to the model failed.") from error
    if finish in (None, "length", "content_filter"):
        raise ModelError("The model stopped before the end of its reply.")


async def embed(texts: list[str]) -> list[list[float]] | None:
    """Returns a vector for each text. Returns None if there is no model or it fails, so that callers use only words."""
    if not EMBEDDING_MODEL:
        return None

    vectors: list[list[float]] = []
    try:
        for start in range(0, len(texts), 32):  # Some providers accept no larger batches.
            batch = texts[start : start + 32]
            response = await client.embeddings.create(model=EMBEDDING_MODEL, input=batch, encoding_format="float")
            vectors += [item.embedding for item in response.data]
    except APIError as error:
        logging.error("the embedding model failed: %r", error)
        return None
    return vectors
