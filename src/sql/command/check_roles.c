/* The check does not trace values, so it also rejects some definitions in which the two never meet. Errors in the SQL
 * are ignored, because other checks report them. */
#include "sql/command/check_roles.h"
#include "catalog/cron_tables.h"
#include "catalog/routine.h"
#include "sql/bind/policy/role_tests.h"

static void read_statements(const struct kl_sql_ctx *ctx, const char *sql) {
    PgQuery__ParseResult *tree;
    if (kl_pg__parse_collecting(sql, false, ctx->role_uses, &tree, &(struct kl_err){0}) == KL_OK) {
        pg_query__parse_result__free_unpacked(tree, NULL);
    }
}

static void read_expression(const struct kl_sql_ctx *ctx, struct kl_slice sql) {
    if (sql.len > 0) {
        kl_autofree char *query = kl_xprintf("SELECT (%.*s\n)", KL_FMT(sql));
        read_statements(ctx, query);
    }
}

static void read_function(const struct kl_sql_ctx *ctx, const struct kl_function_header *h, struct kl_arena *arena) {
    const char *notice;
    (void)!kl_sql__check_function(ctx, h, arena, &notice, &(struct kl_err){0});
    for (size_t i = 0; i < h->n_parameters; i++) {
        read_expression(ctx, h->parameters[i].default_sql);
    }
}

/* Returns true if `next`, which may be NULL, is the new definition of function f. */
static bool replaces_function(
    const struct kl_parser *p, const struct kl_role_check *next, const char *ns, const struct kl_function *f) {
    return next != NULL && next->function != NULL && strcmp(f->name, p->plan->routine->name.name) == 0 &&
           strcmp(ns, p->plan->routine->name.ns) == 0 && strcmp(f->signature, next->function->signature) == 0;
}

/* Returns true if t is a view that `next`, which may be NULL, does not replace. */
static bool is_other_view(const struct kl_parser *p, const struct kl_role_check *next, const struct kl_table *t) {
    return t->type == KL_TABLE_VIEW &&
           (next == NULL || next->view == NULL || t != kl_cat_table(p->ctx->cat, next->view->ns, next->view->name));
}

/* Reads the used functions and views that are not in `done`, or returns false if none is left. A call's search path and
 * argument types are not known yet, so every object of that name counts. */
static bool read_callees(const struct kl_parser *p, const struct kl_sql_ctx *ctx, const struct kl_role_check *next,
    struct kl_map *done, struct kl_arena *arena) {
    const struct kl_role_uses *uses = ctx->role_uses;
    bool has_read = false;
    for (size_t i = 0; uses->relations.count > 0 && i < kl_cat_n_tables(ctx->cat); i++) {
        const struct kl_table *t = kl_cat_table_at(ctx->cat, i);
        if (is_other_view(p, next, t) && kl_map_get(&uses->relations, kl_slice_str(t->name)) != NULL &&
            kl_map_put(done, kl_slice(&t, sizeof(t)), done) == NULL) {
            read_expression(ctx, kl_slice_str(t->view_sql));
            has_read = true;
        }
    }

    for (size_t i = 0; i < kl_cat_n_namespaces(ctx->cat); i++) {
        const struct kl_namespace *ns = kl_cat_namespace_at(ctx->cat, i);
        const struct kl_functions *list = kl_cat_is_cron_namespace(ctx->cat, ns->name) ? NULL : ns->functions;
        for (size_t k = 0; list != NULL && k < list->n; k++) {
            const struct kl_function *f = &list->all[k];
            const struct kl_slice key = kl_slice(&f, sizeof(f));
            if (kl_map_get(&uses->functions, kl_slice_str(f->name)) == NULL || kl_map_get(done, key) != NULL ||
                replaces_function(p, next, ns->name, f)) {
                continue;
            }

            kl_autofree char *create = kl_xprintf("CREATE FUNCTION f %s", f->definition);
            read_statements(ctx, create); /* its SET clauses can name a role */
            struct kl_function_header header;
            if (kl_sql_function_header(f->definition, arena, &header, &(struct kl_err){0}) == KL_OK) {
                read_function(ctx, &header, arena);
            }
            kl_map_put(done, key, done);
            has_read = true;
        }
    }
    return has_read;
}

/* Returns the name that a plan gives to the function that it creates or renames. */
static const char *new_name(const struct kl_plan *p) {
    return p->kind == KL_PLAN_ALTER_FUNCTION ? p->routine->function.name : p->routine->name.name;
}

