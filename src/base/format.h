/* The format version: one number that covers the encoding of everything that the nodes of a cluster exchange, namely
 * log entries, frames, records, rows and checkpoints.
 *
 * A binary reads every version from the baseline to its newest, and writes only the newest two. A single server uses
 * the newest version. A cluster keeps the previous one until CLUSTER UPGRADE, so until then each node can be downgraded
 * to the previous binary. A cluster of an earlier version is outdated: its nodes serve nothing until its leader has
 * raised the version. docs/internals/recipes.md describes how to change an encoding. Any thread. */
#ifndef KL_BASE_FORMAT_H
#define KL_BASE_FORMAT_H

#include "base/err.h"

#define KL_FORMAT_BASELINE 26 /* the oldest format version that this binary reads */
#define KL_FORMAT_0_2 27      /* the format of version 0.2.0 */
#define KL_FORMAT_0_3 28      /* the format of version 0.3.0 */
#define KL_FORMAT_0_4 29      /* the format after version 0.3.0 */
#define KL_FORMAT_NEWEST KL_FORMAT_0_4

/* Yields the version that a feature waits for. It does not compile for an older version than the newest, because every
 * server writes those, so that the gate is dead code. A reader of stored data compares the stored version instead. */
#define KL_GATE(format)                                                                                                \
    ((void)sizeof(struct {                                                                                             \
        static_assert((format) == KL_FORMAT_NEWEST, "every server writes this format: delete the gate");               \
        char unused;                                                                                                   \
    }),                                                                                                                \
        (format))
/* Returns true if this process may write the encodings that `format` has added. */
#define KL_WRITES(format) (kl_format() >= KL_GATE(format))

unsigned kl_format_newest(void); /* Returns the newest format version that this binary supports. */
/* Returns the version from which a cluster can be upgraded one server at a time. */
unsigned kl_format_previous(void);
/* Returns the format version that this process writes. It can increase while the server runs. */
unsigned kl_format(void);
/* Sets the format version that this process writes. */
void kl_format_use(unsigned format);
/* Returns KL_E_UNSUPPORTED if this binary cannot read `format`. `subject` names the data in the error message. */
enum kl_rc kl_format_check(unsigned format, const char *subject, struct kl_err *err);
/* Returns KL_E_UNSUPPORTED, with a message that names `feature` and CLUSTER UPGRADE, until `format` is in use. */
enum kl_rc kl_format_require(unsigned format, const char *feature, struct kl_err *err);
/* Returns true if the version in use is older than the previous one, so that this node must serve nothing. */
bool kl_format_is_outdated(void);
/* Returns KL_E_UNSUPPORTED if a node whose binary supports no version after `newest` must not be in this cluster. */
enum kl_rc kl_format_check_peer(unsigned node, unsigned newest, struct kl_err *err);

#endif
