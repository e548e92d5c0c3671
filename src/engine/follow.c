/* What another server has committed, applied to this one.
 *
 * The store takes an entry (log/entry.c) as it is: nothing is parsed or evaluated. Then memory has to learn what the
 * other server's memory knows since its commit:
 *
 *   rows             cached partitions and live queries, as after a commit of this server
 *   primary keys     stamps of cached rows
 *   records          what log/kinds.def says for each kind
 *   segments         clients hear of a flush
 *   ranges           whatever is cached of a user who was erased goes
 *   files            those that segments and uploads name are fetched, in the background
 *   durable streams  their readers are woken
 *   standing queries their definitions, and when timers are due
 *   messages         the ends of topics, and who waits for them
 *
 * An entry is read twice: first for the batch and all that is no row, then for the rows, which need the tables that the
 * entry itself may bring. A change needs the row's old version, which the commit removes: it is read before. */
#include "engine/engine.h"
#include "engine/follow.h"
#include "engine/archive/archive.h"
#include "engine/ddl/upgrade.h"
#include "engine/durable/internal.h"
#include "engine/index/vector.h"
#include "engine/quota/quota.h"
#include "engine/repair.h"
#include "engine/scan/tiers.h"
#include "engine/shard/relay.h"
#include "engine/standing/standing.h"
#include "engine/users/erasure.h"
#include "engine/users/users.h"

#include <stdlib.h>

#define OLD_ROWS_NS (5 * INT64_C(1000000000)) /* how long storages may take for the archived ones of an entry */

struct follow {
    struct kl__writer *writer;
    struct kl_engine *engine;
    struct kl_entry entry;    /* being read */
    const struct kl_cat *cat; /* with what the entry changes; for the second reading */
    struct kl_batch *batch;
    int64_t last_seq;
    unsigned format;       /* that the entry gives the cluster; 0: it stays */
    bool drafting;         /* the catalog has a change under way */
    bool keys_gone;        /* some that a cache may have, nobody knows which */
    bool claims_changed;   /* or the quota, of a user whose sessions go on */
    bool admins_changed;   /* see kl__admins_changed */
    struct kl_map catalog; /* keys of its records */
    struct kl_map users;   /* whose sessions have ended */
    struct kl_map erased;  /* users of whom nothing is left */
    struct kl_map flushes; /* table u32 | user -> struct kl_flushed */
    struct kl_map topics;  /* topic u32 be | partition u16 be */
    struct kl_map streams; /* hashes of the durable ones that have changed */
    struct kl_map queries; /* keys of the definitions of standing queries */
    struct kl_map files;   /* records that name one, for repair.c */
    struct kl_map rows;    /* _seq of a row of this entry -> 1 + place in writer->changes */
    struct kl_until until; /* for reading old versions from storages; begins with the first */
};
typedef enum kl_rc visit_op(struct follow *f, const struct kl_op *op, struct kl_err *err);

/* ---- records: functions of log/kinds.def; op->value.ptr NULL: it was removed ---- */

static enum kl_rc follow_nothing(struct follow *f, const struct kl_op *op, struct kl_err *err) {
    (void)f;
    (void)op;
    (void)err;
    return KL_OK;
}

static enum kl_rc follow_catalog(struct follow *f, const struct kl_op *op, struct kl_err *err) {
    (void)err;
    kl_map_put(&f->catalog, op->key, f);
    return KL_OK;
}

/* A login changes the record too, and nothing else. */
static enum kl_rc follow_user(struct follow *f, const struct kl_op *op, struct kl_err *err) {
    struct kl_slice id = kl_slice_from(op->key, 1);
    struct kl_user old, now = {0};
    enum kl_rc rc = kl_user_get(f->engine->o.store, id, &f->writer->scratch, &old, err);
    KL_TRY(rc == KL_E_NOT_FOUND ? KL_OK : rc);
    KL_TRY(op->value.ptr != NULL ? kl_user_decode(id, op->value, &now, err) : KL_OK);
    f->admins_changed |= (rc == KL_OK && kl__is_usable_admin(&old)) != kl__is_usable_admin(&now);
    if (rc == KL_OK && (op->value.ptr == NULL || now.token_epoch != old.token_epoch)) {
        kl_map_put(&f->users, id, f);
    } else if (rc == KL_OK && (now.auth_type != old.auth_type || !kl_slice_eq(now.email, old.email) ||
                                  kl__quota_limit(f->engine, &now) != kl__quota_limit(f->engine, &old))) {
        f->claims_changed = true;
    }
    return KL_OK;
}

