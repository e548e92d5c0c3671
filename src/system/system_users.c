/* Generates the system tables that describe users' sessions, agent tokens, quotas, exports and erasures. */
#include "auth/agent.h"
#include "kv/log_loss.h"
#include "modules/state.h"
#include "modules/users/erasure/erasure.h"
#include "modules/users/erasure/notes.h"
#include "modules/users/export/files.h"
#include "storage/files/copied_directory.h"
#include "storage/files/origins.h"
#include "storage/files/restored_copies.h"
#include "storage/quota/quota.h"
#include "system/erasure_scan.h"
#include "system/system_internal.h"

#include <stdlib.h>

/* ---- sessions ---- */

/* Appends the row of system.sessions for one login. */
static enum kl_rc session_row(struct kl__sys *r, const struct kl_login *l) {
    struct kl_buf id = {0};
    kl_hex_encode(&id, kl_slice(l->grant.session, sizeof l->grant.session));
    kl__sys_buf(r, KL_T_TEXT, &id);
    kl_buf_deinit(&id);
    kl__sys_null(r, KL_T_BIGINT); /* backend_pid: a login has no PostgreSQL backend process */
    kl__sys_null(r, KL_T_TEXT);
    kl__sys_text(r, "active");
    kl__sys_null(r, KL_T_TEXT); /* transaction_id: transactions belong to requests rather than to logins */
    kl__sys_null(r, KL_T_TEXT);
    kl__sys_bool(r, false);
    kl__sys_optional(r, KL_T_TEXT, l->address);
    kl__sys_text(r, "http");
    kl__sys_time(r, l->opened_us);
    kl__sys_time(r, l->used_us);
    kl__sys_null(r, KL_T_TEXT);
    kl__sys_copy(r, KL_T_TEXT, l->user);
    kl__sys_optional(r, KL_T_TEXT, l->agent);
    kl__sys_time(r, l->expires_us);
    return kl__sys_rc(r);
}

enum kl_rc kl__sys_session(struct kl__sys *r, struct kl_slice key, struct kl_slice value, struct kl_err *err) {
    struct kl_login login;
    enum kl_rc rc = kl_login_read(r->engine->options.tokens, key, value, &login, err);
    if (rc != KL_OK) {
        return kl_ignore_missing(rc);
    }
    return session_row(r, &login);
}

/* ---- agent tokens ---- */

static void put_limit(struct kl__sys *r, uint64_t rows) {
    kl__sys_put(r, rows > 0 ? kl_val_i64((int64_t)rows) : kl_val_null(KL_T_BIGINT));
}

/* Appends the row of system.tokens for one agent token. */
static enum kl_rc token_row(struct kl__sys *r, const struct kl_agent_token *t) {
    struct kl_buf scopes = {0};
    kl_agent_scopes_format(t->agent.scopes, ", ", &scopes);
    kl__sys_copy(r, KL_T_TEXT, kl_slice_str(t->agent.id));
    kl__sys_copy(r, KL_T_TEXT, t->user);
    kl__sys_copy(r, KL_T_TEXT, kl_slice_str(t->agent.name));
    kl__sys_buf(r, KL_T_TEXT, &scopes);
    kl_buf_deinit(&scopes);
    kl__sys_copy(r, KL_T_TEXT, t->ns);
    put_limit(r, t->agent.max_reads);
    put_limit(r, t->agent.max_writes);
    kl__sys_copy(r, KL_T_TEXT, t->created_by);
    kl__sys_time(r, t->created_us);
    kl__sys_time(r, t->agent.expires_us);
    kl__sys_time(r, t->used_us);
    kl__sys_time(r, t->kept_us);
    kl__sys_bool(r, t->agent.only_ns[0] != '\0');
    return kl__sys_rc(r);
}

enum kl_rc kl__sys_token(struct kl__sys *r, struct kl_slice key, struct kl_slice value, struct kl_err *err) {
    struct kl_agent_token token;
    KL_TRY(kl_agent_token_read(r->engine->options.tokens, NULL, key, value, &token, err));
    return token_row(r, &token);
}

