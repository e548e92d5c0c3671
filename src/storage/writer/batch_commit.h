/* The functions of batch_commit.c that only this directory uses. writer.h declares the others. */
#ifndef KL_STORAGE_WRITER_BATCH_COMMIT_H
#define KL_STORAGE_WRITER_BATCH_COMMIT_H

#include "storage/writer/writer.h"

/* Ends the pipelined batches that are due (kl__pipeline_must_pop). The current batch must be empty. */
void kl__writer_end_due_commits(struct kl__writer *w);
/* Finishes the batch's commands. Posts one list per event loop, so that many clients cost only one lock and one
 * wakeup. */
void kl__finish_commands(struct kl__cmd *c);
/* Commits only the topic messages of the recorded changes, and discards those changes. The caller must have flushed the
 * writer before it recorded them. Returns false if the commit has failed, or its outcome is unknown. */
bool kl__writer_commit_messages(struct kl__writer *w);
/* Wakes the thread that waits for a kl__awaited. This is the `finish` callback of such a command. */
void kl__awaited_finish(struct kl_task *t);

#endif
