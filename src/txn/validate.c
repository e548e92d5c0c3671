/* Validation, which checks whether other commits have changed anything that a transaction depends on.
 *
 * Every change writes a row or a tombstone with a higher _seq, so it is enough to examine the rows above the _seq of
 * the last validation. The transaction's own rows are not scanned, because there may be hundreds of thousands of them.
 *
 *   new since the last validation                                          conflict
 *   any row                                                                if the whole partition is in the read set
 *   a row whose first or previous version the transaction replaced         always
 *   a row whose first or previous version the transaction locked           unless FOR KEY SHARE allows the change
 *   a live row with a primary key or unique value the transaction wrote    always
 *   a live row that a serializable UPDATE or DELETE would match            always (write_filters.c)
 *   a row that is or was in the range of a search                          always (range_reads.c)
 *   a different value for a key in the read set                            unless is_late_entry allows it
 *   a child row, or the removal of a parent row                            if it leaves an orphan (foreign_keys.c)
 *   a row of a table that a policy has read                                if its result may change (policy_reads.c)
 *   a tombstone horizon beyond the last validation                         always, as deletions may have been missed
 *
 * README.md explains why these rules give the documented isolation. Usually screen.c proves from memory that no rule
 * can apply, and the rows are not read.
 *
 * tests/unit/engine/test_workspace.c tests the rules for replaced rows, written keys and the tombstone horizon. */
#include "txn/validate.h"

#include "base/self_check.h"
#include "txn/internal.h"

#include <stdlib.h>

#define CLOCK_MS 60000                   /* maximum time by which the timestamp in a _seq may precede its commit */
#define LOOP_ROWS 512                    /* maximum number of rows that one validation reads on an event loop */
#define FEW_PARTITIONS 16                /* see is_untouched */
#define SCRATCH_BYTES ((size_t)64 << 20) /* memory limit for the decoded columns of one row */

/* ---- replaced row versions ---- */

static int64_t *find_slot(const struct kl__seq_set *s, int64_t seq) {
    size_t at = (uint64_t)seq * 0x9e3779b97f4a7c15ull >> 20 & (s->cap - 1);
    while (s->slots[at] != 0 && s->slots[at] != seq) {
        at = (at + 1) & (s->cap - 1);
    }
    return &s->slots[at];
}

static bool has_seq(const struct kl__seq_set *s, int64_t seq) {
    return s->n > 0 && seq != 0 && *find_slot(s, seq) == seq;
}

bool kl__txn_has_replaced(const struct kl__workspace *ws, int64_t seq) { return has_seq(&ws->replaced, seq); }

static void add_seq(struct kl__seq_set *s, int64_t seq, size_t position) {
    int64_t *slot = seq != 0 ? find_slot(s, seq) : NULL;
    if (slot != NULL && *slot == 0) {
        *slot = seq;
        s->entries[s->n++] = (struct kl__seq_entry){(uint32_t)(slot - s->slots), (uint32_t)position};
    }
}

static void empty_set(struct kl__seq_set *s, size_t n) {
    size_t cap = 64;
    while (cap < 2 * n) {
        cap *= 2;
    }
    free(s->slots);
    free(s->entries);
    *s = (struct kl__seq_set){.slots = kl_xcalloc(cap, sizeof(*s->slots)), .cap = cap};
    s->entries = kl_xmalloc(cap / 2 * sizeof(*s->entries));
}

/* Removes the values from a position onward. Removing the newest first leaves no gap in a probe sequence. */
static void truncate_set(struct kl__seq_set *s, size_t position) {
    while (s->n > 0 && s->entries[s->n - 1].position >= position) {
        s->slots[s->entries[--s->n].slot] = 0;
    }
}

void kl__txn_forget_replaced(struct kl__workspace *ws, const struct kl__savepoint *s) {
    truncate_set(&ws->replaced, s->n_changes);
    truncate_set(&ws->locked, s->n_locked_rows);
    truncate_set(&ws->key_shared, s->n_locked_rows);
    ws->n_noted = KL_MIN(ws->n_noted, s->n_changes);
    ws->n_noted_locks = KL_MIN(ws->n_noted_locks, s->n_locked_rows);
}

