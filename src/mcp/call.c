/* Runs a tool call or a resource read, from its row in system.calls to its response. Runs on the event loop.
 *
 *     kl_engine_call_begin --> the tool --> kl_mcp__finish --> kl_engine_call_end --> response --> done
 *
 * A rejected call follows the same path without running the tool, so that the user can see the attempt. A method that
 * reads without a tool (resources/list, subscriptions/listen) returns no rows, and runs after both log entries are
 * written.
 *
 * A tool's statements run with a copy of the token that has only that tool's scopes. The engine checks the scopes
 * against the plan, so `query` cannot write regardless of its SQL text. */
#include "base/steps_scope.h"
#include "mcp/internal.h"

#include "base/self_check.h"
#include "base/text.h"

/* ---- the response ---- */

/* Returns whether the endpoint reports this error at the HTTP level, because the client must authenticate, retry, or
 * use another node. */
static bool is_http_error(enum kl_rc rc) {
    return kl_rc_http_status(rc) == 401 || rc == KL_E_NOT_LEADER || rc == KL_E_WRONG_GROUP || rc == KL_E_SHUTTING_DOWN;
}

/* Returns advice for the model on how to handle the call's error, for errors without a hint. The string may be
 * empty. */
static const char *default_hint(const struct kl_mcp__call *c) {
    if (c->err.state == KL_STATE_UNDEFINED_TABLE || c->err.state == KL_STATE_UNDEFINED_COLUMN) {
        return "Use the schema tool to list tables and columns.";
    }
    if (c->rc == KL_E_PERMISSION_DENIED) {
        return "Continue without this operation, or inform the user.";
    }
    if (c->rc == KL_E_TIMEOUT) {
        return "Request less data, and filter on the indexed columns that the schema tool shows.";
    }
    if (c->rc == KL_E_COMMIT_UNKNOWN) {
        return "Use the query tool to check whether the change was committed before you repeat it.";
    }
    return kl_rc_retryable(c->rc) ? "Try again shortly." : "";
}

/* Rewrites a KL_E_SCOPE error to suggest the right tool if the token has the missing scope. The engine cannot do this,
 * because it saw only the scopes of the tool that was called. */
static void suggest_tool(struct kl_mcp__call *c) {
    unsigned scope = c->err.argument & c->request->session.agent->scopes;
    for (size_t i = 0; i < c->n_tools; i++) {
        if (c->tools[i].scopes & scope) {
            kl_fail(&c->err, KL_E_SCOPE, "the %s tool cannot run this statement; use the %s tool", c->tool->name,
                c->tools[i].name);
            return;
        }
    }
}

/* Replaces the call's result with its error message and hint. Control characters become spaces, because an error can
 * quote a stored value, which must not be able to imitate a line written by the server. */
static void describe_failure(struct kl_mcp__call *c) {
    struct kl_slice message = kl_slice_str(c->err.msg);
    const char *hint = c->err.hint[0] != '\0' ? c->err.hint : default_hint(c);
    kl_mcp__result_clear(&c->result);
    bool has_period = message.len == 0 || message.ptr[message.len - 1] == '.';
    kl_mcp__note(&c->result, "%.*s%s%s%s", KL_FMT(message), has_period ? "" : ".", hint[0] != '\0' ? " " : "", hint);
    struct kl_slice detail = kl_err_field(&c->err, KL_ERR_DETAIL);
    if (detail.len > 0 && c->err.suffix_at == 0) {
        kl_mcp__note(&c->result, "%.*s", KL_FMT(detail));
    }
    for (size_t i = 0; i < c->result.note.len; i++) {
        c->result.note.data[i] = (unsigned char)c->result.note.data[i] < ' ' ? ' ' : c->result.note.data[i];
    }
    kl_buf_printf(&c->result.members, ",\"error\":\"%s\"", kl_rc_wire(c->rc));
}

