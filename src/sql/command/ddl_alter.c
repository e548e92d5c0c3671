/* Parses ALTER TABLE and ALTER VIEW. A plan has one action. If the statement has several, compound.c has
 * listed them, and ctx->action selects one.
 *
 * The catalog repeats the name checks against the latest schema when it applies the change. IF EXISTS and IF NOT EXISTS
 * are stored in the plan, because only execution can determine whether there is anything to do. */
#include "catalog/domain.h"
#include "catalog/index.h"
#include "sql/bind/postgres_rules.h"
#include "sql/bind/stored_columns.h"
#include "sql/command/name_case.h"
#include "sql/command/parse_time.h"
#include "sql/plan/dismiss_backfill.h"
#include "types/array.h"
#include "types/wide_decimal.h"

enum kl_rc kl_sql__reject_system_column(struct kl_parser *p, struct kl_slice name, const char *verb, int at) {
    if (kl_column_is_reserved(name)) {
        return kl_fail_at(p->err, KL_E_INVALID_SQL, at, "Cannot %s column '%.*s': system column cannot be modified",
            verb, KL_FMT(name));
    }
    return KL_OK;
}

/* ---- ADD ---- */
/* Computes the value that existing rows read for a new column, by evaluating its default now. If the default differs
 * for each row, sets plan->text instead, so that execution writes a value into every row. */
static enum kl_rc missing_value(
    struct kl_parser *p, const struct kl_table *t, const struct kl_column_def *c, struct kl_val *ret) {
    const struct kl_column as_column = {.name = "", .type = c->type, .def = c->def};
    struct kl_steps steps = kl_steps_brief();
    struct kl_eval ev = {.session = p->ctx->session,
        .now_us = kl_clock_wall_us(),
        .time = p->plan->time,
        .arena = p->arena,
        .steps = &steps};
    enum kl_default_kind kind = c->def.kind;
    struct kl_expr *e = NULL;
    struct kl_val v;
    *ret = kl_val_null(c->type.id);
    if (c->domain != NULL) { /* the update computes the domain's default, and enforces its constraints */
        p->plan->text = KL_S("DEFAULT");
        return kl_table_is_stored(t) ? KL_OK : kl_sql__unavailable(p->err, "adding a domain to a STREAM table");
    }
    if (kind == KL_DEFAULT_NONE) {
        return KL_OK;
    }
    if (kind == KL_DEFAULT_EXPR) {
        const struct kl_stored_ctx ctx = {p->plan->time, p->ctx->cat, p->ctx->session, p->ctx->is_stored_code};
        KL_TRY(kl_sql_bind_default(ctx, t, &as_column, p->arena, &e, p->err));
    }
    if (kind == KL_DEFAULT_SNOWFLAKE || kind == KL_DEFAULT_UUID_V7 || kind == KL_DEFAULT_ULID ||
        kind == KL_DEFAULT_SEQUENCE || kind == KL_DEFAULT_NEXTVAL || kind == KL_DEFAULT_GENERATED ||
        (e && kl_expr_volatile(e))) {
        p->plan->text = KL_S("DEFAULT");
        if (kl_table_is_stored(t)) {
            return KL_OK;
        }
        return kl_fail(p->err, KL_E_UNSUPPORTED,
            "cannot add column \"%.*s\" with a volatile DEFAULT to a STREAM table: existing rows would all get the "
            "same value",
            KL_FMT(c->name));
    }
    KL_TRY(kl_sql_eval_default(&as_column, e, &ev, &v, p->err));
    return kl_val_dup(p->arena, &v, ret) ? KL_OK : kl_fail_memory(p->err);
}

static enum kl_rc need_stored(struct kl_parser *p, const struct kl_table *t) {
    return kl_table_is_stored(t) ? KL_OK : kl_sql__unavailable(p->err, "changing the PRIMARY KEY of a STREAM table");
}

/* Plans ADD PRIMARY KEY, and checks that each column can be indexed. */
static enum kl_rc add_key(
    struct kl_parser *p, const struct kl_table *t, struct kl_key_columns columns, struct kl_alter *a) {
    struct kl_key_columns *key = KL_ARENA_NEW(p->arena, struct kl_key_columns);
    KL_TRY_ALLOC(key, p->err);
    KL_TRY(need_stored(p, t));
    *key = columns;
    for (size_t i = 0; i < key->n; i++) {
        int col = kl_table_col(t, key->names[i]);
        if (col < 0) {
            return kl_sql__no_column(t, KL_S(""), key->names[i], key->positions[i], p->err);
        }
        KL_TRY(kl_sql__may_index(p, key->names[i], t->cols[col].type, key->positions[i]));
    }
    a->op = KL_ALTER_ADD_KEY;
    a->key = key->names;
    a->n_key = key->n;
    a->included = key->included;
    return kl_sql__constraint_tail(p);
}

/* Returns true if a constraint can express all clauses of an index. */
static bool fits_constraint(const struct kl_index *x) {
    bool fits = x->unique && !kl_index_is_computed(x);
    for (size_t i = 0; x->declared != NULL && i < x->declared->n_keys; i++) {
        const struct kl_index_part *part = &x->declared->parts[i];
        fits &= part->order == 0 && part->collation == 0 && part->operator_class == 0;
    }
    return fits;
}

