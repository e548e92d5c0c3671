/* The job of BACKUP DATABASE and BACKUP USER. It takes one snapshot, and writes the rows of every table, then the user
 * records, and then the definitions, in the format that backup.h describes. BACKUP USER includes only the matching
 * partitions of USER tables.
 *
 * While the job runs, its snapshot protects the data that it reads, including rows that are replaced and segment files
 * that are merged or dropped in the meantime (garbage.c).
 *
 * Other Raft groups write their parts (parts.h) with the same code, in a task:
 *
 *     input    snapshot id u64 | group u16 of each part
 *     result   files u32 | bytes u64 | s digest of the part's manifest */
#include "admin/backup/backup_topics.h"
#include "admin/backup/bucket_reuse.h"
#include "admin/backup/directory_internal.h"
#include "admin/backup/encrypt.h"
#include "admin/backup/index.h"
#include "admin/backup/origin.h"
#include "admin/backup/parts.h"
#include "admin/backup/schedule.h"
#include "admin/backup/signing_secret.h"
#include "admin/state.h"
#include "base/format.h"
#include "modules/connectors/connector.h"
#include "modules/state.h"
#include "modules/users/keyring.h"
#include "modules/users/reserved_names.h"
#include "storage/files/copied_directory.h"
#include "storage/jobs/backfill_record.h"
#include "storage/rpc/peer_requests.h"
#include "storage/writer/closed_tables.h"
#include "storage/writer/shard_map.h"

#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#define TEXT_BYTES ((size_t)64 << 20)
#define FORMER_LEADER_WAIT_MS 60000
#define FORMER_LEADER_POLL_MS 20

struct job {
    struct kl__backup_run run;
    struct kl__job *job;
    struct kl__backup_subject subject;
    const struct kl_backup_rules *rules;
    char path[KL_BACKUP_PATH_MAX]; /* location of the backup or part that this node writes */
    struct kl__backup_snapshot at;
    struct kl_backup_info info;
    uint32_t *files;       /* number of each table's row file, indexed by the table's position in the catalog */
    uint32_t records_file; /* number of the user records file; 0 if there is none */
    uint32_t topics_file;  /* number of the topic records file; 0 if there is none */
    struct kl_map stored;  /* set of the ids of the tables whose rows have been written */
    struct kl_backup_out *out;
    struct kl_backup_index_files index;
    struct kl_buf record;
    struct kl_arena arena;
    size_t tables;
    uint32_t n_part_files;
    uint64_t part_bytes;
    struct kl_map reserved; /* set of the reservations whose names have no active account in the backup */
    uint32_t *ids;          /* ids of the tables and topics, in the order of their definitions */
};

static bool is_full_backup(const struct job *j) { return j->subject.ns.len == 0 && j->subject.users.len == 0; }

static bool is_table_wanted(const struct job *j, const struct kl_table *t) {
    if ((j->subject.users.len > 0 || j->run.is_part) && t->type != KL_TABLE_USER) {
        return false;
    }
    return t->type != KL_TABLE_SYSTEM && kl__backup_has_namespace(j->subject.ns, t->ns);
}

/* ---- definitions ---- */

/* Writes j->record under the user's key, for an owner of index.h. */
static enum kl_rc put_owned_record(struct job *j, struct kl_slice user, struct kl_slice owner, struct kl_err *err) {
    KL_TRY(kl_backup_out_set_owner(j->out, owner, &(bool){false}, err));
    enum kl_rc rc = j->record.failed ? kl_fail(err, KL_E_TOO_LARGE, "a definition is too large for a backup")
                                     : kl__backup_put(&j->run, j->out, user, kl_buf_view(&j->record), err);
    kl_buf_clear(&j->record);
    return rc;
}

static enum kl_rc put_record(struct job *j, struct kl_err *err) {
    return put_owned_record(j, KL_S(""), KL_BACKUP_OWNER_ALL, err);
}

static void begin_record(struct job *j, enum kl__backup_kind kind, const char *name) {
    kl_buf_u8(&j->record, (uint8_t)kind);
    kl_buf_lstr(&j->record, kl_slice_str(name));
}

/* Copies the current record of an iterator over KL_CF_META into the backup. */
static enum kl_rc put_meta_record(
    struct job *j, enum kl__backup_kind kind, struct kl_slice user, struct kl_iter *it, struct kl_err *err) {
    kl_buf_u8(&j->record, (uint8_t)kind);
    kl_buf_lstr(&j->record, kl_slice_from(kl_iter_key(it), 1));
    kl_buf_slice(&j->record, kl_iter_value(it));
    return user.len > 0 ? put_owned_record(j, user, user, err) : put_record(j, err);
}

