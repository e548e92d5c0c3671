"""Runs one LangGraph thread id as two users, and erases one of them. PostgreSQL has no equivalent."""
import operator
import time
from typing import Annotated, TypedDict

import psycopg
from common import URL, show
from langgraph.checkpoint.postgres import PostgresSaver
from langgraph.graph import START, StateGraph

THREAD = {"configurable": {"thread_id": "1"}}
TABLES = ["checkpoints", "checkpoint_blobs", "checkpoint_writes"]


class State(TypedDict):
    messages: Annotated[list, operator.add]


def graph_of(user):
    options = f"-c search_path=agent -c kalam.create_users=on -c kalam.as_user={user}"
    builder = StateGraph(State).add_node("reply", lambda state: {"messages": [state["messages"][-1].upper()]})
    connection = psycopg.connect(URL, user="backend", options=options, autocommit=True)
    return builder.add_edge(START, "reply").compile(PostgresSaver(connection))


def show_user(user):
    graph = graph_of(user)
    show(user, [graph.get_state(THREAD).values, len(list(graph.checkpointer.list(None)))])


def show_owners():
    for table in TABLES:
        show(table, sorted(admin.execute(f"EXECUTE AS ALL USERS (SELECT DISTINCT _user FROM {table})")))


admin = psycopg.connect(URL, autocommit=True)
admin.execute("CREATE NAMESPACE agent WITH (default_table_type = 'USER')")
admin.execute("SET search_path = agent")
for name, role in [("backend", "service"), ("ann", "user"), ("bob", "user")]:
    admin.execute(f"CREATE USER '{name}' WITH PASSWORD '{admin.info.password}' ROLE '{role}'")
for _ in range(2):
    PostgresSaver(admin).setup()

for name, message in [("ann", "tea"), ("bob", "coffee"), ("ann", "milk")]:
    graph_of(name).invoke({"messages": [message]}, THREAD)
show_user("ann")
show_user("bob")

graph_of("bob").checkpointer.delete_thread("1")
graph_of("bob").invoke({"messages": ["water"]}, THREAD)
show_user("ann")
show_owners()

admin.execute("DROP USER 'ann' IMMEDIATELY")
while not admin.execute("SELECT 1 FROM system.erasures WHERE done_at IS NOT NULL").fetchone():
    time.sleep(0.1)  # polling interval
show_owners()
show_user("bob")
admin.execute("CREATE USER 'ann' REUSE NAME")
show_user("ann")