/* Consumes the name after USING INDEX into a->column, and returns the index's columns in *ret. */
static enum kl_rc take_used_index(
    struct kl_parser *p, const struct kl_table *t, struct kl_alter *a, struct kl_key_columns *ret) {
    struct kl_table *owner;
    int at = kl_sql__here(p);
    KL_TRY(kl_sql__check_constraint_case(p, t));
    KL_TRY(kl_sql__take_name(p, &a->column));
    const struct kl_index *x = kl_cat_index(p->ctx->cat, kl_slice_str(t->ns), a->column, &owner);
    if (x == NULL) {
        return kl_fail_state_at(
            p->err, KL_E_NOT_FOUND, KL_STATE_UNDEFINED_OBJECT, at, "index \"%.*s\" does not exist", KL_FMT(a->column));
    }
    if (!fits_constraint(x)) {
        return kl_fail_state_at(p->err, KL_E_EXEC, KL_STATE_WRONG_OBJECT_TYPE, at,
            "\"%s\" is not a unique index on plain columns", x->name);
    }
    if (owner != t || x->constraint || x->state != KL_INDEX_READY) {
        return kl_fail_state_at(p->err, KL_E_EXEC, KL_STATE_OBJECT_NOT_IN_PREREQUISITE_STATE, at,
            "index \"%s\" belongs to another table or to a constraint, or is still being built", x->name);
    }
    for (ret->n = 0; ret->n < x->n_cols; ret->n++) {
        ret->names[ret->n] = kl_slice_str(t->cols[x->cols[ret->n]].name);
    }
    struct kl_slice *included = KL_ARENA_ARRAY(p->arena, struct kl_slice, KL_INDEX_PARTS_MAX);
    KL_TRY_ALLOC(included != NULL, p->err);
    const struct kl_index_declaration declared = kl_index_declaration(t, x);
    ret->included = kl_index_included(&declared, included);
    a->new_name = a->new_name.len > 0 ? a->new_name : kl_slice_str(x->name);
    return kl_sql__constraint_tail(p);
}

/* Parses a constraint: an optional name, and then CHECK, UNIQUE, PRIMARY KEY or a foreign key. `columns` holds the
 * column of an inline constraint, and is empty for a table constraint. */
static enum kl_rc add_constraint(
    struct kl_parser *p, struct kl_table *t, struct kl_key_columns columns, struct kl_alter *a) {
    bool is_inline = columns.n > 0;
    if (kl_sql__take(p, "constraint")) {
        KL_TRY(kl_sql__take_spelled_name(p, &a->new_name));
        KL_TRY(kl_name_check("constraint", a->new_name, p->err));
    }
    if (kl_sql__take(p, "check")) {
        int at = kl_sql__here(p);
        a->op = KL_ALTER_ADD_CHECK;
        KL_TRY(kl_sql__take_check(p, &a->check));
        a->column = kl_sql_only_column(t, a->check.ptr); /* for the generated name */
        a->not_valid = !is_inline && kl_sql__take(p, "not valid");
        KL_TRY(kl_sql__constraint_tail(p));
        return kl_sql__validate_check(p, t, &a->check, at);
    }
    if (kl_sql__take(p, "unique using index")) {
        a->op = KL_ALTER_USE_INDEX;
        return take_used_index(p, t, a, &columns);
    }
    if (kl_sql__take(p, "unique")) {
        if (!is_inline) {
            return kl_sql__add_unique(p, t, a->new_name);
        }
        struct kl_index_def def = {.name = a->new_name, .unique = true, .constraint = true};
        columns.nulls_not_distinct = kl_sql__take_null_treatment(p);
        KL_TRY(kl_sql__declare_key(p, t, &columns, &def.declared));
        return kl_sql__plan_index(p, t, &columns, def);
    }
    if (kl_sql__take(p, "primary key")) {
        if (kl_sql__take(p, "using index")) {
            KL_TRY(take_used_index(p, t, a, &columns));
        } else if (!is_inline) {
            KL_TRY(kl_sql__take_unique_key(p, true, &columns));
        }
        return add_key(p, t, columns, a);
    }
    if (kl_sql__take(p, is_inline ? "references" : "foreign key")) {
        struct kl_foreign_key_def *key = KL_ARENA_NEW(p->arena, struct kl_foreign_key_def);
        a->op = KL_ALTER_ADD_FOREIGN_KEY;
        a->foreign_key = key;
        KL_TRY_ALLOC(key, p->err);
        if (!is_inline) {
            return kl_sql__take_foreign_key(p, a->new_name, key);
        }
        *key = (struct kl_foreign_key_def){.name = a->new_name, .n_cols = 1, .cols = {columns.names[0]}};
        return kl_sql__take_references(p, key);
    }
    return kl_sql__at_word(p, "exclude") ? kl_sql__unsupported_here(p, "EXCLUDE", NULL) : kl_sql__syntax_error(p);
}

/* Continues parsing at the token that starts at `position`. */
static void seek(struct kl_parser *p, const char *position) {
    KL_ASSERT(position >= p->scan.start && position <= p->scan.end);
    p->scan.cur = position;
    kl_sql__advance(p);
}

/* Plans the inline constraint that ctx->action selects, after an earlier action has added its column. */
static enum kl_rc add_inline_constraint(
    struct kl_parser p, struct kl_table *t, struct kl_slice column, struct kl_alter *a) {
    p.plan->if_not_exists = false;
    if (p.ctx->action->column_existed) {
        kl_sql__plan_no_op(&p, "ADD CONSTRAINT", "the column already exists, so its constraint is skipped");
        return KL_OK;
    }
    seek(&p, p.ctx->action->constraint);
    return add_constraint(
        &p, t, (struct kl_key_columns){.names = {column}, .positions = {kl_sql__here(&p)}, .n = 1}, a);
}

