/* Deletes or changes the live SHARED rows of erased users with ordinary statements, which run referential actions and
 * triggers. A round has these steps, each of which scans a table once for all users:
 *
 *   1  owner columns   ON_ERASE is applied. 'SET NULL' comes first, so that those rows no longer name the user.
 *   2  account         The row of auth.users is deleted in one statement, with the result that PostgreSQL has.
 *   3  actions         If that row remains, the ON DELETE actions of the keys that reference it or a profile are run
 *                      separately. These deletions are guarded: they do not cascade to the rows of other accounts.
 *
 * A row that a constraint, a trigger or the guard blocks is skipped. One deletion can unblock another, so the rounds
 * repeat until nothing changes. The nullable columns of the remaining accounts and profiles are then cleared.
 *
 * If the cascade of a single row exceeds the memory of a transaction, it runs in batches. For the account, that happens
 * only after step 3 has not made it small enough. Step 3 can delete a row that blocks the account, so queries first
 * determine whether the account's statement would have been rejected.
 *
 * After a restore, the other tables already reflect the erasure. No deletion then cascades to their unowned rows, and a
 * statement whose triggers would write to them runs without triggers.
 *
 * A statement always selects rows by the columns that name the user, and uses _seq only to limit its size. A row that
 * another transaction has meanwhile given to another user is therefore not affected. */
#include "catalog/domain.h"
#include "modules/state.h"
#include "modules/users/account_change.h"
#include "modules/users/erasure/batches.h"
#include "modules/users/erasure/notes.h"
#include "modules/users/erasure/shared.h"
#include "sql/sql.h"
#include "storage/writer/ranges.h"
#include "txn/dml/erasure_hooks.h"
#include "txn/dml/foreign_keys.h"
#include "txn/dml/row_failure.h"
#include "txn/state.h"
#include "txn/txn.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

/* Small commits delay other writes less, but each statement scans the child tables that lack an index. */
#define ROWS_PER_COMMIT 200
#define ROWS_PER_COMMIT_MAX 2000
#define COMMITS 10           /* a user with many rows gets larger commits instead of more */
#define STALLED_ROUNDS_MAX 8 /* rounds without progress, as when a trigger inserts the deleted rows again */
#define ARENA_BYTES ((size_t)256 << 20)

/* The rows in which the current link names one user. */
struct found {
    int64_t *seqs; /* ascending */
    size_t n, cap;
    struct kl_val key[KL_FOREIGN_KEY_COLS_MAX]; /* the values of the link's columns */
};

struct erasing {
    struct kl__erasure_hooks hooks;
    struct kl__shared_erasure *erasure;
    struct kl__ownership ownership;
    struct kl__workspace *preview; /* the transaction of a preview, or NULL */
    bool splits_accounts;          /* an earlier round has failed to delete an account because of its size */
    /* the current round */
    uint64_t n_found;
    bool has_changed, has_skipped;
    /* the current step */
    struct kl_table *table;
    const struct kl__link *link;
    struct found *found; /* one for each user */
    struct kl_arena arena;
    /* the current statement */
    int user;
    struct kl_buf assignments; /* the SET list; empty for a DELETE */
    bool is_guarded, skips_triggers;
    bool has_written;
    bool leaves_restore;   /* the statement has tried to write to a table that was not restored */
    enum kl_rc failure;    /* the last error because of which a row was skipped */
    struct kl_map blocked; /* set of the _seq values that the statement must skip */
};

/* ---- hooks ---- */

/* Returns true if the old value of an updated column must be removed from its copies. A trigger that maintains a
 * counter or a time removes no data, whereas one that replaces the preview of a message does. */
static bool is_cleared(const struct kl_val *before, const struct kl_val *after) {
    if (before->null || kl_val_same(before, after)) {
        return false;
    }
    return after->null ||
           !(kl_type_is_number(after->type) || kl_type_is_temporal(after->type) || after->type == KL_T_BOOLEAN);
}

