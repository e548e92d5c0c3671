/* Restricts the statements of routines, and completes their SQL at run time. See dynamic.h. */
#include "sql/bind/routine/dynamic.h"
#include "sql/bind/routine/compiler.h"
#include "sql/exec/routine_dynamic.h"
#include "sql/func/routine_settings.h"
#include "sql/lex/lex.h"
#include "sql/settings/settings.h"
#include "types/array.h"

#include <ctype.h>

/* ---- restrictions for both static and dynamic statements ---- */

static void note_writing_cte(void *ctx, ProtobufCMessage *m) {
    *(bool *)ctx |= ((PgQuery__CommonTableExpr *)m)->ctequery->node_case != PG_QUERY__NODE__NODE_SELECT_STMT;
}

struct config_calls {
    struct kl_compiler *compiler;
    const char *sql;
    char *copy; /* of `sql`, allocated for the first call */
    enum kl_rc rc;
};

/* Renames a call of set_config() to KL_ROUTINE_SET_CONFIG, which has the same length and rejects most parameters. */
static void restrict_set_config(void *ctx, ProtobufCMessage *m) {
    struct config_calls *calls = ctx;
    struct kl_compiler *c = calls->compiler;
    const PgQuery__FuncCall *call = (const PgQuery__FuncCall *)m;
    const struct kl_slice name = kl_pg__slice(kl_pg__string(call->funcname[call->n_funcname - 1]));
    if (calls->rc != KL_OK || !kl_slice_ieq_str(name, "set_config")) {
        return;
    }

    struct kl_lexer lexer;
    struct kl_tok token;
    kl_sql__scan_init(&lexer, kl_slice_str(calls->sql + call->location));
    for (size_t i = 0; i < 2 * call->n_funcname - 1; i++) {
        kl_sql__scan(&lexer, &token);
    }
    const struct kl_slice written = token.kind == KL_TOK_IDENT ? kl_sql__tok_body(&token) : token.text;
    bool is_built_in = call->n_funcname == 1 || strcmp(kl_pg__string(call->funcname[0]), "pg_catalog") == 0;
    if (!is_built_in || !kl_slice_ieq(written, name)) {
        calls->rc = kl_sql__unavailable(c->err, "this spelling of set_config() in a function or DO block");
        return;
    }

    const char *parameter = call->n_args > 0 ? kl_pg__text_const(call->args[0]) : NULL;
    calls->rc = parameter != NULL ? kl_check_routine_parameter(kl_slice_str(parameter), c->err) : KL_OK;
    if (calls->copy == NULL) {
        calls->copy = (char *)kl_arena_dup(c->arena, kl_slice_str(calls->sql)).ptr;
    }
    if (calls->copy == NULL) {
        calls->rc = kl_fail_memory(c->err);
        return;
    }
    static const char restricted[sizeof("set_config")] = KL_ROUTINE_SET_CONFIG;
    memcpy(calls->copy + (written.ptr - calls->sql), restricted, written.len);
}

/* Replaces a NOTIFY statement with a call of pg_notify(). */
static enum kl_rc prepare_notify(struct kl_compiler *c, struct kl_instruction *in, const PgQuery__NotifyStmt *s) {
    struct kl_buf sql = {0};
    kl_buf_puts(&sql, "SELECT pg_notify(");
    kl_text_to_sql(kl_pg__slice(s->conditionname), &sql);
    kl_buf_putc(&sql, ',');
    kl_text_to_sql(kl_pg__slice(s->payload), &sql);
    kl_buf_putc(&sql, ')');
    in->sql = sql.failed ? NULL : kl_arena_dup(c->arena, kl_buf_view(&sql)).ptr;
    in->discards_rows = true;
    kl_buf_deinit(&sql);
    return in->sql != NULL ? KL_OK : kl_fail_memory(c->err);
}

/* Replaces SET or RESET of search_path with a call of set_config(). */
static enum kl_rc prepare_path(struct kl_compiler *c, struct kl_instruction *in, const PgQuery__VariableSetStmt *s) {
    kl_auto_buf path = {0};
    for (size_t i = 0; i < s->n_args; i++) {
        const char *schema = kl_pg__text_const(s->args[i]);
        if (schema == NULL) {
            return kl_fail(c->err, KL_E_INVALID_SQL, "search_path must be a list of names");
        }
        bool is_plain = islower((unsigned char)schema[0]) &&
                        schema[strspn(schema, "abcdefghijklmnopqrstuvwxyz0123456789_")] == '\0';
        kl_buf_puts(&path, i > 0 ? ", " : "");
        if (is_plain) {
            kl_buf_puts(&path, schema);
        } else {
            kl_name_to_sql(kl_slice_str(schema), &path);
        }
    }

