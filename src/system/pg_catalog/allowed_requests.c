/* Implements kalam_allowed_requests() and kalam_describe_operation(), with which `kalam migrate` finds the requests
 * that a migration breaks. They bind SQL as the role `user` against the statement's catalog, which includes the
 * uncommitted changes of its transaction. No plan is run or cached. Runs in the query pool.
 *
 * A description is one of these JSON objects:
 *
 *   {"error": message}
 *   {"parameters": [type, ...], "columns": [[statement number, name, type], ...], "omitted": [column, ...],
 *    "routines": the findings of sql/depend/reached_routines.h}
 *
 * "omitted" has the columns for which an INSERT supplies no value, although they require one. That is not an error,
 * because a trigger may fill them. A parameter's type is "ENUM" if it accepts only labels, and "UNKNOWN" if only its
 * value determines the type. */
#include "auth/sequence_privilege.h"
#include "catalog/dependency/lookups.h"
#include "catalog/sequence.h"
#include "crypto/sha256.h"
#include "sql/bind/routine/call.h"
#include "sql/depend/reached_routines.h"
#include "sql/operations.h"
#include "sql/plan/merge.h"
#include "system/pg_catalog/descriptions.h"
#include "system/pg_catalog/internal.h"

#include <stdlib.h>

#define ID_BYTES 16
#define GUESSES_MAX 32 /* maximum number of additional attempts to bind one statement */

/* The properties of a parameter that its inferred type does not show. */
struct parameter {
    bool is_label;  /* see struct kl_inferred */
    size_t n_tried; /* number of guessed types that it has had */
};

/* One SQL string that is being described. */
struct binding {
    struct kl_sql_budget budget;
    struct kl_session session;
    struct kl_cat *cat;
    struct kl_reached_routines *routines;
    struct kl_arena arena;
    struct kl_type *types; /* the inferred types of the parameters */
    struct kl_val *vals;
    struct parameter *params;
    bool may_guess; /* see guess_type */
    size_t n_params;
    size_t number;                  /* position of the current statement, starting at 1 */
    struct kl_buf columns, omitted; /* the elements of those arrays */
};

static void binding_deinit(struct binding *b) {
    kl_arena_deinit(&b->arena);
    kl_buf_deinit(&b->columns);
    kl_buf_deinit(&b->omitted);
}

/* ---- the results of a plan ---- */

static void put_type(struct kl_type type, struct kl_buf *out) {
    kl_buf_putc(out, '"');
    kl_type_sql_name(type.id == KL_T_NULL ? KL_TYPE(TEXT) : type, out);
    kl_buf_putc(out, '"');
}

static void put_parameter(const struct binding *b, size_t i, struct kl_buf *out) {
    if (b->params[i].n_tried > 0) {
        kl_buf_puts(out, "\"UNKNOWN\"");
    } else if (b->params[i].is_label) {
        kl_buf_puts(out, kl_pg_is_array(b->types[i]) ? "\"ENUM[]\"" : "\"ENUM\"");
    } else {
        put_type(b->types[i], out);
    }
}

static void add_columns(struct binding *b, const struct kl_sink_col *cols, size_t n) {
    for (size_t i = 0; i < n; i++) {
        kl_buf_printf(&b->columns, "%s[%zu,", b->columns.len > 0 ? "," : "", b->number);
        kl_json_str(&b->columns, cols[i].name);
        kl_buf_putc(&b->columns, ',');
        put_type(cols[i].type, &b->columns);
        kl_buf_putc(&b->columns, ']');
    }
}

/* Adds the columns that a plan returns. Those of other commands do not depend on the schema. */
static void add_result(struct binding *b, const struct kl_plan *p) {
    if (p->kind == KL_PLAN_SUBSCRIBE && p->query != NULL) {
        add_result(b, p->query);
    } else if (p->kind == KL_PLAN_SUBSCRIBE) {
        add_columns(b, p->live->desc, p->live->n_cols);
    } else if (p->kind == KL_PLAN_SELECT && !kl_sql_call_has_no_result(p)) {
        add_columns(b, p->select->cols, p->select->n_output);
    } else if (kl_plan_is_dml(p)) {
        add_columns(b, p->write->ret_cols, p->write->n_returning);
    }
}

