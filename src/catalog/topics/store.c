/* Stores topic definitions. Thread: the metadata shard's writer, between kl_catalog_begin and publish or abort. */
#include "catalog/internal.h"

/* Stores the topic's record, and adds a decoded copy of it to the unpublished snapshot, which guarantees that memory
 * and disk agree. */
enum kl_rc kl_catalog__store_topic(struct kl_catalog *c, const struct kl_topic *spec, struct kl_err *err) {
    struct kl_buf rec;
    struct kl_topic *decoded;
    kl_buf_init(&rec, KL_CATALOG_RECORD_MAX);
    kl_catalog__topic_encode(&rec, spec);
    enum kl_rc rc =
        rec.failed ? kl_fail(err, KL_E_TOO_LARGE, "the definition of topic %s.%s is too large", spec->ns, spec->name)
                   : kl_catalog__topic_decode(spec->id, kl_buf_view(&rec), &decoded, err);
    if (rc == KL_OK) {
        struct kl_catalog__key key;
        kl_catalog__key_topic(&key, spec->id);
        kl_batch_put(c->batch, KL_CF_META, kl_catalog__key_view(&key), kl_buf_view(&rec));
        kl_catalog__cat_put_topic(kl_catalog__draft(c), decoded);
    }
    kl_buf_deinit(&rec);
    return rc;
}

struct kl_topic kl_catalog__topic_definition(const struct kl_topic *t) {
    return (struct kl_topic){.id = t->id,
        .ns = t->ns,
        .name = t->name,
        .options = t->options,
        .sources = t->sources,
        .n_sources = t->n_sources,
        .legacy = t->legacy,
        .created_us = t->created_us,
        .updated_us = t->updated_us};
}
