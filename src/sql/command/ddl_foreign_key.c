/* Parses REFERENCES, FOREIGN KEY, ALTER and VALIDATE CONSTRAINT, and SET CONSTRAINTS. The catalog, not the parser,
 * checks whether a foreign key is valid between the two tables. */
#include "catalog/cron_tables.h"
#include "sql/bind/search_path.h"
#include "sql/command/name_case.h"
#include "sql/command/parse.h"

#define KEYS_MAX 1024 /* maximum number of names in one SET CONSTRAINTS statement */

static enum kl_rc take_columns(struct kl_parser *p, struct kl_slice *ret, size_t *ret_n) {
    struct kl_key_columns key;
    KL_TRY(kl_sql__take_key(p, "FOREIGN KEY", &key));
    memcpy(ret, key.names, key.n * sizeof(*ret));
    *ret_n = key.n;
    return KL_OK;
}

static enum kl_rc take_action(struct kl_parser *p, enum kl_key_action *ret) {
    static const char *const words[] = {[KL_KEY_NO_ACTION] = "no action",
        [KL_KEY_RESTRICT] = "restrict",
        [KL_KEY_CASCADE] = "cascade",
        [KL_KEY_SET_NULL] = "set null",
        [KL_KEY_SET_DEFAULT] = "set default"};
    for (size_t i = 0; i < KL_LEN(words); i++) {
        if (kl_sql__take(p, words[i])) {
            *ret = (enum kl_key_action)i;
            return KL_OK;
        }
    }
    return kl_sql__syntax_error(p);
}

static bool sets_columns(enum kl_key_action a) { return a == KL_KEY_SET_NULL || a == KL_KEY_SET_DEFAULT; }

/* Consumes the optional deferrability and NOT VALID clauses of a foreign key. */
static enum kl_rc take_attributes(struct kl_parser *p, struct kl_key_rules *r) {
    bool never_deferred = false, is_immediate = false;
    int at = kl_sql__here(p);
    for (;;) {
        if (kl_sql__take(p, "deferrable")) {
            r->deferrable = true;
        } else if (kl_sql__take(p, "not deferrable")) {
            never_deferred = true;
        } else if (kl_sql__take(p, "initially deferred")) {
            r->deferrable = r->initially_deferred = true;
        } else if (kl_sql__take(p, "initially immediate")) {
            is_immediate = true;
        } else if (kl_sql__take(p, "not valid")) {
            r->not_valid = true;
        } else {
            break;
        }
    }
    if (never_deferred && r->deferrable) {
        return kl_fail_state_at(p->err, KL_E_INVALID_SQL, KL_STATE_SYNTAX_ERROR, at,
            "constraint declared INITIALLY DEFERRED must be DEFERRABLE");
    }
    if (is_immediate && r->initially_deferred) {
        return kl_fail_state_at(
            p->err, KL_E_INVALID_SQL, KL_STATE_SYNTAX_ERROR, at, "conflicting constraint properties");
    }
    return KL_OK;
}

/* Consumes the optional MATCH, ON DELETE and ON UPDATE clauses of a foreign key, and its attributes. */
static enum kl_rc take_rules(struct kl_parser *p, struct kl_foreign_key_def *def) {
    struct kl_key_rules *r = &def->rules;
    r->match_full = kl_sql__take(p, "match full");
    if (!r->match_full && !kl_sql__take(p, "match simple") && kl_sql__at_word(p, "match")) {
        return kl_sql__unsupported_here(p, "MATCH PARTIAL", NULL);
    }

    for (;;) {
        KL_TRY(take_attributes(p, r));
        if (kl_sql__take(p, "on delete")) {
            size_t n = 0;
            KL_TRY(take_action(p, &r->on_delete));
            if (sets_columns(r->on_delete) && p->tok.punct == '(') {
                KL_TRY(take_columns(p, def->set_cols, &n));
            }
            r->n_set = (uint8_t)n;
        } else if (kl_sql__take(p, "on update")) {
            KL_TRY(take_action(p, &r->on_update));
            if (sets_columns(r->on_update) && p->tok.punct == '(') {
                return kl_fail_at(p->err, KL_E_UNSUPPORTED, kl_sql__here(p),
                    "a column list with %s is only supported for ON DELETE actions", kl_key_action_name(r->on_update));
            }
        } else {
            return KL_OK;
        }
    }
}

