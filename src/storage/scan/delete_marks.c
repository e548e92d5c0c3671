/* Delete markers for row versions that are replaced or deleted while they are in a segment or being flushed into one.
 *
 * Segment files are immutable. A commit that removes a version in a segment's range writes a marker to the KL_CF_DEAD
 * column family, and scans skip marked versions. A marker is written to a writer thread's batch, or to the private
 * batch of a transaction. Its value is the time of the removal in seconds, u32 le. It is empty if a restore or an
 * earlier format wrote it.
 *
 * While a flush is writing its file, the watermark does not yet cover the rows in that file. The flush therefore
 * registers its upper bound here, and kl__flush_watermark returns the higher of the two. A statement on the writer
 * thread uses it when it removes a version (kl__dml_remove_version). A workspace cannot see the registration, so its
 * commit adds the missing markers (txn/commit.c). The registration is only in memory, because a crash also ends the
 * flush. */
#include "base/format.h"
#include "storage/scan/tiers.h"

#include <stdlib.h>

/* A running flush, which is writing the partition's rows up to the _seq `upto` into a file. */
struct kl__flushing {
    struct kl__flushing *next;
    uint32_t table;
    int64_t upto;
    struct kl_slice user; /* owner of the partition; the bytes are allocated after this struct */
};

static struct kl__flushing *find_flushing(const struct kl__shard *s, uint32_t table, struct kl_slice user) {
    struct kl__flushing *f = s->flushing;
    while (f != NULL && !(f->table == table && kl_slice_eq(f->user, user))) {
        f = f->next;
    }
    return f;
}

static struct kl__flushing *new_flushing(uint32_t table, struct kl_slice user, int64_t upto) {
    struct kl__flushing *f = kl_xmalloc(sizeof(*f) + user.len);
    *f = (struct kl__flushing){.table = table, .upto = upto, .user = kl_slice(f + 1, user.len)};
    if (user.len > 0) {
        memcpy(f + 1, user.ptr, user.len);
    }
    return f;
}

int64_t kl__flushing_begin(struct kl__shard *s, uint32_t table, struct kl_slice user) {
    /* Reuse the partition's entry if an earlier flush has left one. */
    struct kl__flushing *f = find_flushing(s, table, user);
    if (f == NULL) {
        f = new_flushing(table, user, s->last_seq);
        f->next = s->flushing;
        s->flushing = f;
    }
    f->upto = s->last_seq;
    return f->upto;
}

void kl__flushing_end(struct kl__shard *s, uint32_t table, struct kl_slice user) {
    struct kl__flushing *found = find_flushing(s, table, user), **at = &s->flushing;
    while (*at != found) {
        at = &(*at)->next;
    }
    if (found != NULL) {
        *at = found->next;
        free(found);
    }
}

void kl__flushing_free(struct kl__shard *s) {
    while (s->flushing != NULL) {
        kl__flushing_end(s, s->flushing->table, s->flushing->user);
    }
}

enum kl_rc kl__flush_watermark(struct kl__shard *s, const struct kl__partition *p, int64_t *ret, struct kl_err *err) {
    KL_TRY(kl__watermark(p, ret, err));
    const struct kl__flushing *f = find_flushing(s, p->table->id, p->scope.user);
    if (f != NULL) {
        *ret = KL_MAX(*ret, f->upto);
    }
    return KL_OK;
}

void kl__cold_mark_dead(struct kl__shard *s, const struct kl__partition *p, int64_t seq) {
    struct kl_key k;
    kl_key_row(&k, &p->scope, p->table->id, seq);
    const uint32_t now_s = (uint32_t)(kl_clock_wall_ms() / 1000);
    kl_batch_put(s->batch, KL_CF_DEAD, kl_key_view(&k),
        KL_WRITES(KL_FORMAT_0_4) ? kl_slice(&now_s, sizeof(now_s)) : KL_SLICE_NONE);
}

int64_t kl__mark_time_s(struct kl_slice value) {
    struct kl_reader r;
    kl_reader_init(&r, value);
    return kl_read_le32(&r);
}

enum kl_rc kl__cold_is_dead(const struct kl__partition *p, int64_t seq, struct kl_err *err) {
    struct kl_key k;
    struct kl_pinned mark;
    kl_key_row(&k, &p->scope, p->table->id, seq);
    if (p->batch != NULL) {
        return kl_batch_get(p->batch, KL_CF_DEAD, kl_key_view(&k), &kl__writer_current()->value, err);
    }
    KL_TRY(kl_kv_get(p->engine->options.store, p->snap, KL_CF_DEAD, kl_key_view(&k), &mark, err));
    kl_pinned_release(&mark);
    return KL_OK;
}
