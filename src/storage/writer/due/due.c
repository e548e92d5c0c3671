/* Encodes, writes and lists the keys of the due list; see due.h. */
#include "base/format.h"
#include "storage/writer/due/internal.h"
#include "storage/writer/erased.h"
#include "storage/writer/module.h"
#include "storage/writer/scrubs.h"
#include "storage/writer/shard_map.h"

#include <stdlib.h>

#define PREFIX_BYTES 3 /* length of a key up to and including the shard */
#define RECENT_SLOTS 4096

static const int64_t lane_bits[KL__DUE_LANES] = {
    [KL__DUE_SLOW] = INT64_C(1) << 62, [KL__DUE_RETENTION] = INT64_C(1) << 61};

struct kl__due_recent {
    uint64_t hash;
    int64_t at_s;
};

void kl__due_init(struct kl_engine *e) {
    e->background.due = kl_xcalloc(1, sizeof(*e->background.due));
    for (int kind = 1; kind < KL__DUE_KINDS; kind++) {
        KL__EACH_MODULE (m, e, due[kind]) {
            KL_ASSERT(e->background.due->tasks[kind] == NULL);
            e->background.due->tasks[kind] = m->due[kind];
        }
        KL_ASSERT(e->background.due->tasks[kind] != NULL);
    }
    e->background.due->shards = kl_xcalloc(KL_SHARD_USER0 + e->user_shards, sizeof(*e->background.due->shards));
    for (enum kl__due_lane lane = 0; lane < KL__DUE_LANES; lane++) {
        pthread_mutex_init(&e->background.due->lanes[lane].lock, NULL);
    }
}

void kl__due_free(struct kl_engine *e) {
    for (unsigned i = 0; i < e->n_shards; i++) {
        free(e->background.due->shards[i].recent);
    }
    for (enum kl__due_lane lane = 0; lane < KL__DUE_LANES; lane++) {
        for (unsigned i = 0; i < e->n_shards; i++) {
            kl_buf_deinit(&e->background.due->shards[i].lanes[lane].cursor);
        }
        pthread_mutex_destroy(&e->background.due->lanes[lane].lock);
    }
    free(e->background.due->shards);
    free(e->background.due);
}

/* ---- keys ---- */

unsigned kl__due_n_kinds(void) { return KL_WRITES(KL_FORMAT_0_4) ? KL__DUE_KINDS : KL__DUE_SCRUB; }

struct kl_slice kl__due_bound(uint16_t shard, enum kl__due_lane lane, int64_t at_s, struct kl_key *out) {
    const char prefix[PREFIX_BYTES] = {KL_META_DUE, (char)(shard >> 8), (char)shard};
    out->len = 0;
    kl_key_append(out, kl_slice(prefix, sizeof(prefix)));
    kl_key_append_be64(out, (uint64_t)(at_s | lane_bits[lane]));
    return kl_key_view(out);
}

struct kl_slice kl__due_encode(const struct kl__due_key *key, struct kl_key *out) {
    kl__due_bound(key->shard, kl__due_lane_of(key->kind), key->at_s, out);
    kl_key_append(out, kl_slice(&key->kind, 1));
    kl_key_append_be32(out, key->id);
    kl_key_append(out, key->subject);
    return kl_key_view(out);
}

bool kl__due_decode(struct kl_slice bytes, struct kl__due_key *ret) {
    struct kl_reader r;
    kl_reader_init(&r, kl_slice_from(bytes, PREFIX_BYTES - 2));
    ret->shard = kl_read_be16(&r);
    ret->at_s = (int64_t)kl_read_be64(&r) & ~(lane_bits[KL__DUE_SLOW] | lane_bits[KL__DUE_RETENTION]);
    ret->kind = kl_read_u8(&r);
    ret->id = kl_read_be32(&r);
    ret->subject = kl_slice(r.ptr, (size_t)(r.end - r.ptr));
    size_t longest = ret->shard == KL_SHARD_META ? KL__DUE_SUBJECT_MAX : KL_USER_ID_MAX;
    return !r.failed && ret->kind > 0 && ret->kind < KL__DUE_KINDS && ret->subject.len <= longest;
}

struct kl_iter *kl__due_iter(struct kl_engine *e, uint16_t shard) {
    struct kl_key first;
    kl__due_encode(&(struct kl__due_key){.shard = shard}, &first);
    return kl_iter_new(
        e->options.store, &(struct kl_iter_options){.cf = KL_CF_META, .prefix = {first.data, PREFIX_BYTES}});
}

struct kl_scope kl__due_scope(const struct kl__due_key *key) {
    bool is_shared = key->shard == KL_SHARD_SHARED && key->subject.len == 0;
    return (struct kl_scope){key->shard, is_shared ? KL_SCOPE_SHARED : KL_SCOPE_USER, key->subject};
}

