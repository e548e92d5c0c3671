/* Files, which all groups access in the same storages.
 *
 *     groups/probe     storage id | path      fails unless the receiver sees the file; both have a length prefix
 *     group-readers/   feed position u64 | timeout in milliseconds u32     see kl__group_wait_for_readers */
#include "cluster/sharding/internal.h"
#include "storage/files/replicas.h"

#include <stdlib.h>

#define PROBE_MS 5000
#define POLL_MS 10

enum kl_rc kl__serve_probe(struct kl__sharding_call *call, struct kl_err *err) {
    struct kl_engine *e = call->engine;
    const struct kl_slice id_text = kl_read_lstr(&call->body), path_text = kl_read_lstr(&call->body);
    KL_TRY(kl__check_read(&call->body, err));
    kl_autofree char *id = kl_xprintf("%.*s", KL_FMT(id_text));
    kl_autofree char *path = kl_xprintf("%.*s", KL_FMT(path_text));
    const struct kl_deadline until = {kl__deadline_in(PROBE_MS), &e->stopping};
    struct kl__open_storage *storage;
    uint64_t bytes;
    KL_TRY(kl__archive_open(e, id, &storage, err));
    enum kl_rc rc = kl_object_store_size(kl__archive_blob(storage), path, &bytes, &until, err);
    kl__archive_close(e, storage);
    if (rc == KL_E_NOT_FOUND) {
        return kl_fail(err, rc, "groups %u and %u do not share the location of storage \"%s\"%s", kl__own_group(e),
            call->group, id, strcmp(id, "local") == 0 ? "; set storage.local_url" : "");
    }
    return rc;
}

/* Writes a file to the storage, checks that group 0 sees it, and deletes it. */
static enum kl_rc probe_storage(struct kl_engine *e, const char *id, struct kl_err *err) {
    kl_autofree char *path = kl_xprintf("group-probe-%lld", (long long)kl_snowflake_next(e->options.ids));
    struct kl_deadline until = {.deadline_ns = kl__deadline_in(PROBE_MS)};
    struct kl__open_storage *storage;
    KL_TRY(kl__archive_open(e, id, &storage, err));
    enum kl_rc rc = kl_object_store_put(kl__archive_blob(storage), path, KL_S("probe"), &until, err);
    if (rc == KL_OK) {
        struct kl_buf body = {0}, response = {0};
        struct kl_reader r;
        kl_buf_lstr(&body, kl_slice_str(id));
        kl_buf_lstr(&body, kl_slice_str(path));
        const struct kl__group_request q = {.name = "groups/probe", .body = kl_buf_view(&body)};
        rc = kl__sharding_call(e, q, &response, &r, err);
        kl_buf_deinit(&body);
        kl_buf_deinit(&response);
        until.deadline_ns = kl__deadline_in(PROBE_MS);
        (void)kl_object_store_delete(kl__archive_blob(storage), path, &until, &(struct kl_err){0});
    } else if (rc == KL_E_IO) { /* a directory other than that of group 0 has no marker file */
        kl_err_prefix(err, "perhaps groups 0 and %u do not share the location of storage \"%s\"%s", kl__own_group(e),
            id, strcmp(id, "local") == 0 ? " (storage.local_url)" : "");
    }
    kl__archive_close(e, storage);
    return rc;
}

enum kl_rc kl__probe_storages(struct kl_engine *e, struct kl_err *err) {
    struct kl_cat *cat = kl_catalog_acquire(e->options.catalog);
    enum kl_rc rc = KL_OK;
    for (size_t i = 0; rc == KL_OK && i < kl_cat_n_storages(cat); i++) {
        rc = probe_storage(e, kl_cat_storage_at(cat, i)->id, err);
    }
    kl_cat_release(cat);
    return rc;
}

/* Waits until no node of this group reads a snapshot from before a feed position. */
static enum kl_rc serve_readers(
    void *ctx, uint16_t from, const char *rest, struct kl_slice request, struct kl_buf *response, struct kl_err *err) {
    struct kl_engine *e = ctx;
    struct kl_reader r;
    kl_reader_init(&r, request);
    uint64_t position = kl_read_le64(&r), stored = 0, index = 0;
    int64_t until_ms = kl_clock_mono_ms() + kl_read_le32(&r);
    KL_TRY(kl__check_read(&r, err));
    if (e->follows) {
        return kl__fail_not_leader(e, err);
    }
    do {
        if (stored == 0 && e->sharding->feed_position >= position) {
            stored = kl_kv_last_position(e->options.store);
            index = kl__stored_index(e);
        }
        if (stored != 0 && kl_kv_oldest_snapshot(e->options.store) >= stored) {
            return kl__replicas_wait_for_readers(e, index, KL_MAX(until_ms - kl_clock_mono_ms(), (int64_t)0), err);
        }
        kl__sharding_sleep(e, POLL_MS);
    } while (kl_clock_mono_ms() < until_ms && !e->stopping);
    return kl_fail(err, KL_E_CLUSTER_UNAVAILABLE, "obsolete files may still be in use in group %u", kl__own_group(e));
}

const struct kl_peer_source kl__group_readers_service = {.kind = "group-readers", .handle = serve_readers};