/* Returns true if every row of the INSERT has a value other than DEFAULT for the column. */
static bool supplies_column(const struct kl_plan_insert *insert, size_t col) {
    size_t target = 0;
    while (target < insert->n_targets && insert->targets[target] != col) {
        target++;
    }
    bool supplies = target < insert->n_targets;
    for (size_t row = 0; supplies && insert->cells != NULL && row < insert->n_rows; row++) {
        supplies = insert->cells[row * insert->n_targets + target] != NULL;
    }
    return supplies;
}

/* Fails if the user lacks the privilege on the sequence of a column's default, which binding does not require. */
static enum kl_rc check_default(
    const struct binding *b, const struct kl_table *t, const struct kl_column *c, struct kl_err *err) {
    if (c->def.kind == KL_DEFAULT_NEXTVAL) {
        struct kl_table *sequence;
        KL_TRY(kl_cat_default_sequence(b->cat, t, &c->def, &sequence, err));
        return kl_auth_need_next_default(&b->session, sequence, &sequence->cols[0], err);
    }
    return c->def.kind == KL_DEFAULT_SEQUENCE ? kl_auth_need_next_default(&b->session, t, c, err) : KL_OK;
}

/* Checks the defaults that an INSERT uses, and records the required columns that it omits. */
static enum kl_rc add_omitted(
    struct binding *b, const struct kl_table *t, const struct kl_plan_insert *insert, struct kl_err *err) {
    for (size_t i = 0; i < t->n_cols; i++) {
        if (supplies_column(insert, i)) {
            continue;
        }
        KL_TRY(check_default(b, t, &t->cols[i], err));
        if (kl_sql_column_is_required(&t->cols[i])) {
            kl_autofree char *name = kl_xprintf("%s.%s", t->qualified.ptr, t->cols[i].name);
            kl_buf_puts(&b->omitted, b->omitted.len > 0 ? "," : "");
            kl_json_str(&b->omitted, kl_slice_str(name));
        }
    }
    return KL_OK;
}

/* Records the properties of the plan of a statement, or of one of its steps. */
static enum kl_rc add_plan(struct binding *b, const struct kl_plan *p, bool is_last_step, struct kl_err *err) {
    if (is_last_step) {
        add_result(b, p);
    }
    for (size_t i = 0; p->inferred != NULL && i < b->n_params; i++) {
        b->params[i].is_label |= p->inferred[i].is_label;
    }
    if (p->kind == KL_PLAN_INSERT) {
        KL_TRY(add_omitted(b, p->table, p->insert, err));
    }
    for (size_t i = 0; p->kind == KL_PLAN_MERGE && i < p->merge->n_actions; i++) {
        const struct kl_merge_action *action = &p->merge->actions[i];
        if (!action->does_nothing && action->kind == KL_PLAN_INSERT) {
            KL_TRY(add_omitted(b, p->table, action->insert, err));
        }
    }
    if (p->kind == KL_PLAN_USE) {
        b->session.ns = kl_arena_dup(&b->arena, p->name);
    }
    return b->session.ns.ptr != NULL ? KL_OK : kl_fail_memory(err);
}

/* ---- binding ---- */

/* Binds a statement, or each step of a data-modifying WITH. The first pass infers the types of the parameters, and
 * records the plans. */
static enum kl_rc bind_steps(struct binding *b, struct kl_slice sql, bool is_first, struct kl_err *err) {
    struct kl_sql_step *steps = NULL;
    size_t n_steps = 0;
    if (!kl_sql_is_command(sql)) {
        KL_TRY(kl_sql_steps(sql, &b->budget, &b->arena, &steps, &n_steps, err));
    }

