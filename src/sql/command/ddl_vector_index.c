/* Parses vector index definitions. These are the options in CREATE INDEX,
 *
 *   CREATE INDEX ON notes USING HNSW (embedding [vector_cosine_ops]) [WITH (m = 16, ef_construction = 128)]
 *
 * and the short forms of ALTER TABLE, which name only the column:
 *
 *   ALTER TABLE notes CREATE [VECTOR] INDEX embedding [USING COSINE | L2 | DOT]
 *   ALTER TABLE notes DROP [VECTOR] INDEX embedding */
#include "sql/command/parse.h"

static const struct {
    /* the distance metric's SQL keyword, its name in result messages, and its pgvector operator class */
    const char *word, *label, *ops;
} metrics[] = {
    [KL_METRIC_COSINE] = {"cosine", "Cosine", "vector_cosine_ops"},
    [KL_METRIC_L2] = {"l2", "L2", "vector_l2_ops"},
    [KL_METRIC_DOT] = {"dot", "Dot", "vector_ip_ops"},
};

static const struct kl_hnsw default_hnsw = {.metric = KL_METRIC_COSINE, .m = 16, .ef = 128};

enum kl_rc kl_sql__set_hnsw(struct kl_parser *p, struct kl_index_def *def, struct kl_hnsw h) {
    char text[64];
    h.metric = h.metric != 0 ? h.metric : default_hnsw.metric;
    h.m = h.m != 0 ? h.m : default_hnsw.m;
    h.ef = h.ef != 0 ? h.ef : default_hnsw.ef;
    kl_hnsw_options(h, text);
    def->method = KL_INDEX_HNSW;
    def->options = kl_arena_dup(p->arena, kl_slice_str(text));
    return def->options.ptr ? KL_OK : kl_fail_memory(p->err);
}

static enum kl_rc take_number(struct kl_parser *p, const char *label, int64_t min, int64_t max, unsigned *ret) {
    int64_t n;
    KL_TRY(kl_sql__need_op(p, "="));
    KL_TRY(kl_sql__take_count(p, label, min, max, &n));
    *ret = (unsigned)n;
    return KL_OK;
}

enum kl_rc kl_sql__take_hnsw_option(struct kl_parser *p, struct kl_hnsw *h) {
    if (kl_sql__take_identifier(p, "m")) {
        return take_number(p, "m", 2, KL_HNSW_M_MAX, &h->m);
    }
    if (kl_sql__take_identifier(p, "ef_construction")) {
        return take_number(p, "ef_construction", 4, KL_HNSW_EF_MAX, &h->ef);
    }
    return kl_sql__unsupported_here(p, "an option of a vector index other than m and ef_construction", NULL);
}

void kl_sql__print_hnsw(const struct kl_index *x, struct kl_slice column, struct kl_buf *out) {
    struct kl_hnsw h = kl_index_hnsw(x);
    kl_buf_printf(out, " USING hnsw (%.*s %s) WITH (m = %u, ef_construction = %u)", KL_FMT(column),
        metrics[h.metric].ops, h.m, h.ef);
}

/* ---- ALTER TABLE .. CREATE | DROP [VECTOR] INDEX column ---- */

/* Parses "[VECTOR] INDEX column", and checks that it names an EMBEDDING column of a stored table. */
static enum kl_rc take_column(struct kl_parser *p, const struct kl_table *t, struct kl_slice *ret, int *ret_col) {
    kl_sql__take(p, "vector");
    KL_TRY(kl_sql__need(p, "index"));
    int at = kl_sql__here(p);
    KL_TRY(kl_sql__take_name(p, ret));
    if (!kl_table_is_stored(t)) {
        return kl_fail_at(p->err, KL_E_UNSUPPORTED, at, "Vector indexing is only supported for USER/SHARED tables");
    }
    *ret_col = kl_table_col(t, *ret);
    if (*ret_col < 0) {
        return kl_sql__no_column(t, KL_S(""), *ret, at, p->err);
    }
    if (t->cols[*ret_col].type.id != KL_T_EMBEDDING) {
        return kl_fail_at(p->err, KL_E_TYPE, at, "Column '%.*s' is not EMBEDDING", KL_FMT(*ret));
    }
    return KL_OK;
}

static enum kl_rc set_result_message(struct kl_parser *p, const char *text) {
    p->plan->text = kl_slice_str(text);
    return text ? KL_OK : kl_fail_memory(p->err);
}

enum kl_rc kl_sql__create_vector_index(struct kl_parser *p, struct kl_table *t) {
    struct kl_index_def def = {0};
    struct kl_key_columns key = {.n = 1, .positions = {kl_sql__here(p)}};
    struct kl_hnsw h = default_hnsw;
    int col;
    KL_TRY(take_column(p, t, &key.names[0], &col));
    if (kl_sql__take(p, "using")) {
        h.metric = (enum kl_metric)0;
        for (size_t i = KL_METRIC_COSINE; i < KL_LEN(metrics); i++) {
            h.metric = kl_sql__take(p, metrics[i].word) ? (enum kl_metric)i : h.metric;
        }
        if (h.metric == 0) {
            return kl_sql__unsupported_here(p, "this metric", "Specify USING COSINE, L2 or DOT.");
        }
    }
    KL_TRY(kl_sql__set_hnsw(p, &def, h));
    KL_TRY(kl_sql__plan_index(p, t, &key, def));
    return set_result_message(p, kl_arena_printf(p->arena, "Vector index enabled on %s.%.*s (%s)", t->qualified.ptr,
                                     KL_FMT(key.names[0]), metrics[h.metric].label));
}

enum kl_rc kl_sql__drop_vector_index(struct kl_parser *p, struct kl_table *t) {
    struct kl_slice name;
    int at = kl_sql__here(p), col;
    KL_TRY(take_column(p, t, &name, &col));
    for (size_t i = 0; i < t->n_indexes; i++) {
        if (t->indexes[i].method == KL_INDEX_HNSW && t->indexes[i].cols[0] == col) {
            kl_sql__start_plan(p, KL_PLAN_DROP_INDEX);
            p->plan->index_id = t->indexes[i].id;
            return set_result_message(
                p, kl_arena_printf(p->arena, "Vector index disabled on %s.%.*s", t->qualified.ptr, KL_FMT(name)));
        }
    }
    return kl_fail_at(p->err, KL_E_NOT_FOUND, at, "column \"%.*s\" of table \"%s\" has no vector index", KL_FMT(name),
        t->qualified.ptr);
}