    kl_auto_buf sql = {0};
    kl_buf_puts(&sql, "SELECT " KL_ROUTINE_SET_CONFIG "('search_path',");
    if (s->n_args > 0) {
        kl_text_to_sql(kl_buf_view(&path), &sql);
    } else {
        kl_buf_puts(&sql, "NULL");
    }
    kl_buf_puts(&sql, s->is_local ? ",true)" : ",false)");
    in->sql = path.failed || sql.failed ? NULL : kl_arena_dup(c->arena, kl_buf_view(&sql)).ptr;
    in->discards_rows = true;
    return in->sql != NULL ? KL_OK : kl_fail_memory(c->err);
}

static bool is_constant(const PgQuery__VariableSetStmt *s) {
    return s->n_args == 1 && s->args[0]->node_case == PG_QUERY__NODE__NODE_A_CONST;
}

/* Returns the value of SET as a string, or NULL if the arena is full. */
static const char *constant_text(struct kl_arena *arena, const PgQuery__Node *constant) {
    const PgQuery__AConst *value = constant->a_const;
    if (value->val_case == PG_QUERY__A__CONST__VAL_IVAL) {
        return kl_arena_printf(arena, "%d", value->ival->ival);
    }
    bool is_number = value->val_case == PG_QUERY__A__CONST__VAL_FVAL;
    const struct kl_slice text = kl_pg__slice(is_number ? value->fval->fval : kl_pg__text_const(constant));
    return kl_arena_printf(arena, "%.*s", KL_FMT(text));
}

/* Replaces SET with a call of set_config(). Rejects a setting that would affect the running statement. */
static enum kl_rc prepare_set(struct kl_compiler *c, struct kl_instruction *in, const PgQuery__VariableSetStmt *s) {
    const struct kl_slice name = kl_pg__slice(s->name);
    bool is_own = kl_setting_is_of_application(name), is_of_migration = kl_setting_is_of_migration(name);
    bool is_path = kl_setting_is_path(name) && s->kind != PG_QUERY__VARIABLE_SET_KIND__VAR_SET_CURRENT;
    bool resets =
        s->kind == PG_QUERY__VARIABLE_SET_KIND__VAR_SET_DEFAULT || s->kind == PG_QUERY__VARIABLE_SET_KIND__VAR_RESET;
    bool is_supported = is_path || (is_of_migration && (resets || is_constant(s))) ||
                        (s->is_local && is_constant(s) && (is_own || kl_setting_is_allowed_in_routine(name)));
    if (!is_supported) {
        return kl_sql__unavailable(c->err, "SET in PL/pgSQL, except of search_path or lock_timeout, and SET LOCAL of "
                                           "statement_timeout, a planner setting or an application's parameter,");
    }
    if (c->routine->is_stable) {
        return kl_fail_state(
            c->err, KL_E_EXEC, KL_STATE_FEATURE_NOT_SUPPORTED, "a function that runs SET must be VOLATILE");
    }
    if (kl_instruction_keeps_rows(in) || in->n_targets > 0) {
        return kl_fail(c->err, KL_E_INVALID_SQL, "SET does not return rows");
    }

    if (is_path) {
        return prepare_path(c, in, s);
    }

    bool is_restricted = is_own || is_of_migration;
    in->sets_timeout = !is_restricted && !kl_setting_is_tuning(name);

    kl_auto_buf sql = {0};
    kl_buf_puts(&sql, is_restricted ? "SELECT " KL_ROUTINE_SET_CONFIG "(" : "SELECT set_config(");
    kl_text_to_sql(name, &sql);
    kl_buf_putc(&sql, ',');
    if (resets) {
        kl_buf_puts(&sql, "NULL");
    } else {
        in->text = constant_text(c->arena, s->args[0]);
        KL_TRY_ALLOC(in->text != NULL, c->err);
        kl_text_to_sql(kl_slice_str(in->text), &sql);
    }
    kl_buf_puts(&sql, s->is_local ? ",true)" : ",false)");

    in->sql = sql.failed ? NULL : kl_arena_dup(c->arena, kl_buf_view(&sql)).ptr;
    in->discards_rows = true;
    return in->sql != NULL ? KL_OK : kl_fail_memory(c->err);
}

static enum kl_rc reject_write(struct kl_compiler *c) {
    return kl_fail_state(
        c->err, KL_E_EXEC, KL_STATE_FEATURE_NOT_SUPPORTED, "a write is not allowed in a non-volatile function");
}

