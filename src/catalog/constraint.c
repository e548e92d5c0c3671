/* Secondary indexes, UNIQUE and CHECK constraints, and the names of relations.
 *
 * As in PostgreSQL, the tables, views and indexes of a namespace must all have distinct names. An unnamed index is
 * called table_columns_idx, or table_columns_key if it implements a constraint. An unnamed CHECK constraint is called
 * table_check. A number is appended if the name is taken.
 *
 * The catalog does not parse conditions, but it must know which columns they reference, so a simple scanner searches
 * the words of the SQL text. The scanner is conservative: it treats an ambiguous word as a column reference, which at
 * worst rejects a change.
 *
 * Thread: the metadata shard's writer, between kl_catalog_begin and publish or abort. */
#include "catalog/index.h"
#include "catalog/internal.h"
#include "catalog/reindex.h"
#include "catalog/stored_sql.h"
#include <ctype.h>
#include <stdio.h>

/* ---- names ---- */

static bool index_named(const struct kl_table *t, struct kl_slice name) {
    for (size_t i = 0; i < t->n_indexes; i++) {
        if (kl_slice_ieq_str(name, t->indexes[i].name)) {
            return true;
        }
    }
    return false;
}

static bool check_named(const struct kl_table *t, struct kl_slice name) {
    for (size_t i = 0; i < t->n_checks; i++) {
        if (kl_slice_ieq_str(name, t->checks[i].name)) {
            return true;
        }
    }
    return kl_table_foreign_key(t, name) != NULL;
}

enum kl_rc kl_catalog__check_constraint_name(const struct kl_table *t, struct kl_slice name, struct kl_err *err) {
    KL_TRY(kl_name_check("constraint", name, err));
    if (check_named(t, name) || index_named(t, name)) {
        return kl_fail_state(err, KL_E_EXISTS, KL_STATE_DUPLICATE_OBJECT,
            "Already exists: constraint \"%.*s\" for relation \"%s\" already exists", KL_FMT(name), t->name);
    }
    return KL_OK;
}

/* Returns true if a table's name matches `name` in the first 63 bytes. The parser truncates names to that length, so
 * statements could not distinguish the two. */
static bool has_truncated_name_clash(const struct kl_cat *cat, struct kl_slice ns, struct kl_slice name) {
    for (size_t i = 0; name.len >= KL__GENERATED_NAME_MAX && i < kl_cat_n_tables(cat); i++) {
        const struct kl_table *t = kl_cat_table_at(cat, i);
        if (kl_slice_ieq_str(ns, t->ns) && kl_name_same(name, kl_slice_str(t->name))) {
            return true;
        }
    }
    return false;
}

/* Looks for the name among the tables, views and indexes of the snapshot, and in `spec` unless it is NULL. `spec` is a
 * table being created or altered, whose new indexes are not in a snapshot yet. */
bool kl_catalog__name_taken(
    const struct kl_cat *cat, const struct kl_table *spec, struct kl_slice ns, struct kl_slice name) {
    struct kl_table *t;
    return kl_cat_table(cat, ns, name) || has_truncated_name_clash(cat, ns, name) || kl_cat_index(cat, ns, name, &t) ||
           (spec && (kl_slice_ieq_str(name, spec->name) || index_named(spec, name)));
}

const char *kl_catalog__generate_name(const struct kl_cat *cat, const struct kl_table *spec, struct kl_slice middle,
    const char *label, struct kl_arena *arena) {
    for (unsigned i = 0;; i++) {
        const char *name = kl_catalog__compose_name(spec->name, middle, label, i, arena);
        if (!name) {
            return NULL;
        }
        struct kl_slice s = kl_slice_str(name);
        if (!kl_catalog__name_taken(cat, spec, kl_slice_str(spec->ns), s) && !check_named(spec, s)) {
            return name;
        }
    }
}

enum kl_rc kl_catalog__set_pk_name(
    struct kl_table *spec, struct kl_slice name, struct kl_arena *arena, struct kl_err *err) {
    const char *default_name = kl_catalog__compose_name(spec->name, KL_SLICE_NONE, "pkey", 0, arena);
    if (name.len > 0) {
        KL_TRY(kl_name_check("constraint", name, err));
    }
    spec->has_pk_name = name.len > 0 && !kl_slice_eq(name, kl_slice_str(default_name));
    spec->pk_name = spec->has_pk_name ? kl_catalog__text(arena, name) : default_name;
    return spec->pk_name ? KL_OK : kl_catalog__too_large(err);
}

