/* Builds the list of all objects that have an OID and that the session may see, once per statement. Every catalog
 * relation and function reads this list, so an object that is not in it is hidden everywhere.
 *
 *   OID                    object
 *   below 16384            built-in objects
 *   16384 + 8 * id + k     the table, index or enum with this id, and the parts of which it has at most one
 *   2^30 + hash of names   schemas, accounts, and the parts of which a table may have several
 *
 * OIDs therefore need no storage, and are the same after a restart and on every node of a cluster. If an OID is already
 * in use, the object gets the next free one. */
#include "catalog/channel_tables.h"
#include "catalog/cron_tables.h"
#include "catalog/sequence.h"
#include "sql/bind/search_path.h"
#include "sql/bind/stored_columns.h"
#include "sql/bind/supabase.h"
#include "system/pg_catalog/dump.h"

#include <xxhash.h>

#define OID_PUBLIC 2200
#define OID_INFORMATION_SCHEMA 13000
#define OID_SYSTEM 14000 /* OID of the schema "system"; its tables have the following OIDs */
#define OID_FIRST_FUNCTION 9000
#define OID_FIRST_SUPABASE_FUNCTION 9900
#define OID_FIRST_HASHED (1u << 30)
#define NAME_KEY_BYTES 160

enum part { ITSELF, ROW_TYPE, ARRAY_TYPE, KEY_INDEX, CONSTRAINT, RULE, PARTS };
static_assert(PARTS <= KL_PG_OIDS_PER_ID, "each part needs an OID");

static uint32_t oid_of_id(uint32_t id, enum part part) { return kl_pg_oid_of_id(id) + part; }

static uint32_t oid_of_name(enum kl__pg_kind kind, uint32_t parent, struct kl_slice name) {
    return OID_FIRST_HASHED + (uint32_t)(XXH3_64bits_withSeed(name.ptr, name.len, (uint64_t)parent << 8 | kind) >> 35);
}

uint32_t kl__pg_account_oid(struct kl_slice id) { return oid_of_name(KL__PG_ROLE, 0, id); }

/* ---- lookup ---- */

/* Builds the key for c->by_name in `key`. Role names are case-sensitive, and all other names are case-insensitive. */
static struct kl_slice name_key(
    enum kl__pg_kind kind, const struct kl__pg_object *schema, struct kl_slice name, char key[NAME_KEY_BYTES]) {
    uint32_t parent = kl__pg_oid(schema);
    size_t n = 1 + sizeof(parent);
    key[0] = (char)kind;
    memcpy(key + 1, &parent, sizeof(parent));
    for (size_t i = 0; i < name.len && n < NAME_KEY_BYTES; i++) {
        char ch = name.ptr[i];
        key[n++] = kind != KL__PG_ROLE && ch >= 'A' && ch <= 'Z' ? (char)(ch + 32) : ch;
    }
    return kl_slice(key, n);
}

static const struct kl__pg_object *in_schema(
    const struct kl__pg_catalog *c, enum kl__pg_kind kind, const struct kl__pg_object *schema, struct kl_slice name) {
    char key[NAME_KEY_BYTES];
    return kl_map_get(&c->by_name, name_key(kind, schema, name, key));
}

static const struct kl__pg_object *schema_of(const struct kl__pg_catalog *c, const char *ns) {
    return in_schema(c, KL__PG_SCHEMA, NULL, kl_slice_str(ns));
}

const struct kl__pg_object *kl__pg_by_oid(const struct kl__pg_catalog *c, enum kl__pg_kind kind, uint32_t oid) {
    const struct kl__pg_object *o = kl_map_get(&c->by_oid, kl_slice(&oid, sizeof(oid)));
    return o != NULL && o->kind == kind ? o : NULL;
}

const char *kl__pg_current_schema(const struct kl__pg_catalog *c) {
    const struct kl_namespace *ns =
        kl_cat_namespace(c->cat, kl_cat_resolve_namespace(c->cat, kl_sql_current_namespace(c->cat, c->session)));
    return ns != NULL ? kl_cat_schema_name(c->cat, ns->name) : NULL;
}

