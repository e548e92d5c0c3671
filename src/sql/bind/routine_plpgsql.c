/* Compiles PL/pgSQL from the JSON tree of pg_query_parse_plpgsql. See routine_compiler.h.
 *
 * The tree lists all variables in one array, and does not record the block that declares each. The parser therefore
 * receives a copy of the body with a line break after each BEGIN: a variable belongs to the first block whose BEGIN is
 * not on an earlier line. Variables are resolved by name, because their numbers depend on libpg_query's version. */
#include "sql/bind/routine_compiler.h"

#define BODY_STATEMENTS 2000 /* libpg_query cannot be interrupted, and takes quadratic time for declarations */
#define WHEN_CONDITIONS 2000 /* it also takes quadratic time for the conditions of an exception handler */
#define BODY_BYTES 262144
#define DEPTH_MAX 64
enum { LEVEL_INFO = 17, LEVEL_ERROR = 21 }; /* PostgreSQL's message levels */

static struct kl_slice member(struct kl_slice json, const char *name) {
    return kl_json_member(json, kl_slice_str(name));
}

static bool flag(struct kl_slice json, const char *name) { return kl_json_kind(member(json, name)) == KL_JSON_TRUE; }

static int64_t number(struct kl_slice json, const char *name) {
    int64_t value;
    return kl_json_int(json, name, &value) ? value : 0;
}

static const char *query_of(struct kl_compiler *c, struct kl_slice expression) {
    return kl_json_text(member(expression, "PLpgSQL_expr"), "query", c->arena).ptr;
}

static struct kl_json_walk elements(struct kl_slice json, const char *name) {
    struct kl_json_walk walk;
    struct kl_slice array = member(json, name);
    kl_json_walk(&walk, kl_json_kind(array) == KL_JSON_ARRAY ? array : KL_S("[]"), false);
    return walk;
}

static bool next_element(struct kl_json_walk *walk, struct kl_slice *ret) {
    struct kl_slice key;
    return kl_json_next(walk, &key, ret);
}

static enum kl_rc reject(struct kl_compiler *c, const char *construct) {
    return kl_fail(c->err, KL_E_UNSUPPORTED, "%s is not supported in PL/pgSQL", construct);
}

static enum kl_rc compile_list(struct kl_compiler *c, struct kl_slice parent, const char *name);

/* ---- simple statements ---- */

/* Resolves the target of an assignment. */
static enum kl_rc find_target(struct kl_compiler *c, const char *qualifier, const char *name, size_t *ret) {
    if (name == NULL) {
        return kl_sql__no_memory(c->err);
    }
    KL_TRY(kl_compiler__lookup(c, qualifier, name, ret));
    if (*ret == SIZE_MAX) {
        return reject(c, "assignment to a record or a qualified variable");
    }
    const struct kl_variable *v = &c->routine->variables[*ret];
    if ((v->source == KL_VARIABLE_NEW && c->event == KL_TRIGGER_DELETE) ||
        (v->source == KL_VARIABLE_OLD && c->event == KL_TRIGGER_INSERT)) {
        return reject(c, "assignment to NEW during DELETE or to OLD during INSERT");
    }
    return v->is_constant ? kl_fail(c->err, KL_E_INVALID_SQL, "variable \"%s\" is declared CONSTANT", name) : KL_OK;
}

/* Compiles an assignment, whose text includes the target. */
static enum kl_rc compile_assign(struct kl_compiler *c, struct kl_slice node) {
    const char *text = query_of(c, member(node, "expr")), *qualifier = NULL, *name = NULL;
    struct kl_instruction *in;
    struct kl_lexer lexer;
    struct kl_tok token;
    kl_sql__scan_init(&lexer, kl_slice_str(text));
    for (int parts = 0; parts == 0 || (parts == 1 && token.punct == '.'); parts++) {
        kl_sql__scan(&lexer, &token);
        if (token.kind != KL_TOK_WORD && token.kind != KL_TOK_IDENT) {
            return reject(c, "this assignment target");
        }
        qualifier = name;
        name = kl_sql__spelled_name(&token, c->arena).ptr;
        kl_sql__scan(&lexer, &token);
    }
    if (!kl_slice_eq_str(token.text, ":=") && !kl_slice_eq_str(token.text, "=")) {
        return reject(c, "assignment to a part of a value");
    }
    KL_TRY(kl_compiler__emit(c, KL_DO_ASSIGN, &in));
    KL_TRY(kl_compiler__defer(c, in, find_target(c, qualifier, name, &in->variable)));
    return kl_compiler__sql(c, in, "SELECT ", token.text.ptr + token.text.len);
}

