/* In the following format, `s` is a length-prefixed string, and each list ends with a zero byte.
 *
 *     transaction   feed position u64 | s id | session | flags u8 | start time i64 | tables | keys | topic operations |
 *                   s notifications | savepoints | modes | s settings
 *     table         1 | id u32 | schema version u32 | is read u8 | is read by a policy u8 | newest _seq i64 |
 *                   GC horizon i64
 *     key           1 | column family u8 | s key | exists u8 | s value
 *     operation     1 | topic u32 | kind u8 | partition u32 | offset u64 | consumer u64 | exclusive u8 | has key u8 |
 *                   s key | s value | s user | s consumer group
 *     savepoint     1 | s name | mark of the settings varint | number of topic operations u64 |
 *                   bytes of notifications u64 | modes
 *     mode          1 | deferred u8 | s namespace | s constraint, or empty for all */
#include "txn/transfer.h"

#include "sql/settings/session_codec.h"
#include "storage/rpc/peer_requests.h"
#include "storage/rpc/routing.h"
#include "topic_log/topic_log.h"
#include "txn/internal.h"
#include "txn/validate.h"

#define CLOCK_SKEW_MS 60000

enum { READ_ONLY = 1, READ_COMMITTED = 2, WRITES = 4, READS_ALL_USERS = 8 };

bool kl__open_can_transfer(const struct kl__open_txn *t) {
    const struct kl__workspace *ws = t->ws;
    if (t->state != KL__OPEN || ws == NULL || t->locker.n_locks > 0 || t->is_pinned) {
        return false;
    }
    const struct kl__footprint *f = &ws->footprint;
    return f->user_table == 0 && f->shared_table == 0 && !f->has_ddl && !kl__workspace_has_ddl(ws) &&
           ws->writer.n_changes == 0 && ws->writer.counters.n == 0 && !ws->reads_all_users;
}

void kl__open_mark(struct kl__open_txn *t) {
    t->mark = (struct kl__open_mark){.is_valid = kl__open_can_transfer(t)};
    if (t->mark.is_valid) {
        const struct kl__writer *w = &t->ws->writer;
        t->mark.writes = t->ws->footprint.writes;
        t->mark.reads_all_users = t->ws->footprint.reads_all_users;
        t->mark.n_topic_ops = kl_publisher_count(w->publisher);
        t->mark.notification_bytes = w->notifications.len;
        t->mark.modes = w->deferred.modes;
        t->mark.savepoints = t->savepoints;
    }
}

/* ---- encoding ---- */

/* Appends the reads of SHARED tables. Reads of other tables belong to the failed statement, which runs again. */
static void put_reads(const struct kl__open_txn *t, struct kl_buf *out) {
    for (const struct kl__txn_partition *p = t->ws->partitions; p != NULL && !t->read_committed; p = p->next) {
        if (p->scope.shard == KL_SHARD_SHARED) {
            kl_buf_u8(out, 1);
            kl_buf_le32(out, p->table->id);
            kl_buf_le32(out, p->table->version);
            kl_buf_u8(out, p->read || p->ranges != NULL);
            kl_buf_u8(out, p->is_read_by_policy || p->policy_reads != NULL);
            kl_buf_le64(out, (uint64_t)p->seen);
            kl_buf_le64(out, (uint64_t)p->horizon);
        }
    }
    kl_buf_u8(out, 0);

    for (const struct kl__key_read *k = t->ws->writer.read_set; k != NULL && !t->read_committed; k = k->next) {
        if (k->shard == KL_SHARD_SHARED) {
            kl_buf_u8(out, 1);
            kl_buf_u8(out, (uint8_t)k->cf);
            kl_buf_lstr(out, k->key);
            kl_buf_u8(out, k->value.ptr != NULL);
            kl_buf_lstr(out, k->value);
        }
    }
    kl_buf_u8(out, 0);
}

