/* The steps of the encryption job that each server runs on its own disk.
 *
 *   request "encryption/"   step u8 | the fields of struct request after it, each as a u64 le
 *
 * A rotation gives the new keys of the store and the log the id of the new root key, so a repeated step adds no key. */
#include "kv/rewrite.h"
#include "modules/encryption/internal.h"
#include "modules/users/export/files.h"
#include "storage/files/file_cache.h"

#include <inttypes.h>
#include <stdlib.h>

#define STORED_MS 10000
#define CHECK_MS 10000
#define LOG_MS 3000

struct request {
    enum kl__member_step step;
    uint64_t master_key; /* the leader's fingerprint */
    uint64_t new_root;   /* 0 unless a rotation is in progress */
    uint64_t index;      /* last entry to remove from the log */
    uint64_t stored;     /* entry to wait for */
};

/* Implements KL__MEMBER_STORE. */
static enum kl_rc rewrite_store(struct kl_engine *e, uint64_t new_root, const _Atomic bool *stop, struct kl_err *err) {
    struct kl_keyset *keys = kl_kv_keys(e->options.store);
    if (new_root != 0) {
        KL_TRY(kl_keyset_rotate(keys, new_root, err));
    }
    if (new_root != 0 && e->cluster != NULL) {
        KL_TRY(kl_keyset_rotate(kl_raft_keys(e->cluster), new_root, err));
    }
    KL_TRY(kl__exports_encrypt(e, stop, err));
    if (!kl_keyset_status(keys).has_old_files) {
        return KL_OK;
    }

    /* Vector graphs use the store's key, and are rebuilt if their files are missing. */
    kl_autofree char *graphs = e->options.data_dir != NULL ? kl_xprintf("%s/vectors", e->options.data_dir) : NULL;
    if (graphs != NULL && kl_dir_remove(graphs) != KL_OK) {
        return kl_fail(err, KL_E_IO, "could not remove \"%s\"", graphs);
    }
    KL_TRY(kl_fault_check("encryption.store", err));
    return kl_kv_rewrite(e->options.store, stop, err);
}

/* Implements KL__MEMBER_SCRUB_LOG. */
static enum kl_rc scrub_log(
    struct kl_engine *e, const struct request *request, const _Atomic bool *stop, struct kl_err *err) {
    struct kl_keyset *keys = kl_raft_keys(e->cluster);
    struct kl_position durable;
    if (kl_keyset_status(kl_kv_keys(e->options.store)).has_old_files ||
        (request->new_root != 0 && kl_keyset_status(keys).newest_id != request->new_root)) {
        return kl_fail(err, KL_E_IO, "the store was replaced while the job was running");
    }
    /* This node may have copied a plaintext export from a node whose turn came later. */
    KL_TRY(kl__exports_encrypt(e, stop, err));

    KL_TRY(kl_kv_flush(e->options.store, KL_CF_META, err));
    KL_TRY(kl_commit_log_durable(e->options.store, &durable, err));
    kl_raft_durable(e->cluster, durable);
    KL_TRY(kl_raft_scrub(e->cluster, request->index, &(struct kl_deadline){kl__deadline_in(LOG_MS), stop}, err));
    KL_TRY(kl_fault_check("encryption.log", err));
    return kl_keyset_status(keys).has_old_files ? kl_keyset_retire(keys, err) : KL_OK;
}

/* Runs a step that changes files, unless the request belongs to an earlier job. */
static enum kl_rc run_locked(
    struct kl_engine *e, const struct request *request, const _Atomic bool *stop, struct kl_err *err) {
    struct kl_encryption_state state;
    KL_TRY(kl_encryption_state_get(e->options.user_keys, NULL, &state, err));
    if (state.new_root != request->new_root) {
        return kl_fail(err, KL_E_IO, "the request belongs to an earlier job");
    }
    KL_TRY(kl_root_keys_load(e->options.user_keys, err));
    switch (request->step) {
    case KL__MEMBER_STORE:
        return rewrite_store(e, request->new_root, stop, err);
    case KL__MEMBER_SEAL_LOG:
        kl_raft_scrub_begin(e->cluster, request->index);
        return KL_OK;
    case KL__MEMBER_SCRUB_LOG:
        return scrub_log(e, request, stop, err);
    case KL__MEMBER_CACHE:
        return kl__file_cache_prune(e, err);
    default:
        return kl_fail(err, KL_E_INVALID_INPUT, "malformed encryption request");
    }
}

