/* Loads the [oauth.providers.NAME] tables and the corresponding KALAMDB_OAUTH_PROVIDERS_<NAME>_<KEY> variables. The
 * full key names depend on the provider names, so their descriptors are built on demand. The combination of a
 * provider's values is validated in oidc/. */
#include "server/config_internal.h"

#include <stdio.h>

#define SECTION "oauth.providers."
#define VARIABLES "KALAMDB_OAUTH_PROVIDERS_"
#define NAME_BYTES 32

static const struct kl_config_key provider_keys[] = {
#define KL_CONFIG_PROVIDER(name, field, kind, value, text)                                                             \
    {.key = (name),                                                                                                    \
        .type = KL_CONFIG_TYPE_##kind,                                                                                 \
        .def = (value),                                                                                                \
        .choices = "",                                                                                                 \
        .env = "",                                                                                                     \
        .doc = (text),                                                                                                 \
        .offset = offsetof(struct kl_config_provider, field)},
#include "../../api/config.def"
};

bool kl_config_provider_key(
    const struct kl_config *c, size_t index, char name[KL_CONFIG_KEY_MAX], struct kl_config_key *ret) {
    size_t provider = index / KL_LEN(provider_keys);
    if (provider >= c->n_providers) {
        return false;
    }
    *ret = provider_keys[index % KL_LEN(provider_keys)];
    snprintf(name, KL_CONFIG_KEY_MAX, SECTION "%s.%s", c->providers[provider].name, ret->key);
    ret->key = name;
    ret->offset += offsetof(struct kl_config, providers) + provider * sizeof(struct kl_config_provider);
    return true;
}

/* Returns true if `name` is a valid provider name. The characters are restricted because it becomes part of user
 * ids. */
static bool is_valid_name(struct kl_slice name) {
    bool is = name.len > 0 && name.len <= NAME_BYTES;
    for (size_t i = 0; is && i < name.len; i++) {
        is = name.ptr[i] != '\0' && strchr("abcdefghijklmnopqrstuvwxyz0123456789_-", name.ptr[i]) != NULL;
    }
    return is;
}

/* Stores the index of the provider `name` in *ret. If the provider does not exist yet, adds it with default values. */
static enum kl_rc find_provider(
    struct kl_config_loader *l, struct kl_slice name, const struct kl_config_origin *origin, size_t *ret) {
    struct kl_config *c = l->config;
    char text[KL_CONFIG_KEY_MAX];
    struct kl_config_key key;
    for (*ret = 0; *ret < c->n_providers; ++*ret) {
        if (kl_slice_eq_str(name, c->providers[*ret].name)) {
            return KL_OK;
        }
    }
    bool fits = is_valid_name(name) && c->n_providers < KL_CONFIG_PROVIDERS_MAX;
    const char *copy = fits ? kl_arena_dup(&c->arena, name).ptr : NULL;
    if (!copy) {
        return kl_config__fail(l, &(struct kl_config_key){.key = "oauth.providers"}, NULL, origin,
            "at most %d providers are allowed, each named with 1 to %d lowercase letters, digits, '_' or '-'",
            KL_CONFIG_PROVIDERS_MAX, NAME_BYTES);
    }
    c->providers[c->n_providers++].name = copy;
    for (size_t i = *ret * KL_LEN(provider_keys); kl_config_provider_key(c, i, text, &key); i++) {
        KL_TRY(kl_config__set_text(l, &key, key.def, origin));
    }
    return KL_OK;
}

/* Resolves `path`, which is a provider name and a key joined by `separator`, and adds the provider if it is new.
 * Returns KL_E_NOT_FOUND, without setting an error message, if `path` does not end in a provider key. */
static enum kl_rc find_key(struct kl_config_loader *l, struct kl_slice path, char separator,
    const struct kl_config_origin *origin, char name[KL_CONFIG_KEY_MAX], struct kl_config_key *ret) {
    for (size_t i = 0; i < KL_LEN(provider_keys); i++) {
        size_t len = strlen(provider_keys[i].key), provider;
        if (path.len > len && path.ptr[path.len - len - 1] == separator &&
            kl_slice_eq_str(kl_slice_from(path, path.len - len), provider_keys[i].key)) {
            KL_TRY(find_provider(l, kl_slice(path.ptr, path.len - len - 1), origin, &provider));
            KL_MUST(kl_config_provider_key(l->config, provider * KL_LEN(provider_keys) + i, name, ret));
            return KL_OK;
        }
    }
    return KL_E_NOT_FOUND;
}

bool kl_config__is_provider_section(struct kl_slice path) {
    if (!kl_slice_starts_with(path, KL_S(SECTION))) {
        return kl_slice_eq_str(path, "oauth.providers");
    }
    struct kl_slice name = kl_slice_from(path, strlen(SECTION));
    return name.len > 0 && memchr(name.ptr, '.', name.len) == NULL;
}

enum kl_rc kl_config__provider_toml(struct kl_config_loader *l, struct kl_slice path, const struct kl_toml *value,
    const struct kl_config_origin *origin) {
    char name[KL_CONFIG_KEY_MAX];
    struct kl_config_key key;
    if (!kl_slice_starts_with(path, KL_S(SECTION))) {
        return KL_E_NOT_FOUND;
    }
    KL_TRY(find_key(l, kl_slice_from(path, strlen(SECTION)), '.', origin, name, &key));
    return kl_config__set_toml(l, &key, value, origin);
}

enum kl_rc kl_config__provider_variable(struct kl_config_loader *l, struct kl_slice variable, const char *value) {
    char name[KL_CONFIG_KEY_MAX], variable_name[KL_CONFIG_KEY_MAX], lower[KL_CONFIG_KEY_MAX];
    struct kl_config_key key;
    if (!kl_slice_starts_with(variable, KL_S(VARIABLES)) || variable.len >= sizeof variable_name) {
        return KL_E_NOT_FOUND;
    }
    snprintf(variable_name, sizeof variable_name, "%.*s", KL_FMT(variable));
    for (size_t i = 0; i < variable.len; i++) {
        lower[i] =
            variable_name[i] >= 'A' && variable_name[i] <= 'Z' ? (char)(variable_name[i] + 32) : variable_name[i];
    }
    const struct kl_config_origin origin = {.name = variable_name};
    KL_TRY(find_key(l, kl_slice_from(kl_slice(lower, variable.len), strlen(VARIABLES)), '_', &origin, name, &key));
    return kl_config__set_text(l, &key, value, &origin);
}
