/* Internal declarations of pgwire/. Functions are grouped by file, lowest layer first: a file calls only the files
 * listed before it. They run on the session's thread, and report errors in s->rc.
 *
 * Asynchronous work is written as a chain of steps (continuations). A function pushes the step that should run next
 * with kl_pgwire__push_step, and then starts an operation, which may push steps of its own. session.c pops and runs the
 * newest step whenever the session is not waiting and its output buffer is not full. A step finds the result of the
 * preceding operation in s->rc. */
#ifndef KL_PGWIRE_INTERNAL_H
#define KL_PGWIRE_INTERNAL_H

#include "pgwire/pgwire.h"
#include "sql/command/session_syntax.h"
#include "sql/lex/lex.h"
#include "sql/settings/settings.h"

/* limit of an arena that holds a message together with its converted parameters */
#define KL_PGWIRE__ARENA_BYTES(message_bytes) KL_MAX((size_t)64 << 20, 4 * (message_bytes))
#define KL_PGWIRE__OUTPUT_BYTES ((size_t)64 << 10) /* the session pauses while this many bytes of output are unsent */
#define KL_PGWIRE__REPORTED 13                     /* number of settings that are reported with ParameterStatus */

typedef void kl_pgwire__step(struct kl_pgwire *s);
struct kl_pgwire__command;

/* The location of one statement within the SQL text that the client sent. */
struct kl_pgwire__text {
    struct kl_slice sent, sql; /* the client's whole text, and the statement within it (empty if there is none) */
    /* handler if the session runs the statement itself, as for SET or BEGIN; NULL if the engine runs it */
    const struct kl_pgwire__command *command;
};

/* A prepared statement. It is reference-counted, so that portals can use it after it has been closed. */
struct kl_pgwire__statement {
    unsigned refs;
    struct kl_arena arena; /* holds the name, text and description until they are moved to `packed` */
    struct kl_buf packed;  /* compact copy of the name, text and description of a named statement */
    struct kl_slice name;
    struct kl_pgwire__text text;
    struct kl_description description;
    bool is_described;
    struct kl_time_settings time; /* the settings when the statement was prepared */
    /* the catalog version and kl_pgwire.changes at the time the statement was last described */
    uint64_t catalog_version, changes;
};

/* The cursor state of a portal: the options from DECLARE and the position after the last FETCH. */
struct kl_pgwire__cursor {
    bool is_declared, binary, no_scroll, with_hold;
    int64_t position;
};

/* The user whose rows a result holds. It is recorded only for a temporary file that was read as another user. */
struct kl_pgwire__origin {
    bool is_recorded;
    int64_t started_ns;            /* start of the statement (kl_clock_mono_ns) */
    char user[KL_USER_ID_MAX + 1]; /* empty for all users */
};

/* A statement with bound parameter values and, once it has run, its result. */
struct kl_pgwire__portal {
    struct kl_arena arena;
    struct kl_slice name;
    struct kl_pgwire__statement *statement; /* the prepared statement; NULL if the portal was not created by Bind */
    struct kl_pgwire__text text;
    const struct kl_val *params;
    size_t n_params;
    bool has_run;
    struct kl_pgwire_result result;
    struct kl_pgwire__origin origin;
    uint64_t sent;   /* number of rows that have been sent or skipped */
    uint64_t serial; /* value of kl_pgwire.serial when the portal was opened */
    struct kl_pgwire__cursor cursor;
    void *state; /* private state that the running command keeps between its asynchronous steps */
};

struct kl_pgwire__savepoint {
    struct kl_pgwire__savepoint *below;
    size_t settings; /* mark of the settings (kl_settings_mark) to restore on ROLLBACK TO */
    uint64_t serial; /* value of kl_pgwire.serial when the savepoint was created */
    bool read_only;  /* the access mode to restore on RELEASE */
    char name[];
};

enum kl_pgwire__block { KL_PGWIRE__IDLE = 'I', KL_PGWIRE__BEGUN = 'T', KL_PGWIRE__FAILED = 'E' };
struct kl_pgwire__transaction {
    /* The state of the transaction block. While it is IDLE, the statements of one Query message, or all statements up
     * to the next Sync, form an implicit transaction. */
    enum kl_pgwire__block block;
    bool has_error;      /* an error has occurred, so an implicit transaction must roll back */
    bool has_run;        /* a statement has run, so the isolation level can no longer change */
    bool read_committed; /* whether the isolation level is READ COMMITTED; valid if has_run is set */
    char id[40];         /* the engine's transaction id; empty until a statement opens a transaction there */
    struct kl_pgwire__savepoint *savepoints;
    uint64_t serial;    /* value of kl_pgwire.serial when the previous transaction ended */
    int64_t started_us; /* start time of the transaction, which now() returns; 0 if it has not started */
};

