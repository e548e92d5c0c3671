/* ALTER TABLE. Every operation that has an effect, except for setting a comment, adds a schema version with a complete
 * list of columns. Column IDs are never reused and ordinals never change, so stored rows need no rewriting.
 *
 * Thread: the metadata shard's writer, between kl_catalog_begin and publish or abort. */
#include "catalog/index.h"
#include "catalog/internal.h"
#include "catalog/privilege.h"
#include "catalog/retain/retain.h"
#include "catalog/sequence.h"
#include "catalog/stored_sql.h"

/* The schema version under construction: a copy of the current columns, modified in place. Borrows from the table. */
struct next_version {
    struct kl_table spec;
    struct kl_column *cols; /* the new version's columns, with spare capacity for adding one */
    size_t n_cols;
    struct kl_arena *arena;
    struct kl_catalog *catalog;
    bool changed;      /* the operation had an effect, so the table must be stored */
    bool same_version; /* the change updates the current schema version instead of adding one */
};

static int find_column(const struct next_version *n, struct kl_slice name) {
    for (size_t i = 0; i < n->n_cols; i++) {
        if (kl_name_same(name, kl_slice_str(n->cols[i].name))) {
            return (int)i;
        }
    }
    return -1;
}

/* Validates a new column and appends it, with the next unused ID and ordinal. */
static enum kl_rc add_column(struct next_version *n, const struct kl_alter *alter, struct kl_err *err) {
    const struct kl_column_def *def = &alter->add;
    if (kl_column_is_reserved(def->name)) {
        return kl_fail(
            err, KL_E_INVALID_SQL, "Cannot add column '%.*s': reserved system column name", KL_FMT(def->name));
    }
    KL_TRY(kl_name_check("column", def->name, err));
    if (find_column(n, def->name) >= 0) {
        return kl_fail_state(
            err, KL_E_EXISTS, KL_STATE_DUPLICATE_COLUMN, "Column '%.*s' already exists", KL_FMT(def->name));
    }
    if (def->pk_pos) {
        return kl_fail(err, KL_E_UNSUPPORTED, "cannot add a PRIMARY KEY column to an existing table");
    }
    if (n->n_cols >= KL_ROW_MAX_COLS) {
        return kl_fail(err, KL_E_EXEC, "a table can have at most %d columns", KL_ROW_MAX_COLS);
    }
    if (n->spec.next_ordinal == UINT16_MAX) {
        return kl_fail(
            err, KL_E_EXEC, "cannot add a column: too many columns have been added to this table and dropped");
    }
    struct kl_column *c = &n->cols[n->n_cols];
    *c = (struct kl_column){.id = n->spec.next_column_id,
        .ordinal = n->spec.next_ordinal,
        .name = kl_arena_dup(n->arena, def->name).ptr,
        .type = def->type,
        .domain = def->domain,
        .nullable = def->nullable};
    if (!c->name) {
        return kl_catalog__too_large(err);
    }
    KL_TRY(kl_catalog__default_fit(def, n->arena, &c->def, err));
    KL_TRY(kl_val_cast(&alter->missing, def->type, KL_CAST_ASSIGN, n->arena, &c->missing, err));
    if (def->type.id == KL_T_FILE && !c->missing.null) { /* the existing rows would not keep the file */
        kl_fail(err, KL_E_UNSUPPORTED, "cannot add the FILE column \"%s\" with a default", c->name);
        kl_err_hint(err, "Add the column without a default, and fill it with UPDATE.");
        return KL_E_UNSUPPORTED;
    }
    KL_TRY(kl_column_fit(c->type, n->arena, &c->missing, err));
    n->n_cols++;
    n->spec.next_column_id++;
    n->spec.next_ordinal++;
    n->changed = true;
    return KL_OK;
}

static enum kl_rc find_user_column(
    const struct next_version *n, const char *verb, struct kl_slice name, int *ret, struct kl_err *err) {
    if (kl_column_is_reserved(name)) {
        return kl_fail(
            err, KL_E_INVALID_SQL, "Cannot %s column '%.*s': system column cannot be modified", verb, KL_FMT(name));
    }
    *ret = find_column(n, name);
    return *ret >= 0 ? KL_OK
                     : kl_fail_state(err, KL_E_NOT_FOUND, KL_STATE_UNDEFINED_COLUMN, "Column '%.*s' does not exist",
                           KL_FMT(name));
}

/* Fails if `c` is a generated column. `action` completes the error message. */
static enum kl_rc reject_if_generated(const struct kl_column *c, const char *action, struct kl_err *err) {
    if (c->def.kind != KL_DEFAULT_GENERATED) {
        return KL_OK;
    }
    kl_fail(err, KL_E_EXEC, "generated column \"%s\" cannot %s", c->name, action);
    kl_err_hint(err, "Drop the column, and add it again.");
    return KL_E_EXEC;
}

static enum kl_rc reject_if_owner(
    const struct kl_table *t, const struct kl_column *c, const char *action, struct kl_err *err) {
    if (c->id == t->options.owner_column) {
        kl_fail(err, KL_E_EXEC, "column \"%s\" is the OWNER_COLUMN and cannot %s", c->name, action);
        kl_err_hint(err, "Run ALTER TABLE %s.%s SET (OWNER_COLUMN = NULL) first.", t->ns, t->name);
        return KL_E_EXEC;
    }
    return KL_OK;
}

/* Returns KL_E_EXEC if the column is the owner column, or if an index lists it.
 * `action`, such as "change its type", completes the error message. */
static enum kl_rc reject_if_used(
    const struct next_version *n, const struct kl_column *c, const char *action, struct kl_err *err) {
    const struct kl_table *t = &n->spec;
    KL_TRY(reject_if_owner(t, c, action, err));
    for (size_t i = 0; i < t->n_indexes; i++) {
        const struct kl_index *x = &t->indexes[i];
        if (kl_index_uses_column(x, c)) {
            kl_fail(err, KL_E_EXEC, "column \"%s\" is used by %s \"%s\" and cannot %s", c->name,
                x->constraint ? "UNIQUE constraint" : "index", x->name, action);
            if (x->constraint) {
                kl_err_hint(err, "Run ALTER TABLE %s.%s DROP CONSTRAINT %s first.", t->ns, t->name, x->name);
            } else {
                kl_err_hint(err, "Run DROP INDEX %s.%s first.", t->ns, x->name);
            }
            return KL_E_EXEC;
        }
    }
    return KL_OK;
}

