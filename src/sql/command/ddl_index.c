/* Parses CREATE INDEX, ALTER INDEX, DROP INDEX and ALTER TABLE .. ADD UNIQUE. ddl_index_clauses.c parses the part of
 * CREATE INDEX after the table's name. */
#include "catalog/index.h"
#include "sql/bind/postgres_rules.h"
#include "sql/command/parse.h"

static enum kl_rc check_role(struct kl_parser *p, const char *verb) {
    if (p->ctx->session->role >= KL_ROLE_SERVICE) {
        return KL_OK;
    }
    return kl_fail(p->err, KL_E_PERMISSION_DENIED, "Insufficient privileges to %s an index", verb);
}

enum kl_rc kl_sql__may_index(struct kl_parser *p, struct kl_slice column, struct kl_type type, int position) {
    if (kl_type_ops(type.id)->is_key && !kl_type_has_key(type, KL_KEY_EQUALITY)) {
        return KL_OK;
    }
    struct kl_buf name = {0};
    kl_column_type_text(type, &name);
    enum kl_rc rc = kl_fail_at(p->err, KL_E_TYPE, position, "column \"%.*s\" of type %.*s cannot be part of an index",
        KL_FMT(column), (int)name.len, name.data);
    kl_buf_deinit(&name);
    if (type.id == KL_T_EMBEDDING) {
        kl_err_hint(p->err, "Use CREATE INDEX ON table USING hnsw (%.*s).", KL_FMT(column));
    } else if (type.pg == KL_PG_BPCHAR) {
        kl_err_hint(p->err, "BPCHAR needs a length to be indexed. Use CHAR(n) or TEXT.");
    }
    return rc;
}

static enum kl_rc push_key_column(
    struct kl_parser *p, const char *label, struct kl_key_columns *key, struct kl_slice name, int at) {
    for (size_t i = 0; i < key->n; i++) {
        if (kl_slice_eq(key->names[i], name)) {
            return kl_fail_at(
                p->err, KL_E_INVALID_SQL, at, "column \"%.*s\" appears twice in the %s", KL_FMT(name), label);
        }
    }
    if (key->n == KL_INDEX_COLS_MAX) {
        return kl_fail_at(p->err, KL_E_INVALID_SQL, at, "%s may have at most %d columns", label, KL_INDEX_COLS_MAX);
    }
    key->names[key->n] = name;
    key->positions[key->n++] = at;
    return KL_OK;
}

enum kl_rc kl_sql__take_key(struct kl_parser *p, const char *label, struct kl_key_columns *ret) {
    *ret = (struct kl_key_columns){0};
    KL_TRY(kl_sql__need_punct(p, '('));
    do {
        struct kl_slice name;
        int at = kl_sql__here(p);
        KL_TRY(kl_sql__take_name(p, &name));
        KL_TRY(push_key_column(p, label, ret, name, at));
    } while (kl_sql__take_punct(p, ','));
    return kl_sql__need_punct(p, ')');
}

bool kl_sql__take_null_treatment(struct kl_parser *p) {
    return !kl_sql__take(p, "nulls distinct") && kl_sql__take(p, "nulls not distinct");
}

static enum kl_rc take_included(struct kl_parser *p, struct kl_included *ret) {
    struct kl_slice *names = KL_ARENA_ARRAY(p->arena, struct kl_slice, KL_INCLUDED_MAX);
    KL_TRY_ALLOC(names != NULL, p->err);
    ret->names = names;
    KL_TRY(kl_sql__need_punct(p, '('));
    do {
        if (ret->n == KL_INCLUDED_MAX) {
            return kl_fail(p->err, KL_E_TOO_LARGE, "INCLUDE can have at most %d columns", KL_INCLUDED_MAX);
        }
        KL_TRY(kl_sql__take_name(p, &names[ret->n++]));
    } while (kl_sql__take_punct(p, ','));
    return kl_sql__need_punct(p, ')');
}

enum kl_rc kl_sql__take_unique_key(struct kl_parser *p, bool is_primary, struct kl_key_columns *ret) {
    bool nulls_not_distinct = !is_primary && kl_sql__take_null_treatment(p);
    KL_TRY(kl_sql__take_key(p, is_primary ? "PRIMARY KEY" : "UNIQUE", ret));
    ret->nulls_not_distinct = nulls_not_distinct;
    if (kl_sql__take(p, "include")) {
        KL_TRY(take_included(p, &ret->included));
    }
    return kl_sql__constraint_tail(p);
}