    /* The later steps need the plans and the result tables of the earlier ones. */
    const size_t n = KL_MAX(n_steps, (size_t)1);
    kl_autofree struct kl_bound *bound = kl_xcalloc(n, sizeof(*bound));
    kl_autofree struct kl_cte_result *results = kl_xcalloc(n, sizeof(*results));
    struct kl_sql_ctx ctx = {.cat = b->cat,
        .session = &b->session,
        .http_options = true,
        .executor = KL_EXECUTOR_NATIVE,
        .cte_results = n_steps > 0 ? results : NULL,
        .inferred = is_first ? b->types : NULL,
        .budget = &b->budget};
    enum kl_rc rc = KL_OK;
    size_t n_bound = 0;
    for (size_t i = 0; rc == KL_OK && i < n; i++) {
        struct kl_table *rows = NULL;
        ctx.step = n_steps > 0 ? &steps[i] : NULL;
        rc = kl_sql_bind(&ctx, sql, b->vals, b->n_params, &b->arena, &bound[i], err);
        n_bound += rc == KL_OK;
        if (rc == KL_OK && is_first) {
            kl_reached_routines_add_cascades(b->routines, &ctx, bound[i].plan);
            rc = add_plan(b, bound[i].plan, i == n - 1, err);
        }
        if (rc == KL_OK && ctx.step != NULL) {
            rc = kl_sql_cte_result_table(ctx.step, bound[i].plan, KL_ROWS_TABLE_BASE + (uint32_t)i, &rows, err);
        }
        if (rows != NULL) {
            results[ctx.n_cte_results++] = (struct kl_cte_result){ctx.step->name, rows, bound[i].plan};
        }
    }

    for (size_t i = 0; i < n_bound; i++) {
        kl_bound_release(&bound[i]);
        kl_table_unref(results[i].table);
    }
    return rc;
}

/* The parameters of a statement that need special treatment. */
struct parameter_uses {
    bool repeats;   /* one of them may occur several times */
    uint64_t as_of; /* the number of the one that follows AS OF, or 0 */
};

/* Finds those parameters with the lexer. */
static struct parameter_uses scan_parameters(struct kl_slice sql) {
    struct parameter_uses uses = {0};
    struct kl_lexer lexer;
    struct kl_tok tok;
    uint64_t highest = 0, n;
    bool follows_of = false;
    kl_sql__scan_init(&lexer, sql);
    for (kl_sql__scan(&lexer, &tok); tok.kind != KL_TOK_END && tok.kind != KL_TOK_BAD; kl_sql__scan(&lexer, &tok)) {
        if (tok.kind == KL_TOK_PARAM && kl_parse_u64(kl_slice_from(tok.text, 1), &n)) {
            uses.repeats |= n <= highest;
            uses.as_of = follows_of ? n : uses.as_of;
            highest = KL_MAX(highest, n);
        }
        follows_of = kl_slice_ieq_str(tok.text, "of");
    }
    return uses;
}

/* Gives each parameter a NULL of the type that is known so far. An array and the time of AS OF must have a value. */
static void set_placeholders(struct binding *b, uint64_t as_of) {
    for (size_t i = 0; i < b->n_params; i++) {
        if (i + 1 == as_of) {
            b->vals[i] = kl_pg_untyped_text(KL_TYPE(TEXT), KL_S("2000-01-01"));
        } else if (kl_pg_is_array(b->types[i])) {
            b->vals[i] = kl_pg_untyped_text(b->types[i], kl_slice_str(kl_sql_placeholder_array));
        } else {
            b->vals[i] = kl_pg_null(b->types[i]);
        }
    }
}

/* Responds to an error that may be due to an untyped parameter, as in `$1 + $2`, by giving the nearest one the next
 * type that a client's value could have. Returns false if the error has another cause, or no type is left to try. */
