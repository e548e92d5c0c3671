/* The stored logs of topic partitions, and their in-memory state.
 *
 * When messages are removed or offsets are skipped, a KL_META_TOPIC_LOG record is written to the meta column family:
 *
 *     begin varint | next varint | bytes varint | number of gaps varint | bytes of the gaps varint |
 *     (start varint | end varint) of each skipped range
 *
 * `next` and `bytes` are the values at that time, and are needed only if no message remains.
 *
 * Messages and schemas are stored in the log column family. A schema has the key topic id | 0xffff | table id u32 |
 * version u32. A shard partition has its own schemas, under topic id | partition | 0xff | table id | version. */
#include "topic_log/internal.h"
#include "topic_log/schemas.h"

#include <stdlib.h>

#define SCHEMA_PARTITION 0xffff
#define MESSAGES_PREFIX_BYTES 7 /* includes the highest byte of the offset, which is 0 */

void kl_topic__message_key(struct kl_topic__key *k, uint32_t topic, uint32_t partition, uint64_t offset) {
    struct kl_buf b = kl_buf_on(k->data, sizeof(k->data));
    kl_buf_be32(&b, topic);
    kl_buf_be16(&b, (uint16_t)partition);
    kl_buf_be64(&b, offset);
    k->len = b.len;
}

bool kl_topic__is_message(struct kl_slice key) {
    return key.len == 14 && !((unsigned char)key.ptr[4] == 0xff && (unsigned char)key.ptr[5] == 0xff);
}

void kl_topic__meta_key(
    struct kl_buf *out, enum kl_meta_kind kind, uint32_t topic, uint32_t partition, struct kl_slice group) {
    kl_buf_clear(out);
    kl_buf_u8(out, (uint8_t)kind);
    kl_buf_be32(out, topic);
    kl_buf_be16(out, (uint16_t)partition);
    kl_buf_slice(out, group);
}

static struct kl_slice key_slice(const struct kl_topic__key *k) { return kl_slice(k->data, k->len); }

struct kl_iter *kl_topic__iterate(struct kl_topic_log *ts, uint32_t topic, uint32_t partition, uint64_t offset) {
    struct kl_topic__key key;
    kl_topic__message_key(&key, topic, partition, offset);
    struct kl_iter *it = kl_iter_new(
        ts->store, &(struct kl_iter_options){.cf = KL_CF_LOG, .prefix = kl_slice(key.data, MESSAGES_PREFIX_BYTES)});
    kl_iter_seek(it, key_slice(&key));
    return it;
}

bool kl_topic__current(struct kl_iter *it, struct kl_topic__stored *ret) {
    if (!kl_iter_valid(it)) {
        return false;
    }
    struct kl_reader r;
    struct kl_slice record = kl_iter_value(it), rest;
    kl_reader_init(&r, kl_slice_from(kl_iter_key(it), MESSAGES_PREFIX_BYTES - 1));
    ret->offset = kl_read_be64(&r);
    ret->size = record.len;
    ret->is_corrupt = kl_topic__head_decode(record, &ret->head, &rest) != KL_OK;
    if (ret->is_corrupt) {
        ret->head = (struct kl_topic__head){0};
    }
    return true;
}

enum kl_rc kl_topic__find_stored(struct kl_topic_log *ts, uint32_t topic, struct kl_delivery at, bool backward,
    struct kl_topic__stored *ret, struct kl_err *err) {
    struct kl_iter *it = kl_topic__iterate(ts, topic, at.partition, at.offset);
    bool found = kl_topic__current(it, ret);
    if (backward && found && ret->offset > at.offset) { /* a log never ends with a gap */
        kl_iter_prev(it);
        found = kl_topic__current(it, ret);
    }
    ret->head.user = ret->head.actor = KL_SLICE_NONE;
    KL_TRY(kl_iter_end(it, KL_OK, err));
    return found ? KL_OK : KL_E_NOT_FOUND;
}

void kl_topic__log_encode(const struct kl_topic__log *l, struct kl_buf *out) {
    kl_buf_varint(out, l->first);
    kl_buf_varint(out, l->next);
    kl_buf_varint(out, l->bytes);
    kl_buf_varint(out, l->next_gaps.n);
    kl_buf_varint(out, l->next_gaps.bytes);
    for (size_t i = 0; i < l->skips.n + (l->next_skip.to != 0); i++) {
        const struct kl_skip range = i < l->skips.n ? l->skips.ranges[i] : l->next_skip;
        kl_buf_varint(out, range.from);
        kl_buf_varint(out, range.to);
    }
}

