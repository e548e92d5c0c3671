/* Binds expressions that the catalog stores as text: CHECK conditions over a table's columns, and DEFAULT expressions.
 * They are stored as the original SQL, so every plan that writes to the table binds them again. DDL binds them first to
 * decide whether they are valid. */
#include "catalog/domain.h"
#include "sql/bind/bind_domain.h"
#include "sql/bind/binder.h"
#include "sql/bind/routine/call.h"
#include "sql/bind/routine/compiler.h"
#include "sql/bind/stored_columns.h"
#include "sql/bind/stored_text.h"
#include "sql/bind/table_expressions.h"
#include "sql/expr/node.h"
#include "sql/expr/uses.h"

static const char *const use_names[] = {[KL_STORED_CHECK] = "check constraint",
    [KL_STORED_PREDICATE] = "index predicate",
    [KL_STORED_KEY] = "index expression",
    [KL_STORED_GENERATED] = "generation expression"};

/* Binds a parsed expression over a row whose value i is column i of b->table. Aggregates and system columns are
 * rejected, and so are volatile functions in a CHECK condition. */
static enum kl_rc bind_tree(
    struct kl_binder *b, const PgQuery__Node *n, enum kl_stored_use use, struct kl_expr **ret, struct kl_err *err) {
    const struct kl_table *t = b->table;
    if (!n) {
        return kl_fail(err, KL_E_INVALID_SQL, "the %s must be a single %s", use_names[use],
            use <= KL_STORED_PREDICATE ? "condition" : "value");
    }
    if (kl_sql__has_aggregate(n)) {
        return kl_fail_state(err, KL_E_INVALID_SQL, KL_STATE_GROUPING_ERROR,
            "aggregate functions are not allowed in %ss", use_names[use]);
    }
    KL_TRY(kl_sql__scope_slots(b, false, err));
    for (size_t i = 0; i < t->n_cols; i++) {
        b->slots[i] = (int16_t)i;
        b->slot_of[i] = (uint16_t)(i + 1);
    }
    b->n_slots = t->n_cols;
    if (use <= KL_STORED_PREDICATE) {
        KL_TRY(kl_sql__bind_condition(b, n, use == KL_STORED_CHECK ? "CHECK" : "WHERE", ret, err));
    } else {
        KL_TRY(kl_sql__bind_expr(b, n, ret, err));
    }
    if (b->n_slots > t->n_cols) {
        return kl_fail(err, KL_E_INVALID_SQL, "system column \"%s\" reference in %s is invalid",
            b->slots[t->n_cols] == KL_COL_SEQ ? "_seq" : "_deleted", use_names[use]);
    }
    if (use == KL_STORED_CHECK && kl_expr_volatile(*ret)) {
        return kl_fail(err, KL_E_UNSUPPORTED, "volatile functions are not allowed in check constraints");
    }
    return KL_OK;
}

static enum kl_rc bind_text(
    struct kl_binder *b, struct kl_slice expr, enum kl_stored_use use, struct kl_expr **ret, struct kl_err *err) {
    PgQuery__ParseResult *tree;
    const PgQuery__Node *n;
    KL_TRY(kl_sql__parse_stored(expr, b->eb.arena, &tree, &n, err));
    enum kl_rc rc = bind_tree(b, n, use, ret, err);
    pg_query__parse_result__free_unpacked(tree, NULL);
    return rc;
}

/* Returns a binder for a default or a check constraint of a table in `ns`. The binder borrows *ret_ctx. */
static struct kl_binder stored_binder(
    struct kl_stored_ctx ctx, const char *ns, struct kl_arena *arena, struct kl_sql_ctx *ret_ctx) {
    static const struct kl_session admin = {.role = KL_ROLE_SYSTEM, .actor_role = KL_ROLE_SYSTEM};
    *ret_ctx = (struct kl_sql_ctx){.cat = (struct kl_cat *)ctx.cat,
        .session = ctx.session != NULL ? ctx.session : &admin,
        .is_stored_code = ctx.is_stored_code};
    return (struct kl_binder){
        .eb = {.arena = arena, .time = ctx.time}, .in_definition = true, .definition_ns = ns, .call_ctx = ret_ctx};
}

static struct kl_stored_ctx statement_ctx(const struct kl_binder *b) {
    return (struct kl_stored_ctx){b->eb.time, b->ctx->cat, b->ctx->session, b->ctx->is_stored_code};
}

enum kl_rc kl_sql_bind_check(struct kl_stored_ctx ctx, const struct kl_table *t, struct kl_slice expr,
    struct kl_arena *arena, struct kl_expr **ret, struct kl_err *err) {
    struct kl_sql_ctx calls;
    struct kl_binder b = stored_binder(ctx, t->ns, arena, &calls);
    b.table = (struct kl_table *)t;
    return bind_text(&b, expr, KL_STORED_CHECK, ret, err);
}

