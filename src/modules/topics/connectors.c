/* A connector's commits are commands for the metadata writer. */
#include "modules/topics/connector_groups.h"
#include "modules/topics/topics.h"
#include "storage/writer/erased.h"
#include "storage/writer/shard_map.h"
#include "txn/topic_ops.h"

#include <stdlib.h>

struct progress_command {
    struct kl__cmd cmd;
    struct kl_connector_commit *commit;
};

enum kl_rc kl__connector_apply(struct kl__writer *w, const struct kl_connector_commit *commit, struct kl_err *err) {
    bool has_user_data = strcmp(commit->connector->topic, KL__ERASURES_TOPIC) != 0;
    KL_TRY(kl_connector_commit_apply(commit, kl__shard(w->engine, KL_SHARD_META)->batch, &w->scratch, err));
    for (size_t i = 0; i < commit->n_ops; i++) {
        /* An erasure in progress may already have passed the dead-letter topic. */
        if (!has_user_data || commit->ops[i].user.len == 0 || !kl__is_erased(w->engine, commit->ops[i].user)) {
            KL_TRY(kl__topic_add(w, &commit->ops[i], err));
        }
    }
    return commit->lacks_group ? kl__connector_complete_group(w, commit->connector, err) : KL_OK;
}

static enum kl_rc apply_progress(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    return kl__connector_apply(w, KL_CONTAINER_OF(c, struct progress_command, cmd)->commit, &c->err);
}

static void finish_progress(struct kl_task *task) {
    struct progress_command *x = KL_CONTAINER_OF(task, struct progress_command, cmd.task);
    kl_connector_commit_done(x->commit, x->cmd.rc);
    free(x);
}

/* Posts the command even if the mailbox is full, because each connector has at most one. */
static void commit_progress(void *ctx, struct kl_connector_commit *commit) {
    struct progress_command *x = kl_xmalloc(sizeof(*x));
    *x = (struct progress_command){
        {.engine = ctx, .shard = KL_SHARD_META, .apply = apply_progress, .finish = finish_progress}, commit};
    kl__cmd_post_always(&x->cmd);
}

static int64_t current_term(void *ctx) {
    const struct kl_engine *e = ctx;
    return e->follows ? 0 : e->first_id;
}

void kl__connectors_open(struct kl_engine *e, const struct kl_connector_session_ops *sessions) {
    const struct kl_connector_host host = {.store = e->options.store,
        .catalog = e->options.catalog,
        .topics = e->topics,
        .credentials_secret = e->options.credentials_secret,
        .proxy = e->options.connectors_proxy,
        .allow_private = e->options.connectors_allow_private,
        .loopback_only = e->options.connectors_loopback_only,
        .sessions = sessions,
        .ctx = e,
        .term = current_term,
        .commit = commit_progress,
        .delivers = kl__connector_delivers,
        .request_stop = kl__owns_global_data(e) ? NULL : kl__connector_request_stop};
    e->connectors = kl_connectors_new(&host);
}

enum kl_rc kl__reject_connector_group(struct kl_engine *e, struct kl_slice group, struct kl_err *err) {
    const struct kl_slice prefix = KL_S(KL_CONNECTOR_GROUP_PREFIX);
    if (!kl_slice_starts_with(group, prefix)) {
        return KL_OK;
    }
    struct kl_arena arena;
    struct kl_connector connector;
    kl_arena_init(&arena, 0);
    enum kl_rc rc = kl_connector_get(e->options.store, kl_slice_from(group, prefix.len), &arena, &connector, NULL);
    kl_arena_deinit(&arena);
    if (rc != KL_E_NOT_FOUND) {
        return kl_fail(err, KL_E_EXEC, "group \"%.*s\" belongs to a connector", KL_FMT(group));
    }
    return KL_OK;
}

/* Fails if the connector reads or writes the topic in `ctx`. */
static enum kl_rc reject_connector_topic(void *ctx, const struct kl_connector *c, struct kl_err *err) {
    const struct kl_topic *t = ctx;
    bool reads = c->direction == KL_CONNECTOR_OUTGOING && c->topic_id == t->id;
    bool writes = c->direction == KL_CONNECTOR_TO_TOPIC && kl_slice_ieq_str(t->qualified, c->target);
    if (!reads && !writes) {
        return KL_OK;
    }
    kl_fail(err, KL_E_PERMISSION_DENIED, "permission denied to publish to topic %s, which a connector uses",
        t->qualified.ptr);
    kl_err_hint(err, "Use a service account without FOR, or write to a table that is a source of the topic.");
    return KL_E_PERMISSION_DENIED;
}

struct kl_slice kl__topic_publisher(const struct kl_session *s) {
    if (s->agent != NULL) {
        return s->agent->user_role == KL_ROLE_SERVICE && !s->agent->acts_for_all ? s->user : KL_SLICE_NONE;
    }
    return s->actor_role == KL_ROLE_SERVICE && !s->acts_for_all ? s->actor : KL_SLICE_NONE;
}

enum kl_rc kl__topic_may_publish(
    struct kl_engine *e, const struct kl_session *s, const struct kl_topic *t, struct kl_err *err) {
    if (kl__topic_publisher(s).len == 0 || s->in_definer) {
        return KL_OK;
    }
    return kl_connectors_each(e->options.store, NULL, reject_connector_topic, (void *)t, err);
}

/* Adds a message about the user to KL__ERASURES_TOPIC in the current commit. */
static enum kl_rc publish_erasure(struct kl__writer *w, struct kl_slice user, struct kl_err *err) {
    struct kl_topic *topic = kl_cat_topic_named(w->cat, KL__ERASURES_TOPIC);
    if (topic == NULL || !kl__owns_global_data(w->engine)) {
        return KL_OK;
    }
    struct kl_buf value = {0};
    kl_buf_puts(&value, "{\"user\":");
    kl_json_str(&value, user);
    kl_buf_putc(&value, '}');
    /* The message belongs to the user, so that the service accounts of other tenants cannot read its dead letter. */
    const struct kl_topic_op op = {
        .kind = KL_TOPIC_PUBLISH, .topic = topic, .key = user, .user = user, .value = kl_buf_view(&value)};
    enum kl_rc rc = kl_publisher_add(w->publisher, &op, err);
    kl_buf_deinit(&value);
    return rc;
}

struct erasures_command {
    struct kl__awaited awaited;
    const struct kl_map *users;
};

static enum kl_rc apply_erasures(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct kl_map *users = KL_CONTAINER_OF(c, struct erasures_command, awaited.cmd)->users;
    const struct kl_map_entry *en;
    for (size_t it = 0; (en = kl_map_next(users, &it)) != NULL;) {
        KL_TRY(publish_erasure(w, kl_slice(en->key, en->key_len), &c->err));
    }
    return KL_OK;
}

enum kl_rc kl__connectors_erase_users(
    struct kl_engine *e, const struct kl_map *users, const _Atomic bool *stop, struct kl_err *err) {
    kl_connectors_discard_copies(e->connectors);
    KL_TRY(kl_deadline_check(&(struct kl_deadline){.cancelled = stop}, err));

    struct erasures_command command = {.users = users};
    kl__awaited_init(&command.awaited, e, KL_SHARD_META, apply_erasures);
    return kl__awaited_end(&command.awaited, kl__cmd_post(&command.awaited.cmd), err);
}