/* Cached, parsed values of the settings that every statement needs. */
struct kl_pgwire__current {
    uint64_t version;
    struct kl_arena arena;
    struct kl_slice role; /* the user that SET ROLE or kalam.as_user has chosen; empty if there is none */
    bool has_set_role;    /* `role` is from SET ROLE */
    uint64_t names;       /* hash of the settings that affect result columns, such as search_path */
    struct kl_slice *path;
    size_t n_path;
    bool read_committed, read_only, notices, warnings, creates_users;
    int64_t statement_timeout_ms, lock_timeout_ms, idle_ms, idle_in_transaction_ms;
};

enum kl_pgwire__phase {
    KL_PGWIRE__START,
    KL_PGWIRE__SCRAM_FIRST,
    KL_PGWIRE__SCRAM_FINAL,
    KL_PGWIRE__PASSWORD,
    KL_PGWIRE__READY,
    KL_PGWIRE__ENDING, /* the session is closing, but must first finish a pending operation or roll back */
    KL_PGWIRE__CLOSED,
};

/* Converts values for the current message. It may run on another thread, so it must not write output, push steps or
 * call the session's owner. */
typedef enum kl_rc kl_pgwire__conversion(struct kl_pgwire *s);

struct kl_pgwire {
    struct kl_pgwire_options options;
    enum kl_pgwire__phase phase;
    kl_pgwire__step *steps[12];
    size_t n_steps;
    bool is_waiting, is_running;
    /* the next step waits for a SUBSCRIBE or LISTEN message, and must not be retried in this kl_pgwire_run call */
    bool is_paused;
    unsigned requests; /* number of requests made in the current kl_pgwire_run call, which yields at a limit */
    /* Input and output buffers */
    struct kl_buf in, out;
    size_t in_at, in_needed;    /* offset of the next message in `in`, and the bytes needed to complete that message */
    size_t in_streamed;         /* bytes of a message that are still to be consumed as they arrive */
    bool streams_copy;          /* those bytes are CopyData; otherwise, they are discarded */
    size_t out_at, out_flushed; /* offsets in `out`: end of the sent bytes, and end of the flushed bytes */
    struct kl_slice unsent;   /* rest of the last message in `out`, borrowed from a portal; see kl_pgwire__put_large */
    int64_t blocked_since_ns; /* time at which the client stopped accepting output, or 0 if it accepts output */
    int64_t blocked_ns;       /* total length of the earlier such periods */
    struct kl_charge in_charge;
    /* memory accounting for the output buffer; charging never fails, because the buffer is bounded and errors must
     * still be sent */
    struct kl_charge out_charge;
    /* memory accounting for everything except the input and output buffers; owned by the engine while it runs a
     * request */
    struct kl_charge charge;
    /* Identity of the client */
    struct kl_pgwire__startup *startup;
    struct kl_connection connection;
    struct kl_session caller;
    struct kl_activity activity;
    _Atomic bool terminated; /* see struct kl_activity */
    char request_id[16];
    /* Settings */
    struct kl_pgwire__current current;
    /* settings version and value hashes as last reported to the client */
    uint64_t reported_version, reported[KL_PGWIRE__REPORTED];
    /* Prepared statements and portals. The unnamed ones are not in the maps. */
    struct kl_map statements, portals;
    struct kl_pgwire__statement *unnamed_statement;
    struct kl_pgwire__portal *unnamed_portal, *spare_portal;
    bool has_origins; /* a portal's origin has been recorded at some time */
    uint64_t changes; /* incremented when a session-local change may affect name resolution */
    struct kl_pgwire__transaction transaction;
    uint64_t serial; /* incremented for each portal and lock, so that a rollback can identify newer ones */
    struct kl_pgwire__locks *locks; /* advisory locks; NULL until the session first requests one */
    struct kl_pgwire__portal *live; /* the portal of the running SUBSCRIBE, or NULL */
    /* maps each LISTEN channel to the role (see kl_pgwire__listener) that the session had at the LISTEN */
    struct kl_map channels;
    /* State of the message that is being processed */
    struct kl_pgwire__copy_in *copy_in; /* state of the running COPY FROM STDIN, or NULL */
    bool reads_copy;                    /* pending steps are suspended until the next CopyData message arrives */
    bool is_granted;                    /* whether the last advisory lock or unlock call succeeded */
    char error_context[192];            /* context of the current error, such as a COPY line; empty if there is none */
    bool skip_until_sync;               /* an error occurred, so messages are discarded until the next Sync */
    bool is_last;                       /* the current statement is the last one of its implicit transaction */
    struct kl_pgwire__text text;        /* the statement that error positions refer to */
    struct kl_pgwire__statement *statement; /* the statement that is being described; holds a reference */
    struct kl_pgwire__portal *portal;       /* the portal that is currently running */
    struct kl_pgwire__portal *helper;       /* portal for an internal query that the current command runs */
    struct kl_slice bind;                   /* the unparsed values of a Bind message or an EXECUTE statement */
    uint64_t rows_left, rows_sent; /* rows that the current Execute may still send, and rows that it has sent */
    struct kl_slice savepoint;     /* the savepoint name in the current statement; stored in the portal's arena */
    struct {
        struct kl_arena arena;
        struct kl_slice sent;
        struct kl_stmt_text *list;
        size_t n, i;
    } query;
    struct {
        kl_pgwire__conversion *run;
        int64_t deadline_ns;
    } conversion;          /* the work of kl_pgwire_convert */
    enum kl_rc rc;         /* result of the last operation; the error details are in request.request.err */
    const char *sqlstate;  /* SQLSTATE of the current error; NULL to derive it from the error itself */
    struct kl_arena arena; /* memory of the current engine request */
    struct kl_pgwire_request request;
};