/* Compiles an SQL statement with its INTO clause. */
static enum kl_rc compile_sql(struct kl_compiler *c, struct kl_slice node) {
    struct kl_slice row = member(member(node, "target"), "PLpgSQL_row"), field;
    int64_t n = kl_json_length(member(row, "fields"));
    struct kl_instruction *in;
    if (flag(node, "into") && n <= 0) {
        return reject(c, "INTO a record");
    }
    KL_TRY(kl_compiler__emit(c, KL_DO_STATEMENT, &in));
    in->needs_row = in->rejects_many_rows = flag(node, "strict");
    in->targets = KL_ARENA_ARRAY(c->arena, size_t, (size_t)(n + 2));
    for (struct kl_json_walk fields = elements(row, "fields"); next_element(&fields, &field);) {
        const char *name = kl_json_text(field, "name", c->arena).ptr, *record = NULL;
        if (name == NULL || in->targets == NULL) {
            return kl_sql__no_memory(c->err);
        }
        if (strncmp(name, "new.", 4) == 0 || strncmp(name, "old.", 4) == 0) {
            record = name[0] == 'n' ? "new" : "old";
            name += 4;
        }
        KL_TRY(kl_compiler__defer(c, in, find_target(c, record, name, &in->targets[in->n_targets++])));
    }
    return kl_compiler__sql(c, in, "", query_of(c, member(node, "sqlstmt")));
}

static enum kl_rc compile_perform(struct kl_compiler *c, struct kl_slice node) {
    struct kl_instruction *in;
    KL_TRY(kl_compiler__emit(c, KL_DO_STATEMENT, &in));
    in->discards_rows = true;
    return kl_compiler__sql(c, in, "", query_of(c, member(node, "expr")));
}

/* Compiles GET DIAGNOSTICS variable = ROW_COUNT. */
static enum kl_rc compile_diagnostics(struct kl_compiler *c, struct kl_slice node) {
    struct kl_slice item;
    for (struct kl_json_walk items = elements(node, "diag_items"); next_element(&items, &item);) {
        item = member(item, "PLpgSQL_diag_item");
        KL_TRY(kl_sql__work(c->datums.len, c->err));
        struct kl_slice target = member(kl_json_element(c->datums, number(item, "target")), "PLpgSQL_var");
        struct kl_instruction *in;
        if (target.ptr == NULL || !kl_json_string_is(member(item, "kind"), KL_S("ROW_COUNT"))) {
            return reject(c, "GET DIAGNOSTICS other than ROW_COUNT");
        }
        KL_TRY(kl_compiler__emit(c, KL_DO_ROW_COUNT, &in));
        KL_TRY(find_target(c, NULL, kl_json_text(target, "refname", c->arena).ptr, &in->variable));
    }
    return KL_OK;
}

/* Compiles RETURN. A trigger function returns one of its records instead of a value. */
static enum kl_rc compile_return(struct kl_compiler *c, struct kl_slice node) {
    static const char *const rows[] = {[KL_RETURN_NULL] = "null",
        [KL_RETURN_NEW] = "new",
        [KL_RETURN_OLD] = "old",
        [KL_RETURN_NEW_OR_OLD] = "coalesce(new,old)"};
    struct kl_slice expression = member(node, "expr");
    bool is_void = strcmp(c->header->result, "void") == 0 || c->header->n_outputs > 0;
    struct kl_instruction *in;
    if (number(node, "lineno") == 0) {
        return KL_OK; /* the parser has added this statement at the end of the body */
    }
    if (is_void != (expression.ptr == NULL)) {
        return kl_fail_state(c->err, KL_E_INVALID_SQL, is_void ? KL_STATE_DATATYPE_MISMATCH : KL_STATE_DEFAULT,
            "RETURN %s have an expression here", is_void ? "cannot" : "must");
    }
    KL_TRY(kl_compiler__emit(c, KL_DO_RETURN, &in));
    if (!c->is_trigger) {
        return is_void ? KL_OK : kl_compiler__sql(c, in, "SELECT ", query_of(c, expression));
    }

