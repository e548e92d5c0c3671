"""Uses LlamaIndex's chat store, which keeps each conversation in an array."""
from common import PSYCOPG, TEXTS, show
from llama_index.core.llms import ChatMessage
from llama_index.storage.chat_store.postgres import PostgresChatStore

for key in ("ann", "bob"):
    store = PostgresChatStore.from_uri(PSYCOPG)
    store.set_messages(key, [ChatMessage(text) for text in TEXTS])
store.add_message("ann", ChatMessage("hello"))
show("removed", [store.delete_message("ann", 1).content, store.delete_last_message("bob").content])
show("messages", [message.content for message in store.get_messages("ann")])
store.delete_messages("ann")
show("keys", store.get_keys())