/* Parses the column or table constraint after ADD. */
static enum kl_rc parse_add(struct kl_parser *p, struct kl_table *t, struct kl_alter *a) {
    if (!kl_sql__take(p, "column") && kl_sql__at_table_constraint(p)) {
        return add_constraint(p, t, (struct kl_key_columns){0}, a);
    }
    struct kl_parsed_column c;
    p->plan->if_not_exists = kl_sql__take(p, "if not exists");
    int at = kl_sql__here(p);
    KL_TRY(kl_sql__check_column_case(p, t));
    KL_TRY(kl_sql__parse_column(p, &c));
    if (p->tok.punct == ')') {
        return kl_sql__syntax_error(p);
    }
    if (p->ctx->action != NULL && p->ctx->action->constraint != NULL) {
        return add_inline_constraint(*p, t, c.def.name, a);
    }
    a->add = c.def;
    a->add.pk_pos = 0;
    if (t->type == KL_TABLE_STREAM) {
        kl_sql__replace_sequence(p, &a->add);
    }
    if (kl_column_is_reserved(a->add.name)) {
        return kl_fail_at(
            p->err, KL_E_INVALID_SQL, at, "Cannot add column '%.*s': reserved system column name", KL_FMT(a->add.name));
    }
    if (p->ctx->action == NULL && (c.def.pk_pos > 0 || c.unique || c.n_checks > 0 || c.references.n_cols > 0)) {
        kl_fail_at(p->err, KL_E_UNSUPPORTED, at, "ADD COLUMN cannot have a constraint in this form of ALTER TABLE");
        kl_err_hint(p->err, "Add the column first, and then the constraint.");
        return KL_E_UNSUPPORTED;
    }
    KL_TRY(kl_name_check("column", a->add.name, p->err));
    KL_TRY(kl_sql__validate_generated(p, t, &a->add));
    a->op = KL_ALTER_ADD;
    return missing_value(p, t, &a->add, &a->missing);
}

/* ---- DROP, RENAME, ACCESS ---- */
/* Consumes the name of an existing column that is not a system column. The catalog also checks this, but its error has
 * no position. */
static enum kl_rc take_existing_column(
    struct kl_parser *p, const struct kl_table *t, const char *verb, struct kl_slice *ret) {
    int at = kl_sql__here(p);
    KL_TRY(kl_sql__check_column_case(p, t));
    KL_TRY(kl_sql__take_name(p, ret));
    KL_TRY(kl_sql__reject_system_column(p, *ret, verb, at));
    if (kl_table_col(t, *ret) >= 0) {
        return KL_OK;
    }
    return kl_fail_state_at(p->err, KL_E_NOT_FOUND, KL_STATE_UNDEFINED_COLUMN, at, "Column '%.*s' does not exist",
        KL_FMT(kl_slice(ret->ptr, KL_MIN(ret->len, (size_t)64))));
}

/* Parses DROP CONSTRAINT. A UNIQUE constraint is stored as an index, so dropping one becomes a DROP_INDEX plan. Other
 * constraints are part of the table's definition. */
static enum kl_rc drop_constraint(struct kl_parser *p, struct kl_table *t, struct kl_alter *a) {
    p->plan->if_exists = kl_sql__take(p, "if exists");
    int at = kl_sql__here(p);
    KL_TRY(kl_sql__check_constraint_case(p, t));
    KL_TRY(kl_sql__take_name(p, &a->column));
    kl_sql__take_cascade(p);
    a->op = KL_ALTER_DROP_CHECK;
    if (kl_table_foreign_key(t, a->column) || kl_table_check(t, a->column)) {
        return KL_OK;
    }
    for (size_t i = 0; i < t->n_indexes; i++) {
        if (t->indexes[i].constraint && kl_slice_ieq_str(a->column, t->indexes[i].name)) {
            kl_sql__start_plan(p, KL_PLAN_DROP_INDEX);
            p->plan->index_id = t->indexes[i].id;
            return KL_OK;
        }
    }
    if (t->n_pk > 0 && kl_slice_ieq_str(a->column, t->pk_name)) {
        a->op = KL_ALTER_DROP_KEY;
        return need_stored(p, t);
    }
    if (p->plan->if_exists) {
        return KL_OK;
    }
    return kl_fail_state_at(p->err, KL_E_NOT_FOUND, KL_STATE_UNDEFINED_OBJECT, at,
        "constraint \"%.*s\" of table \"%.*s\" does not exist", KL_FMT(kl_slice_head(a->column, 64)),
        KL_FMT(t->qualified));
}

/* Returns true if [VECTOR] INDEX and a column name are next, as opposed to a column that is itself named "vector" or
 * "index". */
static bool at_index(const struct kl_parser *p) {
    struct kl_parser ahead = *p;
    kl_sql__take(&ahead, "vector");
    return kl_sql__take(&ahead, "index") && ahead.tok.kind != KL_TOK_END && ahead.tok.punct != ';';
}

/* Parses the column, constraint or vector index after DROP. */
static enum kl_rc parse_drop(struct kl_parser *p, struct kl_table *t, struct kl_alter *a) {
    bool word = kl_sql__take(p, "column");
    if (!word && kl_sql__take(p, "constraint")) {
        return drop_constraint(p, t, a);
    }
    if (!word && at_index(p)) {
        return kl_sql__drop_vector_index(p, t);
    }
    p->plan->if_exists = kl_sql__take(p, "if exists");
    if (p->plan->if_exists) {
        int at = kl_sql__here(p);
        KL_TRY(kl_sql__check_column_case(p, t));
        KL_TRY(kl_sql__take_name(p, &a->column));
        KL_TRY(kl_sql__reject_system_column(p, a->column, "drop", at));
    } else {
        KL_TRY(take_existing_column(p, t, "drop", &a->column));
    }
    int col = kl_table_col(t, a->column);
    a->op = KL_ALTER_DROP;
    a->changes_keys = col >= 0 && kl_table_key_lists_column(t, &t->cols[col]) && kl_table_is_stored(t);
    kl_sql__take_cascade(p);
    return KL_OK;
}

