/* Implements function_body.h. */
#include "sql/depend/function_body.h"
#include "sql/bind/routine_call.h"
#include "sql/expr/uses.h"
#include "sql/plan/merge.h"
#include "sql/statement/statement.h"

enum kl_rc kl_sql__bind_instruction(
    const struct kl_compiler *c, const char *search_path, const struct kl_instruction *in, struct kl_plan **ret) {
    struct kl_session session = *c->ctx->session;
    kl_sql_enter_function(&session, search_path, false);
    const struct kl_sql_ctx ctx = {
        .cat = c->ctx->cat, .session = &session, .executor = KL_EXECUTOR_NATIVE, .skips_triggers = true};

    size_t n = c->routine->n_variables;
    kl_autofree struct kl_type *types = kl_xcalloc(n + 1, sizeof(*types));
    for (size_t i = 0; i < n; i++) {
        types[i] = c->routine->variables[i].column.type;
    }
    const struct kl_query_input input = {
        .text = in->sql, .types = types, .n_types = (unsigned)n, .plain = true, .declared = true, .narrow = true};
    enum kl_rc rc = kl_sql__bind_query(&ctx, &input, ret, c->err);
    c->err->position = 0;
    return rc;
}

static void record_assignments(const struct kl_table *t, const struct kl_plan_dml *dml) {
    for (size_t i = 0; dml != NULL && i < dml->n_set; i++) {
        kl_uses__add_column(t, dml->set_cols[i], -1);
    }
}

/* Records the table of a simple statement and the columns that it assigns, which no other definition has. */
static void record_target(const struct kl_plan *p) {
    if (p->table == NULL) {
        return;
    }
    kl_uses__add(&(struct kl_use){.kind = KL_USE_RELATION, .location = -1, .name = p->table->name, .table = p->table});
    record_assignments(p->table, p->kind == KL_PLAN_UPDATE ? p->dml : NULL);
    for (size_t i = 0; p->kind == KL_PLAN_MERGE && i < p->merge->n_actions; i++) {
        record_assignments(p->table, p->merge->actions[i].dml);
    }
}

enum kl_rc kl_sql__bind_function_body(
    const struct kl_sql_ctx *ctx, const struct kl_function *f, struct kl_arena *arena, struct kl_err *err) {
    struct kl_compiler c = {.ctx = ctx, .arena = arena, .err = err, .runs_statements = true};
    struct kl_function_header header;
    KL_TRY(kl_compiler__begin(&c));
    KL_TRY(kl_compiler__function(&c, f, &header));

    /* Uses are told apart by their locations, so each statement is indented past the previous one. */
    int indent = 0;
    for (const struct kl_instruction *in = c.routine->first; in != NULL; in = in->next) {
        if (in->sql == NULL) {
            continue;
        }
        kl_autofree char *sql = kl_xprintf("%*s%s", indent, "", in->sql);
        struct kl_plan *plan;
        KL_TRY(kl_sql__bind_instruction(&c, header.search_path, &(struct kl_instruction){.sql = sql}, &plan));
        record_target(plan);
        kl_plan_unref(plan);
        indent = (int)strlen(sql);
    }
    return KL_OK;
}
