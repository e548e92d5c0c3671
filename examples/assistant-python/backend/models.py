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
class AppNotes:
    id: int
    name: str
    body: str


@dataclass
class AppPassages:
    id: int
    note: int
    body: str
    model: str | None
    embedding: list[float] | None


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
    stopped: bool


@dataclass
class AppSearchNotesRow:
    name: str | None
    body: str | None