/* Adds the note for an update or a deletion to its batch. Confines the triggers of a restore to its tables. */
static enum kl_rc note_change(
    struct kl__erasure_hooks *h, const struct kl_change *c, struct kl_batch *batch, struct kl_err *err) {
    struct erasing *x = KL_CONTAINER_OF(h, struct erasing, hooks);
    struct kl_table *t = c->table;
    if (!kl__erasure_covers(x->erasure, t->id) && !x->skips_triggers) {
        x->leaves_restore = true;
        return kl_fail(err, KL_E_CANCELLED, "table %s was not restored", t->qualified.ptr);
    }
    if (c->op == KL_CHANGE_INSERT) {
        return KL_OK;
    }

    struct kl_row_view old_row, new_row;
    KL_TRY(kl_table_open_row(t, c->old_row, c->prev_seq, &old_row));
    KL_TRY(kl_table_open_row(t, c->new_row, c->seq, &new_row));
    struct kl__note note = {.table = t->id,
        .kind = c->op == KL_CHANGE_DELETE ? KL__NOTE_DELETED : KL__NOTE_CHANGED,
        .seq = c->seq,
        .origin_seq = old_row.head.origin_seq,
        .user = kl__note_user(x->erasure->names[x->user]),
        .row = kl__row_id_of(t->id, t, &old_row)};

    kl_auto_buf cleared = {0};
    kl_auto_arena arena;
    kl_arena_init(&arena, ARENA_BYTES);
    for (unsigned i = 0; c->op == KL_CHANGE_UPDATE && i < t->n_cols; i++) {
        struct kl_val before, after;
        KL_TRY(kl_table_get(t, &old_row, i, &arena, &before));
        KL_TRY(kl_table_get(t, &new_row, i, &arena, &after));
        if (is_cleared(&before, &after)) {
            kl_buf_varint(&cleared, t->cols[i].id);
        }
    }
    if (c->op == KL_CHANGE_UPDATE && t->id == x->table->id && t->version == x->table->version &&
        x->assignments.len > 0 && x->link == kl__links_of(&x->ownership, x->table)->identity &&
        kl__link_user(&x->ownership, t, x->link, &old_row) == x->user) {
        note.kind = KL__NOTE_CLEARED;
    }

    note.cleared = kl_buf_view(&cleared);
    kl__note_put(batch, &note);
    x->has_written |= t->id == x->table->id && (c->op == KL_CHANGE_DELETE || x->assignments.len > 0);
    return KL_OK;
}

/* Returns true if no cascade may delete a row of `t` that has this relation to the current user. */
static bool is_forbidden(const struct erasing *x, const struct kl_table *t, enum kl__relation relation) {
    return relation == KL__RETAINED || (relation == KL__NAMES_OTHER && x->is_guarded) ||
           (relation < KL__OWNED && !kl__erasure_covers(x->erasure, t->id));
}

static enum kl_rc check_cascade(
    struct kl__erasure_hooks *h, const struct kl_reference *r, const struct kl_row_view *row, struct kl_err *err) {
    struct erasing *x = KL_CONTAINER_OF(h, struct erasing, hooks);
    enum kl__relation relation = kl__relation_of(&x->ownership, r->child, row, &x->user);
    if (!is_forbidden(x, r->child, relation)) {
        return KL_OK;
    }
    if (relation == KL__RETAINED) {
        return kl_fail(err, KL_E_CONSTRAINT, "the deletion would cascade to rows of %s, which has ON_ERASE = '%s'",
            r->child->qualified.ptr, kl_on_erase_name(r->child->options.on_erase));
    }
    return kl_fail(
        err, KL_E_CONSTRAINT, "the deletion would cascade to other users' rows in %s", r->child->qualified.ptr);
}

/* Returns the buffer for the reason why rows of the current table are kept. */
static char *reason_of(const struct erasing *x) {
    return kl__effect_on(&x->erasure->users[x->user], x->table->id)->reason;
}

/* The messages of foreign keys and of check_cascade contain only names, so they can be stored. */
static bool add_blocked(struct kl__erasure_hooks *h, int64_t seq, const struct kl_err *reason) {
    struct erasing *x = KL_CONTAINER_OF(h, struct erasing, hooks);
    kl_map_put(&x->blocked, kl_slice(&seq, sizeof(seq)), x);
    if (reason_of(x)[0] == '\0' || reason->state == KL_STATE_FOREIGN_KEY_VIOLATION) {
        snprintf(reason_of(x), KL__REASON_BYTES, "%.*s", KL_FMT(kl_err_primary_message(reason)));
    }
    return x->found[x->user].n > 1;
}

/* ---- cascades in batches ---- */

struct batching {
    struct kl__batched_erasure request;
    struct erasing *erasing;
    int64_t seq; /* of the row at which the cascade begins */
};

static const struct batching *batching_of(const struct kl__cascade_rule *rule) {
    return KL_CONTAINER_OF(rule, const struct batching, request.rule);
}

/* Implements kl__cascade_rule.applies. Returns true if check_cascade can reject a row of the table, because ON_ERASE
 * keeps its rows, because they can belong to other accounts, or because a restore does not cover the table. */
static bool may_forbid(const struct kl__cascade_rule *rule, struct kl_table *t) {
    struct erasing *x = batching_of(rule)->erasing;
    const struct kl__links *links = kl__links_of(&x->ownership, t);
    bool names_accounts = false;
    for (size_t i = 0; i < links->n; i++) {
        names_accounts |= links->all[i].names_account;
    }
    return (t->options.owner_column != 0 && t->options.on_erase != KL_ON_ERASE_DELETE) ||
           is_forbidden(x, t, names_accounts ? KL__NAMES_OTHER : KL__UNRELATED);
}

/* The rows that a cascade reaches through one key. */
struct cascaded {
    const struct batching *batching;
    const struct kl_reference *reference;
    const int64_t *seqs; /* ascending */
    size_t n;
};

