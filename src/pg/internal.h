/* Shared inside pg/. The functions stand by file, from the ground up: a file calls only those above it.
 *
 * Work that may have to wait is a chain of steps. A function pushes the step that shall follow (kl_wire__then) and
 * calls what it needs, which may push steps of its own. session.c takes the newest step whenever the session does not
 * wait and its client has read enough. A step finds the outcome of what came before it in s->rc. */
#ifndef KL_PG_INTERNAL_H
#define KL_PG_INTERNAL_H

#include "pg/pg.h"
#include "sql/lex/lex.h"
#include "sql/settings/settings.h"

#define KL_WIRE__OUTPUT_BYTES ((size_t)64 << 10) /* unsent, past which the session stands still */
#define KL_WIRE__REPORTED 13                     /* settings */
#define KL_WIRE__COLUMNS_CHANGED "cached plan must not change result type"

typedef void kl_wire__step(struct kl_pg *s);
struct kl_wire__command;

/* One statement inside the text that the client has sent. */
struct kl_wire__text {
    struct kl_slice sent, sql;              /* sql is empty when there is no statement */
    const struct kl_wire__command *command; /* NULL: it is the engine's */
};

/* A prepared statement. Portals keep it alive after its name is gone. */
struct kl_wire__statement {
    unsigned refs;
    struct kl_arena arena; /* has its texts and description, until it gets a name */
    struct kl_buf packed;  /* has them then */
    struct kl_slice name;
    struct kl_wire__text text;
    struct kl_description description;
    bool is_described;
    uint64_t catalog_version, changes; /* when it was described last; changes: as in struct kl_pg */
};

/* What DECLARE has said of a portal, and where FETCH has left it. */
struct kl_wire__cursor {
    bool binary, no_scroll, holds;
    int64_t position, n_rows;
    uint32_t *offsets; /* of some of its rows; NULL: they are not counted yet */
};

/* A statement with its values, and then with its result. */
struct kl_wire__portal {
    struct kl_arena arena;
    struct kl_slice name;
    struct kl_wire__statement *statement; /* NULL: of a simple Query */
    struct kl_wire__text text;
    const struct kl_val *params;
    size_t n_params;
    bool has_run;
    struct kl_pg_result result;
    size_t sent;     /* bytes of result.rows */
    uint64_t serial; /* when it was opened */
    struct kl_wire__cursor cursor;
    void *state; /* of its command, from one step to the next */
};

struct kl_wire__savepoint {
    struct kl_wire__savepoint *below;
    size_t settings; /* their mark */
    uint64_t serial; /* the session's, when it was set */
    char name[];
};

enum kl_wire__block { KL_WIRE__IDLE = 'I', KL_WIRE__BEGUN = 'T', KL_WIRE__FAILED = 'E' };
struct kl_wire__transaction {
    enum kl_wire__block block; /* IDLE: statements until the next Sync, or of one Query, are an implicit transaction */
    bool spoiled;              /* the implicit one has had an error */
    bool has_run;              /* a statement: its isolation level is fixed */
    bool read_committed;       /* since then */
    char id[40];               /* the engine's; empty: no statement has needed one yet */
    struct kl_wire__savepoint *savepoints;
    uint64_t serial;    /* the session's, when the one before ended */
    int64_t started_us; /* the value of now(); 0: it has not started */
};

/* What every statement needs of the settings. */
struct kl_wire__current {
    uint64_t version;
    struct kl_arena arena;
    struct kl_slice role; /* empty: the user's own */
    uint64_t names;       /* a hash of role and search_path */
    struct kl_slice *path;
    size_t n_path;
    bool read_committed, read_only, notices, warnings;
    int64_t statement_timeout_ms, lock_timeout_ms, idle_ms, idle_in_transaction_ms;
};

enum kl_wire__phase {
    KL_WIRE__START,
    KL_WIRE__SCRAM_FIRST,
    KL_WIRE__SCRAM_FINAL,
    KL_WIRE__PASSWORD,
    KL_WIRE__READY,
    KL_WIRE__ENDING, /* it still waits, or has a transaction */
    KL_WIRE__OVER,
};

