/* Validates the rows that other transactions write to a table while a transaction changes its definition.
 *
 * The DDL statement checks all existing rows (ddl/ddl_alter.c). The table is watched from before that check until the
 * commit, so the commit knows every row written since. Each must satisfy the new definition, including its types and
 * its NOT NULL, CHECK and foreign key constraints. A row that does not is a conflict: the transaction restarts, and its
 * DDL statement then reports the violation. */
#include "sql/bind/bind.h"
#include "sql/bind/stored_columns.h"
#include "storage/writer/watch.h"
#include "txn/dml/proposal.h"
#include "txn/internal.h"

#include <stdlib.h>

#define SCRATCH_BYTES ((size_t)64 << 20) /* memory limit for one decoded row and the CHECK expressions */

struct kl__txn_watch {
    struct kl__txn_watch *next;
    struct kl__watch watch;
    /* true if any new row is a conflict, for example because the transaction has built index entries for all existing
     * rows */
    bool none;
};

struct watch_request {
    struct kl_shard_call call;
    struct kl_engine *engine;
    struct kl__txn_watch *watch;
    uint32_t table;
    struct kl__wait wait;
};

static void run_begin(struct kl_shard_call *call) {
    struct watch_request *b = KL_CONTAINER_OF(call, struct watch_request, call);
    struct kl__writer *w = kl__writer_current();
    kl__writers_pause(w);
    kl__watch_begin(b->engine, &b->watch->watch, b->table);
    kl__writers_resume(w);
    kl__wait_done(&b->wait);
}

enum kl_rc kl__workspace_watch(struct kl__workspace *ws, uint32_t table, bool none, struct kl_err *err) {
    /* A transaction that has only read still has its first snapshot. The statement needs one that follows the watch. */
    kl__workspace_pause(ws);
    for (struct kl__txn_watch *x = ws->watches; x != NULL; x = x->next) {
        if (x->watch.table == table) {
            x->none |= none;
            return KL_OK;
        }
    }
    struct watch_request b = {.call = {.shard = KL_SHARD_META, .run = run_begin},
        .engine = ws->engine,
        .watch = kl_xcalloc(1, sizeof(*b.watch)),
        .table = table};
    kl__wait_init(&b.wait);
    enum kl_rc rc = kl_engine_call(ws->engine, &b.call);
    if (rc == KL_OK) {
        kl__wait_for(&b.wait);
        b.watch->none = none;
        b.watch->next = ws->watches;
        ws->watches = b.watch;
    } else {
        free(b.watch);
        kl_fail(err, rc, "the server is overloaded or shutting down; try again");
    }
    kl__wait_deinit(&b.wait);
    return rc;
}

bool kl__workspace_watches(const struct kl__workspace *ws, uint32_t table) {
    const struct kl__txn_watch *x = ws->watches;
    while (x != NULL && x->watch.table != table) {
        x = x->next;
    }
    return x != NULL;
}

void kl__txn_end_watches(struct kl__workspace *ws) {
    for (struct kl__txn_watch *x = ws->watches, *next; x != NULL; x = next) {
        next = x->next;
        kl__watch_end(ws->engine, &x->watch);
        free(x);
    }
}

/* ---- validating one row ---- */

struct row_check {
    const struct kl__workspace *ws;
    struct kl_table *table;
    struct kl_expr **checks;
    struct kl_slice user; /* the owner of the row */
    struct kl_arena arena;
};

static enum kl_rc fail_violation(const struct kl_table *t, struct kl_err *err) {
    return kl_fail(err, KL_E_CONFLICT,
        "could not serialize access: another transaction has written a row that violates the new definition of table "
        "%s; retry the transaction",
        t->qualified.ptr);
}

/* Returns true if a stored row satisfies the new table definition: its types, NOT NULL and CHECK constraints, and new
 * foreign keys. */
