/* Read access to applied entries of the Raft log; see history.h. */
#include "raft/history.h"
#include "raft/node.h"

#include <inttypes.h>
#include <xxhash.h>

int64_t kl_raft_log_id(struct kl_raft *c) {
    pthread_mutex_lock(&c->published.lock);
    const struct kl__incarnation i = c->published.hello.incarnation;
    pthread_mutex_unlock(&c->published.lock);
    /* the log id is cut to 52 bits, so that a JSON number represents it exactly */
    return (int64_t)(XXH3_64bits_withSeed(&i.random, sizeof i.random, i.number) >> 12) + 1;
}

uint32_t kl_raft_identity(struct kl_raft *c) {
    pthread_mutex_lock(&c->published.lock);
    uint32_t identity = kl__cluster_of(&c->published.hello.incarnation);
    pthread_mutex_unlock(&c->published.lock);
    return identity;
}

void kl_raft_retain_log(struct kl_raft *c, uint64_t index) { atomic_store(&c->shared.first_wanted, index); }

/* Reading the log without involving the Raft core is safe, because an applied entry is on the local disk and is never
 * replaced. */
enum kl_rc kl_raft_read(
    struct kl_raft *c, uint64_t index, struct kl_raft_entry *ret[KL_RAFT_READ_MAX], size_t *ret_n, struct kl_err *err) {
    struct kl__entry *entries[KL_RAFT_READ_MAX];
    uint64_t applied = atomic_load(&c->shared.applied);
    if (index > applied) {
        return KL_E_END;
    }
    *ret_n = kl__raft_log_read(c->log, index, entries, (unsigned)KL_MIN(applied - index + 1, KL_LEN(entries)));
    for (size_t i = 0; i < *ret_n; i++) {
        ret[i] = &entries[i]->shown;
    }
    if (*ret_n == 0) {
        return kl_fail(err, KL_E_NOT_FOUND,
            "the log of node %u no longer has entry %" PRIu64 ": see cluster.log_keep_bytes", c->config.self.node,
            index);
    }
    return KL_OK;
}
