/* Executes the instructions of DO blocks, functions and triggers. See routine.h. Any thread. */
#include "base/err_custom.h"
#include "base/steps_scope.h"
#include "sql/exec/absent_row.h"
#include "sql/exec/exec.h"
#include "sql/exec/routine_dynamic.h"
#include "sql/exec/routine_frame.h"
#include "sql/exec/trigger_depth.h"
#include "sql/exec/trigger_session.h"

#define DEPTH_MAX 64 /* maximum number of nested routines that run statements */
#define INSTRUCTION_STEPS 50
#define UNBOUNDED_CALLER_STEPS 10000000

static thread_local const struct kl_frame *running; /* the innermost frame that waits for a result on this thread */

const char *kl_routine_condition(struct kl_slice name) {
    static const char *const conditions[][2] = {
#define KL_SQLSTATE(name, code) {#name, code},
#include "../../../api/sqlstates.def"
#undef KL_SQLSTATE
    };
    for (size_t i = 0; i < KL_LEN(conditions); i++) {
        if (kl_slice_ieq_str(name, conditions[i][0])) {
            return conditions[i][1];
        }
    }
    return NULL;
}

enum kl_rc kl_routine_start(
    struct kl_frame *f, const struct kl_routine *routine, struct kl_arena *arena, struct kl_err *err) {
    *f = (struct kl_frame){.routine = routine, .at = routine->first, .arena = arena};
    f->outer_bytes = running != NULL ? kl_routine_held_bytes(running) : 0;
    f->values = KL_ARENA_ARRAY(arena, struct kl_val, routine->n_variables + 1);
    KL_TRY_ALLOC(f->values != NULL, err);
    for (size_t i = 0; i < routine->n_variables; i++) {
        f->values[i] = routine->variables[i].initial;
    }
    return KL_OK;
}

/* Appends the message of a RAISE statement, in which each % stands for the next argument. */
static void format_message(
    struct kl_time_settings time, const char *format, const struct kl_routine_result *result, struct kl_buf *out) {
    size_t next = KL_RAISE_ARGUMENTS;
    for (const char *c = format; *c != '\0'; c++) {
        if (*c != '%' || c[1] == '%' || next == result->n_columns) {
            kl_buf_putc(out, *c);
            c += *c == '%' && c[1] == '%';
            continue;
        }
        const struct kl_val *value = &result->first_row[next++];
        if (value->null) {
            kl_buf_puts(out, "<NULL>");
        } else if (value->type == KL_T_BOOLEAN) {
            kl_buf_putc(out, value->b ? 't' : 'f');
        } else {
            kl_val_to_text_in(time, value, out);
        }
    }
}

static struct kl_slice optional_text(const struct kl_val *value) {
    return value->null ? KL_S("") : kl_val_slice(value);
}

