/* Shared inside cli/. Pure parts first (they are what the unit tests drive), then the session. One
 * thread. */
#ifndef KL_CLI_INTERNAL_H
#define KL_CLI_INTERNAL_H

#include "cli/cli.h"
#include "client/client.h"
#include "copy/copy.h"
#include "types/types.h"

#include <stdio.h>

/* ---- options.c ---- */
enum kl_cli_format { KL_CLI_TABLE, KL_CLI_JSON, KL_CLI_JSONL, KL_CLI_CSV };

/* kalam types */
enum kl_types_format { KL_TYPES_TS, KL_TYPES_DRIZZLE, KL_TYPES_JSON_SCHEMA };
struct kl_types_options {
    bool wanted, watch;
    enum kl_types_format format;
    const char *output, *namespace_id; /* NULL: standard output, all of them */
    const char *bigint;                /* NULL: string */
    const char *queries[16];           /* patterns of files */
    size_t n_queries;
};

/* kalam import, kalam export, \copy, kalam dump */
enum kl_copy_way { KL_COPY_NOTHING, KL_COPY_IMPORT, KL_COPY_EXPORT, KL_COPY_DUMP };
struct kl_copy_options {
    enum kl_copy_way way;
    const char *file, *table; /* -: standard input or output. table: also a query; of a dump, a namespace or NULL */
    enum kl_copy_format format;
    bool format_given;
    char delimiter;        /* 0: found */
    const char *null_text; /* NULL: an empty cell */
    const char *encoding;  /* its name; NULL: UTF-8 */
    const char *create;    /* shared, user; NULL: the table is there */
    const char *owner;     /* whose rows; NULL: one's own */
    const char *resume;    /* id of an import that did not come to its end */
    bool no_header, skip_existing, yes;
    bool postgres;        /* a dump is for PostgreSQL */
    struct kl_slice data; /* ptr not NULL: rows that stand in a script, from this line on, in place of the file's */
    uint64_t line;
    const char *script; /* or NULL */
};

/* kalam token */
enum kl_token_verb { KL_TOKEN_NO_VERB, KL_TOKEN_CREATE, KL_TOKEN_LIST, KL_TOKEN_DROP };
struct kl_token_options {
    bool wanted;
    enum kl_token_verb verb;
    const char *name, *user, *scope, *expires; /* NULL: not given */
    int64_t max_reads, max_writes;             /* 0: not given */
};

/* kalam show-users, kalam show-storage, kalam delete-user */
enum kl_users_command { KL_USERS_NOTHING, KL_USERS_SHOW, KL_USERS_STORAGE, KL_USERS_DELETE };
struct kl_users_options {
    enum kl_users_command command;
    const char *user; /* NULL: not given */
    bool immediately;
};

struct kl_cli_options {
    const char *url, *host;
    int port; /* 0: default */
    const char *user, *password, *token, *provider;
    int callback_port; /* of --provider; 0: default */
    struct {
        const char *text; /* statements, or the name of a script */
        bool is_file;
    } runs[64];
    size_t n_runs;
    const char **object; /* while the command line is read: where its next word goes */
    const char *subscribe;
    const char *consume, *group, *from; /* from: earliest, latest, an offset, or NULL */
    int64_t consume_limit;              /* 0: none */
    enum kl_cli_format format;
    bool no_color, version, help;
    bool ui, mcp;           /* kalam ui, kalam mcp */
    const char *cluster[8]; /* kalam cluster: that word, and those behind it */
    size_t n_cluster;
    int timeout_ms;              /* 0: none */
    int subscription_timeout_ms; /* 0: none */
    struct kl_types_options types;
    struct kl_copy_options copy;
    struct kl_token_options agent;
    struct kl_users_options users;
};
/* Borrows from argv. */
enum kl_rc kl_cli__options_parse(int argc, char **argv, struct kl_cli_options *ret, struct kl_err *err);
bool kl_cli__format_parse(const char *name, enum kl_cli_format *ret);
/* The format of a file, by its name or by the name of the format. */
bool kl_cli__copy_format(const char *name, enum kl_copy_format *ret);
const char *kl_cli__format_name(enum kl_cli_format format);
extern const char kl_cli__usage[];

/* ---- files.c: FILE('path') ---- */
struct kl_cli_files {
    struct kl_buf sql; /* the statement as it is sent */
    struct kl_client_file *list;
    size_t n;
};
void kl_cli__find_files(struct kl_slice sql, struct kl_cli_files *ret);
void kl_cli__files_deinit(struct kl_cli_files *f);

/* ---- split.c ---- */
enum kl_split_kind {
    KL_SPLIT_NONE,      /* nothing but white space and comments is left */
    KL_SPLIT_STATEMENT, /* up to its ';', which is part of the text */
    KL_SPLIT_COMMAND,   /* a line that starts with a backslash, without its end */
    KL_SPLIT_OPEN,      /* the text ends inside this statement */
};