/* Adds the new entries of ws->locked_rows to the sets that validation searches. */
static void note_locked(struct kl__workspace *ws, size_t spare) {
    size_t n = ws->n_locked_rows > 0 ? ws->n_locked_rows + spare : 0;
    if (ws->locked.cap < 4 * n) {
        empty_set(&ws->locked, 2 * n);
        empty_set(&ws->key_shared, 2 * n);
        ws->n_noted_locks = 0;
    }
    for (; ws->n_noted_locks < ws->n_locked_rows; ws->n_noted_locks++) {
        const struct kl__locked_row *row = &ws->locked_rows[ws->n_noted_locks];
        struct kl__seq_set *set = row->is_key_share ? &ws->key_shared : &ws->locked;
        add_seq(set, row->seq, ws->n_noted_locks);
        add_seq(set, row->origin_seq, ws->n_noted_locks);
    }
}

/* Stores the versions that a change adds to ws->replaced in `ret`, and returns their number. */
static size_t replaced_versions(const struct kl_change *c, int64_t ret[2]) {
    /* Other transactions cannot see a provisional version, so replacing one is never a conflict. */
    if (c->prev_seq == 0 || c->prev_seq >= KL_PROVISIONAL_SEQ) {
        return 0;
    }
    struct kl_row_head head;
    KL_MUST(kl_row_head(c->new_row, c->seq, &head) == KL_OK);
    ret[0] = c->prev_seq;
    ret[1] = head.origin_seq;
    return 1 + (head.origin_seq != c->prev_seq);
}

void kl__txn_reserve_replaced(struct kl__workspace *ws, size_t spare) {
    const struct kl__writer *w = &ws->writer;
    int64_t seqs[2];
    note_locked(ws, spare);

    /* The set stays at most half full, so find_slot terminates. */
    size_t n = ws->replaced.n + KL_LEN(seqs) * spare;
    for (size_t i = ws->n_noted; i < w->n_changes; i++) {
        n += replaced_versions(&w->changes[i], seqs);
    }
    if (ws->replaced.cap < 2 * n) {
        empty_set(&ws->replaced, n);
        ws->n_noted = 0;
    }

    for (size_t i = ws->n_noted; i < w->n_changes; i++) {
        for (size_t k = replaced_versions(&w->changes[i], seqs); k-- > 0;) {
            add_seq(&ws->replaced, seqs[k], i);
        }
    }
    ws->n_noted = w->n_changes;
}

void kl__txn_note_replaced(struct kl__workspace *ws) { kl__txn_reserve_replaced(ws, 0); }

/* ---- rows written by other transactions ---- */

struct validation {
    struct kl__workspace *ws;
    struct kl__txn_partition *partition;
    struct kl_batch *own; /* the transaction's private batch for the partition's shard */
    struct kl_arena scratch;
    struct kl_buf tmp;
    struct kl__screen screen;
    struct kl_steps steps; /* budget for index expressions; zeroed in the query pool, which has no limit */
    size_t n, bytes;       /* the rows that have been read */
};

/* Initializes a validation. If `is_brief` is true, other requests wait for it, so index expressions get a budget. */
static void validation_init(struct validation *l, struct kl__workspace *ws, bool is_brief) {
    *l = (struct validation){.ws = ws};
    if (is_brief) {
        l->steps = kl_steps_brief();
    }
    kl_arena_init(&l->scratch, SCRATCH_BYTES);
    kl_buf_init(&l->tmp, KL_ROW_MAX_BYTES);
}

static void validation_deinit(struct validation *l) {
    kl_buf_deinit(&l->tmp);
    kl_arena_deinit(&l->scratch);
}

