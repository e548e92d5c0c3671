/* Ranges of the primary key or of a secondary index, in the order of the encoded columns or backward.
 *
 * The values of the path become one or several ranges of keys when the scan is opened (several for an IN list, in key
 * order and without overlap), inside the prefix of the leading equalities. A value is cast to its column's type for
 * that. The cast never turns order around and leaves what is already of that type alone, so "column >= value" implies
 * "column >= cast value": ranges are never too small, and what they let in too much the filter of the statement turns
 * away.
 *
 * Entries and rows are read at one snapshot (of the caller, or taken here), or through the writer's batch: an entry
 * without its row is damage. */
#include "engine/scan/scan_internal.h"
#include "sql/expr/node.h"

#include <stdlib.h>

/* Entries that are read ahead when their rows are wanted newest first. */
#define AHEAD 1024

struct range {
    struct kl_slice from, to; /* keys [from, to); to.ptr NULL: to the end of the prefix */
};

/* Entries that were read ahead, and their rows where they are cached; taken from the end. */
struct ahead {
    size_t n;
    int64_t seq[AHEAD];
    struct kl_slice row[AHEAD];
};

struct range_scan {
    struct kl__row_source base;
    struct kl__fetch fetch;
    struct kl_snapshot *own_snap;
    struct kl_iter *it;
    struct range *ranges;
    size_t n_ranges, i;
    bool by_key, backward, started, needs_row; /* by_key: by the primary one */
    struct ahead *ahead;                       /* NULL: entry by entry */
    int16_t slots[];
};

/* ---- the ranges of a path ---- */

struct builder {
    const struct kl_scan *scan;
    const struct kl_access_path *path;
    struct kl_table *table;       /* newest version: an index is defined on its columns */
    const struct kl_index *index; /* NULL: the primary key */
    struct kl_eval *ev;
    struct kl_err *err;
    struct kl_scope scope;
    struct kl_buf cols; /* encoded */
    struct range_scan *s;
};

static size_t n_cols(const struct builder *b) { return b->index ? b->index->n_cols : b->table->n_pk; }

static struct kl_type col_type(const struct builder *b, size_t i) {
    return b->table->cols[b->index ? b->index->cols[i] : b->table->pk[i]].type;
}

/* The value of `expr` in the type of column i. KL_E_END: it is NULL. KL_E_NOT_FOUND: it is outside of the type. */
static enum kl_rc eval_value(struct builder *b, const struct kl_expr *expr, size_t i, struct kl_val *ret) {
    struct kl_val v;
    enum kl_rc rc = kl_expr_eval(expr, b->ev, &v, b->err);
    KL_TRY(expr->flags & KL_EXPR_SUBQUERY ? kl_guard_hide_cause(rc, b->table, b->err) : rc);
    if (v.null) {
        return KL_E_END;
    }
    rc = kl_val_cast(&v, col_type(b, i), KL_CAST_EXPLICIT, b->ev->arena, ret, NULL);
    return rc == KL_OK ? KL_OK : KL_E_NOT_FOUND;
}

/* Appends one column. KL_E_NOT_FOUND: longer than any entry. */
static enum kl_rc encode_value(struct builder *b, const struct kl_val *v) {
    enum kl_rc rc = b->index ? kl_index_encode(v, 1, &b->cols, b->err) : kl_pk_encode(v, 1, &b->cols, b->err);
    if (rc == KL_OK && b->cols.len > KL_PK_MAX) {
        rc = KL_E_TOO_LARGE;
    }
    if (rc == KL_E_TOO_LARGE) {
        kl_err_clear(b->err);
        return KL_E_NOT_FOUND;
    }
    return rc;
}

/* The key of what is encoded so far. above: the first key above all that start with it. */
static enum kl_rc make_key(struct builder *b, bool above, struct kl_slice *ret) {
    struct kl_key k;
    struct kl_slice cols = kl_buf_view(&b->cols);
    if (b->index) {
        kl_key_index(&k, &b->scope, b->index->id, cols, 0);
    } else {
        kl_key_pk(&k, &b->scope, b->table->id, cols);
    }
    if (above && !kl_key_next_prefix(&k)) {
        return KL_E_NOT_FOUND;
    }
    *ret = kl_arena_dup(b->scan->arena, kl_key_view(&k));
    return ret->ptr ? KL_OK : kl__scan_no_memory(b->err);
}

/* ret_rc of what says "no row": KL_E_END. */
static enum kl_rc encode_equal(struct builder *b, const struct kl_expr *expr, size_t i) {
    struct kl_val v;
    enum kl_rc rc = eval_value(b, expr, i, &v);
    if (rc == KL_OK) {
        rc = encode_value(b, &v);
    }
    return rc == KL_E_NOT_FOUND ? KL_E_END : rc;
}

