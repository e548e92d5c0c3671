/* Selects and marks the excerpt that PostgreSQL's ts_headline returns.
 *
 * A document is a list of pieces: words, HTML tags and the gaps between them. For each matching word, the shortest run
 * of pieces that starts there and satisfies the query is a cover. Each cover is resized to between min_words and
 * max_words, preferably so that it ends in a significant word, and the best of these excerpts is returned.
 *
 * With max_fragments, the covers are instead cut into fragments of at most max_words. Those with the most matches are
 * widened on both sides, and returned in the order of the document. */
#include "text/internal.h"

#include <ctype.h>
#include <stdlib.h>

#define PIECES_MAX 2000000
#define HIT_STEPS 20

/* The kinds from MINOR on are words, and those from MAJOR on are good ends of an excerpt. */
enum kind { GAP, TAG, MINOR, MAJOR, MATCH };

struct piece {
    uint32_t end;            /* offset of the next piece */
    uint32_t words, matches; /* counts from the start of the document, including this piece */
    enum kind kind;
    bool is_shown;
};
struct hit {
    uint32_t piece, term;
};
struct excerpt {
    size_t first, last; /* inclusive range of pieces */
};
struct document {
    struct kl_slice text;
    struct kl_text_query *query;
    const struct kl_text_marks *marks;
    struct kl_steps *steps;
    struct piece *pieces; /* pieces[0] is an empty gap, so that every real piece has a predecessor */
    struct hit *hits;
    struct excerpt *fragments; /* the candidates that overlap no shown fragment */
    size_t n_pieces, cap_pieces, n_hits, cap_hits, n_fragments, cap_fragments;
};

