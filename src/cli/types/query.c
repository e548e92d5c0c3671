/* Collects the queries of a program, and fetches their types from the server. */
#include "cli/types/internal.h"
#include "os/os.h"

#include <ctype.h>
#include <stdlib.h>

#define SOURCE_MAX ((size_t)16 << 20)
#define QUERIES_MAX 100000

struct source_reader {
    const json_t *query_files;
    struct kl_types_queries *out;
};

static bool is_query_file(const struct source_reader *r, const char *path) {
    kl_autofree char *real = realpath(path, NULL);
    for (size_t i = 0; real != NULL && i < json_array_size(r->query_files); i++) {
        kl_autofree char *other = realpath(json_string_value(json_array_get(r->query_files, i)), NULL);
        if (other != NULL && strcmp(real, other) == 0) {
            return true;
        }
    }
    return false;
}

/* Appends the queries of a file that matches a pattern, unless it is generated, in Python, or a query file. */
static enum kl_rc search_file(void *ctx, const char *path, struct kl_err *err) {
    const struct source_reader *r = ctx;
    kl_auto_buf text = {0};
    if (kl_types__has_extension(path, ".py") || is_query_file(r, path)) {
        return KL_OK;
    }
    enum kl_rc rc = kl_file_read(path, SOURCE_MAX, &text, err);
    if (rc != KL_OK) {
        return kl_path_exists(path) ? rc : KL_OK; /* an editor may be replacing the file */
    }
    if (text.len > 0 && !kl_slice_starts_with(kl_buf_view(&text), KL_S(KL_TYPES_HEADER))) {
        kl_types__find(kl_buf_view(&text), path, r->out);
    }
    if (r->out->n > QUERIES_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "too many queries (maximum %d)", QUERIES_MAX);
    }
    return KL_OK;
}

enum kl_rc kl_types__read(
    const json_t *query_files, const json_t *patterns, struct kl_types_queries *out, struct kl_err *err) {
    for (size_t i = 0; i < json_array_size(query_files); i++) {
        const char *path = json_string_value(json_array_get(query_files, i));
        kl_auto_buf text = {0};
        KL_TRY(kl_file_read(path, SOURCE_MAX, &text, err));
        KL_TRY(kl_types__declared(text.len > 0 ? kl_buf_view(&text) : KL_S(""), path, out, err));
    }
    struct source_reader reader = {query_files, out};
    for (size_t i = 0; i < json_array_size(patterns); i++) {
        KL_TRY(kl_types__each_file(json_string_value(json_array_get(patterns, i)), search_file, &reader, err));
    }
    return KL_OK;
}

struct kl_types_query *kl_types__add(
    struct kl_types_queries *queries, struct kl_slice sql, const char *path, unsigned line) {
    queries->all = kl_xrealloc(queries->all, (queries->n + 1) * sizeof(*queries->all));
    queries->all[queries->n] =
        (struct kl_types_query){.sql = kl_xprintf("%.*s", KL_FMT(sql)), .path = kl_xstrdup(path), .line = line};
    return &queries->all[queries->n++];
}

void kl_types__query_deinit(struct kl_types_query *q) {
    free(q->sql);
    free(q->type);
    free(q->constant);
    free(q->path);
    json_decref(q->statements);
    json_decref(q->params);
    json_decref(q->schema);
}

void kl_types__queries_deinit(struct kl_types_queries *queries) {
    for (size_t i = 0; i < queries->n; i++) {
        kl_types__query_deinit(&queries->all[i]);
    }
    free(queries->all);
    *queries = (struct kl_types_queries){0};
}

bool kl_types__starts_with(struct kl_slice sql, const char *words) {
    const struct kl_slice first = kl_cli__next_token(sql, &(size_t){0});
    kl_autofree char *word = kl_xprintf(" %.*s ", KL_FMT(first)), *all = kl_xprintf(" %s ", words);
    return strcasestr(all, word) != NULL;
}

/* Describes one statement of a query, and reports it if it is invalid. Stores its types if it is the whole query,
 * unless an earlier call has. */
