/* Internal interfaces of `kalam init`, `dev`, `migrate` and `allow`. Paths are relative to the project's directory,
 * which is the current directory after kl_cli__project has found it. */
#ifndef KL_CLI_PROJECT_H
#define KL_CLI_PROJECT_H

#include "cli/types/internal.h"
#include "os/os.h"

#include <sys/types.h>

/* ---- project.c ---- */
#define KL_PROJECT_STATE_DIR ".kalam"
#define KL_PROJECT_COMMANDS_MAX 16 /* maximum number of entries in [dev.setup], and in [dev.run] */
#define KL_PROJECT_PATTERNS_MAX 16 /* maximum number of patterns in [queries] */

/* The contents of kalam.toml. The JSON values are not NULL, unless a comment says so. */
struct kl_project {
    json_t *types;         /* maps a format of `kalam types` to a path */
    json_t *setup, *run;   /* map a name to a shell command */
    json_t *env;           /* maps the name of an environment variable to its value for local servers */
    json_t *services;      /* array of account names */
    json_t *query_files;   /* array of the paths in queries.allowed, or NULL without that key */
    json_t *patterns;      /* array of the glob patterns in queries.browser and queries.backend */
    char *seed, *app_url;  /* NULL if not set */
    char *namespace_id;    /* the namespace of the page's client, or NULL */
    char *user_statements; /* the value of server.security.user_statements, or NULL */
    struct kl_buf server;  /* the [server] and [dev.server] tables, as a configuration file for the server */
    struct kl_buf shared;  /* only the [server] tables, whose values production must have too */
};
/* Returns true if the project's users can run only listed statements. */
static inline bool kl_project__is_listed(const struct kl_project *project) {
    const char *mode = project->user_statements;
    if (project->query_files != NULL) {
        return mode == NULL || strcmp(mode, "any") != 0;
    }
    return mode != NULL && strcmp(mode, "listed") == 0;
}

/* ---- types/types.c ---- */
/* Runs `kalam types` with the query files and the mode of a project. Returns false after reporting an error. */
bool kl_project__types(struct kl_cli *cli, const struct kl_project *project);
/* Generates the TypeScript file of a project with listed statements from the connected server, so that the page's type
 * check cannot rely on an outdated one. Returns false after reporting an error. */
bool kl_project__refresh_types(struct kl_cli *cli, const struct kl_project *project);

/* ---- project_session.c ---- */
/* Reports an error with a hint, which may be NULL, and returns false. */
bool kl_project__fail(struct kl_cli *cli, const char *hint, const char *format, ...) KL_PRINTF(3, 4);
/* Returns true if `rc` is KL_OK, and otherwise reports `err`. */
bool kl_project__ok(struct kl_cli *cli, enum kl_rc rc, const struct kl_err *err);
/* Prints one sanitized line with a label to standard output. Prints nothing with --test. */
void kl_project__log(struct kl_cli *cli, const char *label, const char *format, ...) KL_PRINTF(3, 4);
/* Runs a formatted statement and returns its row count, or -1 after reporting an error. */
int64_t kl_project__execute(struct kl_cli *cli, const char *format, ...) KL_PRINTF(2, 3);
/* Runs a query and returns its rows as an array of objects, which the caller owns, or NULL after reporting an error. */
json_t *kl_project__rows(struct kl_cli *cli, const char *sql);
/* Works like kl_project__rows, but stores the rows in *ret, and does not report an error. */
enum kl_rc kl_project__fetch_rows(struct kl_cli *cli, const char *sql, json_t **ret, struct kl_err *err);
/* Returns a string member of an object, or "" if there is none. */
const char *kl_project__text(const json_t *object, const char *key);
/* Returns a statement with one space instead of each run of white space. The caller frees it. */
char *kl_project__one_line(const char *sql);

/* ---- project_server.c ---- */
/* A child process that leads its own process group. */
struct kl_child {
    pid_t pid;  /* 0 if it was never started, or has been stopped */
    int output; /* read end of a pipe from its standard output */
};
/* Starts a program without standard input. Its standard error goes to the pipe if `capture_errors` is set. Returns
 * false after reporting an error. A program that cannot be executed exits with status 127. */
bool kl_child_start(struct kl_cli *cli, const char *const *argv, bool capture_errors, struct kl_child *ret);
/* Returns the exit status, 128 plus a signal's number, or -1 if the child is still running. */
int kl_child_status(const struct kl_child *child);
/* Sends SIGTERM to the process group, waits up to 10 seconds for it to close its output, and kills what remains. */
void kl_child_stop(struct kl_child *child);

