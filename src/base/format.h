/* The format version: one number that covers the encoding of everything that the nodes of a cluster exchange, namely
 * log entries, frames, records, rows and checkpoints.
 *
 * A binary reads every version up to its newest, and writes the version in use. A single server uses the newest
 * version. A cluster keeps its current version until CLUSTER UPGRADE, so until then each node can be downgraded to the
 * previous binary. docs/internals/recipes.md describes how to change an encoding. Any thread. */
#ifndef KL_BASE_FORMAT_H
#define KL_BASE_FORMAT_H

#include "base/err.h"

#define KL_FORMAT_FIRST 1
#define KL_FORMAT_POSTGRES 2
#define KL_FORMAT_AGENTS 3
#define KL_FORMAT_LIMITS 4
#define KL_FORMAT_ROUTINES 5
#define KL_FORMAT_DUE 6
#define KL_FORMAT_RULES 7
#define KL_FORMAT_SHARDING 9
#define KL_FORMAT_POSTGRES_SCHEMAS 10
#define KL_FORMAT_POSTGRES_TYPES 11

unsigned kl_format_newest(void); /* Returns the newest format version that this binary supports. */
/* Returns the format version that this process writes. It can increase while the server runs. */
unsigned kl_format(void);
/* Sets the format version that this process writes. */
void kl_format_use(unsigned format);
/* Returns KL_E_UNSUPPORTED if the version in use is older than `format`. `feature` names the feature that needs the
 * version, and becomes the subject of the error message. */
enum kl_rc kl_format_require(unsigned format, const char *feature, struct kl_err *err);

#endif
