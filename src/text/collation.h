/* The collations of ICU, which is loaded at first use. Any thread. */
#ifndef KL_TEXT_COLLATION_H
#define KL_TEXT_COLLATION_H

#include "base/base.h"

#define KL_COLLATION_BYTE_STEPS 32                /* CPU steps that a sort key costs for each byte of its string */
#define KL_COLLATION_TEXT_BYTES ((size_t)4 << 20) /* limit of a string, because ICU cannot be interrupted */

struct kl_collation;
/* Looks up a collation by PostgreSQL's name, such as "und-x-icu" or "de-AT-x-icu". The result is never freed. Returns
 * KL_E_UNSUPPORTED if the name is not one of ICU's or the library cannot be loaded, and KL_E_EXEC for an unknown
 * locale. */
enum kl_rc kl_collation_find(struct kl_slice name, const struct kl_collation **ret, struct kl_err *err);
/* Allocates a key whose bytes sort like the string. As in PostgreSQL, the strings' own bytes break ties. Keys differ
 * between versions of ICU, so they must never be stored. */
enum kl_rc kl_collation_key(const struct kl_collation *c, struct kl_slice text, struct kl_arena *arena,
    struct kl_slice *ret, struct kl_err *err);

#endif
