/* The CLUSTER statements that change tags and placements. They run on the writer thread of group 0's leader,
 * which also creates the accounts, so no account can appear between a check of the accounts and the commit. Data
 * without an account comes only from restores, so a statement excludes those while the groups search for such data. */
#include "auth/auth.h"
#include "cluster/sharding/move_internal.h"
#include "ddl/ddl.h"
#include "storage/jobs/tasks.h"

#include <stdio.h>

#define REJECT(err, ...) kl_fail_state(err, KL_E_EXEC, KL_STATE_OBJECT_NOT_IN_PREREQUISITE_STATE, __VA_ARGS__)

/* ---- tags of groups ---- */

enum kl_rc kl__check_tag_remains(struct kl_engine *e, uint16_t group, struct kl_err *err) {
    const struct kl__raft_group record = kl__raft_group(e, group);
    const struct kl_tag_placement *p = kl_tag_map_find(kl_tag_map(), kl_slice_str(record.tag));
    if (p == NULL || kl__eligible_groups(e, p, group, (bool[KL_RAFT_GROUPS_MAX]){0}) > 0) {
        return KL_OK;
    }
    REJECT(err, "placement \"%s\" needs an active group other than group %u", p->tag, group);
    kl_err_hint(err, "Add a group, and run CLUSTER ALTER GROUP n SET TAG '%s'.", p->tag);
    return KL_E_EXEC;
}

enum kl_rc kl__check_move_target(struct kl_engine *e, uint16_t shard, uint16_t target, struct kl_err *err) {
    const struct kl_tag_placement *p = kl_tag_map()->of_shard[shard];
    return kl__group_matches(e, target, p)
               ? KL_OK
               : REJECT(err, "shard %d belongs to placement \"%s\", but group %u does not have that tag",
                     shard - KL_SHARD_USER0, p->tag, target);
}

/* Runs ALTER GROUP. The context is its struct kl__ddl. */
static enum kl_rc set_tag(struct kl_engine *e, struct kl_batch *b, void *ctx, struct kl_err *err) {
    struct kl__ddl *d = ctx;
    const struct kl_plan_cluster *c = d->stmt->bound.plan->cluster;
    struct kl__raft_group record;
    kl__ddl_set_message(d, "Group %u was altered", c->group);
    KL_TRY(kl__find_joined_group(e, c->group, &record, err));
    if (strcmp(record.tag, c->tag) == 0) {
        return KL_OK;
    }

    KL_TRY(kl__check_tag_remains(e, c->group, err));
    const struct kl_tag_placement *old = kl_tag_map_find(kl_tag_map(), kl_slice_str(record.tag));
    for (size_t i = 0; old != NULL && i < old->n_shards; i++) {
        const struct kl__shard_placement p = kl__shard_placement(e, old->shards[i]);
        if (p.owner == c->group || (p.move_id != 0 && p.target == c->group)) {
            REJECT(err, "group %u still has shards of placement \"%s\"", c->group, old->tag);
            kl_err_hint(err, "Run CLUSTER DRAIN GROUP, and wait until system.raft_groups shows no shards.");
            return KL_E_EXEC;
        }
    }

    snprintf(record.tag, sizeof(record.tag), "%s", c->tag);
    kl__raft_group_put(b, c->group, &record);
    if (kl_tag_map_find(kl_tag_map(), kl_slice_str(c->tag)) != NULL && kl__has_other_groups(e)) {
        kl__goal_put(e, b, KL__GOAL_DRAIN); /* misplaced shards may have been waiting for such a group */
    }
    return KL_OK;
}

/* ---- data without an account ---- */

/* Fails if a column family has a key of a user with the prefix. The users of a shard are sorted by the length of their
 * id first, so the search needs two seeks for each length that occurs in a shard. */
