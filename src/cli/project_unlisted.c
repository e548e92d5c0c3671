/* Finds the statements that production would reject: those of the browser's source files and of the record that no
 * migration allows. It compares them with the migration files, so it needs no server.
 *
 * The record is a copy of system.unlisted_statements that outlives the development server. It is a JSON object that
 * maps a name to the columns of the row, and to these flags:
 *
 *   in_source     The source had this query when it was last sent. After an edit, the old text needs no entry.
 *   dismissed     The developer has dismissed it. The flag is cleared if the application sends the statement again.
 *   needs_repeat  The server has an entry for it, but with another number of list elements.
 *
 * A member that needs no entry is removed when the server no longer has its row. */
#include "cli/project.h"
#include "cli/types/internal.h"

#include <ctype.h>
#include <openssl/sha.h>
#include <stdlib.h>

#define RECORD KL_PROJECT_STATE_DIR "/unlisted.json"
#define RECORD_LOCK KL_PROJECT_STATE_DIR "/unlisted.lock"
#define RECORD_MAX 4096 /* the limit on the entries of a namespace */
#define FILE_MAX_BYTES ((size_t)64 << 20)
#define NAME_MAX_BYTES 56 /* leaves space for a number within the limit on identifiers */
#define LOCK_WAIT_MS 5000
#define RECORDED                                                                                                       \
    "SELECT sql, allow_sql, reason, last_seen_at FROM system.unlisted_statements "                                     \
    "WHERE coalesce(allow_sql, reason) IS NOT NULL ORDER BY sql, allow_sql, last_seen_at"

/* ---- the migrations ---- */

static enum kl_rc add_path(void *paths, const char *path, struct kl_err *err) {
    json_array_append_new(paths, json_string(path));
    return KL_OK;
}

static int by_version(const void *a, const void *b) {
    long long x = strtoll(strchr(*(const char *const *)a, '/') + 1, NULL, 10);
    long long y = strtoll(strchr(*(const char *const *)b, '/') + 1, NULL, 10);
    return (x > y) - (x < y);
}

/* Reads the entries of the migrations. Unlike `kalam migrate`, it accepts a file that is still being written. */
static enum kl_rc read_migrations(struct kl_entries *ret, struct kl_err *err) {
    json_auto_t *found = json_array();
    if (kl_path_exists("migrations")) {
        KL_TRY(kl_types__each_file("migrations/*.sql", add_path, found, err));
    }
    size_t n = json_array_size(found);
    kl_autofree const char **paths = kl_xcalloc(n + 1, sizeof(*paths));
    for (size_t i = 0; i < n; i++) {
        paths[i] = json_string_value(json_array_get(found, i));
    }
    qsort(paths, n, sizeof(*paths), by_version);
    for (size_t i = 0; i < n; i++) {
        kl_auto_buf text = {0};
        KL_TRY(kl_file_read(paths[i], FILE_MAX_BYTES, &text, err));
        kl_entries_apply(ret, kl_buf_view(&text));
    }
    return KL_OK;
}

/* ---- the source ---- */

struct source_reader {
    struct kl_types_queries *queries;
    json_t *excluded; /* has a member for the real path of each file that is skipped */
    size_t n_files;
};

static bool is_test(const char *path) {
    static const char *const marks[] = {
        ".test.", ".spec.", "/setupTests.", "/test/", "/tests/", "/__tests__/", "/__mocks__/", "/e2e/"};
    kl_autofree char *rooted = kl_xprintf("/%s", path);
    bool found = false;
    for (size_t i = 0; i < KL_LEN(marks); i++) {
        found |= strstr(rooted, marks[i]) != NULL;
    }
    return found;
}

static enum kl_rc exclude_file(void *ctx, const char *path, struct kl_err *err) {
    struct source_reader *r = ctx;
    kl_autofree char *real = realpath(path, NULL);
    json_object_set_new_nocheck(r->excluded, real != NULL ? real : path, json_true());
    return KL_OK;
}

static enum kl_rc read_source_file(void *ctx, const char *path, struct kl_err *err) {
    struct source_reader *r = ctx;
    kl_autofree char *real = realpath(path, NULL);
    bool is_excluded = is_test(path) || json_object_get(r->excluded, real != NULL ? real : path) != NULL;
    r->n_files++;
    return is_excluded ? KL_OK : kl_types__read_file(r->queries, path, err);
}

