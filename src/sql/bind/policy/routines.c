/* Binds a policy's calls of functions that cannot be inlined. storage/scan/policy_host.c runs their statements.
 *
 * Snapshots, transactions and live queries need the tables of a policy in advance, but EXECUTE hides them from the
 * binder. The plan therefore declares every SHARED table whose name occurs in the function, or in a function, view or
 * policy that it can reach. The host rejects any other table, so correctness does not depend on that search. */
#include "auth/auth.h"
#include "catalog/compare.h"
#include "sql/bind/policy/policy.h"
#include "sql/bind/routine/call.h"
#include "sql/exec/subquery.h"
#include "sql/expr/wrapper.h"
#include "sql/lex/words.h"
#include "types/array.h"
#include "types/composite.h"

/* ---- declaring tables ---- */

static bool is_named(const struct kl_words *words, const char *ns, const char *name) {
    return kl_words_occur_in(words, kl_slice_str(name)) && kl_words_occur_in(words, kl_slice_str(ns));
}

/* Adds the words of the functions, views and policies of the objects that `words` names. */
static void add_definitions(struct kl_words *words, const struct kl_cat *cat, bool with_policies) {
    for (size_t i = 0; i < kl_cat_n_namespaces(cat); i++) {
        const struct kl_namespace *ns = kl_cat_namespace_at(cat, i);
        for (size_t k = 0; ns->functions != NULL && k < ns->functions->n; k++) {
            if (is_named(words, ns->name, ns->functions->all[k].name)) {
                kl_words_add_text(words, kl_slice_str(ns->functions->all[k].definition));
            }
        }
    }
    for (size_t i = 0; i < kl_cat_n_tables(cat); i++) {
        const struct kl_table *t = kl_cat_table_at(cat, i);
        if (!is_named(words, t->ns, t->name)) {
            continue;
        }
        if (t->type == KL_TABLE_VIEW) {
            kl_words_add_text(words, kl_slice_str(t->view_sql));
            kl_words_add_text(words, kl_slice_str(t->view_ns));
        }
        for (size_t k = 0; with_policies && k < t->n_policies; k++) {
            kl_words_add_text(words, kl_slice_str(t->policies[k].using));
        }
    }
}

/* Adds the words of the strings in an argument, which can name a table for EXECUTE. */
static void add_strings(struct kl_words *words, const struct kl_expr *e) {
    if (e->kind == KL_EXPR_KIND_CONST && e->value.type == KL_T_TEXT && !e->value.null) {
        kl_words_add_text(words, kl_val_slice(&e->value));
    }
    for (size_t i = 0; i < e->n_args; i++) {
        add_strings(words, e->args[i]);
    }
}

/* Returns true if the words include a function or keyword that reads the clock. */
static bool reads_clock(const struct kl_words *words) {
    for (const struct kl_func *f = kl_func__table; f < kl_func__table + kl_func__count; f++) {
        if ((f->flags & (KL_FUNC_STABLE | KL_FUNC_SESSION)) == KL_FUNC_STABLE &&
            kl_words_occur_in(words, kl_slice_str(f->name))) {
            return true;
        }
    }
    return kl_words_occur_in(words, KL_S("current_date current_time current_timestamp localtime localtimestamp"));
}

/* Declares the tables that a call may read, and records whether it may read the clock. */
static enum kl_rc declare_reads(struct kl_binder *b, const struct kl_call *call, const struct kl_expr *e) {
    const struct kl_cat *cat = b->ctx->cat;
    struct kl_err *err = call->compiler.err;
    __attribute__((cleanup(kl_words_deinit))) struct kl_words words = {0};
    kl_words_add_text(&words, KL_S("default"));
    kl_words_add_text(&words, call->session.ns);
    kl_words_add_text(&words, kl_slice_str(call->function->definition));
    add_strings(&words, e);
    for (size_t n = 0; n < words.map.count;) {
        n = words.map.count;
        KL_TRY(kl_sql__work(kl_cat_n_tables(cat) + n, err));
        add_definitions(&words, cat, !call->session.in_definer);
    }

    b->uses |= KL_USES_SESSION | KL_USES_CLAIMS | (reads_clock(&words) ? KL_USES_CLOCK : 0);
    b->uses |= kl_words_occur_in(&words, KL_S("uid")) ? KL_USES_UUID : 0;
    for (size_t i = 0; i < kl_cat_n_tables(cat); i++) {
        struct kl_table *t = kl_cat_table_at(cat, i);
        /* A service account can write a policy, which must not read more than that account. */
        if (t->type == KL_TABLE_SHARED && is_named(&words, t->ns, t->name) &&
            kl_auth_may_read(KL_ROLE_SERVICE, t, NULL) == KL_OK) {
            KL_TRY(kl_policy__declare_table(b->plan, t, err));
        }
    }
    return KL_OK;
}

/* ---- calls ---- */

struct policy_call {
    struct kl_routine_call base;
    const char *search_path; /* applies unless the function has its own */
    bool in_definer;         /* the function, or an inlined one that contains the call, is SECURITY DEFINER */
};