static enum kl_rc check_no_keys(struct kl__task *t, enum kl_cf cf, struct kl_slice prefix, struct kl_err *err) {
    enum { KIND_AT = 2, LENGTH_AT = 3, ID_AT = 4 }; /* offsets in a scope */
    struct kl_iter *it = kl_iter_new(t->engine->options.store, &(struct kl_iter_options){.cf = cf, .reads_once = true});
    enum kl_rc rc = KL_OK;
    for (kl_iter_seek_first(it); rc == KL_OK && kl_iter_valid(it);) {
        struct kl_key head = {0};
        kl_key_append(&head, kl_slice_head(kl_iter_key(it), KL_MIN(kl_iter_key(it).len, (size_t)ID_AT)));
        size_t length = (uint8_t)head.data[LENGTH_AT];
        if (head.data[KIND_AT] == KL_SCOPE_USER && length >= prefix.len) {
            struct kl_key first = head;
            kl_key_append(&first, prefix);
            kl_iter_seek(it, kl_key_view(&first));
            if (kl_iter_valid(it) && kl_slice_starts_with(kl_iter_key(it), kl_key_view(&first))) {
                const struct kl_slice rest = kl_slice_from(kl_iter_key(it), ID_AT);
                rc = REJECT(err, "user \"%.*s\" has data but no account, and cannot change its placement",
                    KL_FMT(kl_slice_head(rest, KL_MIN(rest.len, length))));
                kl_err_hint(err, "Create the user, export the data if you need it, and run DROP USER ... IMMEDIATELY.");
                break;
            }
        }
        if (kl_iter_status(it, NULL) != KL_OK || !kl_key_next_prefix(&head)) {
            break;
        }
        kl_iter_seek(it, kl_key_view(&head));
        rc = kl_deadline_check(&(struct kl_deadline){.cancelled = kl__job_stop(t->job)}, err);
    }
    return kl_iter_end(it, rc, err);
}

/* Fails if this group stores data of a user with one of the prefixes in the input, which are length-prefixed. */
static enum kl_rc check_no_data(struct kl__task *t, struct kl_err *err) {
    static const enum kl_cf scoped[] = {KL_CF_ROW, KL_CF_PK, KL_CF_IDX, KL_CF_SEG, KL_CF_DEAD};
    struct kl_reader r;
    kl_reader_init(&r, t->input);
    while (r.ptr != r.end) {
        const struct kl_slice prefix = kl_read_lstr(&r);
        if (r.failed) {
            return kl_fail(err, KL_E_CORRUPT, "the list of prefixes is corrupt");
        }
        for (size_t i = 0; i < KL_LEN(scoped); i++) {
            KL_TRY(check_no_keys(t, scoped[i], prefix, err));
        }
    }
    return KL_OK;
}

const struct kl__task_kind kl__check_prefixes_task = {
    .name = "check_prefixes", .run = check_no_data, .quotes_no_values = true};

/* ---- prefixes ---- */

/* A statement that changes a placement. It edits a copy of the tag map twice: to validate it and list its prefixes, and
 * then, once no group has data with them, to commit it. */
struct change {
    struct kl_engine *engine;
    const struct kl_plan_cluster *plan;
    struct kl__job *job;
    bool is_final;
    struct kl_buf prefixes; /* those that are added or dropped, as the input of kl__check_prefixes_task */
};

/* Adds the prefix to x->prefixes. Fails if any account has it, because its data is stored under the shard that the
 * current map selects. */
static enum kl_rc check_no_account(struct change *x, struct kl_slice prefix, struct kl_err *err) {
    kl_buf_lstr(&x->prefixes, prefix);
    kl_autofree char *first = kl_xprintf("%c%.*s", KL_META_USER, KL_FMT(prefix));
    struct kl_iter *it = kl_record_iter(x->engine->options.store, KL_META_USER, NULL);
    enum kl_rc rc = KL_OK;
    kl_iter_seek(it, kl_slice_str(first));
    if (kl_iter_valid(it) && kl_slice_starts_with(kl_iter_key(it), kl_slice_str(first))) {
        rc = REJECT(err, "user \"%.*s\" has the prefix \"%.*s\", and cannot change its placement",
            KL_FMT(kl_slice_from(kl_iter_key(it), 1)), KL_FMT(prefix));
        kl_err_hint(err, "A prefix can change only while no account has it, including dropped accounts.");
    }
    return kl_iter_end(it, rc, err);
}

/* Appends a prefix to the map, unless it overlaps another one or an account has it. */
static enum kl_rc add_prefix(struct change *x, struct kl_tag_map *map, const struct kl_tag_placement *p,
    struct kl_slice prefix, struct kl_err *err) {
    for (size_t i = 0; i < map->n_prefixes; i++) {
        const struct kl_tag_prefix *other = &map->prefixes[i];
        if (kl_slice_starts_with(prefix, other->text) || kl_slice_starts_with(other->text, prefix)) {
            return REJECT(err, "prefix \"%.*s\" overlaps prefix \"%.*s\" of placement \"%s\"", KL_FMT(prefix),
                KL_FMT(other->text), other->placement->tag);
        }
    }
    if (map->n_prefixes == KL_TAG_PREFIXES_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "the placements cannot have more than %d prefixes", KL_TAG_PREFIXES_MAX);
    }
    KL_TRY(check_no_account(x, prefix, err));
    map->prefixes[map->n_prefixes++] = (struct kl_tag_prefix){prefix, p};
    return KL_OK;
}