struct kl_local_server {
    struct kl_child child;
    char *temporary; /* directory to delete when the server stops, or NULL */
    char url[64];
    char password[48]; /* password of the service accounts, which changes at every start */
};
/* Starts a server with the project's settings, connects `cli` as root and creates the service accounts. If `dir` is
 * NULL, the server has a temporary directory and a free port; otherwise the caller reads its log from child.output.
 * Returns false after reporting an error. `server` must be zeroed, and the caller stops it in either case. */
bool kl_local_server_start(
    struct kl_local_server *server, struct kl_cli *cli, const struct kl_project *project, const char *dir);
/* Stops the server, and deletes its directory if that is temporary. */
void kl_local_server_stop(struct kl_local_server *server);

/* ---- migrate_files.c; these functions return false after reporting an error ---- */
struct kl_migration {
    int64_t version;
    int64_t key; /* the `version` of its row in the ledger, which a runner sets when it has read the ledger */
    char *path;
    const char *name; /* points into `path`; needs no escaping in an SQL string */
    struct kl_buf text;
    struct kl_split_part *steps; /* the statements; a block from BEGIN to COMMIT is one step */
    size_t n_steps;
    bool no_transaction, allow_breaking, is_blank;
};
struct kl_migrations {
    struct kl_migration *files; /* in kl_migrate__order, until a runner moves the applied ones to the front */
    size_t n;
    size_t n_blank; /* number of skipped blank files, which follow the first n */
};
/* Compares two file names by their numbers, and then as strings. */
int kl_migrate__order(const char *a, const char *b);
/* Returns the part of a file name that identifies a migration. It omits leading zeros, which may change. */
static inline const char *kl_migrate__identity(const char *name) { return name + strspn(name, "0"); }
/* Returns true if a file name or a name in the ledger refers to this migration. */
bool kl_migrate__has_name(const struct kl_migration *m, const char *name);
/* Returns a negative number that depends only on the migration's identity. */
int64_t kl_migrate__name_key(const struct kl_migration *m);
/* Reads and validates the migration files into a zeroed list, and sets aside the blank ones at its end. The
 * caller deinitializes the list in either case. */
bool kl_migrations_init(struct kl_migrations *list, struct kl_cli *cli);
/* Frees the files. */
void kl_migrations_deinit(struct kl_migrations *list);
/* Returns the file with this name or path, or NULL after reporting an error. */
struct kl_migration *kl_migrations_find(const struct kl_migrations *list, struct kl_cli *cli, const char *path);
/* Returns the SHA-256 of the first `n_steps` steps in hexadecimal, ignoring carriage returns. The caller frees it. */
char *kl_migrate__checksum(const struct kl_migration *m, size_t n_steps);
/* Appends a part of the file's text, and replaces each :'NAME' with that environment variable as a literal. */
bool kl_migrate__expand(struct kl_cli *cli, const struct kl_migration *m, struct kl_slice text, struct kl_buf *out);
/* Reports an error at a byte offset of a migration. */
bool kl_migrate__fail_at(
    struct kl_cli *cli, const struct kl_migration *m, size_t offset, const char *message, const char *hint);
/* Creates an empty migration file, named by the UTC time, and prints its path. */
bool kl_migrate__new(struct kl_cli *cli, const char *name);

/* ---- migrate_state.c ---- */
/* Returns the number of SET statements at the start of a file that can precede the insertion of its record. */
size_t kl_migrate__count_settings(const struct kl_migration *m);
/* Returns true if a statement only changes the session's settings, or determines whether such a change lasts. */
bool kl_migrate__restores_state(struct kl_slice statement);
/* Returns false, after reporting an error, if a local setting or a temporary table would outlast its block in an
 * ordinary file. */
bool kl_migrate__check_blocks(struct kl_cli *cli, const struct kl_migration *m);
/* Returns false, after reporting an error, if the steps of list->files[file] from `first` on may need a temporary
 * object or a computed setting of an earlier step. */
bool kl_migrate__check_resumable(struct kl_cli *cli, const struct kl_migrations *list, size_t file, size_t first);

/* ---- migrate_check.c ---- */
/* Returns an object that maps each table, function or allowed statement to its identity and columns. The
 * caller owns it. Returns NULL after reporting an error. */
json_t *kl_migrate__schema(struct kl_cli *cli);
/* Prints the differences between two schemas that can break existing clients, and returns their number. */
size_t kl_migrate__compare(struct kl_cli *cli, json_t *before, json_t *after);
/* Runs `kalam migrate --check`. Returns false after reporting every problem that it has found. */
bool kl_migrate__check(struct kl_cli *cli, const struct kl_project *project);

