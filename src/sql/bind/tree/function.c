/* SQL support for the pg_catalog relations and functions: the entries of pg_functions.def, the list of keywords, and
 * the column names in a stored expression. */
#include "sql/bind/binder.h"
#include "sql/bind/tree/dialect.h"

#include <ctype.h>

static const struct kl_pg_function functions[] = {
#define CALL(name, min, max, result, fn, ...) {#name, min, max, result, NULL},
#define MACRO(name, min, max, result, template) {#name, min, max, result, template},
#include "sql/expr/pg_functions.def"
};

static const struct kl_pg_function *find_function(const char *name, size_t n_args) {
    for (size_t i = 0; name && i < KL_LEN(functions); i++) {
        if (strcmp(functions[i].name, name) == 0 && n_args >= functions[i].min && n_args <= functions[i].max) {
            return &functions[i];
        }
    }
    return NULL;
}

const struct kl_pg_function *kl_sql__pg_function(const PgQuery__FuncCall *f) {
    const char *schema = f->n_funcname == 2 ? kl_pg__string(f->funcname[0]) : NULL;
    const char *last = f->n_funcname > 0 ? kl_pg__string(f->funcname[f->n_funcname - 1]) : NULL;
    bool standard = schema && strcmp(schema, "information_schema") == 0 && last && last[0] == '_';
    return find_function(standard ? last : kl_sql__func_name(f).ptr, f->n_args);
}

/* libpg_query exports no list of keywords, but it does export token names such as "ABORT_P". These names are passed to
 * its scanner, which reports the ones that are keywords. */
void kl_sql_each_keyword(void (*visit)(void *ctx, struct kl_slice word, char category), void *ctx) {
    const ProtobufCEnumDescriptor *tokens = &pg_query__token__descriptor;
    struct kl_buf words = {0};
    for (unsigned i = 0; i < tokens->n_values; i++) {
        for (const char *c = tokens->values[i].name; *c != '\0' && strcmp(c, "_P") != 0; c++) {
            kl_buf_putc(&words, (char)tolower((unsigned char)*c));
        }
        kl_buf_putc(&words, ' ');
    }
    kl_buf_putc(&words, '\0');
    PgQueryScanResult r = pg_query_scan(words.failed ? "" : words.data);
    PgQuery__ScanResult *scan = pg_query__scan_result__unpack(NULL, r.pbuf.len, (const uint8_t *)r.pbuf.data);
    for (size_t i = 0; scan && i < scan->n_tokens; i++) {
        const PgQuery__ScanToken *t = scan->tokens[i];
        struct kl_slice word = kl_slice(words.data + t->start, (size_t)(t->end - t->start));
        if (t->keyword_kind != PG_QUERY__KEYWORD_KIND__NO_KEYWORD && (int)t->token == tokens->values[i].value &&
            !kl_pg__is_new_keyword(word)) {
            visit(ctx, word, " UCTR"[t->keyword_kind]);
        }
    }
    pg_query__scan_result__free_unpacked(scan, NULL);
    pg_query_free_scan_result(r);
    kl_buf_deinit(&words);
}