static void put_tool_result(struct kl_mcp__call *c) {
    struct kl_buf *out = c->request->out, text = {0};
    kl_mcp__put_text(&c->result, &text);
    kl_mcp__begin_result(c);
    kl_buf_puts(out, "\"content\":[{\"type\":\"text\",\"text\":");
    kl_json_str(out, kl_buf_view(&text));
    kl_buf_puts(out, "}],\"structuredContent\":");
    kl_mcp__put_structured(&c->result, out);
    kl_buf_puts(out, c->rc != KL_OK ? ",\"isError\":true" : "");
    kl_mcp__end_result(c, -1);
    out->failed |= text.failed;
    kl_buf_deinit(&text);
}

static void put_resource(struct kl_mcp__call *c) {
    struct kl_buf *out = c->request->out, text = {0};
    kl_mcp__put_structured(&c->result, &text);
    kl_mcp__begin_result(c);
    kl_buf_puts(out, "\"contents\":[{\"uri\":");
    kl_json_str(out, c->name);
    kl_buf_puts(out, ",\"mimeType\":\"application/json\",\"text\":");
    kl_json_str(out, kl_buf_view(&text));
    kl_buf_puts(out, "}]");
    kl_mcp__end_result(c, 0);
    out->failed |= text.failed;
    kl_buf_deinit(&text);
}

/* Writes the response for a failed call. The failure of a tool is sent as a tool result, which the model can read. All
 * other failures are JSON-RPC errors, which reach only the client program. */
static void put_failure(struct kl_mcp__call *c) {
    describe_failure(c);
    const char *text = kl_arena_dup(c->request->arena, kl_buf_view(&c->result.note)).ptr;
    if (c->request->missing_scopes != 0) {
        kl_mcp__put_error(c, 403, KL_MCP__INVALID_REQUEST, text, KL_SLICE_NONE);
    } else if (c->tool == NULL) {
        kl_mcp__put_error(c, 200, KL_MCP__INVALID_PARAMS, text, KL_SLICE_NONE);
    } else if (!c->is_resource) {
        put_tool_result(c);
    } else {
        enum kl_mcp__error code = KL_MCP__INTERNAL_ERROR;
        if (c->rc == KL_E_NOT_FOUND && !c->is_modern) {
            code = KL_MCP__NO_RESOURCE;
        } else if (kl_rc_http_status(c->rc) < 429) {
            code = KL_MCP__INVALID_PARAMS;
        }
        kl_mcp__put_error(c, 200, code, text, KL_SLICE_NONE);
    }
}

/* Writes the call's result or error, and completes the request. On failure, releases any topic message that the call
 * received. */
static void send_response(struct kl_mcp__call *c) {
    struct kl_mcp_request *r = c->request;
    if (c->rc != KL_OK) {
        kl_mcp_undelivered(r);
    }
    if (is_http_error(c->rc) || (c->rc == KL_E_CANCELLED && c->exec.cancelled)) {
        r->rc = c->rc;
        r->err = c->err;
    } else if (c->rc != KL_OK) {
        put_failure(c);
    } else if (c->is_resource) {
        put_resource(c);
    } else {
        put_tool_result(c);
    }
    kl_mcp__result_deinit(&c->result);
    r->ops->done(r);
}

void kl_mcp_undelivered(struct kl_mcp_request *r) { kl_engine_exec_undelivered(r->engine, &r->call->exec); }

/* ---- the call log ---- */

/* Runs after the call's outcome has been logged. If logging failed or the token's limit on rows read is exceeded, the
 * call fails, so that its rows are not returned. A successful write without rows is always reported as a success,
 * because the agent would otherwise repeat it. */
static void on_call_ended(struct kl_agent_call *logged) {
    struct kl_mcp__call *c = logged->ctx;
    if (logged->rc != KL_OK && c->rc == KL_OK && (!logged->writes || logged->rows_read > 0)) {
        c->rc = logged->rc;
        c->err = logged->err;
    }
    if (c->rc == KL_OK && c->run_method != NULL) {
        c->run_method(c);
    } else {
        send_response(c);
    }
}