static bool uses_storage(const struct job *j, const char *id) {
    bool used = is_full_backup(j) || kl_tag_map_find_storage(kl_tag_map(), kl_slice_str(id)) != NULL;
    for (size_t i = 0; !used && i < kl_cat_n_tables(j->at.cat); i++) {
        const struct kl_table *t = kl_cat_table_at(j->at.cat, i);
        /* A table with use_user_storage counts as using every storage, because its users may choose any of them. */
        used = is_table_wanted(j, t) &&
               (t->options.use_user_storage || kl_slice_eq_str(kl_slice_str(id), t->options.storage_id));
    }
    return used;
}

static enum kl_rc write_storages(struct job *j, struct kl_err *err) {
    for (size_t i = 0; i < kl_cat_n_storages(j->at.cat); i++) {
        const struct kl_storage *s = kl_cat_storage_at(j->at.cat, i);
        if (uses_storage(j, s->id)) {
            begin_record(j, KL__BACKUP_STORAGE, s->id);
            kl_storage_encode(s, &j->record);
            KL_TRY(put_record(j, err));
        }
    }
    return KL_OK;
}

/* Writes the included namespaces and lists their names in `info`. Fails if there are none. */
static enum kl_rc write_namespaces(struct job *j, struct kl_backup_info *info, struct kl_err *err) {
    const char **names = KL_ARENA_ARRAY(&j->arena, const char *, kl_cat_n_namespaces(j->at.cat) + 1);
    KL_TRY_ALLOC(names != NULL, err);
    for (size_t i = 0; i < kl_cat_n_namespaces(j->at.cat); i++) {
        const struct kl_namespace *ns = kl_cat_namespace_at(j->at.cat, i);
        if (!kl_namespace_is_system(kl_slice_str(ns->name)) && kl__backup_has_namespace(j->subject.ns, ns->name)) {
            names[info->n_namespaces++] = ns->name;
            begin_record(j, KL__BACKUP_NAMESPACE, ns->name);
            kl_namespace_encode(ns, &j->record);
            KL_TRY(put_record(j, err));
        }
    }
    info->namespaces = names;
    if (info->n_namespaces == 0) {
        return kl_fail(err, KL_E_NOT_FOUND, "namespace \"%.*s\" no longer exists", KL_FMT(j->subject.ns));
    }
    return KL_OK;
}

static enum kl_rc write_tables(struct job *j, struct kl_backup_info *info, struct kl_err *err) {
    for (size_t i = 0; i < kl_cat_n_tables(j->at.cat); i++) {
        const struct kl_table *t = kl_cat_table_at(j->at.cat, i);
        if (is_table_wanted(j, t)) {
            j->ids[info->n_ids++] = t->id;
            kl_buf_u8(&j->record, KL__BACKUP_TABLE);
            kl_buf_le32(&j->record, j->files[i]);
            KL_TRY(kl_table_encode(t, &j->record, err));
            KL_TRY(put_record(j, err));
        }
    }
    return KL_OK;
}

static enum kl_rc write_topics(struct job *j, struct kl_backup_info *info, struct kl_err *err) {
    for (size_t i = 0; i < kl_cat_n_topics(j->at.cat); i++) {
        const struct kl_topic *t = kl_cat_topic_at(j->at.cat, i);
        if (kl__backup_has_namespace(j->subject.ns, t->ns)) {
            j->ids[info->n_ids++] = t->id;
            begin_record(j, KL__BACKUP_TOPIC, t->ns);
            kl_topic_encode(j->at.cat, t, &j->record);
            KL_TRY(put_record(j, err));
        }
    }
    return KL_OK;
}

/* Removes an active account's name from j->reserved. */
static enum kl_rc unreserve(struct job *j, struct kl_slice user, struct kl_slice record, struct kl_err *err) {
    struct kl_user u;
    KL_TRY(kl_user_decode(user, record, &u, err));
    if (u.deleted_us == 0 && j->reserved.count > 0) {
        const struct kl__reservation r = kl__reservation_of(user);
        kl_map_del(&j->reserved, kl_slice(&r, sizeof(r)));
    }
    return KL_OK;
}

