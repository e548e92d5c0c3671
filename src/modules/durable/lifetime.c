/* Expiration and removal of durable streams.
 *
 * Every read and write restarts a stream's time to live (TTL). A commit for each read would be too expensive, so a read
 * is recorded only if the last recorded use is more than 1/16 of the TTL ago, or more than an hour if that is less. The
 * stream's lifetime is extended by the same amount, so it never expires early.
 *
 * An expired stream immediately becomes invisible to clients. Its records are deleted when its path is reused, or by
 * the due list. */
#include "auth/agent.h"
#include "modules/durable/internal.h"
#include "storage/scan/tiers.h"
#include "storage/scan/user_records.h"
#include "storage/writer/due/shared.h"
#include "storage/writer/erased.h"
#include "storage/writer/replicate.h"

#include <stdio.h>
#include <stdlib.h>

#define SLACK_MAX_US (3600 * KL_US_PER_SEC)
#define STEP_MAX_S 600 /* longest time for which an expired stream waits to be removed with others */
#define SWEEP_BATCH 16 /* maximum number of streams removed per command, to avoid blocking the writer thread */

static int64_t slack_us(const struct kl_durable_stream *s) {
    return KL_MIN(s->ttl_s * KL_US_PER_SEC / 16, SLACK_MAX_US);
}

int64_t kl__durable_end_us(const struct kl_durable_stream *s) {
    return s->ttl_s >= 0 ? s->used_us + s->ttl_s * KL_US_PER_SEC + slack_us(s) : s->expires_us;
}

bool kl__durable_has_ended(const struct kl_durable_stream *s, int64_t now_us) {
    int64_t end_us = kl__durable_end_us(s);
    return s->deleted || (end_us != 0 && now_us >= end_us);
}

enum kl_rc kl__durable_check_namespace(
    const struct kl_session *session, const char *path, const struct kl_durable_stream *s, struct kl_err *err) {
    if (session == NULL || !kl_agent_is_restricted(session) || strcmp(session->agent->id, s->agent) == 0) {
        return KL_OK;
    }
    const bool is_into = kl_durable_is_into(path);
    const char *name = is_into ? path + strlen(KL_DURABLE_INTO) : path;
    const size_t len = strcspn(name, is_into ? "./" : "/");
    if (name[len] == (is_into ? '.' : '/') && kl_slice_ieq_str(kl_slice(name, len), session->agent->only_ns)) {
        return KL_OK;
    }
    kl_fail(err, KL_E_PERMISSION_DENIED,
        "permission denied for stream \"%s\": token \"%s\" can access only namespace %s", path, session->agent->name,
        session->agent->only_ns);
    kl_err_hint(err, "To share a stream with this token, begin its path with %s/.", session->agent->only_ns);
    return KL_E_PERMISSION_DENIED;
}

enum kl_rc kl__durable_find(const struct kl__durable_scope *in, const char *path, struct kl_durable_stream *ret,
    enum kl_durable_refusal *ret_refusal, struct kl_err *err) {
    enum kl_rc rc = kl__durable_get(in, path, ret, err);
    if (rc != KL_E_NOT_FOUND && (rc != KL_OK || !kl__durable_has_ended(ret, kl_clock_wall_us()))) {
        return rc;
    }
    if (rc == KL_OK && ret->forks > 0) {
        *ret_refusal = KL_DURABLE_GONE;
        return kl_fail(err, KL_E_STREAM_REJECTED,
            "stream \"%s\" was deleted or has expired, and its path is reserved while it has forks", path);
    }
    *ret_refusal = KL_DURABLE_MISSING;
    return kl_fail(err, KL_E_STREAM_REJECTED, "stream \"%s\" does not exist", path);
}

enum kl_rc kl__durable_remove(
    const struct kl__durable_scope *in, const char *path, const struct kl_durable_stream *s, struct kl_err *err) {
    struct kl_durable_stream current = *s, fork;
    struct kl__durable_usage usage;
    KL_TRY(kl__durable_get_usage(in, &usage, err));
    current.deleted = true;
    while (path != NULL && current.forks == 0 && kl__durable_has_ended(&current, kl_clock_wall_us())) {
        KL_TRY(kl__durable_erase(in, path, &current, err));
        usage.streams -= KL_MIN(usage.streams, 1);
        usage.bytes -= KL_MIN(usage.bytes, current.cost);
        fork = current;
        path = fork.depth > 0 ? fork.source : NULL;
        if (path != NULL) {
            KL_TRY(kl__durable_get(in, path, &current, err));
            current.forks -= KL_MIN(current.forks, 1);
        }
    }
    if (path != NULL) {
        kl__durable_put(in, path, &current);
    }
    kl__durable_put_usage(in, usage);
    return KL_OK;
}

/* ---- recording reads ---- */

struct use {
    struct kl__cmd cmd;
    char user[KL_USER_ID_MAX + 1], path[KL_DURABLE_PATH_MAX + 1];
};

static bool is_use_due(const struct kl_durable_stream *s, int64_t now_us) {
    return s->ttl_s > 0 && now_us - s->used_us > slack_us(s) && !kl__durable_has_ended(s, now_us);
}

