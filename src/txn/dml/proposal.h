/* Proposals: the definitions of USER tables that group 0 will commit if the other Raft groups' rows satisfy them.
 *
 * A list of proposals is the input of a task (ddl/ddl_groups.c). From the task's record onward, the other groups
 * check their writes against it, so one scan is enough. Group 0 watches its own rows, as a single server does.
 *
 *     proposal   committed version u32 | table | the parent table of each foreign key
 *     table      id u32 | record with a length prefix */
#ifndef KL_TXN_DML_PROPOSAL_H
#define KL_TXN_DML_PROPOSAL_H

#include "storage/writer/shard_map.h"
#include "txn/dml/foreign_keys.h"

#define KL__VALIDATE_TASK "validate"

/* A decoded proposal, for use by one thread. It holds references to its tables. */
struct kl__proposal {
    struct kl__proposal *next;
    struct kl_table *committed, *table, *parents[KL_FOREIGN_KEYS_MAX];
    struct kl_expr **checks;                       /* NULL for a constraint that the committed table has */
    struct kl_reference keys[KL_FOREIGN_KEYS_MAX]; /* the foreign keys that have not been validated */
    size_t n_keys;
    struct kl_arena arena;
};

/* Appends the proposal to replace a table with its definition in `draft`. */
enum kl_rc kl__proposal_encode(
    const struct kl_table *committed, const struct kl_cat *draft, struct kl_buf *out, struct kl_err *err);
/* Fails if a new check constraint calls a function while `draft` has other functions than the committed catalog `cat`,
 * with which the other groups would validate it. */
enum kl_rc kl__proposal_check_functions(
    const struct kl_table *committed, const struct kl_cat *cat, const struct kl_cat *draft, struct kl_err *err);
/* Adds proposals to a list, which the caller frees in any case. Omits those whose table has changed in `cat`, because
 * they have been committed or never will be. */
enum kl_rc kl__proposals_decode(
    const struct kl_cat *cat, struct kl_slice input, struct kl__proposal **list, struct kl_err *err);
/* Frees a list, which may be NULL. */
void kl__proposals_free(struct kl__proposal *list);
/* Returns true if the index must be complete before its table replaces `committed`. */
static inline bool kl__index_is_proposed(const struct kl_table *committed, const struct kl_index *ix) {
    return ix->state == KL_INDEX_READY && kl_table_index(committed, ix->id) == NULL;
}

struct kl__proposed_row {
    const struct kl_scope *scope;
    struct kl_slice bytes;
    int64_t seq;
    /* Parents are read from `own` if it has changed them, and otherwise from `batch` or `snap`. Each may be NULL. */
    struct kl_batch *own, *batch;
    struct kl_snapshot *snap;
};
/* Checks a row against a proposal. The error contains none of the row's values. */
enum kl_rc kl__proposal_check_row(
    struct kl_engine *e, struct kl__proposal *p, const struct kl__proposed_row *row, struct kl_err *err);
/* Checks a write against the stored proposals, on the writer thread of a group other than 0. `own` is the batch of an
 * optimistic transaction, or NULL. */
enum kl_rc kl__proposals_check_write(
    struct kl__writer *w, const struct kl_change *c, struct kl_batch *own, struct kl_err *err);

/* Checks a row's types, NOT NULL constraints, and those CHECK constraints whose element of `checks` is not NULL. */
enum kl_rc kl__check_definition(const struct kl_table *t, struct kl_expr *const *checks, const struct kl_row_view *row,
    struct kl_slice user, struct kl_arena *arena, struct kl_err *err);
/* Returns true if writes to the committed table, which may be NULL, enforce this foreign key. */
bool kl__key_is_enforced(const struct kl_table *committed, const struct kl_foreign_key *key);

#endif