static enum kl_rc drop_prefix(struct change *x, struct kl_tag_map *map, const struct kl_tag_placement *p,
    struct kl_slice prefix, struct kl_err *err) {
    char reserved[KL_TAG_UUID_PREFIX_LEN + 1];
    kl_tag_uuid_prefix(p->tag, reserved);
    if (kl_slice_eq_str(prefix, reserved)) {
        return REJECT(err, "prefix \"%s\" is reserved for the sign-ups of placement \"%s\"", reserved, p->tag);
    }
    for (size_t i = 0; i < map->n_prefixes; i++) {
        if (map->prefixes[i].placement == p && kl_slice_eq(map->prefixes[i].text, prefix)) {
            map->prefixes[i].placement = NULL;
            return check_no_account(x, prefix, err);
        }
    }
    return kl_fail(err, KL_E_NOT_FOUND, "placement \"%s\" has no prefix \"%.*s\"", p->tag, KL_FMT(prefix));
}

/* ---- placements ---- */

/* Gives the placement up to `n` untagged shards that are not lost, and prefers those that need no move. */
static void choose_shards(struct kl_engine *e, struct kl_tag_map *map, struct kl_tag_placement *p, size_t n) {
    for (int pass = 0; pass < 2; pass++) {
        for (uint16_t shard = KL_SHARD_USER0; shard < e->n_shards && p->n_shards < n; shard++) {
            const struct kl__shard_placement now = kl__shard_placement(e, shard);
            if (map->of_shard[shard] == NULL && !now.is_lost && (pass > 0 || kl__group_matches(e, now.owner, p))) {
                map->of_shard[shard] = p;
                p->shards[p->n_shards++] = shard;
            }
        }
    }
}

/* Adds a placement with its reserved prefix to the map, and has the planner move its shards. */
static enum kl_rc create_placement(struct change *x, struct kl_batch *b, struct kl_tag_map *map, struct kl_err *err) {
    struct kl_engine *e = x->engine;
    const struct kl_plan_cluster *c = x->plan;
    if (kl_tag_map_find(map, kl_slice_str(c->tag)) != NULL) {
        return kl_fail(err, KL_E_EXISTS, "placement \"%s\" already exists", c->tag);
    }
    if (map->n_placements == KL_TAG_PLACEMENTS_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "a cluster cannot have more than %d placements", KL_TAG_PLACEMENTS_MAX);
    }
    if (c->storage_id.ptr != NULL && kl_cat_storage(kl__writer_current()->cat, c->storage_id) == NULL) {
        return kl_fail(err, KL_E_NOT_FOUND, "Storage '%.*s' does not exist", KL_FMT(c->storage_id));
    }

    struct kl_tag_placement *p = &map->placements[map->n_placements++];
    *p = (struct kl_tag_placement){
        .tag = c->tag, .storage_id = c->storage_id, .shards = KL_ARENA_ARRAY(&map->arena, uint16_t, c->n_shards)};
    char *reserved = KL_ARENA_ARRAY(&map->arena, char, KL_TAG_UUID_PREFIX_LEN + 1);
    KL_TRY_ALLOC(p->shards != NULL && reserved != NULL, err);
    if (kl__eligible_groups(e, p, -1, (bool[KL_RAFT_GROUPS_MAX]){0}) == 0) {
        REJECT(err, "no active group has the tag \"%s\"", c->tag);
        kl_err_hint(err, "Run CLUSTER ALTER GROUP n SET TAG '%s'.", c->tag);
        return KL_E_EXEC;
    }
    kl_tag_uuid_prefix(c->tag, reserved);
    KL_TRY(add_prefix(x, map, p, kl_slice_str(reserved), err));
    choose_shards(e, map, p, c->n_shards);
    if (p->n_shards < c->n_shards) {
        return REJECT(err, "only %zu untagged shard(s) are available", p->n_shards);
    }
    if (!x->is_final) {
        return KL_OK;
    }

    /* A shard accepts placed users as soon as its owner has the tag, so it must not be on its way to another group. */
    for (size_t i = 0; i < p->n_shards; i++) {
        if (!kl__group_matches(e, kl__shard_placement(e, p->shards[i]).target, p)) {
            kl__move_abort(e, b, p->shards[i]);
        }
    }
    if (kl__has_other_groups(e)) {
        kl__goal_put(e, b, KL__GOAL_DRAIN);
    }
    return KL_OK;
}

