/* Fuzzes text search with arbitrary documents and queries. A printed query must parse back to the same query, a
 * document without accents or foldable words must match exactly when its vector does, and a highlighted passage must be
 * valid UTF-8 of bounded size.
 *
 * Input: u8 syntax | u8 language | u8 length, query | text. */
#include "text/text.h"

#include <stdlib.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* Returns a heap copy of exactly the same size, so that a sanitizer detects reads past the end. */
static struct kl_slice copy(struct kl_slice s) {
    char *mem = kl_xmalloc(s.len + !s.len);
    if (s.len) {
        memcpy(mem, s.ptr, s.len);
    }
    return kl_slice(mem, s.len);
}

static bool is_value(struct kl_slice s) { /* Returns true if `s` is valid as a TEXT value: UTF-8 without NUL bytes. */
    return kl_utf8_valid(s) && !(s.len && memchr(s.ptr, 0, s.len));
}

static void check_print(const struct kl_text_query *q) {
    struct kl_buf out = {0}, twice = {0};
    struct kl_text_query *again;
    kl_text_query_print(q, &out);
    KL_ASSERT(kl_text_query_stored(kl_buf_view(&out), &again, NULL) == KL_OK);
    kl_text_query_print(again, &twice);
    KL_ASSERT(kl_slice_eq(kl_buf_view(&out), kl_buf_view(&twice)));
    kl_buf_deinit(&out);
    kl_buf_deinit(&twice);
}

/* Returns true if the text has a word with accents, or one that folding may change. */
static bool has_variants(struct kl_slice text) {
    struct kl_text_reader r;
    struct kl_text_word w = {0};
    for (kl_text_read(&r, KL_TEXT_SIMPLE, KL_TEXT_FOLDED, text); !w.accents && kl_text_next(&r, &w);) {
    }
    return w.accents || r.differs;
}

/* Matches, ranks and highlights the text. If `same` is set, the text and its vector must give the same match result. */
static void search(struct kl_text_query *q, int language, struct kl_slice text, bool same) {
    static const struct kl_text_marks marks = {.before = KL_S("<"), .after = KL_S(">"), .max_words = 5, .min_words = 2};
    struct kl_buf vector = {0}, passage = {0};
    struct kl_err err = {0};
    bool is, is_vector;
    double rank;
    float ts_rank;
    KL_ASSERT(kl_text_match(q, language, text, NULL, &is, &err) == KL_OK);
    KL_ASSERT(kl_text_vector(language, text, NULL, &vector, &err) == KL_OK);
    KL_ASSERT(kl_text_match_vector(q, kl_buf_view(&vector), NULL, &is_vector, &err) == KL_OK);
    KL_ASSERT(is == is_vector || !same);
    KL_ASSERT(kl_text_rank(q, language, text, NULL, &rank, &err) == KL_OK);
    KL_ASSERT(rank >= 0 && (is || rank == 0));
    struct kl_text_ranking how = KL_TEXT_DEFAULT_RANKING;
    how.cover_density = text.len % 2;
    KL_ASSERT(kl_text_ts_rank(q, kl_buf_view(&vector), how, NULL, &ts_rank, &err) == KL_OK);
    KL_ASSERT(kl_text_highlight(q, language, text, &marks, NULL, &passage, &err) == KL_OK);
    KL_ASSERT(passage.len <= 3 * text.len && kl_utf8_valid(kl_buf_view(&passage)));
    kl_buf_clear(&passage);
    KL_ASSERT(kl_text_headline(q, language, text, &marks, NULL, &passage, &err) == KL_OK);
    KL_ASSERT(passage.len <= 3 * text.len && kl_utf8_valid(kl_buf_view(&passage)));
    kl_buf_deinit(&vector);
    kl_buf_deinit(&passage);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    if (size < 3) {
        return 0;
    }
    static const char *const languages[] = {
        "simple", "english", "german", "russian", "turkish", "arabic", "french", "tamil"};
    struct kl_slice rest = kl_slice((const char *)data + 3, size - 3);
    struct kl_slice query = copy(kl_slice(rest.ptr, KL_MIN(rest.len, data[2])));
    struct kl_slice text = copy(kl_slice_from(rest, query.len));
    struct kl_text_query *q = NULL;
    struct kl_err err = {0};
    int language, syntax = data[0] % (KL_TEXT_SEARCH + 1);
    KL_ASSERT(kl_text_language(kl_slice_str(languages[data[1] % KL_LEN(languages)]), &language, &err) == KL_OK);
    if (is_value(query) && is_value(text)) {
        enum kl_rc rc = kl_text_query_new(language, (enum kl_text_syntax)syntax, query, &q, &err);
        KL_ASSERT(rc == KL_OK || (syntax == KL_TEXT_FORMULA && err.msg[0]));
        if (rc == KL_OK) {
            check_print(q);
            search(q, language, text, syntax != KL_TEXT_SEARCH && !has_variants(text));
        }
        kl_text_query_free(q);
    }
    free((char *)query.ptr);
    free((char *)text.ptr);
    return 0;
}
