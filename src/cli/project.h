/* Internal interfaces of `kalam init`, `dev`, `migrate` and `allow`. Paths are relative to the project's directory,
 * which is the current directory after kl_cli__project has found it. */
#ifndef KL_CLI_PROJECT_H
#define KL_CLI_PROJECT_H

#include "cli/internal.h"
#include "os/os.h"

#include <sys/types.h>

/* ---- project.c ---- */
#define KL_PROJECT_STATE_DIR ".kalam"
#define KL_PROJECT_COMMANDS_MAX 16 /* maximum number of entries in [dev.setup], and in [dev.run] */
#define KL_PROJECT_PATTERNS_MAX 16 /* maximum number of patterns in [queries] */

/* The contents of kalam.toml. The JSON values are never NULL. */
struct kl_project {
    json_t *types;             /* maps a format of `kalam types` to a path */
    json_t *setup, *run;       /* map a name to a shell command */
    json_t *env;               /* maps the name of an environment variable to its value for local servers */
    json_t *services;          /* array of account names */
    json_t *browser, *backend; /* arrays of the glob patterns in [queries] */
    char *seed, *app_url;      /* NULL if not set */
    struct kl_buf server;      /* the [server] tables, as a configuration file for the server */
    bool allows_any;           /* true if they set user_statements to "any" */
};
/* Returns true if the project's browser can send only allowed statements. */
static inline bool kl_project__is_listed(const struct kl_project *project) {
    return json_array_size(project->browser) > 0 && !project->allows_any;
}

/* ---- types/types.c ---- */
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
    char *path;
    const char *name; /* points into `path`; needs no escaping in an SQL string */
    struct kl_buf text;
    struct kl_split_part *steps; /* the statements; a block from BEGIN to COMMIT is one step */
    size_t n_steps;
    bool no_transaction, allow_breaking, is_blank;
};
struct kl_migrations {
    struct kl_migration *files; /* sorted by version, until a runner moves the applied ones to the front */
    size_t n;
};
/* Reads and validates the migration files into a zeroed list, except for blank ones at its end. The caller
 * deinitializes the list in either case. */
bool kl_migrations_init(struct kl_migrations *list, struct kl_cli *cli);
/* Frees the files. */
void kl_migrations_deinit(struct kl_migrations *list);
/* Returns the SHA-256 of the first `n_steps` steps in hexadecimal, ignoring carriage returns. The caller frees it. */
char *kl_migrate__checksum(const struct kl_migration *m, size_t n_steps);
/* Appends a part of the file's text, and replaces each :'NAME' with that environment variable as a literal. */
bool kl_migrate__expand(struct kl_cli *cli, const struct kl_migration *m, struct kl_slice text, struct kl_buf *out);
/* Reports an error at a byte offset of a migration. */
bool kl_migrate__fail_at(
    struct kl_cli *cli, const struct kl_migration *m, size_t offset, const char *message, const char *hint);
/* Creates a migration file with this text, named by the UTC time, and prints its path. */
bool kl_migrate__new(struct kl_cli *cli, const char *name, struct kl_slice text);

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
/* Returns an object that maps each table, function or allowed statement to its column definitions by name. The
 * caller owns it. Returns NULL after reporting an error. */
json_t *kl_migrate__schema(struct kl_cli *cli);
/* Prints the differences between two schemas that can break existing clients, and returns their number. */
size_t kl_migrate__compare(struct kl_cli *cli, json_t *before, json_t *after);

/* ---- project_entries.c; no I/O ---- */
/* An allowed statement. Its keys are those of sql/lex/request_key.h, preceded by the namespace. */
struct kl_allow_entry {
    char *name; /* qualified */
    struct kl_buf exact, collapsed;
    bool repeats;
    const char *problem; /* why the server would reject the entry, or NULL */
};
struct kl_entries {
    struct kl_allow_entry *all;
    size_t n;
};
/* How a request can match an entry without REPEAT: by its text, with any lengths of its lists, or not at all. */
enum kl_entry_match { KL_MATCH_EXACT, KL_MATCH_COLLAPSED, KL_MATCH_REPEAT };
/* Applies each ALLOW STATEMENT and DROP ALLOWED STATEMENT of a script to a list, which starts zeroed. */
void kl_entries_apply(struct kl_entries *list, struct kl_slice script);
/* Returns the entry with this qualified name, or NULL. */
struct kl_allow_entry *kl_entries_named(const struct kl_entries *list, const char *name);
/* Returns true if an entry allows the request. */
bool kl_entries_match(const struct kl_entries *list, const struct kl_allow_entry *request, enum kl_entry_match how);
/* Frees the entries. */
void kl_entries_deinit(struct kl_entries *list);

/* ---- project_unlisted.c ---- */
#define KL_UNLISTED_HINT "Run \"kalam allow\" before a release, or \"kalam allow dismiss NAME\" for an experiment."
/* The statements of a project that no migration allows. */
struct kl_unlisted {
    /* Objects with `sql`, with `allow_sql` or `reason`, and with a recorded `name` or a `location` in the source.
     * `is_named` is true if the name in `allow_sql` is that of a constant. */
    json_t *statements;
    json_t *warnings;                 /* strings that name the reasons why statements may be missing */
    struct kl_entries listed, source; /* the entries of the migrations, and the requests of the browser's source */
};
struct kl_unlisted_options {
    /* The server that `cli` is connected to. The rows of the development server are saved in the record. */
    enum { KL_UNLISTED_NO_SERVER, KL_UNLISTED_DEV_SERVER, KL_UNLISTED_OTHER_SERVER } server;
    const char *dismissed; /* the name of a recorded statement to dismiss, or "all", or NULL */
};
/* Finds the statements, and updates the record. The caller deinitializes `u` in either case. */
enum kl_rc kl_unlisted_init(struct kl_unlisted *u, struct kl_cli *cli, const struct kl_project *project,
    const struct kl_unlisted_options *o, struct kl_err *err);
/* Frees the members. Accepts a zeroed struct. */
void kl_unlisted_deinit(struct kl_unlisted *u);
/* Prints a statement on one line, with its name or location. */
void kl_unlisted_print(struct kl_cli *cli, const char *label, const json_t *statement);
/* Prints u->warnings. */
void kl_unlisted_warn(struct kl_cli *cli, const struct kl_unlisted *u);
/* Returns false after reporting the unlisted statements, if there are any. May connect `cli` to `kalam dev`. */
bool kl_project__check_unlisted(struct kl_cli *cli, const struct kl_project *project);
/* Returns false after reporting the queries in the source that are invalid on the connected server, if any. */
bool kl_project__check_queries(struct kl_cli *cli, const struct kl_project *project);

/* ---- the commands; they return false after reporting an error ---- */
/* Applies the pending migrations to the connected server. With --check, also reports breaking changes. */
bool kl_migrate__apply(struct kl_cli *cli);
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
