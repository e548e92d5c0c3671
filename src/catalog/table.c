/* Accessors for table definitions. A definition is immutable and reference-counted, and includes every schema version
 * that a stored row may have been written with. Any thread. */
#include "catalog/internal.h"
#include "types/array.h"
#include "types/conform.h"
#include "types/wide_decimal.h"
#include <stdio.h>
#include <stdlib.h>

const char *kl_table_type_name(enum kl_table_type t) {
    switch (t) {
    case KL_TABLE_USER:
        return "user";
    case KL_TABLE_SHARED:
        return "shared";
    case KL_TABLE_STREAM:
        return "stream";
    case KL_TABLE_SYSTEM:
        return "system";
    case KL_TABLE_VIEW:
        return "view";
    }
    KL_UNREACHABLE();
}

const char *kl_policy_command_name(unsigned commands) {
    switch (commands) {
    case KL_POLICY_SELECT:
        return "SELECT";
    case KL_POLICY_INSERT:
        return "INSERT";
    case KL_POLICY_UPDATE:
        return "UPDATE";
    case KL_POLICY_DELETE:
        return "DELETE";
    case KL_POLICY_ALL:
        return "ALL";
    default:
        return NULL;
    }
}

const char *kl_access_name(enum kl_access a) {
    switch (a) {
    case KL_ACCESS_PUBLIC:
        return "public";
    case KL_ACCESS_PRIVATE:
        return "private";
    case KL_ACCESS_RESTRICTED:
        return "restricted";
    case KL_ACCESS_DBA:
        return "dba";
    }
    KL_UNREACHABLE();
}

void kl_table_ref(struct kl_table *t) {
    if (t->per_user != NULL) {
        t = t->per_user;
    }
    uint32_t before = atomic_fetch_add_explicit(&t->refs, 1, memory_order_relaxed);
    KL_ASSERT(before > 0);
}

void kl_table_unref(struct kl_table *t) {
    if (t != NULL && t->per_user != NULL) {
        t = t->per_user;
    }
    if (!t || atomic_fetch_sub_explicit(&t->refs, 1, memory_order_acq_rel) != 1) {
        return;
    }
    for (size_t i = 0; i < t->n_versions; i++) {
        kl_layout_deinit(&t->versions[i].layout);
    }
    free(t->all_users);
    if (t->expressions != NULL) {
        kl_arena_deinit(t->expressions);
        free(t->expressions);
    }
    kl_arena_deinit(&t->arena);
    free(t);
}

const char *kl_index_method_name(enum kl_index_method m) {
    switch (m) {
    case KL_INDEX_HNSW:
        return "hnsw";
    case KL_INDEX_TEXT:
        return "text";
    case KL_INDEX_NONE:
        return "none";
    case KL_INDEX_BTREE:
        break;
    }
    return "btree";
}

static const char *const metrics[] = {[KL_METRIC_COSINE] = "cosine", [KL_METRIC_L2] = "l2", [KL_METRIC_DOT] = "dot"};

struct kl_hnsw kl_index_hnsw(const struct kl_index *x) {
    struct kl_hnsw h = {.metric = KL_METRIC_COSINE, .m = 16, .ef = 128};
    char metric[8] = "";
    KL_ASSERT(x->method == KL_INDEX_HNSW);
    sscanf(x->options, "%7s m=%u ef=%u", metric, &h.m, &h.ef);
    for (size_t i = KL_METRIC_COSINE; i < KL_LEN(metrics); i++) {
        h.metric = strcmp(metric, metrics[i]) == 0 ? (enum kl_metric)i : h.metric;
    }
    h.m = KL_MIN(KL_MAX(h.m, 2u), (unsigned)KL_HNSW_M_MAX);
    h.ef = KL_MIN(KL_MAX(h.ef, 4u), (unsigned)KL_HNSW_EF_MAX);
    return h;
}

void kl_hnsw_options(struct kl_hnsw h, char out[64]) {
    snprintf(out, 64, "%s m=%u ef=%u", metrics[h.metric], h.m, h.ef);
}

const struct kl_index *kl_table_index(const struct kl_table *t, uint32_t id) {
    for (size_t i = 0; i < t->n_indexes; i++) {
        if (t->indexes[i].id == id) {
            return &t->indexes[i];
        }
    }
    return NULL;
}

