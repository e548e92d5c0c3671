/* Runs the command of a scheduled job at most once, in the Raft group that has its data. The functions block. */
#ifndef KL_ENGINE_SCHEDULED_COMMAND_H
#define KL_ENGINE_SCHEDULED_COMMAND_H

#include "engine/request_runner.h"

#define KL__COMMAND_SERVICE "scheduled-command"
#define KL__COMMAND_REASON_BYTES 40

struct kl__scheduled_command {
    int64_t job;
    struct kl_slice user, sql;
    char result[64]; /* after a successful run, the command tag or the number of rows of the last statement */
};

/* Formats the reason (kl_session.reason) of the job's writes. */
struct kl_slice kl__command_reason(int64_t job, char out[KL__COMMAND_REASON_BYTES]);
/* Runs the command with the current role of its account. *runner->stop cancels it. */
enum kl_rc kl__command_run(struct kl__request_runner *runner, struct kl__scheduled_command *c, struct kl_err *err);

/* Decodes a request of KL__COMMAND_SERVICE into *ret, which borrows from it. Returns KL_E_UNCHANGED if the request was
 * only a search for the leader, in which case the response is complete. */
enum kl_rc kl__command_receive(struct kl_engine *e, struct kl_slice request, struct kl__scheduled_command *ret,
    struct kl_buf *response, struct kl_err *err);
/* Runs a received command in this group, and appends its outcome to the response. */
void kl__command_serve(struct kl__request_runner *runner, struct kl__scheduled_command *c, struct kl_buf *response);

#endif
