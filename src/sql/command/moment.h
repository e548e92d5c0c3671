/* Moments and lengths of time, as statements about history write them. */
#ifndef KL_SQL_COMMAND_MOMENT_H
#define KL_SQL_COMMAND_MOMENT_H

#include "sql/command/parse.h"

/* '10 minutes ago' | [TIMESTAMP] '2026-01-01 12:00' | $n, which is such a text or a timestamp. NULL is now: a
 * statement is described with it. *ret_us is above 0. */
enum kl_rc kl_sql__take_moment(struct kl_parser *p, int64_t *ret_us);
/* An interval with a unit. '30' is refused: it would be seconds, where days are meant. */
bool kl_sql__parse_length(struct kl_slice text, struct kl_interval *ret);
/* The value of the table option HISTORY: '7 days'; 'off' and NULL are 0. */
enum kl_rc kl_sql__take_history(struct kl_parser *p, uint32_t *ret_seconds);

#endif