const struct kl__pg_object *kl__pg_by_name(
    const struct kl__pg_catalog *c, enum kl__pg_kind kind, const struct kl__pg_object *schema, struct kl_slice name) {
    if (schema != NULL || kind == KL__PG_SCHEMA || kind == KL__PG_ROLE) {
        return in_schema(c, kind, schema, name);
    }
    const struct kl__pg_object *o = c->temporary != NULL ? in_schema(c, kind, c->temporary, name) : NULL;
    o = o != NULL ? o : in_schema(c, kind, schema_of(c, "pg_catalog"), name);
    o = o != NULL ? o : in_schema(c, kind, schema_of(c, kl__pg_current_schema(c)), name);
    if (o == NULL) {
        struct kl_search_path path;
        kl_sql_search_path(c->cat, c->session, &path);
        for (size_t i = 0; o == NULL && i < path.n; i++) {
            o = in_schema(c, kind, schema_of(c, kl_cat_schema_name(c->cat, path.names[i])), name);
        }
    }
    return o;
}

bool kl__pg_is_visible(const struct kl__pg_catalog *c, const struct kl__pg_object *o) {
    if (c->for_dump) {
        return kl__pg_oid(o->schema) == KL__OID_PG_CATALOG;
    }
    const struct kl__pg_object *found = kl__pg_by_name(c, o->kind, NULL, kl_slice_str(o->name));
    return found == o || (found != NULL && o->function != NULL && found->schema == o->schema); /* an overload */
}

const struct kl_column *kl__pg_column_at(const struct kl_table *t, int64_t attnum) {
    for (size_t i = 0; i < t->n_cols; i++) {
        if (kl_pg_attnum(t, &t->cols[i]) == attnum) {
            return &t->cols[i];
        }
    }
    return NULL;
}

uint32_t kl__pg_oid_of_relation(const char *name) {
    const struct kl_table *t = kl_pg_relation_named(KL_S("pg_catalog"), kl_slice_str(name));
    return t != NULL ? kl_pg_relation_at(t->id - KL_PG_TABLE_BASE)->oid : 0;
}

/* ---- adding ---- */

static const char *checked_name(struct kl__pg_catalog *c, const char *name) {
    c->failed |= name == NULL;
    return name != NULL ? name : "";
}

/* Adds a copy of `o` to the list and returns it. If o.oid is 0, the OID is derived from a hash of the name. If the
 * arena is full, sets c->failed and returns a placeholder. */
static struct kl__pg_object *add(struct kl__pg_catalog *c, struct kl__pg_object o) {
    struct kl__pg_object *object = KL_ARENA_NEW(&c->arena, struct kl__pg_object);
    if (object == NULL) {
        c->failed = true;
        c->spare = o;
        return &c->spare;
    }
    if (o.relation != NULL) {
        o.schema = o.relation->schema;
        o.table = o.relation->table;
    }
    if (o.oid == 0) {
        o.oid = oid_of_name(o.kind, kl__pg_oid(o.relation != NULL ? o.relation : o.schema), kl_slice_str(o.name));
    }
    while (kl_map_get(&c->by_oid, kl_slice(&o.oid, sizeof(o.oid))) != NULL) {
        o.oid++;
    }
    *object = o;
    kl_map_put(&c->by_oid, kl_slice(&o.oid, sizeof(o.oid)), object);
    if (o.kind <= KL__PG_ROLE && in_schema(c, o.kind, o.schema, kl_slice_str(o.name)) == NULL) {
        char key[NAME_KEY_BYTES];
        kl_map_put(&c->by_name, name_key(o.kind, o.schema, kl_slice_str(o.name), key), object);
    }
    *(c->last[o.kind] != NULL ? &c->last[o.kind]->next : &c->first[o.kind]) = object;
    return c->last[o.kind] = object;
}
#define ADD(c, what, ...) add(c, (struct kl__pg_object){.kind = KL__PG_##what, __VA_ARGS__})

