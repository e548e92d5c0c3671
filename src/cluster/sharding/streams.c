/* Transfers the rows of shared STREAM tables (storage/writer/stream/shared.h). The leader of another group long-polls
 * the leader of group 0, and applies a response once it has the global data that preceded it.
 *
 *     groups/streams   offset u64 | schema u64 | _seq i64
 *                      ->  next offset u64 | schema u64 | feed position u64 | monotonic time in ns i64 |
 *                          records, in pages (pages.h)
 *
 * `schema` is a fingerprint of the tables' definitions. If it changes, all rows are sent again. */
#include "cluster/sharding/pages.h"
#include "storage/writer/stream/shared.h"

#include <xxhash.h>

#define POLL_MS 1000
#define IDLE_MS 50

struct transfer {
    uint64_t offset, schema, position;
    int64_t seq, clock_ns;
    struct kl_buf bytes;
    struct kl_reader records;
};

static uint64_t schema_fingerprint(const struct kl_cat *cat) {
    uint64_t sum = 0;
    for (size_t i = 0; i < kl_cat_n_tables(cat); i++) {
        const struct kl_table *t = kl_cat_table_at(cat, i);
        if (t->type == KL_TABLE_STREAM && kl_table_is_shared(t)) {
            const uint32_t key[] = {t->id, t->version};
            sum += XXH3_64bits(key, sizeof(key));
        }
    }
    return sum;
}

/* ---- in group 0 ---- */

static enum kl_rc read_records(struct kl_engine *e, struct kl_batch *b, void *ctx, struct kl_err *err) {
    struct transfer *x = ctx;
    uint64_t schema = schema_fingerprint(kl__writer_current()->cat);
    x->offset = kl__shared_streams_read(e, schema == x->schema ? x->offset : 0, x->seq, &x->bytes);
    x->schema = schema;
    x->position = e->sharding->feed_position;
    return x->bytes.failed ? kl_fail_memory(err) : KL_OK;
}

enum kl_rc kl__serve_streams(struct kl__sharding_call *call, struct kl_err *err) {
    struct kl_engine *e = call->engine;
    struct transfer x = {.offset = kl_read_le64(&call->body), .bytes.limit = KL__PAGED_BYTES_MAX};
    x.schema = kl_read_le64(&call->body);
    x.seq = (int64_t)kl_read_le64(&call->body);
    call->body.failed |= x.seq < 0 || x.seq >= KL_PROVISIONAL_SEQ;
    KL_TRY(kl__check_read(&call->body, err));

    int64_t until_ms = kl_clock_mono_ms() + (x.offset != 0 ? POLL_MS : 0);
    pthread_mutex_lock(&e->sharding->lock);
    while (kl__shared_streams_seq(e) <= x.seq && !e->stopping && !e->follows && kl_clock_mono_ms() < until_ms) {
        kl__shard_map_wait(e, IDLE_MS);
    }
    pthread_mutex_unlock(&e->sharding->lock);

    enum kl_rc rc = e->stopping ? kl__fail_not_leader(e, err) : kl__sharding_change(e, read_records, &x, err);
    if (rc == KL_OK) {
        kl_buf_le64(call->response, x.offset);
        kl_buf_le64(call->response, x.schema);
        kl_buf_le64(call->response, x.position);
        kl_buf_le64(call->response, (uint64_t)kl_clock_mono_ns());
        kl__pages_send(call, &x.bytes);
    }
    kl_buf_deinit(&x.bytes);
    return rc;
}

/* ---- in the other groups ---- */

static enum kl_rc apply_records(struct kl_engine *e, struct kl_batch *b, void *ctx, struct kl_err *err) {
    struct transfer *x = ctx;
    struct kl__writer *w = kl__writer_current();
    /* The _seq differs if another node has been the leader since the request. */
    if (e->sharding->feed_position < x->position || schema_fingerprint(w->cat) != x->schema ||
        kl__shared_streams_seq(e) != x->seq) {
        x->offset = 0;
        return KL_OK;
    }
    return kl__shared_streams_apply(w, x->records, x->clock_ns, err);
}

/* Requests the next records and applies them. */
static enum kl_rc fetch_records(struct kl_engine *e, struct transfer *x, struct kl_err *err) {
    char bytes[32];
    struct kl_buf body = kl_buf_on(bytes, sizeof(bytes));
    x->seq = kl__shared_streams_seq(e);
    kl_buf_le64(&body, x->offset);
    kl_buf_le64(&body, x->schema);
    kl_buf_le64(&body, (uint64_t)x->seq);
    const struct kl__group_request q = {0, "groups/streams", kl_buf_view(&body), 3 * POLL_MS};
    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf response = {0};
    KL_TRY(kl__sharding_call(e, q, &response, &x->records, err));
    x->offset = kl_read_le64(&x->records);
    x->schema = kl_read_le64(&x->records);
    x->position = kl_read_le64(&x->records);
    x->clock_ns = (int64_t)((uint64_t)kl_clock_mono_ns() - kl_read_le64(&x->records));
    KL_TRY(kl__pages_receive(e, 0, &x->records, &x->bytes, err));
    kl_reader_init(&x->records, kl_buf_view(&x->bytes));

    /* A row must not arrive before its table, or before the change of a membership that hides it. */
    pthread_mutex_lock(&e->sharding->lock);
    while (e->sharding->feed_position < x->position && !e->stopping && !e->follows) {
        kl__shard_map_wait(e, IDLE_MS);
    }
    pthread_mutex_unlock(&e->sharding->lock);
    return kl__sharding_change(e, apply_records, x, err);
}

void *kl__streams_main(void *engine) {
    struct kl_engine *e = engine;
    struct transfer x = {0};
    struct kl_err last = {0};
    kl_thread_name("feed-streams");
    while (!e->stopping) {
        struct kl_err err = {0};
        err.rc = e->follows ? KL_E_NOT_LEADER : fetch_records(e, &x, &err);
        kl_buf_deinit(&x.bytes);
        kl__sharding_log_failure(e, "copy shared STREAM tables from group 0", &err, &last);
        if (err.rc != KL_OK) {
            x.offset = 0;
            kl__sharding_sleep(e, IDLE_MS);
        }
    }
    return NULL;
}