static enum kl_rc apply_use(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *shard) {
    const struct use *u = KL_CONTAINER_OF(c, struct use, cmd);
    struct kl__durable_scope in = kl__durable_scope(w->engine, kl_slice_str(u->user));
    struct kl_durable_stream s;
    int64_t now_us = kl_clock_wall_us();
    in.batch = shard->batch;
    KL_TRY(kl__durable_get(&in, u->path, &s, &c->err));
    if (is_use_due(&s, now_us) && !kl__is_erased(w->engine, in.scope.user)) {
        s.shared_seq = s.closed ? 0 : s.shared_seq; /* other users have access only just after the close */
        s.used_us = now_us;
        kl__durable_put(&in, u->path, &s);
    }
    return KL_OK;
}

static void free_use(struct kl_task *t) { free(KL_CONTAINER_OF(t, struct use, cmd.task)); }

/* Posts a command that records the use of a stream. If the writer's mailbox is full, the command is dropped and the
 * next read tries again. */
static void post_use(struct kl_engine *e, struct kl_slice user, struct kl_slice path) {
    struct use *u = kl_xcalloc(1, sizeof(*u));
    snprintf(u->user, sizeof(u->user), "%.*s", KL_FMT(user));
    snprintf(u->path, sizeof(u->path), "%.*s", KL_FMT(path));
    uint16_t shard = kl__user_scope(e, kl_slice_str(u->user)).shard;
    u->cmd = (struct kl__cmd){.engine = e, .shard = shard, .apply = apply_use, .finish = free_use};
    if (kl__cmd_post(&u->cmd) != KL_OK) {
        free(u);
    }
}

static enum kl_rc serve_use_notification(
    void *ctx, uint16_t from, const char *rest, struct kl_slice request, struct kl_buf *response, struct kl_err *err) {
    struct kl_engine *e = ctx;
    struct kl_reader r;
    (void)from, (void)rest, (void)response;
    if (e->follows) {
        return kl__fail_not_leader(e, err);
    }
    kl_reader_init(&r, request);
    const struct kl_slice user = kl_read_lstr(&r), path = kl_read_lstr(&r);
    KL_TRY(kl__check_read(&r, err));
    post_use(e, user, path);
    return KL_OK;
}

const struct kl_peer_source kl__durable_notifications = {.kind = "stream-use", .handle = serve_use_notification};

void kl__durable_record_use(const struct kl__durable_scope *in, const char *path, const struct kl_durable_stream *s) {
    struct kl_engine *e = in->engine;
    struct kl_buf notification = {0};
    if (!is_use_due(s, kl_clock_wall_us())) {
        return;
    }
    if (!e->follows || e->cluster == NULL) {
        post_use(e, in->scope.user, kl_slice_str(path));
        return;
    }
    kl_buf_lstr(&notification, in->scope.user);
    kl_buf_lstr(&notification, kl_slice_str(path));
    kl__notify_leader(e, &kl__durable_notifications, kl_buf_view(&notification), NULL);
    kl_buf_deinit(&notification);
}

/* ---- removing expired streams ---- */

/* Removes a stream on the writer thread. It is checked again, because it may have been used or recreated since the
 * scan. The item is the path with its NUL. */
static enum kl_rc remove_expired(struct kl__due_work *work, struct kl_slice path, struct kl__writer *w,
    struct kl__shard *shard, struct kl_err *err) {
    const struct kl__durable_scope in = {.engine = work->engine, .scope = work->scope, .batch = shard->batch};
    struct kl_durable_stream s;
    if (kl__is_erased(w->engine, in.scope.user)) {
        return KL_OK;
    }
    enum kl_rc rc = kl__durable_get(&in, path.ptr, &s, err);
    if (rc == KL_OK && kl__durable_has_ended(&s, kl_clock_wall_us())) {
        return kl__durable_remove(&in, path.ptr, &s, err);
    }
    return kl_ignore_missing(rc);
}

/* Returns the due time for removing the stream, or 0 if it has forks or never expires. */
static int64_t removal_s(const struct kl_durable_stream *s) {
    int64_t end_us = s->deleted ? s->used_us : kl__durable_end_us(s);
    if (s->forks > 0 || end_us == 0) {
        return 0;
    }
    return kl__due_round(end_us / 1000, KL_MIN((end_us - s->used_us) / KL_US_PER_SEC / 10, (int64_t)STEP_MAX_S));
}

/* Collects a stream for removal if it is deleted or expired and has no forks. A stream that has forks is removed
 * together with the last of them. */
static enum kl_rc collect_expired(void *ctx, const char *path, const struct kl_durable_stream *s, struct kl_err *err) {
    struct kl__due_work *work = ctx;
    if (s->forks == 0 && kl__durable_has_ended(s, kl_clock_wall_us())) {
        return kl__due_defer(work, kl_slice(path, strlen(path) + 1), err);
    }
    if (removal_s(s) != 0) {
        kl__due_again(work, removal_s(s));
    }
    return KL_OK;
}

static enum kl_rc expire_streams(struct kl__due_work *work, struct kl_err *err) {
    const struct kl__durable_scope in = {.engine = work->engine, .scope = work->scope};
    return kl__durable_each(&in, collect_expired, work, err);
}

static void schedule_stream(const struct kl__due_record *record, struct kl__due_key *key) {
    struct kl_durable_stream s;
    if (record->id == KL_STREAMS_ID && kl__durable_is_stream_key(record->rest) &&
        kl__durable_decode(record->value, &s)) {
        key->at_s = removal_s(&s);
    }
}

const struct kl__due_task kl__streams_task = {.action = "remove expired streams",
    .cf = KL_CF_DEAD,
    .schedule = schedule_stream,
    .run = expire_streams,
    .apply_item = remove_expired,
    .items_per_commit = SWEEP_BATCH};
