/* Validates foreign keys, and keeps the records of child and parent tables consistent when either changes.
 *
 * Threads: any thread may read. Changes run on the metadata shard's writer, between kl_catalog_begin and publish or
 * abort. */
#include "catalog/account_table.h"
#include "catalog/index.h"
#include "catalog/internal.h"
#include "catalog/profiles.h"
#include "catalog/reference.h"

const char *kl_key_action_name(enum kl_key_action a) {
    static const char *const names[] = {"NO ACTION", "RESTRICT", "CASCADE", "SET NULL", "SET DEFAULT"};
    return names[a];
}

static bool is_named(const struct kl_table *t, struct kl_qualified name) {
    return kl_slice_ieq_str(kl_slice_str(t->ns), name.ns) && kl_slice_ieq_str(kl_slice_str(t->name), name.name);
}

static struct kl_table *find_table(const struct kl_cat *cat, struct kl_qualified name) {
    return kl_cat_table(cat, kl_slice_str(name.ns), kl_slice_str(name.name));
}

const struct kl_foreign_key *kl_table_foreign_key(const struct kl_table *t, struct kl_slice name) {
    for (size_t i = 0; i < t->n_foreign_keys; i++) {
        if (kl_slice_ieq_str(name, t->foreign_keys[i].name)) {
            return &t->foreign_keys[i];
        }
    }
    return NULL;
}

bool kl_cat_next_referencing(const struct kl_cat *cat, const struct kl_table *parent, struct kl_referencing *r) {
    for (; r->i < parent->n_children; r->i++, r->k = 0) {
        r->child = find_table(cat, parent->children[r->i]);
        while (r->child && r->k < r->child->n_foreign_keys) {
            r->key = &r->child->foreign_keys[r->k++];
            if (is_named(parent, r->key->parent)) {
                return true;
            }
        }
    }
    return false;
}

/* ---- resolving a foreign key ---- */

static bool find_column_positions(const struct kl_table *t, const uint32_t *ids, size_t n, uint16_t *ret) {
    for (size_t i = 0; i < n; i++) {
        size_t at = 0;
        while (at < t->n_cols && t->cols[at].id != ids[i]) {
            at++;
        }
        if (at == t->n_cols) {
            return false;
        }
        ret[i] = (uint16_t)at;
    }
    return true;
}

/* Returns true if `cols`, the columns of a unique key of the parent, are exactly the referenced columns in any order.
 * Fills in r->order. */
static bool match_unique(struct kl_reference *r, const uint16_t *cols, size_t n) {
    size_t found = 0;
    for (size_t i = 0; n == r->key->n_cols && i < n; i++) {
        for (size_t k = 0; k < n; k++) {
            if (r->parent_cols[k] == cols[i]) {
                r->order[i] = (uint8_t)k;
                found++;
                break;
            }
        }
    }
    return found == r->key->n_cols;
}

static bool find_unique(struct kl_reference *r) {
    if (match_unique(r, r->parent->pk, r->parent->n_pk)) {
        return true;
    }
    for (size_t i = 0; i < r->parent->n_indexes; i++) {
        r->index = &r->parent->indexes[i];
        if (r->index->unique && !kl_index_is_computed(r->index) && r->index->state == KL_INDEX_READY &&
            match_unique(r, r->index->cols, r->index->n_cols)) {
            return true;
        }
    }
    return false;
}

/* Resolves a foreign key against its two tables. Returns false if a column or the parent's unique key is missing. */
bool kl_reference_link(
    struct kl_table *child, struct kl_table *parent, const struct kl_foreign_key *key, struct kl_reference *ret) {
    *ret = (struct kl_reference){.key = key, .child = child, .parent = parent};
    if (!find_column_positions(child, key->column_ids, key->n_cols, ret->cols)) {
        return false;
    }
    for (size_t i = 0; i < key->rules.n_set; i++) {
        ret->set_cols[i] = ret->cols[key->rules.set[i]];
    }
    return find_column_positions(parent, key->parent_column_ids, key->n_cols, ret->parent_cols) && find_unique(ret);
}

enum kl_rc kl_cat_reference(const struct kl_cat *cat, struct kl_table *child, const struct kl_foreign_key *key,
    struct kl_reference *ret, struct kl_err *err) {
    struct kl_table *parent = is_named(child, key->parent) ? child : find_table(cat, key->parent);
    if (parent && parent->type == child->type && kl_reference_link(child, parent, key, ret)) {
        return KL_OK;
    }
    return kl_fail(err, KL_E_CORRUPT, "foreign key \"%s\" of table %s references a missing table or key", key->name,
        child->qualified.ptr);
}

