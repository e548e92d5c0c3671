"""Uses LlamaIndex's vector store with indexed metadata, filters and hybrid search."""
import asyncio

from common import ASYNCPG, IDS, METADATA, PSYCOPG2, TEXTS, embed, show
from llama_index.core.schema import TextNode
from llama_index.core.vector_stores import MetadataFilter, MetadataFilters, VectorStoreQuery
from llama_index.vector_stores.postgres import PGVectorStore


def query(**options):
    return VectorStoreQuery(embed("cats"), similarity_top_k=3, query_str="dog", **options)


def where(key, operator, value):
    return MetadataFilters(filters=[MetadataFilter(key=key, operator=operator, value=value)])


def scores(result):
    return [(node.text, score) for node, score in zip(result.nodes, result.similarities)]


nodes = [TextNode(id_=id, text=t, metadata=m, embedding=embed(t)) for id, t, m in zip(IDS, TEXTS, METADATA)]
for batch in (nodes[:2], nodes[2:]):
    store = PGVectorStore(
        PSYCOPG2,
        ASYNCPG,
        table_name="notes",
        schema_name="public",
        embed_dim=3,
        hybrid_search=True,
        hnsw_kwargs={"hnsw_m": 16, "hnsw_ef_construction": 64, "hnsw_ef_search": 40},
        indexed_metadata_keys={("topic", "text"), ("year", "float")},
        initialization_fail_on_error=True,
    )
    store.add(batch)
show("get", [node.metadata for node in store.get_nodes(IDS[:1])])
for mode in ("default", "sparse", "hybrid"):
    show(mode, scores(store.query(query(mode=mode))))
show("asyncpg", scores(asyncio.run(store.aquery(query(mode="hybrid")))))
for condition in [
    ("topic", "==", "dog"),
    ("year", ">", 2021),
    ("topic", "nin", ["cat", "fish"]),
    ("topic", "text_match", "is"),
    ("wet", "is_empty", None),
    ("tags", "contains", "pet"),
    ("tags", "any", ["quiet", "loud"]),
    ("tags", "all", ["quiet", "pet"]),
]:
    show(condition, [node.text for node in store.query(query(filters=where(*condition))).nodes])
store.delete_nodes(IDS[:1])
store.delete_nodes(filters=where("topic", "==", "dog"))
show("after delete", scores(store.query(query())))
store.clear()
