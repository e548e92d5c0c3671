/* The job of RESTORE DATABASE, which runs while the server stays online. restore.h describes the steps. The last step
 * drops the replaced tables, publishes the new ones, and restores users with their tokens, topics, and backup
 * schedules. Durable streams and agent calls are then restored user by user. If the server stops during that phase, the
 * next run of the job repeats only that phase. */
#include "admin/backup/backup_topics.h"
#include "admin/backup/origin.h"
#include "admin/backup/receipts.h"
#include "admin/backup/restore/erasures.h"
#include "admin/backup/restore/groups.h"
#include "admin/backup/restore/migrations.h"
#include "admin/backup/restore/names.h"
#include "admin/backup/restore/replay.h"
#include "admin/backup/schedule.h"
#include "admin/backup/signing_secret.h"
#include "auth/guest_keys.h"
#include "auth/identity.h"
#include "auth/password_account.h"
#include "auth/self_deleted.h"
#include "catalog/profiles.h"
#include "catalog/topic_copy.h"
#include "ddl/ddl_connector.h"
#include "ddl/dependents.h"
#include "modules/connectors/secrets.h"
#include "modules/topics/topics.h"
#include "modules/users/users.h"
#include "oidc/link.h"
#include "storage/writer/cursors.h"
#include "storage/writer/timers.h"

#include <stdlib.h>

struct job {
    struct kl__restore_run run;
    struct kl_slice ns; /* namespace to restore; empty means the whole database */
    struct kl__restore_list topics, schedules, connectors;
    struct kl_map reservations;
    struct kl_topic_load *messages;      /* the messages and groups of the topics that are new or replaced here */
    struct kl__restore_list changed;     /* users who must log in again because their role or credentials changed */
    struct kl__restore_list displaced;   /* users whose email address was given to a restored account */
    size_t n_lost_addresses;             /* number of those users who are left without an address */
    struct kl_slice first_lost_address;  /* the first such user */
    struct kl__restore_list shadowed;    /* users whose provider's subject now logs in to a restored account */
    struct kl__restore_list kept_topics; /* the backup's topics that have had messages here */
    struct kl__reverted_migrations reverted;
    size_t n_kept_accounts; /* number of the backup's accounts that this server already has */
};

/* ---- definitions ---- */

static bool is_in_namespace(const struct kl__restore_run *run, const struct kl_table *t) {
    return kl__backup_has_namespace(KL_CONTAINER_OF(run, const struct job, run)->ns, t->ns);
}

static bool is_wanted(const struct kl__restore_run *run, const struct kl_table *t) {
    return !run->was_done && is_in_namespace(run, t);
}

/* Adds a definition other than a table or storage to the matching list of the job, if the restore includes it. */
static enum kl_rc add_definition(void *ctx, const struct kl__backup_definition *d, struct kl_err *err) {
    struct job *j = KL_CONTAINER_OF((struct kl__restore_run *)ctx, struct job, run);
    bool all = j->ns.len == 0, wanted = all || kl_slice_ieq(d->name, j->ns);
    struct kl__restore_list *list;
    switch (d->kind) {
    case KL__BACKUP_NAMESPACE:
        list = &j->run.namespaces;
        break;
    case KL__BACKUP_TOPIC:
        list = &j->topics;
        break;
    case KL__BACKUP_USER:
        list = &j->run.users;
        wanted = all;
        break;
    case KL__BACKUP_TOKEN:
        list = &j->run.tokens;
        wanted = all;
        break;
    case KL__BACKUP_CONNECTOR:
        list = &j->connectors;
        wanted = all || kl_slice_ieq(kl_connector_namespace(d->name), j->ns);
        break;
    case KL__BACKUP_SCHEDULE:
        list = &j->schedules;
        wanted = all;
        break;
    default:
        return kl_fail(err, KL_E_CORRUPT, "the backup is corrupt: it has a definition of an unknown kind");
    }
    if (wanted) {
        KL_TRY(kl__restore_list_add(&j->run, list, d->name, d->record, err));
        list->items[list->n - 1].old_id = d->id;
    }
    return KL_OK;
}

/* Sets *ret to true if the topic has never had a message. With sharding, other groups may have some. */
static enum kl_rc is_unused(struct kl_engine *e, struct kl_topic *t, bool *ret, struct kl_err *err) {
    *ret = !kl__is_sharded(e);
    for (uint32_t i = 0; *ret && i < t->options.partitions; i++) {
        struct kl_topic_position at;
        KL_TRY(kl_topic_position(e->topics, t, i, KL_SLICE_NONE, &at, err));
        *ret = at.end == 0;
    }
    return KL_OK;
}