/* Replaces a set, which is an array of records with one field, with an array of the type `element`. */
static enum kl_rc unwrap_set(struct kl_val *set, struct kl_type element, struct kl_eval *ev, struct kl_err *err) {
    struct kl_array_builder values = {.arena = ev->arena, .element = element.id};
    struct kl_val row, value;
    for (struct kl_array_reader rows = kl_array_read(set); kl_array_next(&rows, &row);) {
        struct kl_reader fields = kl_record_read(&row);
        KL_TRY(kl_eval_charge(ev, kl_row_steps(&row, 1), err));
        KL_TRY(kl_record_next_as(&fields, element, ev->arena, &value, err));
        kl_array_add(&values, &value);
    }
    return kl_array_finish(&values, NULL, set, err);
}

/* Evaluates the arguments of a call, and runs the function through the statement's policy state. */
static enum kl_rc eval_call(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    const struct policy_call *call = (const struct policy_call *)e->func;
    if (ev->subqueries == NULL || ev->subqueries->call == NULL) {
        return KL_E_AGAIN;
    }
    struct kl_frame frame;
    KL_TRY(kl_routine_start(&frame, call->base.routine, ev->arena, err));
    KL_TRY(kl_sql_pass_arguments(e, ev, &frame, err));

    /* The caller must not influence the function through settings, or learn its arguments from notices. */
    struct kl_session session = *ev->session;
    kl_sql_enter_function(&session, call->search_path, call->in_definer);
    session.connection = kl_auth_trusts_settings(&session) ? session.connection : NULL;
    session.time = KL_TIME_DEFAULTS;
    session.sequences = NULL;
    session.in_policy = true;
    struct kl_eval inner = *ev;
    inner.session = &session;
    inner.notices = NULL;

    KL_TRY(ev->subqueries->call(ev->subqueries, &frame, e->n_args, &inner, ret, err));
    return call->base.routine->returns_set ? unwrap_set(ret, kl_array_element(e->type), ev, err) : KL_OK;
}

bool kl_policy__interprets_as_caller(const struct kl_expr *e) {
    return kl_expr__function(e) == eval_call && !((const struct policy_call *)e->func)->in_definer;
}

/* Rejects a body that evidently cannot run in a policy. The host checks each statement again. */
static enum kl_rc check_only_reads(const struct kl_compiler *c) {
    static const char *const starts[] = {"select", "with", "values", "table", "("};
    for (const struct kl_instruction *in = c->routine->first; in != NULL; in = in->next) {
        struct kl_lexer lexer;
        struct kl_tok first;
        kl_sql__scan_init(&lexer, kl_pg__slice(in->sql));
        kl_sql__scan(&lexer, &first);
        bool reads = first.kind == KL_TOK_END;
        for (size_t i = 0; i < KL_LEN(starts); i++) {
            reads |= kl_slice_ieq_str(first.text, starts[i]);
        }
        const struct kl_err *problem = kl_compiler__unsupported(in);
        if (!reads || problem != NULL) {
            return kl_fail_state(c->err, KL_E_EXEC, KL_STATE_FEATURE_NOT_SUPPORTED,
                "calling function %s() in a policy is not supported: %s", c->name,
                problem != NULL ? problem->msg : "it has a statement other than a query");
        }
    }
    return KL_OK;
}

enum kl_rc kl_policy__interpret_call(struct kl_binder *b, struct kl_call *call, struct kl_expr **ret) {
    struct kl_compiler *c = &call->compiler;
    if (call->header.returns_set && call->query.sql != NULL) { /* it was compiled only for inlining */
        *c = (struct kl_compiler){.ctx = c->ctx,
            .bind_expr = c->bind_expr,
            .arena = c->arena,
            .err = c->err,
            .interprets_rows = true,
            .in_definition = true,
            .is_policy_set = true};
        KL_TRY(kl_compiler__begin(c));
        KL_TRY(kl_compiler__function(c, call->function, &call->header));
    }
    KL_TRY(check_only_reads(c));

    struct policy_call *bound = KL_ARENA_NEW(c->arena, struct policy_call);
    const char *search_path = kl_arena_dup(c->arena, call->session.ns).ptr;
    KL_TRY_ALLOC(bound != NULL && search_path != NULL, c->err);
    KL_TRY(kl_call__interpret(call, b, ret));
    struct kl_expr *e = *ret;
    *bound = (struct policy_call){*(const struct kl_routine_call *)e->func, search_path, call->session.in_definer};
    e->func = &bound->base.func;
    e->eval = eval_call;
    e->flags |= KL_EXPR_SUBQUERY;
    if (c->routine->returns_set) {
        KL_ASSERT(call->n_columns == 1);
        e->type = kl_array_type(call->columns[0].type);
    }

    if (b->plan->policy_cat == NULL) {
        b->plan->policy_cat = kl_cat_ref(b->ctx->cat);
    }
    return declare_reads(b, call, e);
}
