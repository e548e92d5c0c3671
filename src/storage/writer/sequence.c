/* Counters for SERIAL and identity columns. See sequence.h. */
#include "storage/writer/sequence.h"
#include "storage/writer/replicate.h"
#include "storage/writer/shard_map.h"

#include <stdlib.h>

#define RECORD_BYTES 17
/* idle time before a counter is freed; far longer than the time from a statement to its commit */
#define UNUSED_NS (INT64_C(600) * 1000000000)

struct kl__counter {
    _Atomic unsigned holders;
    /* The next six fields are protected by the registry's lock. */
    struct kl__counter_position at;
    uint64_t n_moves; /* increases whenever `at` is set */
    /* engine->first_id when the counter was loaded; it changes with each new leadership, which forces a reload */
    int64_t first_id;
    int64_t loaded_ns, used_ns;
    size_t held_at; /* the counter's index in the latest kl__held_counters that has used it */
    /* The remaining fields are immutable. */
    uint16_t shard;
    uint32_t table, column;
    int64_t since_us;
    size_t key_len;
    char key[]; /* store key of the counter's record */
};

struct kl__counters {
    pthread_mutex_t lock; /* no other engine lock is acquired while this lock is held, but the store may be read */
    struct kl_map map; /* maps a counter's store key, followed by its sequence's since_us, to the struct kl__counter */
};

struct kl__counters *kl__counters_new(void) {
    struct kl__counters *all = kl_xcalloc(1, sizeof(*all));
    pthread_mutex_init(&all->lock, NULL);
    kl_map_init(&all->map);
    return all;
}

void kl__counters_free(struct kl__counters *all) {
    struct kl_map_entry *en;
    if (all == NULL) {
        return;
    }
    for (size_t it = 0; (en = kl_map_next(&all->map, &it)) != NULL;) {
        free(en->value);
    }
    kl_map_deinit(&all->map);
    pthread_mutex_destroy(&all->lock);
    free(all);
}

void kl__counters_sweep(struct kl_engine *e) {
    struct kl__counters *all = e->counters;
    struct kl_map_entry *en;
    int64_t now_ns = kl_clock_mono_ns();
    pthread_mutex_lock(&all->lock);
    for (size_t it = 0; (en = kl_map_next(&all->map, &it)) != NULL;) {
        struct kl__counter *c = en->value;
        if (c->holders == 0 && (c->first_id != e->first_id || now_ns - c->used_ns > UNUSED_NS)) {
            free(kl_map_del(&all->map, kl_slice(en->key, en->key_len)));
        }
    }
    pthread_mutex_unlock(&all->lock);
}

static struct kl_slice key_of(const struct kl__counter *c) { return kl_slice(c->key, c->key_len); }

void kl__counters_forget(struct kl_engine *e, const struct kl_scope *scope) {
    struct kl_map_entry *en;
    struct kl_key prefix;
    kl_key_scope(&prefix, scope);
    pthread_mutex_lock(&e->counters->lock);
    for (size_t it = 0; (en = kl_map_next(&e->counters->map, &it)) != NULL;) {
        struct kl__counter *c = en->value;
        c->first_id = kl_slice_starts_with(key_of(c), kl_key_view(&prefix)) ? 0 : c->first_id;
    }
    pthread_mutex_unlock(&e->counters->lock);
}

/* ---- records ---- */

static void put_record(struct kl_batch *b, const struct kl__counter *c, struct kl__counter_position at) {
    char storage[RECORD_BYTES + 1];
    struct kl_buf record = kl_buf_on(storage, sizeof(storage));
    kl_buf_le64(&record, (uint64_t)c->since_us);
    kl_buf_le64(&record, (uint64_t)at.value);
    kl_buf_u8(&record, at.is_taken);
    kl_batch_put(b, KL_CF_IDX, key_of(c), kl_buf_view(&record));
}