static enum kl_rc follow_token(struct follow *f, const struct kl_op *op, struct kl_err *err) {
    return kl_tokens_follow(f->engine->o.tokens, op->key, op->value, err);
}

static uint32_t id_in(struct kl_slice key) {
    struct kl_reader r;
    kl_reader_init(&r, kl_slice_from(key, 1));
    return kl_read_be32(&r);
}

static enum kl_rc follow_dropped(struct follow *f, const struct kl_op *op, struct kl_err *err) {
    (void)err;
    if (op->value.ptr != NULL) {
        kl__vector_drop(f->engine, id_in(op->key));
    }
    return KL_OK;
}

static enum kl_rc follow_horizon(struct follow *f, const struct kl_op *op, struct kl_err *err) {
    return op->value.ptr != NULL ? kl__gc_horizon_read(f->engine, op->key, op->value, err) : KL_OK;
}

static enum kl_rc follow_job(struct follow *f, const struct kl_op *op, struct kl_err *err) {
    return kl__job_follow(f->engine->jobs, op->key, op->value, err);
}

static enum kl_rc follow_archived(struct follow *f, const struct kl_op *op, struct kl_err *err) {
    (void)err;
    if (op->value.ptr != NULL) {
        kl__cold_note(f->engine, id_in(op->key));
    }
    return KL_OK;
}

static enum kl_rc follow_erasure(struct follow *f, const struct kl_op *op, struct kl_err *err) {
    return op->value.ptr != NULL ? kl__erasure_follow(f->engine, op->key, op->value, err) : KL_OK;
}

/* The entry has nothing else, so the store is before it as it is after it. */
static enum kl_rc follow_digest(struct follow *f, const struct kl_op *op, struct kl_err *err) {
    (void)err;
    kl__digest_mark(f->engine, op->key);
    return KL_OK;
}

static enum kl_rc follow_format(struct follow *f, const struct kl_op *op, struct kl_err *err) {
    return kl_format_decode(op->value, &f->format, err);
}

#define TOPIC_PARTITION_BYTES 6

static void note_topic(struct follow *f, struct kl_slice partition) {
    if (partition.len >= TOPIC_PARTITION_BYTES) { /* else it is all of a topic that was dropped */
        kl_map_put(&f->topics, kl_slice(partition.ptr, TOPIC_PARTITION_BYTES), f);
    }
}

static enum kl_rc follow_topic(struct follow *f, const struct kl_op *op, struct kl_err *err) {
    (void)err;
    note_topic(f, kl_slice_from(op->key, 1));
    return KL_OK;
}

static visit_op *const records[] = {
#define KL_KIND(name, number, memory) [number] = follow_##memory,
#include "log/kinds.def"
#undef KL_KIND
};

static enum kl_rc take_record(struct follow *f, const struct kl_op *op, struct kl_err *err) {
    uint8_t kind = op->key.len > 0 ? (uint8_t)op->key.ptr[0] : 0;
    if (kind >= KL_LEN(records) || records[kind] == NULL) {
        return kl_fail(err, KL_E_UNSUPPORTED, "the log has a record of kind %u, made by a newer KalamDB", kind);
    }
    return records[kind](f, op, err);
}

/* ---- flushes ---- */

static struct kl_slice flush_key(uint32_t table, struct kl_slice user, char room[sizeof(uint32_t) + KL_USER_ID_MAX]) {
    memcpy(room, &table, sizeof(table));
    if (user.len > 0) {
        memcpy(room + sizeof(table), user.ptr, user.len);
    }
    return kl_slice(room, sizeof(table) + user.len);
}

