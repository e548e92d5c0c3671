/* Compiles the PL/pgSQL statements that contain no other statements. See parser.h. */
#include "sql/bind/routine/overload.h"
#include "sql/bind/routine/parser.h"

bool kl_pl__is_assignment(const struct kl_pl *p) {
    struct kl_pl ahead = *p;
    kl_pl__advance(&ahead);
    return kl_pl__is_at(&ahead, ":= = . [");
}

/* Completes `in`, which computes a value for all of NEW or OLD. Their fields are separate variables, so the value is
 * stored in a hidden one, from which another instruction copies the fields. */
static enum kl_rc assign_trigger_row(struct kl_pl *p, struct kl_instruction *in, const struct kl_pl_target *target) {
    struct kl_compiler *c = p->c;
    const char *name = strcmp(target->name, "new") == 0 ? "NEW" : "OLD";
    const char *type = kl_arena_printf(c->arena, "\"%s\".\"%s\"", c->table->ns, c->table->name);
    struct kl_variable row;
    KL_TRY(type != NULL ? kl_compiler__typed(c, name, type, &row) : kl_fail_memory(c->err));
    row.column.nullable = false; /* the fields cannot represent a row that is NULL itself */
    KL_TRY(kl_compiler__declare(c, row, &in->variable));

    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf list = {0};
    for (size_t i = 0; i < c->table->n_cols; i++) {
        kl_buf_printf(&list, "%s\"%s\".", i > 0 ? ", " : "", name);
        kl_name_to_sql(kl_slice_str(c->table->cols[i].name), &list);
    }
    KL_TRY(kl_compiler__emit(c, KL_DO_STATEMENT, &in));
    KL_TRY(kl_pl__set_targets(p, in, target));
    KL_TRY(kl_pl__select(p, in, &list));
    in->sets_found = false;
    return KL_OK;
}

static enum kl_rc compile_assign(struct kl_pl *p) {
    struct kl_pl_target *target;
    struct kl_instruction *in;
    KL_TRY(kl_pl__targets(p, &target));
    KL_TRY(target->next == NULL ? kl_pl__expect(p, ":= =") : kl_pl__syntax_error(p));
    p->c->assigned = target->qualifier == NULL ? target->name : NULL;
    KL_TRY(kl_pl__expression(p, "", KL_DO_ASSIGN, &in));
    p->c->assigned = NULL;
    if (p->c->table != NULL && kl_pl__is_trigger_row(p, target)) {
        return assign_trigger_row(p, in, target);
    }
    KL_TRY(kl_pl__set_targets(p, in, target));
    in->variable = in->targets[0];
    return KL_OK;
}

/* ---- SQL statements ---- */

/* Compiles an SQL statement, whose INTO clause can be anywhere. */
static enum kl_rc compile_sql(struct kl_pl *p) {
    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf sql = {0};
    const char *copied = p->token.text.ptr;
    struct kl_pl_target *targets = NULL;
    struct kl_instruction *in;
    if (p->token.kind != KL_TOK_WORD) {
        return kl_pl__syntax_error(p);
    }
    KL_TRY(kl_compiler__emit(p->c, KL_DO_STATEMENT, &in));

    while (p->token.punct != ';') {
        if (p->token.kind == KL_TOK_END) {
            return kl_pl__syntax_error(p);
        }
        if (kl_pl__take(p, "insert merge .")) {
            kl_pl__take(p, "into");
        } else if (!kl_pl__is_at(p, "into")) {
            kl_pl__advance(p);
        } else if (targets != NULL) {
            return kl_fail(p->c->err, KL_E_INVALID_SQL, "INTO specified more than once");
        } else {
            kl_buf_printf(&sql, "%.*s ", (int)(p->token.text.ptr - copied), copied);
            kl_pl__advance(p);
            in->needs_row = in->rejects_many_rows = kl_pl__take(p, "strict");
            KL_TRY(kl_pl__targets(p, &targets));
            copied = p->consumed;
        }
    }
    kl_buf_slice(&sql, kl_slice(copied, (size_t)(p->consumed - copied)));
    kl_buf_putc(&sql, '\0');
    KL_TRY(kl_pl__set_targets(p, in, targets));
    return kl_compiler__sql(p->c, in, "", sql.failed ? NULL : sql.data);
}

