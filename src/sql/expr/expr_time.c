/* Arithmetic on dates, times, timestamps and intervals. Only PostgreSQL's operators are supported:
 *
 * - date +- integer = date; date - date = integer; date +- interval = timestamp; date + time = timestamp
 * - timestamp +- interval; timestamp - timestamp = interval of days and time
 * - time +- interval = time, wrapping at midnight; time - time = interval
 * - interval +- interval; interval * number; interval / number; - interval
 *
 * Shifting an infinite date or timestamp does not change it, and a difference with one is an error. */
#include "sql/expr/node.h"
#include "types/conform.h"
#include "types/zone.h"

#include <math.h>

static enum kl_rc interval_range(struct kl_err *err) { return kl_expr__out_of_range(KL_T_INTERVAL, err); }

static void set_interval(struct kl_val *ret, struct kl_interval iv) {
    *ret = (struct kl_val){.type = KL_T_INTERVAL, .iv = iv};
}

enum kl_rc kl_expr__interval_op(
    enum kl_expr_opcode op, struct kl_interval a, struct kl_interval b, struct kl_val *ret, struct kl_err *err) {
    struct kl_interval v;
    bool over;
    if (op == KL_OP_ADD) {
        over = __builtin_add_overflow(a.months, b.months, &v.months) | __builtin_add_overflow(a.days, b.days, &v.days) |
               __builtin_add_overflow(a.us, b.us, &v.us);
    } else {
        over = __builtin_sub_overflow(a.months, b.months, &v.months) | __builtin_sub_overflow(a.days, b.days, &v.days) |
               __builtin_sub_overflow(a.us, b.us, &v.us);
    }
    if (over) {
        return interval_range(err);
    }
    set_interval(ret, v);
    return KL_OK;
}

static double to_microsecond(double v) { return rint(v * 1e6) / 1e6; }

static bool in_int32(double v) { return !isnan(v) && v >= INT32_MIN && v <= INT32_MAX; }

/* Converts fractional months to days (at 30 days per month), and fractional days to time. */
enum kl_rc kl_expr__interval_scale(
    struct kl_interval a, double factor, bool divide, struct kl_val *ret, struct kl_err *err) {
    if (divide && factor == 0) {
        return kl_expr__div_zero(err);
    }
    double months = divide ? a.months / factor : a.months * factor, days = divide ? a.days / factor : a.days * factor;
    if (!in_int32(months) || !in_int32(days)) {
        return interval_range(err);
    }
    struct kl_interval v = {.months = (int32_t)months, .days = (int32_t)days};
    double from_months = to_microsecond((months - v.months) * 30);
    double seconds = to_microsecond((days - v.days + from_months - (int)from_months) * 86400.0);
    int64_t sum = v.days;
    if (fabs(seconds) >= 86400.0) {
        sum += (int)(seconds / 86400.0);
        seconds -= (int)(seconds / 86400.0) * 86400.0;
    }
    sum += (int32_t)from_months;
    double us = rint((divide ? (double)a.us / factor : (double)a.us * factor) + seconds * 1e6);
    if (sum < INT32_MIN || sum > INT32_MAX || isnan(us) || us < -9223372036854775808.0 || us >= 9223372036854775808.0) {
        return interval_range(err);
    }
    v.days = (int32_t)sum;
    v.us = (int64_t)us;
    set_interval(ret, v);
    return KL_OK;
}

/* ---- evaluating: one function per operator, with operands in the order of the `rules` table ---- */

#define OPERANDS()                                                                                                     \
    struct kl_val a, b;                                                                                                \
    KL_TRY(e->args[0]->eval(e->args[0], ev, &a, err));                                                                 \
    KL_TRY(e->args[1]->eval(e->args[1], ev, &b, err));                                                                 \
    if (a.null | b.null) {                                                                                             \
        *ret = kl_val_null(e->type.id);                                                                                \
        return KL_OK;                                                                                                  \
    }

static struct kl_interval negated(struct kl_interval iv, bool *ret_over) {
    struct kl_interval v;
    *ret_over = __builtin_sub_overflow(0, iv.months, &v.months) | __builtin_sub_overflow(0, iv.days, &v.days) |
                __builtin_sub_overflow((int64_t)0, iv.us, &v.us);
    return v;
}

