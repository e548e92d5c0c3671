/* Queries over all users in a cluster with several Raft groups.
 *
 * Only group 0 writes such a query's record. Entries move with their shards, so all groups must use the same stamp, and
 * derive it from the record. The backfill is a task. A group that has missed changes requests a new record.
 *
 *     standing-restart/   query id i64 | stamp u64 */
#include "modules/standing/internal.h"
#include "modules/standing/shards.h"
#include "modules/state.h"
#include "storage/rpc/group_requests.h"
#include "storage/writer/replicate.h"

#include <xxhash.h>

#define REQUEST_MS 1000

uint64_t kl__standing_shared_stamp(const struct kl__standing_query *q) {
    const struct kl_table *t = q->bound.plan != NULL ? q->bound.plan->table : NULL;
    char bytes[32];
    struct kl_buf input = kl_buf_on(bytes, sizeof(bytes));
    kl_buf_le64(&input, q->definition.stamp);
    kl_buf_le32(&input, t != NULL ? t->id : 0);
    kl_buf_le32(&input, t != NULL ? t->version : 0);
    return XXH3_64bits(input.data, input.len) | 1;
}

struct kl_slice kl__standing_generation_encode(int64_t id, uint64_t stamp, char out[KL__GENERATION_BYTES]) {
    struct kl_buf b = kl_buf_on(out, KL__GENERATION_BYTES);
    kl_buf_le64(&b, (uint64_t)id);
    kl_buf_le64(&b, stamp);
    return kl_buf_view(&b);
}

struct kl__standing_query *kl__standing_by_generation(struct kl_engine *e, struct kl_slice generation) {
    struct kl_reader r;
    kl_reader_init(&r, generation);
    struct kl__standing_query *q = kl__standing_by_id(e->modules->standing, (int64_t)kl_read_le64(&r));
    if (q != NULL && (q->stamp != kl_read_le64(&r) || q->topic == NULL)) {
        kl__standing_unref(q);
        return NULL;
    }
    return q;
}

void kl__standing_request_restart(struct kl_engine *e, const struct kl__standing_query *q) {
    char bytes[KL__GENERATION_BYTES];
    struct kl_buf response = {0};
    const struct kl__group_request request = {
        0, "standing-restart/", kl__standing_generation_encode(q->definition.id, q->stamp, bytes), REQUEST_MS};
    (void)kl__request_from_group(e, &request, &response, &(struct kl_err){0});
    kl_buf_deinit(&response);
    e->modules->standing->has_work = true; /* repeats the request until the new record arrives */
}

/* Makes the maintenance of group 0's leader start a new generation. */
static enum kl_rc serve_restart(
    void *ctx, uint16_t from, const char *rest, struct kl_slice request, struct kl_buf *response, struct kl_err *err) {
    struct kl_engine *e = ctx;
    if (e->follows || !kl__owns_global_data(e)) {
        return kl__fail_not_leader(e, err);
    }
    struct kl__standing_query *q = kl__standing_by_generation(e, request);
    if (q != NULL) {
        q->needs_restart = e->modules->standing->has_work = true;
    }
    kl__standing_unref(q);
    return KL_OK;
}

const struct kl_peer_source kl__standing_restart_service = {.kind = "standing-restart", .handle = serve_restart};
