/* Generates system.manifest, with one row per partition that has archived files. Administrators see all partitions.
 * Other users see their own and those of the SHARED tables that they may read. */
#include "storage/scan/tiers.h"
#include "system/system_partitions.h"

struct listing {
    struct kl__sys *output;
    struct kl_table *table;
};

/* Appends the row for one partition. `text` is a scratch buffer. */
static void put_row(const struct listing *l, const struct kl_manifest *m, struct kl_buf *text) {
    struct kl__sys *r = l->output;
    const char *scope = m->user.len > 0 ? m->user.ptr : "shared";
    size_t scope_len = m->user.len > 0 ? m->user.len : strlen("shared");
    int64_t newest_us = 0;
    for (size_t i = 0; i < m->n_segments; i++) {
        newest_us = KL_MAX(newest_us, m->segments[i].created_us);
    }
    kl_buf_printf(text, "%s:%s:%.*s", l->table->ns, l->table->name, (int)scope_len, scope);
    kl__sys_buf(r, KL_T_TEXT, text);
    kl__sys_copy(r, KL_T_TEXT, kl_slice_str(l->table->ns));
    kl__sys_copy(r, KL_T_TEXT, kl_slice_str(l->table->name));
    kl__sys_copy(r, KL_T_TEXT, kl_slice(scope, scope_len));
    kl__sys_null(r, KL_T_TEXT);
    kl__sys_time(r, newest_us);
    kl__sys_time(r, newest_us);
    kl__sys_bool(r, false);
    kl__sys_text(r, "in_sync");
    kl_manifest_json(m, text);
    kl__sys_buf(r, KL_T_JSON, text);
}

/* Reads a partition's segments, and appends its row if any segment contains rows. */
static enum kl_rc visit_partition(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    const struct listing *l = ctx;
    struct kl__partition p = {.engine = l->output->engine, .table = l->table, .scope = *scope};
    struct kl_manifest m = {.table = l->table, .user = scope->user};
    struct kl_segment *list;
    struct kl_arena arena;
    struct kl_buf text = {0};
    size_t n;
    kl_arena_init(&arena, (size_t)64 << 20);
    enum kl_rc rc = kl__segments(&p, &arena, &list, &n, err);
    for (size_t i = 0; rc == KL_OK && i < n; i++) {
        if (list[i].rows > 0) {
            list[m.n_segments++] = list[i];
        }
    }
    if (m.n_segments > 0) {
        m.segments = list;
        m.now_us = list[m.n_segments - 1].created_us;
        put_row(l, &m, &text);
    }
    kl_buf_deinit(&text);
    kl_arena_deinit(&arena);
    return rc;
}

static enum kl_rc visit_user(struct listing *l, struct kl_slice user, struct kl_err *err) {
    const struct kl_scope scope = kl_table_scope(l->table, user, l->output->engine->user_shards);
    return visit_partition(l, &scope, err);
}

/* Visits the partitions of a table that the session may see and the query needs. */
static enum kl_rc visit_table(struct listing *l, struct kl_err *err) {
    const struct kl__sys *r = l->output;
    if (kl_table_is_shared(l->table) || !kl_role_is_admin(r->session->role)) {
        return visit_user(l, r->session->user, err);
    }
    if (!r->users.is_list) {
        return kl__each_partition_in(r->engine, KL_CF_SEG, l->table->id, visit_partition, l, err);
    }
    for (size_t i = 0; i < r->users.n; i++) {
        KL_TRY(visit_user(l, r->users.list[i], err));
    }
    return KL_OK;
}

static bool is_listed(const struct listing *l) {
    return kl_table_is_stored(l->table) && kl__may_have_segments(l->output->engine, l->table->id) &&
           kl_auth_may_read_all(l->output->session, l->table, NULL) == KL_OK;
}

enum kl_rc kl__sys_manifest_row(
    struct kl__sys *r, struct kl_table *t, const struct kl_scope *scope, struct kl_err *err) {
    struct listing l = {r, t};
    return is_listed(&l) ? visit_partition(&l, scope, err) : KL_OK;
}

enum kl_rc kl__sys_manifest(struct kl__sys *r, struct kl_err *err) {
    for (size_t i = 0; i < kl_cat_n_tables(r->cat); i++) {
        struct listing l = {r, kl_cat_table_at(r->cat, i)};
        if (is_listed(&l)) {
            KL_TRY(visit_table(&l, err));
        }
    }
    return kl__sys_rc(r);
}
