/* Finds FILE('path') references in a statement, which name local files to upload with it. FILE('path', 'image/png')
 * also specifies the content type. In the statement that is sent, the references are replaced by FILE('1'), FILE('2'),
 * and so on. */
#include "cli/internal.h"

#include <stdlib.h>

static bool is_punct(struct kl_slice token, char c) { return token.len == 1 && token.ptr[0] == c; }

static bool is_quoted(struct kl_slice t) { return t.len >= 2 && (t.ptr[0] == '\'' || t.ptr[0] == '"'); }

/* Returns true if a table name follows this token, in which case a following "file" is a table and not a FILE()
 * call. */
static bool precedes_table(struct kl_slice t) {
    return kl_slice_ieq_str(t, "into") || kl_slice_ieq_str(t, "table") || kl_slice_ieq_str(t, "update") ||
           is_punct(t, '.');
}

/* Returns the contents of a quoted token, with each doubled quote reduced to one. The caller frees the result. */
static char *unquoted(struct kl_slice t) {
    char *text = kl_xmalloc(t.len), *to = text;
    for (size_t i = 1; i + 1 < t.len; i++) {
        *to++ = t.ptr[i];
        i += t.ptr[i] == t.ptr[0];
    }
    *to = '\0';
    return text;
}

/* Returns the number of tokens in the FILE(...) call that starts at t[0], or 0 if there is no such call. */
static size_t call_length(const struct kl_slice *t) {
    if (!kl_slice_ieq_str(t[0], "file") || !is_punct(t[1], '(') || !is_quoted(t[2])) {
        return 0;
    }
    if (is_punct(t[3], ')')) {
        return 4;
    }
    return is_punct(t[3], ',') && is_quoted(t[4]) && is_punct(t[5], ')') ? 6 : 0;
}

void kl_cli__find_files(struct kl_slice sql, struct kl_cli_files *ret) {
    /* Sliding window of tokens: t[0] is the previous token, and t[1] to t[6] are the next six. */
    struct kl_slice t[7] = {0};
    size_t pos = 0, copied = 0;
    *ret = (struct kl_cli_files){0};
    for (size_t i = 1; i < KL_LEN(t); i++) {
        t[i] = kl_cli__next_token(sql, &pos);
    }
    while (t[1].len > 0) {
        size_t len = precedes_table(t[0]) ? 0 : call_length(t + 1);
        if (len > 0) {
            ret->list = kl_xrealloc(ret->list, (ret->n + 1) * sizeof(*ret->list));
            ret->list[ret->n] = (struct kl_client_file){
                .key = kl_xprintf("%zu", ret->n + 1), .path = unquoted(t[3]), .type = len == 6 ? unquoted(t[5]) : NULL};
            ret->n++;
            kl_buf_append(&ret->sql, sql.ptr + copied, (size_t)(t[1].ptr - sql.ptr) - copied);
            kl_buf_printf(&ret->sql, "FILE('%zu')", ret->n);
            copied = (size_t)(t[len].ptr + 1 - sql.ptr);
        }
        memmove(t, t + 1, (KL_LEN(t) - 1) * sizeof(*t));
        t[KL_LEN(t) - 1] = kl_cli__next_token(sql, &pos);
    }
    if (ret->n > 0) {
        kl_buf_slice(&ret->sql, kl_slice_from(sql, copied));
    }
}

void kl_cli__files_deinit(struct kl_cli_files *f) {
    for (size_t i = 0; i < f->n; i++) {
        free((char *)f->list[i].key);
        free((char *)f->list[i].path);
        free((char *)f->list[i].type);
    }
    free(f->list);
    kl_buf_deinit(&f->sql);
}