void kl_mcp__finish(struct kl_mcp__call *c, enum kl_rc rc) {
    c->rc = rc;
    kl_self_check_reported(rc);
    if (kl_rc_http_status(rc) == 500) {
        struct kl_slice id = c->request->session.request_id;
        kl_log_error("mcp", "request %.*s: %s: %s", KL_FMT(id), kl_rc_name(rc), c->err.msg);
        kl_fail(&c->err, rc, "the server could not run this call (request id %.*s)", KL_FMT(id));
    }
    c->logged.rows_read = rc == KL_OK && !c->is_metadata ? c->result.n_rows : 0;
    c->logged.change = c->exec.change;
    c->logged.is_redirected = rc == KL_E_WRONG_GROUP;
    c->logged.error = KL_SLICE_NONE;
    if (rc != KL_OK) {
        c->logged.error = kl_slice_str(c->err.msg[0] != '\0' ? c->err.msg : kl_rc_name(rc));
    }
    c->logged.done = on_call_ended;
    kl_engine_call_end(c->request->engine, &c->logged);
}

/* Runs after the start of the call has been logged. Runs the tool with a token restricted to the tool's scopes, or
 * finishes the call if it was rejected or has no tool. */
static void on_call_begun(struct kl_agent_call *logged) {
    struct kl_mcp__call *c = logged->ctx;
    if (logged->rc != KL_OK) {
        c->rc = logged->rc;
        c->err = logged->err;
        send_response(c);
    } else if (c->rc != KL_OK) {
        kl_mcp__finish(c, c->rc);
    } else if (c->run_method != NULL) {
        kl_mcp__finish(c, KL_OK);
    } else {
        c->agent = *c->request->session.agent;
        c->agent.scopes &= c->tool->scopes | KL_AGENT_READ;
        c->session = c->request->session;
        c->session.agent = &c->agent;
        c->session.reason = c->args.reason;
        c->tool->run(c);
    }
}

void kl_mcp__begin_call(struct kl_mcp__call *c) {
    const char *member = c->is_resource ? "uri" : "arguments";
    struct kl_slice arguments = c->arguments.ptr != NULL
                                    ? c->arguments
                                    : kl_mcp__member(c->params, c->run_method != NULL ? "notifications" : member);
    arguments = arguments.len > 0 ? arguments : KL_S("{}");
    if (c->rc == KL_OK && arguments.len > KL_CALL_ARGUMENTS_MAX) {
        c->rc = kl_fail(&c->err, KL_E_TOO_LARGE,
            "arguments of %zu bytes exceed the limit of %zu bytes that the call log can record", arguments.len,
            KL_CALL_ARGUMENTS_MAX);
        kl_err_hint(&c->err, "Pass large values in params, or split the work into several calls.");
    }
    c->logged = (struct kl_agent_call){.session = &c->request->session,
        .tool = c->is_resource ? KL_S("resources/read") : kl_utf8_cut(c->name, 64),
        .reason = c->args.reason,
        .arguments = arguments,
        .writes = c->rc == KL_OK && c->tool != NULL && c->tool->need == KL_MCP_WRITES,
        .done = on_call_begun,
        .ctx = c};
    kl_engine_call_begin(c->request->engine, &c->logged);
}

/* ---- statements ---- */

void kl_mcp__mark_result(struct kl_mcp__call *c) {
    c->mark.result = c->result;
    c->mark.n_tables = c->n_tables;
}

enum kl_rc kl_mcp__check_budget(struct kl_mcp__call *c, struct kl_err *err) {
    enum kl_rc rc = kl_steps_spend(0, err);
    if (rc != KL_OK) {
        struct kl_mcp__result *now = &c->result, restored = c->mark.result;
        now->members.len = restored.members.len;
        now->lines.len = restored.lines.len;

        /* The buffers may have been reallocated since the mark. */
        restored.note = now->note;
        restored.members = now->members;
        restored.lines = now->lines;
        *now = restored;
        c->n_tables = c->mark.n_tables;
    }
    return rc;
}

static enum kl_rc begin_rows(struct kl_sink *s, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    struct kl_mcp__call *c = KL_CONTAINER_OF(s, struct kl_mcp__call, sink);
    kl_mcp__mark_result(c);
    return kl_mcp__begin_table(&c->result, ",", cols, n, err);
}

/* Adds a row to the result. If the result is full, returns an error to stop the query; on_executed treats that error as
 * success. */