struct kl_split_part {
    enum kl_split_kind kind;
    struct kl_slice text;
    size_t offset; /* of text in the whole */
    char open;     /* OPEN: what is missing: ; ' " $ * or ( */
};
/* The next part at or after *pos; moves *pos behind it. A transaction that is there from BEGIN to COMMIT or ROLLBACK is
 * one part: the server runs it in one go, and again when it loses. */
void kl_cli__split_next(struct kl_slice all, size_t *pos, struct kl_split_part *ret);
bool kl_cli__begins_transaction(struct kl_slice text);
/* Where the statement of that number begins, counted from offset `from`, 1 being the first; SIZE_MAX: there is none. */
size_t kl_cli__statement_at(struct kl_slice all, size_t from, size_t number);
/* A word, a quoted text or name, or a single character; empty at the end. */
struct kl_slice kl_cli__next_token(struct kl_slice all, size_t *pos);
/* "SELECT … OPTIONS (last_rows = 5, …)": cuts the options off. Unknown names and values are
 * errors. *ret_options is a new object, {} without OPTIONS. */
enum kl_rc kl_cli__split_options(
    struct kl_slice text, struct kl_slice *ret_sql, json_t **ret_options, struct kl_err *err);

/* ---- text.c ---- */
/* Columns on a terminal; needs a UTF-8 locale for LC_CTYPE. */
int kl_cli__width(struct kl_slice text);
/* Appends text with everything that could move the cursor or turn the direction spelled out. */
void kl_cli__clean(struct kl_buf *out, struct kl_slice text);
/* The same line by line: ends of lines stay, with `indent` behind them. */
void kl_cli__clean_lines(struct kl_buf *out, struct kl_slice text, const char *indent);
/* Appends at most `columns` columns, the last an ellipsis when something is cut; returns the
 * columns written. */
int kl_cli__cut(struct kl_buf *out, struct kl_slice text, int columns);
void kl_cli__pad(struct kl_buf *out, int columns);

/* ---- cell.c ---- */
/* The type a schema entry names; KL_T_NULL when it is none that is known here. */
struct kl_type kl_cli__column_type(const json_t *column);
/* As people read it: timestamps as dates, bytes as hex. NULL writes nothing. */
void kl_cli__cell_text(const json_t *cell, struct kl_type type, struct kl_buf *out);
/* Compact JSON, doubles with the digits they need. */
void kl_cli__json(const json_t *value, struct kl_buf *out);

/* ---- grid.c ---- */
enum kl_cli_expanded { KL_CLI_WIDE, KL_CLI_TALL, KL_CLI_AUTO };
struct kl_grid_style {
    int width; /* of the terminal; 0: no limit */
    bool color;
    enum kl_cli_expanded expanded; /* AUTO: tall when the columns do not fit */
};
/* Rows are arrays as long as schema. */
void kl_cli__grid(const json_t *schema, const json_t *rows, const struct kl_grid_style *style, struct kl_buf *out);

/* ---- watch_order.c ---- */
/* Rows of a live query, objects, in the order of its acknowledgement; a new array. */
json_t *kl_cli__in_order(const json_t *rows, const json_t *schema, const json_t *order);

/* ---- csv.c ---- */
void kl_cli__csv_field(struct kl_buf *out, struct kl_slice text);
/* null_text: what NULL is written as. */
void kl_cli__csv_value(struct kl_buf *out, struct kl_slice text, char delimiter, const char *null_text);
void kl_cli__csv(const json_t *schema, const json_t *rows, struct kl_buf *out);

/* ---- json.c ---- */
/* An array of objects; lines: one object a line. */
void kl_cli__json_rows(const json_t *schema, const json_t *rows, bool lines, struct kl_buf *out);

/* ---- error.c ---- */
struct kl_cli_failure {
    const char *code; /* may be NULL */
    const char *message, *hint;
    struct kl_slice all; /* the text that the place is in; empty: no place is shown */
    size_t place;        /* offset in `all`; SIZE_MAX: unknown */
    const char *name;    /* of the file, NULL for none */
    int width;           /* of the terminal, 0 no limit */
    bool color;
};
void kl_cli__failure(const struct kl_cli_failure *failure, struct kl_buf *out);

/* ---- the session ---- */
/* Where statements come from, for the places of errors. */
struct kl_cli_source {
    const char *name;
    struct kl_slice all;
    bool is_command; /* that of a backslash: it takes no part in the open transaction */
};

struct kl_words; /* complete.c */

