/* Implements check_roles.h. It does not trace values, so it also rejects some definitions in which the two never meet.
 * Errors in the SQL are ignored, because other checks report them. */
#include "sql/command/check_roles.h"
#include "catalog/cron_tables.h"
#include "catalog/routine.h"
#include "sql/bind/role_tests.h"

static void read_expression(struct kl_slice sql) {
    kl_autofree char *query = kl_xprintf("SELECT (%.*s\n)", KL_FMT(sql));
    PgQuery__ParseResult *tree;
    if (sql.len > 0 && kl_pg__parse(query, false, &tree, &(struct kl_err){0}) == KL_OK) {
        pg_query__parse_result__free_unpacked(tree, NULL);
    }
}

static void read_function(const struct kl_sql_ctx *ctx, const struct kl_function_header *h, struct kl_arena *arena) {
    const char *notice;
    (void)!kl_sql__check_function(ctx, h, arena, &notice, &(struct kl_err){0});
    for (size_t i = 0; i < h->n_parameters; i++) {
        read_expression(h->parameters[i].default_sql);
    }
}

/* Reads the called functions that are not in `done`, and returns false if there are none. A call's search path and
 * argument types are not known yet, so every function of that name counts. */
static bool read_callees(
    const struct kl_sql_ctx *ctx, const struct kl_role_uses *uses, struct kl_map *done, struct kl_arena *arena) {
    bool has_read = false;
    for (size_t i = 0; i < kl_cat_n_namespaces(ctx->cat); i++) {
        const struct kl_namespace *ns = kl_cat_namespace_at(ctx->cat, i);
        const struct kl_functions *list = kl_cat_is_cron_namespace(ctx->cat, ns->name) ? NULL : ns->functions;
        for (size_t k = 0; list != NULL && k < list->n; k++) {
            const struct kl_function *f = &list->all[k];
            const struct kl_slice key = kl_slice(&f, sizeof(f));
            if (kl_map_get(&uses->functions, kl_slice_str(f->name)) == NULL || kl_map_get(done, key) != NULL) {
                continue;
            }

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

enum kl_rc kl_sql__check_roles(struct kl_parser *p, struct kl_role_check d) {
    kl_auto_arena arena;
    struct kl_role_uses uses = {0};
    struct kl_map done;
    kl_arena_init(&arena, 0);
    kl_map_init(&uses.functions);
    kl_map_init(&done);

    kl_role_tests_collect(&uses);
    for (size_t i = 0; i < KL_LEN(d.expressions); i++) {
        read_expression(kl_pg__slice(d.expressions[i]));
    }
    if (d.function != NULL) {
        read_function(p->ctx, d.function, &arena);
    }
    if (d.trigger != NULL) {
        read_expression(kl_pg__slice(d.trigger->when));
        kl_map_put(&uses.functions, kl_slice_str(d.trigger->function.name), &uses);
        for (size_t i = 0; i < d.trigger->n_arguments; i++) {
            uses.of_names |= kl_database_roles_in(kl_slice_str(d.trigger->arguments[i])) != 0 ? KL_ROLE_USE_PASSED : 0;
        }
    }
    for (bool has_more = true; has_more;) {
        has_more = read_callees(p->ctx, &uses, &done, &arena);
    }
    kl_role_tests_collect(NULL);
    kl_map_deinit(&uses.functions);
    kl_map_deinit(&done);

    /* If both are only compared, as in owner = current_user AND kind = 'anon', neither can reach the other. */
    if (uses.of_caller == 0 || uses.of_names == 0 || !((uses.of_caller | uses.of_names) & KL_ROLE_USE_PASSED)) {
        return KL_OK;
    }
    kl_fail(p->err, KL_E_UNSUPPORTED,
        "comparing current_user with a role name through a variable, argument or expression is not supported");
    kl_err_hint(p->err, "Compare them directly, as in current_user = 'anon'. Elsewhere in this definition and its "
                        "functions, use auth.role() for the role and current_user_id() for the id.");
    return KL_E_UNSUPPORTED;
}