static bool guess_type(struct binding *b, struct kl_slice sql, const struct kl_err *err) {
    const struct kl_type guesses[] = {KL_TYPE(BIGINT), KL_TYPE(TEXT)};
    if (!b->may_guess || err->rc != KL_E_TYPE) {
        return false;
    }

    /* The error is at an operator or a function's name, so the parameter usually follows it. */
    size_t nearest = 0;
    struct kl_lexer lexer;
    struct kl_tok tok;
    kl_sql__scan_init(&lexer, sql);
    for (kl_sql__scan(&lexer, &tok); tok.kind != KL_TOK_END && tok.kind != KL_TOK_BAD; kl_sql__scan(&lexer, &tok)) {
        uint64_t n;
        if (tok.kind != KL_TOK_PARAM || !kl_parse_u64(kl_slice_from(tok.text, 1), &n) || n < 1 || n > b->n_params) {
            continue;
        }
        const size_t n_tried = b->params[n - 1].n_tried;
        if (n_tried > 0 ? n_tried < KL_LEN(guesses) : b->types[n - 1].id == KL_T_NULL) {
            nearest = n;
            if (kl_sql__tok_pos(&lexer, &tok) >= err->position) {
                break;
            }
        }
    }
    if (nearest > 0) {
        b->types[nearest - 1] = guesses[b->params[nearest - 1].n_tried++];
    }
    return nearest > 0;
}

/* Binds a statement, and infers the type of each parameter from its first use. */
static enum kl_rc bind_statement(struct binding *b, struct kl_slice sql, struct kl_err *err) {
    const struct parameter_uses uses = scan_parameters(sql);
    set_placeholders(b, uses.as_of);
    enum kl_rc rc = bind_steps(b, sql, true, err);

    /* Most commands read their parameters during parsing. This string is valid as a name, a number and JSON. */
    if (rc != KL_OK && b->n_params > 0 && kl_sql_is_command(sql)) {
        for (size_t i = 0; i < b->n_params; i++) {
            b->vals[i] = kl_pg_untyped_text(KL_TYPE(TEXT), KL_S("1"));
        }
        kl_err_clear(err);
        return bind_steps(b, sql, true, err);
    }

    /* With guessed types, at least the statement's tables, columns and result are checked. */
    for (int i = 0; rc != KL_OK && b->budget.rc == KL_OK && i < GUESSES_MAX && guess_type(b, sql, err); i++) {
        kl_err_clear(err);
        set_placeholders(b, uses.as_of);
        rc = bind_steps(b, sql, true, err);
    }

    /* A type can only be wrong for another use of its parameter, so other statements save the time of this pass. */
    if (rc == KL_OK && uses.repeats) {
        set_placeholders(b, uses.as_of);
        return bind_steps(b, sql, false, err);
    }
    return rc;
}

/* Copies an SQL string with NULL instead of each FILE('name'), which a request replaces before it is bound. */
static enum kl_rc replace_files(struct binding *b, struct kl_slice sql, struct kl_slice *ret, struct kl_err *err) {
    struct kl_file_call *calls;
    size_t n, copied = 0;
    KL_TRY(kl_sql_file_calls(sql, &b->arena, &calls, &n, err));
    kl_auto_buf text = {0};
    for (size_t i = 0; i < n; i++) {
        kl_buf_slice(&text, kl_slice(sql.ptr + copied, calls[i].at - copied));
        kl_buf_puts(&text, " NULL ");
        copied = calls[i].at + calls[i].len;
    }
    kl_buf_slice(&text, kl_slice_from(sql, copied));
    *ret = kl_arena_dup(&b->arena, kl_buf_view(&text));
    return text.failed || ret->ptr == NULL ? kl_fail_memory(err) : KL_OK;
}

/* Binds the statements of an SQL string, which share its parameters. */
static enum kl_rc bind_text(struct binding *b, struct kl_slice sql, struct kl_err *err) {
    b->n_params = kl_sql_count_params(sql);
    if (b->n_params > UINT16_MAX) {
        return kl_fail(err, KL_E_INVALID_PARAMETER, "a statement can have at most %d parameters", UINT16_MAX);
    }
    b->types = KL_ARENA_ARRAY(&b->arena, struct kl_type, b->n_params + 1);
    b->vals = KL_ARENA_ARRAY(&b->arena, struct kl_val, b->n_params + 1);
    b->params = KL_ARENA_ARRAY(&b->arena, struct parameter, b->n_params + 1);
    KL_TRY_ALLOC(b->types != NULL && b->vals != NULL && b->params != NULL, err);
    for (size_t i = 0; i < b->n_params; i++) {
        b->types[i] = KL_TYPE(NULL);
    }