    struct kl_buf words = {0};
    struct kl_lexer lexer;
    struct kl_tok token;
    kl_sql__scan_init(&lexer, kl_slice_str(query_of(c, expression)));
    for (kl_sql__scan(&lexer, &token); token.kind != KL_TOK_END; kl_sql__scan(&lexer, &token)) {
        kl_buf_slice(&words, token.text);
    }
    size_t row = 0;
    while (row < KL_LEN(rows) && !kl_slice_ieq_str(kl_buf_view(&words), rows[row])) {
        row++;
    }
    kl_buf_deinit(&words);
    in->row = (enum kl_returned_row)row;
    return row < KL_LEN(rows) ? KL_OK : reject(c, "a trigger result other than NEW, OLD or NULL");
}

/* Compiles RAISE into one query that computes its options and arguments. */
static enum kl_rc compile_raise(struct kl_compiler *c, struct kl_slice node) {
    const char *options[KL_RAISE_ARGUMENTS] = {0}, *condition = kl_json_text(node, "condname", c->arena).ptr;
    struct kl_instruction *in;
    struct kl_slice item;
    KL_TRY(kl_compiler__emit(c, KL_DO_RAISE, &in));
    in->text = kl_json_text(node, "message", c->arena).ptr;
    if (in->text == NULL && condition == NULL && member(node, "options").ptr == NULL) {
        if (c->caught == NULL) {
            return kl_fail(
                c->err, KL_E_INVALID_SQL, "RAISE without parameters cannot be used outside an exception handler");
        }
        in->op = KL_DO_RERAISE;
        in->variable = c->caught->variable;
        return KL_OK;
    }
    if (number(node, "elog_level") >= LEVEL_ERROR) {
        in->level = KL_RAISE_ERROR;
    } else if (number(node, "elog_level") >= LEVEL_INFO) {
        in->level = KL_RAISE_NOTICE;
        c->has_notices = true;
    }
    for (struct kl_json_walk list = elements(node, "options"); next_element(&list, &item);) {
        item = member(item, "PLpgSQL_raise_option");
        uint64_t option = (uint64_t)number(item, "opt_type");
        if (option >= KL_RAISE_ARGUMENTS) {
            return reject(c, "a RAISE option other than ERRCODE, MESSAGE, DETAIL and HINT");
        }
        if (options[option] != NULL || (option == KL_RAISE_CONDITION && condition != NULL) ||
            (option == KL_RAISE_MESSAGE && in->text != NULL)) {
            return kl_fail(c->err, KL_E_INVALID_SQL, "RAISE option already specified");
        }
        options[option] = query_of(c, member(item, "expr"));
    }

    struct kl_buf sql = {0};
    for (size_t i = 0; i < KL_LEN(options); i++) {
        kl_buf_puts(&sql, i > 0 ? ", (" : "(");
        if (i == KL_RAISE_CONDITION && condition != NULL) {
            kl_text_to_sql(kl_slice_str(condition), &sql);
        } else {
            kl_buf_puts(&sql, options[i] != NULL ? options[i] : "NULL");
        }
        kl_buf_puts(&sql, "\n)::text");
    }
    for (struct kl_json_walk list = elements(node, "params"); next_element(&list, &item);) {
        struct kl_slice argument = kl_slice_str(query_of(c, item));
        kl_buf_printf(&sql, ", (%.*s\n)", KL_FMT(argument));
    }
    kl_buf_putc(&sql, '\0');
    enum kl_rc rc = kl_compiler__sql(c, in, "SELECT ", sql.failed ? NULL : kl_buf_view(&sql).ptr);
    kl_buf_deinit(&sql);
    return rc;
}

