/* Builds PostgreSQL command tags. A statement with a row count gets the tag of its plan kind. Any other statement is
 * tagged with its first words in PostgreSQL's spelling, because drivers and ORMs compare the tags. */
#include "request/run.h"
#include "sql/sql.h"

static bool is_one_of(struct kl_slice word, const char *const *list, size_t n) {
    for (size_t i = 0; i < n; i++) {
        if (kl_slice_ieq_str(word, list[i])) {
            return true;
        }
    }
    return false;
}

static void put_word(struct kl_slice word, struct kl_buf *out) {
    static const char *const spellings[][2] = {{"abort", "ROLLBACK"}, {"desc", "DESCRIBE"}, {"end", "COMMIT"},
        {"lock", "LOCK TABLE"}, {"namespace", "SCHEMA"}, {"start", "START TRANSACTION"}, {"truncate", "TRUNCATE TABLE"},
        {"user", "ROLE"}};
    for (size_t i = 0; i < KL_LEN(spellings); i++) {
        if (kl_slice_ieq_str(word, spellings[i][0])) {
            kl_buf_puts(out, spellings[i][1]);
            return;
        }
    }
    for (size_t i = 0; i < KL_MIN(word.len, (size_t)32); i++) {
        kl_buf_putc(out, word.ptr[i] >= 'a' && word.ptr[i] <= 'z' ? (char)(word.ptr[i] - 32) : word.ptr[i]);
    }
}

static bool starts_with_words(struct kl_slice text, const char *words) {
    struct kl_lexer in_text, in_words;
    struct kl_tok found, wanted;
    kl_sql__scan_init(&in_text, text);
    kl_sql__scan_init(&in_words, kl_slice_str(words));
    do {
        kl_sql__scan(&in_text, &found);
        kl_sql__scan(&in_words, &wanted);
    } while (wanted.kind != KL_TOK_END && kl_slice_ieq(found.text, wanted.text));
    return wanted.kind == KL_TOK_END;
}

/* Appends the tag formed by a statement's first words. Modifiers are dropped, so CREATE UNIQUE INDEX becomes CREATE
 * INDEX. */
static void put_words(struct kl_slice text, struct kl_buf *out) {
    static const char *const verbs[] = {"create", "alter", "drop"};
    static const char *const adjectives[] = {
        "or", "replace", "unique", "global", "local", "temp", "temporary", "unlogged", "shared", "stream", "vector"};
    static const char *const long_tags[] = {"SET CONSTRAINTS", "ALTER DEFAULT PRIVILEGES", "DROP ACCESS METHOD",
        "DROP EVENT TRIGGER", "DROP FOREIGN DATA WRAPPER", "DROP FOREIGN TABLE", "DROP MATERIALIZED VIEW",
        "DROP OPERATOR CLASS", "DROP OPERATOR FAMILY", "DROP TEXT SEARCH CONFIGURATION", "DROP TEXT SEARCH DICTIONARY",
        "DROP TEXT SEARCH PARSER", "DROP TEXT SEARCH TEMPLATE", "ALLOW STATEMENT", "DROP ALLOWED STATEMENT"};
    struct kl_lexer scan;
    struct kl_tok t, next;
    kl_sql__scan_init(&scan, text);
    kl_sql__scan(&scan, &t);

    for (size_t i = 0; i < KL_LEN(long_tags); i++) {
        const struct kl_slice verb = {.ptr = long_tags[i], .len = strcspn(long_tags[i], " ")};
        if (kl_slice_ieq(t.text, verb) && starts_with_words(text, long_tags[i])) {
            kl_buf_puts(out, long_tags[i]);
            return;
        }
    }

    put_word(t.text, out);
    if (!is_one_of(t.text, verbs, KL_LEN(verbs))) {
        return;
    }
    do {
        kl_sql__scan(&scan, &t);
    } while (is_one_of(t.text, adjectives, KL_LEN(adjectives)));
    kl_sql__scan(&scan, &next);
    kl_buf_putc(out, ' ');
    put_word(kl_slice_ieq_str(next.text, "table") ? next.text : t.text, out);
}

/* Returns the tag prefix of a statement whose tag includes a row count, or NULL for other statements. */
static const char *counted_tag(const struct kl__stmt *s) {
    const struct kl_plan *p = s->bound.plan;
    if (!s->is_bound || s->bound.explain != KL_EXPLAIN_NONE) {
        return NULL;
    }
    bool is_show = p->kind == KL_PLAN_SELECT && kl_sql_is_command(s->inner);
    if (is_show || p->is_call || p->truncate || (p->kind == KL_PLAN_CREATE_TABLE_AS && !p->with_data)) {
        return NULL;
    }
    return kl_statement_info(p->kind)->counted_tag;
}

void kl_engine_command_tag(const struct kl_exec *x, uint64_t row_count, struct kl_buf *out) {
    const struct kl__run *r = x->run;
    size_t i = x->statement;
    while (i + 1 < r->n_stmts && r->stmts[i + 1].number <= x->statement + 1) {
        /* If the statement was split into several internal statements, the last of them determines the command tag. */
        i++;
    }
    const struct kl__stmt *s = &r->stmts[i];
    const char *tag = counted_tag(s);
    if (tag != NULL) {
        kl_buf_puts(out, tag);
        kl_buf_putc(out, ' ');
        kl_buf_u64(out, row_count);
    } else if (s->is_bound && s->bound.plan->kind == KL_PLAN_CREATE_TABLE_AS) {
        kl_buf_puts(out, "CREATE TABLE AS");
    } else {
        put_words(s->inner.len > 0 ? s->inner : s->text.text, out);
    }
}
