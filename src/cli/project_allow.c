/* Implements `kalam allow`, which writes the requests of a project's source code to migrations/allowed.sql.
 *
 * The file depends only on the source, and is equal on every computer: it has no paths or line numbers, and its entries
 * are sorted. An entry's name ends with a hash of what it allows, so a changed query gets a new entry, and the old one
 * can stay on a server for the pages that still send it. */
#include "catalog/allow_list.h"
#include "cli/project.h"
#include "sql/lex/request_key.h"

#include <ctype.h>
#include <openssl/sha.h>
#include <stdlib.h>

#define HEADER                                                                                                         \
    "-- Written by `kalam allow` from the source code; do not edit. Run that command after a merge conflict too.\n"    \
    "-- `kalam migrate` adds these entries after the migrations.\n"
#define NAME_MAX_BYTES 40 /* leaves space for the prefix and the hash within the limit on identifiers */
#define IGNORE_HINT                                                                                                    \
    "If you have allowed it in a migration, or users never send it, add the comment \"// kalam: ignore\" to that "     \
    "line."

/* ---- the source ---- */

struct source_reader {
    struct kl_types_queries *queries;
    json_t *excluded; /* has a member for the real path of each file that is skipped */
    size_t n_files;
};

static bool is_test(const char *path) {
    static const char *const marks[] = {
        ".test.", ".spec.", ".stories.", "/setupTests.", "/test/", "/tests/", "/__tests__/", "/__mocks__/", "/e2e/"};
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

/* ---- entries ---- */

/* Adds a problem, unless the previous one has the same line. */
static void add_problem(struct kl_request_list *list, const char *path, unsigned line, const char *reason) {
    kl_autofree char *location = kl_xprintf("%s:%u: ", path, line);
    const char *previous = json_string_value(json_array_get(list->problems, json_array_size(list->problems) - 1));
    if (previous == NULL || strncmp(previous, location, strlen(location)) != 0) {
        json_t *problem = json_sprintf("%s%s", location, reason); /* NULL if the path is not UTF-8 */
        json_array_append_new(list->problems, problem != NULL ? problem : json_string(reason));
    }
}

/* Appends the name of a query's constant in snake case, or else its first word. */
static void put_name(const struct kl_types_query *q, struct kl_buf *out) {
    size_t position = 0, start = out->len;
    struct kl_slice word =
        q->constant != NULL ? kl_slice_str(q->constant) : kl_cli__next_token(kl_slice_str(q->sql), &position);
    for (size_t i = 0; i < word.len && out->len - start < NAME_MAX_BYTES; i++) {
        unsigned char c = (unsigned char)word.ptr[i];
        bool starts_word = i > 0 && isupper(c) && islower((unsigned char)word.ptr[i - 1]);
        kl_buf_puts(out, starts_word ? "_" : "");
        if (c < 0x80 && (isalnum(c) || c == '_')) {
            kl_buf_putc(out, (char)tolower(c));
        }
    }
}

/* Adds the entry for a request in a namespace. `sql` is the text that is sent, unless the query is a transaction. */
static void add_entry(
    struct kl_request_list *list, const struct kl_types_query *q, const char *ns, struct kl_slice sql) {
    kl_auto_buf strings = {0};
    struct kl_request_key key;
    kl_request_key_init(&key, q->statements != NULL);
    for (size_t i = 0; i < KL_MAX(json_array_size(q->statements), (size_t)1); i++) {
        struct kl_slice text = q->statements ? kl_slice_str(json_string_value(json_array_get(q->statements, i))) : sql;
        kl_request_key_add(&key, text);
        kl_request_key_validate(&key, text);
        kl_buf_puts(&strings, i > 0 ? ",\n  " : "\n  ");
        kl_allowed_quote(kl_slice_trim(text), &strings);
    }
    if (key.problem != NULL || !kl_utf8_valid(kl_buf_view(&strings))) {
        kl_autofree char *reason =
            kl_xprintf("the request cannot be allowed: %s", key.problem ? key.problem : "it is not valid UTF-8");
        add_problem(list, q->path, q->line, reason);
        return;
    }

    /* The hash covers the tokens, so that reformatting a query keeps its entry. */
    kl_auto_buf hashed = {0}, name = {0}, definition = {0};
    uint8_t digest[SHA256_DIGEST_LENGTH];
    kl_buf_printf(&hashed, "%s.", ns);
    kl_buf_slice(&hashed, kl_request_key_view(&key));
    SHA256((const uint8_t *)hashed.data, hashed.len, digest);
    kl_buf_puts(&name, KL_ALLOWED_PREFIX);
    put_name(q, &name);
    kl_buf_putc(&name, '_');
    kl_hex_encode(&name, kl_slice(digest, KL_ALLOWED_HASH_DIGITS / 2));

    kl_buf_puts(&definition, "ALLOW STATEMENT IF NOT EXISTS ");
    kl_name_print(ns, &definition);
    kl_buf_printf(&definition, ".%.*s%s AS%.*s;\n", KL_FMT(kl_buf_view(&name)),
        q->statements != NULL ? " WITH (TRANSACTION)" : "", KL_FMT(kl_buf_view(&strings)));
    list->entries = kl_xrealloc(list->entries, (list->n_entries + 1) * sizeof(*list->entries));
    list->entries[list->n_entries++] = (struct kl_allow_entry){.name = kl_xprintf("%.*s", KL_FMT(kl_buf_view(&name))),
        .definition = kl_xprintf("%.*s", KL_FMT(kl_buf_view(&definition))),
        .query = q};
}

/* Returns the uses that a query needs entries for. An unknown use may reach either method. */
static unsigned listed_uses(const struct kl_types_query *q, bool is_browser) {
    if (q->is_computed || !((is_browser && !q->is_on_server) || q->is_marked)) {
        return 0;
    }
    unsigned unknown = q->uses == 0 || q->has_other_use ? KL_TYPES_RUN | KL_TYPES_WATCH : 0;
    return (q->uses | unknown) & ~(unsigned)KL_TYPES_PART;
}

/* Adds the requests of a query. A subscription has no namespace, but `preload` sends a watch's text as a request. */
static void add_query(struct kl_request_list *list, const struct kl_types_query *q, unsigned uses, const char *ns) {
    if (uses & KL_TYPES_RUN) {
        add_entry(list, q, ns, kl_slice_str(q->sql));
    }
    if (uses & KL_TYPES_SUBSCRIBE) {
        add_entry(list, q, "default", kl_slice_str(q->sql));
    }
    if (uses & KL_TYPES_WATCH) {
        kl_auto_buf text = {0};
        kl_types__watch_text(kl_slice_str(q->sql), &text);
        add_entry(list, q, "default", kl_buf_view(&text));
        add_entry(list, q, ns, kl_buf_view(&text));
    }
}

/* Adds a problem for code whose requests the list would miss. */
static void add_gap(struct kl_request_list *list, const struct kl_types_gap *gap, const char *ns) {
    static const char *const reasons[] = {
        [KL_TYPES_GAP_COMPUTED] = "the SQL is concatenated, or is not a constant; use one string with parameters, "
                                  "or mark a fixed string with \"// kalam: allow\"",
        [KL_TYPES_GAP_ARGUMENT] = "the query is neither a string nor a constant of the files in queries.browser",
        [KL_TYPES_GAP_MARK] = "no SQL string directly follows the comment \"kalam: allow\"; move it above one",
        [KL_TYPES_GAP_BUILDER] = "a query builder composes its SQL at run time; write the queries as constants",
        [KL_TYPES_GAP_TRANSACTION] = "users can run a transaction only as an array of sql templates; pass such an "
                                     "array, or call a function"};
    if (gap->kind != KL_TYPES_GAP_NAMESPACE) {
        add_problem(list, gap->path, gap->line, reasons[gap->kind]);
    } else if (gap->name == NULL) {
        add_problem(list, gap->path, gap->line, "the client's namespace is not a string literal");
    } else if (strcmp(gap->name, ns) != 0) {
        kl_autofree char *reason = kl_xprintf(
            "the client's namespace is \"%s\", but queries.namespace in kalam.toml is \"%s\"", gap->name, ns);
        add_problem(list, gap->path, gap->line, reason);
    }
}

static void add_queries(struct kl_request_list *list, bool is_browser) {
    const struct kl_types_queries *queries = is_browser ? &list->browser : &list->backend;
    for (const struct kl_types_query *q = queries->all; q < queries->all + queries->n; q++) {
        add_query(list, q, listed_uses(q, is_browser), list->namespace_id);
    }
    for (const struct kl_types_gap *gap = queries->gaps; gap < queries->gaps + queries->n_gaps; gap++) {
        if (is_browser || gap->is_marked) {
            add_gap(list, gap, list->namespace_id);
        }
    }
}

static int by_name(const void *a, const void *b) {
    const struct kl_allow_entry *x = a, *y = b;
    int order = strcmp(x->name, y->name);
    return order != 0 ? order : strcmp(x->definition, y->definition);
}

/* Sorts the entries, and keeps only the first of those that allow the same request. */
static void sort_entries(struct kl_request_list *list) {
    if (list->n_entries > 0) {
        qsort(list->entries, list->n_entries, sizeof(*list->entries), by_name);
    }
    json_auto_t *seen = json_object();
    size_t n = 0;
    for (struct kl_allow_entry *e = list->entries; e < list->entries + list->n_entries; e++) {
        const char *hash = kl_allowed_hash(kl_slice_str(e->name)).ptr;
        if (json_object_get(seen, hash) == NULL) {
            json_object_set_new(seen, hash, json_true());
            list->entries[n++] = *e;
        } else {
            free(e->name);
            free(e->definition);
        }
    }
    list->n_entries = n;
}

enum kl_rc kl_request_list_init(struct kl_request_list *list, const struct kl_project *project, struct kl_err *err) {
    *list = (struct kl_request_list){
        .problems = json_array(), .namespace_id = project->namespace_id != NULL ? project->namespace_id : "default"};
    KL_TRY(read_source(project, true, &list->browser, err));
    KL_TRY(read_source(project, false, &list->backend, err));
    add_queries(list, true);
    add_queries(list, false);

    sort_entries(list);
    kl_buf_puts(&list->text, HEADER);
    for (size_t i = 0; i < list->n_entries; i++) {
        kl_buf_printf(&list->text, "\n%s", list->entries[i].definition);
    }
    return list->text.failed ? kl_fail(err, KL_E_TOO_LARGE, KL_ALLOW_FILE " would be too large") : KL_OK;
}

void kl_request_list_deinit(struct kl_request_list *list) {
    for (size_t i = 0; i < list->n_entries; i++) {
        free(list->entries[i].name);
        free(list->entries[i].definition);
    }
    free(list->entries);
    json_decref(list->problems);
    kl_buf_deinit(&list->text);
    kl_types__queries_deinit(&list->browser);
    kl_types__queries_deinit(&list->backend);
}

/* ---- the file ---- */

/* Reads the file without carriage returns, which Git may have added. A missing file is empty. */
static enum kl_rc read_file(struct kl_buf *out, struct kl_err *err) {
    if (kl_path_exists(KL_ALLOW_FILE)) {
        KL_TRY(kl_file_read(KL_ALLOW_FILE, KL_ALLOW_FILE_MAX_BYTES, out, err));
    }
    size_t n = 0;
    for (size_t i = 0; i < out->len; i++) {
        if (out->data[i] != '\r' || i + 1 == out->len || out->data[i + 1] != '\n') {
            out->data[n++] = out->data[i];
        }
    }
    out->len = n;
    return KL_OK;
}

/* Prints each entry that the file's text lacks, with its location. */
static void print_new(struct kl_cli *cli, const struct kl_request_list *list, struct kl_slice file, const char *label) {
    for (size_t i = 0; i < list->n_entries; i++) {
        const struct kl_allow_entry *e = &list->entries[i];
        if (file.len == 0 || memmem(file.ptr, file.len, e->name, strlen(e->name)) == NULL) {
            kl_autofree char *sql = kl_project__one_line(e->query->sql);
            kl_project__log(cli, label, "%s:%u: %s", e->query->path, e->query->line, sql);
        }
    }
}

enum kl_rc kl_request_list_write(const struct kl_request_list *list, struct kl_err *err) {
    kl_auto_buf file = {0};
    KL_TRY(read_file(&file, err));
    if (kl_slice_eq(kl_buf_view(&file), kl_buf_view(&list->text))) {
        return KL_OK;
    }
    KL_TRY(kl_dir_create("migrations", 0755, err));
    return kl_file_write_atomic(KL_ALLOW_FILE, kl_buf_view(&list->text), 0644, err);
}

/* Returns false after reporting the code whose requests are unknown, if there is any. */
static bool check_problems(struct kl_cli *cli, const struct kl_request_list *list) {
    size_t n = json_array_size(list->problems);
    for (size_t i = 0; i < n; i++) {
        kl_project__log(cli, "unknown", "%s", json_string_value(json_array_get(list->problems, i)));
    }
    return n == 0 ||
           kl_project__fail(cli, IGNORE_HINT, "the requests of %zu line%s cannot be listed", n, n > 1 ? "s" : "");
}

bool kl_request_list_check(const struct kl_request_list *list, struct kl_cli *cli) {
    kl_auto_buf file = {0};
    struct kl_err err = {0};
    bool ok = kl_project__ok(cli, read_file(&file, &err), &err);
    if (ok && !kl_slice_eq(kl_buf_view(&file), kl_buf_view(&list->text))) {
        print_new(cli, list, kl_buf_view(&file), "unlisted");
        const char *hint = "Run \"kalam allow\", and commit the file.";
        const char *state = kl_path_exists(KL_ALLOW_FILE) ? "outdated" : "missing";
        ok = kl_project__fail(cli, hint, "file " KL_ALLOW_FILE " is %s", state);
    }
    return check_problems(cli, list) && ok;
}

bool kl_project__allow(struct kl_cli *cli, const struct kl_project *project) {
    __attribute__((cleanup(kl_request_list_deinit))) struct kl_request_list list = {0};
    kl_auto_buf file = {0};
    struct kl_err err = {0};
    if (!kl_project__ok(cli, kl_request_list_init(&list, project, &err), &err) ||
        !kl_project__ok(cli, read_file(&file, &err), &err) ||
        !kl_project__ok(cli, kl_request_list_write(&list, &err), &err)) {
        return false;
    }
    print_new(cli, &list, kl_buf_view(&file), "allow");
    bool is_unchanged = kl_slice_eq(kl_buf_view(&file), kl_buf_view(&list.text));
    kl_project__log(cli, "allow", is_unchanged ? KL_ALLOW_FILE " is up to date" : "wrote " KL_ALLOW_FILE);
    return check_problems(cli, &list);
}

/* ---- binding ---- */

/* Binds one query in a namespace. Returns false after reporting its error. */
static bool bind_query(struct kl_cli *cli, struct kl_types_query *q, const char *ns) {
    struct kl_err err = {0};
    size_t n_invalid = 0;
    struct kl_types_queries one = {.all = q, .n = 1};
    return kl_project__ok(cli, kl_types__describe(cli, &one, ns, &n_invalid, &err), &err) && n_invalid == 0;
}

bool kl_request_list_bind(struct kl_request_list *list, struct kl_cli *cli, bool only_listed) {
    bool ok = true;
    for (size_t i = 0; i < list->browser.n + list->backend.n && !kl_cli__interrupted(); i++) {
        bool is_browser = i < list->browser.n;
        struct kl_types_query *q = is_browser ? &list->browser.all[i] : &list->backend.all[i - list->browser.n];
        if (!q->is_invalid && (!only_listed || listed_uses(q, is_browser) != 0)) {
            bool subscribes = q->uses & (KL_TYPES_WATCH | KL_TYPES_SUBSCRIBE);
            ok &= bind_query(cli, q, subscribes ? NULL : list->namespace_id);
        }
    }
    return ok;
}