/* Parses the forms of RENAME, which rename the table, a constraint or a column. */
static enum kl_rc parse_rename(struct kl_parser *p, struct kl_table *t, struct kl_alter *a) {
    bool column = kl_sql__take(p, "column");
    if (!column && kl_sql__take(p, "to")) {
        KL_TRY(kl_sql__reject_keyword(p));
        KL_TRY(kl_sql__take_spelled_name(p, &a->new_name));
        if (p->tok.punct == '.') {
            enum kl_rc rc = kl_sql__syntax_error(p);
            kl_err_hint(
                p->err, "A table cannot be moved to another namespace. Specify the new name without a namespace.");
            return rc;
        }
        a->op = KL_ALTER_RENAME_TABLE;
        return kl_name_check("table", a->new_name, p->err);
    }
    struct kl_parser ahead = *p;
    if (!column && kl_sql__take(&ahead, "constraint") && !kl_sql__at_word(&ahead, "to")) {
        kl_sql__advance(p);
        a->op = KL_ALTER_RENAME_CONSTRAINT;
        KL_TRY(kl_sql__check_constraint_case(p, t));
        KL_TRY(kl_sql__take_name(p, &a->column));
        KL_TRY(kl_sql__need(p, "to"));
        return kl_sql__take_spelled_name(p, &a->new_name);
    }
    KL_TRY(take_existing_column(p, t, "rename", &a->column));
    KL_TRY(kl_sql__need(p, "to"));
    KL_TRY(kl_sql__take_new_column(p, &a->new_name));
    a->op = KL_ALTER_RENAME;
    return kl_name_check("column", a->new_name, p->err);
}

/* Parses SET (OWNER_COLUMN = .., ON_ERASE = ..) after the opening parenthesis. An omitted option keeps its current
 * value. */
static enum kl_rc set_owner(struct kl_parser *p, struct kl_table *t, struct kl_alter *a) {
    struct kl_table_clauses c = {.options.on_erase = t->options.on_erase};
    int owner = kl_table_owner_col(t);
    do {
        struct kl_slice name;
        int at = kl_sql__here(p);
        KL_TRY(kl_sql__take_text(p, &name));
        KL_TRY(kl_sql__need_op(p, "="));
        enum kl_rc rc = kl_sql__take_owner_option(p, name, &c);
        if (rc == KL_E_DECLINED) {
            return kl_fail_at(p->err, KL_E_UNSUPPORTED, at,
                "ALTER TABLE ... SET (%.*s) is not available; the supported options are OWNER_COLUMN and ON_ERASE, "
                "USER_WRITES and USER_BYTES, RETAIN and RETAIN_BY, FLUSH_POLICY with STORAGE_ID, PURGE_WITHIN and "
                "DELETED_RETENTION_HOURS, or HISTORY by itself",
                KL_FMT(kl_slice_head(name, 60)));
        }
        KL_TRY(rc);
    } while (kl_sql__take_punct(p, ','));
    a->op = KL_ALTER_OWNER;
    a->on_erase = c.options.on_erase;
    a->column = c.owner_column.ptr != NULL || owner < 0 ? c.owner_column : kl_slice_str(t->cols[owner].name);
    if (c.has_on_erase && a->column.len == 0) {
        return kl_fail(p->err, KL_E_INVALID_SQL, "ON_ERASE requires an OWNER_COLUMN");
    }
    return kl_sql__need_punct(p, ')');
}

/* Parses SET ACCESS LEVEL or SET TBLPROPERTIES (ACCESS_LEVEL = ..), and checks that the caller may use that level. */
static enum kl_rc set_access(struct kl_parser *p, struct kl_table *t, struct kl_alter *a) {
    struct kl_slice level;
    bool properties = kl_sql__take(p, "tblproperties");
    if (properties) {
        struct kl_slice key;
        KL_TRY(kl_sql__need_punct(p, '('));
        int at = kl_sql__here(p);
        KL_TRY(kl_sql__take_text(p, &key));
        if (!kl_slice_ieq_str(key, "access_level")) {
            return kl_fail_at(p->err, KL_E_INVALID_SQL, at,
                "unknown table property \"%.*s\"; the only property is ACCESS_LEVEL", KL_FMT(kl_slice_head(key, 60)));
        }
        KL_TRY(kl_sql__need_op(p, "="));
    } else if (!kl_sql__take(p, "access level")) {
        return kl_sql__unsupported_here(p, "this form of ALTER TABLE ... SET",
            "Use SET ACCESS LEVEL for a SHARED table. Put other options in parentheses: SET (HISTORY = '7 days').");
    }
    int at = kl_sql__here(p);
    KL_TRY(kl_sql__take_text(p, &level));
    if (properties) {
        KL_TRY(kl_sql__need_punct(p, ')'));
    }
    KL_TRY(kl_sql__access_level(p, level, at, &a->access));
    if (t->type != KL_TABLE_SHARED) {
        return kl_fail(p->err, KL_E_INVALID_SQL, "ACCESS LEVEL can only be set on SHARED tables");
    }
    a->op = KL_ALTER_ACCESS;
    return kl_auth_may_create(p->ctx->session->role, KL_TABLE_SHARED, a->access, p->err);
}