/* One end of the range; *ret stays when the value says nothing about it. */
static enum kl_rc encode_bound(struct builder *b, const struct kl_expr *expr, bool above, struct kl_slice *ret) {
    struct kl_val v;
    size_t len = b->cols.len;
    enum kl_rc rc = eval_value(b, expr, b->path->n_eq, &v);
    if (rc == KL_OK) {
        rc = encode_value(b, &v);
    }
    if (rc == KL_OK) {
        rc = make_key(b, above, ret);
    }
    b->cols.len = len;
    return rc == KL_E_NOT_FOUND ? KL_OK : rc;
}

/* Whether an exclusive bound may leave its value out: only when nothing was rounded. */
static bool is_exact(const struct builder *b, const struct kl_expr *expr) {
    struct kl_type have = kl_expr_type(expr), want = col_type(b, b->path->n_eq);
    return have.id == want.id && have.id != KL_T_DECIMAL && have.precision == want.precision;
}

static enum kl_rc one_range(struct builder *b) {
    const struct kl_access_path *p = b->path;
    struct range *r = KL_ARENA_NEW(b->scan->arena, struct range);
    if (!r) {
        return kl__scan_no_memory(b->err);
    }
    KL_TRY(make_key(b, false, &r->from));
    if (b->index && p->n_bounds > 0) { /* NULLs are last and match no bound */
        kl_buf_u8(&b->cols, 2);
        KL_TRY(make_key(b, false, &r->to));
        b->cols.len--;
    }
    for (const struct kl_access_bound *x = p->bounds; x < p->bounds + p->n_bounds; x++) {
        bool lower = x->op <= KL_BOUND_GE;
        bool strict = (x->op == KL_BOUND_GT || x->op == KL_BOUND_LT) && is_exact(b, x->value);
        KL_TRY(encode_bound(b, x->value, lower == strict, lower ? &r->from : &r->to));
    }
    b->s->ranges = r;
    b->s->n_ranges = 1;
    return KL_OK;
}

static int compare_ranges(const void *a, const void *b) {
    return kl_slice_cmp(((const struct range *)a)->from, ((const struct range *)b)->from);
}

/* One range per value of the list, or per key of a set; in order, each once. */
static enum kl_rc list_ranges(struct builder *b, const struct kl_range_values *keys) {
    const struct kl_access_path *p = b->path;
    size_t n_in = keys ? keys->n_in : p->n_in;
    struct range *r = KL_ARENA_ARRAY(b->scan->arena, struct range, n_in + 1);
    size_t n = 0, kept = 0, len = b->cols.len;
    if (!r) {
        return kl__scan_no_memory(b->err);
    }
    for (size_t i = 0; i < n_in; i++) {
        enum kl_rc rc = keys ? encode_value(b, &keys->in[i]) : encode_equal(b, p->in[i], p->n_eq);
        if (rc == KL_OK) {
            KL_TRY(make_key(b, false, &r[n].from));
            rc = make_key(b, true, &r[n].to);
            n++;
        }
        b->cols.len = len;
        if (rc != KL_OK && rc != KL_E_END && rc != KL_E_NOT_FOUND) {
            return rc;
        }
    }
    qsort(r, n, sizeof(*r), compare_ranges);
    for (size_t i = 0; i < n; i++) {
        if (kept == 0 || !kl_slice_eq(r[i].from, r[kept - 1].from)) {
            r[kept++] = r[i];
        }
    }
    b->s->ranges = r;
    b->s->n_ranges = kept;
    return KL_OK;
}

/* A set that is too large to be kept narrows nothing: the guard looks each row up. */
static enum kl_rc set_ranges(struct builder *b) {
    const struct kl_set *set;
    struct kl_range_values keys;
    unsigned index = b->path->in_set->index;
    enum kl_rc rc = kl_subquery_set(b->ev, index, &set, b->err);
    if (rc == KL_E_TOO_LARGE) {
        kl_err_clear(b->err);
        return one_range(b);
    }
    KL_TRY(rc);
    if (!kl_set_keys(
            set, b->ev->subqueries->plan->subqueries[index], col_type(b, b->path->n_eq), b->scan->arena, &keys)) {
        return kl__scan_no_memory(b->err);
    }
    return list_ranges(b, &keys);
}

/* ret_prefix: of every key of the ranges. KL_E_END: no row. */
static enum kl_rc build_range(struct builder *b, struct kl_slice *ret_prefix) {
    const struct kl_access_path *p = b->path;
    for (size_t i = 0; i < p->n_eq; i++) {
        KL_TRY(encode_equal(b, p->eq[i], i));
    }
    KL_TRY(make_key(b, false, ret_prefix));
    return p->n_in > 0 ? list_ranges(b, NULL) : p->in_set ? set_ranges(b) : one_range(b);
}