/* Removes the indexes and CHECK constraints that the caller will create again. alter->key has an element for each
 * index and then for each constraint, which is its name, or empty to keep it. */
static enum kl_rc drop_dependents(struct next_version *n, const struct kl_alter *alter, struct kl_err *err) {
    struct kl_table *t = &n->spec;
    size_t indexes = 0, checks = 0;
    KL_ASSERT(alter->n_key == t->n_indexes + t->n_checks);
    KL_TRY(kl_catalog__reserve(t, 0, 0, n->arena, err));
    for (size_t i = 0; i < t->n_indexes; i++) {
        if (alter->key[i].len == 0) {
            t->indexes[indexes++] = t->indexes[i];
        }
    }
    for (size_t i = 0; i < t->n_checks; i++) {
        if (alter->key[t->n_indexes + i].len == 0) {
            t->checks[checks++] = t->checks[i];
        }
    }
    t->n_indexes = indexes;
    t->n_checks = checks;
    return KL_OK;
}

static enum kl_rc drop_key(struct next_version *n, struct kl_err *err) {
    for (size_t i = 0; i < n->n_cols; i++) {
        n->cols[i].pk_pos = 0;
    }
    n->spec.n_pk_included = 0;
    n->changed = true;
    return kl_catalog__set_pk_name(&n->spec, KL_SLICE_NONE, n->arena, err);
}

/* Removes the indexes and triggers whose column list contains `c`. */
static enum kl_rc drop_column_lists(struct next_version *n, const struct kl_column *c, struct kl_err *err) {
    struct kl_table *t = &n->spec;
    size_t n_indexes = 0;
    KL_TRY(kl_catalog__reserve(t, 0, 0, n->arena, err));
    for (size_t i = 0; i < t->n_indexes; i++) {
        if (!kl_index_uses_column(&t->indexes[i], c)) {
            t->indexes[n_indexes++] = t->indexes[i];
        }
    }
    t->n_indexes = n_indexes;

    for (size_t i = t->n_triggers; i-- > 0;) {
        if (kl_trigger_lists_column(&t->triggers[i], c->id)) {
            const struct kl_alter drop = {.op = KL_ALTER_TRIGGER, .column = kl_slice_str(t->triggers[i].name)};
            KL_TRY(kl_catalog__change_trigger(t, &drop, n->arena, err));
        }
    }
    return KL_OK;
}

/* Drops a column together with the keys, indexes and triggers that list it. The caller handles the expressions that use
 * it, because only the binder can find them (ddl/dependents.c). */
static enum kl_rc drop_column(struct next_version *n, const struct kl_alter *alter, struct kl_err *err) {
    int i;
    KL_TRY(find_user_column(n, "drop", alter->column, &i, err));
    KL_TRY(kl_catalog__reject_if_retain_by(&n->spec, &n->cols[i], "be dropped", err));
    if (alter->changes_keys) {
        KL_TRY(drop_key(n, err));
    } else if (kl_table_key_lists_column(&n->spec, &n->cols[i])) {
        return kl_fail(err, KL_E_EXEC, "column \"%s\" is a PRIMARY KEY and cannot be dropped", n->cols[i].name);
    }
    if (n->n_cols == 1) {
        return kl_fail(err, KL_E_EXEC, "column \"%s\" is the last column and cannot be dropped", n->cols[i].name);
    }
    KL_TRY(reject_if_owner(&n->spec, &n->cols[i], "be dropped", err));
    KL_TRY(drop_column_lists(n, &n->cols[i], err));
    KL_TRY(kl_catalog__drop_keys_of_column(&n->spec, n->cols[i].id, n->arena, err));
    n->n_cols--;
    memmove(&n->cols[i], &n->cols[i + 1], (n->n_cols - (size_t)i) * sizeof(*n->cols));
    n->changed = true;
    return KL_OK;
}

/* Stores the name of a column's serial sequence, which is otherwise derived from those of the table and column. */
static void keep_sequence_name(struct kl_column *c) {
    if (c->def.kind == KL_DEFAULT_SEQUENCE && c->def.sequence.kind != KL_SEQUENCE_STANDALONE) {
        c->def.sequence.name = kl_val_slice(&c->def.value).ptr;
    }
}

/* Renames a column, also in the column lists of indexes. The caller rewrites expressions (ddl/dependents.c). */
static enum kl_rc rename_column(struct next_version *n, const struct kl_alter *alter, struct kl_err *err) {
    int i;
    KL_TRY(find_user_column(n, "rename", alter->column, &i, err));
    KL_TRY(kl_name_check("column", alter->new_name, err));
    int other = find_column(n, alter->new_name);
    if (other >= 0 && (other != i || kl_slice_eq_str(alter->new_name, n->cols[i].name))) {
        return kl_fail_state(
            err, KL_E_EXISTS, KL_STATE_DUPLICATE_COLUMN, "Column '%.*s' already exists", KL_FMT(alter->new_name));
    }

    KL_TRY(kl_catalog__reserve(&n->spec, 0, 0, n->arena, err));
    for (struct kl_index *x = n->spec.indexes; x < n->spec.indexes + n->spec.n_indexes; x++) {
        if (!kl_catalog__index_rename_column(x, kl_slice_str(n->cols[i].name), alter->new_name, n->arena)) {
            return kl_catalog__too_large(err);
        }
    }
    keep_sequence_name(&n->cols[i]);
    n->cols[i].name = kl_arena_dup(n->arena, alter->new_name).ptr;
    n->changed = true;
    return n->cols[i].name ? KL_OK : kl_catalog__too_large(err);
}

/* ---- column properties ---- */

/* A default that a function generates has a fixed type, so it is compatible with only some column types. */
bool kl_default_fits(enum kl_default_kind kind, struct kl_type t) {
    switch (kind) {
    case KL_DEFAULT_NOW:
        return kl_type_is_temporal(t.id) || t.id == KL_T_TEXT;
    case KL_DEFAULT_SNOWFLAKE:
        return t.id == KL_T_BIGINT || t.id == KL_T_TEXT;
    case KL_DEFAULT_SEQUENCE:
    case KL_DEFAULT_NEXTVAL:
        return kl_type_is_integer(t.id);
    case KL_DEFAULT_UUID_V7:
        return t.id == KL_T_UUID || t.id == KL_T_TEXT;
    case KL_DEFAULT_ULID:
    case KL_DEFAULT_CURRENT_USER:
        return t.id == KL_T_TEXT;
    case KL_DEFAULT_NONE:
    case KL_DEFAULT_LITERAL:
    case KL_DEFAULT_EXPR:
    case KL_DEFAULT_GENERATED:
        break;
    }
    return true;
}