/* Appends a piece that ends at the offset `end`, unless it would be empty. */
static void add_piece(struct document *d, enum kind kind, size_t end) {
    const struct piece last = d->pieces[d->n_pieces - 1];
    if (end > last.end) {
        KL_GROW(d->pieces, d->cap_pieces, d->n_pieces + 1);
        d->pieces[d->n_pieces++] =
            (struct piece){(uint32_t)end, last.words + (kind >= MINOR), last.matches + (kind == MATCH), kind, false};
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

static bool is_significant(const struct document *d, struct kl_slice word) {
    size_t digits = 0;
    while (digits < word.len && isdigit((unsigned char)word.ptr[digits])) {
        digits++;
    }
    return word.len > d->marks->short_word && digits < word.len;
}

/* Splits the document into pieces, and lists the matches of the query's terms. */
static enum kl_rc split(struct document *d, int language, struct kl_err *err) {
    struct kl_text_reader r;
    struct kl_text_word w;
    KL_GROW(d->pieces, d->cap_pieces, 1);
    d->pieces[d->n_pieces++] = (struct piece){0};
    for (kl_text__read_document(&r, language, KL_TEXT_UNFOLDED, d->text, d->steps); kl_text_next(&r, &w);) {
        KL_TRY(kl_text__poll(d->query, d->steps, err));
        if (KL_MAX(d->n_pieces, d->n_hits) >= PIECES_MAX) {
            return kl_fail(err, KL_E_TOO_LARGE, "cannot highlight more than %d words", PIECES_MAX / 2);
        }
        if (add_separators(d, w.from) > w.from) {
            continue; /* the word is inside a tag */
        }
        enum kind kind = is_significant(d, kl_slice(d->text.ptr + w.from, w.to - w.from)) ? MAJOR : MINOR;
        for (const struct kl_text__term *t = NULL; !w.stop && (t = kl_text__find_term(d->query, &w, t)) != NULL;) {
            KL_GROW(d->hits, d->cap_hits, d->n_hits + 1);
            d->hits[d->n_hits++] = (struct hit){(uint32_t)d->n_pieces, (uint32_t)(t - d->query->terms)};
            kind = MATCH;
        }
        add_piece(d, kind, w.to);
    }
    KL_TRY(kl_text__poll(d->query, d->steps, err));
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

static uint32_t matches_in(const struct document *d, struct excerpt e) {
    return d->pieces[e.last].matches - d->pieces[e.first - 1].matches;
}

static void show(struct document *d, struct excerpt e) {
    for (size_t i = e.first; i <= e.last; i++) {
        d->pieces[i].is_shown = true;
    }
}

/* Returns the first min_words words, which stand in for a document that has no cover. */
static struct excerpt beginning(const struct document *d) {
    struct excerpt e = {.first = 1};
    while (e.last + 1 < d->n_pieces && words_in(d, e) < d->marks->min_words) {
        e.last++;
    }
    return e;
}

/* ---- one excerpt ---- */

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
    *ret = beginning(d);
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
        uint64_t matches = matches_in(d, e);
        uint64_t score = (uint64_t)(e.last >= cover.last) << 63 | matches << 1 | (d->pieces[e.last].kind >= MAJOR);
        if (score > best) {
            best = score;
            *ret = e;
        }
    }
    return KL_OK;
}

/* ---- fragments ---- */

/* Cuts a cover into candidates that begin and end with a match. */
static enum kl_rc add_fragments(struct document *d, struct excerpt cover, struct kl_err *err) {
    KL_TRY(kl_steps_charge(d->steps, cover.last - cover.first, err));
    for (size_t i = cover.first; i <= cover.last; i++) {
        if (d->pieces[i].kind != MATCH) {
            continue;
        }
        struct excerpt *last = i > cover.first ? &d->fragments[d->n_fragments - 1] : NULL;
        if (last != NULL && words_in(d, (struct excerpt){last->first, i}) <= d->marks->max_words) {
            last->last = i;
        } else if (d->n_fragments == PIECES_MAX) {
            return kl_fail(err, KL_E_TOO_LARGE, "cannot choose among more than %d fragments", PIECES_MAX);
        } else {
            KL_GROW(d->fragments, d->cap_fragments, d->n_fragments + 1);
            d->fragments[d->n_fragments++] = (struct excerpt){i, i};
        }
    }
    return KL_OK;
}

/* Widens a fragment to max_words, with up to half of the new words before it, and then trims insignificant ends. */
static struct excerpt widen(const struct document *d, const struct excerpt core) {
    uint32_t max_words = d->marks->max_words, halfway = (max_words + words_in(d, core)) / 2;
    struct excerpt e = core;
    while (e.first > 1 && words_in(d, e) < halfway && !d->pieces[e.first - 1].is_shown) {
        e.first--;
    }
    while (e.first < core.first && d->pieces[e.first].kind < MAJOR) {
        e.first++;
    }

    while (e.last + 1 < d->n_pieces && words_in(d, e) < max_words && !d->pieces[e.last + 1].is_shown) {
        e.last++;
    }
    while (e.last > core.last && d->pieces[e.last].kind < MAJOR) {
        e.last--;
    }
    return e;
}

/* Shows the candidate with the most matches and then the fewest words, and removes those that it overlaps. */
static void show_best_fragment(struct document *d) {
    struct excerpt best = d->fragments[0];
    for (const struct excerpt *e = d->fragments; e < d->fragments + d->n_fragments; e++) {
        if (matches_in(d, *e) > matches_in(d, best) ||
            (matches_in(d, *e) == matches_in(d, best) && words_in(d, *e) < words_in(d, best))) {
            best = *e;
        }
    }
    best = widen(d, best);
    show(d, best);

    size_t n = 0;
    for (size_t i = 0; i < d->n_fragments; i++) {
        if (d->fragments[i].last < best.first || d->fragments[i].first > best.last) {
            d->fragments[n++] = d->fragments[i];
        }
    }
    d->n_fragments = n;
}

/* Shows up to max_fragments fragments, or the start of a document that has no cover. */
static enum kl_rc show_fragments(struct document *d, struct kl_err *err) {
    for (size_t i = 0; i < d->n_hits; i++) {
        struct excerpt cover = {0};
        if (i == 0 || d->hits[i - 1].piece != d->hits[i].piece) {
            KL_TRY(find_cover(d, i, &cover, err));
        }
        KL_TRY(cover.last != 0 ? add_fragments(d, cover, err) : KL_OK);
    }
    if (d->n_fragments == 0) {
        show(d, beginning(d));
    }

    for (uint32_t i = 0; i < d->marks->max_fragments && d->n_fragments > 0; i++) {
        KL_TRY(kl_steps_charge(d->steps, HIT_STEPS * d->n_fragments, err));
        show_best_fragment(d);
    }
    return KL_OK;
}

/* ---- output ---- */

/* Appends the headline. An excerpt has spaces in place of tags, which it could otherwise leave unbalanced. */
static enum kl_rc write_headline(struct document *d, int language, struct kl_buf *out, struct kl_err *err) {
    const struct kl_text_marks *m = d->marks;
    KL_TRY(kl_text__charge(d->query, d->steps, 2 * d->text.len, err));
    KL_TRY(split(d, language, err));
    KL_TRY(kl_steps_charge(d->steps, d->n_hits * (m->before.len + m->after.len + m->delimiter.len), err));
    if (m->max_fragments > 0) {
        KL_TRY(show_fragments(d, err));
    } else {
        struct excerpt e = {1, d->n_pieces - 1};
        KL_TRY(m->max_words > 0 ? choose(d, &e, err) : KL_OK);
        show(d, e);
    }

    bool has_output = false;
    for (size_t i = 1; i < d->n_pieces; i++) {
        const struct piece *p = &d->pieces[i];
        if (!p->is_shown) {
            continue;
        }
        if (has_output && !p[-1].is_shown) {
            kl_buf_slice(out, m->delimiter);
        }
        has_output = true;
        if (p->kind == MATCH && (!p[-1].is_shown || p[-1].kind != MATCH)) {
            kl_buf_slice(out, m->before);
        }
        struct kl_slice text = kl_slice(d->text.ptr + p[-1].end, p->end - p[-1].end);
        kl_buf_slice(out, p->kind == TAG && m->max_words > 0 ? KL_S(" ") : text);
        if (p->kind == MATCH && (i + 1 == d->n_pieces || !p[1].is_shown || p[1].kind != MATCH)) {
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
    free(d.fragments);
    return rc;
}