/* Executes RAISE, which either fails or adds to `notices`. That list may be NULL. */
static enum kl_rc raise_message(
    struct kl_frame *f, const struct kl_routine_result *result, struct kl_notices *notices, struct kl_err *err) {
    KL_ASSERT(result->n_columns >= KL_RAISE_ARGUMENTS);
    const struct kl_instruction *in = f->at;
    if (in->level == KL_RAISE_LOG || (in->level == KL_RAISE_NOTICE && notices == NULL)) {
        return KL_OK;
    }

    const struct kl_val *values = result->first_row;
    struct kl_slice condition = KL_S("P0001");
    if (!values[KL_RAISE_CONDITION].null) {
        condition = kl_val_slice(&values[KL_RAISE_CONDITION]);
    } else if (in->level == KL_RAISE_NOTICE) {
        condition = kl_slice_str(in->severity == KL_SEVERITY_WARNING ? "01000" : "00000");
    }
    const char *code = kl_routine_condition(condition);

    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf text;
    kl_buf_init(&text, (size_t)1 << 20);
    if (in->text != NULL) {
        format_message(f->routine->time, in->text, result, &text);
    } else {
        kl_buf_slice(&text, values[KL_RAISE_MESSAGE].null ? condition : kl_val_slice(&values[KL_RAISE_MESSAGE]));
    }
    const struct kl_notice report = {.severity = in->severity,
        .sqlstate = code != NULL ? kl_slice_str(code) : condition,
        .message = text.len > 0 ? kl_utf8_cut(kl_buf_view(&text), KL_NOTICE_TEXT_BYTES) : KL_S(""),
        .detail = optional_text(&values[KL_RAISE_DETAIL]),
        .hint = optional_text(&values[KL_RAISE_HINT]),
        .schema = optional_text(&values[KL_RAISE_SCHEMA]),
        .table = optional_text(&values[KL_RAISE_TABLE]),
        .column = optional_text(&values[KL_RAISE_COLUMN]),
        .constraint = optional_text(&values[KL_RAISE_CONSTRAINT])};

    /* A notice is built as an error too, because that validates its SQLSTATE. */
    kl_fail(err, KL_E_EXEC, "%.*s", KL_FMT(report.message));
    kl_err_mark_raised(err);
    if (!kl_err_set_sqlstate(err, report.sqlstate)) {
        kl_fail(err, KL_E_UNSUPPORTED, "RAISE with the condition \"%.*s\" is not supported: %.*s", KL_FMT(condition),
            KL_FMT(report.message));
        kl_err_mark_raised(err);
        return KL_E_UNSUPPORTED;
    }
    if (in->level == KL_RAISE_NOTICE) {
        kl_err_clear(err);
        kl_notices_add(notices, &report);
        return KL_OK;
    }
    kl_err_set_name(err, KL_ERR_NAMESPACE, report.schema);
    kl_err_set_name(err, KL_ERR_TABLE, report.table);
    kl_err_set_name(err, KL_ERR_COLUMN, report.column);
    kl_err_set_name(err, KL_ERR_CONSTRAINT, report.constraint);
    if (report.detail.len > 0) {
        kl_err_set_detail(err, "%.*s", KL_FMT(report.detail));
    }
    if (report.hint.len > 0) {
        kl_err_hint(err, "%.*s", KL_FMT(report.hint));
    }
    return KL_E_EXEC;
}

/* Stores the result of an SQL function that returns a row. Its last statement returns the record or its fields. */
static enum kl_rc return_row(struct kl_frame *f, const struct kl_routine_result *result, struct kl_err *err) {
    size_t variable = f->routine->result, n = f->routine->variables[variable].column.type.fields->n;
    if (result->returns_rows && result->n_rows == 0) {
        return KL_OK;
    }
    if (result->n_columns == 1 && result->first_row[0].type == KL_T_RECORD) {
        return kl_routine_assign(f, variable, result->first_row[0], err);
    }

    /* Over HTTP, `*` ends with _seq and _deleted. */
    bool has_system_columns = result->n_columns == n + 2 && result->first_row[n].type == KL_T_BIGINT &&
                              result->first_row[n + 1].type == KL_T_BOOLEAN;
    if (result->n_columns != n && !has_system_columns) {
        return kl_fail_state(err, KL_E_INVALID_SQL, KL_STATE_INVALID_FUNCTION_DEFINITION,
            "the last statement of the function must return a row or %zu columns", n);
    }
    return kl_frame__assign_fields(f, variable, result, err);
}

/* Checks the result of an SQL statement, and stores it in the INTO variables and in FOUND. */
static enum kl_rc finish_statement(struct kl_frame *f, const struct kl_routine_result *result, struct kl_err *err) {
    const struct kl_instruction *in = f->at;
    if (result->returns_rows && in->n_targets == 0 && !in->discards_rows) {
        return kl_fail(err, KL_E_INVALID_SQL, "query has no destination for result data");
    }
    bool is_row = in->n_targets == 1 && f->routine->variables[in->targets[0]].column.type.id == KL_T_RECORD;
    if (is_row && in->targets == &f->routine->result) {
        return return_row(f, result, err);
    }
    if (!is_row && in->n_targets > 0 && in->targets == &f->routine->result && result->n_columns != 1) {
        return kl_fail_state(err, KL_E_INVALID_SQL, KL_STATE_INVALID_FUNCTION_DEFINITION,
            "the last statement of an SQL function must return exactly one column");
    }
    if (!result->returns_rows && in->n_targets > 0) {
        return kl_fail(err, KL_E_INVALID_SQL, "INTO used with a command that cannot return data");
    }
    f->row_count = result->n_rows;
    if (in->sets_found) {
        f->values[f->routine->found] = kl_val_bool(result->n_rows > 0);
    }
    if (in->needs_row && result->n_rows == 0) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_NO_DATA_FOUND, "query returned no rows");
    }
    if (in->rejects_many_rows && result->n_rows > 1) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_TOO_MANY_ROWS, "query returned more than one row");
    }
    return kl_frame__assign_targets(f, result, err);
}