static enum kl_rc drop_placement(
    struct change *x, struct kl_tag_map *map, const struct kl_tag_placement *p, struct kl_err *err) {
    for (size_t i = 0; i < map->n_prefixes; i++) {
        if (map->prefixes[i].placement == p) {
            KL_TRY(check_no_account(x, map->prefixes[i].text, err));
        }
    }
    map->placements[p - map->placements].n_shards = 0;
    return KL_OK;
}

/* Applies a statement to a private copy of the tag map. */
static enum kl_rc edit_map(struct change *x, struct kl_batch *b, struct kl_tag_map *map, struct kl_err *err) {
    const struct kl_plan_cluster *c = x->plan;
    if (c->action == KL_CLUSTER_CREATE_PLACEMENT) {
        return create_placement(x, b, map, err);
    }

    const struct kl_tag_placement *p = kl_tag_map_find(map, kl_slice_str(c->tag));
    if (p == NULL) {
        return kl_fail(err, KL_E_NOT_FOUND, "placement \"%s\" does not exist", c->tag);
    }
    if (c->action == KL_CLUSTER_DROP_PLACEMENT) {
        return drop_placement(x, map, p, err);
    }
    return c->action == KL_CLUSTER_ADD_PREFIX ? add_prefix(x, map, p, c->prefix, err)
                                              : drop_prefix(x, map, p, c->prefix, err);
}

/* Validates a struct change, and adds its records to the batch if it is final. */
static enum kl_rc build_change(struct kl_engine *e, struct kl_batch *b, void *ctx, struct kl_err *err) {
    struct change *x = ctx;
    if (*kl__job_stop(x->job)) { /* the job no longer excludes restores */
        return kl_fail(err, KL_E_EXEC, "job %s was cancelled", kl__job_id(x->job));
    }
    if (e->sharding->n_lost > 0) { /* RESTORE SHARDS would skip the users whose shard has changed */
        REJECT(err, "cannot change a placement while shards are lost");
        kl_err_hint(err, "Run RESTORE SHARDS or CLUSTER RESET SHARD first.");
        return KL_E_EXEC;
    }

    struct kl_tag_map *map;
    KL_TRY(kl_tag_map_decode(kl_tag_map()->json, e->user_shards, &map, err));
    enum kl_rc rc = edit_map(x, b, map, err);
    if (rc == KL_OK && x->is_final) {
        kl__tag_map_put(b, map);
    }
    kl_tag_map_free(map);
    return rc;
}

static enum kl_rc run_change(struct change *x, const struct kl_deadline *until, struct kl_err *err) {
    KL_TRY(kl__sharding_change(x->engine, build_change, x, err));
    KL_TRY_ALLOC(!x->prefixes.failed, err);

    /* The task keeps all shards in their groups, so the search cannot miss one. */
    const struct kl__task_request q = {
        .kind = &kl__check_prefixes_task, .job = x->job, .input = kl_buf_view(&x->prefixes), .until = until};
    KL_TRY(kl__task_run(x->engine, &q, err));
    x->is_final = true;
    return kl__sharding_change(x->engine, build_change, x, err);
}

enum kl_rc kl__change_tags(struct kl__ddl *d, struct kl_err *err) {
    struct kl_engine *e = d->run->engine;
    const struct kl_plan_cluster *c = d->stmt->bound.plan->cluster;
    if (c->action == KL_CLUSTER_SET_TAG) {
        return kl__sharding_change(e, set_tag, d, err);
    }

    /* The job's key excludes restores and other changes of the tag map until the commit. */
    const struct kl__job_request request = {
        .kind = kl__check_prefixes_task.name, .key = KL__RESTORE_KEY, .parameters = KL_S("{}")};
    struct change x = {.engine = e, .plan = c, .job = kl__job_begin_transient(e, &request)};
    if (x.job == NULL) {
        return REJECT(err, "cannot change a placement while a restore or another such change is running");
    }
    enum kl_rc rc = run_change(&x, &d->run->ctx.until, err);
    kl__task_end(e, x.job, NULL);
    kl_buf_deinit(&x.prefixes);

    const char *outcome = c->action == KL_CLUSTER_CREATE_PLACEMENT ? "created" : "altered";
    kl__ddl_set_message(
        d, "Placement '%s' was %s", c->tag, c->action == KL_CLUSTER_DROP_PLACEMENT ? "dropped" : outcome);
    return rc;
}