/* Returns the session's error object, which holds the details of s->rc. */
static inline struct kl_err *kl_pgwire__err(struct kl_pgwire *s) { return &s->request.request.err; }

/* ==== step.c ==== */
/* Pushes a step, which is a continuation that the session runs later. Steps run in reverse order of pushing. */
void kl_pgwire__push_step(struct kl_pgwire *s, kl_pgwire__step *step);
/* Suspends the session until kl_pgwire__resume is called. */
void kl_pgwire__wait(struct kl_pgwire *s);
/* Resumes a suspended session. The caller must not access the session afterward, because it may have been freed. */
void kl_pgwire__resume(struct kl_pgwire *s);
/* Records an error with the given SQLSTATE and message. Sets s->rc and returns it. */
kl_failure kl_pgwire__fail(struct kl_pgwire *s, const char *sqlstate, const char *fmt, ...) KL_PRINTF(3, 4);
/* Fails with SQLSTATE 0A000 because the result columns of a statement differ from its description. */
enum kl_rc kl_pgwire__columns_changed(struct kl_err *err);
/* Records the error of kl_fail_memory, or that of the session's charge. Sets s->rc and returns it. */
kl_failure kl_pgwire__no_memory(struct kl_pgwire *s);

/* ==== message.c: writing backend messages and reading the fields of frontend messages ==== */
/* Starts a message of the given type. Returns the offset of its length field, for kl_pgwire__end_message. */
size_t kl_pgwire__begin_message(struct kl_buf *out, char type);
/* Completes a message by filling in its length field at offset `at`. */
void kl_pgwire__end_message(struct kl_buf *out, size_t at);
/* Appends a NUL-terminated string. If `text` contains a NUL, it is truncated there. */
void kl_pgwire__put_string(struct kl_buf *out, struct kl_slice text);
void kl_pgwire__put_empty(struct kl_pgwire *s, char type); /* Writes a message that has no body. */
/* Sends complete messages of any size, in chunks as the client reads them. The caller must push a step (a continuation)
 * and write nothing else until that step runs. The bytes must stay valid until then. */
void kl_pgwire__put_large(struct kl_pgwire *s, struct kl_slice messages);
/* Writes a RowDescription message. `binary` has one flag per column, or is NULL if all columns use the text format. */
void kl_pgwire__put_columns(struct kl_pgwire *s, const struct kl_sink_col *cols, size_t n, const bool *binary);
/* Writes a CommandComplete message with the given command tag. */
void kl_pgwire__put_complete(struct kl_pgwire *s, const char *tag);
/* Writes the current error as an ErrorResponse, flushes it, and resets s->rc to KL_OK. */
void kl_pgwire__put_error(struct kl_pgwire *s, const char *severity);
/* Writes a NoticeResponse, unless client_min_messages suppresses notices. */
void kl_pgwire__put_notice(struct kl_pgwire *s, struct kl_slice message);
/* Writes a NoticeResponse for each notice of a request that client_min_messages allows. `list` may be NULL. */
void kl_pgwire__put_notices(struct kl_pgwire *s, const struct kl_notices *list);
/* Marks all buffered output as ready to be sent. */
static inline void kl_pgwire__flush(struct kl_pgwire *s) { s->out_flushed = s->out.len; }
/* Reads a NUL-terminated string. If there is no terminator, marks the reader as failed and returns an empty string. */
struct kl_slice kl_pgwire__read_string(struct kl_reader *r);
/* Reads a length-prefixed field. Returns a slice with a NULL pointer for SQL NULL. */
struct kl_slice kl_pgwire__read_field(struct kl_reader *r);
/* Fails with SQLSTATE 08P01 if the message was truncated or has unread bytes. */
enum kl_rc kl_pgwire__read_end(struct kl_pgwire *s, const struct kl_reader *r);

