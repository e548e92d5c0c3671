/* For each foreign key, a query finds the referencing rows, and statements write them by their _seq, so that they skip
 * a row that has changed since. Each query repeats the condition on the parent. The newest rows come first, because
 * they may reference older ones. A batch that is too large is halved, and a single row is split like the parent.
 *
 * Before the first batch, a search follows the cascade level by level, as long as a protected row can lie ahead. The
 * condition of a level contains that of the previous one, so that a concurrent update hides no subtree.
 *
 * That search rejects every protecting row, because the batches have their own order. A single statement accepts one
 * that it has deleted before it checks the key, so kl__cascade_check follows the rounds of txn/dml/foreign_keys.c. */
#include "engine/cascade.h"
#include "catalog/domain.h"
#include "engine/request_runner.h"
#include "txn/dml/foreign_keys.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#define QUERY_ROWS 20000
#define BATCH_ROWS 2000
#define DEPTH_MAX 16
#define LEVELS_MAX 32    /* the levels of a search for protected rows, each of which nests another subquery */
#define QUERIES_MAX 1000 /* the queries of that search */
#define QUERY_TIMEOUT_MS (120 * 1000)

/* A list of _seq values. */
struct seqs {
    int64_t *all;
    size_t n, cap;
};

struct splitting {
    struct kl__cascade *cascade;
    struct kl_cat *cat;
    struct kl_err *err;
    unsigned depth, n_queries;
    uint64_t n_written;
    struct kl_map visited; /* table id -> owned struct seqs, ascending: the rows that the search has reached */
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

/* Appends the condition for the rows that reference the rows for which `parents` holds. */
static void print_children(const struct kl_reference *r, struct kl_slice parents, struct kl_buf *sql) {
    kl_buf_putc(sql, '(');
    print_columns(r->child, r->cols, r->key->n_cols, sql);
    kl_buf_puts(sql, ") IN (SELECT ");
    print_columns(r->parent, r->parent_cols, r->key->n_cols, sql);
    print_table(" FROM ", r->parent, sql);
    kl_buf_printf(sql, " WHERE %.*s)", KL_FMT(parents));
}

/* Return the number and the positions of the columns that SET NULL or SET DEFAULT changes. */
static size_t n_set_columns(const struct kl_reference *r) {
    return r->key->rules.n_set > 0 ? r->key->rules.n_set : r->key->n_cols;
}

static const uint16_t *set_columns(const struct kl_reference *r) {
    return r->key->rules.n_set > 0 ? r->set_cols : r->cols;
}

/* Appends the statement that runs the key's action for these rows, whose _seq values descend. */
static void print_action(const struct kl_reference *r, const int64_t *seqs, size_t n, struct kl_buf *sql) {
    const struct kl_key_rules *rules = &r->key->rules;
    const bool deletes = rules->on_delete == KL_KEY_CASCADE;
    print_table(deletes ? "DELETE FROM " : "UPDATE ", r->child, sql);
    for (size_t i = 0; !deletes && i < n_set_columns(r); i++) {
        kl_buf_puts(sql, i > 0 ? ", " : " SET ");
        print_columns(r->child, &set_columns(r)[i], 1, sql);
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
    struct seqs seqs;
};

static void found_deinit(struct found *f) { free(f->seqs.all); }
#define AUTO_FOUND __attribute__((cleanup(found_deinit))) struct found

static void add_seq(struct seqs *s, int64_t seq) {
    KL_GROW(s->all, s->cap, s->n + 1);
    s->all[s->n++] = seq;
}

static enum kl_rc begin_rows(struct kl_sink *sink, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    KL_CONTAINER_OF(sink, struct found, sink)->seqs.n = 0;
    return KL_OK;
}

static enum kl_rc add_row(struct kl_sink *sink, const struct kl_val *row, struct kl_err *err) {
    add_seq(&KL_CONTAINER_OF(sink, struct found, sink)->seqs, row[0].i);
    return KL_OK;
}

/* Finds the other rows that reference the parents. `ending` is appended to the query's condition. */
static enum kl_rc find_children(struct splitting *x, const struct kl_reference *r, const struct kl_exec_part *parents,
    const char *ending, struct found *ret) {
    kl_auto_buf sql = {0};
    print_table("SELECT _seq FROM ", r->child, &sql);
    kl_buf_puts(&sql, " WHERE ");
    print_children(r, parents->sql, &sql);
    if (r->child == r->parent) {
        kl_buf_printf(&sql, " AND (%.*s) IS NOT TRUE", KL_FMT(parents->sql));
    }
    kl_buf_puts(&sql, ending);
    KL_TRY_ALLOC(!sql.failed, x->err);

    ret->sink = kl__discarding_sink();
    ret->sink.begin = begin_rows;
    ret->sink.row = add_row;
    const struct kl_exec_part part = {kl_buf_view(&sql), parents->params, parents->n_params};
    struct kl_exec exec = {
        .parts = &part, .n_parts = 1, .sink = &ret->sink, .sets_timeout = true, .timeout_ms = QUERY_TIMEOUT_MS};
    return x->cascade->query(x->cascade, &exec, x->err);
}

static bool is_suspended(const struct splitting *x, const struct kl_foreign_key *key) {
    return key->rules.parent_disabled && !x->cascade->is_erasure;
}

/* ---- protected rows ---- */

static int compare_seqs(const void *a, const void *b) {
    const int64_t x = *(const int64_t *)a, y = *(const int64_t *)b;
    return (x > y) - (x < y);
}

static void sort_seqs(struct seqs *s) {
    if (s->n > 1) {
        qsort(s->all, s->n, sizeof(*s->all), compare_seqs);
    }
}

/* Removes the rows of `t` that the search has already reached from `rows`, and records the others. */
static void keep_unvisited(struct splitting *x, const struct kl_table *t, struct seqs *rows) {
    const struct kl_slice id = kl_slice(&t->id, sizeof(t->id));
    struct seqs *visited = kl_map_get(&x->visited, id);
    if (visited == NULL) {
        visited = kl_xcalloc(1, sizeof(*visited));
        kl_map_put(&x->visited, id, visited);
    }

    sort_seqs(rows);
    const size_t n_before = visited->n;
    size_t n_new = 0;
    for (size_t i = 0, at = 0; i < rows->n; i++) {
        while (at < n_before && visited->all[at] < rows->all[i]) {
            at++;
        }
        if (at == n_before || visited->all[at] != rows->all[i]) {
            add_seq(visited, rows->all[i]);
            rows->all[n_new++] = rows->all[i];
        }
    }
    rows->n = n_new;
    if (n_before > 0 && n_new > 0) {
        sort_seqs(visited);
    }
}

static void forget_visited(struct splitting *x) {
    const struct kl_map_entry *entry;
    for (size_t it = 0; (entry = kl_map_next(&x->visited, &it)) != NULL;) {
        free(((struct seqs *)entry->value)->all);
        free(entry->value);
    }
    kl_map_deinit(&x->visited);
}

/* Returns true if a row that references a parent prevents its deletion. */
static bool protects(const struct kl_reference *r) {
    const struct kl_key_rules *rules = &r->key->rules;
    if (rules->on_delete != KL_KEY_SET_NULL) {
        return rules->on_delete == KL_KEY_NO_ACTION || rules->on_delete == KL_KEY_RESTRICT;
    }
    for (size_t i = 0; i < n_set_columns(r); i++) {
        if (!kl_column_accepts_null(&r->child->cols[set_columns(r)[i]])) {
            return true;
        }
    }
    return false;
}

static bool is_restricted(const struct splitting *x, const struct kl_reference *r) {
    const struct kl__cascade_rule *rule = x->cascade->rule;
    return rule != NULL && r->key->rules.on_delete == KL_KEY_CASCADE && rule->applies(rule, r->child);
}

/* Sets *ret to true if the schema allows a protected row at the key or in its cascade. `seen` is the set of the ids of
 * the tables that need not be examined again. */
static enum kl_rc may_protect(struct splitting *x, const struct kl_reference *r, struct kl_map *seen, bool *ret) {
    const struct kl_slice id = kl_slice(&r->child->id, sizeof(r->child->id));
    if (is_suspended(x, r->key)) {
        return KL_OK;
    }
    *ret = protects(r) || is_restricted(x, r);
    if (r->key->rules.on_delete != KL_KEY_CASCADE || kl_map_put(seen, id, seen) != NULL) {
        return KL_OK;
    }
    for (struct kl_referencing it = {0}; !*ret && kl_cat_next_referencing(x->cat, r->child, &it);) {
        struct kl_reference next;
        KL_TRY(kl_cat_reference(x->cat, it.child, it.key, &next, x->err));
        KL_TRY(may_protect(x, &next, seen, ret));
    }
    return KL_OK;
}

static enum kl_rc fail_protected(struct splitting *x, const struct kl_reference *r) {
    return kl_fail(x->err, KL_E_TOO_LARGE, "constraint \"%s\" may prevent the deletion", r->key->name);
}

/* Checks the rows that reference the parents through one key. Sets *ret_continues if the cascade reaches new rows,
 * which ends the search even if rows reference each other. */
static enum kl_rc check_key(
    struct splitting *x, const struct kl_reference *r, const struct kl_exec_part *parents, bool *ret_continues) {
    kl_auto_map seen = {0};
    bool is_needed = false;
    KL_TRY(may_protect(x, r, &seen, &is_needed));
    if (!is_needed) {
        return KL_OK;
    }
    if (x->depth > LEVELS_MAX || ++x->n_queries > QUERIES_MAX) {
        return fail_protected(x, r);
    }

    AUTO_FOUND found = {0};
    if (protects(r)) {
        KL_TRY(find_children(x, r, parents, " LIMIT 1", &found));
        return found.seqs.n > 0 ? fail_protected(x, r) : KL_OK;
    }
    KL_TRY(find_children(x, r, parents, "", &found));
    keep_unvisited(x, r->child, &found.seqs);
    *ret_continues = found.seqs.n > 0;
    const struct kl__cascade_rule *rule = x->cascade->rule;
    return *ret_continues && is_restricted(x, r) ? rule->check(rule, r, found.seqs.all, found.seqs.n, x->err) : KL_OK;
}

/* Returns an error if the matching rows of `t`, or the rows to which they cascade, may be protected. */
static enum kl_rc check_unprotected(struct splitting *x, const struct kl_table *t, const struct kl_exec_part *where) {
    for (struct kl_referencing it = {0}; kl_cat_next_referencing(x->cat, t, &it);) {
        struct kl_reference r;
        bool continues = false;
        KL_TRY(kl_cat_reference(x->cat, it.child, it.key, &r, x->err));
        KL_TRY(check_key(x, &r, where, &continues));
        if (continues) {
            kl_auto_buf children = {0};
            print_children(&r, where->sql, &children);
            KL_TRY_ALLOC(!children.failed, x->err);
            const struct kl_exec_part part = {kl_buf_view(&children), where->params, where->n_params};
            x->depth++;
            KL_TRY(check_unprotected(x, r.child, &part));
            x->depth--;
        }
    }
    return KL_OK;
}

/* ---- the outcome of a single statement ---- */

/* Rows of one table that the statement deletes, in the order of their rounds. */
struct deletion {
    const struct kl_table *table;
    struct kl_buf condition;
};

struct simulation {
    struct splitting *search;
    const struct kl_exec_part *root;
    struct deletion *all;
    size_t n, cap;
};

/* The times at which a statement handles a key. */
enum phase { BEFORE_CASCADES, CASCADES, AFTER_CASCADES, AT_END, NEVER };

static enum phase phase_of(const struct kl_reference *r) {
    switch (r->key->rules.on_delete) {
    case KL_KEY_CASCADE:
        return CASCADES;
    case KL_KEY_RESTRICT:
        return AFTER_CASCADES;
    case KL_KEY_NO_ACTION:
        return AT_END;
    default:
        return protects(r) ? BEFORE_CASCADES : NEVER;
    }
}

/* Adds the rows to which a key cascades, or returns its violation if a row that remains so far references a parent. */
static enum kl_rc simulate_key(struct simulation *s, const struct kl_reference *r, struct kl_slice condition) {
    struct splitting *x = s->search;
    if (x->depth > LEVELS_MAX || ++x->n_queries > QUERIES_MAX) {
        return KL_E_TOO_LARGE;
    }
    AUTO_FOUND found = {0};
    KL_TRY(find_children(x, r, &(struct kl_exec_part){condition, s->root->params, s->root->n_params}, "", &found));
    keep_unvisited(x, r->child, &found.seqs);
    if (found.seqs.n == 0) {
        return KL_OK;
    }
    if (phase_of(r) != CASCADES) {
        return kl__fail_has_children(r, NULL, x->err);
    }

    KL_GROW(s->all, s->cap, s->n + 1);
    struct deletion *d = &s->all[s->n++];
    *d = (struct deletion){.table = r->child};
    print_children(r, condition, &d->condition);
    KL_TRY_ALLOC(!d->condition.failed, x->err);
    const struct kl__cascade_rule *rule = x->cascade->rule;
    return is_restricted(x, r) ? rule->check(rule, r, found.seqs.all, found.seqs.n, x->err) : KL_OK;
}

/* Handles the keys of one phase that reference the deletions in [from, to). */
static enum kl_rc simulate_phase(struct simulation *s, enum phase phase, size_t from, size_t to) {
    struct splitting *x = s->search;
    for (size_t i = from; i < to; i++) {
        for (struct kl_referencing it = {0}; kl_cat_next_referencing(x->cat, s->all[i].table, &it);) {
            struct kl_reference r;
            KL_TRY(kl_cat_reference(x->cat, it.child, it.key, &r, x->err));
            if (phase_of(&r) == phase && !is_suspended(x, it.key)) {
                KL_TRY(simulate_key(s, &r, kl_buf_view(&s->all[i].condition)));
            }
        }
    }
    return KL_OK;
}

static enum kl_rc simulate_rounds(struct simulation *s) {
    for (size_t from = 0, to; from < s->n; from = to, s->search->depth++) {
        to = s->n;
        for (enum phase phase = BEFORE_CASCADES; phase < AT_END; phase++) {
            KL_TRY(simulate_phase(s, phase, from, to));
        }
    }
    return simulate_phase(s, AT_END, 0, s->n);
}

/* Returns the error of a foreign key or the rule for a statement that deletes the matching rows of `t`, or
 * KL_E_TOO_LARGE if the search exceeds its limits. */
static enum kl_rc simulate(struct splitting *x, const struct kl_table *t, const struct kl_exec_part *where) {
    struct simulation s = {.search = x, .root = where};
    KL_GROW(s.all, s.cap, 1);
    s.all[s.n++] = (struct deletion){.table = t};
    kl_buf_slice(&s.all[0].condition, where->sql);
    const enum kl_rc rc = s.all[0].condition.failed ? kl_fail_memory(x->err) : simulate_rounds(&s);

    for (size_t i = 0; i < s.n; i++) {
        kl_buf_deinit(&s.all[i].condition);
    }
    free(s.all);
    forget_visited(x);
    return rc;
}

/* Begins a search in the current catalog, and returns the result of check_unprotected. */
static enum kl_rc begin_search(struct splitting *x, const struct kl_table **t, const struct kl_exec_part *where) {
    const struct kl_table *current = kl_cat_table_by_id(x->cat, (*t)->id);
    if (current == NULL || current->version != (*t)->version) {
        return KL_E_STALE_PLAN;
    }
    *t = current;
    const enum kl_rc rc = check_unprotected(x, current, where);
    forget_visited(x);
    return rc;
}

enum kl_rc kl__cascade_check(
    struct kl__cascade *c, const struct kl_table *t, const struct kl_exec_part *where, struct kl_err *err) {
    kl_auto_cat *cat = kl_catalog_acquire(c->engine->options.catalog);
    enum kl_rc rc = begin_search(&(struct splitting){.cascade = c, .cat = cat, .err = err}, &t, where);
    if (rc == KL_E_TOO_LARGE) {
        rc = simulate(&(struct splitting){.cascade = c, .cat = cat, .err = err}, t, where);
    }
    return rc == KL_E_TOO_LARGE ? kl_fail(err, KL_E_CONSTRAINT, "the cascade is too large to check its foreign keys")
                                : rc;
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
            char ending[80];
            snprintf(ending, sizeof(ending), " AND _seq < %" PRId64 " ORDER BY 1 DESC LIMIT %d",
                found.seqs.n > 0 ? found.seqs.all[found.seqs.n - 1] : INT64_MAX, QUERY_ROWS);
            KL_TRY(find_children(x, &r, where, ending, &found));
            KL_TRY(write_rows(x, &r, found.seqs.all, found.seqs.n));
        } while (found.seqs.n == QUERY_ROWS);
    }
    return KL_OK;
}

enum kl_rc kl__cascade_in_batches(
    struct kl__cascade *c, const struct kl_table *t, const struct kl_exec_part *where, struct kl_err *err) {
    kl_auto_cat *cat = kl_catalog_acquire(c->engine->options.catalog);
    struct splitting x = {.cascade = c, .cat = cat, .err = err};
    KL_TRY(begin_search(&x, &t, where));
    KL_TRY(run_actions(&x, t, where));
    return x.n_written > 0 ? KL_OK : kl_fail(err, KL_E_TOO_LARGE, "the deletion cannot be divided into batches");
}