/* Parses a stored record into *ret. Returns false if the record is malformed or predates a RESTART. */
static bool read_record(const struct kl__counter *c, struct kl_slice record, struct kl__counter_position *ret) {
    struct kl_reader r;
    kl_reader_init(&r, record);
    if (record.len != RECORD_BYTES || (int64_t)kl_read_le64(&r) != c->since_us) {
        return false;
    }
    ret->value = (int64_t)kl_read_le64(&r);
    ret->is_taken = kl_read_u8(&r) != 0;
    return true;
}

/* Returns true, with the position in *ret, if the transaction has restarted the counter. The position is then kept in
 * the transaction's batch, so that rolling back to a savepoint undoes the restart. */
static bool read_own(const struct kl__counter *c, struct kl_batch *own, struct kl__counter_position *ret) {
    struct kl_buf record = {0};
    bool has = own != NULL && kl_batch_has(own, KL_CF_IDX, key_of(c)) &&
               kl_batch_get(own, KL_CF_IDX, key_of(c), &record, NULL) == KL_OK &&
               read_record(c, kl_buf_view(&record), ret);
    kl_buf_deinit(&record);
    return has;
}

static bool is_loaded(const struct kl_engine *e, const struct kl__counter *c) {
    return c->first_id == e->first_id && !kl__shard_arrived_since(e, c->shard, c->loaded_ns);
}

/* Reads the counter's position from the store. The caller holds the lock. */
static enum kl_rc load(struct kl_engine *e, struct kl__counter *c, const struct kl_sequence *s, struct kl_err *err) {
    struct kl_pinned record;
    int64_t first_id = e->first_id;
    enum kl_rc rc = kl_kv_get(e->options.store, NULL, KL_CF_IDX, key_of(c), &record, err);
    KL_TRY(kl_ignore_missing(rc));
    c->at = (struct kl__counter_position){.value = s->first};
    if (rc == KL_OK) {
        read_record(c, record.value, &c->at);
        kl_pinned_release(&record);
    }
    c->first_id = first_id;
    c->n_moves++;
    return KL_OK;
}

/* ---- counting ---- */

/* Adds the counter to *held unless it is there. A transaction can hold a counter of every user, so the list is searched
 * only if another holder has used the counter last. The caller holds the lock. */
static void hold(struct kl__held_counters *held, struct kl__counter *c) {
    if (c->held_at < held->n && held->all[c->held_at] == c) {
        return;
    }
    for (size_t i = c->holders > 0 ? held->n : 0; i-- > 0;) {
        if (held->all[i] == c) {
            c->held_at = i;
            return;
        }
    }
    KL_GROW(held->all, held->cap, held->n + 1);
    c->held_at = held->n;
    held->all[held->n++] = c;
    c->holders++;
}

/* Finds or creates the counter, loads it from the store if it is stale, and adds it to *held, the counters that the
 * commit must store. The caller holds the lock. */
static enum kl_rc open_counter(struct kl_engine *e, const struct kl__counter_ref *ref, struct kl__held_counters *held,
    struct kl__counter **ret, struct kl_err *err) {
    const struct kl_sequence *s = &ref->column->def.sequence;
    uint32_t column = __builtin_bswap32(ref->column->id);
    struct kl_key k;
    if (e->follows) {
        return kl__fail_not_leader(e, err);
    }
    kl_key_partition(&k, &ref->scope, ref->table->id);
    k.data[k.len] = 's';
    memcpy(k.data + k.len + 1, &column, sizeof(column));
    k.len += 1 + sizeof(column);
    memcpy(k.data + k.len, &s->since_us, sizeof(s->since_us));
    struct kl_slice name = kl_slice(k.data, k.len + sizeof(s->since_us));
    struct kl__counter *c = kl_map_get(&e->counters->map, name);
    if (c == NULL) {
        c = kl_xcalloc(1, sizeof(*c) + k.len);
        c->shard = ref->scope.shard;
        c->table = ref->table->id;
        c->column = ref->column->id;
        c->since_us = s->since_us;
        c->key_len = k.len;
        memcpy(c->key, k.data, k.len);
        kl_map_put(&e->counters->map, name, c);
    }
    int64_t now_ns = kl_clock_mono_ns();
    if (!is_loaded(e, c)) {
        KL_TRY(load(e, c, s, err));
        c->loaded_ns = now_ns;
    }
    c->used_ns = now_ns;
    hold(held, c);
    *ret = c;
    return KL_OK;
}

