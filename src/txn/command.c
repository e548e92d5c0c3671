/* Runs a writer command that changes one or more shards, which may belong to different writer threads.
 *
 * A command must have exclusive access to its shards from its first read until its changes are in their batches.
 * kl__txn_command_post chooses one of three ways to provide that:
 *
 *   apply_command   One writer owns all the shards, and the command shares its batch with other commands.
 *   run_collected   The shards belong to several writers. Writer 0 pauses the others once for a group of commands.
 *   run_alone       The command needs a commit of its own, for example because it is large or changes the catalog.
 *
 * In each case, all of its shards are part of one atomic commit (commit/README.md). */
#include "storage/writer/account_metadata.h"
#include "storage/writer/exclusive.h"
#include "storage/writer/replicate.h"
#include "storage/writer/shard_map.h"
#include "storage/writer/turns.h"
#include "topic_log/topic_log.h"
#include "txn/command_turn.h"

static void begin_shards(const struct kl__txn_command *c) {
    for (size_t i = 0; i < c->n_shards; i++) {
        struct kl__txn_shard *t = &c->shards[i];
        t->last_seq = t->shard->last_seq;
        t->ops = kl_batch_count(t->shard->batch);
        kl_batch_save_point(t->shard->batch);
    }
}

static void end_shards(struct kl__txn_command *c, bool keep) {
    for (size_t i = 0; i < c->n_shards; i++) {
        const struct kl__txn_shard *t = &c->shards[i];
        if (!keep) {
            kl_batch_rollback(t->shard->batch);
            t->shard->last_seq = t->last_seq;
        } else if (kl_batch_count(t->shard->batch) != t->ops) {
            /* The shard joins the next commit, and the command fails if that commit does. */
            t->shard->dirty = true;
            c->cmd.durable = true;
        }
    }
}

/* Publishes the command's catalog change after the commit, so that its rows and definitions become visible together.
 * Aborts the change if the commit failed. */
static void publish(struct kl__cmd *cmd, struct kl__writer *w, bool committed) {
    if (committed) {
        kl__catalog_publish(w, true, KL_CONTAINER_OF(cmd, struct kl__txn_command, cmd)->defined_seq);
        return;
    }
    kl_catalog_abort(w->engine->options.catalog);
    kl_publisher_refresh(w->publisher, w->cat);
}

/* Calls `run`. A command that inserts or updates rows of auth.users holds the metadata shard, and updates the
 * accounts. */
static enum kl_rc run_body(struct kl__txn_command *c, struct kl__writer *w, struct kl_err *err) {
    size_t first = w->n_changes;
    KL_TRY(c->run(c, w, err));
    for (size_t i = 0; i < c->n_shards; i++) {
        if (c->shards[i].shard->id == KL_SHARD_META) {
            return kl__account_metadata_copy(w, first, c->shards[i].shard, err);
        }
    }
    return KL_OK;
}

/* Runs a command that changes the catalog, and arranges for the change to be published after the commit. */
static enum kl_rc run_with_ddl(struct kl__txn_command *c, struct kl__writer *w, struct kl_err *err) {
    KL_ASSERT(c->pauses_writers && w->first == NULL);
    struct kl_catalog *catalog = w->engine->options.catalog;
    KL_TRY(kl_catalog_begin(catalog, kl__shard(w->engine, KL_SHARD_META)->batch, err));
    c->defined_seq = kl_engine_cursor(w->engine, KL_TABLE_USER);

    enum kl_rc rc = run_body(c, w, err);
    if (rc != KL_OK) {
        kl_catalog_abort(catalog);
        return rc;
    }

    kl__catalog_record(w);
    /* Refresh the publisher, so that topics receive this commit's rows in the format of the new table definitions. */
    kl_publisher_refresh(w->publisher, kl_catalog_draft(catalog));
    c->cmd.committed = publish;
    return KL_OK;
}