/* Checks that each referencing column can be compared with its referenced column. */
static enum kl_rc check_types(const struct kl_reference *r, struct kl_err *err) {
    for (size_t i = 0; i < r->key->n_cols; i++) {
        const struct kl_column *a = &r->child->cols[r->cols[i]], *b = &r->parent->cols[r->parent_cols[i]];
        if (a->type.id != b->type.id && !(kl_type_is_integer(a->type.id) && kl_type_is_number(b->type.id))) {
            kl_fail_state(err, KL_E_TYPE, KL_STATE_DATATYPE_MISMATCH,
                "foreign key constraint \"%s\" cannot be implemented: Key columns \"%s\" and \"%s\" are of "
                "incompatible types: %s and %s",
                r->key->name, a->name, b->name, kl_type_ops(a->type.id)->name, kl_type_ops(b->type.id)->name);
            if (kl_table_has_accounts(r->parent)) {
                kl_err_hint(err, "Use the type UUID, or replace the foreign key with the table option OWNER_COLUMN.");
            }
            return KL_E_TYPE;
        }
        if (kl_type_is_bpchar(a->type) && !kl_type_is_padded(a->type)) {
            return kl_fail(err, KL_E_UNSUPPORTED,
                "column \"%s\" of type BPCHAR needs a length to be part of a foreign key", a->name);
        }
    }
    return KL_OK;
}

/* ---- adding a foreign key ---- */

/* Checks that a foreign key links two USER tables or two SHARED tables, and not a temporary table with a permanent one.
 * A partition's writer thread enforces foreign keys, and it can only check rows within that partition. */
static enum kl_rc check_table_types(const struct kl_table *child, const struct kl_table *parent, struct kl_err *err) {
    if (kl_temporary_number(kl_slice_str(child->ns)) != kl_temporary_number(kl_slice_str(parent->ns))) {
        return kl_fail_state(err, KL_E_INVALID_SQL, KL_STATE_INVALID_TABLE_DEFINITION,
            "a foreign key cannot link a temporary table and a permanent table");
    }
    if (parent->options.empties_on_commit && parent != child) {
        return kl_fail(
            err, KL_E_UNSUPPORTED, "a foreign key cannot reference another table with ON COMMIT DELETE ROWS");
    }
    if (child->type == parent->type && kl_table_is_stored(child)) {
        return KL_OK;
    }
    const char *reason = "a row that is visible to all users would depend on a row that one user owns";
    if (child->type == KL_TABLE_STREAM || parent->type == KL_TABLE_STREAM) {
        reason = "rows of a STREAM table expire and are lost on restart";
    } else if (!kl_table_is_stored(parent)) {
        return kl_fail_state(err, KL_E_INVALID_SQL, KL_STATE_WRONG_OBJECT_TYPE,
            "referenced relation \"%s\" is not a table", parent->name);
    } else if (child->type == KL_TABLE_USER) {
        reason = "deleting a referenced row would require searching the partitions of all users";
    }
    kl_fail(err, KL_E_UNSUPPORTED, "%s table %s cannot have a foreign key to %s table %s: %s",
        kl_table_type_name(child->type), child->qualified.ptr, kl_table_type_name(parent->type), parent->qualified.ptr,
        reason);
    kl_err_hint(err, "%s Declare the column without REFERENCES.",
        kl_table_has_accounts(parent) && child->type == KL_TABLE_USER
            ? "The rows of a USER table are erased with their user anyway."
            : "A foreign key must link two USER tables or two SHARED tables.");
    return KL_E_UNSUPPORTED;
}

static enum kl_rc find_columns(
    const struct kl_table *t, const struct kl_slice *names, size_t n, uint32_t *ret, struct kl_err *err) {
    for (size_t i = 0; i < n; i++) {
        int col = kl_table_col(t, names[i]);
        if (col < 0) {
            return kl_fail_state(err, KL_E_NOT_FOUND, KL_STATE_UNDEFINED_COLUMN,
                "column \"%.*s\" referenced in foreign key constraint does not exist",
                KL_FMT(kl_slice_head(names[i], 64)));
        }
        ret[i] = t->cols[col].id;
    }
    return KL_OK;
}