/* ---- quotas ---- */

#define BYTE_COLUMNS 8 /* limit_bytes to deleted_bytes */
#define ABSENT UINT64_MAX

static void put_amount(struct kl__sys *r, uint64_t amount) {
    kl__sys_put(r, amount == ABSENT ? kl_val_null(KL_T_BIGINT) : kl_val_i64((int64_t)amount));
}

/* Adds a row of system.quotas. `usage` is NULL for a storage limit. `bytes` is NULL for USER_WRITES, and `period`
 * applies only then. */
static void quota_row(struct kl__sys *r, struct kl_slice user, const struct kl__table_usage *usage,
    const uint64_t *bytes, enum kl_period period) {
    kl__sys_copy(r, KL_T_TEXT, user);
    for (size_t i = 0; i < BYTE_COLUMNS; i++) {
        put_amount(r, bytes != NULL ? bytes[i] : ABSENT);
    }
    kl__sys_text(r, usage != NULL ? usage->table->ns : NULL);
    kl__sys_text(r, usage != NULL ? usage->table->name : NULL);
    if (bytes == NULL) {
        kl__sys_text(r, kl_period_name(period));
        put_amount(r, usage->table->options.quotas.writes[period]);
        put_amount(r, usage->writes[period]);
        kl__sys_time(r, usage->resets_s[period] * KL_US_PER_SEC);
    } else {
        kl__sys_text(r, NULL);
        put_amount(r, ABSENT);
        put_amount(r, ABSENT);
        kl__sys_time(r, 0);
    }
}

static void table_quota_rows(struct kl__sys *r, struct kl_slice user, const struct kl__table_usage *usage) {
    const struct kl_table_quotas *q = &usage->table->options.quotas;
    if (q->bytes > 0) {
        const uint64_t bytes[BYTE_COLUMNS] = {
            q->bytes, usage->rows + usage->files, usage->rows, ABSENT, ABSENT, ABSENT, usage->files, ABSENT};
        quota_row(r, user, usage, bytes, KL_PERIODS);
    }
    for (enum kl_period p = 0; p < KL_PERIODS; p++) {
        if (q->writes[p] > 0) {
            quota_row(r, user, usage, NULL, p);
        }
    }
}

enum kl_rc kl__sys_quota(struct kl__sys *r, struct kl_slice key, struct kl_slice value, struct kl_err *err) {
    struct kl_user user;
    KL_TRY(kl_user_decode(kl_slice_from(key, 1), value, &user, err));

    struct kl__usage_report report = {0};
    const struct kl_table *t;
    size_t position = 0, cap = 0;
    while (user.role <= KL_ROLE_USER && user.deleted_us == 0 && (t = kl__sys_next_table(r, &position)) != NULL) {
        if (kl_quotas_any(&t->options.quotas)) {
            KL_GROW(report.tables, cap, report.n_tables + 1);
            report.tables[report.n_tables++].table = t;
        }
    }
    uint64_t limit = kl__quota_limit(r->engine, &user);
    if (limit == 0 && report.tables == NULL) {
        return KL_OK;
    }

    enum kl_rc rc = kl__quota_usage(r->engine, user.id, r->until, &report, err);
    if (rc == KL_OK && limit > 0) {
        const struct kl__usage *u = &report.storage;
        const uint64_t bytes[BYTE_COLUMNS] = {
            limit, kl__usage_total(u, limit), u->rows, u->shared, u->history, u->streams, u->files, u->deleted};
        quota_row(r, user.id, NULL, bytes, KL_PERIODS);
    }
    for (size_t i = 0; rc == KL_OK && i < report.n_tables; i++) {
        table_quota_rows(r, user.id, &report.tables[i]);
    }
    free(report.tables);
    KL_TRY(rc);
    return kl__sys_rc(r);
}

