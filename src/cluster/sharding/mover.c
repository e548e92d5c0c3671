/* The thread with which a group's leader takes part in shard moves (move_internal.h). As the target, it copies a shard
 * with the requests of move_source.c. As the source, it requests the abort of a move that stays frozen.
 *
 * Each log entry of a copy starts with the group's stage record for the move, which marks it as a copy. The position of
 * the copy is only in memory, so a leader that finds this record before READY requests the abort.
 *
 * This thread only requests the outcome of a move, which group 0 decides. It may therefore fail at any point; README.md
 * lists the cases. */
#include "cluster/sharding/move_internal.h"
#include "cluster/sharding/pages.h"
#include "storage/archive/archive.h"
#include "storage/writer/cursors.h"
#include "storage/writer/due/groups.h"
#include "storage/writer/relay.h"
#include "topic_log/shards.h"

#define FROZEN_MS 2000
#define PROGRESS_MS 1000
#define CLOSE_MS 20                     /* after a longer pause, the copy catches up again before the shard is frozen */
#define SMALL_BYTES ((size_t)256 << 10) /* after a response below this size, the rest can be copied while frozen */

struct copy {
    struct kl_engine *engine;
    struct kl__move move;
    uint16_t source;
    struct kl__import import;
    struct kl_buf request, response;
    struct kl__pull pull;
    uint64_t log_id, index; /* the copy includes the source's log up to this index */
    bool has_begun;         /* this attempt has committed an entry */
    bool is_close;          /* the last response was small, and reached the end of the source's log */
    int64_t reported_ms, frozen_ms;
    struct kl_buf frozen, state;     /* the response to the freeze, and its pages */
    struct kl_slice leases;          /* points into `frozen` */
    struct kl_reader limits;         /* the start of `state` */
    struct kl__relay_record streams; /* points into `state` */
};

static bool has_stage_record(struct kl_engine *e, struct kl__move move) {
    pthread_mutex_lock(&e->sharding->lock);
    bool has = e->sharding->shards[move.shard].stage_move_id == move.id;
    pthread_mutex_unlock(&e->sharding->lock);
    return has;
}

/* Fails if the move has ended, or if another attempt has begun to copy the shard. Starting again on top of that attempt
 * would keep the keys that the source has deleted since. The abort deletes the partial copy instead. */
static enum kl_rc check_copy(struct kl_engine *e, void *ctx, struct kl_err *err) {
    const struct copy *c = ctx;
    if (!c->has_begun && has_stage_record(e, c->move)) {
        return kl_fail(err, KL_E_AGAIN, "an earlier attempt to copy the shard was interrupted");
    }
    return kl__move_check(e, c->move, err);
}

static enum kl_rc call_source(
    struct copy *c, const char *name, struct kl_buf *response, struct kl_reader *ret, struct kl_err *err) {
    const struct kl__group_request q = {.group = c->source, .name = name, .body = kl_buf_view(&c->request)};
    return kl__sharding_call(c->engine, q, response, ret, err);
}

/* Adds the source's next operations and keys to the batch. */
static enum kl_rc pull_more(struct copy *c, struct kl_err *err) {
    struct kl_reader r;
    kl__move_begin_request(c->engine, c->move, &c->request);
    kl_buf_le64(&c->request, c->log_id);
    kl_buf_le64(&c->request, c->index);
    kl__pull_encode(&c->pull, &c->request);
    KL_TRY(call_source(c, "groups/pull", &c->response, &r, err));

    /* The position advances before the batch is committed. That is safe, because any failure ends the whole attempt. */
    c->log_id = kl_read_le64(&r);
    c->index = kl_read_le64(&r);
    c->is_close = kl_read_u8(&r) != 0 && c->response.len < SMALL_BYTES;
    uint64_t position = kl_read_le64(&r);
    KL_TRY(kl__pull_decode(&r, &c->pull, err));

    KL_TRY(kl__wait_for_feed(c->engine, position, err)); /* the rows may need the source's newest definitions */
    kl__move_stage_put(c->import.batch, c->move.shard, KL__MOVE_NONE, c->move.id);
    return kl__entry_to_batch(kl_slice(r.ptr, (size_t)(r.end - r.ptr)), c->import.batch, &c->import.seq, err);
}