struct kl_slice kl__due_user(const struct kl__due_key *key) {
    return kl_slice(key->subject.ptr, key->subject.len > 0 ? strnlen(key->subject.ptr, key->subject.len) : 0);
}

uint64_t kl__due_hash(const struct kl__due_key *key) {
    const uint64_t parts[] = {kl_slice_hash(key->subject), (uint64_t)key->id << 8 | key->kind};
    return kl_slice_hash(kl_slice(parts, sizeof(parts)));
}

/* ---- writing keys ---- */

void kl__due_derive(struct kl__due_deriver *d, enum kl_cf cf, struct kl_slice key, struct kl_slice value) {
    struct kl__due_record *r = &d->record;
    struct kl_scope scope = {.shard = KL_SHARD_META, .user = KL_S("")};
    if (cf == KL_CF_PK || cf == KL_CF_LOG || key.len == 0) {
        return;
    }
    if (cf == KL_CF_META) {
        r->id = (uint8_t)key.ptr[0];
        r->rest = kl_slice_from(key, 1);
    } else if (kl_key_parse(key, &scope, &r->id, &r->rest) != KL_OK ||
               (scope.shard == KL_SHARD_META && r->id != KL_IDEMPOTENCY_ID) || scope.shard >= r->engine->n_shards) {
        return;
    }
    r->cf = cf;
    r->key = key;
    r->value = value;
    const struct kl_slice partition = kl_slice_head(key, key.len - r->rest.len);
    r->is_first_row = cf == KL_CF_ROW && !kl_slice_eq(partition, kl_key_view(&d->partition));
    if (r->is_first_row) {
        d->partition.len = 0;
        kl_key_append(&d->partition, partition);
    }

    for (unsigned kind = 1, n_kinds = kl__due_n_kinds(); kind < n_kinds; kind++) {
        const struct kl__due_task *task = r->engine->background.due->tasks[kind];
        if (task->cf != cf && !(task->more_cfs & 1u << cf)) {
            continue;
        }
        struct kl__due_key due = {scope.shard, 0, (uint8_t)kind, task->needs_table ? r->id : 0, scope.user};
        task->schedule(r, &due);
        if (due.at_s > 0 && due.subject.len <= KL__DUE_SUBJECT_MAX) {
            d->emit(d, &due);
        }
    }
}

static int64_t claimed_s(const struct kl_engine *e, const struct kl__due_key *key) {
    return e->background.due->shards[key->shard].lanes[kl__due_lane_of(key->kind)].claimed_s;
}

/* Moves a new key after the keys that its lane has claimed. Returns false if its user is being erased, or if the format
 * in use lacks its kind. */
static bool admit_key(struct kl_engine *e, struct kl__due_key *key) {
    const int64_t unclaimed_s = claimed_s(e, key) + 1;
    key->at_s = KL_MAX(key->at_s, unclaimed_s);
    return key->kind < kl__due_n_kinds() && !kl__is_erased(e, kl__due_user(key)) && !kl_fault("due.omit");
}

/* Encodes an admitted key. In the retention lane, a key that admit_key has moved waits instead. */
static struct kl_slice encode_admitted(const struct kl__due_key *key, struct kl__due_key admitted, struct kl_key *out) {
    if (kl__due_lane_of(key->kind) == KL__DUE_RETENTION && admitted.at_s != key->at_s) {
        admitted.at_s = KL__DUE_WAITING;
    }
    return kl__due_encode(&admitted, out);
}

void kl__due_put(struct kl_engine *e, const struct kl__due_key *key) {
    struct kl__due_key admitted = *key;
    struct kl_key bytes;
    if (admit_key(e, &admitted)) {
        kl_batch_put(e->shards[key->shard].batch, KL_CF_META, encode_admitted(key, admitted, &bytes), KL_SLICE_NONE);
    }
}