/* ---- migrate_drift.c ---- */
/* Returns the definitions and privileges of the connected server, which the caller owns, or NULL after reporting an
 * error. */
json_t *kl_migrate__definitions(struct kl_cli *cli);
/* Returns false after printing the differences between those definitions and the connected server's, if any. */
bool kl_migrate__check_drift(struct kl_cli *cli, json_t *development);

/* ---- migrate_settings.c ---- */
/* Returns false after reporting each setting of [server] that has another value in deploy/server.toml. A project
 * without that file passes. */
bool kl_migrate__check_settings(struct kl_cli *cli, const struct kl_project *project);

/* ---- project_allow.c ---- */
#define KL_ALLOW_FILE "migrations/allowed.sql"
#define KL_ALLOW_FILE_MAX_BYTES ((size_t)64 << 20)
struct kl_allow_entry {
    char *name, *definition;
    const struct kl_types_query *query; /* belongs to the list */
};
/* The requests that a project's query files declare. */
struct kl_request_list {
    struct kl_types_queries queries;
    struct kl_allow_entry *entries; /* sorted by name, with one for each hash */
    size_t n_entries;
    struct kl_buf text; /* the contents of KL_ALLOW_FILE */
};
/* Reads the query files, and fails if the project names none. The caller deinitializes the list in either case. */
enum kl_rc kl_request_list_init(struct kl_request_list *list, const struct kl_project *project, struct kl_err *err);
/* Frees the members. Accepts a zeroed list. */
void kl_request_list_deinit(struct kl_request_list *list);
/* Appends the text of KL_ALLOW_FILE without carriage returns, which Git may have added. A missing file is empty. */
enum kl_rc kl_request_list_read_file(struct kl_buf *out, struct kl_err *err);
/* Writes KL_ALLOW_FILE, unless it is current. */
enum kl_rc kl_request_list_write(const struct kl_request_list *list, struct kl_err *err);
/* Returns false after reporting that KL_ALLOW_FILE is outdated. */
bool kl_request_list_check(const struct kl_request_list *list, struct kl_cli *cli);

/* ---- migrate_allowed.c; these functions return false after reporting an error ---- */
struct kl_allow_options {
    size_t n_migrations; /* nothing is applied if the database has more migrations than this */
    bool prunes;         /* drops the generated entries that the text lacks */
    bool is_quiet;
};
/* Adds the entries in the text of KL_ALLOW_FILE to the connected server. */
bool kl_migrate__allow(struct kl_cli *cli, struct kl_slice text, const struct kl_allow_options *options);
/* Validates KL_ALLOW_FILE without a server, so that its errors are reported before any migration is applied. */
bool kl_migrate__validate_allow_file(struct kl_cli *cli);
/* Returns an object that maps the hash of each entry in KL_ALLOW_FILE to its statement, which the caller owns, or NULL
 * after reporting an error. */
json_t *kl_migrate__allow_file_entries(struct kl_cli *cli);
/* Applies KL_ALLOW_FILE for a project with this number of migrations, or warns if the server needs a missing one. */
bool kl_migrate__allow_file(struct kl_cli *cli, size_t n_migrations);

/* ---- the commands; they return false after reporting an error ---- */
/* Applies the pending migrations to the connected server. With --check, also reports breaking changes. If `ret_files`
 * is not NULL, it receives the files, and the caller deinitializes it in either case. */
bool kl_migrate__apply(struct kl_cli *cli, struct kl_migrations *ret_files);
/* Runs `kalam migrate` and its subcommands. */
bool kl_project__migrate(struct kl_cli *cli, const struct kl_project *project);
/* Connects to the server that the options name, or else to that of a running `kalam dev`, or else to KALAMDB_URL. The
 * default address is used only if `kalam dev` has never run in the project. Prints the address. */
bool kl_project__connect(struct kl_cli *cli);
/* Returns the URL of the `kalam dev` that runs in a project's directory, or NULL. The caller frees it. */
char *kl_project__dev_url(const char *dir);
/* Runs `kalam allow`. */
bool kl_project__allow(struct kl_cli *cli, const struct kl_project *project);
/* Runs `kalam init`. */
bool kl_project__init(struct kl_cli *cli);
/* Runs `kalam dev` until a signal arrives or a program fails. */
bool kl_project__dev(struct kl_cli *cli, const struct kl_project *project);

#endif