static enum kl_rc read_columns(struct validation *l, const struct kl__txn_partition *p, const struct kl_row_view *view,
    const uint16_t *cols, size_t n, struct kl_val *vals) {
    for (size_t i = 0; i < n; i++) {
        KL_TRY(kl_table_get(p->table, view, cols[i], &l->scratch, &vals[cols[i]]));
    }
    return KL_OK;
}

/* Returns KL_E_CONFLICT if the transaction has written the same primary key as another transaction's row. */
static enum kl_rc validate_primary_key(struct validation *l, const struct kl__txn_partition *p,
    const struct kl_row_view *view, struct kl_val *vals, struct kl_err *err) {
    const struct kl_table *t = p->table;
    struct kl_val pk[KL_PK_COLS_MAX];
    struct kl_key key;
    if (t->n_pk == 0) {
        return KL_OK;
    }

    KL_TRY(read_columns(l, p, view, t->pk, t->n_pk, vals));
    for (size_t i = 0; i < t->n_pk; i++) {
        pk[i] = vals[t->pk[i]];
    }
    kl_buf_clear(&l->tmp);
    KL_TRY(kl_table_encode_pk(t, pk, &l->tmp, err));
    kl_key_pk(&key, &p->scope, t->id, kl_buf_view(&l->tmp));
    return kl_batch_has(l->own, KL_CF_PK, kl_key_view(&key)) ? KL_E_CONFLICT : KL_OK;
}

/* Returns KL_E_CONFLICT if the transaction has written the same unique index entry as another transaction's row. */
static enum kl_rc validate_unique_values(
    struct validation *l, const struct kl__txn_partition *p, const struct kl_row_view *view, struct kl_err *err) {
    for (size_t i = 0; i < p->table->n_indexes; i++) {
        const struct kl_index *ix = &p->table->indexes[i];
        const struct kl__indexer in = {p->table, &p->scope, &l->scratch, &l->tmp, l->steps.brief ? &l->steps : NULL};
        struct kl__index_entry entry;
        if (!ix->unique) {
            continue;
        }
        KL_TRY(kl__index_entry_of(&in, ix, view, &entry, err));
        if (entry.sole && kl_batch_has(l->own, KL_CF_IDX, kl_key_view(&entry.key))) {
            return KL_E_CONFLICT;
        }
    }
    return KL_OK;
}

/* Returns true if the row is a later version of one in the set. */
static bool succeeds_any(const struct kl_row_head *row, const struct kl__seq_set *s) {
    return has_seq(s, row->origin_seq) || has_seq(s, row->prev_seq);
}

/* Checks one row or tombstone that another transaction has written, and returns KL_E_CONFLICT if it conflicts with this
 * one. */
static enum kl_rc validate_row(void *ctx, struct kl_slice bytes, int64_t seq, struct kl_err *err) {
    struct validation *l = ctx;
    struct kl__txn_partition *p = l->partition;
    l->n++;
    l->bytes += bytes.len;
    if (l->ws->writer.thread == KL_THREAD_LOOP && (l->n > LOOP_ROWS || l->bytes > KL__LOOP_BYTES_MAX)) {
        return KL_E_NEEDS_POOL;
    }

    if (p->read || p->is_read_by_policy) {
        return KL_E_CONFLICT;
    }

    struct kl_row_view view;
    enum kl_rc rc = kl_table_open_row(p->table, bytes, seq, &view);
    struct kl_val *vals = KL_ARENA_ARRAY(&l->scratch, struct kl_val, p->table->n_cols);
    KL_TRY_ALLOC(vals != NULL, err);
    if (rc != KL_OK) {
        return kl_fail(err, rc, "row %lld of table %s cannot be read", (long long)seq, p->table->qualified.ptr);
    }

    /* If a row was changed twice, its intermediate version may be gone, and only the origin links it to the version
     * that this transaction saw. */
    if (succeeds_any(&view.head, &l->ws->replaced) || succeeds_any(&view.head, &l->ws->locked) ||
        (view.head.tombstone && succeeds_any(&view.head, &l->ws->key_shared))) {
        return KL_E_CONFLICT;
    }

