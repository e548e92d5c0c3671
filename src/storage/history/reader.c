/* Looks up changes and their rows. A reader belongs to one thread, and may block on disk I/O. */
#include "auth/agent.h"
#include "storage/history/internal.h"

static struct kl_iter *open_iter(const struct kl__history_reader *h, uint32_t id, struct kl_iter **cached) {
    struct kl_key prefix;
    if (*cached == NULL) {
        kl_key_partition(&prefix, &h->scope, id);
        *cached = kl_iter_new(h->engine->options.store,
            &(struct kl_iter_options){.cf = KL_CF_DEAD, .prefix = kl_key_view(&prefix), .snap = h->snap});
    }
    return *cached;
}

void kl__history_reader_deinit(struct kl__history_reader *h) {
    kl_iter_free(h->records);
    kl_iter_free(h->entries);
    kl_iter_free(h->by_user);
    kl_buf_deinit(&h->after);
    h->records = h->entries = h->by_user = NULL;
}

static enum kl_rc end_of(struct kl_iter *it, struct kl_err *err) {
    KL_TRY(kl_iter_status(it, err));
    return KL_E_NOT_FOUND;
}

/* ---- records ---- */

enum kl_rc kl__record_from(struct kl__history_reader *h, int64_t from, int64_t *ret_id, struct kl_err *err) {
    struct kl_iter *it = open_iter(h, KL_CHANGES_ID, &h->records);
    struct kl_key key;
    kl__record_key(&key, &h->scope, from);
    for (kl_iter_seek(it, kl_key_view(&key)); kl_iter_valid(it); kl_iter_next(it)) {
        if (kl__is_record_key(kl_iter_key(it), &h->scope)) {
            *ret_id = kl_key_row_seq(kl_iter_key(it));
            return *ret_id > 0 && *ret_id < KL_PROVISIONAL_SEQ ? KL_OK
                                                               : kl_fail(err, KL_E_CORRUPT, "a history key is corrupt");
        }
    }
    return end_of(it, err);
}

enum kl_rc kl__record_before(struct kl__history_reader *h, int64_t id, int64_t *ret_id, struct kl_err *err) {
    struct kl_iter *it = open_iter(h, KL_CHANGES_ID, &h->records);
    struct kl_key key;
    kl__record_key(&key, &h->scope, id);
    for (kl__iter_before(it, kl_key_view(&key)); kl_iter_valid(it); kl_iter_prev(it)) {
        if (kl__is_record_key(kl_iter_key(it), &h->scope)) {
            *ret_id = kl_key_row_seq(kl_iter_key(it));
            return KL_OK;
        }
    }
    return end_of(it, err);
}

/* Sets *ret to the id of the change that undid the change `id`, or to 0 if there is none. */
static enum kl_rc read_mark(struct kl__history_reader *h, int64_t id, int64_t *ret, struct kl_err *err) {
    struct kl_key key;
    struct kl_pinned mark;
    kl__mark_key(&key, &h->scope, id);
    enum kl_rc rc = kl_kv_get(h->engine->options.store, h->snap, KL_CF_DEAD, kl_key_view(&key), &mark, err);
    *ret = 0;
    if (rc != KL_OK) {
        return kl_ignore_missing(rc);
    }
    *ret = mark.value.len == sizeof(id) ? kl_key_row_seq(mark.value) : 0;
    kl_pinned_release(&mark);
    return *ret > id ? KL_OK : kl_fail(err, KL_E_CORRUPT, "the undo marker of change %lld is corrupt", (long long)id);
}

/* Sets c->undone_by by following the chain of undos. Each undo reverts the previous one, so the change counts as undone
 * only if the chain has an odd length. */
static enum kl_rc find_undo(struct kl__history_reader *h, struct kl__change_record *c, struct kl_err *err) {
    bool is_undone = false;
    KL_TRY(read_mark(h, c->id, &c->undone_by, err));
    for (int64_t undo = c->undone_by; undo != 0; is_undone = !is_undone) {
        KL_TRY(read_mark(h, undo, &undo, err));
    }
    c->undone_by = is_undone ? c->undone_by : 0;
    return KL_OK;
}

/* Returns true if the change is within the retention period of all its remaining tables, and at least one table
 * remains. A change is undone as a whole, so the shortest retention applies. */
