/* Catalog operations on namespaces, and creating and dropping tables. Each operation validates its input first, and
 * then adds its records to the batch and its result to the draft. A rejected operation leaves both unchanged.
 *
 * Thread: the metadata shard's writer, between kl_catalog_begin and publish or abort. */
#include "base/json.h"
#include "catalog/default_digits.h"
#include "catalog/domain.h"
#include "catalog/index.h"
#include "catalog/internal.h"
#include "catalog/retain/retain.h"
#include "catalog/topics/audience.h"
#include <stdlib.h>

/* ---- namespaces ---- */

void kl_catalog__store_namespace(struct kl_catalog *c, struct kl_catalog__ns *ns) {
    struct kl_catalog__key key;
    struct kl_buf rec;
    kl_buf_init(&rec, KL_CATALOG_RECORD_MAX);
    kl_catalog__key(&key, KL_META_NAMESPACE, kl_slice_str(ns->pub.name));
    kl_catalog__ns_encode(&rec, &ns->pub);
    KL_ASSERT(!rec.failed);
    kl_batch_put(c->batch, KL_CF_META, kl_catalog__key_view(&key), kl_buf_view(&rec));
    kl_buf_deinit(&rec);
    kl_catalog__cat_put_ns(kl_catalog__draft(c), ns);
}

enum kl_rc kl_cat_create_namespace(struct kl_catalog *c, struct kl_slice name, int64_t now_us, struct kl_err *err) {
    /* Skip the check for reserved names for `default`. All users can use that namespace, so "already exists" is the
     * more helpful error. */
    if (!kl_slice_eq(name, KL_S("default"))) {
        KL_TRY(kl_name_check("namespace", name, err));
    }
    if (kl_cat_namespace(kl_catalog__base(c), name)) {
        return kl_fail_state(err, KL_E_EXISTS, KL_STATE_DUPLICATE_SCHEMA,
            "Already exists: Namespace '%.*s' already exists", KL_FMT(name));
    }
    kl_catalog__store_namespace(c, kl_catalog__ns_new(name, KL_SLICE_NONE, now_us, 0));
    return KL_OK;
}

enum kl_rc kl_catalog__find_namespace(
    struct kl_catalog *c, struct kl_slice name, const struct kl_namespace **ret, struct kl_err *err) {
    if (kl_namespace_is_system(name)) {
        return kl_fail(err, KL_E_EXEC, "namespace \"%.*s\" is reserved and cannot be changed", KL_FMT(name));
    }
    *ret = kl_cat_namespace(kl_catalog__base(c), name);
    return *ret ? KL_OK
                : kl_fail_state(err, KL_E_NOT_FOUND, KL_STATE_INVALID_SCHEMA_NAME,
                      "Not found: Namespace '%.*s' not found", KL_FMT(name));
}

/* Returns the value of a JSON member, or KL_SLICE_NONE. Names are compared in their quoted form, which is safe because
 * the binder always encodes a name identically. */
static struct kl_slice find_member(struct kl_slice json, struct kl_slice quoted_name) {
    struct kl_json_walk w;
    struct kl_slice name, value, found = KL_SLICE_NONE;
    if (kl_json_walk(&w, json, true)) {
        while (kl_json_next(&w, &name, &value)) {
            found = kl_slice_eq(name, quoted_name) ? value : found;
        }
    }
    return found;
}

static void put_member(struct kl_buf *out, struct kl_slice quoted_name, struct kl_slice value) {
    kl_buf_putc(out, out->len > 0 ? ',' : '{');
    kl_buf_slice(out, quoted_name);
    kl_buf_putc(out, ':');
    kl_buf_slice(out, value);
}

/* Writes the union of two JSON objects: the members of `old`, with values from `json` taking precedence, followed by
 * the members that only `json` has. */
static void merge_options(struct kl_slice old, struct kl_slice json, struct kl_buf *out) {
    struct kl_json_walk w;
    struct kl_slice name, value;
    for (bool more = kl_json_walk(&w, old, true); more && kl_json_next(&w, &name, &value);) {
        struct kl_slice updated = find_member(json, name);
        put_member(out, name, updated.ptr ? updated : value);
    }
    for (bool more = kl_json_walk(&w, json, true); more && kl_json_next(&w, &name, &value);) {
        if (!find_member(old, name).ptr) {
            put_member(out, name, value);
        }
    }
    kl_buf_puts(out, out->len > 0 ? "}" : "{}");
}