/* ---- control structures ---- */

/* Emits a jump whose target is not known yet, and adds it to the list *pending, which is linked through `jump`. */
static enum kl_rc emit_pending(struct kl_compiler *c, enum kl_instruction_op op, struct kl_instruction **pending) {
    struct kl_instruction *previous = *pending;
    KL_TRY(kl_compiler__emit(c, op, pending));
    (*pending)->jump = previous;
    return KL_OK;
}

/* Makes the pending jumps lead to the next instruction. */
static void resolve_pending(struct kl_compiler *c, struct kl_instruction *pending) {
    while (pending != NULL) {
        struct kl_instruction *previous = (struct kl_instruction *)pending->jump;
        pending->jump = c->end;
        pending = previous;
    }
}

static enum kl_rc compile_branch(
    struct kl_compiler *c, struct kl_slice node, const char *body, struct kl_instruction **exits) {
    struct kl_instruction *test;
    KL_TRY(kl_compiler__emit(c, KL_DO_JUMP_UNLESS, &test));
    KL_TRY(kl_compiler__sql(c, test, "SELECT ", query_of(c, member(node, "cond"))));
    KL_TRY(compile_list(c, node, body));
    KL_TRY(emit_pending(c, KL_DO_JUMP, exits));
    test->jump = c->end;
    return KL_OK;
}

static enum kl_rc compile_if(struct kl_compiler *c, struct kl_slice node) {
    struct kl_instruction *exits = NULL;
    struct kl_slice branch;
    KL_TRY(compile_branch(c, node, "then_body", &exits));
    for (struct kl_json_walk branches = elements(node, "elsif_list"); next_element(&branches, &branch);) {
        KL_TRY(compile_branch(c, member(branch, "PLpgSQL_if_elsif"), "stmts", &exits));
    }
    KL_TRY(compile_list(c, node, "else_body"));
    resolve_pending(c, exits);
    return KL_OK;
}

/* Declares and initializes the variables of the block that begins on `line`. */
static enum kl_rc compile_declarations(struct kl_compiler *c, int64_t line) {
    struct kl_slice datum;
    for (struct kl_json_walk ahead = c->declarations; next_element(&ahead, &datum); c->declarations = ahead) {
        if (number(member(datum, "PLpgSQL_rec"), "lineno") > 0) {
            return reject(c, "a record variable");
        }
        datum = member(datum, "PLpgSQL_var");
        if (number(datum, "lineno") > line) {
            break;
        }
        if (number(datum, "lineno") == 0) {
            continue;
        }
        const char *name = kl_json_text(datum, "refname", c->arena).ptr;
        const char *type = kl_json_text(member(member(datum, "datatype"), "PLpgSQL_type"), "typname", c->arena).ptr;
        struct kl_slice initial = member(datum, "default_val");
        if (name == NULL || type == NULL) {
            return kl_sql__no_memory(c->err);
        }
        if (flag(datum, "isconst") && initial.ptr == NULL &&
            (strcmp(name, "sqlstate") == 0 || strcmp(name, "sqlerrm") == 0)) {
            continue;
        }
        struct kl_variable variable;
        struct kl_instruction *in;
        KL_TRY(kl_compiler__typed(c, name, type, &variable));
        variable.is_constant = flag(datum, "isconst");
        variable.column.nullable = !flag(datum, "notnull");
        KL_TRY(kl_compiler__emit(c, KL_DO_ASSIGN, &in));
        if (initial.ptr != NULL) {
            KL_TRY(kl_compiler__sql(c, in, "SELECT ", query_of(c, initial)));
        }
        KL_TRY(kl_compiler__declare(c, variable, &in->variable));
    }
    return KL_OK;
}