static bool is_retained(const struct kl_cat *cat, const struct kl__change_record *c) {
    int64_t age_us = kl_clock_wall_us() - c->at_us;
    bool any = false;
    for (size_t i = 0; i < c->n_tables; i++) {
        const struct kl_table *t = kl_cat_table_by_id(cat, c->tables[i].id);
        int64_t keep_us = t != NULL ? kl__history_keep_us(t, c->covers_all_tables) : INT64_MAX;
        if (keep_us == 0 || age_us > keep_us) {
            return false;
        }
        any |= t != NULL;
    }
    for (size_t i = 0; i < c->n_others; i++) {
        const struct kl_table *t = c->others[i].omitted_writes == 0 ? kl_cat_table_by_id(cat, c->others[i].id) : NULL;
        if (t != NULL && age_us >= kl__history_keep_us(t, c->covers_all_tables)) {
            return false;
        }
    }
    return any;
}

static bool reaches_table(const struct kl_session *s, const struct kl_cat *cat, uint32_t id) {
    const struct kl_table *t = kl_cat_table_by_id(cat, id);
    return t != NULL && kl_agent_reaches(s, kl_slice_str(t->ns));
}

bool kl__change_is_visible(
    const struct kl_session *s, const struct kl__history_reader *h, const struct kl__change_record *c) {
    bool is_visible = h->scope.kind != KL_SCOPE_SHARED || kl_role_is_admin(s->role) || kl_slice_eq(c->user, s->user) ||
                      kl_slice_eq(c->actor, s->user);
    if (!kl_agent_is_restricted(s) || kl_slice_eq_str(c->token_id, s->agent->id)) {
        return is_visible;
    }

    /* The reason describes the whole commit, so one table of another namespace hides it. */
    for (size_t i = 0; i < c->n_tables; i++) {
        is_visible &= reaches_table(s, h->cat, c->tables[i].id);
    }
    for (size_t i = 0; i < c->n_others; i++) {
        is_visible &= reaches_table(s, h->cat, c->others[i].id);
    }
    return is_visible;
}

/* Decodes the record at h->records into the arena. Returns KL_E_NOT_FOUND if the change is no longer retained. */
static enum kl_rc read_record(struct kl__history_reader *h, int64_t id, struct kl_arena *arena,
    struct kl__change_record *ret, struct kl_err *err) {
    struct kl_arena_mark mark = kl_arena_mark(arena);
    struct kl_slice value = kl_arena_dup(arena, kl_iter_value(h->records));
    KL_TRY_ALLOC(value.ptr != NULL, err);
    KL_TRY(kl__record_decode(value, id, arena, ret, err));
    if (!is_retained(h->cat, ret)) {
        kl_arena_rewind(arena, mark);
        return KL_E_NOT_FOUND;
    }
    return find_undo(h, ret, err);
}

enum kl_rc kl__change_find(struct kl__history_reader *h, int64_t id, struct kl_arena *arena,
    struct kl__change_record *ret, struct kl_err *err) {
    int64_t found;
    if (id <= 0) {
        return KL_E_NOT_FOUND;
    }
    KL_TRY(kl__record_from(h, id, &found, err));
    return found == id ? read_record(h, id, arena, ret, err) : KL_E_NOT_FOUND;
}

/* Finds the first change record with an id of at least `from`, using the per-user index to skip records that h->viewer
 * cannot see. */
static enum kl_rc next_candidate(struct kl__history_reader *h, int64_t from, int64_t *ret_id, struct kl_err *err) {
    const struct kl_session *s = h->viewer;
    struct kl_key first, last;
    if (s == NULL || h->scope.kind != KL_SCOPE_SHARED || kl_role_is_admin(s->role)) {
        return kl__record_from(h, from, ret_id, err);
    }
    if (h->indexed_from == 0) {
        KL_TRY(kl__indexed_from(h->engine, h->snap, &h->indexed_from, err));
    }
    if (from < h->indexed_from) {
        KL_TRY(kl__record_from(h, from, ret_id, err));
        if (*ret_id < h->indexed_from) {
            return KL_OK;
        }
    }
    struct kl_iter *it = open_iter(h, KL_CHANGES_BY_USER_ID, &h->by_user);
    kl__by_user_key(&first, s->user, from);
    kl__by_user_key(&last, s->user, INT64_MAX);
    kl_iter_seek(it, kl_key_view(&first));
    if (!kl_iter_valid(it) || kl_slice_cmp(kl_iter_key(it), kl_key_view(&last)) > 0) {
        return end_of(it, err);
    }
    return kl__record_from(h, KL_MAX(from, kl_key_row_seq(kl_iter_key(it))), ret_id, err);
}

