/* Garbage collection of files that no segment references. A file gets a garbage record no later than the commit that
 * removes its segment, and is deleted once no snapshot can read it. A file from a flush or a compaction also gets one
 * before it is moved to its storage, and the commit that references the file deletes that record. As a result, a crash
 * leaves no orphaned segment files.
 *
 * In a storage that a copy of the data directory would share, the records of background work wait for a grace period
 * (storage_token.h). Their keys follow the shard's other ones, so that most sweeps skip them with one seek.
 *
 *   Key:    KL_META_GARBAGE u8 | shard u16 be | hash of the value u64
 *   Value:  version u8 (1) | storage id, 0 | path, 0
 *
 *   Key:    KL_META_GARBAGE u8 | shard u16 be | KL__GARBAGE_WAITS | the same hash u64
 *   Value:  version u8 (2) | is deleted u8 | due i64 le | next attempt i64 le | storage id, 0 | path, 0 */
#include "storage/files/garbage.h"
#include "base/format.h"
#include "storage/files/garbage_internal.h"
#include "storage/files/storage_token.h"
#include "storage/files/storages.h"

#include <xxhash.h>

#define WAITING_HEADER_BYTES 18

/* Appends the key of a file's record to `out`, and returns it. */
static struct kl_slice make_key(
    const struct kl__shard *s, const struct kl__garbage *g, bool waits, struct kl_buf *out) {
    kl_auto_buf location = {0};
    kl_buf_u8(&location, 1);
    kl_buf_append(&location, g->storage_id, strlen(g->storage_id) + 1);
    kl_buf_append(&location, g->path, strlen(g->path) + 1);
    uint64_t hash = XXH3_64bits(location.data, location.len);

    kl_buf_u8(out, KL_META_GARBAGE);
    kl_buf_be16(out, s->id);
    kl_buf_slice(out, waits ? KL__GARBAGE_WAITS : KL_SLICE_NONE);
    kl_buf_append(out, &hash, sizeof(hash));
    return kl_buf_view(out);
}

/* Forgets when a garbage record was listed, because the record is being replaced or deleted. */
static void forget_listing(struct kl__cold *c, struct kl_slice key) {
    pthread_mutex_lock(&c->removed_lock);
    kl_map_del(&c->listed, key);
    pthread_mutex_unlock(&c->removed_lock);
}

void kl__garbage_put_record(struct kl__writer *w, struct kl__shard *s, const struct kl__garbage *g) {
    const bool waits = g->due_s != 0;
    kl_auto_buf key = {0};
    kl_auto_buf value = {0};
    kl_buf_u8(&value, waits ? 2 : 1);
    if (waits) {
        kl_buf_u8(&value, g->is_deleted);
        kl_buf_le64(&value, (uint64_t)g->due_s);
        kl_buf_le64(&value, (uint64_t)g->next_s);
    }
    kl_buf_append(&value, g->storage_id, strlen(g->storage_id) + 1);
    kl_buf_append(&value, g->path, strlen(g->path) + 1);
    forget_listing(w->engine->archive.cold, make_key(s, g, waits, &key));
    kl_batch_put(s->batch, KL_CF_META, kl_buf_view(&key), kl_buf_view(&value));
}

void kl__garbage_delete_record(struct kl__writer *w, struct kl__shard *s, struct kl_slice key) {
    forget_listing(w->engine->archive.cold, key);
    kl_batch_del(s->batch, KL_CF_META, key);
}

static bool may_wait(struct kl_engine *e, const char *storage_id) {
    return KL_WRITES(KL_FORMAT_0_4) && kl__storage_is_shared(e, storage_id);
}

void kl__garbage_put_replaced(
    struct kl__writer *w, struct kl__shard *s, const char *storage_id, const char *path, int64_t grace_s) {
    int64_t due_s = grace_s > 0 && may_wait(w->engine, storage_id) ? kl_clock_wall_ms() / 1000 + grace_s : 0;
    kl__garbage_put_record(w, s, &(struct kl__garbage){storage_id, path, .due_s = due_s, .next_s = due_s});
}

void kl__garbage_put(struct kl__writer *w, struct kl__shard *s, const char *storage_id, const char *path) {
    kl__garbage_put_replaced(w, s, storage_id, path, 0);
}

void kl__garbage_drop(struct kl__writer *w, struct kl__shard *s, const char *storage_id, const char *path) {
    const struct kl__garbage g = {.storage_id = storage_id, .path = path};
    kl_auto_buf key = {0};
    kl__garbage_delete_record(w, s, make_key(s, &g, false, &key));
    if (may_wait(w->engine, storage_id)) {
        kl_buf_clear(&key);
        kl__garbage_delete_record(w, s, make_key(s, &g, true, &key));
    }
}

/* ---- segment files ---- */

