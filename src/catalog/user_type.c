/* CREATE, ALTER and DROP TYPE. Maintains each namespace's list of types and the copies in columns. See user_type.h.
 *
 * Threads: any thread may read. Changes run on the metadata shard's writer, between kl_catalog_begin and publish or
 * abort. */
#include "catalog/domain.h"
#include "catalog/internal.h"

int kl_table_col_of_type(const struct kl_table *t, const struct kl_user_type *e) {
    for (size_t i = 0; i < t->n_cols; i++) {
        if (kl_catalog__has_type(&t->cols[i], e)) {
            return (int)i;
        }
    }
    return -1;
}

enum kl_rc kl_cat_check_types(const struct kl_cat *cat, struct kl_err *err) {
    for (size_t i = 0; i < cat->n_tables; i++) {
        const struct kl_table *t = cat->tables[i];
        for (size_t k = 0; k < t->n_cols; k++) {
            const struct kl_user_type *e = kl_column_user_type(&t->cols[k]);
            if (!kl_catalog__type_is_current(cat, e)) {
                return kl_fail(err, KL_E_CONFLICT,
                    "type %s.%s has changed, but column %s of table %s still uses its old definition", e->ns, e->name,
                    t->cols[k].name, t->qualified.ptr);
            }
        }
    }
    return KL_OK;
}

/* ---- a namespace's list of types ---- */

/* Stores a new version of the namespace whose types are the `n` entries of `all`. */
static enum kl_rc store_list(
    struct kl_catalog *c, const struct kl_namespace *ns, const struct kl_user_type *all, size_t n, struct kl_err *err) {
    struct kl_user_types *list = NULL;
    struct kl_buf record;
    kl_buf_init(&record, KL_CATALOG_RECORD_MAX / 4);
    kl_catalog__user_types_encode(&record, all, n);
    bool fits = !record.failed && (n == 0 || kl_catalog__user_types_decode(kl_buf_view(&record), &list) == KL_OK);
    kl_buf_deinit(&record);
    if (!fits || n > KL_USER_TYPES_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "a namespace can have at most %d types, with a total size of %u MiB",
            KL_USER_TYPES_MAX, KL_CATALOG_RECORD_MAX >> 22);
    }
    struct kl_catalog__ns *next =
        kl_catalog__ns_new(kl_slice_str(ns->name), kl_slice_str(ns->options_json), ns->created_us, ns->n_tables);
    struct kl_namespace others = *ns;
    others.types = NULL;
    kl_catalog__ns_with_objects(next, &others)->pub.types = list;
    kl_catalog__store_namespace(c, next);
    return KL_OK;
}

/* Replaces `old_type` with `new_type` in the namespace's list. If `old_type` is NULL, appends `new_type`. If `new_type`
 * is NULL, removes `old_type`. */
static enum kl_rc replace_in_list(struct kl_catalog *c, struct kl_slice ns_name, const struct kl_user_type *old_type,
    const struct kl_user_type *new_type, struct kl_arena *arena, struct kl_err *err) {
    const struct kl_namespace *ns = kl_cat_namespace(kl_catalog__base(c), ns_name);
    size_t before = ns->types ? ns->types->n : 0, n = 0;
    struct kl_user_type *all = KL_ARENA_ARRAY(arena, struct kl_user_type, before + 1);
    if (!all) {
        return kl_catalog__too_large(err);
    }
    for (size_t i = 0; i < before; i++) {
        const struct kl_user_type *e =
            old_type && strcmp(ns->types->all[i].name, old_type->name) == 0 ? new_type : &ns->types->all[i];
        if (e) {
            all[n++] = *e;
        }
    }
    if (!old_type) {
        all[n++] = *new_type;
    }
    return store_list(c, ns, all, n, err);
}