static enum kl_rc fit_default(struct next_version *n, struct kl_column *c, struct kl_type type,
    const struct kl_default *def, struct kl_err *err) {
    if (!kl_default_fits(def->kind, type)) {
        kl_fail(err, KL_E_TYPE, "the default of column \"%s\" is incompatible with the column's type", c->name);
        kl_err_hint(err, "Run ALTER COLUMN %s DROP DEFAULT first.", c->name);
        return KL_E_TYPE;
    }
    struct kl_column_def d = {.name = kl_slice_str(c->name), .type = type, .def = *def};
    return kl_catalog__default_fit(&d, n->arena, &c->def, err);
}

static enum kl_rc make_nullable(struct next_version *n, struct kl_column *c, bool nullable, struct kl_err *err) {
    if (nullable && c->pk_pos) {
        return kl_fail(err, KL_E_EXEC, "Column '%s' is a PRIMARY KEY and cannot be nullable", c->name);
    }
    if (!nullable && c->id == n->spec.options.owner_column && n->spec.options.on_erase == KL_ON_ERASE_SET_NULL) {
        return kl_fail(err, KL_E_EXEC, "column \"%s\" has ON_ERASE = 'SET NULL' and cannot be NOT NULL", c->name);
    }
    n->changed |= c->nullable != nullable;
    c->nullable = nullable;
    return KL_OK;
}

static bool is_timestamp(struct kl_type t) { return t.id == KL_T_TIMESTAMP || t.id == KL_T_DATETIME; }

bool kl_table_type_needs_rebuild(const struct kl_table *t, const struct kl_column *c, struct kl_type type) {
    bool same_keys = is_timestamp(c->type) && is_timestamp(type); /* these types have the same values and encoding */
    bool changes_values = !same_keys && !kl_type_same(c->type, type);
    bool changes_equality = kl_type_has_key(c->type, KL_KEY_EQUALITY) != kl_type_has_key(type, KL_KEY_EQUALITY);

    for (size_t i = 0; i < t->n_indexes; i++) {
        const struct kl_index *x = &t->indexes[i];
        if (kl_index_uses_column(x, c) && (changes_values || changes_equality || kl_index_is_computed(x))) {
            return true;
        }
    }
    return c->pk_pos > 0 && changes_values;
}

/* Changes a column's base type. Casts its default to the new type, and also `missing`, the value for rows that predate
 * the column. */
static enum kl_rc cast_column(
    struct next_version *n, struct kl_column *c, const struct kl_alter *alter, struct kl_err *err) {
    const struct kl_type type = alter->type;
    KL_TRY(kl_catalog__reject_if_retain_by(&n->spec, c, "change its type", err));
    bool needs_rebuild = kl_table_type_needs_rebuild(&n->spec, c, type);
    if (c->pk_pos && needs_rebuild && !alter->changes_keys) {
        return kl_fail(err, KL_E_EXEC, "column \"%s\" is a PRIMARY KEY and its type cannot change", c->name);
    }
    if (c->type.id == KL_T_DOCUMENT || type.id == KL_T_DOCUMENT) {
        return kl_fail(err, KL_E_EXEC, "column \"%s\" cannot change its type to or from DOCUMENT", c->name);
    }
    if (c->type.id == KL_T_FILE || type.id == KL_T_FILE) {
        /* a column cannot change to or from FILE, because a stored file's lifetime is tied to its FILE column */
        kl_fail(err, KL_E_EXEC, "column \"%s\" cannot change its type %s FILE", c->name,
            type.id == KL_T_FILE ? "to" : "from");
        kl_err_hint(err, "Add another column, and populate it with UPDATE.");
        return KL_E_EXEC;
    }
    if (!kl_type_is_integer(c->type.id) || !kl_type_is_integer(type.id)) {
        /* The cast of a stored value, which may have been rounded, can differ from the expression's result. */
        KL_TRY(reject_if_generated(c, "change its type", err));
    }
    struct next_version affected = *n;
    if (!needs_rebuild) {
        affected.spec.n_indexes = 0;
    }
    KL_TRY(reject_if_used(&affected, c, "change its type", err));
    struct kl_val missing = c->missing;
    struct kl_default def = c->def;
    enum kl_rc rc = kl_val_cast(&missing, type, KL_CAST_EXPLICIT, n->arena, &c->missing, err);
    if (rc == KL_E_TYPE) {
        /* The validation of the change fails if a live row still has this value. */
        c->missing = kl_val_null(type.id);
        kl_err_clear(err);
    } else if (rc != KL_OK) {
        kl_err_prefix(err, "value of column \"%s\" in rows that predate the column", c->name);
        return rc;
    }
    KL_TRY(fit_default(n, c, type, &def, err));
    c->type = type;
    n->changed = true;
    return KL_OK;
}

/* Applies KL_ALTER_TYPE: updates a column's declaration, its base type and, if requested, its nullability. */
static enum kl_rc change_type(struct next_version *n, const struct kl_alter *alter, struct kl_err *err) {
    int i = -1;
    KL_TRY(find_user_column(n, "modify", alter->column, &i, err));
    struct kl_column *c = &n->cols[i];
    n->changed |= !kl_type_identical(c->type, alter->type) ||
                  !kl_catalog__same_type(c->type.labels, alter->type.labels) ||
                  !kl_catalog__same_type(c->domain, alter->domain);
    if (!kl_type_same(c->type, alter->type)) {
        KL_TRY(cast_column(n, c, alter, err));
    } else if (alter->type.labels != NULL) {
        struct kl_default def = c->def;
        KL_TRY(fit_default(n, c, alter->type, &def, err));
    }
    c->type = alter->type;
    c->domain = alter->domain;
    return alter->null == KL_ALTER_NULL_KEEP ? KL_OK : make_nullable(n, c, alter->null == KL_ALTER_NULL_YES, err);
}

