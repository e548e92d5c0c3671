/* Reports the lookups of a write to its transaction, at the place where they happen. request/txn/reads.c decides which
 * of them enter the read set. Runs on the statement's thread. */
#ifndef KL_TXN_DML_READ_TRACKER_H
#define KL_TXN_DML_READ_TRACKER_H

#include "txn/dml/dml.h"

struct kl__lookup {
    struct kl_table *table;
    enum kl_cf cf;
    const struct kl_key *key; /* a primary key or unique entry, which may be absent; NULL for a search */
    /* True if the statement continues without writing or locking anything for it. Any other lookup leads to an error or
     * to a change that is validated itself, so it matters only if the transaction continues after a rollback. */
    bool is_only_read;
};

struct kl__read_tracker {
    enum kl_rc (*record)(
        struct kl__read_tracker *t, struct kl_slice user, const struct kl__lookup *l, struct kl_err *err);
    /* Called after an UPDATE or DELETE has searched its table, even if that has failed. */
    void (*record_search)(struct kl__read_tracker *t, struct kl__dml *d);
    bool is_read_committed;
    bool has_new_lock;     /* true if an update or deletion has acquired a row lock since the snapshot */
    int64_t oldest_locked; /* lowest origin_seq of the rows whose locks are new or deferred, or INT64_MAX */
};

/* Reports a lookup, if the statement has a tracker. */
static inline enum kl_rc kl__dml_note_lookup(const struct kl__dml *d, struct kl__lookup l) {
    struct kl__read_tracker *t = d->cmd->ctx->read_tracker;
    return t != NULL ? t->record(t, d->user, &l, d->err) : KL_OK;
}

/* Reports the lookup of a key that the statement intends to write to its table. */
static inline enum kl_rc kl__dml_note_key(const struct kl__dml *d, enum kl_cf cf, const struct kl_key *key) {
    return kl__dml_note_lookup(d, (struct kl__lookup){.table = d->table, .cf = cf, .key = key});
}

/* Records that a pending commit has locked a row without changing it. Called on a writer thread. */
void kl__note_unchanged_row(uint32_t table, int64_t origin_seq);
/* Returns false if a snapshot from this monotonic time has every such commit for the rows that were inserted at or
 * after origin_seq. Any thread. */
bool kl__may_miss_unchanged_rows(uint32_t table, int64_t origin_seq, int64_t snapshot_ns);

#endif
