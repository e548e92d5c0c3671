/* Defines the tools. One table determines both the output of tools/list and the arguments that tools/call accepts. Can
 * run on any thread.
 *
 * A model reads these descriptions in every conversation, so keep them short. tests/clients/mcp.test.ts checks their
 * token count. */
#include "mcp/internal.h"

#include "base/text.h"
#include "messages/messages.h"

#define NAME_MAX_BYTES 200
#define STATEMENTS_MAX 100

enum kind {
    TEXT,
    CONTENT,   /* a string; any other JSON value is accepted as its JSON text */
    STATEMENT, /* a string that contains exactly one SQL statement */
    PARAMS,
    STATEMENTS,
    VECTOR,
    WHOLE,
};
struct kl_mcp__parameter {
    const char *name; /* the argument name; NULL terminates a parameter list */
    enum kind kind;
    /* offset of the target field in struct kl_mcp__arguments, or in struct kl_exec_part for STATEMENTS */
    size_t offset;
    bool is_required;
    size_t max; /* maximum length in bytes (TEXT, STATEMENT) or maximum value (WHOLE); 0 for no limit */
    const char *description;
};
#define AT(field) offsetof(struct kl_mcp__arguments, field)
#define PARAMETERS(...) ((const struct kl_mcp__parameter[]){__VA_ARGS__, {0}})
#define READ_ONLY_ANNOTATIONS "{\"readOnlyHint\":true}"
#define WRITE_ANNOTATIONS "{\"openWorldHint\":false}"

static const struct kl_mcp__parameter statement_parameters[] = {
    {"sql", STATEMENT, offsetof(struct kl_exec_part, sql), true, 0, NULL}, {"params", PARAMS, 0, false, 0, NULL}, {0}};

