/* Writes and reads PostgreSQL's tsvector format: 'lexeme':position,position 'lexeme':position, with the lexemes in byte
 * order. */
#include "text/internal.h"

#include <stdlib.h>

struct occurrence {
    struct kl_slice stem;
    uint32_t position;
};
struct occurrences {
    struct occurrence *words;
    size_t n, cap;
    struct kl_arena stems;
};

static int compare(const void *x, const void *y) {
    const struct occurrence *a = x, *b = y;
    int by_stem = kl_slice_cmp(a->stem, b->stem);
    return by_stem ? by_stem : (a->position > b->position) - (a->position < b->position);
}

static void put(const struct occurrences *s, struct kl_buf *out) {
    for (size_t i = 0; i < s->n; i++) {
        bool is_repeat = i > 0 && kl_slice_eq(s->words[i].stem, s->words[i - 1].stem);
        if (!is_repeat) {
            kl_buf_puts(out, i ? " " : "");
            kl_buf_putc(out, '\'');
            kl_buf_slice(out, s->words[i].stem); /* words never contain quotes or backslashes that need escaping */
            kl_buf_putc(out, '\'');
        }
        kl_buf_putc(out, is_repeat ? ',' : ':');
        kl_buf_u64(out, s->words[i].position);
    }
}

/* Collects the stem and position of every word in a document, except for stop words. */
static enum kl_rc collect(struct occurrences *s, int language, struct kl_slice text, struct kl_err *err) {
    struct kl_text_reader r;
    struct kl_text_word w;
    for (kl_text_read(&r, language, text); kl_text_next(&r, &w);) {
        if (w.stop) {
            continue;
        }
        struct kl_slice stem = kl_arena_dup(&s->stems, w.stem);
        if (!stem.ptr) {
            return kl_fail(err, KL_E_TOO_LARGE, "string is too long for a text search vector");
        }
        KL_GROW(s->words, s->cap, s->n + 1);
        s->words[s->n++] = (struct occurrence){stem, w.position};
    }
    return KL_OK;
}

enum kl_rc kl_text_vector(
    int language, struct kl_slice text, struct kl_steps *steps, struct kl_buf *out, struct kl_err *err) {
    struct occurrences s = {0};
    KL_TRY(kl_text__charge(NULL, steps, 3 * text.len, err));
    kl_arena_init(&s.stems, 0);
    enum kl_rc rc = collect(&s, language, text, err);
    if (rc == KL_OK && s.n > 0) {
        qsort(s.words, s.n, sizeof(*s.words), compare);
        put(&s, out);
    }
    free(s.words);
    kl_arena_deinit(&s.stems);
    return rc;
}

/* ---- reading ---- */

static enum kl_rc invalid_vector(struct kl_err *err) { return kl_fail(err, KL_E_EXEC, "invalid text search vector"); }

/* Consumes a ':' or ',' and the position after it from s. Returns false if the lexeme has no more positions. */
static bool next_position(struct kl_slice *s, uint32_t *ret) {
    if (s->len == 0 || (s->ptr[0] != ':' && s->ptr[0] != ',')) {
        return false;
    }
    *ret = 0;
    for (*s = kl_slice_from(*s, 1); s->len > 0 && s->ptr[0] >= '0' && s->ptr[0] <= '9'; *s = kl_slice_from(*s, 1)) {
        *ret = *ret * 10 + (uint32_t)(s->ptr[0] - '0');
    }
    return true;
}

/* Consumes the quoted lexeme at the start of s, and leaves s at the lexeme's positions. */
static enum kl_rc next_lexeme(struct kl_slice *s, struct kl_slice *ret, struct kl_err *err) {
    *s = kl_slice_from(*s, s->len > 0 && s->ptr[0] == ' ');
    const char *end = s->len > 1 && s->ptr[0] == '\'' ? memchr(s->ptr + 1, '\'', s->len - 1) : NULL;
    if (!end) {
        return invalid_vector(err);
    }
    *ret = kl_slice(s->ptr + 1, (size_t)(end - s->ptr - 1));
    *s = kl_slice_from(*s, ret->len + 2);
    return s->len > 0 && s->ptr[0] == ':' ? KL_OK : invalid_vector(err);
}

static int compare_positions(const void *a, const void *b) {
    uint32_t x = *(const uint32_t *)a, y = *(const uint32_t *)b;
    return (x > y) - (x < y);
}

enum kl_rc kl_text__feed_vector(
    struct kl_text_query *q, struct kl_slice vector, struct kl_steps *steps, struct kl_err *err) {
    struct kl_text_word w = {0};
    KL_TRY(kl_text__charge(q, steps, vector.len, err));
    while (vector.len > 0) {
        KL_TRY(next_lexeme(&vector, &w.stem, err));
        w.written = w.plain = w.stem;
        q->distinct++;
        while (next_position(&vector, &w.position)) {
            kl_text__feed_word(q, &w);
            q->words++;
        }
    }
    /* Sort the positions of prefix terms, which can match several lexemes and so collect positions out of order. */
    for (struct kl_text__term *t = q->terms; q->track_positions && t < q->terms + q->n_terms; t++) {
        if (t->part != KL_TEXT_WHOLE && t->positions.n > 1) {
            qsort(t->positions.at, t->positions.n, sizeof(*t->positions.at), compare_positions);
        }
    }
    return KL_OK;
}

/* Adds the words of a tsvector with their positions increased by `shift`, and raises *last to the highest position. The
 * words borrow from `vector`. */
static enum kl_rc add(
    struct occurrences *s, struct kl_slice vector, uint32_t shift, uint32_t *last, struct kl_err *err) {
    struct kl_slice stem;
    uint32_t position;
    while (vector.len > 0) {
        KL_TRY(next_lexeme(&vector, &stem, err));
        while (next_position(&vector, &position)) {
            KL_GROW(s->words, s->cap, s->n + 1);
            s->words[s->n++] = (struct occurrence){stem, position + shift};
            *last = KL_MAX(*last, position + shift);
        }
    }
    return KL_OK;
}

enum kl_rc kl_text_vector_join(
    struct kl_slice a, struct kl_slice b, struct kl_steps *steps, struct kl_buf *out, struct kl_err *err) {
    struct occurrences s = {0};
    uint32_t last = 0;
    KL_TRY(kl_text__charge(NULL, steps, 2 * (a.len + b.len), err));
    enum kl_rc rc = add(&s, a, 0, &last, err);
    if (rc == KL_OK) {
        rc = add(&s, b, last, &last, err);
    }
    if (rc == KL_OK && s.n > 0) {
        qsort(s.words, s.n, sizeof(*s.words), compare);
        put(&s, out);
    }
    free(s.words);
    return rc;
}
