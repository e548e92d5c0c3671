"""Stores two conversations with LangChain's PostgresChatMessageHistory."""
import psycopg
from common import IDS, URL, show
from langchain_core.messages import AIMessage, HumanMessage
from langchain_postgres import PostgresChatMessageHistory

with psycopg.connect(URL) as connection:
    for _ in range(2):
        PostgresChatMessageHistory.create_tables(connection, "history")
    chats = [PostgresChatMessageHistory("history", id, sync_connection=connection) for id in IDS[:2]]
    chats[0].add_messages([HumanMessage("hello"), AIMessage("hi")])
    chats[1].add_user_message("it's me")
    show("messages", [[(m.type, m.content) for m in chat.messages] for chat in chats])
    chats[0].clear()
    show("after clear", [len(chat.messages) for chat in chats])
    PostgresChatMessageHistory.drop_table(connection, "history")
