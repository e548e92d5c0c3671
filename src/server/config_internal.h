/* Internal declarations shared by the config*.c files. */
#ifndef KL_SERVER_CONFIG_INTERNAL_H
#define KL_SERVER_CONFIG_INTERNAL_H

#include "server/config.h"
#include "server/toml.h"

/* The place where a value was set. Error messages about the value start with it. */
struct kl_config_origin {
    const char *file; /* configuration file that set the value, or NULL */
    int line;
    /* environment variable or option that set the value; if this and `file` are NULL, the value is the default */
    const char *name;
};

enum {
#define KL_CONFIG_INT(key, field, def, min, max, env, doc) KL_CONFIG_AT_##field,
#define KL_CONFIG_BOOL(key, field, def, env, doc) KL_CONFIG_AT_##field,
#define KL_CONFIG_STR(key, field, def, env, doc) KL_CONFIG_AT_##field,
#define KL_CONFIG_SECRET(key, field, env, doc) KL_CONFIG_AT_##field,
#define KL_CONFIG_LIST(key, field, def, env, doc) KL_CONFIG_AT_##field,
#define KL_CONFIG_ENUM(key, field, def, choices, env, doc) KL_CONFIG_AT_##field,
#include "../../api/config.def"
    KL_CONFIG_AT_COUNT,
};

struct kl_config_loader {
    struct kl_config *config;
    struct kl_config_origin origins[KL_CONFIG_AT_COUNT]; /* where the current value of each key was set */
    size_t warnings_cap;
    struct kl_err *err;
};

/* ---- config_table.c ---- */
/* Returns the key with this name, or NULL. */
const struct kl_config_key *kl_config__find(struct kl_slice key);
/* Returns the key that the environment variable `name` sets, or NULL. */
const struct kl_config_key *kl_config__find_env(struct kl_slice name);
/* Returns the variable that has replaced the environment variable `name`, or NULL. */
const char *kl_config__replacement_env(struct kl_slice name);
/* Returns true if `path` is a section, which means that a key starts with `path` and a dot. */
bool kl_config__is_section(struct kl_slice path);
/* Returns the name of the supported key that is most similar to `key`, or NULL if none is close enough to suggest. */
const char *kl_config__nearest(struct kl_slice key);
/* Returns the known environment variable that is most similar to `name`, or NULL if none is close enough to suggest. */
const char *kl_config__nearest_env(struct kl_slice name);

/* Parses and validates `text`, stores it in the key's field, and records its origin (config_value.c). */
enum kl_rc kl_config__set_text(struct kl_config_loader *l, const struct kl_config_key *key, const char *text,
    const struct kl_config_origin *origin);
/* Validates a TOML value, stores it in the key's field, and records its origin. */
enum kl_rc kl_config__set_toml(struct kl_config_loader *l, const struct kl_config_key *key, const struct kl_toml *value,
    const struct kl_config_origin *origin);
/* Sets the loader's error to "<origin>: <key> = <value>: <formatted text>" and returns KL_E_INVALID_INPUT. The value is
 * omitted if it is NULL, and masked if it is a secret. */
enum kl_rc kl_config__fail(struct kl_config_loader *l, const struct kl_config_key *key, const char *value,
    const struct kl_config_origin *origin, const char *fmt, ...) KL_PRINTF(5, 6);
/* Formats an origin into `out`, for example "server.toml:12", "KALAMDB_SERVER_PORT" or "default". */
void kl_config__origin_text(const struct kl_config_origin *origin, char *out, size_t size);

/* Adds a formatted message to the warnings of the configuration. */
void kl_config__warn(struct kl_config_loader *l, const char *fmt, ...) KL_PRINTF(2, 3);

/* Sets auth.jwt_secret from auth.jwt_secret_file, and creates that file if it is missing. Does nothing if the secret is
 * already set or no file is configured (config_shared.c). */
enum kl_rc kl_config__read_secret(struct kl_config_loader *l);
/* Sets cluster.rpc_addr and cluster.api_addr from this node's entry in cluster.peers, unless they were set
 * explicitly. */
enum kl_rc kl_config__find_self(struct kl_config_loader *l);

/* Returns true if `path` is the section oauth.providers or oauth.providers.NAME. */
bool kl_config__is_provider_section(struct kl_slice path);
/* Sets an identity provider's key from a TOML value (config_providers.c). Returns KL_E_NOT_FOUND, without setting an
 * error message, if `path` is not such a key. */
enum kl_rc kl_config__provider_toml(struct kl_config_loader *l, struct kl_slice path, const struct kl_toml *value,
    const struct kl_config_origin *origin);
/* Sets an identity provider's key from an environment variable. Returns KL_E_NOT_FOUND, without setting an error
 * message, if the variable does not name such a key. */
enum kl_rc kl_config__provider_variable(struct kl_config_loader *l, struct kl_slice variable, const char *value);

/* Validates the complete configuration, including the rules that involve several keys (config_check.c). */
enum kl_rc kl_config__check(struct kl_config_loader *l);

#endif