static enum kl_rc compile_perform(struct kl_pl *p) {
    struct kl_instruction *in;
    KL_TRY(kl_pl__expression(p, "", KL_DO_STATEMENT, &in));
    in->discards_rows = true;
    return KL_OK;
}

/* Appends the variable that an argument of CALL names to a list of targets, whose end is **end. */
static enum kl_rc add_output(struct kl_compiler *c, const PgQuery__Node *argument, struct kl_pl_target ***end) {
    if (argument != NULL && argument->node_case == PG_QUERY__NODE__NODE_NAMED_ARG_EXPR) {
        argument = argument->named_arg_expr->arg;
    }
    bool is_name = argument != NULL && argument->node_case == PG_QUERY__NODE__NODE_COLUMN_REF;
    const PgQuery__ColumnRef *ref = is_name ? argument->column_ref : NULL;
    if (ref == NULL || ref->n_fields > 2 || kl_pg__string(ref->fields[ref->n_fields - 1]) == NULL) {
        return kl_fail_state(
            c->err, KL_E_EXEC, KL_STATE_SYNTAX_ERROR, "the argument for an output of a procedure must be a variable");
    }

    const char *first = kl_arena_printf(c->arena, "%s", kl_pg__string(ref->fields[0]));
    const char *last = kl_arena_printf(c->arena, "%s", kl_pg__string(ref->fields[ref->n_fields - 1]));
    struct kl_pl_target *target = KL_ARENA_NEW(c->arena, struct kl_pl_target);
    KL_TRY_ALLOC(first != NULL && last != NULL && target != NULL, c->err);
    *target = (struct kl_pl_target){.qualifier = ref->n_fields == 2 ? first : NULL, .name = last};
    **end = target;
    *end = &target->next;
    return KL_OK;
}

/* Stores the position of the argument for each output, or SIZE_MAX if it is omitted. Returns their number. */
static size_t find_outputs(const struct kl_candidate *procedure, size_t n_arguments, size_t *ret) {
    size_t n = 0;
    for (size_t i = 0; i < procedure->header.n_parameters; i++) {
        if (kl_parameter_is_output(&procedure->header.parameters[i])) {
            const uint8_t *at = memchr(procedure->parameter_of, (int)i, n_arguments);
            ret[n++] = at != NULL ? (size_t)(at - procedure->parameter_of) : SIZE_MAX;
        }
    }
    return n;
}

/* Makes the variables that a call passes for the procedure's outputs the targets of its instruction. If the procedure
 * does not exist yet, there are none, and outputs cause an error when the call runs. */
static enum kl_rc set_call_targets(struct kl_pl *p, struct kl_instruction *in, const PgQuery__FuncCall *call) {
    struct kl_compiler *c = p->c;
    __attribute__((cleanup(kl_candidates_deinit))) struct kl_candidates found;
    KL_TRY(kl_sql__find_candidates(&(struct kl_binder){.ctx = c->ctx, .eb.arena = c->arena}, call, &found, c->err));

    size_t positions[KL_ROUTINE_ARGUMENTS_MAX], others[KL_ROUTINE_ARGUMENTS_MAX];
    size_t n = found.n > 0 ? find_outputs(&found.items[0], call->n_args, positions) : 0;
    for (size_t i = 1; i < found.n; i++) {
        if (find_outputs(&found.items[i], call->n_args, others) != n || memcmp(positions, others, n * sizeof(n)) != 0) {
            return kl_pl__reject(p, "CALL of overloads that have different outputs");
        }
    }

    struct kl_pl_target *targets = NULL, **end = &targets;
    for (size_t i = 0; i < n; i++) {
        enum kl_rc rc = add_output(c, positions[i] != SIZE_MAX ? call->args[positions[i]] : NULL, &end);
        if (rc != KL_OK) {
            return kl_compiler__defer(c, in, rc);
        }
    }
    KL_TRY(kl_pl__set_targets(p, in, targets));
    bool is_row = in->n_targets == 1 && c->routine->variables[in->targets[0]].column.type.id == KL_T_RECORD;
    return is_row ? kl_pl__reject(p, "a row as the output of CALL") : KL_OK;
}