    struct kl_stmt_text *statements;
    size_t n;
    KL_TRY(replace_files(b, sql, &sql, err));
    KL_TRY(kl_sql_split(sql, &b->arena, &statements, &n, err));
    for (b->number = 1; b->number <= n; b->number++) {
        KL_TRY(bind_statement(b, statements[b->number - 1].text, err));
    }
    return KL_OK;
}

static bool is_allowed_operation(const struct kl__pg_catalog *c, struct kl_slice sql) {
    const struct kl_operation_request request = {.ns = KL_S("default"), .sql = sql, .may_call = true};
    return kl_sql_match_operation(c->cat, &request, NULL);
}

/* Appends the description of an SQL string. `ns` is the namespace of its allowed statement, or NULL if an ALLOW must
 * admit it. Fails only if the caller's statement has run out of time or memory, which proves nothing about the SQL. */
static enum kl_rc describe(struct kl__pg_catalog *c, struct kl_reached_routines *routines, const char *ns,
    struct kl_slice sql, struct kl_buf *out, struct kl_err *err) {
    __attribute__((cleanup(binding_deinit))) struct binding b = {
        .cat = c->cat, .routines = routines, .session = kl_sql_any_user()};
    kl_arena_init(&b.arena, c->engine->options.query_memory_bytes);
    b.budget.charge = b.arena.charge = c->arena.charge;
    if (c->until != NULL) {
        KL_TRY(kl_deadline_check(c->until, err));
        b.budget.until = *c->until;
    }
    if (ns != NULL) {
        b.session.ns = kl_slice_str(ns);
        b.may_guess = true;
    }

    struct kl_err problem = {0};
    kl_auto_buf findings = {0};
    kl_reached_routines_begin(routines);
    enum kl_rc rc = bind_text(&b, sql, &problem);
    kl_reached_routines_end(routines, &findings);
    /* The binder's own limits have the same code, but they are a permanent property of the SQL. */
    const bool lacks_memory = rc == KL_E_TOO_LARGE && b.arena.charge != NULL && b.arena.charge->refused > 0;
    if (rc != KL_OK && (b.budget.rc != KL_OK || lacks_memory)) {
        *err = problem;
        return rc;
    }
    if (rc == KL_OK && ns == NULL && !is_allowed_operation(c, sql)) {
        rc = kl_fail(&problem, KL_E_PERMISSION_DENIED, "request is not an allowed statement");
    }
    if (rc != KL_OK) {
        kl_buf_puts(out, "{\"error\":");
        kl_json_str(out, kl_slice_str(problem.msg));
        kl_buf_putc(out, '}');
        return KL_OK;
    }

    kl_buf_puts(out, "{\"parameters\":[");
    for (size_t i = 0; i < b.n_params; i++) {
        kl_buf_puts(out, i > 0 ? "," : "");
        put_parameter(&b, i, out);
    }
    kl_buf_puts(out, "],\"columns\":[");
    kl_buf_slice(out, kl_buf_view(&b.columns));
    kl_buf_puts(out, "],\"omitted\":[");
    kl_buf_slice(out, kl_buf_view(&b.omitted));
    kl_buf_printf(out, "],\"routines\":%.*s}", KL_FMT(kl_buf_view(&findings)));
    return b.columns.failed || b.omitted.failed || findings.failed || out->failed ? kl_fail_memory(err) : KL_OK;
}

/* ---- the rows ---- */

/* One call of kalam_allowed_requests(). */
struct listing {
    struct kl__pg_rows *rows;
    struct kl_reached_routines *routines;
    struct kl__descriptions *cache;
};

/* An object whose requests are cached together. It has `sql`, `function` or `table`. */
struct object {
    const struct listing *listing;
    const char *ns;
    struct kl_slice sql; /* one string of an allowed statement */
    const struct kl_function *function;
    const struct kl_table *table;
    struct kl_buf definition; /* the ALLOW whose examples are being described */
    struct kl_buf result; /* the description of `sql`, or for each example: lstr ALLOW | lstr SQL | lstr description */
};

