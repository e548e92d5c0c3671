/* Ranks documents against a query, with BM25 or with PostgreSQL's ts_rank and ts_rank_cd. */
#include "text/internal.h"

#include <math.h>
#include <stdlib.h>

/* ---- BM25 ---- */

#define K1 1.2 /* controls how quickly repetitions of a word stop adding to the score */
#define B 0.75 /* controls how strongly long documents are penalized */
#define USUAL_WORDS 50

enum kl_rc kl_text_rank(struct kl_text_query *q, int language, struct kl_slice text, struct kl_steps *steps,
    double *ret, struct kl_err *err) {
    kl_text__begin(q, false);
    KL_TRY(kl_text__feed_text(q, language, text, steps, err));
    double long_text = K1 * (1 - B + B * q->words / USUAL_WORDS);
    bool matches = kl_text__matches(q);
    *ret = 0;
    for (uint32_t i = 0; matches && i < q->n_terms; i++) {
        double n = q->terms[i].wanted ? q->terms[i].count : 0;
        *ret += n * (K1 + 1) / (n + long_text);
    }
    return KL_OK;
}

/* ---- ts_rank ---- */

#define PAIR_STEPS 20
#define HITS_MAX 2000000
#define UNKNOWN_POSITION 16383 /* the position that PostgreSQL assumes for a lexeme that has none */

/* An occurrence of a lexeme that matches a term of the query. */
struct hit {
    uint32_t position;
    uint32_t lexeme; /* the number of the lexeme in the tsvector */
    uint32_t term;
    uint8_t label; /* from 0 for D to 3 for A */
    float weight;
};
struct ranking {
    struct kl_text_query *query;
    struct kl_text_ranking how;
    struct kl_steps *steps;
    struct hit *hits;
    size_t n, cap;
    uint32_t words, lexemes;
};

/* Collects the hits in the order of the tsvector. Only ts_rank_cd considers the weights that the query specifies. */
static enum kl_rc collect_hits(struct ranking *k, struct kl_slice vector, struct kl_err *err) {
    struct kl_tsvector_reader r;
    KL_TRY(kl_text__charge(k->query, k->steps, vector.len, err));
    for (kl_tsvector_read(&r, vector); kl_tsvector_next(&r);) {
        const struct kl_text_word w = kl_text__word_of(&r.lexeme);
        KL_TRY(kl_text__poll(NULL, k->steps, err));
        k->words++;
        k->lexemes += r.is_first;
        for (const struct kl_text__term *t = NULL; (t = kl_text__find_term(k->query, &w, t)) != NULL;) {
            if (k->how.cover_density && (w.position == 0 || !kl_text__accepts_weight(t, &w))) {
                continue;
            }
            if (k->n == HITS_MAX) {
                return kl_fail(err, KL_E_TOO_LARGE, "cannot rank a document with more than %d matches", HITS_MAX);
            }
            KL_GROW(k->hits, k->cap, k->n + 1);
            k->hits[k->n++] = (struct hit){
                w.position, k->lexemes, (uint32_t)(t - k->query->terms), w.weight, k->how.weights[w.weight]};
        }
    }
    return kl_steps_charge(k->steps, PAIR_STEPS * (uint64_t)k->n, err);
}

static int by_position(const void *x, const void *y) {
    const struct hit *a = x, *b = y;
    if (a->position != b->position) {
        return (int)a->position - (int)b->position;
    }
    return a->label != b->label ? a->label - b->label : (int)a->lexeme - (int)b->lexeme;
}

static int by_term(const void *x, const void *y) {
    const struct hit *a = x, *b = y;
    if (a->term != b->term) {
        return (int)a->term - (int)b->term;
    }
    return a->lexeme != b->lexeme ? (int)a->lexeme - (int)b->lexeme : by_position(a, b);
}

/* Ranks by term frequency. The i-th occurrence of a lexeme counts 1/i^2, except that the one with the highest weight
 * counts fully. The sum is divided by its limit, pi^2/6. */
static float rank_or(const struct ranking *k) {
    float rank = 0;
    for (const struct hit *h = k->hits, *end = h + k->n; h < end;) {
        float sum = 0, highest = -1, counted = 0;
        for (const struct hit *first = h; h < end && h->term == first->term && h->lexeme == first->lexeme; h++) {
            float part = h->weight / (float)((h - first + 1) * (h - first + 1));
            sum += part;
            if (h->weight > highest) {
                highest = h->weight;
                counted = part;
            }
        }
        rank = (float)((double)rank + (double)(highest + sum - counted) / 1.64493406685);
    }
    return rank / (float)k->query->n_terms;
}

static double nearness(int distance) {
    return distance > 100 || distance == 0 ? 1e-30 : 1.0 / (1.005 + 0.05 * exp((double)distance / 1.5 - 2));
}

/* Ranks by proximity, so that terms near each other score higher. Charges the work budget for each pair of positions
 * that it compares. */
static enum kl_rc rank_and(const struct ranking *k, double *ret, struct kl_err *err) {
    double rank = -1;
    for (size_t i = 0; i < k->n; i++) {
        const struct hit *a = &k->hits[i], *b;
        for (b = k->hits; b->term < a->term; b++) {
            int distance = abs((int)(a->position ? a->position : UNKNOWN_POSITION) -
                               (int)(b->position ? b->position : UNKNOWN_POSITION));
            if (distance > 0 || a->position == 0) {
                double pair = sqrt((double)(a->weight * b->weight) * nearness(distance));
                rank = rank < 0 ? pair : 1 - (1 - rank) * (1 - pair);
            }
        }
        KL_TRY(kl_steps_charge(k->steps, PAIR_STEPS * (uint64_t)(b - k->hits), err));
    }
    *ret = rank < 0 ? 1e-20 : rank;
    return KL_OK;
}

