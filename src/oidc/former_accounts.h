/* Detects that a subject has an account whose ID was derived with other settings: another name of the provider, another
 * value of uuid_ids, or another issuer. A new account would silently hide that user's data. */
#ifndef KL_OIDC_FORMER_ACCOUNTS_H
#define KL_OIDC_FORMER_ACCOUNTS_H

#include "oidc/oidc.h"

/* Returns KL_E_INVALID_CREDENTIALS if the job's verified identity has such an account, even a dropped one. Call it
 * before creating an account, on a thread that may block: the first call reads all accounts. */
enum kl_rc kl_oidc_check_former_accounts(struct kl_oidc *o, struct kl_kv *s, struct kl_oidc_job *job);

#endif
