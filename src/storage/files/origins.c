/* Encodes and reads the records of origins.h. */
#include "storage/files/origins.h"
#include "storage/files/storages.h"
#include "storage/writer/identity_keys.h"
#include "storage/writer/state.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#define VERSION 1
#define RECORDS_BYTES ((size_t)64 << 20)

static const char fate_key[] = {KL_META_ORIGIN, 'f'};

static enum kl_rc fail_corrupt(struct kl_err *err) {
    return kl_fail(err, KL_E_CORRUPT, "the record of a restored database's origin is corrupt");
}

/* Returns an iterator at the first record whose key has this byte after its kind. */
static struct kl_iter *seek(struct kl_engine *e, char tag) {
    const char prefix[] = {KL_META_ORIGIN, tag};
    const struct kl_iter_options o = {.cf = KL_CF_META, .prefix = kl_slice(prefix, sizeof(prefix))};
    struct kl_iter *it = kl_iter_new(e->options.store, &o);
    kl_iter_seek_first(it);
    return it;
}

/* ---- this database ---- */

static enum kl_rc decode_id(struct kl_slice value, uint64_t *ret, struct kl_err *err) {
    struct kl_reader r;
    kl_reader_init(&r, value);
    uint8_t version = kl_read_u8(&r);
    *ret = kl_read_le64(&r);
    return version == VERSION && !r.failed ? KL_OK : fail_corrupt(err);
}

enum kl_rc kl__database_id(struct kl_engine *e, uint64_t *ret, struct kl_err *err) {
    struct kl_pinned found;
    *ret = 0;
    enum kl_rc rc = kl_kv_get(e->options.store, NULL, KL_CF_META, KL__DATABASE_ID_KEY, &found, err);
    if (rc != KL_OK) {
        return kl_ignore_missing(rc);
    }
    rc = decode_id(found.value, ret, err);
    kl_pinned_release(&found);
    return rc;
}

enum kl_rc kl__database_id_assign(struct kl_batch *batch, uint64_t *ret, struct kl_err *err) {
    const struct kl_slice key = KL__DATABASE_ID_KEY;
    kl_auto_buf value = {0};
    enum kl_rc rc = kl_batch_get(batch, KL_CF_META, key, &value, err);
    if (rc != KL_E_NOT_FOUND) {
        KL_TRY(rc);
        return decode_id(kl_buf_view(&value), ret, err);
    }
    *ret = kl_random_u64() | 1;
    kl_buf_u8(&value, VERSION);
    kl_buf_le64(&value, *ret);
    kl_batch_put(batch, KL_CF_META, key, kl_buf_view(&value));
    return KL_OK;
}

enum kl_rc kl__fail_fate(enum kl__fate fate, struct kl_err *err) {
    return kl_fail_state(err, KL_E_EXEC, KL_STATE_OBJECT_NOT_IN_PREREQUISITE_STATE, "%s",
        fate == KL__FATE_DROPPED ? "this database was dropped with DROP RESTORED COPY"
                                 : "this database has adopted the locations of an original, so it is not a copy");
}

/* Fails unless the stored record has the allowed fate. */
static enum kl_rc check_fate(struct kl_slice value, enum kl__fate allowed, struct kl_err *err) {
    int fate = value.len == 2 && value.ptr[0] == VERSION ? value.ptr[1] : 0;
    if (fate != KL__FATE_SUCCESSOR && fate != KL__FATE_DROPPED) {
        return fail_corrupt(err);
    }
    return fate == (int)allowed ? KL_OK : kl__fail_fate((enum kl__fate)fate, err);
}

enum kl_rc kl__fate_put(struct kl_batch *batch, enum kl__fate fate, struct kl_err *err) {
    const struct kl_slice key = kl_slice(fate_key, sizeof(fate_key));
    kl_auto_buf old = {0};
    enum kl_rc rc = kl_batch_get(batch, KL_CF_META, key, &old, err);
    if (rc != KL_E_NOT_FOUND) {
        KL_TRY(rc);
        return check_fate(kl_buf_view(&old), fate, err);
    }
    kl_batch_put(batch, KL_CF_META, key, kl_slice((char[]){VERSION, (char)fate}, 2));
    return KL_OK;
}

static enum kl_rc check_not_dropped(struct kl_engine *e, struct kl_err *err) {
    struct kl_pinned found;
    enum kl_rc rc = kl_kv_get(e->options.store, NULL, KL_CF_META, kl_slice(fate_key, sizeof(fate_key)), &found, err);
    if (rc != KL_OK) {
        return kl_ignore_missing(rc);
    }
    rc = check_fate(found.value, KL__FATE_SUCCESSOR, err);
    kl_pinned_release(&found);
    return rc;
}

bool kl__copy_is_dropped(struct kl_engine *e) { return check_not_dropped(e, &(struct kl_err){0}) == KL_E_EXEC; }

void kl__directory_of(uint64_t id, char ret[KL__OWN_DIRECTORY_BYTES]) {
    snprintf(ret, KL__OWN_DIRECTORY_BYTES, KL__OWN_DIRECTORY "%016" PRIx64 "/", id);
}