/* Runs the command atomically: afterwards, either all of its changes are in the batches of its shards, or none is. */
static enum kl_rc run_command(struct kl__txn_command *c, struct kl__writer *w) {
    KL_ASSERT(w->kind == KL__ON_WRITER && (!c->pauses_writers || (w->index == 0 && w->engine->pause.wanted)));
    for (size_t i = 0; !c->pauses_writers && i < c->n_shards; i++) {
        KL_ASSERT_ON_WRITER(&w->engine->writers[kl_engine_writer_of(w->engine, c->shards[i].shard->id)]);
    }

    /* The batches and lists may contain the work of earlier commands, which a failure of this one must preserve. */
    size_t changes = w->n_changes, topic_ops = kl_publisher_count(w->publisher), notified = w->notifications.len;
    w->earlier_changes = changes;
    begin_shards(c);

    enum kl_rc rc;
    if (w->engine->follows) {
        rc = kl__fail_not_leader(w->engine, &c->cmd.err);
    } else if (c->changes_catalog) {
        rc = run_with_ddl(c, w, &c->cmd.err);
    } else {
        rc = run_body(c, w, &c->cmd.err);
    }

    /* The commit checks the same fence, but a failure there would affect every command in the batch. */
    for (size_t i = 0; rc == KL_OK && kl__is_sharded(w->engine) && i < c->n_shards; i++) {
        rc = kl__fence_batch(w->engine, c->shards[i].shard->batch, c->shards[i].ops, &c->cmd.err);
    }
    end_shards(c, rc == KL_OK);

    /* `run` must call kl__journal_end, or its rows would be committed without their undo history. */
    KL_ASSERT(rc != KL_OK || w->journal == NULL);
    w->journal = NULL;
    w->quota.n = 0;
    if (rc != KL_OK) {
        w->n_changes = changes;
        w->notifications.len = notified;
        kl_publisher_truncate(w->publisher, topic_ops);
    } else if (kl_publisher_count(w->publisher) != topic_ops || w->notifications.len != notified) {
        c->cmd.durable = true;
    }
    return rc;
}

static bool cmd_is_closed(const struct kl__cmd *cmd) {
    const struct kl__txn_command *c = KL_CONTAINER_OF(cmd, const struct kl__txn_command, cmd);
    uint16_t shard;
    return c->closed != NULL && c->closed(c, &shard);
}

static enum kl_rc apply_command(struct kl__cmd *cmd, struct kl__writer *w, struct kl__shard *s) {
    KL_ASSERT_ON_WRITER(w);
    (void)s;
    return run_command(KL_CONTAINER_OF(cmd, struct kl__txn_command, cmd), w);
}

/* Runs and commits the command on its own, pausing the other writers if necessary. If another transaction has exclusive
 * use of one of its partitions, that partition's writer calls this function again when the partition is released, and
 * the command returns to writer 0 if it needs the pause. */
static void run_alone(struct kl_shard_call *call) {
    struct kl__txn_command *c = KL_CONTAINER_OF(call, struct kl__txn_command, call);
    struct kl__writer *w = kl__writer_current();
    struct kl_engine *e = w->engine;
    bool pauses_writers = c->pauses_writers; /* copied, because the command may be freed as soon as it is committed */
    uint16_t shard;
    if (pauses_writers && w->index != 0) {
        kl_engine_call_always(e, call);
        return;
    }

    /* The pause comes first, because `closed` reads the lists of the other writers. */
    if (pauses_writers) {
        kl__writers_pause(w);
    }
    if (c->closed != NULL && c->closed(c, &shard)) {
        kl__wait_for_opening(&e->writers[kl_engine_writer_of(e, shard)], &call->task);
    } else {
        c->cmd.rc = run_command(c, w);
        w->no_messages = c->no_messages;
        KL_ASSERT(w->first == NULL); /* run_call has committed the pending commands */
        kl__writer_add(w, &c->cmd);
        if (pauses_writers) {
            kl__writer_flush_all(w);
        } else {
            kl__writer_flush(w);
        }
        w->no_messages = false;
    }

    if (pauses_writers) {
        kl__writers_resume(w);
    }
}

/* ---- group commit across writers ---- */

static size_t pending_bytes(const struct kl__txn_command *c, const struct kl__writer *w) {
    size_t bytes = kl_publisher_bytes(w->publisher);
    for (size_t i = 0; i < c->n_shards; i++) {
        bytes += kl_batch_bytes(c->shards[i].shard->batch);
    }
    return bytes;
}