enum kl_rc kl_sql__declare_key(struct kl_parser *p, const struct kl_table *t, const struct kl_key_columns *key,
    const struct kl_index_declaration **ret) {
    *ret = NULL;
    if (!key->nulls_not_distinct && key->included.n == 0) {
        return KL_OK;
    }
    struct kl_index_declaration *d = KL_ARENA_NEW(p->arena, struct kl_index_declaration);
    KL_TRY_ALLOC(d != NULL, p->err);

    *d = (struct kl_index_declaration){
        .nulls_not_distinct = key->nulls_not_distinct, .n_keys = key->n, .n_parts = key->n + key->included.n};
    for (size_t i = 0; i < d->n_parts; i++) {
        struct kl_slice name = i < key->n ? key->names[i] : key->included.names[i - key->n];
        int col = kl_table_col(t, name);
        if (col < 0) {
            return kl_fail_state(p->err, KL_E_NOT_FOUND, KL_STATE_UNDEFINED_COLUMN,
                "column \"%.*s\" named in key does not exist", KL_FMT(kl_utf8_cut(name, 64)));
        }
        d->parts[i].name = t->cols[col].name;
    }
    *ret = d;
    return KL_OK;
}

/* ---- CREATE ---- */
enum kl_rc kl_sql__plan_index(
    struct kl_parser *p, struct kl_table *t, const struct kl_key_columns *key, struct kl_index_def def) {
    struct kl_slice *cols = KL_ARENA_ARRAY(p->arena, struct kl_slice, KL_INDEX_COLS_MAX);
    struct kl_index_def *ret = KL_ARENA_NEW(p->arena, struct kl_index_def);
    KL_TRY_ALLOC(cols && ret, p->err);
    for (size_t i = 0; i < key->n; i++) {
        if (key->names[i].len == 0) {
            continue; /* an expression */
        }
        int col = kl_sql__column(t, key->names[i]);
        if (col == KL_COL_NONE) {
            return kl_sql__no_column(t, KL_S(""), key->names[i], key->positions[i], p->err);
        }
        if (col < 0) {
            return kl_fail_at(p->err, KL_E_INVALID_SQL, key->positions[i],
                "system column \"%.*s\" cannot be part of an index", KL_FMT(key->names[i]));
        }
        bool is_vector = def.method == KL_INDEX_HNSW && t->cols[col].type.id == KL_T_EMBEDDING;
        if (!is_vector && !kl_slice_eq_str(def.options, KL_GIN_OPTION)) {
            KL_TRY(kl_sql__may_index(p, key->names[i], t->cols[col].type, key->positions[i]));
        }
        cols[i] = key->names[i];
    }
    *ret = def;
    ret->cols = cols;
    ret->n_cols = key->n;
    p->plan->index = ret;
    kl_sql__start_plan(p, KL_PLAN_CREATE_INDEX);
    kl_sql__plan_set_table(p->plan, t);
    return def.name.len > 0 ? kl_name_check("index", def.name, p->err) : KL_OK;
}

static enum kl_rc check_indexable(struct kl_parser *p, const struct kl_table *t, int at) {
    KL_TRY(kl_sql__may_alter(p, t));
    KL_TRY(kl_sql__need_table(p, t, at));
    if (t->type != KL_TABLE_STREAM) {
        return KL_OK;
    }
    return kl_fail_at(p->err, KL_E_UNSUPPORTED, at,
        "indexes are not supported for STREAM tables, whose rows are accessed only in time order");
}

enum kl_rc kl_sql__parse_create_index(struct kl_parser *p, bool unique) {
    struct kl_table_name name;
    struct kl_index_def def = {.unique = unique};
    struct kl_table *t;
    KL_TRY(check_role(p, "create"));
    kl_sql__take(p, "concurrently"); /* CONCURRENTLY has no effect, because building an index never blocks writes */
    p->plan->if_not_exists = kl_sql__take(p, "if not exists");
    if (!kl_sql__at_word(p, "on") || p->plan->if_not_exists) {
        KL_TRY(kl_sql__reject_keyword(p));
        KL_TRY(kl_sql__take_spelled_name(p, &def.name));
        if (p->tok.punct == '.') {
            enum kl_rc rc = kl_sql__syntax_error(p);
            kl_err_hint(p->err, "An index is always created in the namespace of its table.");
            return rc;
        }
    }
    KL_TRY(kl_sql__need(p, "on"));
    kl_sql__take(p, "only");
    KL_TRY(kl_sql__take_table(p, &name));
    KL_TRY(kl_sql__lookup_table(p, &name, &t));
    KL_TRY(check_indexable(p, t, name.position));
    struct kl_table *owner;
    const struct kl_index *existing = def.name.len > 0 ? kl_cat_index(p->ctx->cat, name.ns, def.name, &owner) : NULL;
    if (existing != NULL) {
        KL_TRY(kl_sql__check_case(def.name, existing->name, p->err));
    }
    KL_TRY(kl_sql__take_index_clauses(p, t, def));
    return kl_sql__table_label(p, &name, &p->plan->name);
}