enum kl_rc kl_cat_set_namespace_options(
    struct kl_catalog *c, struct kl_slice name, struct kl_slice json, struct kl_err *err) {
    const struct kl_namespace *old;
    KL_TRY(kl_catalog__find_namespace(c, name, &old, err));
    if (!kl_json_is_document(json)) {
        return kl_fail(err, KL_E_INVALID_SQL, "namespace options must be a JSON object");
    }
    struct kl_buf text;
    kl_buf_init(&text, KL_CATALOG_NS_OPTIONS_MAX);
    merge_options(kl_slice_str(old->options_json), json, &text);
    if (text.failed) {
        kl_buf_deinit(&text);
        return kl_fail(
            err, KL_E_TOO_LARGE, "namespace options exceed the limit of %u bytes", KL_CATALOG_NS_OPTIONS_MAX);
    }
    kl_catalog__store_namespace(
        c, kl_catalog__ns_with_objects(
               kl_catalog__ns_new(kl_slice_str(old->name), kl_buf_view(&text), old->created_us, old->n_tables), old));
    kl_buf_deinit(&text);
    return KL_OK;
}

enum kl_rc kl_catalog__drop_table(struct kl_catalog *c, struct kl_table *t, struct kl_err *err) {
    KL_TRY(kl_catalog__retire_sources(c, t, err));
    struct kl_catalog__key key;
    kl_catalog__key_table(&key, t->id);
    kl_batch_del(c->batch, KL_CF_META, kl_catalog__key_view(&key));
    kl_table_ref(t);
    kl_catalog__cat_del_table(kl_catalog__draft(c), t);
    enum kl_rc rc = kl_catalog__relink(c, t, err);
    kl_table_unref(t);
    return rc;
}

void kl_cat_drop_topic(struct kl_catalog *c, struct kl_topic *t) {
    struct kl_catalog__key key;
    kl_catalog__retire_dead_letter(c, t);
    kl_catalog__key_topic(&key, t->id);
    kl_batch_del(c->batch, KL_CF_META, kl_catalog__key_view(&key));
    kl_catalog__cat_del_topic(kl_catalog__draft(c), t);
}

/* ---- tables ---- */

static enum kl_rc reject_system_table(const char *verb, struct kl_slice ns, struct kl_slice name, struct kl_err *err) {
    if (!kl_namespace_is_system(ns)) {
        return KL_OK;
    }
    return kl_fail(err, KL_E_EXEC, "Cannot %s system table '%.*s.%.*s'. System tables are managed internally.", verb,
        KL_FMT(ns), KL_FMT(name));
}

enum kl_rc kl_catalog__find_table(struct kl_catalog *c, const char *verb, struct kl_slice ns, struct kl_slice name,
    struct kl_table **ret, struct kl_err *err) {
    KL_TRY(reject_system_table(verb, ns, name, err));
    *ret = kl_cat_table(kl_catalog__base(c), ns, name);
    if (!*ret) {
        return kl_fail_state(err, KL_E_NOT_FOUND, KL_STATE_UNDEFINED_TABLE,
            "Not found: Table '%.*s' not found in namespace '%.*s'", KL_FMT(name), KL_FMT(ns));
    }
    return KL_OK;
}

struct kl_table kl_catalog__spec(const struct kl_table *t) {
    /* Copy field by field, because assigning the struct would race with other threads on `refs`. */
    return (struct kl_table){.id = t->id,
        .type = t->type,
        .ns = t->ns,
        .name = t->name,
        .options = t->options,
        .versions = t->versions,
        .n_versions = t->n_versions,
        .version = t->version,
        .pk_name = t->pk_name,
        .has_pk_name = t->has_pk_name,
        .pk_included = t->pk_included,
        .n_pk_included = t->n_pk_included,
        .indexes = t->indexes,
        .n_indexes = t->n_indexes,
        .checks = t->checks,
        .n_checks = t->n_checks,
        .policies = t->policies,
        .n_policies = t->n_policies,
        .privileges = t->privileges,
        .triggers = t->triggers,
        .n_triggers = t->n_triggers,
        .foreign_keys = t->foreign_keys,
        .n_foreign_keys = t->n_foreign_keys,
        .children = t->children,
        .n_children = t->n_children,
        .view_sql = t->view_sql,
        .view_ns = t->view_ns,
        .created_us = t->created_us,
        .updated_us = t->updated_us,
        .comment = t->comment,
        .system_ordinal = t->system_ordinal,
        .next_ordinal = t->next_ordinal,
        .next_column_id = t->next_column_id};
}