    if (!view.head.tombstone || view.head.origin_seq == 0) { /* without an origin, only the key identifies the row */
        KL_TRY(validate_primary_key(l, p, &view, vals, err));
    }
    if (!view.head.tombstone) {
        KL_TRY(validate_unique_values(l, p, &view, err));
    }

    if (p->related) {
        KL_TRY(kl__txn_validate_related(l->ws, p, &view, &l->scratch, err));
    }
    KL_TRY(kl__txn_validate_policy_reads(p, &view, &l->scratch));
    KL_TRY(kl__txn_validate_filters(p, &view, &l->scratch, l->steps.brief ? &l->steps : NULL));
    KL_TRY(kl__txn_validate_ranges(l->ws, p, &view, &l->scratch, l->steps.brief, err));
    kl_arena_reset(&l->scratch);
    return KL_OK;
}

/* ---- partitions ---- */

/* Validates the rows that were both written and archived since the last validation, and advances p->seen past them.
 * Only the query pool may wait for a file. */
static enum kl_rc validate_archived(
    struct validation *l, struct kl__txn_partition *p, const struct kl__partition *now, struct kl_err *err) {
    int64_t watermark = 0;
    if (kl__may_have_segments(l->ws->engine, p->table->id)) {
        KL_TRY(kl__watermark(now, &watermark, err));
    }
    if (watermark <= p->seen) {
        return KL_OK;
    }
    if (now->snap == NULL || l->ws->writer.thread == KL_THREAD_LOOP) {
        return KL_E_NEEDS_POOL;
    }
    KL_TRY(kl__each_archived_change(now, p->seen, watermark, validate_row, l, err));
    p->seen = watermark;
    return KL_OK;
}

/* Validates the partition's hot rows that were written since the last validation (above p->seen), and advances p->seen
 * if none conflicts. */
static enum kl_rc validate_rows(
    struct validation *l, struct kl__txn_partition *p, const struct kl__partition *now, struct kl_err *err) {
    struct kl_key prefix, from;
    int64_t seen = p->seen;
    enum kl_rc rc = KL_OK;

    kl_key_row(&from, &p->scope, p->table->id, seen + 1);
    kl_key_partition(&prefix, &p->scope, p->table->id);
    const struct kl_iter_options o = {.cf = KL_CF_ROW,
        .prefix = kl_key_view(&prefix),
        .snap = now->snap,
        .max_deleted = l->ws->writer.thread == KL_THREAD_LOOP ? LOOP_ROWS : 0};
    struct kl_iter *it =
        now->batch != NULL ? kl_batch_iter(now->batch, &o) : kl_iter_new(now->engine->options.store, &o);

    for (kl_iter_seek(it, kl_key_view(&from)); rc == KL_OK && kl_iter_valid(it); kl_iter_next(it)) {
        seen = kl_key_row_seq(kl_iter_key(it));
        rc = validate_row(l, kl_iter_value(it), seen, err);
    }

    /* After a failure, p->seen must stay, so that the next validation examines the offending row again. */
    KL_TRY(kl_iter_end(it, rc, err));
    p->seen = seen;
    return KL_OK;
}

/* Returns the changes in a shard that remain to be validated. */
static struct kl_recent changes_in(const struct kl__workspace *ws, uint16_t shard, const struct kl_snapshot *snap) {
    return (struct kl_recent){.store = ws->engine->options.store,
        .after = ws->validated_commit,
        .pending = snap == NULL ? kl__shard(ws->engine, shard)->batch : NULL};
}