/* Compiles one WHEN clause of the handlers that start at c->caught. */
static enum kl_rc compile_handler(struct kl_compiler *c, struct kl_slice node, struct kl_instruction **exits) {
    struct kl_instruction *matches = NULL, *skip;
    struct kl_slice item;
    for (struct kl_json_walk list = elements(node, "conditions"); next_element(&list, &item);) {
        struct kl_slice name = kl_json_text(member(item, "PLpgSQL_condition"), "condname", c->arena);
        const char *code = kl_slice_eq_str(name, "others") ? "" : kl_routine_condition(name);
        if (name.len == 5 && strspn(name.ptr, "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZ") == 5) {
            code = name.ptr;
        }
        if (code == NULL) {
            return kl_fail(c->err, KL_E_NOT_FOUND, "unrecognized exception condition \"%.*s\"", KL_FMT(name));
        }
        KL_TRY(emit_pending(c, KL_DO_MATCH, &matches));
        bool is_class = code[0] != '\0' && strcmp(code + 2, "000") == 0;
        matches->variable = c->caught->variable;
        matches->text = is_class ? kl_arena_dup(c->arena, kl_slice(code, 2)).ptr : code;
        if (matches->text == NULL) {
            return kl_sql__no_memory(c->err);
        }
    }
    KL_TRY(kl_compiler__emit(c, KL_DO_JUMP, &skip));
    resolve_pending(c, matches);
    KL_TRY(compile_list(c, node, "action"));
    KL_TRY(emit_pending(c, KL_DO_JUMP, exits));
    skip->jump = c->end;
    return KL_OK;
}

/* Compiles the body of a block together with its exception handlers. */
static enum kl_rc compile_protected(struct kl_compiler *c, struct kl_slice node, struct kl_slice handlers) {
    const struct kl_instruction *outer_handler = c->handler, *outer_caught = c->caught;
    struct kl_instruction *entry = KL_ARENA_NEW(c->arena, struct kl_instruction), *in, *exits = NULL;
    if (entry == NULL) {
        return kl_sql__no_memory(c->err);
    }
    KL_TRY(kl_compiler__emit(c, KL_DO_TRY, &in));
    c->handler = entry;
    KL_TRY(compile_list(c, node, "body"));
    c->handler = outer_handler;
    KL_TRY(emit_pending(c, KL_DO_END_TRY, &exits));

    size_t unused;
    struct kl_slice item;
    *entry = (struct kl_instruction){.op = KL_DO_CATCH, .next = c->end, .handler = outer_handler};
    KL_TRY(kl_compiler__declare_value(c, "sqlstate", kl_val_null(KL_T_TEXT), &entry->variable));
    KL_TRY(kl_compiler__declare_value(c, "sqlerrm", kl_val_null(KL_T_TEXT), &unused));
    KL_TRY(kl_compiler__declare_value(c, "", kl_val_null(KL_T_TEXT), &unused));
    for (size_t i = entry->variable; i < c->routine->n_variables; i++) {
        c->routine->variables[i].is_constant = true;
    }
    c->caught = entry;
    for (struct kl_json_walk list = elements(handlers, "exc_list"); next_element(&list, &item);) {
        KL_TRY(compile_handler(c, member(item, "PLpgSQL_exception"), &exits));
    }
    c->caught = outer_caught;
    KL_TRY(kl_compiler__emit(c, KL_DO_RERAISE, &in));
    in->variable = entry->variable;
    resolve_pending(c, exits);
    return KL_OK;
}

static enum kl_rc compile_block(struct kl_compiler *c, struct kl_slice node) {
    const struct kl_visible_variable *outer = c->visible;
    struct kl_slice handlers = member(member(node, "exceptions"), "PLpgSQL_exception_block");
    KL_TRY(compile_declarations(c, number(node, "lineno")));
    if (handlers.ptr != NULL) {
        KL_TRY(compile_protected(c, node, handlers));
    } else {
        KL_TRY(compile_list(c, node, "body"));
    }
    c->visible = outer;
    return KL_OK;
}

