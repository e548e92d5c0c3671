/* Lists of columns, and the matching of a file's names with them. Any thread. */
#include "copy/internal.h"

#include <stdlib.h>

#define NAME_BYTES 512 /* a longer name matches only exactly */
#define AMBIGUOUS ((void *)SIZE_MAX)

void kl_copy_add_column(struct kl_copy_columns *c, struct kl_slice name, struct kl_type type, bool not_null) {
    KL_GROW(c->all, c->cap, c->n + 1);
    c->all[c->n++] =
        (struct kl_copy_column){.name = kl_xprintf("%.*s", KL_FMT(name)), .type = type, .not_null = not_null};
}

void kl_copy_columns_free(struct kl_copy_columns *c) {
    for (size_t i = 0; i < c->n; i++) {
        free(c->all[i].name);
    }
    free(c->all);
    *c = (struct kl_copy_columns){0};
}

size_t kl_copy_find_column(const struct kl_copy_columns *c, struct kl_slice name, size_t hint) {
    for (size_t i = 0; i < c->n; i++) {
        size_t at = (hint + i) % c->n;
        if (kl_slice_eq_str(name, c->all[at].name)) {
            return at;
        }
    }
    return SIZE_MAX;
}

/* Appends the words of a name in lower case, with `separator` between them. Punctuation ends a word, and so does an
 * uppercase letter after a lowercase one. */
static void put_words(struct kl_slice name, const char *separator, struct kl_buf *out) {
    bool is_boundary = false, follows_lower = false;
    uint32_t code;
    for (size_t n; !out->failed && (n = kl_utf8_char(name, &code)) > 0; name = kl_slice_from(name, n)) {
        if (!kl_utf8_is(code, KL_LETTER_ALNUM | KL_LETTER_COMBINING)) {
            is_boundary = true;
            continue;
        }
        if (out->len > 0 && (is_boundary || (follows_lower && kl_utf8_is(code, KL_LETTER_UPPER)))) {
            kl_buf_puts(out, separator);
        }
        kl_utf8_put(out, kl_utf8_lower(code));
        is_boundary = false;
        follows_lower = kl_utf8_is(code, KL_LETTER_LOWER);
    }
}

char *kl_copy_column_name(struct kl_slice name, size_t position) {
    kl_auto_buf out = {0};
    put_words(name, "_", &out);
    const struct kl_slice cut = kl_utf8_cut(kl_buf_view(&out), KL_COPY__NAME_BYTES);
    return out.len > 0 ? kl_xprintf("%.*s", KL_FMT(cut)) : kl_xprintf("column_%zu", position + 1);
}

/* Adds the words of each name to the index. Words that two columns share match neither. */
static void index_words(const struct kl_copy_columns *c, const char *separator, struct kl_map *index) {
    for (size_t i = 0; i < c->n; i++) {
        char storage[NAME_BYTES];
        struct kl_buf words = kl_buf_on(storage, sizeof(storage));
        put_words(kl_slice_str(c->all[i].name), separator, &words);
        if (words.len > 0 && !words.failed) {
            void *other = kl_map_get(index, kl_buf_view(&words));
            kl_map_put(
                index, kl_buf_view(&words), other == NULL || other == (void *)(i + 1) ? (void *)(i + 1) : AMBIGUOUS);
        }
    }
}

void kl_copy_index_columns(const struct kl_copy_columns *c, struct kl_map *index) {
    index_words(c, "", index);
    index_words(c, "_", index);
    for (size_t i = 0; i < c->n; i++) {
        kl_map_put(index, kl_slice_str(c->all[i].name), (void *)(i + 1));
    }
}

/* Returns the index for the words of a name, or SIZE_MAX. A name without words has its position, unless that is
 * SIZE_MAX. */
static size_t find_words(const struct kl_map *index, struct kl_slice name, const char *separator, size_t position) {
    char storage[NAME_BYTES];
    struct kl_buf words = kl_buf_on(storage, sizeof(storage));
    put_words(name, separator, &words);
    if (words.len == 0 && position != SIZE_MAX) {
        kl_buf_printf(&words, "column_%zu", position + 1);
    }
    void *found = words.failed || words.len == 0 ? NULL : kl_map_get(index, kl_buf_view(&words));
    return found == AMBIGUOUS ? SIZE_MAX : (size_t)found - 1;
}

size_t kl_copy__match_alias(const struct kl_map *aliases, struct kl_slice name) {
    size_t at = (size_t)kl_map_get(aliases, name) - 1;
    return at != SIZE_MAX ? at : find_words(aliases, name, "_", SIZE_MAX);
}

size_t kl_copy_match_column(const struct kl_map *index, struct kl_slice name, size_t position) {
    void *exact = kl_map_get(index, name);
    size_t at = exact != NULL && exact != AMBIGUOUS ? (size_t)exact - 1 : find_words(index, name, "_", position);
    at = at != SIZE_MAX ? at : find_words(index, name, "", position);
    if (at != SIZE_MAX || name.len <= KL_COPY__NAME_BYTES / 2) {
        return at;
    }

    /* The column can have the truncated name, or its truncated words, which can be twice as long as the name. */
    kl_autofree char *plain = kl_copy_column_name(kl_utf8_cut(name, NAME_BYTES), position);
    exact = kl_map_get(index, kl_utf8_cut(name, KL_COPY__NAME_BYTES));
    exact = exact != NULL ? exact : kl_map_get(index, kl_slice_str(plain));
    return exact != AMBIGUOUS ? (size_t)exact - 1 : SIZE_MAX;
}