static enum kl_rc set_quotas(struct kl_parser *p, struct kl_alter *a) {
    struct kl_table_clauses c = {0};
    do {
        KL_TRY(kl_sql__take_quota_option(p, &c));
    } while (kl_sql__take_punct(p, ','));
    a->op = KL_ALTER_QUOTAS;
    a->quotas = c.options.quotas;
    a->sets_writes = c.has_user_writes;
    a->sets_bytes = c.has_user_bytes;
    return kl_sql__need_punct(p, ')');
}

/* Parses what follows ALTER TABLE ... SET. */
static enum kl_rc parse_set(struct kl_parser *p, struct kl_table *t, struct kl_alter *a) {
    if (!kl_sql__take_punct(p, '(')) {
        return set_access(p, t, a);
    }
    if (kl_sql__at_quota_option(p)) {
        return set_quotas(p, a);
    }
    if (kl_sql__at_retain_option(p)) {
        return kl_sql__set_retain(p, t, a);
    }
    if (kl_sql__at_archiving_option(p)) {
        return kl_sql__set_archiving(p, t, a);
    }
    if (kl_sql__take_identifier(p, "share_history")) {
        a->op = KL_ALTER_SHARE_HISTORY;
        KL_TRY(kl_sql__need_op(p, "="));
        KL_TRY(kl_sql__take_flag(p, &a->shares_history));
        return kl_sql__need_punct(p, ')');
    }
    if (!kl_sql__take_identifier(p, "history")) {
        return set_owner(p, t, a);
    }
    a->op = KL_ALTER_HISTORY;
    KL_TRY(kl_sql__need_op(p, "="));
    KL_TRY(kl_sql__take_history(p, &a->history_seconds, &a->ignores_history));
    return kl_sql__need_punct(p, ')');
}

/* ---- MODIFY COLUMN, ALTER COLUMN ---- */
static const struct kl_column *column_of(const struct kl_table *t, struct kl_slice name) {
    return &t->cols[kl_table_col(t, name)];
}

/* Fails for an identity column, which must keep its sequence and its NOT NULL constraint. */
static enum kl_rc reject_identity(struct kl_parser *p, const struct kl_table *t, struct kl_slice column) {
    const struct kl_column *c = column_of(t, column);
    if (c->def.kind != KL_DEFAULT_SEQUENCE || c->def.sequence.kind == KL_SEQUENCE_SERIAL) {
        return KL_OK;
    }
    kl_fail_state(p->err, KL_E_EXEC, KL_STATE_SYNTAX_ERROR, "column \"%s\" of relation \"%s\" is an identity column",
        c->name, t->name);
    kl_err_hint(p->err, "Run ALTER COLUMN %s DROP IDENTITY first.", c->name);
    return KL_E_EXEC;
}

static enum kl_rc drop_not_null(struct kl_parser *p, const struct kl_table *t, struct kl_alter *a, int at) {
    a->op = KL_ALTER_DROP_NOT_NULL;
    if (column_of(t, a->column)->pk_pos == 0) {
        return reject_identity(p, t, a->column);
    }
    return kl_fail_at(
        p->err, KL_E_EXEC, at, "Column '%.*s' is a PRIMARY KEY and cannot be nullable", KL_FMT(a->column));
}

/* Checks that the type of column c can be changed without a USING clause. */
static enum kl_rc check_automatic_cast(struct kl_parser *p, const struct kl_column *c, const struct kl_alter *a) {
    const struct kl_user_type *from = c->type.labels, *to = a->type.labels;
    bool has_labels =
        to == NULL || (from != NULL && strcmp(from->ns, to->ns) == 0 && strcmp(from->name, to->name) == 0);
    if (has_labels && kl_sql__is_assignable(c->type, a->type)) {
        return KL_OK;
    }
    kl_fail(p->err, KL_E_TYPE, "column \"%s\" cannot be cast automatically to type %s", c->name,
        to != NULL ? to->name : kl_type_ops(a->type.id)->name);
    kl_err_hint(p->err, "Specify the conversion in a USING clause.");
    return KL_E_TYPE;
}

/* Returns true if the cast of column c to its new type must be stored, because the default conversion differs from it.
 * That conversion reads an integer as microseconds, and 'now' as the time of each read. */
static bool must_store_cast(const struct kl_column *c, struct kl_type type) {
    struct kl_type from = kl_type_scalar(c->type), to = kl_type_scalar(type);
    return (kl_type_is_integer(from.id) || from.id == KL_T_TEXT) && kl_type_is_temporal(to.id);
}

/* Parses the USING expression of a type change. If it is just the column, optionally cast to the new type either
 * directly or through TEXT, it is dropped: that is the default conversion, which rewrites no rows. Any other expression
 * is stored in plan->text. */
static enum kl_rc take_using(struct kl_parser *p, const struct kl_table *t, const struct kl_alter *a) {
    if (column_of(t, a->column)->def.kind == KL_DEFAULT_GENERATED) {
        return kl_fail_state(p->err, KL_E_INVALID_SQL, KL_STATE_INVALID_TABLE_DEFINITION,
            "USING is not allowed for generated column \"%.*s\"", KL_FMT(a->column));
    }

