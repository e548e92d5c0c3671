/* Tables generated from api/config.def, with lookups by key, by environment variable and by similarity. The searches
 * are linear, because there are only a few hundred names and they are searched only while loading. The tables are
 * immutable, so any thread may use them. */
#include "server/config_internal.h"

/* Initializer for a struct kl_config_key. The arguments are in the order of its fields. */
#define KEY(key, type, def, min, max, choices, env, doc, field)                                                        \
    {key, type, def, min, max, choices, env, doc, offsetof(struct kl_config, field)},

static const struct kl_config_key keys[] = {
#define KL_CONFIG_INT(key, field, def, min, max, env, doc)                                                             \
    KEY(key, KL_CONFIG_TYPE_INT, #def, min, max, "", env, doc, field)
#define KL_CONFIG_BOOL(key, field, def, env, doc) KEY(key, KL_CONFIG_TYPE_BOOL, #def, 0, 0, "", env, doc, field)
#define KL_CONFIG_STR(key, field, def, env, doc) KEY(key, KL_CONFIG_TYPE_STR, def, 0, 0, "", env, doc, field)
#define KL_CONFIG_SECRET(key, field, env, doc) KEY(key, KL_CONFIG_TYPE_SECRET, "", 0, 0, "", env, doc, field)
#define KL_CONFIG_LIST(key, field, def, env, doc) KEY(key, KL_CONFIG_TYPE_LIST, def, 0, 0, "", env, doc, field)
#define KL_CONFIG_ENUM(key, field, def, choices, env, doc)                                                             \
    KEY(key, KL_CONFIG_TYPE_ENUM, def, 0, 0, choices, env, doc, field)
#include "../../api/config.def"
};

/* The variables of earlier releases, with their replacements. Unlike an unknown key, an unknown variable is ignored. */
static const char *const removed_variables[][2] = {
    {"KALAMDB_VISIBILITY_TIMEOUT_SECS", "KALAMDB_TOPIC_VISIBILITY_TIMEOUT_SECS"},
    {"KALAMDB_TRUSTED_PROXY_RANGES", "KALAMDB_SECURITY_TRUSTED_PROXY_RANGES"},
    {"KALAMDB_CLUSTER_NODE_ID", "KALAMDB_NODE_ID"},
};

const struct kl_config_key *kl_config_keys(size_t *ret_count) {
    *ret_count = KL_LEN(keys);
    return keys;
}

const struct kl_config_key *kl_config__find(struct kl_slice key) {
    for (size_t i = 0; i < KL_LEN(keys); i++) {
        if (kl_slice_eq_str(key, keys[i].key)) {
            return &keys[i];
        }
    }
    return NULL;
}

const struct kl_config_key *kl_config__find_env(struct kl_slice name) {
    for (size_t i = 0; i < KL_LEN(keys); i++) {
        if (name.len > 0 && kl_slice_eq_str(name, keys[i].env)) {
            return &keys[i];
        }
    }
    return NULL;
}

const char *kl_config__replacement_env(struct kl_slice name) {
    for (size_t i = 0; i < KL_LEN(removed_variables); i++) {
        if (kl_slice_eq_str(name, removed_variables[i][0])) {
            return removed_variables[i][1];
        }
    }
    return NULL;
}

/* Returns true if `key` starts with `path` and a dot. */
static bool begins_with(const char *key, struct kl_slice path) {
    struct kl_slice whole = kl_slice_str(key);
    return kl_slice_starts_with(whole, path) && key[path.len] == '.';
}

bool kl_config__is_section(struct kl_slice path) {
    for (size_t i = 0; i < KL_LEN(keys); i++) {
        if (begins_with(keys[i].key, path)) {
            return true;
        }
    }
    return false;
}

/* ---- suggestions for misspelled names ---- */

static struct kl_slice last_part(struct kl_slice key) {
    const char *dot = memrchr(key.ptr, '.', key.len);
    return dot != NULL ? kl_slice_from(key, (size_t)(dot + 1 - key.ptr)) : key;
}

const char *kl_config__nearest(struct kl_slice key) {
    const char *best = NULL;
    size_t best_distance = key.len < 8 ? 3 : 4; /* a larger edit distance is unlikely to be a typo */
    for (size_t i = 0; i < KL_LEN(keys); i++) {
        size_t d = kl_slice_distance(key, kl_slice_str(keys[i].key));
        if (d < best_distance) {
            best_distance = d;
            best = keys[i].key;
        }
    }
    for (size_t i = 0; best == NULL && i < KL_LEN(keys); i++) {
        if (kl_slice_eq(last_part(key), last_part(kl_slice_str(keys[i].key)))) {
            best = keys[i].key; /* suggest the key that has the same name in another section */
        }
    }
    return best;
}

const char *kl_config__nearest_env(struct kl_slice name) {
    const char *best = NULL;
    size_t best_distance = 3;
    for (size_t i = 0; i < KL_LEN(keys); i++) {
        size_t d = kl_slice_distance(name, kl_slice_str(keys[i].env));
        if (keys[i].env[0] != '\0' && d < best_distance) {
            best_distance = d;
            best = keys[i].env;
        }
    }
    return best;
}