static void add_array_type(struct kl__pg_catalog *c, struct kl__pg_object *element, uint32_t oid) {
    const char *name = checked_name(c, kl_arena_printf(&c->arena, "_%s", element->name));
    element->partner =
        ADD(c, TYPE, .oid = oid, .letter = 'b', .name = name, .schema = element->schema, .element = element);
}

/* Adds a type's input, output, receive and send functions. Drivers use the names of these functions to distinguish
 * arrays from other types. */
static void add_codecs(struct kl__pg_catalog *c, const char *prefix, uint32_t type, uint32_t first_oid) {
    static const char *const suffixes[] = {"in", "out", "recv", "send"};
    const uint32_t returns[] = {type, kl_pg_types[KL_PG_TEXT].oid, type, kl_pg_types[KL_PG_BYTEA].oid};
    for (uint32_t i = 0; i < KL_LEN(suffixes); i++) {
        ADD(c, FUNCTION, .oid = first_oid + i,
            .name = checked_name(c, kl_arena_printf(&c->arena, "%s%s", prefix, suffixes[i])),
            .schema = schema_of(c, "pg_catalog"), .returns = returns[i]);
    }
}

/* Adds the built-in types, with their array types and I/O functions. */
static void add_builtin_types(struct kl__pg_catalog *c) {
    uint32_t function_oid = OID_FIRST_FUNCTION;
    add_codecs(c, "array_", 2277, function_oid);
    add_codecs(c, "enum_", 3500, function_oid += 4);
    for (uint8_t i = 1; i < (uint8_t)KL_PG_LIMIT; i++) {
        const struct kl_pg_type *t = &kl_pg_types[i];
        const struct kl__pg_object *catalog = schema_of(c, "pg_catalog");
        const struct kl__pg_object *extension_schema = i == KL_PG_VECTOR ? schema_of(c, "public") : NULL;
        struct kl__pg_object *o = ADD(c, TYPE, .oid = t->oid, .letter = strchr("PX", t->category) ? 'p' : 'b',
            .name = t->name, .schema = extension_schema != NULL ? extension_schema : catalog, .builtin = i);
        if (extension_schema != NULL) { /* statements can use the type whatever the search path is */
            char key[NAME_KEY_BYTES];
            kl_map_put(&c->by_name, name_key(KL__PG_TYPE, catalog, kl_slice_str(t->name), key), o);
        }
        if (t->array_oid != 0) {
            add_array_type(c, o, t->array_oid);
        }
        bool has_underscore = (strchr("DTIPU", t->category) != NULL && i != KL_PG_BYTEA && i != KL_PG_XID &&
                                  i != KL_PG_ACLITEM && i != KL_PG_TSVECTOR && i != KL_PG_TSQUERY) ||
                              i == KL_PG_BIT || i == KL_PG_NUMERIC || i == KL_PG_NODE_TREE;
        add_codecs(c, checked_name(c, kl_arena_printf(&c->arena, "%s%s", t->name, has_underscore ? "_" : "")), t->oid,
            function_oid += 4);
    }
}

bool kl__pg_is_internal_table(const struct kl_table *t) { return kl_table_is_for_channels(t) || kl_table_is_cron(t); }

bool kl__pg_is_internal_schema(const struct kl_cat *cat, const struct kl_namespace *ns) {
    bool is_cron = kl_cat_is_cron_namespace(cat, ns->name);
    if (strcmp(ns->name, "dba") != 0 && !is_cron) {
        return strcmp(ns->name, "system") == 0;
    }
    for (size_t i = 0; i < kl_cat_n_tables(cat); i++) {
        const struct kl_table *t = kl_cat_table_at(cat, i);
        if (strcmp(t->ns, ns->name) == 0 && !kl__pg_is_internal_table(t)) {
            return false;
        }
    }
    return ns->types == NULL && (ns->functions == NULL || is_cron);
}