/* ---- exports ----
 * Completed exports are listed from their files. The others, and those that this node has not copied yet, are listed
 * from their jobs. Every role can run SHOW EXPORT, so a session that is not an administrator's sees only its own
 * exports. */

struct exports {
    struct kl__sys *output;
    struct kl_engine_node node; /* supplies this node's API address for download URLs */
    struct kl_map listed;       /* has the job ids of the listed files, which are in `arena` */
    struct kl_arena arena;
};

/* Appends the row for a completed export, with its download URL. */
static enum kl_rc file_row(void *ctx, const struct kl__export_file *f) {
    struct exports *x = ctx;
    struct kl_buf message = {0};
    kl_buf_puts(&message, "Ready to download: ");
    if (f->path != NULL) {
        kl_buf_printf(&message, "%llu bytes, ", (unsigned long long)f->bytes);
    }
    kl_buf_printf(&message, "kept for %u days", x->output->engine->options.export_days);
    kl__sys_copy(x->output, KL_T_TEXT, kl_slice_str(f->job));
    kl__sys_copy(x->output, KL_T_TEXT, f->user);
    kl__sys_text(x->output, kl__job_status_name(KL__JOB_COMPLETED));
    kl__sys_time(x->output, f->created_us);
    kl__sys_buf(x->output, KL_T_TEXT, &message);
    kl_buf_deinit(&message);
    struct kl_buf url = {0};
    kl_buf_printf(&url, "%s/v1/exports/", x->node.api_addr);
    for (int part = 0; part < 2; part++) {
        kl_buf_puts(&url, part > 0 ? "/export-" : "");
        kl_percent_encode(&url, f->user, "");
    }
    kl_buf_printf(&url, "-%s", f->stamp);
    kl__sys_buf(x->output, KL_T_TEXT, &url);
    kl_buf_deinit(&url);
    return kl__sys_rc(x->output);
}

/* Appends the row for a completed export that only other nodes have. A download fetches it from them. */
static enum kl_rc remote_file_row(struct exports *x, const struct kl__job_view *job, struct kl_slice user) {
    struct kl_engine *e = x->output->engine;
    struct kl__export_file f = {.user = user};
    kl_autofree char *name = kl_xprintf("%.*s.%s.zip", KL__EXPORT_STAMP_LEN, job->subject, job->id);
    if (e->cluster == NULL || kl_map_get(&x->listed, kl_slice_str(job->id)) != NULL ||
        !kl__export_parse_name(name, &f)) {
        return KL_OK;
    }

    /* A later account with the same name must not see the export. */
    kl_auto_arena arena;
    kl_arena_init(&arena, 0);
    struct kl_user account;
    bool is_retained = kl__export_should_retain(e, &f) &&
                       kl_user_get(e->options.store, user, &arena, &account, NULL) == KL_OK &&
                       account.created_us <= job->created_us;
    return is_retained ? file_row(x, &f) : KL_OK;
}

static enum kl_rc local_file_row(void *ctx, const struct kl__export_file *f) {
    struct exports *x = ctx;
    struct kl_slice job = kl_arena_dup(&x->arena, kl_slice_str(f->job));
    KL_TRY_ALLOC(job.ptr != NULL, NULL);
    kl_map_put(&x->listed, job, x);
    return file_row(x, f);
}

/* Appends the row for an export job whose file is not listed. The cause of a failure is omitted, because it is meant
 * only for administrators, who can find it in system.jobs. */