static bool is_cascaded(const struct cascaded *c, int64_t seq) {
    size_t low = 0;
    for (size_t high = c->n; low < high;) {
        const size_t middle = low + (high - low) / 2;
        if (c->seqs[middle] < seq) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low < c->n && c->seqs[low] == seq;
}

/* Applies check_cascade to a row that the cascade's query has found. The row may have been updated since that query, so
 * the _seq of its previous version counts too. */
static enum kl_rc check_row(void *ctx, struct kl_table *t, const struct kl_row_view *row, struct kl_err *err) {
    const struct cascaded *c = ctx;
    struct kl__erasure_hooks *hooks = &c->batching->erasing->hooks;
    if (!is_cascaded(c, row->head.seq) && !is_cascaded(c, row->head.prev_seq)) {
        return KL_OK;
    }
    const enum kl_rc rc = check_cascade(hooks, c->reference, row, err);
    if (rc != KL_OK) {
        add_blocked(hooks, c->batching->seq, err);
    }
    return rc;
}

/* Implements kl__cascade_rule.check. */
static enum kl_rc check_rows(const struct kl__cascade_rule *rule, const struct kl_reference *r, const int64_t *seqs,
    size_t n, struct kl_err *err) {
    struct cascaded c = {batching_of(rule), r, seqs, n};
    return kl__each_shared_row(&c.batching->erasing->ownership, r->child, check_row, &c, err);
}

/* Handles a DELETE of one row that was too large. Commits it after running its cascade in batches, or returns
 * KL_E_TOO_LARGE if step 3 comes first. An account gets the error that it would get if it were small. */
static enum kl_rc delete_large_row(
    struct erasing *x, const struct kl__erasure_statement *s, int64_t seq, struct kl_err *err) {
    struct kl_engine *e = x->erasure->engine;
    const bool is_account = kl_table_has_accounts(x->table);
    struct batching b = {.request = {*s, {may_forbid, check_rows}}, .erasing = x, .seq = seq};
    b.request.statement.cascades_from = x->table;
    if (is_account && !x->is_guarded) {
        struct kl_err rejection = {0};
        b.request.only_checks = true;
        const enum kl_rc rc = e->modules->account_rows->erase(e, &b.request.statement, &rejection);
        b.request.only_checks = false;
        if (rc == KL_E_CONSTRAINT) {
            add_blocked(&x->hooks, seq, &rejection);
        }
        if (rc != KL_OK) {
            *err = rejection;
            return rc;
        }
    }
    if (is_account && !x->splits_accounts) {
        return KL_E_TOO_LARGE;
    }
    KL_TRY(e->modules->account_rows->erase(e, &b.request.statement, err));
    return e->modules->account_rows->erase(e, s, err);
}

/* ---- statements ---- */

/* Runs a write and its deferred checks as a commit would, and rolls it back if it fails. */
static enum kl_rc run_in_workspace(struct kl__workspace *ws, struct kl__write *write, struct kl_err *err) {
    KL_TRY(kl__workspace_open(ws, write->bound->plan->table, write->ctx->session->user, err));
    struct kl__savepoint savepoint = kl__workspace_save(ws);
    struct kl__writer *w = kl__workspace_enter(ws);
    enum kl_rc rc = kl__dml_run(write, w, kl__writer_shard(w, KL_SHARD_SHARED), err);
    if (rc == KL_OK) {
        rc = kl__keys_check_deferred(w, write->ctx, true, err);
    }
    kl__workspace_leave(ws);

    if (rc == KL_OK) {
        kl__workspace_forget(ws, &savepoint);
    } else {
        kl__workspace_restore(ws, &savepoint);
    }
    return kl__workspace_error(ws, rc, err);
}

/* Runs a statement without triggers in the preview's transaction. */
static enum kl_rc preview_statement(struct erasing *x, const struct kl__erasure_statement *s, struct kl_err *err) {
    const struct kl_session session = {.user = KL_S("root"), .role = s->role, .in_definer = true};
    const struct kl_sql_ctx sql = {.cat = (struct kl_cat *)kl__workspace_cat(x->preview),
        .session = &session,
        .forbids_source_query = true,
        .skips_triggers = true,
        .keeps_checks = true};
    kl_auto_arena arena;
    kl_arena_init(&arena, ARENA_BYTES);
    struct kl_bound bound;
    KL_TRY(kl_sql_bind(&sql, s->sql, s->params, s->n_params, &arena, &bound, err));

    struct kl__context ctx = {.session = &session,
        .now_us = kl_clock_wall_us(),
        .statement_us = kl_clock_wall_us(),
        .begun_ns = kl_clock_mono_ns(),
        .until = x->erasure->until,
        .steps = kl_steps_with_deadline(x->erasure->until),
        .erasure = s->hooks};
    struct kl__write write = {.ctx = &ctx, .bound = &bound, .keys = KL__KEYS_AS_DECLARED};
    enum kl_rc rc = run_in_workspace(x->preview, &write, err);
    kl__write_deinit(&write);
    kl_bound_release(&bound);
    return rc;
}

static bool is_blocked(const struct erasing *x, int64_t seq) {
    return kl_map_get(&x->blocked, kl_slice(&seq, sizeof(seq))) != NULL;
}

/* Prints the statement for the found rows seqs[0..n), and for later versions up to `last_seq`. Returns the position of
 * its condition. */
static size_t print_statement(
    const struct erasing *x, const int64_t *seqs, size_t n, int64_t last_seq, struct kl_buf *sql) {
    const struct kl_table *t = x->table;
    kl_buf_puts(sql, x->assignments.len > 0 ? "UPDATE " : "DELETE FROM ");
    kl_name_to_sql(kl_slice_str(t->ns), sql);
    kl_buf_putc(sql, '.');
    kl_name_to_sql(kl_slice_str(t->name), sql);
    kl_buf_slice(sql, kl_buf_view(&x->assignments));
    kl_buf_puts(sql, " WHERE ");
    const size_t condition_at = sql->len;
    for (size_t i = 0; i < x->link->n_cols; i++) {
        kl_buf_puts(sql, i == 0 ? "(" : " AND ");
        kl_name_to_sql(kl_slice_str(t->cols[x->link->cols[i]].name), sql);
        kl_buf_printf(sql, " = $%zu", i + 1);
    }

    /* IS TRUE excludes an index on the link, through which each of many statements would read all of the user's
     * rows. */
    kl_buf_puts(sql, x->found[x->user].n > ROWS_PER_COMMIT ? ") IS TRUE" : ")");
    kl_buf_printf(sql, " AND _seq >= %" PRId64, seqs[0]);
    if (last_seq < INT64_MAX) {
        kl_buf_printf(sql, " AND _seq <= %" PRId64, last_seq);
    }
    kl_buf_puts(sql, " AND _seq NOT IN (0");
    for (size_t i = 0; i < n; i++) {
        if (is_blocked(x, seqs[i])) {
            kl_buf_printf(sql, ", %" PRId64, seqs[i]);
        }
    }
    kl_buf_putc(sql, ')');

    if (x->assignments.len == 0 && t->options.on_erase != KL_ON_ERASE_DELETE) { /* ON_ERASE overrides a cascade */
        kl_buf_puts(sql, " AND ");
        kl_name_to_sql(kl_slice_str(t->cols[kl_table_owner_col(t)].name), sql);
        kl_buf_puts(sql, "::text IS DISTINCT FROM ");
        kl_text_to_sql(x->erasure->names[x->user], sql);
    }
    return condition_at;
}

/* Commits the statement for the found rows seqs[0..n). It splits the cascade of a single row if necessary. */
static enum kl_rc commit_statement(
    struct erasing *x, const struct kl__erasure_statement *s, const int64_t *seqs, size_t n, struct kl_err *err) {
    struct kl_engine *e = x->erasure->engine;
    const enum kl_rc rc = e->modules->account_rows->erase(e, s, err);
    return rc == KL_E_TOO_LARGE && n == 1 && x->assignments.len == 0 ? delete_large_row(x, s, seqs[0], err) : rc;
}

/* Commits or previews one statement. The arguments are those of print_statement. */
static enum kl_rc run_statement(
    struct erasing *x, const int64_t *seqs, size_t n, int64_t last_seq, struct kl_err *err) {
    kl_auto_buf sql = {0};
    KL_TRY(kl_deadline_check(&x->erasure->until, err));
    const size_t condition_at = print_statement(x, seqs, n, last_seq, &sql);
    KL_ASSERT(!sql.failed); /* a truncated condition would select other rows */

    struct kl__erasure_statement s = {.sql = kl_buf_view(&sql),
        .params = x->found[x->user].key,
        .n_params = x->link->n_cols,
        .hooks = &x->hooks,
        .role = kl_table_is_for_admins(x->table) ? KL_ROLE_DBA : KL_ROLE_ANONYMOUS,
        .skips_triggers = x->skips_triggers,
        .condition = kl_slice_from(kl_buf_view(&sql), condition_at)};
    x->has_written = x->leaves_restore = false;
    const int64_t start_ms = kl_clock_mono_ms();
    enum kl_rc rc = x->preview != NULL ? preview_statement(x, &s, err) : commit_statement(x, &s, seqs, n, err);
    if (rc != KL_OK && x->leaves_restore) {
        s.skips_triggers = x->skips_triggers = true;
        rc = commit_statement(x, &s, seqs, n, err);
        x->skips_triggers = false;
    }
    if (rc == KL_E_TIMEOUT) {
        x->erasure->timed_out_ms += kl_clock_mono_ms() - start_ms;
    }
    KL_TRY(rc);
    x->has_changed |= x->has_written;
    return KL_OK;
}

/* Returns true if the error is not caused by the rows, so that it is no reason to keep them. */
static bool is_temporary(const struct erasing *x, enum kl_rc rc) {
    return kl_rc_http_status(rc) >= 500 || kl_rc_retryable(rc) || rc == KL_E_CANCELLED ||
           (rc == KL_E_TOO_LARGE && x->preview != NULL);
}

static size_t count_unblocked(const struct erasing *x, const int64_t *seqs, size_t n) {
    size_t count = 0;
    for (size_t i = 0; i < n; i++) {
        count += !is_blocked(x, seqs[i]);
    }
    return count;
}

/* Writes those of `n` found rows that nothing blocks. Foreign keys report the blocked rows, and bisection finds the
 * rows that cause any other error. */
static enum kl_rc write_chunk(struct erasing *x, const int64_t *seqs, size_t n, int64_t last_seq, struct kl_err *err) {
    for (size_t left; (left = count_unblocked(x, seqs, n)) > 0;) {
        size_t n_reported = x->blocked.count;
        enum kl_rc rc = run_statement(x, seqs, n, last_seq, err);
        if (rc == KL_OK || is_temporary(x, rc)) {
            return rc;
        }
        x->failure = rc;
        x->has_skipped = true;
        if (count_unblocked(x, seqs, n) < left) {
            continue;
        }

        if (n > 1) {
            KL_TRY(write_chunk(x, seqs + n / 2, n - n / 2, last_seq, err));
            return write_chunk(x, seqs, n / 2, seqs[n / 2 - 1], err);
        }
        if (x->blocked.count == n_reported) {
            kl__describe_row_failure(rc, err, reason_of(x), KL__REASON_BYTES);
        }
        /* The cause may be another row that was written after the scan. */
        return last_seq > seqs[0] && x->found[x->user].n > 1 ? write_chunk(x, seqs, 1, seqs[0], err) : KL_OK;
    }
    return KL_OK;
}

/* Writes the found rows of x->user, and sets x->failure. The newest rows come first, because they may reference older
 * ones. Their chunk has no upper bound, so that it includes rows that are updated all the time. */
static void write_found(struct erasing *x) {
    const struct found *f = &x->found[x->user];
    struct kl__erased_user *u = &x->erasure->users[x->user];
    size_t chunk = KL_MAX(f->n / COMMITS, (size_t)ROWS_PER_COMMIT);
    chunk = KL_MIN(chunk, (size_t)ROWS_PER_COMMIT_MAX);
    x->failure = KL_OK;
    for (size_t end = f->n, n; end > 0 && u->err.rc == KL_OK; end -= n) {
        struct kl_err err = {0};
        n = KL_MIN(end, chunk);
        kl_map_clear(&x->blocked);
        enum kl_rc rc = write_chunk(x, f->seqs + end - n, n, end == f->n ? INT64_MAX : f->seqs[end - 1], &err);
        if (rc != KL_OK) {
            u->err = err;
            u->err.rc = rc;
            kl_err_prefix(&u->err, "table %s", x->table->qualified.ptr);
        }
    }
}

static void add_assignment(struct erasing *x, size_t col, const char *value) {
    kl_buf_puts(&x->assignments, x->assignments.len == 0 ? " SET " : ", ");
    kl_name_to_sql(kl_slice_str(x->table->cols[col].name), &x->assignments);
    kl_buf_printf(&x->assignments, " = %s", value);
}

/* ---- finding rows ---- */

/* Adds a row to the found rows of the user whom the current link names, if that user is being erased. */
static enum kl_rc add_found(void *ctx, struct kl_table *t, const struct kl_row_view *row, struct kl_err *err) {
    struct erasing *x = ctx;
    int user = kl__link_user(&x->ownership, t, x->link, row);
    if (user < 0) {
        return KL_OK;
    }
    struct found *f = &x->found[user];
    for (size_t i = 0; f->n == 0 && i < x->link->n_cols; i++) {
        struct kl_val value;
        KL_TRY(kl_table_get(t, row, x->link->cols[i], &x->arena, &value));
        KL_TRY_ALLOC(kl_val_dup(&x->arena, &value, &f->key[i]), err);
    }
    KL_GROW(f->seqs, f->cap, f->n + 1);
    f->seqs[f->n++] = row->head.seq;
    x->n_found++;
    return KL_OK;
}

/* Begins a step by finding the rows in which the link names one of the users. */
static enum kl_rc find_rows(struct erasing *x, struct kl_table *t, const struct kl__link *link, struct kl_err *err) {
    x->table = t;
    x->link = link;
    kl_arena_reset(&x->arena);
    kl_buf_clear(&x->assignments);
    for (size_t i = 0; i < x->erasure->n_users; i++) {
        x->found[i].n = 0;
    }
    enum kl_rc rc = kl__each_shared_row(&x->ownership, t, add_found, x, err);
    if (rc != KL_OK) {
        kl_err_prefix(err, "table %s", t->qualified.ptr);
    }
    return rc;
}

/* Returns the next SHARED table that the erasure covers, from position *at on, or NULL. */
static struct kl_table *next_table(const struct erasing *x, size_t *at) {
    while (*at < kl_cat_n_tables(x->ownership.cat)) {
        struct kl_table *t = kl_cat_table_at(x->ownership.cat, (*at)++);
        if (t->type == KL_TABLE_SHARED && kl__erasure_covers(x->erasure, t->id)) {
            return t;
        }
    }
    return NULL;
}

/* ---- steps ---- */

/* Runs step 1 for the tables with one value of ON_ERASE. A table that cannot be read does not delay the others, and
 * leaves its error in *failure. */
static void apply_on_erase(struct erasing *x, enum kl_on_erase action, struct kl_err *failure) {
    struct kl_table *t;
    x->is_guarded = false;
    for (size_t at = 0; (t = next_table(x, &at)) != NULL;) {
        if (t->options.owner_column == 0 || t->options.on_erase != action || kl_table_has_accounts(t) ||
            !kl__is_ownable(&x->ownership, t)) {
            continue;
        }
        struct kl_err err = {0};
        enum kl_rc rc = find_rows(x, t, &kl__links_of(&x->ownership, t)->all[0], &err);
        if (rc != KL_OK) {
            *failure = err;
            failure->rc = rc;
            continue;
        }
        if (action == KL_ON_ERASE_SET_NULL) {
            add_assignment(x, x->link->cols[0], "NULL");
        }
        for (x->user = 0; x->user < (int)x->erasure->n_users; x->user++) {
            write_found(x);
        }
    }
}

/* Sets is_blocked of the current user, and commits a note, so that the guard also applies after a crash. */
static enum kl_rc mark_blocked(struct erasing *x, struct kl_err *err) {
    struct kl_engine *e = x->erasure->engine;
    kl_auto_batch *batch = kl_batch_new(e->options.store);
    if (x->preview == NULL) {
        kl__note_put(batch, &(struct kl__note){.table = x->table->id,
                                .kind = KL__NOTE_BLOCKED,
                                .seq = x->found[x->user].seqs[0],
                                .user = kl__note_user(x->erasure->names[x->user])});
    }
    x->erasure->users[x->user].is_blocked = true;
    return kl__commit_batch(e, KL_SHARD_SHARED, batch, err);
}

static enum kl_rc load_blocked(void *ctx, const struct kl__note *note, struct kl_err *err) {
    struct kl__shared_erasure *erasure = ctx;
    for (size_t i = 0; note->kind == KL__NOTE_BLOCKED && i < erasure->n_users; i++) {
        erasure->users[i].is_blocked |= kl__note_user(erasure->names[i]) == note->user;
    }
    return KL_OK;
}

/* Marks the users as blocked whom a restored row references with NO ACTION or RESTRICT, although they have no row in
 * auth.users that the key could protect. */
static enum kl_rc find_dangling(struct erasing *x, struct kl_table *t, struct kl_err *err) {
    const struct kl__links *links = kl__links_of(&x->ownership, t);
    for (const struct kl__link *link = links->all; link < links->all + links->n; link++) {
        if (link->key == NULL || !link->names_account ||
            (link->key->rules.on_delete != KL_KEY_NO_ACTION && link->key->rules.on_delete != KL_KEY_RESTRICT)) {
            continue;
        }
        KL_TRY(find_rows(x, t, link, err));
        for (size_t i = 0; i < x->erasure->n_users; i++) {
            x->erasure->users[i].is_blocked |= x->found[i].n > 0 && !x->erasure->users[i].has_account_row;
            x->n_found -= x->found[i].n; /* these rows are not written */
        }
    }
    return KL_OK;
}

/* Runs step 2. Sets *ret_needs_actions unless each user's row has existed and is deleted now. A restored table can
 * reference an account without a row. */
static enum kl_rc delete_accounts(struct erasing *x, bool *ret_needs_actions, struct kl_err *err) {
    struct kl_table *t = kl_cat_account_table(x->ownership.cat);
    if (t == NULL || !kl__is_ownable(&x->ownership, t)) {
        return KL_OK;
    }
    KL_TRY(find_rows(x, t, kl__links_of(&x->ownership, t)->identity, err));
    bool lacks_row = false, is_too_large = false;
    for (x->user = 0; x->user < (int)x->erasure->n_users; x->user++) {
        struct kl__erased_user *u = &x->erasure->users[x->user];
        u->has_account_row = x->found[x->user].n > 0;
        if (u->has_account_row && kl__erasure_covers(x->erasure, t->id)) {
            /* Step 3 may remove the obstacle. The guard then still applies, because PostgreSQL would have deleted
             * nothing. A statement that was only too large gets no guard after step 3 has made it smaller. */
            x->is_guarded = u->is_blocked;
            write_found(x);
            u->has_account_row = x->failure != KL_OK;
            is_too_large |= x->failure == KL_E_TOO_LARGE;
            if (x->failure != KL_OK && x->failure != KL_E_TOO_LARGE && !u->is_blocked) {
                KL_TRY(mark_blocked(x, err));
            }
        }
        u->was_deleted |= x->found[x->user].n > 0 && !u->has_account_row;
        bool remains = !u->was_deleted && kl_account_id_is_uuid(x->erasure->names[x->user]);
        *ret_needs_actions |= remains;
        lacks_row |= remains && !u->has_account_row;
    }

    if (is_too_large && !x->splits_accounts) {
        x->splits_accounts = x->has_changed = true; /* causes another round */
    }

    for (size_t at = 0; lacks_row && (t = next_table(x, &at)) != NULL;) {
        KL_TRY(find_dangling(x, t, err));
    }
    return KL_OK;
}

bool kl__erasure_follows(struct kl__ownership *o, const struct kl__link *link) {
    if (link->key == NULL || !link->names_account) {
        return false;
    }
    enum kl_key_action action = link->key->rules.on_delete;
    return link->owns ||
           ((action == KL_KEY_SET_NULL || action == KL_KEY_SET_DEFAULT) && kl__has_owned_identity(o, link->parent));
}

/* Runs step 3 for one table. */
static enum kl_rc run_actions(struct erasing *x, struct kl_table *t, struct kl_err *err) {
    const struct kl__links *links = kl__links_of(&x->ownership, t);
    for (const struct kl__link *link = links->all; link < links->all + links->n; link++) {
        if (!kl__erasure_follows(&x->ownership, link)) {
            continue;
        }
        KL_TRY(find_rows(x, t, link, err));
        const struct kl_key_rules *rules = &link->key->rules;
        for (size_t i = 0; !link->owns && i < (rules->n_set > 0 ? rules->n_set : link->n_cols); i++) {
            add_assignment(x, link->cols[rules->n_set > 0 ? rules->set[i] : i],
                rules->on_delete == KL_KEY_SET_NULL ? "NULL" : "DEFAULT");
        }
        for (x->user = 0; x->user < (int)x->erasure->n_users; x->user++) {
            x->is_guarded = x->erasure->users[x->user].has_account_row || x->erasure->users[x->user].is_blocked;
            write_found(x);
        }
    }
    return KL_OK;
}

/* Sets the nullable columns in [from, to) to NULL, or as many of them as constraints and triggers allow. auth.users
 * keeps deleted_at, by which applications recognize a dropped account. */
static void clear_columns(struct erasing *x, size_t from, size_t to) {
    bool is_account = kl_table_has_accounts(x->table);
    kl_buf_clear(&x->assignments);
    for (size_t i = from; i < to; i++) {
        const struct kl_column *c = &x->table->cols[i];
        if (kl_column_accepts_null(c) && c->def.kind != KL_DEFAULT_GENERATED &&
            !(is_account && strcmp(c->name, "deleted_at") == 0)) {
            add_assignment(x, i, "NULL");
        }
    }
    if (x->assignments.len == 0) {
        return;
    }

    write_found(x);
    if (x->failure != KL_OK && is_account) { /* no trigger can keep an address */
        x->skips_triggers = true;
        write_found(x);
        x->skips_triggers = false;
    } else if (x->failure != KL_OK && to - from > 1) {
        clear_columns(x, from, (from + to) / 2);
        clear_columns(x, (from + to) / 2, to);
    }
}

/* Clears the remaining rows of auth.users, or the remaining owned profiles. */
static enum kl_rc clear_identities(struct erasing *x, bool of_accounts, struct kl_err *err) {
    struct kl_table *t;
    x->is_guarded = true;
    for (size_t at = 0; (t = next_table(x, &at)) != NULL;) {
        if (kl_table_has_accounts(t) != of_accounts || !kl__has_owned_identity(&x->ownership, t)) {
            continue;
        }
        KL_TRY(find_rows(x, t, kl__links_of(&x->ownership, t)->identity, err));
        for (x->user = 0; x->user < (int)x->erasure->n_users; x->user++) {
            clear_columns(x, 0, t->n_cols);
        }
    }
    return KL_OK;
}

/* ---- rounds ---- */

/* Reads the current schema, and the keys of the users' profiles. */
static enum kl_rc begin_round(struct erasing *x, struct kl_err *err) {
    struct kl__shared_erasure *erasure = x->erasure;
    kl__ownership_deinit(&x->ownership);
    kl__ownership_init(&x->ownership, erasure->engine, erasure->names, erasure->n_users, &erasure->until);
    x->n_found = 0;
    x->has_changed = x->has_skipped = false;

    struct kl_table *t;
    for (size_t at = 0; x->preview != NULL && (t = next_table(x, &at)) != NULL;) {
        if (kl__is_ownable(&x->ownership, t)) { /* opening any table creates the batch of the shared shard */
            KL_TRY(kl__workspace_open(x->preview, t, KL_S("root"), err));
            x->ownership.batch = kl__writer_shard(kl__workspace_enter(x->preview), KL_SHARD_SHARED)->batch;
            kl__workspace_leave(x->preview);
            break;
        }
    }
    return kl__ownership_collect(&x->ownership, KL__KEYS_OF_PROFILES, err);
}

/* Runs steps 1 to 3 once. If `is_stalled` is true, the later steps do not wait for step 1 to finish. */
static enum kl_rc run_round(struct erasing *x, bool is_stalled, struct kl_err *err) {
    KL_TRY(begin_round(x, err));
    kl_err_clear(err);
    apply_on_erase(x, KL_ON_ERASE_SET_NULL, err);
    apply_on_erase(x, KL_ON_ERASE_DELETE, err);
    KL_TRY(err->rc);
    if (x->has_changed && x->has_skipped && !is_stalled) {
        return KL_OK; /* a skipped row could block the account, although the next round can delete it */
    }

    bool needs_actions = false;
    KL_TRY(delete_accounts(x, &needs_actions, err));
    struct kl_table *t;
    for (size_t at = 0; needs_actions && (t = next_table(x, &at)) != NULL;) {
        KL_TRY(run_actions(x, t, err));
    }
    return KL_OK;
}

/* Repeats rounds until one changes nothing. A statement may have failed only because of concurrent DDL, so a round
 * during which the catalog has changed is repeated too. */
static enum kl_rc run_rounds(struct erasing *x, struct kl_err *err) {
    struct kl_catalog *catalog = x->erasure->engine->options.catalog;
    uint64_t fewest = UINT64_MAX;
    for (int stalled = 0;;) {
        enum kl_rc rc = run_round(x, stalled > 0, err);
        bool is_stale = rc == KL_E_STALE_PLAN ||
                        (x->has_skipped && kl_cat_version(x->ownership.cat) != kl_catalog_version(catalog));
        stalled += x->n_found >= fewest;
        fewest = stalled <= 1 ? x->n_found : KL_MIN(fewest, x->n_found); /* the first run of step 3 finds more rows */
        if (stalled == STALLED_ROUNDS_MAX || (!is_stale && (rc != KL_OK || !x->has_changed))) {
            return rc;
        }
    }
}

/* Runs the rounds, clears what remains of the accounts and profiles, and sets the users' effects. */
static enum kl_rc erase_and_count(struct erasing *x, struct kl_err *err) {
    KL_TRY(kl__notes_each(x->erasure->engine, NULL, load_blocked, x->erasure, err));
    KL_TRY(run_rounds(x, err));
    KL_TRY(x->preview == NULL ? kl_fault_check("erasure.rows", err) : KL_OK);
    if (x->n_found > 0) {
        /* Profiles come second, because a trigger on auth.users may write to them. */
        KL_TRY(clear_identities(x, true, err));
        KL_TRY(clear_identities(x, false, err));
        if (x->has_changed) { /* a cleared column may have been a reference that blocked a row */
            KL_TRY(run_rounds(x, err));
        }
    }

    KL_TRY(kl__count_kept(x->erasure, &x->ownership, x->n_found > 0 || x->preview != NULL, err));
    return kl__count_changes(x->erasure, x->ownership.batch, err);
}

/* Implements kl__erase_rows, or kl__preview_rows if `preview` is not NULL. */
static enum kl_rc run_stage(struct kl__shared_erasure *erasure, struct kl__workspace *preview, struct kl_err *err) {
    struct erasing x = {.hooks = {note_change, check_cascade, add_blocked},
        .erasure = erasure,
        .preview = preview,
        .found = kl_xcalloc(erasure->n_users, sizeof(struct found))};
    kl_arena_init(&x.arena, ARENA_BYTES);
    enum kl_rc rc = erase_and_count(&x, err);

    for (size_t i = 0; i < erasure->n_users; i++) {
        free(x.found[i].seqs);
    }
    free(x.found);
    kl_map_deinit(&x.blocked);
    kl_buf_deinit(&x.assignments);
    kl_arena_deinit(&x.arena);
    kl__ownership_deinit(&x.ownership);
    return rc;
}

enum kl_rc kl__erase_rows(struct kl__shared_erasure *x, struct kl_err *err) { return run_stage(x, NULL, err); }

enum kl_rc kl__preview_rows(struct kl__shared_erasure *x, struct kl_err *err) {
    struct kl_charge charge = {0};
    kl_charge_begin(&charge, x->engine->txn->long_writes, KL_S("root"));
    struct kl__workspace *ws = kl__workspace_new(x->engine, &charge);
    enum kl_rc rc = kl__workspace_begin(ws, err);
    if (rc == KL_OK) {
        rc = run_stage(x, ws, err);
    }
    kl__workspace_free(ws);
    kl_charge_end(&charge);
    return rc;
}
