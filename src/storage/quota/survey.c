/* Finds the accounts that have a storage limit in one pass; see survey.h. A collision in the bitmap, or a change of an
 * account after the pass has begun, only leaves the lookup to kl__quota_begin. */
#include "storage/quota/survey.h"

#include "auth/api_key.h"
#include "auth/changes.h"
#include "storage/quota/ledger.h"
#include "storage/writer/shard_map.h"

#include <stdlib.h>

#define FEW_USERS 256 /* their lookups may well cost less than the pass */
#define BITS ((size_t)1 << 20)

/* Fills the bitmap from the latest state of all accounts. */
static enum kl_rc read_accounts(struct kl__quota_survey *s, struct kl_engine *e, struct kl_err *err) {
    const char prefix = KL_META_USER;
    s->generation = kl_tokens_generation(e->options.tokens);
    s->limited = kl_xcalloc(BITS / 64, sizeof(*s->limited));

    const struct kl_iter_options options = {.cf = KL_CF_META, .prefix = kl_slice(&prefix, 1)};
    struct kl_iter *it = kl_iter_new(e->options.store, &options);
    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        const struct kl_slice id = kl_slice_from(kl_iter_key(it), 1);
        struct kl_user account;
        /* The lookup reports a corrupt account, if the statement needs it. */
        if (kl_user_decode(id, kl_iter_value(it), &account, NULL) != KL_OK || kl__quota_limit(e, &account) > 0) {
            const size_t bit = kl_slice_hash(id) % BITS;
            s->limited[bit / 64] |= UINT64_C(1) << bit % 64;
        }
    }
    const enum kl_rc rc = kl_iter_end(it, KL_OK, err);
    if (rc != KL_OK) {
        kl__quota_survey_deinit(s);
    }
    return rc;
}

enum kl_rc kl__quota_survey_user(
    struct kl__quota_survey *s, struct kl__writer *w, struct kl_slice user, struct kl_err *err) {
    struct kl_engine *e = w->engine;
    if (++s->n_users <= FEW_USERS) {
        return KL_OK;
    }
    if (s->limited == NULL) {
        KL_TRY(read_accounts(s, e, err));
    }

    /* The stamp is read first, so it cannot include a change that the test of the generation misses. */
    uint64_t stamp;
    _Atomic uint64_t *slot = kl__untracked_slot(e, user, &stamp);
    const size_t bit = kl_slice_hash(user) % BITS;
    const bool may_have_limit = (s->limited[bit / 64] >> bit % 64 & 1) || kl_slice_eq(user, KL_ANON_USER) ||
                                kl_tokens_changed_at(e->options.tokens, user) > s->generation;
    if (*slot == stamp || may_have_limit || !kl__owns_shard(e, kl_shard_of_user(user, e->user_shards))) {
        return KL_OK;
    }

    struct kl__ledger own;
    kl__ledger_init(&own, e, w->cat, user, false);
    const enum kl_rc rc = kl__ledger_read(&own, w, err);
    if (rc == KL_OK && own.measured_for == 0) {
        *slot = stamp;
    }
    kl__ledger_deinit(&own);
    return rc;
}

void kl__quota_survey_deinit(struct kl__quota_survey *s) {
    free(s->limited);
    *s = (struct kl__quota_survey){0};
}