/* All tools. Their order is fixed, so that a client's prompt cache stays valid. */
static const struct kl_mcp__tool tools[] = {
    {"schema", KL_AGENT_READ, KL_MCP_READS, kl_mcp__schema,
        "List this user's tables with their columns. With table: its defaults, constraints, indexes and 3 example "
        "rows. Call this first.",
        READ_ONLY_ANNOTATIONS, PARAMETERS({"table", TEXT, AT(table), false, NAME_MAX_BYTES, NULL})},
    {"query", KL_AGENT_READ, KL_MCP_READS, kl_mcp__query,
        "Run one SELECT (PostgreSQL dialect). Private tables hold only this user's rows, so no user filter is needed. "
        "At most 100 rows.",
        READ_ONLY_ANNOTATIONS,
        PARAMETERS({"sql", STATEMENT, AT(statement.sql), true, 0, NULL},
            {"params", PARAMS, AT(statement), false, 0, "Values of $1, $2, ..."})},
    {"search", KL_AGENT_READ, KL_MCP_READS, kl_mcp__search,
        "Search a table by text, embedding or both. Best match first.", READ_ONLY_ANNOTATIONS,
        PARAMETERS({"table", TEXT, AT(table), true, NAME_MAX_BYTES, NULL},
            {"text", CONTENT, AT(text), false, 0, "Words or a question"},
            {"vector", VECTOR, AT(vector), false, 0, NULL},
            {"limit", WHOLE, AT(limit), false, KL_MCP__ROWS_MAX, "Default 10"})},
    {"write", KL_AGENT_WRITE | KL_AGENT_WRITE_SHARED, KL_MCP_WRITES, kl_mcp__write,
        "Run INSERT, UPDATE and DELETE statements as one transaction. RETURNING works. Returns a change_id for undo.",
        WRITE_ANNOTATIONS,
        PARAMETERS({"statements", STATEMENTS, 0, true, 0, NULL},
            {"reason", TEXT, AT(reason), true, KL_REASON_MAX, "One-sentence reason, shown to the user"})},
    {"undo", KL_AGENT_WRITE | KL_AGENT_WRITE_SHARED, KL_MCP_WRITES, kl_mcp__undo,
        "Revert one of your writes. Rows that have changed since are listed and skipped.", WRITE_ANNOTATIONS,
        PARAMETERS({"change_id", TEXT, AT(change_id), true, NAME_MAX_BYTES, NULL})},
    {"watch", KL_AGENT_READ, KL_MCP_WAITS, kl_mcp__watch,
        "Wait until the result of a SELECT changes. Returns the changed rows and a cursor.", READ_ONLY_ANNOTATIONS,
        PARAMETERS({"sql", STATEMENT, AT(statement.sql), true, 0, NULL},
            {"params", PARAMS, AT(statement), false, 0, NULL},
            {"since", TEXT, AT(since), false, NAME_MAX_BYTES,
                "Cursor from the last call, or 0 for all rows. Default: now"},
            {"seconds", WHOLE, AT(seconds), false, KL_MCP__WAIT_MAX_S, "Default 25"})},
    {"define", KL_AGENT_DEFINE, KL_MCP_WRITES, kl_mcp__define,
        "Run one CREATE TABLE, CREATE INDEX, CREATE VIEW or ALTER TABLE ADD COLUMN. A table created WITH (TYPE = "
        "'USER') gives each user private rows. Cannot be undone.",
        WRITE_ANNOTATIONS, PARAMETERS({"sql", STATEMENT, AT(statement.sql), true, 0, NULL})},
    {"topic", KL_AGENT_TOPIC, KL_MCP_WRITES, kl_mcp__topic,
        "Send a message to a topic, receive the next one, or ack a received one by its partition and offset.",
        WRITE_ANNOTATIONS,
        PARAMETERS({"action", TEXT, AT(action), true, NAME_MAX_BYTES, "send, receive or ack"},
            {"topic", TEXT, AT(topic), true, NAME_MAX_BYTES, NULL}, {"value", CONTENT, AT(value), false, 0, NULL},
            {"key", CONTENT, AT(key), false, 0, NULL},
            {"group", TEXT, AT(group), false, NAME_MAX_BYTES, "Consumer group. Default: your name"},
            {"partition", WHOLE, AT(partition), false, 0, NULL}, {"offset", WHOLE, AT(offset), false, 0, NULL})},
};

void kl_mcp__select_tool(struct kl_mcp__call *c, struct kl_slice name) {
    c->tools = tools;
    c->n_tools = KL_LEN(tools);
    for (size_t i = 0; i < KL_LEN(tools); i++) {
        if (kl_slice_eq_str(name, tools[i].name)) {
            c->tool = &tools[i];
        }
    }
}

/* ---- tools/list ---- */

/* Writes the JSON schema of an object. Every value has exactly one type, because some model providers reject a list of
 * types or an array without an item type. Strings are enough for `params`: they take the type that the SQL needs. */
static void put_schema(const struct kl_mcp__parameter *parameters, struct kl_buf *out) {
    static const char *const types[] = {[TEXT] = "\"string\"",
        [CONTENT] = "\"string\"",
        [STATEMENT] = "\"string\"",
        [PARAMS] = "\"array\",\"items\":{\"type\":\"string\"}",
        [STATEMENTS] = "\"array\",\"items\":",
        [VECTOR] = "\"array\",\"items\":{\"type\":\"number\"}",
        [WHOLE] = "\"integer\""};
    kl_buf_puts(out, "{\"type\":\"object\",\"properties\":{");
    for (const struct kl_mcp__parameter *p = parameters; p->name != NULL; p++) {
        kl_buf_printf(out, "%s\"%s\":{\"type\":%s", p > parameters ? "," : "", p->name, types[p->kind]);
        if (p->kind == STATEMENTS) {
            put_schema(statement_parameters, out);
        }
        if (p->kind == WHOLE && p->max > 0) {
            kl_buf_printf(out, ",\"maximum\":%zu", p->max);
        }
        if (p->description != NULL) {
            kl_buf_printf(out, ",\"description\":\"%s\"", p->description);
        }
        kl_buf_putc(out, '}');
    }
    kl_buf_putc(out, '}');
    size_t n = 0;
    for (const struct kl_mcp__parameter *p = parameters; p->name != NULL; p++) {
        if (p->is_required) {
            kl_buf_printf(out, "%s\"%s\"", n++ > 0 ? "," : ",\"required\":[", p->name);
        }
    }
    kl_buf_puts(out, n > 0 ? "]}" : "}");
}