static enum kl_rc export_job_row(void *ctx, const struct kl__job_view *job) {
    struct exports *x = ctx;
    size_t prefix = strlen(KL__EXPORT_KEY);
    if (strncmp(job->key, KL__EXPORT_KEY, prefix) != 0) {
        return KL_OK;
    }
    const struct kl_session *session = x->output->session;
    if (!kl_role_is_admin(session->role) && !kl_slice_eq(session->user, kl_slice_str(job->key + prefix))) {
        return KL_OK;
    }
    if (job->status == KL__JOB_COMPLETED) {
        return remote_file_row(x, job, kl_slice_str(job->key + prefix));
    }
    kl__sys_copy(x->output, KL_T_TEXT, kl_slice_str(job->id));
    kl__sys_copy(x->output, KL_T_TEXT, kl_slice_str(job->key + prefix));
    kl__sys_text(x->output, kl__job_status_name(job->status));
    kl__sys_time(x->output, job->created_us);
    if (job->status == KL__JOB_FAILED) {
        kl__sys_text(x->output, "The export failed; request a new one");
    } else if (job->finished_us != 0) {
        kl__sys_text(x->output, "The export was stopped");
    } else {
        kl__sys_text(x->output, "The export is not ready yet");
    }
    kl__sys_text(x->output, "");
    return kl__sys_rc(x->output);
}

enum kl_rc kl__sys_exports(struct kl__sys *r) {
    struct exports x = {.output = r};
    struct kl_engine *e = r->engine;
    if (e->options.server_info.node != NULL) {
        e->options.server_info.node(e->options.server_info.ctx, &x.node);
    }
    kl_arena_init(&x.arena, 0);
    enum kl_rc rc = kl_role_is_admin(r->session->role) ? kl__exports_each_all(e, local_file_row, &x)
                                                       : kl__exports_each(e, r->session->user, local_file_row, &x);
    if (rc == KL_OK) {
        rc = kl__jobs_each(e->jobs, export_job_row, &x);
    }
    kl_map_deinit(&x.listed);
    kl_arena_deinit(&x.arena);
    return rc;
}

/* ---- erasures ---- */

/* Appends the SHARED tables of whose erased rows copies remain. All pending erasures wait for the same pass. */
static void append_unclean_tables(struct kl_engine *e, struct kl_buf *list) {
    kl_auto_cat *cat = kl_catalog_acquire(e->options.catalog);
    for (size_t i = 0; i < kl_cat_n_tables(cat); i++) {
        const struct kl_table *t = kl_cat_table_at(cat, i);
        if (t->type == KL_TABLE_SHARED && kl__has_notes(e, t->id)) {
            kl_buf_printf(list, "%stable %s", list->len > 0 ? KL__ERASURE_SEPARATOR : "", t->qualified.ptr);
        }
    }
}

/* Appends the locations that this database has inherited, and in which no erasure has finished yet. */
static void append_inherited(struct kl_engine *e, struct kl_buf *list) {
    kl__auto_inheritance h;
    kl_auto_buf locations = {0};
    (void)kl__inheritance_read(e, &h, &(struct kl_err){0});
    kl__inheritance_put_pending(&h, 0, &locations);
    (void)kl__copied_origin(e, &locations);
    if (locations.len > 0) {
        kl_buf_printf(list, "%s%.*s (inherited, and the original database may still use them)",
            list->len > 0 ? KL__ERASURE_SEPARATOR : "", KL_FMT(kl_buf_view(&locations)));
    }
}

/* Appends the files that --accept-log-loss could not delete. No record names them, so an erasure can miss them. */
static void append_lost_files(const struct kl_engine *e, struct kl_buf *list) {
    if (e->options.data_dir == NULL) {
        return;
    }
    kl_autofree char *path = kl_xprintf("%s/" KL_LOST_COMMITS_FILE, e->options.data_dir);
    if (kl_path_exists(path)) {
        kl_buf_printf(list, "%sany files of lost commits", list->len > 0 ? KL__ERASURE_SEPARATOR : "");
    }
}

static void append_restored_copy(void *ctx, const char *location) {
    struct kl_buf *list = ctx;
    kl_buf_printf(list, "%s%s (a restored copy)", list->len > 0 ? KL__ERASURE_SEPARATOR : "", location);
}

/* Appends the storages that may have unknown copies. Each is searched first, so that a healthy one is not reported
 * after a restart or an outage. */