static bool is_pk_name_taken(const struct kl_cat *cat, const struct kl_table *spec, const char *name) {
    for (size_t i = 0; i < kl_cat_n_tables(cat); i++) {
        const struct kl_table *t = kl_cat_table_at(cat, i);
        if (t->has_pk_name && t->id != spec->id && strcmp(t->pk_name, name) == 0 && strcmp(t->ns, spec->ns) == 0) {
            return true;
        }
    }
    return false;
}

enum kl_rc kl_catalog__name_new_pk(
    const struct kl_cat *cat, struct kl_table *spec, struct kl_slice name, struct kl_arena *arena, struct kl_err *err) {
    KL_TRY(kl_catalog__set_pk_name(spec, name, arena, err));
    for (unsigned i = 1; name.len == 0 && is_pk_name_taken(cat, spec, spec->pk_name); i++) {
        spec->has_pk_name = true;
        spec->pk_name = kl_catalog__compose_name(spec->name, KL_SLICE_NONE, "pkey", i, arena);
        if (spec->pk_name == NULL) {
            return kl_catalog__too_large(err);
        }
    }
    return KL_OK;
}

/* ---- space for indexes and checks ---- */

enum kl_rc kl_catalog__reserve(
    struct kl_table *spec, size_t indexes, size_t checks, struct kl_arena *arena, struct kl_err *err) {
    if (spec->n_indexes + indexes > KL_INDEXES_MAX) {
        return kl_fail(err, KL_E_EXEC, "a table can have at most %d indexes", KL_INDEXES_MAX);
    }
    if (spec->n_checks + checks > KL_CATALOG_CHECKS_MAX) {
        return kl_fail(err, KL_E_EXEC, "a table can have at most %d CHECK constraints", KL_CATALOG_CHECKS_MAX);
    }
    struct kl_index *x = KL_ARENA_ARRAY(arena, struct kl_index, spec->n_indexes + indexes + 1);
    struct kl_check *k = KL_ARENA_ARRAY(arena, struct kl_check, spec->n_checks + checks + 1);
    if (!x || !k) {
        return kl_catalog__too_large(err);
    }
    memcpy(x, spec->indexes ? spec->indexes : x, spec->n_indexes * sizeof(*x));
    memcpy(k, spec->checks ? spec->checks : k, spec->n_checks * sizeof(*k));
    spec->indexes = x;
    spec->checks = k;
    return KL_OK;
}

/* ---- indexes ---- */

static const struct kl_column *find_column(const struct kl_column *cols, size_t n, struct kl_slice name) {
    for (size_t i = 0; i < n; i++) {
        if (kl_slice_ieq_str(name, cols[i].name)) {
            return &cols[i];
        }
    }
    return NULL;
}

enum kl_rc kl_catalog__set_pk_included(struct kl_table *spec, const struct kl_column *cols, size_t n_cols,
    struct kl_included included, struct kl_arena *arena, struct kl_err *err) {
    if (included.n > KL_INCLUDED_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "INCLUDE can have at most %d columns", KL_INCLUDED_MAX);
    }
    uint32_t *ids = KL_ARENA_ARRAY(arena, uint32_t, included.n + 1);
    if (ids == NULL) {
        return kl_catalog__too_large(err);
    }

    for (size_t i = 0; i < included.n; i++) {
        const struct kl_column *c = find_column(cols, n_cols, included.names[i]);
        if (c == NULL) {
            return kl_fail_state(err, KL_E_NOT_FOUND, KL_STATE_UNDEFINED_COLUMN,
                "column \"%.*s\" named in key does not exist", KL_FMT(included.names[i]));
        }
        ids[i] = c->id;
    }
    spec->pk_included = ids;
    spec->n_pk_included = included.n;
    return KL_OK;
}

