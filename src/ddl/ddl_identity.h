/* The IDENTITY clauses of CREATE USER and ALTER USER (auth/identity.h). */
#ifndef KL_DDL_DDL_IDENTITY_H
#define KL_DDL_DDL_IDENTITY_H

#include "sql/plan/plan_account.h"

struct kl__writer;

/* Removes and adds the statement's links in the record `u`, which the caller then saves. The caller must also end the
 * account's sessions if a link is removed. Runs on the metadata writer, and allocates in its scratch arena. */
enum kl_rc kl__identities_apply(
    struct kl__writer *w, const struct kl_plan_account *a, struct kl_user *u, struct kl_err *err);
/* Returns true if the statement links a subject of an issuer that no enabled provider has. */
bool kl__identities_lack_provider(const struct kl_tokens *t, const struct kl_plan_account *a);

#endif
