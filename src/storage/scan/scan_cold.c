/* Row sources for partitions that have segments: one reads the archived rows, and one concatenates archived and hot
 * rows.
 *
 * The tiers hold disjoint ranges of _seq that meet at the watermark, so combining them needs no comparison of keys. An
 * outdated version in a segment is hidden by its delete marker. Markers and rows are both ordered by _seq, so one
 * iterator over the markers follows the scan (move_mark). */
#include "storage/scan/projection.h"
#include "storage/scan/scan_internal.h"
#include "storage/scan/tiers.h"

#include <stdlib.h>

#define RECORD_BYTES ((size_t)4 << 20)
#define PRUNE_MIN_ROWS 16384 /* minimum rows in a cached partition for segment pruning to be worthwhile */

/* ---- archived rows ---- */

struct cold_scan {
    struct kl__row_source base;
    struct kl__partition partition;
    int64_t after, upto; /* the scan returns rows with after < _seq <= upto */
    bool backward, tombstones;
    int64_t expired_seq;
    const int64_t *kept_dead;
    size_t n_kept_dead;
    const struct kl_parquet_projection *projection; /* NULL for all columns */
    struct kl_iter *segments, *marks;
    int64_t mark; /* _seq of the delete marker at the `marks` iterator; 0 at the end, and -1 if not read yet */
    struct kl_arena arena;
    struct kl_segment segment;
    bool inside; /* the scan is positioned in `segment`, at row group `group` */
    size_t group, i;
    struct kl_block *block;
    uint64_t cost;
    struct kl__cached_partition *cached; /* cached partition that supplies the segments' rows, or NULL to read blocks */
    struct kl__cached_partition_pos pos; /* position in the cached rows of the current segment */
    int16_t slots[];
};

static void seek_segment(const struct cold_scan *s, struct kl_iter *it, int64_t seq) {
    struct kl_key key;
    kl_key_row(&key, &s->partition.scope, s->base.table->id, seq);
    kl_iter_seek(it, kl_key_view(&key));
}

static enum kl_rc read_mark(struct cold_scan *s, struct kl_err *err) {
    bool any = kl_iter_valid(s->marks);
    s->mark = any ? kl_key_row_seq(kl_iter_key(s->marks)) : 0;
    return any ? KL_OK : kl_iter_status(s->marks, err);
}

/* Advances the delete marker iterator to the row's marker, or past it if the row has none. Rows and markers are read in
 * the same order. */
static enum kl_rc move_mark(struct cold_scan *s, int64_t seq, struct kl_err *err) {
    if (s->mark < 0) {
        KL_TRY(read_mark(s, err));
    }
    while (s->mark != 0 && (s->backward ? s->mark > seq : s->mark < seq)) {
        if (s->backward) {
            kl_iter_prev(s->marks);
        } else {
            kl_iter_next(s->marks);
        }
        KL_TRY(read_mark(s, err));
    }
    return KL_OK;
}

/* Advances to the next row group to read, skipping segments that cannot match. Returns KL_E_END if there is none. */
static enum kl_rc next_group(struct cold_scan *s, struct kl_err *err) {
    while (!s->inside || s->group >= s->segment.n_groups) {
        if (s->inside) {
            if (s->backward) {
                kl_iter_prev(s->segments);
            } else {
                kl_iter_next(s->segments);
            }
            s->inside = false;
        }

        /* Enter the next segment at its first row group within the scan's bounds. */
        if (!kl_iter_valid(s->segments)) {
            KL_TRY(kl_iter_status(s->segments, err));
            return KL_E_END;
        }
        kl_arena_reset(&s->arena);
        KL_TRY(kl__segment_of(&s->partition, s->segments, &s->arena, &s->segment, err));
        if (s->backward ? s->segment.last_seq <= s->after : s->segment.first_seq > s->upto) {
            return KL_E_END;
        }

        /* If a backward scan starts above all rows, it starts in the last row group. In a segment without rows, the
         * decrement wraps around, so the loop continues with the next segment. */
        s->group = kl__segment_group(&s->segment, s->backward ? s->upto : s->after + 1);
        if (s->backward && s->group == s->segment.n_groups) {
            s->group--;
        }
        if (!kl__segment_may_match(&s->partition, &s->segment)) {
            s->group = s->segment.n_groups;
        }
        s->inside = true;
    }
    return KL_OK;
}

