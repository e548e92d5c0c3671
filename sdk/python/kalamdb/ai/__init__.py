"""Runs the steps of an assistant's replies. This module needs the package pydantic-ai-slim.

One message of the topic is one step, which calls either the model or one tool. A call is stored before it runs, and its
writes commit with its result. The function `advance` rejects a step that is no longer current, so those writes happen
once, and never after Stop. A stream is only a preview. The worker never reads it, because the user can append to it.
"""

from ._options import Assistant, Context, PromptContext, Sql, Tool, ToolError
from ._worker import register

__all__ = ["Assistant", "Context", "PromptContext", "Sql", "Tool", "ToolError", "register"]