static enum kl_rc advance(const struct kl_column *column, struct kl__counter_position *at, struct kl_err *err) {
    int64_t next = at->value, max = kl_sequence_max(&column->def.sequence, column->type);
    if ((at->is_taken && __builtin_add_overflow(next, column->def.sequence.step, &next)) || next > max) {
        kl_fail_state(err, KL_E_TYPE, KL_STATE_SEQUENCE_GENERATOR_LIMIT_EXCEEDED,
            "nextval: reached maximum value of sequence \"%.*s\" (%lld)", KL_FMT(kl_val_slice(&column->def.value)),
            (long long)max);
        kl_err_hint(err, "Use a BIGINT column for a larger range.");
        return KL_E_TYPE;
    }
    *at = (struct kl__counter_position){next, true};
    return KL_OK;
}

/* Records that the counter is about to change. `moves` may be NULL. The caller holds the lock. */
static void record_move(struct kl__counter_moves *moves, struct kl__counter *c) {
    c->n_moves++;
    if (moves == NULL) {
        return;
    }
    size_t i = 0;
    while (i < moves->n && moves->all[i].counter != c) {
        i++;
    }

    KL_ASSERT(i < KL_LEN(moves->all));
    struct kl__counter_move *m = &moves->all[i];
    bool is_consecutive = i < moves->n && m->n_moves + 1 == c->n_moves;
    *m = (struct kl__counter_move){c, is_consecutive ? m->from : c->at, c->n_moves};
    if (i == moves->n) {
        moves->n++;
        c->holders++;
    }
}

void kl__counter_moves_end(struct kl_engine *e, struct kl__counter_moves *moves, bool undo) {
    for (; moves->n > 0; moves->n--) {
        const struct kl__counter_move *m = &moves->all[moves->n - 1];
        KL_ASSERT(m->counter->holders > 0);
        if (undo) {
            pthread_mutex_lock(&e->counters->lock);
            if (m->counter->n_moves == m->n_moves) {
                m->counter->at = m->from;
                m->counter->n_moves++;
            }
            pthread_mutex_unlock(&e->counters->lock);
        }
        m->counter->holders--;
    }
}

/* Sets the counter to *to, or advances it by one step if `to` is NULL. Stores the new value in *ret. */
static enum kl_rc move(struct kl_engine *e, const struct kl__counter_ref *ref, struct kl_batch *own,
    struct kl__held_counters *held, const struct kl__counter_position *to, int64_t *ret, struct kl_err *err) {
    struct kl__counter *c;
    struct kl__counter_position restarted;
    if (ref->moves != NULL && ref->moves->n == KL_LEN(ref->moves->all)) {
        return KL_E_NEEDS_POOL;
    }
    pthread_mutex_lock(&e->counters->lock);
    enum kl_rc rc = open_counter(e, ref, held, &c, err);
    if (rc == KL_OK) {
        struct kl__counter_position *at = read_own(c, own, &restarted) ? &restarted : &c->at;
        record_move(ref->moves, c);
        *at = to != NULL ? *to : *at;
        rc = to != NULL ? KL_OK : advance(ref->column, at, err);
        *ret = at->value;
        if (at == &restarted) {
            put_record(own, c, restarted);
        }
    }
    pthread_mutex_unlock(&e->counters->lock);
    return rc;
}

enum kl_rc kl__counter_next(struct kl_engine *e, const struct kl__counter_ref *ref, struct kl_batch *own,
    struct kl__held_counters *held, int64_t *ret, struct kl_err *err) {
    return move(e, ref, own, held, NULL, ret, err);
}

