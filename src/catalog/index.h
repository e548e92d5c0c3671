/* The declaration of an index: the clauses of its CREATE INDEX statement.
 *
 * A struct kl_index describes what the server stores, and its declaration what the user requested. They can differ: a
 * hash index is a B-tree, and a BRIN index has no entries at all. Only expressions, the predicate of a B-tree, NULLS
 * NOT DISTINCT and the operator classes of a GIN index affect stored entries. The catalog shows the rest, so that
 * migration tools find the index that they created. Any thread. */
#ifndef KL_CATALOG_INDEX_H
#define KL_CATALOG_INDEX_H

#include "catalog/catalog.h"

/* The method after USING. The values of this and the following enums are stored on disk. */
enum kl_access_method {
    KL_USING_BTREE = KL_INDEX_BTREE,
    KL_USING_TEXT = KL_INDEX_TEXT,
    KL_USING_HNSW = KL_INDEX_HNSW,
    KL_USING_HASH,
    KL_USING_GIN,
    KL_USING_GIST,
    KL_USING_BRIN,
    KL_USING_IVFFLAT,
    KL_ACCESS_METHODS
};
extern const char *const kl_access_method_names[KL_ACCESS_METHODS];

enum kl_index_order { KL_INDEX_DESC = 1, KL_INDEX_NULLS_FIRST = 2 }; /* the bits of pg_index.indoption */
enum kl_index_collation { KL_COLLATE_DEFAULT, KL_COLLATE_C, KL_COLLATE_POSIX, KL_COLLATIONS };
extern const char *const kl_collation_names[KL_COLLATIONS];

/* The kinds of values that operator classes distinguish. */
enum kl_operand {
    KL_OPERAND_SCALAR,
    KL_OPERAND_TEXT,
    KL_OPERAND_JSON,
    KL_OPERAND_ARRAY,
    KL_OPERAND_TSVECTOR,
    KL_OPERAND_VECTOR
};
/* Classifies a type for the choice of an operator class. */
enum kl_operand kl_operand_of(struct kl_type t);
struct kl_operator_class {
    const char *name;
    enum kl_access_method method;
    enum kl_operand operand;
    bool is_default;
    enum kl_metric metric; /* distance of a vector class, otherwise 0 */
};
#define KL_OPERATOR_CLASSES 17
/* Positions in this array are stored on disk. Position 0 stands for the default B-tree class of any type. */
extern const struct kl_operator_class kl_operator_classes[KL_OPERATOR_CLASSES];

/* A column or expression of the key, or a column of INCLUDE. */
struct kl_index_part {
    const char *name; /* the column's name; for an expression, the name of its function or "expr" */
    const char *expr; /* SQL text, in parentheses unless it is a function call; NULL for a column */
    uint8_t order, collation, operator_class;
};
#define KL_INDEX_PARTS_MAX 32
struct kl_index_declaration {
    enum kl_access_method method;
    const char *predicate;   /* SQL text after WHERE, or NULL */
    const char *with;        /* storage parameters, such as "m=16,ef_construction=64", or NULL */
    bool nulls_not_distinct; /* in a unique index, NULL conflicts with NULL */
    size_t n_keys, n_parts;
    struct kl_index_part parts[KL_INDEX_PARTS_MAX]; /* n_keys parts of the key, and then those of INCLUDE */
};

/* A GIN index is stored like a text index, and has this option in place of a language. Its terms are not words, but are
 * defined by the operator class of each part of its key (sql/plan/gin.h). */
#define KL_GIN_OPTION "gin"
/* Returns true if the index has the terms of its operator classes. */
static inline bool kl_index_is_gin(const struct kl_index *x) {
    return x->method == KL_INDEX_TEXT && strcmp(x->options, KL_GIN_OPTION) == 0;
}
/* Returns true if the index has the words of string columns. */
static inline bool kl_index_has_words(const struct kl_index *x) {
    return x->method == KL_INDEX_TEXT && !kl_index_is_gin(x);
}
/* Returns KL_E_TYPE unless the operator class of part i of a GIN index accepts the type. */
enum kl_rc kl_index_check_operand(const struct kl_index *x, size_t i, struct kl_type type, struct kl_err *err);
/* Returns true if the index is a B-tree that has entries only for the rows that satisfy a predicate. */
static inline bool kl_index_is_partial(const struct kl_index *x) {
    return x->method == KL_INDEX_BTREE && x->declared != NULL && x->declared->predicate != NULL;
}
/* Returns true if the index was declared with NULLS NOT DISTINCT. */
static inline bool kl_index_equates_nulls(const struct kl_index *x) {
    return x->declared != NULL && x->declared->nulls_not_distinct;
}
/* Returns true if an element of x->cols is KL_INDEX_EXPRESSION. */
static inline bool kl_index_has_expressions(const struct kl_index *x) {
    for (size_t i = 0; i < x->n_cols; i++) {
        if (x->column_ids[i] == 0) {
            return true;
        }
    }
    return false;
}
/* Returns true if a row's entry depends on an expression or a predicate. */
static inline bool kl_index_is_computed(const struct kl_index *x) {
    return x->declared != NULL && (kl_index_is_partial(x) || kl_index_has_expressions(x));
}
/* Returns true if the key or INCLUDE lists the column. For expressions, see sql/bind/stored_columns.h. */
bool kl_index_uses_column(const struct kl_index *x, const struct kl_column *c);
/* Returns the column name or expression at position i of the entries of `x`, or of the primary key if `x` is NULL. */
const char *kl_index_key_text(const struct kl_table *t, const struct kl_index *x, size_t i);
/* Returns the declaration of `x`, or of the primary key if `x` is NULL. If none is stored, derives one without storage
 * parameters from the columns. The result borrows from the table. */
struct kl_index_declaration kl_index_declaration(const struct kl_table *t, const struct kl_index *x);
/* Appends a declaration as SQL, from " USING" to the predicate. Unless `pretty` is set, expressions get the additional
 * parentheses that PostgreSQL prints.
 * `extension_prefix` precedes the operator classes of extensions. */
void kl_index_print(const struct kl_index_declaration *d, bool pretty, const char *extension_prefix,
    void (*put_name)(const char *, struct kl_buf *), struct kl_buf *out);
/* Appends what follows PRIMARY KEY or UNIQUE in the constraint that has this declaration. */
void kl_index_print_constraint(
    const struct kl_index_declaration *d, void (*put_name)(const char *, struct kl_buf *), struct kl_buf *out);
/* Returns true if the column is part of the primary key or of its INCLUDE clause. */
bool kl_table_key_lists_column(const struct kl_table *t, const struct kl_column *c);
/* Returns the INCLUDE clause of a constraint's declaration, with its names in `space`. */
struct kl_included kl_index_included(const struct kl_index_declaration *d, struct kl_slice space[KL_INDEX_PARTS_MAX]);
/* Returns a definition that creates an index like x, with the column names in `space`. It borrows from t. */
struct kl_index_def kl_index_definition(
    const struct kl_table *t, const struct kl_index *x, struct kl_slice space[KL_INDEX_COLS_MAX]);

/* Replaces x->declared with a copy in `arena` in which a column is renamed. Returns false if the arena is full. */
bool kl_catalog__index_rename_column(
    struct kl_index *x, struct kl_slice from, struct kl_slice to, struct kl_arena *arena);

/* Returns the name of the PostgreSQL extension that has an operator class, or NULL. */
const char *kl_operator_class_extension(unsigned operator_class);

#endif