/* Fails if a key or index lists the column, because their entries contain a label's text. */
static enum kl_rc check_label_rename(const struct next_version *n, const struct kl_column *c, struct kl_err *err) {
    if (c->pk_pos) {
        return kl_fail(err, KL_E_EXEC, "column \"%s\" is a PRIMARY KEY and cannot have a label renamed", c->name);
    }
    if (c->type.id == KL_T_ARRAY) {
        return kl_fail(err, KL_E_EXEC, "column \"%s\" is an array and cannot have a label renamed", c->name);
    }
    KL_TRY(reject_if_generated(c, "have a label renamed", err));
    KL_TRY(reject_if_used(n, c, "have a label renamed", err));
    return kl_catalog__reject_if_in_foreign_key(&n->spec, c, "have a label renamed", err);
}

/* Updates the columns of an altered enum or domain. */
static enum kl_rc update_typed_columns(struct next_version *n, const struct kl_alter *alter, struct kl_err *err) {
    const struct kl_user_type *before = alter->old_type, *after = alter->new_type;
    for (struct kl_column *c = n->cols; c < n->cols + n->n_cols; c++) {
        if (!kl_catalog__has_type(c, before)) {
            continue;
        }
        if (after->domain != NULL) {
            c->domain = after;
            continue;
        }
        if (kl_catalog__renamed_label(before, after) >= 0 && check_label_rename(n, c, err) != KL_OK) {
            /* PostgreSQL allows the rename, so this code keeps exception handlers from hiding the error. */
            err->state = KL_STATE_DEPENDENT_OBJECTS_STILL_EXIST;
            return err->rc = KL_E_UNSUPPORTED;
        }
        kl_catalog__apply_label_rename(before, after, &c->missing);
        if (c->def.kind == KL_DEFAULT_LITERAL) {
            kl_catalog__apply_label_rename(before, after, &c->def.value);
        }
        c->type.labels = after;
    }
    n->changed = true;
    return KL_OK;
}

static enum kl_rc set_nullable(
    struct next_version *n, const struct kl_alter *alter, bool nullable, struct kl_err *err) {
    int i = -1;
    KL_TRY(find_user_column(n, "modify", alter->column, &i, err));
    return make_nullable(n, &n->cols[i], nullable, err);
}

/* Returns true if two defaults are equivalent, so that replacing `a` with `b` has no effect. */
static bool same_default(const struct kl_default *a, const struct kl_default *b) {
    if (a->kind == KL_DEFAULT_SEQUENCE) {
        return false; /* setting sequence options always counts as a change */
    }
    bool has_value = a->kind == KL_DEFAULT_LITERAL || a->kind == KL_DEFAULT_EXPR || a->kind == KL_DEFAULT_NEXTVAL;
    if (a->kind != b->kind || !has_value) {
        return a->kind == b->kind;
    }
    if (a->value.null || b->value.null || a->value.type != b->value.type) {
        return a->value.null && b->value.null;
    }
    struct kl_buf x = {0}, y = {0};
    kl_val_to_text(&a->value, &x);
    kl_val_to_text(&b->value, &y);
    bool same = kl_slice_eq(kl_buf_view(&x), kl_buf_view(&y));
    kl_buf_deinit(&x);
    kl_buf_deinit(&y);
    return same;
}

static enum kl_rc set_default(
    struct next_version *n, const struct kl_alter *alter, const struct kl_default *def, struct kl_err *err) {
    int i = -1;
    KL_TRY(find_user_column(n, "modify", alter->column, &i, err));
    struct kl_column *c = &n->cols[i];
    struct kl_default old = c->def;
    if ((old.kind == KL_DEFAULT_GENERATED) != alter->force) {
        return kl_fail(
            err, KL_E_INVALID_SQL, "column \"%s\" is %sa generated column", c->name, alter->force ? "not " : "");
    }
    KL_TRY(fit_default(n, c, c->type, def, err));
    n->changed = !same_default(&old, &c->def);
    return KL_OK;
}

/* ---- table-level changes ---- */

/* Renames the table, but none of its constraints, indexes and sequences. */
static enum kl_rc rename_table(struct next_version *n, const struct kl_alter *alter, struct kl_err *err) {
    KL_TRY(kl_name_check("table", alter->new_name, err));
    bool changes_case =
        kl_slice_ieq_str(alter->new_name, n->spec.name) && !kl_slice_eq_str(alter->new_name, n->spec.name);
    if (!changes_case &&
        kl_catalog__name_taken(kl_catalog__base(n->catalog), NULL, kl_slice_str(n->spec.ns), alter->new_name)) {
        return kl_fail_state(err, KL_E_EXISTS, KL_STATE_DUPLICATE_TABLE, "Already exists: Table %s.%.*s already exists",
            n->spec.ns, KL_FMT(alter->new_name));
    }
    n->spec.name = kl_catalog__text(n->arena, alter->new_name);
    n->changed = true;
    if (n->spec.name == NULL) {
        return kl_catalog__too_large(err);
    }

    bool has_pk = false;
    for (size_t i = 0; i < n->n_cols; i++) {
        has_pk |= n->cols[i].pk_pos > 0;
        keep_sequence_name(&n->cols[i]);
    }
    /* The primary key keeps its name, which may have been derived from the table's. */
    return has_pk ? kl_catalog__set_pk_name(&n->spec, kl_slice_str(n->spec.pk_name), n->arena, err) : KL_OK;
}

/* Adds a CHECK constraint. A generated name includes alter->column. */
static enum kl_rc add_check(struct next_version *n, const struct kl_alter *alter, struct kl_err *err) {
    struct kl_check_def def = {.name = alter->new_name, .expr = alter->check};
    if (def.name.len == 0) {
        const char *name = kl_cat_check_name(kl_catalog__base(n->catalog), &n->spec, alter->column, n->arena);
        if (name == NULL) {
            return kl_catalog__too_large(err);
        }
        def.name = kl_slice_str(name);
    }

    KL_TRY(kl_catalog__reserve(&n->spec, 0, 1, n->arena, err));
    n->changed = true;
    KL_TRY(kl_catalog__add_check(n->catalog, &n->spec, &def, n->arena, err));
    n->spec.checks[n->spec.n_checks - 1].not_valid = alter->not_valid;
    return KL_OK;
}

/* Marks a CHECK constraint as validated. Does nothing for a unique constraint, which is always valid. */
static enum kl_rc validate_check(struct next_version *n, const struct kl_alter *alter, struct kl_err *err) {
    KL_TRY(kl_catalog__reserve(&n->spec, 0, 0, n->arena, err));
    const struct kl_check *check = kl_table_check(&n->spec, alter->column);
    if (check != NULL && check->not_valid) {
        n->spec.checks[check - n->spec.checks].not_valid = false;
        n->changed = true;
    }
    return KL_OK;
}

