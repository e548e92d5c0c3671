/* Parses CREATE TABLE and DROP TABLE. Syntax errors are reported first, then missing privileges, and then invalid
 * definitions. The catalog checks again whether names exist when it applies the change, because the snapshot used here
 * may be outdated by then. */
#include "sql/command/parse.h"
#include <stdio.h>

/* ---- CREATE: columns and constraints ---- */
#define CHECKS_MAX 64
struct columns {
    struct kl_column_def *list;
    size_t n, cap;
    struct kl_index_def uniques[KL_INDEXES_MAX];
    struct kl_key_columns unique_keys[KL_INDEXES_MAX]; /* resolved after all columns have been declared */
    int unique_at[KL_INDEXES_MAX];
    size_t n_uniques;
    struct kl_index_def indexes[KL_INDEXES_MAX];
    size_t n_indexes;
    struct kl_check_def checks[CHECKS_MAX];
    size_t n_checks;
    struct kl_foreign_key_def foreign_keys[KL_FOREIGN_KEYS_MAX];
    size_t n_foreign_keys;
    bool has_pk;
    struct kl_key_columns pk; /* has no columns if they are already marked, as for an inline PRIMARY KEY */
    struct kl_slice pk_name;
};

static struct kl_column_def *find_column(struct columns *c, struct kl_slice name) {
    for (size_t i = 0; i < c->n; i++) {
        if (kl_slice_ieq(c->list[i].name, name)) {
            return &c->list[i];
        }
    }
    return NULL;
}

/* Appends a column to the list. Fails if its name is a duplicate or the table has too many columns. */
static enum kl_rc push_column(struct kl_parser *p, struct columns *c, const struct kl_column_def *def, int at) {
    if (find_column(c, def->name)) {
        kl_fail_state_at(p->err, KL_E_INVALID_SQL, KL_STATE_DUPLICATE_COLUMN, at,
            "Duplicate column name '%.*s'. Column names are case-insensitive.", KL_FMT(def->name));
        kl_err_prefix(p->err, "Invalid CREATE TABLE statement");
        return KL_E_INVALID_SQL;
    }
    if (c->n == KL_ROW_MAX_COLS) {
        return kl_sql__bad_table(p, at, "a table may have at most %d columns", KL_ROW_MAX_COLS);
    }
    if (c->n == c->cap) {
        size_t cap = c->cap ? c->cap * 2 : 16;
        struct kl_column_def *list = KL_ARENA_ARRAY(p->arena, struct kl_column_def, cap);
        KL_TRY_ALLOC(list, p->err);
        if (c->n > 0) {
            memcpy(list, c->list, c->n * sizeof(*list));
        }
        c->list = list;
        c->cap = cap;
    }
    c->list[c->n++] = *def;
    return KL_OK;
}

/* Sets the SQLSTATE of an error of kl_sql__bad_table that PostgreSQL raises too. */
static enum kl_rc with_state(struct kl_parser *p, enum kl_sqlstate state, enum kl_rc rc) {
    if (p->err != NULL) {
        p->err->state = state;
    }
    return rc;
}

static enum kl_rc push_primary_key(struct kl_parser *p, struct columns *c, struct kl_slice name, int at) {
    if (c->has_pk) {
        return with_state(
            p, KL_STATE_INVALID_TABLE_DEFINITION, kl_sql__bad_table(p, at, "Multiple PRIMARY KEY definitions found"));
    }
    c->has_pk = true;
    c->pk_name = name;
    return KL_OK;
}

static enum kl_rc push_unique(
    struct kl_parser *p, struct columns *c, struct kl_slice name, const struct kl_key_columns *key, int at) {
    if (c->n_uniques == KL_INDEXES_MAX) {
        return kl_sql__bad_table(p, at, "a table may have at most %d UNIQUE constraints", KL_INDEXES_MAX);
    }
    size_t i = c->n_uniques++;
    c->unique_at[i] = at;
    c->unique_keys[i] = *key;
    c->uniques[i] = (struct kl_index_def){
        .name = name, .cols = c->unique_keys[i].names, .n_cols = key->n, .unique = true, .constraint = true};
    return KL_OK;
}