/* Resolves the column list of ON DELETE SET NULL or SET DEFAULT into key->rules.set. */
static enum kl_rc find_set_columns(const struct kl_table *child, const struct kl_foreign_key_def *def,
    struct kl_foreign_key *key, struct kl_err *err) {
    uint32_t ids[KL_FOREIGN_KEY_COLS_MAX];
    KL_TRY(find_columns(child, def->set_cols, def->rules.n_set, ids, err));
    for (size_t i = 0; i < def->rules.n_set; i++) {
        uint8_t position = 0;
        while (position < key->n_cols && key->column_ids[position] != ids[i]) {
            position++;
        }
        if (position == key->n_cols) {
            return kl_fail_state(err, KL_E_INVALID_SQL, KL_STATE_INVALID_COLUMN_REFERENCE,
                "column \"%.*s\" referenced in ON DELETE SET action must be part of foreign key",
                KL_FMT(def->set_cols[i]));
        }
        key->rules.set[i] = position;
    }
    return KL_OK;
}

/* Sets *ret to the validated name of a new foreign key, or to a generated name if the definition has none. */
static enum kl_rc name_key(const struct kl_cat *cat, const struct kl_table *child, const struct kl_foreign_key_def *def,
    struct kl_arena *arena, const char **ret, struct kl_err *err) {
    char buffer[KL_FOREIGN_KEY_COLS_MAX * 72];
    struct kl_buf columns = kl_buf_on(buffer, sizeof(buffer));
    for (size_t i = 0; i < def->n_cols; i++) {
        kl_buf_printf(&columns, "%s%s", i ? "_" : "", child->cols[kl_table_col(child, def->cols[i])].name);
    }
    if (def->name.len > 0) {
        KL_TRY(kl_catalog__check_constraint_name(child, def->name, err));
        *ret = kl_catalog__text(arena, def->name);
    } else {
        *ret = kl_catalog__generate_name(cat, child, kl_buf_view(&columns), "fkey", arena);
    }
    return *ret ? KL_OK : kl_catalog__too_large(err);
}

enum kl_rc kl_cat_resolve_foreign_key(const struct kl_cat *cat, struct kl_table *child,
    const struct kl_foreign_key_def *def, struct kl_arena *arena, struct kl_foreign_key *ret, struct kl_err *err) {
    struct kl_table *parent = kl_cat_table(cat, def->parent_ns, def->parent);
    struct kl_reference r;
    if (!parent) {
        return kl_fail_state(err, KL_E_NOT_FOUND, KL_STATE_UNDEFINED_TABLE,
            "Not found: Table '%.*s' not found in namespace '%.*s'", KL_FMT(def->parent), KL_FMT(def->parent_ns));
    }
    KL_TRY(check_table_types(child, parent, err));
    if (def->n_parent_cols == 0 && parent->n_pk == 0) {
        return kl_fail_state(err, KL_E_INVALID_SQL, KL_STATE_UNDEFINED_OBJECT,
            "there is no primary key for referenced table \"%s\"", parent->name);
    }
    if (def->n_cols != (def->n_parent_cols > 0 ? def->n_parent_cols : parent->n_pk)) {
        return kl_fail_state(err, KL_E_INVALID_SQL, KL_STATE_INVALID_FOREIGN_KEY,
            "number of referencing and referenced columns for foreign key disagree");
    }
    *ret = (struct kl_foreign_key){.parent = {parent->ns, parent->name}, .rules = def->rules, .n_cols = def->n_cols};
    KL_TRY(find_columns(child, def->cols, def->n_cols, ret->column_ids, err));
    KL_TRY(find_set_columns(child, def, ret, err));
    KL_TRY(find_columns(parent, def->parent_cols, def->n_parent_cols, ret->parent_column_ids, err));
    for (size_t i = 0; def->n_parent_cols == 0 && i < parent->n_pk; i++) {
        ret->parent_column_ids[i] = parent->cols[parent->pk[i]].id;
    }
    KL_TRY(name_key(cat, child, def, arena, &ret->name, err));
    if (!kl_reference_link(child, parent, ret, &r)) {
        return kl_fail_state(err, KL_E_INVALID_SQL, KL_STATE_INVALID_FOREIGN_KEY,
            "there is no unique constraint matching given keys for referenced table \"%s\"", parent->name);
    }
    return check_types(&r, err);
}

