/* Measures how many rows a text or GIN index (text.c) does not cover yet. No count is stored, so this reads keys and
 * segment records, up to fixed limits. Any thread that may wait. */
#include "catalog/index.h"
#include "parquet/parquet.h"
#include "storage/index/text_internal.h"
#include "storage/scan/tiers.h"

#define PARTITIONS_MAX 1000
#define KEYS_MAX 100000
#define SEGMENT_KEYS 10 /* decoding a segment record takes about as long as visiting this many keys */

struct measurement {
    struct kl__partition partition;
    const struct kl_index *index;
    size_t partitions, keys; /* the work so far */
    uint64_t rows;
};

/* Adds the rows of the segments that end after *upto, and advances *upto to the last one. */
static enum kl_rc count_archived(struct measurement *m, int64_t *upto, uint64_t *rows, struct kl_err *err) {
    const struct kl__partition *p = &m->partition;
    struct kl_key from;
    kl_auto_arena arena;
    kl_arena_init(&arena, 0);
    kl_auto_iter *it = kl__partition_iter(p, KL_CF_SEG);
    kl_key_row(&from, &p->scope, p->table->id, *upto + 1);
    for (kl_iter_seek(it, kl_key_view(&from)); kl_iter_valid(it) && m->keys < KEYS_MAX; kl_iter_next(it)) {
        struct kl_segment segment;
        KL_TRY(kl__segment_of(p, it, &arena, &segment, err));
        *rows += segment.rows - segment.tombstones;
        *upto = segment.last_seq;
        m->keys += SEGMENT_KEYS;
        kl_arena_reset(&arena);
    }
    return kl_iter_status(it, err);
}

/* Implements kl__visit_partition. Returns KL_E_END at a limit. */
static enum kl_rc measure_partition(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    struct measurement *m = ctx;
    struct kl__partition *p = &m->partition;
    struct kl__text_state state;
    struct kl_key from;
    uint64_t rows = 0;
    if (m->partitions++ == PARTITIONS_MAX) {
        return KL_E_END;
    }
    p->scope = *scope;
    KL_TRY(kl__text_read_state(p, m->index->id, kl_index_has_words(m->index), &state, err));
    KL_TRY(count_archived(m, &state.upto, &rows, err));

    kl_auto_iter *it = kl__partition_iter(p, KL_CF_ROW);
    kl_key_row(&from, scope, p->table->id, state.upto + 1);
    for (kl_iter_seek(it, kl_key_view(&from)); kl_iter_valid(it) && m->keys < KEYS_MAX; kl_iter_next(it)) {
        rows++;
        m->keys++;
    }
    KL_TRY(kl_iter_status(it, err));

    /* A short tail is normal, because a search scans it faster than a task could index it. */
    m->rows += rows >= KL__TEXT_TAIL_ROWS ? rows : 0;
    return m->keys < KEYS_MAX ? kl_deadline_check(p->until, err) : KL_E_END;
}

enum kl_rc kl__text_measure_lag(struct kl_engine *e, struct kl_table *t, const struct kl_index *ix,
    const struct kl_deadline *until, struct kl__text_lag *ret, struct kl_err *err) {
    struct measurement m = {.partition = {.engine = e, .table = t, .until = until}, .index = ix};
    enum kl_rc rc = kl__each_partition(e, t->id, measure_partition, &m, err);
    if (rc != KL_OK && rc != KL_E_END) {
        return rc;
    }
    *ret = (struct kl__text_lag){.rows = m.rows, .is_partial = m.partitions > PARTITIONS_MAX || m.keys >= KEYS_MAX};
    return KL_OK;
}
