/* Variance, correlation and regression. Like PostgreSQL, this uses the algorithm of Youngs and Cramer, which stays
 * accurate if the mean is much larger than the deviations. */
#include "sql/exec/agg.h"

#include <math.h>

enum kl_rc kl_moments_add(struct kl_moments *m, double x, double y, struct kl_err *err) {
    bool finite_x = isfinite(x) && isfinite(m->x), finite_y = isfinite(y) && isfinite(m->y);
    m->n++;
    m->x += x;
    m->y += y;
    if (m->n > 1) {
        double dx = x * m->n - m->x, dy = y * m->n - m->y, scale = 1 / (m->n * (m->n - 1));
        m->xx += dx * dx * scale;
        m->yy += dy * dy * scale;
        m->xy += dx * dy * scale;
    }
    if ((finite_x && !isfinite(m->xx)) || (finite_y && !isfinite(m->yy))) {
        return kl_fail_state(err, KL_E_TYPE, KL_STATE_NUMERIC_VALUE_OUT_OF_RANGE, "value out of range: overflow");
    }
    m->xx = finite_x ? m->xx : (double)NAN;
    m->yy = finite_y ? m->yy : (double)NAN;
    m->xy = finite_x && finite_y ? m->xy : (double)NAN;
    return KL_OK;
}

struct kl_val kl_moments_result(const struct kl_moments *m, enum kl_agg_kind kind) {
    const struct kl_val undefined = kl_val_null(KL_T_DOUBLE);
    switch (kind) {
    case KL_AGG_VAR_POP:
        return kl_val_double(m->yy / m->n);
    case KL_AGG_VAR_SAMP:
        return m->n < 2 ? undefined : kl_val_double(m->yy / (m->n - 1));
    case KL_AGG_STDDEV_POP:
        return kl_val_double(sqrt(m->yy / m->n));
    case KL_AGG_STDDEV_SAMP:
        return m->n < 2 ? undefined : kl_val_double(sqrt(m->yy / (m->n - 1)));
    case KL_AGG_COVAR_POP:
        return kl_val_double(m->xy / m->n);
    case KL_AGG_COVAR_SAMP:
        return m->n < 2 ? undefined : kl_val_double(m->xy / (m->n - 1));
    case KL_AGG_CORR:
        return m->xx == 0 || m->yy == 0 ? undefined : kl_val_double(m->xy / sqrt(m->xx * m->yy));
    case KL_AGG_REGR_AVGX:
        return kl_val_double(m->x / m->n);
    case KL_AGG_REGR_AVGY:
        return kl_val_double(m->y / m->n);
    case KL_AGG_REGR_SXX:
        return kl_val_double(m->xx);
    case KL_AGG_REGR_SYY:
        return kl_val_double(m->yy);
    case KL_AGG_REGR_SXY:
        return kl_val_double(m->xy);
    case KL_AGG_REGR_SLOPE:
        return m->xx == 0 ? undefined : kl_val_double(m->xy / m->xx);
    case KL_AGG_REGR_INTERCEPT:
        return m->xx == 0 ? undefined : kl_val_double((m->y - m->x * m->xy / m->xx) / m->n);
    case KL_AGG_REGR_R2:
        return m->xx == 0 ? undefined : kl_val_double(m->yy == 0 ? 1 : m->xy * m->xy / (m->xx * m->yy));
    default:
        KL_UNREACHABLE();
    }
}