/* ==== rows.c: the rows of a result. A function with an `err` may wait for the disk ==== */
/* Initializes empty rows, which never have more than max_bytes in memory. `space` may be NULL. */
void kl_pgwire__rows_init(
    struct kl_pgwire_rows *r, size_t max_bytes, struct kl_charge *charge, struct kl_temp_space *space);
/* Removes all rows, but keeps the window's memory. */
void kl_pgwire__rows_clear(struct kl_pgwire_rows *r);
/* Frees the rows. */
void kl_pgwire__rows_deinit(struct kl_pgwire_rows *r);
/* Returns whether the next kl_pgwire__rows_make_space writes to the file. */
bool kl_pgwire__rows_are_full(const struct kl_pgwire_rows *r);
/* Moves a full window to the file. The caller then appends messages to r->window, and calls kl_pgwire__rows_added. */
enum kl_rc kl_pgwire__rows_make_space(struct kl_pgwire_rows *r, struct kl_err *err);
/* Counts `n` appended rows. Fails if the window could not grow. */
enum kl_rc kl_pgwire__rows_added(struct kl_pgwire_rows *r, uint64_t n, struct kl_err *err);
/* Moves all rows, of which there must be at least one, to r->aside. */
void kl_pgwire__rows_set_aside(struct kl_pgwire_rows *r);
/* Appends the next row of r->aside, which is freed after its last row. */
enum kl_rc kl_pgwire__rows_restore(struct kl_pgwire_rows *r, struct kl_err *err);
/* Returns whether a row is in the window. */
static inline bool kl_pgwire__rows_has(const struct kl_pgwire_rows *r, uint64_t row) {
    return row >= r->first && row < r->end;
}
/* Brings a row into the window if it is not there. No row may be appended afterward. */
enum kl_rc kl_pgwire__rows_load(struct kl_pgwire_rows *r, uint64_t row, struct kl_err *err);
/* Returns the DataRow message of a row in the window. */
struct kl_slice kl_pgwire__rows_get(struct kl_pgwire_rows *r, uint64_t row);

/* ==== result.c ==== */
/* Initializes an empty result that allocates from `arena`. r->rows is cleared and reused. */
void kl_pgwire__result_init(struct kl_pgwire_result *r, struct kl_arena *arena);

/* ==== settings.c: the settings that affect the session ==== */
/* Returns the cached settings, after refreshing them if any setting has changed. */
const struct kl_pgwire__current *kl_pgwire__current(struct kl_pgwire *s);
/* Returns the namespace in which unqualified names are resolved, according to search_path. */
struct kl_slice kl_pgwire__namespace(struct kl_pgwire *s);
/* Writes a ParameterStatus message for each reported setting that has changed. */
void kl_pgwire__report_settings(struct kl_pgwire *s);

/* ==== convert.c ==== */
/* Returns true if converting `bytes` bytes of a statement's parameters can take too long for the session's thread. */
bool kl_pgwire__has_slow_param(const struct kl_description *d, size_t bytes);
/* Returns true if converting `bytes` bytes of rows with these columns can take too long for the session's thread. */
bool kl_pgwire__has_slow_column(const struct kl_sink_col *cols, size_t n, size_t bytes);
/* Runs a conversion or a disk access, on another thread if `is_slow` is set. The next step finds its result in s->rc.
 * This must be the last call of the current step. */
void kl_pgwire__convert(struct kl_pgwire *s, bool is_slow, kl_pgwire__conversion *convert);
/* The statement timeout of a command that formats rows after its query, as COPY TO and FETCH do. It does not advance
 * while the session waits for the client to read. */
struct kl_pgwire__timeout {
    int64_t end_ns; /* the deadline minus kl_pgwire.blocked_ns, or 0 for none */
};
/* Returns a timeout that starts now. */
struct kl_pgwire__timeout kl_pgwire__start_timeout(struct kl_pgwire *s);
/* Sets s->rc if the timeout has expired, unless it already holds an error. Returns s->rc. */
enum kl_rc kl_pgwire__check_timeout(struct kl_pgwire *s, struct kl_pgwire__timeout t);
/* Works like kl_pgwire__convert, but under a running timeout instead of a new one. */
void kl_pgwire__convert_within(
    struct kl_pgwire *s, struct kl_pgwire__timeout t, bool is_slow, kl_pgwire__conversion *convert);

/* ==== portal.c: prepared statements and portals. Functions that return NULL also set s->rc ==== */
/* Creates a statement with copies of `name` and `sent`, and one reference. It cannot be found by name until
 * kl_pgwire__statement_add is called. Returns NULL on error. */