/* Compiles the statements in the member `name` of a node. */
static enum kl_rc compile_list(struct kl_compiler *c, struct kl_slice parent, const char *name) {
    static const struct {
        const char *node;
        enum kl_rc (*compile)(struct kl_compiler *c, struct kl_slice node);
    } kinds[] = {{"PLpgSQL_stmt_block", compile_block}, {"PLpgSQL_stmt_assign", compile_assign},
        {"PLpgSQL_stmt_if", compile_if}, {"PLpgSQL_stmt_execsql", compile_sql},
        {"PLpgSQL_stmt_perform", compile_perform}, {"PLpgSQL_stmt_return", compile_return},
        {"PLpgSQL_stmt_raise", compile_raise}, {"PLpgSQL_stmt_getdiag", compile_diagnostics}};
    struct kl_slice statement;
    if (++c->depth > DEPTH_MAX) {
        return kl_fail(
            c->err, KL_E_TOO_LARGE, "blocks and IF statements can be nested at most %d levels deep", DEPTH_MAX);
    }
    KL_TRY(kl_sql__work(20 * parent.len, c->err));
    for (struct kl_json_walk list = elements(parent, name); next_element(&list, &statement);) {
        size_t i = 0;
        while (i < KL_LEN(kinds) && member(statement, kinds[i].node).ptr == NULL) {
            i++;
        }
        if (i == KL_LEN(kinds)) {
            return reject(
                c, member(statement, "PLpgSQL_stmt_case").ptr != NULL ? "the CASE statement" : "this statement");
        }
        KL_TRY(kinds[i].compile(c, member(statement, kinds[i].node)));
    }
    c->depth--;
    return KL_OK;
}

/* ---- parsing ---- */

static const char *find_word(const struct kl_tok *token, const char *const *words) {
    while (*words != NULL && !kl_slice_ieq_str(token->text, *words)) {
        words++;
    }
    return *words;
}
#define FIND_WORD(token, ...) find_word(token, (const char *const[]){__VA_ARGS__, NULL})

/* Copies the body for the parser. Rejects unsupported constructs beforehand, because libpg_query has no catalog: it
 * omits some of them from the tree, and cannot parse others safely. */
static enum kl_rc copy_body(struct kl_compiler *c, struct kl_buf *out) {
    const char *copied = c->header->body;
    struct kl_lexer lexer;
    struct kl_tok token, next, previous = {.text = KL_S(";")};
    bool declares = false;
    size_t n_statements = 0, n_conditions = 0; /* n_conditions is 0 outside WHEN ... THEN */
    kl_sql__scan_init(&lexer, kl_slice_str(copied));
    for (kl_sql__scan(&lexer, &token); token.kind != KL_TOK_END; previous = token, token = next) {
        const char *construct = NULL;
        kl_sql__scan(&lexer, &next);
        bool starts = FIND_WORD(&previous, ";", "begin", "then", "else", ">>", "declare") != NULL;
        if (declares && kl_slice_eq_str(token.text, "%") && FIND_WORD(&next, "type", "rowtype")) {
            construct = "%TYPE or %ROWTYPE";
        } else if (declares && !starts) {
            construct = FIND_WORD(&token, "ALIAS", "CURSOR", "REFCURSOR", "COLLATE", "RECORD");
        } else if (starts && FIND_WORD(&token, "return") && FIND_WORD(&next, "next", "query")) {
            construct = "RETURN NEXT or RETURN QUERY";
        } else if (starts && FIND_WORD(&token, "loop")) {
            construct = "LOOP";
        } else if (starts && !declares && !FIND_WORD(&next, ":=", "=", "end", "else", "when")) {
            construct = FIND_WORD(&token, "WHILE", "FOR", "FOREACH", "EXIT", "CONTINUE", "EXECUTE", "OPEN", "FETCH",
                "MOVE", "CLOSE", "CALL", "DO", "COMMIT", "ROLLBACK", "ASSERT", "#");
        }
        if (construct != NULL) {
            return reject(c, construct);
        }
        if (kl_slice_eq_str(token.text, ";") && ++n_statements > BODY_STATEMENTS) {
            return kl_fail(c->err, KL_E_TOO_LARGE, "a PL/pgSQL body can have at most %d declarations and statements",
                BODY_STATEMENTS);
        }
        if (FIND_WORD(&token, "when", "then")) {
            n_conditions = FIND_WORD(&token, "when") != NULL;
        } else if (n_conditions > 0 && FIND_WORD(&token, "or") && ++n_conditions > WHEN_CONDITIONS) {
            return kl_fail(
                c->err, KL_E_TOO_LARGE, "a WHEN clause in PL/pgSQL can have at most %d conditions", WHEN_CONDITIONS);
        }

        declares |= starts && FIND_WORD(&token, "declare");
        if (FIND_WORD(&token, "begin")) {
            declares &= !starts;
            kl_buf_slice(out, kl_slice(copied, (size_t)(token.text.ptr - copied) + token.text.len));
            kl_buf_putc(out, '\n');
            copied = token.text.ptr + token.text.len;
        }
    }
    kl_buf_puts(out, copied);
    return KL_OK;
}