/* Appends an example to o->result, unless the ALLOW does not admit that form. */
static enum kl_rc describe_example(void *ctx, struct kl_slice sql, struct kl_err *err) {
    struct object *o = ctx;
    struct kl__pg_catalog *c = o->listing->rows->catalog;
    if (!is_allowed_operation(c, sql)) {
        return KL_OK;
    }
    kl_auto_buf description = {0};
    KL_TRY(describe(c, o->listing->routines, NULL, sql, &description, err));
    kl_buf_lstr(&o->result, kl_buf_view(&o->definition));
    kl_buf_lstr(&o->result, sql);
    kl_buf_lstr(&o->result, kl_buf_view(&description));
    o->result.failed |= description.failed || o->definition.failed;
    return KL_OK;
}

/* Binds the requests of an object, and fills o->result. */
static enum kl_rc describe_object(struct object *o, struct kl_err *err) {
    struct kl__pg_catalog *c = o->listing->rows->catalog;
    if (o->function != NULL) {
        kl_allowed_call_text(c->cat, o->ns, o->function, o->function->allowed_arguments, &o->definition);
        return kl_sql_each_call_example(o->ns, o->function, describe_example, o, err);
    }
    if (o->table == NULL) {
        return describe(c, o->listing->routines, o->ns, o->sql, &o->result, err);
    }

    const struct kl_table *t = kl_cat_table_by_id(c->cat, o->table->id); /* records the dependency */
    for (unsigned operation = KL_PRIVILEGE_SELECT; operation <= KL_PRIVILEGE_DELETE; operation <<= 1) {
        if (kl_table_operations(t) & operation) {
            kl_buf_clear(&o->definition);
            kl_operation_text(t, operation, NULL, t->privileges.returning & operation, &o->definition);
            KL_TRY(kl_sql_each_example(t, operation, describe_example, o, err));
        }
    }
    return KL_OK;
}

/* Sets *ret to the result of describe_object in the rows' arena, from the cache if possible. */
static enum kl_rc get_result(struct object o, struct kl_slice *ret, struct kl_err *err) {
    const struct listing *l = o.listing;
    kl_auto_buf key = {0};
    kl_buf_lstr(&key, kl_slice_str(o.ns));
    kl_buf_varint(&key, o.table != NULL ? o.table->id : 0);
    kl_buf_lstr(&key, kl_slice_str(o.function != NULL ? o.function->definition : ""));
    kl_buf_slice(&key, o.sql);
    KL_TRY_ALLOC(!key.failed, err);

    struct kl_slice result = kl__descriptions_get(l->cache, kl_buf_view(&key));
    enum kl_rc rc = KL_OK;
    if (result.ptr == NULL) {
        kl_auto_map lookups = {0};
        struct kl_map *outer = kl_lookups_record(&lookups);
        rc = describe_object(&o, err);
        kl_lookups_record(outer);
        result = o.result.len > 0 ? kl_buf_view(&o.result) : KL_S("");

        /* A routine's binding may have been cut short by a limit of this call. */
        const struct kl_charge *charge = l->rows->arena.charge;
        bool is_complete =
            (charge == NULL || charge->refused == 0) && kl_deadline_check(l->rows->catalog->until, NULL) == KL_OK;
        if (rc == KL_OK && !o.result.failed && is_complete) {
            kl__descriptions_put(l->cache, kl_buf_view(&key), result, &lookups);
        }
    }
    *ret = kl_arena_dup(&l->rows->arena, result);
    if (rc == KL_OK && (o.result.failed || ret->ptr == NULL)) {
        rc = kl_fail_memory(err);
    }
    kl_buf_deinit(&o.definition);
    kl_buf_deinit(&o.result);
    return rc;
}