/* A segment behind the last one comes of a flush, others of a compaction. */
static enum kl_rc read_flush(struct follow *f, const struct kl_op *op, struct kl_flushed **ret, struct kl_err *err) {
    const struct kl_entry *e = &f->entry;
    struct kl_table *t = kl_cat_table_by_id(f->writer->cat, e->id);
    int64_t last = kl_key_row_seq(op->key), watermark;
    struct kl_segment s;
    *ret = NULL;
    if (t == NULL || f->engine->o.listener.flushed == NULL || kl_slice_eq(op->value, KL__NO_SEGMENT)) {
        return KL_OK;
    }
    KL_TRY(kl__watermark(&(struct kl__partition){.engine = f->engine, .table = t, .scope = e->scope}, &watermark, err));
    if (last <= watermark) {
        return KL_OK;
    }
    enum kl_rc rc = kl_segment_decode(op->value, last, &f->writer->scratch, &s);
    if (rc != KL_OK) {
        return kl_fail(err, rc, "the record of a segment of table %s is damaged", t->qualified.ptr);
    }
    struct kl_flushed *x = KL_ARENA_NEW(&f->writer->scratch, struct kl_flushed);
    if (x == NULL) {
        return kl_fail(err, KL_E_NOMEM, "out of memory");
    }
    *x = (struct kl_flushed){.table = t, .user = e->scope.user, .rows = s.rows, .last_seq = last};
    *ret = x;
    return KL_OK;
}

static enum kl_rc note_segment(struct follow *f, const struct kl_op *op, struct kl_err *err) {
    char room[sizeof(uint32_t) + KL_USER_ID_MAX];
    struct kl_flushed *flushed;
    KL_TRY(read_flush(f, op, &flushed, err));
    if (flushed != NULL) {
        kl_map_put(&f->flushes, flush_key(f->entry.id, f->entry.scope.user, room), flushed);
    }
    return KL_OK;
}

/* ---- first reading ---- */

static void note_key(struct follow *f, const struct kl_op *op) {
    struct kl_key key;
    if (op->kind == KL_OP_RANGE) {
        f->keys_gone = true;
        return;
    }
    kl_key_pk(&key, &f->entry.scope, f->entry.id, op->key);
    kl__key_changing(f->writer, kl_key_view(&key));
}

static void note_stream(struct follow *f, const struct kl_op *op) {
    if (f->entry.id == KL_STREAMS_ID && kl__durable_is_stream_key(op->key)) {
        uint64_t hash = kl__durable_hash(f->entry.scope.user, kl_slice_from(op->key, 1));
        kl_map_put(&f->streams, kl_slice(&hash, sizeof(hash)), (void *)(uintptr_t)hash);
    }
}

static enum kl_rc take_op(struct follow *f, const struct kl_op *op, struct kl_err *err) {
    bool by_seq = op->kind == KL_OP_PUT && (op->cf == KL_CF_ROW || op->cf == KL_CF_SEG);
    if (by_seq && op->key.len != sizeof(int64_t)) {
        return kl_fail(err, KL_E_CORRUPT, "the log has a row or segment of table %u without a number", f->entry.id);
    }
    KL_TRY(kl_entry_apply(&f->entry, op, f->batch, err));
    kl__repair_note(&f->files, &f->entry, op);
    if (op->cf == KL_CF_DEAD && f->entry.id == KL_QUERIES_ID) {
        kl__standing_follow(f->engine, &f->entry.scope, op, &f->queries);
    }
    switch (op->cf) {
    case KL_CF_META:
        return take_record(f, op, err);
    case KL_CF_LOG:
        note_topic(f, op->key);
        return KL_OK;
    case KL_CF_PK:
        note_key(f, op);
        return KL_OK;
    case KL_CF_ROW:
        /* A range without a table erases a user. Other ranges remove archived rows, or those of a dropped table. */
        if (op->kind == KL_OP_RANGE && f->entry.id == 0) {
            kl_map_put(&f->erased, f->entry.scope.user, f);
        }
        return KL_OK;
    case KL_CF_SEG:
        return op->kind == KL_OP_PUT ? note_segment(f, op, err) : KL_OK;
    case KL_CF_DEAD:
        note_stream(f, op);
        return KL_OK;
    default:
        return KL_OK;
    }
}

/* ---- second reading: rows ---- */

static struct kl_slice seq_key(const int64_t *seq) { return kl_slice(seq, sizeof(*seq)); }

