/* Parses ALLOW STATEMENT and DROP ALLOWED STATEMENT. The SQL of an entry is not bound, so it may name objects that
 * do not exist yet, and never prevents a change of the schema.
 *
 * Also parses ALLOW and DISALLOW, which change an existing object, and have the plans of GRANT and REVOKE. */
#include "catalog/allow_list.h"
#include "catalog/sequence.h"
#include "sql/command/check_roles.h"
#include "sql/command/parse.h"
#include "sql/command/routine_syntax.h"
#include "sql/lex/request_key.h"
#include "sql/plan/grant.h"

static enum kl_rc start_plan(struct kl_parser *p, enum kl_plan_kind kind) {
    if (!kl_role_is_admin(p->ctx->session->role)) {
        return kl_fail(p->err, KL_E_PERMISSION_DENIED, "changing allowed statements requires the dba or system role");
    }
    kl_sql__start_plan(p, kind);
    return KL_OK;
}

/* Checks the caller's role, starts the plan, and consumes the entry's name. */
static enum kl_rc begin(struct kl_parser *p, enum kl_plan_kind kind) {
    KL_TRY(start_plan(p, kind));
    struct kl_allow_change *change = p->plan->allowed = KL_ARENA_NEW(p->arena, struct kl_allow_change);
    KL_TRY_ALLOC(change != NULL, p->err);

    struct kl_table_name name;
    KL_TRY(kl_sql__take_new_table(p, &name));
    KL_TRY(kl_name_check("allowed statement", name.name, p->err));
    if (kl_temporary_number(name.ns) != 0) {
        return kl_sql__unavailable(p->err, "a temporary allowed statement");
    }
    change->ns = kl_arena_dup(p->arena, name.ns);
    change->entry.name = kl_arena_dup(p->arena, name.name);
    change->drops = kind == KL_PLAN_DROP_ALLOWED_STATEMENT;
    KL_TRY_ALLOC(change->ns.ptr != NULL && change->entry.name.ptr != NULL, p->err);
    return kl_sql__table_label(p, &name, &p->plan->name);
}

static enum kl_rc take_options(struct kl_parser *p, struct kl_allowed *entry) {
    KL_TRY(kl_sql__need_punct(p, '('));
    do {
        if (kl_sql__take(p, "transaction")) {
            entry->is_transaction = true;
        } else {
            KL_TRY(kl_sql__need(p, "repeat"));
            entry->repeats = true;
        }
    } while (kl_sql__take_punct(p, ','));
    return kl_sql__need_punct(p, ')');
}

enum kl_rc kl_sql__parse_allow(struct kl_parser *p) {
    p->plan->if_not_exists = kl_sql__take(p, "if not exists");
    KL_TRY(begin(p, KL_PLAN_ALLOW_STATEMENT));
    struct kl_allowed *entry = &p->plan->allowed->entry;
    if (kl_sql__take(p, "with")) {
        KL_TRY(take_options(p, entry));
    }
    KL_TRY(kl_sql__need(p, "as"));

    kl_auto_buf texts = {0};
    struct kl_request_key key;
    kl_request_key_init(&key, entry->is_transaction);
    do {
        int at = kl_sql__here(p);
        struct kl_slice sql;
        KL_TRY(kl_sql__take_string(p, &sql));
        if (entry->repeats) {
            kl_request_key_add_collapsed(&key, sql, NULL);
        } else {
            kl_request_key_add(&key, sql);
        }
        kl_request_key_validate(&key, sql);
        if (key.problem != NULL) {
            return kl_fail_at(p->err, KL_E_INVALID_SQL, at, "cannot allow the request: %s", key.problem);
        }
        KL_TRY(kl_sql__check_roles(p, (struct kl_role_check){.statements = sql}));
        kl_buf_lstr(&texts, sql);
    } while (kl_sql__take_punct(p, ','));
    KL_TRY(kl_sql__need_end(p));