/* ---- moving ---- */

static bool is_inside(const struct range_scan *s, const struct range *r) {
    if (!kl_iter_valid(s->it)) {
        return false;
    }
    struct kl_slice key = kl_iter_key(s->it);
    return s->backward ? kl_slice_cmp(key, r->from) >= 0 : !r->to.ptr || kl_slice_cmp(key, r->to) < 0;
}

static void enter_range(struct range_scan *s, const struct range *r) {
    if (!s->backward) {
        kl_iter_seek(s->it, r->from);
    } else if (r->to.ptr) {
        kl__iter_before(s->it, r->to);
    } else {
        kl_iter_seek_last(s->it);
    }
}

/* To the next entry. KL_E_END. */
static enum kl_rc advance_range(struct range_scan *s, struct kl_err *err) {
    if (s->started && s->i < s->n_ranges) {
        s->backward ? kl_iter_prev(s->it) : kl_iter_next(s->it);
    }
    for (; s->i < s->n_ranges; s->i++, s->started = false) {
        const struct range *r = &s->ranges[s->backward ? s->n_ranges - 1 - s->i : s->i];
        if (!s->started) {
            enter_range(s, r);
            s->started = true;
        }
        if (is_inside(s, r)) {
            return KL_OK;
        }
        KL_TRY(kl_iter_status(s->it, err));
    }
    return KL_E_END;
}

/* ---- rows ---- */

static enum kl_rc fail_dangling(const struct range_scan *s, struct kl_err *err) {
    return kl_fail(err, KL_E_CORRUPT, "an index entry of table %s points nowhere", s->base.table->qualified.ptr);
}

static bool entry_seq(const struct range_scan *s, int64_t *ret) {
    struct kl_slice value = kl_iter_value(s->it);
    if (s->by_key) {
        return kl__place_decode(value, ret);
    }
    if (value.len != 0 && value.len != 8) {
        return false;
    }
    *ret = kl_key_row_seq(value.len ? value : kl_iter_key(s->it));
    return *ret > 0;
}

static enum kl_rc next_entry(struct range_scan *s, int64_t *ret_seq, struct kl_err *err) {
    KL_TRY(advance_range(s, err));
    if (!entry_seq(s, ret_seq)) {
        return kl_fail(err, KL_E_CORRUPT, "an index entry of table %s is damaged", s->base.table->qualified.ptr);
    }
    return KL_OK;
}

/* Entries of equal columns come in the order of _seq, and an iterator steps forward faster than back. So the newest
 * first is: read ahead, then back to front. */
static enum kl_rc next_newest(struct range_scan *s, int64_t *ret_seq, struct kl_slice *ret_row, struct kl_err *err) {
    struct ahead *a = s->ahead;
    if (a->n == 0) {
        enum kl_rc rc = KL_OK;
        while (a->n < AHEAD && rc == KL_OK) {
            rc = next_entry(s, &a->seq[a->n], err);
            a->n += rc == KL_OK;
        }
        if (a->n == 0 || (rc != KL_OK && rc != KL_E_END)) {
            return rc;
        }
        memset(a->row, 0, a->n * sizeof(*a->row));
    }
    a->n--;
    *ret_seq = a->seq[a->n];
    *ret_row = a->row[a->n];
    return KL_OK;
}

static enum kl_rc range_next(struct kl_source *source, struct kl_val *row, struct kl_err *err) {
    struct range_scan *s = KL_CONTAINER_OF(source, struct range_scan, base.source);
    int64_t seq;
    enum kl_rc rc = KL_E_DECLINED;
    while (rc == KL_E_DECLINED) {
        struct kl_slice bytes = KL_SLICE_NONE;
        KL_TRY(s->ahead ? next_newest(s, &seq, &bytes, err) : next_entry(s, &seq, err));
        if (!s->needs_row) {
            s->base.view.head = (struct kl_row_head){.seq = seq};
            return kl__fill_slots(s->base.table, &s->base.view, s->slots, s->base.n_slots, s->base.arena, row);
        }
        rc = bytes.ptr ? KL_OK : kl__fetch_row(&s->fetch, seq, &bytes, err);
        if (rc == KL_OK) {
            rc = bytes.ptr ? kl__row_source_take(&s->base, bytes, seq, false, row, err) : KL_E_DECLINED;
        }
    }
    return rc == KL_E_NOT_FOUND ? fail_dangling(s, err) : rc;
}