/* Adds pg_catalog and every namespace that the session may see. */
static void add_schemas(struct kl__pg_catalog *c) {
    ADD(c, SCHEMA, .oid = KL__OID_PG_CATALOG, .name = "pg_catalog");
    for (size_t i = 0; i < kl_cat_n_namespaces(c->cat); i++) {
        const char *name = kl_cat_schema_name(c->cat, kl_cat_namespace_at(c->cat, i)->name);
        uint32_t oid = 0;
        if (strcmp(name, "public") == 0) {
            oid = OID_PUBLIC;
        } else if (strcmp(name, "information_schema") == 0) {
            oid = OID_INFORMATION_SCHEMA;
        } else if (strcmp(name, "system") == 0) {
            oid = OID_SYSTEM;
        }
        if (kl_auth_sees_namespace(c->session, name) &&
            !(c->for_dump && kl__pg_is_internal_schema(c->cat, kl_cat_namespace_at(c->cat, i)))) {
            const struct kl__pg_object *o = ADD(c, SCHEMA, .oid = oid, .name = name);
            c->temporary = kl_temporary_number(kl_slice_str(name)) != 0 ? o : c->temporary;
        }
    }
}

/* Adds the group roles, under the names that policies use for them, and the caller's own account. */
static void add_roles(struct kl__pg_catalog *c) {
    const struct kl_session *s = c->session;
    ADD(c, ROLE, .oid = KL__OID_OWNER, .letter = 'g', .name = KL__PG_OWNER, .account.role = KL_ROLE_DBA);
    ADD(c, ROLE, .oid = 8010, .letter = 'g', .name = "anon", .account.role = KL_ROLE_ANONYMOUS);
    ADD(c, ROLE, .oid = 8011, .letter = 'g', .name = "authenticated", .account.role = KL_ROLE_USER);
    ADD(c, ROLE, .oid = 8012, .letter = 'g', .name = "service_role", .account = {KL_ROLE_SERVICE, true});
    struct kl_user self = {0};
    struct kl_err ignored = {0};
    if (s->user.len > 0 && in_schema(c, KL__PG_ROLE, NULL, s->user) == NULL) {
        bool found = kl_user_get(c->engine->options.store, s->user, &c->arena, &self, &ignored) == KL_OK;
        ADD(c, ROLE, .letter = 'a', .name = checked_name(c, kl_arena_dup(&c->arena, s->user).ptr),
            .account = {s->role, s->acts_for_all, found && self.create_role, found && self.is_suspended});
    }
}

static enum kl_rc add_account(void *ctx, const struct kl_user *u) {
    struct kl__pg_catalog *c = ctx;
    if (u->deleted_us == 0 && in_schema(c, KL__PG_ROLE, NULL, u->id) == NULL) {
        ADD(c, ROLE, .letter = 'a', .name = checked_name(c, kl_arena_dup(&c->arena, u->id).ptr),
            .account = {u->role, kl_user_acts_for_all(u), u->create_role, u->is_suspended});
    }
    return c->failed ? KL_E_TOO_LARGE : KL_OK;
}

static void describe_domain(struct kl__pg_catalog *c, struct kl__pg_object *type, const struct kl_domain *domain) {
    type->letter = 'd';
    type->domain = domain;
    for (const struct kl_check *k = domain->checks; k < domain->checks + domain->n_checks; k++) {
        ADD(c, DOMAIN_CHECK, .oid = oid_of_name(KL__PG_DOMAIN_CHECK, type->oid, kl_slice_str(k->name)), .letter = 'c',
            .name = k->name, .schema = type->schema, .partner = type, .check = k);
    }
}

/* Adds the enums and domains of a namespace, with their labels and constraints. */
static void add_user_types(struct kl__pg_catalog *c, const struct kl_namespace *ns) {
    const struct kl__pg_object *schema = schema_of(c, kl_cat_schema_name(c->cat, ns->name));
    for (size_t i = 0; schema != NULL && ns->types != NULL && i < ns->types->n; i++) {
        const struct kl_user_type *e = &ns->types->all[i];
        struct kl__pg_object *type =
            ADD(c, TYPE, .oid = oid_of_id(e->id, ITSELF), .letter = 'e', .name = e->name, .schema = schema);
        add_array_type(c, type, oid_of_id(e->id, ARRAY_TYPE));
        if (e->domain != NULL) {
            describe_domain(c, type, e->domain);
        }
        for (size_t k = 0; k < e->n_labels; k++) {
            ADD(c, LABEL, .oid = oid_of_name(KL__PG_LABEL, type->oid, kl_slice_str(e->labels[k])), .name = e->labels[k],
                .partner = type, .position = k + 1);
        }
    }
}