void kl_topic__put_log(const struct kl_topic__state *s, uint32_t partition, struct kl_batch *batch) {
    kl_auto_buf key = {0}, record = {0};
    kl_topic__meta_key(&key, KL_META_TOPIC_LOG, s->id, partition, KL_SLICE_NONE);
    kl_topic__log_encode(kl_topic__log(s, partition), &record);
    kl_batch_put(batch, KL_CF_META, kl_buf_view(&key), kl_buf_view(&record));
}

bool kl_topic__log_decode(struct kl_slice record, struct kl_topic__log *l) {
    struct kl_reader r;
    kl_reader_init(&r, record);
    l->begin = kl_read_varint(&r);
    l->next = kl_read_varint(&r);
    l->bytes = kl_read_varint(&r);
    l->next_gaps.n = kl_read_varint(&r);
    l->next_gaps.bytes = kl_read_varint(&r);
    for (uint64_t lowest = 0; !r.failed && r.ptr != r.end;) {
        struct kl_skip range = {.from = kl_read_varint(&r)};
        range.to = kl_read_varint(&r);
        r.failed |= range.from < lowest || range.to <= range.from || range.to > l->next;
        kl_skips_add(&l->skips, range, 0);
        lowest = range.to + 1;
    }
    return !r.failed && l->begin <= l->next;
}

/* ---- state ---- */

void kl_topic__forget_schemas(struct kl_topic__state *s) {
    struct kl_map_entry *e;
    for (size_t it = 0; (e = kl_map_next(&s->schemas, &it));) {
        kl_table_unref(e->value);
    }
    kl_map_clear(&s->schemas);
}

void kl_topic__forget_groups(struct kl_topic__state *s) {
    struct kl_map_entry *e;
    for (size_t it = 0; (e = kl_map_next(&s->groups, &it));) {
        kl_progress_deinit(e->value);
        free(e->value);
    }
    kl_map_clear(&s->groups);
    s->has_groups = false;
}

void kl_topic__state_unref(struct kl_topic__state *s) {
    if (--s->refs > 0) {
        return;
    }
    kl_topic__forget_groups(s);
    kl_topic__forget_schemas(s);
    kl_map_deinit(&s->groups);
    kl_map_deinit(&s->schemas);
    for (uint32_t i = 0; i < kl_topic__count(s); i++) {
        kl_skips_deinit(&kl_topic__log(s, kl_topic__at(s, i))->skips);
    }
    free(s->logs);
    free(s->shard_logs);
    free(s);
}

/* Reads a partition's KL_META_TOPIC_LOG record, which holds its first offset, and its end offset and size as of the
 * last removal of messages. A missing record is not an error. */
static enum kl_rc read_log_record(
    struct kl_topic_log *ts, uint32_t topic, uint32_t partition, struct kl_topic__log *l, struct kl_err *err) {
    struct kl_buf key = {0};
    struct kl_pinned p;
    kl_topic__meta_key(&key, KL_META_TOPIC_LOG, topic, partition, KL_SLICE_NONE);
    enum kl_rc rc = kl_kv_get(ts->store, NULL, KL_CF_META, kl_buf_view(&key), &p, err);
    kl_buf_deinit(&key);
    if (rc != KL_OK) {
        return kl_ignore_missing(rc);
    }
    bool bad = !kl_topic__log_decode(p.value, l);
    kl_pinned_release(&p);
    if (bad) {
        return kl_fail(err, KL_E_CORRUPT, "the log record of topic %u, partition %u is corrupt", topic, partition);
    }
    return KL_OK;
}

/* Loads a partition's offset range and size from its KL_META_TOPIC_LOG record and its last message. `l` must be
 * zeroed. */
