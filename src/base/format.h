/* The format: one number for the forms of all that servers of a cluster give each other, which are entries of the log,
 * frames, records, rows and checkpoints.
 *
 * A program reads every format up to its newest, and writes the one in use. A single server uses the newest. A cluster
 * stays with the one it has until CLUSTER UPGRADE, so that until then each server can go back to the program before.
 * docs/howto.md says how a form is changed. Any thread. */
#ifndef KL_BASE_FORMAT_H
#define KL_BASE_FORMAT_H

#include "base/err.h"

#define KL_FORMAT_FIRST 1
#define KL_FORMAT_POSTGRES 2
#define KL_FORMAT_AGENTS 3
#define KL_FORMAT_LIMITS 4

unsigned kl_format_newest(void); /* that this program knows */
unsigned kl_format(void);        /* in use in this process; it rises while the server runs */
void kl_format_use(unsigned format);
/* KL_E_UNSUPPORTED while an older format is in use. feature: "A token". */
enum kl_rc kl_format_need(unsigned format, const char *feature, struct kl_err *err);

#endif
