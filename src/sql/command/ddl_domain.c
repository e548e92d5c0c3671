/* Parses CREATE, ALTER and DROP DOMAIN, and prints a domain. A change builds the complete new definition, which is
 * valid only for the catalog version that it was parsed with. */
#include "sql/command/ddl_domain.h"
#include "sql/bind/bind_domain.h"
#include "sql/bind/builtin_names.h"
#include "sql/command/check_roles.h"
#include "sql/depend/session_text.h"

/* A definition under construction, in the plan's arena. */
struct draft {
    struct kl_parser *parser;
    struct kl_slice name;
    struct kl_domain domain;
    struct kl_check checks[KL_DOMAIN_CHECKS_MAX];
};

/* Starts the new definition of the plan's domain, as a copy of `old`. Returns NULL if the arena is exhausted. */
static struct draft *new_draft(struct kl_parser *p, const struct kl_domain *old) {
    struct draft *d = KL_ARENA_NEW(p->arena, struct draft);
    if (d == NULL) {
        return NULL;
    }
    *d = (struct draft){.parser = p, .name = p->plan->type_change->name, .domain = *old};
    for (size_t i = 0; i < old->n_checks; i++) {
        d->checks[i] = old->checks[i];
    }
    d->domain.checks = d->checks;
    p->plan->type_change->domain = &d->domain;
    return d;
}

/* ---- defaults and constraints ---- */

/* Explains the error of an expression that names an object that it cannot see. */
static enum kl_rc explain(enum kl_rc rc, struct kl_err *err) {
    if (rc == KL_E_UNSUPPORTED) {
        kl_err_hint(err, "A domain can use only built-in functions and types, and no subquery.");
    }
    return rc;
}

/* Consumes the default, and binds it as a column of the domain would. */
static enum kl_rc take_default(struct draft *d) {
    struct kl_parser *p = d->parser;
    const int at = kl_sql__here(p);
    char *sql;
    KL_TRY(kl_sql__take_default_text(p, &sql));
    KL_TRY(kl_sql__stored_expression(p, KL_S(""), kl_slice_str(sql), &d->domain.default_sql));
    KL_TRY(kl_sql__check_roles(p, (struct kl_role_check){.expressions = {sql}}));
    KL_TRY(kl_sql__qualify_sequences(p, KL_S(""), at, &d->domain.default_sql)); /* any namespace can use it */
    KL_TRY(kl_default_keep_meaning("", d->domain.base, p->ctx->cat, p->plan, &d->domain.default_sql, p->err));

    const struct kl_user_type type = {.domain = &d->domain};
    const struct kl_column column = {.name = "", .type = d->domain.base, .domain = &type};
    const struct kl_stored_ctx ctx = {.time = p->plan->time, .is_stored_code = p->ctx->is_stored_code};
    struct kl_expr *e;
    KL_TRY(explain(kl_sql_bind_default(ctx, &(struct kl_table){.ns = ""}, &column, p->arena, &e, p->err), p->err));
    if (kl_expr__is_const(e) && e->value.null) {
        d->domain.default_sql = "";
    }
    return KL_OK;
}

static int find_check(const struct draft *d, struct kl_slice name) {
    for (size_t i = 0; i < d->domain.n_checks; i++) {
        if (kl_slice_ieq_str(name, d->checks[i].name)) {
            return (int)i;
        }
    }
    return -1;
}

static void remove_check(struct draft *d, int at) {
    d->domain.n_checks--;
    memmove(&d->checks[at], &d->checks[at + 1], (d->domain.n_checks - (size_t)at) * sizeof(*d->checks));
}

/* Inserts a constraint in the order of the names, and returns it in *ret. An empty name is generated. */
static enum kl_rc insert_check(struct draft *d, struct kl_slice name, const char *sql, const struct kl_check **ret) {
    struct kl_parser *p = d->parser;
    if (d->domain.n_checks == KL_DOMAIN_CHECKS_MAX) {
        return kl_fail(p->err, KL_E_TOO_LARGE, "a domain can have at most %d check constraints", KL_DOMAIN_CHECKS_MAX);
    }
    if (find_check(d, name) >= 0) {
        return kl_fail_state(p->err, KL_E_EXISTS, KL_STATE_DUPLICATE_OBJECT,
            "constraint \"%.*s\" for domain \"%.*s\" already exists", KL_FMT(name), KL_FMT(d->name));
    }

    KL_TRY(kl_sql__check_roles(p, (struct kl_role_check){.expressions = {sql}}));

    const char *stored = kl_arena_dup(p->arena, name).ptr;
    for (unsigned n = 0; stored != NULL && (stored[0] == '\0' || find_check(d, kl_slice_str(stored)) >= 0); n++) {
        stored = kl_arena_printf(p->arena, "%.*s_check%.0u", KL_FMT(kl_utf8_cut(d->name, 55)), n);
    }
    KL_TRY_ALLOC(stored != NULL, p->err);

