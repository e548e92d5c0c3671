/* Highlighting: selects the window of a given number of words that contains the most query terms, preferring distinct
 * terms to repetitions, and marks each match. */
#include "text/internal.h"

#include <stdlib.h>

#define HITS_MAX 500000

struct hit {
    uint32_t position, term;
    size_t from, to;
};
struct hits {
    struct hit *list;
    size_t n, cap;
    uint32_t words;
};

/* Lists the words of a document that the query searches for. */
static enum kl_rc find_hits(struct kl_text_query *q, int language, struct kl_slice text, struct kl_steps *steps,
    struct hits *h, struct kl_err *err) {
    struct kl_text_reader r;
    struct kl_text_word w;
    for (kl_text__read_document(&r, language, text, steps); kl_text_next(&r, &w); h->words = w.position) {
        KL_TRY(kl_text__poll(q, steps, err));
        const struct kl_text__term *t = w.is_skipped ? NULL : kl_text__find_term(q, &w, NULL);
        while (t && !t->wanted) {
            t = kl_text__find_term(q, &w, t);
        }
        if (t && h->n == HITS_MAX) {
            return kl_fail(err, KL_E_TOO_LARGE, "cannot highlight more than %d words", HITS_MAX);
        }
        if (t) {
            KL_GROW(h->list, h->cap, h->n + 1);
            h->list[h->n++] = (struct hit){w.position, (uint32_t)(t - q->terms), w.from, w.to};
        }
    }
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
static struct kl_slice passage(struct kl_slice text, uint32_t from, uint32_t size, struct kl_steps *steps) {
    struct kl_text_reader r;
    struct kl_text_word w;
    size_t start = 0, end = text.len;
    kl_text__read_document(&r, KL_TEXT_SIMPLE, text, steps);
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
            for (; i + 1 < h->n && h->list[i + 1].from == to && h->list[i + 1].to <= end; i++) {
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
    struct hits h = {0};
    struct kl_slice part = text;
    kl_text__begin(q, false);
    KL_TRY(kl_text__charge(q, steps, 2 * text.len, err));
    enum kl_rc rc = find_hits(q, language, text, steps, &h, err);
    if (rc == KL_OK) {
        if (m->max_words && h.words > m->max_words) {
            part = passage(text, best_window(q, &h, m->max_words), m->max_words, steps);
        }
        rc = kl_steps_charge(steps, h.n * (m->before.len + m->after.len), err);
    }
    if (rc == KL_OK) {
        write_marked(&h, text, part, m, out);
    }
    free(h.list);
    return rc;
}