int kl_table_col(const struct kl_table *t, struct kl_slice name) {
    for (size_t i = 0; i < t->n_cols; i++) {
        if (kl_slice_ieq_str(name, t->cols[i].name)) {
            return (int)i;
        }
    }
    return -1;
}

/* Returns the schema version with this number, or NULL. Versions are consecutive, so no search is needed. */
static const struct kl_table_version *find_version(const struct kl_table *t, uint32_t version) {
    uint32_t first = t->versions[0].version;
    return version >= first && version - first < t->n_versions ? &t->versions[version - first] : NULL;
}

enum kl_rc kl_table_open_row(const struct kl_table *t, struct kl_slice row, int64_t seq, struct kl_row_view *ret) {
    struct kl_row_head head;
    struct kl_slice body;
    KL_TRY(kl_row_split(row, seq, &head, &body));
    if (head.schema_version == t->version) {
        return kl_row_open_body(t->layout, &head, body, ret);
    }
    const struct kl_table_version *v = find_version(t, head.schema_version);
    return v ? kl_row_open_body(&v->layout, &head, body, ret) : KL_E_CORRUPT;
}

bool kl_catalog__is_recast(const struct kl_column *old_col, const struct kl_column *new_col) {
    return !kl_type_same(old_col->type, new_col->type) ||
           kl_catalog__renamed_label(old_col->type.labels, new_col->type.labels) >= 0;
}

bool kl_table_recast(const struct kl_table *t, const struct kl_table_version *v, unsigned col) {
    const struct kl_table_version *newest = &t->versions[t->n_versions - 1];
    bool recast = false;
    for (; v->recast && v < newest && !recast; v++) {
        recast = kl_catalog__is_recast(&v->cols[v->from_current[col]], &v[1].cols[v[1].from_current[col]]);
    }
    return recast;
}

/* Converts a value from the version that wrote it to the current version, by applying each later type change in turn.
 * For example, the DOUBLE 1.5 reads as 2 if the column was an INT in between. */
static enum kl_rc cast_through(const struct kl_table *t, const struct kl_table_version *written, unsigned col,
    struct kl_arena *arena, struct kl_val *v) {
    const struct kl_table_version *newest = &t->versions[t->n_versions - 1];
    const struct kl_column *from = &written->cols[written->from_current[col]];
    for (const struct kl_table_version *at = written + 1; at <= newest; at++) {
        const struct kl_column *to = &at->cols[at->from_current[col]];
        if (!kl_type_same(from->type, to->type)) {
            struct kl_val before = *v;
            /* Without its modifier, a narrowed decimal type rounds a stored value instead of rejecting it. */
            struct kl_type type =
                kl_decimal_lacks_digits(kl_type_scalar(to->type)) ? kl_type_unmodified(to->type) : to->type;
            KL_TRY(kl_val_cast(&before, type, KL_CAST_EXPLICIT, arena, v, NULL));
        }
        kl_catalog__apply_label_rename(from->type.labels, to->type.labels, v);
        from = to;
    }
    return KL_OK;
}

enum kl_rc kl_table_get(
    const struct kl_table *t, const struct kl_row_view *v, unsigned col, struct kl_arena *arena, struct kl_val *ret) {
    KL_ASSERT(col < t->n_cols);
    if (v->layout == t->layout) {
        kl_row_get(v, col, ret);
        return KL_OK;
    }
    const struct kl_table_version *version = find_version(t, v->head.schema_version);
    if (!version) {
        return KL_E_CORRUPT;
    }
    int index = version->from_current[col];
    if (index < 0) {
        *ret = t->cols[col].missing;
        return KL_OK;
    }
    kl_row_get(v, (unsigned)index, ret);
    enum kl_rc rc = version->recast ? cast_through(t, version, col, arena, ret) : KL_OK;
    if (v->head.tombstone && (rc == KL_E_TYPE || rc == KL_E_INVALID_INPUT)) {
        /* a change of column type validates only live rows, so the cast of a deleted row's value may fail */
        *ret = kl_val_null(t->cols[col].type.id);
        return KL_OK;
    }
    return rc;
}

const char *kl_on_erase_name(enum kl_on_erase e) {
    switch (e) {
    case KL_ON_ERASE_DELETE:
        return "DELETE";
    case KL_ON_ERASE_SET_NULL:
        return "SET NULL";
    case KL_ON_ERASE_KEEP:
        break;
    }
    return "KEEP";
}