enum kl_rc kl__own_directory(struct kl_engine *e, char ret[KL__OWN_DIRECTORY_BYTES], struct kl_err *err) {
    uint64_t id;
    ret[0] = '\0';
    KL_TRY(kl__database_id(e, &id, err));
    if (id == 0) { /* the commit that records the first origin also assigns the id */
        return KL_OK;
    }
    kl_auto_iter *it = seek(e, 'o');
    kl_iter_seek(
        it, kl_slice((char[]){KL_META_ORIGIN, 'o', 0, 0, 0, 0, 0, 0, 0, 1}, 10)); /* skips the former layouts */
    if (kl_iter_valid(it)) {
        kl__directory_of(id, ret);
        KL_TRY(check_not_dropped(e, err));
    }
    return kl_iter_status(it, err);
}

/* ---- origins and their locations ---- */

void kl__origin_encode(const struct kl__origin *o, struct kl_buf *key, struct kl_buf *value) {
    kl_buf_u8(key, 'o');
    kl_buf_be64(key, o->id);
    kl_buf_u8(value, VERSION);
    kl_buf_u8(value, (uint8_t)o->state);
    kl_buf_le64(value, (uint64_t)o->since_us);
    kl_buf_u8(value, o->has_directory);
    if (o->is_copy) {
        kl_buf_u8(value, true);
    }
}

void kl__inherited_encode(const struct kl__inherited *x, struct kl_buf *key, struct kl_buf *value) {
    kl_buf_u8(key, 'o');
    kl_buf_be64(key, x->origin.id);
    kl_buf_u8(key, (uint8_t)x->kind);
    for (size_t i = 0; i < KL__ORIGIN_FIELDS; i++) {
        kl_buf_puts(key, x->fields[i] != NULL ? x->fields[i] : "");
        kl_buf_u8(key, 0);
    }
    kl_buf_u8(value, VERSION);
}

enum kl_rc kl__inherited_decode(
    struct kl_slice key, struct kl_slice value, struct kl__inherited *ret, struct kl_err *err) {
    struct kl_reader k, v;
    kl_reader_init(&k, key);
    kl_reader_init(&v, value);
    bool is_valid = kl_read_u8(&k) == 'o' && kl_read_u8(&v) == VERSION;
    *ret = (struct kl__inherited){.origin.id = kl_read_be64(&k)};
    if (k.ptr == k.end) {
        ret->origin.state = kl_read_u8(&v);
        ret->origin.since_us = (int64_t)kl_read_le64(&v);
        ret->origin.has_directory = kl_read_u8(&v) != 0;
        ret->origin.is_copy = v.ptr != v.end && kl_read_u8(&v) != 0;
        is_valid &= ret->origin.state >= KL__ORIGIN_UNDECIDED && ret->origin.state <= KL__ORIGIN_ADOPTED;
        return is_valid && !k.failed && !v.failed ? KL_OK : fail_corrupt(err);
    }

    ret->kind = kl_read_u8(&k);
    is_valid &= ret->kind >= KL__INHERITED_STORAGE && ret->kind <= KL__INHERITED_NAMESPACE;
    for (size_t i = 0; !k.failed && i < KL__ORIGIN_FIELDS; i++) {
        const char *start = (const char *)k.ptr;
        ret->fields[i] = kl_read_bytes(&k, strnlen(start, (size_t)(k.end - k.ptr)) + 1).ptr;
    }
    return is_valid && !k.failed && k.ptr == k.end ? KL_OK : fail_corrupt(err);
}

void kl__origin_put(struct kl_batch *batch, const struct kl__origin *o, bool replace) {
    kl_auto_buf key = {0};
    kl_auto_buf value = {0};
    kl_buf_u8(&key, KL_META_ORIGIN);
    kl__origin_encode(o, &key, &value);
    kl_auto_buf old = {0};
    struct kl__inherited known;
    if (!replace && kl_batch_get(batch, KL_CF_META, kl_buf_view(&key), &old, NULL) == KL_OK &&
        kl__inherited_decode(kl_slice_from(kl_buf_view(&key), 1), kl_buf_view(&old), &known, NULL) == KL_OK) {
        known.origin.since_us = KL_MAX(known.origin.since_us, o->since_us);
        kl__origin_put(batch, &known.origin, true);
        return;
    }
    kl_batch_put(batch, KL_CF_META, kl_buf_view(&key), kl_buf_view(&value));
}

void kl__inherited_put(struct kl_batch *batch, const struct kl__inherited *x) {
    kl_auto_buf key = {0};
    kl_auto_buf value = {0};
    kl_buf_u8(&key, KL_META_ORIGIN);
    kl__inherited_encode(x, &key, &value);
    kl_batch_put(batch, KL_CF_META, kl_buf_view(&key), kl_buf_view(&value));
}