static void add_functions(struct kl__pg_catalog *c, const struct kl_namespace *ns) {
    const struct kl__pg_object *schema = schema_of(c, kl_cat_schema_name(c->cat, ns->name));
    for (size_t i = 0; schema != NULL && ns->functions != NULL && i < ns->functions->n; i++) {
        const struct kl_function *f = &ns->functions->all[i];
        uint32_t seed = oid_of_name(KL__PG_FUNCTION, schema->oid, kl_slice_str(f->signature));
        ADD(c, FUNCTION, .oid = oid_of_name(KL__PG_FUNCTION, seed, kl_slice_str(f->name)), .name = f->name,
            .schema = schema, .function = f);
    }
}

/* Adds the built-in functions of Supabase's schemas, where those exist. A dump must not create them. */
static void add_supabase_functions(struct kl__pg_catalog *c) {
    const char *ns;
    const struct kl_function *f;
    for (uint32_t i = 0; !c->for_dump && (f = kl_sql_supabase_function_at(i, &ns)) != NULL; i++) {
        const struct kl__pg_object *schema = schema_of(c, ns);
        if (schema != NULL && in_schema(c, KL__PG_FUNCTION, schema, kl_slice_str(f->name)) == NULL) {
            ADD(c, FUNCTION, .oid = OID_FIRST_SUPABASE_FUNCTION + i, .name = f->name, .schema = schema, .function = f);
        }
    }
}

static void add_index(struct kl__pg_catalog *c, struct kl__pg_object index, uint32_t constraint_oid, char contype) {
    struct kl__pg_object constraint = index, *added;
    index.kind = KL__PG_CLASS;
    index.letter = 'i';
    added = add(c, index);
    if (contype != 0) {
        constraint.kind = KL__PG_CONSTRAINT;
        constraint.letter = contype;
        constraint.oid = constraint_oid;
        constraint.partner = added;
        added->partner = add(c, constraint);
    }
}

static void add_check(struct kl__pg_catalog *c, const struct kl__pg_object *table, const struct kl_check *check) {
    const struct kl_table *t = table->table;
    uint16_t *cols = KL_ARENA_ARRAY(&c->arena, uint16_t, t->n_cols + 1);
    size_t n = cols != NULL ? kl_sql_stored_columns(t, check->expr, cols) : 0;
    c->failed |= cols == NULL;
    ADD(c, CONSTRAINT, .letter = 'c', .name = check->name, .relation = table, .cols = cols, .n_cols = n,
        .check = check);
}

bool kl__pg_has_default(const struct kl_column *col) {
    return col->def.kind != KL_DEFAULT_NONE && !kl__pg_is_identity(col) &&
           !(col->def.kind == KL_DEFAULT_LITERAL && col->def.value.null && col->domain == NULL);
}

/* Adds the objects that belong to a table: its indexes, constraints, defaults, sequences and policies, and the rule of
 * a view. Foreign keys are added later, when all tables are listed. */