/* Drops a foreign key or marks it as validated. The key must exist. */
static enum kl_rc change_foreign_key(struct next_version *n, const struct kl_alter *alter, struct kl_err *err) {
    struct kl_table *t = &n->spec;
    KL_TRY(kl_catalog__unshare_foreign_keys(t, n->arena, err));
    size_t i = (size_t)(kl_table_foreign_key(t, alter->column) - t->foreign_keys);
    n->changed = alter->op != KL_ALTER_VALIDATE || t->foreign_keys[i].rules.not_valid;
    t->foreign_keys[i].rules.not_valid = false;
    if (alter->op != KL_ALTER_VALIDATE) {
        t->n_foreign_keys--;
        memmove(&t->foreign_keys[i], &t->foreign_keys[i + 1], (t->n_foreign_keys - i) * sizeof(*t->foreign_keys));
    }
    return KL_OK;
}

/* Changes when a foreign key is checked. The key must exist. */
static enum kl_rc set_deferral(struct next_version *n, const struct kl_alter *alter, struct kl_err *err) {
    struct kl_table *t = &n->spec;
    KL_TRY(kl_catalog__unshare_foreign_keys(t, n->arena, err));
    struct kl_key_rules *rules = &t->foreign_keys[kl_table_foreign_key(t, alter->column) - t->foreign_keys].rules;
    n->changed = rules->deferrable != alter->deferrable || rules->initially_deferred != alter->initially_deferred;
    rules->deferrable = alter->deferrable;
    rules->initially_deferred = alter->initially_deferred;
    return KL_OK;
}

static enum kl_rc drop_check(struct next_version *n, const struct kl_alter *alter, struct kl_err *err) {
    KL_TRY(kl_catalog__reserve(&n->spec, 0, 0, n->arena, err));
    struct kl_table *t = &n->spec;
    for (size_t i = 0; i < t->n_checks; i++) {
        if (kl_slice_ieq_str(alter->column, t->checks[i].name)) {
            t->n_checks--;
            memmove(&t->checks[i], &t->checks[i + 1], (t->n_checks - i) * sizeof(*t->checks));
            n->changed = true;
            return KL_OK;
        }
    }
    return kl_fail_state(err, KL_E_NOT_FOUND, KL_STATE_UNDEFINED_OBJECT,
        "constraint \"%.*s\" of relation \"%s\" does not exist", KL_FMT(alter->column), t->name);
}

/* Finds the index of USING INDEX for modification. It may be gone, because DROP INDEX adds no schema version. */
static enum kl_rc find_used_index(
    struct next_version *n, struct kl_slice name, struct kl_index **ret, struct kl_err *err) {
    KL_TRY(kl_catalog__reserve(&n->spec, 0, 0, n->arena, err));
    for (*ret = n->spec.indexes; *ret < n->spec.indexes + n->spec.n_indexes; ++*ret) {
        if (kl_slice_ieq_str(name, (*ret)->name) && (*ret)->unique) {
            return KL_OK;
        }
    }
    return KL_E_STALE_PLAN;
}

/* Adds a primary key, and makes its columns NOT NULL. Fails if the table already has one. */
static enum kl_rc add_key(struct next_version *n, const struct kl_alter *alter, struct kl_err *err) {
    for (size_t i = 0; i < n->n_cols; i++) {
        if (n->cols[i].pk_pos) {
            return kl_fail_state(err, KL_E_EXEC, KL_STATE_INVALID_TABLE_DEFINITION,
                "multiple primary keys for table \"%s\" are not allowed", n->spec.name);
        }
    }
    if (alter->column.len > 0) {
        struct kl_index *x;
        KL_TRY(find_used_index(n, alter->column, &x, err));
        n->spec.n_indexes--;
        memmove(x, x + 1, (size_t)(n->spec.indexes + n->spec.n_indexes - x) * sizeof(*x));
    }
    for (size_t k = 0; k < alter->n_key; k++) {
        int i;
        KL_TRY(find_user_column(n, "modify", alter->key[k], &i, err));
        KL_TRY(make_nullable(n, &n->cols[i], false, err));
        n->cols[i].pk_pos = (uint8_t)(k + 1);
    }
    n->changed = true;
    KL_TRY(kl_catalog__set_pk_included(&n->spec, n->cols, n->n_cols, alter->included, n->arena, err));
    return kl_catalog__name_new_pk(kl_catalog__base(n->catalog), &n->spec, alter->new_name, n->arena, err);
}

/* Returns a pointer to the name field of the index, CHECK constraint or foreign key with this name, or NULL. */
static const char **find_constraint(struct kl_table *t, struct kl_slice name) {
    for (size_t i = 0; i < t->n_indexes + t->n_checks; i++) {
        const char **at = i < t->n_indexes ? &t->indexes[i].name : &t->checks[i - t->n_indexes].name;
        if (kl_slice_ieq_str(name, *at)) {
            return at;
        }
    }
    const struct kl_foreign_key *key = kl_table_foreign_key(t, name);
    return key ? &t->foreign_keys[key - t->foreign_keys].name : NULL;
}

/* Renames an index, a CHECK constraint, a foreign key or the primary key. */
static enum kl_rc rename_constraint(struct next_version *n, const struct kl_alter *alter, struct kl_err *err) {
    struct kl_table *t = &n->spec;
    struct kl_slice name = alter->new_name;
    KL_TRY(kl_name_check("constraint", name, err));
    KL_TRY(kl_catalog__reserve(t, 0, 0, n->arena, err));
    KL_TRY(kl_catalog__unshare_foreign_keys(t, n->arena, err));
    const char **at = find_constraint(t, alter->column);
    if (!at && !kl_slice_ieq_str(alter->column, t->pk_name)) {
        return kl_fail_state(err, KL_E_NOT_FOUND, KL_STATE_UNDEFINED_OBJECT,
            "constraint \"%.*s\" of relation \"%s\" does not exist", KL_FMT(alter->column), t->name);
    }
    if (!kl_slice_ieq(name, alter->column) &&
        (find_constraint(t, name) ||
            kl_catalog__name_taken(kl_catalog__base(n->catalog), NULL, kl_slice_str(t->ns), name))) {
        return kl_fail_state(err, KL_E_EXISTS, KL_STATE_DUPLICATE_TABLE,
            "Already exists: relation \"%.*s\" already exists", KL_FMT(name));
    }
    n->changed = true;
    if (!at) {
        return kl_catalog__set_pk_name(t, name, n->arena, err);
    }
    *at = kl_catalog__text(n->arena, name);
    return *at ? KL_OK : kl_catalog__too_large(err);
}