/* Appends the queries of the browser or of the backend, without those of tests. A file that matches the patterns of
 * both belongs to the backend, even if they write its path differently. */
static enum kl_rc read_source(
    const struct kl_project *project, bool is_browser, struct kl_types_queries *out, struct kl_err *err) {
    json_auto_t *excluded = json_object();
    struct source_reader reader = {.queries = out, .excluded = excluded};
    for (size_t i = 0; is_browser && i < json_array_size(project->backend); i++) {
        KL_TRY(kl_types__each_file(json_string_value(json_array_get(project->backend, i)), exclude_file, &reader, err));
    }

    const json_t *patterns = is_browser ? project->browser : project->backend;
    for (size_t i = 0; i < json_array_size(patterns); i++) {
        KL_TRY(kl_types__each_file(json_string_value(json_array_get(patterns, i)), read_source_file, &reader, err));
    }
    if (is_browser && json_array_size(patterns) > 0 && reader.n_files == 0) {
        kl_fail(err, KL_E_NOT_FOUND, "no file matches queries.browser in kalam.toml");
        kl_err_hint(err, "A pattern is relative to the project's directory, and ** matches subdirectories.");
        return KL_E_NOT_FOUND;
    }
    kl_types__resolve(out);
    return KL_OK;
}

/* Returns the name of a query's entry: its constant's name in snake case, or else its verb. The caller frees it. */
static char *name_of(const struct kl_types_query *q) {
    size_t position = 0, n = 0;
    struct kl_slice word =
        q->constant ? kl_slice_str(q->constant) : kl_cli__next_token(kl_slice_str(q->sql), &position);
    char name[NAME_MAX_BYTES + 2];
    for (size_t i = 0; i < word.len && n < NAME_MAX_BYTES; i++) {
        unsigned char c = (unsigned char)word.ptr[i];
        if (n > 0 && (c == '_' || (isupper(c) && islower((unsigned char)word.ptr[i - 1])))) {
            name[n++] = '_';
        }
        if (c < 0x80 && (n > 0 ? isalnum(c) : isalpha(c))) {
            name[n++] = (char)tolower(c);
        }
    }
    return n > 0 ? kl_xprintf("%.*s", (int)n, name) : kl_xstrdup("request");
}

static void put_literal(struct kl_slice sql, struct kl_buf *out) {
    sql = kl_slice_trim(sql);
    if (sql.len == 0 || memmem(sql.ptr, sql.len, "$$", 2) != NULL || sql.ptr[sql.len - 1] == '$') {
        kl_text_to_sql(sql, out);
    } else {
        kl_buf_printf(out, "$$%.*s$$", KL_FMT(sql));
    }
}

/* Adds a request that a query sends to u->source, and also to u->statements unless it is listed or a duplicate. */
static void add_request(struct kl_unlisted *u, const struct kl_types_query *q, struct kl_slice sql) {
    kl_auto_buf tail = {0};
    kl_buf_puts(&tail, q->statements != NULL ? " WITH (TRANSACTION) AS " : " AS ");
    for (size_t i = 0; i < KL_MAX(json_array_size(q->statements), (size_t)1); i++) {
        kl_buf_puts(&tail, i > 0 ? ", " : "");
        put_literal(q->statements ? kl_slice_str(json_string_value(json_array_get(q->statements, i))) : sql, &tail);
    }
    kl_autofree char *numbered = kl_xprintf("ALLOW STATEMENT s%zu%.*s", u->source.n, KL_FMT(kl_buf_view(&tail)));
    kl_entries_apply(&u->source, kl_slice_str(numbered));
    const struct kl_entries earlier = {u->source.all, u->source.n - 1};
    const struct kl_allow_entry *request = &u->source.all[earlier.n];
    if (kl_entries_match(&u->listed, request, KL_MATCH_EXACT) || kl_entries_match(&earlier, request, KL_MATCH_EXACT)) {
        return;
    }

    kl_autofree char *name = name_of(q);
    json_t *definition = json_sprintf("ALLOW STATEMENT default.%s%.*s", name, KL_FMT(kl_buf_view(&tail)));
    json_t *statement = json_pack("{so sb ss*}", "location", json_sprintf("%s:%u", q->path, q->line), "is_named",
        q->constant != NULL, "reason", definition != NULL ? request->problem : "it is not valid UTF-8");
    json_object_set_new(statement, "sql", json_stringn(sql.ptr, sql.len));
    json_object_set_new(statement, "allow_sql", definition);
    json_array_append_new(u->statements, statement);
}