static enum kl_rc open_log(
    struct kl_topic_log *ts, uint32_t topic, uint32_t partition, struct kl_topic__log *l, struct kl_err *err) {
    struct kl_topic__key prefix;
    struct kl_topic__head head;
    struct kl_slice rest;
    KL_TRY(read_log_record(ts, topic, partition, l, err));
    kl_topic__message_key(&prefix, topic, partition, 0);
    struct kl_iter *it = kl_iter_new(
        ts->store, &(struct kl_iter_options){.cf = KL_CF_LOG, .prefix = kl_slice(prefix.data, MESSAGES_PREFIX_BYTES)});
    kl_iter_seek_last(it);
    enum kl_rc rc = kl_iter_status(it, err);
    if (rc == KL_OK && kl_iter_valid(it)) {
        struct kl_reader r;
        struct kl_slice value = kl_iter_value(it);
        kl_reader_init(&r, kl_slice_from(kl_iter_key(it), 6));
        uint64_t last = kl_read_be64(&r);
        if (kl_topic__head_decode(value, &head, &rest) !=
            KL_OK) { /* if the last message is corrupt, its key still gives its offset, but its byte position is lost */
            kl_log_error("topic", "the last message of topic %u, partition %u is corrupt", topic, partition);
            head.at = l->bytes;
        }
        if (!r.failed && last >= l->next) {
            l->next = last + 1;
            l->bytes = head.at + value.len;
        }
    }
    kl_iter_free(it);
    l->first = l->begin;
    l->end = l->next;
    l->gaps = l->next_gaps;
    l->end_bytes = l->bytes;
    return rc;
}

/* Loads the shard partitions that this Raft group has acquired. No commit in progress can have written to them, because
 * it would have loaded them first. */
static enum kl_rc acquire_shards(
    struct kl_topic_log *ts, struct kl_topic__state *s, uint32_t n_shards, struct kl_err *err) {
    if (s->shard_logs == NULL) {
        s->shard_logs = kl_xcalloc(n_shards, sizeof(*s->shard_logs));
        for (uint32_t i = 0; i < n_shards; i++) {
            s->shard_logs[i].epoch = -1;
        }
        s->n_shards = n_shards;
    }
    for (uint32_t i = 0; i < n_shards; i++) {
        int64_t epoch = kl_topic__epoch(ts, KL_SHARD_PARTITION0 + i);
        if (epoch < 0 || epoch == s->shard_logs[i].epoch) {
            continue;
        }
        kl_skips_deinit(&s->shard_logs[i].skips);
        s->shard_logs[i] = (struct kl_topic__log){.epoch = -1};
        KL_TRY(open_log(ts, s->id, KL_SHARD_PARTITION0 + i, &s->shard_logs[i], err));
        s->shard_logs[i].is_acquired = s->has_acquired = true;
        kl_topic__forget_schemas(s);
        s->shard_logs[i].epoch = epoch;
    }
    return KL_OK;
}

enum kl_rc kl_topic__state_get(
    struct kl_topic_log *ts, uint32_t topic, uint32_t n_logs, struct kl_topic__state **ret, struct kl_err *err) {
    struct kl_slice id = kl_slice((const char *)&topic, sizeof(topic));
    struct kl_topic__state *s = kl_map_get(&ts->states, id);
    if (s == NULL) {
        s = kl_xcalloc(1, sizeof(*s));
        *s = (struct kl_topic__state){
            .id = topic, .refs = 1, .n_logs = n_logs, .logs = kl_xcalloc(n_logs, sizeof(*s->logs))};
        for (uint32_t i = 0; i < n_logs; i++) {
            enum kl_rc rc = open_log(ts, topic, i, &s->logs[i], err);
            if (rc != KL_OK) {
                kl_topic__state_unref(s);
                return rc;
            }
        }
        kl_map_put(&ts->states, id, s);
    }
    *ret = s;
    uint32_t n_shards = kl_topic__n_shards(ts);
    return n_shards > 0 ? acquire_shards(ts, s, n_shards, err) : KL_OK;
}

/* Returns the state of a dropped topic that has no waiting consumers, or NULL. Consumers that still wait have been
 * woken, and will be gone by the next kl_topic_log_sweep. */
static struct kl_topic__state *find_dropped(struct kl_topic_log *ts, struct kl_cat *cat) {
    struct kl_map_entry *e;
    for (size_t it = 0; (e = kl_map_next(&ts->states, &it));) {
        struct kl_topic__state *s = e->value;
        bool is_loading = kl_map_get(&ts->loading, kl_slice(&s->id, sizeof(s->id))) != NULL;
        if (!is_loading && s->waiters == NULL && kl_cat_topic_by_id(cat, s->id) == NULL) {
            return s;
        }
    }
    return NULL;
}