/* Resolves the columns of the primary key and the UNIQUE constraints, which may precede the columns' definitions. */
static enum kl_rc resolve_keys(struct kl_parser *p, struct columns *c) {
    for (size_t i = 0; i < c->pk.n; i++) {
        struct kl_column_def *col = find_column(c, c->pk.names[i]);
        if (!col) {
            return with_state(p, KL_STATE_UNDEFINED_COLUMN,
                kl_sql__bad_table(p, c->pk.positions[i], "PRIMARY KEY column '%.*s' not found in column list",
                    KL_FMT(c->pk.names[i])));
        }
        col->pk_pos = (uint8_t)(i + 1);
        col->nullable = false;
    }

    struct kl_column *named = KL_ARENA_ARRAY(p->arena, struct kl_column, c->n + 1);
    KL_TRY_ALLOC(named != NULL, p->err);
    for (size_t i = 0; i < c->n; i++) {
        named[i].name = c->list[i].name.ptr;
    }
    for (size_t u = 0; u < c->n_uniques; u++) {
        const struct kl_key_columns *key = &c->unique_keys[u];
        for (size_t i = 0; i < key->n; i++) {
            struct kl_column_def *col = find_column(c, key->names[i]);
            if (!col) {
                return with_state(p, KL_STATE_UNDEFINED_COLUMN,
                    kl_sql__bad_table(p, key->positions[i], "UNIQUE column \"%.*s\" not found in column list",
                        KL_FMT(key->names[i])));
            }
            KL_TRY(kl_sql__may_index(p, col->name, col->type, key->positions[i]));
        }
        KL_TRY(kl_sql__declare_key(p, &(struct kl_table){.cols = named, .n_cols = c->n}, key, &c->uniques[u].declared));
    }
    return KL_OK;
}

static bool check_name_taken(const struct columns *c, struct kl_slice name) {
    for (size_t i = 0; i < c->n_checks; i++) {
        if (kl_slice_ieq(c->checks[i].name, name)) {
            return true;
        }
    }
    return false;
}

/* Appends a CHECK constraint to *c. If it has no name, the catalog derives one from the columns that it uses. */
static enum kl_rc push_check(struct kl_parser *p, struct columns *c, const struct kl_check_def *check, int at) {
    if (c->n_checks == CHECKS_MAX) {
        return kl_sql__bad_table(p, at, "a table may have at most %d CHECK constraints", CHECKS_MAX);
    }
    if (check->name.len > 0 && check_name_taken(c, check->name)) {
        return kl_sql__bad_table(p, at, "constraint \"%.*s\" is specified twice", KL_FMT(check->name));
    }
    c->checks[c->n_checks++] = *check;
    return KL_OK;
}

static enum kl_rc push_foreign_key(
    struct kl_parser *p, struct columns *c, const struct kl_foreign_key_def *def, int at) {
    if (c->n_foreign_keys == KL_FOREIGN_KEYS_MAX) {
        return kl_sql__bad_table(p, at, "a table may have at most %d foreign keys", KL_FOREIGN_KEYS_MAX);
    }
    c->foreign_keys[c->n_foreign_keys++] = *def;
    return KL_OK;
}

/* Consumes a table constraint if one is next, and sets *ret_is_constraint accordingly. UNIQUE, CHECK and EXCLUDE are
 * treated as column names unless a parenthesis or another part of the constraint follows. */