/* Checks that the column's type suits the index method, and that the index does not already contain the column. */
static enum kl_rc check_index_column(const struct kl_index *x, const struct kl_column *c, struct kl_err *err) {
    if (kl_index_is_gin(x)) {
        return kl_index_check_operand(x, x->n_cols, c->type, err);
    }
    if (x->method == KL_INDEX_TEXT && c->type.id != KL_T_TEXT) {
        return kl_fail(
            err, KL_E_INVALID_SQL, "a text index requires a TEXT column, but column \"%s\" has another type", c->name);
    }
    if (x->method == KL_INDEX_HNSW && c->type.id != KL_T_EMBEDDING) {
        return kl_fail(err, KL_E_INVALID_SQL,
            "a vector index requires an EMBEDDING column, but column \"%s\" has another type", c->name);
    }
    for (size_t i = 0; i < x->n_cols; i++) {
        if (x->column_ids[i] == c->id) {
            return kl_fail(err, KL_E_INVALID_SQL, "column \"%s\" appears twice in one index", c->name);
        }
    }
    if (x->method == KL_INDEX_HNSW || (kl_type_ops(c->type.id)->is_key && !kl_type_has_key(c->type, KL_KEY_EQUALITY))) {
        return KL_OK;
    }
    struct kl_buf type = {0};
    kl_column_type_text(c->type, &type);
    enum kl_rc rc = kl_fail(
        err, KL_E_INVALID_SQL, "column \"%s\" of type %.*s cannot be indexed", c->name, KL_FMT(kl_buf_view(&type)));
    kl_buf_deinit(&type);
    return rc;
}

/* Resolves the column names of `def` into x->column_ids. Also appends the names to `ret_joined`, separated by
 * underscores, for use in a generated index name. */
static enum kl_rc resolve_columns(struct kl_index *x, const struct kl_column *cols, size_t n_cols,
    const struct kl_index_def *def, struct kl_buf *ret_joined, struct kl_err *err) {
    if ((def->n_cols == 0 && def->method != KL_INDEX_NONE) || def->n_cols > KL_INDEX_COLS_MAX) {
        return kl_fail(err, KL_E_INVALID_SQL, "an index must have 1 to %d columns", KL_INDEX_COLS_MAX);
    }
    for (size_t i = 0; i < def->n_cols; i++) {
        if (def->cols[i].len == 0 && def->declared) {
            x->column_ids[x->n_cols++] = 0;
            continue;
        }
        const struct kl_column *c = find_column(cols, n_cols, def->cols[i]);
        if (!c) {
            return kl_fail_state(
                err, KL_E_NOT_FOUND, KL_STATE_UNDEFINED_COLUMN, "Column '%.*s' does not exist", KL_FMT(def->cols[i]));
        }
        KL_TRY(check_index_column(x, c, err));
        x->column_ids[x->n_cols++] = c->id;
        if (!def->declared) {
            kl_buf_printf(ret_joined, "%s%s", i ? "_" : "", c->name);
        }
    }
    for (size_t i = 0; def->declared && i < def->declared->n_parts; i++) {
        kl_buf_printf(ret_joined, "%s%s", i ? "_" : "", def->declared->parts[i].name);
    }
    return KL_OK;
}

/* Validates and sets the index's name. If the definition has none, generates one from `joined`, the column names
 * separated by underscores. */
static enum kl_rc name_index(struct kl_catalog *c, const struct kl_table *spec, struct kl_index *x,
    const struct kl_index_def *def, struct kl_slice joined, struct kl_arena *arena, struct kl_err *err) {
    const struct kl_cat *cat = kl_catalog__base(c);
    if (def->name.len == 0) {
        x->name = kl_catalog__generate_name(cat, spec, joined, def->constraint ? "key" : "idx", arena);
        return x->name ? KL_OK : kl_catalog__too_large(err);
    }
    KL_TRY(kl_name_check("index", def->name, err));
    if (kl_catalog__name_taken(cat, spec, kl_slice_str(spec->ns), def->name) ||
        (def->constraint && check_named(spec, def->name))) {
        return kl_fail_state(err, KL_E_EXISTS, KL_STATE_DUPLICATE_TABLE,
            "Already exists: relation \"%.*s\" already exists", KL_FMT(def->name));
    }
    x->name = kl_catalog__text(arena, def->name);
    return x->name ? KL_OK : kl_catalog__too_large(err);
}

