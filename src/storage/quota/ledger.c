/* Stores ledgers in the dead column family.
 *
 *   user's scope | KL_USAGE_ID u32 | 'u'                                         for USER tables
 *   shared scope | KL_USAGE_ID u32 | first 16 bytes of SHA-256 of the user id    for SHARED tables
 *
 *   u8 version 1 | v measured_for | entries: v table | u8 kind | v first_s | v last_s | v amount      v: varint
 *
 *
 * For usage that expires, all additions within a quarter of its lifetime share one entry. A table therefore has at most
 * six entries of each kind, and bytes are charged for at most a quarter longer than the data is retained. */
#include "storage/quota/ledger.h"
#include "crypto/sha256.h"
#include "kv/key.h"
#include "storage/history/history.h"
#include "storage/scan/user_records.h"

#include <stdlib.h>

#define VERSION 1
#define DIGEST_BYTES 16
#define ROW_OVERHEAD 64   /* bytes charged for a row's header, key and primary key entry */
#define FILE_OVERHEAD 512 /* bytes charged for a file's metadata records */
#define FOREVER 0
#define EXPIRED (-1)
#define RECOUNT_INTERVAL_S 600

int64_t kl__row_cost(struct kl_slice row) {
    struct kl_row_head head;
    struct kl_slice body;
    if (row.len == 0) {
        return 0;
    }
    /* The row header is not charged, because its length changes when a transaction's rows get their final sequence
     * numbers. */
    return ROW_OVERHEAD + (int64_t)(kl_row_split(row, INT64_MAX, &head, &body) == KL_OK ? body.len : row.len);
}

int64_t kl__file_cost(const struct kl_file_column_record *f) { return FILE_OVERHEAD + (int64_t)f->size; }

void kl__ledger_init(
    struct kl__ledger *l, struct kl_engine *e, const struct kl_cat *cat, struct kl_slice user, bool is_shared) {
    *l = (struct kl__ledger){
        .engine = e, .cat = cat, .now_s = kl_clock_wall_us() / KL_US_PER_SEC, .user = user, .is_shared = is_shared};
}

void kl__ledger_deinit(struct kl__ledger *l) { free(l->entries); }

/* ---- requests for a new measurement ---- */

static struct kl__recount *recount_slot(const struct kl__ledger *l) {
    return &l->engine->quotas->recounts[kl_slice_hash(l->user) % KL__RECOUNT_SLOTS];
}

bool kl__ledger_is_incomplete(const struct kl__ledger *l, uint64_t limit) {
    return l->measured_for != limit || recount_slot(l)->user_hash == kl_slice_hash(l->user);
}

bool kl__ledger_lacks_table(const struct kl__ledger *l, const struct kl_table *t) {
    const struct kl_table_quotas *q = &t->options.quotas;
    return q->bytes > 0 && (kl__ledger_get(l, t->id, KL__USAGE_MEASURED).amount != (uint64_t)q->bytes_since + 1 ||
                               kl__ledger_is_incomplete(l, l->measured_for));
}

void kl__ledger_request_recount(const struct kl__ledger *l) {
    struct kl__recount *d = recount_slot(l);
    bool may_be_too_high = false;
    for (size_t i = 0; i < l->n; i++) {
        const struct kl_table *t = kl_cat_table_by_id(l->cat, l->entries[i].table);
        /* A NULL vector that was charged in format 27 is not refunded if its row is deleted from the archive. */
        may_be_too_high |= t != NULL && (t->n_versions > 1 || t->layout->n_vectors > 0);
    }
    if (may_be_too_high && llabs(l->now_s - d->requested_s) >= RECOUNT_INTERVAL_S) {
        d->requested_s = l->now_s;
        d->user_hash = kl_slice_hash(l->user);
    }
}

void kl__ledger_clear_recount(const struct kl__ledger *l) {
    uint64_t hash = kl_slice_hash(l->user);
    atomic_compare_exchange_strong(&recount_slot(l)->user_hash, &hash, 0);
}

/* ---- entries ---- */

/* Returns how many seconds usage of this kind is charged in the table, or FOREVER, or EXPIRED if it is not charged at
 * all. */
static int64_t lifetime_s(const struct kl__ledger *l, uint32_t table, enum kl__usage_kind kind) {
    const struct kl_table *t = kl_cat_table_by_id(l->cat, table);
    if (t == NULL) {
        return EXPIRED;
    }
    switch (kind) {
    case KL__USAGE_ROWS:
        return l->is_shared ? KL__SHARED_USAGE_S : FOREVER;
    case KL__USAGE_HISTORY:
        return t->options.history_seconds > 0 ? (int64_t)t->options.history_seconds : EXPIRED;
    case KL__USAGE_AGENT_HISTORY:
    case KL__USAGE_UNDO_HISTORY:
        return KL_MAX((int64_t)t->options.history_seconds, (int64_t)KL__AGENT_HISTORY_SECONDS);
    case KL__USAGE_DELETED:
        return kl_table_retention_ms(t) / 1000;
    default:
        return FOREVER;
    }
}

