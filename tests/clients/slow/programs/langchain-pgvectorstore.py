"""Uses LangChain's PGVectorStore with metadata columns, both kinds of vector index, and hybrid search."""
from common import ASYNCPG, METADATA, TEXTS, Embeddings, show, use_langchain_store
from langchain_postgres import Column, PGEngine, PGVectorStore
from langchain_postgres.v2.hybrid_search_config import HybridSearchConfig, reciprocal_rank_fusion
from langchain_postgres.v2.indexes import HNSWIndex, HNSWQueryOptions, IVFFlatIndex

engine = PGEngine.from_connection_string(ASYNCPG)
hybrid = HybridSearchConfig(tsv_column="words", fusion_function=reciprocal_rank_fusion)
for _ in range(2):
    engine.init_vectorstore_table("notes", 3, metadata_columns=[Column("topic", "TEXT")], overwrite_existing=True)
store = PGVectorStore.create_sync(
    engine, Embeddings(), "notes", metadata_columns=["topic"], index_query_options=HNSWQueryOptions()
)
use_langchain_store(store)
for index in [HNSWIndex(), IVFFlatIndex(lists=1)]:
    store.apply_vector_index(index, name="nearest")
    store.reindex("nearest")
    show(index.index_type, [store.is_valid_index("nearest"), store.similarity_search("cats")[0].page_content])
    store.drop_vector_index("nearest")

engine.init_vectorstore_table("hybrid", 3, hybrid_search_config=hybrid)
store = PGVectorStore.create_sync(engine, Embeddings(), "hybrid", hybrid_search_config=hybrid)
store.add_texts(TEXTS, METADATA)
store.apply_hybrid_search_index()
show("hybrid", [(found.page_content, score) for found, score in store.similarity_search_with_score("chasing cats")])