/* Builds the statement for the parser, which needs the names of the arguments but not their types. */
static enum kl_rc wrap_body(struct kl_compiler *c, struct kl_buf *out) {
    struct kl_buf body = {0};
    enum kl_rc rc = copy_body(c, &body);
    kl_buf_puts(out, "CREATE FUNCTION f(");
    for (size_t i = 0; i < c->header->n_parameters; i++) {
        kl_buf_puts(out, i > 0 ? ", " : "");
        if (c->header->parameters[i].name[0] != '\0') {
            kl_name_to_sql(kl_slice_str(c->header->parameters[i].name), out);
        }
        kl_buf_puts(out, " text");
    }
    bool is_special = c->is_trigger || strcmp(c->header->result, "void") == 0;
    const char *result = c->header->n_outputs > 0 ? "void" : "text";
    kl_buf_printf(out, ") RETURNS %s LANGUAGE plpgsql AS ", is_special ? c->header->result : result);
    kl_text_to_sql(kl_buf_view(&body), out);
    kl_buf_putc(out, '\0');
    if (rc == KL_OK && (out->failed || body.failed)) {
        rc = kl_sql__no_memory(c->err);
    }
    kl_buf_deinit(&body);
    return rc;
}

enum kl_rc kl_compiler__plpgsql(struct kl_compiler *c) {
    struct kl_slice body = kl_slice_str(c->header->body);
    if (body.len > BODY_BYTES) {
        return kl_fail(c->err, KL_E_TOO_LARGE, "a PL/pgSQL body can have at most %d bytes", BODY_BYTES);
    }
    KL_TRY(kl_sql__check_depth(body, c->err));
    struct kl_buf text = {0};
    enum kl_rc rc = wrap_body(c, &text);
    if (rc == KL_OK) {
        PgQueryPlpgsqlParseResult parsed = pg_query_parse_plpgsql(kl_buf_view(&text).ptr);
        /* libpg_query has no catalog, so it takes a variable of a row type for a scalar. */
        if (parsed.error != NULL && kl_slice_eq_str(kl_pg__slice(parsed.error->funcname), "cword_is_not_variable")) {
            rc = reject(c, "assignment to a field of a variable");
        } else if (parsed.error != NULL) {
            /* libpg_query does not return the SQLSTATE, only the name of the function that raised the error. */
            bool is_condition = parsed.error->funcname != NULL && strstr(parsed.error->funcname, "_err_condition");
            rc = kl_fail(c->err, is_condition ? KL_E_NOT_FOUND : KL_E_INVALID_SQL, "%s", parsed.error->message);
        } else if (!kl_json_valid(kl_slice_str(parsed.plpgsql_funcs))) {
            rc = reject(c, "this body");
        } else {
            struct kl_slice function =
                member(kl_json_element(kl_slice_str(parsed.plpgsql_funcs), 0), "PLpgSQL_function");
            c->datums = member(function, "datums");
            c->declarations = elements(function, "datums");
            rc = compile_block(c, member(member(function, "action"), "PLpgSQL_stmt_block"));
        }
        pg_query_free_plpgsql_parse_result(parsed);
    }
    kl_buf_deinit(&text);
    return rc;
}
