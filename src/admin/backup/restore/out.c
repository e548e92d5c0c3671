/* Buffers the store operations of a restore for each shard, and submits them to all writer threads in parallel. They
 * are committed in their original order, interleaved with the commands of other clients. */
#include "admin/backup/restore/restore.h"

#include <stdlib.h>

#define FULL_BYTES ((size_t)2 << 20)

/* The buffered operations of one shard. Each is encoded as u8 kind | u8 column family | s key | s value. */
struct chunk {
    struct kl__awaited awaited;
    struct kl_buf ops;
    int64_t last_seq;
};
struct kl__restore_out {
    struct kl_engine *engine;
    size_t bytes;
    struct chunk chunks[]; /* the buffered operations of each shard */
};

struct kl__restore_out *kl__restore_out_new(struct kl_engine *e) {
    struct kl__restore_out *o = kl_xcalloc(1, sizeof(*o) + e->n_shards * sizeof(*o->chunks));
    o->engine = e;
    return o;
}

void kl__restore_out_free(struct kl__restore_out *o) {
    for (unsigned i = 0; o != NULL && i < o->engine->n_shards; i++) {
        kl_buf_deinit(&o->chunks[i].ops);
    }
    free(o);
}

/* Adds a shard's buffered operations to its batch. Runs on the shard's writer thread. */
static enum kl_rc apply_chunk(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct chunk *k = KL_CONTAINER_OF(c, struct chunk, awaited.cmd);
    struct kl_reader r;
    (void)w;
    kl_reader_init(&r, kl_buf_view(&k->ops));
    while (r.ptr < r.end) {
        enum kl_op_kind kind = (enum kl_op_kind)kl_read_u8(&r);
        enum kl_cf cf = (enum kl_cf)kl_read_u8(&r);
        struct kl_slice key = kl_read_lstr(&r), value = kl_read_lstr(&r);
        KL_ASSERT(!r.failed);
        if (kind == KL_OP_PUT) {
            kl_batch_put(s->batch, cf, key, value);
        } else if (kind == KL_OP_DELETE) {
            kl_batch_del(s->batch, cf, key);
        } else {
            kl_batch_del_range(s->batch, cf, key, value);
        }
    }
    s->last_seq = KL_MAX(s->last_seq, k->last_seq);
    return KL_OK;
}

enum kl_rc kl__restore_out_add(struct kl__restore_out *o, uint16_t shard, const struct kl_op *op, struct kl_err *err) {
    struct kl_buf *b = &o->chunks[shard].ops;
    size_t before = b->len;
    kl_buf_u8(b, (uint8_t)op->kind);
    kl_buf_u8(b, (uint8_t)op->cf);
    kl_buf_lstr(b, op->key);
    kl_buf_lstr(b, op->value);
    o->bytes += b->len - before;
    return b->failed ? kl_fail_memory(err) : KL_OK;
}

static bool append_key(struct kl_key *k, struct kl_slice rest) {
    bool fits = rest.len <= sizeof(k->data) - k->len;
    if (fits && rest.len > 0) {
        memcpy(k->data + k->len, rest.ptr, rest.len);
        k->len = (uint16_t)(k->len + rest.len);
    }
    return fits;
}

enum kl_rc kl__restore_out_add_relative(
    struct kl__restore_out *o, const struct kl_scope *scope, uint32_t id, const struct kl_op *op, struct kl_err *err) {
    struct kl_key from, to;
    struct kl_op out = *op;
    kl_key_partition(&from, scope, id);
    to = from;
    bool fits = append_key(&from, op->key);
    out.key = kl_key_view(&from);
    if (op->kind == KL_OP_RANGE) { /* an empty end key extends the range to the end of the partition */
        if (op->value.len == 0) {
            kl_key_next_prefix(&to);
        }
        fits = fits && append_key(&to, op->value);
        out.value = kl_key_view(&to);
        fits = fits && kl_slice_cmp(out.key, out.value) <= 0;
    }
    if (!fits) {
        return kl_fail(err, KL_E_CORRUPT, "the backup is corrupt: it has an invalid key");
    }
    return kl__restore_out_add(o, scope->shard, &out, err);
}

void kl__restore_out_seq(struct kl__restore_out *o, uint16_t shard, int64_t seq) {
    o->chunks[shard].last_seq = KL_MAX(o->chunks[shard].last_seq, seq);
    kl_snowflake_observe(o->engine->options.ids, seq);
}

bool kl__restore_out_is_full(const struct kl__restore_out *o) { return o->bytes >= FULL_BYTES; }

enum kl_rc kl__restore_out_commit(struct kl__restore_out *o, struct kl_err *err) {
    enum kl_rc rc = KL_OK;
    for (unsigned i = 0; i < o->engine->n_shards; i++) {
        if (o->chunks[i].ops.len > 0) {
            kl__awaited_init(&o->chunks[i].awaited, o->engine, (uint16_t)i, apply_chunk);
            kl__cmd_post_always(&o->chunks[i].awaited.cmd);
        }
    }
    for (unsigned i = 0; i < o->engine->n_shards; i++) {
        struct kl_err one;
        if (o->chunks[i].ops.len > 0) {
            enum kl_rc got = kl__awaited_end(&o->chunks[i].awaited, KL_OK, &one);
            if (rc == KL_OK && got != KL_OK) {
                rc = got;
                *err = one;
            }
            kl_buf_clear(&o->chunks[i].ops);
        }
    }
    o->bytes = 0;
    return rc;
}
