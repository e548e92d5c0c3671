/* Finds and renames the references to a column in the text of a stored expression. Any thread. */
#include "catalog/internal.h"

#include <ctype.h>

struct words {
    const char *at; /* scan position, just after the current word */
    const char *word, *end;
    bool quoted;     /* the word is a quoted identifier; `word` and `end` exclude the quotes */
    char before;     /* last significant character before the word, such as the ':' of a cast */
    bool after_as;   /* the word follows AS, as in CAST (x AS word) */
    bool in_extract; /* the previous word is EXTRACT */
};

static bool is_word(char c) { return isalnum((unsigned char)c) || c == '_' || (unsigned char)c >= 0x80; }

static const char *skip_string(const char *p) {
    for (p++; *p; p++) {
        if (*p == '\'' && p[1] == '\'') {
            p++;
        } else if (*p == '\'') {
            return p + 1;
        }
    }
    return p;
}

/* Skips a dollar-quoted string ($tag$ ... $tag$). If the dollar sign does not start one, skips only that character. */
static const char *skip_dollar(const char *p) {
    const char *e = p + 1;
    while (is_word(*e)) {
        e++;
    }
    if (*e != '$') {
        return p + 1;
    }
    size_t n = (size_t)(e - p) + 1;
    for (const char *q = e + 1; *q; q++) {
        if (*q == '$' && strncmp(q, p, n) == 0) {
            return q + n;
        }
    }
    return e + strlen(e);
}

static const char *skip_space(const char *p) {
    for (;;) {
        if (isspace((unsigned char)*p)) {
            p++;
        } else if (p[0] == '-' && p[1] == '-') {
            p += strcspn(p, "\n");
        } else if (p[0] == '/' && p[1] == '*') {
            const char *end = strstr(p + 2, "*/");
            p = end ? end + 2 : p + strlen(p);
        } else {
            return p;
        }
    }
}

/* Advances to the next identifier or keyword, skipping literals and comments. Returns false at the end of the text. */
static bool next_word(struct words *w) {
    w->after_as = w->word && !w->quoted && kl_slice_ieq_str(kl_slice(w->word, (size_t)(w->end - w->word)), "as");
    w->in_extract = w->word && kl_slice_ieq_str(kl_slice(w->word, (size_t)(w->end - w->word)), "extract");
    w->before = 0;
    const char *p = w->at;
    for (p = skip_space(p); *p; p = skip_space(p)) {
        if (*p == '"') {
            const char *end = strchr(p + 1, '"');
            *w = (struct words){.at = end ? end + 1 : p + strlen(p),
                .word = p + 1,
                .end = end ? end : p + strlen(p),
                .quoted = true,
                .before = w->before,
                .after_as = w->after_as};
            return true;
        }
        if (is_word(*p) && !isdigit((unsigned char)*p)) {
            w->word = p;
            while (is_word(*p)) {
                p++;
            }
            w->end = w->at = p;
            w->quoted = false;
            return true;
        }
        w->before = *p;
        w->after_as = false;
        if (*p == '\'') {
            p = skip_string(p);
        } else if (*p == '$') {
            p = skip_dollar(p);
        } else if (isdigit((unsigned char)*p)) {
            while (is_word(*p) || *p == '.') {
                p++;
            }
        } else {
            p++;
        }
    }
    return false;
}

/* Returns true if the current word is a reference to `column`. An unquoted word is a type, function or field name
 * instead if it follows `::` or AS, or if it precedes `(`, a string or the FROM of EXTRACT. */
static bool names_column(const struct words *w, struct kl_slice column) {
    struct kl_slice word = kl_slice(w->word, (size_t)(w->end - w->word));
    if (!kl_slice_ieq(word, column)) {
        return false;
    }
    if (w->quoted) {
        return true;
    }
    const char *next = skip_space(w->at);
    bool from = w->in_extract && strncasecmp(next, "from", 4) == 0 && !is_word(next[4]);
    return w->before != ':' && !w->after_as && *next != '(' && *next != '\'' && !from;
}

bool kl_catalog__expr_uses_column(const char *expr, struct kl_slice column) {
    struct words w = {.at = expr};
    while (next_word(&w)) {
        if (names_column(&w, column)) {
            return true;
        }
    }
    return false;
}

bool kl_column_is_generated_from(const struct kl_column *c, const struct kl_column *source) {
    return c->def.kind == KL_DEFAULT_GENERATED &&
           kl_catalog__expr_uses_column(c->def.value.s, kl_slice_str(source->name));
}

/* Returns true if the name can be written without quotes. */
static bool is_plain(struct kl_slice name) {
    bool plain = !isdigit((unsigned char)name.ptr[0]) && !kl_name_is_keyword(name);
    for (size_t i = 0; plain && i < name.len; i++) {
        plain = islower((unsigned char)name.ptr[i]) || isdigit((unsigned char)name.ptr[i]) || name.ptr[i] == '_';
    }
    return plain;
}

const char *kl_catalog__expr_rename_column(
    const char *expr, struct kl_slice from, struct kl_slice to, struct kl_arena *arena) {
    struct words w = {.at = expr};
    struct kl_buf out;
    kl_buf_init(&out, KL_CATALOG_CHECK_MAX * 2);
    const char *copied = expr;
    while (next_word(&w)) {
        if (names_column(&w, from)) {
            kl_buf_append(&out, copied, (size_t)(w.word - copied));
            const char *quote = w.quoted || is_plain(to) ? "" : "\"";
            kl_buf_printf(&out, "%s%.*s%s", quote, KL_FMT(to), quote);
            copied = w.end;
        }
    }
    kl_buf_puts(&out, copied);
    const char *ret = out.failed ? NULL : kl_arena_dup(arena, kl_buf_view(&out)).ptr;
    kl_buf_deinit(&out);
    return ret;
}