    size_t at = d->domain.n_checks++;
    for (; at > 0 && strcmp(d->checks[at - 1].name, stored) > 0; at--) {
        d->checks[at] = d->checks[at - 1];
    }
    d->checks[at] = (struct kl_check){.name = stored, .expr = sql};
    *ret = &d->checks[at];
    return KL_OK;
}

/* Consumes an optional CONSTRAINT name. */
static enum kl_rc take_constraint_name(struct kl_parser *p, struct kl_slice *ret) {
    *ret = KL_S("");
    if (!kl_sql__take(p, "constraint")) {
        return KL_OK;
    }
    KL_TRY(kl_sql__take_spelled_name(p, ret));
    return kl_name_check("constraint", *ret, p->err);
}

/* Consumes the condition that follows CHECK, and adds the constraint. */
static enum kl_rc take_check(struct draft *d, struct kl_slice name, const struct kl_check **ret) {
    struct kl_parser *p = d->parser;
    struct kl_slice sql;
    struct kl_expr *e;
    KL_TRY(kl_sql__take_check(p, &sql));

    struct kl_column value;
    const struct kl_table row = kl_sql__domain_row(d->domain.base, &value);
    const struct kl_stored_ctx without_catalog = {.time = p->plan->time};
    KL_TRY(explain(kl_sql_bind_check(without_catalog, &row, sql, p->arena, &e, p->err), p->err));
    const struct kl_definition definition = {.kind = KL_DEFINITION_CHECK, .table = &row};
    KL_TRY(kl_definition_keep_meaning(definition, p->ctx->cat, p->plan, &sql.ptr, p->err));
    return insert_check(d, name, sql.ptr, ret);
}

/* ---- CREATE DOMAIN ---- */

static enum kl_rc take_base_type(struct kl_parser *p, struct kl_type *ret) {
    bool is_serial;
    int at = kl_sql__here(p);
    KL_TRY(kl_sql__take_type(p, ret, &is_serial));
    if (is_serial) {
        return kl_fail_state_at(
            p->err, KL_E_NOT_FOUND, KL_STATE_UNDEFINED_OBJECT, at, "a serial type can be used only for a column");
    }
    if (ret->labels != NULL || kl_type_is_reference(ret->id) || ret->id == KL_T_ENCRYPTED) {
        return kl_fail_at(p->err, KL_E_UNSUPPORTED, at, "a domain over this type is not supported");
    }
    return KL_OK;
}

/* Consumes the clauses that follow the base type. */
static enum kl_rc take_clauses(struct draft *d) {
    struct kl_parser *p = d->parser;
    bool has_default = false, allows_null = false;
    while (p->tok.kind != KL_TOK_END && p->tok.punct != ';') {
        const struct kl_check *check;
        struct kl_slice name;
        KL_TRY(take_constraint_name(p, &name));
        if (!has_default && kl_sql__take(p, "default")) {
            has_default = true;
            KL_TRY(take_default(d));
        } else if (!allows_null && kl_sql__take(p, "not null")) {
            d->domain.not_null = true;
        } else if (!d->domain.not_null && kl_sql__take(p, "null")) {
            allows_null = true;
        } else if (kl_sql__take(p, "check")) {
            KL_TRY(take_check(d, name, &check));
        } else if (kl_sql__take(p, "collate")) {
            KL_TRY(kl_sql__take_column_collation(p, d->domain.base));
        } else {
            return kl_fail_state_at(p->err, KL_E_INVALID_SQL, KL_STATE_SYNTAX_ERROR, kl_sql__here(p),
                "a domain can have only one default, either NULL or NOT NULL, and check constraints");
        }
    }
    return kl_sql__need_end(p);
}

enum kl_rc kl_sql__parse_create_domain(struct kl_parser *p) {
    KL_TRY(kl_sql__begin_type_statement(p, KL_PLAN_CREATE_TYPE, KL_TYPE_OP_CREATE));
    KL_TRY(kl_sql__check_type_name(p->plan->type_change->name, p->err));
    struct draft *d = new_draft(p, &(struct kl_domain){.default_sql = ""});
    KL_TRY_ALLOC(d != NULL, p->err);
    kl_sql__take(p, "as");
    KL_TRY(take_base_type(p, &d->domain.base));
    return take_clauses(d);
}

/* ---- ALTER DOMAIN and DROP DOMAIN ---- */

/* Finds the domain of the statement. *ret is NULL if no type has that name. */
static enum kl_rc find_domain(struct kl_parser *p, const struct kl_user_type **ret) {
    *ret = kl_cat_user_type(p->ctx->cat, p->plan->type_change->ns, p->plan->type_change->name);
    if (*ret != NULL && (*ret)->domain == NULL) {
        return kl_fail_state(p->err, KL_E_EXEC, KL_STATE_WRONG_OBJECT_TYPE, "%s is not a domain", (*ret)->name);
    }
    return KL_OK;
}