static void append_unsearched(struct kl__sys *r, struct kl_buf *list) {
    struct kl_engine *e = r->engine;
    kl_auto_cat *cat = kl_catalog_acquire(e->options.catalog);
    for (size_t i = 0; i < kl_cat_n_storages(cat); i++) {
        const struct kl_storage *s = kl_cat_storage_at(cat, i);
        if (!kl__restored_copies_is_searched(e, s) && kl_pool_may_wait() &&
            kl_deadline_check(r->until, &(struct kl_err){0}) == KL_OK) {
            kl_pool_wait_begin();
            kl__restored_copies_search_in(e, cat, s);
            kl_pool_wait_end();
        }
        if (!kl__restored_copies_is_searched(e, s)) {
            kl_buf_printf(
                list, "%s%s (not searched for restored copies)", list->len > 0 ? KL__ERASURE_SEPARATOR : "", s->id);
        }
    }
}

/* Appends the locations that erasures do not reach. A pending erasure promises nothing, so it waits for no search. */
static void append_locations(struct kl__sys *r, bool is_done, struct kl_buf *list) {
    struct kl__erasure_locations *l = kl__sys_erasure_locations(r, is_done);
    if (!l->is_known) {
        append_inherited(r->engine, &l->list);
        append_lost_files(r->engine, &l->list);
        if (is_done) {
            append_unsearched(r, &l->list);
        }
        kl__restored_copies_each(r->engine, append_restored_copy, &l->list);
        l->is_known = true;
    }
    if (l->list.len > 0) {
        kl_buf_printf(list, "%s%.*s", list->len > 0 ? KL__ERASURE_SEPARATOR : "", KL_FMT(kl_buf_view(&l->list)));
    }
}

/* Appends the row of system.erasures for a record. */
static enum kl_rc erasure_row(struct kl__sys *r, const struct kl__erasure *x) {
    struct kl_buf hex = {0};
    char job[KL__JOB_ID_BYTES];
    for (size_t i = 0; x->state != KL__ERASURE_REQUESTED && i < sizeof(x->digest); i++) {
        kl_buf_printf(&hex, "%02x", x->digest[i]);
    }
    kl__erasure_job_id(x, job);
    kl__sys_copy(r, KL_T_TEXT, x->user);
    kl__sys_time(r, x->requested_us);
    kl__sys_time(r, x->done_us);
    kl__sys_i64(r, (int64_t)x->rows);
    kl__sys_i64(r, (int64_t)x->files);
    kl__sys_i64(r, (int64_t)x->bytes);
    kl__sys_optional(r, KL_T_TEXT, kl_buf_view(&hex));
    kl__sys_copy(r, KL_T_TEXT, kl_slice_str(job));

    struct kl_buf outstanding = {0};
    kl_buf_slice(&outstanding, x->outstanding);
    if (x->state != KL__ERASURE_DONE) {
        append_unclean_tables(r->engine, &outstanding);
    }
    if (r->engine->modules->keyring != NULL && x->state != KL__ERASURE_DONE && x->keys_destroyed_us == 0) {
        kl_buf_puts(&outstanding, outstanding.len > 0 ? KL__ERASURE_SEPARATOR "keyring" : "keyring");
    }
    append_locations(r, x->state == KL__ERASURE_DONE, &outstanding);
    kl__sys_optional(r, KL_T_TEXT, kl_buf_view(&outstanding));
    kl__sys_time(r, x->keys_destroyed_us);
    kl__sys_i64(r, (int64_t)x->shared_rows);
    kl__sys_optional(r, KL_T_JSON, x->kept);
    kl_buf_deinit(&outstanding);
    kl_buf_deinit(&hex);
    return kl__sys_rc(r);
}

enum kl_rc kl__sys_erasure(struct kl__sys *r, struct kl_slice key, struct kl_slice value, struct kl_err *err) {
    struct kl__erasure erasure;
    KL_TRY(kl__erasure_decode(key, value, &erasure, err));
    return erasure_row(r, &erasure);
}