/* Compiles CALL, which assigns the procedure's outputs and leaves FOUND unchanged. */
static enum kl_rc compile_call(struct kl_pl *p) {
    struct kl_instruction *in;
    const char *text;
    KL_TRY(kl_pl__text(p, "", &text));
    KL_TRY(kl_compiler__emit(p->c, KL_DO_STATEMENT, &in));

    kl_autofree char *sql = kl_xprintf("CALL %s", text);
    PgQuery__ParseResult *tree;
    KL_TRY(kl_pg__parse_collecting(sql, false, p->c->ctx->role_uses, &tree, p->c->err));
    enum kl_rc rc = set_call_targets(p, in, tree->stmts[0]->stmt->call_stmt->funccall);
    pg_query__parse_result__free_unpacked(tree, NULL);
    KL_TRY(rc);

    KL_TRY(kl_compiler__sql(p->c, in, "", sql));
    in->sets_found = false;
    return KL_OK;
}

enum kl_rc kl_pl__execute(struct kl_pl *p, enum kl_instruction_op op, struct kl_instruction **ret) {
    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf list = {0};
    static const char ends[] = ", into using loop";
    struct kl_pl_target *targets = NULL;
    bool has_using = false, is_strict = false;
    const char *text;
    if (kl_pl__is_at(p, "as")) {
        kl_fail_state(
            p->c->err, KL_E_INVALID_SQL, KL_STATE_FEATURE_NOT_SUPPORTED, "EXECUTE AS is not supported in PL/pgSQL");
        kl_err_hint(p->c->err, "A function or block runs for one user. Send EXECUTE AS as a statement of its own, or "
                               "keep the rows that several users need in a SHARED table.");
        return KL_E_INVALID_SQL;
    }
    KL_TRY(kl_pl__text(p, ends, &text));
    kl_buf_printf(&list, "(%s)::text", text);
    while (!kl_pl__is_at(p, "; loop")) {
        if (op == KL_DO_STATEMENT && targets == NULL && kl_pl__take(p, "into")) {
            is_strict = kl_pl__take(p, "strict");
            KL_TRY(kl_pl__targets(p, &targets));
            continue;
        }
        KL_TRY(kl_pl__expect(p, has_using ? "," : "using"));
        KL_TRY(kl_pl__text(p, ends, &text));
        kl_buf_printf(&list, ", (%s)", text);
        has_using = true;
    }

    struct kl_instruction *in;
    if (p->c->trigger != NULL && kl_trigger_has_transition(p->c->trigger)) {
        return kl_pl__reject(p, "EXECUTE in a trigger with transition tables");
    }
    KL_TRY(kl_compiler__emit(p->c, KL_DO_PREPARE, &in));
    KL_TRY(kl_pl__select(p, in, &list));
    KL_TRY(kl_compiler__emit(p->c, op, &in));
    in->sql = "";
    in->is_dynamic = true;
    in->needs_row = in->rejects_many_rows = is_strict;
    in->discards_rows = op == KL_DO_STATEMENT && targets == NULL;
    p->c->routine->needs_host = true;
    *ret = in;
    return kl_pl__set_targets(p, in, targets);
}

static enum kl_rc compile_execute(struct kl_pl *p) {
    struct kl_instruction *in;
    return kl_pl__execute(p, KL_DO_STATEMENT, &in);
}

/* Compiles one item of GET STACKED DIAGNOSTICS. */
static enum kl_rc compile_error_item(struct kl_pl *p, struct kl_pl_target *target) {
    static const char *const tags[][2] = {{"returned_sqlstate", "C"}, {"message_text", "M"},
        {"pg_exception_detail", "D"}, {"pg_exception_hint", "H"}, {"schema_name", "s"}, {"table_name", "t"},
        {"column_name", "c"}, {"constraint_name", "n"}, {"pg_datatype_name", "d"}};
    struct kl_instruction *in;
    struct kl_compiler *c = p->c;
    KL_TRY(kl_compiler__emit(c, KL_DO_ERROR_ITEM, &in));
    for (size_t i = 0; in->text == NULL && i < KL_LEN(tags); i++) {
        if (kl_pl__take(p, tags[i][0])) {
            in->text = tags[i][1];
        }
    }
    if (in->text == NULL) {
        return kl_pl__is_at(p, "pg_exception_context pg_context") ? kl_pl__reject(p, "the call stack")
                                                                  : kl_pl__syntax_error(p);
    }
    if (c->caught == NULL) {
        kl_fail_state(c->err, KL_E_EXEC, KL_STATE_STACKED_DIAGNOSTICS_ACCESSED_WITHOUT_ACTIVE_HANDLER,
            "GET STACKED DIAGNOSTICS requires an exception handler");
        return kl_compiler__defer(c, in, KL_E_EXEC);
    }
    in->variable = c->caught->variable;
    return kl_pl__set_targets(p, in, target);
}