/* Consumes the name of a constraint, and returns its position. That is -1 only for a missing one with `if_exists`. */
static enum kl_rc take_existing_check(struct draft *d, bool if_exists, int *ret) {
    struct kl_slice name;
    KL_TRY(kl_sql__take_name(d->parser, &name));
    *ret = find_check(d, name);
    if (*ret >= 0 || if_exists) {
        return KL_OK;
    }
    return kl_fail_state(d->parser->err, KL_E_NOT_FOUND, KL_STATE_UNDEFINED_OBJECT,
        "constraint \"%.*s\" of domain \"%.*s\" does not exist", KL_FMT(kl_utf8_cut(name, 64)), KL_FMT(d->name));
}

static enum kl_rc add_constraint(struct draft *d) {
    struct kl_parser *p = d->parser;
    struct kl_slice name;
    KL_TRY(take_constraint_name(p, &name));
    KL_TRY(kl_sql__need(p, "check"));
    KL_TRY(take_check(d, name, &p->plan->type_change->added));
    if (kl_sql__at_word(p, "not")) { /* an update checks all columns, so it would reject the unchanged old values */
        return kl_sql__unsupported_here(p, "NOT VALID for a domain", "Add the constraint to the tables instead.");
    }
    return KL_OK;
}

static enum kl_rc rename_constraint(struct draft *d) {
    struct kl_parser *p = d->parser;
    struct kl_slice name;
    const struct kl_check *renamed;
    int at;
    KL_TRY(take_existing_check(d, false, &at));
    KL_TRY(kl_sql__need(p, "to"));
    KL_TRY(kl_sql__take_spelled_name(p, &name));
    KL_TRY(kl_name_check("constraint", name, p->err));

    const char *sql = d->checks[at].expr;
    remove_check(d, at);
    return insert_check(d, name, sql, &renamed);
}

/* Consumes the action of ALTER DOMAIN, and applies it to the draft. */
static enum kl_rc take_action(struct draft *d) {
    static const struct kl_check not_null = {.name = ""};
    struct kl_parser *p = d->parser;
    int at;
    if (kl_sql__take(p, "set default")) {
        return take_default(d);
    }
    if (kl_sql__take(p, "add")) {
        return add_constraint(d);
    }
    if (kl_sql__take(p, "rename constraint")) {
        return rename_constraint(d);
    }
    if (kl_sql__take(p, "validate constraint")) { /* every constraint is valid */
        return take_existing_check(d, false, &at);
    }

    if (kl_sql__take(p, "drop default")) {
        d->domain.default_sql = "";
    } else if (kl_sql__take(p, "set not null")) {
        d->domain.not_null = true;
        p->plan->type_change->added = &not_null;
    } else if (kl_sql__take(p, "drop not null")) {
        d->domain.not_null = false;
    } else if (kl_sql__take(p, "drop constraint")) {
        KL_TRY(take_existing_check(d, kl_sql__take(p, "if exists"), &at));
        kl_sql__take_cascade(p);
        if (at >= 0) {
            remove_check(d, at);
        }
    } else {
        return kl_sql__unsupported_here(p, "this form of ALTER DOMAIN", NULL);
    }
    return KL_OK;
}

enum kl_rc kl_sql__parse_alter_domain(struct kl_parser *p) {
    const struct kl_user_type *type;
    KL_TRY(kl_sql__begin_type_statement(p, KL_PLAN_ALTER_TYPE, KL_TYPE_OP_SET_DOMAIN));
    KL_TRY(find_domain(p, &type));
    if (type == NULL) {
        return kl_fail_state(p->err, KL_E_NOT_FOUND, KL_STATE_UNDEFINED_OBJECT, "type \"%.*s\" does not exist",
            KL_FMT(kl_utf8_cut(p->plan->type_change->name, 64)));
    }

    struct kl_parser ahead = *p;
    if (kl_sql__take(&ahead, "rename to") || kl_sql__at_word(p, "owner")) { /* these are the same for all types */
        return kl_sql__take_type_action(p);
    }

    const struct kl_user_type *copy = kl_user_type_dup(type, p->arena);
    struct draft *d = copy != NULL ? new_draft(p, copy->domain) : NULL;
    KL_TRY_ALLOC(d != NULL, p->err);
    KL_TRY(take_action(d));
    return kl_sql__need_end(p);
}

enum kl_rc kl_sql__parse_drop_domain(struct kl_parser *p) {
    const struct kl_user_type *type;
    KL_TRY(kl_sql__parse_drop_type(p));
    return find_domain(p, &type);
}

/* ---- printing ---- */

void kl_sql_print_domain(const struct kl_domain *d, struct kl_buf *out) {
    kl_buf_puts(out, " AS ");
    kl_column_type_text(d->base, out);
    if (d->default_sql[0] != '\0') {
        kl_buf_printf(out, " DEFAULT (%s)", d->default_sql);
    }
    kl_buf_puts(out, d->not_null ? " NOT NULL" : "");
    for (size_t i = 0; i < d->n_checks; i++) {
        kl_buf_puts(out, " CONSTRAINT ");
        kl_name_to_sql(kl_slice_str(d->checks[i].name), out);
        kl_buf_printf(out, " CHECK (%s)", d->checks[i].expr);
    }
}