enum kl_rc kl_sql__check_filter(
    const struct kl_table *t, struct kl_slice expr, struct kl_arena *arena, struct kl_err *err) {
    struct kl_expr *e;
    struct kl_binder b = {.table = (struct kl_table *)t, .eb = {.arena = arena}};
    KL_TRY(bind_text(&b, expr, KL_STORED_CHECK, &e, err));
    if (b.uses & KL_USES_SESSION) {
        return kl_fail(
            err, KL_E_UNSUPPORTED, "the condition of a topic source cannot use session functions such as CURRENT_USER");
    }
    return KL_OK;
}

enum kl_rc kl_sql_bind_domain_check(struct kl_stored_ctx ctx, struct kl_checked_value value, struct kl_slice expr,
    struct kl_arena *arena, struct kl_expr **ret, struct kl_err *err) {
    /* The preceding columns have no names, and only give VALUE its position. */
    kl_autofree struct kl_column *cols = kl_xcalloc(value.col + 1, sizeof(*cols));
    for (size_t i = 0; i < value.col; i++) {
        cols[i].name = "";
    }
    struct kl_table row = kl_sql__domain_row(value.type, &cols[value.col]);
    row.cols = cols;
    row.n_cols = value.col + 1;

    ctx.cat = NULL; /* no user-defined function may hide a built-in one */
    kl_uses__pause();
    enum kl_rc rc = kl_sql_bind_check(ctx, &row, expr, arena, ret, err);
    kl_uses__resume();
    return rc;
}

enum kl_rc kl_sql_bind_table_check(struct kl_stored_ctx ctx, const struct kl_table *t, size_t i, struct kl_arena *arena,
    struct kl_expr **ret, struct kl_err *err) {
    const struct kl_column *c = kl_domain_checked_column(t, i);
    const struct kl_slice expr = kl_slice_str(t->checks[i].expr);
    if (c == NULL) {
        return kl_sql_bind_check(ctx, t, expr, arena, ret, err);
    }
    return kl_sql_bind_domain_check(
        ctx, (struct kl_checked_value){(size_t)(c - t->cols), c->type}, expr, arena, ret, err);
}

enum kl_rc kl_sql_bind_constraint(struct kl_stored_ctx ctx, const struct kl_plan_write *write, const struct kl_table *t,
    size_t i, struct kl_arena *arena, struct kl_expr **ret, struct kl_err *err) {
    if (t->checks[i].not_valid && write->skips_unvalidated_checks) {
        *ret = NULL;
        return KL_OK;
    }
    return kl_sql_bind_table_check(ctx, t, i, arena, ret, err);
}

enum kl_rc kl_sql__bind_checks(struct kl_binder *b, struct kl_plan_write *write, struct kl_err *err) {
    const struct kl_table *t = b->table;
    write->checks = KL_ARENA_ARRAY(b->eb.arena, const struct kl_expr *, kl_table_n_conditions(t) + 1);
    KL_TRY_ALLOC(write->checks, err);
    for (size_t i = 0; i < kl_table_n_conditions(t); i++) {
        struct kl_expr *e;
        enum kl_rc rc = kl_sql_bind_constraint(statement_ctx(b), write, t, i, b->eb.arena, &e, err);
        if (rc != KL_OK) {
            kl_err_prefix(err, "check constraint \"%s\"", t->checks[i].name);
            return rc;
        }
        /* A check that reads tables held when its row was written, and need not hold while tables are restored. */
        write->checks[i] = b->ctx->restores && kl_sql_has_statement_call(e) ? NULL : e;
    }
    write->n_checks = kl_table_n_conditions(t);
    return KL_OK;
}

/* ---- immutable expressions ---- */
bool kl_sql__is_clock_word(struct kl_slice s) {
    s = kl_slice_trim(s);
    return kl_slice_ieq_str(s, "now") || kl_slice_ieq_str(s, "now()") || kl_slice_ieq_str(s, "today") ||
           kl_slice_ieq_str(s, "tomorrow") || kl_slice_ieq_str(s, "yesterday");
}

/* Returns true if e casts a string to a date or time. Also counts the string constants such as 'now' in *words. */
static bool parses_time(const struct kl_expr *e, int *words) {
    bool does = e->kind == KL_EXPR_KIND_CAST && kl_type_is_temporal(e->type.id) &&
                (e->args[0]->type.id == KL_T_TEXT || e->args[0]->type.id == KL_T_JSON);
    *words += kl_expr__is_const(e) && !e->value.null && e->value.type == KL_T_TEXT &&
              kl_sql__is_clock_word(kl_val_slice(&e->value));
    for (uint32_t i = 0; i < e->n_args; i++) {
        does |= parses_time(e->args[i], words);
    }
    return does;
}