struct kl_pg {
    struct kl_pg_options o;
    enum kl_wire__phase phase;
    kl_wire__step *steps[12];
    size_t n_steps;
    bool waits, runs;
    bool pauses;       /* the next step looks for messages of a feed, and has found none: not again in this run */
    unsigned requests; /* in this turn */
    /* bytes */
    struct kl_buf in, out;
    size_t in_at, in_needed; /* where the next message begins; its length, when it is not whole yet */
    size_t out_at, out_due;  /* sent up to; to be sent up to */
    struct kl_slice unsent;  /* rest of the last message in `out`, borrowed from a portal; see kl_wire__put_large */
    struct kl_charge in_charge;
    struct kl_charge out_charge; /* never refuses, because `out` is bounded and errors must still be sent */
    struct kl_charge charge;     /* of all else; the engine's while it has a request */
    /* who it is */
    struct kl_wire__startup *startup;
    struct kl_connection connection;
    struct kl_session who;
    struct kl_activity activity;
    char request_id[16];
    /* settings */
    struct kl_wire__current current;
    uint64_t reported_version, reported[KL_WIRE__REPORTED]; /* hashes of the values that the client knows */
    /* statements and portals; those without a name are not in the maps */
    struct kl_map statements, portals;
    struct kl_wire__statement *unnamed_statement;
    struct kl_wire__portal *unnamed_portal, *spare_portal;
    uint64_t changes; /* rises when names may have come to mean something else to this session alone */
    struct kl_wire__transaction transaction;
    uint64_t serial;              /* rises with each portal and lock, so that a rollback can tell which are newer */
    struct kl_wire__locks *locks; /* NULL: it has never asked for one */
    struct kl_wire__portal *live; /* whose rows are those of a SUBSCRIBE, and do not end; or NULL */
    struct kl_map channels;       /* that it listens on -> kl_wire__listener at that time */
    /* the message under way */
    struct kl_wire__copy_in *copy_in;     /* or NULL */
    bool reads_copy;                      /* its steps wait for the next CopyData */
    bool is_granted;                      /* the lock that it has asked for */
    char where[192];                      /* the error has happened; empty: in the statement as a whole */
    bool skips;                           /* everything up to Sync, after an error */
    bool is_last;                         /* no other statement follows in the implicit transaction */
    struct kl_wire__text text;            /* that an error is about */
    struct kl_wire__statement *statement; /* that is being described; counted */
    struct kl_wire__portal *portal;       /* that runs */
    struct kl_wire__portal *helper;       /* of a query that a command runs for itself */
    struct kl_slice bind;                 /* what is left of a Bind; in the portal's arena */
    uint64_t rows_left, rows_sent;        /* of an Execute */
    struct kl_slice savepoint;            /* that the statement names; in the same arena */
    struct {
        struct kl_arena arena;
        struct kl_slice sent;
        struct kl_stmt_text *list;
        size_t n, i;
    } query;
    enum kl_rc rc;         /* with request.x.err */
    const char *sqlstate;  /* NULL: the error tells */
    struct kl_arena arena; /* of the request */
    struct kl_pg_request request;
};

static inline struct kl_err *kl_wire__err(struct kl_pg *s) { return &s->request.x.err; }

/* ==== step.c ==== */
void kl_wire__then(struct kl_pg *s, kl_wire__step *step);
/* The next step waits for kl_wire__resume. Nothing of the session may be touched after that call: it may be gone. */
void kl_wire__wait(struct kl_pg *s);
void kl_wire__resume(struct kl_pg *s);
/* Sets s->rc, and returns it. */
enum kl_rc kl_wire__fail(struct kl_pg *s, const char *sqlstate, const char *fmt, ...) KL_PRINTF(3, 4);
enum kl_rc kl_wire__no_memory(struct kl_pg *s);

/* ==== message.c: what the server says, and the fields of what it is told ==== */
size_t kl_wire__begin(struct kl_buf *out, char type); /* returns what kl_wire__finish needs */
void kl_wire__finish(struct kl_buf *out, size_t at);
void kl_wire__put_string(struct kl_buf *out, struct kl_slice text);
void kl_wire__put_empty(struct kl_pg *s, char type); /* a message without a body */
/* Sends whole messages of any size, in pieces as the client reads them. The caller must push a step, and write nothing
 * else until it runs; the bytes must stay valid until then. */
void kl_wire__put_large(struct kl_pg *s, struct kl_slice messages);
void kl_wire__put_columns(struct kl_pg *s, const struct kl_sink_col *cols, size_t n, const bool *binary);
void kl_wire__put_complete(struct kl_pg *s, const char *tag);
void kl_wire__put_error(struct kl_pg *s, const char *severity); /* s->rc, which is KL_OK again afterwards */
void kl_wire__put_notice(struct kl_pg *s, struct kl_slice message);
static inline void kl_wire__flush(struct kl_pg *s) { s->out_due = s->out.len; }
struct kl_slice kl_wire__read_string(struct kl_reader *r);
struct kl_slice kl_wire__read_field(struct kl_reader *r);                 /* with its length in front; ptr NULL: NULL */
enum kl_rc kl_wire__read_end(struct kl_pg *s, const struct kl_reader *r); /* 08P01 unless all was there, and no more */