enum kl_rc kl_compiler__check_statement(struct kl_compiler *c, struct kl_instruction *in, PgQuery__ParseResult *tree) {
    if (tree->n_stmts != 1) {
        return kl_sql__unavailable(c->err, "an SQL function that does not have exactly one statement");
    }
    const PgQuery__Node *n = tree->stmts[0]->stmt;
    struct config_calls calls = {.compiler = c, .sql = in->sql};
    kl_pg__each(tree, &pg_query__func_call__descriptor, restrict_set_config, &calls);
    KL_TRY(calls.rc);
    in->sql = calls.copy != NULL ? calls.copy : in->sql;

    switch (n->node_case) {
    case PG_QUERY__NODE__NODE_TRANSACTION_STMT:
        return kl_sql__unavailable(c->err, "transaction control in PL/pgSQL");
    case PG_QUERY__NODE__NODE_VARIABLE_SET_STMT:
        return prepare_set(c, in, n->variable_set_stmt);
    case PG_QUERY__NODE__NODE_COPY_STMT:
        return kl_sql__unavailable(c->err, "COPY in PL/pgSQL");
    case PG_QUERY__NODE__NODE_DO_STMT:
    case PG_QUERY__NODE__NODE_EXECUTE_STMT:
        return kl_sql__unavailable(c->err, "DO or EXECUTE in PL/pgSQL");
    case PG_QUERY__NODE__NODE_INSERT_STMT:
    case PG_QUERY__NODE__NODE_UPDATE_STMT:
    case PG_QUERY__NODE__NODE_DELETE_STMT:
    case PG_QUERY__NODE__NODE_MERGE_STMT:
        if (c->routine->is_stable) {
            return reject_write(c);
        }
        in->rejects_many_rows = in->n_targets > 0;
        break;
    case PG_QUERY__NODE__NODE_CALL_STMT:
        if (c->routine->is_stable) {
            return reject_write(c);
        }
        break;
    case PG_QUERY__NODE__NODE_SELECT_STMT:
        if (n->select_stmt->into_clause != NULL) {
            return kl_sql__unavailable(c->err, "SELECT INTO a table in a function or DO block");
        }
        break;
    case PG_QUERY__NODE__NODE_NOTIFY_STMT:
        if (kl_instruction_keeps_rows(in)) {
            return kl_fail(c->err, KL_E_INVALID_SQL, "NOTIFY does not return rows");
        }
        return prepare_notify(c, in, n->notify_stmt);
    default:
        if (c->is_trigger) {
            return kl_sql__unavailable(
                c->err, "a statement other than SELECT, INSERT, UPDATE, DELETE or NOTIFY in a trigger");
        }
        return c->routine->is_stable ? reject_write(c) : KL_OK;
    }
    bool has_writing_cte = false;
    kl_pg__each(tree, &pg_query__common_table_expr__descriptor, note_writing_cte, &has_writing_cte);
    if (has_writing_cte && c->routine->is_stable) {
        return reject_write(c);
    }
    in->sets_found = true;
    return KL_OK;
}

/* Returns true for DROP USER, whose quoted names and IMMEDIATELY PostgreSQL cannot parse. */
static bool drops_user(struct kl_slice sql) {
    struct kl_lexer lexer;
    struct kl_tok words[3];
    kl_sql__scan_init(&lexer, sql);
    for (size_t i = 0; i < KL_LEN(words); i++) {
        kl_sql__scan(&lexer, &words[i]);
    }
    return kl_slice_ieq_str(words[0].text, "drop") && kl_slice_ieq_str(words[1].text, "user") &&
           !kl_slice_ieq_str(words[2].text, "table");
}

/* Splits the string of EXECUTE into its statements. */
static enum kl_rc split_string(struct kl_frame *f, struct kl_dynamic_sql *sql, struct kl_err *err) {
    enum kl_rc rc =
        kl_sql_split(kl_val_slice(f->prepared->first_row), f->arena, &sql->statements, &sql->n_statements, err);
    if (rc == KL_E_EMPTY_SQL && f->at->discards_rows) {
        kl_err_clear(err);
        return kl_sql_split(KL_S("SELECT 1 WHERE false"), f->arena, &sql->statements, &sql->n_statements, err);
    }
    if (rc == KL_E_EMPTY_SQL || (rc == KL_OK && sql->n_statements > 1 && kl_instruction_keeps_rows(f->at))) {
        return kl_sql__unavailable(err, "reading the rows of a string that does not have exactly one statement");
    }
    return rc == KL_E_BATCH_PARSE ? kl_fail(err, KL_E_INVALID_SQL, "unterminated quote or comment in EXECUTE") : rc;
}

