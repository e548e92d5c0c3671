/* A direct-mapped cache of fingerprints; see fingerprint_cache.h.
 *
 * An entry is identified by a statement's text and the signatures of its parameters. It holds the fingerprint without
 * the caller's prefix, and for each value either a literal or the number of a parameter. It holds no parameter values.
 *
 * Creating an entry takes a second scan. A statement therefore gets one only if it misses its slot twice in a row. */
#include "sql/plan/fingerprint_cache.h"

#include "base/self_check.h"

#include <stdlib.h>

#define SLOTS 512
#define TEXT_BYTES_MAX 2048
#define PARAMS_MAX 128
#define ENTRY_BYTES_MAX 12288
#define SPARE_VALUES 8 /* space for the values that a plan derives, which spares most statements another copy */

struct entry {
    struct kl_arena arena; /* owns everything that the other fields point to */
    struct kl_slice text, signatures;
    struct kl_fingerprint fingerprint; /* a parameter's value is a placeholder */
};

struct slot {
    uint64_t missed_hash; /* identifies the slot's latest statement, if that had no entry */
    struct entry *entry;
};

struct kl_fingerprint_cache {
    uint64_t hits;
    struct slot slots[SLOTS];
};

static void entry_free(struct entry *e) {
    if (e != NULL) {
        kl_arena_deinit(&e->arena);
        free(e);
    }
}

struct kl_fingerprint_cache *kl_fingerprint_cache_new(void) {
    return kl_xcalloc(1, sizeof(struct kl_fingerprint_cache));
}

void kl_fingerprint_cache_free(struct kl_fingerprint_cache *c) {
    for (size_t i = 0; i < SLOTS; i++) {
        entry_free(c->slots[i].entry);
    }
    free(c);
}

uint64_t kl_fingerprint_cache_hits(const struct kl_fingerprint_cache *c) { return c->hits; }

/* Returns the entry for a statement whose fingerprint is `known`, or NULL if it is too large. A scan with placeholders
 * for the parameters shows where their values go. */
static struct entry *entry_new(
    const struct kl_fingerprint_input *in, struct kl_slice signatures, const struct kl_fingerprint *known) {
    struct kl_val placeholders[PARAMS_MAX];
    for (size_t i = 0; i < in->n_params; i++) {
        placeholders[i] = kl_sql__placeholder(i + 1);
    }
    kl_auto_arena scratch;
    kl_arena_init(&scratch, 0);
    const struct kl_fingerprint_input probe = {
        .stmt = in->stmt, .prefix = in->prefix, .params = placeholders, .n_params = in->n_params, .arena = &scratch};
    struct kl_fingerprint layout;
    if (kl_sql__fingerprint(&probe, &layout, NULL) != KL_OK || !layout.usable || layout.n_vals != known->n_vals ||
        layout.n_rows != known->n_rows) {
        return NULL; /* VALUES rows may collapse with placeholders, although the parameters have different types */
    }

    struct entry *e = kl_xcalloc(1, sizeof(*e));
    struct kl_fingerprint *f = &e->fingerprint;
    kl_arena_init(&e->arena, ENTRY_BYTES_MAX);
    e->text = kl_arena_dup(&e->arena, in->stmt);
    e->signatures = kl_arena_dup(&e->arena, signatures);
    *f = *known;
    f->key = kl_arena_dup(&e->arena, kl_slice_from(known->key, known->prefix_len));
    f->vals = KL_ARENA_ARRAY(&e->arena, struct kl_val, f->n_vals + 1);
    bool fits = e->text.ptr != NULL && e->signatures.ptr != NULL && f->key.ptr != NULL && f->vals != NULL;
    for (size_t i = 0; fits && i < f->n_vals; i++) {
        fits = kl_val_dup(&e->arena, &layout.vals[i], &f->vals[i]);
    }
    if (!fits) {
        entry_free(e);
        return NULL;
    }
    return e;
}

