/* Finds the documents that may match a search, using the list of documents for each term (terms.h).
 *
 * An intersection reads its short lists first. It then skips each list that would take longer to read than the
 * remaining candidates take to recheck, so a rare term makes a search cheap even if its other terms are frequent. */
#include "text/internal.h"
#include "text/terms.h"

#define SHORT_BYTES 1024  /* a list up to this size costs about as much to read as to find */
#define RECHECK_BYTES 256 /* rechecking one document costs about as much as reading this much of a list */

/* ---- building a search ---- */

enum kl_rc kl_terms_add_group(struct kl_terms *group, enum kl_terms_op op, struct kl_terms **ret, struct kl_err *err) {
    KL_ASSERT(group->op != KL_TERMS_ONE);
    struct kl_terms *member = KL_ARENA_NEW(group->arena, struct kl_terms);
    KL_TRY_ALLOC(member != NULL, err);
    *member = (struct kl_terms){.op = (uint8_t)op, .column = group->column, .arena = group->arena};
    *(group->last != NULL ? &group->last->next : &group->first) = member;
    group->last = *ret = member;
    group->n_members++;
    return KL_OK;
}

enum kl_rc kl_terms_add(struct kl_terms *group, struct kl_slice term, enum kl_text_part part, struct kl_err *err) {
    struct kl_terms *one = NULL;
    KL_TRY(kl_terms_add_group(group, KL_TERMS_ONE, &one, err));
    one->part = (uint8_t)part;
    one->term = kl_arena_dup(group->arena, term);
    return one->term.ptr != NULL ? KL_OK : kl_fail_memory(err);
}

static enum kl_rc add_node(struct kl_terms *group, const struct kl_text_query *q, uint32_t at, struct kl_err *err) {
    const struct kl_text__node *n = &q->nodes[at];
    if (n->op == KL_TEXT__WORD) {
        return kl_terms_add(group, q->terms[n->left].stem, (enum kl_text_part)q->terms[n->left].part, err);
    }
    enum kl_terms_op op = n->op == KL_TEXT__OR ? KL_TERMS_ANY : KL_TERMS_ALL;
    if (group->op != op) {
        KL_TRY(kl_terms_add_group(group, op, &group, err));
    }
    if (n->op == KL_TEXT__NOT) {
        return KL_OK;
    }
    KL_TRY(add_node(group, q, n->left, err));
    return add_node(group, q, n->right, err);
}

enum kl_rc kl_terms_add_query(struct kl_terms *group, const struct kl_text_query *q, struct kl_err *err) {
    return q->root == KL_TEXT__NONE ? kl_terms_add_group(group, KL_TERMS_ANY, &group, err)
                                    : add_node(group, q, q->root, err);
}

/* ---- running a search ---- */

struct search {
    kl_terms_lookup *lookup;
    void *ctx;
    struct kl_arena *arena;
    struct kl_err *err;
};

static enum kl_rc find(const struct search *s, struct kl_terms *node, size_t max_bytes, struct kl_terms_found *ret);

/* Removes from `a` the documents that are not in `b`. */
static void intersect(struct kl_terms_found *a, const struct kl_terms_found *b) {
    if (a->is_all || b->is_all) {
        *a = a->is_all ? *b : *a;
        return;
    }
    size_t n = 0;
    for (size_t i = 0, j = 0; i < a->n && j < b->n;) {
        int64_t x = a->ids[i], y = b->ids[j];
        if (x == y) {
            a->ids[n++] = x;
        }
        i += x <= y;
        j += y <= x;
    }
    a->n = n;
}

/* Adds the documents of `b` to `a`. If `counts` is true, a document is repeated for each list that has it. */
static enum kl_rc unite(const struct search *s, bool counts, struct kl_terms_found *a, const struct kl_terms_found *b) {
    KL_ASSERT(!a->is_all);
    if (b->is_all || a->n == 0 || b->n == 0) {
        *a = b->is_all || a->n == 0 ? *b : *a;
        return KL_OK;
    }
    size_t i = 0, j = 0, n = 0;
    int64_t *ids = kl_arena_alloc(s->arena, (a->n + b->n) * sizeof(*ids));
    KL_TRY_ALLOC(ids != NULL, s->err);
    while (i < a->n && j < b->n) {
        int64_t x = a->ids[i], y = b->ids[j];
        ids[n++] = KL_MIN(x, y);
        i += x <= y;
        j += counts ? y < x : y <= x;
    }
    memcpy(ids + n, a->ids + i, (a->n - i) * sizeof(*ids));
    n += a->n - i;
    memcpy(ids + n, b->ids + j, (b->n - j) * sizeof(*ids));
    *a = (struct kl_terms_found){.ids = ids, .n = n + b->n - j};
    return KL_OK;
}