/* Checks one definition. Sets *ret_has_uses if it or its functions use current_user or a role name. `next` is
 * the statement's function or view, which is not in the catalog yet, or NULL. */
static enum kl_rc check(
    struct kl_parser *p, struct kl_role_check d, const struct kl_role_check *next, bool *ret_has_uses) {
    kl_auto_arena arena;
    struct kl_role_uses uses = {0};
    struct kl_map done;
    kl_arena_init(&arena, 0);
    kl_map_init(&uses.functions);
    kl_map_init(&done);

    struct kl_sql_ctx collecting = *p->ctx, *ctx = &collecting;
    collecting.role_uses = &uses;
    for (size_t i = 0; i < KL_LEN(d.expressions); i++) {
        read_expression(ctx, kl_pg__slice(d.expressions[i]));
    }
    if (d.statements.len > 0) {
        kl_autofree char *sql = kl_xprintf("%.*s", KL_FMT(d.statements));
        read_statements(ctx, sql);
    }
    if (d.block != NULL) {
        read_function(
            ctx, &(struct kl_function_header){.language = "plpgsql", .result = "void", .body = d.block}, &arena);
    }
    if (d.function != NULL) {
        read_function(ctx, d.function, &arena);
    }
    if (d.trigger != NULL) {
        read_expression(ctx, kl_pg__slice(d.trigger->when));
        kl_map_put(&uses.functions, kl_slice_str(d.trigger->function.name), &uses);
        for (size_t i = 0; i < d.trigger->n_arguments; i++) {
            uses.of_names |= kl_database_roles_in(kl_slice_str(d.trigger->arguments[i])) != 0 ? KL_ROLE_USE_PASSED : 0;
        }
    }
    for (bool has_more = true, is_pending = next != NULL; has_more;) {
        has_more = read_callees(p, ctx, next, &done, &arena);
        if (is_pending && next->view != NULL && kl_map_get(&uses.relations, next->view->name) != NULL) {
            read_expression(ctx, kl_slice_str(next->expressions[0]));
        } else if (is_pending && next->function != NULL &&
                   kl_map_get(&uses.functions, kl_slice_str(new_name(p->plan))) != NULL) {
            read_function(ctx, next->function, &arena);
        } else {
            continue;
        }
        is_pending = false;
        has_more = true;
    }
    kl_map_deinit(&uses.functions);
    kl_map_deinit(&uses.relations);
    kl_map_deinit(&done);
    uses.of_claim |= uses.copies_claims && uses.names_role_key ? KL_ROLE_USE_PASSED : 0;
    *ret_has_uses = (uses.of_caller | uses.of_names | uses.of_claim) != 0 || uses.copies_claims || uses.names_role_key;

    /* If both are only compared, as in owner = current_user AND kind = 'anon', neither can reach the other. */
    bool may_meet_name = uses.of_names != 0 && (uses.of_caller | uses.of_names) & KL_ROLE_USE_PASSED;
    /* An audit trigger passes both current_user and auth.role(), so these also need a comparison in which to meet. */
    unsigned both = uses.of_caller | uses.of_claim;
    bool may_meet_claim =
        uses.of_claim != 0 && both & KL_ROLE_USE_PASSED && (both & KL_ROLE_USE_COMPARED || uses.compares_variables);
    if (uses.of_caller == 0 || (!may_meet_name && !may_meet_claim)) {
        return KL_OK;
    }
    kl_fail(p->err, KL_E_UNSUPPORTED,
        "comparing current_user with a role name through a variable, argument or expression is not supported");
    kl_err_hint(p->err, "Compare them directly, as in current_user = 'anon'. Elsewhere in this definition and its "
                        "functions, use auth.role() for the role and current_user_id() for the id.");
    return KL_E_UNSUPPORTED;
}

/* ---- the callers of a new or replaced function or view ---- */

struct callers {
    struct kl_parser *parser;
    const struct kl_role_check *next;
    struct kl_map names; /* maps the names of that object and its possible callers to themselves */
};

static bool may_call(const struct callers *c, const char *sql) {
    const struct kl_map_entry *name;
    for (size_t it = 0; sql != NULL && (name = kl_map_next(&c->names, &it)) != NULL;) {
        if (strcasestr(sql, name->value) != NULL) {
            return true;
        }
    }
    return false;
}

static enum kl_rc check_caller(const struct callers *c, const char *kind, const char *name, struct kl_role_check d) {
    enum kl_rc rc = check(c->parser, d, c->next, &(bool){false});
    if (rc != KL_OK) {
        kl_err_prefix(c->parser->err, "%s \"%s\" %s", kind, name,
            c->next->view != NULL ? "reads this view" : "calls this function");
    }
    return rc;
}