enum kl_rc kl_catalog__store_spec(struct kl_catalog *c, const struct kl_table *spec, struct kl_err *err) {
    struct kl_buf rec;
    struct kl_table *t, spelled = kl_catalog__spec(spec);
    spelled.ns = kl_cat_namespace(kl_catalog__base(c), kl_slice_str(spec->ns))->name;
    if (spec->options.shares_history && spec->type != KL_TABLE_SHARED) {
        kl_fail(err, KL_E_INVALID_SQL, "SHARE_HISTORY is only supported for SHARED tables");
        kl_err_hint(err, "Omit the option. Users can always read the history of their own partitions.");
        return KL_E_INVALID_SQL;
    }
    if ((spec->options.history_seconds > 0 || spec->options.ignores_history) && !kl_table_is_stored(spec)) {
        return kl_fail(err, KL_E_INVALID_SQL, "HISTORY is only supported for USER and SHARED tables");
    }
    if (kl_quotas_limit_writes(&spec->options.quotas) && !kl_table_is_stored(spec)) {
        return kl_fail(err, KL_E_INVALID_SQL, "USER_WRITES is only supported for USER and SHARED tables");
    }
    if (spec->options.quotas.bytes > 0 && spec->type != KL_TABLE_USER) {
        return kl_fail(err, KL_E_INVALID_SQL, "USER_BYTES is only supported for USER tables");
    }
    KL_TRY(kl_catalog__table_build(&spelled, &rec, &t, err));
    enum kl_rc rc = kl_catalog__check_foreign_keys(kl_catalog__base(c), t, err);
    if (rc == KL_OK) {
        rc = kl_catalog__check_retain_index(kl_cat_table_by_id(kl_catalog__base(c), t->id), t, err);
    }
    if (rc == KL_OK) {
        struct kl_catalog__key key;
        kl_catalog__key_table(&key, t->id);
        kl_batch_put(c->batch, KL_CF_META, kl_catalog__key_view(&key), kl_buf_view(&rec));
        /* the unpublished snapshot takes ownership of the table's reference */
        kl_catalog__cat_put_table(kl_catalog__draft(c), t);
    } else {
        kl_table_unref(t);
    }
    kl_buf_deinit(&rec);
    return rc;
}

enum kl_rc kl_default_keep_digits(
    const struct kl_val *written, struct kl_arena *arena, struct kl_default *def, struct kl_err *err) {
    struct kl_val exact, rounded;
    if (def->value.null ||
        (def->value.type != KL_T_DECIMAL && (written->type != KL_T_DECIMAL || !kl_type_is_integer(def->value.type)))) {
        return KL_OK;
    }
    if (kl_val_cast(written, KL_TYPE_NUMERIC, KL_CAST_ASSIGN, arena, &exact, NULL) != KL_OK ||
        kl_val_cast(&def->value, KL_TYPE_NUMERIC, KL_CAST_ASSIGN, arena, &rounded, NULL) != KL_OK ||
        kl_val_cmp(&exact, &rounded) == 0) {
        return KL_OK;
    }

    kl_auto_buf text = {0};
    kl_val_to_text(&exact, &text);
    const struct kl_slice copy = kl_arena_dup(arena, kl_buf_view(&text));
    KL_TRY_ALLOC(copy.ptr != NULL, err);
    def->kind = KL_DEFAULT_EXPR;
    def->value = kl_val_text(copy);
    return KL_OK;
}

enum kl_rc kl_catalog__default_fit(
    const struct kl_column_def *def, struct kl_arena *arena, struct kl_default *ret, struct kl_err *err) {
    *ret =
        (struct kl_default){.kind = def->def.kind, .value = kl_val_null(def->type.id), .sequence = def->def.sequence};
    if (def->def.kind == KL_DEFAULT_EXPR || def->def.kind == KL_DEFAULT_NEXTVAL ||
        def->def.kind == KL_DEFAULT_GENERATED) {
        return kl_val_dup(arena, &def->def.value, &ret->value) ? KL_OK : kl_fail_memory(err);
    }
    if (def->def.kind != KL_DEFAULT_LITERAL) {
        return KL_OK;
    }
    enum kl_rc rc = kl_val_cast(&def->def.value, def->type, KL_CAST_ASSIGN, arena, &ret->value, err);
    if (rc == KL_OK && def->type.labels != NULL) {
        rc = kl_column_fit(def->type, arena, &ret->value, err);
    }
    if (rc != KL_OK) {
        kl_err_prefix(err, "default of column \"%.*s\"", KL_FMT(def->name));
        return rc;
    }
    return kl_default_keep_digits(&def->def.value, arena, ret, err);
}