enum kl_rc kl_sql_bind_immutable(const struct kl_table *t, const char *sql, enum kl_stored_use use,
    struct kl_arena *arena, struct kl_expr **ret, struct kl_err *err) {
    struct kl_binder b = {.table = (struct kl_table *)t, .eb = {.arena = arena}};
    struct kl_lexer s;
    struct kl_tok tok;
    int words = 0;
    KL_TRY(bind_text(&b, kl_slice_str(sql), use, ret, err));
    bool is_mutable = parses_time(*ret, &words) || (*ret)->flags & (KL_EXPR_VOLATILE | KL_EXPR_STATEMENT);
    /* A literal such as 'now' that is no longer a string has been replaced by the current time. */
    kl_sql__scan_init(&s, kl_slice_str(sql));
    for (kl_sql__scan(&s, &tok); tok.kind != KL_TOK_END && tok.kind != KL_TOK_BAD; kl_sql__scan(&s, &tok)) {
        struct kl_slice text;
        words -=
            tok.kind == KL_TOK_STRING && kl_sql__string(&tok, arena, &text) == KL_OK && kl_sql__is_clock_word(text);
    }
    if (is_mutable || words < 0) {
        return kl_fail_state(err, KL_E_INVALID_SQL, KL_STATE_INVALID_OBJECT_DEFINITION,
            "functions in %s must be marked IMMUTABLE", use_names[use]);
    }
    return KL_OK;
}

/* ---- DEFAULT ---- */
enum kl_rc kl_sql__bind_default(struct kl_stored_ctx ctx, const char *ns, const char *select, struct kl_arena *arena,
    struct kl_expr **ret, struct kl_err *err) {
    PgQuery__ParseResult *tree;
    KL_TRY(kl_pg__parse(select, true, &tree, err));
    const PgQuery__Node *n = kl_sql__only_output(tree);
    struct kl_sql_ctx calls;
    struct kl_binder b = stored_binder(ctx, ns, arena, &calls);
    b.plain = true;
    b.no_columns = "DEFAULT";
    enum kl_rc rc = n ? kl_sql__bind_expr(&b, n, ret, err)
                      : kl_fail(err, KL_E_INVALID_SQL, "a default must be a single expression");
    pg_query__parse_result__free_unpacked(tree, NULL);
    return rc;
}

static const struct kl_func denied_default = {.name = "default", .flags = KL_FUNC_VOLATILE};

static enum kl_rc eval_denied(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    return kl_fail(err, KL_E_PERMISSION_DENIED,
        "permission denied for the function of a default: the EXECUTE privilege is required");
}

enum kl_rc kl_sql_bind_default(struct kl_stored_ctx ctx, const struct kl_table *t, const struct kl_column *c,
    struct kl_arena *arena, struct kl_expr **ret, struct kl_err *err) {
    struct kl_expr_builder eb = {.arena = arena, .time = ctx.time};
    struct kl_expr *e;
    char *text;
    KL_TRY(kl_sql__as_select(kl_column_default_sql(c), arena, &text, err));
    ctx.cat = c->def.kind == KL_DEFAULT_EXPR ? ctx.cat : NULL; /* a domain calls only built-in functions */
    enum kl_rc rc = kl_sql__bind_default(ctx, t->ns, text, arena, &e, err);
    if (rc == KL_E_PERMISSION_DENIED) { /* only the rows that use the default need the privilege */
        kl_err_clear(err);
        KL_TRY(kl_expr__node(&eb, KL_EXPR_KIND_CALL, c->type, NULL, 0, ret, err));
        (*ret)->func = &denied_default;
        (*ret)->eval = eval_denied;
        (*ret)->flags |= KL_EXPR_VOLATILE;
        return KL_OK;
    }
    if (rc != KL_OK && err != NULL) {
        err->position = 0;
    }
    KL_TRY(rc);
    return kl_expr_cast(&eb, e, c->type, 0, ret, err);
}

enum kl_rc kl_sql__bind_defaults(struct kl_binder *b, struct kl_plan_write *write, struct kl_err *err) {
    const struct kl_table *t = b->table;
    for (size_t i = 0; i < t->n_cols; i++) {
        struct kl_expr *e;
        if (kl_column_default_sql(&t->cols[i]).len == 0) {
            continue;
        }
        if (!write->defaults) {
            write->defaults = KL_ARENA_ARRAY(b->eb.arena, const struct kl_expr *, t->n_cols);
        }
        KL_TRY_ALLOC(write->defaults, err);
        enum kl_rc rc = kl_sql_bind_default(statement_ctx(b), t, &t->cols[i], b->eb.arena, &e, err);
        if (rc != KL_OK) {
            kl_err_prefix(err, "DEFAULT of column \"%s\"", t->cols[i].name);
            return rc;
        }
        write->defaults[i] = e;
    }
    return KL_OK;
}
