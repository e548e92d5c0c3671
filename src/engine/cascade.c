/* For each foreign key, a query finds the referencing rows, and statements write them by their _seq, so that they skip
 * a row that has changed since. Each query repeats the condition on the parent. The newest rows come first, because
 * they may reference older ones. A batch that is too large is halved, and a single row is split like the parent. */
#include "engine/cascade.h"
#include "engine/request_runner.h"

#include <inttypes.h>
#include <stdlib.h>

#define QUERY_ROWS 20000
#define BATCH_ROWS 2000
#define DEPTH_MAX 16
#define PATHS_MAX 1000 /* the paths through the foreign keys that one search for protected rows may follow */
#define QUERY_TIMEOUT_MS (120 * 1000)

struct splitting {
    struct kl__cascade *cascade;
    struct kl_cat *cat;
    struct kl_err *err;
    unsigned depth, n_paths;
    uint64_t n_written;
};

/* ---- statements ---- */

static void print_table(const char *before, const struct kl_table *t, struct kl_buf *sql) {
    kl_buf_puts(sql, before);
    kl_name_to_sql(kl_slice_str(t->ns), sql);
    kl_buf_putc(sql, '.');
    kl_name_to_sql(kl_slice_str(t->name), sql);
}

static void print_columns(const struct kl_table *t, const uint16_t *cols, size_t n, struct kl_buf *sql) {
    for (size_t i = 0; i < n; i++) {
        kl_buf_puts(sql, i > 0 ? ", " : "");
        kl_name_to_sql(kl_slice_str(t->cols[cols[i]].name), sql);
    }
}

/* Appends the condition for the other rows that reference the rows for which `parents` holds. */
static void print_children(const struct kl_reference *r, struct kl_slice parents, struct kl_buf *sql) {
    kl_buf_putc(sql, '(');
    print_columns(r->child, r->cols, r->key->n_cols, sql);
    kl_buf_puts(sql, ") IN (SELECT ");
    print_columns(r->parent, r->parent_cols, r->key->n_cols, sql);
    print_table(" FROM ", r->parent, sql);
    kl_buf_printf(sql, " WHERE %.*s)", KL_FMT(parents));
    if (r->child == r->parent) {
        kl_buf_printf(sql, " AND (%.*s) IS NOT TRUE", KL_FMT(parents));
    }
}

/* Appends the statement that runs the key's action for these rows, whose _seq values descend. */
static void print_action(const struct kl_reference *r, const int64_t *seqs, size_t n, struct kl_buf *sql) {
    const struct kl_key_rules *rules = &r->key->rules;
    const bool deletes = rules->on_delete == KL_KEY_CASCADE;
    print_table(deletes ? "DELETE FROM " : "UPDATE ", r->child, sql);
    for (size_t i = 0; !deletes && i < (rules->n_set > 0 ? rules->n_set : r->key->n_cols); i++) {
        kl_buf_puts(sql, i > 0 ? ", " : " SET ");
        print_columns(r->child, rules->n_set > 0 ? &r->set_cols[i] : &r->cols[i], 1, sql);
        kl_buf_puts(sql, rules->on_delete == KL_KEY_SET_NULL ? " = NULL" : " = DEFAULT");
    }
    kl_buf_printf(sql, " WHERE _seq >= %" PRId64 " AND _seq <= %" PRId64 " AND _seq IN (", seqs[n - 1], seqs[0]);
    for (size_t i = 0; i < n; i++) {
        kl_buf_printf(sql, "%s%" PRId64, i > 0 ? ", " : "", seqs[i]);
    }
    kl_buf_putc(sql, ')');
}

/* The result of a query. */
struct found {
    struct kl_sink sink;
    int64_t *seqs;
    size_t n, cap;
};

static void found_deinit(struct found *f) { free(f->seqs); }
#define AUTO_FOUND __attribute__((cleanup(found_deinit))) struct found

static enum kl_rc begin_rows(struct kl_sink *sink, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    KL_CONTAINER_OF(sink, struct found, sink)->n = 0;
    return KL_OK;
}

static enum kl_rc add_row(struct kl_sink *sink, const struct kl_val *row, struct kl_err *err) {
    struct found *f = KL_CONTAINER_OF(sink, struct found, sink);
    KL_GROW(f->seqs, f->cap, f->n + 1);
    f->seqs[f->n++] = row[0].i;
    return KL_OK;
}

/* Finds the newest `limit` rows before `end_seq` that reference the parents. */
static enum kl_rc find_children(struct splitting *x, const struct kl_reference *r, const struct kl_exec_part *parents,
    int64_t end_seq, size_t limit, struct found *ret) {
    kl_auto_buf sql = {0};
    print_table("SELECT _seq FROM ", r->child, &sql);
    kl_buf_puts(&sql, " WHERE ");
    print_children(r, parents->sql, &sql);
    kl_buf_printf(&sql, " AND _seq < %" PRId64 " ORDER BY 1 DESC LIMIT %zu", end_seq, limit);
    KL_TRY_ALLOC(!sql.failed, x->err);

    ret->sink = kl__discarding_sink();
    ret->sink.begin = begin_rows;
    ret->sink.row = add_row;
    const struct kl_exec_part part = {kl_buf_view(&sql), parents->params, parents->n_params};
    struct kl_exec exec = {.session = x->cascade->session,
        .parts = &part,
        .n_parts = 1,
        .sink = &ret->sink,
        .sets_timeout = true,
        .timeout_ms = QUERY_TIMEOUT_MS};
    return kl__request_run_blocking(x->cascade->engine, &exec, x->err);
}