/* Returns true if a parent's name refers to the table that is being created, which is not in the catalog yet. */
static bool names_new_table(const struct kl_parser *p, const struct kl_table_name *name, bool is_qualified) {
    const struct kl_table_def *created = p->plan->kind == KL_PLAN_CREATE_TABLE ? p->plan->create : NULL;
    if (created == NULL || !kl_name_same(created->name, name->name)) {
        return false;
    }
    if (kl_temporary_number(created->ns) != 0) {
        return !is_qualified || kl_slice_eq_str(name->ns, "pg_temp");
    }
    return !is_qualified && kl_name_same(created->ns, kl_cat_resolve_namespace(p->ctx->cat,
                                                          kl_sql_current_namespace(p->ctx->cat, p->ctx->session)));
}

/* Requires the privilege to alter the parent table, because a foreign key reveals which values the parent contains and
 * can block deletions from it. */
enum kl_rc kl_sql__take_references(struct kl_parser *p, struct kl_foreign_key_def *def) {
    struct kl_table_name name;
    struct kl_parser ahead = *p;
    kl_sql__advance(&ahead);
    KL_TRY(kl_sql__take_table(p, &name));
    if (names_new_table(p, &name, ahead.tok.punct == '.')) {
        name.ns = p->plan->create->ns; /* the new table hides a table of the same name later in the search path */
    }
    const struct kl_table *parent = kl_cat_table(p->ctx->cat, name.ns, name.name);
    if (parent && parent->type != KL_TABLE_SYSTEM) {
        KL_TRY(kl_sql__may_alter(p, parent));
    }
    if (kl_table_is_cron(parent)) { /* the key would keep the server from deleting rows */
        return kl_fail(p->err, KL_E_PERMISSION_DENIED, "a foreign key cannot reference %s", parent->qualified.ptr);
    }
    def->parent_ns = name.ns;
    def->parent = name.name;
    if (p->tok.punct == '(') {
        KL_TRY(take_columns(p, def->parent_cols, &def->n_parent_cols));
    }
    return take_rules(p, def);
}

enum kl_rc kl_sql__take_foreign_key(struct kl_parser *p, struct kl_slice name, struct kl_foreign_key_def *ret) {
    *ret = (struct kl_foreign_key_def){.name = name};
    KL_TRY(take_columns(p, ret->cols, &ret->n_cols));
    KL_TRY(kl_sql__need(p, "references"));
    return kl_sql__take_references(p, ret);
}

/* ---- Statements that refer to constraints by name ---- */

static bool has_other_constraint(const struct kl_table *t, struct kl_slice name) {
    bool has = kl_table_check(t, name) != NULL;
    for (size_t i = 0; i < t->n_indexes; i++) {
        has |= t->indexes[i].constraint && kl_slice_ieq_str(name, t->indexes[i].name);
    }
    return has;
}

enum kl_rc kl_sql__take_validate(struct kl_parser *p, struct kl_table *t, struct kl_alter *a) {
    int at = kl_sql__here(p);
    a->op = KL_ALTER_VALIDATE;
    KL_TRY(kl_sql__check_constraint_case(p, t));
    KL_TRY(kl_sql__take_name(p, &a->column));
    if (kl_table_foreign_key(t, a->column) || has_other_constraint(t, a->column)) {
        return KL_OK;
    }
    return kl_fail_state_at(p->err, KL_E_NOT_FOUND, KL_STATE_UNDEFINED_OBJECT, at,
        "constraint \"%.*s\" of relation \"%s\" does not exist", KL_FMT(kl_slice_head(a->column, 64)), t->name);
}

