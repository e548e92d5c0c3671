/* Highlighting: selects the window of a given number of words that contains the most query terms, preferring distinct
 * terms to repetitions, and marks each match. */
#include "text/internal.h"

#include <stdlib.h>

#define HITS_MAX 500000

struct hit {
    uint32_t position, term; /* `term` is KL_TEXT__NONE until the word is known to be part of a match */
    size_t from, to;
};
struct hits {
    enum kl_text_reading reading;
    struct hit *list;
    size_t n, cap;
    size_t bytes; /* the total length of the hits */
    uint32_t words;
    bool differs; /* the unfolded words may differ from these */
};

static int compare_position(const void *key, const void *hit) {
    uint32_t x = *(const uint32_t *)key, y = ((const struct hit *)hit)->position;
    return (x > y) - (x < y);
}

/* Implements kl_text__visitor. */
static void confirm_hit(void *ctx, uint32_t term, uint32_t position) {
    const struct hits *h = ctx;
    struct hit *hit = bsearch(&position, h->list, h->n, sizeof(*h->list), compare_position);
    if (hit != NULL) { /* it can be missing if the budget ran out while a phrase was evaluated */
        hit->term = KL_MIN(hit->term, term);
    }
}

/* Lists the words of a document that match the query, in the reading h->reading. */
static enum kl_rc find_hits(struct kl_text_query *q, int language, struct kl_slice text, struct kl_steps *steps,
    struct hits *h, struct kl_err *err) {
    struct kl_text_reader r;
    struct kl_text_word w;
    KL_TRY(kl_text__charge(q, steps, 2 * text.len, err));
    kl_text__begin(q, true);
    for (kl_text__read_document(&r, language, h->reading, text, steps); kl_text_next(&r, &w); h->words = w.position) {
        KL_TRY(kl_text__poll(q, steps, err));
        if (w.is_skipped || !kl_text__feed_word(q, text, &w)) {
            continue;
        }
        if (h->n == HITS_MAX) {
            return kl_fail(err, KL_E_TOO_LARGE, "cannot highlight more than %d words", HITS_MAX);
        }
        KL_GROW(h->list, h->cap, h->n + 1);
        h->list[h->n++] = (struct hit){w.position, KL_TEXT__NONE, w.from, w.to};
    }
    h->differs = r.differs;
    KL_TRY(kl_text__visit_matches(q, confirm_hit, h, steps, err));

    size_t n = 0;
    for (size_t i = 0; i < h->n; i++) {
        if (h->list[i].term != KL_TEXT__NONE) {
            h->bytes += h->list[i].to - h->list[i].from;
            h->list[n++] = h->list[i];
        }
    }
    h->n = n;
    return kl_text__poll(q, steps, err);
}

/* Returns the first position of the window of `size` words that best matches the query. It slides the window over the
 * matching words, and counts the matches per term. */
static uint32_t best_window(struct kl_text_query *q, const struct hits *h, uint32_t size) {
    uint64_t best = 0;
    uint32_t from = 1, distinct = 0;
    size_t out = 0;
    kl_text__begin(q, false);
    for (size_t in = 0; in < h->n; in++) {
        distinct += q->terms[h->list[in].term].count++ == 0;
        for (; h->list[in].position - h->list[out].position >= size; out++) {
            distinct -= --q->terms[h->list[out].term].count == 0;
        }
        uint64_t score = ((uint64_t)distinct << 32) + (in - out + 1);
        if (score > best) { /* this is the best excerpt so far, so center it on its matching words */
            uint32_t used = h->list[in].position - h->list[out].position + 1, margin = (size - used) / 2;
            best = score;
            from = h->list[out].position > margin ? h->list[out].position - margin : 1;
        }
    }
    return h->words > size ? KL_MIN(from, h->words - size + 1) : 1;
}

