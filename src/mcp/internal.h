/* Shared inside mcp/. The functions stand by file, from the ground up: a file calls only those above it.
 *
 * A call belongs to its loop. While the engine runs its statements, the thread that feeds the sink owns the answer. */
#ifndef KL_MCP_INTERNAL_H
#define KL_MCP_INTERNAL_H

#include "base/json.h"
#include "engine/agents/calls.h"
#include "mcp/mcp.h"
#include "sql/sql.h"

#include <pthread.h>

#define KL_MCP__ROWS_MAX 100    /* of one answer */
#define KL_MCP__COLUMNS_MAX 200 /* of one result */
#define KL_MCP__WAIT_MAX_S 50   /* clients give up after a minute */
#define KL_MCP__TICK_MS 250     /* between two looks at the token of a request that waits */
#define KL_MCP__URI_PREFIX "kalam://live/"

enum kl_mcp__error { /* of JSON-RPC */
    KL_MCP__PARSE_ERROR = -32700,
    KL_MCP__INVALID_REQUEST = -32600,
    KL_MCP__NO_METHOD = -32601,
    KL_MCP__INVALID_PARAMS = -32602,
    KL_MCP__INTERNAL_ERROR = -32603,
    KL_MCP__NO_RESOURCE = -32002, /* before 2026-07-28 */
    KL_MCP__HEADER_MISMATCH = -32020,
    KL_MCP__NO_VERSION = -32022,
};

struct kl_mcp {
    struct kl_engine *engine;
    struct kl_live *live;
    pthread_mutex_t lock;
    struct kl_map waiting; /* guarded by lock: by user, the number of requests that hold live queries */
};

/* The arguments of all tools. Texts are from the arena, and empty when absent; numbers are -1 then. */
struct kl_mcp__arguments {
    struct kl_slice table, text, vector, reason, change_id, since, action, topic, group, key, value, name;
    int64_t limit, seconds, partition, offset;
    struct kl_exec_part statement; /* sql and params */
    struct kl_exec_part *statements;
    size_t n_statements;
};

/* A result in the making: once as members of structuredContent, once as lines of the text. */
struct kl_mcp__answer {
    struct kl_buf note;    /* our own words */
    struct kl_buf members; /* each with a comma in front */
    struct kl_buf lines;   /* of data */
    size_t bytes;          /* that the data takes in both forms */
    size_t n_cols, n_rows; /* rows: of all tables */
    size_t cell_max;       /* bytes of a value; 0: as many as fit */
    bool in_table, is_first;
    bool more, cut; /* a row was left out; a value was shortened */
    bool bytes_as_text;
};

struct kl_mcp__call;
struct kl_mcp__tool {
    const char *name;
    unsigned scopes; /* the token needs one of them. Its statements have only these, and KL_AGENT_READ */
    enum kl_mcp_need need;
    void (*run)(struct kl_mcp__call *c); /* ends in kl_mcp__finish */
    const char *description, *annotations;
    const struct kl_mcp__parameter *parameters;
};

struct kl_mcp__call {
    struct kl_mcp_request *r;
    struct kl_slice id, params; /* JSON */
    bool is_modern;             /* revision 2026-07-28 */
    void (*start)(struct kl_mcp__call *c);
    void (*run_method)(struct kl_mcp__call *c); /* of a logged method that is not a tool, or NULL */
    struct kl_slice name;                       /* of the tool, the resource or that method */
    const struct kl_mcp__tool *tool;            /* NULL: there is none of that name */
    const struct kl_mcp__tool *tools;           /* all tools, so that an error can name the right one */
    size_t n_tools;
    bool is_resource;
    bool is_described; /* its rows describe tables, and do not count as read */
    struct kl_mcp__arguments args;
    struct kl_agent agent;     /* the token, narrowed to the tool's scopes */
    struct kl_session session; /* with that agent */
    struct kl_agent_call logged;
    struct kl_mcp__answer answer;
    enum kl_rc rc;
    struct kl_err err;
    /* statements */
    struct kl_exec exec;
    struct kl_sink sink;
    void (*executed)(struct kl_mcp__call *c);
    int64_t started_ms;
    uint64_t rows_undone, rows_skipped;
    size_t n_tables;
    /* live queries */
    struct kl_live_client *client;
    struct kl_delayed tick;
    void *waiter; /* the state of watch.c or resources.c, for the tick */
};

static inline struct kl_slice kl_mcp__member(struct kl_slice json, const char *name) {
    return json.len > 0 ? kl_json_member(json, kl_slice_str(name)) : KL_SLICE_NONE;
}
static inline bool kl_mcp__is(struct kl_slice json, const char *text) {
    return json.len > 0 && kl_json_string_is(json, kl_slice_str(text));
}
static inline enum kl_rc kl_mcp__no_memory(struct kl_err *err) {
    return kl_fail(err, KL_E_TOO_LARGE, "The request is larger than its memory");
}