enum kl_rc kl_catalog__unshare_foreign_keys(struct kl_table *spec, struct kl_arena *arena, struct kl_err *err) {
    struct kl_foreign_key *keys = KL_ARENA_ARRAY(arena, struct kl_foreign_key, spec->n_foreign_keys + 1);
    if (!keys) {
        return kl_catalog__too_large(err);
    }
    memcpy(keys, spec->foreign_keys ? spec->foreign_keys : keys, spec->n_foreign_keys * sizeof(*keys));
    spec->foreign_keys = keys;
    return KL_OK;
}

enum kl_rc kl_catalog__add_foreign_key(struct kl_catalog *c, struct kl_table *spec,
    const struct kl_foreign_key_def *def, struct kl_arena *arena, struct kl_err *err) {
    const struct kl_cat *cat = kl_catalog__base(c);
    if (spec->n_foreign_keys == KL_FOREIGN_KEYS_MAX) {
        return kl_fail(err, KL_E_EXEC, "a table can have at most %d foreign keys", KL_FOREIGN_KEYS_MAX);
    }
    KL_TRY(kl_catalog__unshare_foreign_keys(spec, arena, err));
    KL_TRY(kl_cat_resolve_foreign_key(
        cat, kl_cat_table_by_id(cat, spec->id), def, arena, &spec->foreign_keys[spec->n_foreign_keys], err));
    spec->n_foreign_keys++;
    return KL_OK;
}

static bool uses_column(const struct kl_foreign_key *key, uint32_t column_id) {
    bool uses = false;
    for (size_t i = 0; i < key->n_cols; i++) {
        uses |= key->column_ids[i] == column_id;
    }
    return uses;
}

enum kl_rc kl_catalog__drop_keys_of_column(
    struct kl_table *spec, uint32_t column_id, struct kl_arena *arena, struct kl_err *err) {
    size_t n_remaining = 0;
    KL_TRY(kl_catalog__unshare_foreign_keys(spec, arena, err));
    for (size_t i = 0; i < spec->n_foreign_keys; i++) {
        const struct kl_foreign_key key = spec->foreign_keys[i];
        spec->foreign_keys[n_remaining] = key;
        n_remaining += !uses_column(&key, column_id);
    }
    spec->n_foreign_keys = n_remaining;
    return KL_OK;
}

/* ---- changes that foreign keys prevent ---- */

enum kl_rc kl_catalog__reject_if_in_foreign_key(
    const struct kl_table *t, const struct kl_column *c, const char *action, struct kl_err *err) {
    for (size_t i = 0; i < t->n_foreign_keys; i++) {
        if (uses_column(&t->foreign_keys[i], c->id)) {
            return kl_fail(err, KL_E_EXEC, "column \"%s\" is used by foreign key \"%s\" and cannot %s", c->name,
                t->foreign_keys[i].name, action);
        }
    }
    return KL_OK;
}

static enum kl_rc check_link(
    struct kl_table *child, struct kl_table *parent, const struct kl_foreign_key *key, struct kl_err *err) {
    struct kl_reference r;
    if (kl_reference_link(child, parent, key, &r)) {
        return check_types(&r, err);
    }
    kl_fail_state(err, KL_E_EXEC, KL_STATE_DEPENDENT_OBJECTS_STILL_EXIST,
        "cannot make this change because foreign key \"%s\" of table %s depends on it", key->name,
        child->qualified.ptr);
    kl_err_hint(err, "Run ALTER TABLE %s DROP CONSTRAINT %s first.", child->qualified.ptr, key->name);
    return KL_E_EXEC;
}

enum kl_rc kl_catalog__check_foreign_keys(const struct kl_cat *cat, struct kl_table *t, struct kl_err *err) {
    for (size_t i = 0; i < t->n_foreign_keys; i++) {
        const struct kl_foreign_key *key = &t->foreign_keys[i];
        struct kl_table *parent = is_named(t, key->parent) ? t : find_table(cat, key->parent);
        if (parent) { /* skip the check if the referenced table is absent because it is being renamed or dropped */
            KL_TRY(check_link(t, parent, key, err));
        }
    }
    for (struct kl_referencing r = {0}; kl_cat_next_referencing(cat, t, &r);) {
        if (r.child->id != t->id) {
            KL_TRY(check_link(r.child, t, r.key, err));
        }
    }
    return KL_OK;
}