static void add_parts(struct kl__pg_catalog *c, const struct kl__pg_object *table) {
    const struct kl_table *t = table->table;
    if (t->n_pk > 0) {
        struct kl__pg_object key = {.oid = oid_of_id(t->id, KEY_INDEX), .relation = table, .cols = t->pk};
        key.name = t->pk_name;
        key.n_cols = t->n_pk;
        add_index(c, key, oid_of_id(t->id, CONSTRAINT), 'p');
    }
    for (const struct kl_index *x = t->indexes; x < t->indexes + t->n_indexes; x++) {
        struct kl__pg_object index = {.oid = oid_of_id(x->id, ITSELF), .name = x->name, .relation = table, .index = x};
        index.cols = x->cols;
        index.n_cols = kl_index_has_expressions(x) ? 0 : x->n_cols;
        add_index(c, index, oid_of_id(x->id, CONSTRAINT), x->constraint ? 'u' : 0);
    }
    for (size_t i = 0; i < t->n_checks; i++) {
        add_check(c, table, &t->checks[i]);
    }
    for (const struct kl_column *col = t->cols; col < t->cols + t->n_cols; col++) {
        if (kl__pg_has_default(col)) {
            ADD(c, DEFAULT, .name = col->name, .relation = table, .column = col);
        }
        if (col->def.kind == KL_DEFAULT_SEQUENCE) {
            ADD(c, CLASS, .letter = 'S',
                .name = checked_name(c, kl_arena_dup(&c->arena, kl_val_slice(&col->def.value)).ptr), .relation = table,
                .column = col);
        }
    }
    for (size_t i = 0; i < t->n_triggers; i++) {
        ADD(c, TRIGGER, .name = t->triggers[i].name, .relation = table, .trigger = &t->triggers[i]);
    }
    for (size_t i = 0; i < t->n_policies; i++) {
        ADD(c, POLICY, .name = t->policies[i].name, .relation = table, .policy = &t->policies[i]);
    }
    if (t->type == KL_TABLE_VIEW) {
        ADD(c, RULE, .oid = oid_of_id(t->id, RULE), .name = "_RETURN", .relation = table);
    }
}

/* Adds a table or view with its row type and dependent objects, if the session may query it. System tables are listed
 * as views. */
static void add_table(struct kl__pg_catalog *c, struct kl_table *t) {
    const struct kl__pg_object *schema = schema_of(c, kl_cat_schema_name(c->cat, t->ns));
    if (schema == NULL || schema->oid == OID_INFORMATION_SCHEMA || !kl_auth_may_query(c->session, t) ||
        (c->for_dump && kl__pg_is_internal_table(t))) {
        return;
    }
    if (t->type == KL_TABLE_SYSTEM) {
        ADD(c, CLASS, .oid = OID_SYSTEM + 1 + (t->id - KL_SYS_TABLE_BASE), .letter = 'v', .name = t->name,
            .schema = schema, .table = t);
        return;
    }
    if (kl_table_is_sequence(t)) {
        ADD(c, CLASS, .oid = oid_of_id(t->id, ITSELF), .letter = 'S', .name = t->name, .schema = schema, .table = t,
            .column = &t->cols[0]);
        return;
    }
    struct kl__pg_object *o = ADD(c, CLASS, .oid = oid_of_id(t->id, ITSELF),
        .letter = t->type == KL_TABLE_VIEW ? 'v' : 'r', .name = t->name, .schema = schema, .table = t);
    struct kl__pg_object *row =
        ADD(c, TYPE, .oid = oid_of_id(t->id, ROW_TYPE), .letter = 'c', .name = t->name, .relation = o);
    o->partner = row;
    add_array_type(c, row, oid_of_id(t->id, ARRAY_TYPE));
    add_parts(c, o);
}

const struct kl__pg_object *kl__pg_object_of(const struct kl__pg_catalog *c, const struct kl_table *t) {
    const struct kl__pg_object *schema = schema_of(c, kl_cat_schema_name(c->cat, t->ns));
    const struct kl__pg_object *o = schema != NULL ? in_schema(c, KL__PG_CLASS, schema, kl_slice_str(t->name)) : NULL;
    return o != NULL && o->table == t && kl__pg_is_table(o) ? o : NULL;
}

/* Returns the object for an index of `table`, or NULL. A NULL `index` selects the primary key. A table's indexes
 * directly follow it in the list. */
static const struct kl__pg_object *index_of(const struct kl__pg_object *table, const struct kl_index *index) {
    const struct kl__pg_object *o = table != NULL ? table->next : NULL;
    while (o != NULL && o->relation == table && (o->letter != 'i' || o->index != index)) {
        o = o->next;
    }
    return o != NULL && o->relation == table ? o : NULL;
}