static bool row_is_valid(struct row_check *f, struct kl_slice bytes, int64_t seq) {
    const struct kl_table *t = f->table;
    struct kl_row_view view;
    const struct kl_scope scope = kl_table_scope(t, f->user, f->ws->engine->user_shards);
    return kl_table_open_row(t, bytes, seq, &view) == KL_OK &&
           kl__check_definition(t, f->checks, &view, f->user, &f->arena, NULL) == KL_OK &&
           kl__txn_has_parents(f->ws, f->table, &scope, &view, &f->arena);
}

static enum kl_rc validate_row(void *ctx, struct kl_slice bytes, int64_t seq, struct kl_err *err) {
    struct row_check *f = ctx;
    struct kl_arena_mark mark = kl_arena_mark(&f->arena);
    bool good = kl__txn_has_replaced(f->ws, seq) || row_is_valid(f, bytes, seq);
    kl_arena_rewind(&f->arena, mark);
    return good ? KL_OK : fail_violation(f->table, err);
}

/* ---- validating all rows ---- */

static enum kl_rc bind_checks(struct row_check *f, struct kl_err *err) {
    const struct kl_table *t = f->table;
    const struct kl_stored_ctx ctx = {.time = KL_TIME_DEFAULTS, .cat = f->ws->cat};
    f->checks = KL_ARENA_ARRAY(&f->arena, struct kl_expr *, kl_table_n_conditions(t) + 1);
    KL_TRY_ALLOC(f->checks != NULL, err);
    for (size_t i = 0; i < kl_table_n_conditions(t); i++) {
        KL_TRY(kl_sql_bind_table_check(ctx, t, i, &f->arena, &f->checks[i], err));
    }
    return KL_OK;
}

/* Validates the rows written to one watched table since the last call, and adds their number to *n. Returns
 * KL_E_CONFLICT on a violation. */
static enum kl_rc validate_table(struct kl__workspace *ws, struct kl__txn_watch *x, size_t *n, struct kl_err *err) {
    struct row_check f = {.ws = ws, .table = kl_cat_table_by_id(ws->cat, x->watch.table)};
    struct kl__watched w = kl__watch_take(ws->engine, &x->watch);
    enum kl_rc rc = f.table != NULL ? kl__txn_validate_watched_parent(ws, f.table, &w, err) : KL_OK;
    if (rc == KL_OK && f.table == NULL && x->none && w.n > 0) {
        rc = kl_fail(err, KL_E_CONFLICT,
            "could not serialize access: another transaction has written to a table that this transaction drops");
    }
    if (rc == KL_OK && x->none && w.n > 0 && !kl__workspace_has_ddl(ws)) {
        rc = kl_fail(err, KL_E_CONFLICT,
            "could not serialize access: another transaction has written to table %s, and this one changes it for all "
            "users; retry the transaction",
            f.table->qualified.ptr);
    }
    if (rc != KL_OK || f.table == NULL || w.n == 0) {
        /* There is nothing more to validate if a conflict was found, the table was dropped, or the table has no new
         * rows. */
        kl__watched_free(&w);
        return rc;
    }
    *n += w.n;
    kl_arena_init(&f.arena, SCRATCH_BYTES);
    rc = w.too_many || x->none ? fail_violation(f.table, err) : bind_checks(&f, err);
    for (size_t i = 0; rc == KL_OK && i < w.n; i++) {
        const struct kl__partition partition = {.engine = ws->engine,
            .thread = ws->writer.thread,
            .table = f.table,
            .scope = kl_table_scope(f.table, w.rows[i].user, ws->engine->user_shards)};
        f.user = w.rows[i].user;
        rc = kl__visit_row_at(&partition, w.rows[i].seq, validate_row, &f, err);
    }
    kl_arena_deinit(&f.arena);
    kl__watched_free(&w);
    return rc;
}

enum kl_rc kl__txn_validate_watched(struct kl__workspace *ws, size_t *ret_n, struct kl_err *err) {
    *ret_n = 0;
    for (struct kl__txn_watch *x = ws->watches; x != NULL; x = x->next) {
        KL_TRY(validate_table(ws, x, ret_n, err));
    }
    return KL_OK;
}