/* ==== rpc.c: the envelope ==== */
#define KL_MCP__SERVER_INFO "{\"name\":\"kalamdb\",\"title\":\"KalamDB\",\"version\":\"" KL_VERSION "\"}"
/* Between the two the caller writes at least one member. ttl_ms: how long a client may keep it; -1: no such result. */
void kl_mcp__begin_result(struct kl_mcp__call *c);
void kl_mcp__end_result(struct kl_mcp__call *c, int ttl_ms);
/* data: JSON, or empty. */
void kl_mcp__put_error(
    struct kl_mcp__call *c, int status, enum kl_mcp__error code, const char *message, struct kl_slice data);

/* ==== answer.c: results within their limits ==== */
void kl_mcp__answer_deinit(struct kl_mcp__answer *a);
void kl_mcp__answer_clear(struct kl_mcp__answer *a);
void kl_mcp__note(struct kl_mcp__answer *a, const char *fmt, ...) KL_PRINTF(2, 3); /* one more sentence */
/* Writes `before`, then "columns" and the beginning of "rows". KL_E_TOO_LARGE: nothing was written. */
enum kl_rc kl_mcp__begin_table(
    struct kl_mcp__answer *a, const char *before, const struct kl_sink_col *cols, size_t n, struct kl_err *err);
bool kl_mcp__add_row(struct kl_mcp__answer *a, const struct kl_val *vals); /* false: the answer is full */
void kl_mcp__end_table(struct kl_mcp__answer *a);                          /* if one is open */
/* A member that is a list of texts, of at most `room` bytes. Lines end in a NUL. False: some were left out. */
bool kl_mcp__add_lines(struct kl_mcp__answer *a, const char *name, struct kl_slice lines, size_t room);
void kl_mcp__put_structured(const struct kl_mcp__answer *a, struct kl_buf *out);
void kl_mcp__put_text(const struct kl_mcp__answer *a, struct kl_buf *out);

/* ==== call.c: a call from its row in system.calls to its answer ==== */
void kl_mcp__begin_call(struct kl_mcp__call *c);
void kl_mcp__finish(struct kl_mcp__call *c, enum kl_rc rc); /* an error stands in c->err */
/* Runs statements into c->sink, which by default makes one table of the rows that fit. Then `executed`; an
 * error ends the call instead. */
void kl_mcp__execute(
    struct kl_mcp__call *c, const struct kl_exec_part *parts, size_t n, void (*executed)(struct kl_mcp__call *c));
/* The same for one statement that was put together in `sql`, which is freed. The parameters are copied. */
void kl_mcp__execute_text(struct kl_mcp__call *c, struct kl_buf *sql, const struct kl_val *params, size_t n_params,
    void (*executed)(struct kl_mcp__call *c));
/* A name as an agent wrote it, "notes" or "app.notes", in quotes for SQL. */
void kl_mcp__put_table_name(struct kl_slice name, struct kl_buf *out);

/* ==== statements.c: the tools that run the agent's SQL; topics ==== */
void kl_mcp__query(struct kl_mcp__call *c);
void kl_mcp__write(struct kl_mcp__call *c);
void kl_mcp__undo(struct kl_mcp__call *c);
void kl_mcp__define(struct kl_mcp__call *c);
void kl_mcp__topic(struct kl_mcp__call *c);

/* ==== tables.c: the tools that know the catalog ==== */
bool kl_mcp__is_listed(const struct kl_session *s, const struct kl_table *t);
void kl_mcp__schema(struct kl_mcp__call *c);
void kl_mcp__search(struct kl_mcp__call *c);

/* ==== watch.c: waiting for a live query ==== */
/* Makes c->client, and counts it for its user. KL_E_RATE_LIMIT. */
enum kl_rc kl_mcp__open_client(struct kl_mcp__call *c, void *ctx, void (*ready)(void *ctx));
void kl_mcp__close_client(struct kl_mcp__call *c); /* and takes back c->tick */
/* Binds it with the rights of the token. The plan is counted. */
enum kl_rc kl_mcp__check_live(
    struct kl_mcp__call *c, const struct kl_exec_part *query, struct kl_plan **ret, struct kl_err *err);
enum kl_rc kl_mcp__check_waiting(struct kl_mcp__call *c); /* the client and its token are still there */
/* A member that stands before the rows of a message, which may be megabytes and are not read. */
struct kl_slice kl_mcp__leading_member(struct kl_slice message, const char *name);
void kl_mcp__watch(struct kl_mcp__call *c);

/* ==== resources.c: tables and views as resources ==== */
/* ret_sql: the query of its rows, from the arena. */
enum kl_rc kl_mcp__read_uri(
    struct kl_mcp__call *c, struct kl_slice uri, struct kl_slice *ret_sql, struct kl_slice *ret_since);
void kl_mcp__list_resources(struct kl_mcp__call *c);
void kl_mcp__listen(struct kl_mcp__call *c);

/* ==== tools.c: which tools there are, and their arguments ==== */
/* Sets c->tools, and sets c->tool if a tool has this name. */
void kl_mcp__select_tool(struct kl_mcp__call *c, struct kl_slice name);
void kl_mcp__put_tools(unsigned scopes, struct kl_buf *out); /* as elements of a list */
enum kl_rc kl_mcp__read_arguments(struct kl_mcp__call *c, struct kl_slice json);

#endif