/* Advances p->seen past rows that cannot conflict. The writer thread leaves it, as it does ws->validated_commit. */
static enum kl_rc skip_rows(
    struct validation *l, struct kl__txn_partition *p, const struct kl__partition *now, struct kl_err *err) {
    if (kl_self_checks) {
        struct kl__txn_partition copy = *p;
        size_t n = l->n;
        l->partition = &copy;
        enum kl_rc rc = validate_rows(l, &copy, now, err);
        if (rc == KL_OK && !p->unique_in_doubt) {
            rc = kl__txn_validate_unique_parents(&copy, now, err);
        }
        KL_ASSERT(rc != KL_E_CONFLICT);
        l->partition = p;
        l->n = n;
        KL_TRY(rc);
    }

    int64_t newest = 0;
    if (now->snap != NULL) {
        KL_TRY(kl__newest_seq(now, &newest, err));
    }
    p->seen = KL_MAX(p->seen, newest);
    return KL_OK;
}

/* Returns true if no commit has written or archived rows of the partition, so that nothing has to be read. With few
 * partitions, the test would save nothing, because kv/recent.h remembers their last _seq values. */
static bool is_untouched(const struct kl__workspace *ws, const struct kl__txn_partition *p, const struct kl_recent *r) {
    if (ws->n_partitions <= FEW_PARTITIONS) {
        return false;
    }
    struct kl_key prefix;
    kl_key_partition(&prefix, &p->scope, p->table->id);
    return !kl_recent_has_partition(r, kl_key_view(&prefix));
}

/* Validates everything that other transactions have done in the partition since the last validation. */
static enum kl_rc validate_partition(
    struct validation *l, struct kl__txn_partition *p, struct kl_snapshot *snap, struct kl_err *err) {
    struct kl__partition now = kl__txn_partition(l->ws, p, snap);
    const struct kl_recent recent = changes_in(l->ws, p->scope.shard, snap);
    now.batch = recent.pending;
    l->own = kl__writer_shard(&l->ws->writer, p->scope.shard)->batch;
    int64_t horizon = kl__gc_horizon(l->ws->engine, p->table->id);
    l->partition = p;

    if (!is_untouched(l->ws, p, &recent)) {
        /* Archived rows come first, because they have lower _seq values, and the hot rows advance p->seen past them. */
        KL_TRY(validate_archived(l, p, &now, err));
        if (kl__txn_may_conflict(l->ws, p, &recent, &l->screen)) {
            KL_TRY(validate_rows(l, p, &now, err));
        } else {
            KL_TRY(skip_rows(l, p, &now, err));
        }
    } else if (kl_self_checks && snap != NULL && l->ws->writer.thread != KL_THREAD_LOOP) {
        /* The check is not counted, or a test's count of work would depend on whether another commit has intervened. */
        const uint64_t steps = kl_meter.steps;
        int64_t newest;
        KL_TRY(kl__newest_seq(&now, &newest, err));
        KL_ASSERT(newest <= p->seen);
        kl_meter.steps = steps;
    }
    KL_TRY(kl__txn_validate_unique_parents(p, &now, err));

    /* If tombstones that are newer than the last validation may have been purged, the steps above may have missed a
     * deletion. */
    if (horizon != p->horizon && horizon > kl_snowflake_floor(l->ws->validated_ms - CLOCK_MS)) {
        return KL_E_CONFLICT;
    }
    p->horizon = horizon;
    return KL_OK;
}

/* ---- keys in the read set ---- */

/* Returns true if a unique index entry that was absent now points to a row that the transaction replaced. An index
 * build in progress can add such an entry. It is not a conflict, because the commit removes it. */
static bool is_late_entry(const struct validation *l, const struct kl__key_read *k, struct kl_slice value) {
    uint64_t be;
    if (k->cf != KL_CF_IDX || k->value.ptr != NULL || value.len != sizeof(be)) {
        return false;
    }
    memcpy(&be, value.ptr, sizeof(be));
    return has_seq(&l->ws->replaced, (int64_t)__builtin_bswap64(be));
}