/* Keeps the text and the parameters of EXECUTE for the next instruction. */
static enum kl_rc prepare(struct kl_frame *f, const struct kl_routine_result *result, struct kl_err *err) {
    if (result->n_rows == 0 || result->first_row[0].null) {
        return kl_fail_state(
            err, KL_E_EXEC, KL_STATE_NULL_VALUE_NOT_ALLOWED, "query string argument of EXECUTE is null");
    }
    struct kl_dynamic_sql *copy = KL_ARENA_NEW(f->arena, struct kl_dynamic_sql);
    struct kl_val *values = KL_ARENA_ARRAY(f->arena, struct kl_val, result->n_columns);
    KL_TRY_ALLOC(copy != NULL && values != NULL && kl_val_dup(f->arena, result->first_row, values), err);
    for (size_t i = 1; i < result->n_columns; i++) {
        values[i] = result->first_row[i];
        values[i].flags = 0; /* an untyped literal becomes TEXT */
    }
    *copy = (struct kl_dynamic_sql){.prepared = *result};
    copy->prepared.first_row = values;
    f->prepared = &copy->prepared;
    return KL_OK;
}

/* Checks that the expressions of an instruction have returned one value each. */
static enum kl_rc check_values(
    const struct kl_instruction *in, const struct kl_routine_result *result, struct kl_err *err) {
    if (in->op == KL_DO_STATEMENT || kl_instruction_keeps_rows(in)) {
        return KL_OK;
    }
    if (result->n_rows > 1 || (in->op == KL_DO_RAISE && result->n_rows == 0)) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_CARDINALITY_VIOLATION, "query did not return exactly one row");
    }
    if (result->n_columns > 1 && in->op != KL_DO_RAISE && in->op != KL_DO_PREPARE && in->op != KL_DO_OPEN_RANGE) {
        return kl_fail(err, KL_E_INVALID_SQL, "query returned %zu columns", result->n_columns);
    }
    return KL_OK;
}

/* Executes an instruction that belongs to a loop. */
static enum kl_rc step_loop(struct kl_frame *f, const struct kl_routine_result *result, struct kl_err *err) {
    const struct kl_instruction *in = f->at;
    bool continues = in->op != KL_DO_REPEAT;
    switch (in->op) {
    case KL_DO_REPEAT:
        KL_TRY(kl_frame__repeat(f, err));
        break;
    case KL_DO_CLOSE:
        f->values[f->routine->found] = f->values[in->variable + KL_LOOP_FOUND];
        f->values[in->variable + KL_LOOP_POSITION] = kl_val_null(KL_T_INT);
        break;
    case KL_DO_NEXT_INTEGER:
    case KL_DO_NEXT_ROW:
    case KL_DO_NEXT_ELEMENT:
        KL_TRY(kl_frame__next(f, &continues, err));
        break;
    default:
        KL_TRY(kl_frame__open(f, result, err));
    }
    f->at = continues ? in->next : in->jump;
    return KL_OK;
}

/* Returns true if a handler's prefix matches a SQLSTATE. OTHERS excludes query_canceled and assert_failure. */
static bool handles(const char *prefix, const char *code) {
    return prefix[0] != '\0' ? strncmp(code, prefix, strlen(prefix)) == 0
                             : strncmp(code, "57014", 5) != 0 && strncmp(code, "P0004", 5) != 0;
}