enum kl_rc kl_catalog__renumber_types(struct kl_catalog *c, struct kl_slice name, struct kl_err *err) {
    const struct kl_namespace *ns = kl_cat_namespace(kl_catalog__base(c), name);
    struct kl_user_type all[KL_USER_TYPES_MAX];
    uint32_t first;
    if (!ns->types) {
        return KL_OK;
    }
    KL_TRY(kl_cat_allocate_ids(c, (uint32_t)ns->types->n, &first, err));
    for (size_t i = 0; i < ns->types->n; i++) {
        all[i] = ns->types->all[i];
        all[i].id = first + (uint32_t)i;
    }
    return store_list(c, ns, all, ns->types->n, err);
}

/* ---- columns ---- */

static enum kl_rc alter_table(
    struct kl_catalog *c, const struct kl_table *t, const struct kl_alter *alter, int64_t now_us, struct kl_err *err) {
    uint32_t version;
    /* Hold a reference to `t`, because kl_cat_alter_table replaces the table while it still uses the names that `t`
     * owns. */
    kl_table_ref((struct kl_table *)t);
    enum kl_rc rc = kl_cat_alter_table(c, kl_slice_str(t->ns), kl_slice_str(t->name), alter, now_us, &version, err);
    if (rc != KL_OK) {
        kl_err_prefix(err, "table %s", t->qualified.ptr);
    }
    kl_table_unref((struct kl_table *)t);
    return rc;
}

/* Drops all columns of type `e`. Without `cascade`, returns KL_E_EXEC instead if there is such a column. */
static enum kl_rc drop_columns(
    struct kl_catalog *c, const struct kl_user_type *e, bool cascade, int64_t now_us, struct kl_err *err) {
    const struct kl_cat *cat = kl_catalog__draft(c);
    for (size_t i = 0; i < cat->n_tables; i++) {
        for (int col; (col = kl_table_col_of_type(cat->by_id[i], e)) >= 0;) {
            const struct kl_table *t = cat->by_id[i];
            if (!cascade) {
                kl_fail_state(err, KL_E_EXEC, KL_STATE_DEPENDENT_OBJECTS_STILL_EXIST,
                    "cannot drop type %s because other objects depend on it: column %s of table %s has this type",
                    e->name, t->cols[col].name, t->qualified.ptr);
                kl_err_hint(err,
                    "Change the column's type first, or use DROP TYPE ... CASCADE to drop the column and its values.");
                return KL_E_EXEC;
            }
            const struct kl_alter drop = {.op = KL_ALTER_DROP, .column = kl_slice_str(t->cols[col].name)};
            KL_TRY(alter_table(c, t, &drop, now_us, err));
        }
    }
    return KL_OK;
}

static enum kl_rc update_columns(struct kl_catalog *c, const struct kl_user_type *old_type,
    const struct kl_user_type *new_type, int64_t now_us, struct kl_err *err) {
    const struct kl_cat *cat = kl_catalog__draft(c);
    const struct kl_alter alter = {.op = KL_ALTER_USER_TYPE, .old_type = old_type, .new_type = new_type};
    for (size_t i = 0; i < cat->n_tables; i++) {
        if (kl_table_col_of_type(cat->by_id[i], old_type) >= 0) {
            KL_TRY(alter_table(c, cat->by_id[i], &alter, now_us, err));
        }
    }
    return KL_OK;
}

enum kl_rc kl_catalog__detach_types(struct kl_catalog *c, uint32_t table_id, struct kl_err *err) {
    for (size_t i = 0; i < kl_cat_table_by_id(kl_catalog__base(c), table_id)->n_cols; i++) {
        const struct kl_table *t = kl_cat_table_by_id(kl_catalog__base(c), table_id);
        const struct kl_column *column = &t->cols[i];
        const struct kl_alter plain = {.op = KL_ALTER_TYPE,
            .column = kl_slice_str(column->name),
            .type = column->domain != NULL ? column->type : KL_TYPE(TEXT)};
        if (!kl_catalog__type_is_current(kl_catalog__base(c), kl_column_user_type(column))) {
            KL_TRY(alter_table(c, t, &plain, kl_clock_wall_us(), err));
        }
    }
    return KL_OK;
}