/* Runs the collected commands under one pause, and commits them with one sync. */
static void run_collected(struct kl_shard_call *call) {
    struct kl__writer *w = kl__writer_current();
    struct kl_engine *e = w->engine;
    struct kl__cmd *next = w->spanning;
    KL_ASSERT(w->index == 0 && w->first == NULL);
    w->spanning = w->last_spanning = NULL;

    kl__writers_pause_for_rows(w);
    while (next != NULL) {
        struct kl__txn_command *c = KL_CONTAINER_OF(next, struct kl__txn_command, cmd);
        uint16_t shard;
        next = next->next; /* kl__writer_add reuses this link */
        if (c->closed != NULL && c->closed(c, &shard)) {
            kl__wait_for_opening(&e->writers[kl_engine_writer_of(e, shard)], &c->cmd.task);
            continue;
        }

        size_t before = pending_bytes(c, w);
        c->cmd.rc = run_command(c, w);
        w->bytes += pending_bytes(c, w) - before;
        kl__writer_add(w, &c->cmd);
        if (w->bytes > KL__BATCH_BYTES) {
            kl__writer_flush_all(w);
        }
    }

    /* The batches of the other writers must be committed before their owners use them again. */
    kl__writer_flush_all(w);
    kl__writers_resume(w);
}

/* Adds a command to the next pause. That begins after the tasks that are in the mailbox of writer 0 now. */
static void collect(struct kl_task *t) {
    struct kl__txn_command *c = KL_CONTAINER_OF(t, struct kl__txn_command, cmd.task);
    struct kl__writer *w = kl__writer_current();
    if (w->index != 0) { /* the command has waited for a closed partition */
        kl_mailbox_post_always(&w->engine->writers[0].box, t);
        return;
    }

    KL_ASSERT(c->pauses_writers && !c->changes_catalog);
    c->cmd.next = NULL;
    if (w->spanning == NULL) {
        w->spanning = &c->cmd;
        c->call = (struct kl_shard_call){.shard = KL_SHARD_META, .run = run_collected};
        kl_engine_call_always(w->engine, &c->call);
    } else {
        w->last_spanning->next = &c->cmd;
    }
    w->last_spanning = &c->cmd;
}

/* Posts a command, in a turn of *account if that is not NULL. */
static enum kl_rc post_command(struct kl__txn_command *c, const uint64_t *account) {
    struct kl_engine *e = c->cmd.engine;
    uint16_t first = c->n_shards > 0 ? c->shards[0].shard->id : KL_SHARD_META;
    if (first == KL_SHARD_SHARED && !kl__owns_global_data(e)) {
        first = KL_SHARD_META; /* the command may only read SHARED tables, and a cluster has a single writer */
    }

    c->pauses_writers = c->changes_catalog;
    for (size_t i = 1; i < c->n_shards; i++) {
        c->pauses_writers |= kl_engine_writer_of(e, c->shards[i].shard->id) != kl_engine_writer_of(e, first);
    }

    c->cmd.shard = first;
    c->cmd.is_closed = cmd_is_closed;
    c->cmd.apply = apply_command;
    c->cmd.reads_batch = true;
    c->cmd.durable = false;

    if (c->changes_catalog || c->alone || c->no_messages) {
        c->call = (struct kl_shard_call){.shard = c->pauses_writers ? KL_SHARD_META : first, .run = run_alone};
        return kl_engine_call(e, &c->call);
    }
    if (c->pauses_writers) {
        c->cmd.task.run = collect;
        return kl_mailbox_post(&e->writers[0].box, &c->cmd.task);
    }
    if (account != NULL) {
        return kl__cmd_post_in_turn(&c->cmd, *account);
    }
    return kl__cmd_post(&c->cmd);
}

enum kl_rc kl__txn_command_post(struct kl__txn_command *c) { return post_command(c, NULL); }

enum kl_rc kl__txn_command_post_in_turn(struct kl__txn_command *c, uint64_t account) {
    return post_command(c, &account);
}