void kl_topic__forget_dropped(struct kl_topic_log *ts, struct kl_catalog *catalog) {
    pthread_mutex_lock(&ts->state_lock);
    /* must not wait for the catalog: a commit that installs a new catalog version may be waiting for state_lock */
    struct kl_cat *cat = kl_catalog_try_acquire(catalog);
    for (struct kl_topic__state *s; cat != NULL && (s = find_dropped(ts, cat)) != NULL;) {
        kl_map_del(&ts->states, kl_slice((const char *)&s->id, sizeof(s->id)));
        kl_topic__state_unref(s);
    }
    kl_cat_release(cat);
    pthread_mutex_unlock(&ts->state_lock);
}

enum kl_rc kl_topic_follow(struct kl_topic_log *ts, uint32_t topic, uint32_t partition, struct kl_err *err) {
    struct kl_topic__log now = {0};
    enum kl_rc rc = KL_OK;
    pthread_mutex_lock(&ts->publish_lock);
    pthread_mutex_lock(&ts->state_lock);
    struct kl_topic__state *s = kl_map_get(&ts->states, kl_slice((const char *)&topic, sizeof(topic)));
    if (s != NULL && kl_topic__has_log(s, partition) && kl_topic__serves(ts, s, partition)) {
        /* skip a topic that is not loaded yet, the pseudo-partition that holds schemas, and a shard that is moving */
        now.epoch = kl_topic__log(s, partition)->epoch;
        rc = open_log(ts, topic, partition, &now, err);
        kl_skips_deinit(rc == KL_OK ? &kl_topic__log(s, partition)->skips : &now.skips);
        if (rc == KL_OK) {
            bool more = now.end > kl_topic__log(s, partition)->end;
            *kl_topic__log(s, partition) = now;
            kl_topic__forget_groups(s);
            if (more) {
                kl_topic__wake(s, (int)partition);
            }
        }
    } else if (s != NULL && partition >= KL_SHARD_PARTITION0 && kl_topic__has_log(s, partition)) {
        kl_topic__log(s, partition)->epoch = -1; /* an aborted move does not change the shard's epoch */
    }
    pthread_mutex_unlock(&ts->state_lock);
    pthread_mutex_unlock(&ts->publish_lock);
    return rc;
}

struct kl_topic_log *kl_topic_log_open(struct kl_kv *store, const struct kl_topic_commits *commits) {
    struct kl_topic_log *ts = kl_xcalloc(1, sizeof(*ts));
    ts->store = store;
    ts->commits = *commits;
    pthread_mutex_init(&ts->publish_lock, NULL);
    pthread_mutex_init(&ts->state_lock, NULL);
    pthread_cond_init(&ts->scanned, NULL);
    return ts;
}

void kl_topic_log_set_history(struct kl_topic_log *ts, kl_topic_history_start *start) { ts->history_start = start; }

void kl_topic_log_close(struct kl_topic_log *ts) {
    if (ts == NULL) {
        return;
    }
    struct kl_map_entry *e;
    for (size_t it = 0; (e = kl_map_next(&ts->leases, &it));) {
        free(e->value);
    }
    kl_map_deinit(&ts->leases);
    kl_map_deinit(&ts->loading);
    for (size_t it = 0; (e = kl_map_next(&ts->states, &it));) {
        kl_topic__state_unref(e->value);
    }
    kl_map_deinit(&ts->states);
    kl_topic__conditions_clear(ts);
    pthread_mutex_destroy(&ts->publish_lock);
    pthread_mutex_destroy(&ts->state_lock);
    pthread_cond_destroy(&ts->scanned);
    free(ts);
}

struct kl_topic_log_counts kl_topic_log_counts(const struct kl_topic_log *ts) {
    return (struct kl_topic_log_counts){ts->published, ts->consumed, ts->acknowledged};
}

/* ---- schemas ---- */

