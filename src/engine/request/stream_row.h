/* The row that a durable stream below into/ becomes when it is closed. */
#ifndef KL_ENGINE_REQUEST_STREAM_ROW_H
#define KL_ENGINE_REQUEST_STREAM_ROW_H

#include "engine/durable/durable.h"
#include "engine/request/request.h"

/* The caller runs `update` as a transaction with `rider`, which carries out the write. The rider fails it with
 * KL_E_UNCHANGED when there is no such row, for which `insert` is next, or when the stream has changed meanwhile. */
struct kl_durable_row {
    struct kl_exec_part update, insert;
    struct kl_exec_rider rider;
    bool is_missing, is_stale; /* out: why the rider has failed */
    /* its own */
    struct kl_durable_write *write;
    struct kl_val params[2];       /* content, key */
    struct kl_column column;       /* a copy of the name, type and declaration, in the arena */
    struct kl_durable_stream read; /* as it was when its content was read */
};
/* Finds the table, column and key that the path names, and points x->column into *ret. KL_E_DECLINED: x->refusal. */
enum kl_rc kl_durable_row_find(
    struct kl_engine *e, struct kl_durable_write *x, struct kl_arena *arena, struct kl_durable_row *ret);
/* Reads the content, with that of the write behind it. In the query pool. Errors as above. */
enum kl_rc kl_durable_row_fill(struct kl_engine *e, struct kl_durable_row *row, struct kl_arena *arena);
/* Its transaction has committed: readers hear of it. */
void kl_durable_row_committed(struct kl_engine *e, const struct kl_durable_row *row);

#endif
