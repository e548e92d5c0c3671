/* Rejects numbers that are too small to be timestamps in microseconds. See timestamp_number.h. */
#include "types/timestamp_number.h"
#include "base/json.h"
#include "types/array.h"
#include "types/internal.h"

#include <math.h>

#define MICROSECONDS_MIN 1e13 /* April 1970 in microseconds, and the year 2286 in milliseconds */

static bool is_timestamp(struct kl_type t) { return t.id == KL_T_TIMESTAMP || t.id == KL_T_DATETIME; }

enum kl_rc kl_timestamp_check_number(struct kl_type t, double number, struct kl_err *err) {
    if (!is_timestamp(t) || number == 0 || !(fabs(number) < MICROSECONDS_MIN)) {
        return KL_OK;
    }
    kl_fail_state(err, KL_E_EXEC, KL_STATE_INVALID_PARAMETER_VALUE,
        "number is too small for a timestamp in microseconds, and is probably in seconds or milliseconds");
    kl_err_hint(err, "Send the time as an ISO 8601 string, or multiply milliseconds by 1000.");
    return KL_E_EXEC;
}

/* Checks a number, or the elements of an array that has at most `depth` dimensions. */
static enum kl_rc check_value(struct kl_type element, struct kl_slice json, unsigned depth, struct kl_err *err) {
    struct kl_json_walk walk;
    struct kl_val number;
    if (kl_json_kind(json) == KL_JSON_NUMBER && kl_val_parse(KL_TYPE(DOUBLE), json, NULL, &number, NULL) == KL_OK) {
        return kl_timestamp_check_number(element, number.d, err);
    }
    if (depth > 0 && kl_json_walk(&walk, json, false)) {
        for (struct kl_slice key, item; kl_json_next(&walk, &key, &item);) {
            KL_TRY(check_value(element, item, depth - 1, err));
        }
    }
    return KL_OK;
}

enum kl_rc kl_timestamp_check_json(struct kl_type t, struct kl_slice json, struct kl_err *err) {
    const struct kl_type element = kl_type_scalar(t);
    if (!is_timestamp(element) || !kl_json_valid(json)) {
        return KL_OK;
    }
    return check_value(element, json, t.id == KL_T_ARRAY ? KL_ARRAY_MAX_DIMENSIONS : 0, err);
}