/* Returns the next archived row from the segments' blocks, skipping rows that have a delete marker or fail the policy
 * filter. */
static enum kl_rc cold_next(struct kl_source *source, struct kl_val *row, struct kl_err *err) {
    struct cold_scan *s = KL_CONTAINER_OF(source, struct cold_scan, base.source);
    for (;;) {
        if (s->block == NULL) {
            KL_TRY(next_group(s, err));
            KL_TRY(kl__segment_projection(&s->partition, &s->segment, s->group, s->projection, &s->block, err));
            s->i = kl_block_find(s->block, s->backward ? s->upto + 1 : s->after + 1);
        }
        if (s->backward ? s->i == 0 : s->i == kl_block_rows(s->block)) {
            kl_block_release(s->block);
            s->block = NULL;
            /* In a backward scan, the group number wraps around after row group 0, which ends the segment. */
            s->group += s->backward ? (size_t)-1 : 1;
            continue;
        }

        int64_t seq;
        struct kl_slice bytes = kl_block_row(s->block, s->backward ? --s->i : s->i++, &seq);
        if (s->backward ? seq <= s->after : seq > s->upto) {
            return KL_E_END;
        }
        s->cost++;

        KL_TRY(move_mark(s, seq, err));
        if (s->mark == seq && !kl__has_seq(s->kept_dead, s->n_kept_dead, seq)) {
            continue;
        }
        enum kl_rc rc = kl__row_source_decode(&s->base, bytes, seq, s->tombstones && seq > s->expired_seq, row, err);
        if (rc != KL_E_NOT_FOUND && rc != KL_E_ROW_FILTERED) {
            return rc;
        }
    }
}

/* Returns the next archived row from the cached partition. The segment records are used only to skip _seq ranges that
 * cannot match. */
static enum kl_rc cached_next(struct kl_source *source, struct kl_val *row, struct kl_err *err) {
    struct cold_scan *s = KL_CONTAINER_OF(source, struct cold_scan, base.source);
    struct kl_slice bytes;
    int64_t seq;
    enum kl_rc rc = KL_E_ROW_FILTERED;
    while (rc == KL_E_ROW_FILTERED) {
        if (kl__cached_partition_next(s->cached, &s->pos, &seq, &bytes) && seq > s->after &&
            seq >= s->segment.first_seq) {
            rc = kl__row_source_decode(&s->base, bytes, seq, false, row, err);
            continue;
        }

        /* The segment's range is exhausted. Position the cache's iterator on the range of the next one that may
         * match. */
        s->group = s->segment.n_groups;
        KL_TRY(next_group(s, err));
        kl__cached_partition_start(s->cached, s->pos.stamp, KL_MAX(s->after, s->segment.first_seq - 1),
            KL_MIN(s->upto, s->segment.last_seq), s->backward, &s->pos);
    }
    return rc;
}

static void cold_close(struct kl_source *source) {
    struct cold_scan *s = KL_CONTAINER_OF(source, struct cold_scan, base.source);
    kl__rows_missed(&s->partition, s->cached == NULL ? KL__COST_SEGMENT + s->cost : 0);
    kl__cached_partition_release(s->cached);
    kl_block_release(s->block);
    kl_iter_free(s->segments);
    kl_iter_free(s->marks);
    kl_arena_deinit(&s->arena);
    free(s);
}

struct kl_source *kl__scan_archived(const struct kl__partition *p, const struct kl_scan *scan, int64_t upto) {
    struct cold_scan *s = kl_xcalloc(1, sizeof(*s) + scan->n_slots * sizeof(int16_t));
    kl__row_source_init(&s->base, scan, scan->table, s->slots);
    s->cached = kl__cached_at(p, &s->pos.stamp);
    s->base.source.next = s->cached != NULL ? cached_next : cold_next;
    s->base.source.close = cold_close;
    s->partition = *p;
    s->after = scan->after_seq;
    s->upto = upto;
    s->backward = scan->newest_first || scan->newest_likely;
    s->tombstones = scan->tombstones;
    s->expired_seq = scan->expired_seq;
    s->kept_dead = scan->kept_dead;
    s->n_kept_dead = scan->n_kept_dead;

    /* The records and the markers must come from the same state, because a compaction deletes the markers of the
     * segments that it replaces. */
    s->segments = kl__partition_iter(p, KL_CF_SEG);
    s->marks = kl__partition_iter(p, KL_CF_DEAD);
    kl_arena_init(&s->arena, RECORD_BYTES);

