/* Manages the data format version; see upgrade.h.
 *
 * The log entry that raises the version is the last one written in the old format. A member that was downgraded to an
 * older server version at the same time can therefore still read the entry, and exits with a message that explains the
 * problem. Other Raft groups receive the format record through the feed. */
#include "ddl/upgrade.h"
#include "ddl/change.h"
#include "ddl/index_repair.h"
#include "storage/rpc/routing.h"
#include "storage/writer/replicate.h"

#include <unistd.h>

#define TARGET "cluster"
#define RETRY_US 1000000

/* The format record is flushed before anything is written in the new format, so that an older server version finds it
 * at startup. */
void kl__format_adopt(struct kl_engine *e, unsigned format) {
    struct kl_err err;
    if (format == 0 || format == kl_format()) {
        return;
    }
    if (kl_kv_flush(e->options.store, KL_CF_META, &err) != KL_OK) {
        kl_log_warn(TARGET, "could not flush the record of format %u to disk: %s", format, err.msg);
    }
    kl_format_use(format);
    kl_log_info(TARGET, "the cluster now uses format %u", format);
}

static enum kl_rc commit_format(struct kl_engine *e, unsigned format, struct kl_err *err) {
    const struct kl__shard *meta = kl__shard(e, KL_SHARD_META);
    const struct kl_commit commit = {.shard = KL_SHARD_META, .batch = meta->batch, .last_seq = meta->last_seq};
    kl_format_put(meta->batch, format);
    enum kl_rc rc = kl__replicate(e, &commit, 1, err);
    if (rc == KL_OK) {
        rc = kl__commit(e, &commit, 1, err);
    }
    kl_batch_clear(meta->batch);
    KL_TRY(rc);
    kl__format_adopt(e, format);
    return KL_OK;
}

enum kl_rc kl__format_begin(struct kl_engine *e, struct kl_err *err) {
    unsigned format;
    enum kl_rc rc = kl_format_get(e->options.store, &format, err);
    return rc == KL_E_NOT_FOUND ? commit_format(e, kl_format_newest(), err) : rc;
}

/* ---- migration ---- */

/* Migrates the data, and records the new format in the same commit, so that no crash can skip a step. */
static enum kl_rc op_migrate(struct kl__ddl_change *c, struct kl_err *err) {
    unsigned stored_format;
    KL_TRY(kl_format_get(c->engine->options.store, &stored_format, err));
    enum kl_rc rc = stored_format < KL_FORMAT_0_2 ? kl__index_reset_suspects(c->engine, 0, err) : KL_OK;
    KL_TRY(rc == KL_E_UNCHANGED ? KL_OK : rc);
    kl_format_put(c->batch, kl_format_newest());
    return kl_fault_check("format.migrate", err);
}

/* Returns true if the store has the record of a format that this server must replace without CLUSTER UPGRADE. */
static bool needs_migration(struct kl_engine *e, unsigned format) {
    return e->cluster == NULL ? format < kl_format_newest() : format < kl_format_previous() && kl__owns_global_data(e);
}

enum kl_rc kl__format_migrate(struct kl_engine *e, struct kl_err *err) {
    unsigned format;
    enum kl_rc rc = kl_format_get(e->options.store, &format, err);
    if (rc != KL_OK || !needs_migration(e, format)) {
        return kl_ignore_missing(rc);
    }

    /* A cluster cannot be repaired by a statement meanwhile, so its leader waits for the cause of a failure to end. */
    struct kl__ddl_change c = {.engine = e, .op = op_migrate, .pause = true};
    while ((rc = kl__ddl_change_blocking(&c, err)) != KL_OK && e->cluster != NULL && !e->follows && !e->stopping) {
        kl_log_error(TARGET, "could not migrate the data of format %u, will retry: %s", format, err->msg);
        usleep(RETRY_US);
    }
    KL_TRY(rc);
    (void)kl_fault("format.migrated");
    kl__format_adopt(e, kl_format_newest());
    return KL_OK;
}

/* ---- CLUSTER UPGRADE ---- */