enum kl_rc kl__former_layout_put(
    struct kl_engine *e, struct kl_batch *batch, const struct kl_storage *s, struct kl_err *err) {
    char directory[KL__OWN_DIRECTORY_BYTES];
    KL_TRY(kl__own_directory(e, directory, err));
    const struct kl__inherited x = {.kind = KL__INHERITED_STORAGE,
        .fields = {kl__storage_base(e, s), directory, s->shared_template, s->user_template}};
    if (kl__storage_is_external(e, s)) {
        kl__inherited_put(batch, &x);
    }
    return KL_OK;
}

enum kl_rc kl__inheritance_read(struct kl_engine *e, struct kl__inheritance *ret, struct kl_err *err) {
    struct kl__origin origin = {.state = KL__ORIGIN_SELF};
    *ret = (struct kl__inheritance){0};
    kl_arena_init(&ret->arena, RECORDS_BYTES);
    kl_auto_iter *it = seek(e, 'o');
    for (; kl_iter_valid(it); kl_iter_next(it)) {
        struct kl__inherited x;
        const struct kl_slice key = kl_arena_dup(&ret->arena, kl_slice_from(kl_iter_key(it), 1));
        KL_TRY_ALLOC(key.ptr != NULL, err);
        KL_TRY(kl__inherited_decode(key, kl_iter_value(it), &x, err));
        if (x.kind == 0) { /* an origin's key precedes those of its locations */
            origin = x.origin;
            continue;
        }
        if (x.origin.id != origin.id) {
            return fail_corrupt(err);
        }
        x.origin = origin;
        KL_GROW(ret->all, ret->capacity, ret->n + 1);
        ret->all[ret->n++] = x;
    }
    return kl_iter_status(it, err);
}

enum kl_rc kl__last_foreign_restore(struct kl_engine *e, int64_t *ret_us, struct kl_err *err) {
    int64_t last_us = 0;
    kl_auto_iter *it = seek(e, 'o');
    for (; kl_iter_valid(it); kl_iter_next(it)) {
        struct kl__inherited x;
        KL_TRY(kl__inherited_decode(kl_slice_from(kl_iter_key(it), 1), kl_iter_value(it), &x, err));
        if (x.kind == 0) {
            last_us = KL_MAX(last_us, x.origin.since_us);
        }
    }
    KL_TRY(kl_iter_status(it, err));
    *ret_us = last_us;
    return KL_OK;
}

void kl__inheritance_deinit(struct kl__inheritance *h) {
    free(h->all);
    kl_arena_deinit(&h->arena);
}

static struct kl_slice without_final_slashes(struct kl_slice s) {
    while (s.len > 0 && s.ptr[s.len - 1] == '/') {
        s.len--;
    }
    return s;
}

bool kl__inherited_is_schedule(const struct kl__inherited *x, const struct kl_backup_schedule *s) {
    return x->kind == KL__INHERITED_SCHEDULE && kl_slice_eq_str(s->name, x->name) &&
           kl_slice_eq(without_final_slashes(s->location), without_final_slashes(kl_slice_str(x->location)));
}

enum kl__origin_state kl__schedule_origin(const struct kl__inheritance *h, const struct kl_backup_schedule *s) {
    enum kl__origin_state state = 0;
    for (const struct kl__inherited *x = h->all; x < h->all + h->n; x++) {
        if (kl__inherited_is_schedule(x, s) && (state == 0 || x->origin.state < state)) {
            state = x->origin.state;
        }
    }
    return state;
}

void kl__inheritance_put_pending(const struct kl__inheritance *h, uint64_t id, struct kl_buf *out) {
    kl_auto_map seen = {0};
    for (const struct kl__inherited *x = h->all; x < h->all + h->n; x++) {
        bool is_pending = x->origin.state == KL__ORIGIN_UNDECIDED || x->origin.state == KL__ORIGIN_ADOPTING;
        if (is_pending && x->kind != KL__INHERITED_NAMESPACE && (id == 0 || x->origin.id == id) &&
            kl_map_put(&seen, kl_slice_str(x->location), out) == NULL) {
            kl_buf_printf(out, "%s%s", seen.count > 1 ? ", " : "", x->location);
        }
    }
}

/* ---- aliases ---- */

void kl__erased_aliases_put(struct kl_batch *batch, const struct kl_map *aliases) {
    const struct kl_map_entry *alias;
    for (size_t it = 0; (alias = kl_map_next(aliases, &it)) != NULL;) {
        kl_autofree char *key = kl_xprintf("%cu%.*s", KL_META_ORIGIN, (int)alias->key_len, (const char *)alias->key);
        kl_batch_put(batch, KL_CF_META, kl_slice_str(key), kl_slice(&(char){VERSION}, 1));
    }
}

enum kl_rc kl__erased_aliases(struct kl_engine *e, struct kl_map *out, struct kl_err *err) {
    kl_auto_iter *it = seek(e, 'u');
    for (; kl_iter_valid(it); kl_iter_next(it)) {
        kl_map_put(out, kl_slice_from(kl_iter_key(it), 2), out);
    }
    return kl_iter_status(it, err);
}