/* This server's other entries and reads wait for the entry: a slow storage holds them up once, not for each row. */
static bool has_time(struct follow *f) {
    int64_t now_ns = kl_clock_mono_ns();
    f->until.deadline_ns = f->until.deadline_ns != 0 ? f->until.deadline_ns : now_ns + OLD_ROWS_NS;
    return now_ns < f->until.deadline_ns;
}

/* The version that c replaces: of this entry, of the store, or archived. Empty: it cannot be read, and whoever listens
 * is told so. */
static struct kl_slice find_old_row(struct follow *f, const struct kl_change *c) {
    const struct kl__partition partition = {
        .engine = f->engine, .table = c->table, .scope = f->entry.scope, .until = &f->until};
    uintptr_t own = (uintptr_t)kl_map_get(&f->rows, seq_key(&c->prev_seq));
    struct kl_slice found = KL_SLICE_NONE;
    struct kl_pinned p;
    struct kl_block *block;
    struct kl_key key;
    struct kl_err err;
    if (own > 0) {
        return f->writer->changes[own - 1].new_row;
    }
    kl_key_row(&key, &partition.scope, c->table->id, c->prev_seq);
    if (kl_store_get(f->engine->o.store, NULL, KL_CF_ROW, kl_key_view(&key), &p, &err) == KL_OK) {
        found = kl_arena_dup(&f->writer->scratch, p.value);
        kl_pinned_release(&p);
    } else if (kl__cold_any(f->engine, c->table->id) && has_time(f) &&
               kl__cold_row(&partition, c->prev_seq, &block, &found, &err) == KL_OK) {
        found = kl_arena_dup(&f->writer->scratch, found);
        kl_block_release(block);
    }
    return found;
}

static bool somebody_listens(const struct follow *f, const struct kl_change *c) {
    const struct kl_engine_listener *l = &f->engine->o.listener;
    return l->committed != NULL && (l->listens == NULL || l->listens(l->ctx, c->table->id, c->shard, c->user));
}

static enum kl_rc tell_row(struct follow *f, const struct kl_op *op, struct kl_err *err) {
    const struct kl_entry *e = &f->entry;
    struct kl_change c = {.shard = e->shard, .user = e->scope.user, .new_row = op->value};
    struct kl_row_head head;
    if (op->cf != KL_CF_ROW || op->kind != KL_OP_PUT) {
        return KL_OK;
    }
    c.table = kl_cat_table_by_id(f->cat, e->id);
    c.seq = kl_key_row_seq(op->key);
    if (kl_row_head(op->value, c.seq, &head) != KL_OK) {
        return kl_fail(err, KL_E_CORRUPT, "the log has a row of table %u that cannot be read", e->id);
    }
    if (c.table == NULL) { /* a restore that is under way: nobody can name it yet */
        return KL_OK;
    }
    c.prev_seq = head.prev_seq;
    c.op = head.tombstone ? KL_CHANGE_DELETE : head.prev_seq != 0 ? KL_CHANGE_UPDATE : KL_CHANGE_INSERT;
    struct kl_arena_mark mark = kl_arena_mark(&f->writer->scratch);
    if (somebody_listens(f, &c)) {
        c.old_row = c.prev_seq != 0 ? find_old_row(f, &c) : KL_SLICE_NONE;
        kl_map_put(&f->rows, seq_key(&c.seq), (void *)(uintptr_t)(f->writer->n_changes + 1));
    }
    enum kl_rc rc = kl__writer_change(f->writer, &c, err);
    kl_arena_rewind(&f->writer->scratch, mark);
    return rc;
}

/* ---- the whole ---- */

static enum kl_rc read_entry(struct follow *f, struct kl_slice bytes, visit_op *visit, struct kl_err *err) {
    struct kl_op op;
    enum kl_rc rc;
    KL_TRY(kl_entry_open(bytes, &f->entry, err));
    while ((rc = kl_entry_section(&f->entry, err)) == KL_OK) {
        if (f->entry.shard >= f->engine->n_shards) {
            return kl_fail(err, KL_E_CORRUPT, "the log has a commit of shard %u, and there are %u", f->entry.shard,
                f->engine->n_shards);
        }
        f->last_seq = KL_MAX(f->last_seq, f->entry.last_seq);
        while ((rc = kl_entry_op(&f->entry, &op, err)) == KL_OK) {
            KL_TRY(visit(f, &op, err));
        }
        KL_TRY(rc == KL_E_END ? KL_OK : rc);
    }
    return rc == KL_E_END ? KL_OK : rc;
}