static enum kl_rc describe(
    struct kl_cli *cli, struct kl_types_query *q, struct kl_query request, bool is_whole, struct kl_err *err) {
    struct kl_reply reply = {0};
    KL_TRY(kl_cli__send_query(cli, request, &reply, err));
    enum kl_rc rc = KL_OK;
    if (reply.failed && (reply.http_status >= 500 || reply.http_status == 401 || reply.http_status == 429)) {
        rc = kl_fail(err, KL_E_EXEC, "%s:%u: %s", q->path, q->line, reply.message);
    } else if (reply.failed) {
        kl_autofree char *message = kl_xprintf("%s:%u: %s", q->path, q->line, kl_cli__unnumbered_message(&reply));
        kl_cli__print_failure(
            cli, &(struct kl_cli_failure){.message = message, .hint = reply.hint, .offset = SIZE_MAX});
        q->is_invalid = true;
    } else if (is_whole && q->params == NULL) {
        q->params = json_incref(json_object_get(json_array_get(reply.results, 0), "schema"));
        q->schema = json_incref(json_object_get(json_array_get(reply.results, 1), "schema"));
    }
    kl_reply_deinit(&reply);
    return rc;
}

/* Describes the statements of a query, up to the first whose effect the others may need. */
static enum kl_rc describe_string(struct kl_cli *cli, struct kl_types_query *q, const char *ns, struct kl_err *err) {
    const struct kl_slice sql = kl_slice_str(q->sql);
    for (size_t at = 0, next; at != SIZE_MAX; at = next) {
        next = kl_cli__statement_at(sql, at, 2);
        const struct kl_slice statement = kl_slice(sql.ptr + at, KL_MIN(next, sql.len) - at);
        const struct kl_query request = {.sql = statement, .namespace_id = ns, .describe = true};
        KL_TRY(describe(cli, q, request, statement.len == sql.len, err));
        next = kl_types__starts_with(statement, "create alter drop set use prepare declare do") ? SIZE_MAX : next;
    }
    return KL_OK;
}

enum kl_rc kl_types__describe(
    struct kl_cli *cli, struct kl_types_queries *queries, const char *ns, size_t *ret_n_invalid, struct kl_err *err) {
    size_t n_invalid = 0;
    for (struct kl_types_query *q = queries->all; q < queries->all + queries->n; q++) {
        if (q->statements == NULL && !q->is_invalid) { /* the members of a transaction are queries of their own */
            KL_TRY(describe_string(cli, q, ns, err));
            n_invalid += q->is_invalid;
        }
    }
    *ret_n_invalid = n_invalid;
    return KL_OK;
}

static bool is_word_byte(char c) { return isalnum((unsigned char)c) || c == '_'; }

/* Appends the qualified name at the start of a string, without its quotes, and returns the number of its parts. */
static size_t put_table_name(const char *at, struct kl_buf *out) {
    size_t n_parts = 1;
    const char *start = at;
    for (bool is_quoted = false; *at != '\0'; at++) {
        if (*at == '"') {
            is_quoted = !is_quoted;
        } else if (is_quoted) {
            kl_buf_putc(out, *at);
        } else if (is_word_byte(*at) || *at == '$' || *at == '.' || (unsigned char)*at >= 0x80) {
            n_parts += *at == '.';
            kl_buf_putc(out, (char)tolower((unsigned char)*at));
        } else {
            break;
        }
    }
    return at > start ? n_parts : 0;
}

bool kl_types__watch_table(const char *sql, struct kl_buf *out) {
    kl_auto_buf name = {0};
    size_t n_tables = 0, n_parts = 0;
    for (const char *at = sql; *at != '\0'; at++) {
        bool is_keyword = strncasecmp(at, "from", 4) == 0 || strncasecmp(at, "join", 4) == 0;
        if (is_keyword && (at == sql || !is_word_byte(at[-1])) && isspace((unsigned char)at[4])) {
            size_t n = put_table_name(at + 4 + strspn(at + 4, " \t\r\n"), &name);
            n_tables += n > 0;
            n_parts += n;
        }
    }
    if (n_tables == 1) {
        kl_buf_printf(out, "%s%.*s", n_parts == 1 ? "default." : "", KL_FMT(kl_buf_view(&name)));
    }
    return n_tables == 1;
}