struct kl_pgwire__statement *kl_pgwire__statement_new(struct kl_pgwire *s, struct kl_slice name, struct kl_slice sent);
/* Returns the prepared statement with this name without adding a reference, or NULL if it does not exist. */
struct kl_pgwire__statement *kl_pgwire__statement_find(struct kl_pgwire *s, struct kl_slice name);
/* Creates a portal and registers it under `name`. An empty name replaces the unnamed portal. Returns NULL on error. */
struct kl_pgwire__portal *kl_pgwire__portal_open(struct kl_pgwire *s, struct kl_slice name);
/* Returns the portal with this name, or NULL if it does not exist. */
struct kl_pgwire__portal *kl_pgwire__portal_find(struct kl_pgwire *s, struct kl_slice name);
/* Registers the statement under its name, and takes over the caller's reference. */
void kl_pgwire__statement_add(struct kl_pgwire *s, struct kl_pgwire__statement *st);
/* Releases a reference, and frees the statement if it was the last one. Accepts NULL. */
void kl_pgwire__statement_unref(struct kl_pgwire__statement *st);
/* Closes the prepared statement with this name, if it exists. */
void kl_pgwire__statement_close(struct kl_pgwire *s, struct kl_slice name);
void kl_pgwire__statements_close(struct kl_pgwire *s); /* Closes all named prepared statements. */
void kl_pgwire__portal_close(
    struct kl_pgwire *s, struct kl_slice name);     /* Closes the portal with this name, if it exists. */
void kl_pgwire__portals_close(struct kl_pgwire *s); /* Closes all portals except s->portal. */
/* Closes the portals that were opened after kl_pgwire.serial had the value `serial`, except s->portal. */
void kl_pgwire__portals_close_since(struct kl_pgwire *s, uint64_t serial);
void kl_pgwire__portals_close_unheld(
    struct kl_pgwire *s); /* Closes all portals except s->portal and cursors declared WITH HOLD. */
/* Ends the running SUBSCRIBE if it belongs to portal `p`. */
void kl_pgwire__end_live(struct kl_pgwire *s, const struct kl_pgwire__portal *p);
/* Creates a portal that is not registered under any name. The caller owns it. */
struct kl_pgwire__portal *kl_pgwire__portal_new(struct kl_pgwire *s);
/* Frees a portal that is not registered, and ends its SUBSCRIBE if it has one. Accepts NULL. */
void kl_pgwire__portal_free(struct kl_pgwire *s, struct kl_pgwire__portal *p);

/* ==== request.c: requests to the engine. A function that submits one must be the last call of its step ==== */
/* Executes the portal's statement in the session's transaction. The result is written to p->result. */
void kl_pgwire__exec(struct kl_pgwire *s, struct kl_pgwire__portal *p);
/* Requests the parameter and column types of st->text from the engine. If the statement was described before and its
 * columns have changed, fails with SQLSTATE 0A000. */
void kl_pgwire__describe(struct kl_pgwire *s, struct kl_pgwire__statement *st);
/* Returns whether the statement's result columns may have changed since it was last described. */
bool kl_pgwire__is_stale(struct kl_pgwire *s, const struct kl_pgwire__statement *st);
/* Fails if a change of the time zone may have changed the value of a literal since the statement was prepared. */
enum kl_rc kl_pgwire__check_zone(struct kl_pgwire *s, const struct kl_pgwire__statement *st);
/* Executes a copy of `sql` in a new helper portal, s->helper. */
void kl_pgwire__exec_helper(struct kl_pgwire *s, struct kl_slice sql);
/* Rolls the engine's transaction back to a savepoint, without changing the session's own state. */
void kl_pgwire__roll_back_engine_to(struct kl_pgwire *s, struct kl_slice savepoint);
/* Checks that the session may act as its current role. With kalam.create_users, creates that user if necessary. */
void kl_pgwire__check_role(struct kl_pgwire *s);
void kl_pgwire__end_engine_transaction(
    struct kl_pgwire *s, bool commit); /* Commits or rolls back the engine's transaction. */

/* ==== locks.c: advisory locks. These functions may push steps; only kl_pgwire__lock can fail ==== */
/* Acquires a session-level or transaction-level lock, optionally waiting for it. The outcome is stored in
 * s->is_granted. */
void kl_pgwire__lock(struct kl_pgwire *s, struct kl_advisory_lock lock, bool waits, bool for_transaction);
/* Releases one session-level acquisition of the lock. Returns false if the session does not hold it. */
bool kl_pgwire__unlock(struct kl_pgwire *s, struct kl_advisory_lock lock);
/* Releases all session-level locks. */
void kl_pgwire__unlock_session(struct kl_pgwire *s);
/* Releases the transaction-level locks that were acquired after kl_pgwire.serial had the value `serial`. */
void kl_pgwire__unlock_since(struct kl_pgwire *s, uint64_t serial);
/* Releases all locks when the session ends. */
void kl_pgwire__unlock_at_end(struct kl_pgwire *s);
/* Frees the session's lock state without releasing the locks. Accepts NULL. */
void kl_pgwire__locks_free(struct kl_pgwire__locks *k);