/* Checks the views and functions that may call one of c->names and are not in `done`, and adds them to both. */
static enum kl_rc check_callers(struct callers *c, struct kl_map *done) {
    const struct kl_cat *cat = c->parser->ctx->cat;
    for (size_t i = 0; i < kl_cat_n_tables(cat); i++) {
        const struct kl_table *t = kl_cat_table_at(cat, i);
        if (is_other_view(c->parser, c->next, t) && may_call(c, t->view_sql) &&
            kl_map_put(done, kl_slice(&t, sizeof(t)), done) == NULL) {
            kl_map_put(&c->names, kl_slice_str(t->name), (void *)t->name);
            KL_TRY(check_caller(c, "view", t->name, (struct kl_role_check){.expressions = {t->view_sql}}));
        }
    }

    for (size_t i = 0; i < kl_cat_n_namespaces(cat); i++) {
        const struct kl_namespace *ns = kl_cat_namespace_at(cat, i);
        const struct kl_functions *list = kl_cat_is_cron_namespace(cat, ns->name) ? NULL : ns->functions;
        for (size_t k = 0; list != NULL && k < list->n; k++) {
            const struct kl_function *f = &list->all[k];
            bool is_replaced = replaces_function(c->parser, c->next, ns->name, f);
            if (is_replaced || !may_call(c, f->definition) || kl_map_put(done, kl_slice(&f, sizeof(f)), done) != NULL) {
                continue;
            }

            kl_auto_arena arena;
            struct kl_function_header header;
            kl_arena_init(&arena, 0);
            kl_map_put(&c->names, kl_slice_str(f->name), (void *)f->name);
            if (kl_sql_function_header(f->definition, &arena, &header, &(struct kl_err){0}) == KL_OK) {
                KL_TRY(check_caller(c, "function", f->name, (struct kl_role_check){.function = &header}));
            }
        }
    }
    return KL_OK;
}

/* Checks the defaults, constraints, policies and triggers of a relation that may call one of c->names. */
static enum kl_rc check_relation(const struct callers *c, const struct kl_table *t) {
    for (size_t i = 0; i < t->n_cols; i++) {
        const struct kl_column *x = &t->cols[i];
        if (x->def.kind == KL_DEFAULT_EXPR && may_call(c, x->def.value.s)) {
            KL_TRY(check_caller(
                c, "the default of column", x->name, (struct kl_role_check){.expressions = {x->def.value.s}}));
        }
    }
    for (size_t i = 0; i < t->n_checks; i++) {
        const struct kl_check *x = &t->checks[i];
        if (may_call(c, x->expr)) {
            KL_TRY(check_caller(c, "constraint", x->name, (struct kl_role_check){.expressions = {x->expr}}));
        }
    }
    for (size_t i = 0; i < t->n_policies; i++) {
        const struct kl_policy *x = &t->policies[i];
        if (may_call(c, x->using) || may_call(c, x->check)) {
            KL_TRY(check_caller(c, "policy", x->name, (struct kl_role_check){.expressions = {x->using, x->check}}));
        }
    }
    for (size_t i = 0; i < t->n_triggers; i++) {
        const struct kl_trigger *x = &t->triggers[i];
        if (may_call(c, x->when) || may_call(c, x->function.name)) {
            KL_TRY(check_caller(c, "trigger", x->name, (struct kl_role_check){.trigger = x}));
        }
    }
    return KL_OK;
}

enum kl_rc kl_sql__check_roles(struct kl_parser *p, struct kl_role_check d) {
    bool has_uses;
    KL_TRY(check(p, d, NULL, &has_uses));
    if ((d.function == NULL && d.view == NULL) || !has_uses) {
        return KL_OK;
    }

    kl_autofree char *name = d.view != NULL ? kl_xprintf("%.*s", KL_FMT(d.view->name)) : kl_xstrdup(new_name(p->plan));
    struct callers c = {.parser = p, .next = &d};
    kl_auto_map done = {0};
    kl_map_put(&c.names, kl_slice_str(name), (void *)name);
    enum kl_rc rc = KL_OK;
    for (size_t n_names = 0; rc == KL_OK && n_names < c.names.count;) {
        n_names = c.names.count;
        rc = check_callers(&c, &done);
    }
    for (size_t i = 0; rc == KL_OK && i < kl_cat_n_tables(p->ctx->cat); i++) {
        rc = check_relation(&c, kl_cat_table_at(p->ctx->cat, i));
    }
    kl_map_deinit(&c.names);
    return rc;
}