    const struct kl_parser start = *p;
    struct kl_type type = a->type;
    struct kl_slice name;
    bool serial, bracket = kl_sql__take_punct(p, '('), call = kl_sql__take(p, "cast") && kl_sql__take_punct(p, '(');
    bool is_cast = kl_sql__take_name(p, &name) == KL_OK && kl_slice_ieq(name, a->column);
    for (bool first = true; is_cast && (call ? kl_sql__take(p, "as") : kl_sql__take_op(p, "::")); first = false) {
        bool is_plain_text =
            kl_type_scalar(type).id == KL_T_TEXT && !kl_type_needs_fit(type) && !kl_type_is_bpchar(type);
        is_cast = (first || is_plain_text) && kl_sql__take_type(p, &type, &serial) == KL_OK;
    }
    is_cast = is_cast && (!call || kl_sql__take_punct(p, ')')) && (!bracket || kl_sql__take_punct(p, ')'));

    /* The cast must not round, truncate or validate differently from the column. */
    is_cast = is_cast && kl_type_same(type, a->type) &&
              (kl_type_identical(type, a->type) || (!kl_type_needs_fit(type) && !kl_type_is_bpchar(type) &&
                                                       !kl_decimal_is_wide(kl_type_scalar(type)))) &&
              !must_store_cast(column_of(t, a->column), a->type);
    struct kl_parser ahead = *p;
    kl_sql__take(&ahead, "discard history");
    if (is_cast && (ahead.tok.kind == KL_TOK_END || ahead.tok.punct == ';' || ahead.tok.punct == ',')) {
        return KL_OK;
    }
    *p = start;
    if (!kl_table_is_stored(t)) {
        return kl_sql__unsupported_here(p, "USING with an expression other than a cast on a STREAM table", NULL);
    }
    struct kl_slice expr;
    char *plain;
    KL_TRY(kl_sql__take_expression(p, &expr));
    KL_TRY(kl_sql__plain_text(expr, p->arena, &plain, p->err));
    p->plan->text = kl_slice_str(plain);
    return KL_OK;
}

/* Makes the cast of column c the USING expression. It omits a length, so that the assignment rejects long strings. */
static enum kl_rc use_cast(struct kl_parser *p, const struct kl_column *c, struct kl_type to) {
    struct kl_buf sql = {0};
    kl_name_to_sql(kl_slice_str(c->name), &sql);
    kl_buf_puts(&sql, "::");
    kl_column_type_text(kl_type_unmodified(to), &sql);
    p->plan->text = sql.failed ? KL_SLICE_NONE : kl_arena_dup(p->arena, kl_buf_view(&sql));
    kl_buf_deinit(&sql);
    return p->plan->text.ptr != NULL ? KL_OK : kl_fail_memory(p->err);
}

/* Adds a USING expression if the cast of column c depends on the session's time zone. Without one, values are cast when
 * they are read, in UTC. */
static enum kl_rc cast_in_session_zone(
    struct kl_parser *p, const struct kl_table *t, const struct kl_column *c, struct kl_type to) {
    if (p->plan->text.len > 0 || kl_time_affects(p->plan->time, c->type) == kl_time_affects(p->plan->time, to)) {
        return KL_OK;
    }
    if (!kl_table_is_stored(t)) {
        return kl_sql__unsupported_here(
            p, "converting a column of a STREAM table to another time zone", "Run SET TIME ZONE 'UTC' first.");
    }
    return use_cast(p, c, to);
}

/* Returns true if a column's new type can change a value in a way that readers do not apply. They never call
 * kl_val_fit, and do not cast between types that are stored in the same way. */
static bool fit_changes_values(struct kl_type from, struct kl_type to) {
    from = kl_type_scalar(from);
    to = kl_type_scalar(to);
    if (kl_type_is_temporal(to.id) && from.id != KL_T_DATE) {
        unsigned digits = kl_type_is_temporal(from.id) ? kl_type_seconds_digits(from) : KL_TYPE_SECONDS_DIGITS_MAX;
        return kl_type_seconds_digits(to) < digits;
    }
    if (kl_decimal_is_wide(to)) {
        return kl_type_has_any_scale(from) && from.modifier != to.modifier;
    }
    if (to.id == KL_T_INTERVAL) {
        return to.modifier != 0 && (from.id != to.id || from.modifier != to.modifier);
    }
    return (kl_type_is_jsonb(to) && !kl_type_is_jsonb(from)) || (kl_type_is_padded(to) && !kl_type_is_padded(from));
}

/* Adds a USING expression if the values of column c must be rounded, trimmed or normalized for their new type. */
static enum kl_rc rewrite_to_fit(
    struct kl_parser *p, const struct kl_table *t, const struct kl_column *c, struct kl_type to) {
    bool changes_spaces = kl_type_is_bpchar(c->type) &&
                          ((c->type.id == KL_T_ARRAY && to.id != KL_T_ARRAY) ||
                              kl_type_has_key(c->type, KL_KEY_EQUALITY) != kl_type_has_key(to, KL_KEY_EQUALITY));
    if (p->plan->text.len > 0 || !kl_table_is_stored(t) || !(changes_spaces || fit_changes_values(c->type, to))) {
        return KL_OK;
    }
    return use_cast(p, c, to);
}