/* Sleeps until a monotonic time, and meanwhile keeps group 0 from aborting the move. */
static enum kl_rc pace(struct copy *c, int64_t until_ms, struct kl_err *err) {
    do {
        kl__sharding_sleep(c->engine, KL_MIN(until_ms - kl_clock_mono_ms(), (int64_t)PROGRESS_MS));
        if (kl_clock_mono_ms() - c->reported_ms >= PROGRESS_MS) {
            c->reported_ms = kl_clock_mono_ms();
            KL_TRY(kl__move_report(c->engine, c->move, KL__MOVE_PROGRESS, 0, err));
        }
    } while (kl_clock_mono_ms() < until_ms && !c->engine->stopping);
    return KL_OK;
}

/* Copies all keys at the configured rate, and then catches up with the source's log at full speed. */
static enum kl_rc copy_keys(struct copy *c, struct kl_err *err) {
    int64_t paged_ms = kl_clock_mono_ms();
    while (c->pull.cf < KL_CF_COUNT || !c->is_close) {
        int64_t next_ms = kl_clock_mono_ms();
        bool has_page = c->pull.cf < KL_CF_COUNT;
        KL_TRY(pull_more(c, err));
        KL_TRY(kl__check_disk_space(c->engine, err));
        KL_TRY(kl_fault_check("move.pulled", err));
        KL_TRY(kl__sharding_import(c->engine, &c->import, err));
        c->has_begun = true;
        KL_TRY(kl_fault_check("move.copy", err));

        /* Progress reports keep group 0 from aborting the move, so a copy that never catches up must stop by itself. */
        if (has_page) {
            uint64_t rate = c->engine->options.sharding.move_bytes_per_sec;
            int64_t page_ms = (int64_t)((c->response.len * 1000 + rate / 2) / rate);
            next_ms += page_ms;
            paged_ms = next_ms;
            c->is_close &= page_ms < CLOSE_MS;
        } else if (next_ms - paged_ms > KL__MOVE_STALL_MS) {
            return kl_fail(err, KL_E_TIMEOUT, "the shard changes faster than it can be copied");
        }
        KL_TRY(pace(c, next_ms, err));
    }
    return KL_OK;
}

/* Adds the records that invalidate the source's outdated cursors to the entry with READY. Runs on the writer thread, so
 * a change that arrives later gets a floor above all of the source's cursors. */
static enum kl_rc adopt_cursor_floors(struct copy *c, struct kl_err *err) {
    struct kl_engine *e = c->engine;
    const struct kl_cat *cat = kl__writer_current()->cat;
    struct kl_reader r = c->limits;
    int64_t floor;
    for (uint32_t n = kl_read_le32(&r); n > 0; n--) {
        uint32_t table = kl_read_le32(&r);
        int64_t limit = (int64_t)kl_read_le64(&r);
        if (limit < 0 && kl_cat_table_by_id(cat, table) != NULL) {
            KL_TRY(kl__cursors_local_floor(e, table, &floor, err));
            kl__cursors_put_local_floor(c->import.batch, table, KL_MAX(floor, -limit));
        }
    }

    /* The source has applied the feed up to the start of the move, but may lack the changes after it. */
    kl_snowflake_observe(e->options.ids, c->import.seq);
    c->import.seq = kl_snowflake_next(e->options.ids);
    kl__cursors_on_shard_arrival(c->import.batch, c->move.shard, c->import.seq);
    for (size_t i = 0; i < kl_cat_n_tables(cat); i++) {
        uint32_t table = kl_cat_table_at(cat, i)->id;
        KL_TRY(kl__cursors_global_floor(e, table, &floor, err));
        if ((uint64_t)floor > c->move.id) {
            kl__cursors_put_local_floor(c->import.batch, table, c->import.seq);
        }
    }
    return KL_OK;
}