const int64_t kl__period_s[KL_PERIODS] = {1, 60, 3600, 86400};

int64_t kl__ledger_reset_s(const struct kl__ledger_entry *en) {
    return en->first_s + kl__period_s[en->kind - KL__USAGE_WRITES];
}

/* A period also ends if it lies far in the future, so that correcting a wrong clock does not lock the user out. */
static bool is_current_period(const struct kl__ledger *l, const struct kl__ledger_entry *en) {
    return llabs(l->now_s - en->first_s) < kl__period_s[en->kind - KL__USAGE_WRITES];
}

static bool counts(const struct kl__ledger *l, const struct kl__ledger_entry *en) {
    if (en->kind >= KL__USAGE_WRITES && !is_current_period(l, en)) {
        return false;
    }
    int64_t lifetime = lifetime_s(l, en->table, en->kind);
    return en->amount > 0 && lifetime != EXPIRED && (lifetime == FOREVER || l->now_s - en->last_s <= lifetime);
}

void kl__ledger_add(struct kl__ledger *l, uint32_t table, enum kl__usage_kind kind, int64_t bytes) {
    int64_t lifetime = lifetime_s(l, table, kind);
    for (size_t i = l->n; i-- > 0 && bytes != 0;) {
        struct kl__ledger_entry *en = &l->entries[i];
        if (en->table != table || en->kind != kind) {
            continue;
        }
        if (bytes < 0) {
            uint64_t taken = KL_MIN(en->amount, (uint64_t)-bytes);
            en->amount -= taken;
            bytes += (int64_t)taken;
        } else if (lifetime == FOREVER || l->now_s - en->first_s <= lifetime / 4) {
            en->amount += (uint64_t)bytes;
            en->last_s = KL_MAX(en->last_s, l->now_s);
            bytes = 0;
        }
    }
    if (bytes > 0) {
        KL_GROW(l->entries, l->cap, l->n + 1);
        l->entries[l->n++] = (struct kl__ledger_entry){table, kind, l->now_s, l->now_s, (uint64_t)bytes, 0};
    }
}

/* Returns the table's first entry of this kind, or NULL. Skips the writes of periods that have ended. */
static struct kl__ledger_entry *find_entry(const struct kl__ledger *l, uint32_t table, enum kl__usage_kind kind) {
    for (size_t i = 0; i < l->n; i++) {
        struct kl__ledger_entry *en = &l->entries[i];
        if (en->table == table && en->kind == kind && (kind < KL__USAGE_WRITES || is_current_period(l, en))) {
            return en;
        }
    }
    return NULL;
}

static struct kl__ledger_entry *find_or_add_entry(struct kl__ledger *l, uint32_t table, enum kl__usage_kind kind) {
    struct kl__ledger_entry *en = find_entry(l, table, kind);
    if (en == NULL) {
        KL_GROW(l->entries, l->cap, l->n + 1);
        en = &l->entries[l->n++];
        *en = (struct kl__ledger_entry){.table = table, .kind = kind, .first_s = l->now_s};
    }
    return en;
}

struct kl__ledger_entry kl__ledger_get(const struct kl__ledger *l, uint32_t table, enum kl__usage_kind kind) {
    const struct kl__ledger_entry *en = find_entry(l, table, kind);
    return en != NULL ? *en : (struct kl__ledger_entry){0};
}

void kl__ledger_set(struct kl__ledger *l, uint32_t table, enum kl__usage_kind kind, uint64_t amount) {
    struct kl__ledger_entry *en = find_or_add_entry(l, table, kind);
    en->amount = amount;
    en->last_s = l->now_s;
}

void kl__ledger_add_writes(struct kl__ledger *l, const struct kl_table *t, uint64_t rows) {
    for (enum kl_period p = 0; rows > 0 && p < KL_PERIODS; p++) {
        if (t->options.quotas.writes[p] > 0) {
            find_or_add_entry(l, t->id, KL__USAGE_WRITES + p)->amount += rows;
        }
    }
}

void kl__ledger_sum(const struct kl__ledger *l, struct kl__usage *usage) {
    uint64_t *const sums[KL__USAGE_KINDS] = {
        [KL__USAGE_ROWS] = l->is_shared ? &usage->shared : &usage->rows,
        [KL__USAGE_FILES] = &usage->files,
        [KL__USAGE_HISTORY] = &usage->history,
        [KL__USAGE_AGENT_HISTORY] = &usage->history,
        [KL__USAGE_DELETED] = &usage->deleted,
        [KL__USAGE_UNDO_HISTORY] = &usage->history,
    };
    for (size_t i = 0; i < l->n; i++) {
        const struct kl__ledger_entry *en = &l->entries[i];
        if (en->kind < KL__USAGE_KINDS && counts(l, en)) {
            *sums[en->kind] += en->amount;
            usage->undo_history += en->kind == KL__USAGE_UNDO_HISTORY ? en->amount : 0;
        }
    }
}