/* Appends the topic operations from before the mark. */
static void put_topic_ops(const struct kl__open_txn *t, struct kl_buf *out) {
    for (size_t i = 0; i < t->mark.n_topic_ops; i++) {
        const struct kl_topic_op *op = kl_publisher_op(t->ws->writer.publisher, i);
        kl_buf_u8(out, 1);
        kl_buf_le32(out, op->topic->id);
        kl_buf_u8(out, (uint8_t)op->kind);
        kl_buf_le32(out, op->partition);
        kl_buf_le64(out, op->offset);
        kl_buf_le64(out, op->consumer);
        kl_buf_u8(out, op->exclusive);
        kl_buf_u8(out, op->key.ptr != NULL);
        kl_buf_lstr(out, op->key);
        kl_buf_lstr(out, op->value);
        kl_buf_lstr(out, op->user);
        kl_buf_lstr(out, op->group);
    }
    kl_buf_u8(out, 0);
}

static void put_modes(const struct kl__key_mode *m, struct kl_buf *out) {
    for (; m != NULL && !out->failed; m = m->next) {
        kl_buf_u8(out, 1);
        kl_buf_u8(out, m->deferred);
        kl_buf_lstr(out, kl_slice_str(m->key.ns));
        kl_buf_lstr(out, kl_slice_str(m->key.name));
    }
    kl_buf_u8(out, 0);
}

/* Appends the savepoints up to `s`, oldest first. KL__SAVEPOINTS_MAX limits the recursion. */
static void put_savepoints(const struct kl__open_savepoint *s, struct kl_buf *out) {
    if (s == NULL) {
        return;
    }
    put_savepoints(s->below, out);
    kl_buf_u8(out, 1);
    kl_buf_lstr(out, kl_slice_str(s->name));
    kl_buf_varint(out, s->settings_mark);
    kl_buf_le64(out, s->at.n_topic_ops);
    kl_buf_le64(out, s->at.notification_bytes);
    put_modes(s->at.deferred.modes, out);
}

/* Appends the whole request. */
static void put_transaction(const struct kl__open_txn *t, const struct kl_session *session, struct kl_buf *out) {
    /* Without tables or topics, the transfer also works while a group is cut off from group 0. */
    bool uses_global_data = (t->ws->partitions != NULL && !t->read_committed) || t->mark.n_topic_ops > 0;
    kl_buf_le64(out, uses_global_data ? t->engine->sharding->feed_position : 0);
    kl_buf_lstr(out, kl_slice_str(t->id));
    kl_session_encode(session, out);
    kl_buf_u8(out, (uint8_t)(t->read_only * READ_ONLY | t->read_committed * READ_COMMITTED | t->mark.writes * WRITES |
                             t->mark.reads_all_users * READS_ALL_USERS));
    kl_buf_le64(out, (uint64_t)t->started_us);

    put_reads(t, out);
    put_topic_ops(t, out);
    kl_buf_lstr(out, kl_slice_head(kl_buf_view(&t->ws->writer.notifications), t->mark.notification_bytes));
    put_savepoints(t->mark.savepoints, out);
    kl_buf_u8(out, 0);
    put_modes(t->mark.modes, out);
    kl_buf_lstr(out, kl_buf_view(&t->settings));
    out->failed |= t->settings.failed;
}

/* ---- decoding ---- */

static enum kl_rc fail_changed(struct kl_err *err) {
    return kl_fail(err, KL_E_CONFLICT, "another transaction has changed data that this transaction depends on");
}

/* Opens the tables at the workspace's snapshot. A _seq of a SHARED table is the same in every group. */
static enum kl_rc read_tables(const struct kl__open_txn *t, struct kl_reader *in, struct kl_err *err) {
    struct kl__workspace *ws = t->ws;
    const int64_t first_seq = kl_snowflake_floor(t->started_us / 1000 - CLOCK_SKEW_MS);
    while (kl_read_u8(in) != 0) {
        uint32_t id = kl_read_le32(in), version = kl_read_le32(in);
        bool is_read = kl_read_u8(in) != 0, is_read_by_policy = kl_read_u8(in) != 0;
        int64_t seen = (int64_t)kl_read_le64(in), horizon = (int64_t)kl_read_le64(in);
        struct kl_table *table = kl_cat_table_by_id(ws->cat, id);
        if (table == NULL || table->type != KL_TABLE_SHARED || table->version != version) {
            return fail_changed(err);
        }

        KL_TRY(kl__workspace_open(ws, table, KL_SLICE_NONE, err));
        struct kl__txn_partition *p = kl__txn_partition_of(ws, &(struct kl_change){.table = table}, NULL);
        p->read = is_read;
        p->is_read_by_policy = is_read_by_policy;
        /* A purged tombstone can hide a deletion, but only one from after the transaction began. */
        bool may_be_purged = p->horizon != horizon && p->horizon > first_seq;
        if (kl__txn_depends_on(p) && (p->seen != seen || may_be_purged)) {
            return fail_changed(err);
        }
    }
    kl__workspace_note_used(ws);
    return KL_OK;
}