/* Writes the accounts. Fails if the pattern of BACKUP USER matches none. */
static enum kl_rc write_users(struct job *j, struct kl_err *err) {
    bool any = false;
    struct kl_iter *it = kl__accounts_like(j->run.engine->options.store, j->run.snap, j->subject.users);
    enum kl_rc rc = KL_OK;
    for (kl_iter_seek_first(it); rc == KL_OK && kl_iter_valid(it); kl_iter_next(it)) {
        const struct kl_slice user = kl_slice_from(kl_iter_key(it), 1);
        if (kl__backup_has_user(&j->run, user)) {
            any = true;
            rc = put_meta_record(j, KL__BACKUP_USER, user, it, err);
            if (rc == KL_OK) {
                rc = unreserve(j, user, kl_iter_value(it), err);
            }
        }
    }
    KL_TRY(kl_iter_end(it, rc, err));
    if (!any && !is_full_backup(j)) {
        return kl_fail(err, KL_E_NOT_FOUND, "no user matches \"%.*s\"", KL_FMT(j->subject.users));
    }
    return KL_OK;
}

/* Writes the agent tokens of the included users. The records contain only the hashes of the secrets. */
static enum kl_rc write_tokens(struct job *j, struct kl_err *err) {
    struct kl_iter *it = kl_record_iter(j->run.engine->options.store, KL_META_AGENT_TOKEN, j->run.snap);
    enum kl_rc rc = KL_OK;
    for (kl_iter_seek_first(it); rc == KL_OK && kl_iter_valid(it); kl_iter_next(it)) {
        struct kl_agent_token t;
        if (!kl_agent_is_record_key(kl_iter_key(it))) {
            continue;
        }
        rc = kl_agent_token_decode(kl_iter_key(it), kl_iter_value(it), &t, err);
        if (rc == KL_OK && kl__backup_has_user(&j->run, t.user)) {
            rc = put_meta_record(j, KL__BACKUP_TOKEN, t.user, it, err);
        }
    }
    return kl_iter_end(it, rc, err);
}

/* Writes this group's records of incomplete backfills. A restore ignores those of other tables. */
static enum kl_rc write_backfills(struct job *j, struct kl_err *err) {
    struct kl_iter *it = kl_record_iter(j->run.engine->options.store, KL_META_ALL_USERS, j->run.snap);
    enum kl_rc rc = KL_OK;
    for (kl_iter_seek_first(it); rc == KL_OK && kl_iter_valid(it); kl_iter_next(it)) {
        if (kl__backfill_is_key(kl_iter_key(it))) {
            rc = put_meta_record(j, KL__BACKUP_BACKFILL, KL_S(""), it, err);
        }
    }
    return kl_iter_end(it, rc, err);
}

static enum kl_rc put_reservation(struct job *j, struct kl_slice key, struct kl_slice owner, struct kl_err *err) {
    kl_buf_u8(&j->record, KL__BACKUP_RESERVATION);
    kl_buf_lstr(&j->record, kl_slice_from(key, 1));
    return put_owned_record(j, KL_S(""), owner, err);
}

static enum kl_rc add_reserved(void *ctx, const struct kl__reservation *r, struct kl_err *err) {
    struct job *j = ctx;
    kl_map_put(&j->reserved, kl_slice(r, sizeof(*r)), j);
    return KL_OK;
}

/* Writes the reservation of an active account. It applies only if that account cannot be decrypted, so a restore that
 * reads only some accounts must not read it. */
static enum kl_rc write_if_active(void *ctx, const struct kl__reservation *r, struct kl_err *err) {
    struct job *j = ctx;
    const struct kl_slice key = kl_slice(r, sizeof(*r));
    return kl_map_get(&j->reserved, key) == NULL ? put_reservation(j, key, KL_BACKUP_OWNER_NONE, err) : KL_OK;
}

/* Writes the reserved names. Call after write_users. */
static enum kl_rc write_reservations(struct job *j, struct kl_err *err) {
    const struct kl_map_entry *x;
    for (size_t it = 0; (x = kl_map_next(&j->reserved, &it)) != NULL;) {
        KL_TRY(put_reservation(j, kl_slice(x->key, x->key_len), KL_BACKUP_OWNER_ALL, err));
    }
    if (j->run.encryption == NULL || j->subject.ns.len > 0) {
        return KL_OK;
    }
    /* In an encrypted backup, a later erasure destroys the key of its account. */
    const struct kl__reservation_filter all = {.users = j->subject.users, .includes_active = true};
    return kl__reservations_each(j->run.engine->options.store, j->run.snap, all, write_if_active, j, err);
}