enum kl_rc kl_catalog__add_index(struct kl_catalog *c, struct kl_table *spec, const struct kl_column *cols,
    size_t n_cols, const struct kl_index_def *def, struct kl_arena *arena, struct kl_err *err) {
    if (spec->type != KL_TABLE_USER && spec->type != KL_TABLE_SHARED) {
        return kl_fail(err, KL_E_UNSUPPORTED,
            "%s are only supported for USER and SHARED tables, but \"%s.%s\" is a %s%s",
            def->constraint ? "UNIQUE constraints" : "indexes", spec->ns, spec->name, kl_table_type_name(spec->type),
            spec->type == KL_TABLE_VIEW ? "" : " table");
    }
    struct kl_index x = {.unique = def->unique,
        .constraint = def->constraint,
        .state = KL_INDEX_BUILDING,
        .method = def->method,
        .declared = def->declared,
        .comment = def->comment,
        .options = kl_catalog__text(arena, def->options),
        .created_us = spec->updated_us};
    if (!x.options) {
        return kl_catalog__too_large(err);
    }
    struct kl_buf joined;
    kl_buf_init(&joined, 4096);
    enum kl_rc rc = resolve_columns(&x, cols, n_cols, def, &joined, err);
    if (rc == KL_OK) {
        rc = name_index(c, spec, &x, def, kl_buf_view(&joined), arena, err);
    }
    kl_buf_deinit(&joined);
    KL_TRY(rc);
    KL_TRY(kl_cat_allocate_ids(c, 1, &x.id, err));
    spec->indexes[spec->n_indexes++] = x;
    return KL_OK;
}

static enum kl_rc create_index(struct kl_catalog *c, const struct kl_table *t, const struct kl_index_def *def,
    int64_t now_us, struct kl_arena *arena, uint32_t *ret_id, struct kl_err *err) {
    struct kl_table spec = kl_catalog__spec(t);
    spec.updated_us = now_us;
    KL_TRY(kl_catalog__reserve(&spec, 1, 0, arena, err));
    KL_TRY(kl_catalog__add_index(c, &spec, t->cols, t->n_cols, def, arena, err));
    *ret_id = spec.indexes[spec.n_indexes - 1].id;
    return kl_catalog__store_spec(c, &spec, err);
}

enum kl_rc kl_cat_create_index(struct kl_catalog *c, struct kl_slice ns, struct kl_slice table,
    const struct kl_index_def *def, int64_t now_us, uint32_t *ret_id, struct kl_err *err) {
    struct kl_table *t;
    KL_TRY(kl_catalog__find_table(c, "alter", ns, table, &t, err));
    struct kl_arena arena;
    kl_arena_init(&arena, KL_CATALOG_RECORD_MAX);
    kl_batch_save_point(c->batch);
    enum kl_rc rc = create_index(c, t, def, now_us, &arena, ret_id, err);
    if (rc != KL_OK) {
        kl_batch_rollback(c->batch);
    }
    kl_arena_deinit(&arena);
    return rc;
}

/* Prepares to modify an index. Sets *ret_spec to a copy of the table whose index array is in `arena`, and *ret_at to
 * the position of the index in that array. */
static enum kl_rc open_index(struct kl_catalog *c, uint32_t table_id, uint32_t index_id, struct kl_arena *arena,
    struct kl_table *ret_spec, size_t *ret_at, struct kl_err *err) {
    const struct kl_table *t = kl_cat_table_by_id(kl_catalog__base(c), table_id);
    const struct kl_index *x = t ? kl_table_index(t, index_id) : NULL;
    if (!x) {
        return kl_fail(err, KL_E_NOT_FOUND, "Not found: the index no longer exists");
    }
    *ret_spec = kl_catalog__spec(t);
    *ret_at = (size_t)(x - t->indexes);
    return kl_catalog__reserve(ret_spec, 0, 0, arena, err);
}

enum kl_rc kl_cat_index_ready(struct kl_catalog *c, uint32_t table_id, uint32_t index_id, struct kl_err *err) {
    struct kl_table spec;
    struct kl_arena arena;
    size_t at;
    kl_arena_init(&arena, KL_CATALOG_RECORD_MAX);
    enum kl_rc rc = open_index(c, table_id, index_id, &arena, &spec, &at, err);
    if (rc == KL_OK) {
        spec.indexes[at].state = KL_INDEX_READY;
        rc = kl_catalog__store_spec(c, &spec, err);
    }
    kl_arena_deinit(&arena);
    return rc;
}

enum kl_rc kl_cat_drop_index(struct kl_catalog *c, uint32_t table_id, uint32_t index_id, struct kl_err *err) {
    struct kl_table spec;
    struct kl_arena arena;
    size_t at;
    kl_arena_init(&arena, KL_CATALOG_RECORD_MAX);
    enum kl_rc rc = open_index(c, table_id, index_id, &arena, &spec, &at, err);
    if (rc == KL_OK) {
        spec.n_indexes--;
        memmove(&spec.indexes[at], &spec.indexes[at + 1], (spec.n_indexes - at) * sizeof(*spec.indexes));
        rc = kl_catalog__store_spec(c, &spec, err);
    }
    kl_arena_deinit(&arena);
    return rc;
}

