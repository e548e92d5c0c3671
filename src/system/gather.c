/* The leader of each other group returns the rows for the shards that it owns. The results are combined only if all
 * groups had the same shard map, so that a move neither omits nor repeats a user.
 *
 *     gather     relation u32 | column count u16 | session | is list u8 | count u32 | the listed users
 *                | [1 u8, only for system.connectors: requests the times of errors]
 *     response   version of the shard map u64 | for each row: values, as in remote.c | [time of last_error i64] */
#include "system/gather.h"
#include "modules/connectors/connector.h"
#include "sql/exec/notices.h"
#include "sql/settings/session_codec.h"
#include "storage/rpc/peer_requests.h"
#include "storage/rpc/routing.h"
#include "storage/scan/scan.h"

#include "catalog/pg_relations.h"
#include <stdlib.h>

#define COLUMNS_MAX 32
#define ROWS_BYTES (KL_PEER_BODY_MAX / 2)

static const struct gathered {
    uint32_t relation;
    const char *user; /* the column whose user determines the group of a row; without one, each group has other rows */
    size_t n_keys;    /* if not 0, rows that agree in this many leading columns are merged */
    const char *sums[8];
    bool is_partial;   /* omits unavailable groups, and does not depend on the shard map */
    bool needs_group0; /* a partial table that would mislead without the rows of group 0 */
} tables[] = {
    {.relation = KL_SYS_AUDIT_LOG, .is_partial = true},
    {.relation = KL_SYS_JOBS, .is_partial = true, .needs_group0 = true},
    {.relation = KL_SYS_EXPORTS, .is_partial = true},
    {.relation = KL_SYS_TOPIC_OFFSETS},
    {.relation = KL_SYS_TOPIC_GROUPS},
    {.relation = KL_SYS_TOPIC_PARTITIONS},
    {.relation = KL_SYS_USER_STATS, .user = "user_id"},
    {.relation = KL_SYS_QUOTAS, .user = "user_id"},
    {.relation = KL_SYS_MANIFEST, .user = "scope"},
    {.relation = KL_SYS_TOPICS, .n_keys = 1, .sums = {"messages", "bytes", "lag"}},
    {.relation = KL_SYS_CONNECTORS, .n_keys = 2, .sums = {"lag", "done", "given_up", "held", "lost"}},
    {.relation = KL_SYS_TABLE_STATS,
        .n_keys = 2,
        .sums = {"partitions", "rows", "hot_bytes", "cold_bytes", "cold_files", "uploads", "upload_bytes"}},
};

static const struct gathered *find_table(uint32_t relation) {
    for (size_t i = 0; i < KL_LEN(tables); i++) {
        if (tables[i].relation == relation) {
            return &tables[i];
        }
    }
    return NULL;
}

bool kl__system_is_gathered(const struct kl_engine *e, const struct kl_table *t) {
    return kl__has_other_groups(e) && find_table(t->id) != NULL;
}

static size_t column_of(const struct kl_table *t, const char *name) {
    size_t i = 0;
    while (strcmp(t->cols[i].name, name) != 0) {
        i++;
        KL_ASSERT(i < t->n_cols);
    }
    return i;
}

/* Returns a number that increases whenever a shard changes its owner. */
static uint64_t map_version(struct kl_engine *e) {
    uint64_t sum = 0;
    for (unsigned shard = KL_SHARD_USER0; shard < e->n_shards; shard++) {
        sum += kl__shard_placement(e, (uint16_t)shard).epoch;
    }
    return sum;
}

/* ---- the rows of one group ---- */

/* Returns true if this group reports the row. Group 0 reports the global data, of which every group has a copy. */
static bool is_own_row(
    struct kl_engine *e, const struct kl_cat *cat, const struct kl_table *t, const struct kl_val *row) {
    if (t->id == KL_SYS_TABLE_STATS || t->id == KL_SYS_MANIFEST) {
        const struct kl_table *described = kl_cat_table(
            cat, kl_val_slice(&row[column_of(t, "namespace_id")]), kl_val_slice(&row[column_of(t, "table_name")]));
        if (described == NULL || kl_table_is_shared(described)) {
            return kl__owns_global_data(e);
        }
    }
    const char *column = find_table(t->id)->user;
    if (column == NULL) {
        return true;
    }
    const struct kl_val *user = &row[column_of(t, column)];
    return kl__own_group(e) == (user->null ? 0 : kl__group_of_user(e, kl_val_slice(user)));
}