static enum kl_rc use_index(struct next_version *n, const struct kl_alter *alter, struct kl_err *err) {
    struct kl_index *x;
    KL_TRY(find_used_index(n, alter->column, &x, err));
    x->constraint = true;
    return rename_constraint(n, alter, err);
}

/* Sets or removes the comment on the table, a column or an index, without adding a schema version. */
static enum kl_rc set_comment(struct next_version *n, const struct kl_alter *alter, struct kl_err *err) {
    const char **at = &n->spec.comment;
    if (alter->comment.len > KL_CATALOG_COMMENT_MAX ||
        (alter->comment.len && memchr(alter->comment.ptr, 0, alter->comment.len))) {
        return kl_fail(err, KL_E_TOO_LARGE, "a comment can have at most %u bytes", KL_CATALOG_COMMENT_MAX);
    }
    if (alter->column.len) {
        int i;
        KL_TRY(find_user_column(n, "modify", alter->column, &i, err));
        at = &n->cols[i].comment;
    } else if (alter->index_id != 0) {
        KL_TRY(kl_catalog__reserve(&n->spec, 0, 0, n->arena, err));
        const struct kl_index *x = kl_table_index(&n->spec, alter->index_id);
        if (x == NULL) {
            return KL_E_STALE_PLAN;
        }
        at = &n->spec.indexes[x - n->spec.indexes].comment;
    }
    const char *text = alter->comment.len ? kl_catalog__text(n->arena, alter->comment) : NULL;
    if (alter->comment.len && !text) {
        return kl_catalog__too_large(err);
    }
    n->changed = (*at == NULL) != (text == NULL) || (text && strcmp(*at, text) != 0);
    n->same_version = true;
    *at = text;
    return KL_OK;
}

static enum kl_rc set_access(struct next_version *n, const struct kl_alter *alter, struct kl_err *err) {
    if (n->spec.type != KL_TABLE_SHARED) {
        return kl_fail(err, KL_E_INVALID_SQL, "ACCESS LEVEL can only be set on SHARED tables");
    }
    KL_ASSERT(alter->access >= KL_ACCESS_PUBLIC && alter->access <= KL_ACCESS_DBA);
    n->changed = n->spec.options.access != alter->access;
    n->spec.options.access = alter->access;
    return KL_OK;
}

static enum kl_rc set_owner(struct next_version *n, const struct kl_alter *alter, struct kl_err *err) {
    struct kl_table_options *o = &n->spec.options, old = *o;
    o->on_erase = alter->on_erase;
    KL_TRY(kl_catalog__set_owner(&n->spec, n->cols, n->n_cols, alter->column, err));
    n->changed = o->owner_column != old.owner_column || o->on_erase != old.on_erase;
    return KL_OK;
}

static enum kl_rc set_retain(struct next_version *n, const struct kl_alter *alter, struct kl_err *err) {
    const struct kl_retain old = n->spec.options.retain, *now = &n->spec.options.retain;
    KL_TRY(kl_catalog__set_retain(&n->spec, alter->retain_seconds, alter->column, err));
    n->changed = now->seconds != old.seconds || now->column != old.column;
    return KL_OK;
}

/* Sets the options that the statement names. Existing files stay valid, because each records its own storage. */
static enum kl_rc set_archiving(struct next_version *n, const struct kl_alter *alter, struct kl_err *err) {
    struct kl_table_options *o = &n->spec.options;
    const struct kl_table_options old = *o;
    if (alter->archiving.sets_flush) {
        o->flush_rows = alter->archiving.flush_rows;
        o->flush_interval_s = alter->archiving.flush_interval_s;
    }
    if (alter->archiving.retention_hours > 0) {
        o->deleted_retention_hours = alter->archiving.retention_hours;
    }
    if (alter->archiving.purge_days > 0) {
        o->purge_days = alter->archiving.purge_days != KL_PURGE_DAYS_DEFAULT ? alter->archiving.purge_days : 0;
    }
    if (alter->archiving.storage_id != NULL) {
        o->storage_id = alter->archiving.storage_id;
        if (kl_cat_storage(kl_catalog__base(n->catalog), kl_slice_str(o->storage_id)) == NULL) {
            return kl_fail(err, KL_E_NOT_FOUND, "Storage '%s' does not exist", o->storage_id);
        }
    }
    n->changed = o->flush_rows != old.flush_rows || o->flush_interval_s != old.flush_interval_s ||
                 o->deleted_retention_hours != old.deleted_retention_hours || o->purge_days != old.purge_days ||
                 strcmp(o->storage_id, old.storage_id) != 0;
    return KL_OK;
}

static void set_quotas(struct next_version *n, const struct kl_alter *alter) {
    struct kl_table_quotas *q = &n->spec.options.quotas;
    if (alter->sets_writes && memcmp(q->writes, alter->quotas.writes, sizeof(q->writes)) != 0) {
        memcpy(q->writes, alter->quotas.writes, sizeof(q->writes));
        n->changed = true;
    }
    if (alter->sets_bytes && q->bytes != alter->quotas.bytes) {
        if (q->bytes == 0) {
            q->bytes_since = n->spec.version + 1;
        }
        q->bytes = alter->quotas.bytes;
        n->changed = true;
    }
}

/* Applies one ALTER TABLE operation to the schema version under construction. Returns KL_E_STALE_PLAN if an enum type
 * that the operation uses has changed since the statement was planned. */
