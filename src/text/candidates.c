/* Finds the documents that may match a query, using the list of documents for each word.
 *
 * AND and phrases intersect the sets of their operands, and OR takes the union. A negation cannot be evaluated from
 * word lists, so it admits every document, and so does any operator that it leaves unrestricted. The caller rechecks
 * the candidates against the query. */
#include "text/internal.h"

struct search {
    const struct kl_text_query *query;
    kl_text_find_word *find;
    void *ctx;
    struct kl_arena *arena;
    struct kl_err *err;
};
struct found {
    struct kl_text_set set;
    bool any; /* every document is a candidate */
};

/* Computes the union (if `either`) or the intersection of two sets in the arena. ret may be the same as a or b. */
static enum kl_rc merge(const struct search *s, const struct kl_text_set *a, const struct kl_text_set *b, bool either,
    struct kl_text_set *ret) {
    size_t capacity = either ? a->n + b->n : KL_MIN(a->n, b->n), i = 0, j = 0, n = 0;
    int64_t *ids = kl_arena_alloc(s->arena, (capacity + 1) * sizeof(*ids));
    if (!ids) {
        return kl_fail(s->err, KL_E_TOO_LARGE, "text search matches more documents than fit in its memory budget");
    }
    while (i < a->n && j < b->n) {
        int64_t x = a->ids[i], y = b->ids[j];
        if (either || x == y) {
            ids[n++] = KL_MIN(x, y);
        }
        i += x <= y;
        j += y <= x;
    }
    if (either) {
        memcpy(ids + n, a->ids + i, (a->n - i) * sizeof(*ids));
        n += a->n - i;
        memcpy(ids + n, b->ids + j, (b->n - j) * sizeof(*ids));
        n += b->n - j;
    }
    *ret = (struct kl_text_set){ids, n};
    return KL_OK;
}

/* Computes the documents that may match the query subtree at node `at`. Skips the right operand if the left one
 * determines the result. */
static enum kl_rc find(const struct search *s, uint32_t at, struct found *ret) {
    const struct kl_text__node *n = &s->query->nodes[at];
    struct found l = {0}, r = {0};
    *ret = (struct found){.any = n->op == KL_TEXT__NOT};
    if (n->op == KL_TEXT__NOT) {
        return KL_OK;
    }
    if (n->op == KL_TEXT__WORD) {
        const struct kl_text__term *t = &s->query->terms[n->left];
        return s->find(s->ctx, t->stem, (enum kl_text_part)t->part, s->arena, &ret->set, s->err);
    }
    KL_TRY(find(s, n->left, &l));
    bool either = n->op == KL_TEXT__OR, nothing = !l.any && l.set.n == 0;
    if (either ? l.any : nothing) {
        *ret = l;
        return KL_OK;
    }
    KL_TRY(find(s, n->right, &r));
    if (l.any || r.any) {
        if (either) {
            *ret = (struct found){.any = true};
        } else {
            *ret = l.any ? r : l;
        }
        return KL_OK;
    }
    return merge(s, &l.set, &r.set, either, &ret->set);
}

enum kl_rc kl_text_candidates(const struct kl_text_query *q, kl_text_find_word *find_in, void *ctx,
    struct kl_arena *arena, struct kl_text_set *ret, bool *ret_any, struct kl_err *err) {
    struct search s = {q, find_in, ctx, arena, err};
    struct found all = {0};
    if (q->root != KL_TEXT__NONE) {
        KL_TRY(find(&s, q->root, &all));
    }
    *ret = all.set;
    *ret_any = all.any;
    return KL_OK;
}

/* ---- delta-encoded ID lists ---- */

void kl_text_put_id(struct kl_buf *out, int64_t before, int64_t id) {
    KL_ASSERT(id > before);
    kl_buf_varint(out, (uint64_t)id - (uint64_t)before);
}

bool kl_text_read_id(struct kl_reader *r, int64_t *id) {
    if (r->failed || r->ptr == r->end) {
        return false;
    }
    uint64_t step = kl_read_varint(r);
    r->failed |= step == 0 || step > (uint64_t)(INT64_MAX - *id);
    *id += r->failed ? 0 : (int64_t)step;
    return !r->failed;
}