/* Writes the revoked sessions, whose tokens a server with the same signing secret would otherwise accept. */
static enum kl_rc write_revocations(struct job *j, struct kl_err *err) {
    kl_auto_iter *it = kl_record_iter(j->run.engine->options.store, KL_META_REVOKED, j->run.snap);
    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        kl_buf_u8(&j->record, KL__BACKUP_REVOCATION);
        kl_buf_lstr(&j->record, kl_slice_from(kl_iter_key(it), 1));
        kl_buf_slice(&j->record, kl_iter_value(it));
        KL_TRY(put_owned_record(j, KL_S(""), KL_BACKUP_OWNER_NONE, err));
    }
    return kl_iter_status(it, err);
}

static enum kl_rc write_origin(void *ctx, struct kl_slice key, struct kl_slice value, struct kl_err *err) {
    struct job *j = ctx;
    kl_buf_u8(&j->record, KL__BACKUP_ORIGIN);
    kl_buf_lstr(&j->record, key);
    kl_buf_slice(&j->record, value);
    return put_record(j, err);
}

static enum kl_rc write_schedule(void *ctx, const struct kl_backup_schedule *s, struct kl_err *err) {
    struct job *j = ctx;
    if (s->every_us == 0) { /* the schedule's record is corrupt */
        return KL_OK;
    }
    const struct kl_backup_schedule plain = kl__schedule_without_state(s);
    kl_buf_u8(&j->record, KL__BACKUP_SCHEDULE);
    kl_buf_lstr(&j->record, s->name);
    kl_backup_schedule_encode(&plain, &j->record);
    return put_record(j, err);
}

static enum kl_rc write_connector(void *ctx, const struct kl_connector *c, struct kl_err *err) {
    struct job *j = ctx;
    if (j->subject.ns.len > 0 && !kl_slice_ieq(j->subject.ns, kl_connector_namespace(kl_slice_str(c->name)))) {
        return KL_OK;
    }
    kl_buf_u8(&j->record, KL__BACKUP_CONNECTOR);
    kl_buf_lstr(&j->record, kl_slice_str(c->name));
    kl_connector_encode(c, &j->record);
    return put_record(j, err);
}

/* Writes the last file of the backup, which contains the definitions, and adds the namespaces and ids to `info`. */
static enum kl_rc write_definitions(struct job *j, struct kl_backup_info *info, struct kl_err *err) {
    uint32_t file;
    KL_TRY(kl_backup_out_new(j->run.backup, &j->out, &file, err));
    bool is_main = !j->run.is_part;
    if (is_main) {
        KL_TRY(write_namespaces(j, info, err));
        KL_TRY(write_storages(j, err));
        KL_TRY(kl__origin_describe(j->run.engine, write_origin, j, &info->database, err));
        const struct kl__reservation_filter inactive = {.users = j->subject.users};
        KL_TRY(kl__reservations_each(j->run.engine->options.store, j->run.snap, inactive, add_reserved, j, err));
    }
    if (is_main && KL_WRITES(KL_FORMAT_0_4)) {
        KL_TRY(kl__backup_guest_key(j->run.engine, &j->arena, &info->guest_key, err));
        KL_TRY(kl__origins_adopted(j->run.engine, &j->arena, &info->adopted, err));
    }
    info->ids = j->ids =
        KL_ARENA_ARRAY(&j->arena, uint32_t, kl_cat_n_tables(j->at.cat) + kl_cat_n_topics(j->at.cat) + 1);
    KL_TRY_ALLOC(j->ids != NULL, err);
    KL_TRY(write_tables(j, info, err));
    KL_TRY(write_backfills(j, err));
    if (j->records_file != 0) {
        kl_buf_u8(&j->record, KL__BACKUP_USER_RECORDS);
        kl_buf_le32(&j->record, j->records_file);
        KL_TRY(put_record(j, err));
    }
    if (j->topics_file != 0) {
        kl_buf_u8(&j->record, KL__BACKUP_TOPIC_RECORDS);
        kl_buf_le32(&j->record, j->topics_file);
        KL_TRY(put_record(j, err));
    }
    if (is_main && j->subject.users.len == 0) {
        KL_TRY(write_topics(j, info, err));
        KL_TRY(kl_connectors_each(j->run.engine->options.store, j->run.snap, write_connector, j, err));
    }
    if (is_main && j->subject.ns.len == 0) {
        KL_TRY(write_users(j, err));
    }
    if (is_main && j->subject.ns.len == 0) {
        KL_TRY(write_tokens(j, err));
    }
    if (is_main && is_full_backup(j)) {
        KL_TRY(kl_backup_schedules_each(j->run.engine->options.store, j->run.snap, &j->arena, write_schedule, j, err));
        KL_TRY(KL_WRITES(KL_FORMAT_0_4) ? write_revocations(j, err) : KL_OK);
    }
    if (is_main) {
        KL_TRY(write_reservations(j, err));
    }
    struct kl_backup_out *out = j->out;
    j->out = NULL;
    return kl_backup_out_end(out, err);
}