void kl_mcp__put_tools(unsigned scopes, struct kl_buf *out) {
    for (size_t i = 0, n = 0; i < KL_LEN(tools); i++) {
        if (tools[i].scopes & scopes) {
            kl_buf_printf(out,
                "%s{\"name\":\"%s\",\"description\":\"%s\",\"annotations\":%s,\"inputSchema\":", n++ > 0 ? "," : "",
                tools[i].name, tools[i].description, tools[i].annotations);
            put_schema(tools[i].parameters, out);
            kl_buf_putc(out, '}');
        }
    }
}

/* ---- arguments ---- */

static enum kl_rc read_object(
    struct kl_mcp__call *c, const struct kl_mcp__parameter *parameters, struct kl_slice json, void *ret);

/* Replaces a string that contains JSON with that JSON, and a blank string with null. Some clients encode every argument
 * as a string, and some models send "" for an argument that they do not need. Other values are left unchanged. */
static enum kl_rc unwrap_string(struct kl_mcp__call *c, struct kl_slice *json) {
    struct kl_slice text;
    if (kl_json_kind(*json) != KL_JSON_STRING) {
        return KL_OK;
    }
    KL_TRY(kl_json_unquote(*json, c->request->arena, &text, &c->err));
    text = kl_slice_trim(text);
    if (text.len == 0) {
        *json = KL_S("null");
    } else if (kl_json_valid(text)) {
        *json = text;
    }
    return KL_OK;
}

/* Parses an integer. It may be written as a float, such as 5.0, if it is small enough to be exact. */
static bool parse_whole(struct kl_slice json, int64_t *ret) {
    double d;
    if (kl_parse_i64(json, ret)) {
        return true;
    }
    if (!kl_parse_double(json, &d) || !(d > -0x1p53 && d < 0x1p53)) {
        return false;
    }
    *ret = (int64_t)d;
    return (double)*ret == d;
}

/* Validates a string argument and copies it into the arena. Identifiers such as change_id are rejected as JSON numbers,
 * because the client may have rounded them. The exception is the cursor 0. */
static enum kl_rc read_text(
    struct kl_mcp__call *c, const struct kl_mcp__parameter *p, struct kl_slice json, struct kl_slice *ret) {
    struct kl_slice text = json;
    int64_t number;
    if (kl_json_kind(json) == KL_JSON_STRING) {
        KL_TRY(kl_json_unquote(json, c->request->arena, &text, &c->err));
    } else if (parse_whole(json, &number) && number == 0) {
        text = KL_S("0");
    } else if (p->kind != CONTENT) {
        return kl_fail(&c->err, KL_E_INVALID_INPUT, "%s must be a string", p->name);
    }
    if (text.len > 0 && (memchr(text.ptr, '\0', text.len) != NULL || !kl_utf8_valid(text))) {
        return kl_fail(&c->err, KL_E_INVALID_INPUT, "%s must be UTF-8 without \\u0000", p->name);
    }
    if (p->max > 0 && text.len > p->max) {
        return kl_fail(&c->err, KL_E_INVALID_INPUT, "%s exceeds the limit of %zu bytes", p->name, p->max);
    }
    if (p->is_required && kl_slice_trim(text).len == 0) {
        return kl_fail(&c->err, KL_E_INVALID_INPUT, "%s must not be empty", p->name);
    }
    *ret = kl_arena_dup(c->request->arena, text);
    return ret->ptr != NULL ? KL_OK : kl_fail_memory(&c->err);
}