static enum kl_rc table_constraint(struct kl_parser *p, struct columns *c, bool *ret_is_constraint) {
    struct kl_slice name = KL_SLICE_NONE;
    int at = kl_sql__here(p);
    bool named = kl_sql__take(p, "constraint");
    *ret_is_constraint = true;
    if (named) {
        KL_TRY(kl_sql__take_spelled_name(p, &name));
        KL_TRY(kl_name_check("constraint", name, p->err));
    }
    if (kl_sql__take(p, "primary key")) {
        KL_TRY(push_primary_key(p, c, name, kl_sql__here(p)));
        return kl_sql__take_unique_key(p, true, &c->pk);
    }
    struct kl_parser ahead = *p;
    if (kl_sql__take(&ahead, "unique") && (ahead.tok.punct == '(' || kl_sql__at_word(&ahead, "nulls"))) {
        struct kl_key_columns key;
        kl_sql__advance(p);
        KL_TRY(kl_sql__take_unique_key(p, false, &key));
        return push_unique(p, c, name, &key, at);
    }
    ahead = *p;
    if (kl_sql__take(&ahead, "check") && ahead.tok.punct == '(') {
        kl_sql__advance(p);
        struct kl_check_def check = {.name = name};
        KL_TRY(kl_sql__take_check(p, &check.expr));
        KL_TRY(push_check(p, c, &check, at));
        kl_sql__take(p, "not valid"); /* a new table has no rows, so the constraint is valid */
        return kl_sql__constraint_tail(p);
    }
    if (kl_sql__take(p, "foreign key")) {
        struct kl_foreign_key_def key;
        KL_TRY(kl_sql__take_foreign_key(p, name, &key));
        return push_foreign_key(p, c, &key, at);
    }
    ahead = *p;
    if (kl_sql__take(&ahead, "exclude") && (ahead.tok.punct == '(' || kl_sql__at_word(&ahead, "using"))) {
        return kl_sql__unsupported_here(p, "EXCLUDE", NULL);
    }
    *ret_is_constraint = named;
    return named ? kl_sql__syntax_error(p) : KL_OK;
}

/* Consumes what follows LIKE, and appends the copied definitions to *c. */
static enum kl_rc take_like(struct kl_parser *p, struct columns *c, int at) {
    struct kl_table_def like;
    KL_TRY(kl_sql__take_like(p, &like));
    for (size_t i = 0; i < like.n_cols; i++) {
        KL_TRY(push_column(p, c, &like.cols[i], at));
        if (like.cols[i].pk_pos == 1) {
            KL_TRY(push_primary_key(p, c, KL_SLICE_NONE, at));
            c->pk.included = like.pk_included;
        }
    }
    for (size_t i = 0; i < like.n_checks; i++) {
        KL_TRY(push_check(p, c, &like.checks[i], at));
    }
    if (c->n_indexes + like.n_indexes > KL_INDEXES_MAX) {
        return kl_sql__bad_table(p, at, "a table may have at most %d indexes", KL_INDEXES_MAX);
    }
    for (size_t i = 0; i < like.n_indexes; i++) {
        c->indexes[c->n_indexes++] = like.indexes[i];
    }
    return KL_OK;
}

/* Consumes a column definition, and appends the column and its inline constraints to *c. */
static enum kl_rc take_column(struct kl_parser *p, struct columns *c) {
    struct kl_parsed_column col;
    int at = kl_sql__here(p);
    if (kl_sql__take(p, "like")) {
        return take_like(p, c, at);
    }
    KL_TRY(kl_sql__parse_column(p, &col));
    if (col.def.pk_pos > 0) {
        KL_TRY(push_primary_key(p, c, col.pk_name, at));
    }
    KL_TRY(push_column(p, c, &col.def, at));
    if (col.unique) {
        struct kl_key_columns key = {
            .names = {col.def.name}, .positions = {at}, .n = 1, .nulls_not_distinct = col.nulls_not_distinct};
        KL_TRY(push_unique(p, c, col.unique_name, &key, at));
    }
    for (size_t i = 0; i < col.n_checks; i++) {
        KL_TRY(push_check(p, c, &col.checks[i], at));
    }
    return col.references.n_cols > 0 ? push_foreign_key(p, c, &col.references, at) : KL_OK;
}

/* Parses the parenthesized list of columns and table constraints. */
static enum kl_rc column_list(struct kl_parser *p, struct columns *c) {
    KL_TRY(kl_sql__need_punct(p, '('));
    if (p->tok.punct == ')') {
        return kl_sql__bad_table(p, kl_sql__here(p), "Table must have at least one column");
    }
    do {
        bool is_constraint;
        if (c->n > 0 && p->tok.punct == ')') {
            break; /* a trailing comma is allowed */
        }
        KL_TRY(table_constraint(p, c, &is_constraint));
        if (!is_constraint) {
            KL_TRY(take_column(p, c));
        }
    } while (kl_sql__take_punct(p, ','));
    KL_TRY(kl_sql__need_punct(p, ')'));
    return resolve_keys(p, c);
}

