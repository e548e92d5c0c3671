/* Saves a scan of all users the lookup of each account, which costs as much as reading a dozen rows. Accounts are not
 * stored in the order of partitions, so the survey reads them ahead, a few with each lookup, and keeps their hashes. A
 * scan that ends early thus pays at most double for its lookups. A survey belongs to its scan's thread. */
#ifndef KL_STORAGE_SCAN_ACCOUNT_SURVEY_H
#define KL_STORAGE_SCAN_ACCOUNT_SURVEY_H

#include "storage/scan/scan_users.h"

struct kl__account_survey {
    /* The caller sets these fields, which are borrowed, and zeroes all others. */
    struct kl_kv *store;
    struct kl_snapshot *snap;
    const struct kl__users_reader *reader;
    struct kl_slice id_prefix; /* the reader may act only for users whose ids start with this text */

    enum { KL__SURVEY_READING, KL__SURVEY_SORTED, KL__SURVEY_ABANDONED } state;
    size_t n_lookups;
    struct kl_iter *accounts;
    struct kl_buf hashes; /* u64 each; the lowest bit is set if the account is included */
};

/* Sets *ret to whether the account exists, is not dropped, and is one as which the reader may act. */
enum kl_rc kl__account_is_included(struct kl__account_survey *s, struct kl_slice id, bool *ret, struct kl_err *err);
/* Frees the survey. Later calls of kl__account_is_included look each account up. */
void kl__account_survey_deinit(struct kl__account_survey *s);

#endif