/* Checks that `sql` is exactly one statement, and trims it to that statement. BEGIN is rejected, because it would let
 * the statements of `write` commit in several parts. */
static enum kl_rc check_statement(struct kl_mcp__call *c, struct kl_slice *sql) {
    struct kl_stmt_text *texts;
    struct kl_lexer scan;
    struct kl_tok first;
    size_t n;
    KL_TRY(kl_sql_split(*sql, c->request->arena, &texts, &n, &c->err));
    if (n != 1) {
        return kl_fail(&c->err, KL_E_INVALID_INPUT, "sql must contain exactly one statement, but contains %zu", n);
    }
    kl_sql__scan_init(&scan, texts[0].text);
    kl_sql__scan(&scan, &first);
    if (kl_slice_ieq_str(first.text, "begin") || kl_slice_ieq_str(first.text, "start")) {
        return kl_fail(
            &c->err, KL_E_INVALID_INPUT, "BEGIN and COMMIT are not allowed, because each call is one transaction");
    }
    *sql = texts[0].text;
    return KL_OK;
}

static enum kl_rc read_params(struct kl_mcp__call *c, struct kl_slice json, struct kl_exec_part *ret) {
    struct kl_slice copy =
        kl_arena_dup(c->request->arena, json); /* parse a copy, because the parser modifies its input */
    struct kl_msg_params params = {0};
    KL_TRY_ALLOC(copy.ptr != NULL, &c->err);
    KL_TRY(kl_msg_read_params((char *)copy.ptr, copy.len, c->request->arena, &params, &c->err));
    ret->params = params.vals;
    ret->n_params = params.n;
    return KL_OK;
}

static enum kl_rc read_statement(struct kl_mcp__call *c, struct kl_slice json, struct kl_exec_part *ret) {
    KL_TRY(unwrap_string(c, &json));
    return read_object(c, statement_parameters, json, ret);
}

/* Reads an array of statements, or a single statement, into c->args. */
static enum kl_rc read_statements(struct kl_mcp__call *c, struct kl_slice json) {
    struct kl_mcp__arguments *args = &c->args;
    bool is_array = kl_json_kind(json) == KL_JSON_ARRAY;
    int64_t n = is_array ? kl_json_length(json) : 1;
    struct kl_json_walk walk;
    struct kl_slice key, element;
    if (n < 1 || n > STATEMENTS_MAX) {
        return kl_fail(&c->err, KL_E_INVALID_INPUT, "statements must have 1 to %d elements", STATEMENTS_MAX);
    }
    args->statements = KL_ARENA_ARRAY(c->request->arena, struct kl_exec_part, (size_t)n);
    args->n_statements = 0;
    KL_TRY_ALLOC(args->statements != NULL, &c->err);
    if (!is_array) {
        return read_statement(c, json, &args->statements[args->n_statements++]);
    }
    for (kl_json_walk(&walk, json, false); kl_json_next(&walk, &key, &element);) {
        enum kl_rc rc = read_statement(c, element, &args->statements[args->n_statements++]);
        if (rc != KL_OK) {
            kl_err_prefix(&c->err, "Statement %zu", args->n_statements);
            return rc;
        }
    }
    return KL_OK;
}

static enum kl_rc read_whole(
    struct kl_mcp__call *c, const struct kl_mcp__parameter *p, struct kl_slice json, int64_t *ret) {
    if (!parse_whole(json, ret) || *ret < 0) {
        return kl_fail(&c->err, KL_E_INVALID_INPUT, "%s must be a non-negative integer", p->name);
    }
    if (p->max != 0 && (size_t)*ret > p->max) {
        return kl_fail(&c->err, KL_E_INVALID_INPUT, "%s must be at most %zu", p->name, p->max);
    }
    return KL_OK;
}