/* Returns the part of a caught error that has this tag in PostgreSQL's ErrorResponse. It borrows from the error. */
static struct kl_slice error_item(const struct kl_err *caught, char tag) {
    switch (tag) {
    case 'C':
        return kl_slice_str(kl_err_sqlstate(caught, caught->rc));
    case 'M':
        return kl_err_primary_message(caught);
    case 'H':
        return kl_slice_str(caught->hint);
    case KL_ERR_NAMESPACE: {
        struct kl_slice ns = kl_err_field(caught, KL_ERR_NAMESPACE);
        return kl_slice_eq_str(ns, "default") ? KL_S("public") : ns;
    }
    default:
        return kl_err_field(caught, (enum kl_err_field)tag);
    }
}

static enum kl_rc assign_error_item(struct kl_frame *f, struct kl_err *err) {
    struct kl_err caught; /* the variable's bytes may be unaligned */
    memcpy(&caught, f->values[f->at->variable + 2].s, sizeof(caught));
    struct kl_slice item = kl_arena_dup(f->arena, error_item(&caught, f->at->text[0]));
    return item.ptr != NULL ? kl_routine_assign(f, f->at->targets[0], kl_val_text(item), err) : kl_fail_memory(err);
}

/* Implements kl_routine_step within the scope of its CPU budget. */
static enum kl_rc step(
    struct kl_frame *f, const struct kl_routine_result *result, struct kl_notices *notices, struct kl_err *err) {
    const struct kl_instruction *in = f->at, *next = in->next;
    struct kl_val value = result->n_rows > 0 && result->n_columns > 0 ? result->first_row[0] : kl_val_null(KL_T_NULL),
                  test;
    if (in->is_dynamic && ++kl_frame_dynamic_sql(f)->current < kl_frame_dynamic_sql(f)->n_statements) {
        return KL_OK; /* only the last statement supplies the result */
    }

    KL_TRY(check_values(in, result, err));
    switch (in->op) {
    case KL_DO_ASSIGN:
        if (in->append_operand != 0) {
            KL_TRY(kl_frame__append(f, value, result->n_rows > 0, err));
            break;
        }
        KL_TRY(kl_frame__assign(f, in->variable, value,
            value.type == KL_T_RECORD ? kl_type_fields(kl_routine_column_type(result, 0)) : NULL, err));
        break;
    case KL_DO_STATEMENT:
        KL_TRY(finish_statement(f, result, err));
        break;
    case KL_DO_ROW_COUNT:
        KL_TRY(kl_routine_assign(f, in->variable, kl_val_i64((int64_t)f->row_count), err));
        break;
    case KL_DO_JUMP:
    case KL_DO_END_TRY:
        next = in->jump;
        break;
    case KL_DO_JUMP_UNLESS:
        KL_TRY(kl_val_cast(&value, KL_TYPE(BOOLEAN), KL_CAST_EXPLICIT, f->arena, &test, err));
        if (test.null || !test.b) {
            next = in->jump;
        }
        break;
    case KL_DO_RAISE:
        KL_TRY(raise_message(f, result, notices, err));
        break;
    case KL_DO_RETURN:
        if (in->sql != NULL) {
            KL_TRY(kl_routine_assign(f, f->routine->result, value, err));
        }
        KL_TRY(kl_frame__return(f, err));
        f->row = in->row;
        next = NULL;
        break;
    case KL_DO_MATCH:
        if (handles(in->text, f->values[in->variable].s)) {
            next = in->jump;
        }
        break;
    case KL_DO_ERROR_ITEM:
        KL_TRY(assign_error_item(f, err));
        break;
    case KL_DO_RERAISE:
        memcpy(err, f->values[in->variable + 2].s, sizeof(*err));
        return err->rc;
    case KL_DO_TRY:
    case KL_DO_CATCH:
        break;
    case KL_DO_NO_CASE:
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_CASE_NOT_FOUND, "case not found");
    case KL_DO_PREPARE:
        KL_TRY(prepare(f, result, err));
        break;
    case KL_DO_RETURN_NEXT:
        KL_TRY(kl_frame__return_next(f, result, err));
        break;
    case KL_DO_RETURN_QUERY:
        KL_TRY(kl_frame__return_query(f, result, err));
        break;
    case KL_DO_REPEAT ... KL_DO_CLOSE:
        return step_loop(f, result, err);
    }
    f->at = next;
    return KL_OK;
}