/* Checks that the primary key does not have too many columns, and that their types can be used in keys. */
static enum kl_rc check_primary_key(const struct kl_table_def *def, struct kl_err *err) {
    unsigned seen = 0, n = 0;
    for (size_t i = 0; i < def->n_cols; i++) {
        const struct kl_column_def *c = &def->cols[i];
        if (c->pk_pos == 0) {
            continue;
        }
        if (c->pk_pos > KL_PK_COLS_MAX) {
            return kl_fail(err, KL_E_INVALID_SQL, "a PRIMARY KEY can have at most %d columns", KL_PK_COLS_MAX);
        }
        if (!kl_type_ops(c->type.id)->is_key || kl_type_has_key(c->type, KL_KEY_EQUALITY)) {
            struct kl_buf type = {0};
            kl_column_type_text(c->type, &type);
            enum kl_rc rc =
                kl_fail(err, KL_E_INVALID_SQL, "column \"%.*s\" of type %.*s cannot be part of a PRIMARY KEY",
                    KL_FMT(c->name), (int)type.len, type.data);
            kl_buf_deinit(&type);
            return rc;
        }
        seen |= 1u << (c->pk_pos - 1);
        n++;
    }
    KL_ASSERT(seen == (1u << n) - 1); /* the parser numbers the key columns consecutively from 1 */
    return KL_OK;
}

/* Validates the number and names of a new table's columns, and its primary key. */
static enum kl_rc check_columns(const struct kl_table_def *def, struct kl_err *err) {
    if (def->n_cols == 0) {
        return kl_fail(err, KL_E_INVALID_SQL, "Table must have at least one column");
    }
    if (def->n_cols > KL_ROW_MAX_COLS) {
        return kl_fail(err, KL_E_INVALID_SQL, "a table can have at most %d columns", KL_ROW_MAX_COLS);
    }
    for (size_t i = 0; i < def->n_cols; i++) {
        KL_TRY(kl_name_check("column", def->cols[i].name, err));
        for (size_t j = 0; j < i; j++) {
            if (kl_name_same(def->cols[i].name, def->cols[j].name)) {
                return kl_fail_state(err, KL_E_INVALID_SQL, KL_STATE_DUPLICATE_COLUMN,
                    "Duplicate column name '%.*s'. Column names are case-insensitive.", KL_FMT(def->cols[i].name));
            }
        }
    }
    return check_primary_key(def, err);
}

/* Checks that the options are valid for the table's type, and stores them in *ret with defaults filled in. */
static enum kl_rc resolve_options(
    struct kl_catalog *c, const struct kl_table_def *def, struct kl_table_options *ret, struct kl_err *err) {
    struct kl_table_options o = def->options;
    if (def->type == KL_TABLE_STREAM && o.ttl_seconds == 0) {
        return kl_fail(err, KL_E_INVALID_SQL, "STREAM tables must specify 'TTL_SECONDS'");
    }
    if (def->type != KL_TABLE_STREAM && o.ttl_seconds != 0) {
        return kl_fail(err, KL_E_INVALID_SQL, "TTL_SECONDS is only supported for STREAM tables");
    }
    if (def->type != KL_TABLE_STREAM && o.shared_scope) {
        return kl_fail(err, KL_E_INVALID_SQL, "SCOPE is only supported for STREAM tables");
    }
    if (def->type != KL_TABLE_USER && o.use_user_storage) {
        return kl_fail(err, KL_E_INVALID_SQL, "USE_USER_STORAGE is only supported for USER tables");
    }
    o.storage_id = o.storage_id ? o.storage_id : KL_CATALOG_STORAGE;
    if (!kl_cat_storage(kl_catalog__base(c), kl_slice_str(o.storage_id))) {
        return kl_fail(err, KL_E_NOT_FOUND, "Storage '%s' does not exist", o.storage_id);
    }
    if (def->type != KL_TABLE_SHARED || o.access == 0) {
        o.access = KL_ACCESS_PRIVATE;
    }
    if (o.purge_days == KL_PURGE_DAYS_DEFAULT) {
        o.purge_days = 0;
    }
    if (o.deleted_retention_hours == 0) {
        o.deleted_retention_hours = KL_RETENTION_HOURS_DEFAULT;
    }
    *ret = o;
    return KL_OK;
}

