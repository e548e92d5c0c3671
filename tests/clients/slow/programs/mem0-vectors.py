"""Uses Mem0's pgvector store, including the keyword search that its hybrid search calls."""
from common import IDS, METADATA, TEXTS, URL, embed, show
from mem0.configs.vector_stores.pgvector import PGVectorConfig
from mem0.utils.factory import VectorStoreFactory

payloads = [{"data": text, "text_lemmatized": text, **metadata} for text, metadata in zip(TEXTS, METADATA)]
for part in (slice(2), slice(2, 4)):
    store = VectorStoreFactory.create("pgvector", PGVectorConfig(connection_string=URL, embedding_model_dims=3))
    store.insert([embed(text) for text in TEXTS[part]], payloads[part], IDS[part])
show("search", [(found.payload["data"], found.score) for found in store.search("cats", embed("cats"))])
show("keywords", [(found.payload["data"], found.score) for found in store.keyword_search("dogs")])
for condition in [
    {"topic": "dog"},
    {"year": {"gt": 2021}},
    {"topic": {"in": ["cat", "fish"]}},
    {"topic": {"icontains": "IS"}},
    {"wet": "*"},
    {"$or": [{"topic": "cat"}, {"year": 2023}]},
]:
    show(condition, [found.payload["data"] for found in store.search("cats", embed("cats"), filters=condition)])
store.update(IDS[0], embed("fish"), {"data": "fish sleep"})
show("get", store.get(IDS[0]).payload)
store.delete(IDS[1])
show("after delete", [found.payload["data"] for found in store.list({"topic": "dog"})[0]])
show("count", store.col_info()["count"])
store.reset()
show("after reset", store.list())
