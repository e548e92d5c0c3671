/* Saves a write for all users the lookup of each account in kl__quota_begin. Used in the query pool. */
#ifndef KL_STORAGE_QUOTA_SURVEY_H
#define KL_STORAGE_QUOTA_SURVEY_H

#include "storage/quota/quota.h"

/* Records which accounts have a storage limit. It starts zeroed. */
struct kl__quota_survey {
    size_t n_users;      /* number of calls of kl__quota_survey_user */
    uint64_t generation; /* kl_tokens_generation before the accounts were read */
    uint64_t *limited;   /* bitmap of the hashes of those accounts' ids; NULL until they have been read; owned */
};

/* Adds the user to the cache of kl__quota_begin if the user has never had a storage limit. Call it just before that
 * function. After many calls, it reads all accounts in one pass. */
enum kl_rc kl__quota_survey_user(
    struct kl__quota_survey *s, struct kl__writer *w, struct kl_slice user, struct kl_err *err);
/* Frees the bitmap, and zeroes the survey. */
void kl__quota_survey_deinit(struct kl__quota_survey *s);

#endif