/* Parses the new type of a column and its USING clause, and determines whether keys must be rebuilt. */
static enum kl_rc take_new_type(struct kl_parser *p, const struct kl_table *t, struct kl_alter *a) {
    bool serial;
    int at = kl_sql__here(p);
    a->op = KL_ALTER_TYPE;
    KL_TRY(kl_sql__take_column_type(p, &a->type, &a->domain, &serial));
    if (serial) {
        return kl_fail_at(p->err, KL_E_INVALID_SQL, at,
            "cannot change the type of a column to SERIAL; use INT or BIGINT, and then ADD GENERATED BY DEFAULT AS "
            "IDENTITY");
    }
    if (kl_sql__take(p, "collate")) {
        KL_TRY(kl_sql__take_column_collation(p, a->type));
    }
    if (kl_sql__take(p, "using")) {
        KL_TRY(take_using(p, t, a));
    } else {
        KL_TRY(check_automatic_cast(p, column_of(t, a->column), a));
    }
    const struct kl_column *c = column_of(t, a->column);
    if (c->pk_pos > 0) {
        KL_TRY(kl_sql__may_index(p, a->column, a->type, at));
    }
    if (a->domain != NULL && !kl_table_is_stored(t)) {
        return kl_sql__unavailable(p->err, "adding a domain to a STREAM table");
    }
    if (a->domain != NULL && p->plan->text.len == 0) { /* the update enforces the domain's constraints */
        KL_TRY(use_cast(p, c, a->type));
    }
    KL_TRY(rewrite_to_fit(p, t, c, a->type));
    KL_TRY(cast_in_session_zone(p, t, c, a->type));
    a->changes_keys = kl_table_is_stored(t) && (p->plan->text.len > 0 || kl_sql_type_needs_rebuild(t, c, a->type));
    return KL_OK;
}

static enum kl_rc parse_modify(struct kl_parser *p, struct kl_table *t, struct kl_alter *a) {
    kl_sql__take(p, "column");
    int at = kl_sql__here(p);
    KL_TRY(take_existing_column(p, t, "modify", &a->column));
    KL_TRY(take_new_type(p, t, a));
    if (kl_sql__take(p, "not null")) {
        a->null = KL_ALTER_NULL_NO;
    } else if (kl_sql__take(p, "null")) {
        KL_TRY(drop_not_null(p, t, a, at));
        a->op = KL_ALTER_TYPE;
        a->null = KL_ALTER_NULL_YES;
    }
    return KL_OK;
}

/* Parses ALTER [COLUMN], which changes a column's nullability, default, type or identity. */
static enum kl_rc alter_column(struct kl_parser *p, struct kl_table *t, struct kl_alter *a) {
    kl_sql__take(p, "column");
    int at = kl_sql__here(p);
    KL_TRY(take_existing_column(p, t, "modify", &a->column));
    if (kl_sql__take(p, "set not null")) {
        a->op = KL_ALTER_SET_NOT_NULL;
        return KL_OK;
    }
    if (kl_sql__take(p, "drop not null")) {
        return drop_not_null(p, t, a, at);
    }
    if (kl_sql__take(p, "set default")) {
        KL_TRY(reject_identity(p, t, a->column));
        a->op = KL_ALTER_SET_DEFAULT;
        return kl_sql__take_default(p, a->column, column_of(t, a->column)->type, &a->def);
    }
    a->force = kl_sql__take(p, "drop expression");
    if (a->force || kl_sql__take(p, "drop default")) {
        a->op = KL_ALTER_DROP_DEFAULT;
        return reject_identity(p, t, a->column);
    }
    if (kl_sql__take(p, "type") || kl_sql__take(p, "set data type")) {
        return take_new_type(p, t, a);
    }
    at = kl_sql__here(p);
    enum kl_rc rc = kl_sql__take_column_hint(p);
    if (rc == KL_E_DECLINED) {
        rc = kl_sql__alter_identity(p, t, column_of(t, a->column), a);
    }
    if (rc != KL_E_DECLINED) {
        return rc;
    }
    rc = kl_fail_at(p->err, KL_E_UNSUPPORTED, at, "Unsupported ALTER COLUMN operation");
    kl_err_hint(p->err, "The supported operations are SET NOT NULL, DROP NOT NULL, SET DEFAULT, DROP DEFAULT, TYPE, "
                        "and changes to an identity.");
    return rc;
}

/* ---- Dispatch on the operation ---- */
static enum kl_rc reject_operation(struct kl_parser *p) {
    static const struct {
        const char *words, *feature;
    } known[] = {{"enable", "ALTER TABLE ... ENABLE"}, {"disable", "ALTER TABLE ... DISABLE"},
        {"inherit", "ALTER TABLE ... INHERIT"}, {"attach partition", "ALTER TABLE ... ATTACH PARTITION"},
        {"detach partition", "ALTER TABLE ... DETACH PARTITION"}, {"cluster on", "CLUSTER ON"},
        {"reset", "ALTER TABLE ... RESET"}, {"force", "ALTER TABLE ... FORCE"}};
    for (size_t i = 0; i < KL_LEN(known); i++) {
        struct kl_parser ahead = *p;
        if (kl_sql__take(&ahead, known[i].words)) {
            return kl_sql__unsupported_here(p, known[i].feature, NULL);
        }
    }
    return kl_sql__syntax_error(p);
}

/* Parses one ALTER TABLE operation into *a, selecting the parser by the operation's first keyword. */
static enum kl_rc parse_operation(struct kl_parser *p, struct kl_table *t, struct kl_alter *a) {
    static const struct {
        const char *word;
        enum kl_rc (*take)(struct kl_parser *p, struct kl_table *t, struct kl_alter *a);
    } known[] = {{"add", parse_add}, {"drop", parse_drop}, {"rename", parse_rename}, {"set", parse_set},
        {"modify", parse_modify}, {"alter constraint", kl_sql__take_alter_constraint}, {"alter", alter_column},
        {"validate constraint", kl_sql__take_validate}};
    enum kl_rc rc = kl_sql__take_no_op_action(p);
    if (rc != KL_E_DECLINED) {
        return rc;
    }
    for (size_t i = 0; i < KL_LEN(known); i++) {
        if (kl_sql__take(p, known[i].word)) {
            return known[i].take(p, t, a);
        }
    }
    struct kl_parser ahead = *p;
    if (kl_sql__take(&ahead, "create") && at_index(&ahead)) {
        kl_sql__take(p, "create");
        return kl_sql__create_vector_index(p, t);
    }
    if (kl_sql__take(p, "dismiss backfill")) {
        *a = KL_ALTER_DISMISS_BACKFILL;
        return kl_sql__may_replace_values(p, t);
    }
    a->disables = kl_sql__take(p, "disable trigger");
    if (a->disables || kl_sql__take(p, "enable trigger")) {
        return kl_sql__take_trigger_target(p, t, a);
    }
    rc = kl_sql__take_row_security(p, t, a);
    return rc == KL_E_DECLINED ? reject_operation(p) : rc;
}

