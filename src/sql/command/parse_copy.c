/* Parses COPY t (a, b) FROM STDIN WITH (FORMAT csv, HEADER), whose rows follow the statement in the request.
 *
 * The statement is planned as INSERT INTO t (a, b), and the rows are supplied during execution. Options use
 * PostgreSQL's syntax, including the form without parentheses: WITH CSV HEADER. */
#include "copy/import.h"
#include "sql/bind/binder.h"
#include "sql/command/copy_syntax.h"
#include "sql/command/parse.h"

/* Consumes all options up to the end of the statement, validates their combination and applies the defaults. */
static enum kl_rc take_options(struct kl_parser *p, struct kl_plan_copy *c, bool *ret_is_history) {
    struct kl_copy_clauses clauses = {.common = *c};
    KL_TRY(kl_sql__take_copy_clauses(p, &clauses));
    *c = clauses.common;
    *ret_is_history = clauses.is_history;
    if (clauses.is_history && !kl_role_is_admin(p->ctx->session->actor_role)) {
        kl_fail(p->err, KL_E_PERMISSION_DENIED, "importing history requires the role dba or system");
        kl_err_hint(
            p->err, "Such an import bypasses triggers and quotas. Log in as an administrator, or omit the option.");
        return KL_E_PERMISSION_DENIED;
    }
    if (c->layout != NULL) {
        if (clauses.has_format || clauses.encoding_name.len > 0 || c->delimiter != '\0' || c->quote != '\0' ||
            c->null_text != NULL || c->header != KL_HEADER_UNSPECIFIED) {
            kl_fail(
                p->err, KL_E_INVALID_SQL, "COPY LAYOUT cannot be combined with other options that describe the input");
            kl_err_hint(p->err, "Pass those options to inspect_import, which returns the layout.");
            return KL_E_INVALID_SQL;
        }
        c->format = c->layout->format;
        KL_TRY(c->layout->encoding != NULL ? kl_copy_encoding(kl_slice_str(c->layout->encoding), &c->encoding, p->err)
                                           : KL_OK);
    }
    return kl_sql_complete_copy_options(c, p->err);
}

/* ---- The target table ---- */

/* Binds the INSERT that the copied rows are written with into plan->query. `target` is the text "t (a, b)" within the
 * statement, and `columns` is the number of target columns. */
static enum kl_rc plan_insert(struct kl_parser *p, struct kl_slice target, size_t columns, bool is_history) {
    static const char start[] = "INSERT INTO ";
    struct kl_buf text = {0};
    char *plain;
    KL_TRY(kl_sql__plain_text(target, p->arena, &plain, p->err));
    kl_buf_printf(&text, "%s%s VALUES (", start, plain);
    for (size_t i = 0; i < columns; i++) {
        kl_buf_puts(&text, i > 0 ? ", DEFAULT" : "DEFAULT");
    }
    kl_buf_printf(&text, ")%s%c", p->plan->copy->skips_existing ? " ON CONFLICT DO NOTHING" : "", '\0');
    struct kl_query_input in = {.text = text.data, .plain = true};
    struct kl_sql_ctx ctx = *p->ctx;
    ctx.skips_triggers = ctx.keeps_checks = is_history;
    enum kl_rc rc = text.failed ? kl_fail_memory(p->err) : kl_sql__bind_query(&ctx, &in, &p->plan->query, p->err);
    kl_buf_deinit(&text);
    if (rc != KL_OK && p->err->position > 0) {
        p->err->position += (int)(target.ptr - p->stmt.ptr) - (int)(sizeof(start) - 1);
    }
    KL_TRY(rc);
    struct kl_plan_insert *insert = p->plan->query->insert;
    insert->cells = NULL; /* discard the placeholder row; the values come from the copied rows */
    insert->n_rows = 0;
    kl_sql__plan_set_table(p->plan, p->plan->query->table);
    return KL_OK;
}

/* Consumes a list of column names and its closing parenthesis, and sets *ret to the number of names. */
static enum kl_rc count_names(struct kl_parser *p, size_t *ret) {
    struct kl_slice name;
    *ret = 0;
    do {
        KL_TRY(kl_sql__take_name(p, &name));
        (*ret)++;
    } while (kl_sql__take_punct(p, ','));
    return kl_sql__need_punct(p, ')');
}

/* Rejects COPY .. TO. A PostgreSQL connection runs COPY .. TO STDOUT itself, so that form does not get here. */
static enum kl_rc reject_output(struct kl_parser *p) {
    kl_fail_at(p->err, KL_E_UNSUPPORTED, kl_sql__here(p), "COPY can only write TO STDOUT, on a PostgreSQL connection");
    kl_err_hint(p->err, "Use `kalam export` to write a table or a query result to a local file.");
    return KL_E_UNSUPPORTED;
}

enum kl_rc kl_sql__parse_copy(struct kl_parser *p) {
    struct kl_table_name name;
    struct kl_table *t;
    const char *start = p->tok.text.ptr;
    size_t columns = 0;
    if (p->tok.punct == '(') {
        return reject_output(p);
    }
    struct kl_plan_copy *c = KL_ARENA_NEW(p->arena, struct kl_plan_copy);
    KL_TRY_ALLOC(c != NULL, p->err);
    KL_TRY(kl_sql__take_table(p, &name));
    if (kl_sql__take_punct(p, '(')) {
        KL_TRY(count_names(p, &columns));
    }
    struct kl_slice target = kl_slice(start, (size_t)(p->tok.text.ptr - start));
    if (kl_sql__at_word(p, "to")) {
        return reject_output(p);
    }
    KL_TRY(kl_sql__need(p, "from"));
    if (!kl_sql__take(p, "stdin")) {
        kl_fail_at(p->err, KL_E_UNSUPPORTED, kl_sql__here(p), "COPY can only read FROM STDIN");
        kl_err_hint(
            p->err, "The server does not read its local files. Use `kalam import FILE TABLE` to upload a file.");
        return KL_E_UNSUPPORTED;
    }
    KL_TRY(kl_sql__lookup_table(p, &name, &t));
    kl_sql__start_plan(p, KL_PLAN_COPY);
    c->format = KL_COPY_TEXT;
    p->plan->copy = c;
    bool is_history;
    KL_TRY(take_options(p, c, &is_history));
    return plan_insert(p, target, columns > 0 ? columns : t->n_cols, is_history);
}