enum kl_rc kl_routine_step(
    struct kl_frame *f, const struct kl_routine_result *result, const struct kl_eval *ev, struct kl_err *err) {
    const struct kl_instruction *in = f->at;
    struct kl_steps *outer = kl_steps_enter(ev->steps);
    enum kl_rc rc = kl_steps_leave(outer, step(f, result, ev->notices, err), err);
    f->at = rc == KL_OK ? f->at : in;
    return rc;
}

/* Moves the frame to the handlers for an error of the current instruction. Returns false if there are none.
 *
 * Only errors that the statement itself caused can be caught. A handler must not hide a limit, a conflict, a request to
 * restart the statement, or a feature that PostgreSQL would have executed. */
static bool catch_error(struct kl_frame *f, enum kl_rc rc, const struct kl_err *err) {
    if (err->state == KL_STATE_FEATURE_NOT_SUPPORTED && f->at->op != KL_DO_RAISE && f->at->op != KL_DO_RERAISE) {
        return false; /* PostgreSQL would have run the statement instead of the handler */
    }

    bool is_catchable = rc == KL_E_EXEC || rc == KL_E_NOT_FOUND || rc == KL_E_EXISTS || rc == KL_E_CONSTRAINT ||
                        rc == KL_E_TYPE || rc == KL_E_INVALID_SQL || rc == KL_E_INVALID_INPUT ||
                        rc == KL_E_PERMISSION_DENIED;
    struct kl_err *copy = is_catchable && f->at->handler != NULL ? KL_ARENA_NEW(f->arena, struct kl_err) : NULL;
    if (copy == NULL) {
        return false;
    }
    *copy = *err;
    copy->rc = rc;
    f->at = f->at->handler;
    struct kl_val *values = &f->values[f->at->variable];
    values[0] = kl_val_text(kl_slice_str(kl_err_sqlstate(copy, rc)));
    values[1] = kl_val_text(kl_err_primary_message(copy));
    values[2] = kl_val_text(kl_slice(copy, 0)); /* the length is 0, so that SQL cannot read the struct */
    return true;
}

void kl_sql_enter_function(struct kl_session *session, const char *search_path, bool is_definer) {
    if (search_path != NULL) {
        session->ns = kl_slice_str(search_path);
        session->in_view = true; /* ignores the connection's search path and temporary tables */
        session->view_temporary = 0;
        session->path_version = session->settings != NULL ? kl_settings_version(session->settings) : 0;
    }
    session->in_definer |= is_definer;
    session->skips_usage = false; /* as in PostgreSQL, the names in a body are resolved for the caller */
}

/* Returns true if the instruction was bound in advance with a search path that no longer applies. */
static bool is_outdated(const struct kl_instruction *in, const struct kl_eval *ev) {
    return in->follows_path && ev->routines != NULL && kl_session_has_new_path(ev->session);
}

/* Rejects a statement that follows a change of search_path in an SQL function. PostgreSQL has resolved the names of all
 * statements before the first one, or since version 18 has not, so the author may expect either path. */
static enum kl_rc check_sql_path(struct kl_frame *f, const struct kl_session *session, struct kl_err *err) {
    if (session->settings == NULL || session->in_policy) {
        return KL_OK;
    }
    if (f->at == f->routine->first) {
        f->settings_version = kl_settings_version(session->settings);
    } else if (kl_settings_has_new_path(session->settings, f->settings_version)) {
        kl_fail(err, KL_E_UNSUPPORTED, "only the last statement of an SQL function can change search_path");
        kl_err_hint(err, "Add the clause SET search_path to the function, or write it in PL/pgSQL.");
        return KL_E_UNSUPPORTED;
    }
    return KL_OK;
}