/* Returns the result of shifting an infinite point in time. */
static enum kl_rc stay_infinite(const struct kl_expr *e, const struct kl_val *point, struct kl_val *ret) {
    *ret = kl_val_infinite(e->type.id, kl_val_infinity_sign(point));
    return KL_OK;
}

static enum kl_rc check_subtraction(const struct kl_val *a, const struct kl_val *b, struct kl_err *err) {
    if (kl_val_infinity_sign(a) == 0 && kl_val_infinity_sign(b) == 0) {
        return KL_OK;
    }
    return kl_fail_state(err, KL_E_TYPE, KL_STATE_DATETIME_FIELD_OVERFLOW, "cannot subtract infinite %s",
        a->type == KL_T_DATE && b->type == KL_T_DATE ? "dates" : "timestamps");
}

static enum kl_rc point_result(uint8_t type, int64_t v, struct kl_val *ret, struct kl_err *err) {
    if (!kl_temporal_fits(type, v)) {
        return kl_expr__out_of_range(type, err);
    }
    *ret = kl_val_int(type, v);
    return KL_OK;
}

static enum kl_rc eval_date_int(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    OPERANDS();
    if (kl_val_infinity_sign(&a) != 0) {
        return stay_infinite(e, &a, ret);
    }
    int64_t v;
    if (e->op == KL_OP_ADD ? __builtin_add_overflow(a.i, b.i, &v) : __builtin_sub_overflow(a.i, b.i, &v)) {
        return kl_expr__out_of_range(KL_T_DATE, err);
    }
    return point_result(KL_T_DATE, v, ret, err);
}

static enum kl_rc eval_date_date(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    OPERANDS();
    KL_TRY(check_subtraction(&a, &b, err));
    *ret = kl_val_int(KL_T_INT, a.i - b.i);
    return KL_OK;
}

static enum kl_rc eval_point_interval(
    const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    OPERANDS();
    if (kl_val_infinity_sign(&a) != 0) {
        return stay_infinite(e, &a, ret);
    }
    bool over = false;
    struct kl_interval iv = e->op == KL_OP_SUB ? negated(b.iv, &over) : b.iv;
    int64_t us;
    if (over || kl_val_add_interval(e->time, &a, iv, &us) != KL_OK) {
        return kl_expr__out_of_range(e->type.id, err);
    }
    return point_result(e->type.id, us, ret, err);
}

static enum kl_rc eval_date_time(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    OPERANDS();
    if (kl_val_infinity_sign(&a) != 0) {
        return stay_infinite(e, &a, ret);
    }
    return point_result(KL_T_TIMESTAMP, a.i * KL_US_PER_DAY + b.i, ret, err);
}

static enum kl_rc eval_point_point(
    const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    OPERANDS();
    KL_TRY(check_subtraction(&a, &b, err));
    struct kl_time_settings time = a.type == KL_T_DATETIME || b.type == KL_T_DATETIME ? e->time : KL_TIME_DEFAULTS;
    int64_t us = kl_val_utc_us(time, &a) - kl_val_utc_us(time, &b);
    set_interval(ret, (struct kl_interval){.days = (int32_t)(us / KL_US_PER_DAY), .us = us % KL_US_PER_DAY});
    return KL_OK;
}

static enum kl_rc eval_time_interval(
    const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    OPERANDS();
    int64_t shift = b.iv.us % KL_US_PER_DAY;
    int64_t v = (a.i + (e->op == KL_OP_SUB ? -shift : shift)) % KL_US_PER_DAY;
    *ret = kl_val_int(KL_T_TIME, v < 0 ? v + KL_US_PER_DAY : v);
    return KL_OK;
}

static enum kl_rc eval_time_time(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    OPERANDS();
    set_interval(ret, (struct kl_interval){.us = a.i - b.i});
    return KL_OK;
}

static enum kl_rc eval_intervals(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    OPERANDS();
    return kl_expr__interval_op(e->op, a.iv, b.iv, ret, err);
}

static enum kl_rc eval_scale(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    OPERANDS();
    return kl_expr__interval_scale(a.iv, kl_expr__to_double(&b), e->op == KL_OP_DIV, ret, err);
}

static enum kl_rc eval_negate(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    KL_TRY(e->args[0]->eval(e->args[0], ev, ret, err));
    if (!ret->null) {
        bool over;
        ret->iv = negated(ret->iv, &over);
        return over ? interval_range(err) : KL_OK;
    }
    return KL_OK;
}