enum kl_rc kl_sql__take_alter_constraint(struct kl_parser *p, struct kl_table *t, struct kl_alter *a) {
    struct kl_key_rules rules = {0};
    struct kl_parser ahead = *p;
    int at = kl_sql__here(p);
    KL_TRY(kl_sql__take_name(&ahead, &a->column));
    KL_TRY(take_attributes(&ahead, &rules));
    if (rules.not_valid) {
        return kl_fail_at(p->err, KL_E_UNSUPPORTED, at, "ALTER CONSTRAINT cannot mark a constraint as NOT VALID");
    }
    if (has_other_constraint(t, a->column) || (t->n_pk > 0 && kl_slice_ieq_str(a->column, t->pk_name))) {
        return kl_fail_state_at(p->err, KL_E_EXEC, KL_STATE_WRONG_OBJECT_TYPE, at,
            "constraint \"%.*s\" of relation \"%s\" is not a foreign key constraint", KL_FMT(a->column), t->name);
    }
    KL_TRY(kl_sql__take_validate(p, t, a)); /* checks that the constraint exists */

    *p = ahead;
    a->op = KL_ALTER_DEFERRAL;
    a->deferrable = rules.deferrable;
    a->initially_deferred = rules.initially_deferred;
    return KL_OK;
}

/* Consumes a constraint name and looks it up in the tables of its namespace. Sets *ret_deferrable if it is a deferrable
 * foreign key. */
static enum kl_rc take_constraint(struct kl_parser *p, struct kl_qualified *ret, bool *ret_deferrable) {
    struct kl_table_name name;
    KL_TRY(kl_sql__take_table(p, &name));
    for (size_t i = 0; i < kl_cat_n_tables(p->ctx->cat); i++) {
        const struct kl_table *t = kl_cat_table_at(p->ctx->cat, i);
        const struct kl_foreign_key *key = kl_table_foreign_key(t, name.name);
        if (kl_slice_ieq_str(name.ns, t->ns) && (key || has_other_constraint(t, name.name))) {
            ret->ns = kl_arena_dup(p->arena, kl_slice_str(t->ns)).ptr;
            ret->name = kl_arena_dup(p->arena, key ? kl_slice_str(key->name) : name.name).ptr;
            *ret_deferrable = key && key->rules.deferrable;
            return ret->ns && ret->name ? KL_OK : kl_fail_memory(p->err);
        }
    }
    return kl_fail_state_at(p->err, KL_E_NOT_FOUND, KL_STATE_UNDEFINED_OBJECT, name.position,
        "constraint \"%.*s\" does not exist", KL_FMT(kl_slice_head(name.name, 64)));
}

enum kl_rc kl_sql__parse_set_constraints(struct kl_parser *p) {
    struct kl_plan_constraints *c = KL_ARENA_NEW(p->arena, struct kl_plan_constraints);
    struct kl_qualified *keys = KL_ARENA_ARRAY(p->arena, struct kl_qualified, KEYS_MAX);
    const char *immediate = NULL;
    KL_TRY_ALLOC(c && keys, p->err);
    kl_sql__start_plan(p, KL_PLAN_SET_CONSTRAINTS);
    p->plan->constraints = c;
    c->keys = keys;
    for (bool more = !kl_sql__take(p, "all"); more; more = kl_sql__take_punct(p, ',')) {
        bool deferrable = false;
        if (c->n == KEYS_MAX) {
            return kl_fail(p->err, KL_E_TOO_LARGE, "SET CONSTRAINTS accepts at most %d names, or ALL", KEYS_MAX);
        }
        KL_TRY(take_constraint(p, &keys[c->n], &deferrable));
        immediate = deferrable ? immediate : keys[c->n].name;
        c->n++;
    }
    c->deferred = kl_sql__take(p, "deferred");
    if (!c->deferred) {
        KL_TRY(kl_sql__need(p, "immediate"));
    }
    KL_TRY(kl_sql__need_end(p));
    if (c->deferred && immediate) {
        return kl_fail_state(
            p->err, KL_E_INVALID_SQL, KL_STATE_WRONG_OBJECT_TYPE, "constraint \"%s\" is not deferrable", immediate);
    }
    return KL_OK;
}
