/* The descriptor of the module. */
#include "groups/groups.h"
#include "storage/shard/module.h"

const struct kl__module kl__groups_module = {
    .name = "groups",
    .records = {{.id = KL_META_GROUP}, {.id = KL_META_PLACEMENT}, {.id = KL_META_MOVE}, {.id = KL_META_FEED},
        {.id = KL_META_FEED_POSITION}},
    .prepare = kl__sharding_apply_setting,
};
