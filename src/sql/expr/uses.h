/* Records what the names in a stored definition resolve to while it is bound. sql/depend/ derives the dependency graph
 * from these records.
 *
 * Many binders have no statement context, so the recorder is thread-local, like the budget of lex/work.h. Without a
 * recorder, the kl_uses__add functions do nothing. */
#ifndef KL_SQL_EXPR_USES_H
#define KL_SQL_EXPR_USES_H

#include "catalog/catalog.h"

struct kl_expr;

/* Precedes a stored expression when it is parsed, and therefore counts toward the locations of its uses. */
#define KL_STORED_PREFIX "SELECT ("

enum kl_use_kind {
    KL_USE_OUTPUT, /* the name of a select list entry, to which enclosing queries and ORDER BY can refer */
    KL_USE_RELATION,
    KL_USE_COLUMN,
    KL_USE_TYPE,
    KL_USE_FUNCTION,
    KL_USE_STRING,   /* a string literal that is not known to name anything */
    KL_USE_LABEL,    /* a string literal that is a label of an enum */
    KL_USE_SEQUENCE, /* a string literal that names a sequence */
};

/* One name in a definition. Tables and columns are borrowed from the catalog snapshot. */
struct kl_use {
    enum kl_use_kind kind;
    int location;         /* byte offset in the parsed text, or -1 if the name is implied or its offset is unknown */
    size_t star_position; /* 1-based position among the columns of a `*`, or 0 */
    const char *name;
    const char *qualifier; /* the FROM item of a column, or the namespace of a function; may be empty */
    const char *signature; /* the argument types of a function, as in struct kl_function; otherwise NULL */
    unsigned depth;        /* nesting depth of the query that has the column's FROM item */
    bool has_alias;        /* for an output or a relation */
    /* Both are NULL for a column of a subquery. For a sequence, they identify the column that has the counter. */
    const struct kl_table *table;
    const struct kl_column *column;
    int64_t type_id; /* kl_user_type.created_us of a type, a label, a column or a function's result; otherwise 0 */
    struct kl_type timestamp_type; /* the type of a string that is a timestamp or an array of them; otherwise zero */
    /* The remaining fields are private. */
    const struct kl_expr *literal;
    size_t order;
};

struct kl_uses {
    struct kl_use *items; /* sorted by location */
    size_t n, cap;
    unsigned view_depth; /* the deepest nesting of views below the definition */
    bool with_bodies;    /* functions are inlined, so that the uses of their bodies are recorded too */
    /* The remaining fields are private. */
    const struct kl_cat *cat;
    const char *ns;
    struct kl_arena strings;
    unsigned n_pauses, n_bodies;
    bool is_full;
};

/* Initializes `uses` and makes it the thread's recorder. Unqualified sequences are looked up in the namespace `ns`. */
void kl_uses__start(struct kl_uses *uses, const struct kl_cat *cat, const char *ns);
/* Ends the recording, and sorts the records. Returns false if they are incomplete for lack of memory. */
bool kl_uses__stop(void);
/* Frees the records. Accepts a zeroed struct. */
void kl_uses_deinit(struct kl_uses *uses);
/* Returns true if the thread has a recorder, even a paused one. */
bool kl_uses__is_active(void);
/* Returns false if the thread has a recorder that must not see the bodies of functions. */
bool kl_uses__may_inline(void);
/* Suspends the recording while another text is bound, such as that of a nested view. Calls can be nested. */
void kl_uses__pause(void);
/* Reverts one call of kl_uses__pause. */
void kl_uses__resume(void);
/* Starts binding text of a function. Its uses are recorded without locations, and only with `is_dependency` or
 * kl_uses.with_bodies. Calls can be nested. */
void kl_uses__enter_body(bool is_dependency);
/* Reverts the call of kl_uses__enter_body that had the same argument. */
void kl_uses__leave_body(bool is_dependency);

/* Records a use, and copies its strings. */
void kl_uses__add(const struct kl_use *use);
/* Records a use of the column at index `col`, unless it is a system column. */
void kl_uses__add_column(const struct kl_table *t, int col, int location);
/* Records a use of the sequence with this optionally qualified name, if it exists. */
void kl_uses__add_sequence(const char *name);
/* Records that a view is bound at this nesting depth. */
void kl_uses__add_view_depth(unsigned depth);
/* Marks `e` as a label of `type`, if it is a recorded string literal and `type` is not NULL. */
void kl_uses__mark_label(const struct kl_expr *e, const struct kl_user_type *type);
/* Marks `e` as a timestamp, if it is a recorded string literal and `type` or its element is a timestamp type. */
void kl_uses__mark_timestamp(const struct kl_expr *e, struct kl_type type);
/* Marks `e` as the name of a sequence, if it is a recorded string literal and the sequence exists. */
void kl_uses__mark_sequence(const struct kl_expr *e);

#endif