/* Appends a row for each SQL string of an allowed statement. */
static enum kl_rc add_statement(
    const struct listing *l, const struct kl_namespace *ns, const struct kl_allowed *entry, struct kl_err *err) {
    struct kl__pg_rows *r = l->rows;
    uint8_t digest[SHA256_DIGEST_LENGTH];
    kl_sha256(entry->key, digest);

    struct kl_reader texts;
    kl_reader_init(&texts, entry->texts);
    for (size_t part = 1; texts.ptr != texts.end; part++) {
        const struct kl_slice sql = kl_read_lstr(&texts);
        struct kl_slice description;
        enum kl_rc rc = get_result((struct object){l, ns->name, .sql = sql}, &description, err);
        if (rc != KL_OK) {
            kl_err_prefix(err, "allowed statement %s.%.*s", ns->name, KL_FMT(entry->name));
            return rc;
        }
        kl_hex_encode(&r->text, kl_slice(digest, ID_BYTES));
        kl_buf_printf(&r->text, " %zu %s", part, ns->name);
        ROW(r, COL(id, kl__pg_take_text(r)), COL(kind, "statement"), COL(namespace_id, ns->name),
            COL(name, kl_val_text(entry->name)), COL(sql, kl_val_text(sql)), COL(repeats, entry->repeats),
            COL(description, kl_val_text(description)));
    }
    return KL_OK;
}

/* Appends a row for each example of a table or function. */
static enum kl_rc add_examples(struct object o, struct kl_err *err) {
    struct kl_slice result;
    struct kl_reader examples;
    KL_TRY(get_result(o, &result, err));
    for (kl_reader_init(&examples, result); examples.ptr != examples.end;) {
        const struct kl_val definition = kl_val_text(kl_read_lstr(&examples));
        const struct kl_val text = kl_val_text(kl_read_lstr(&examples));
        const struct kl_val description = kl_val_text(kl_read_lstr(&examples));
        ROW(o.listing->rows, COL(id, text), COL(kind, "operation"), COL(namespace_id, o.ns), COL(name, definition),
            COL(sql, text), COL(repeats, false), COL(description, description));
    }
    return KL_OK;
}

static enum kl_rc add_namespace(const struct listing *l, const struct kl_namespace *ns, struct kl_err *err) {
    for (size_t i = 0; ns->allowed != NULL && i < ns->allowed->n; i++) {
        KL_TRY(add_statement(l, ns, &ns->allowed->entries[i], err));
    }
    for (size_t i = 0; ns->functions != NULL && i < ns->functions->n; i++) {
        const struct kl_function *f = &ns->functions->all[i];
        if (f->is_allowed) {
            KL_TRY(add_examples((struct object){l, ns->name, .function = f}, err));
        }
    }
    return KL_OK;
}

enum kl_rc kl__pg_fill_allowed_requests(struct kl__pg_rows *r, struct kl_err *err) {
    const struct kl_cat *cat = r->catalog->cat;
    if (!kl_role_is_admin(r->catalog->session->role)) {
        return kl_fail(err, KL_E_PERMISSION_DENIED, "kalam_allowed_requests() requires the role dba or system");
    }
    const struct listing *l =
        &(struct listing){r, kl_reached_routines_new(), kl__descriptions_take(r->catalog->engine, r->catalog->cat)};
    enum kl_rc rc = KL_OK;
    for (size_t i = 0; rc == KL_OK && i < kl_cat_n_namespaces(cat); i++) {
        rc = add_namespace(l, kl_cat_namespace_at(cat, i), err);
    }
    for (size_t i = 0; rc == KL_OK && i < kl_cat_n_tables(cat); i++) {
        const struct kl_table *t = kl_cat_table_at(cat, i);
        if (kl_table_operations(t) != 0) {
            rc = add_examples((struct object){l, t->ns, .table = t}, err);
        }
    }
    kl_reached_routines_free(l->routines);
    kl__descriptions_return(r->catalog->engine, l->cache);
    return rc;
}

enum kl_rc kl__pg_call_describe_operation(struct kl__pg_call *f) {
    if (!kl_role_is_admin(f->catalog->session->role)) {
        return kl_fail(f->err, KL_E_PERMISSION_DENIED, "kalam_describe_operation() requires the role dba or system");
    }
    struct kl_reached_routines *routines = kl_reached_routines_new();
    enum kl_rc rc = describe(f->catalog, routines, NULL, kl_val_slice(&f->args[0]), &f->out, f->err);
    kl_reached_routines_free(routines);
    return rc;
}