/* Returns false if none of the transaction's partitions has changed, and therefore none of their primary keys. */
static bool may_have_new_rows(const struct kl__workspace *ws, const struct kl_snapshot *snap) {
    for (const struct kl__txn_partition *p = ws->partitions; p != NULL; p = p->next) {
        const struct kl_recent recent = changes_in(ws, p->scope.shard, snap);
        struct kl_key prefix;
        kl_key_partition(&prefix, &p->scope, p->table->id);
        if (kl_recent_has_partition(&recent, kl_key_view(&prefix))) {
            return true;
        }
    }
    return false;
}

/* Reads each key in the read set again, and returns KL_E_CONFLICT if its value has changed. Keys that no commit
 * has touched are skipped. */
static enum kl_rc validate_keys(struct validation *l, struct kl_snapshot *snap, struct kl_err *err) {
    struct kl_engine *e = l->ws->engine;
    bool skips_primary_keys = snap != NULL && l->ws->writer.read_set != NULL && !may_have_new_rows(l->ws, snap);
    for (const struct kl__key_read *k = l->ws->writer.read_set; k != NULL; k = k->next) {
        if (k->cf == KL_CF_PK && skips_primary_keys) {
            continue;
        }

        /* With self-checks, the writer thread also reads the untouched keys, to verify that kv/recent.h misses no
         * change. */
        const struct kl_recent recent = changes_in(l->ws, k->shard, snap);
        bool may_differ = kl_recent_has_key(&recent, k->cf, k->key);
        if (!may_differ && !(kl_self_checks && snap == NULL)) {
            continue;
        }

        kl_auto_pinned stored = {0};
        enum kl_rc rc = snap == NULL ? kl_batch_get(kl__shard(e, k->shard)->batch, k->cf, k->key, &l->tmp, err)
                                     : kl_kv_get(e->options.store, snap, k->cf, k->key, &stored, err);
        KL_TRY(kl_ignore_missing(rc));

        /* A primary key entry contains its row's _seq, so it changes with every update of the row. */
        struct kl_slice value = snap == NULL ? kl_buf_view(&l->tmp) : stored.value;
        bool existed = k->value.ptr != NULL;
        bool same =
            rc == KL_E_NOT_FOUND ? !existed : (existed && kl_slice_eq(value, k->value)) || is_late_entry(l, k, value);
        if (!same) {
            KL_ASSERT(may_differ);
            return KL_E_CONFLICT;
        }
    }
    return KL_OK;
}

/* ---- migrations ---- */

/* Returns true if `after`, which is NULL for a dropped table, has the name and all the columns of `before`. */
static bool keeps_names(const struct kl_table *before, const struct kl_table *after) {
    if (after == NULL || !kl_slice_eq(before->qualified, after->qualified)) {
        return false;
    }
    for (size_t i = 0; after != before && i < before->n_cols; i++) {
        int col = kl_table_col(after, kl_slice_str(before->cols[i].name));
        if (col < 0 || after->cols[col].id != before->cols[i].id) {
            return false;
        }
    }
    return true;
}

/* Returns true if the partition, whose newest _seq is `newest`, may have been written since its first use. */
static bool changed_since_first_use(const struct kl__workspace *ws, const struct kl__txn_partition *p, int64_t newest) {
    int64_t horizon = kl__gc_horizon(ws->engine, p->table->id);
    bool swept = horizon != p->first_horizon && horizon > kl_snowflake_floor(p->first_ms - CLOCK_MS);
    return newest > p->first_seen || swept;
}

void kl__workspace_note_used(struct kl__workspace *ws) {
    for (struct kl__txn_partition *p = ws->partitions; p != NULL; p = p->next) {
        p->used = !p->ddl_only;
    }
}

/* Writes after the statement's snapshot need no check here, because they either survive or fail validation. */
enum kl_rc kl__workspace_check_overwrite(const struct kl__workspace *ws, uint32_t table, struct kl_err *err) {
    for (const struct kl__txn_partition *p = ws->partitions; p != NULL; p = p->next) {
        if (!p->used || !changed_since_first_use(ws, p, p->seen)) {
            continue;
        }
        bool is_overwritten = p->table->id == table;
        for (size_t i = ws->n_left; !is_overwritten && i < ws->writer.n_changes; i++) {
            is_overwritten = ws->writer.changes[i].table->id == p->table->id;
        }
        if (is_overwritten) {
            return kl_fail(err, KL_E_CONFLICT,
                "could not serialize access: another transaction has written to table %s, and this one truncates or "
                "rewrites that table; retry the transaction",
                p->table->qualified.ptr);
        }
    }
    return KL_OK;
}