/* Sets *ret to true if the backup's topic may replace this existing one. */
static enum kl_rc is_replaceable(struct kl_engine *e, struct kl_topic *t, bool *ret, struct kl_err *err) {
    *ret = t->options.replace_on_restore;
    return *ret ? KL_OK : is_unused(e, t, ret, err);
}

/* Adds a topic of the backup to the load, unless this server's topic of that name must be kept. */
static enum kl_rc choose_topic(struct job *j, const struct kl_topic *t, uint32_t old_id, struct kl_err *err) {
    kl_auto_cat *cat = kl_catalog_acquire(j->run.engine->options.catalog);
    struct kl_topic *existing = kl_cat_topic(cat, kl_slice_str(t->ns), kl_slice_str(t->name));
    bool loads = true;
    KL_TRY(existing != NULL ? is_replaceable(j->run.engine, existing, &loads, err) : KL_OK);
    if (loads && old_id != 0) {
        kl_topic_load_add(j->messages, old_id, t->options.partitions);
    }
    return loads ? KL_OK : kl__restore_list_add(&j->run, &j->kept_topics, t->qualified, KL_S(""), err);
}

/* Loads the messages and consumer groups of the topics that the restore may create or fill. */
static enum kl_rc load_topics(struct job *j, struct kl_err *err) {
    j->messages = kl_topic_load_new(j->run.engine->topics);
    for (size_t i = 0; i < j->topics.n; i++) {
        struct kl_topic *t;
        KL_TRY(kl_topic_decode_copy(j->topics.items[i].record, &t, err));
        enum kl_rc rc = kl__backup_has_messages(t) ? choose_topic(j, t, j->topics.items[i].old_id, err) : KL_OK;
        kl_topic_unref(t);
        KL_TRY(rc);
    }
    return kl__restore_load_topics(&j->run, j->messages, err);
}

/* ---- the last step ---- */

/* Fails if a table outside the restored namespace has a foreign key to `t`, because the restored rows might not satisfy
 * it. */
static enum kl_rc check_unreferenced(
    const struct job *j, const struct kl_cat *cat, const struct kl_table *t, struct kl_err *err) {
    for (struct kl_referencing r = {0}; kl_cat_next_referencing(cat, t, &r);) {
        if (!kl__backup_has_namespace(j->ns, r.child->ns)) {
            return kl_fail(err, KL_E_EXEC,
                "foreign key \"%s\" of table %s references %s: drop the foreign key, restore the namespace, and "
                "create the foreign key again",
                r.key->name, r.child->qualified.ptr, t->qualified.ptr);
        }
    }
    return KL_OK;
}

/* Drops the existing tables and views that the restore replaces. */
static enum kl_rc drop_tables(struct job *j, struct kl_catalog *catalog, struct kl_err *err) {
    const struct kl_cat *cat = kl__writer_current()->cat;
    for (size_t i = 0; i < kl_cat_n_tables(cat); i++) {
        const struct kl_table *t = kl_cat_table_at(cat, i);
        if (t->type != KL_TABLE_SYSTEM && kl__backup_has_namespace(j->ns, t->ns)) {
            KL_TRY(check_unreferenced(j, cat, t, err));
            KL_TRY(kl_cat_drop_table(catalog, kl_slice_str(t->ns), kl_slice_str(t->name), err));
        }
    }
    return KL_OK;
}

static bool is_restored(const struct job *j, const char *ns) {
    for (size_t i = 0; i < j->run.namespaces.n; i++) {
        if (kl_slice_ieq_str(j->run.namespaces.items[i].name, ns)) {
            return true;
        }
    }
    return false;
}

/* Drops the namespaces that were created after the backup, if the whole database is restored. Their tables have already
 * been dropped. */
static enum kl_rc drop_namespaces(struct job *j, struct kl_catalog *catalog, struct kl_err *err) {
    const struct kl_cat *cat = kl__writer_current()->cat;
    for (size_t i = 0; j->ns.len == 0 && i < kl_cat_n_namespaces(cat); i++) {
        const char *name = kl_cat_namespace_at(cat, i)->name;
        struct kl_slice ns = kl_slice_str(name);
        bool stays = kl_namespace_is_system(ns) || kl_slice_eq(ns, KL_S("default")) || kl_slice_eq(ns, KL_S("dba"));
        if (!stays && !is_restored(j, name)) {
            KL_TRY(kl_cat_drop_namespace(catalog, ns, err));
        }
    }
    return KL_OK;
}