enum kl_rc kl__counter_set(struct kl_engine *e, const struct kl__counter_ref *ref, struct kl_batch *own,
    struct kl__held_counters *held, int64_t value, bool is_taken, struct kl_err *err) {
    return move(e, ref, own, held, &(struct kl__counter_position){value, is_taken}, &value, err);
}

enum kl_rc kl__counter_get(struct kl_engine *e, const struct kl__counter_ref *ref, const struct kl__writer *w,
    int64_t *ret, bool *ret_is_taken, struct kl_err *err) {
    struct kl_batch *own = NULL;
    for (size_t i = 0; w != NULL && w->kind == KL__PRIVATE && i < w->n_own; i++) {
        own = w->own[i].id == ref->scope.shard ? w->own[i].batch : own;
    }

    struct kl__held_counters read = {0};
    struct kl__counter *c;
    pthread_mutex_lock(&e->counters->lock);
    enum kl_rc rc = open_counter(e, ref, &read, &c, err);
    if (rc == KL_OK) {
        struct kl__counter_position at = c->at;
        read_own(c, own, &at);
        *ret = at.value;
        *ret_is_taken = at.is_taken;
    }
    pthread_mutex_unlock(&e->counters->lock);
    kl__counters_release(&read);
    return rc;
}

enum kl_rc kl__counter_raise(struct kl_engine *e, const struct kl__counter_ref *ref, const struct kl__counter_ref *from,
    struct kl__held_counters *held, struct kl_err *err) {
    struct kl__held_counters read = {0};
    struct kl__counter *c, *source;
    pthread_mutex_lock(&e->counters->lock);
    enum kl_rc rc = open_counter(e, from, &read, &source, err);
    if (rc == KL_OK) {
        rc = open_counter(e, ref, held, &c, err);
    }
    if (rc == KL_OK && (source->at.value > c->at.value || (source->at.value == c->at.value && source->at.is_taken))) {
        c->at = source->at;
    }
    if (rc == KL_OK) {
        c->n_moves++;
    }
    pthread_mutex_unlock(&e->counters->lock);
    kl__counters_release(&read);
    return rc;
}

enum kl_rc kl__counter_restart(struct kl_engine *e, const struct kl__counter_ref *ref, struct kl_batch *own,
    struct kl__held_counters *held, struct kl_err *err) {
    struct kl__counter *c;
    pthread_mutex_lock(&e->counters->lock);
    enum kl_rc rc = open_counter(e, ref, held, &c, err);
    pthread_mutex_unlock(&e->counters->lock);
    if (rc == KL_OK) {
        put_record(own, c, (struct kl__counter_position){.value = ref->column->def.sequence.start});
    }
    return rc;
}

/* ---- commits ---- */

uint16_t kl__counter_shard(const struct kl__counter *c) { return c->shard; }

static bool is_defined(const struct kl__counter *c, const struct kl_cat *cat) {
    const struct kl_table *t = kl_cat_table_by_id(cat, c->table);
    for (size_t i = 0; t != NULL && i < t->n_cols; i++) {
        if (t->cols[i].id == c->column) {
            return t->cols[i].def.kind == KL_DEFAULT_SEQUENCE && t->cols[i].def.sequence.since_us == c->since_us;
        }
    }
    return false;
}

void kl__counter_store(
    struct kl_engine *e, struct kl__counter *c, const struct kl_cat *cat, struct kl__shard *s, struct kl_batch *own) {
    KL_ASSERT(s->id == c->shard);
    pthread_mutex_lock(&e->counters->lock);
    c->n_moves += read_own(c, own, &c->at);
    struct kl__counter_position at = c->at;
    bool is_current = is_loaded(e, c);
    c->used_ns = kl_clock_mono_ns();
    pthread_mutex_unlock(&e->counters->lock);
    if (is_current && is_defined(c, cat)) {
        put_record(s->batch, c, at);
    }
}

void kl__counters_release(struct kl__held_counters *held) {
    for (size_t i = 0; i < held->n; i++) {
        KL_ASSERT(held->all[i]->holders > 0);
        held->all[i]->holders--;
    }
    free(held->all);
    *held = (struct kl__held_counters){0};
}