void kl__due_put_partition(
    struct kl_engine *e, const struct kl_scope *scope, const struct kl_table *t, bool removes_versions) {
    int64_t now_ms = kl_clock_wall_ms();
    int64_t soon_s = kl__due_round(now_ms, 1), expiry_s = kl__tombstone_expiry_s(t, now_ms);
    kl__due_put(e, &(struct kl__due_key){scope->shard, soon_s, KL__DUE_FLUSH, t->id, scope->user});
    kl__due_put(e, &(struct kl__due_key){scope->shard, soon_s, KL__DUE_HISTORY, 0, scope->user});
    kl__due_put(e, &(struct kl__due_key){scope->shard, soon_s, KL__DUE_FILES, t->id, scope->user});
    kl__due_put(e, &(struct kl__due_key){scope->shard, expiry_s, KL__DUE_TOMBSTONES, t->id, scope->user});
    if (t->options.retain.seconds > 0) {
        kl__due_put(e, &(struct kl__due_key){scope->shard, KL__DUE_WAITING, KL__DUE_OLD_ROWS, t->id, scope->user});
    }
    if (removes_versions) {
        const int64_t check_s = soon_s + kl__purge_step_s(t), removed_s = now_ms / 1000;
        const int64_t prune_s = kl__purge_cycle_s(t, kl__value_expiry_s(t, removed_s));
        const struct kl__due_key scrub =
            kl__scrub_due_key(scope->shard, kl__scrub_time_s(t, kl__value_expiry_s(t, removed_s)));
        kl__due_put(e, &(struct kl__due_key){scope->shard, check_s, KL__DUE_SEGMENTS, t->id, scope->user});
        kl__due_put(e, &(struct kl__due_key){scope->shard, prune_s, KL__DUE_POSTINGS, t->id, scope->user});
        kl__due_put(e, &scrub);
    }
}

/* Collects a key for the commit, unless the same work has a key that is due no later and has not been claimed. */
static void collect_key(struct kl__due_deriver *d, const struct kl__due_key *key) {
    struct kl__due_shard *shard = &d->record.engine->background.due->shards[key->shard];
    struct kl__due_key admitted = *key;
    struct kl_key bytes;
    if (!admit_key(d->record.engine, &admitted)) {
        return;
    }
    if (shard->recent == NULL) {
        shard->recent = kl_xcalloc(RECENT_SLOTS, sizeof(*shard->recent));
    }
    uint64_t hash = kl__due_hash(key);
    struct kl__due_recent *slot = &shard->recent[hash % RECENT_SLOTS];
    if (slot->hash != hash || slot->at_s > admitted.at_s || slot->at_s <= claimed_s(d->record.engine, key)) {
        *slot = (struct kl__due_recent){hash, admitted.at_s};
        kl_buf_lstr(&d->keys, encode_admitted(key, admitted, &bytes));
    }
}

void kl__due_before_commit(struct kl_engine *e, const struct kl_commit *commits, size_t n) {
    const int64_t now_s = kl_clock_wall_ms() / 1000;
    struct kl__due_deriver d = {.record = {.engine = e, .now_s = now_s, .not_before_s = now_s}, .emit = collect_key};
    for (const struct kl_commit *c = commits; c < commits + n; c++) {
        struct kl__due_shard *shard = &e->background.due->shards[c->shard];
        d.record.cat = e->writers[c->shard % e->n_writers].cat; /* that writer is this thread, or is paused */
        if (shard->is_recent_stale || shard->first_id != e->first_id ||
            kl__shard_arrived_since(e, c->shard, shard->recent_ns)) {
            shard->recent_ns = kl_clock_mono_ns();
            free(shard->recent);
            shard->recent = NULL;
            shard->first_id = e->first_id;
            shard->is_recent_stale = false;
        }

        for (size_t i = 0, n_ops = kl_batch_count(c->batch); i < n_ops; i++) {
            struct kl_op op;
            struct kl_reader r;
            kl_batch_op(c->batch, i, &op);

            /* The keys are collected first, because adding one to the batch invalidates `op`. */
            if (op.kind == KL_OP_PUT && (op.cf != KL_CF_META || c->shard == KL_SHARD_META)) {
                kl__due_derive(&d, op.cf, op.key, op.value);
            } else if (op.kind != KL_OP_PUT && kl__removes_retained_copy(&op)) {
                const struct kl__due_key scrub =
                    kl__scrub_due_key(c->shard, kl__scrub_time_of_op(d.record.cat, &op, now_s));
                collect_key(&d, &scrub);
            }
            KL_ASSERT(!d.keys.failed);
            for (kl_reader_init(&r, kl_buf_view(&d.keys)); r.ptr != r.end;) {
                kl_batch_put(c->batch, KL_CF_META, kl_read_lstr(&r), KL_SLICE_NONE);
            }
            kl_buf_clear(&d.keys);
        }
    }
    kl_buf_deinit(&d.keys);
}

void kl__due_after_commit(struct kl_engine *e, const struct kl_commit *commits, size_t n, bool committed) {
    for (size_t i = 0; i < n; i++) {
        struct kl__due_shard *shard = &e->background.due->shards[commits[i].shard];
        shard->is_recent_stale |= !committed;
        for (enum kl__due_lane lane = 0; lane < KL__DUE_LANES; lane++) {
            atomic_store_explicit(&shard->lanes[lane].has_changed, true, memory_order_release);
        }
    }
}