/* Adds the loaded tables to the catalog and restores their foreign keys. Topics that had a replaced table as a source
 * are switched to its replacement. */
static enum kl_rc put_tables(struct job *j, struct kl__ddl_change *c, struct kl_err *err) {
    const struct kl_cat *before = kl__writer_current()->cat;
    for (size_t i = 0; i < j->run.n_tables; i++) {
        const struct kl_table *t = j->run.tables[i].table;
        const struct kl_table *old = kl_cat_table(before, kl_slice_str(t->ns), kl_slice_str(t->name));
        KL_TRY(kl__restore_add_table(c, &j->run.tables[i], NULL, err));
        if (old != NULL) {
            KL_TRY(kl_cat_move_sources(c->engine->options.catalog, old->id, t->id, kl_clock_wall_us(), err));
        }
    }
    for (size_t i = 0; i < j->run.n_tables; i++) {
        KL_TRY(kl_cat_copy_foreign_keys(c->engine->options.catalog, j->run.tables[i].table, j->ns, err));
        KL_TRY(kl_cat_copy_outside_keys(c->engine->options.catalog, j->run.tables[i].table, false, err));
    }
    return KL_OK;
}

static bool same_rights(const struct kl_user *a, const struct kl_user *b) {
    return a->role == b->role && a->auth_type == b->auth_type && (a->deleted_us != 0) == (b->deleted_us != 0) &&
           a->is_suspended == b->is_suspended && kl_slice_eq(a->password_hash, b->password_hash) &&
           kl_slice_eq(kl_user_identities_json(a), kl_user_identities_json(b));
}

/* Removes the links of a restored account from the other accounts that have them now, and ends their sessions. */
static enum kl_rc take_identities(struct job *j, struct kl_batch *batch, const struct kl_user *u, struct kl_err *err) {
    kl_auto_arena scratch;
    kl_arena_init(&scratch, 0);
    struct kl_identity identity;
    struct kl_user holder;
    enum kl_rc rc;
    while ((rc = kl_user_find_taken_identity(batch, u, &scratch, &identity, &holder, err)) == KL_OK) {
        kl_log_warn("backup", "the restore moves an identity of user \"%.*s\" to user \"%.*s\"", KL_FMT(holder.id),
            KL_FMT(u->id));
        KL_TRY(kl_user_unlink(&holder, identity, &scratch, err));
        holder.token_epoch++;
        kl_user_put(batch, &holder);
        KL_TRY(kl__restore_list_add(&j->run, &j->changed, holder.id, KL_S(""), err));
    }
    return kl_ignore_missing(rc);
}

/* Lists the accounts that a provider has created for the linked subjects of a restored account. The links take
 * precedence. */
static enum kl_rc note_shadowed(struct job *j, struct kl_batch *batch, const struct kl_user *u, struct kl_err *err) {
    const struct kl_oidc *providers = kl_tokens_providers(j->run.engine->options.tokens);
    kl_auto_arena scratch;
    kl_arena_init(&scratch, 0);
    struct kl_identities links;
    KL_TRY(kl_user_identities(u, &scratch, &links, err));

    for (size_t i = 0; i < links.n; i++) {
        struct kl_user own;
        enum kl_rc rc = kl_oidc_own_account(providers, batch, links.items[i], &scratch, &own, err);
        if (rc == KL_OK && !kl_slice_eq(own.id, u->id)) {
            kl_log_warn("backup", "the identity of user \"%.*s\" now logs in to the restored user \"%.*s\"",
                KL_FMT(own.id), KL_FMT(u->id));
            rc = kl__restore_list_add(&j->run, &j->shadowed, own.id, KL_S(""), err);
        }
        KL_TRY(kl_ignore_missing(rc));
    }
    return KL_OK;
}

/* Gives the restored account `u` its current address and credentials if the owner of that address has expelled a
 * possible stranger since the backup. A privileged account gets those of the backup, because no mailbox may open it. */
static void keep_expulsion(const struct kl_user *current, struct kl_user *u) {
    if (u->role == KL_ROLE_USER && current->created_us == u->created_us &&
        kl_user_incarnation(current) > kl_user_incarnation(u)) {
        u->auth_type = current->auth_type;
        u->email = current->email;
        u->password_hash = current->password_hash;
        u->auth_data = current->auth_data;
    }
}

/* Restores one account, and invalidates its logins if its role or credentials change. root keeps its current password
 * if the backup has none, because otherwise the next client could set it. If another account now has the email
 * address or a linked identity, the restored account takes it over. */