/* ---- operations on one type ---- */

static enum kl_rc check_name_free(struct kl_catalog *c, struct kl_slice ns, struct kl_slice name, struct kl_err *err) {
    KL_TRY(kl_name_check("type", name, err));
    if (kl_cat_user_type(kl_catalog__base(c), ns, name)) {
        return kl_fail_state(err, KL_E_EXISTS, KL_STATE_DUPLICATE_OBJECT, "type \"%.*s\" already exists", KL_FMT(name));
    }
    return KL_OK;
}

static enum kl_rc check_new_label(const struct kl_user_type *e, const char *label, struct kl_err *err) {
    if (strlen(label) > KL_ENUM_LABEL_BYTES) {
        return kl_fail_state(err, KL_E_INVALID_SQL, KL_STATE_INVALID_NAME,
            "invalid enum label \"%.*s\": Labels must be %d bytes or less",
            KL_FMT(kl_utf8_cut(kl_slice_str(label), 100)), KL_ENUM_LABEL_BYTES);
    }
    if (kl_enum_position(e, kl_slice_str(label)) >= 0) {
        return kl_fail_state(err, KL_E_EXISTS, KL_STATE_DUPLICATE_OBJECT, "enum label \"%s\" already exists", label);
    }
    return KL_OK;
}

static enum kl_rc find_label(const struct kl_user_type *e, const char *label, size_t *ret, struct kl_err *err) {
    int at = kl_enum_position(e, kl_slice_str(label));
    *ret = (size_t)at;
    return at >= 0 ? KL_OK
                   : kl_fail_state(err, KL_E_EXEC, KL_STATE_INVALID_PARAMETER_VALUE,
                         "\"%.100s\" is not an existing enum label", label);
}

/* Validates a label and inserts it at position `at`. e->labels must have space for KL_ENUM_LABELS_MAX entries. */
static enum kl_rc insert_label(struct kl_user_type *e, size_t at, const char *label, struct kl_err *err) {
    KL_TRY(check_new_label(e, label, err));
    if (e->n_labels == KL_ENUM_LABELS_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "an enum can have at most %d labels", KL_ENUM_LABELS_MAX);
    }
    memmove(&e->labels[at + 1], &e->labels[at], (e->n_labels++ - at) * sizeof(*e->labels));
    e->labels[at] = label;
    return KL_OK;
}

/* Fills in the new type `e`, and appends it to its namespace. */
static enum kl_rc create_type(struct kl_catalog *c, const struct kl_type_change *x, struct kl_user_type *e,
    struct kl_arena *arena, struct kl_err *err) {
    KL_TRY(kl_catalog__check_namespace(c, x->ns, x->name, err));
    KL_TRY(check_name_free(c, x->ns, x->name, err));
    for (size_t i = 0; i < x->n_labels; i++) {
        KL_TRY(insert_label(e, i, x->labels[i], err));
    }
    e->domain = x->domain;
    e->ns = kl_cat_namespace(kl_catalog__base(c), x->ns)->name;
    e->name = kl_catalog__text(arena, x->name);
    if (!e->name) {
        return kl_catalog__too_large(err);
    }
    KL_TRY(kl_cat_allocate_ids(c, 1, &e->id, err));
    return replace_in_list(c, x->ns, NULL, e, arena, err);
}

