/* Declarations shared by the files in src/commit. */
#ifndef KL_COMMIT_INTERNAL_H
#define KL_COMMIT_INTERNAL_H

#include "commit/commit.h"

/* The decoded state record of a shard; commit.h describes the encoding. */
struct kl__state {
    uint16_t shard;
    int64_t last_seq;
    uint64_t number; /* number of commits of the shard so far */
    int64_t time_us; /* commit time in microseconds since 1970 */
};
/* Finishes the current shard's section of a log entry by writing the shard's state into the section header. Returns
 * KL_E_TOO_LARGE if the section does not fit. */
enum kl_rc kl__entry_end_section(struct kl_entry_writer *w, const struct kl__state *s, struct kl_err *err);
/* Decodes the key and value of a shard's state record. Returns KL_E_CORRUPT if they are malformed. */
enum kl_rc kl__state_decode(struct kl_slice key, struct kl_slice value, struct kl__state *ret, struct kl_err *err);

#endif