    if (entry->repeats && !key.has_lists) {
        kl_fail(p->err, KL_E_INVALID_SQL, "REPEAT requires an IN list or a row of VALUES that has only parameters");
        kl_err_hint(p->err, "Number the parameters consecutively, and do not cast them.");
        return KL_E_INVALID_SQL;
    }
    entry->key = kl_arena_dup(p->arena, kl_request_key_view(&key));
    entry->texts = kl_arena_dup(p->arena, kl_buf_view(&texts));
    return texts.failed || entry->key.ptr == NULL || entry->texts.ptr == NULL ? kl_fail_memory(p->err) : KL_OK;
}

enum kl_rc kl_sql__parse_drop_allowed(struct kl_parser *p) {
    p->plan->if_exists = kl_sql__take(p, "if exists");
    KL_TRY(begin(p, KL_PLAN_DROP_ALLOWED_STATEMENT));
    return kl_sql__need_end(p);
}

/* ---- ALLOW and DISALLOW ---- */

/* Consumes one operation and its columns. */
static enum kl_rc take_operation(struct kl_parser *p, const struct kl_table *t, struct kl_privilege_change *change) {
    static const char *const words[] = {"select", "insert", "update", "delete"};
    unsigned operation = 0;
    for (size_t i = 0; i < KL_LEN(words) && operation == 0; i++) {
        operation = kl_sql__take(p, words[i]) ? 1u << i : 0;
    }
    if (operation == 0) {
        return kl_sql__syntax_error(p);
    }
    change->on_table |= (uint8_t)operation;
    if (!(operation & KL_COLUMN_PRIVILEGES) || (change->revokes && p->tok.punct != '(')) {
        return KL_OK;
    }
    if (!kl_sql__take_punct(p, '(')) {
        return kl_fail_at(p->err, KL_E_INVALID_SQL, kl_sql__here(p), "ALLOW %s requires a list of columns",
            kl_privilege_name(operation));
    }
    bool has_only_defaults = operation == KL_PRIVILEGE_INSERT && kl_sql__take_punct(p, ')');
    return has_only_defaults ? KL_OK : kl_sql__take_granted_columns(p, t, operation, change->on_columns);
}

/* Consumes the operations, their table and RETURNING. */
static enum kl_rc take_table_operations(struct kl_parser *p, struct kl_plan_grant *g) {
    struct kl_parser list = *p;
    while (p->tok.kind != KL_TOK_END && p->tok.kind != KL_TOK_BAD && !kl_sql__at_word(p, "on")) {
        kl_sql__advance(p);
    }
    struct kl_table_name name;
    struct kl_table *t;
    KL_TRY(kl_sql__need(p, "on"));
    KL_TRY(kl_sql__take_table(p, &name));
    KL_TRY(kl_sql__lookup_table(p, &name, &t));
    KL_TRY(kl_sql__may_alter(p, t));
    if (kl_table_is_sequence(t)) {
        return kl_sql__unavailable(p->err, "ALLOW on a sequence");
    }

    g->object = KL_GRANT_ON_TABLE;
    g->name = (struct kl_qualified){t->ns, t->name};
    g->change.on_columns = KL_ARENA_ARRAY(p->arena, uint8_t, t->n_cols);
    KL_TRY_ALLOC(g->change.on_columns != NULL, p->err);
    do {
        KL_TRY(take_operation(&list, t, &g->change));
    } while (kl_sql__take_punct(&list, ','));
    KL_TRY(kl_sql__need(&list, "on"));

    const uint8_t writes = g->change.on_table & (uint8_t)~KL_PRIVILEGE_SELECT;
    g->change.returning = writes != 0 && kl_sql__take(p, "returning") ? writes : 0;
    return writes != 0 ? kl_sql__need_table(p, t, name.position) : KL_OK;
}

/* Consumes the function's name and optional argument types, which end at the last opening parenthesis. */
static enum kl_rc take_called_function(struct kl_parser *p, struct kl_overload *ret) {
    struct kl_parser name = *p;
    for (struct kl_parser ahead = *p; ahead.tok.kind != KL_TOK_END && ahead.tok.kind != KL_TOK_BAD;) {
        kl_sql__advance(&ahead);
        if (ahead.tok.punct == '(') {
            *p = ahead;
            name.scan.end = ahead.tok.text.ptr;
        }
    }
    if (p->tok.punct != '(') {
        return kl_fail(p->err, KL_E_INVALID_SQL, "CALL requires a function and a list of argument names");
    }
    KL_TRY(kl_sql__take_existing_function(&name, KL_ROUTINE_FUNCTION, ret));
    return kl_sql__need_end(&name);
}