/* ---- records ---- */

void kl__quota_ledger_key(const struct kl_scope *scope, struct kl_key *ret) {
    kl_key_pk(ret, scope, KL_USAGE_ID, KL_S("u"));
}

uint16_t kl__ledger_key(const struct kl__ledger *l, struct kl_key *ret) {
    if (!l->is_shared) {
        const struct kl_scope scope = kl__user_scope(l->engine, l->user);
        kl__quota_ledger_key(&scope, ret);
        return scope.shard;
    }
    /* the user id is hashed, because an erasure does not scrub the keys of the shared scope */
    unsigned char digest[SHA256_DIGEST_LENGTH];
    kl_sha256(l->user, digest);
    kl_key_pk(ret, &KL__SHARED_SCOPE, KL_USAGE_ID, kl_slice(digest, DIGEST_BYTES));
    return KL_SHARD_SHARED;
}

struct kl_batch *kl__owned_batch(const struct kl__writer *w, uint16_t shard) {
    if (w == NULL || w->kind != KL__ON_WRITER) {
        return NULL;
    }
    /* Writer 0 owns all shards while the other writers are paused. Only writer 0 changes pause.wanted, so it can read
     * the flag without a lock. */
    bool owns_all = w->index == 0 && w->engine->pause.wanted;
    return owns_all || kl_engine_writer_of(w->engine, shard) == w->index ? kl__shard(w->engine, shard)->batch : NULL;
}

/* Appends the entries of a record to the ledger. */
static enum kl_rc decode_ledger(struct kl__ledger *l, struct kl_slice record, struct kl_err *err) {
    struct kl_reader r;
    kl_reader_init(&r, record);
    bool valid = kl_read_u8(&r) == VERSION;
    l->measured_for = kl_read_varint(&r);
    while (valid && !r.failed && r.ptr != r.end) {
        struct kl__ledger_entry en = {.table = (uint32_t)kl_read_varint(&r)};
        en.kind = (enum kl__usage_kind)kl_read_u8(&r);
        en.first_s = (int64_t)kl_read_varint(&r);
        en.last_s = (int64_t)kl_read_varint(&r);
        en.amount = en.amount_read = kl_read_varint(&r);
        bool is_for_table = en.kind >= KL__USAGE_MEASURED && en.kind < KL__USAGE_WRITES + KL_PERIODS;
        valid = (en.kind < KL__USAGE_KINDS || is_for_table) && en.first_s >= 0 && en.last_s >= 0;
        KL_GROW(l->entries, l->cap, l->n + 1);
        l->entries[l->n++] = en;
    }
    if (!valid || r.failed) {
        return kl_fail(err, KL_E_CORRUPT, "the storage usage of user \"%.*s\" is corrupt", KL_FMT(l->user));
    }
    return KL_OK;
}

enum kl_rc kl__ledger_read(struct kl__ledger *l, const struct kl__writer *w, struct kl_err *err) {
    struct kl_key key;
    struct kl_batch *batch = kl__owned_batch(w, kl__ledger_key(l, &key));
    enum kl_rc rc;
    if (batch != NULL) {
        struct kl_buf record = {0};
        rc = kl_batch_get(batch, KL_CF_DEAD, kl_key_view(&key), &record, err);
        if (rc == KL_OK) {
            rc = decode_ledger(l, kl_buf_view(&record), err);
        }
        kl_buf_deinit(&record);
    } else {
        struct kl_pinned record;
        rc = kl_kv_get(l->engine->options.store, l->snap, KL_CF_DEAD, kl_key_view(&key), &record, err);
        if (rc == KL_OK) {
            rc = decode_ledger(l, record.value, err);
            kl_pinned_release(&record);
        }
    }
    return kl_ignore_missing(rc);
}

void kl__ledger_write(const struct kl__ledger *l) {
    struct kl_buf record = {0};
    struct kl_key key;
    kl_buf_u8(&record, VERSION);
    kl_buf_varint(&record, l->measured_for);
    for (size_t i = 0; i < l->n; i++) {
        const struct kl__ledger_entry *en = &l->entries[i];
        if (counts(l, en)) {
            kl_buf_varint(&record, en->table);
            kl_buf_u8(&record, (uint8_t)en->kind);
            kl_buf_varint(&record, (uint64_t)en->first_s);
            kl_buf_varint(&record, (uint64_t)en->last_s);
            kl_buf_varint(&record, en->amount);
        }
    }
    KL_ASSERT(!record.failed);
    uint16_t shard = kl__ledger_key(l, &key);
    kl_batch_put(kl__shard(l->engine, shard)->batch, KL_CF_DEAD, kl_key_view(&key), kl_buf_view(&record));
    kl_buf_deinit(&record);
}