/* ---- CREATE: validation of options and constraints ---- */
static enum kl_rc check_stream(struct kl_parser *p, const struct kl_table_clauses *c) {
    if (!c->has_ttl) {
        return kl_sql__bad_table(p, 0, "STREAM tables must specify 'TTL_SECONDS'");
    }
    if (c->has_flush) {
        p->plan->notice = "FLUSH_POLICY has no effect, because rows of STREAM tables are never flushed";
    }
    if (c->options.purge_days > 0) {
        return kl_sql__bad_table(p, 0, "PURGE_WITHIN is not supported for STREAM tables");
    }
    if (c->has_retention) {
        return kl_sql__bad_table(p, 0, "DELETED_RETENTION_HOURS is not supported for STREAM tables");
    }
    return KL_OK;
}

/* Rejects options that do not apply to the table's type or that require another option. */
static enum kl_rc check_clauses(struct kl_parser *p, const struct kl_table_clauses *c) {
    bool stream = c->type == KL_TABLE_STREAM;
    if (stream) {
        KL_TRY(check_stream(p, c));
    }
    if (!stream && c->has_ttl) {
        return kl_sql__bad_table(p, 0, "TTL_SECONDS is only supported for STREAM tables");
    }
    if (!stream && c->has_max_buffer) {
        return kl_sql__bad_table(p, 0, "MAX_BUFFER is only supported for STREAM tables");
    }
    if (!stream && c->has_scope) {
        return kl_sql__bad_table(p, 0, "SCOPE is only supported for STREAM tables");
    }
    if (!stream && c->ephemeral) {
        return kl_sql__bad_table(p, 0, "EPHEMERAL is only supported for STREAM tables");
    }
    if (c->has_access && c->type != KL_TABLE_SHARED) {
        return kl_sql__bad_table(p, 0, "ACCESS_LEVEL is only supported for SHARED tables");
    }
    if (c->has_on_erase && c->owner_column.len == 0) {
        return kl_sql__bad_table(p, 0, "ON_ERASE requires an OWNER_COLUMN");
    }
    if (c->has_user_storage && c->type != KL_TABLE_USER) {
        return kl_sql__bad_table(p, 0, "USE_USER_STORAGE is only supported for USER tables");
    }
    return KL_OK;
}

static void apply_default_options(struct kl_parser *p, const struct kl_table_name *name, struct kl_table_clauses *c) {
    if (c->type == 0) {
        c->type = kl_sql__default_table_type(p, name->ns);
    }
    if (c->type == KL_TABLE_SHARED && !c->has_access) {
        c->options.access = KL_ACCESS_PRIVATE;
    }
    if (!c->options.storage_id) {
        c->options.storage_id = "local";
    }
}

/* Performs the checks that CREATE TABLE and CREATE TABLE AS share: privileges, options for the table's type, and
 * names. */
static enum kl_rc check_table(
    struct kl_parser *p, const struct kl_table_def *def, const struct kl_table_clauses *clauses) {
    KL_TRY(kl_auth_may_create(p->ctx->session->role, def->type, def->options.access, p->err));
    KL_TRY(kl_auth_may_use_namespace(p->ctx->session->role, def->ns, p->err));
    KL_TRY(check_clauses(p, clauses));
    KL_TRY(def->options.retain.seconds > 0 ? kl_sql__may_set_retain(p, def->type, NULL) : KL_OK);
    if (kl_namespace_is_system(def->ns)) {
        return kl_fail(p->err, KL_E_EXEC,
            "Cannot create system table '%.*s.%.*s'. System tables are managed internally.", KL_FMT(def->ns),
            KL_FMT(def->name));
    }
    KL_TRY(kl_name_check("table", def->name, p->err));
    for (size_t i = 0; i < def->n_cols; i++) {
        KL_TRY(kl_name_check("column", def->cols[i].name, p->err));
    }
    return KL_OK;
}