static enum kl_rc put_error_time(
    struct kl_engine *e, const struct kl_val *connector, struct kl_buf *out, struct kl_err *err) {
    kl_autofree char *name =
        kl_xprintf("%.*s.%.*s", KL_FMT(kl_val_slice(&connector[0])), KL_FMT(kl_val_slice(&connector[1])));
    struct kl_connector_status status;
    KL_TRY(kl_connector__status_get(e->options.store, name, &status, err));
    kl_buf_le64(out, (uint64_t)status.error_us);
    return KL_OK;
}

/* Writes the response for this group. `query` supplies the engine, the session, the deadline and the users. */
static enum kl_rc put_own_rows(
    struct kl__sys query, uint32_t relation, bool has_times, struct kl_buf *out, struct kl_err *err) {
    struct kl_engine *e = query.engine;
    struct kl_cat *cat = kl_catalog_acquire(e->options.catalog);
    struct kl_table *t = kl_cat_table_by_id(cat, relation);
    struct kl_arena arena;
    int16_t slots[COLUMNS_MAX];
    struct kl_val row[COLUMNS_MAX];
    KL_ASSERT(t->n_cols <= COLUMNS_MAX);
    for (size_t i = 0; i < t->n_cols; i++) {
        slots[i] = (int16_t)i;
    }
    kl_arena_init(&arena, e->options.query_memory_bytes);
    const struct kl_scan scan = {.thread = KL_THREAD_BACKGROUND,
        .table = t,
        .until = query.until,
        .slots = slots,
        .n_slots = t->n_cols,
        .arena = &arena};
    const struct kl__system_reader reader = {.engine = e, .catalog = e->options.catalog, .session = query.session};
    struct kl__sys r = {.engine = e,
        .session = query.session,
        .until = query.until,
        .users = query.users,
        .arena = &arena,
        .width = t->n_cols};

    uint64_t version = map_version(e);
    struct kl_source *source = NULL;
    kl_buf_le64(out, version);
    enum kl_rc rc = query.width == t->n_cols ? kl__sys_open_local(&r, &reader, &scan, &source, err)
                                             : kl_fail(err, KL_E_UNSUPPORTED, "%s has other columns in group %u",
                                                   t->qualified.ptr, kl__own_group(e));
    while (rc == KL_OK && (rc = source->next(source, row, err)) == KL_OK) {
        kl__sys_encode_values(row, is_own_row(e, cat, t, row) ? t->n_cols : 0, out);
        rc = has_times ? put_error_time(e, row, out, err) : KL_OK;
        if (out->failed || out->len > ROWS_BYTES) {
            rc = kl_fail(err, KL_E_TOO_LARGE, "%s exceeds the limit of %zu bytes in group %u", t->qualified.ptr,
                ROWS_BYTES, kl__own_group(e));
        }
    }
    if (source != NULL) {
        source->close(source);
    }
    kl_arena_deinit(&arena);
    kl_cat_release(cat);
    if (rc != KL_E_END) {
        return rc;
    }
    return map_version(e) == version ? KL_OK : kl_fail(err, KL_E_WRONG_GROUP, "a shard has moved");
}

/* Handles the request "gather" on the leader. */
static enum kl_rc serve(
    void *ctx, uint16_t from, const char *rest, struct kl_slice request, struct kl_buf *response, struct kl_err *err) {
    struct kl_engine *e = ctx;
    const struct kl_deadline until = {
        kl_clock_mono_ns() + e->replication.peer_pools->leader_ms * 1000000, &e->stopping};
    struct kl_reader in;
    kl_reader_init(&in, request);
    uint32_t relation = kl_read_le32(&in);
    struct kl__sys query = {.engine = e, .until = &until, .width = kl_read_le16(&in)};
    kl_auto_session caller = {0};
    kl_session_decode(&in, &caller);
    query.session = &caller.session;
    query.users.is_list = kl_read_u8(&in) != 0;
    query.users.n = kl_read_le32(&in);
    in.failed |= find_table(relation) == NULL || query.users.n > request.len;
    KL_TRY(kl__check_read(&in, err));

    kl_autofree struct kl_slice *list = kl_xcalloc(query.users.n + 1, sizeof(*list));
    for (size_t i = 0; i < query.users.n; i++) {
        list[i] = kl_read_lstr(&in);
    }
    query.users.list = list;
    bool has_times = relation == KL_SYS_CONNECTORS && in.ptr != in.end && kl_read_u8(&in) != 0;
    KL_TRY(kl__check_read(&in, err));
    KL_TRY(kl__wait_until_current(e, true, err));
    return put_own_rows(query, relation, has_times, response, err);
}

