#include "sql/depend/function_body.h"
#include "sql/bind/routine/call.h"
#include "sql/expr/uses.h"
#include "sql/plan/merge.h"
#include "sql/statement/statement.h"

/* Binds an instruction. `step` selects one of its steps, or is zeroed. */
static enum kl_rc bind_step(const struct kl_compiler *c, const char *search_path, const struct kl_instruction *in,
    const struct kl_sql_ctx *step, struct kl_plan **ret) {
    struct kl_session session = *c->ctx->session;
    kl_sql_enter_function(&session, search_path, false);
    const struct kl_sql_ctx ctx = {.cat = c->ctx->cat,
        .session = &session,
        .executor = KL_EXECUTOR_NATIVE,
        .skips_triggers = !c->binds_triggers,
        .is_stored_code = true,
        .step = step->step,
        .cte_results = step->cte_results,
        .n_cte_results = step->n_cte_results};

    size_t n = c->routine->n_variables;
    kl_autofree struct kl_type *types = kl_xcalloc(n + 1, sizeof(*types));
    for (size_t i = 0; i < n; i++) {
        types[i] = c->routine->variables[i].column.type;
    }
    const struct kl_query_input input = {
        .text = in->sql, .types = types, .n_types = (unsigned)n, .plain = true, .declared = true};
    enum kl_rc rc = kl_sql__bind_query(&ctx, &input, ret, c->err);
    c->err->position = 0;
    return rc;
}

enum kl_rc kl_sql__bind_instruction(
    const struct kl_compiler *c, const char *search_path, const struct kl_instruction *in, struct kl_plan **ret) {
    return bind_step(c, search_path, in, &(struct kl_sql_ctx){0}, ret);
}

bool kl_sql__is_query_instruction(const struct kl_instruction *in) {
    static const char *const verbs[] = {
        "(", "select", "insert", "update", "delete", "merge", "with", "values", "table", "call"};
    struct kl_lexer lexer;
    struct kl_tok first;
    kl_sql__scan_init(&lexer, kl_slice_str(in->sql));
    kl_sql__scan(&lexer, &first);
    bool found = false;
    for (size_t i = 0; i < KL_LEN(verbs); i++) {
        found |= kl_slice_ieq_str(first.text, verbs[i]);
    }
    return found;
}

enum kl_rc kl_sql__each_instruction_plan(
    const struct kl_compiler *c, const struct kl_instruction *in, kl_sql__visit_plan *visit, void *ctx) {
    struct kl_sql_step *steps;
    size_t n_steps;
    KL_TRY(kl_sql_steps(kl_slice_str(in->sql), c->ctx->budget, c->arena, &steps, &n_steps, c->err));

    /* The later steps need the plans and the result tables of the earlier ones. */
    size_t n = KL_MAX(n_steps, (size_t)1);
    kl_autofree struct kl_plan **plans = kl_xcalloc(n, sizeof(*plans));
    kl_autofree struct kl_cte_result *results = kl_xcalloc(n, sizeof(*results));
    struct kl_sql_ctx step = {.cte_results = results};
    enum kl_rc rc = KL_OK;
    for (size_t i = 0; rc == KL_OK && i < n; i++) {
        struct kl_table *rows = NULL;
        step.step = n_steps > 0 ? &steps[i] : NULL;
        rc = bind_step(c, c->routine->search_path, in, &step, &plans[i]);
        if (rc == KL_OK) {
            rc = visit(ctx, plans[i]);
        }
        if (rc == KL_OK && step.step != NULL) {
            rc = kl_sql_cte_result_table(step.step, plans[i], KL_ROWS_TABLE_BASE + (uint32_t)i, &rows, c->err);
        }
        if (rows != NULL) {
            results[step.n_cte_results++] = (struct kl_cte_result){step.step->name, rows, plans[i]};
        }
    }

    for (size_t i = 0; i < n; i++) {
        kl_plan_unref(plans[i]);
        kl_table_unref(results[i].table);
    }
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
    struct kl_compiler c = {
        .ctx = ctx, .ns = ctx->session->ns.ptr, .arena = arena, .err = err, .runs_statements = true};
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

enum kl_rc kl_sql__bind_function_defaults(
    const struct kl_sql_ctx *ctx, const struct kl_function_header *h, struct kl_arena *arena) {
    struct kl_compiler c = {.ctx = ctx, .arena = arena, .err = &(struct kl_err){0}};
    KL_TRY(kl_compiler__begin(&c));
    int indent = 0;
    for (const struct kl_function_parameter *p = h->parameters; p < h->parameters + h->n_parameters; p++) {
        if (p->default_sql.len == 0) {
            continue;
        }
        kl_autofree char *sql = kl_xprintf("%*sSELECT CAST((%.*s) AS %s)", indent, "", KL_FMT(p->default_sql), p->type);
        struct kl_plan *plan;
        if (kl_sql__bind_instruction(&c, NULL, &(struct kl_instruction){.sql = sql}, &plan) == KL_OK) {
            kl_plan_unref(plan);
        }
        indent = (int)strlen(sql);
    }
    return KL_OK;
}
