/* Scans of a scope's entire history, for system.changes and for the consistency check of a data directory. */
#include "storage/history/list.h"

#include "storage/history/internal.h"

#define ARENA_BYTES ((size_t)64 << 20) /* memory limit for decoding one change record */

/* ---- system.changes ---- */

/* A cursor over the changes of one scope, either the user's or the shared one. */
struct side {
    struct kl__history_reader reader;
    struct kl_arena arena;
    struct kl__change_record next; /* the next change to list; its id is INT64_MAX at the end */
};

static enum kl_rc advance_side(const struct kl__change_list *l, struct side *s, struct kl_err *err) {
    enum kl_rc rc;
    do {
        if (l->until != NULL) {
            KL_TRY(kl_deadline_check(l->until, err));
        }
        kl_arena_reset(&s->arena);
        rc = kl__change_next(&s->reader, s->next.id, &s->arena, &s->next, err);
        if (rc == KL_OK && l->upto_id > 0 && s->next.id > l->upto_id) {
            rc = KL_E_NOT_FOUND;
        }
    } while (rc == KL_OK && !kl__change_is_visible(l->session, &s->reader, &s->next));
    s->next.id = rc == KL_OK ? s->next.id : INT64_MAX;
    return kl_ignore_missing(rc);
}

/* Emits one row of system.changes. `parts` contains the commit's change record from each scope. */
static enum kl_rc visit_change(const struct kl__change_list *l, const struct kl__change_record *const *parts, size_t n,
    struct kl_buf *names, struct kl_err *err) {
    const struct kl__change_record *c = parts[0];
    struct kl__change_table sum = {0};
    int64_t undone_by = 0;
    kl_buf_clear(names);
    for (size_t i = 0; i < n; i++) {
        for (const struct kl__change_table *counts = parts[i]->tables; counts < parts[i]->tables + parts[i]->n_tables;
             counts++) {
            const struct kl_table *t = kl_cat_table_by_id(l->cat, counts->id);
            if (t != NULL) {
                kl_buf_printf(names, "%s%s", names->len > 0 ? ", " : "", t->qualified.ptr);
                sum.inserted += counts->inserted;
                sum.updated += counts->updated;
                sum.deleted += counts->deleted;
            }
        }
        undone_by = KL_MAX(undone_by, parts[i]->undone_by);
    }
    const struct kl_val row[] = {kl_val_i64(c->id), {.type = KL_T_TIMESTAMP, .i = c->at_us}, kl_val_text(c->actor),
        kl__text_or_null(c->token_id), kl__text_or_null(c->token_name), kl__text_or_null(c->reason),
        kl_val_text(kl_buf_view(names)), kl_val_i64((int64_t)sum.inserted), kl_val_i64((int64_t)sum.updated),
        kl_val_i64((int64_t)sum.deleted), kl_val_bool(c->is_undo),
        undone_by != 0 ? kl_val_i64(undone_by) : kl_val_null(KL_T_BIGINT)};
    return names->failed ? kl_fail_memory(err) : l->visit(l->ctx, row, err);
}

/* Merges the changes of both scopes in id order, and emits one row for each id. */
static enum kl_rc merge_sides(
    const struct kl__change_list *l, struct side sides[2], struct kl_buf *names, struct kl_err *err) {
    for (int64_t id = l->after_id;;) {
        const struct kl__change_record *parts[2];
        size_t n = 0;
        for (size_t i = 0; i < 2; i++) {
            if (sides[i].next.id == id) {
                KL_TRY(advance_side(l, &sides[i], err));
            }
        }
        if ((id = KL_MIN(sides[0].next.id, sides[1].next.id)) == INT64_MAX) {
            return KL_OK;
        }
        for (size_t i = 0; i < 2; i++) {
            if (sides[i].next.id == id) {
                parts[n++] = &sides[i].next;
            }
        }
        KL_TRY(visit_change(l, parts, n, names, err));
    }
}