/* Installs the leases and the STREAM rows just before READY is committed. An abort removes the rows again. */
static enum kl_rc install_state(struct kl_engine *e, void *ctx, struct kl_err *err) {
    struct copy *c = ctx;
    KL_TRY(e->follows ? kl__fail_not_leader(e, err) : kl__move_check(e, c->move, err));
    KL_TRY(adopt_cursor_floors(c, err));
    KL_TRY(kl_topic_log_import_leases(e->topics, c->leases, c->streams.clock_ns, err));
    return kl__streams_import(kl__writer_current(), &c->streams, err);
}

/* Freezes the shard at the source, and commits the remaining operations together with READY. That entry also raises
 * this group's _seq and GC horizons to the source's, which keeps the cursors of live queries valid. */
static enum kl_rc finish_copy(struct copy *c, struct kl_err *err) {
    struct kl_engine *e = c->engine;
    struct kl_reader r;
    KL_ASSERT(c->has_begun && c->pull.cf == KL_CF_COUNT);

    /* Once this request succeeds, the source no longer serves the shard, unless group 0 aborts the move. */
    c->frozen_ms = kl_clock_mono_ms();
    kl__move_begin_request(e, c->move, &c->request);
    KL_TRY(call_source(c, "groups/freeze", &c->frozen, &r, err));
    int64_t received_ns = kl_clock_mono_ns();
    uint64_t frozen_index = kl_read_le64(&r);
    int64_t seq = (int64_t)kl_read_le64(&r);
    c->streams.clock_ns = (int64_t)((uint64_t)received_ns - kl_read_le64(&r));
    c->leases = kl_read_lstr(&r);
    KL_TRY(kl__pages_receive(e, c->source, &r, &c->state, err));

    /* The last response stays in the batch and is committed with READY, which shortens the freeze by one commit. */
    KL_TRY(pull_more(c, err));
    while (c->index < frozen_index) {
        KL_TRY(kl__sharding_import(e, &c->import, err));
        KL_TRY(pull_more(c, err));
    }

    kl_reader_init(&r, kl_buf_view(&c->state));
    c->limits = r;
    for (uint32_t n = kl_read_le32(&r); n > 0 && !r.failed; n--) {
        uint32_t table = kl_read_le32(&r);
        int64_t horizon = (int64_t)kl_read_le64(&r);
        r.failed |= horizon < -KL_SEQ_MAX;
        if (horizon > 0) {
            kl__gc_horizon_raise(e, c->import.batch, table, horizon);
        }
    }
    kl__due_adopt_scans(e, &r, c->import.batch);
    c->streams.body = kl_slice(r.ptr, (size_t)(r.end - r.ptr));
    r.failed |= seq > KL_SEQ_MAX;
    KL_TRY(kl__check_read(&r, err));

    /* READY does not make this group serve the shard. It records that the copy is complete, so that any leader of this
     * group may request the switch. */
    KL_TRY(kl_fault_check("move.caught_up", err));
    kl__move_stage_put(c->import.batch, c->move.shard, KL__MOVE_READY, c->move.id);
    c->import.seq = KL_MAX(c->import.seq, seq);
    c->import.check = install_state;
    KL_TRY(kl__sharding_import(e, &c->import, err));
    return kl_fault_check("move.ready", err);
}

/* Asserts that both groups have the same keys. Tests enable this check by arming its fault point. */
static enum kl_rc verify_copy(struct copy *c, struct kl_err *err) {
    struct kl_reader r;
    uint64_t own;
    if (!kl_fault("move.verify")) {
        return KL_OK;
    }
    KL_TRY(kl__move_digest(c->engine, c->move.shard, &own, err));
    kl__move_begin_request(c->engine, c->move, &c->request);
    KL_TRY(call_source(c, "groups/digest", &c->response, &r, err));
    uint64_t source = kl_read_le64(&r);
    KL_ASSERT(own == source);
    return KL_OK;
}

static void copy_deinit(struct copy *c) {
    kl_batch_free(c->import.batch);
    kl_buf_deinit(&c->request);
    kl_buf_deinit(&c->response);
    kl_buf_deinit(&c->frozen);
    kl_buf_deinit(&c->state);
}

