/* Decimal operations whose results are rounded to a scale that depends on the operands, as in PostgreSQL 15. */
#ifndef KL_SQL_EXPR_DECIMAL_MATH_H
#define KL_SQL_EXPR_DECIMAL_MATH_H

#include "sql/expr/node.h"
#include "sql/expr/wide.h"

#define KL_DEC_SERIES_STEPS 20000 /* CPU steps (struct kl_steps) for a root, power or logarithm */

/* Computes a / b. Like a product, the quotient loses fractional digits if it has more than 38 digits. */
enum kl_rc kl_dec_divide(struct kl_dec a, struct kl_dec b, struct kl_val *ret, struct kl_err *err);

/* Computes the square root of x, which must not be negative. This function and the next four return KL_E_TYPE if the
 * result has more than 38 digits, apart from zeros at the end of its fraction. */
enum kl_rc kl_dec_sqrt(struct kl_dec x, struct kl_val *ret, struct kl_err *err);
/* Computes e to the power x. */
enum kl_rc kl_dec_exp(struct kl_dec x, struct kl_val *ret, struct kl_err *err);
/* Computes the natural logarithm of x, which must be positive. */
enum kl_rc kl_dec_ln(struct kl_dec x, struct kl_val *ret, struct kl_err *err);
/* Computes a logarithm. Both arguments must be positive. Returns KL_E_EXEC if the base is 1. */
enum kl_rc kl_dec_log(struct kl_dec base, struct kl_dec x, struct kl_val *ret, struct kl_err *err);
/* Computes x to the power y. Returns KL_E_EXEC if the result is undefined or complex. */
enum kl_rc kl_dec_power(struct kl_dec x, struct kl_dec y, struct kl_val *ret, struct kl_err *err);

/* The exact sums from which a variance is computed. A zeroed struct is the initial state. */
struct kl_dec_moments {
    uint64_t n;
    int scale; /* the scale of `sum`, and half that of `squares` */
    struct kl_wide sum, squares;
};
/* Adds a value to the sums. */
void kl_dec_moments_add(struct kl_dec_moments *m, struct kl_dec x);
/* Computes the variance of at least one value, or its square root. The result is NULL for a sample of one value, and
 * loses fractional digits if it has more than 38 digits. */
enum kl_rc kl_dec_variance(
    const struct kl_dec_moments *m, bool is_sample, bool takes_root, struct kl_val *ret, struct kl_err *err);

#endif