/* Returns true if `path` is in the same directory as the file `other`, and not in a subdirectory. */
static bool is_same_dir(const char *path, const char *other) {
    const char *name = strrchr(other, '/');
    size_t dir_len = name != NULL ? (size_t)(name + 1 - other) : 0;
    return strncmp(path, other, dir_len) == 0 && strchr(path + dir_len, '/') == NULL;
}

bool kl__segments_share_dir(const struct kl_segment *a, const struct kl_segment *b) {
    return strcmp(a->storage_id, b->storage_id) == 0 && is_same_dir(a->path, b->path);
}

/* Returns true if a remaining segment has its file in the same directory as the segment `of`. Also returns true if a
 * segment record cannot be read. Encrypted segments do not keep the manifest of a plaintext one. */
static bool dir_is_in_use(
    struct kl__writer *w, struct kl__shard *s, const struct kl__garbage_segments *g, const struct kl_segment *of) {
    struct kl_key prefix;
    bool found = false;
    kl_key_scope(&prefix, &g->scope);
    struct kl_iter_options o = {.cf = KL_CF_SEG, .prefix = kl_key_view(&prefix)};
    struct kl_iter *it = kl_batch_iter(s->batch, &o);
    for (kl_iter_seek_first(it); !found && kl_iter_valid(it); kl_iter_next(it)) {
        struct kl_arena_mark mark = kl_arena_mark(&w->scratch);
        struct kl_slice rest;
        struct kl_scope scope;
        struct kl_segment x;
        uint32_t table;
        bool known = kl_key_parse(kl_iter_key(it), &scope, &table, &rest) == KL_OK;
        if (!(known && table == g->dropped_table) && !kl_slice_eq(kl_iter_value(it), KL__NO_SEGMENT)) {
            found = kl_segment_decode(kl_iter_value(it), kl_key_row_seq(kl_iter_key(it)), &w->scratch, &x) != KL_OK ||
                    (x.header.len == of->header.len && kl__segments_share_dir(&x, of));
        }
        kl_arena_rewind(&w->scratch, mark);
    }
    struct kl_err ignored;
    return kl_iter_end(it, KL_OK, &ignored) != KL_OK || found;
}

void kl__garbage_segments(struct kl__writer *w, struct kl__shard *s, const struct kl__garbage_segments *g) {
    char manifest[KL_OBJECT_STORE_PATH_MAX + sizeof(KL__MANIFEST)];
    const struct kl_segment *last = NULL;
    for (size_t i = 0; i < g->n; i++) {
        const struct kl_segment *x = &g->list[i];
        if (x->rows == 0) {
            continue;
        }
        kl__garbage_put_replaced(w, s, x->storage_id, x->path, g->grace_s);
        if ((last == NULL || !kl__segments_share_dir(x, last)) && !dir_is_in_use(w, s, g, x)) {
            kl__manifest_path(x->path, manifest);
            kl__garbage_put_replaced(w, s, x->storage_id, manifest, g->grace_s);
        }
        last = x;
    }
}

/* ---- reading records ---- */

bool kl__garbage_decode(struct kl_slice key, struct kl_slice value, struct kl__garbage *ret) {
    struct kl_reader r;
    kl_reader_init(&r, kl_slice_from(key, 1));
    if (kl_read_be16(&r) == KL__TOKEN_SHARD) {
        return false;
    }
    *ret = (struct kl__garbage){0};
    kl_reader_init(&r, value);
    const size_t header = kl_read_u8(&r) == 2 ? WAITING_HEADER_BYTES : 1;
    if (header > 1) {
        ret->is_deleted = kl_read_u8(&r) != 0;
        ret->due_s = (int64_t)kl_read_le64(&r);
        ret->next_s = (int64_t)kl_read_le64(&r);
    }
    if (value.len < header + 2 || value.ptr[value.len - 1] != '\0') {
        return false;
    }
    ret->storage_id = value.ptr + header;
    ret->path = ret->storage_id + strlen(ret->storage_id) + 1;
    return ret->path < value.ptr + value.len;
}

enum kl_rc kl__garbage_each_at(
    struct kl_engine *e, struct kl_snapshot *snap, kl__visit_file *visit, void *ctx, struct kl_err *err) {
    struct kl_iter *it = kl_record_iter(e->options.store, KL_META_GARBAGE, snap);
    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        struct kl__garbage f;
        if (kl__garbage_decode(kl_iter_key(it), kl_iter_value(it), &f) && !f.is_deleted) {
            visit(ctx, f.storage_id, f.path);
        }
    }
    return kl_iter_end(it, KL_OK, err);
}

enum kl_rc kl__garbage_each(struct kl_engine *e, kl__visit_file *visit, void *ctx, struct kl_err *err) {
    return kl__garbage_each_at(e, NULL, visit, ctx, err);
}