/* ---- comparing local times with UTC ---- */

bool kl_expr__mixes_zones(const struct kl_expr_builder *b, struct kl_type l, struct kl_type r) {
    return !kl_time_is_utc(b->time) && kl_type_is_point(l.id) && kl_type_is_point(r.id) &&
           (l.id == KL_T_DATETIME) != (r.id == KL_T_DATETIME);
}

/* Near a transition, local times are not in the order of their instants, so the bound uses the more distant offset. */
static enum kl_rc eval_local_bound(
    const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    KL_TRY(e->args[0]->eval(e->args[0], ev, ret, err));
    ret->type = KL_T_TIMESTAMP;
    if (!ret->null && kl_val_infinity_sign(ret) == 0) {
        const struct kl_zone zone = kl_time_zone(e->time);
        int32_t before = kl_zone_offset(&zone, ret->i - KL_US_PER_DAY),
                after = kl_zone_offset(&zone, ret->i + KL_US_PER_DAY);
        int64_t us = ret->i + (e->negate ? KL_MAX(before, after) : KL_MIN(before, after)) * KL_US_PER_SEC;
        us = KL_MAX(us, KL_TIMESTAMP_MIN);
        ret->i = KL_MIN(us, KL_TIMESTAMP_MAX);
    }
    return KL_OK;
}

enum kl_rc kl_expr__local_bound(
    struct kl_expr_builder *b, struct kl_expr *instant, bool is_upper, struct kl_expr **ret, struct kl_err *err) {
    KL_TRY(kl_expr__node(b, KL_EXPR_KIND_CAST, KL_TYPE(TIMESTAMP), &instant, 1, ret, err));
    (*ret)->eval = eval_local_bound;
    (*ret)->negate = is_upper;
    *ret = kl_expr__finish(b, *ret);
    return KL_OK;
}

/* Converts a DATE or TIMESTAMP to UTC. Unlike a cast, it accepts the first and last hours of the supported years. */
static enum kl_rc eval_instant(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    KL_TRY(e->args[0]->eval(e->args[0], ev, ret, err));
    *ret = ret->null ? kl_val_null(KL_T_DATETIME) : kl_val_int(KL_T_DATETIME, kl_val_utc_us(e->time, ret));
    return KL_OK;
}

enum kl_rc kl_expr__to_instant(struct kl_expr_builder *b, struct kl_expr **operand, struct kl_err *err) {
    struct kl_expr *e;
    KL_TRY(kl_expr__node(b, KL_EXPR_KIND_CAST, KL_TYPE(DATETIME), operand, 1, &e, err));
    e->eval = eval_instant;
    *operand = kl_expr__finish(b, e);
    return KL_OK;
}

/* ---- resolving operators ---- */

/* Returns the type class of an operand: D for date, P for timestamp or datetime, t for time, v for interval, i for
 * integer, n for another number, ? for untyped, and - for anything else. */
static char class_of(const struct kl_expr *e) {
    switch (e->type.id) {
    case KL_T_DATE:
        return 'D';
    case KL_T_TIMESTAMP:
    case KL_T_DATETIME:
        return 'P';
    case KL_T_TIME:
        return 't';
    case KL_T_INTERVAL:
        return 'v';
    case KL_T_NULL:
        return '?';
    default:
        if (kl_type_is_integer(e->type.id)) {
            return 'i';
        }
        return kl_type_is_number(e->type.id) ? 'n' : '-';
    }
}

/* Returns the type for an untyped operand: the other operand's type if such an operator exists, and otherwise the only
 * candidate. Returns KL_T_NULL if there is no unique choice. */
static struct kl_type infer_untyped_operand(enum kl_expr_opcode op, const struct kl_expr *other) {
    switch (class_of(other)) {
    case 'P':
        return op == KL_OP_ADD ? KL_TYPE(INTERVAL) : other->type;
    case 'v':
        return op == KL_OP_MUL || op == KL_OP_DIV ? KL_TYPE(DOUBLE) : KL_TYPE(INTERVAL);
    case 'D':
    case 't':
        /* The type of an untyped literal that is added to a date or time is ambiguous. */
        return op == KL_OP_SUB ? other->type : KL_TYPE(NULL);
    default:
        return KL_TYPE(NULL);
    }
}