int kl_table_owner_col(const struct kl_table *t) {
    for (size_t i = 0; t->options.owner_column != 0 && i < t->n_cols; i++) {
        if (t->cols[i].id == t->options.owner_column) {
            return (int)i;
        }
    }
    return -1;
}

struct kl_scope kl_table_scope(const struct kl_table *t, struct kl_slice user, unsigned user_shards) {
    KL_ASSERT(t->type != KL_TABLE_SYSTEM && t->type != KL_TABLE_VIEW);
    if (kl_table_is_shared(t)) {
        return (struct kl_scope){.shard = KL_SHARD_SHARED, .kind = KL_SCOPE_SHARED};
    }
    return (struct kl_scope){.shard = kl_shard_of_user(user, user_shards), .kind = KL_SCOPE_USER, .user = user};
}

uint32_t kl_table_any_scale(const struct kl_table *t, const uint16_t *cols, size_t n) {
    uint32_t bits = 0;
    for (size_t i = 0; i < n; i++) {
        bits |= (uint32_t)(cols[i] != KL_INDEX_EXPRESSION && kl_type_has_any_scale(t->cols[cols[i]].type)) << i;
    }
    return bits;
}

enum kl_rc kl_table_encode_pk(
    const struct kl_table *t, const struct kl_val *key, struct kl_buf *out, struct kl_err *err) {
    return kl_pk_encode(key, t->n_pk, kl_table_any_scale(t, t->pk, t->n_pk), out, err);
}

/* Returns the type that a column has instead of one that cannot be declared, such as oid or that of _seq. */
static struct kl_type declarable(struct kl_type t) {
    if (t.pg != KL_PG_VARCHAR && t.pg != KL_PG_BPCHAR && t.pg != KL_PG_JSON) {
        t.pg = KL_PG_DEFAULT;
    }
    return kl_type_is_integer(t.id) ? kl_type_unmodified(t) : t;
}

/* Returns the column type for a query's arrays, which is TEXT if no array column can hold them. */
static struct kl_type fit_array(struct kl_type array) {
    struct kl_type t = kl_type_scalar(array);
    if (kl_array_is_catalog_vector(array) || kl_type_is_vector(t.id)) {
        return KL_TYPE(TEXT);
    }
    t = t.id == KL_T_DECIMAL ? KL_TYPE(DECIMAL) : declarable(t); /* Decimals keep their scales. */
    return kl_array_type(kl_pg_is_reg(array) ? KL_TYPE(TEXT) : t);
}

enum kl_rc kl_table_fit_type(struct kl_type *t, bool stored, struct kl_slice column, struct kl_err *err) {
    if (kl_type_has_records(*t)) {
        if (stored) {
            kl_fail(err, KL_E_UNSUPPORTED, "column \"%.*s\" of the query holds rows, which a table cannot store",
                KL_FMT(column));
            kl_err_hint(err, "Convert the column with to_jsonb().");
            return KL_E_UNSUPPORTED;
        }
        *t = t->id == KL_T_ARRAY ? kl_array_type(kl_pg_type(KL_PG_JSON)) : KL_TYPE(TEXT); /* as in an HTTP result */
    }
    if (!stored) {
        t->labels = NULL; /* ALTER TYPE does not update views, whose queries are bound at each use. */
    }
    if (t->id == KL_T_ARRAY) {
        *t = fit_array(*t);
        return KL_OK;
    }

    *t = declarable(*t);
    if (t->id == KL_T_NULL) {
        *t = KL_TYPE(TEXT);
    } else if (kl_type_has_any_scale(*t)) {
        *t = kl_decimal_is_wide(*t) ? kl_decimal_wide(t->modifier) : KL_TYPE_NUMERIC;
    } else if (t->id == KL_T_DECIMAL) {
        t->modifier = kl_decimal_modifier(t->precision, t->scale);
    } else if (t->id == KL_T_EMBEDDING && t->dim == 0) {
        struct kl_buf text = {0};
        kl_type_sql_name(*t, &text);
        enum kl_rc rc =
            kl_fail(err, KL_E_TYPE, "column \"%.*s\" of the query has type %.*s, which is not allowed in a %s",
                KL_FMT(column), KL_FMT(kl_buf_view(&text)), stored ? "table" : "view");
        kl_err_hint(err, "Cast the column to another type.");
        kl_buf_deinit(&text);
        return rc;
    }
    return KL_OK;
}