/* ---- the job ---- */

static enum kl_rc publish_backup(struct job *j, const struct kl_backup_info *info, struct kl_err *err) {
    if (kl__backup_is_remote(j->subject.path)) {
        KL_TRY(kl_backup_finish(j->run.backup, info, err));
        return kl__backup_upload(j->run.engine, j->job, j->run.backup, j->path, err);
    }
    if (!kl__job_last_step(j->job)) {
        return kl_fail(err, KL_E_CANCELLED, "the backup was stopped");
    }
    return kl_backup_finish(j->run.backup, info, err);
}

#define AT_NODE_BYTES 16
/* Returns the message suffix " at node N" for a backup in a node's directory, or "" for a shared location or a single
 * server. Node 0 means this node. */
static const char *node_suffix(const struct job *j, uint16_t node, char ret[AT_NODE_BYTES]) {
    const struct kl_engine *e = j->run.engine;
    snprintf(ret, AT_NODE_BYTES, " at node %u", node != 0 ? node : (uint16_t)e->options.server_info.node_id);
    return e->cluster != NULL && j->at.n_parts == 0 && !kl__backup_is_remote(j->subject.path) ? ret : "";
}

/* Sets j->info.placements from the snapshot. */
static enum kl_rc read_placements(struct job *j, struct kl_err *err) {
    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf json = {0};
    KL_TRY(kl__tag_map_read(j->run.engine->options.store, j->at.snap, &json, err));
    j->info.placements = json.len > 0 ? kl_arena_dup(&j->arena, kl_buf_view(&json)) : KL_S("");
    return j->info.placements.ptr != NULL ? KL_OK : kl_fail_memory(err);
}

/* Writes the rows of the wanted tables, and sets j->files. */
static enum kl_rc write_rows(struct job *j, struct kl_err *err) {
    constexpr size_t TOGETHER_MAX = 32; /* each table of a pass has an open file, and about 400 KiB of buffers */
    const size_t n_tables = kl_cat_n_tables(j->at.cat);
    j->files = kl_xcalloc(n_tables + 1, sizeof(*j->files));
    for (size_t next = 0; next < n_tables;) {
        struct kl_table *tables[TOGETHER_MAX];
        size_t positions[TOGETHER_MAX], n = 0;
        uint32_t files[TOGETHER_MAX];
        for (; next < n_tables && n < TOGETHER_MAX; next++) {
            struct kl_table *t = kl_cat_table_at(j->at.cat, next);
            j->tables += is_table_wanted(j, t);
            if (is_table_wanted(j, t) && kl_table_is_stored(t)) {
                positions[n] = next;
                tables[n++] = t;
            }
        }
        if (n == 0) {
            break;
        }

        kl__job_set_message(j->job, "Writing %s%s", tables[0]->qualified.ptr, n > 1 ? " and other tables" : "");
        KL_TRY(kl__backup_rows(&j->run, tables, n, files, err));
        for (size_t i = 0; i < n; i++) {
            j->files[positions[i]] = files[i];
            KL_TRY(kl__backup_add_owners(&j->run, tables[i], err));
            kl_map_put(&j->stored, kl_slice(&tables[i]->id, sizeof(tables[i]->id)), tables[i]);
        }
        kl__job_progress(j->job, (double)next / (double)(n_tables + 1));
    }
    return KL_OK;
}