static bool is_suspended(const struct splitting *x, const struct kl_foreign_key *key) {
    return key->rules.parent_disabled && !x->cascade->is_erasure;
}

/* ---- protected rows ---- */

/* The cascading keys that lead from the first parent to a table. */
struct path {
    const struct path *previous;
    const struct kl_foreign_key *key;
};

static bool has_key(const struct path *path, const struct kl_foreign_key *key) {
    return path != NULL && (path->key == key || has_key(path->previous, key));
}

/* Returns KL_E_TOO_LARGE if a key without an action references the rows, or the rows to which they cascade. Follows a
 * cycle of keys only once. */
static enum kl_rc check_unprotected(
    struct splitting *x, const struct kl_table *t, const struct kl_exec_part *where, const struct path *path) {
    for (struct kl_referencing it = {0}; kl_cat_next_referencing(x->cat, t, &it);) {
        if (is_suspended(x, it.key) || has_key(path, it.key)) {
            continue;
        }
        struct kl_reference r;
        KL_TRY(kl_cat_reference(x->cat, it.child, it.key, &r, x->err));
        const enum kl_key_action action = it.key->rules.on_delete;
        AUTO_FOUND found = {0};
        if (action == KL_KEY_NO_ACTION || action == KL_KEY_RESTRICT) {
            KL_TRY(find_children(x, &r, where, INT64_MAX, 1, &found));
        }
        if (found.n > 0 || ++x->n_paths > PATHS_MAX) {
            return kl_fail(x->err, KL_E_TOO_LARGE, "constraint \"%s\" may prevent the deletion", it.key->name);
        }
        if (action == KL_KEY_CASCADE) {
            kl_auto_buf children = {0};
            print_children(&r, where->sql, &children);
            KL_TRY_ALLOC(!children.failed, x->err);
            const struct kl_exec_part part = {kl_buf_view(&children), where->params, where->n_params};
            KL_TRY(check_unprotected(x, r.child, &part, &(struct path){path, it.key}));
        }
    }
    return KL_OK;
}

/* ---- batches ---- */

static enum kl_rc run_actions(struct splitting *x, const struct kl_table *t, const struct kl_exec_part *where);

/* Runs the key's action for n rows, in as many transactions as necessary. */
static enum kl_rc write_rows(struct splitting *x, const struct kl_reference *r, const int64_t *seqs, size_t n) {
    for (size_t batch_rows = BATCH_ROWS; n > 0;) {
        const size_t count = KL_MIN(n, batch_rows);
        kl_auto_buf sql = {0};
        print_action(r, seqs, count, &sql);
        KL_ASSERT(!sql.failed); /* a truncated condition would select other rows */

        enum kl_rc rc = x->cascade->write(x->cascade, r, kl_buf_view(&sql), x->err);
        if (rc == KL_E_TOO_LARGE && count > 1) {
            batch_rows = count / 2;
            continue;
        }
        if (rc == KL_E_TOO_LARGE && r->key->rules.on_delete == KL_KEY_CASCADE && x->depth < DEPTH_MAX) {
            const struct kl_val seq = kl_val_i64(seqs[0]);
            x->depth++;
            KL_TRY(run_actions(x, r->child, &(struct kl_exec_part){KL_S("_seq = $1"), &seq, 1}));
            x->depth--;
            rc = x->cascade->write(x->cascade, r, kl_buf_view(&sql), x->err);
        }
        KL_TRY(rc);

        /* One large cascade must not slow down all later rows. */
        batch_rows = KL_MIN(batch_rows + batch_rows / 8 + 1, (size_t)BATCH_ROWS);
        x->n_written += count;
        seqs += count;
        n -= count;
    }
    return KL_OK;
}

/* Runs the actions of all keys that reference the matching rows of `t`. */
static enum kl_rc run_actions(struct splitting *x, const struct kl_table *t, const struct kl_exec_part *where) {
    for (struct kl_referencing it = {0}; kl_cat_next_referencing(x->cat, t, &it);) {
        if (is_suspended(x, it.key) || it.key->rules.on_delete < KL_KEY_CASCADE) {
            continue;
        }
        struct kl_reference r;
        KL_TRY(kl_cat_reference(x->cat, it.child, it.key, &r, x->err));
        AUTO_FOUND found = {0};
        do {
            KL_TRY(find_children(x, &r, where, found.n > 0 ? found.seqs[found.n - 1] : INT64_MAX, QUERY_ROWS, &found));
            KL_TRY(write_rows(x, &r, found.seqs, found.n));
        } while (found.n == QUERY_ROWS);
    }
    return KL_OK;
}

enum kl_rc kl__cascade_in_batches(
    struct kl__cascade *c, const struct kl_table *t, const struct kl_exec_part *where, struct kl_err *err) {
    kl_auto_cat *cat = kl_catalog_acquire(c->engine->options.catalog);
    const struct kl_table *current = kl_cat_table_by_id(cat, t->id);
    if (current == NULL || current->version != t->version) {
        return KL_E_STALE_PLAN;
    }
    struct splitting x = {.cascade = c, .cat = cat, .err = err};
    KL_TRY(check_unprotected(&x, current, where, NULL));
    KL_TRY(run_actions(&x, current, where));
    return x.n_written > 0 ? KL_OK : kl_fail(err, KL_E_TOO_LARGE, "the deletion cannot be divided into batches");
}
