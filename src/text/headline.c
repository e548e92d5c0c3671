/* Selects and marks the excerpt that PostgreSQL's ts_headline returns.
 *
 * A document is a list of pieces: words, HTML tags and the gaps between them. For each matching word, the shortest run
 * of pieces that starts there and satisfies the query is a cover. Each cover is resized to between min_words and
 * max_words, preferably so that it ends in a significant word, and the best of these excerpts is returned. */
#include "text/internal.h"

#include <ctype.h>
#include <stdlib.h>

#define PIECES_MAX 2000000
#define SHORT_WORD_BYTES 3
#define HIT_STEPS 20

/* The kinds from MINOR on are words, and those from MAJOR on are good ends of an excerpt. */
enum kind { GAP, TAG, MINOR, MAJOR, MATCH };

struct piece {
    uint32_t end;            /* offset of the next piece */
    uint32_t words, matches; /* counts from the start of the document, including this piece */
    enum kind kind;
};
struct hit {
    uint32_t piece, term;
};
struct document {
    struct kl_slice text;
    struct kl_text_query *query;
    const struct kl_text_marks *marks;
    struct kl_steps *steps;
    struct piece *pieces; /* pieces[0] is an empty gap, so that every real piece has a predecessor */
    struct hit *hits;
    size_t n_pieces, cap_pieces, n_hits, cap_hits;
};
struct excerpt {
    size_t first, last; /* inclusive range of pieces */
};

/* Appends a piece that ends at the offset `end`, unless it would be empty. */
static void add_piece(struct document *d, enum kind kind, size_t end) {
    const struct piece last = d->pieces[d->n_pieces - 1];
    if (end > last.end) {
        KL_GROW(d->pieces, d->cap_pieces, d->n_pieces + 1);
        d->pieces[d->n_pieces++] =
            (struct piece){(uint32_t)end, last.words + (kind >= MINOR), last.matches + (kind == MATCH), kind};
    }
}

/* Returns the offset after the HTML tag or comment that starts at `at`, or 0 if none does. */
static size_t tag_end(struct kl_slice text, size_t at) {
    if (text.ptr[at] != '<' || at + 1 == text.len) {
        return 0;
    }
    unsigned char first = (unsigned char)text.ptr[++at];
    if (!isalpha(first) && first != '/' && first != '!' && first != '?') {
        return 0;
    }
    for (bool is_quoted = false; at < text.len && text.ptr[at] != '<'; at++) {
        unsigned char c = (unsigned char)text.ptr[at];
        is_quoted ^= c == '"';
        if (c == '>' && !is_quoted) {
            return at + 1;
        }
        if (!is_quoted && first != '!' && !isalnum(c) && !isspace(c) && strchr("\"'=-_#/:.&?%~", c) == NULL) {
            break;
        }
    }
    return 0;
}

/* Appends the gaps and tags that start before `end`, and returns the offset after them. */
static size_t add_separators(struct document *d, size_t end) {
    size_t at = d->pieces[d->n_pieces - 1].end;
    while (at < end) {
        size_t after = d->n_pieces < PIECES_MAX ? tag_end(d->text, at) : 0;
        if (after > 0) {
            add_piece(d, GAP, at);
            add_piece(d, TAG, after);
        }
        at = KL_MAX(at + 1, after);
    }
    add_piece(d, GAP, at);
    return at;
}

static bool is_significant(struct kl_slice word) {
    size_t digits = 0;
    while (digits < word.len && isdigit((unsigned char)word.ptr[digits])) {
        digits++;
    }
    return word.len > SHORT_WORD_BYTES && digits < word.len;
}

/* Splits the document into pieces, and lists the matches of the query's terms. */
static enum kl_rc split(struct document *d, int language, struct kl_err *err) {
    struct kl_text_reader r;
    struct kl_text_word w;
    KL_GROW(d->pieces, d->cap_pieces, 1);
    d->pieces[d->n_pieces++] = (struct piece){0};
    for (kl_text_read(&r, language, d->text); kl_text_next(&r, &w);) {
        KL_TRY(kl_text__poll(d->query, d->steps, err));
        if (KL_MAX(d->n_pieces, d->n_hits) >= PIECES_MAX) {
            return kl_fail(err, KL_E_TOO_LARGE, "cannot highlight more than %d words", PIECES_MAX / 2);
        }
        if (add_separators(d, w.from) > w.from) {
            continue; /* the word is inside a tag */
        }
        enum kind kind = is_significant(kl_slice(d->text.ptr + w.from, w.to - w.from)) ? MAJOR : MINOR;
        for (const struct kl_text__term *t = NULL; !w.stop && (t = kl_text__find_term(d->query, &w, t)) != NULL;) {
            KL_GROW(d->hits, d->cap_hits, d->n_hits + 1);
            d->hits[d->n_hits++] = (struct hit){(uint32_t)d->n_pieces, (uint32_t)(t - d->query->terms)};
            kind = MATCH;
        }
        add_piece(d, kind, w.to);
    }
    add_separators(d, d->text.len);
    return KL_OK;
}