/* Computes the result of the current instruction's SQL. `ret->first_row` has space for one value. */
static enum kl_rc run_sql(struct kl_frame *f, struct kl_eval *ev, struct kl_routine_result *ret, struct kl_err *err) {
    const struct kl_instruction *in = f->at;
    if (in->sets_timeout && ev->session->connection == NULL && ev->routines != NULL &&
        ev->routines->set_timeout != NULL) {
        *ret = (struct kl_routine_result){0};
        return ev->routines->set_timeout(ev->routines, in->text, err);
    }
    if (f->routine->is_sql && ev->routines != NULL) {
        KL_TRY(check_sql_path(f, ev->session, err));
    }
    if ((in->exprs == NULL && ev->routines != NULL) || is_outdated(in, ev)) {
        return ev->routines->run(ev->routines, f, ev->session, ret, err);
    }
    if (in->exprs == NULL) {
        return kl_fail(err, ev->steps != NULL && ev->steps->brief ? KL_E_NEEDS_POOL : KL_E_UNSUPPORTED,
            "a function or trigger that accesses tables is not supported in this statement");
    }

    if (in->n_exprs > 1) {
        ret->first_row = KL_ARENA_ARRAY(f->arena, struct kl_val, in->n_exprs);
    }
    KL_TRY_ALLOC(ret->first_row != NULL, err);
    for (size_t i = 0; i < in->n_exprs; i++) {
        KL_TRY(kl_expr_eval(in->exprs[i], ev, &ret->first_row[i], err));
    }
    return KL_OK;
}

/* Executes the current instruction. */
static enum kl_rc eval_instruction(struct kl_frame *f, struct kl_eval *ev, struct kl_err *err) {
    const struct kl_instruction *in = f->at;
    struct kl_routine_host *host = ev->routines;
    struct kl_val single;
    struct kl_routine_result result = {&single, in->n_exprs, 1, true, NULL, in->exprs};
    ev->arena = f->arena;
    KL_TRY(kl_eval_charge(ev, INSTRUCTION_STEPS, err));
    if (in->error != NULL && !is_outdated(in, ev)) {
        *err = *in->error;
        return err->rc;
    }

    if (in->append_operand != 0) {
        kl_frame__begin_append(f);
    }
    if (in->sql != NULL) {
        const struct kl_frame *outer = running;
        struct kl_item_cache *outer_items =
            kl_item_cache_use(f->memory != NULL ? &f->memory->items : kl_item_cache_current());
        running = f;
        enum kl_rc rc = run_sql(f, ev, &result, err);
        running = outer;
        kl_item_cache_use(outer_items);
        KL_TRY(rc);
    } else if (host != NULL && in->op == KL_DO_TRY) {
        KL_TRY(host->begin_block(host, err));
        f->n_blocks++;
    } else if (host != NULL && (in->op == KL_DO_CATCH || in->op == KL_DO_END_TRY)) {
        f->n_blocks--;
        KL_TRY(host->end_block(host, in->op == KL_DO_END_TRY, err));
    }
    return kl_routine_step(f, &result, ev, err);
}

enum kl_rc kl_routine_resume(struct kl_frame *f, struct kl_eval *ev, enum kl_rc rc, struct kl_err *err) {
    while (rc != KL_E_LOCKED && f->at != NULL && (rc == KL_OK || catch_error(f, rc, err))) {
        kl_err_clear(err);
        rc = eval_instruction(f, ev, err);
    }

    /* RETURN can leave blocks that have handlers. */
    while (rc == KL_OK && f->n_blocks > 0) {
        f->n_blocks--;
        rc = ev->routines->end_block(ev->routines, true, err);
    }
    return rc;
}

/* Runs a routine that its host cannot suspend, and releases the frame. */
static enum kl_rc run_instructions(struct kl_frame *f, struct kl_eval *ev, struct kl_err *err) {
    struct kl_err own; /* handlers need the error even if the caller does not */
    enum kl_rc rc = kl_routine_resume(f, ev, KL_OK, &own);

    /* After an error, an outer handler or the failure of the statement rolls the changes back. */
    for (; f->n_blocks > 0; f->n_blocks--) {
        (void)!ev->routines->end_block(ev->routines, true, NULL);
    }
    kl_routine_release(f);
    if (rc != KL_OK && err != NULL) {
        *err = own;
    }
    return rc;
}