/* ==== result.c ==== */
void kl_wire__result_init(struct kl_pg_result *r, struct kl_arena *arena); /* keeps r->rows */

/* ==== settings.c: what the settings mean to a session ==== */
const struct kl_wire__current *kl_wire__current(struct kl_pg *s);
struct kl_slice kl_wire__namespace(struct kl_pg *s); /* of unqualified names */
void kl_wire__report_settings(struct kl_pg *s);      /* ParameterStatus for those that have changed */

/* ==== portal.c: statements and portals, by name ==== */
/* These return NULL with s->rc set. A new statement has no name until it is added; a new portal has its own at once. */
struct kl_wire__statement *kl_wire__statement_new(struct kl_pg *s, struct kl_slice name, struct kl_slice sent);
struct kl_wire__statement *kl_wire__statement_find(struct kl_pg *s, struct kl_slice name);
struct kl_wire__portal *kl_wire__portal_open(struct kl_pg *s, struct kl_slice name);
struct kl_wire__portal *kl_wire__portal_find(struct kl_pg *s, struct kl_slice name);
void kl_wire__statement_add(struct kl_pg *s, struct kl_wire__statement *st); /* takes the reference */
void kl_wire__statement_unref(struct kl_wire__statement *st);                /* accepts NULL */
void kl_wire__statement_close(struct kl_pg *s, struct kl_slice name);        /* one that is not there is fine */
void kl_wire__statements_close(struct kl_pg *s);                             /* all that have a name */
void kl_wire__portal_close(struct kl_pg *s, struct kl_slice name);           /* the same */
void kl_wire__portals_close(struct kl_pg *s);                                /* all but s->portal */
void kl_wire__portals_close_since(struct kl_pg *s, uint64_t serial);         /* of those, the ones opened after it */
void kl_wire__portals_end(struct kl_pg *s);                                  /* of those, all but cursors WITH HOLD */
void kl_wire__end_live(struct kl_pg *s, const struct kl_wire__portal *p);    /* its SUBSCRIBE, if it has one */
/* One that no name finds. */
struct kl_wire__portal *kl_wire__portal_new(struct kl_pg *s);
void kl_wire__portal_free(struct kl_pg *s, struct kl_wire__portal *p); /* accepts NULL */

/* ==== request.c: statements for the engine; each is a step's last call ==== */
void kl_wire__exec(struct kl_pg *s, struct kl_wire__portal *p);
/* Describes st->text. Of one that was described before: 0A000 when its columns have changed. */
void kl_wire__describe(struct kl_pg *s, struct kl_wire__statement *st);
bool kl_wire__is_stale(struct kl_pg *s, const struct kl_wire__statement *st);
/* Runs `sql`, which is copied, in a new s->helper. */
void kl_wire__exec_helper(struct kl_pg *s, struct kl_slice sql);
void kl_wire__exec_end(struct kl_pg *s, bool commit); /* COMMIT or ROLLBACK of the engine's transaction */

/* ==== locks.c: advisory locks. All may push steps; only the first can fail ==== */
void kl_wire__lock(struct kl_pg *s, struct kl_advisory_lock lock, bool waits, bool for_transaction); /* is_granted */
bool kl_wire__unlock(struct kl_pg *s, struct kl_advisory_lock lock); /* false: the session does not hold it */
void kl_wire__unlock_session(struct kl_pg *s);
void kl_wire__unlock_since(struct kl_pg *s, uint64_t serial); /* those of the transaction */
void kl_wire__unlock_at_end(struct kl_pg *s);
void kl_wire__locks_free(struct kl_wire__locks *k); /* accepts NULL */

/* ==== transaction.c ==== */
/* Ends the transaction, whichever it is. A rollback leaves s->rc at KL_OK. */
void kl_wire__commit(struct kl_pg *s);
void kl_wire__roll_back(struct kl_pg *s);
void kl_wire__drop_savepoints(struct kl_pg *s, const struct kl_wire__savepoint *until);
void kl_wire__report_error(struct kl_pg *s); /* s->rc goes to the client, and the transaction has failed */
/* Fails, and sets s->rc, if it is too late in the transaction to change this setting to this value. */
enum kl_rc kl_wire__check_mode(struct kl_pg *s, struct kl_slice name, struct kl_slice value);
/* Returns the start time of the transaction. The first call in a transaction reads the clock. */
int64_t kl_wire__transaction_start(struct kl_pg *s);
void kl_wire__set_active(struct kl_pg *s, struct kl_slice sql);
void kl_wire__ready(struct kl_pg *s); /* ends an implicit transaction, then says ReadyForQuery */