/* Computes the union of n members from *next on, and advances *next. Uniting halves copies an ID only log n times. */
static enum kl_rc find_any(const struct search *s, bool counts, struct kl_terms **next, size_t n, size_t max_bytes,
    struct kl_terms_found *ret) {
    struct kl_terms_found others;
    if (n == 1) {
        struct kl_terms *member = *next;
        *next = member->next;
        return find(s, member, max_bytes, ret);
    }
    KL_TRY(find_any(s, counts, next, n / 2, max_bytes, ret));
    if (ret->is_all) {
        return KL_OK;
    }
    KL_TRY(find_any(s, counts, next, n - n / 2, max_bytes, &others));
    return unite(s, counts, ret, &others);
}

/* Finds the documents that are in at least group->min_members members. */
static enum kl_rc find_several(
    const struct search *s, struct kl_terms *group, size_t max_bytes, struct kl_terms_found *ret) {
    struct kl_terms *next = group->first;
    KL_TRY(find_any(s, true, &next, group->n_members, max_bytes, ret));

    size_t n = 0, repeats = 0;
    int64_t previous = 0;
    for (size_t i = 0; !ret->is_all && i < ret->n; i++) {
        repeats = ret->ids[i] == previous ? repeats + 1 : 1;
        previous = ret->ids[i];
        if (repeats == group->min_members) {
            ret->ids[n++] = previous;
        }
    }
    ret->n = n;
    return KL_OK;
}

/* Computes the intersection of the members of a group. */
static enum kl_rc find_all(
    const struct search *s, struct kl_terms *group, size_t max_bytes, struct kl_terms_found *ret) {
    struct kl_terms_found found;
    *ret = (struct kl_terms_found){.is_all = true};
    for (struct kl_terms *m = group->first; m != NULL; m = m->next) {
        KL_TRY(find(s, m, KL_MIN(max_bytes, (size_t)SHORT_BYTES), &found));
        m->is_deferred = found.is_all;
        intersect(ret, &found);
        if (!ret->is_all && ret->n == 0) {
            return KL_OK;
        }
    }

    for (struct kl_terms *m = group->first; m != NULL; m = m->next) {
        size_t worthwhile = ret->is_all ? max_bytes : KL_MIN(max_bytes, ret->n * RECHECK_BYTES);
        if (m->is_deferred && worthwhile > SHORT_BYTES) {
            KL_TRY(find(s, m, worthwhile, &found));
            intersect(ret, &found);
        }
    }
    return KL_OK;
}

/* Computes the documents of a term or a group. */
static enum kl_rc find(const struct search *s, struct kl_terms *node, size_t max_bytes, struct kl_terms_found *ret) {
    struct kl_terms *next = node->first;
    *ret = (struct kl_terms_found){0};
    if (node->op == KL_TERMS_ONE) {
        return s->lookup(s->ctx, node, max_bytes, ret, s->err);
    }
    if (node->min_members > 1) {
        return node->n_members >= node->min_members ? find_several(s, node, max_bytes, ret) : KL_OK;
    }
    if (node->n_members == 1) {
        return find(s, node->first, max_bytes, ret);
    }
    if (node->op == KL_TERMS_ALL) {
        return find_all(s, node, max_bytes, ret);
    }
    return node->n_members > 0 ? find_any(s, false, &next, node->n_members, max_bytes, ret) : KL_OK;
}

enum kl_rc kl_terms_find(struct kl_terms *root, size_t max_bytes, kl_terms_lookup *lookup, void *ctx,
    struct kl_terms_found *ret, struct kl_err *err) {
    struct kl_arena_mark mark = kl_arena_mark(root->arena);
    enum kl_rc rc = find(&(struct search){lookup, ctx, root->arena, err}, root, max_bytes, ret);
    if (rc != KL_E_TOO_LARGE) {
        return rc;
    }

    /* A scan needs no memory for lists. */
    kl_arena_rewind(root->arena, mark);
    kl_err_clear(err);
    *ret = (struct kl_terms_found){.is_all = true};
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