const struct kl_peer_source kl__gather_service = {.kind = "gather", .handle = serve};

/* ---- combining the groups ---- */

void kl__sys_warn_partial(struct kl__sys *r, const struct kl_table *t, unsigned group) {
    kl_autofree char *message =
        kl_xprintf("%s omits the rows of group %u, which is unavailable", t->qualified.ptr, group);
    if (r->notices != NULL) {
        kl_notices_add(r->notices,
            &(struct kl_notice){
                .severity = KL_SEVERITY_WARNING, .sqlstate = KL_S("01000"), .message = kl_slice_str(message)});
    }
}

/* The rows that have been combined so far. */
struct merging {
    bool has_times;
    struct kl_map numbers;  /* maps each key to the number of its row, starting at 1 */
    struct kl_map error_us; /* maps the key of a connector to the time of its last_error, plus 1 */
};

/* Merges the columns of system.connectors that are not sums. The row with the worse state supplies the error, or else
 * the one with the newer error. Returns true if that is `other`. */
static bool merge_connector(const struct kl_table *t, struct kl_val *row, const struct kl_val *other, bool is_newer) {
    size_t state = column_of(t, "state"), error = column_of(t, "last_error"), age = column_of(t, "lag_seconds");
    const struct kl_slice own_state = kl_val_slice(&row[state]), other_state = kl_val_slice(&other[state]);
    bool is_running = kl_slice_eq_str(own_state, "running");
    bool is_worse = is_running && kl_slice_eq_str(other_state, "retrying");
    bool is_peer = (is_running || kl_slice_eq_str(own_state, "retrying")) && kl_slice_eq(own_state, other_state);
    bool replaces = is_worse || row[error].null || (is_peer && is_newer && !other[error].null);

    row[age].i = KL_MAX(row[age].i, other[age].i);
    row[state] = is_worse ? other[state] : row[state];
    row[error] = replaces ? other[error] : row[error];
    return replaces;
}

/* Appends the encoded rows. */
static enum kl_rc add_rows(
    struct kl__sys *r, const struct kl_table *t, struct kl_reader *in, struct merging *m, struct kl_err *err) {
    const struct gathered *g = find_table(t->id);
    while (in->ptr < in->end && !r->failed) {
        struct kl_slice key = kl_slice(in->ptr, 0);
        for (size_t i = 0; i < t->n_cols; i++) {
            kl__sys_put(r, kl__sys_decode_value(in, &t->cols[i]));
            key.len = i < g->n_keys ? (size_t)(in->ptr - key.ptr) : key.len;
        }
        uintptr_t error_us = m->has_times ? kl_read_le64(in) : 0;
        KL_TRY(kl__check_read(in, err));
        if (g->n_keys == 0 || r->failed) {
            continue;
        }
        uintptr_t first = (uintptr_t)kl_map_get(&m->numbers, key);
        if (first == 0) {
            kl_map_put(&m->numbers, key, (void *)(uintptr_t)r->n);
            kl_map_put(&m->error_us, key, (void *)(error_us + 1));
            continue;
        }
        r->n--;
        bool is_newer = error_us >= (uintptr_t)kl_map_get(&m->error_us, key);
        if (t->id == KL_SYS_CONNECTORS &&
            merge_connector(t, &r->vals[(first - 1) * r->width], &r->vals[r->n * r->width], is_newer)) {
            kl_map_put(&m->error_us, key, (void *)(error_us + 1));
        }
        for (const char *const *name = g->sums; *name != NULL; name++) {
            size_t i = column_of(t, *name);
            r->vals[(first - 1) * r->width + i].i += r->vals[r->n * r->width + i].i;
        }
    }
    return KL_OK;
}