static enum kl_rc put_user(
    struct job *j, struct kl_batch *batch, const struct kl__restore_item *x, struct kl_err *err) {
    struct kl_user u, old, holder;
    KL_TRY(kl_user_decode(x->name, x->record, &u, err));
    enum kl_rc rc = kl_user_get_in_batch(batch, x->name, &j->run.arena, &old, err);
    KL_TRY(kl_ignore_missing(rc));
    if (rc == KL_E_NOT_FOUND || old.created_us != u.created_us) {
        kl__restore_new_account(&j->run, &u);
    } else {
        j->n_kept_accounts++;
    }
    if (rc == KL_OK) {
        if (kl_slice_eq(u.id, KL_S("root")) && u.password_hash.len == 0) {
            u.password_hash = old.password_hash;
        }
        keep_expulsion(&old, &u);
        kl_guest_keys_keep(&old, &u);
        bool same = same_rights(&u, &old);
        if (!same || u.created_us != old.created_us || u.updated_us != old.updated_us) {
            kl__cursors_on_account_change(j->run.engine, u.id);
        }
        u.token_epoch = same ? old.token_epoch : KL_MAX(u.token_epoch, old.token_epoch) + 1;
        if (!same) {
            KL_TRY(kl__restore_list_add(&j->run, &j->changed, x->name, KL_S(""), err));
        }
    }
    KL_TRY(take_identities(j, batch, &u, err));
    KL_TRY(note_shadowed(j, batch, &u, err));
    struct kl_arena scratch;
    kl_arena_init(&scratch, 0);
    rc = kl_user_by_email(NULL, batch, u.email, &scratch, &holder, err);
    if (rc == KL_OK && !kl_slice_eq(holder.id, u.id)) {
        rc = kl__restore_list_add(&j->run, &j->displaced, holder.id, KL_S(""), err);
    }
    if (kl_ignore_missing(rc) == KL_OK) {
        rc = kl_user_change(batch, &u, KL_EMAIL_REASSIGN, &scratch, err);
    }
    kl_arena_deinit(&scratch);
    KL_TRY(rc);
    return kl_self_deleted_add(batch, &u, err);
}

/* Removes the user's email address if it now belongs to another account. Call after all accounts are restored, because
 * the backup may have a different address for this user. */
static enum kl_rc remove_duplicate_address(
    struct job *j, struct kl_batch *batch, struct kl_slice user, struct kl_err *err) {
    struct kl_user u, holder;
    KL_TRY(kl_user_get_in_batch(batch, user, &j->run.arena, &u, err));
    enum kl_rc rc = kl_user_by_email(NULL, batch, u.email, &j->run.arena, &holder, err);
    if (rc != KL_OK || kl_slice_eq(holder.id, user) || u.deleted_us != 0 || u.auth_type == KL_AUTH_OAUTH) {
        return kl_ignore_missing(rc);
    }
    kl_log_warn("backup", "the restore moves the email address of user \"%.*s\" to user \"%.*s\"", KL_FMT(user),
        KL_FMT(holder.id));
    if (j->n_lost_addresses++ == 0) {
        j->first_lost_address = user;
    }
    u.email = KL_SLICE_NONE;
    u.updated_us = kl_clock_wall_us();
    KL_TRY(kl_user_change(batch, &u, KL_EMAIL_REJECT, &j->run.arena, err));
    return kl__restore_list_add(&j->run, &j->changed, user, KL_S(""), err);
}

/* Drops a token of the backup if the log has dropped or replaced it. */
static enum kl_rc revoke_token(
    struct job *j, struct kl_batch *batch, const struct kl__backup_definition *d, struct kl_err *err) {
    struct kl_agent_token before, after, existing;
    struct kl_key key;
    enum kl_rc rc = kl__backup_token_read(d->name, d->base, &key, &before, err);
    if (rc != KL_OK) {
        return rc == KL_E_UNCHANGED ? KL_OK : rc;
    }
    if (d->record.len > 0) {
        KL_TRY(kl__backup_token_read(d->name, d->record, &key, &after, err));
        if (strcmp(before.agent.id, after.agent.id) == 0) {
            return KL_OK;
        }
    }

    rc = kl_agent_token_get(NULL, batch, kl_slice_str(before.agent.id), &j->run.arena, &existing, err);
    if (rc == KL_OK) {
        kl_agent_token_remove(batch, &existing);
        return kl__restore_list_add(&j->run, &j->changed, existing.user, KL_S(""), err);
    }
    return kl_ignore_missing(rc);
}