enum kl_rc kl_catalog__check_namespace(
    struct kl_catalog *c, struct kl_slice ns, struct kl_slice name, struct kl_err *err) {
    KL_TRY(reject_system_table("create", ns, name, err));
    if (!kl_cat_namespace(kl_catalog__base(c), ns)) {
        return kl_fail_state(err, KL_E_NOT_FOUND, KL_STATE_INVALID_SCHEMA_NAME,
            "Namespace '%.*s' does not exist. Create it first with CREATE NAMESPACE %.*s", KL_FMT(ns), KL_FMT(ns));
    }
    return KL_OK;
}

/* Validates a new table's name, namespace and columns. Returns KL_E_STALE_PLAN if the enum type of a column has changed
 * since the statement was planned. */
static enum kl_rc check_table(struct kl_catalog *c, const struct kl_table_def *def, struct kl_err *err) {
    KL_ASSERT(def->type >= KL_TABLE_USER && def->type <= KL_TABLE_STREAM);
    KL_TRY(reject_system_table("create", def->ns, def->name, err));
    KL_TRY(kl_name_check("table", def->name, err));
    KL_TRY(kl_catalog__check_namespace(c, def->ns, def->name, err));
    if (kl_catalog__name_taken(kl_catalog__base(c), NULL, def->ns, def->name)) {
        return kl_fail_state(err, KL_E_EXISTS, KL_STATE_DUPLICATE_TABLE,
            "Already exists: Table %.*s.%.*s already exists", KL_FMT(def->ns), KL_FMT(def->name));
    }
    for (size_t i = 0; i < def->n_cols; i++) {
        if (!kl_catalog__type_is_current(kl_catalog__base(c), def->cols[i].type.labels) ||
            !kl_catalog__type_is_current(kl_catalog__base(c), def->cols[i].domain)) {
            return KL_E_STALE_PLAN;
        }
    }
    return check_columns(def, err);
}

enum kl_rc kl_catalog__too_large(struct kl_err *err) {
    return kl_fail(err, KL_E_TOO_LARGE, "the table definition is too large");
}

const char *kl_catalog__text(struct kl_arena *arena, struct kl_slice s) { return kl_arena_dup(arena, s).ptr; }

/* Builds schema version 1. The declared columns get IDs and ordinals starting at 1, and `_seq` and `_deleted` get the
 * next two. */
static enum kl_rc first_version(
    const struct kl_table_def *def, struct kl_arena *arena, struct kl_table *spec, struct kl_err *err) {
    struct kl_column *cols = KL_ARENA_ARRAY(arena, struct kl_column, def->n_cols);
    struct kl_table_version *v = KL_ARENA_NEW(arena, struct kl_table_version);
    spec->ns = kl_catalog__text(arena, def->ns);
    spec->name = kl_catalog__text(arena, def->name);
    bool full = !cols || !v || !spec->ns || !spec->name;
    for (size_t i = 0; i < def->n_cols && !full; i++) {
        const struct kl_column_def *d = &def->cols[i];
        cols[i] = (struct kl_column){.id = (uint32_t)i + 1,
            .ordinal = (uint16_t)(i + 1),
            .name = kl_catalog__text(arena, d->name),
            .type = d->type,
            .domain = d->domain,
            .nullable = d->nullable && d->pk_pos == 0,
            .pk_pos = d->pk_pos,
            .comment = d->comment,
            .missing = kl_val_null(d->type.id)};
        full = !cols[i].name;
        KL_TRY(kl_catalog__default_fit(d, arena, &cols[i].def, err));
    }
    if (full) {
        return kl_catalog__too_large(err);
    }
    *v = (struct kl_table_version){.version = 1, .created_us = spec->created_us, .cols = cols, .n_cols = def->n_cols};
    spec->versions = v;
    spec->n_versions = 1;
    spec->system_ordinal = (uint16_t)(def->n_cols + 1);
    spec->next_ordinal = (uint16_t)(def->n_cols + 3);
    spec->next_column_id = (uint32_t)def->n_cols + 3;
    return KL_OK;
}

