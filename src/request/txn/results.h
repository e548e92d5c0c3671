/* Buffers the results of a transaction's statements until it is certain that the transaction will not run again. */
#ifndef KL_REQUEST_TXN_RESULTS_H
#define KL_REQUEST_TXN_RESULTS_H

#include "request/request.h"

struct kl__buffered_result;
struct kl__rows;
struct kl__run;
struct kl_steps;
struct kl__workspace;
/* A sink that buffers the results of a request's statements. It reads the index and the user of each statement from the
 * request's kl_exec. */
struct kl__results {
    struct kl_sink sink;
    struct kl_exec *request;
    struct kl_arena *arena;
    struct kl__buffered_result *first, **end;
    /* If `direct` is set, rows are not buffered but passed to it, and kl__results_send only ends the result. */
    struct kl_sink *direct;
    const struct kl__workspace *ws; /* the transaction, if `direct` is set */
};
/* Initializes an empty result buffer for the request x. The arena must outlive it. */
void kl__results_init(struct kl__results *a, struct kl_exec *x, struct kl_arena *arena);
/* Returns the size of the values in `rows`, which may be NULL. Stops counting above KL__LOOP_BYTES_MAX. */
size_t kl__result_weight(const struct kl__rows *rows);
/* Returns the rows of the last result, or NULL if it has none. */
const struct kl__rows *kl__results_last_rows(const struct kl__results *a);
/* Returns the number of rows that the last statement has returned or written. */
uint64_t kl__results_last_count(const struct kl__results *a);
/* Returns the sum of kl__result_weight over the buffered results. */
size_t kl__results_weight(const struct kl__results *a);
size_t kl__results_bytes(const struct kl__results *a); /* Returns the number of bytes that the buffered rows occupy. */
/* Discards the buffered results and frees their rows. The buffer may already be empty. */
void kl__results_clear(struct kl__results *a);
/* Sends the buffered results to the request's sink in their original order. If the transaction's workspace ws is not
 * NULL, its provisional _seq values are replaced with the committed values, or with NULL if it has not committed.
 * If the encoding exhausts `steps`, the sink discards the current result, and another call continues with it. */
enum kl_rc kl__results_send(
    const struct kl__results *a, const struct kl__workspace *ws, struct kl_steps *steps, struct kl_err *err);
/* Makes the next kl__results_send start with the first result again. */
void kl__results_rewind(const struct kl__results *a);
/* If the only result is one row, sends its primary key columns and its _seq, like kl__results_send. Returns
 * KL_E_DECLINED if there is no such row or column. */
enum kl_rc kl__results_send_key(
    const struct kl__results *a, const struct kl__workspace *ws, struct kl_steps *steps, struct kl_err *err);
/* Sends the rows of one statement to `to`, like kl__results_send. `steps` may be NULL if `to` only buffers them. */
enum kl_rc kl__send_result_rows(const struct kl__rows *rows, const struct kl__workspace *ws, struct kl_sink *to,
    struct kl_steps *steps, struct kl_err *err);

/* Returns the CPU budget for a callback of kl__run_send whose statement has committed. It ignores cancellation, and
 * leaves some time even if the statement has used up its timeout. */
struct kl_steps *kl__steps_after_commit(struct kl__run *r);
/* Adjusts the error in r->rc of such a callback, if there is one, so that the client does not repeat the statement. */
void kl__explain_unsent_results(struct kl__run *r);

#endif