/* Writes this group's files from the snapshot, and releases the snapshot. */
static enum kl_rc write_files(void *ctx, struct kl_err *err) {
    struct job *j = ctx;
    j->info = (struct kl_backup_info){.server_version = KL_VERSION,
        .taken_us = j->at.taken_us,
        .only_namespace = j->subject.ns.len > 0 ? kl_arena_dup(&j->arena, j->subject.ns).ptr : NULL,
        .users = j->subject.users.len > 0 ? kl_arena_dup(&j->arena, j->subject.users).ptr : NULL,
        .job = kl__job_id(j->job),
        .signing_digest = kl__backup_signing_digest(j->run.engine),
        .position = j->at.position,
        .log_id = j->at.log_id,
        .group = kl__own_group(j->run.engine),
        .parts = j->at.parts,
        .n_parts = j->at.n_parts,
        .begun_us = j->at.begun_us};
    j->run.snap = j->at.snap;
    KL_TRY(read_placements(j, err));
    if (KL_WRITES(KL_FORMAT_0_4)) {
        kl_backup_index_begin(j->run.backup);
    }
    KL_TRY(kl__backup_encryption_begin(&j->run, err));
    KL_TRY(write_rows(j, err));
    KL_TRY(kl__backup_user_records(&j->run, &j->stored, j->info.only_namespace == NULL, &j->records_file, err));
    if (j->subject.users.len == 0) {
        KL_TRY(kl__backup_topics(&j->run, j->at.cat, j->subject.ns, &j->topics_file, err));
    }
    KL_TRY(kl_backup_index_reserve(j->run.backup, &j->index, err));
    KL_TRY(write_definitions(j, &j->info, err));
    kl_snapshot_release(j->run.engine->options.store, j->run.snap);
    j->run.snap = j->at.snap = NULL;
    KL_TRY(kl__backup_encryption_end(&j->run, err));
    return kl_backup_index_end(j->run.backup, &j->index, err);
}

/* Records the result of a group that has written a part, and checks that this node sees the same part. */
static enum kl_rc collect_part(void *ctx, uint16_t group, struct kl_slice result, struct kl_err *err) {
    struct job *j = ctx;
    for (struct kl_backup_part *part = j->at.parts; part < j->at.parts + j->at.n_parts; part++) {
        if (part->group != group) {
            continue;
        }
        struct kl_reader r;
        kl_reader_init(&r, result);
        j->n_part_files += kl_read_le32(&r);
        j->part_bytes += kl_read_le64(&r);
        const struct kl_slice digest = kl_read_lstr(&r);
        KL_TRY(kl__check_read(&r, err));
        snprintf(part->digest, sizeof(part->digest), "%.*s", KL_FMT(digest));

        struct kl__open_part opened;
        enum kl_rc rc = kl__part_open(j->run.engine, j->path, part, &opened, err);
        kl__part_close(&opened);
        return rc;
    }
    return KL_OK;
}

/* Writes the files of all groups in parallel. */
static enum kl_rc write_in_groups(struct job *j, struct kl_err *err) {
    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf input = {0};
    kl_buf_le64(&input, j->at.id);
    for (size_t i = 0; i < j->at.n_parts; i++) {
        kl_buf_le16(&input, j->at.parts[i].group);
    }
    const struct kl__task_request q = {
        .kind = &kl__backup_part_task, .job = j->job, .input = kl_buf_view(&input), .collect = collect_part, .ctx = j};
    KL_TRY(kl__backup_run_task(j->run.engine, &q, write_files, err));
    for (size_t i = 0; i < j->at.n_parts; i++) {
        if (j->at.parts[i].digest[0] == '\0') {
            return kl_fail(err, KL_E_EXEC, "group %u was removed during the backup", j->at.parts[i].group);
        }
    }
    return KL_OK;
}

/* Writes the contents of the backup or part, and completes it. */
static enum kl_rc write_all(struct job *j, struct kl_err *err) {
    KL_TRY(j->at.id != 0 && !j->run.is_part ? write_in_groups(j, err) : write_files(j, err));
    kl__log_readers_flush(j->run.engine); /* the previous backup's commit log must extend to the time of this backup */
    KL_TRY(publish_backup(j, &j->info, err));
    char node[AT_NODE_BYTES];
    kl__job_set_message(j->job, "Backed up %zu table(s) and view(s): %u files, %llu bytes in %s%s", j->tables,
        kl_backup_n_files(j->run.backup) + j->n_part_files,
        (unsigned long long)kl_backup_bytes(j->run.backup) + j->part_bytes, j->subject.path, node_suffix(j, 0, node));
    if (j->run.encryption != NULL) {
        const struct kl_err problem = kl__keyring_error(j->run.engine->modules->keyring);
        if (problem.rc != KL_OK) {
            kl__job_add_message(j->job, "warning: %s", problem.msg);
        }
    }
    return KL_OK;
}

/* Waits until the directory is unlocked. If the nodes share it, a former leader may still be running this job, and
 * will either complete the backup or remove its files. After the timeout, the lock makes this run fail. */
