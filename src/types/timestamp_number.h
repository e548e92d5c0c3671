/* Validates a JSON number that a client sends for a timestamp. It means microseconds since 1970, so a number of seconds
 * or milliseconds would silently become a time in early 1970. The cast of an integer omits this check, because it also
 * decodes stored values and results. Any thread. */
#ifndef KL_TYPES_TIMESTAMP_NUMBER_H
#define KL_TYPES_TIMESTAMP_NUMBER_H

#include "types/types.h"

/* Fails if t is TIMESTAMP or DATETIME, and the magnitude of the number is below 10^13 but not 0. */
enum kl_rc kl_timestamp_check_number(struct kl_type t, double number, struct kl_err *err);
/* Applies kl_timestamp_check_number to a JSON number, or to the numbers in a JSON array if t is an array type. Accepts
 * any other input. */
enum kl_rc kl_timestamp_check_json(struct kl_type t, struct kl_slice json, struct kl_err *err);

#endif