/* Returns true if two UNIQUE constraints agree in NULLS NOT DISTINCT and INCLUDE. NULL stands for neither clause. */
static bool same_clauses(const struct kl_index_declaration *a, const struct kl_index_declaration *b) {
    if (a == NULL || b == NULL) {
        return a == b;
    }
    bool same = a->nulls_not_distinct == b->nulls_not_distinct && a->n_parts == b->n_parts;
    for (size_t i = 0; same && i < a->n_parts; i++) {
        same = strcmp(a->parts[i].name, b->parts[i].name) == 0;
    }
    return same;
}

/* Returns true if the UNIQUE constraint at index `at` repeats the primary key or another UNIQUE constraint, and has no
 * name of its own. */
static bool is_redundant_unique(const struct kl_table_def *def, size_t at) {
    const struct kl_index_def *u = &def->uniques[at];
    size_t n_pk = 0, same = 0;
    for (size_t i = 0; i < def->n_cols; i++) {
        const struct kl_column_def *c = &def->cols[i];
        n_pk += c->pk_pos != 0;
        same += c->pk_pos != 0 && c->pk_pos <= u->n_cols && kl_slice_eq(c->name, u->cols[c->pk_pos - 1]);
    }
    bool found = n_pk > 0 && n_pk == u->n_cols && same == n_pk && u->declared == NULL && def->pk_included.n == 0 &&
                 u->name.len == 0;
    for (size_t i = 0; i < def->n_uniques && !found; i++) {
        const struct kl_index_def *other = &def->uniques[i];
        found = u->name.len == 0 ? i < at || other->name.len > 0 : i < at && kl_slice_eq(other->name, u->name);
        found = found && other->n_cols == u->n_cols && same_clauses(other->declared, u->declared);
        for (size_t j = 0; j < u->n_cols && found; j++) {
            found = kl_slice_eq(other->cols[j], u->cols[j]);
        }
    }
    return found;
}

/* Adds the constraints and indexes of a new table. The indexes are ready immediately, because it is empty. */
static enum kl_rc add_constraints(struct kl_catalog *c, const struct kl_table_def *def, struct kl_arena *arena,
    struct kl_table *spec, struct kl_err *err) {
    const struct kl_table_version *v = &spec->versions[0];
    KL_TRY(kl_catalog__reserve(spec, def->n_uniques + def->n_indexes, def->n_checks, arena, err));
    for (size_t i = 0; i < def->n_uniques; i++) {
        if (!is_redundant_unique(def, i)) {
            struct kl_index_def u = def->uniques[i];
            u.unique = u.constraint = true;
            KL_TRY(kl_catalog__add_index(c, spec, v->cols, v->n_cols, &u, arena, err));
        }
    }
    for (size_t i = 0; i < def->n_indexes; i++) {
        KL_TRY(kl_catalog__add_index(c, spec, v->cols, v->n_cols, &def->indexes[i], arena, err));
    }
    for (size_t i = 0; i < spec->n_indexes; i++) {
        spec->indexes[i].state = KL_INDEX_READY;
    }
    for (size_t i = 0; i < def->n_checks; i++) {
        KL_TRY(kl_catalog__add_check(c, spec, &def->checks[i], arena, err));
    }
    return KL_OK;
}