#define AS_LEFT 0 /* marks an operator whose result has the type of its left operand */
static const struct {
    char left, right;
    const char *ops;
    uint8_t result;
    kl_expr_eval_fn *eval;
} rules[] = {
    {'D', 'i', "+-", KL_T_DATE, eval_date_int},
    {'D', 'D', "-", KL_T_INT, eval_date_date},
    {'D', 'v', "+-", KL_T_TIMESTAMP, eval_point_interval},
    {'D', 't', "+", KL_T_TIMESTAMP, eval_date_time},
    {'P', 'v', "+-", AS_LEFT, eval_point_interval},
    {'P', 'P', "-", KL_T_INTERVAL, eval_point_point},
    {'P', 'D', "-", KL_T_INTERVAL, eval_point_point},
    {'D', 'P', "-", KL_T_INTERVAL, eval_point_point},
    {'t', 'v', "+-", KL_T_TIME, eval_time_interval},
    {'t', 't', "-", KL_T_INTERVAL, eval_time_time},
    {'v', 'v', "+-", KL_T_INTERVAL, eval_intervals},
    {'v', 'i', "*/", KL_T_INTERVAL, eval_scale},
    {'v', 'n', "*/", KL_T_INTERVAL, eval_scale},
};

/* Builds the node for the date or time operator that matches the opcode and the operands' type classes (see class_of),
 * and stores the status in *ret_rc. Returns false if none matches. */
static bool apply_rule(struct kl_expr_builder *b, enum kl_expr_opcode op, struct kl_expr *l, struct kl_expr *r,
    struct kl_expr **ret, enum kl_rc *ret_rc, struct kl_err *err) {
    char left = class_of(l), right = class_of(r);
    const char *text = kl_expr__op_text(op);
    for (size_t i = 0; i < KL_LEN(rules); i++) {
        if (rules[i].left != left || rules[i].right != right || !strchr(rules[i].ops, text[0])) {
            continue;
        }
        struct kl_expr *args[2] = {l, r}, *e;
        struct kl_type type =
            rules[i].result == AS_LEFT ? kl_type_unmodified(l->type) : (struct kl_type){.id = rules[i].result};
        *ret_rc = kl_expr__node(b, KL_EXPR_KIND_OP, type, args, 2, &e, err);
        if (*ret_rc == KL_OK) {
            e->op = (uint8_t)op;
            e->eval = rules[i].eval;
            *ret = kl_expr__finish(b, e);
        }
        return true;
    }
    return false;
}

static enum kl_rc negate_node(
    struct kl_expr_builder *b, struct kl_expr *arg, struct kl_expr **ret, struct kl_err *err) {
    struct kl_expr *e;
    KL_TRY(kl_expr__node(b, KL_EXPR_KIND_OP, KL_TYPE(INTERVAL), &arg, 1, &e, err));
    e->op = KL_OP_NEG;
    e->eval = eval_negate;
    *ret = kl_expr__finish(b, e);
    return KL_OK;
}

enum kl_rc kl_expr__temporal(struct kl_expr_builder *b, enum kl_expr_opcode op, struct kl_expr *l, struct kl_expr *r,
    int position, struct kl_expr **ret, bool *ret_match, struct kl_err *err) {
    *ret_match = false;
    if (!l) {
        if (op != KL_OP_NEG || r->type.id != KL_T_INTERVAL) {
            return KL_OK;
        }
        *ret_match = true;
        return negate_node(b, r, ret, err);
    }
    if (op == KL_OP_MOD || op == KL_OP_POW) {
        return KL_OK;
    }
    if (kl_expr__is_unknown(l) || kl_expr__is_unknown(r)) {
        struct kl_expr **open = kl_expr__is_unknown(l) ? &l : &r;
        struct kl_type to = infer_untyped_operand(op, open == &l ? r : l);
        if (to.id == KL_T_NULL) {
            return KL_OK;
        }
        KL_TRY(kl_expr__coerce(b, *open, to, position, open, err));
    }
    enum kl_rc rc = KL_OK;
    *ret_match = apply_rule(b, op, l, r, ret, &rc, err);
    if (!*ret_match && (op == KL_OP_ADD || op == KL_OP_MUL)) {
        /* Addition and multiplication are commutative, so also try the operands swapped. */
        *ret_match = apply_rule(b, op, r, l, ret, &rc, err);
    }
    return rc;
}