/* Builds a statement's fingerprint from its entry. Returns false if the arena is full. */
static bool instantiate(const struct entry *e, const struct kl_fingerprint_input *in, struct kl_fingerprint *ret) {
    const struct kl_fingerprint *f = &e->fingerprint;
    char *key = kl_arena_alloc(in->arena, in->prefix.len + f->key.len);
    struct kl_val *vals = kl_arena_alloc(in->arena, (f->n_vals + SPARE_VALUES) * sizeof(*vals));
    if (key == NULL || vals == NULL) {
        return false;
    }
    memcpy(key, in->prefix.ptr, in->prefix.len);
    memcpy(key + in->prefix.len, f->key.ptr, f->key.len);
    for (size_t i = 0; i < f->n_vals; i++) {
        size_t number = kl_sql__placeholder_number(&f->vals[i]);
        if (number > 0) {
            vals[i] = in->params[number - 1];
        } else if (!kl_val_dup(in->arena, &f->vals[i], &vals[i])) {
            return false;
        }
    }

    *ret = *f;
    ret->key = kl_slice(key, in->prefix.len + f->key.len);
    ret->prefix_len = in->prefix.len;
    ret->vals = vals;
    ret->spare = SPARE_VALUES;
    return true;
}

/* Asserts that a scan yields the same fingerprint. */
static void verify(const struct kl_fingerprint_input *in, const struct kl_fingerprint *cached) {
    kl_auto_arena scratch;
    kl_arena_init(&scratch, 0);
    struct kl_fingerprint_input again = *in;
    struct kl_fingerprint f;
    again.arena = &scratch;
    KL_MUST(kl_sql__fingerprint(&again, &f, NULL) == KL_OK);
    KL_ASSERT(f.usable && kl_slice_eq(f.key, cached->key));
    KL_ASSERT(f.n_vals == cached->n_vals && f.n_values == cached->n_values && f.n_rows == cached->n_rows);
    for (size_t i = 0; i < f.n_vals; i++) {
        const struct kl_val *a = &f.vals[i], *b = &cached->vals[i];
        KL_ASSERT(a->flags == b->flags && a->scale == b->scale && kl_val_same(a, b));
    }
}

enum kl_rc kl_sql__cached_fingerprint(struct kl_fingerprint_cache *c, const struct kl_fingerprint_input *in,
    struct kl_fingerprint *ret, struct kl_err *err) {
    if (c == NULL || in->numbered != NULL || in->n_params > PARAMS_MAX || in->stmt.len > TEXT_BYTES_MAX) {
        return kl_sql__fingerprint(in, ret, err);
    }

    uint32_t list[PARAMS_MAX];
    for (size_t i = 0; i < in->n_params; i++) {
        list[i] = kl_sql__param_signature(&in->params[i]);
    }
    const struct kl_slice signatures = kl_slice((const char *)list, in->n_params * sizeof(*list));
    uint64_t hash = kl_slice_hash(in->stmt) + kl_slice_hash(signatures);
    struct slot *slot = &c->slots[hash % SLOTS];

    /* If the entry does not apply to these values, the scan determines the result. */
    const struct entry *e = slot->entry;
    if (e != NULL && kl_slice_eq(e->text, in->stmt) && kl_slice_eq(e->signatures, signatures)) {
        slot->missed_hash = 0;
        if (!instantiate(e, in, ret) || !kl_sql__fingerprint_is_usable(ret)) {
            return kl_sql__fingerprint(in, ret, err);
        }
        c->hits++;
        if (kl_self_checks) {
            verify(in, ret);
        }
        return KL_OK;
    }

    KL_TRY(kl_sql__fingerprint(in, ret, err));
    if (slot->missed_hash == hash && ret->usable && !ret->depends_on_values) {
        entry_free(slot->entry);
        slot->entry = entry_new(in, signatures, ret);
    }
    slot->missed_hash = hash;
    return KL_OK;
}
