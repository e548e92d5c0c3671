/* The module descriptor of text and vector indexes, whose entries are stored with their tables. */
#include "storage/writer/module.h"
#include "storage/index/text.h"
#include "storage/index/vector_internal.h"

static void init(struct kl_engine *e) {
    e->indexes.text = kl__text_indexing_new();
    e->indexes.vectors = kl__vectors_new(e->options.vector_index_bytes);
}

static void deinit(struct kl_engine *e) {
    kl__text_indexing_free(e->indexes.text);
    kl__vectors_free(e->indexes.vectors);
}

const struct kl__module kl__search_module = {
    .name = "search",
    .services = {&kl__text_extend_requests},
    .init = init,
    .deinit = deinit,
    .forget_user = kl__vector_erase,
    .release_shard = kl__vector_release_shard,
};