/* Adds the keys to the read set. Fails if one has another value at the workspace's snapshot. */
static enum kl_rc read_keys(struct kl__workspace *ws, struct kl_reader *in, struct kl_err *err) {
    while (kl_read_u8(in) != 0) {
        const uint8_t cf = kl_read_u8(in);
        const struct kl_slice key = kl_read_lstr(in);
        bool existed = kl_read_u8(in) != 0;
        const struct kl_slice value = kl_read_lstr(in);
        in->failed |= cf >= KL_CF_COUNT;
        KL_TRY(kl__check_read(in, err));

        struct kl_pinned stored = {0};
        enum kl_rc rc = kl_kv_get(ws->engine->options.store, ws->snap, cf, key, &stored, err);
        KL_TRY(kl_ignore_missing(rc));
        bool is_same = rc == KL_OK ? existed && kl_slice_eq(stored.value, value) : !existed;
        kl_pinned_release(&stored);
        if (!is_same) {
            return fail_changed(err);
        }
        KL_TRY(kl__writer_add_read(
            &ws->writer, kl__txn_open_shard(ws, KL_SHARD_SHARED), cf, key, existed ? value : KL_SLICE_NONE, err));
    }
    return KL_OK;
}

/* Queues the topic operations, which the sender has validated. Fails if a topic has been dropped. */
static enum kl_rc read_topic_ops(struct kl__workspace *ws, struct kl_reader *in, struct kl_err *err) {
    while (kl_read_u8(in) != 0) {
        struct kl_topic_op op = {.topic = kl_cat_topic_by_id(ws->cat, kl_read_le32(in))};
        op.kind = kl_read_u8(in);
        op.partition = kl_read_le32(in);
        op.offset = kl_read_le64(in);
        op.consumer = kl_read_le64(in);
        op.exclusive = kl_read_u8(in) != 0;
        bool has_key = kl_read_u8(in) != 0;
        const struct kl_slice key = kl_read_lstr(in);
        op.key = has_key ? key : KL_SLICE_NONE;
        op.value = kl_read_lstr(in);
        op.user = kl_read_lstr(in);
        op.group = kl_read_lstr(in);
        in->failed |= op.kind > KL_TOPIC_ACK_UPTO;
        KL_TRY(kl__check_read(in, err));
        KL_TRY(op.topic != NULL ? kl_publisher_add(ws->writer.publisher, &op, err) : fail_changed(err));
    }
    return KL_OK;
}

/* Reads a list of constraint modes into the arena, in the same order. */
static enum kl_rc read_modes(
    struct kl_arena *arena, struct kl_reader *in, const struct kl__key_mode **ret, struct kl_err *err) {
    for (*ret = NULL; kl_read_u8(in) != 0;) {
        struct kl__key_mode *m = KL_ARENA_NEW(arena, struct kl__key_mode);
        bool is_deferred = kl_read_u8(in) != 0;
        const struct kl_slice ns = kl_arena_dup(arena, kl_read_lstr(in)), name = kl_arena_dup(arena, kl_read_lstr(in));
        KL_TRY_ALLOC(m != NULL && ns.ptr != NULL && name.ptr != NULL, err);
        m->deferred = is_deferred;
        m->key = name.len > 0 ? (struct kl_qualified){ns.ptr, name.ptr} : (struct kl_qualified){0};
        *ret = m;
        ret = &m->next;
    }
    return KL_OK;
}