static void wait_for_former_leader(const struct job *j) {
    if (j->run.engine->cluster == NULL || kl__backup_is_remote(j->subject.path)) {
        return;
    }
    const int64_t until_ms = kl_clock_mono_ms() + FORMER_LEADER_WAIT_MS;
    while (kl_backup_is_being_written(j->rules, j->subject.path) && !*j->run.stop && kl_clock_mono_ms() < until_ms) {
        usleep(FORMER_LEADER_POLL_MS * 1000);
    }
}

/* Returns true if an earlier run of this job completed the backup, but the server stopped before recording that. */
static bool was_completed(const struct job *j, const struct kl_backup_rules *rules) {
    struct kl__backup_summary summary;
    struct kl_err ignored = {0};
    char node[AT_NODE_BYTES];
    if (kl__backup_read_summary(j->run.engine, rules, j->subject.path, &summary, &ignored) != KL_OK ||
        strcmp(summary.job, kl__job_id(j->job)) != 0) {
        return false;
    }
    kl__job_set_message(j->job, "Backup completed before the server stopped, in %s%s", j->subject.path,
        node_suffix(j, summary.node, node));
    return true;
}

/* If the job is the schedule's current run, lets it reuse the files of the last successful run and returns KL_E_END. */
static enum kl_rc find_previous(void *ctx, const struct kl_backup_schedule *s, struct kl_err *err) {
    const struct job *j = ctx;
    char path[KL_BACKUP_PATH_MAX], previous[KL_BACKUP_PATH_MAX];
    if (s->run_us == 0 || kl__schedule_path(j->run.engine, j->rules, s, s->run_us, path, err) != KL_OK ||
        strcmp(path, j->subject.path) != 0) {
        return KL_OK;
    }
    bool exists = s->success_us != 0 &&
                  kl__schedule_path(j->run.engine, j->rules, s, s->success_us, path, err) == KL_OK &&
                  kl__part_location(path, kl__own_group(j->run.engine), previous, err) == KL_OK;
    bool remote = kl__backup_is_remote(j->subject.path);
    kl_backup_set_previous(j->run.backup, j->rules, exists && !remote ? previous : NULL);
    if (exists && remote) {
        KL_TRY(kl__backup_reuse_begin(j->run.engine, j->job, j->run.backup, j->path, previous, err));
    }
    return KL_E_END;
}

/* Creates the directory. A backup to a remote location is written to a staging directory first, and then uploaded. */
static enum kl_rc create_backup(struct job *j, struct kl_err *err) {
    struct kl_engine *e = j->run.engine;
    KL_TRY(kl__part_location(j->subject.path, kl__own_group(e), j->path, err));
    if (!kl__backup_is_remote(j->path)) {
        KL_TRY(kl_backup_create(j->rules, j->path, &j->run.backup, err));
    } else {
        char stage[KL_BACKUP_PATH_MAX];
        const struct kl_backup_rules staged = kl__backup_stage(e, kl__job_id(j->job), stage);
        kl_dir_discard(stage); /* remove leftovers of a run that a shutdown interrupted */
        KL_TRY(kl_backup_create(&staged, stage, &j->run.backup, err));
        if (j->at.n_parts > 0) {
            KL_TRY(kl__backup_upload_begin(e, j->job, j->run.backup, j->path, err));
        }
    }
    struct kl_err ignored = {0}; /* without a previous backup, all files are copied */
    (void)kl_backup_schedules_each(e->options.store, NULL, &j->arena, find_previous, j, &ignored);
    return KL_OK;
}

static void job_init(struct job *j, struct kl_engine *e, struct kl__job *job, const struct kl_backup_rules *rules) {
    *j = (struct job){.job = job, .subject = kl__backup_subject(job), .rules = rules};
    j->run = (struct kl__backup_run){
        .engine = e, .stop = kl__job_stop(job), .users = j->subject.users, .is_part = !kl__owns_global_data(e)};
    kl_buf_init(&j->record, KL_BACKUP_RECORD_MAX);
    kl_arena_init(&j->arena, TEXT_BYTES);
}

/* Frees the job's state, and removes the backup unless it is complete. */
static void job_deinit(struct job *j) {
    char stage[KL_BACKUP_PATH_MAX];
    kl__backup_stage(j->run.engine, kl__job_id(j->job), stage);
    kl_backup_out_abort(j->out);
    kl_backup_out_abort(j->index.pages);
    kl_backup_out_abort(j->index.root);
    kl__backup_encryption_free(&j->run);
    kl__backup_snapshot_deinit(j->run.engine, &j->at);
    kl__backup_reuse_end(j->run.backup);
    kl_backup_close(j->run.backup);
    kl_dir_discard(stage);
    kl_buf_deinit(&j->record);
    kl_arena_deinit(&j->arena);
    kl_map_deinit(&j->stored);
    kl_map_deinit(&j->reserved);
    free(j->files);
}