/* Finds the cover that starts at hits[from]. Sets ret->last to 0 if there is none within a reasonable distance. */
static enum kl_rc find_cover(const struct document *d, size_t from, struct excerpt *ret, struct kl_err *err) {
    struct kl_text_query *q = d->query;
    size_t reach = KL_MAX(10 * d->marks->max_words, 100u);
    *ret = (struct excerpt){.first = d->hits[from].piece};
    kl_text__begin(q, false);
    for (size_t i = from; i < d->n_hits && d->hits[i].piece - ret->first < reach; i++) {
        const struct hit *h = &d->hits[i];
        KL_TRY(kl_steps_charge(d->steps, (uint64_t)q->n_nodes * (HIT_STEPS + q->n_positions), err));
        kl_text__feed_term(q, &q->terms[h->term], d->pieces[h->piece].words);
        if ((i + 1 == d->n_hits || h[1].piece != h->piece) && kl_text__matches_so_far(q)) {
            ret->last = h->piece;
            break;
        }
    }
    return KL_OK;
}

static uint32_t words_in(const struct document *d, struct excerpt e) {
    return d->pieces[e.last].words - d->pieces[e.first - 1].words;
}

/* Returns true if an excerpt need not grow beyond `edge`, which is its first or last piece. */
static bool is_complete(const struct document *d, struct excerpt e, size_t edge) {
    return words_in(d, e) >= (d->pieces[edge].kind >= MAJOR ? d->marks->min_words : d->marks->max_words);
}

/* Shortens a long cover, or extends a short one forward and, at the end of the document, backward. */
static struct excerpt resize(const struct document *d, struct excerpt e) {
    const struct kl_text_marks *m = d->marks;
    if (words_in(d, e) >= m->max_words) {
        while (words_in(d, e) > m->max_words) {
            e.last--;
        }
        while (words_in(d, e) > m->min_words && d->pieces[e.last].kind < MAJOR) {
            e.last--;
        }
        return e;
    }
    while (e.last + 1 < d->n_pieces && !is_complete(d, e, e.last)) {
        e.last++;
    }
    if (words_in(d, e) < m->min_words) {
        while (e.first > 1 && !is_complete(d, e, e.first)) {
            e.first--;
        }
    }
    return e;
}

/* Prefers an excerpt that contains its whole cover, then more matches, then a significant last word. Without a cover,
 * returns the start of the document. */
static enum kl_rc choose(const struct document *d, struct excerpt *ret, struct kl_err *err) {
    *ret = (struct excerpt){.first = 1};
    while (ret->last + 1 < d->n_pieces && words_in(d, *ret) < d->marks->min_words) {
        ret->last++;
    }

    uint64_t best = 0;
    for (size_t i = 0; i < d->n_hits; i++) {
        struct excerpt cover = {0};
        if (i == 0 || d->hits[i - 1].piece != d->hits[i].piece) {
            KL_TRY(find_cover(d, i, &cover, err));
        }
        if (cover.last == 0) {
            continue;
        }
        const struct excerpt e = resize(d, cover);
        KL_TRY(kl_steps_charge(d->steps, KL_MAX(e.last, cover.last) - e.first, err));
        uint64_t matches = d->pieces[e.last].matches - d->pieces[e.first - 1].matches;
        uint64_t score = (uint64_t)(e.last >= cover.last) << 63 | matches << 1 | (d->pieces[e.last].kind >= MAJOR);
        if (score > best) {
            best = score;
            *ret = e;
        }
    }
    return KL_OK;
}

/* Appends the headline. An excerpt has spaces in place of tags, which it could otherwise leave unbalanced. */
static enum kl_rc write_headline(struct document *d, int language, struct kl_buf *out, struct kl_err *err) {
    const struct kl_text_marks *m = d->marks;
    KL_TRY(kl_text__charge(d->query, d->steps, 2 * d->text.len, err));
    KL_TRY(split(d, language, err));
    KL_TRY(kl_steps_charge(d->steps, d->n_hits * (m->before.len + m->after.len), err));
    struct excerpt e = {1, d->n_pieces - 1};
    if (m->max_words > 0) {
        KL_TRY(choose(d, &e, err));
    }

    for (size_t i = e.first; i <= e.last; i++) {
        const struct piece *p = &d->pieces[i];
        if (p->kind == MATCH && (i == e.first || p[-1].kind != MATCH)) {
            kl_buf_slice(out, m->before);
        }
        struct kl_slice text = kl_slice(d->text.ptr + p[-1].end, p->end - p[-1].end);
        kl_buf_slice(out, p->kind == TAG && m->max_words > 0 ? KL_S(" ") : text);
        if (p->kind == MATCH && (i == e.last || p[1].kind != MATCH)) {
            kl_buf_slice(out, m->after);
        }
    }
    return KL_OK;
}

enum kl_rc kl_text_headline(struct kl_text_query *q, int language, struct kl_slice text, const struct kl_text_marks *m,
    struct kl_steps *steps, struct kl_buf *out, struct kl_err *err) {
    struct document d = {.text = text, .query = q, .marks = m, .steps = steps};
    kl_text__begin(q, false);
    enum kl_rc rc = write_headline(&d, language, out, err);
    kl_text__end(q);
    free(d.pieces);
    free(d.hits);
    return rc;
}