/* Adds a table's foreign keys, except for those that reference a table that the session cannot see. */
static void add_foreign_keys(struct kl__pg_catalog *c, const struct kl__pg_object *table) {
    for (size_t i = 0; i < table->table->n_foreign_keys; i++) {
        const struct kl_foreign_key *key = &table->table->foreign_keys[i];
        struct kl_reference *r = KL_ARENA_NEW(&c->arena, struct kl_reference);
        c->failed |= r == NULL;
        if (r == NULL || kl_cat_reference(c->cat, table->table, key, r, NULL) != KL_OK) {
            continue;
        }
        const struct kl__pg_object *index = index_of(kl__pg_object_of(c, r->parent), r->index);
        if (index != NULL) {
            ADD(c, CONSTRAINT, .letter = 'f', .name = key->name, .relation = table, .partner = index, .cols = r->cols,
                .n_cols = key->n_cols, .reference = r);
        }
    }
}

static enum kl_rc check_memory(const struct kl__pg_catalog *c, struct kl_err *err) {
    return c->failed ? kl_fail_memory(err) : KL_OK;
}

enum kl_rc kl__pg_list_objects(struct kl__pg_catalog *c, struct kl_err *err) {
    if (c->for_dump && !kl_role_is_admin(c->session->role)) {
        kl_fail(err, KL_E_PERMISSION_DENIED, "pg_dump would omit the tables and rows that this account cannot see");
        kl_err_hint(err, "Run pg_dump with a dba account.");
        return KL_E_PERMISSION_DENIED;
    }
    if (c->listed) {
        return check_memory(c, err);
    }
    c->listed = true;
    add_schemas(c);
    add_builtin_types(c);
    ADD(c, FUNCTION, .oid = KL__OID_PLPGSQL_VALIDATOR, .name = "plpgsql_validator",
        .schema = schema_of(c, "pg_catalog"), .returns = kl_pg_types[KL_PG_VOID].oid);
    ADD(c, FUNCTION, .oid = KL__OID_PLPGSQL_CALL, .name = "plpgsql_call_handler", .schema = schema_of(c, "pg_catalog"),
        .returns = kl_pg_types[KL_PG_VOID].oid);
    ADD(c, FUNCTION, .oid = KL__OID_PLPGSQL_INLINE, .name = "plpgsql_inline_handler",
        .schema = schema_of(c, "pg_catalog"), .returns = kl_pg_types[KL_PG_VOID].oid);
    for (size_t i = 0; i < kl_pg_n_relations(); i++) {
        struct kl_pg_relation *r = kl_pg_relation_at(i);
        if (r->kind != 0) {
            ADD(c, CLASS, .oid = r->oid, .letter = r->kind, .name = r->table.name, .schema = schema_of(c, r->table.ns),
                .table = &r->table);
        }
    }
    for (size_t i = 0; i < kl_cat_n_namespaces(c->cat); i++) {
        add_user_types(c, kl_cat_namespace_at(c->cat, i));
        add_functions(c, kl_cat_namespace_at(c->cat, i));
    }
    add_supabase_functions(c);
    for (size_t i = 0; i < kl_cat_n_tables(c->cat) && !c->failed; i++) {
        add_table(c, kl_cat_table_at(c->cat, i));
    }
    KL__PG_EACH(o, c, KL__PG_CLASS) {
        if (o->letter == 'r') {
            add_foreign_keys(c, o);
        }
    }
    add_roles(c);
    return check_memory(c, err);
}

enum kl_rc kl__pg_list_accounts(struct kl__pg_catalog *c, struct kl_err *err) {
    enum kl_rc rc = KL_OK;
    if (!c->has_accounts && kl_role_is_admin(c->session->role)) {
        c->has_accounts = true;
        rc = kl_user_each(c->engine->options.store, add_account, c, err);
    }
    KL_TRY(check_memory(c, err));
    return rc;
}
