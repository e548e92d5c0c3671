/* Parses the timestamps and durations in statements about history and tokens. */
#ifndef KL_SQL_COMMAND_PARSE_TIME_H
#define KL_SQL_COMMAND_PARSE_TIME_H

#include "sql/command/parse.h"

/* Consumes a point in time: '10 minutes ago', [TIMESTAMP] '2026-01-01 12:00', or a parameter that holds such a string
 * or a timestamp. A NULL parameter means the current time, because statements are described with NULL parameters. Sets
 * *ret_us to microseconds since the Unix epoch, at least 1. */
enum kl_rc kl_sql__take_timestamp(struct kl_parser *p, int64_t *ret_us);
/* Parses an interval that has a unit, and returns false if the text is invalid. A bare number such as '30' is rejected,
 * because it would be read as seconds when the user probably means days. */
bool kl_sql__parse_duration(struct kl_slice text, struct kl_interval *ret);
/* Consumes the value of the table option HISTORY, such as '7 days', and converts it to seconds. The values 'off' and
 * NULL yield 0. So does 'ignore', which sets *ret_ignores. */
enum kl_rc kl_sql__take_history(struct kl_parser *p, uint32_t *ret_seconds, bool *ret_ignores);
/* Does the same for the table option RETAIN, which has no value 'ignore'. */
enum kl_rc kl_sql__take_retain(struct kl_parser *p, uint32_t *ret_seconds);
/* Consumes the value of the table option PURGE_WITHIN, which is a whole number of days. */
enum kl_rc kl_sql__take_purge_within(struct kl_parser *p, uint32_t *ret_days);

#endif
