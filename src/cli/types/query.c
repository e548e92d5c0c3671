/* Collects the queries of a program, and fetches their types from the server. */
#include "cli/types/internal.h"
#include "os/os.h"
#include "sql/lex/lex.h"

#include <ctype.h>
#include <stdlib.h>

#define SOURCE_MAX ((size_t)16 << 20)
#define QUERIES_MAX 100000 /* includes the references to constants */

enum kl_rc kl_types__read_file(void *queries, const char *path, struct kl_err *err) {
    struct kl_types_queries *out = queries;
    kl_auto_buf text = {0};
    enum kl_rc rc = kl_file_read(path, SOURCE_MAX, &text, err);
    if (rc != KL_OK) {
        return kl_path_exists(path) ? rc : KL_OK; /* an editor may be replacing the file */
    }
    if (text.len > 0 && !kl_slice_starts_with(kl_buf_view(&text), KL_S(KL_TYPES_HEADER))) {
        KL_TRY(kl_types__find(kl_buf_view(&text), path, out, err));
    }
    return out->n <= QUERIES_MAX ? KL_OK : kl_fail(err, KL_E_TOO_LARGE, "too many queries (maximum %d)", QUERIES_MAX);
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

static void gap_deinit(struct kl_types_gap *gap) {
    free(gap->name);
    free(gap->path);
}

void kl_types__queries_deinit(struct kl_types_queries *queries) {
    for (size_t i = 0; i < queries->n_gaps; i++) {
        gap_deinit(&queries->gaps[i]);
    }
    free(queries->gaps);
    json_decref(queries->strings);
    json_decref(queries->mentioned);
    for (size_t i = 0; i < queries->n; i++) {
        kl_types__query_deinit(&queries->all[i]);
    }
    free(queries->all);
    *queries = (struct kl_types_queries){0};
}

/* Adds the use of a reference to the constants of its name, and returns true if there are any. */
static bool add_use(struct kl_types_queries *queries, const struct kl_types_query *reference, bool same_file) {
    bool found = false;
    for (struct kl_types_query *q = queries->all; q < queries->all + queries->n; q++) {
        if (q->sql != NULL && q->constant != NULL && strcmp(q->constant, reference->constant) == 0 &&
            (!same_file || strcmp(q->path, reference->path) == 0)) {
            q->uses |= reference->uses;
            found = true;
        }
    }
    return found;
}

/* Returns false if the name in a gap shows that its line sends no unknown request. */
static bool is_gap(struct kl_types_queries *queries, const struct kl_types_gap *gap) {
    if (gap->kind == KL_TYPES_GAP_COMPUTED && gap->name != NULL) {
        return add_use(queries, &(struct kl_types_query){.constant = gap->name}, false);
    }
    return gap->kind != KL_TYPES_GAP_ARGUMENT || gap->name == NULL || !json_object_get(queries->strings, gap->name);
}

static void resolve_gaps(struct kl_types_queries *queries) {
    size_t n = 0;
    for (struct kl_types_gap *gap = queries->gaps; gap < queries->gaps + queries->n_gaps; gap++) {
        if (!is_gap(queries, gap)) {
            gap_deinit(gap);
        } else {
            queries->gaps[n++] = *gap;
        }
    }
    queries->n_gaps = n;
}

void kl_types__resolve(struct kl_types_queries *queries) {
    for (struct kl_types_query *q = queries->all; q < queries->all + queries->n; q++) {
        if (q->sql == NULL && q->constant != NULL && !add_use(queries, q, true)) {
            add_use(queries, q, false);
        }
        q->has_other_use = q->constant != NULL && json_object_get(queries->mentioned, q->constant) != NULL;
    }
    size_t n = 0;
    for (size_t i = 0; i < queries->n; i++) {
        if (queries->all[i].sql == NULL) {
            kl_types__query_deinit(&queries->all[i]);
        } else {
            queries->all[n++] = queries->all[i];
        }
    }
    queries->n = n;
    resolve_gaps(queries);
}

/* Returns true if a statement can change the meaning of those that follow it in a request. */
static bool affects_later_statements(struct kl_slice sql) {
    static const char *const verbs[] = {"create", "alter", "drop", "set", "use", "prepare", "declare", "do"};
    size_t position = 0;
    const struct kl_slice verb = kl_cli__next_token(sql, &position);
    bool found = false;
    for (size_t i = 0; i < KL_LEN(verbs); i++) {
        found |= kl_slice_ieq_str(verb, verbs[i]);
    }
    return found;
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

/* Describes the statements of one string, up to the first whose effect the others may need. */
static enum kl_rc describe_string(
    struct kl_cli *cli, struct kl_types_query *q, const char *text, const char *ns, struct kl_err *err) {
    const struct kl_slice sql = kl_slice_str(text);
    for (size_t at = 0, next; at != SIZE_MAX; at = next) {
        next = kl_cli__statement_at(sql, at, 2);
        const struct kl_slice statement = kl_slice(sql.ptr + at, KL_MIN(next, sql.len) - at);
        const struct kl_query request = {.sql = statement, .namespace_id = ns, .describe = true};
        KL_TRY(describe(cli, q, request, q->statements == NULL && statement.len == sql.len, err));
        next = affects_later_statements(statement) ? SIZE_MAX : next;
    }
    return KL_OK;
}

enum kl_rc kl_types__describe(
    struct kl_cli *cli, struct kl_types_queries *queries, const char *ns, size_t *ret_n_invalid, struct kl_err *err) {
    size_t n_invalid = 0;
    for (struct kl_types_query *q = queries->all; q < queries->all + queries->n; q++) {
        if (q->statements == NULL && !q->is_computed) {
            KL_TRY(describe_string(cli, q, q->sql, ns, err));
        }
        for (size_t i = 0; !q->is_computed && i < json_array_size(q->statements); i++) {
            KL_TRY(describe_string(cli, q, json_string_value(json_array_get(q->statements, i)), ns, err));
        }
        n_invalid += q->is_invalid;
    }
    *ret_n_invalid = n_invalid;
    return KL_OK;
}

void kl_types__watch_text(struct kl_slice sql, struct kl_buf *out) {
    struct kl_lexer lexer;
    struct kl_tok t, last = {0}, before = {0};
    bool is_sorted = false;
    int depth = 0;
    kl_sql__scan_init(&lexer, sql);
    for (kl_sql__scan(&lexer, &t); t.kind != KL_TOK_END && t.punct != ';'; kl_sql__scan(&lexer, &t)) {
        depth += (t.punct == '(') - (t.punct == ')');
        is_sorted |= depth == 0 && kl_slice_ieq_str(last.text, "order") && kl_slice_ieq_str(t.text, "by");
        before = last;
        last = t;
    }
    int64_t limit = 0;
    bool has_pages = is_sorted && kl_slice_ieq_str(before.text, "limit") &&
                     (last.kind == KL_TOK_PARAM || (kl_parse_i64(last.text, &limit) && limit > 0));
    for (const char *c = has_pages ? before.text.ptr + before.text.len : NULL; has_pages && c < sql.ptr + sql.len;
         c++) {
        has_pages = strchr(" \t\r\n;$0123456789", *c) != NULL; /* the SDK does not expect a comment here */
    }
    struct kl_slice head = has_pages ? kl_slice_head(sql, (size_t)(last.text.ptr - sql.ptr)) : sql;

    /* A parameter that occurs only in the LIMIT is kept. */
    bool needs_param = has_pages && last.kind != KL_TOK_PARAM;
    kl_sql__scan_init(&lexer, head);
    for (kl_sql__scan(&lexer, &t); has_pages && t.kind != KL_TOK_END; kl_sql__scan(&lexer, &t)) {
        needs_param |= kl_slice_eq(t.text, last.text);
    }
    if (needs_param) {
        kl_buf_printf(out, "%.*s$%zu", KL_FMT(head), kl_sql_count_params(sql) + 1);
    } else {
        kl_buf_slice(out, sql);
    }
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