struct kl_cli {
    struct kl_cli_options o;
    struct kl_client *client;
    bool interactive, color, timing, local_token, quit;
    bool no_pager;    /* \pager off */
    bool out_failed;  /* standard output is gone */
    bool csv_printed; /* the next CSV result needs an empty line before it */
    enum kl_cli_format format;
    enum kl_cli_expanded expanded;
    char *namespace_id;          /* NULL: the server's default */
    char *transaction;           /* the one that is open, or NULL */
    bool transaction_failed;     /* it waits for ROLLBACK */
    char *user, *role, *version; /* NULL until known */
    char *email;                 /* of the session's own account, or NULL */
    json_t *emails;              /* cache of users.c: the address or null, by user id */
    struct kl_words *words;
    int include_depth;
    char *local_secret; /* the local root token in use */
};

/* session.c */
enum kl_rc kl_cli__connect(struct kl_cli *cli, struct kl_err *err);
void kl_cli__forget_secret(struct kl_cli *cli);
/* Fills user, email, role and version as far as the server tells. */
void kl_cli__describe(struct kl_cli *cli);
/* One request, with the namespace of the session; waits while the server says "too many". */
enum kl_rc kl_cli__query(struct kl_cli *cli, struct kl_slice sql, struct kl_reply *ret, struct kl_err *err);
/* The same for what was typed, or stands in a script: it runs in the open transaction, may begin one or end it. */
enum kl_rc kl_cli__query_typed(struct kl_cli *cli, struct kl_slice sql, struct kl_reply *ret, struct kl_err *err);
#define KL_CLI_ROLLED_BACK "The transaction was rolled back.\n"
/* Rolls back a transaction that is still open. False, and said so: a script has forgotten its end. */
bool kl_cli__end_transaction(struct kl_cli *cli);
/* Sleeps; false when Ctrl+C came. */
bool kl_cli__rest(int ms);
/* Where a local root token may be: of a server of this user, in two places, and of the service. Empty when unknown. */
void kl_cli__token_paths(int port, char ret[3][4096]);

/* result.c */
bool kl_cli__show(struct kl_cli *cli, const struct kl_reply *reply, double elapsed_ms); /* each result */
void kl_cli__show_result(struct kl_cli *cli, const json_t *result, double elapsed_ms);
/* One statement whose answer the caller shows, or not. False: failed, and said so. *ret wants kl_reply_deinit either
 * way. */
bool kl_cli__fetch(struct kl_cli *cli, const char *sql, struct kl_reply *ret);
/* The same in the open transaction, whose own tables it sees. One that has failed answers nothing: outside of it. */
bool kl_cli__fetch_inside(struct kl_cli *cli, const char *sql, struct kl_reply *ret);
/* The cell of a row under this name, or of the result's first row; NULL. */
const json_t *kl_cli__cell_of(const json_t *result, const json_t *row, const char *name);
const json_t *kl_cli__cell(const json_t *result, const char *name);
bool kl_cli__is_hidden(const json_t *column, struct kl_slice sql); /* _seq, _deleted, unless sql names it */
void kl_cli__hide_columns(const struct kl_reply *reply, struct kl_slice sql);
/* The server refused the statement; it gave no answer. `offset`: of the statement in its source. */
void kl_cli__show_refusal(
    struct kl_cli *cli, const struct kl_reply *reply, const struct kl_cli_source *source, size_t offset);
void kl_cli__show_no_answer(struct kl_cli *cli, enum kl_rc rc, struct kl_err *err, struct kl_slice sql,
    const struct kl_cli_source *source, size_t offset);

/* run.c; false: failed, and said so */
bool kl_cli__run_sql(struct kl_cli *cli, struct kl_slice sql, const struct kl_cli_source *source, size_t offset);
bool kl_cli__run_text(struct kl_cli *cli, struct kl_slice text, const char *name);
bool kl_cli__run_file(struct kl_cli *cli, const char *path);

/* output.c */
void kl_cli__complain(struct kl_cli *cli, const struct kl_err *err); /* to standard error */
void kl_cli__print_failure(struct kl_cli *cli, struct kl_cli_failure *failure);
/* Both clear out. Ctrl+C ends the printing. */
void kl_cli__print(struct kl_cli *cli, struct kl_buf *out);        /* to standard output */
void kl_cli__print_result(struct kl_cli *cli, struct kl_buf *out); /* the same, by the pager when it is long */
int kl_cli__terminal_width(struct kl_cli *cli);                    /* 0: none, or not known */
/* Asks on the terminal; `usual` is what an empty line says. */
bool kl_cli__confirm(const char *question, bool usual);

/* command.c: a line that starts with a backslash */
bool kl_cli__run_command(struct kl_cli *cli, struct kl_slice line);
/* The command for what people type at any prompt: "exit", "quit", "help", with or without a ';'. NULL: it is none of
 * them. */
const char *kl_cli__command_for(struct kl_slice statement);
extern const char *const kl_cli__command_names[];

