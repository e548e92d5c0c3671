/* The tree of an SQL/JSON path, which jsonpath_parse.c builds and func_jsonpath.c evaluates. */
#ifndef KL_SQL_FUNC_JSONPATH_H
#define KL_SQL_FUNC_JSONPATH_H

#include "sql/func/family.h"

enum kl_jsonpath_kind {
    KL_JSONPATH_ROOT,
    KL_JSONPATH_CURRENT,
    KL_JSONPATH_VARIABLE, /* `text` is the name */
    KL_JSONPATH_LITERAL,  /* `text` is JSON */
    /* The accessors apply to each item of `left`. */
    KL_JSONPATH_MEMBER, /* `text` is the key */
    KL_JSONPATH_MEMBERS,
    KL_JSONPATH_ELEMENT,
    KL_JSONPATH_ELEMENTS,
    KL_JSONPATH_FILTER, /* `right` is the predicate */
    /* The remaining kinds are predicates. */
    KL_JSONPATH_COMPARE,
    KL_JSONPATH_EXISTS,
    KL_JSONPATH_NOT,
    KL_JSONPATH_AND,
    KL_JSONPATH_OR,
};
enum { KL_JSONPATH_LESS = 1, KL_JSONPATH_EQUAL = 2, KL_JSONPATH_GREATER = 4 };

struct kl_jsonpath {
    enum kl_jsonpath_kind kind;
    const struct kl_jsonpath *left, *right;
    struct kl_slice text;
    int64_t index;   /* for ELEMENT, the 0-based index, or -1 for the last element */
    unsigned orders; /* for COMPARE, the set of the outcomes LESS, EQUAL and GREATER that satisfy it */
};

/* Returns true if the node yields true, false or unknown. */
static inline bool kl_jsonpath_is_predicate(const struct kl_jsonpath *n) { return n->kind >= KL_JSONPATH_COMPARE; }

/* Parses a path into a tree in the arena, which borrows from `text`. Fails if the syntax is invalid or unsupported, or
 * if the path is too large. */
enum kl_rc kl_jsonpath_parse(
    struct kl_slice text, struct kl_arena *arena, const struct kl_jsonpath **ret, struct kl_err *err);

#endif
