"""Connection strings, sample documents and output shared by the Python programs."""
import json
import os

URL = os.environ["DATABASE_URL"].replace("postgres:", "postgresql:", 1)
PSYCOPG, PSYCOPG2, ASYNCPG = (URL.replace(":", f"+{driver}:", 1) for driver in ("psycopg", "psycopg2", "asyncpg"))

IDS = [f"00000000-0000-4000-8000-00000000000{n}" for n in range(4)]
TEXTS = ["cats purr", "dogs chase cats", "dogs bark at dogs", "fish swim"]
METADATA = [
    {"topic": "cat", "year": 2020, "tags": ["pet", "quiet"]},
    {"topic": "dog", "year": 2021, "tags": ["pet"]},
    {"topic": "dog", "year": 2022, "tags": ["loud"]},
    {"topic": "fish", "year": 2023, "tags": [], "wet": True},
]


def embed(text):
    """Returns three dimensions that count animals, in place of a model's embedding."""
    return [text.count(word) + 0.25 for word in ("cat", "dog", "fish")]


class Embeddings:
    """The interface through which LangChain calls `embed`."""

    def embed_query(self, text):
        return embed(text)

    def embed_documents(self, texts):
        return [embed(text) for text in texts]

    async def aembed_query(self, text):
        return embed(text)

    async def aembed_documents(self, texts):
        return self.embed_documents(texts)


def show(label, value):
    """Prints one result, with sorted keys and with numbers rounded to four decimal places."""
    rounded = json.loads(json.dumps(value, default=str), parse_float=lambda text: round(float(text), 4) + 0.0)
    print(f"{label}: {json.dumps(rounded, sort_keys=True)}")


def use_langchain_store(store):
    """Writes, searches, filters and deletes through the interface of LangChain's vector stores."""
    for _ in range(2):
        store.add_texts(TEXTS, [dict(metadata) for metadata in METADATA], ids=IDS)
    show("get", [(found.page_content, found.metadata) for found in store.get_by_ids(IDS[:1])])
    show("search", [(found.page_content, score) for found, score in store.similarity_search_with_score("cats")])
    show("diverse", [found.page_content for found in store.max_marginal_relevance_search("cat cat dog", k=2)])
    for condition in [
        {"topic": "dog"},
        {"topic": {"$ne": "dog"}},
        {"year": {"$between": [2021, 2022]}},
        {"topic": {"$in": ["cat", "fish"]}},
        {"topic": {"$nin": ["cat", "fish"]}},
        {"topic": {"$ilike": "D%"}},
        {"wet": {"$exists": True}},
        {"$or": [{"topic": "cat"}, {"year": {"$gt": 2022}}]},
        {"$not": {"year": {"$lte": 2021}}},
    ]:
        show(condition, [found.page_content for found in store.similarity_search("cats", filter=condition)])
    store.delete(IDS[:1])
    show("after delete", [found.page_content for found in store.similarity_search("cats")])