/* Drops an account or token that the log has removed, but that an earlier restore of the backup has created here. */
static enum kl_rc revoke_login(void *ctx, const struct kl__backup_definition *d, struct kl_err *err) {
    struct kl__ddl_change *c = ctx;
    struct job *j = KL_CONTAINER_OF((struct kl__restore_run *)c->ctx, struct job, run);
    if (d->kind == KL__BACKUP_TOKEN) {
        return revoke_token(j, c->batch, d, err);
    }
    if (d->record.len > 0) {
        return KL_OK; /* put_user has replaced the account */
    }

    struct kl_user before, u;
    KL_TRY(kl_user_decode(d->name, d->base, &before, err));
    enum kl_rc rc = kl_user_get_in_batch(c->batch, d->name, &j->run.arena, &u, err);
    if (rc != KL_OK || u.created_us != before.created_us || u.deleted_us != 0) {
        return kl_ignore_missing(rc);
    }

    u.deleted_us = u.updated_us = kl_clock_wall_us();
    u.token_epoch++;
    KL_TRY(kl_user_change(c->batch, &u, KL_EMAIL_REJECT, &j->run.arena, err));
    return kl__restore_list_add(&j->run, &j->changed, d->name, KL_S(""), err);
}

/* Restores the backup schedules that do not exist on this server. They start paused, because the original server may
 * still be writing to the same location. */
static enum kl_rc put_schedules(struct job *j, struct kl_batch *batch, struct kl_err *err) {
    for (size_t i = 0; i < j->schedules.n; i++) {
        const struct kl__restore_item *x = &j->schedules.items[i];
        struct kl_backup_schedule s, old;
        KL_TRY(kl_backup_schedule_decode(x->name, x->record, &j->run.arena, &s, err));
        enum kl_rc rc = kl_backup_schedule_get(batch, x->name, &j->run.arena, &old, err);
        if (rc == KL_E_NOT_FOUND) {
            s = kl__schedule_without_state(&s);
            kl__schedule_stop(&s);
            kl_backup_schedule_put(batch, &s);
            rc = kl__restore_inherit_schedule(&j->run, batch, &s, err);
        }
        KL_TRY(rc);
    }
    return KL_OK;
}

/* Drops the existing topic that `loaded` replaces, if it is replaceable and the latter has had messages. */
static enum kl_rc drop_replaced_topic(struct job *j, struct kl_topic *loaded, struct kl_err *err) {
    struct kl_engine *e = j->run.engine;
    struct kl_topic *existing =
        kl_cat_topic(kl_catalog_draft(e->options.catalog), kl_slice_str(loaded->ns), kl_slice_str(loaded->name));
    bool is_empty = true, replaces;
    KL_TRY(existing != NULL ? is_unused(e, loaded, &is_empty, err) : KL_OK);
    if (is_empty) {
        return KL_OK;
    }
    KL_TRY(is_replaceable(e, existing, &replaces, err));
    if (!replaces) {
        return kl__restore_list_add(&j->run, &j->kept_topics, loaded->qualified, KL_S(""), err);
    }
    kl_cat_drop_topic(e->options.catalog, existing);
    return KL_OK;
}

/* Adds a topic of the backup to the catalog. Returns KL_E_EXISTS if an existing one stays, with its messages and the
 * offsets of its consumer groups. */
static enum kl_rc put_topic(struct job *j, const struct kl__restore_item *x, struct kl_err *err) {
    struct kl_catalog *catalog = j->run.engine->options.catalog;
    uint32_t id = kl_topic_load_id(j->messages, x->old_id);
    if (id == 0) {
        return kl_cat_copy_topic(catalog, x->record, err);
    }
    struct kl_topic *loaded;
    KL_TRY(kl_topic_decode_copy(x->record, &loaded, err));
    loaded->id = id;
    enum kl_rc rc = drop_replaced_topic(j, loaded, err);
    kl_topic_unref(loaded);
    KL_TRY(rc);
    return kl_cat_copy_topic_as(catalog, x->record, id, err);
}