static enum kl_rc apply(struct next_version *n, const struct kl_alter *alter, struct kl_err *err) {
    const struct kl_user_type *e = alter->op == KL_ALTER_ADD ? alter->add.type.labels : alter->type.labels;
    const struct kl_user_type *domain = alter->op == KL_ALTER_ADD ? alter->add.domain : alter->domain;
    if (!kl_catalog__type_is_current(kl_catalog__base(n->catalog), domain != NULL ? domain : e)) {
        return KL_E_STALE_PLAN;
    }
    switch (alter->op) {
    case KL_ALTER_USER_TYPE:
        return update_typed_columns(n, alter, err);
    case KL_ALTER_ADD:
        return add_column(n, alter, err);
    case KL_ALTER_DROP:
        return drop_column(n, alter, err);
    case KL_ALTER_RENAME:
        return rename_column(n, alter, err);
    case KL_ALTER_ACCESS:
        return set_access(n, alter, err);
    case KL_ALTER_TYPE:
        return change_type(n, alter, err);
    case KL_ALTER_SET_NOT_NULL:
        return set_nullable(n, alter, false, err);
    case KL_ALTER_DROP_NOT_NULL:
        return set_nullable(n, alter, true, err);
    case KL_ALTER_SET_DEFAULT:
        return set_default(n, alter, &alter->def, err);
    case KL_ALTER_DROP_DEFAULT:
        return set_default(n, alter, &(struct kl_default){.kind = KL_DEFAULT_NONE}, err);
    case KL_ALTER_RENAME_TABLE:
        return rename_table(n, alter, err);
    case KL_ALTER_ADD_CHECK:
        return add_check(n, alter, err);
    case KL_ALTER_DROP_CHECK:
        if (kl_table_foreign_key(&n->spec, alter->column)) {
            return change_foreign_key(n, alter, err);
        }
        return drop_check(n, alter, err);
    case KL_ALTER_VALIDATE:
        n->same_version = true; /* a new version would fail the open transactions that have written to the table */
        if (kl_table_foreign_key(&n->spec, alter->column)) {
            return change_foreign_key(n, alter, err);
        }
        return validate_check(n, alter, err);
    case KL_ALTER_ADD_FOREIGN_KEY:
        n->changed = true;
        return kl_catalog__add_foreign_key(n->catalog, &n->spec, alter->foreign_key, n->arena, err);
    case KL_ALTER_ADD_KEY:
        return add_key(n, alter, err);
    case KL_ALTER_DROP_KEY:
        return drop_key(n, err);
    case KL_ALTER_DROP_DEPENDENTS:
        n->changed = true;
        return drop_dependents(n, alter, err);
    case KL_ALTER_USE_INDEX:
        return use_index(n, alter, err);
    case KL_ALTER_RENAME_CONSTRAINT:
        return rename_constraint(n, alter, err);
    case KL_ALTER_DEFERRAL:
        return set_deferral(n, alter, err);
    case KL_ALTER_COMMENT:
        return set_comment(n, alter, err);
    case KL_ALTER_POLICY:
        n->changed = true;
        return kl_catalog__change_policy(&n->spec, alter, n->arena, err);
    case KL_ALTER_PRIVILEGES:
        return kl_catalog__change_privileges(kl_cat_table_by_id(kl_catalog__base(n->catalog), n->spec.id),
            alter->privileges, n->arena, &n->spec.privileges, &n->changed, err);
    case KL_ALTER_TRIGGER:
        n->changed = true;
        return kl_catalog__change_trigger(&n->spec, alter, n->arena, err);
    case KL_ALTER_ENABLE_TRIGGERS:
    case KL_ALTER_ENABLE_ALL:
        n->changed = n->spec.n_triggers + n->spec.n_foreign_keys + n->spec.n_children > 0;
        return kl_catalog__enable_triggers(n->catalog, &n->spec, alter, n->arena, err);
    case KL_ALTER_OWNER:
        return set_owner(n, alter, err);
    case KL_ALTER_QUOTAS:
        set_quotas(n, alter);
        return KL_OK;
    case KL_ALTER_RETAIN:
        return set_retain(n, alter, err);
    case KL_ALTER_ARCHIVING:
        return set_archiving(n, alter, err);
    case KL_ALTER_HISTORY:
        n->changed = n->spec.options.history_seconds != alter->history_seconds ||
                     n->spec.options.ignores_history != alter->ignores_history;
        n->spec.options.ignores_history = alter->ignores_history;
        n->spec.options.history_seconds = alter->history_seconds;
        return KL_OK;
    case KL_ALTER_ROW_SECURITY:
        n->changed = n->spec.options.row_security != alter->row_security;
        n->spec.options.row_security = alter->row_security;
        return KL_OK;
    case KL_ALTER_FORCE_ROW_SECURITY:
        n->changed = alter->force ? !n->spec.options.force_row_security : !n->spec.options.declines_force;
        n->spec.options.force_row_security = alter->force;
        n->spec.options.declines_force = !alter->force;
        return KL_OK;
    case KL_ALTER_SHARE_HISTORY:
        n->changed = n->spec.options.shares_history != alter->shares_history;
        n->spec.options.shares_history = alter->shares_history;
        return KL_OK;
    case KL_ALTER_SECURITY_INVOKER:
        n->changed = n->spec.options.lacks_invoker;
        n->spec.options.lacks_invoker = false;
        return KL_OK;
    }
    KL_UNREACHABLE();
}

static enum kl_rc begin_version(struct next_version *n, const struct kl_table *t, struct kl_err *err) {
    n->spec = kl_catalog__spec(t);
    n->cols = KL_ARENA_ARRAY(n->arena, struct kl_column, t->n_cols + 1);
    if (!n->cols) {
        return kl_catalog__too_large(err);
    }
    memcpy(n->cols, t->cols, t->n_cols * sizeof(*n->cols));
    n->n_cols = t->n_cols;
    return KL_OK;
}

/* Stores the altered table. Appends a schema version, or updates the current one if n->same_version is set. */
static enum kl_rc store_version(struct kl_catalog *c, struct next_version *n, int64_t now_us, struct kl_err *err) {
    struct kl_table *spec = &n->spec;
    if (!n->same_version && spec->n_versions >= KL_TABLE_VERSIONS_MAX) {
        return kl_fail(err, KL_E_EXEC, "table %s.%s has reached the limit of %d schema versions", spec->ns, spec->name,
            KL_TABLE_VERSIONS_MAX);
    }
    struct kl_table_version *versions = KL_ARENA_ARRAY(n->arena, struct kl_table_version, spec->n_versions + 1);
    if (!versions) {
        return kl_catalog__too_large(err);
    }
    memcpy(versions, spec->versions, spec->n_versions * sizeof(*versions));
    spec->versions = versions;
    /* For a view, updated_us remains the time at which its query was parsed. */
    spec->updated_us = spec->type == KL_TABLE_VIEW ? spec->updated_us : now_us;
    if (n->same_version) {
        versions[spec->n_versions - 1].cols = n->cols;
    } else {
        versions[spec->n_versions++] = (struct kl_table_version){
            .version = spec->version + 1, .created_us = now_us, .cols = n->cols, .n_cols = n->n_cols};
    }
    return kl_catalog__store_linked(c, spec, err);
}