/* Runs a backup job. */
static enum kl_rc run_backup(struct kl_engine *e, struct kl__job *job, struct kl_err *err) {
    struct kl__backup_location location = {0};
    __attribute__((cleanup(job_deinit))) struct job j;
    job_init(&j, e, job, &location.rules);
    KL_TRY(kl__backup_location(e, &location, err));
    wait_for_former_leader(&j);
    if (was_completed(&j, j.rules)) {
        return KL_OK;
    }
    if (kl__backup_is_scheduled(j.subject.path)) { /* the data directory may have been copied during this job */
        const char *slash = strrchr(j.subject.path, '/'), *name = slash != NULL ? slash + 1 : j.subject.path;
        const struct kl_slice schedule = kl_slice(name, strlen(name) - strlen(KL__BACKUP_STAMP));
        KL_TRY(kl__copied_check(e, KL__INHERITED_SCHEDULE, schedule, err));
    }

    e->admin->is_starting_backup = true;
    enum kl_rc rc = kl__backup_snapshot_take(e, job, &j.at, err);
    for (size_t i = 0; rc == KL_OK && i < kl_cat_n_tables(j.at.cat); i++) {
        const struct kl_table *t = kl_cat_table_at(j.at.cat, i);
        rc = is_table_wanted(&j, t) ? kl__check_not_closed(e, t, err) : KL_OK;
    }
    if (rc == KL_OK) {
        rc = create_backup(&j, err);
    }
    e->admin->is_starting_backup = false;
    KL_TRY(rc);
    kl__job_set_message(job, "Writing"); /* the BACKUP statement waits for this status message */
    return write_all(&j, err);
}

const struct kl__job_kind kl__backup_kind = {.name = "backup", .prefix = "BK", .max_concurrent = 1, .run = run_backup};

/* ---- the part of another group ---- */

/* Fails unless this node sees the directory that group 0 has created. */
static enum kl_rc check_shared(const struct job *j, struct kl_err *err) {
    kl_autofree char *data = kl_xprintf("%s/" KL_BACKUP__DATA, j->subject.path);
    char absolute[KL_BACKUP_PATH_MAX];
    int fd;
    KL_TRY(kl_backup__absolute(j->rules, data, absolute, err));
    enum kl_rc rc = kl_backup__open_dir(j->rules, absolute, false, &fd, err);
    if (rc == KL_OK) {
        close(fd);
    }
    return rc == KL_E_NOT_FOUND ? kl__backup_fail_unshared(j->run.engine, j->subject.path, err) : rc;
}

/* Writes this group's part from the snapshot that it holds. A group without a part only releases the snapshot. */
static enum kl_rc run_part(struct kl__task *t, struct kl_err *err) {
    if (kl__owns_global_data(t->engine)) {
        return KL_OK;
    }
    struct kl__backup_location location = {0};
    __attribute__((cleanup(job_deinit))) struct job j;
    struct kl_reader input;
    bool has_part = false;
    job_init(&j, t->engine, t->job, &location.rules);
    kl_reader_init(&input, t->input);
    enum kl_rc rc = kl__backup_snapshot_claim(t->engine, kl_read_le64(&input), &j.at, err);
    while (input.ptr != input.end && !input.failed) {
        has_part |= kl_read_le16(&input) == kl__own_group(t->engine);
    }
    if (!has_part) {
        return KL_OK;
    }
    KL_TRY(rc);

    KL_TRY(kl__backup_location(t->engine, &location, err));
    if (!kl__backup_is_remote(j.subject.path)) {
        KL_TRY(check_shared(&j, err));
    }
    KL_TRY(create_backup(&j, err));
    KL_TRY(write_all(&j, err));
    kl_buf_le32(&t->result, kl_backup_n_files(j.run.backup));
    kl_buf_le64(&t->result, kl_backup_bytes(j.run.backup));
    kl_buf_lstr(&t->result, kl_slice_str(j.run.backup->digest));
    return KL_OK;
}

const struct kl__task_kind kl__backup_part_task = {.name = "backup_part", .run = run_part, .quotes_no_values = true};