static enum kl_rc read_savepoints(struct kl__open_txn *t, struct kl_reader *in, struct kl_err *err) {
    while (kl_read_u8(in) != 0) {
        KL_TRY(kl__open_savepoint(t, kl_read_lstr(in), err));
        t->savepoints->settings_mark = (size_t)kl_read_varint(in);
        struct kl__savepoint *at = &t->savepoints->at;
        uint64_t n_topic_ops = kl_read_le64(in), notification_bytes = kl_read_le64(in);
        in->failed |= n_topic_ops > at->n_topic_ops || notification_bytes > at->notification_bytes;
        KL_TRY(kl__check_read(in, err));
        at->n_topic_ops = n_topic_ops;
        at->notification_bytes = notification_bytes;
        KL_TRY(read_modes(&t->ws->writer.drain, in, &at->deferred.modes, err));
    }
    return KL_OK;
}

/* Restores the state of a transaction that has just been opened. */
static enum kl_rc read_state(struct kl__open_txn *t, struct kl_reader *in, struct kl_err *err) {
    struct kl__workspace *ws = t->ws;
    unsigned flags = kl_read_u8(in);
    t->read_only = flags & READ_ONLY;
    t->read_committed = flags & READ_COMMITTED;
    ws->footprint.writes = flags & WRITES;
    ws->footprint.reads_all_users = flags & READS_ALL_USERS;
    t->started_us = (int64_t)kl_read_le64(in);

    KL_TRY(kl__workspace_begin(ws, err));
    KL_TRY(read_tables(t, in, err));
    KL_TRY(read_keys(ws, in, err));
    KL_TRY(read_topic_ops(ws, in, err));
    kl__workspace_pause(ws);

    kl_buf_slice(&ws->writer.notifications, kl_read_lstr(in));
    KL_TRY(read_savepoints(t, in, err));
    KL_TRY(read_modes(&ws->writer.drain, in, &ws->writer.deferred.modes, err));
    kl_buf_slice(&t->settings, kl_read_lstr(in));
    in->failed |= ws->writer.notifications.failed;
    KL_TRY(kl__check_read(in, err));
    return kl__open_charge(t, err);
}

/* Handles the request "transaction" on the leader. */
static enum kl_rc serve_transfer(
    void *ctx, uint16_t from, const char *rest, struct kl_slice request, struct kl_buf *response, struct kl_err *err) {
    struct kl_engine *e = ctx;
    struct kl_reader in;
    kl_reader_init(&in, request);
    uint64_t position = kl_read_le64(&in);
    const struct kl_slice id = kl_read_lstr(&in);
    kl_auto_session caller = {0};
    kl_session_decode(&in, &caller);
    KL_TRY(kl__check_read(&in, err));
    KL_TRY(kl__wait_until_current(e, true, err));
    KL_TRY(kl__wait_for_feed(e, position, err));

    struct kl__open_txn *t;
    enum kl_rc rc = kl__open_adopt(e, &caller.session, id, &t, err);
    if (rc != KL_OK) {
        return rc == KL_E_EXISTS ? KL_OK : rc; /* the request was sent twice */
    }
    rc = read_state(t, &in, err);
    if (rc == KL_OK) {
        kl__open_detach(t);
    } else {
        kl__open_end(t);
    }
    return rc;
}

const struct kl_peer_source kl__transfer_service = {.kind = "transaction", .handle = serve_transfer};

enum kl_rc kl__open_transfer(
    struct kl__open_txn *t, const struct kl_session *session, uint16_t group, struct kl_err *err) {
    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf body = {.limit = KL_PEER_BODY_MAX}, response = {0};
    struct kl_engine *e = t->engine;
    KL_ASSERT(t->mark.is_valid && t->ws != NULL);
    put_transaction(t, session, &body);

    /* If the outcome is unknown, only the other copy may ever commit. */
    kl__open_drop_changes(t);
    if (body.failed) {
        return kl_fail(err, KL_E_CONFLICT, "the transaction is too large to be transferred");
    }
    t->is_leaving = true;
    const struct kl__group_request q = {.group = group, .name = "transaction/", .body = kl_buf_view(&body)};
    enum kl_rc rc = group == kl__own_group(e) ? serve_transfer(e, 0, "", q.body, &response, err)
                                              : kl__request_from_group(e, &q, &response, err);
    if (rc != KL_OK) {
        t->is_leaving = false;
        return rc;
    }
    kl__open_end_transferred(t, group);
    return KL_OK;
}