/* Runs a routine with loops on a fixed budget, for a caller that has no means to stop it. */
static enum kl_rc run_bounded(struct kl_frame *f, struct kl_eval ev, struct kl_err *err) {
    ev.steps = &(struct kl_steps){.left = UNBOUNDED_CALLER_STEPS, .brief = true};
    enum kl_rc rc = run_instructions(f, &ev, err);
    return rc == KL_E_COSTLY ? kl_fail(err, KL_E_TOO_LARGE, "a loop exceeds the CPU limit for work that has no timeout")
                             : rc;
}

static bool can_stop(const struct kl_routine *routine, const struct kl_steps *s) {
    return s != NULL &&
           (s->brief || s->until.deadline_ns != 0 || (s->until.cancelled != NULL && !routine->needs_deadline));
}

enum kl_rc kl_routine_check_depth(unsigned depth, struct kl_err *err) {
    if (depth < DEPTH_MAX) {
        return KL_OK;
    }
    return kl_fail_state(err, KL_E_TOO_LARGE, KL_STATE_STATEMENT_TOO_COMPLEX,
        "nested function calls and recursion are limited to %d levels", DEPTH_MAX);
}

/* Implements kl_routine_eval in a session that has the routine's SET clauses. */
static enum kl_rc eval_routine(struct kl_frame *f, const struct kl_eval *caller, struct kl_err *err) {
    bool needs_host = f->routine->needs_host || (caller->routines != NULL && kl_session_has_new_path(caller->session));
    struct kl_routine_host *host = needs_host ? caller->routines : NULL;
    struct kl_eval ev = *caller;
    ev.params = f->values;
    ev.n_params = f->routine->n_variables;
    ev.sets = NULL; /* unlike a statement's parameters, variables change, so IN lists must not be cached */
    ev.routines = host;
    if (host == NULL) {
        return f->routine->has_loops && !can_stop(f->routine, ev.steps) ? run_bounded(f, ev, err)
                                                                        : run_instructions(f, &ev, err);
    }
    KL_TRY(kl_routine_check_depth(host->depth, err));

    struct kl_session session = *caller->session;
    kl_sql_enter_function(&session, f->routine->search_path, f->routine->is_definer);
    ev.session = &session;

    bool saw_writes = host->sees_writes;
    host->sees_writes |= !f->routine->is_stable;
    host->depth++;
    enum kl_rc rc = run_instructions(f, &ev, err);
    host->depth--;
    host->sees_writes = saw_writes;
    return rc;
}

enum kl_rc kl_routine_eval(struct kl_frame *f, const struct kl_eval *caller, struct kl_err *err) {
    if (f->routine->clauses.n == 0 || caller->session == NULL) {
        return eval_routine(f, caller, err);
    }
    struct kl_session session = *caller->session;
    struct kl_clauses clauses = f->routine->clauses;
    struct kl_eval ev = *caller;
    ev.session = &session;

    kl_clauses_enter(&clauses, &session);
    enum kl_rc rc = eval_routine(f, &ev, err);
    kl_clauses_leave(&clauses, &session);
    return rc;
}

/* ---- triggers ---- */

enum kl_rc kl_routine_start_trigger(struct kl_frame *f, const struct kl_routine *routine,
    const struct kl_trigger_row *row, struct kl_arena *arena, struct kl_err *err) {
    KL_TRY(kl_routine_start(f, routine, arena, err));
    for (size_t i = 0; i < routine->n_variables; i++) {
        const struct kl_variable *v = &routine->variables[i];
        const struct kl_val *values = v->source == KL_VARIABLE_NEW ? row->new_values : row->old_values;
        if (kl_variable_is_trigger_field(v) && values != NULL && v->position != KL_ROW_IS_ASSIGNED) {
            f->values[i] = values[v->position];
        }
    }
    return KL_OK;
}

bool kl_triggers_need_host(const struct kl_plan_write *write) {
    const struct kl_bound_trigger *lists[] = {write->before_insert, write->before_update, write->before_delete};
    for (size_t i = 0; i < KL_LEN(lists); i++) {
        for (const struct kl_bound_trigger *t = lists[i]; t != NULL; t = t->next) {
            if (t->body->needs_host) {
                return true;
            }
        }
    }
    return false;
}