    if (s->backward) {
        seek_segment(s, s->segments, s->upto); /* finds the first segment that ends at or after `upto` */
        if (!kl_iter_valid(s->segments)) {
            kl_iter_seek_last(s->segments);
        }
        seek_segment(s, s->marks, s->upto);
        if (!kl_iter_valid(s->marks)) {
            kl_iter_seek_last(s->marks);
        }
    } else {
        seek_segment(s, s->segments, s->after + 1);
        seek_segment(s, s->marks, s->after + 1);
    }
    s->mark = -1;
    return &s->base.source;
}

/* ---- archived and hot rows combined ---- */

struct tiers {
    struct kl_source source;
    struct kl_source *parts[2]; /* the two sources, in scan order; an unused element is NULL */
    size_t at;
    bool started;
    struct kl_engine *engine;
    struct kl_snapshot *snap; /* snapshot that this source owns, or NULL */
};

/* Returns the next row of the first source, or of the second once the first is exhausted. */
static enum kl_rc tiers_next(struct kl_source *source, struct kl_val *row, struct kl_err *err) {
    struct tiers *t = KL_CONTAINER_OF(source, struct tiers, source);
    if (!t->started) {
        t->started = true;
        for (size_t i = 0; i < KL_LEN(t->parts); i++) {
            if (t->parts[i] != NULL) {
                t->parts[i]->n_first = t->source.n_first;
            }
        }
    }
    for (; t->at < KL_LEN(t->parts); t->at++) {
        struct kl_source *part = t->parts[t->at];
        enum kl_rc rc = part != NULL ? part->next(part, row, err) : KL_E_END;
        if (rc != KL_E_END) {
            return rc;
        }
    }
    return KL_E_END;
}

static enum kl_rc tiers_fill(struct kl_source *source, size_t from, size_t to, struct kl_val *row, struct kl_err *err) {
    struct tiers *t = KL_CONTAINER_OF(source, struct tiers, source);
    return t->parts[t->at]->fill(t->parts[t->at], from, to, row, err);
}

static void tiers_close(struct kl_source *source) {
    struct tiers *t = KL_CONTAINER_OF(source, struct tiers, source);
    for (size_t i = 0; i < KL_LEN(t->parts); i++) {
        if (t->parts[i] != NULL) {
            t->parts[i]->close(t->parts[i]);
        }
    }
    kl_snapshot_release(t->engine->options.store, t->snap);
    free(t);
}

static struct tiers *new_tiers(struct kl_engine *e, size_t n_slots) {
    struct tiers *t = kl_xcalloc(1, sizeof(*t));
    t->source = (struct kl_source){.next = tiers_next, .close = tiers_close, .fill = tiers_fill, .n_first = n_slots};
    t->engine = e;
    return t;
}

struct kl_source *kl__scan_concat(
    struct kl_engine *e, size_t n_slots, struct kl_source *first, struct kl_source *second) {
    struct tiers *t = new_tiers(e, n_slots);
    t->parts[0] = first;
    t->parts[1] = second;
    return &t->source;
}

/* Opens a source over the archived rows up to the _seq `watermark`, and one over the later, hot rows. Both read the
 * snapshot or batch in `p`. */
static enum kl_rc open_tiers(
    struct tiers *t, const struct kl__partition *p, const struct kl_scan *scan, int64_t watermark) {
    KL_ASSERT(p->snap != NULL || p->batch != NULL);
    int64_t upto = scan->upto_seq > 0 ? scan->upto_seq : INT64_MAX - 1;
    bool backward = scan->newest_first || scan->newest_likely;
    if (scan->after_seq < watermark) {
        t->parts[backward ? 1 : 0] = kl__scan_archived(p, scan, KL_MIN(upto, watermark));
    }
    if (upto <= watermark) {
        return KL_OK;
    }

    /* Start above the watermark, because the hot store may still have copies of the archived rows. */
    struct kl_scan hot = *scan;
    hot.snap = p->snap;
    hot.after_seq = KL_MAX(scan->after_seq, watermark);
    struct kl_source **part = &t->parts[backward ? 0 : 1];
    return kl__scan_cached_partition(t->engine, &hot, part) ? KL_OK : kl__scan_rows(t->engine, &hot, part);
}

/* Returns true if a cached partition should be read segment by segment. This is the case if segment statistics exclude
 * more than half of its rows, or are likely to after the newest rows have been read. */