static enum kl_rc on_row(struct kl_sink *s, const struct kl_val *vals, struct kl_err *err) {
    struct kl_mcp__call *c = KL_CONTAINER_OF(s, struct kl_mcp__call, sink);
    bool fits = kl_mcp__add_row(&c->result, vals);
    KL_TRY(kl_mcp__check_budget(c, err));
    if (!fits) {
        return kl_fail(err, KL_E_TOO_LARGE, "the tool result exceeds its size limit");
    }
    return KL_OK;
}

static void end_rows(struct kl_sink *s, uint64_t n) {}

static void on_message(struct kl_sink *s, uint64_t n, struct kl_slice message) {
    struct kl_mcp__result *a = &KL_CONTAINER_OF(s, struct kl_mcp__call, sink)->result;
    if (a->note.len < 300) {
        kl_mcp__note(a, "%.*s.", KL_FMT(kl_utf8_cut(message, 200)));
    }
}

static enum kl_rc check_caller(struct kl_exec *x) {
    struct kl_mcp__call *c = x->ctx;
    return c->request->ops->check_caller(c->request, &x->err);
}

/* Continues the tool after its statements, or finishes the call with their error. */
static void on_executed(struct kl_exec *x) {
    struct kl_mcp__call *c = x->ctx;
    bool was_stopped = x->rc == KL_E_TOO_LARGE && c->result.has_more && c->sink.row == on_row;
    c->rc = was_stopped ? KL_OK : x->rc;
    c->err = x->err;
    kl_mcp__end_table(&c->result);
    if (c->rc == KL_E_SCOPE) {
        suggest_tool(c);
    }
    if (c->rc == KL_OK) {
        c->executed(c);
    } else {
        kl_mcp__finish(c, c->rc);
    }
}

void kl_mcp__execute(
    struct kl_mcp__call *c, const struct kl_exec_part *parts, size_t n, void (*executed)(struct kl_mcp__call *c)) {
    struct kl_exec *x = &c->exec;
    c->sink = c->sink.row != NULL ? c->sink : (struct kl_sink){begin_rows, on_row, end_rows, on_message};
    c->executed = executed;
    c->started_ms = kl_clock_mono_ms();
    x->session = c->session;
    x->parts = parts;
    x->n_parts = n;
    x->block.read_only = c->tool->need != KL_MCP_WRITES;
    x->forwarded = c->request->forwarded;
    x->sink = &c->sink;
    x->arena = c->request->arena;
    x->charge = c->request->charge;
    x->check_caller = check_caller;
    x->done = on_executed;
    x->ctx = c;
    kl_engine_exec(c->request->engine, x);
}

void kl_mcp__execute_text(struct kl_mcp__call *c, struct kl_buf *sql, const struct kl_val *params, size_t n_params,
    void (*executed)(struct kl_mcp__call *c)) {
    struct kl_exec_part *part = KL_ARENA_NEW(c->request->arena, struct kl_exec_part);
    struct kl_val *vals = KL_ARENA_ARRAY(c->request->arena, struct kl_val, n_params + 1);
    struct kl_slice text = sql->failed ? KL_SLICE_NONE : kl_arena_dup(c->request->arena, kl_buf_view(sql));
    kl_buf_deinit(sql);
    if (part == NULL || vals == NULL || text.ptr == NULL) {
        kl_mcp__finish(c, kl_fail_memory(&c->err));
        return;
    }
    for (size_t i = 0; i < n_params; i++) {
        vals[i] = params[i];
    }
    *part = (struct kl_exec_part){text, vals, n_params};
    kl_mcp__execute(c, part, 1, executed);
}

void kl_mcp__put_table_name(struct kl_slice name, struct kl_buf *out) {
    const char *dot = name.len > 0 ? memchr(name.ptr, '.', name.len) : NULL;
    if (dot != NULL) {
        kl_name_to_sql(kl_slice(name.ptr, (size_t)(dot - name.ptr)), out);
        kl_buf_putc(out, '.');
        name = kl_slice_from(name, (size_t)(dot - name.ptr) + 1);
    }
    kl_name_to_sql(name, out);
}
