#include "kv/partitions.h"

#include "kv/advance.h"
#include "kv/file_ids.h"
#include "kv/internal.h"
#include "kv/iter.h"
#include "kv/key.h"

/* Reading the properties of all table files costs about as much as this many steps. */
constexpr size_t UNKNOWN_STEPS_MAX = 64;

/* Returns the position of the first id that is at least `id`, or n_ids. */
static size_t first_at_least(const struct kl_partitions *p, uint32_t id) {
    size_t low = 0, high = p->n_ids;
    while (low < high) {
        const size_t middle = (low + high) / 2;
        if (p->ids[middle] < id) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

/* Moves to the partition of the id at that position in the scope, or past the scope if there is no such id. */
static void advance_to(const struct kl_partitions *p, const struct kl_scope *scope, size_t position) {
    struct kl_key target;
    if (position < p->n_ids) {
        kl_key_partition(&target, scope, p->ids[position]);
    } else {
        kl_key_scope(&target, scope);
        KL_MUST(kl_key_next_prefix(&target));
    }
    kl_iter_advance(p->it, kl_key_view(&target));
}

/* Works like kl_partitions_step, but only reads keys. */
static enum kl_rc step(struct kl_partitions *p, struct kl_err *err) {
    struct kl_scope scope;
    struct kl_slice rest;
    uint32_t id;
    if (!kl_iter_valid(p->it)) {
        KL_TRY(kl_iter_status(p->it, err));
        return KL_E_END;
    }
    if (kl_key_parse(kl_iter_key(p->it), &scope, &id, &rest) != KL_OK) {
        return kl_fail(err, KL_E_CORRUPT, "a key in the store is corrupt");
    }
    const size_t position = first_at_least(p, id);
    if (position == p->n_ids || p->ids[position] != id) {
        advance_to(p, &scope, position);
        return KL_E_NOT_FOUND;
    }
    kl_key_partition(&p->prefix, &scope, id);
    return kl_key_parse(kl_key_view(&p->prefix), &p->scope, &p->id, &rest);
}

/* Returns false if the store has no key of the ids at the iterator's snapshot, or in the latest state if it has none.
 * The iterator over the memtables is opened before the files are examined, so a flush in between cannot hide a key. */
static bool may_have_keys(const struct kl_partitions *p) {
    struct kl_kv *store;
    enum kl_cf cf;
    kl_auto_iter *memtables = kl_iter__new_in_memtables(p->it, &store, &cf);
    if (kl_kv__files_may_have(store->db, store->cf[cf], p->ids, p->n_ids)) {
        return true;
    }
    struct kl_partitions search = {.it = memtables, .ids = p->ids, .n_ids = p->n_ids};
    struct kl_err ignored = {0}; /* the caller's iterator reports the errors that concern it */
    enum kl_rc rc = KL_E_NOT_FOUND;
    for (kl_iter_seek_first(memtables); rc == KL_E_NOT_FOUND;) {
        rc = step(&search, &ignored);
    }
    return rc != KL_E_END;
}

enum kl_rc kl_partitions_step(struct kl_partitions *p, struct kl_err *err) {
    if (p->search.state != KL_PARTITIONS_SOME && !kl_iter__has_batch(p->it)) {
        if (p->search.state == KL_PARTITIONS_UNKNOWN && p->search.steps++ == UNKNOWN_STEPS_MAX) {
            p->search.state = may_have_keys(p) ? KL_PARTITIONS_SOME : KL_PARTITIONS_NONE;
        }
        if (p->search.state == KL_PARTITIONS_NONE) {
            return KL_E_END;
        }
    }
    KL_TRY(step(p, err));
    p->search.state = KL_PARTITIONS_SOME;
    return KL_OK;
}

void kl_partitions_leave(struct kl_partitions *p) { advance_to(p, &p->scope, first_at_least(p, p->id) + 1); }