/* Adds the requests that the browser's queries send, and a warning for those that cannot be predicted. */
static enum kl_rc add_source(struct kl_unlisted *u, const struct kl_project *project, struct kl_err *err) {
    __attribute__((cleanup(kl_types__queries_deinit))) struct kl_types_queries queries = {0};
    KL_TRY(read_source(project, true, &queries, err));
    for (const struct kl_types_query *q = queries.all; q < queries.all + queries.n; q++) {
        if (q->is_computed || (q->uses & KL_TYPES_PART)) {
            json_array_append_new(u->warnings,
                json_sprintf("%s:%u: the request is composed at run time, so it must run once under kalam dev", q->path,
                    q->line));
        }
        if (!q->is_computed && (q->uses == 0 || (q->uses & KL_TYPES_RUN))) {
            add_request(u, q, kl_slice_str(q->sql));
        }
        /* A constant without a known use may reach a watch through the application's own function. */
        if (!q->is_computed && (q->uses == 0 || (q->uses & KL_TYPES_WATCH))) {
            kl_auto_buf text = {0};
            kl_types__watch_text(kl_slice_str(q->sql), &text);
            add_request(u, q, kl_buf_view(&text));
        }
    }
    return KL_OK;
}

bool kl_project__check_queries(struct kl_cli *cli, const struct kl_project *project) {
    __attribute__((cleanup(kl_types__queries_deinit))) struct kl_types_queries queries = {0};
    struct kl_err err = {0};
    size_t n_invalid = 0;
    return kl_project__ok(cli, read_source(project, true, &queries, &err), &err) &&
           kl_project__ok(cli, read_source(project, false, &queries, &err), &err) &&
           kl_project__ok(cli, kl_types__describe(cli, &queries, &n_invalid, &err), &err) && n_invalid == 0;
}

/* ---- the record ---- */

static bool has_flag(const json_t *statement, const char *flag) {
    return json_is_true(json_object_get(statement, flag));
}

/* Returns true if an entry of the list matches a recorded statement. */
static bool is_in(const struct kl_entries *list, const json_t *statement) {
    __attribute__((cleanup(kl_entries_deinit))) struct kl_entries one = {0};
    kl_entries_apply(&one, kl_slice_str(kl_project__text(statement, "allow_sql")));
    return one.n == 1 &&
           kl_entries_match(list, one.all, has_flag(statement, "needs_repeat") ? KL_MATCH_REPEAT : KL_MATCH_COLLAPSED);
}

static bool needs_entry(const struct kl_unlisted *u, const json_t *statement) {
    return !has_flag(statement, "dismissed") && !has_flag(statement, "in_source") && !is_in(&u->listed, statement) &&
           !is_in(&u->source, statement);
}

/* Returns the name under which a row of system.unlisted_statements is recorded. The caller frees it. */
static char *recorded_name(const json_t *row) {
    __attribute__((cleanup(kl_entries_deinit))) struct kl_entries one = {0};
    kl_entries_apply(&one, kl_slice_str(kl_project__text(row, "allow_sql")));
    if (one.n == 1) {
        bool is_default = kl_slice_starts_with(kl_slice_str(one.all->name), KL_S("default."));
        return kl_xstrdup(one.all->name + (is_default ? strlen("default.") : 0));
    }
    kl_autofree char *text = kl_xprintf("%s\n%s", kl_project__text(row, "reason"), kl_project__text(row, "sql"));
    uint8_t d[SHA256_DIGEST_LENGTH];
    SHA256((const uint8_t *)text, strlen(text), d);
    return kl_xprintf("request_%02x%02x%02x%02x%02x%02x", d[0], d[1], d[2], d[3], d[4], d[5]);
}