/* ==== transaction.c ==== */
/* Commits the current transaction, whether explicit or implicit. May push steps. */
void kl_pgwire__commit(struct kl_pgwire *s);
/* Rolls back the current transaction, whether explicit or implicit. May push steps, and leaves s->rc at KL_OK. */
void kl_pgwire__roll_back(struct kl_pgwire *s);
/* Frees the savepoints that are newer than `until`, or all savepoints if it is NULL. */
void kl_pgwire__drop_savepoints(struct kl_pgwire *s, const struct kl_pgwire__savepoint *until);
/* Sends the error in s->rc to the client, and marks the transaction as failed. */
void kl_pgwire__report_error(struct kl_pgwire *s);
/* Fails, and sets s->rc, if the transaction has already run a statement and can no longer change this setting to this
 * value. */
enum kl_rc kl_pgwire__check_mode(struct kl_pgwire *s, struct kl_slice name, struct kl_slice value);
/* Applies the transaction modes that a statement specifies. Sets s->rc on failure. */
enum kl_rc kl_pgwire__set_modes(struct kl_pgwire *s, const struct kl_session_statement *modes);
/* Returns the start time of the transaction. The first call in a transaction reads the clock. */
int64_t kl_pgwire__transaction_start(struct kl_pgwire *s);
/* Shows the session as active in pg_stat_activity, with `sql` as its query. */
void kl_pgwire__set_active(struct kl_pgwire *s, struct kl_slice sql);
/* Ends the implicit transaction, if there is one, and then sends ReadyForQuery. */
void kl_pgwire__ready(struct kl_pgwire *s);

/* ==== parser.c: parsing the statements that the session runs itself ==== */
struct kl_pgwire__parser {
    struct kl_pgwire *session;
    struct kl_lexer scan;
    struct kl_tok tok; /* the lookahead token, which has not been consumed yet */
};
/* Initializes the parser over `sql`, which is borrowed, and reads the first token. */
void kl_pgwire__parser_init(struct kl_pgwire__parser *w, struct kl_pgwire *s, struct kl_slice sql);
/* Returns the whole text of the parser. */
static inline struct kl_slice kl_pgwire__sql(const struct kl_pgwire__parser *w) {
    return kl_slice(w->scan.start, (size_t)(w->scan.end - w->scan.start));
}
/* Parses that text with kl_sql_parse_session_statement, and stores the result code in the session. */
enum kl_rc kl_pgwire__parse_session(
    struct kl_pgwire__parser *w, struct kl_arena *arena, struct kl_session_statement *ret);
/* Consumes the lookahead token and reads the next one. */
void kl_pgwire__advance(struct kl_pgwire__parser *w);
/* Consumes the space-separated keywords and returns true if all of them match. Otherwise consumes nothing. */
bool kl_pgwire__accept_words(struct kl_pgwire__parser *w, const char *words);
/* Consumes the next token and returns true if it is the given punctuation or operator character. */
bool kl_pgwire__accept_char(struct kl_pgwire__parser *w, char sign);
/* Parses a quoted or unquoted identifier, allocating from `arena` as needed. Any other token is a syntax error. */
enum kl_rc kl_pgwire__parse_name(struct kl_pgwire__parser *w, struct kl_arena *arena, struct kl_slice *ret);
/* Reports a syntax error unless the parser is at the end of the statement. */
enum kl_rc kl_pgwire__expect_end(struct kl_pgwire__parser *w);
/* Records a syntax error at the lookahead token, and returns s->rc. */
kl_failure kl_pgwire__syntax_error(struct kl_pgwire__parser *w);
/* Checks that the client's text is valid UTF-8, and splits it into statements. The list may be empty. */
enum kl_rc kl_pgwire__split(
    struct kl_pgwire *s, struct kl_slice sent, struct kl_arena *arena, struct kl_stmt_text **ret, size_t *ret_n);

/* ==== nested_query.c: helpers for commands that contain a query ==== */
/* Consumes and returns the text before the first character of `signs` that is outside parentheses and brackets. That
 * character is not consumed. It is a syntax error if the character is missing or the text is empty. */