/* ---- updating parents and children ---- */

static bool references(const struct kl_table *child, const struct kl_table *parent) {
    for (size_t i = 0; i < child->n_foreign_keys; i++) {
        if (is_named(parent, child->foreign_keys[i].parent)) {
            return true;
        }
    }
    return false;
}

/* Rebuilds the list of tables that reference the parent `name`. Stores the parent even if the list is unchanged, so
 * that concurrent transactions detect the new foreign key (see foreign_key.h). */
static enum kl_rc rebuild_children(
    struct kl_catalog *c, struct kl_qualified name, struct kl_arena *arena, struct kl_err *err) {
    const struct kl_cat *cat = kl_catalog__base(c);
    const struct kl_table *parent = find_table(cat, name);
    if (!parent) {
        return KL_OK;
    }
    struct kl_table spec = kl_catalog__spec(parent);
    struct kl_qualified *children = KL_ARENA_ARRAY(arena, struct kl_qualified, cat->n_tables);
    if (!children) {
        return kl_catalog__too_large(err);
    }
    spec.children = children;
    spec.n_children = 0;
    for (size_t i = 0; i < cat->n_tables; i++) {
        if (references(cat->by_id[i], parent)) {
            children[spec.n_children++] = (struct kl_qualified){cat->by_id[i]->ns, cat->by_id[i]->name};
        }
    }
    return kl_catalog__store_spec(c, &spec, err);
}

/* Redirects the child's foreign keys from `before` to the renamed parent `after`, or drops them if `after` is NULL. */
static enum kl_rc retarget_child_keys(struct kl_catalog *c, const struct kl_table *child, const struct kl_table *before,
    const struct kl_table *after, struct kl_err *err) {
    struct kl_foreign_key keys[KL_FOREIGN_KEYS_MAX];
    struct kl_table spec = kl_catalog__spec(child);
    spec.foreign_keys = keys;
    spec.n_foreign_keys = 0;
    for (size_t i = 0; i < child->n_foreign_keys; i++) {
        struct kl_foreign_key key = child->foreign_keys[i];
        bool affected = is_named(before, key.parent);
        key.parent = affected && after ? (struct kl_qualified){after->ns, after->name} : key.parent;
        keys[spec.n_foreign_keys] = key;
        spec.n_foreign_keys += !affected || after;
    }
    return kl_catalog__store_spec(c, &spec, err);
}

/* Updates the related tables after a table changed from `before` to `after`, which is NULL if it was dropped. A rename
 * or drop affects its children and parents. An added or removed foreign key affects only its parents. */
static enum kl_rc relink(struct kl_catalog *c, const struct kl_table *before, const struct kl_table *after,
    struct kl_arena *arena, struct kl_err *err) {
    struct kl_cat *draft = kl_catalog__draft(c);
    bool moved = !after || !is_named(after, (struct kl_qualified){before->ns, before->name});
    for (size_t i = 0; moved && before->n_children > 0 && i < draft->n_tables; i++) {
        if (references(draft->by_id[i], before)) {
            KL_TRY(retarget_child_keys(c, draft->by_id[i], before, after, err));
        }
    }
    if (!moved && before->n_foreign_keys == after->n_foreign_keys) {
        return KL_OK;
    }
    const struct kl_table *more = after && after->n_foreign_keys > before->n_foreign_keys ? after : before;
    for (size_t i = 0; i < more->n_foreign_keys; i++) {
        struct kl_qualified parent = more->foreign_keys[i].parent;
        struct kl_arena_mark mark = kl_arena_mark(arena);
        KL_TRY(rebuild_children(
            c, after && is_named(before, parent) ? (struct kl_qualified){after->ns, after->name} : parent, arena, err));
        kl_arena_rewind(arena, mark);
    }
    return KL_OK;
}

enum kl_rc kl_catalog__relink(struct kl_catalog *c, const struct kl_table *before, struct kl_err *err) {
    struct kl_table *after = kl_cat_table_by_id(kl_catalog__base(c), before->id);
    struct kl_arena arena;
    if (after) {
        /* keep `after` alive, because updating the foreign keys of a self-referencing table replaces it in the
         * unpublished snapshot */
        kl_table_ref(after);
    }
    kl_arena_init(&arena, KL_CATALOG_RECORD_MAX);
    enum kl_rc rc = relink(c, before, after, &arena, err);
    kl_arena_deinit(&arena);
    kl_table_unref(after);
    return rc;
}