static bool should_prune_segments(const struct kl__partition *p, const struct kl_scan *scan) {
    const struct kl_range_values *ranges = p->filter_ranges;
    bool may_skip = ranges != NULL && (ranges->col >= 0 || ranges->next != NULL || scan->newest_likely);
    if (!may_skip || p->snap == NULL || !kl__may_have_segments(p->engine, p->table->id)) {
        return false;
    }

    size_t rows = kl__cached_partition_size(p->engine->cache.partitions, p->table, p->scope.user), n;
    struct kl_segment *list;
    struct kl_err ignored = {0};
    kl_auto_arena arena;
    kl_arena_init(&arena, RECORD_BYTES);
    if (rows < PRUNE_MIN_ROWS || kl__segments(p, &arena, &list, &n, &ignored) != KL_OK) {
        return false;
    }

    size_t skipped = 0;
    for (size_t i = 0; i < n; i++) {
        bool is_likely_unread = scan->newest_likely && i + 1 < n;
        if (is_likely_unread || !kl__segment_may_match(p, &list[i])) {
            skipped += list[i].rows;
        }
    }
    return skipped > rows / 2;
}

/* Implements kl__scan_tiers for the partition `p`, which the scan names. */
static enum kl_rc scan_tiers(
    struct kl__partition p, const struct kl_scan *scan, struct kl_source **ret, struct kl_err *err) {
    struct kl_engine *e = p.engine;
    int64_t watermark;
    if (!should_prune_segments(&p, scan) && kl__scan_cached_partition(e, scan, ret)) {
        return KL_OK;
    }

    /* Without a snapshot, the table's first flush could purge rows between this check and the creation of the iterator.
     * A table is registered before any of its rows move, so the iterator is complete if the table is still unregistered
     * afterwards. */
    if (!kl__may_have_segments(e, scan->table->id)) {
        KL_TRY(kl__scan_rows(e, scan, ret));
        if (!kl__may_have_segments(e, scan->table->id)) {
            return KL_OK;
        }
        (*ret)->close(*ret);
    }

    /* The watermark and both tiers must be read from one state. Otherwise a flush between the reads could archive and
     * purge rows that the old watermark assigns to the hot store. */
    struct tiers *t = new_tiers(e, scan->n_slots);
    if (p.snap == NULL && p.batch == NULL) {
        p.snap = t->snap = kl_snapshot_take(e->options.store);
    }
    enum kl_rc rc = kl__watermark(&p, &watermark, err);
    if (rc == KL_OK) {
        rc = open_tiers(t, &p, scan, watermark);
    }
    if (rc != KL_OK) {
        tiers_close(&t->source);
        return rc;
    }
    *ret = &t->source;
    return KL_OK;
}

enum kl_rc kl__scan_tiers(struct kl_engine *e, const struct kl_scan *scan, struct kl_source **ret, struct kl_err *err) {
    return scan_tiers(kl__partition_of(e, scan), scan, ret, err);
}

void kl__project_archived(struct kl_source *source, const struct kl_parquet_projection *projection) {
    const struct tiers *t = source->next == tiers_next ? KL_CONTAINER_OF(source, struct tiers, source) : NULL;
    for (size_t i = 0; t != NULL && i < KL_LEN(t->parts); i++) {
        if (t->parts[i] != NULL && t->parts[i]->next == cold_next) {
            KL_CONTAINER_OF(t->parts[i], struct cold_scan, base.source)->projection = projection;
        }
    }
}

/* ---- visiting raw rows ---- */

static struct kl_slice current_row_bytes(struct kl_source *s) {
    if (s->next == tiers_next) {
        const struct tiers *t = KL_CONTAINER_OF(s, struct tiers, source);
        s = t->parts[t->at];
    }
    return KL_CONTAINER_OF(s, struct kl__row_source, source)->bytes;
}

/* Visits the rows of a source whose only slot is _seq, and closes it. */
static enum kl_rc visit_all(struct kl_source *source, kl__visit_row *visit, void *ctx, struct kl_err *err) {
    struct kl_val seq;
    enum kl_rc rc;
    while ((rc = source->next(source, &seq, err)) == KL_OK &&
           (rc = visit(ctx, current_row_bytes(source), seq.i, err)) == KL_OK) {
    }
    source->close(source);
    return rc == KL_E_END ? KL_OK : rc;
}