/* Moves a connector to the topic that has replaced its own, and pauses it like a restored one. */
static enum kl_rc move_connector(void *ctx, const struct kl_connector *c, struct kl_err *err) {
    struct kl__ddl_change *change = ctx;
    const struct kl_cat *draft = kl_catalog_draft(change->engine->options.catalog);
    struct kl_topic *topic = kl_cat_topic_named(draft, c->topic);
    if (topic == NULL || topic->id == c->topic_id ||
        kl_cat_topic_by_id(kl__writer_current()->cat, c->topic_id) == NULL ||
        kl_cat_namespace(draft, kl_connector_namespace(kl_slice_str(c->name))) == NULL) {
        return KL_OK;
    }
    struct kl_connector moved = *c;
    moved.topic_id = topic->id;
    moved.state = KL_CONNECTOR_PAUSED;
    moved.error = "the topic was filled from a backup; run ALTER CONNECTOR ... RESUME if it should run here";
    moved.version++;
    kl_connector_put(change->batch, &moved);

    /* If the backup lacks its group, the connector starts after the restored messages. */
    char group[KL_GROUP_NAME_MAX + 1];
    struct kl_topic_op op = {.kind = KL_TOPIC_SEEK, .topic = topic, .group = kl_connector_group(c, group)};
    for (; op.partition < topic->options.partitions; op.partition++) {
        struct kl_topic_position at;
        if (kl_topic_position(change->engine->topics, topic, op.partition, op.group, &at, &(struct kl_err){0}) !=
            KL_OK) {
            KL_TRY(kl_topic_position(change->engine->topics, topic, op.partition, KL_SLICE_NONE, &at, err));
            op.offset = at.end;
            KL_TRY(kl_publisher_add(kl__writer_current()->publisher, &op, err));
        }
    }
    return KL_OK;
}

/* Records the topics that the restore creates, whose consumers the last phase completes. */
static void mark_new_topics(const struct job *j, const struct kl_cat *draft, struct kl_batch *batch) {
    for (size_t i = 0; kl__is_sharded(j->run.engine) && i < kl_cat_n_topics(draft); i++) {
        char part[KL__TOPIC_PART_BYTES];
        uint32_t id = kl_cat_topic_at(draft, i)->id;
        if (kl_cat_topic_by_id(kl__writer_current()->cat, id) == NULL) {
            kl__restore_mark(&j->run, batch, kl__restore_topic_part(id, part), false);
        }
    }
}

/* Replaces the existing definitions with those of the backup and writes the completion marker, in one catalog
 * change. */
static enum kl_rc op_switch(struct kl__ddl_change *c, struct kl_err *err) {
    struct job *j = KL_CONTAINER_OF((struct kl__restore_run *)c->ctx, struct job, run);
    struct kl_catalog *catalog = c->engine->options.catalog;
    KL_TRY(kl__restore_check_erased(&j->run, err));
    KL_TRY(drop_tables(j, catalog, err));
    KL_TRY(drop_namespaces(j, catalog, err));
    for (size_t i = 0; i < j->run.namespaces.n; i++) {
        KL_TRY(kl_cat_copy_namespace(catalog, j->run.namespaces.items[i].name, j->run.namespaces.items[i].record, err));
    }
    KL_TRY(put_tables(j, c, err));
    /* Check all enum references, because tables in other namespaces may use enums that the restore replaced. */
    KL_TRY(kl_cat_check_types(kl_catalog_draft(catalog), err));
    /* Views, policies and other definitions in other namespaces may refer to objects that the restore replaced. */
    KL_TRY(kl__ddl_check_restored_dependents(catalog, err));
    bool creates_topic = false;
    for (size_t i = 0; i < j->topics.n; i++) {
        enum kl_rc rc = put_topic(j, &j->topics.items[i], err);
        if (rc != KL_OK && rc != KL_E_EXISTS) {
            return rc;
        }
        creates_topic |= rc == KL_OK;
    }
    mark_new_topics(j, kl_catalog_draft(catalog), c->batch);
    if (creates_topic) { /* its consumers may hold messages from after the backup */
        kl__shard(c->engine, KL_SHARD_META)->last_seq = kl__cursors_begin_history(c->engine, c->batch);
    }
    KL_TRY(kl__connectors_handle_orphans(c, err));
    KL_TRY(kl_connectors_each(c->engine->options.store, NULL, move_connector, c, err));
    for (size_t i = 0; i < j->connectors.n; i++) {
        const struct kl__restore_item *x = &j->connectors.items[i];
        KL_TRY(kl__connector_restore(c, x->name, x->record, &j->run.arena, err));
    }
    KL_TRY(kl__restore_mark_migrations(c->engine, &j->reverted, err));
    KL_TRY(put_schedules(j, c->batch, err));
    KL_TRY(kl__restore_inherit_namespaces(&j->run, c->batch, err));
    kl__restore_put_names(&j->reservations, c->batch);
    for (size_t i = 0; i < j->run.users.n; i++) {
        if (!kl__restore_skips_account(&j->run, j->run.users.items[i].name)) {
            KL_TRY(put_user(j, c->batch, &j->run.users.items[i], err));
        }
    }
    for (size_t i = 0; i < j->displaced.n; i++) {
        KL_TRY(remove_duplicate_address(j, c->batch, j->displaced.items[i].name, err));
    }
    if (j->run.replay != NULL && j->ns.len == 0) {
        KL_TRY(kl__replay_changed_logins(j->run.replay, revoke_login, c, err));
    }
    KL_TRY(kl__restore_guests(&j->run, c->batch, err));
    KL_TRY(kl__restore_tokens(&j->run, c->batch, err));
    kl__restore_mark(&j->run, c->batch, KL_SLICE_NONE, j->run.files > 0);
    return kl__restore_close_tables(c, err);
}