/* Appends s, escaping HTML special characters if `html` is set. */
static void put(struct kl_buf *out, struct kl_slice s, bool html) {
    for (size_t i = 0; i < s.len && kl_steps_may_append(out, KL_TEXT__STEPS_PER_BYTE); i++) {
        char c = s.ptr[i];
        if (!html) {
            kl_buf_putc(out, c);
            continue;
        }
        switch (c) {
        case '<':
            kl_buf_puts(out, "&lt;");
            break;
        case '>':
            kl_buf_puts(out, "&gt;");
            break;
        case '&':
            kl_buf_puts(out, "&amp;");
            break;
        case '"':
            kl_buf_puts(out, "&quot;");
            break;
        default:
            kl_buf_putc(out, c);
            break;
        }
    }
}

/* Returns the part of the document that contains the words at positions [from, from + size). */
static struct kl_slice passage(
    struct kl_slice text, enum kl_text_reading reading, uint32_t from, uint32_t size, struct kl_steps *steps) {
    struct kl_text_reader r;
    struct kl_text_word w;
    size_t start = 0, end = text.len;
    kl_text__read_document(&r, KL_TEXT_SIMPLE, reading, text, steps);
    while (kl_text_next(&r, &w) && w.position <= from + size) {
        start = w.position == from ? w.from : start;
        end = w.position == from + size - 1 ? w.to : end;
    }
    return kl_slice(text.ptr + start, end - start);
}

/* Appends `part` of the document with marks around the hits. In HTML mode, an ellipsis indicates omitted text. */
static void write_marked(const struct hits *h, struct kl_slice text, struct kl_slice part,
    const struct kl_text_marks *m, struct kl_buf *out) {
    size_t at = (size_t)(part.ptr - text.ptr), end = at + part.len;
    kl_buf_puts(out, at > 0 && m->html ? "… " : "");
    for (size_t i = 0; i < h->n; i++) {
        const struct hit *hit = &h->list[i];
        if (hit->from >= at && hit->to <= end) {
            size_t to = hit->to;
            for (; i + 1 < h->n && h->list[i + 1].from <= to && h->list[i + 1].to <= end; i++) {
                to = h->list[i + 1].to; /* adjacent hits without a separator share one mark */
            }
            put(out, kl_slice(text.ptr + at, hit->from - at), m->html);
            kl_buf_slice(out, m->before);
            put(out, kl_slice(text.ptr + hit->from, to - hit->from), m->html);
            kl_buf_slice(out, m->after);
            at = to;
        }
    }
    put(out, kl_slice(text.ptr + at, end - at), m->html);
    kl_buf_puts(out, end < text.len && m->html ? " …" : "");
}

enum kl_rc kl_text_highlight(struct kl_text_query *q, int language, struct kl_slice text, const struct kl_text_marks *m,
    struct kl_steps *steps, struct kl_buf *out, struct kl_err *err) {
    struct hits folded = {.reading = KL_TEXT_FOLDED}, unfolded = {.reading = KL_TEXT_UNFOLDED};
    struct kl_slice part = text;
    enum kl_rc rc = find_hits(q, language, text, steps, &folded, err);
    if (rc == KL_OK && q->reading == KL_TEXT_BOTH && folded.differs) {
        rc = find_hits(q, language, text, steps, &unfolded, err);
    }
    kl_text__end(q);

    /* An excerpt needs the positions of one reading, so use the one that marks more. */
    const struct hits *h = unfolded.bytes > folded.bytes ? &unfolded : &folded;
    if (rc == KL_OK) {
        if (m->max_words && h->words > m->max_words) {
            part = passage(text, h->reading, best_window(q, h, m->max_words), m->max_words, steps);
        }
        rc = kl_steps_charge(steps, h->n * (m->before.len + m->after.len), err);
    }
    if (rc == KL_OK) {
        write_marked(h, text, part, m, out);
    }
    free(folded.list);
    free(unfolded.list);
    return rc;
}