void kl_topic__schema_key(struct kl_topic__key *k, uint32_t topic, struct kl_topic__schema_id id) {
    struct kl_buf b = kl_buf_on(k->data, sizeof(k->data));
    kl_buf_be32(&b, topic);
    if (id.partition < KL_SHARD_PARTITION0) {
        kl_buf_be16(&b, SCHEMA_PARTITION);
    } else {
        kl_buf_be16(&b, (uint16_t)id.partition);
        kl_buf_u8(&b, 0xff);
    }
    kl_buf_be32(&b, id.table);
    kl_buf_be32(&b, id.version);
    k->len = b.len;
}

/* Returns true if a stored schema describes the table. A restore gives the two different ids. */
static bool is_schema_of(struct kl_slice key, struct kl_slice record, const struct kl_table *table) {
    struct kl_reader ids;
    kl_reader_init(&ids, kl_slice_from(key, key.len - 2 * sizeof(uint32_t)));
    const uint32_t id = kl_read_be32(&ids);
    struct kl_table *stored;
    if (id == table->id || kl_table_decode(id, record, &stored, &(struct kl_err){0}) != KL_OK) {
        return id == table->id; /* the messages of a corrupt schema are unreadable anyway */
    }
    const bool is_same = stored->created_us == table->created_us && kl_slice_eq(stored->qualified, table->qualified);
    kl_table_unref(stored);
    return is_same;
}

enum kl_rc kl_topic_has_schema(
    struct kl_kv *store, uint32_t topic, const struct kl_table *table, bool *ret, struct kl_err *err) {
    struct kl_topic__key key;
    kl_topic__schema_key(&key, topic, (struct kl_topic__schema_id){0});
    const struct kl_slice all_schemas = kl_slice(key.data, key.len - 2 * sizeof(uint32_t));
    struct kl_iter *it = kl_iter_new(store, &(struct kl_iter_options){.cf = KL_CF_LOG, .prefix = all_schemas});
    *ret = false;
    for (kl_iter_seek_first(it); !*ret && kl_iter_valid(it); kl_iter_next(it)) {
        *ret = kl_iter_key(it).len == key.len && is_schema_of(kl_iter_key(it), kl_iter_value(it), table);
    }
    return kl_iter_end(it, KL_OK, err);
}

enum kl_rc kl_topic__schema(struct kl_topic_log *ts, struct kl_topic__state *s, struct kl_topic__schema_id id,
    struct kl_table **ret, struct kl_err *err) {
    struct kl_topic__key key;
    kl_topic__schema_key(&key, s->id, id);
    struct kl_table *t = kl_map_get(&s->schemas, key_slice(&key));
    if (t == NULL) {
        struct kl_pinned p;
        enum kl_rc rc = kl_kv_get(ts->store, NULL, KL_CF_LOG, key_slice(&key), &p, err);
        if (rc != KL_OK) {
            return rc == KL_E_NOT_FOUND ? kl_fail(err, KL_E_CORRUPT,
                                              "the stored table schema for a message in topic %u is missing", s->id)
                                        : rc;
        }
        rc = kl_table_decode(id.table, p.value, &t, err);
        kl_pinned_release(&p);
        KL_TRY(rc);
        kl_map_put(&s->schemas, key_slice(&key), t);
    }
    kl_table_ref(t);
    *ret = t;
    return KL_OK;
}

/* The schema is stored with the first message of each table version, so that messages stay readable after the table is
 * dropped. */
enum kl_rc kl_topic__put_schema(struct kl_topic_log *ts, struct kl_topic__state *s, uint32_t partition,
    const struct kl_table *t, struct kl_batch *batch, struct kl_err *err) {
    struct kl_topic__key key;
    kl_topic__schema_key(&key, s->id, (struct kl_topic__schema_id){partition, t->id, t->version});
    pthread_mutex_lock(&ts->state_lock);
    bool known = kl_map_get(&s->schemas, key_slice(&key)) != NULL;
    if (!known) {
        kl_table_ref((struct kl_table *)t);
        kl_map_put(&s->schemas, key_slice(&key), (void *)t);
    }
    pthread_mutex_unlock(&ts->state_lock);
    if (known) {
        return KL_OK;
    }
    struct kl_buf record = {0};
    enum kl_rc rc = kl_table_encode(t, &record, err);
    if (rc == KL_OK) {
        kl_batch_put(batch, KL_CF_LOG, key_slice(&key), kl_buf_view(&record));
    }
    kl_buf_deinit(&record);
    return rc;
}