static bool same_columns(const struct kl_index_def *a, const struct kl_index_def *b) {
    bool same = a->n_cols == b->n_cols;
    for (size_t i = 0; same && i < a->n_cols; i++) {
        same = kl_slice_eq(a->cols[i], b->cols[i]);
    }
    return same;
}

/* Rejects UNIQUE constraints on a STREAM table, and UNIQUE constraints whose name is already used by another UNIQUE or
 * CHECK constraint. */
static enum kl_rc check_constraints(struct kl_parser *p, const struct columns *c) {
    if (p->plan->create->type == KL_TABLE_STREAM && c->n_uniques > 0) {
        return kl_sql__bad_table(p, c->unique_at[0],
            "UNIQUE is not supported for STREAM tables, whose rows are accessed only in time order");
    }
    for (size_t i = 0; i < c->n_uniques; i++) {
        for (size_t k = 0; k < i + c->n_checks && c->uniques[i].name.len > 0; k++) {
            struct kl_slice other = k < i ? c->uniques[k].name : c->checks[k - i].name;
            if (kl_slice_ieq(other, c->uniques[i].name) && !(k < i && same_columns(&c->uniques[k], &c->uniques[i]))) {
                return kl_sql__bad_table(
                    p, c->unique_at[i], "constraint \"%.*s\" is specified twice", KL_FMT(c->uniques[i].name));
            }
        }
    }
    return KL_OK;
}

/* Parses the column list and the clauses of CREATE TABLE into plan->create, and validates the definition. */
static enum kl_rc create_columns(
    struct kl_parser *p, const struct kl_table_name *name, struct columns *cols, struct kl_table_clauses *clauses) {
    struct kl_table_def *def = p->plan->create;
    KL_TRY(column_list(p, cols));
    KL_TRY(kl_sql__parse_table_clauses(p, clauses));
    KL_TRY(kl_sql__need_end(p));
    apply_default_options(p, name, clauses);
    *def = (struct kl_table_def){.ns = name->ns,
        .name = name->name,
        .type = clauses->type,
        .options = clauses->options,
        .owner_column = clauses->owner_column,
        .retain_by = clauses->retain_by,
        .pk_name = cols->pk_name,
        .cols = cols->list,
        .n_cols = cols->n,
        .uniques = cols->uniques,
        .n_uniques = cols->n_uniques,
        .indexes = cols->indexes,
        .n_indexes = cols->n_indexes,
        .pk_included = cols->pk.included,
        .foreign_keys = cols->foreign_keys,
        .n_foreign_keys = cols->n_foreign_keys,
        .checks = cols->checks,
        .n_checks = cols->n_checks};
    for (size_t i = 0; def->type == KL_TABLE_STREAM && i < cols->n; i++) {
        kl_sql__replace_sequence(p, &cols->list[i]);
    }
    KL_TRY(check_table(p, def, clauses));
    KL_TRY(check_constraints(p, cols));
    if (cols->n == 0) {
        return kl_sql__bad_table(p, 0, "Table must have at least one column");
    }
    return kl_sql__validate_checks(p, def);
}

/* ---- CREATE TABLE .. AS ---- */
/* Returns true if the tokens after the table name belong to CREATE TABLE AS, which has either no column list or a list
 * of names without types. */
static bool is_table_as(struct kl_parser p) {
    if (p.tok.punct != '(') {
        return true; /* an ordinary CREATE TABLE has its column list directly after the name */
    }
    kl_sql__advance(&p);
    if (p.tok.kind != KL_TOK_WORD && p.tok.kind != KL_TOK_IDENT) {
        return false;
    }
    kl_sql__advance(&p);
    return p.tok.punct == ',' || p.tok.punct == ')';
}