static void range_close(struct kl_source *source) {
    struct range_scan *s = KL_CONTAINER_OF(source, struct range_scan, base.source);
    kl__fetch_close(&s->fetch);
    kl_iter_free(s->it);
    free(s->ahead);
    kl_snapshot_release(s->fetch.partition.engine->o.store, s->own_snap);
    free(s);
}

/* ---- opening ---- */

/* Entries are removed after the index has gone from the catalog: with the iterator open, an index that is still there
 * is whole. */
enum kl_rc kl__index_still_ready(struct kl_engine *e, uint32_t table, uint32_t index) {
    struct kl_cat *cat = kl_catalog_acquire(e->o.catalog);
    const struct kl_table *t = kl_cat_table_by_id(cat, table);
    const struct kl_index *ix = t ? kl_table_index(t, index) : NULL;
    bool ready = ix && ix->state == KL_INDEX_READY;
    kl_cat_release(cat);
    return ready ? KL_OK : KL_E_STALE_PLAN;
}

static struct range_scan *new_scan(struct kl_engine *e, const struct kl_scan *scan, const struct kl_access_path *path) {
    struct range_scan *s = kl_xcalloc(1, sizeof(*s) + scan->n_slots * sizeof(int16_t));
    kl__row_source_init(&s->base, scan, scan->table, s->slots);
    s->base.source.next = range_next;
    s->base.source.close = range_close;
    kl__fetch_init(&s->fetch, e, scan);
    s->by_key = !path->index_id;
    s->backward = path->backward;
    s->needs_row = kl__scan_needs_row(scan);
    if (!s->needs_row) {
        s->base.source.fill = NULL;
    }
    return s;
}

static enum kl_rc open_fetching(
    struct range_scan *s, const struct kl_scan *scan, const struct kl_access_path *path, struct kl_err *err) {
    KL_TRY(kl__fetch_open(&s->fetch, scan, err));
    s->backward |= path->newest_likely && s->fetch.watermark > 0; /* archived rows last: few of them will matter then */
    s->fetch.backward = s->backward;
    if (s->fetch.cached && path->newest_likely && !s->backward) {
        s->ahead = kl_xmalloc(sizeof(*s->ahead));
        s->ahead->n = 0;
    }
    return KL_OK;
}

static enum kl_rc open_scan(struct range_scan *s, const struct kl_scan *scan, const struct kl_access_path *path,
    struct kl_slice prefix, struct kl_err *err) {
    struct kl__partition *p = &s->fetch.partition;
    if (!p->batch && !p->snap) {
        p->snap = s->own_snap = kl_snapshot_take(p->engine->o.store);
    }
    struct kl_iter_options o = {.cf = (path->index_id ? KL_CF_IDX : KL_CF_PK),
        .prefix = prefix,
        .snap = p->snap,
        .max_deleted = kl__scan_max_deleted(scan)};
    s->it = p->batch ? kl_batch_iter(p->batch, &o) : kl_iter_new(p->engine->o.store, &o);
    KL_TRY(s->needs_row ? open_fetching(s, scan, path, err) : KL_OK);
    /* A transaction has asked for all its statements since its snapshot was taken. One that only reads could not begin
     * again, and an index may be its own. */
    bool asked = scan->is_asked || (scan->snap && !scan->view);
    return path->index_id && !asked ? kl__index_still_ready(p->engine, scan->table->id, path->index_id) : KL_OK;
}

enum kl_rc kl__scan_ranges(struct kl_engine *e, const struct kl_scan *scan, const struct kl_access_path *path,
    struct kl_eval *ev, struct kl_source **ret, struct kl_err *err) {
    const struct kl_index *index = path->index_id ? kl_table_index(scan->table, path->index_id) : NULL;
    struct kl_slice prefix;
    if (path->index_id && !index) {
        return KL_E_STALE_PLAN;
    }
    struct range_scan *s = new_scan(e, scan, path);
    struct builder b = {.scan = scan,
        .path = path,
        .table = scan->table,
        .index = index,
        .ev = ev,
        .err = err,
        .scope = s->fetch.partition.scope,
        .s = s};
    kl_buf_init(&b.cols, 0);
    enum kl_rc rc = build_range(&b, &prefix);
    kl_buf_deinit(&b.cols);
    if (rc == KL_OK && s->n_ranges > 0) {
        rc = open_scan(s, scan, path, prefix, err);
    }
    if (rc != KL_OK && rc != KL_E_END) {
        range_close(&s->base.source);
        return rc;
    }
    if (rc == KL_E_END) {
        s->n_ranges = 0;
    }
    *ret = &s->base.source;
    return KL_OK;
}