/* ==== words.c: reading the statements that a session runs itself ==== */
struct kl_wire__words {
    struct kl_pg *s;
    struct kl_lexer scan;
    struct kl_tok tok; /* the next one */
};
void kl_wire__words_init(struct kl_wire__words *w, struct kl_pg *s, struct kl_slice sql);
void kl_wire__advance(struct kl_wire__words *w);
bool kl_wire__take(struct kl_wire__words *w, const char *words); /* all of them, or none */
bool kl_wire__take_sign(struct kl_wire__words *w, char sign);
enum kl_rc kl_wire__take_name(struct kl_wire__words *w, struct kl_arena *arena, struct kl_slice *ret);
enum kl_rc kl_wire__need_end(struct kl_wire__words *w);
enum kl_rc kl_wire__syntax_error(struct kl_wire__words *w);
/* The statements of a text that the client has sent; there may be none. */
enum kl_rc kl_wire__split(
    struct kl_pg *s, struct kl_slice sent, struct kl_arena *arena, struct kl_stmt_text **ret, size_t *ret_n);

/* ==== inner.c: commands with a query inside ==== */
/* The text before the first of `signs` that stands in no parentheses. That sign is not taken. */
enum kl_rc kl_wire__take_until(struct kl_wire__words *w, const char *signs, struct kl_slice *ret);
enum kl_rc kl_wire__take_string(struct kl_wire__words *w, struct kl_arena *arena, struct kl_slice *ret);
struct kl_slice kl_wire__rest(const struct kl_wire__words *w);
bool kl_wire__is_query(const struct kl_wire__words *w);
void kl_wire__put_name(struct kl_buf *out, struct kl_slice name); /* in quotes */
/* Moves the text into the arena. */
enum kl_rc kl_wire__keep_text(struct kl_pg *s, struct kl_buf *text, struct kl_arena *arena, struct kl_slice *ret);
/* A new s->helper, which borrows its text and values. */
struct kl_wire__portal *kl_wire__inner_portal(
    struct kl_pg *s, struct kl_slice sql, const struct kl_val *params, size_t n_params);
void kl_wire__exec_inner(struct kl_pg *s, struct kl_wire__portal *p); /* in the session's transaction */
void kl_wire__describe_inner(struct kl_pg *s, struct kl_wire__statement *st, struct kl_slice sql);
struct kl_slice kl_wire__row_at(const struct kl_pg_result *r, size_t offset); /* a DataRow */
void kl_wire__read_row(struct kl_reader *r, struct kl_slice row);             /* for kl_wire__read_field */
/* The body of a DataRow again, with those fields in binary that `binary` names, unless it is NULL. Resets s->arena. */
enum kl_rc kl_wire__put_fields(
    struct kl_pg *s, const struct kl_pg_result *from, struct kl_slice row, const bool *binary, struct kl_buf *out);
const bool *kl_wire__all_binary(struct kl_arena *arena, size_t n); /* NULL: no memory */
bool kl_wire__has_stopped(struct kl_pg *s); /* by an error or a cancel request; s->rc says which */

/* ==== events.c: live queries and topics ==== */
#define KL_WIRE__CHANNEL_HINT                                                                                          \
    "A channel is a table, a query, or for service accounts a topic: LISTEN \"app.todos\", "                           \
    "LISTEN \"SELECT * FROM app.todos WHERE done\"."
void kl_wire__subscribe(struct kl_pg *s, struct kl_wire__portal *p); /* which becomes s->live */
/* In place of the rows of s->live, which are all sent. Without any, the session pauses before its next step. */
void kl_wire__more_rows(struct kl_pg *s, struct kl_wire__portal *p);
void *kl_wire__listener(struct kl_pg *s);                         /* stands for the current role; never NULL */
void kl_wire__listen(struct kl_pg *s, struct kl_slice *channel);  /* which is in the arena of s->portal */
void kl_wire__unlisten(struct kl_pg *s, struct kl_slice channel); /* ptr NULL: all */
bool kl_wire__send_notifications(struct kl_pg *s);                /* false: there are none, or it is not idle */