/* ---- ts_rank_cd ---- */

/* Returns true if hit i is the first for its occurrence. An occurrence has one hit for each term that matches it. */
static bool starts_occurrence(const struct ranking *k, size_t i) {
    return i == 0 || i == k->n || by_position(&k->hits[i - 1], &k->hits[i]) != 0;
}

/* Feeds hits to the query, starting at `from` and moving forward or backward, until the query matches. Stores the index
 * of the last hit in *ret, or SIZE_MAX if the query never matches. */
static enum kl_rc extend(const struct ranking *k, size_t from, bool forward, size_t *ret, struct kl_err *err) {
    struct kl_text_query *q = k->query;
    size_t count = forward ? k->n - from : from + 1;
    kl_text__begin(q, false);
    for (size_t fed = 0; fed < count; fed++) {
        *ret = forward ? from + fed : from - fed;
        struct kl_text__term *t = &q->terms[k->hits[*ret].term];
        KL_TRY(kl_steps_charge(k->steps, q->n_nodes * (PAIR_STEPS + (q->track_positions ? fed : 0)), err));
        t->count++;
        if (q->track_positions) {
            struct kl_text__positions *p = &t->positions;
            uint32_t at = forward ? p->n : 0;
            KL_GROW(p->at, p->cap, p->n + 1);
            memmove(p->at + at + 1, p->at + at, (p->n - at) * sizeof(*p->at));
            p->at[at] = k->hits[*ret].position;
            p->n++;
        }
        if (starts_occurrence(k, *ret + forward) && kl_text__matches_so_far(q)) {
            return KL_OK;
        }
    }
    *ret = SIZE_MAX;
    return KL_OK;
}

/* Ranks by covers, which are the shortest runs of words that match the query. A cover counts with the harmonic mean of
 * its weights, and counts less for each unrelated word in it. */
static enum kl_rc rank_covers(const struct ranking *k, double *ret, struct kl_err *err) {
    double closeness = 0, previous_middle = 0;
    unsigned covers = 0;
    for (size_t first = 0, last; first < k->n; first++) {
        if (!starts_occurrence(k, first)) {
            continue;
        }
        KL_TRY(extend(k, first, true, &last, err));
        if (last == SIZE_MAX) {
            break;
        }
        KL_TRY(extend(k, last, false, &first, err));
        double inverse_weights = 0;
        int words = 0, from = (int)k->hits[first].position, to = (int)k->hits[last].position;
        for (size_t i = first; i <= last; i++) {
            if (starts_occurrence(k, i)) {
                inverse_weights += k->hits[i].weight > 0 ? 1 / (double)k->hits[i].weight : HUGE_VAL;
                words++;
            }
        }
        int unrelated = to - from >= words - 1 ? to - from - (words - 1) : (words - 1) / 2;
        double middle = (from + to) / 2.0;
        *ret += words / inverse_weights / (1 + unrelated);
        closeness += covers++ > 0 && middle > previous_middle ? 1 / (middle - previous_middle) : 0;
        previous_middle = middle;
    }
    *ret *= (k->how.normalization & 4) && closeness > 0 ? closeness / covers : 1;
    return KL_OK;
}

/* Computes the normalized rank of a tsvector. The caller frees k->hits. */
static enum kl_rc rank_vector(struct ranking *k, struct kl_slice vector, float *ret, struct kl_err *err) {
    const struct kl_text_query *q = k->query;
    int flags = k->how.normalization;
    double rank = 0;
    KL_TRY(collect_hits(k, vector, err));
    *ret = 0;
    if (q->root == KL_TEXT__NONE || k->words == 0) {
        return KL_OK;
    }
    if (k->n > 1) {
        qsort(k->hits, k->n, sizeof(*k->hits), k->how.cover_density ? by_position : by_term);
    }
    uint8_t op = q->nodes[q->root].op;
    if (k->how.cover_density) {
        KL_TRY(rank_covers(k, &rank, err));
    } else if ((op == KL_TEXT__AND || op == KL_TEXT__PHRASE) && q->n_terms > 1) {
        KL_TRY(rank_and(k, &rank, err));
    } else if (k->n > 0) {
        rank = (double)rank_or(k);
    }
    if (flags & 1) {
        rank /= k->how.cover_density ? log(k->words + 1.0) : log2(k->words + 1.0);
    }
    rank /= flags & 2 ? k->words : 1;
    rank /= flags & 8 ? k->lexemes : 1;
    rank /= flags & 16 ? log2(k->lexemes + 1.0) : 1;
    *ret = (float)(flags & 32 ? rank / (rank + 1) : rank);
    return KL_OK;
}

enum kl_rc kl_text_ts_rank(struct kl_text_query *q, struct kl_slice vector, struct kl_text_ranking how,
    struct kl_steps *steps, float *ret, struct kl_err *err) {
    struct ranking k = {.query = q, .how = how, .steps = steps};
    enum kl_rc rc = rank_vector(&k, vector, ret, err);
    free(k.hits);
    kl_text__end(q);
    return rc;
}
