"""Keeps langgraph.messages equal to the conversation of a thread's head, and writes only the rows that differ.

The layout maps each position to the item that it shows, as a JSON array of [position, item, count]. Positions are
increasing but can have gaps, so removing a message does not move the others.
"""

import json
import math
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from itertools import chain
from typing import Any, cast

from langchain_core.messages import BaseMessage, ChatMessage
from langgraph.graph.message import add_messages
from pydantic_core import to_jsonable_python

from .._values import dict_or_str
from ._cache import CachedMessage, Entry, Head
from ._edits import callers, edit_of, executed_calls
from ._format import Messages, ranges
from ._requests import JsonText, Request

_ROLES = {
    "user": "human",
    "assistant": "ai",
    "HumanMessageChunk": "human",
    "AIMessageChunk": "ai",
    "SystemMessageChunk": "system",
    "ToolMessageChunk": "tool",
}
_MEDIA = ("image", "image_url", "audio", "input_audio", "video", "file", "document", "media", "text-plain")
_MAX_CONTENT_BYTES = (16 << 20) - 4096  # the server's limit for a row, less the other columns
LARGE_FILE_HINT = "store large files in a FILE column, and put their URLs in the message"


@dataclass(frozen=True)
class View:
    """Selects the messages that users see."""

    channel: str
    roles: Collection[str]


def readable(text: str) -> str:
    """Removes the characters that a TEXT column cannot store."""
    return text.replace("\0", "").encode(errors="replace").decode()


def to_json_text(value: object) -> JsonText:
    """Returns JSON for a page. A value that JSON cannot represent becomes a string or null."""

    def clean(value: object) -> object:
        if isinstance(value, dict):
            return {clean(key): clean(item) for key, item in value.items()}
        if isinstance(value, list):
            return list(map(clean, value))
        if isinstance(value, float) and not math.isfinite(value):
            return None
        return readable(value) if isinstance(value, str) else value

    plain = clean(to_jsonable_python(value, fallback=dict_or_str, bytes_mode="base64"))
    return JsonText(json.dumps(plain, ensure_ascii=False, separators=(",", ":")))


def _attachments(message: BaseMessage, role: str) -> Iterator[tuple[int, JsonText]]:
    """Yields the content blocks that `text` omits. A model's reasoning and its provider's tool results stay hidden."""
    for index, block in enumerate(message.content if isinstance(message.content, list) else ()):
        if isinstance(block, str) or (block.get("type") == "text" and isinstance(block.get("text"), str)):
            continue
        if role == "human" or block.get("type") in _MEDIA:
            yield index, to_json_text(block)


def _check_size(thread: str, message: BaseMessage, subject: str, content: str) -> None:
    if (size := len(content.encode())) > _MAX_CONTENT_BYTES:
        raise ValueError(
            f"{subject} of message {message.id!r} in thread {thread!r} has {size} bytes, "
            f"and the limit is {_MAX_CONTENT_BYTES}; {LARGE_FILE_HINT}"
        )


def apply_writes(entries: Iterable[Entry], writes: Iterable[object]) -> list[BaseMessage]:
    """Returns the conversation of a DeltaChannel after a step. Ignores writes that `add_messages` cannot apply."""
    messages: Any = [entry.message for entry in entries if isinstance(entry, CachedMessage)]
    for write in writes:
        try:
            messages = add_messages(messages, cast(Any, write))
        except ValueError, TypeError, NotImplementedError:
            continue
    return cast(list[BaseMessage], messages)


def _pack(runs: list[list[int]], pairs: Iterable[tuple[int, int]]) -> str:
    """Appends pairs of a position and an item to `runs`, and returns that layout."""
    for position, n in pairs:
        if runs and position - runs[-1][0] == n - runs[-1][1] == runs[-1][2]:
            runs[-1][2] += 1
        else:
            runs.append([position, n, 1])
    return json.dumps(runs, separators=(",", ":"))


def _unpack(runs: list[list[int]]) -> dict[int, int]:
    """Returns the item of each position, in order."""
    return {position + i: n + i for position, n, count in runs for i in range(count)}


def _diff(layout: str, items: list[int]) -> tuple[str, Mapping[int, int], list[int]]:
    """Returns the new layout, the item of each position to write, and the positions to delete."""
    runs = json.loads(layout)
    shown = list(chain.from_iterable(range(n, n + count) for _, n, count in runs))
    if items[: len(shown)] == shown:  # Most steps only append.
        added = dict(enumerate(items[len(shown) :], runs[-1][0] + runs[-1][2] if runs else 0))
        return _pack(runs, added.items()), added, []
    old = _unpack(runs)
    positions = {n: position for position, n in old.items()}
    new, last = {}, -1
    for n in items:
        last = max(positions.get(n, -1), last + 1)
        new[last] = n
    changed = {position: n for position, n in new.items() if old.get(position) != n}
    return _pack([], new.items()), changed, [position for position, n in old.items() if new.get(position) != n]


def show(
    request: Request,
    thread: str,
    view: View,
    old: Head,
    checkpoint_id: str | None,
    conversation: Messages | None,
    entry: Callable[[str, int], Entry] | None,
) -> Head:
    """Adds the statements that move the head to a checkpoint, and returns that head.

    `entry` returns the items of `conversation`. It is None if the conversation is unchanged.
    """
    if entry is None:
        request.add("SELECT langgraph.advance($1, $2, $3, $4)", thread, old.id, checkpoint_id, old.layout)
        return Head(checkpoint_id, old.layout)
    parts = list(ranges([conversation] if conversation else []))
    layout, changed, removed = _diff(old.layout, list(chain.from_iterable(range(one.start, one.stop) for one in parts)))
    request.add("SELECT langgraph.advance($1, $2, $3, $4)", thread, old.id, checkpoint_id, layout)
    items = changed

    def message_at(position: int) -> BaseMessage | None:
        cached = entry(parts[0].lane, items[position])
        return cached.message if isinstance(cached, CachedMessage) else None

    # The result of an edited call changes the row of an earlier message, and so does the removal of that result.
    if results := [*removed, *(position for position in changed if edit_of(message_at(position)))]:
        items = _unpack(json.loads(layout))
        stale = callers(list(items), message_at, results) - changed.keys()
        changed, removed = {**changed, **{position: items[position] for position in stale}}, [*removed, *stale]
    for table in ("messages", "attachments") if removed else ():
        request.add(f"DELETE FROM langgraph.{table} WHERE thread = $1 AND position = ANY($2::int[])", thread, removed)
    rows, attachments, positions = [], [], list(items)
    for position in changed:
        if (message := message_at(position)) is None:
            continue
        role = message.role if isinstance(message, ChatMessage) else message.type
        if (role := _ROLES.get(role, role)) in view.roles:
            calls, text = executed_calls(positions, message_at, position), readable(message.text)
            shown_calls = to_json_text(calls) if calls else None
            _check_size(thread, message, "the text", text + (shown_calls.text if shown_calls else ""))
            rows.append((thread, position, message.id, role, text, shown_calls))
            for index, block in _attachments(message, role):
                _check_size(thread, message, f"content block {index}", block.text)
                attachments.append((thread, position, index, block))
    request.insert("messages (thread, position, id, role, text, tool_calls)", rows)
    request.insert("attachments", attachments)
    return Head(checkpoint_id, layout)