enum kl_rc kl__change_next(struct kl__history_reader *h, int64_t after, struct kl_arena *arena,
    struct kl__change_record *ret, struct kl_err *err) {
    enum kl_rc rc = KL_E_NOT_FOUND;
    while (rc == KL_E_NOT_FOUND && after < INT64_MAX) {
        KL_TRY(next_candidate(h, after + 1, &after, err));
        rc = read_record(h, after, arena, ret, err);
    }
    return rc;
}

/* Does a binary search over the change ids, because times increase with ids. Records below `low` are not later than the
 * timestamp. The first record at or above `high` is later, and *ret_seq is just below its id. An id encodes
 * approximately its record's time, which gives the first probe. Every second probe checks the neighbor of the previous
 * record, which usually ends the search. */
enum kl_rc kl__changes_until(struct kl__history_reader *h, int64_t timestamp_us, int64_t *ret_seq, struct kl_err *err) {
    int64_t low = 0, high = KL_PROVISIONAL_SEQ, id;
    int64_t from = kl_snowflake_floor(KL_MIN(timestamp_us / 1000, kl_snowflake_ms(high - 1)));
    *ret_seq = INT64_MAX;
    for (bool tries_neighbor = true; low < high; tries_neighbor = !tries_neighbor) {
        struct kl__change_record c;
        enum kl_rc rc = kl__record_from(h, from, &id, err);
        if (rc == KL_OK) {
            KL_TRY(kl__record_decode(kl_iter_value(h->records), id, NULL, &c, err));
        } else if (rc != KL_E_NOT_FOUND) {
            return rc;
        }
        if (rc == KL_OK && c.at_us <= timestamp_us) {
            from = low = id + 1;
        } else {
            high = from;
            *ret_seq = rc == KL_OK ? id - 1 : *ret_seq;
            if (tries_neighbor && low < high) {
                rc = kl__record_before(h, high, &from, err);
                KL_TRY(kl_ignore_missing(rc));
                high = rc == KL_OK && from >= low && from < high ? from + 1 : low;
            }
        }
        from = tries_neighbor ? from : low + (high - low) / 2;
    }
    return KL_OK;
}

/* ---- rows ---- */

struct visiting {
    const struct kl__change_record *change;
    kl__visit_change_row *visit;
    void *ctx;
};

/* Visits the `n` entries that the change has for table `t`, skipping erased ones. Returns KL_E_EXEC if some are
 * missing. */
static enum kl_rc visit_entries(
    struct kl__history_reader *h, const struct visiting *v, struct kl_table *t, uint64_t n, struct kl_err *err) {
    struct kl_iter *it = open_iter(h, KL_HISTORY_ID, &h->entries);
    struct kl_key first, last;
    kl__entry_key(&first, &h->scope, t->id, v->change->id);
    kl__entry_key(&last, &h->scope, t->id, v->change->last_seq);
    for (uint64_t i = 0; i < n; i++) {
        struct kl__history_entry x;
        if (i == 0) {
            kl_iter_seek(it, kl_key_view(&first));
        } else {
            kl_iter_next(it);
        }
        if (!kl_iter_valid(it) || kl_slice_cmp(kl_iter_key(it), kl_key_view(&last)) > 0) {
            KL_TRY(kl_iter_status(it, err));
            return kl_fail_state(err, KL_E_EXEC, KL_STATE_SNAPSHOT_TOO_OLD,
                "snapshot too old: the history of table %s no longer has change %lld", t->qualified.ptr,
                (long long)v->change->id);
        }
        KL_TRY(kl__entry_decode(kl_iter_value(it), kl_key_row_seq(kl_iter_key(it)), &x, err));
        struct kl__change_row row = {.table = t, .seq = x.seq, .before_seq = x.before_seq, .before = x.before};
        if (x.before_seq == 0) {
            row.op = KL_CHANGE_INSERT;
        } else {
            row.op = x.has_after ? KL_CHANGE_UPDATE : KL_CHANGE_DELETE;
        }
        KL_TRY(kl__entry_after(&x, &h->after, &row.after, err));
        if (!x.is_erased) {
            KL_TRY(v->visit(v->ctx, &row, err));
        }
    }
    return KL_OK;
}

enum kl_rc kl__change_rows(struct kl__history_reader *h, const struct kl__change_record *c, kl__visit_change_row *visit,
    void *ctx, struct kl_err *err) {
    const struct visiting v = {c, visit, ctx};
    for (const struct kl__change_table *counts = c->tables; counts < c->tables + c->n_tables; counts++) {
        struct kl_table *t = kl_cat_table_by_id(h->cat, counts->id);
        if (t != NULL) {
            KL_TRY(visit_entries(h, &v, t, counts->inserted + counts->updated + counts->deleted, err));
        }
    }
    return KL_OK;
}