/* Compiles GET DIAGNOSTICS. */
static enum kl_rc compile_diagnostics(struct kl_pl *p) {
    bool is_stacked = kl_pl__is_at(p, "stacked");
    kl_pl__take(p, "current stacked");
    KL_TRY(kl_pl__expect(p, "diagnostics"));
    do {
        struct kl_pl_target *target;
        struct kl_instruction *in;
        KL_TRY(kl_pl__targets(p, &target));
        KL_TRY(target->next == NULL ? kl_pl__expect(p, ":= =") : kl_pl__syntax_error(p));
        if (is_stacked) {
            KL_TRY(compile_error_item(p, target));
            continue;
        }
        if (!kl_pl__take(p, "row_count")) {
            return kl_pl__reject(p, "GET DIAGNOSTICS other than ROW_COUNT");
        }
        KL_TRY(kl_compiler__emit(p->c, KL_DO_ROW_COUNT, &in));
        KL_TRY(kl_pl__set_targets(p, in, target));
        in->variable = in->targets[0];
    } while (kl_pl__take(p, ","));
    return KL_OK;
}

/* ---- RETURN ---- */

/* Compiles the result of a trigger function, which is one of its records instead of a value. */
static enum kl_rc compile_trigger_result(struct kl_pl *p) {
    static const char *const rows[] = {[KL_RETURN_NULL] = "null",
        [KL_RETURN_NEW] = "new",
        [KL_RETURN_OLD] = "old",
        [KL_RETURN_NEW_OR_OLD] = "coalesce(new,old)"};
    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf words = {0};
    for (; p->token.punct != ';'; kl_pl__advance(p)) {
        if (p->token.kind == KL_TOK_END) {
            return kl_pl__syntax_error(p);
        }
        kl_buf_slice(&words, p->token.text);
    }

    struct kl_instruction *in;
    KL_TRY(kl_compiler__emit(p->c, KL_DO_RETURN, &in));
    for (size_t row = 0; row < KL_LEN(rows); row++) {
        if (kl_slice_ieq_str(kl_buf_view(&words), rows[row])) {
            in->row = (enum kl_returned_row)row;
            return KL_OK;
        }
    }
    return kl_pl__reject(p, "a trigger result other than NEW, OLD or NULL");
}

static enum kl_rc compile_return_query(struct kl_pl *p) {
    struct kl_instruction *in;
    const char *query;
    if (kl_pl__take(p, "execute")) {
        KL_TRY(kl_pl__execute(p, KL_DO_RETURN_QUERY, &in));
        in->sets_found = true;
        return KL_OK;
    }
    KL_TRY(kl_pl__text(p, "", &query));
    KL_TRY(kl_compiler__emit(p->c, KL_DO_RETURN_QUERY, &in));
    return kl_compiler__sql(p->c, in, "", query);
}

/* Compiles all forms of RETURN. */
static enum kl_rc compile_return(struct kl_pl *p) {
    struct kl_compiler *c = p->c;
    const struct kl_function_header *h = c->header;
    size_t variable = SIZE_MAX;
    bool adds_rows = kl_pl__is_at(p, "next query");
    if (adds_rows && !h->returns_set) {
        KL_TRY(kl_compiler__lookup(c, NULL, kl_pl__is_at(p, "next") ? "next" : "query", &variable));
        if (variable == SIZE_MAX) {
            return kl_fail_state(c->err, KL_E_INVALID_SQL, KL_STATE_DATATYPE_MISMATCH,
                "RETURN NEXT and RETURN QUERY require a function that returns a set");
        }
    }
    if (h->returns_set && kl_pl__take(p, "query")) {
        return compile_return_query(p);
    }