/* Checks the master key, and runs a step on this server. */
static enum kl_rc run_step(
    struct kl_engine *e, const struct request *request, const _Atomic bool *stop, struct kl_err *err) {
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* the step of a deposed leader may still be running */
    uint64_t own = kl_master_key_fingerprint(e->options.master_key, false);
    if (own == 0 || own != request->master_key) {
        return kl_fail(err, KL_E_EXEC, "encryption.master_key is %016" PRIx64 ", but the leader's is %016" PRIx64, own,
            request->master_key);
    }
    if (request->step == KL__MEMBER_CHECK) {
        return KL_OK;
    }
    if (e->cluster != NULL) {
        KL_TRY(kl__wait_stored(e, request->stored, STORED_MS, err));
    }
    pthread_mutex_lock(&lock);
    enum kl_rc rc = run_locked(e, request, stop, err);
    pthread_mutex_unlock(&lock);
    return rc;
}

/* Decodes and runs the leader's request. */
static enum kl_rc handle_step(
    void *ctx, uint16_t from, const char *rest, struct kl_slice body, struct kl_buf *response, struct kl_err *err) {
    struct kl_engine *e = ctx;
    struct request request;
    struct kl_reader r;
    kl_reader_init(&r, body);
    request.step = kl_read_u8(&r);
    request.master_key = kl_read_le64(&r);
    request.new_root = kl_read_le64(&r);
    request.index = kl_read_le64(&r);
    request.stored = kl_read_le64(&r);
    if (r.failed || request.index > request.stored) {
        return kl_fail(err, KL_E_INVALID_INPUT, "malformed encryption request");
    }
    kl_pool_wait_begin();
    enum kl_rc rc = run_step(e, &request, &e->stopping, err);
    kl_pool_wait_end();
    return rc;
}

const struct kl_peer_source kl__encryption_requests = {.kind = "encryption", .handle = handle_step};

enum kl_rc kl__encrypt_members(
    struct kl_engine *e, enum kl__member_step step, uint64_t index, const _Atomic bool *stop, struct kl_err *err) {
    struct kl_encryption_state state;
    struct kl__peers peers = {0};
    KL_TRY(kl_encryption_state_get(e->options.user_keys, NULL, &state, err));
    struct request request = {step, kl_master_key_fingerprint(e->options.master_key, false), state.new_root, index, 0};
    if (e->cluster != NULL) {
        request.stored = kl__stored_index(e);
        kl__peers_status(e, &peers);
    }

    char storage[64];
    struct kl_buf body = kl_buf_on(storage, sizeof(storage));
    kl_buf_u8(&body, (uint8_t)step);
    kl_buf_le64(&body, request.master_key);
    kl_buf_le64(&body, request.new_root);
    kl_buf_le64(&body, request.index);
    kl_buf_le64(&body, request.stored);
    for (size_t i = 0; i < peers.n; i++) {
        struct kl_err cause = {0};
        const struct kl_deadline until = {kl__deadline_in(step == KL__MEMBER_CHECK ? CHECK_MS : KL__REWRITE_MS), stop};
        enum kl_rc rc = kl__peer_call(e, &peers.list[i], "encryption/", kl_buf_view(&body), until, &cause);
        if (rc != KL_OK) {
            bool keeps_code = rc == KL_E_TIMEOUT || rc == KL_E_EXEC || *stop;
            return kl_fail(err, keeps_code ? rc : KL_E_IO, "server %u: %s", peers.list[i].node, cause.msg);
        }
    }
    return run_step(e, &request, stop, err);
}
