"""Uses LangChain's PGVector with its default column, a vector without a length."""
from common import PSYCOPG, Embeddings, use_langchain_store
from langchain_postgres import PGVector

for _ in range(2):
    store = PGVector(Embeddings(), connection=PSYCOPG, collection_name="notes")
use_langchain_store(store)
store.delete_collection()
store.drop_tables()
