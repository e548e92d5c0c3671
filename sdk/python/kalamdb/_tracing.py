"""The W3C `traceparent` header of outgoing requests."""

import re
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

_FORMAT = re.compile(r"00-[0-9a-f]{32}-[0-9a-f]{16}-[0-9a-f]{2}")
_current: ContextVar[str | None] = ContextVar("traceparent", default=None)


@contextmanager
def trace(traceparent: str | None) -> Iterator[None]:
    """Sends this header with the requests of the block. As the standard requires, an invalid header is ignored."""
    token = _current.set(traceparent if traceparent and _FORMAT.fullmatch(traceparent) else None)
    try:
        yield
    finally:
        _current.reset(token)


def current_traceparent() -> str | None:
    """Returns the header for the active OpenTelemetry span, or else the argument of the enclosing `trace`."""
    # No span can exist unless the application has imported OpenTelemetry.
    if telemetry := sys.modules.get("opentelemetry.trace"):
        span = telemetry.get_current_span().get_span_context()
        if span.is_valid:
            return f"00-{span.trace_id:032x}-{span.span_id:016x}-{span.trace_flags:02x}"
    return _current.get()