/* Replaces the rows of `r` with those of all groups. Returns KL_E_WRONG_GROUP if their shard maps differ. */
static enum kl_rc gather_once(
    struct kl__sys *r, const struct kl_table *t, struct kl_slice request, bool has_times, struct kl_err *err) {
    struct kl_engine *e = r->engine;
    const uint64_t version = map_version(e);
    bool is_private =
        find_table(t->id)->user != NULL && t->id != KL_SYS_MANIFEST && !kl_role_is_admin(r->session->role);
    bool is_partial = find_table(t->id)->is_partial;
    const uint16_t home = kl__group_of_user(e, r->session->user);
    struct kl_buf response = {0};
    struct merging merged = {.has_times = has_times};
    enum kl_rc rc = kl_deadline_check(r->until, err);
    r->n = 0;
    for (uint16_t group = 0; group < KL_RAFT_GROUPS_MAX && rc == KL_OK && !r->failed; group++) {
        if (is_private ? group != home : !kl__group_is_active(e, group)) {
            continue;
        }
        bool is_optional = is_partial && (group != 0 || !find_table(t->id)->needs_group0) && group != kl__own_group(e);
        if (is_optional && kl__group_is_silent(e, group)) {
            kl__sys_warn_partial(r, t, group);
            continue;
        }
        const struct kl__group_request q = {.group = group, .name = "gather/", .body = request};
        kl_buf_clear(&response);
        rc = group == kl__own_group(e) ? put_own_rows(*r, t->id, has_times, &response, err)
                                       : kl__request_from_group(e, &q, &response, err);
        if (is_optional && rc == KL_E_CLUSTER_UNAVAILABLE) {
            kl__sys_warn_partial(r, t, group);
            kl_err_clear(err);
            rc = KL_OK;
            continue;
        }
        const struct kl_slice rows = kl_arena_dup(r->arena, kl_buf_view(&response));
        r->failed |= rows.ptr == NULL;
        if (rc == KL_OK && !r->failed) {
            struct kl_reader in;
            kl_reader_init(&in, rows);
            rc = kl_read_le64(&in) == version || is_partial ? add_rows(r, t, &in, &merged, err) : KL_E_WRONG_GROUP;
        }
    }
    kl_map_deinit(&merged.numbers);
    kl_map_deinit(&merged.error_us);
    kl_buf_deinit(&response);
    return rc;
}

static int by_first_column(const void *a, const void *b) { return kl_slice_cmp(kl_val_slice(a), kl_val_slice(b)); }

enum kl_rc kl__sys_gather(struct kl__sys *r, const struct kl_table *t, struct kl_err *err) {
    struct kl_buf request = {0};
    size_t n_users = r->users.is_list ? r->users.n : 0;
    kl_buf_le32(&request, t->id);
    kl_buf_le16(&request, (uint16_t)t->n_cols);
    kl_session_encode(r->session, &request);
    kl_buf_u8(&request, r->users.is_list);
    kl_buf_le32(&request, (uint32_t)n_users);
    for (size_t i = 0; i < n_users; i++) {
        kl_buf_lstr(&request, r->users.list[i]);
    }
    bool has_times = t->id == KL_SYS_CONNECTORS;
    if (has_times) {
        kl_buf_u8(&request, 1);
    }

    int64_t since_ms = 0;
    enum kl_rc rc = KL_OK;
    while (rc == KL_OK && (rc = gather_once(r, t, kl_buf_view(&request), has_times, err)) == KL_E_WRONG_GROUP) {
        rc = kl__wait_for_move(r->engine, &since_ms, err);
    }
    kl_buf_deinit(&request);
    if (rc == KL_OK && !r->failed && r->n > 0 && t->id == KL_SYS_QUOTAS) { /* plans rely on its order by user_id */
        qsort(r->vals, r->n, r->width * sizeof(*r->vals), by_first_column);
    }
    return r->failed ? kl_fail_memory(err) : rc;
}