enum kl_rc kl_catalog__store_linked(struct kl_catalog *c, const struct kl_table *spec, struct kl_err *err) {
    kl_auto_table *before = kl_cat_table_by_id(kl_catalog__base(c), spec->id);
    kl_table_ref(before);
    KL_TRY(kl_catalog__store_spec(c, spec, err));
    return kl_catalog__relink(c, before, err);
}

enum kl_rc kl_cat_copy_foreign_keys(
    struct kl_catalog *c, const struct kl_table *t, struct kl_slice only, struct kl_err *err) {
    struct kl_foreign_key keys[KL_FOREIGN_KEYS_MAX];
    struct kl_table spec = kl_catalog__spec(find_table(kl_catalog__base(c), (struct kl_qualified){t->ns, t->name}));
    spec.foreign_keys = keys;
    for (size_t i = 0; i < t->n_foreign_keys; i++) {
        const struct kl_foreign_key *key = &t->foreign_keys[i];
        if ((only.len == 0 || kl_slice_ieq_str(only, key->parent.ns)) && find_table(kl_catalog__base(c), key->parent)) {
            keys[spec.n_foreign_keys++] = *key;
        }
    }
    return spec.n_foreign_keys > 0 ? kl_catalog__store_linked(c, &spec, err) : KL_OK;
}

bool kl_cat_identifies_accounts(const struct kl_cat *cat, const struct kl_table *t) {
    for (size_t i = 0; t != NULL && i < t->n_foreign_keys; i++) {
        const struct kl_foreign_key *key = &t->foreign_keys[i];
        if (kl_is_sole_primary_key(t, key->column_ids, key->n_cols) &&
            kl_table_has_accounts(find_table(cat, key->parent))) {
            return true;
        }
    }
    return kl_table_has_accounts(t);
}

/* The parent may be a different table than in the backup, so the columns of both sides are checked. */
static bool holds_account_id(const struct kl_cat *cat, const struct kl_table *t, const struct kl_foreign_key *key) {
    const struct kl_table *parent = find_table(cat, key->parent);
    bool is_uuid = false;
    for (size_t i = 0; i < t->n_cols; i++) {
        is_uuid |= t->cols[i].id == key->column_ids[0] && t->cols[i].type.id == KL_T_UUID;
    }
    return t->type == KL_TABLE_SHARED && is_uuid && kl_cat_identifies_accounts(cat, parent) &&
           kl_is_sole_primary_key(parent, key->parent_column_ids, key->n_cols);
}

/* Returns true if the key's parent exists, and still has a unique key on these columns, with matching types. */
static bool has_parent(const struct kl_cat *cat, struct kl_table *child, const struct kl_foreign_key *key) {
    struct kl_reference r;
    struct kl_err ignored = {0};
    return kl_cat_reference(cat, child, key, &r, &ignored) == KL_OK && check_types(&r, &ignored) == KL_OK;
}

enum kl_rc kl_cat_copy_outside_keys(struct kl_catalog *c, const struct kl_table *t, bool is_copy, struct kl_err *err) {
    const struct kl_cat *cat = kl_catalog__base(c);
    struct kl_table *restored = kl_cat_table_by_id(cat, t->id);
    struct kl_foreign_key keys[KL_FOREIGN_KEYS_MAX];
    struct kl_table spec = kl_catalog__spec(restored);
    spec.foreign_keys = keys;
    spec.n_foreign_keys = 0;
    for (const struct kl_foreign_key *key = t->foreign_keys; key < t->foreign_keys + t->n_foreign_keys; key++) {
        const struct kl_foreign_key *existing = kl_table_foreign_key(restored, kl_slice_str(key->name));
        bool blocks = key->rules.on_delete == KL_KEY_NO_ACTION || key->rules.on_delete == KL_KEY_RESTRICT;
        if (existing != NULL) {
            keys[spec.n_foreign_keys++] = *existing;
        } else if (is_copy ? holds_account_id(cat, t, key) && !blocks : has_parent(cat, restored, key)) {
            keys[spec.n_foreign_keys] = *key;
            keys[spec.n_foreign_keys++].rules.not_valid = true;
        }
    }
    return spec.n_foreign_keys > restored->n_foreign_keys ? kl_catalog__store_linked(c, &spec, err) : KL_OK;
}
