/* The dependency graph of a catalog snapshot.
 *
 * Its nodes are the *definitions*, the parts of the catalog that refer to other objects by name. Its edges are their
 * *uses* (expr/uses.h), which are found by binding them. The graph is never stored, because a restore changes IDs. The
 * bodies of functions are part of it only if they use BEGIN ATOMIC or RETURN, or if a policy inlines them.
 *
 * Results borrow from the snapshots. Any thread. */
#ifndef KL_SQL_DEPEND_DEPEND_H
#define KL_SQL_DEPEND_DEPEND_H

#include "catalog/index.h"
#include "sql/expr/uses.h"

/* ---- definitions.c ---- */

/* A definition can use only tables, types, sequences, and definitions of an earlier kind. Views also use views. */
enum kl_definition_kind {
    KL_DEFINITION_FUNCTION, /* the types of a function's arguments and result, or its BEGIN ATOMIC body */
    KL_DEFINITION_COLUMN,   /* the enum or domain of a column */
    KL_DEFINITION_DEFAULT,
    KL_DEFINITION_GENERATED,
    KL_DEFINITION_CHECK,
    KL_DEFINITION_INDEX, /* one expression, or the predicate */
    KL_DEFINITION_FOREIGN_KEY,
    KL_DEFINITION_VIEW,
    KL_DEFINITION_POLICY,  /* USING or WITH CHECK */
    KL_DEFINITION_TRIGGER, /* the function, or the WHEN condition */
    KL_DEFINITION_TOPIC,   /* the condition of a source */
};
/* Values of kl_definition.part for a function, a policy, a trigger and an index. */
enum { KL_PART_SIGNATURE, KL_PART_BODY };
enum { KL_PART_USING, KL_PART_CHECK };
enum { KL_PART_FUNCTION, KL_PART_WHEN };
enum { KL_PART_PREDICATE = KL_INDEX_PARTS_MAX };
struct kl_definition {
    enum kl_definition_kind kind;
    const struct kl_table *table;       /* the view itself, or the table that has the definition; NULL for a function */
    const struct kl_column *column;     /* the column that has the definition, or NULL */
    const char *ns, *name;              /* the name is NULL if the definition is not stored yet */
    const char *signature;              /* for a function, its argument types */
    const struct kl_function *function; /* a function that is not stored yet, or NULL */
    size_t part;                        /* distinguishes the definitions of one index, policy, trigger or topic */
    struct kl_slice text; /* contains the names of all objects that are used, except for those of `table` */
    bool with_bodies;     /* also finds the uses of inlined functions; their locations are invalid */
    /* The following fields are set by kl_definitions_resolve. */
    struct kl_uses uses;
    bool is_valid; /* false if the definition cannot be bound, for example after a partial restore */
};
struct kl_definitions {
    struct kl_definition *items;
    size_t n, cap;
};

/* Appends all definitions of a snapshot to `list`, without binding them. */
void kl_definitions_list(struct kl_definitions *list, const struct kl_cat *cat);
/* Finds the uses of the listed definitions, and sorts the list so that each follows the definitions that it uses. */
void kl_definitions_resolve(struct kl_definitions *list, const struct kl_cat *cat);
/* Frees the list and its uses. */
void kl_definitions_deinit(struct kl_definitions *list);
/* Returns the definition of a view. */
struct kl_definition kl_definition_of_view(const struct kl_table *view);
/* Returns true if the select list of a view spells the name of each of its columns. */
bool kl_view_names_its_columns(const struct kl_table *view);
/* Finds the definition in `cat` that corresponds to `d` of another snapshot. Returns false if it has been dropped. */
bool kl_definition_find(const struct kl_definition *d, const struct kl_cat *cat, struct kl_definition *ret);
/* Binds a definition with all privileges. The caller frees *ret with kl_uses_deinit, even after an error. */
enum kl_rc kl_definition_uses(
    const struct kl_definition *d, const struct kl_cat *cat, struct kl_uses *ret, struct kl_err *err);
/* Returns true if a resolved policy, check constraint or default calls a user-defined function. */
bool kl_definition_embeds_function(const struct kl_definition *d);
#define KL_DEFINITION_DESCRIPTION_BYTES 320
/* Writes a description for messages, such as `policy "own" on table app.notes`. */
void kl_definition_describe(const struct kl_definition *d, char *out, size_t size);

/* ---- transition.c ---- */

/* Two snapshots, between which objects may have been created, renamed, altered or dropped. */
struct kl_transition {
    const struct kl_cat *before, *after;
    bool is_restore; /* a table that replaces one of the same name counts as the same table */
};
/* Fills the empty `list` with the resolved definitions of x->before whose meaning the transition might change. */
void kl_transition_affected(const struct kl_transition *x, struct kl_definitions *list);
/* Fills the empty `list` with the resolved definitions that might use table t. */
void kl_definitions_near(struct kl_definitions *list, const struct kl_cat *cat, const struct kl_table *t);
/* Stores in *ret what a use of x->before must resolve to in x->after, with the object's new name. Returns false if the
 * object has been dropped. */
bool kl_transition_follow(const struct kl_transition *x, const struct kl_use *use, struct kl_use *ret);
/* Checks that `now`, bound in x->after, uses the same objects as the resolved definition `old`. Otherwise `err` gives
 * the reason. */
enum kl_rc kl_transition_compare(const struct kl_transition *x, const struct kl_definition *old,
    const struct kl_definition *now, struct kl_err *err);
/* Implements kl_merge_check (catalog/compare.h). */
enum kl_rc kl_transition_check_merge(const struct kl_cat *side, const struct kl_cat *merged, struct kl_err *err);

/* ---- rewrite.c ---- */

/* Appends a text for a resolved view or expression that is meant to keep its meaning in x->after. Returns false if no
 * name was replaced. The caller must verify the text with kl_transition_compare. */
bool kl_transition_rewrite(const struct kl_transition *x, const struct kl_definition *d, struct kl_buf *out);

#endif