enum kl_rc kl_pgwire__parse_until(struct kl_pgwire__parser *w, const char *signs, struct kl_slice *ret);
/* Parses a string literal and returns its value, allocating from `arena` as needed. */
enum kl_rc kl_pgwire__parse_string(struct kl_pgwire__parser *w, struct kl_arena *arena, struct kl_slice *ret);
/* Returns the statement text from the lookahead token to the end, without consuming it. */
struct kl_slice kl_pgwire__rest(const struct kl_pgwire__parser *w);
/* Returns whether the lookahead token starts a query: SELECT, WITH, VALUES, TABLE or a parenthesis. */
bool kl_pgwire__is_query(const struct kl_pgwire__parser *w);
/* Appends `name` as a double-quoted SQL identifier. */
void kl_pgwire__put_name(struct kl_buf *out, struct kl_slice name);
/* Copies the contents of `text` into the arena and frees the buffer. Fails if either has run out of memory. */
enum kl_rc kl_pgwire__save_text(struct kl_pgwire *s, struct kl_buf *text, struct kl_arena *arena, struct kl_slice *ret);
/* Replaces s->helper with a new portal, which borrows `sql` and `params`, and returns it. */
struct kl_pgwire__portal *kl_pgwire__inner_portal(
    struct kl_pgwire *s, struct kl_slice sql, const struct kl_val *params, size_t n_params);
/* Executes a command's inner query in the session's transaction, and maps error positions to the client's text. */
void kl_pgwire__exec_inner(struct kl_pgwire *s, struct kl_pgwire__portal *p);
/* Describes a command's inner query `sql` into st->description, and maps error positions to the client's text. */
void kl_pgwire__describe_inner(struct kl_pgwire *s, struct kl_pgwire__statement *st, struct kl_slice sql);
/* Positions the reader at the first field of a DataRow message, for use with kl_pgwire__read_field. */
void kl_pgwire__read_row(struct kl_reader *r, struct kl_slice row);
/* Appends the body of a DataRow message to `out`, converting the text fields flagged in `binary` to the binary format.
 * `binary` may be NULL. Resets s->arena. */
enum kl_rc kl_pgwire__put_fields(struct kl_pgwire *s, const struct kl_pgwire_result *from, struct kl_slice row,
    const bool *binary, struct kl_buf *out);
/* Returns an array of `n` flags that are all true, or NULL if the arena is out of memory. */
const bool *kl_pgwire__all_binary(struct kl_arena *arena, size_t n);
/* Returns whether the statement has failed or was canceled. If so, s->rc holds the error. */
bool kl_pgwire__has_stopped(struct kl_pgwire *s);

/* ==== events.c and channels.c: live queries and topics ==== */
/* Starts the SUBSCRIBE statement of portal `p`, which becomes s->live. */
void kl_pgwire__subscribe(struct kl_pgwire *s, struct kl_pgwire__portal *p);
/* Replaces the rows of the SUBSCRIBE portal s->live, which must all have been sent, with the rows of the subscription's
 * next message. If there is none, the session pauses before its next step. */
void kl_pgwire__more_rows(struct kl_pgwire *s, struct kl_pgwire__portal *p);
/* Returns an opaque, non-NULL value that identifies the session's current role. */
void *kl_pgwire__listener(struct kl_pgwire *s);
/* Ends the channels that were started for another user than the current one, with a warning. Those of the account that
 * logged in remain. */
void kl_pgwire__end_foreign_channels(struct kl_pgwire *s);
/* Starts listening on a channel. `channel` must be in the arena of s->portal. */
void kl_pgwire__listen(struct kl_pgwire *s, struct kl_slice *channel);
/* Stops listening on a channel, or on all channels if channel.ptr is NULL. */
void kl_pgwire__unlisten(struct kl_pgwire *s, struct kl_slice channel);
/* Sends the notifications of one queued message. Returns false if there is none, or if the session is not idle. */
bool kl_pgwire__send_notifications(struct kl_pgwire *s);

/* ==== copy_in.c; the other COPY functions are declared in copy.h ==== */
/* Handles a frontend message that arrives during COPY FROM STDIN, while s->reads_copy is set. */
void kl_pgwire__copy_message(struct kl_pgwire *s, char type, struct kl_reader *body);
/* Frees the state of the running COPY FROM STDIN, if there is one. */
void kl_pgwire__copy_in_free(struct kl_pgwire *s);

/* ==== command_*.c: statements that the session runs itself. The parser is positioned after the leading keywords
 * ==== */