/* Tables that were changed or dropped are told to whoever reads them, as after DDL. */
static void publish_catalog(struct follow *f, int64_t seq) {
    struct kl_engine *e = f->engine;
    kl_catalog_publish(e->o.catalog);
    f->drafting = false;
    for (struct kl_cat_diff d = {0}; kl_cat_diff(f->writer->cat, f->cat, &d);) {
        if (d.was != NULL && d.is != NULL && d.is->type == KL_TABLE_STREAM) { /* rows on their way may not fit it */
            kl__relay_again(e);
        }
    }
    kl__tables_changed(e, f->writer->cat, f->cat, seq);
    kl__writer_refresh(f->writer);
}

static void tell_flushes_and_erasures(struct follow *f) {
    const struct kl_engine_listener *l = &f->engine->o.listener;
    const struct kl_map_entry *en;
    for (size_t it = 0; (en = kl_map_next(&f->flushes, &it)) != NULL;) {
        l->flushed(l->ctx, en->value);
    }
    for (size_t it = 0; (en = kl_map_next(&f->erased, &it)) != NULL;) {
        kl__erasure_drop_caches(f->engine, kl_slice(en->key, en->key_len));
    }
    if (f->keys_gone) {
        kl__keys_forget(f->engine->key_stamps);
    }
}

static void end_sessions(struct follow *f) {
    const struct kl_engine_listener *l = &f->engine->o.listener;
    const struct kl_map_entry *en;
    if (f->claims_changed || f->users.count > 0) {
        kl_tokens_touch(f->engine->o.tokens);
    }
    for (size_t it = 0; (en = kl_map_next(&f->users, &it)) != NULL;) {
        if (l->user_changed != NULL) {
            l->user_changed(l->ctx, kl_slice(en->key, en->key_len));
        }
    }
}

static void wake_readers(struct follow *f) {
    const struct kl_map_entry *en;
    for (size_t it = 0; (en = kl_map_next(&f->streams, &it)) != NULL;) {
        kl__durable_wake(f->engine, (uintptr_t)en->value);
    }
}

static enum kl_rc read_topics(struct follow *f, struct kl_err *err) {
    const struct kl_map_entry *en;
    for (size_t it = 0; (en = kl_map_next(&f->queries, &it)) != NULL;) {
        kl__standing_reread(f->engine, kl_slice(en->key, en->key_len), NULL);
    }
    for (size_t it = 0; (en = kl_map_next(&f->topics, &it)) != NULL;) {
        struct kl_reader r;
        kl_reader_init(&r, kl_slice(en->key, en->key_len));
        uint32_t topic = kl_read_be32(&r);
        KL_TRY(kl_topic_follow(f->engine->topics, topic, kl_read_be16(&r), err));
    }
    return KL_OK;
}

/* Who asks for the catalog waits from its announcement to its publication, network threads too. So that there is room
 * for the commit is found out before, by a small one: what was applied last, as it is there already. */
static enum kl_rc wait_for_room(const struct follow *f, struct kl_err *err) {
    struct kl_engine *e = f->engine;
    if (kl_store_is_writable(e->o.store)) {
        return KL_OK;
    }
    struct kl_batch *batch = kl_batch_new(e->o.store);
    enum kl_rc rc = kl__apply_commits(e, &(struct kl_commit){KL_SHARD_META, batch, 0}, 1, err);
    kl_batch_free(batch);
    return rc;
}