/* Applies ALTER TYPE or ALTER DOMAIN to `e`, which is a modifiable copy of the type. */
static enum kl_rc alter_type(
    struct kl_catalog *c, const struct kl_type_change *x, struct kl_user_type *e, struct kl_err *err) {
    size_t at = e->n_labels;
    if (x->op == KL_TYPE_OP_RENAME) {
        e->name = x->other;
        return check_name_free(c, x->ns, kl_slice_str(x->other), err);
    }
    if (x->op == KL_TYPE_OP_SET_DOMAIN) {
        KL_ASSERT(e->domain != NULL && kl_type_identical(e->domain->base, x->domain->base));
        e->domain = x->domain;
        return KL_OK;
    }
    if (x->op == KL_TYPE_OP_ADD_VALUE) {
        KL_TRY(check_new_label(e, x->label, err));
        if (x->other) {
            KL_TRY(find_label(e, x->other, &at, err));
        }
        return insert_label(e, x->other && !x->before ? at + 1 : at, x->label, err);
    }
    KL_TRY(find_label(e, x->label, &at, err));
    KL_TRY(check_new_label(e, x->other, err));
    e->labels[at] = x->other;
    return KL_OK;
}

/* Returns a creation time later than that of every existing type, so that types created within the same microsecond
 * remain distinguishable. */
static int64_t unique_creation_time(const struct kl_cat *cat, int64_t now_us) {
    for (size_t i = 0; i < cat->n_ns; i++) {
        const struct kl_user_types *list = cat->ns[i]->pub.types;
        for (size_t k = 0; list && k < list->n; k++) {
            now_us = KL_MAX(now_us, list->all[k].created_us + 1);
        }
    }
    return now_us;
}

/* Creates, alters or drops a type, and updates the columns that use it. */
static enum kl_rc change_type(
    struct kl_catalog *c, const struct kl_type_change *x, int64_t now_us, struct kl_arena *arena, struct kl_err *err) {
    const char *labels[KL_ENUM_LABELS_MAX];
    struct kl_user_type next = {.created_us = unique_creation_time(kl_catalog__base(c), now_us), .labels = labels};
    if (x->op == KL_TYPE_OP_CREATE) {
        return create_type(c, x, &next, arena, err);
    }
    const struct kl_user_type *found = kl_cat_user_type(kl_catalog__base(c), x->ns, x->name);
    if (!found) {
        return kl_fail_state(err, KL_E_NOT_FOUND, KL_STATE_UNDEFINED_OBJECT, "type \"%.*s\" does not exist",
            KL_FMT(kl_slice_head(x->name, 64)));
    }
    /* copy the type, because replacing the namespace's list of types can free `found` */
    const struct kl_user_type *old_type = kl_user_type_dup(found, arena);
    if (!old_type) {
        return kl_catalog__too_large(err);
    }
    if (x->op == KL_TYPE_OP_DROP) {
        KL_TRY(drop_columns(c, old_type, x->cascade, now_us, err));
        return replace_in_list(c, x->ns, old_type, NULL, arena, err);
    }
    next = *old_type;
    next.id = found->id;
    next.labels = labels;
    for (size_t i = 0; i < old_type->n_labels; i++) {
        labels[i] = old_type->labels[i];
    }
    KL_TRY(alter_type(c, x, &next, err));
    KL_TRY(replace_in_list(c, x->ns, old_type, &next, arena, err));
    return update_columns(c, old_type, &next, now_us, err);
}

enum kl_rc kl_cat_change_type(
    struct kl_catalog *c, const struct kl_type_change *change, int64_t now_us, struct kl_err *err) {
    struct kl_arena arena;
    kl_arena_init(&arena, KL_CATALOG_RECORD_MAX);
    enum kl_rc rc = change_type(c, change, now_us, &arena, err);
    kl_arena_deinit(&arena);
    return rc;
}

enum kl_rc kl_catalog__drop_types(struct kl_catalog *c, struct kl_slice ns, struct kl_err *err) {
    for (const struct kl_user_types *list; (list = kl_cat_namespace(kl_catalog__base(c), ns)->types) != NULL;) {
        const struct kl_type_change drop = {
            .op = KL_TYPE_OP_DROP, .ns = ns, .name = kl_slice_str(list->all[list->n - 1].name), .cascade = true};
        KL_TRY(kl_cat_change_type(c, &drop, kl_clock_wall_us(), err));
    }
    return KL_OK;
}