/* ---- the job ---- */

/* Commits the catalog change that switches to the restored tables, and then updates the in-memory state of tokens and
 * users. */
static enum kl_rc switch_tables(struct job *j, struct kl_err *err) {
    struct kl__restore_run *run = &j->run;
    KL_TRY(kl__restore_publish(run, op_switch, true, err));
    const struct kl_engine_listener *l = &run->engine->options.listener;
    kl_tokens_touch(run->engine->options.tokens);
    kl__admins_changed(run->engine);
    for (size_t i = 0; l->user_changed != NULL && i < j->changed.n; i++) {
        l->user_changed(l->ctx, j->changed.items[i].name);
    }
    return KL_OK;
}

/* Restores a backup that BACKUP USER created. The tables must not be replaced, because they also contain other users'
 * rows. */
static enum kl_rc restore_tenant(struct job *j, const char *users, struct kl_err *err) {
    if (j->ns.len > 0) {
        kl_fail(err, KL_E_EXEC, "cannot restore a namespace from a backup that contains only the users matching \"%s\"",
            users);
        kl_err_hint(err, "Use RESTORE USER 'pattern' FROM, or RESTORE TABLE .. FOR USER.");
        return KL_E_EXEC;
    }
    j->run.user = kl_slice_str(users);
    j->run.is_pattern = true;
    return kl__restore_users(&j->run, err);
}

/* Warns about the backup's connectors and storages whose secrets this server cannot decrypt. The job's message has a
 * limited length, so it names only the first one. */
static void report_secrets(struct job *j) {
    struct kl__restore_run *run = &j->run;
    struct kl_engine *e = run->engine;
    struct kl_slice first = KL_SLICE_NONE;
    size_t n = 0;
    for (size_t i = 0; i < j->connectors.n; i++) {
        const struct kl_slice name = j->connectors.items[i].name;
        struct kl_connector c;
        struct kl_err err = {0};
        if (kl_connector_get(e->options.store, name, &run->arena, &c, &err) == KL_OK &&
            kl_connector_check_secrets(e->connectors, &c, &err) != KL_OK) {
            kl_log_warn("backup", "restored connector %s: %s", c.name, err.msg);
            first = n++ == 0 ? name : first;
        }
    }

    struct kl_cat *cat = kl_catalog_acquire(e->options.catalog);
    const struct kl_slice secret =
        kl_slice_str(e->options.credentials_secret != NULL ? e->options.credentials_secret : "");
    for (size_t i = 0; i < run->storages.n; i++) {
        const struct kl_storage *s = kl_cat_storage(cat, run->storages.items[i].name);
        const char *plain;
        if (s != NULL && s->credentials != NULL && strcmp(s->type, "filesystem") != 0 &&
            (secret.len == 0 ||
                kl_object_store_unseal(secret, s->id, s->credentials, &run->arena, &plain, NULL) != KL_OK)) {
            kl_log_warn("backup", "cannot decrypt the credentials of restored storage %s", s->id);
            first = n++ == 0 ? run->storages.items[i].name : first;
        }
    }
    kl_cat_release(cat);

    if (n > 0) {
        kl__job_add_message(run->job,
            "warning: cannot decrypt the secrets of %zu connector(s) or storage(s), including %.*s (restart with the "
            "original storage.credentials_secret, or set them again)",
            n, KL_FMT(first));
    }
}

