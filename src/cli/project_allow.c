/* Implements `kalam allow`, which writes the requests of a project's query files to migrations/allowed.sql.
 *
 * The file depends only on those files, and is equal on every computer: it has no paths or line numbers, and its
 * entries are sorted. An entry's name ends with a hash of what it allows, so a changed query gets a new entry, and the
 * old one can stay on a server for the pages that still send it. */
#include "catalog/allow_list.h"
#include "cli/project.h"
#include "crypto/sha256.h"
#include "sql/lex/request_key.h"

#include <ctype.h>
#include <stdlib.h>

#define HEADER                                                                                                         \
    "-- Written by `kalam allow` from the source code; do not edit. Run that command after a merge conflict too.\n"    \
    "-- `kalam migrate` adds these entries after the migrations.\n"
#define NAME_MAX_BYTES 40 /* leaves space for the prefix and the hash within the limit on identifiers */
#define KEY_HINT                                                                                                       \
    "Export each query as a constant, and name those files under [queries]: allowed = [\"src/queries.ts\"]."

/* ---- entries ---- */

/* Appends the name of a query's constant in snake case. */
static void put_name(const struct kl_types_query *q, struct kl_buf *out) {
    const size_t start = out->len;
    const struct kl_slice word = kl_slice_str(q->constant);
    for (size_t i = 0; i < word.len && out->len - start < NAME_MAX_BYTES; i++) {
        unsigned char c = (unsigned char)word.ptr[i];
        bool starts_word = i > 0 && isupper(c) && islower((unsigned char)word.ptr[i - 1]);
        kl_buf_puts(out, starts_word ? "_" : "");
        if (c < 0x80 && (isalnum(c) || c == '_')) {
            kl_buf_putc(out, (char)tolower(c));
        }
    }
}

/* Adds the entry for a request in a namespace. */
static enum kl_rc add_entry(
    struct kl_request_list *list, const struct kl_types_query *q, const char *ns, struct kl_err *err) {
    kl_auto_buf strings = {0};
    struct kl_request_key key;
    kl_request_key_init(&key, q->statements != NULL);
    for (size_t i = 0; i < KL_MAX(json_array_size(q->statements), (size_t)1); i++) {
        struct kl_slice text =
            kl_slice_str(q->statements ? json_string_value(json_array_get(q->statements, i)) : q->sql);
        kl_request_key_add(&key, text);
        kl_request_key_validate(&key, text);
        kl_buf_puts(&strings, i > 0 ? ",\n  " : "\n  ");
        kl_allowed_quote(kl_slice_trim(text), &strings);
    }
    if (key.problem != NULL) {
        return kl_fail(
            err, KL_E_INVALID_INPUT, "%s:%u: the request cannot be allowed: %s", q->path, q->line, key.problem);
    }

    /* The hash covers the tokens, so that reformatting a query keeps its entry. */
    kl_auto_buf hashed = {0}, name = {0}, definition = {0};
    uint8_t digest[SHA256_DIGEST_LENGTH];
    kl_buf_printf(&hashed, "%s.", ns);
    kl_buf_slice(&hashed, kl_request_key_view(&key));
    kl_sha256(kl_buf_view(&hashed), digest);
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
    return KL_OK;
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
    *list = (struct kl_request_list){0};
    if (project->query_files == NULL) {
        kl_fail(err, KL_E_NOT_FOUND, "kalam.toml has no key queries.allowed");
        kl_err_hint(err, KEY_HINT);
        return KL_E_NOT_FOUND;
    }
    KL_TRY(kl_types__read(project->query_files, NULL, &list->queries, err));
    const char *ns = project->namespace_id != NULL ? project->namespace_id : "default";
    for (const struct kl_types_query *q = list->queries.all; q < list->queries.all + list->queries.n; q++) {
        if (q->origin == KL_TYPES_LISTED) {
            KL_TRY(add_entry(list, q, ns, err));
            if (q->statements == NULL && kl_types__starts_with(kl_slice_str(q->sql), "select with (")) {
                KL_TRY(add_entry(list, q, "default", err)); /* a watch is always in that namespace */
            }
        }
    }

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
    kl_buf_deinit(&list->text);
    kl_types__queries_deinit(&list->queries);
}

/* ---- the file ---- */

enum kl_rc kl_request_list_read_file(struct kl_buf *out, struct kl_err *err) {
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
    KL_TRY(kl_request_list_read_file(&file, err));
    if (kl_slice_eq(kl_buf_view(&file), kl_buf_view(&list->text))) {
        return KL_OK;
    }
    KL_TRY(kl_dir_create("migrations", 0755, err));
    return kl_file_write_atomic(KL_ALLOW_FILE, kl_buf_view(&list->text), 0644, err);
}

bool kl_request_list_check(const struct kl_request_list *list, struct kl_cli *cli) {
    kl_auto_buf file = {0};
    struct kl_err err = {0};
    bool ok = kl_project__ok(cli, kl_request_list_read_file(&file, &err), &err);
    if (ok && !kl_slice_eq(kl_buf_view(&file), kl_buf_view(&list->text))) {
        print_new(cli, list, kl_buf_view(&file), "unlisted");
        const char *hint = "Run \"kalam allow\", and commit the file.";
        const char *state = kl_path_exists(KL_ALLOW_FILE) ? "outdated" : "missing";
        ok = kl_project__fail(cli, hint, "file " KL_ALLOW_FILE " is %s", state);
    }
    return ok;
}

bool kl_project__allow(struct kl_cli *cli, const struct kl_project *project) {
    __attribute__((cleanup(kl_request_list_deinit))) struct kl_request_list list = {0};
    kl_auto_buf file = {0};
    struct kl_err err = {0};
    if (!kl_project__ok(cli, kl_request_list_init(&list, project, &err), &err) ||
        !kl_project__ok(cli, kl_request_list_read_file(&file, &err), &err) ||
        !kl_project__ok(cli, kl_request_list_write(&list, &err), &err)) {
        return false;
    }
    print_new(cli, &list, kl_buf_view(&file), "allow");
    bool is_unchanged = kl_slice_eq(kl_buf_view(&file), kl_buf_view(&list.text));
    kl_project__log(cli, "allow", is_unchanged ? KL_ALLOW_FILE " is up to date" : "wrote " KL_ALLOW_FILE);
    return true;
}