enum kl_rc kl__changes_list(const struct kl__change_list *l, struct kl_err *err) {
    const struct kl_scope scopes[] = {kl__user_scope(l->engine, l->session->user), KL__SHARED_SCOPE};
    struct side sides[2];
    struct kl_buf names = {0};
    for (size_t i = 0; i < 2; i++) {
        sides[i] = (struct side){
            .reader = {.engine = l->engine, .cat = l->cat, .scope = scopes[i], .snap = l->snap, .viewer = l->session},
            .next.id = l->after_id};
        kl_arena_init(&sides[i].arena, ARENA_BYTES);
    }
    enum kl_rc rc = merge_sides(l, sides, &names, err);
    for (size_t i = 0; i < 2; i++) {
        kl__history_reader_deinit(&sides[i].reader);
        kl_arena_deinit(&sides[i].arena);
    }
    kl_buf_deinit(&names);
    return rc;
}

/* ---- consistency check ---- */

static enum kl_rc verify_row(void *ctx, const struct kl__change_row *row, struct kl_err *err) {
    struct kl_row_view view;
    (void)ctx;
    if ((row->before.len > 0 && kl_table_open_row(row->table, row->before, row->before_seq, &view) != KL_OK) ||
        (row->after.len > 0 && kl_table_open_row(row->table, row->after, row->seq, &view) != KL_OK)) {
        return kl_fail(err, KL_E_CORRUPT, "the history of row %lld of table %s cannot be read", (long long)row->seq,
            row->table->qualified.ptr);
    }
    return KL_OK;
}

/* Checks the entries of the change's i-th table. Entries may be missing only if the change is older than the start of
 * the table's history, because the sweep has then removed them. */
static enum kl_rc verify_table(struct kl__history_reader *h, struct kl__change_record c, size_t i, struct kl_err *err) {
    int64_t start_us = INT64_MAX;
    c.tables += i;
    c.n_tables = 1;
    enum kl_rc rc = kl__change_rows(h, &c, verify_row, NULL, err);
    if (rc != KL_E_EXEC) {
        return rc;
    }
    rc = kl__history_start(h->engine, NULL, c.tables->id, &start_us, err);
    KL_TRY(kl_ignore_missing(rc));
    return c.at_us > start_us
               ? kl_fail(err, KL_E_CORRUPT, "rows of change %lld are missing from the history", (long long)c.id)
               : KL_OK;
}

/* Checks that the change records are in order of ID and time, and verifies the tables of each change. */
static enum kl_rc verify_records(struct kl__history_reader *h, struct kl_arena *arena, struct kl_err *err) {
    struct kl__change_record before = {0}, c;
    enum kl_rc rc;
    for (int64_t id = 0; (rc = kl__record_from(h, id + 1, &id, err)) == KL_OK; before = c) {
        kl_arena_reset(arena);
        KL_TRY(kl__record_decode(kl_iter_value(h->records), id, arena, &c, err));
        if (c.id <= before.last_seq || c.at_us <= before.at_us) {
            return kl_fail(err, KL_E_CORRUPT,
                "the history is corrupt: change %lld is not later than the previous change", (long long)id);
        }
        for (size_t i = 0; i < c.n_tables; i++) {
            KL_TRY(verify_table(h, c, i, err));
        }
    }
    return kl_ignore_missing(rc);
}

enum kl_rc kl__history_verify(
    struct kl_engine *e, const struct kl_cat *cat, const struct kl_scope *scope, struct kl_err *err) {
    struct kl__history_reader h = {.engine = e, .cat = cat, .scope = *scope};
    struct kl_arena arena;
    kl_arena_init(&arena, ARENA_BYTES);
    enum kl_rc rc = verify_records(&h, &arena, err);
    kl_arena_deinit(&arena);
    kl__history_reader_deinit(&h);
    return rc;
}