/* Records the USING expression in alter->def as an extra schema version in which the column is generated by it.
 * That version is never the current one, so no row has it. */
static enum kl_rc record_conversion(
    struct next_version *n, const struct kl_alter *alter, int64_t now_us, struct kl_err *err) {
    struct kl_table *spec = &n->spec;
    int at = -1;
    KL_TRY(find_user_column(n, "modify", alter->column, &at, err));
    struct kl_table_version *versions = KL_ARENA_ARRAY(n->arena, struct kl_table_version, spec->n_versions + 1);
    struct kl_column *cols = KL_ARENA_ARRAY(n->arena, struct kl_column, n->n_cols);
    if (versions == NULL || cols == NULL) {
        return kl_catalog__too_large(err);
    }

    memcpy(versions, spec->versions, spec->n_versions * sizeof(*versions));
    memcpy(cols, n->cols, n->n_cols * sizeof(*cols));
    cols[at].def = alter->def;
    versions[spec->n_versions++] =
        (struct kl_table_version){.version = ++spec->version, .created_us = now_us, .cols = cols, .n_cols = n->n_cols};
    spec->versions = versions;
    n->changed = true;
    return KL_OK;
}

enum kl_rc kl_cat_alter_table(struct kl_catalog *c, struct kl_slice ns, struct kl_slice name,
    const struct kl_alter *alter, int64_t now_us, uint32_t *ret_version, struct kl_err *err) {
    struct kl_table *t;
    KL_TRY(kl_catalog__find_table(c, "alter", ns, name, &t, err));
    if (t->type == KL_TABLE_VIEW && alter->op != KL_ALTER_COMMENT && alter->op != KL_ALTER_RENAME_TABLE &&
        alter->op != KL_ALTER_PRIVILEGES && alter->op != KL_ALTER_SECURITY_INVOKER) {
        return kl_fail(err, KL_E_INVALID_SQL, "\"%s.%s\" is a view and can only be changed with CREATE OR REPLACE VIEW",
            t->ns, t->name);
    }
    struct kl_arena arena;
    kl_arena_init(&arena, KL_CATALOG_RECORD_MAX * 4);
    struct next_version n = {.arena = &arena, .catalog = c};
    uint32_t version = t->version;
    enum kl_rc rc = begin_version(&n, t, err);
    if (rc == KL_OK) {
        rc = apply(&n, alter, err);
    }
    if (rc == KL_OK && n.changed) {
        n.spec.cols = n.cols;
        n.spec.n_cols = n.n_cols;
        rc = kl_catalog__check_retain_rights(&n.spec, err);
    }
    if (rc == KL_OK && alter->op == KL_ALTER_TYPE && alter->def.kind == KL_DEFAULT_GENERATED) {
        rc = record_conversion(&n, alter, now_us, err);
        version++;
    }
    if (rc == KL_OK && n.changed) {
        kl_table_ref(t);
        rc = store_version(c, &n, now_us, err);
        if (rc == KL_OK) {
            rc = kl_cat_link_sequences(c, t->id, t, err);
        }
        kl_table_unref(t);
        version += !n.same_version;
    }
    kl_arena_deinit(&arena);
    if (rc == KL_OK) {
        *ret_version = version;
    }
    return rc;
}

/* ---- rewritten expressions ---- */

static void replace_text(const char **text, struct kl_text_change change) {
    *text = *text == change.old ? change.text : *text;
}

/* Copies the parts of the table that have expressions, and replaces one text. */
static enum kl_rc replace_expression(struct next_version *n, struct kl_text_change change, struct kl_err *err) {
    struct kl_table *t = &n->spec;
    KL_TRY(kl_catalog__reserve(t, 0, 0, n->arena, err));
    struct kl_index_declaration *declared = KL_ARENA_ARRAY(n->arena, struct kl_index_declaration, t->n_indexes + 1);
    struct kl_policy *policies = KL_ARENA_ARRAY(n->arena, struct kl_policy, t->n_policies + 1);
    struct kl_trigger *triggers = KL_ARENA_ARRAY(n->arena, struct kl_trigger, t->n_triggers + 1);
    if (declared == NULL || policies == NULL || triggers == NULL) {
        return kl_catalog__too_large(err);
    }

    for (struct kl_column *c = n->cols; c < n->cols + n->n_cols; c++) {
        if ((c->def.kind == KL_DEFAULT_EXPR || c->def.kind == KL_DEFAULT_GENERATED) && c->def.value.s == change.old) {
            c->def.value = kl_val_text(kl_slice_str(change.text));
        }
    }
    for (size_t i = 0; i < t->n_checks; i++) {
        replace_text(&t->checks[i].expr, change);
    }
    for (size_t i = 0; i < t->n_indexes; i++) {
        if (t->indexes[i].declared == NULL) {
            continue;
        }
        declared[i] = *t->indexes[i].declared;
        t->indexes[i].declared = &declared[i];
        replace_text(&declared[i].predicate, change);
        for (size_t k = 0; k < declared[i].n_parts; k++) {
            replace_text(&declared[i].parts[k].expr, change);
        }
    }

    for (size_t i = 0; i < t->n_policies; i++) {
        policies[i] = t->policies[i];
        replace_text(&policies[i].using, change);
        replace_text(&policies[i].check, change);
    }
    for (size_t i = 0; i < t->n_triggers; i++) {
        triggers[i] = t->triggers[i];
        replace_text(&triggers[i].when, change);
    }
    t->policies = policies;
    t->triggers = triggers;
    return KL_OK;
}

enum kl_rc kl_cat_set_expression(
    struct kl_catalog *c, const struct kl_table *t, struct kl_text_change change, int64_t now_us, struct kl_err *err) {
    KL_ASSERT(change.old != NULL && t->type != KL_TABLE_VIEW);
    if (strlen(change.text) > KL_CATALOG_CHECK_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "an expression of table %s would exceed %u bytes", t->qualified.ptr,
            KL_CATALOG_CHECK_MAX);
    }

    kl_auto_arena arena;
    kl_arena_init(&arena, KL_CATALOG_RECORD_MAX * 4);
    struct next_version n = {.arena = &arena, .catalog = c, .same_version = !change.adds_version};
    KL_TRY(begin_version(&n, t, err));
    KL_TRY(replace_expression(&n, change, err));

    kl_table_ref((struct kl_table *)t);
    enum kl_rc rc = store_version(c, &n, now_us, err);
    kl_table_unref((struct kl_table *)t);
    return rc;
}
