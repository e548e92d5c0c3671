/* Ranks documents against a query, with BM25 or with PostgreSQL's ts_rank. */
#include "text/internal.h"

#include <math.h>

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

/* ---- ts_rank (every word has the default weight D, 0.1) ---- */

#define WEIGHT 0.1f
#define PAIR_STEPS 20

/* Ranks by term frequency. The i-th occurrence of a term counts 1/i^2, and the sum is divided by its limit, pi^2/6. */
static float rank_or(const struct kl_text_query *q) {
    float sum = 0;
    for (uint32_t i = 0; i < q->n_terms; i++) {
        float of_word = 0;
        for (uint32_t j = 0; j < q->terms[i].count; j++) {
            of_word += WEIGHT / (float)((uint64_t)(j + 1) * (j + 1));
        }
        sum += of_word / 1.64493406685f;
    }
    return q->n_terms ? sum / (float)q->n_terms : 0;
}

static double nearness(uint32_t distance) {
    return distance > 100 ? 1e-30 : 1.0 / (1.005 + 0.05 * exp((double)distance / 1.5 - 2));
}

/* Ranks by proximity, so that terms near each other score higher. Charges the work budget for each pair of positions
 * that it compares. */
static enum kl_rc rank_and(const struct kl_text_query *q, struct kl_steps *steps, float *ret, struct kl_err *err) {
    double rest = 1;
    bool any = false;
    for (uint32_t i = 0; i < q->n_terms; i++) {
        for (uint32_t k = 0; k < i; k++) {
            const struct kl_text__positions *a = &q->terms[i].positions, *b = &q->terms[k].positions;
            for (uint32_t x = 0; x < a->n; x++) {
                KL_TRY(kl_steps_charge(steps, PAIR_STEPS * (uint64_t)b->n, err));
                for (uint32_t y = 0; y < b->n; y++) {
                    uint32_t distance = a->at[x] > b->at[y] ? a->at[x] - b->at[y] : b->at[y] - a->at[x];
                    if (distance) {
                        any = true;
                        rest *= 1 - sqrt(WEIGHT * WEIGHT * nearness(distance));
                    }
                }
            }
        }
    }
    *ret = any ? (float)(1 - rest) : 1e-20f;
    return KL_OK;
}

static float normalize(const struct kl_text_query *q, float rank, int normalization) {
    if ((normalization & 1) && q->words > 0) {
        rank /= (float)log2((double)q->words + 1);
    }
    rank /= (normalization & 2) && q->words > 0 ? (float)q->words : 1;
    rank /= (normalization & 8) && q->distinct > 0 ? (float)q->distinct : 1;
    if ((normalization & 16) && q->distinct > 0) {
        rank /= (float)log2((double)q->distinct + 1);
    }
    return normalization & 32 ? rank / (rank + 1) : rank;
}

enum kl_rc kl_text_ts_rank(struct kl_text_query *q, struct kl_slice vector, int normalization, struct kl_steps *steps,
    float *ret, struct kl_err *err) {
    kl_text__begin(q, true);
    KL_TRY(kl_text__feed_vector(q, vector, steps, err));
    *ret = 0;
    if (q->root == KL_TEXT__NONE || q->words == 0) {
        return KL_OK;
    }
    uint8_t op = q->nodes[q->root].op;
    bool together = (op == KL_TEXT__AND || op == KL_TEXT__PHRASE) && q->n_terms > 1;
    enum kl_rc rc = KL_OK;
    if (together) {
        rc = rank_and(q, steps, ret, err);
    } else {
        *ret = rank_or(q);
    }
    *ret = normalize(q, *ret, normalization);
    kl_text__end(q);
    return rc;
}
