/* Views. A view is stored as a table of type VIEW, whose columns are the output columns of its query at creation time.
 * The query runs with the privileges of the user who reads the view.
 *
 * Thread: the metadata shard's writer, between kl_catalog_begin and publish or abort. */
#include "catalog/internal.h"
#include "catalog/stored_sql.h"

/* Validates the number of a view's columns, and checks that their names are valid and distinct. */
static enum kl_rc check_columns(const struct kl_table_def *def, struct kl_err *err) {
    if (def->n_cols == 0 || def->n_cols > KL_ROW_MAX_COLS) {
        return kl_fail(err, KL_E_INVALID_SQL, "a view must have 1 to %d columns", KL_ROW_MAX_COLS);
    }
    for (size_t i = 0; i < def->n_cols; i++) {
        struct kl_slice name = def->cols[i].name;
        if (name.len == 0 || name.len > 64 || memchr(name.ptr, 0, name.len)) {
            kl_fail(err, KL_E_INVALID_SQL, "column %zu of the view does not have a valid name", i + 1);
            kl_err_hint(err, "Specify a name of at most 64 bytes with AS, or in the view's column list.");
            return KL_E_INVALID_SQL;
        }
        for (size_t j = 0; j < i; j++) {
            if (kl_slice_eq(name, def->cols[j].name)) {
                return kl_fail_state(err, KL_E_INVALID_SQL, KL_STATE_DUPLICATE_COLUMN,
                    "column \"%.*s\" specified more than once", KL_FMT(name));
            }
        }
    }
    return KL_OK;
}

/* Validates a view's definition, and checks that its name is free or, with `replace`, belongs to a view. */
static enum kl_rc check_view(struct kl_catalog *c, const struct kl_table_def *def, bool replace, struct kl_err *err) {
    const struct kl_cat *base = kl_catalog__base(c);
    KL_TRY(kl_catalog__check_namespace(c, def->ns, def->name, err));
    KL_TRY(kl_name_check("view", def->name, err));
    if (def->view_sql.len == 0 || def->view_sql.len > KL_CATALOG_VIEW_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "the query of a view can have at most %u bytes", KL_CATALOG_VIEW_MAX);
    }
    const struct kl_table *old = kl_cat_table(base, def->ns, def->name);
    if (old && old->type != KL_TABLE_VIEW) {
        return kl_fail_state(err, KL_E_EXISTS, KL_STATE_DUPLICATE_TABLE,
            "Already exists: Table %.*s.%.*s already exists", KL_FMT(def->ns), KL_FMT(def->name));
    }
    if (old ? !replace : kl_catalog__name_taken(base, NULL, def->ns, def->name)) {
        return kl_fail_state(err, KL_E_EXISTS, KL_STATE_DUPLICATE_TABLE,
            "Already exists: View %.*s.%.*s already exists", KL_FMT(def->ns), KL_FMT(def->name));
    }
    return check_columns(def, err);
}

/* Copies the view's names, query and columns into `spec` and its only version `v`, allocating from `arena`. */
static enum kl_rc build_view(const struct kl_table_def *def, struct kl_arena *arena, struct kl_table_version *v,
    struct kl_table *spec, struct kl_err *err) {
    v->cols = KL_ARENA_ARRAY(arena, struct kl_column, def->n_cols);
    v->n_cols = def->n_cols;
    spec->ns = kl_catalog__text(arena, def->ns);
    spec->name = kl_catalog__text(arena, def->name);
    spec->view_sql = kl_catalog__text(arena, def->view_sql);
    spec->view_ns = kl_catalog__text(arena, def->view_ns);
    spec->comment = def->comment.len ? kl_catalog__text(arena, def->comment) : spec->comment;
    bool full = !v->cols || !spec->ns || !spec->name || !spec->view_sql || !spec->view_ns;
    for (size_t i = 0; i < def->n_cols && !full; i++) {
        struct kl_type type = def->cols[i].type;
        v->cols[i] = (struct kl_column){.id = (uint32_t)i + 1,
            .ordinal = (uint16_t)(i + 1),
            .name = kl_catalog__text(arena, def->cols[i].name),
            .type = type,
            .nullable = true,
            .def.value = kl_val_null(type.id),
            .missing = kl_val_null(type.id)};
        full = !v->cols[i].name;
    }
    spec->versions = v;
    spec->n_versions = 1;
    spec->next_ordinal = (uint16_t)(def->n_cols + 1);
    spec->next_column_id = (uint32_t)def->n_cols + 1;
    return full ? kl_catalog__too_large(err) : KL_OK;
}

/* A view stores only its latest schema version, because it has no rows that an older one could have written. The
 * version number still increases, so that plans based on the old query are detected as stale. */
enum kl_rc kl_cat_create_view(struct kl_catalog *c, const struct kl_table_def *def, bool replace, int64_t now_us,
    uint32_t *ret_id, struct kl_err *err) {
    KL_ASSERT(def->type == KL_TABLE_VIEW);
    KL_TRY(check_view(c, def, replace, err));
    struct kl_table_version v = {.version = 1, .created_us = now_us};
    struct kl_table spec = {.type = KL_TABLE_VIEW,
        .created_us = now_us,
        .updated_us = now_us,
        .options = {.access = KL_ACCESS_PRIVATE, .storage_id = "", .lacks_invoker = def->options.lacks_invoker}};
    const struct kl_table *old = kl_cat_table(kl_catalog__base(c), def->ns, def->name);
    kl_batch_save_point(c->batch);
    enum kl_rc rc = KL_OK;
    if (old) {
        spec.id = old->id;
        spec.created_us = old->created_us;
        spec.comment = old->comment;
        spec.privileges = old->privileges;
        v.version = old->version + 1;
    } else {
        memcpy(spec.privileges.revoked, def->revoked, sizeof(def->revoked));
        memcpy(spec.privileges.granted, def->granted, sizeof(def->granted));
        rc = kl_cat_allocate_ids(c, 1, &spec.id, err);
    }
    struct kl_arena arena;
    kl_arena_init(&arena, KL_CATALOG_RECORD_MAX);
    if (rc == KL_OK) {
        rc = build_view(def, &arena, &v, &spec, err);
    }
    if (rc == KL_OK) {
        rc = kl_catalog__store_spec(c, &spec, err);
    }
    kl_arena_deinit(&arena);
    if (rc != KL_OK) {
        kl_batch_rollback(c->batch);
        return rc;
    }
    *ret_id = spec.id;
    return KL_OK;
}

enum kl_rc kl_cat_set_view_text(
    struct kl_catalog *c, const struct kl_table *view, const char *sql, int64_t now_us, struct kl_err *err) {
    KL_ASSERT(view->type == KL_TABLE_VIEW);
    if (strlen(sql) > KL_CATALOG_VIEW_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "the query of view %s would exceed %u bytes", view->qualified.ptr,
            KL_CATALOG_VIEW_MAX);
    }

    struct kl_table_version v = {
        .version = view->version + 1, .created_us = now_us, .cols = view->cols, .n_cols = view->n_cols};
    struct kl_table spec = kl_catalog__spec(view);
    spec.versions = &v;
    spec.n_versions = 1;
    spec.view_sql = sql;
    spec.updated_us = now_us;
    return kl_catalog__store_spec(c, &spec, err);
}