/* Consumes a function and the names of arguments, and computes its new list of allowed arguments. */
static enum kl_rc take_call(struct kl_parser *p, struct kl_plan_grant *g) {
    struct kl_overload found = {0};
    struct kl_function_header h;
    KL_TRY(take_called_function(p, &found));
    const struct kl_function *f = found.function;
    KL_ASSERT(f != NULL);
    KL_TRY(kl_sql_function_header(f->definition, p->arena, &h, p->err));

    bool is_named[KL_ROUTINE_ARGUMENTS_MAX] = {0}, has_names = false;
    KL_TRY(kl_sql__need_punct(p, '('));
    for (; !kl_sql__take_punct(p, ')'); has_names = true) {
        struct kl_slice name;
        KL_TRY(has_names ? kl_sql__need_punct(p, ',') : KL_OK);
        int at = kl_sql__here(p);
        KL_TRY(kl_sql__take_spelled_name(p, &name));
        size_t i = 0;
        while (i < h.n_arguments && !kl_slice_eq_str(name, h.names[i])) {
            i++;
        }
        if (i == h.n_arguments || name.len == 0) {
            return kl_fail_at(
                p->err, KL_E_INVALID_SQL, at, "function %s has no argument named \"%.*s\"", f->name, KL_FMT(name));
        }
        is_named[i] = true;
    }

    kl_auto_buf list = {0};
    for (size_t i = 0; i < h.n_arguments; i++) {
        bool had = kl_arguments_have(f->allowed_arguments, kl_slice_str(h.names[i]));
        if (g->change.revokes ? had && has_names && !is_named[i] : had || is_named[i]) {
            kl_buf_lstr(&list, kl_slice_str(h.names[i]));
        }
    }
    if (f->is_allowed && has_names && f->allowed_arguments.len == 0) {
        g->change.revokes = false; /* there is no argument to remove, so the entry stays as it is */
    }
    g->object = KL_GRANT_ON_FUNCTION;
    g->name = (struct kl_qualified){found.ns, f->name};
    g->signature = kl_arena_dup(p->arena, kl_slice_str(f->signature)).ptr;
    g->allowed_arguments = kl_arena_dup(p->arena, kl_buf_view(&list));
    return list.failed || g->signature == NULL || g->allowed_arguments.ptr == NULL ? kl_fail_memory(p->err) : KL_OK;
}

/* Parses the rest of ALLOW or DISALLOW into a plan with one object. */
static enum kl_rc parse_operations(struct kl_parser *p, enum kl_plan_kind kind) {
    KL_TRY(start_plan(p, kind));
    struct kl_plan_grant *g = KL_ARENA_NEW(p->arena, struct kl_plan_grant);
    KL_TRY_ALLOC(g != NULL, p->err);
    g->change = (struct kl_privilege_change){.is_allow = true, .revokes = kind == KL_PLAN_REVOKE};
    KL_TRY(kl_sql__take(p, "call") ? take_call(p, g) : take_table_operations(p, g));
    KL_TRY(kl_sql__need_end(p));

    struct kl_table_name name = {0};
    KL_TRY(kl_sql__plan_dup(p->plan, kl_slice_str(g->name.ns), &name.ns, p->err));
    KL_TRY(kl_sql__plan_dup(p->plan, kl_slice_str(g->name.name), &name.name, p->err));
    if (kl_temporary_number(name.ns) != 0) {
        return kl_sql__unavailable(p->err, "ALLOW on a temporary object");
    }
    g->name = (struct kl_qualified){name.ns.ptr, name.name.ptr};
    p->plan->grant = g;
    KL_TRY(kl_sql__table_label(p, &name, &p->plan->name));
    return kl_sql__plan_dup(p->plan, p->stmt, &p->plan->text, p->err);
}

enum kl_rc kl_sql__parse_allow_operations(struct kl_parser *p) { return parse_operations(p, KL_PLAN_GRANT); }

enum kl_rc kl_sql__parse_disallow(struct kl_parser *p) { return parse_operations(p, KL_PLAN_REVOKE); }