/* Copies the shard and commits READY. The caller calls copy_deinit, also after a failure. */
static enum kl_rc copy_shard(struct copy *c, struct kl_err *err) {
    c->import.batch = kl_batch_new(c->engine->options.store);
    kl_buf_init(&c->response, KL_PEER_BODY_MAX);
    kl_buf_init(&c->frozen, KL_PEER_BODY_MAX);

    KL_TRY(check_copy(c->engine, c, err));
    KL_TRY(copy_keys(c, err));
    KL_TRY(finish_copy(c, err));
    return verify_copy(c, err);
}

/* Copies a shard unless the copy is READY, and requests the switch or the abort. */
static enum kl_rc receive_shard(struct kl_engine *e, struct kl__move move, uint16_t source, struct kl_err *err) {
    struct copy c = {.engine = e,
        .move = move,
        .source = source,
        .import = {.check = check_copy, .ctx = &c},
        .pull.placement = {KL_PLACED_SHARD, move.shard},
        .reported_ms = kl_clock_mono_ms(),
        .frozen_ms = kl_clock_mono_ms()};

    /* READY may be from an earlier leader, or from an attempt whose request for the switch failed. That copy is still
     * complete, because the source stays frozen for as long as group 0 would accept the switch. */
    enum kl_rc rc = KL_OK;
    if (kl__move_stage(e, move.shard) != KL__MOVE_READY) {
        rc = copy_shard(&c, err);
        copy_deinit(&c);
    }
    if (rc == KL_OK) {
        return kl__move_report(e, move, KL__MOVE_SWITCH, (uint32_t)(kl_clock_mono_ms() - c.frozen_ms), err);
    }

    /* READY may have been committed despite the error, and another leader may request the switch. Group 0 accepts only
     * the first of the two requests. */
    if (rc != KL_E_CANCELLED && !e->stopping) {
        kl_log_warn("groups", "aborting the move of shard %d: %s", move.shard - KL_SHARD_USER0, err->msg);
    }
    return kl__move_report(e, move, KL__MOVE_ABORT, 0, err);
}

void *kl__mover_main(void *engine) {
    struct kl_engine *e = engine;
    struct kl_err last = {0};
    uint64_t ended_id = 0, frozen_id = 0; /* a group takes part in one move at a time */
    int64_t frozen_ms = 0;
    kl_thread_name("mover");
    for (uint64_t version = 0; !e->stopping; kl__move_wait_for_map(e, &version)) {
        for (unsigned shard = KL_SHARD_USER0; shard < e->n_shards && !e->follows; shard++) {
            const struct kl__shard_placement p = kl__shard_placement(e, (uint16_t)shard);
            const struct kl__move move = {(uint16_t)shard, p.move_id};

            /* The map still shows a move that this thread has ended, until the feed delivers the outcome. */
            if (move.id == 0 || move.id == ended_id) {
                continue;
            }

            /* The source times the freeze from when this thread first sees it. After the limit it only requests the
             * abort: it must not resume by itself, because group 0 may already have committed the switch. */
            if (move.id != frozen_id && kl__move_stage(e, move.shard) == KL__MOVE_FROZEN) {
                frozen_id = move.id;
                frozen_ms = kl_clock_mono_ms();
            }
            int64_t limit_ms = FROZEN_MS + e->sharding->layer->moves.transfer_ms;
            bool is_stuck = move.id == frozen_id && kl_clock_mono_ms() - frozen_ms >= limit_ms;

            struct kl_err err = {0};
            if (p.target == kl__own_group(e)) {
                err.rc = receive_shard(e, move, p.owner, &err);
            } else if (is_stuck) {
                err.rc = kl__move_report(e, move, KL__MOVE_ABORT, 0, &err);
            } else {
                continue;
            }

            if (err.rc == KL_OK) {
                ended_id = move.id;
            }
            if (err.rc != KL_E_CANCELLED) {
                kl__sharding_log_failure(e, "end a shard move", &err, &last);
            }
        }
    }
    return NULL;
}