    enum kl_instruction_op op = h->returns_set && kl_pl__take(p, "next") ? KL_DO_RETURN_NEXT : KL_DO_RETURN;
    bool is_void = strcmp(h->result, "void") == 0 || h->n_outputs > 0 || (h->returns_set && op == KL_DO_RETURN);
    if (is_void != (p->token.punct == ';')) {
        return kl_fail_state(c->err, KL_E_INVALID_SQL, is_void ? KL_STATE_DATATYPE_MISMATCH : KL_STATE_DEFAULT,
            "RETURN %s have an expression here", is_void ? "cannot" : "must");
    }
    if (c->is_trigger) {
        return compile_trigger_result(p);
    }
    struct kl_instruction *in;
    return is_void ? kl_compiler__emit(c, op, &in) : kl_pl__expression(p, "", op, &in);
}

/* ---- RAISE ---- */

/* Consumes a string literal. */
static enum kl_rc read_string(struct kl_pl *p, const char **ret) {
    struct kl_slice text;
    if (p->token.kind == KL_TOK_OTHER) {
        return kl_pl__reject(p, "this form of string");
    }
    if (p->token.kind != KL_TOK_STRING || kl_sql__string(&p->token, p->c->arena, &text) != KL_OK) {
        return kl_pl__syntax_error(p);
    }
    *ret = kl_arena_printf(p->c->arena, "%.*s", KL_FMT(text));
    kl_pl__advance(p);
    return *ret != NULL ? KL_OK : kl_fail_memory(p->c->err);
}

/* Returns true if PostgreSQL has a condition of this name. */
static bool is_postgres_condition(const char *name) {
    if (name[strspn(name, "abcdefghijklmnopqrstuvwxyz_")] != '\0') {
        return false;
    }
    kl_autofree char *sql =
        kl_xprintf("CREATE FUNCTION f() RETURNS void LANGUAGE plpgsql AS 'BEGIN RAISE \"%s\"; END'", name);
    PgQueryPlpgsqlParseResult parsed = pg_query_parse_plpgsql(sql);
    bool exists = parsed.error == NULL;
    pg_query_free_plpgsql_parse_result(parsed);
    return exists;
}

enum kl_rc kl_pl__condition(struct kl_pl *p, const char **ret) {
    if (kl_pl__take(p, "sqlstate")) {
        KL_TRY(read_string(p, ret));
        bool is_valid = strlen(*ret) == 5 && strspn(*ret, "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZ") == 5;
        return is_valid ? KL_OK : kl_fail(p->c->err, KL_E_INVALID_SQL, "invalid SQLSTATE code \"%s\"", *ret);
    }

    const char *name;
    KL_TRY(kl_pl__name(p, &name));
    *ret = kl_routine_condition(kl_slice_str(name));
    if (*ret != NULL) {
        return KL_OK;
    }
    return is_postgres_condition(name)
               ? kl_fail(p->c->err, KL_E_UNSUPPORTED, "the exception condition \"%s\" is not supported", name)
               : kl_fail(p->c->err, KL_E_NOT_FOUND, "unrecognized exception condition \"%s\"", name);
}

/* Consumes the format of RAISE, and appends its arguments to `out`. */
static enum kl_rc read_format(struct kl_pl *p, const char **ret, struct kl_buf *out) {
    int missing = 0;
    KL_TRY(read_string(p, ret));
    for (const char *s = *ret; (s = strchr(s, '%')) != NULL; s += s[1] == '%' ? 2 : 1) {
        missing += s[1] != '%';
    }
    for (; kl_pl__take(p, ","); missing--) {
        const char *argument;
        KL_TRY(kl_pl__text(p, ", using", &argument));
        kl_buf_printf(out, ", (%s)", argument);
    }
    if (missing != 0) {
        return kl_fail(
            p->c->err, KL_E_INVALID_SQL, "too %s parameters specified for RAISE", missing > 0 ? "few" : "many");
    }
    return out->failed ? kl_fail_memory(p->c->err) : KL_OK;
}