/* Merges the rows of the connected server into the record. With `prunes`, also removes the obsolete members. */
static enum kl_rc merge_rows(
    const struct kl_unlisted *u, struct kl_cli *cli, bool prunes, json_t *record, struct kl_err *err) {
    __attribute__((cleanup(kl_entries_deinit))) struct kl_entries applied = {0};
    json_auto_t *rows = NULL, *definitions = NULL, *current = json_object();
    json_t *row;
    size_t i;
    /* In this order, an entry that is added in between is not mistaken for one that fails to match. */
    KL_TRY(kl_project__fetch_rows(cli, "SELECT definition FROM system.allowed_statements", &definitions, err));
    KL_TRY(kl_project__fetch_rows(cli, RECORDED, &rows, err));
    json_array_foreach(definitions, i, row) {
        kl_entries_apply(&applied, kl_slice_str(kl_project__text(row, "definition")));
    }
    for (i = 0; prunes && i < applied.n; i++) { /* the server does not record the requests that these entries allow */
        if (kl_entries_named(&u->listed, applied.all[i].name) == NULL) {
            json_array_append_new(u->warnings,
                json_sprintf("the development server has the entry %s, which is in no migration", applied.all[i].name));
        }
    }
    json_array_foreach(rows, i, row) {
        kl_autofree char *name = recorded_name(row);
        const json_t *old = json_object_get(record, name);
        bool is_repeated = !json_equal(json_object_get(old, "last_seen_at"), json_object_get(row, "last_seen_at"));
        bool needs_repeat = has_flag(old, "needs_repeat") || (is_repeated && is_in(&applied, row));
        bool in_source = !needs_repeat && ((has_flag(old, "in_source") && !is_repeated) || is_in(&u->source, row));
        json_object_set_new(row, "needs_repeat", json_boolean(needs_repeat));
        json_object_set_new(row, "in_source", json_boolean(in_source));
        json_object_set_new(row, "dismissed", json_boolean(has_flag(old, "dismissed") && !is_repeated));
        json_object_set(current, name, row);
    }

    const char *name;
    void *next;
    json_object_foreach_safe(record, next, name, row) {
        if (prunes && json_object_get(current, name) == NULL && !needs_entry(u, row)) {
            json_object_del(record, name);
        }
    }
    json_object_foreach(current, name, row) {
        if (json_object_size(record) < RECORD_MAX || json_object_get(record, name) != NULL) {
            json_object_set(record, name, row);
        }
    }
    return KL_OK;
}

/* Dismisses the statement whose name ends `wanted`, or all. Fails if there is none. */
static enum kl_rc dismiss(const struct kl_unlisted *u, json_t *record, const char *wanted, struct kl_err *err) {
    bool is_all = strcmp(wanted, "all") == 0, found = is_all;
    const char *name;
    json_t *statement;
    json_object_foreach(record, name, statement) {
        size_t skipped = strlen(wanted) - KL_MIN(strlen(wanted), strlen(name)); /* `kalam allow` adds a prefix */
        if (is_all ? needs_entry(u, statement) : strcmp(wanted + skipped, name) == 0) {
            json_object_set_new(statement, "dismissed", json_true());
            found = true;
        }
    }
    if (!found) {
        kl_fail(err, KL_E_NOT_FOUND, "no recorded statement is named \"%s\"", wanted);
        kl_err_hint(err, "\"kalam migrate --check\" prints the names. To dismiss a query in a source file, delete it.");
    }
    return found ? KL_OK : KL_E_NOT_FOUND;
}

/* Reads and updates the record, and adds the members that need an entry to u->statements. The caller holds its lock. */
static enum kl_rc add_recorded(
    struct kl_unlisted *u, struct kl_cli *cli, const struct kl_unlisted_options *o, struct kl_err *err) {
    json_auto_t *stored = kl_path_exists(RECORD) ? json_load_file(RECORD, 0, NULL) : json_object();
    if (!json_is_object(stored)) {
        kl_fail(err, KL_E_CORRUPT, "file " RECORD " is corrupt");
        kl_err_hint(err, "Delete it, and use the application's new features again under \"kalam dev\".");
        return KL_E_CORRUPT;
    }
    json_auto_t *record = json_deep_copy(stored);
    if (o->server != KL_UNLISTED_NO_SERVER) {
        KL_TRY(merge_rows(u, cli, o->server == KL_UNLISTED_DEV_SERVER, record, err));
    }
    if (o->dismissed != NULL) {
        KL_TRY(dismiss(u, record, o->dismissed, err));
    }
    if (o->server != KL_UNLISTED_OTHER_SERVER && !json_equal(record, stored)) {
        kl_autofree char *text = json_dumps(record, JSON_INDENT(2));
        KL_TRY(kl_file_write_atomic(RECORD, kl_slice_str(text), 0600, err));
    }

    const char *name;
    json_t *statement;
    json_object_foreach(record, name, statement) {
        if (needs_entry(u, statement)) {
            json_object_set_new(statement, "name", json_string(name));
            json_array_append(u->statements, statement);
        }
    }
    if (json_object_size(record) >= RECORD_MAX) {
        const char *reason = "the record is full, so statements may be missing; run \"kalam allow dismiss all\"";
        json_array_append_new(u->statements, json_pack("{ss ss}", "location", RECORD, "reason", reason));
    }
    return KL_OK;
}