/* cluster.c */
bool kl_cli__cluster(struct kl_cli *cli, struct kl_slice rest); /* \cluster */

/* describe.c */
bool kl_cli__tables(struct kl_cli *cli, struct kl_slice rest);         /* \dt */
bool kl_cli__describe_table(struct kl_cli *cli, struct kl_slice name); /* \d */

/* jobs.c */
bool kl_cli__jobs(struct kl_cli *cli, struct kl_slice rest);  /* \jobs */
bool kl_cli__flush(struct kl_cli *cli, struct kl_slice rest); /* \flush */
/* Shows an answer, and how the jobs do that it names, until they have ended. False: one did not end well. */
bool kl_cli__show_and_follow(struct kl_cli *cli, const struct kl_reply *reply);
bool kl_cli__is_awaited(const struct kl_reply *reply); /* the answer to BACKUP or RESTORE */
/* A running job's message without how far it is, which goes to *ret_percent; 0 when unknown. */
struct kl_slice kl_cli__progress(struct kl_slice message, int *ret_percent);
void kl_cli__bar(struct kl_buf *out, int percent);

/* watch.c */
bool kl_cli__watch(struct kl_cli *cli, const char *sql, const char *id, json_t *options);

/* topic.c */
bool kl_cli__tail(struct kl_cli *cli, struct kl_slice topic); /* \tail */
bool kl_cli__consume(struct kl_cli *cli);                     /* --consume, with its options */

/* types.c */
bool kl_cli__types(struct kl_cli *cli);

/* import.c */
bool kl_cli__import(struct kl_cli *cli, const struct kl_copy_options *o);

/* copy_command.c */
bool kl_cli__copy(struct kl_cli *cli, struct kl_slice rest); /* \copy */
/* COPY .. FROM STDIN, whose rows follow it in the text from *pos on, and COPY .. TO STDOUT. *ret_ok: as below. False:
 * it is another statement. */
bool kl_cli__copy_statement(
    struct kl_cli *cli, struct kl_slice sql, const struct kl_cli_source *source, size_t *pos, bool *ret_ok);

/* dump.c; NULL: every namespace, standard output */
bool kl_cli__dump(struct kl_cli *cli, const char *space, const char *path);

/* export.c */
bool kl_cli__export(struct kl_cli *cli, const struct kl_copy_options *o);

/* browser.c */
int kl_cli__listen(int port); /* on 127.0.0.1; 0: any port. -1 with errno */
/* Where there is a desktop. Returns when the browser has come for the address, or there is none, or over_fd (-1: none)
 * can be read, or after a minute. */
void kl_cli__open_browser(const char *address, int over_fd);

/* provider.c */
#define KL_CLI_CALLBACK_PORT 8787 /* fixed, since most providers want to know the whole address */
enum kl_rc kl_cli__provider_login(struct kl_cli *cli, struct kl_err *err);

/* ui.c */
bool kl_cli__ui(struct kl_cli *cli);

/* token.c */
bool kl_cli__token(struct kl_cli *cli);

/* users.c */
/* Runs kalam show-users, show-storage or delete-user. Returns false after reporting an error. */
bool kl_cli__users(struct kl_cli *cli);
/* Returns the id of the account that has this id or e-mail address, which the caller frees. An unknown name is returned
 * unchanged, for the server to reject. Returns NULL after reporting an error, such as an ambiguous address. */
char *kl_cli__user_id(struct kl_cli *cli, const char *given);
/* Returns the e-mail address of an account with a generated id, or else `id`, which may be NULL. The result is valid
 * until the next call. */
const char *kl_cli__user_name(struct kl_cli *cli, const char *id);
/* Replaces the ids in the column user_id of the first result with kl_cli__user_name, in the table format only. */
void kl_cli__name_users(struct kl_cli *cli, const struct kl_reply *reply);

/* mcp.c */
bool kl_cli__mcp(struct kl_cli *cli);

/* prompt.c */
int kl_cli__prompt(struct kl_cli *cli);

/* complete.c */
void kl_words_free(struct kl_words *words);
void kl_cli__words_forget(struct kl_cli *cli);
/* Candidates for `word`, sorted, each once: *ret is an array of *ret_n strings, both freed by the
 * caller. */
size_t kl_cli__complete(struct kl_cli *cli, struct kl_slice word, char ***ret);
void kl_words__add(struct kl_words **words, const char *word);
void kl_words__add_table(struct kl_words **words, const char *space, const char *table);
size_t kl_words__match(const struct kl_words *words, struct kl_slice word, char ***ret);

/* signal.c */
int kl_cli__signals_init(void); /* returns kl_cli__interrupt_fd */
int kl_cli__interrupt_fd(void); /* becomes readable with Ctrl+C */
bool kl_cli__interrupted(void);
void kl_cli__interrupt_clear(void);

#endif
