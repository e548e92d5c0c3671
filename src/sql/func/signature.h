/* The parameter and result types of the functions in func.def. */
#ifndef KL_SQL_FUNC_SIGNATURE_H
#define KL_SQL_FUNC_SIGNATURE_H

#include "sql/expr/node.h"

/* An item of a signature. A parameter also accepts an untyped argument, unless it is described as typed. */
enum kl_sig {
    KL_SIG_END,
    KL_SIG_OPTIONAL, /* the parameters that follow can be omitted */
    KL_SIG_REPEATED, /* the previous parameter can be repeated */

    /* Parameters or results. The comments describe what a parameter accepts. */
    KL_SIG_BOOLEAN,
    KL_SIG_SMALLINT, /* typed */
    KL_SIG_INT,      /* a typed SMALLINT or INT */
    KL_SIG_BIGINT,   /* any integer */
    KL_SIG_DECIMAL,  /* typed */
    KL_SIG_NUMERIC,  /* an integer or a decimal; as a result, each value has its own scale */
    KL_SIG_FLOAT,    /* typed */
    KL_SIG_DOUBLE,   /* any number, which the function converts */
    KL_SIG_TEXT,     /* any text-like type */
    KL_SIG_JSON,     /* any text-like type, which is not converted */
    KL_SIG_JSONB,    /* like KL_SIG_JSON */
    KL_SIG_BYTES,
    KL_SIG_UUID,
    KL_SIG_INET,
    KL_SIG_DATE,
    KL_SIG_TIME, /* typed */
    KL_SIG_TIMESTAMP,
    KL_SIG_TIMESTAMPTZ,
    KL_SIG_INTERVAL,
    KL_SIG_TSVECTOR, /* typed */
    KL_SIG_TSQUERY,
    KL_SIG_ANY_ARRAY, /* all arrays and elements of a call, including its result, have one element type */
    KL_SIG_ELEMENT,

    /* Parameters. */
    KL_SIG_ANY,
    KL_SIG_ANY_NUMBER,
    KL_SIG_EXACT_NUMBER,  /* a typed integer or decimal */
    KL_SIG_ANY_TIMESTAMP, /* a date, or a timestamp with or without a time zone */
    KL_SIG_ANY_ENUM,      /* all arguments of a call have one enum type */
    KL_SIG_TYPED_BYTES,
    KL_SIG_TYPED_JSON,
    KL_SIG_TYPED_TEXT,
    KL_SIG_TYPED_TSQUERY,
    KL_SIG_JSON_KEY,    /* text or an integer */
    KL_SIG_KEY_LIST,    /* a text[], which is passed as text */
    KL_SIG_WEIGHT_LIST, /* a real[], which is passed as text */
    KL_SIG_VECTOR,      /* a vector, an array or text */

    /* Results. */
    KL_SIG_VOID,
    KL_SIG_TEXT_ARRAY,
    KL_SIG_INT_ARRAY,
    KL_SIG_DECIMAL_SCALE_6,
    KL_SIG_WHOLE_DECIMAL,   /* the first argument, rounded to scale 0 */
    KL_SIG_ROUNDED_DECIMAL, /* a decimal like the first argument, with a digit for a carry */
    KL_SIG_SAME_TYPE,       /* the type of the first argument */
    KL_SIG_SAME_JSON,       /* json if the first argument is, and otherwise jsonb */
    KL_SIG_SAME_TIMESTAMP,  /* the type of the second argument, or TIMESTAMPTZ for a date */
    KL_SIG_OTHER_TIMESTAMP, /* TIMESTAMP if the second argument is a TIMESTAMPTZ, and otherwise TIMESTAMPTZ */
    KL_SIG_LIMIT,
};

/* Returns parameter i of a list, or KL_SIG_END if the function accepts fewer arguments. */
enum kl_sig kl_sig_param(const uint8_t *params, size_t i);
/* Returns the number of required parameters in a list. */
size_t kl_sig_min_args(const uint8_t *params);
/* Returns the type that an item denotes, or KL_T_NULL if it does not denote a single type. */
struct kl_type kl_sig_type(enum kl_sig item);
/* Returns true if a parameter accepts an argument of type `t`. Sets *ret_to to the type that the argument must be
 * coerced to, or to KL_T_NULL if it needs no coercion. For KL_SIG_ANY_ARRAY, use kl_expr_may_be_array instead. */
bool kl_sig_accepts(enum kl_sig param, struct kl_type t, struct kl_type *ret_to);
/* Returns the type that a client should send for a parameter that the function parses from text: a JSON type or an
 * array. Returns KL_T_NULL for any other parameter. */
struct kl_type kl_sig_client_type(enum kl_sig param);
/* Returns the result type of a call whose arguments have been coerced. */
struct kl_type kl_sig_result(const struct kl_func *f, struct kl_expr *const *args);
/* Appends a signature for a hint, such as file_url(text, integer). */
void kl_sig_print(const struct kl_func *f, struct kl_buf *out);

#endif