/* Parses the rest of CREATE TABLE AS after the table name, and binds its query. */
static enum kl_rc create_as(struct kl_parser *p, const struct kl_table_name *name, struct kl_table_clauses *clauses) {
    struct kl_table_def *def = p->plan->create;
    kl_sql__start_plan(p, KL_PLAN_CREATE_TABLE_AS);
    if (p->tok.punct == '(') {
        KL_TRY(kl_sql__take_name_list(p));
    }
    KL_TRY(kl_sql__parse_table_clauses(p, clauses));
    KL_TRY(kl_sql__need(p, "as"));
    apply_default_options(p, name, clauses);
    *def = (struct kl_table_def){.ns = name->ns,
        .name = name->name,
        .type = clauses->type,
        .options = clauses->options,
        .owner_column = clauses->owner_column,
        .retain_by = clauses->retain_by};
    KL_TRY(check_table(p, def, clauses));
    KL_TRY(kl_sql__take_query(p, &p->plan->with_data, &p->plan->text));
    return kl_sql__check_name_list(p, "CREATE TABLE AS");
}

/* Parses any form of CREATE TABLE. `prefix` is the table type that was written before TABLE, or 0. */
static enum kl_rc create_table(struct kl_parser *p, enum kl_table_type prefix, bool temporary) {
    struct kl_table_name name;
    struct kl_table_clauses clauses = {.type = prefix};
    struct columns *cols = KL_ARENA_NEW(p->arena, struct columns);
    p->plan->create = KL_ARENA_NEW(p->arena, struct kl_table_def);
    KL_TRY_ALLOC(p->plan->create && cols, p->err);
    kl_sql__start_plan(p, KL_PLAN_CREATE_TABLE);
    p->plan->if_not_exists = kl_sql__take(p, "if not exists");
    KL_TRY(kl_sql__reject_keyword(p));
    KL_TRY(kl_sql__take_new_relation(p, temporary, &name));
    temporary = kl_temporary_number(name.ns) != 0;
    clauses.type = temporary && prefix == 0 ? KL_TABLE_USER : prefix;
    p->plan->force = temporary && prefix != 0; /* the table keeps its type with sharding */
    p->table_ns = name.ns;
    p->plan->create->ns = name.ns; /* set early so that a foreign key can reference the new table itself */
    p->plan->create->name = name.name;
    if (is_table_as(*p)) {
        KL_TRY(create_as(p, &name, &clauses));
    } else {
        KL_TRY(create_columns(p, &name, cols, &clauses));
    }
    if (temporary ? clauses.type != KL_TABLE_USER : clauses.has_on_commit) {
        return with_state(p, KL_STATE_INVALID_TABLE_DEFINITION,
            kl_sql__bad_table(p, 0,
                temporary ? "a temporary table must be a USER table"
                          : "ON COMMIT can only be used on temporary tables"));
    }
    return kl_sql__table_label(p, &name, &p->plan->name);
}

enum kl_rc kl_sql__parse_create_table(struct kl_parser *p, enum kl_table_type prefix) {
    return create_table(p, prefix, false);
}
enum kl_rc kl_sql__parse_create_temporary(struct kl_parser *p) { return create_table(p, 0, true); }

enum kl_rc kl_sql__parse_drop_table(struct kl_parser *p) {
    struct kl_table_name name;
    KL_TRY(kl_sql__take_drop_target(p, KL_PLAN_DROP_TABLE, "DROP TABLE of several tables", &name));
    struct kl_table *t = kl_cat_table(p->ctx->cat, name.ns, name.name);
    if (t) {
        if (kl_temporary_number(name.ns) == 0) {
            KL_TRY(kl_auth_may_drop(p->ctx->session->role, t, p->err));
        }
        KL_TRY(kl_sql__need_table(p, t, name.position));
        kl_sql__plan_set_table(p->plan, t);
        return KL_OK;
    }
    if (!kl_role_is_admin(p->ctx->session->role)) {
        return kl_fail(p->err, KL_E_PERMISSION_DENIED, "Insufficient privileges to drop this table");
    }
    if (p->plan->if_exists) {
        return KL_OK;
    }
    return kl_fail_state_at(p->err, KL_E_NOT_FOUND, KL_STATE_UNDEFINED_TABLE, name.position,
        "Not found: Table '%.*s' not found in namespace '%.*s'", KL_FMT(name.name), KL_FMT(name.ns));
}