/* Reports the existing objects whose state the restore has not replaced. */
static void report_kept(const struct job *j) {
    const struct kl__restore_list *topics = &j->kept_topics;
    for (size_t i = 0; i < topics->n; i++) {
        kl_log_warn("backup", "the restore skipped the existing topic %.*s", KL_FMT(topics->items[i].name));
    }
    if (topics->n > 0) {
        kl__job_add_message(j->run.job, "warning: skipped the messages of %zu existing topic(s), including %.*s",
            topics->n, KL_FMT(topics->items[0].name));
    }
    if (j->n_kept_accounts > 0 && j->run.tokens.n > 0) {
        kl__job_add_message(
            j->run.job, "warning: no tokens were added to the %zu existing account(s)", j->n_kept_accounts);
    }
}

/* Runs the steps of RESTORE DATABASE. If an earlier run has already published the tables, runs only the steps after
 * that. */
static enum kl_rc restore_database(struct kl__restore_run *run, struct kl_err *err) {
    struct job *j = KL_CONTAINER_OF(run, struct job, run);
    const char *only = kl_backup_info(run->backup)->only_namespace, *users = kl_backup_info(run->backup)->users;
    if (users != NULL) {
        return restore_tenant(j, users, err);
    }
    if (only != NULL && j->ns.len == 0) {
        /* Restore only the backup's namespace, so that the database's other namespaces are not replaced. */
        j->ns = kl_slice_str(only);
    }
    run->with_activity = j->ns.len == 0;
    run->is_whole = j->ns.len == 0 && !run->was_done;
    KL_TRY(kl__restore_find_with_names(run, is_wanted, add_definition, &j->reservations, err));
    if (j->run.namespaces.n == 0) {
        return kl_fail(err, KL_E_NOT_FOUND, "the backup has no namespace \"%.*s\"", KL_FMT(j->ns));
    }
    for (size_t i = 0; i < run->n_tables; i++) {
        run->tables[i].with_history = true;
    }
    KL_TRY(kl__restore_load(run, err));
    if (!run->was_done) {
        KL_TRY(kl__restore_create_accounts_table(run, err));
        KL_TRY(load_topics(j, err));
        if (!kl__backup_has_namespace(j->ns, "dba")) {
            KL_TRY(kl__restore_find_migrations(run, &j->reverted, err));
        }
        KL_TRY(switch_tables(j, err));
    }
    KL_TRY(kl__restore_repeat_erasures(run, is_in_namespace, err));
    KL_TRY(kl__restore_in_groups(run, KL__RESTORE_FINISH, err));
    if (j->ns.len == 0) {
        KL_TRY(kl__receipts_import(run, err));
    }
    if (run->was_done) {
        kl__job_set_message(run->job, "Restore completed before the server stopped");
    } else {
        kl__job_set_message(
            run->job, "Restored %zu table(s) and view(s) in %zu namespace(s)", run->n_tables, run->namespaces.n);
    }
    kl__restore_report_migrations(run, &j->reverted);
    report_secrets(j);
    report_kept(j);
    if (j->shadowed.n > 0) {
        kl__job_add_message(run->job,
            "warning: restored links hide %zu newer account(s), including '%.*s' (see the server log, and run ALTER "
            "USER "
            "... DROP IDENTITY to return to them)",
            j->shadowed.n, KL_FMT(j->shadowed.items[0].name));
    }
    if (j->n_lost_addresses > 0) {
        kl__job_add_message(run->job, "%zu account(s) lost their email address to a restored account, including '%.*s'",
            j->n_lost_addresses, KL_FMT(j->first_lost_address));
    }
    return KL_OK;
}

/* Runs the job of RESTORE DATABASE. */
static enum kl_rc run_restore(struct kl_engine *e, struct kl__job *job, struct kl_err *err) {
    const struct kl__backup_subject subject = kl__backup_subject(job);
    struct job j = {.run = {.location = subject.path,
                        .restore_time_us = subject.restore_time_us,
                        .continues = true,
                        .task = &kl__restore_task},
        .ns = subject.ns};
    kl__backup_split_subject(job, &j.run.keyring);
    enum kl_rc rc = kl__restore_job(e, job, &j.run, restore_database, err);
    kl_topic_load_free(j.messages);
    if (rc != KL_OK && j.messages != NULL && !e->stopping) {
        kl__timer_run_now(e, kl__topics_sweep);
    }
    free(j.topics.items);
    free(j.kept_topics.items);
    free(j.schedules.items);
    kl_map_deinit(&j.reservations);
    free(j.connectors.items);
    free(j.changed.items);
    free(j.displaced.items);
    free(j.shadowed.items);
    return rc;
}

const struct kl__job_kind kl__restore_kind = {
    .name = "restore", .prefix = "RS", .max_concurrent = 1, .run = run_restore};
