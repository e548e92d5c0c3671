# Written by `kalam types`; do not edit.

from dataclasses import dataclass
from datetime import datetime
from uuid import UUID


@dataclass
class AppConversations:
    id: UUID
    title: str
    updated_at: datetime


@dataclass
class AppMemories:
    id: int
    body: str


@dataclass
class AppQuestions:
    id: int
    conversation: UUID
    body: str


@dataclass
class AppReplies:
    question: int
    body: str
    error: str | None