enum kl_rc kl__workspace_check_altered(const struct kl__workspace *ws, struct kl_err *err) {
    struct kl__txn_partition *p = NULL;
    for (size_t i = ws->n_left; ws->own != NULL && i < ws->writer.n_changes; i++) {
        const struct kl_change *c = &ws->writer.changes[i];
        p = kl__txn_partition_of(ws, c, p);
        if (p->used && p->table != p->committed_table && c->prev_seq > p->first_seen &&
            c->prev_seq < KL_PROVISIONAL_SEQ) {
            return kl_fail(err, KL_E_CONFLICT,
                "could not serialize access: another transaction has written a row of table %s, and this one alters "
                "that table and overwrites the row; retry the transaction",
                p->table->qualified.ptr);
        }
    }
    return KL_OK;
}

/* The transaction may have copied the rows to a table or column that replaces the old one. Later writes are missing
 * from that copy, and at READ COMMITTED the read set does not cover them. */
enum kl_rc kl__txn_validate_migration(const struct kl__workspace *ws, struct kl_err *err) {
    for (const struct kl__txn_partition *p = ws->partitions; p != NULL; p = p->next) {
        const struct kl_table *t = p->committed_table;
        if (t == NULL || keeps_names(t, kl_cat_table_by_id(ws->cat, t->id))) {
            continue;
        }
        /* Without a use of the rows, only a table that loses its name can have a copy, which the client has written. */
        const struct kl_table *named = kl_cat_table(ws->cat, kl_slice_str(t->ns), kl_slice_str(t->name));
        if (p->ddl_only && (named != NULL ? named->id == t->id : ws->writer.n_changes == 0)) {
            continue;
        }

        struct kl__partition now = kl__txn_partition(ws, p, NULL);
        now.batch = kl__shard(ws->engine, p->scope.shard)->batch;
        int64_t newest;
        KL_TRY(kl__newest_seq(&now, &newest, err));
        if (changed_since_first_use(ws, p, newest)) {
            return kl_fail(err, KL_E_CONFLICT,
                "could not serialize access: another transaction has written to table %s, and this one drops or "
                "renames that table or one of its columns; retry the transaction",
                t->qualified.ptr);
        }
    }
    return KL_OK;
}

/* ---- the whole validation ---- */

/* Returns the committed catalog. Returns NULL on an event loop if that would wait for the commit of a change. */
static struct kl_cat *acquire_catalog(const struct kl__workspace *ws) {
    struct kl_catalog *catalog = ws->engine->options.catalog;
    return ws->writer.thread == KL_THREAD_LOOP ? kl_catalog_try_acquire(catalog) : kl_catalog_acquire(catalog);
}

void kl__workspace_reads_all_users(struct kl__workspace *ws) { ws->reads_all_users = true; }

void kl__workspace_checks_all_users(struct kl__workspace *ws) { ws->n_checks_of_all_users++; }

/* Validates the partitions and keys that the transaction depends on. `cat` is the committed catalog. */
static enum kl_rc validate_dependencies(
    struct validation *l, const struct kl_cat *cat, struct kl_snapshot *snap, struct kl_err *err) {
    /* The tables come first, because the new rows may have been written under newer definitions. */
    KL_TRY(kl__txn_follow_tables(l->ws, cat));
    if (snap != NULL && !kl_recent_has_commit(l->ws->engine->options.store, l->ws->validated_commit)) {
        return KL_OK;
    }

    for (struct kl__txn_partition *p = l->ws->partitions; p != NULL; p = p->next) {
        if (kl__txn_depends_on(p)) {
            KL_TRY(validate_partition(l, p, snap, err));
        }
    }
    return validate_keys(l, snap, err);
}

