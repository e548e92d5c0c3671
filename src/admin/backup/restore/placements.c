/* Enforces placements (catalog/tag_map.h) in a restore: no group may write the rows of another tag's users to its
 * disks. Placements do not change while a restore runs. Runs on the job's thread. */
#include "admin/backup/directory_internal.h"
#include "admin/backup/restore/groups.h"
#include "storage/writer/shard_map.h"
#include "topic_log/shards.h"

/* ---- checks ---- */

/* Returns true if the restore may include a user with this prefix. */
static bool may_restore_prefix(const struct kl__restore_run *run, struct kl_slice prefix) {
    if (run->user.len == 0) {
        return true;
    }
    const char *wildcard = run->is_pattern ? memchr(run->user.ptr, '%', run->user.len) : NULL;
    const struct kl_slice head =
        wildcard != NULL ? kl_slice_head(run->user, (size_t)(wildcard - run->user.ptr)) : run->user;
    return kl_slice_starts_with(head, prefix) || (wildcard != NULL && kl_slice_starts_with(prefix, head));
}

enum kl_rc kl__restore_check_placements(struct kl__restore_run *run, struct kl_err *err) {
    KL_TRY(kl_tag_map_decode(kl_backup_info(run->backup)->placements, KL_TAG_SHARDS_MAX, &run->placements, err));
    if (!kl__is_sharded(run->engine) || kl__restore_is_shared_table(run)) {
        return KL_OK;
    }

    for (size_t i = 0; i < run->placements->n_prefixes; i++) {
        const struct kl_tag_prefix *prefix = &run->placements->prefixes[i];
        const struct kl_tag_placement *now = kl_tag_map_match(kl_tag_map(), prefix->text);
        if (may_restore_prefix(run, prefix->text) && (now == NULL || strcmp(now->tag, prefix->placement->tag) != 0)) {
            return kl_fail_state(err, KL_E_EXEC, KL_STATE_OBJECT_NOT_IN_PREREQUISITE_STATE,
                "the backup has placement \"%s\" with the prefix \"%.*s\", but this cluster does not; first create the "
                "placements that its " KL_BACKUP__MANIFEST " lists",
                prefix->placement->tag, KL_FMT(prefix->text));
        }
    }

    /* A shard that is in the right group never leaves its tag, so this check holds for the whole restore. */
    for (size_t i = 0; i < kl_tag_map()->n_prefixes; i++) {
        const struct kl_tag_prefix *prefix = &kl_tag_map()->prefixes[i];
        for (size_t k = 0; k < prefix->placement->n_shards && may_restore_prefix(run, prefix->text); k++) {
            KL_TRY(kl__check_shard_placed(run->engine, prefix->placement->shards[k], err));
        }
    }
    return KL_OK;
}

bool kl__restore_has_same_placements(const struct kl__restore_run *run) {
    const struct kl_slice json = kl_backup_info(run->backup)->placements;
    return json.len > 0 ? kl_slice_eq(json, kl_tag_map()->json) : kl_tag_map()->n_placements == 0;
}

/* ---- files of records ---- */

enum kl_rc kl__restore_prepare_records(const struct kl__restore_run *run, uint32_t number, struct kl_err *err) {
    if (kl_tag_map()->n_placements == 0 || !kl__backup_is_remote(run->source.location)) {
        return kl__restore_prepare_file(run, number, err);
    }
    kl__backup_stream(run->engine, run->source.location, run->source.backup, run->stop);
    return KL_OK;
}

/* ---- topic messages ---- */

bool kl__restore_omits_message(struct kl__restore_run *run, struct kl_slice user, uint32_t partition) {
    /* A message without a user in a shard partition was published by a transaction on some user's rows. */
    const struct kl_tag_placement *p = kl_tag_map_match(kl_tag_map(), user);
    if (user.len == 0 && partition >= KL_SHARD_PARTITION0 && partition < KL_SHARD_PARTITION0 + KL_TAG_SHARDS_MAX) {
        p = run->placements->of_shard[kl_topic_shard_of(partition)];
    }
    bool omits = kl__is_sharded(run->engine) && !kl__group_matches(run->engine, 0, p);
    run->omitted_messages += omits;
    return omits;
}
