"""Uses LangGraph's long-term store with a vector index and expiring items."""
from common import METADATA, TEXTS, URL, Embeddings, show
from langgraph.store.postgres import PostgresStore

index = {"dims": 3, "embed": Embeddings().embed_documents, "fields": ["text"]}
with PostgresStore.from_conn_string(URL, index=index, ttl={"default_ttl": 60, "refresh_on_read": True}) as store:
    for _ in range(2):
        store.setup()
        for text, metadata in zip(TEXTS, METADATA):
            store.put(("notes", metadata["topic"]), text, {"text": text, **metadata})
    show("get", store.get(("notes", "cat"), TEXTS[0]).value)
    for condition in [{"topic": "dog"}, {"year": {"$gt": 2021}}, {"topic": {"$ne": "dog"}}]:
        show(condition, sorted(item.key for item in store.search(("notes",), filter=condition)))
    show("search", [(item.key, item.score) for item in store.search(("notes",), query="cats", limit=2)])
    show("filtered search", [item.key for item in store.search(("notes",), query="cats", filter={"topic": "dog"})])
    show("namespaces", [store.list_namespaces(prefix=("notes",)), store.list_namespaces(max_depth=1)])
    store.put(("notes",), "expired", {"text": "old cats"}, ttl=-1)
    show("swept", store.sweep_ttl())
    store.delete(("notes", "cat"), TEXTS[0])
    show("after delete", [item.key for item in store.search(("notes",), query="cats")])