enum kl_rc kl__txn_validate(struct kl__workspace *ws, struct kl_snapshot *snap, size_t *ret_new, struct kl_err *err) {
    KL_ASSERT(snap != NULL || kl__writer_current()->kind == KL__ON_WRITER); /* only a writer may read pending batches */
    if (ws->reads_all_users) {
        kl_fail(err, KL_E_UNSUPPORTED,
            "a serializable transaction that reads over all users cannot write or change its snapshot");
        kl_err_hint(err, "Run the query outside the transaction, or use READ COMMITTED on a PostgreSQL connection.");
        return KL_E_UNSUPPORTED;
    }

    /* The catalog is acquired after the snapshot, so that no row in the snapshot has a newer schema. */
    int64_t now_ms = kl_clock_wall_ms();
    kl_auto_cat *cat = snap != NULL ? acquire_catalog(ws) : NULL;
    if (snap != NULL && cat == NULL) {
        return KL_E_NEEDS_POOL;
    }

    struct validation l;
    validation_init(&l, ws, snap == NULL || ws->writer.thread == KL_THREAD_LOOP);
    enum kl_rc rc = validate_dependencies(&l, snap != NULL ? cat : kl__writer_current()->cat, snap, err);
    *ret_new = l.n;
    validation_deinit(&l);
    KL_TRY(rc);

    ws->validated_ms = now_ms;
    if (snap != NULL && ws->snap == NULL) { /* otherwise statements may still read the older snapshot */
        ws->validated_commit = kl_snapshot_commit(snap);
    }
    return KL_OK;
}

enum kl_rc kl__txn_validate_latest(struct kl__workspace *ws, size_t *ret_new, struct kl_err *err) {
    struct kl_snapshot *snap = kl_snapshot_take(ws->engine->options.store);
    enum kl_rc rc = kl__txn_validate(ws, snap, ret_new, err);
    kl_snapshot_release(ws->engine->options.store, snap);
    return rc;
}

/* Validates only the policy reads of a partition. It uses a copy, so that the other reads remain to be validated. */
static enum kl_rc validate_policy_table(struct validation *l, const struct kl__txn_partition *p,
    const struct kl_cat *cat, struct kl_snapshot *snap, struct kl_err *err) {
    struct kl__txn_partition copy = *p;
    copy.read = false;
    copy.ranges = NULL;
    copy.table = copy.committed_table = kl_cat_table_by_id(cat, p->table->id);
    if (copy.table == NULL || !kl_table_extends(copy.table, p->table)) {
        return KL_E_CONFLICT;
    }
    enum kl_rc rc = validate_partition(l, &copy, snap, err);
    l->partition = NULL;
    return rc;
}

enum kl_rc kl__workspace_validate_policies(struct kl__workspace *ws, struct kl_err *err) {
    struct kl_snapshot *snap = kl_snapshot_take(ws->engine->options.store);
    struct kl_cat *cat = acquire_catalog(ws);
    struct validation l;
    validation_init(&l, ws, ws->writer.thread == KL_THREAD_LOOP);

    enum kl_rc rc = cat != NULL ? KL_OK : KL_E_NEEDS_POOL;
    for (struct kl__txn_partition *p = ws->partitions; rc == KL_OK && p != NULL; p = p->next) {
        if (p->policy_reads != NULL || p->is_read_by_policy) {
            rc = validate_policy_table(&l, p, cat, snap, err);
        }
        if (rc == KL_E_CONFLICT && !p->used) { /* no result depends on these reads yet */
            kl__txn_free_policy_reads(p);
            p->policy_reads = NULL;
            p->is_read_by_policy = false;
            rc = KL_E_STALE_PLAN;
        }
    }

    validation_deinit(&l);
    kl_cat_release(cat);
    kl_snapshot_release(ws->engine->options.store, snap);
    return rc;
}