/* Consumes the options after USING, and stores their expressions. */
static enum kl_rc read_options(struct kl_pl *p, const char **options) {
    static const char *const names[KL_RAISE_ARGUMENTS] = {
        "errcode", "message", "detail", "hint", "schema", "table", "column", "constraint"};
    do {
        if (kl_pl__is_at(p, "datatype")) {
            return kl_pl__reject(p, "the RAISE option DATATYPE");
        }
        size_t i = 0;
        while (i < KL_LEN(names) && !kl_pl__take(p, names[i])) {
            i++;
        }
        if (i == KL_LEN(names) || !kl_pl__take(p, "= :=")) {
            return kl_pl__syntax_error(p);
        }
        if (options[i] != NULL) {
            return kl_fail(p->c->err, KL_E_INVALID_SQL, "RAISE option already specified");
        }
        KL_TRY(kl_pl__text(p, ",", &options[i]));
    } while (kl_pl__take(p, ","));
    return KL_OK;
}

/* Compiles RAISE into one query that computes its options and arguments. */
static enum kl_rc compile_raise(struct kl_pl *p) {
    struct kl_compiler *c = p->c;
    struct kl_instruction *in;
    KL_TRY(kl_compiler__emit(c, KL_DO_RAISE, &in));
    if (p->token.punct == ';') {
        if (c->caught == NULL) {
            return kl_fail(
                c->err, KL_E_INVALID_SQL, "RAISE without parameters cannot be used outside an exception handler");
        }
        in->op = KL_DO_RERAISE;
        in->variable = c->caught->variable;
        return KL_OK;
    }

    in->level = KL_RAISE_NOTICE;
    if (kl_pl__take(p, "info")) {
        in->severity = KL_SEVERITY_INFO;
    } else if (kl_pl__take(p, "notice")) {
        in->severity = KL_SEVERITY_NOTICE;
    } else if (kl_pl__take(p, "warning")) {
        in->severity = KL_SEVERITY_WARNING;
    } else if (kl_pl__take(p, "debug log")) {
        in->level = KL_RAISE_LOG;
    } else {
        kl_pl__take(p, "exception");
        in->level = KL_RAISE_ERROR;
    }

    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf arguments = {0}, list = {0};
    const char *options[KL_RAISE_ARGUMENTS] = {0};
    kl_autofree char *condition = NULL;
    if (p->token.kind == KL_TOK_STRING || p->token.kind == KL_TOK_OTHER) {
        KL_TRY(read_format(p, &in->text, &arguments));
        options[KL_RAISE_MESSAGE] = "NULL";
    } else if (!kl_pl__is_at(p, "using")) {
        const char *code, *name = kl_pl__is_at(p, "sqlstate") ? NULL : kl_sql__name(&p->token, c->arena).ptr;
        KL_TRY(kl_pl__condition(p, &code));
        options[KL_RAISE_CONDITION] = condition = kl_xprintf("'%s'", name != NULL ? name : code);
    }
    if (kl_pl__take(p, "using")) {
        KL_TRY(read_options(p, options));
    }

    for (size_t i = 0; i < KL_LEN(options); i++) {
        kl_buf_printf(&list, "%s(%s)::text", i > 0 ? ", " : "", options[i] != NULL ? options[i] : "NULL");
    }
    kl_buf_slice(&list, kl_buf_view(&arguments));
    return kl_pl__select(p, in, &list);
}

enum kl_rc kl_pl__simple_statement(struct kl_pl *p) {
    static const struct {
        const char *keyword;
        enum kl_rc (*compile)(struct kl_pl *p); /* NULL if the statement is not supported */
    } kinds[] = {{"RETURN", compile_return}, {"RAISE", compile_raise}, {"PERFORM", compile_perform},
        {"EXECUTE", compile_execute}, {"GET", compile_diagnostics}, {"OPEN", NULL}, {"FETCH", NULL}, {"MOVE", NULL},
        {"CLOSE", NULL}, {"CALL", compile_call}, {"DO", NULL}, {"COMMIT", NULL}, {"ROLLBACK", NULL}, {"ASSERT", NULL}};
    if (kl_pl__is_assignment(p)) {
        return compile_assign(p);
    }
    for (size_t i = 0; i < KL_LEN(kinds); i++) {
        if (kl_pl__take(p, kinds[i].keyword)) {
            return kinds[i].compile != NULL ? kinds[i].compile(p) : kl_pl__reject(p, kinds[i].keyword);
        }
    }
    return kl_pl__take(p, "null") ? KL_OK : compile_sql(p);
}
