/* Expressions that build records (types/composite.h) and read their fields.
 *
 * The arguments of a constructor are its fields, followed by an optional marker. It is never folded, so that a
 * comparison or a cast can still give types to its untyped literals. */
#ifndef KL_SQL_EXPR_RECORD_H
#define KL_SQL_EXPR_RECORD_H

#include "sql/expr/node.h"
#include "types/composite.h"

/* Builds a constructor, and sets the types of `fields`, which must have names. `args` has fields->n + 1 entries. Unless
 * the last one is a NULL pointer, the record is NULL whenever that expression is. */
enum kl_rc kl_expr_record(struct kl_expr_builder *b, struct kl_fields *fields, struct kl_expr **args,
    struct kl_expr **ret, struct kl_err *err);
/* Returns true if e is a constructor. */
bool kl_expr_is_record(const struct kl_expr *e);
/* Gives the untyped fields of *e the types of `like`, if it is a constructor with as many fields (expr_cast.c). */
enum kl_rc kl_expr_type_fields(
    struct kl_expr_builder *b, struct kl_expr **e, const struct kl_fields *like, struct kl_err *err);
/* Builds the selection of field i from a record whose fields are known. */
enum kl_rc kl_expr_field(
    struct kl_expr_builder *b, struct kl_expr *record, size_t i, struct kl_expr **ret, struct kl_err *err);
/* Replaces the record *e with IS NULL or IS NOT NULL, each of which must hold for all fields. */
enum kl_rc kl_expr_test_fields(struct kl_expr_builder *b, bool is_null, struct kl_expr **e, struct kl_err *err);
/* Replaces the record *e with row_to_json(). */
enum kl_rc kl_expr_record_json(struct kl_expr_builder *b, struct kl_expr **e, struct kl_err *err);

#endif