/* Implements kl_cat_reindex, with temporary memory from `arena`. */
static enum kl_rc reindex(
    struct kl_catalog *c, const struct kl_table *t, struct kl_slice name, struct kl_arena *arena, struct kl_err *err) {
    struct kl_table spec = kl_catalog__spec(t);
    KL_TRY(kl_catalog__reserve(&spec, 0, 0, arena, err));
    for (size_t i = 0; i < spec.n_indexes; i++) {
        struct kl_index *x = &spec.indexes[i];
        if (name.len > 0 && !kl_slice_ieq_str(name, x->name)) {
            continue;
        }
        if (x->state != KL_INDEX_READY) {
            return kl_fail_state(err, KL_E_EXEC, KL_STATE_OBJECT_NOT_IN_PREREQUISITE_STATE,
                "index \"%s\" is still being built", x->name);
        }
        KL_TRY(kl_cat_allocate_ids(c, 1, &x->id, err));
        x->state = x->unique ? KL_INDEX_READY : KL_INDEX_BUILDING;
    }
    return kl_catalog__store_spec(c, &spec, err);
}

enum kl_rc kl_cat_reindex(struct kl_catalog *c, const struct kl_table *t, struct kl_slice name, struct kl_err *err) {
    struct kl_arena arena;
    kl_arena_init(&arena, KL_CATALOG_RECORD_MAX);
    enum kl_rc rc = reindex(c, t, name, &arena, err);
    kl_arena_deinit(&arena);
    return rc;
}

/* ---- CHECK ---- */

const char *kl_cat_check_name(
    const struct kl_cat *cat, const struct kl_table *t, struct kl_slice column, struct kl_arena *arena) {
    return kl_catalog__generate_name(cat, t, column, "check", arena);
}

const struct kl_check *kl_table_check(const struct kl_table *t, struct kl_slice name) {
    for (size_t i = 0; i < t->n_checks; i++) {
        if (kl_slice_ieq_str(name, t->checks[i].name)) {
            return &t->checks[i];
        }
    }
    return NULL;
}

enum kl_rc kl_catalog__add_check(struct kl_catalog *c, struct kl_table *spec, const struct kl_check_def *def,
    struct kl_arena *arena, struct kl_err *err) {
    struct kl_check k = {0};
    if (def->expr.len == 0 || def->expr.len > KL_CATALOG_CHECK_MAX) {
        return kl_fail(
            err, KL_E_TOO_LARGE, "the condition of a CHECK constraint can have at most %u bytes", KL_CATALOG_CHECK_MAX);
    }
    k.expr = kl_catalog__text(arena, def->expr);
    if (!k.expr) {
        return kl_catalog__too_large(err);
    }
    if (def->name.len == 0) {
        k.name = kl_cat_check_name(kl_catalog__base(c), spec, KL_SLICE_NONE, arena);
    } else {
        KL_TRY(kl_catalog__check_constraint_name(spec, def->name, err));
        k.name = kl_catalog__text(arena, def->name);
    }
    if (!k.name) {
        return kl_catalog__too_large(err);
    }
    spec->checks[spec->n_checks++] = k;
    return KL_OK;
}

/* ---- indexes of an earlier snapshot ---- */

/* Returns a new copy of t in which only those indexes are ready that are ready in `old`, or NULL if it is too large. */
static struct kl_table *without_later_indexes(const struct kl_table *t, const struct kl_table *old) {
    struct kl_buf record = {0};
    struct kl_table *copy;
    if (kl_catalog__table_build(t, &record, &copy, NULL) != KL_OK) {
        return NULL;
    }
    kl_buf_deinit(&record);
    for (size_t i = 0; i < copy->n_indexes; i++) {
        const struct kl_index *earlier = kl_table_index(old, copy->indexes[i].id);
        copy->indexes[i].state = earlier != NULL ? earlier->state : KL_INDEX_BUILDING;
    }
    return copy;
}

struct kl_cat *kl_cat_hide_later_indexes(const struct kl_cat *cat, const struct kl_cat *old) {
    struct kl_cat *copy = kl_catalog__cat_clone(cat);
    copy->version = cat->version;
    for (struct kl_cat_diff d = {0}; kl_cat_diff(old, cat, &d);) {
        struct kl_table *t = d.old_table && d.new_table ? without_later_indexes(d.new_table, d.old_table) : NULL;
        if (t != NULL) {
            kl_catalog__cat_put_table(copy, t);
        }
    }
    return copy;
}