enum kl_rc kl_catalog__set_owner(
    struct kl_table *spec, const struct kl_column *cols, size_t n_cols, struct kl_slice name, struct kl_err *err) {
    struct kl_table_options *o = &spec->options;
    const struct kl_column *c = cols;
    if (name.len == 0) {
        o->owner_column = 0;
        o->on_erase = KL_ON_ERASE_DELETE;
        return KL_OK;
    }
    if (spec->type != KL_TABLE_SHARED) {
        kl_fail(err, KL_E_INVALID_SQL, "OWNER_COLUMN is only supported for SHARED tables");
        kl_err_hint(
            err, "Rows of USER and STREAM tables belong to the user who wrote them, and are erased with that user.");
        return KL_E_INVALID_SQL;
    }
    while (c < cols + n_cols && !kl_name_same(name, kl_slice_str(c->name))) {
        c++;
    }
    if (c == cols + n_cols) {
        return kl_fail_state(err, KL_E_NOT_FOUND, KL_STATE_UNDEFINED_COLUMN,
            "OWNER_COLUMN: column \"%.*s\" does not exist", KL_FMT(kl_slice_head(name, 64)));
    }
    if (c->type.id != KL_T_TEXT && c->type.id != KL_T_UUID) {
        return kl_fail(err, KL_E_TYPE, "OWNER_COLUMN \"%s\" must be TEXT or UUID, because it holds user IDs", c->name);
    }
    if (o->on_erase == KL_ON_ERASE_SET_NULL && !kl_column_accepts_null(c)) {
        return kl_fail(
            err, KL_E_INVALID_SQL, "ON_ERASE = 'SET NULL' requires a nullable column, but \"%s\" is NOT NULL", c->name);
    }
    o->owner_column = c->id;
    return KL_OK;
}

/* Completes `spec` from the definition, stores the table, and adds its foreign keys. */
static enum kl_rc build_table(struct kl_catalog *c, const struct kl_table_def *def, struct kl_arena *arena,
    struct kl_table *spec, struct kl_err *err) {
    KL_TRY(first_version(def, arena, spec, err));
    KL_TRY(kl_catalog__set_owner(spec, spec->versions[0].cols, def->n_cols, def->owner_column, err));
    if (def->comment.len) {
        spec->comment = kl_catalog__text(arena, def->comment);
    }
    bool has_pk = false;
    for (size_t i = 0; i < def->n_cols; i++) {
        has_pk |= def->cols[i].pk_pos > 0;
    }
    KL_TRY(has_pk ? kl_catalog__name_new_pk(kl_catalog__base(c), spec, def->pk_name, arena, err)
                  : kl_catalog__set_pk_name(spec, def->pk_name, arena, err));
    KL_TRY(kl_catalog__set_pk_included(spec, spec->versions[0].cols, def->n_cols, def->pk_included, arena, err));
    memcpy(spec->privileges.revoked, def->revoked, sizeof(def->revoked));
    memcpy(spec->privileges.granted, def->granted, sizeof(def->granted));
    KL_TRY(add_constraints(c, def, arena, spec, err));
    spec->options.retain = (struct kl_retain){0};
    KL_TRY(kl_catalog__set_retain(spec, def->options.retain.seconds, def->retain_by, err));
    KL_TRY(kl_catalog__store_spec(c, spec, err));
    for (size_t i = 0; i < def->n_foreign_keys; i++) {
        /* Foreign keys are added after the table is stored, because they may reference the table itself. */
        struct kl_table next = kl_catalog__spec(kl_cat_table_by_id(kl_catalog__base(c), spec->id));
        KL_TRY(kl_catalog__add_foreign_key(c, &next, &def->foreign_keys[i], arena, err));
        next.foreign_keys[i].rules.not_valid = false;
        KL_TRY(kl_catalog__store_linked(c, &next, err));
    }
    return KL_OK;
}

enum kl_rc kl_cat_create_table(
    struct kl_catalog *c, const struct kl_table_def *def, int64_t now_us, uint32_t *ret_id, struct kl_err *err) {
    struct kl_table spec = {.type = def->type, .created_us = now_us, .updated_us = now_us};
    KL_TRY(check_table(c, def, err));
    KL_TRY(resolve_options(c, def, &spec.options, err));
    kl_batch_save_point(c->batch);
    struct kl_arena arena;
    kl_arena_init(&arena, KL_CATALOG_RECORD_MAX * 4);
    enum kl_rc rc = kl_cat_allocate_ids(c, 1, &spec.id, err);
    if (rc == KL_OK) {
        rc = build_table(c, def, &arena, &spec, err);
    }
    if (rc == KL_OK) {
        *ret_id = spec.id;
    } else {
        kl_batch_rollback(c->batch); /* undo the writes so far, including the update of the ID counter */
    }
    kl_arena_deinit(&arena);
    return rc;
}

enum kl_rc kl_cat_drop_table(struct kl_catalog *c, struct kl_slice ns, struct kl_slice name, struct kl_err *err) {
    struct kl_table *t;
    KL_TRY(kl_catalog__find_table(c, "drop", ns, name, &t, err));
    return kl_catalog__drop_table(c, t, err);
}
