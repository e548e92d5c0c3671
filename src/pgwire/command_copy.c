/* Dispatches COPY ... FROM STDIN and COPY ... TO STDOUT. */
#include "pgwire/copy.h"

enum kl_rc kl_pgwire__query_of_copy(struct kl_pgwire__parser *w, struct kl_arena *arena, struct kl_slice *ret) {
    struct kl_pgwire__copy o;
    KL_TRY(kl_pgwire__parse_copy(w, arena, &o));
    *ret = o.query;
    return KL_OK;
}

/* Removes the generated columns from the description of a table and from its query, or fails if COPY names one. */
static enum kl_rc omit_generated(struct kl_pgwire *s, struct kl_pgwire__copy *o, struct kl_description *d) {
    struct kl_sink_col *cols = KL_ARENA_ARRAY(&s->statement->arena, struct kl_sink_col, d->n_cols + 1);
    if (cols == NULL) {
        return kl_pgwire__no_memory(s);
    }
    size_t n = 0;
    for (size_t i = 0; i < d->n_cols; i++) {
        if (!(d->cols[i].flags & KL_COL_GENERATED)) {
            cols[n++] = d->cols[i];
        } else if (o->columns.len > 0) {
            return kl_pgwire__fail(
                s, "42P10", "COPY cannot use the generated column \"%.*s\"", KL_FMT(d->cols[i].name));
        }
    }
    if (n == d->n_cols) {
        return KL_OK;
    }
    d->cols = cols;
    d->n_cols = n;

    struct kl_buf query = {0};
    kl_buf_puts(&query, "SELECT ");
    for (size_t i = 0; i < n; i++) {
        kl_buf_puts(&query, i > 0 ? ", " : "");
        kl_pgwire__put_name(&query, cols[i].name);
    }
    kl_buf_printf(&query, " FROM %.*s", KL_FMT(o->table));
    return kl_pgwire__save_text(s, &query, &s->portal->arena, &o->query);
}

/* Starts the transfer after the table or query has been described. */
static void on_described(struct kl_pgwire *s) {
    struct kl_pgwire__copy *o = s->portal->state;
    struct kl_description *d = &s->statement->description;
    if (s->rc != KL_OK || (o->table.len > 0 && omit_generated(s, o, d) != KL_OK)) {
        return;
    }
    if (!d->has_rows) {
        kl_pgwire__fail(s, "0A000", "COPY query must have a RETURNING clause");
    } else if (o->is_from) {
        kl_pgwire__copy_in(s, o, d);
    } else {
        kl_pgwire__copy_out(s, o);
    }
}

/* A COPY that fails later must roll back its earlier writes, so its engine requests never commit on their own. */
void kl_pgwire__run_copy(struct kl_pgwire__parser *w, struct kl_pgwire__portal *p) {
    struct kl_pgwire__copy *o = KL_ARENA_NEW(&p->arena, struct kl_pgwire__copy);
    if (o == NULL) {
        kl_pgwire__no_memory(w->session);
        return;
    }
    if (kl_pgwire__parse_copy(w, &p->arena, o) != KL_OK) {
        return;
    }
    struct kl_pgwire *s = w->session;
    s->is_last = false;

    /* A table is described to find its columns, and a write to reject it before it advances a sequence. */
    bool is_described = o->table.len > 0 || (o->is_write && p->n_params == 0);
    if (!is_described) {
        kl_pgwire__copy_out(s, o);
        return;
    }
    struct kl_pgwire__statement *described = kl_pgwire__statement_new(s, KL_S(""), o->query);
    if (described != NULL) {
        p->state = o;
        kl_pgwire__push_step(s, on_described);
        kl_pgwire__describe_inner(s, described, o->query);
        kl_pgwire__statement_unref(described);
    }
}