/* Validates one non-null argument according to its kind, and stores it in its field `ret`. */
static enum kl_rc read_value(
    struct kl_mcp__call *c, const struct kl_mcp__parameter *p, struct kl_slice json, void *ret) {
    bool is_list = p->kind == PARAMS || p->kind == VECTOR;
    if (is_list && kl_json_kind(json) != KL_JSON_ARRAY) {
        return kl_fail(&c->err, KL_E_INVALID_INPUT, "%s must be an array", p->name);
    }
    switch (p->kind) {
    case TEXT:
    case CONTENT:
        return read_text(c, p, json, ret);
    case STATEMENT:
        KL_TRY(read_text(c, p, json, ret));
        return ((struct kl_slice *)ret)->len > 0 ? check_statement(c, ret) : KL_OK;
    case PARAMS:
        return read_params(c, json, ret);
    case STATEMENTS:
        return read_statements(c, json);
    case VECTOR:
        *(struct kl_slice *)ret = kl_json_length(json) > 0 ? json : KL_SLICE_NONE;
        return KL_OK;
    case WHOLE:
        return read_whole(c, p, json, ret);
    }
    return KL_E_INTERNAL;
}

static enum kl_rc hint_parameters(struct kl_mcp__call *c, const struct kl_mcp__parameter *parameters) {
    char storage[sizeof c->err.hint];
    struct kl_buf names = kl_buf_on(storage, sizeof storage);
    for (const struct kl_mcp__parameter *p = parameters; p->name != NULL; p++) {
        kl_buf_printf(&names, "%s%s%s", p > parameters ? ", " : "", p->name, p->is_required ? "" : "?");
    }
    kl_err_hint(&c->err, "Expected arguments: {%.*s}.", KL_FMT(kl_buf_view(&names)));
    return KL_E_INVALID_INPUT;
}

/* Reads a JSON object of arguments into the struct `ret`. An unknown argument is an error, because the agent would
 * otherwise assume that it had an effect. A null counts as an absent argument. */
static enum kl_rc read_object(
    struct kl_mcp__call *c, const struct kl_mcp__parameter *parameters, struct kl_slice json, void *ret) {
    struct kl_json_walk walk;
    struct kl_slice key, value;
    unsigned present = 0;
    if (!kl_json_walk(&walk, json, true)) {
        kl_fail(&c->err, KL_E_INVALID_INPUT, "expected a JSON object");
        return hint_parameters(c, parameters);
    }
    while (kl_json_next(&walk, &key, &value)) {
        const struct kl_mcp__parameter *p = parameters;
        while (p->name != NULL && !kl_mcp__is(key, p->name)) {
            p++;
        }
        if (p->name == NULL) {
            kl_fail(&c->err, KL_E_INVALID_INPUT, "unknown argument %.*s", KL_FMT(kl_utf8_cut(key, 64)));
            return hint_parameters(c, parameters);
        }
        if (p->kind != TEXT && p->kind != CONTENT && p->kind != STATEMENT) {
            KL_TRY(unwrap_string(c, &value));
        }
        if (kl_json_kind(value) != KL_JSON_NULL) {
            KL_TRY(read_value(c, p, value, (char *)ret + p->offset));
            present |= 1u << (p - parameters);
        }
    }
    for (const struct kl_mcp__parameter *p = parameters; p->name != NULL; p++) {
        if (p->is_required && !(present & 1u << (p - parameters))) {
            kl_fail(&c->err, KL_E_INVALID_INPUT, "%s is missing", p->name);
            return hint_parameters(c, parameters);
        }
    }
    return KL_OK;
}

enum kl_rc kl_mcp__read_arguments(struct kl_mcp__call *c, struct kl_slice json) {
    c->args = (struct kl_mcp__arguments){.limit = -1, .seconds = -1, .partition = -1, .offset = -1};
    KL_TRY(unwrap_string(c, &json));
    bool is_absent = json.len == 0 || kl_json_kind(json) == KL_JSON_NULL;
    return read_object(c, c->tool->parameters, is_absent ? KL_S("{}") : json, &c->args);
}