/* Consumes the clause with which an operation declares a loss of data (ddl/losses.h), if there is one. */
static void take_declared_loss(struct kl_parser *p, struct kl_alter *a) {
    if (a->op == KL_ALTER_TYPE) {
        a->force = kl_sql__take(p, "discard history");
    } else if (a->op == KL_ALTER_RENAME || a->op == KL_ALTER_RENAME_TABLE) {
        a->force = kl_sql__take(p, "force");
    }
}

static enum kl_rc need_action_end(struct kl_parser *p) {
    if (p->tok.punct == ',' && p->ctx->action != NULL) {
        return KL_OK;
    }
    if (p->tok.punct == ',') {
        return kl_fail_at(p->err, KL_E_UNSUPPORTED, kl_sql__here(p),
            "ALTER TABLE accepts only one operation when it is nested in another statement");
    }
    if (kl_sql__at_word(p, "first") || kl_sql__at_word(p, "after")) {
        return kl_fail_at(
            p->err, KL_E_UNSUPPORTED, kl_sql__here(p), "Column position modifiers (FIRST/AFTER) are not supported");
    }
    return kl_sql__need_end(p);
}

/* Returns true if the operation can change or remove the values that a query of existing rows returns. */
static bool replaces_values(const struct kl_plan *plan, const struct kl_alter *a) {
    switch (a->op) {
    case KL_ALTER_DROP:
    case KL_ALTER_TYPE:
    case KL_ALTER_RENAME: /* another column or table can then take the name */
    case KL_ALTER_RENAME_TABLE:
        return true;
    case KL_ALTER_ADD:
        return plan->text.len > 0; /* the default is evaluated as each row's user */
    default:
        return false;
    }
}

enum kl_rc kl_sql__parse_alter_table(struct kl_parser *p) {
    struct kl_table_name name;
    struct kl_table *t;
    struct kl_alter *a = KL_ARENA_NEW(p->arena, struct kl_alter);
    KL_TRY_ALLOC(a, p->err);
    kl_sql__start_plan(p, KL_PLAN_ALTER_TABLE);
    const struct kl_parser start = *p;
    bool if_exists = kl_sql__take(p, "if exists");
    struct kl_parser before = *p;
    if (kl_sql__take(p, "only") && p->tok.punct == '.') {
        p->scan = before.scan; /* here "only" is the name of a namespace, not the keyword */
        p->tok = before.tok;
    }
    KL_TRY(kl_sql__take_table(p, &name));
    if (p->ctx->session->role < KL_ROLE_SERVICE) {
        return kl_fail(p->err, KL_E_PERMISSION_DENIED, "Insufficient privileges to alter table");
    }
    KL_TRY(kl_sql__table_label(p, &name, &p->plan->name));
    struct kl_table *sequence_owner;
    if (kl_cat_sequence(p->ctx->cat, name.ns, name.name, &sequence_owner) != NULL) {
        *p = start; /* as in PostgreSQL, ALTER TABLE also accepts a sequence */
        return kl_sql__parse_alter_sequence(p);
    }
    if (kl_cat_table(p->ctx->cat, name.ns, name.name) == NULL && kl_sql__index_exists(p->ctx->cat, &name)) {
        *p = start;
        return kl_sql__parse_alter_index(p);
    }
    if (if_exists && !kl_cat_table(p->ctx->cat, name.ns, name.name)) {
        return KL_OK; /* the rest of the statement cannot be validated without the table */
    }
    KL_TRY(kl_sql__lookup_table(p, &name, &t));
    if (p->ctx->action != NULL) {
        seek(p, p->ctx->action->action);
    }
    struct kl_parser ahead = *p;
    if (t->type == KL_TABLE_VIEW && kl_sql__take(&ahead, "set") && ahead.tok.punct == '(') {
        kl_sql__advance(p);
        return kl_sql__set_view_options(p, t, a);
    }
    ahead = *p;
    if (t->type == KL_TABLE_VIEW && (kl_sql__take(&ahead, "rename to") || kl_sql__take(&ahead, "owner to"))) {
        KL_TRY(kl_auth_may(p->ctx->session->role, KL_MAY_CREATE_VIEW, p->err));
    } else {
        KL_TRY(kl_sql__may_alter(p, t));
        KL_TRY(kl_sql__need_table(p, t, name.position));
    }
    p->table_ns = kl_slice_str(t->ns);
    KL_TRY(parse_operation(p, t, a));
    take_declared_loss(p, a);
    KL_TRY(need_action_end(p));
    kl_sql__plan_set_table(p->plan, t);
    if (p->plan->kind == KL_PLAN_ALTER_TABLE) {
        /* the kind may differ, because some ALTER TABLE operations are planned as CREATE_INDEX or DROP_INDEX */
        p->plan->alter = a;
        if (replaces_values(p->plan, a)) {
            KL_TRY(kl_sql__may_replace_values(p, t));
        }
    }
    return KL_OK;
}