/* ---- entry points ---- */

enum kl_rc kl_unlisted_init(struct kl_unlisted *u, struct kl_cli *cli, const struct kl_project *project,
    const struct kl_unlisted_options *o, struct kl_err *err) {
    *u = (struct kl_unlisted){.statements = json_array(), .warnings = json_array()};
    /* The record is also saved if a source file cannot be read. */
    struct kl_err files_err = {0};
    enum kl_rc files_rc = read_migrations(&u->listed, &files_err), rc = KL_OK;
    files_rc = files_rc == KL_OK ? add_source(u, project, &files_err) : files_rc;

    int lock = -1;
    int64_t end_ms = kl_clock_mono_ms() + LOCK_WAIT_MS;
    while (kl_path_exists(KL_PROJECT_STATE_DIR) && (rc = kl_file_lock(RECORD_LOCK, &lock, err)) == KL_E_EXISTS &&
           kl_clock_mono_ms() < end_ms && kl_cli__sleep(10)) {
        kl_err_clear(err);
    }
    rc = rc == KL_OK ? add_recorded(u, cli, o, err) : rc;
    kl_file_unlock(lock);
    if (files_rc != KL_OK) {
        *err = files_err;
    }
    return files_rc != KL_OK ? files_rc : rc;
}

void kl_unlisted_deinit(struct kl_unlisted *u) {
    json_decref(u->statements);
    json_decref(u->warnings);
    kl_entries_deinit(&u->listed);
    kl_entries_deinit(&u->source);
}

void kl_unlisted_print(struct kl_cli *cli, const char *label, const json_t *statement) {
    kl_auto_buf line = {0};
    for (const char *c = kl_project__text(statement, "sql"); *c != '\0'; c++) {
        if (!isspace((unsigned char)*c)) {
            kl_buf_putc(&line, *c);
        } else if (line.len > 0 && c[1] != '\0' && !isspace((unsigned char)c[1])) {
            kl_buf_putc(&line, ' ');
        }
    }
    const char *reason = kl_project__text(statement, "reason");
    if (reason[0] != '\0') {
        kl_buf_printf(&line, " (%s)", reason);
    }
    const char *origin = kl_project__text(statement, json_object_get(statement, "name") ? "name" : "location");
    kl_project__log(cli, label, "%s: %.*s", origin, KL_FMT(kl_buf_view(&line)));
}

void kl_unlisted_warn(struct kl_cli *cli, const struct kl_unlisted *u) {
    for (size_t i = 0; i < json_array_size(u->warnings); i++) {
        kl_project__log(cli, "warning", "%s", json_string_value(json_array_get(u->warnings, i)));
    }
}

bool kl_project__check_unlisted(struct kl_cli *cli, const struct kl_project *project) {
    __attribute__((cleanup(kl_unlisted_deinit))) struct kl_unlisted u = {0};
    struct kl_err err = {0};
    kl_autofree char *url = kl_project__dev_url(".");
    const struct kl_unlisted_options options = {.server = url != NULL ? KL_UNLISTED_DEV_SERVER : KL_UNLISTED_NO_SERVER};
    if ((url != NULL && !kl_project__connect(cli)) ||
        !kl_project__ok(cli, kl_unlisted_init(&u, cli, project, &options, &err), &err)) {
        return false;
    }
    kl_unlisted_warn(cli, &u);
    size_t n = json_array_size(u.statements);
    for (size_t i = 0; i < n; i++) {
        kl_unlisted_print(cli, "unlisted", json_array_get(u.statements, i));
    }
    return n == 0 ||
           kl_project__fail(cli, KL_UNLISTED_HINT, "no migration allows %zu statement%s", n, n > 1 ? "s" : "");
}