/* Checks the current statement in the string of EXECUTE, and returns the statement to run. */
static enum kl_rc check_string(struct kl_frame *f, struct kl_slice *ret, struct kl_err *err) {
    struct kl_routine routine = *f->routine;
    struct kl_compiler c = {.arena = f->arena, .err = err, .routine = &routine, .is_trigger = routine.is_trigger};
    struct kl_dynamic_sql *sql = kl_frame_dynamic_sql(f);
    if (sql->statements == NULL) {
        KL_TRY(split_string(f, sql, err));
    }
    const struct kl_slice text = kl_arena_dup(f->arena, sql->statements[sql->current].text); /* adds a terminator */
    KL_TRY_ALLOC(text.ptr != NULL, err);

    struct kl_instruction in = {.op = f->at->op, .sql = text.ptr};
    PgQuery__ParseResult *tree;
    KL_TRY(kl_pg__parse(drops_user(text) ? "DROP USER any_name" : text.ptr, false, &tree, err));
    enum kl_rc rc = kl_compiler__check_statement(&c, &in, tree);
    pg_query__parse_result__free_unpacked(tree, NULL);
    KL_TRY(rc);

    size_t highest = kl_sql_count_params(text);
    if (highest > (in.sets_found ? kl_routine_parameters(f).n : 0)) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_UNDEFINED_PARAMETER, "there is no parameter $%zu", highest);
    }
    *ret = kl_slice_str(in.sql);
    return KL_OK;
}

/* ---- parameters ---- */

enum kl_rc kl_sql__parameter_cast(struct kl_type type, struct kl_arena *arena, const char **ret, struct kl_err *err) {
    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf name = {0};
    const struct kl_user_type *labels = kl_type_enum(type);
    if (labels != NULL) {
        kl_name_to_sql(kl_slice_str(labels->ns), &name);
        kl_buf_putc(&name, '.');
        kl_name_to_sql(kl_slice_str(labels->name), &name);
    } else if (type.id == KL_T_ARRAY && kl_pg_is_array(type) && !kl_type_has_records(type)) {
        kl_name_to_sql(kl_slice_str(kl_pg_types[type.pg & ~KL_PG_ARRAY].name), &name);
    } else if (kl_type_is_bpchar(type)) {
        kl_buf_printf(&name, type.modifier > 0 ? "char(%u)" : "bpchar", type.modifier);
    } else {
        *ret = NULL;
        return KL_OK;
    }
    kl_buf_puts(&name, type.id == KL_T_ARRAY ? "[]" : "");
    *ret = name.failed ? NULL : kl_arena_dup(arena, kl_buf_view(&name)).ptr;
    return *ret != NULL ? KL_OK : kl_fail_memory(err);
}

struct kl_params kl_routine_parameters(const struct kl_frame *f) {
    return f->at->is_dynamic ? (struct kl_params){f->prepared->first_row + 1, f->prepared->n_columns - 1}
                             : (struct kl_params){f->values, f->routine->n_variables};
}

/* Loads the fields that *sql reads, and adds the casts that they and the values of USING need. */
static enum kl_rc cast_parameters(struct kl_frame *f, struct kl_slice *sql, struct kl_err *err) {
    if (!f->at->is_dynamic && !f->at->reads_fields) {
        return KL_OK;
    }
    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf out = {0};
    const char *copied = sql->ptr;
    struct kl_lexer lexer;
    struct kl_tok token;
    kl_sql__scan_init(&lexer, *sql);
    for (kl_sql__scan(&lexer, &token); token.kind != KL_TOK_END; kl_sql__scan(&lexer, &token)) {
        int64_t number;
        if (token.kind != KL_TOK_PARAM || !kl_parse_i64(kl_slice_from(token.text, 1), &number) || number < 1 ||
            (size_t)number > kl_routine_parameters(f).n) {
            continue;
        }
        struct kl_type type = KL_TYPE(TEXT);
        if (f->at->is_dynamic) {
            type = kl_routine_column_type(f->prepared, (size_t)number);
        } else if (f->routine->variables[number - 1].source == KL_VARIABLE_FIELD) {
            KL_TRY(kl_routine_load_field(f, (size_t)number - 1, &type, err));
        }

        const char *cast = kl_pg_types[kl_pg_type_id(type) & ~KL_PG_ARRAY].name;
        if (type.id != KL_T_JSON) {
            KL_TRY(kl_sql__parameter_cast(type, f->arena, &cast, err));
        }
        if (cast != NULL) {
            kl_buf_slice(&out, kl_slice(copied, (size_t)(token.text.ptr - copied)));
            kl_buf_printf(&out, "(CAST(%.*s AS %s))", KL_FMT(token.text), cast);
            copied = lexer.cur;
        }
    }
    kl_buf_slice(&out, kl_slice(copied, (size_t)(lexer.end - copied)));
    *sql = out.failed ? KL_SLICE_NONE : kl_arena_dup(f->arena, kl_buf_view(&out));
    return sql->ptr != NULL ? KL_OK : kl_fail_memory(err);
}