enum kl_rc kl_sql__add_unique(struct kl_parser *p, struct kl_table *t, struct kl_slice name) {
    struct kl_key_columns key;
    int at = kl_sql__here(p);
    struct kl_index_def def = {.name = name, .unique = true, .constraint = true};
    KL_TRY(kl_sql__take_unique_key(p, false, &key));
    KL_TRY(check_indexable(p, t, at));
    KL_TRY(kl_sql__declare_key(p, t, &key, &def.declared));
    return kl_sql__plan_index(p, t, &key, def);
}

/* ---- ALTER INDEX ---- */
static struct kl_table *table_of_index(const struct kl_cat *cat, const struct kl_table_name *name) {
    struct kl_table *t;
    if (kl_cat_index(cat, name->ns, name->name, &t)) {
        return t;
    }
    for (size_t i = 0; i < kl_cat_n_tables(cat); i++) {
        t = kl_cat_table_at(cat, i);
        if (t->n_pk > 0 && kl_slice_eq_str(name->ns, t->ns) && kl_slice_ieq_str(name->name, t->pk_name)) {
            return t;
        }
    }
    return NULL;
}

enum kl_rc kl_sql__parse_alter_index(struct kl_parser *p) {
    struct kl_table_name name;
    struct kl_alter *a = KL_ARENA_NEW(p->arena, struct kl_alter);
    KL_TRY_ALLOC(a, p->err);
    KL_TRY(check_role(p, "alter"));
    kl_sql__start_plan(p, KL_PLAN_ALTER_TABLE);
    bool if_exists = kl_sql__take(p, "if exists");
    KL_TRY(kl_sql__take_table(p, &name));
    bool renames = kl_sql__take(p, "rename to");
    if (kl_cat_table(p->ctx->cat, name.ns, name.name) != NULL) {
        return kl_sql__unsupported_here(p, "ALTER INDEX of a table, view or sequence", "Use ALTER TABLE.");
    }
    if (renames) {
        KL_TRY(kl_sql__take_spelled_name(p, &a->new_name));
    } else if (!kl_sql__at_word(p, "owner")) {
        return kl_sql__unsupported_here(p, "this form of ALTER INDEX", "Only RENAME TO and OWNER TO are supported.");
    } else if (kl_sql__take_owner(p, "ALTER INDEX") != KL_OK) {
        return kl_sql__syntax_error(p);
    }
    KL_TRY(kl_sql__need_end(p));

    struct kl_table *t = table_of_index(p->ctx->cat, &name);
    if (t == NULL && !if_exists) {
        return kl_fail_state_at(p->err, KL_E_NOT_FOUND, KL_STATE_UNDEFINED_TABLE, name.position,
            "index \"%.*s.%.*s\" does not exist", KL_FMT(name.ns), KL_FMT(name.name));
    }
    if (renames) {
        KL_TRY(kl_sql__table_label(p, &name, &p->plan->name));
    }
    if (renames && t != NULL) {
        a->op = KL_ALTER_RENAME_CONSTRAINT;
        a->column = name.name;
        p->plan->alter = a;
        kl_sql__plan_set_table(p->plan, t);
    }
    return t != NULL ? kl_sql__may_alter(p, t) : KL_OK;
}

/* ---- DROP ---- */
enum kl_rc kl_sql__parse_drop_index(struct kl_parser *p) {
    struct kl_table_name name;
    KL_TRY(check_role(p, "drop"));
    kl_sql__take(p, "concurrently");
    KL_TRY(kl_sql__take_drop_target(p, KL_PLAN_DROP_INDEX, "DROP INDEX of several indexes", &name));
    struct kl_table *t = NULL;
    const struct kl_index *index = kl_cat_index(p->ctx->cat, name.ns, name.name, &t);
    if (!index) {
        if (kl_cat_table(p->ctx->cat, name.ns, name.name) != NULL) {
            return kl_fail_state_at(p->err, KL_E_EXEC, KL_STATE_WRONG_OBJECT_TYPE, name.position,
                "\"%.*s\" is not an index", KL_FMT(name.name));
        }
        if (p->plan->if_exists) {
            return KL_OK;
        }
        return kl_fail_at(p->err, KL_E_NOT_FOUND, name.position, "index \"%.*s.%.*s\" does not exist", KL_FMT(name.ns),
            KL_FMT(name.name));
    }
    KL_TRY(kl_sql__may_alter(p, t));
    if (index->constraint) {
        enum kl_rc rc = kl_fail_at(p->err, KL_E_EXEC, name.position,
            "cannot drop index \"%s\": it enforces a UNIQUE constraint of table \"%.*s\"", index->name,
            KL_FMT(t->qualified));
        kl_err_hint(p->err, "Use ALTER TABLE %.*s DROP CONSTRAINT %s instead.", KL_FMT(t->qualified), index->name);
        return rc;
    }
    p->plan->index_id = index->id;
    kl_sql__plan_set_table(p->plan, t);
    return KL_OK;
}