enum kl_rc kl__each_row(
    struct kl_engine *e, const struct kl__partition_at *at, kl__visit_row *visit, void *ctx, struct kl_err *err) {
    static const int16_t slots[] = {KL_COL_SEQ};
    kl_auto_arena arena;
    kl_arena_init(&arena, RECORD_BYTES);
    struct kl_source *source;
    struct kl_scan scan = {.thread = KL_THREAD_BACKGROUND,
        .table = at->table,
        .user = at->scope->user,
        .snap = at->snap,
        .batch = at->batch,
        .slots = slots,
        .n_slots = 1,
        .bypass_policies = true,
        .arena = &arena};
    struct kl__partition p = kl__partition_of(e, &scan);
    p.reads_once = true; /* a large partition would evict all blocks that requests are using */
    KL_TRY(scan_tiers(p, &scan, &source, err));
    return visit_all(source, visit, ctx, err);
}

enum kl_rc kl__each_archived_change(
    const struct kl__partition *p, int64_t after, int64_t upto, kl__visit_row *visit, void *ctx, struct kl_err *err) {
    static const int16_t slots[] = {KL_COL_SEQ};
    const struct kl_scan scan = {.thread = p->thread,
        .table = p->table,
        .slots = slots,
        .n_slots = 1,
        .after_seq = after,
        .tombstones = true,
        .bypass_policies = true};
    KL_ASSERT(!p->may_use_cache); /* the cache has no tombstones */
    return visit_all(kl__scan_archived(p, &scan, upto), visit, ctx, err);
}

enum kl_rc kl__each_archived_row(const struct kl__partition *p, int64_t upto,
    const struct kl_parquet_projection *projection, kl__visit_row *visit, void *ctx, struct kl_err *err) {
    static const int16_t slots[] = {KL_COL_SEQ};
    const struct kl_scan scan = {
        .thread = p->thread, .table = p->table, .slots = slots, .n_slots = 1, .bypass_policies = true};
    struct kl_source *source = kl__scan_archived(p, &scan, upto);
    KL_CONTAINER_OF(source, struct cold_scan, base.source)->projection = projection;
    return visit_all(source, visit, ctx, err);
}

enum kl_rc kl__visit_row_at(
    const struct kl__partition *p, int64_t seq, kl__visit_row *visit, void *ctx, struct kl_err *err) {
    struct kl_pinned hot;
    struct kl_block *block;
    struct kl_slice bytes;
    struct kl_key key;

    /* A hot row needs no marker check even if it is a leftover copy of an archived one, because removing a version
     * always deletes its hot key (kl__dml_remove_version). */
    kl_key_row(&key, &p->scope, p->table->id, seq);
    enum kl_rc rc = kl_kv_get(p->engine->options.store, p->snap, KL_CF_ROW, kl_key_view(&key), &hot, err);
    if (rc == KL_OK) {
        rc = visit(ctx, hot.value, seq, err);
        kl_pinned_release(&hot);
        return rc;
    }
    if (rc != KL_E_NOT_FOUND || !kl__may_have_segments(p->engine, p->table->id)) {
        return kl_ignore_missing(rc);
    }

    rc = kl__cold_is_dead(p, seq, err);
    if (rc != KL_E_NOT_FOUND) {
        return rc; /* KL_OK means that the archived row has a delete marker, so there is no row to visit */
    }
    rc = kl__cold_row(p, seq, &block, &bytes, err);
    if (rc == KL_OK) {
        rc = visit(ctx, bytes, seq, err);
        kl_block_release(block);
    }
    return kl_ignore_missing(rc);
}

struct count {
    uint64_t n, max;
    const struct kl_deadline *until;
};

static enum kl_rc count_row(void *ctx, struct kl_slice bytes, int64_t seq, struct kl_err *err) {
    struct count *c = ctx;
    (void)bytes;
    (void)seq;
    if (c->n++ % 4096 == 0 && c->until != NULL) {
        KL_TRY(kl_deadline_check(c->until, err));
    }
    return c->n < c->max ? KL_OK : KL_E_END;
}

enum kl_rc kl__count_partition(struct kl_engine *e, const struct kl__partition_at *at, uint64_t max,
    const struct kl_deadline *until, uint64_t *ret, struct kl_err *err) {
    struct count c = {.max = max, .until = until};
    enum kl_rc rc = kl__each_row(e, at, count_row, &c, err);
    *ret = c.n;
    return rc;
}