enum kl_rc kl_sql_test_trigger(const struct kl_bound_trigger *trigger, const struct kl_trigger_row *row,
    struct kl_eval *ev, bool *ret, struct kl_err *err) {
    struct kl_frame f;
    *ret = true;
    if (trigger->when != NULL) {
        KL_TRY(kl_routine_start_trigger(&f, trigger->when, row, ev->arena, err));
        KL_TRY(kl_routine_eval(&f, ev, err));
        const struct kl_val *test = &f.values[trigger->when->result];
        *ret = !test->null && test->b;
    }
    return KL_OK;
}

/* Returns true if NEW or OLD is not NULL when a trigger returns. */
static bool has_row(const struct kl_frame *f, const struct kl_trigger_row *row, enum kl_variable_source source) {
    if ((source == KL_VARIABLE_NEW ? row->new_values : row->old_values) != NULL) {
        return true;
    }
    size_t flag = kl_routine_assigned_flag(f->routine, source);
    return flag != SIZE_MAX && f->values[flag].b;
}

/* Sets the generated columns of an updated row to their old values or to NULL, until they are computed again. */
static void reset_generated(const struct kl_table *t, struct kl_trigger_row *row, bool to_null) {
    for (size_t i = 0; t->has_generated && row->old_values != NULL && row->new_values != NULL && i < t->n_cols; i++) {
        if (t->cols[i].def.kind == KL_DEFAULT_GENERATED) {
            row->new_values[i] = to_null ? kl_val_null(t->cols[i].type.id) : row->old_values[i];
        }
    }
}

enum kl_rc kl_sql_fire_triggers(const struct kl_bound_trigger *list, const struct kl_table *t, struct kl_eval *ev,
    struct kl_trigger_row *row, struct kl_err *err) {
    struct kl_session session;
    struct kl_eval in_trigger = *ev;
    in_trigger.session = kl_trigger_session(ev->session, t, &session);
    for (const struct kl_bound_trigger *trigger = list; trigger != NULL; trigger = trigger->next) {
        struct kl_frame f;
        bool applies;
        reset_generated(t, row, true);
        KL_TRY(kl_sql_test_trigger(trigger, row, &in_trigger, &applies, err));
        if (!applies) {
            continue;
        }
        KL_TRY(kl_routine_start_trigger(&f, trigger->body, row, ev->arena, err));
        kl_trigger_enter();
        KL_TRY(kl_trigger_leave(kl_routine_eval(&f, &in_trigger, err)));

        bool is_old = f.row == KL_RETURN_OLD || (f.row == KL_RETURN_NEW_OR_OLD && !has_row(&f, row, KL_VARIABLE_NEW));
        const enum kl_variable_source returned = is_old ? KL_VARIABLE_OLD : KL_VARIABLE_NEW;
        if (f.row == KL_RETURN_NULL || !has_row(&f, row, returned)) {
            row->is_skipped = true;
            return KL_OK;
        }
        if (row->new_values == NULL) {
            continue;
        }
        for (size_t i = 0; is_old && i < t->n_cols; i++) {
            row->new_values[i] = row->old_values != NULL ? row->old_values[i] : kl_val_null(t->cols[i].type.id);
        }
        for (size_t i = 0; i < f.routine->n_variables; i++) {
            const struct kl_variable *v = &f.routine->variables[i];
            if (v->source == returned && v->position != KL_ROW_IS_ASSIGNED) {
                row->new_values[v->position] = f.values[i];
            }
        }
    }

    reset_generated(t, row, false);
    for (size_t i = 0; row->new_values != NULL && i < t->n_cols; i++) {
        const struct kl_val before = row->old_values != NULL ? row->old_values[i] : row->new_values[i];
        KL_TRY(kl_sql_assign(t, &t->cols[i], ev, &row->new_values[i], err));
        row->is_changed |= !kl_val_same(&before, &row->new_values[i]);
    }
    return KL_OK;
}