/* Appends a description of each member that prevents the upgrade, because it is offline or runs an older version. */
static void describe_blockers(const struct kl_raft_state *s, unsigned newest, struct kl_buf *out) {
    for (size_t i = 0; i < s->n_members; i++) {
        newest = KL_MAX(newest, s->members[i].newest_format);
    }
    for (size_t i = 0; i < s->n_members; i++) {
        const struct kl_raft_member *m = &s->members[i];
        const char *comma = out->len > 0 ? "; " : "";
        if (strcmp(kl_raft_status(s, m), "offline") == 0) {
            kl_buf_printf(out, "%snode %u is not responding", comma, m->node);
        } else if (m->newest_format < newest) {
            kl_buf_printf(out, "%snode %u runs an older version, which supports format %u but not %u", comma, m->node,
                m->newest_format, newest);
        }
    }
}

enum kl_rc kl__format_check_members(struct kl_engine *e, unsigned format, struct kl_err *err) {
    struct kl_raft_state s;
    struct kl_buf blockers = {0};
    enum kl_rc rc = KL_OK;
    if (e->follows) {
        return kl__fail_not_leader(e, err);
    }
    kl_raft_state(e->cluster, &s);
    describe_blockers(&s, format, &blockers);
    if (blockers.len > 0) {
        rc = kl_fail(err, KL_E_EXEC, "cannot upgrade the cluster from format %u: %.*s", kl_format(),
            KL_FMT(kl_buf_view(&blockers)));
        kl_err_hint(err, "Restart every node with the new version first. Use CLUSTER REMOVE to remove a node that is "
                         "permanently offline.");
    }
    kl_buf_deinit(&blockers);
    return rc;
}

/* Has the leader of each other Raft group check its members. Blocks. */
static enum kl_rc check_other_groups(struct kl_engine *e, struct kl_err *err) {
    const char format[] = {(char)kl_format_newest(), (char)(kl_format_newest() >> 8)};
    struct kl_buf response = {0};
    enum kl_rc rc = KL_OK;
    for (uint16_t group = 1; rc == KL_OK && kl__has_other_groups(e) && group < KL_RAFT_GROUPS_MAX; group++) {
        const struct kl__group_request q = {
            .group = group, .name = "cluster/upgrade", .body = {format, sizeof(format)}};
        if (kl__raft_group(e, group).state == KL__GROUP_JOINING) {
            rc = kl_fail(err, KL_E_EXEC, "cannot upgrade the cluster while group %u is joining", group);
        } else if (kl__group_is_active(e, group)) {
            rc = kl__request_from_group(e, &q, &response, err);
        }
    }
    kl_buf_deinit(&response);
    return rc;
}

struct upgrade {
    struct kl_shard_call call;
    struct kl__wait wait;
    enum kl_rc rc;
    struct kl_err *err;
};

static void run_upgrade(struct kl_shard_call *call) {
    struct upgrade *u = KL_CONTAINER_OF(call, struct upgrade, call);
    struct kl_engine *e = kl__writer_current()->engine;
    u->rc = kl__format_check_members(e, kl_format_newest(), u->err);
    if (u->rc == KL_OK && kl_format() < kl_format_newest()) {
        u->rc = commit_format(e, kl_format_newest(), u->err);
    }
    kl__wait_done(&u->wait);
}

enum kl_rc kl__format_upgrade(struct kl__ddl *d, struct kl_err *err) {
    struct upgrade u = {.call = {.shard = KL_SHARD_META, .run = run_upgrade}, .err = err};
    unsigned before = kl_format();
    KL_TRY(check_other_groups(d->run->engine, err));
    kl__wait_init(&u.wait);
    kl_engine_call_always(d->run->engine, &u.call);
    kl__wait_for(&u.wait);
    kl__wait_deinit(&u.wait);
    KL_TRY(u.rc);
    if (kl_format() > before) {
        kl__ddl_set_message(d, "The cluster was upgraded from format %u to %u: older server versions are now rejected",
            before, kl_format());
    } else {
        kl__ddl_set_message(d, "The cluster already uses format %u, the newest that its nodes support", before);
    }
    return KL_OK;
}