struct kl_pgwire__command {
    const char *words; /* the keywords that the statement starts with, separated by spaces */
    /* Runs the command, and sets p->result or s->rc. May push steps. The command tag defaults to `tag`. */
    void (*run)(struct kl_pgwire__parser *w, struct kl_pgwire__portal *p);
    const char *tag;
    /* Returns false if the engine should run the statement instead. If NULL, the command always matches. */
    bool (*matches)(struct kl_pgwire__parser *w);
    /* Describes the result columns, allocating from the arena. NULL if the command returns no rows. */
    enum kl_rc (*describe)(struct kl_pgwire__parser *w, struct kl_arena *arena, struct kl_description *ret);
    /* Returns the inner query that determines the statement's parameter types. NULL if the command uses no
     * parameters. */
    enum kl_rc (*query)(struct kl_pgwire__parser *w, struct kl_arena *arena, struct kl_slice *ret);
    bool allowed_when_failed; /* the command is allowed in a failed transaction block */
};
typedef void kl_pgwire__run_command(struct kl_pgwire__parser *w, struct kl_pgwire__portal *p);
kl_pgwire__run_command kl_pgwire__run_transaction, kl_pgwire__run_set, kl_pgwire__run_show, kl_pgwire__run_discard;
kl_pgwire__run_command kl_pgwire__run_database;
/* Returns whether the session runs this SET statement, which it does for all but SET CONSTRAINTS. */
bool kl_pgwire__is_set(struct kl_pgwire__parser *w);
/* Returns whether this SHOW statement refers to settings, as opposed to a listing such as SHOW TABLES. */
bool kl_pgwire__is_show(struct kl_pgwire__parser *w);
/* Parses a SHOW statement and describes its result columns. */
enum kl_rc kl_pgwire__describe_show(struct kl_pgwire__parser *w, struct kl_arena *arena, struct kl_description *ret);
kl_pgwire__run_command kl_pgwire__run_prepare, kl_pgwire__run_execute, kl_pgwire__run_deallocate;
/* Returns whether this EXECUTE statement runs a prepared statement, as opposed to EXECUTE AS. */
bool kl_pgwire__is_execute(struct kl_pgwire__parser *w);
/* Describes the result columns of the prepared statement that EXECUTE names, if that statement exists. */
enum kl_rc kl_pgwire__describe_execute(struct kl_pgwire__parser *w, struct kl_arena *arena, struct kl_description *ret);
typedef enum kl_rc kl_pgwire__describe_command(
    struct kl_pgwire__parser *w, struct kl_arena *arena, struct kl_description *ret);
typedef enum kl_rc kl_pgwire__find_query(struct kl_pgwire__parser *w, struct kl_arena *arena, struct kl_slice *ret);
kl_pgwire__run_command kl_pgwire__run_declare, kl_pgwire__run_fetch, kl_pgwire__run_move, kl_pgwire__run_close,
    kl_pgwire__run_copy, kl_pgwire__run_listen, kl_pgwire__run_unlisten, kl_pgwire__run_notify,
    kl_pgwire__run_subscribe, kl_pgwire__run_call;
kl_pgwire__describe_command kl_pgwire__describe_fetch, kl_pgwire__describe_subscribe, kl_pgwire__describe_call;
kl_pgwire__find_query kl_pgwire__query_of_declare, kl_pgwire__query_of_copy, kl_pgwire__query_of_subscribe,
    kl_pgwire__query_of_call;
/* Returns whether this query calls an advisory lock function. */
bool kl_pgwire__is_call(struct kl_pgwire__parser *w);

/* ==== command.c: dispatching a statement to the session or the engine ==== */
/* Returns the handler for `sql` if the session runs the statement itself, or NULL if the engine runs it. */
const struct kl_pgwire__command *kl_pgwire__command_of(struct kl_pgwire *s, struct kl_slice sql);
/* Fails with SQLSTATE 25P02 if the transaction block has failed and the statement is not allowed in that state. */
enum kl_rc kl_pgwire__check_failed(struct kl_pgwire *s, const struct kl_pgwire__text *text);
/* Describes the parameters and columns of a statement, whether the session or the engine runs it. May push steps. */
void kl_pgwire__describe_any(struct kl_pgwire *s, struct kl_pgwire__statement *st);
/* Runs the statement of portal `p`, which must be s->portal. May push steps. */
void kl_pgwire__run(struct kl_pgwire *s, struct kl_pgwire__portal *p);
/* Sends at most s->rows_left rows of s->portal, followed by CommandComplete or PortalSuspended. Can be used as a
 * step. */
void kl_pgwire__send_rows(struct kl_pgwire *s);

/* ==== query.c, extended.c: handlers of frontend messages. The message body is valid only during the call ==== */
typedef void kl_pgwire__message_handler(struct kl_pgwire *s, struct kl_reader *body);
kl_pgwire__message_handler kl_pgwire__query;
kl_pgwire__message_handler kl_pgwire__parse, kl_pgwire__bind, kl_pgwire__describe_message, kl_pgwire__execute,
    kl_pgwire__close;

/* ==== startup.c: connection startup and authentication ==== */
kl_pgwire__message_handler kl_pgwire__start, kl_pgwire__authenticate;
/* Frees the startup state, and wipes the SCRAM keys in it. Accepts NULL. */
void kl_pgwire__startup_free(struct kl_pgwire__startup *u);

#endif
