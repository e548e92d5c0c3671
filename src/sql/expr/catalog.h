/* Expressions that read PostgreSQL's system catalog: the CALL entries of expr/pg_functions.def, and casts between names
 * and OID alias types such as regclass. They are never folded, so a plan contains no OIDs. A plan with such an
 * expression must have the flag KL_USES_CATALOG. */
#ifndef KL_SQL_EXPR_CATALOG_H
#define KL_SQL_EXPR_CATALOG_H

#include "sql/expr/node.h"
#include "types/array.h"

#define KL_CATALOG_MAX_ARGS 4

/* The callback with which the engine evaluates catalog functions. See kl__pg_catalog_call for its parameters. */
struct kl_catalog_calls {
    enum kl_rc (*call)(struct kl_catalog_calls *calls, const struct kl_val *args, size_t n, struct kl_arena *arena,
        struct kl_val *ret, struct kl_err *err);
};

/* Returns true if values of the type are OIDs, or arrays of OIDs, that are read and written as names. */
static inline bool kl_type_is_oid_alias(struct kl_type t) {
    return (t.id == KL_T_BIGINT || t.id == KL_T_ARRAY) && kl_pg_is_reg(t);
}

/* Returns the type in which expressions see a column or result of the catalog, which produces arrays in text form. */
static inline struct kl_type kl_catalog_value_type(struct kl_type t) {
    return kl_pg_is_array(t) || kl_array_is_catalog_vector(t) ? kl_array_type(t) : t;
}

/* Builds a call of the named CALL entry, which must exist and accept n arguments. The arguments must be typed. */
enum kl_rc kl_expr_catalog_call(struct kl_expr_builder *b, const char *name, struct kl_expr *const *args, size_t n,
    struct kl_expr **ret, struct kl_err *err);
/* Returns true if a cast converts a name to an OID alias type, or an OID alias type to a name. */
bool kl_expr__is_catalog_cast(struct kl_type from, struct kl_type to);
/* Builds such a cast. `e` must be typed. It must be an array if and only if `to` is one. */
enum kl_rc kl_expr__catalog_cast(
    struct kl_expr_builder *b, struct kl_expr *e, struct kl_type to, struct kl_expr **ret, struct kl_err *err);
/* Replaces *e with a name, or an array of names, if it has an OID alias type, and otherwise does nothing. */
enum kl_rc kl_expr_oid_as_name(struct kl_expr_builder *b, struct kl_expr **e, struct kl_err *err);

#endif
