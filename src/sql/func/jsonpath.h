/* The tree of an SQL/JSON path, which jsonpath_parse.c builds and func_jsonpath.c evaluates. */
#ifndef KL_SQL_FUNC_JSONPATH_H
#define KL_SQL_FUNC_JSONPATH_H

#include "sql/func/family.h"

enum kl_jsonpath_kind {
    /* These kinds start a chain. */
    KL_JSONPATH_ROOT,
    KL_JSONPATH_CURRENT,
    KL_JSONPATH_LAST,
    KL_JSONPATH_VARIABLE,   /* `text` is the name */
    KL_JSONPATH_LITERAL,    /* `text` is JSON */
    KL_JSONPATH_ARITHMETIC, /* `op` is one of + - * / %, with the operands `left` and `right` */
    KL_JSONPATH_SIGN,       /* `op` is + or -, with the operand `left` */
    /* The accessors and methods apply to each item of the previous node in the chain. */
    KL_JSONPATH_ELEMENTS,
    KL_JSONPATH_SUBSCRIPTS,  /* `left` is a chain of RANGE nodes */
    KL_JSONPATH_RANGE,       /* from `left` to `right`, which is NULL for a single subscript */
    KL_JSONPATH_DESCENDANTS, /* at the depths in `levels` */
    KL_JSONPATH_TYPE,
    KL_JSONPATH_SIZE,
    /* In lax mode, these apply to the elements of an item that is an array. */
    KL_JSONPATH_MEMBER, /* `text` is the key */
    KL_JSONPATH_MEMBERS,
    KL_JSONPATH_FILTER, /* `left` is the predicate */
    KL_JSONPATH_KEYVALUE,
    KL_JSONPATH_DOUBLE,
    KL_JSONPATH_ABS,
    KL_JSONPATH_FLOOR,
    KL_JSONPATH_CEILING,
    /* The remaining kinds are predicates, with the operands `left` and possibly `right`. They also start a chain. */
    KL_JSONPATH_COMPARE,
    KL_JSONPATH_STARTS_WITH,
    KL_JSONPATH_LIKE_REGEX, /* `text` is the pattern */
    KL_JSONPATH_EXISTS,
    KL_JSONPATH_IS_UNKNOWN,
    KL_JSONPATH_NOT,
    KL_JSONPATH_AND,
    KL_JSONPATH_OR,
};
enum { KL_JSONPATH_LESS = 1, KL_JSONPATH_EQUAL = 2, KL_JSONPATH_GREATER = 4 };
#define KL_JSONPATH_LAST_LEVEL INT64_MAX

struct kl_jsonpath {
    enum kl_jsonpath_kind kind;
    struct kl_jsonpath *left, *right;
    struct kl_jsonpath *next; /* the node that receives each item of this one, or NULL at the end of a chain */
    struct kl_slice text;
    union {
        char op;
        unsigned orders;      /* for COMPARE, the set of the outcomes LESS, EQUAL and GREATER that satisfy it */
        unsigned regex_flags; /* for LIKE_REGEX, the flags of regex.h */
        int64_t levels[2];    /* for DESCENDANTS, the first and the last depth, where the item itself has depth 0 */
    };
};

/* Returns true if the node yields true, false or unknown, and no accessor follows it. */
static inline bool kl_jsonpath_is_predicate(const struct kl_jsonpath *n) {
    return n->kind >= KL_JSONPATH_COMPARE && n->next == NULL;
}

/* Parses a path into a tree in ev->arena, which borrows from `text`, and sets *ret_is_strict to its mode. Fails if the
 * syntax is invalid or unsupported, or if the path is too large. */
enum kl_rc kl_jsonpath_parse(
    struct kl_slice text, struct kl_eval *ev, struct kl_jsonpath **ret, bool *ret_is_strict, struct kl_err *err);

#endif