static enum kl_rc commit_entry(struct follow *f, const struct kl_position *at, struct kl_err *err) {
    const struct kl_commit commit = {KL_SHARD_META, f->batch, f->last_seq};
    const int64_t seq = f->engine->shards[KL_SHARD_META].last_seq; /* of the entry before */
    KL_TRY(f->drafting ? wait_for_room(f, err) : KL_OK);
    f->engine->applied = *at;
    if (f->drafting) { /* rows of the new definitions may come with them */
        kl_catalog_announce(f->engine->o.catalog);
    }
    KL_TRY(kl__apply_commits(f->engine, &commit, 1, err));
    for (unsigned i = 0; i < f->engine->n_shards; i++) {
        f->engine->shards[i].last_seq = KL_MAX(f->engine->shards[i].last_seq, f->last_seq);
    }
    kl_snowflake_observe(f->engine->o.ids, f->last_seq);
    if (f->drafting) {
        publish_catalog(f, seq);
    }
    tell_flushes_and_erasures(f);
    return KL_OK;
}

/* The records of the catalog become a draft of it, for the rows that come with them. */
static enum kl_rc read_rows(struct follow *f, struct kl_slice bytes, struct kl_err *err) {
    struct kl_catalog *c = f->engine->o.catalog;
    f->cat = f->writer->cat;
    if (f->catalog.count > 0) {
        KL_TRY(kl_catalog_begin(c, f->batch, err));
        f->drafting = true;
        enum kl_rc rc = kl_cat_reload(c, &f->catalog, err);
        f->cat = kl_catalog_draft(c);
        KL_TRY(rc);
    }
    return read_entry(f, bytes, tell_row, err);
}

static enum kl_rc apply_entry(
    struct follow *f, struct kl_slice bytes, const struct kl_position *at, struct kl_err *err) {
    struct kl__writer *w = f->writer;
    struct kl__partition_cache *cache = f->engine->partition_cache;
    KL_TRY(read_entry(f, bytes, take_op, err));
    KL_TRY(read_rows(f, bytes, err));
    struct kl__cache_commit cached = {.changes = w->changes, .n = w->n_changes};
    kl__cache_commit_begin(cache, &cached);
    enum kl_rc rc = commit_entry(f, at, err);
    kl__cache_commit_end(cache, &cached, rc == KL_OK);
    KL_TRY(rc);
    kl__format_adopt(f->engine, f->format);
    kl__repair_want(f->engine->repair, &f->files);
    if (f->admins_changed) {
        kl__admins_changed(f->engine);
    }
    end_sessions(f);
    wake_readers(f);
    return read_topics(f, err);
}

enum kl_rc kl__follow(struct kl__writer *w, struct kl_slice entry, const struct kl_position *at, struct kl_err *err) {
    struct follow f = {.writer = w, .engine = w->engine, .batch = w->engine->shards[KL_SHARD_META].batch};
    struct kl_map *const maps[] = {
        &f.catalog, &f.users, &f.erased, &f.flushes, &f.topics, &f.streams, &f.queries, &f.files, &f.rows};
    KL_ASSERT(w->engine->n_writers == 1 && w->n_changes == 0 && kl_batch_count(f.batch) == 0);
    enum kl_rc rc = apply_entry(&f, entry, at, err);
    if (f.drafting) {
        kl_catalog_abort(w->engine->o.catalog);
    }
    w->n_changes = rc == KL_OK ? w->n_changes : 0;
    kl__writer_end_batch(w);
    kl_batch_clear(f.batch);
    kl_arena_reset(&w->scratch);
    for (size_t i = 0; i < KL_LEN(maps); i++) {
        kl_map_deinit(maps[i]);
    }
    return rc;
}

/* ---- from outside ---- */

struct given {
    struct kl_shard_call call;
    struct kl_slice entry;
    const struct kl_position *at;
    struct kl__wait wait;
    enum kl_rc rc;
    struct kl_err *err;
};

static void run_given(struct kl_shard_call *call) {
    struct given *g = KL_CONTAINER_OF(call, struct given, call);
    g->rc = kl__follow(kl__writer_current(), g->entry, g->at, g->err);
    kl__wait_done(&g->wait);
}

enum kl_rc kl_engine_follow(
    struct kl_engine *e, struct kl_slice entry, const struct kl_position *at, struct kl_err *err) {
    struct given g = {.call = {.shard = KL_SHARD_META, .run = run_given}, .entry = entry, .at = at, .err = err};
    KL_ASSERT(e->follows);
    kl__wait_init(&g.wait);
    kl_engine_call_always(e, &g.call);
    kl__wait_for(&g.wait);
    kl__wait_deinit(&g.wait);
    return g.rc;
}