enum kl_rc kl_routine_statement(
    struct kl_frame *f, struct kl_sql_budget *budget, struct kl_slice *ret, struct kl_err *err) {
    *ret = kl_slice_str(f->at->sql);
    if (f->at->is_dynamic) {
        struct kl_sql_budget *previous = kl_sql__budget_enter(budget);
        KL_TRY(kl_sql__budget_leave(previous, check_string(f, ret, err), err));
    }
    return cast_parameters(f, ret, err);
}

/* A name resolves to a column if the statement binds with the name in place of the parameter. A type error can only
 * come from a column of another type. Without this check, `WHERE id = id` would match every row. */
static enum kl_rc check_names(struct kl_frame *f, kl_routine_probe *probe, void *ctx, struct kl_err *err) {
    const struct kl_instruction *in = f->at;
    for (const struct kl_variable_use *use = in->uses; use != NULL; use = use->next) {
        kl_autofree char *sql = kl_xprintf("%.*s%.*s%s", (int)use->from, in->sql, KL_FMT(use->name), in->sql + use->to);
        struct kl_slice text = kl_slice_str(sql);
        KL_TRY(cast_parameters(f, &text, err));
        enum kl_rc rc = probe(ctx, text, err);
        if (rc == KL_OK || rc == KL_E_TYPE || err->state == KL_STATE_GROUPING_ERROR ||
            err->state == KL_STATE_AMBIGUOUS_COLUMN) {
            if (f->routine->prefers_columns) { /* PostgreSQL has no error here, so no handler may catch this one */
                kl_fail(err, KL_E_UNSUPPORTED, "use_column cannot resolve \"%.*s\" in a function that is not inlined",
                    KL_FMT(use->name));
                kl_err_hint(err, "Qualify the column with the name of its table.");
                return KL_E_UNSUPPORTED;
            }
            kl_fail_state(
                err, KL_E_EXEC, KL_STATE_AMBIGUOUS_COLUMN, "column reference \"%.*s\" is ambiguous", KL_FMT(use->name));
            kl_err_hint(err, "It could refer to either a PL/pgSQL variable or a table column.");
            return KL_E_EXEC;
        }
        if (kl_rc_lacks_memory(rc) || rc == KL_E_TIMEOUT || rc == KL_E_CANCELLED || rc == KL_E_COSTLY ||
            rc == KL_E_NEEDS_POOL) {
            return rc;
        }
        kl_err_clear(err);
    }
    return KL_OK;
}

/* An instruction that has passed the check with a cached plan. A plan is reused only where its names resolve in the
 * same way, so the result outlasts the checker. Each thread has its own plans, and therefore its own results. */
struct passed_check {
    uint64_t plan_id, instruction;
};
static thread_local struct passed_check passed_checks[256];

/* Returns a hash of the instruction as it was written. Instructions with different variables can share a plan. */
static uint64_t hash_instruction(const struct kl_instruction *in, struct kl_slice sql) {
    uint64_t hash = kl_slice_hash(sql);
    for (const struct kl_variable_use *use = in->uses; use != NULL; use = use->next) {
        hash = (hash + use->from) * 31 + kl_slice_hash(use->name);
    }
    return hash;
}

enum kl_rc kl_routine_check_ambiguity(struct kl_ambiguity_checker *checker, struct kl_frame *f, struct kl_slice sql,
    uint64_t plan_id, void *ctx, struct kl_err *err) {
    if (f->at->uses == NULL || f->routine->prefers_variables) {
        return KL_OK;
    }

    uint64_t instruction = hash_instruction(f->at, sql);
    struct passed_check *known = &passed_checks[(instruction + plan_id) % KL_LEN(passed_checks)];
    if (plan_id != 0 && known->plan_id == plan_id && known->instruction == instruction) {
        return KL_OK;
    }

    uint64_t hash = instruction ^ (uintptr_t)f->at;
    uint64_t *slot = &checker->passed[hash % KL_LEN(checker->passed)];
    if (*slot != hash) {
        KL_TRY(check_names(f, checker->probe, ctx, err));
        *slot = hash;
        *known = (struct passed_check){plan_id, instruction};
    }
    return KL_OK;
}