/* ==== copy_in.c; the rest of COPY is in copy.h ==== */
void kl_wire__copy_message(struct kl_pg *s, char type, struct kl_reader *body); /* while s->reads_copy */
void kl_wire__copy_in_free(struct kl_pg *s);

/* ==== command_*.c: statements that a session runs itself. Functions get the words behind the first ones ==== */
struct kl_wire__command {
    const char *words; /* that it begins with */
    /* Sets p->result, or s->rc; may push steps. The tag is the one below until it writes another. */
    void (*run)(struct kl_wire__words *w, struct kl_wire__portal *p);
    const char *tag;
    bool (*matches)(struct kl_wire__words *w); /* false: the statement is the engine's; NULL: it always matches */
    /* Sets the columns, from the arena. NULL: it has no rows. */
    enum kl_rc (*describe)(struct kl_wire__words *w, struct kl_arena *arena, struct kl_description *ret);
    /* The query whose parameters are the statement's. NULL: it has no use for any. */
    enum kl_rc (*query)(struct kl_wire__words *w, struct kl_arena *arena, struct kl_slice *ret);
    bool ends_failed; /* it runs in a transaction that has failed */
};
typedef void kl_wire__run_command(struct kl_wire__words *w, struct kl_wire__portal *p);
kl_wire__run_command kl_wire__run_begin, kl_wire__run_commit, kl_wire__run_rollback, kl_wire__run_savepoint,
    kl_wire__run_release, kl_wire__run_set_transaction, kl_wire__run_set_characteristics;
kl_wire__run_command kl_wire__run_set, kl_wire__run_reset, kl_wire__run_show, kl_wire__run_discard;
bool kl_wire__is_set(struct kl_wire__words *w);
bool kl_wire__is_show(struct kl_wire__words *w);
enum kl_rc kl_wire__describe_show(struct kl_wire__words *w, struct kl_arena *arena, struct kl_description *ret);
kl_wire__run_command kl_wire__run_prepare, kl_wire__run_execute, kl_wire__run_deallocate;
bool kl_wire__is_execute(struct kl_wire__words *w);
enum kl_rc kl_wire__describe_execute(struct kl_wire__words *w, struct kl_arena *arena, struct kl_description *ret);
typedef enum kl_rc kl_wire__describe_command(
    struct kl_wire__words *w, struct kl_arena *arena, struct kl_description *ret);
typedef enum kl_rc kl_wire__find_query(struct kl_wire__words *w, struct kl_arena *arena, struct kl_slice *ret);
kl_wire__run_command kl_wire__run_declare, kl_wire__run_fetch, kl_wire__run_move, kl_wire__run_close, kl_wire__run_copy,
    kl_wire__run_listen, kl_wire__run_unlisten, kl_wire__run_notify, kl_wire__run_subscribe, kl_wire__run_call;
kl_wire__describe_command kl_wire__describe_fetch, kl_wire__describe_subscribe, kl_wire__describe_call;
kl_wire__find_query kl_wire__query_of_declare, kl_wire__query_of_copy, kl_wire__query_of_subscribe,
    kl_wire__query_of_call;
bool kl_wire__is_copy(struct kl_wire__words *w);
bool kl_wire__is_call(struct kl_wire__words *w);
void kl_wire__notify(struct kl_pg *s, struct kl_slice channel, struct kl_slice payload); /* which stay while it runs */

/* ==== command.c: who runs a statement ==== */
const struct kl_wire__command *kl_wire__command_of(struct kl_pg *s, struct kl_slice sql);
enum kl_rc kl_wire__check_failed(struct kl_pg *s, const struct kl_wire__text *text); /* 25P02 */
void kl_wire__describe_any(struct kl_pg *s, struct kl_wire__statement *st);
void kl_wire__run(struct kl_pg *s, struct kl_wire__portal *p); /* which is s->portal */
/* Sends at most s->rows_left rows of s->portal, and then its end. A step. */
void kl_wire__send_rows(struct kl_pg *s);

/* ==== query.c, extended.c: the client's messages. A body is gone after the call ==== */
typedef void kl_wire__take_message(struct kl_pg *s, struct kl_reader *body);
kl_wire__take_message kl_wire__query;
kl_wire__take_message kl_wire__parse, kl_wire__bind, kl_wire__describe_message, kl_wire__execute, kl_wire__close;

/* ==== startup.c: from the first byte to the login ==== */
kl_wire__take_message kl_wire__start, kl_wire__authenticate;
void kl_wire__startup_free(struct kl_wire__startup *u); /* accepts NULL */

#endif
