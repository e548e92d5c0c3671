/* Results of several statements, kept until it is certain that they count. */
#ifndef KL_ENGINE_REQUEST_ANSWERS_H
#define KL_ENGINE_REQUEST_ANSWERS_H

#include "engine/request/request.h"

struct kl__answer;
struct kl__rows;
struct kl__workspace;
/* A sink for the statements of a request, whose kl_exec says for which user each result is. */
struct kl__answers {
    struct kl_sink sink;
    struct kl_exec *x;
    struct kl__answer *first, **end;
};
void kl__answers_init(struct kl__answers *a, struct kl_exec *x);
size_t kl__answers_bytes(const struct kl__answers *a); /* memory of their rows */
void kl__answers_clear(struct kl__answers *a);         /* of nothing too */
/* In the same order, into the request's sink. ws: of the transaction, whose own _seq get their last word, or are NULL
 * without a commit; or NULL. */
enum kl_rc kl__answers_send(const struct kl__answers *a, const struct kl__workspace *ws, struct kl_err *err);
/* Sends the rows of one statement in the same way. Its plan lists the columns that hold a _seq. */
enum kl_rc kl__answer_rows(const struct kl__rows *rows, const struct kl_plan *plan, const struct kl__workspace *ws,
    struct kl_sink *to, struct kl_err *err);

#endif
