/* Loads the configuration.
 *
 * Each layer overrides the previous ones: the defaults in api/config.def, the TOML file, KALAMDB_* environment
 * variables, and the command line. A value is validated when it is set (config_value.c), so an invalid value in the
 * file is an error even if a variable overrides it. At the end, all values are validated together (config_check.c).
 *
 * An unknown key in the file is an error. An empty variable counts as unset. Warnings are collected instead of logged,
 * because the log is not configured yet.
 *
 * The first load runs on the main thread before any other thread starts. The result is immutable. */
#include "os/memory_limit.h"
#include "os/os.h"
#include "server/config_internal.h"
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#define ARENA_LIMIT (16u << 20)

/* ---- configuration file ---- */

static enum kl_rc unknown_key(struct kl_config_loader *l, const char *path, const struct kl_config_origin *origin) {
    const char *nearest = kl_config__nearest(kl_slice_str(path));
    return kl_fail(l->err, KL_E_INVALID_INPUT, "%s:%d: unknown key %.120s%s%s%s", origin->file, origin->line, path,
        nearest != NULL ? "; did you mean " : "", nearest != NULL ? nearest : "", nearest != NULL ? "?" : "");
}

static enum kl_rc set_key(struct kl_config_loader *l, const struct kl_config_key *key, const struct kl_toml *value,
    const struct kl_config_origin *origin) {
    size_t count;
    const struct kl_config_origin *before = &l->origins[key - kl_config_keys(&count)];
    if (before->file != NULL) {
        return kl_config__fail(l, key, NULL, origin, "is already set on line %d", before->line);
    }
    return kl_config__set_toml(l, key, value, origin);
}

/* TOML callback that applies one section header or value. Fails if the key is unknown. */
static enum kl_rc load_member(void *ctx, const char *path, const struct kl_toml *value) {
    struct kl_config_loader *l = ctx;
    struct kl_config_origin origin = {.file = l->config->file, .line = value->line};
    struct kl_slice name = kl_slice_str(path);
    const struct kl_config_key *key = kl_config__find(name);
    if (key != NULL) {
        return set_key(l, key, value, &origin);
    }
    enum kl_rc rc = kl_config__provider_toml(l, name, value, &origin);
    if (rc != KL_E_NOT_FOUND) {
        return rc;
    }
    if (!kl_config__is_section(name) && !kl_config__is_provider_section(name)) {
        return unknown_key(l, path, &origin);
    }
    if (value->type != KL_TOML_TABLE) {
        return kl_fail(l->err, KL_E_INVALID_INPUT, "%s:%d: %.120s is %s, must be a table", origin.file, origin.line,
            path, kl_toml_type_name(value->type));
    }
    return KL_OK;
}

/* Appends the contents of the file to `out`. Fails with KL_E_TOO_LARGE if they exceed the buffer's limit. */
static enum kl_rc read_file(const char *path, struct kl_buf *out, struct kl_err *err) {
    FILE *f = fopen(path, "re");
    if (f == NULL) {
        return kl_fail(err, KL_E_IO, "%s: cannot be opened: %s", path, strerror(errno));
    }
    char chunk[8192];
    size_t n;
    while ((n = fread(chunk, 1, sizeof(chunk), f)) > 0 && !out->failed) {
        kl_buf_append(out, chunk, n);
    }
    int error = ferror(f) ? errno : 0;
    fclose(f);
    if (error != 0) {
        return kl_fail(err, KL_E_IO, "%s: cannot be read: %s", path, strerror(error));
    }
    return out->failed ? kl_fail(err, KL_E_TOO_LARGE, "%s: is longer than %u bytes", path, KL_TOML_MAX_BYTES) : KL_OK;
}

/* Applies the values of a TOML document. Errors call the document l->config->file. */
static enum kl_rc load_toml(struct kl_config_loader *l, struct kl_slice text) {
    struct kl_err syntax = {0}; /* for parser errors only; load_member reports its own errors with file and line */
    enum kl_rc rc = kl_toml_parse(text, load_member, l, &syntax);
    return syntax.rc != KL_OK ? kl_fail(l->err, rc, "%s: %s", l->config->file, syntax.msg) : rc;
}

/* Reads the TOML file and applies its values. */
static enum kl_rc load_file(struct kl_config_loader *l, const char *path) {
    l->config->file = kl_arena_dup(&l->config->arena, kl_slice_str(path)).ptr;
    if (l->config->file == NULL) {
        return kl_fail(l->err, KL_E_TOO_LARGE, "the path of the configuration file is too long");
    }

    struct kl_buf text;
    kl_buf_init(&text, KL_TOML_MAX_BYTES);
    enum kl_rc rc = read_file(path, &text, l->err);
    if (rc == KL_OK) {
        rc = load_toml(l, kl_buf_view(&text));
    }

    if (text.data != NULL) {
        explicit_bzero(text.data, text.cap); /* the file may contain secrets */
    }
    kl_buf_deinit(&text);
    return rc;
}

/* Warns if a secret is configured and the configuration file is world-readable. */
static void warn_if_readable(struct kl_config_loader *l) {
    struct stat st;
    const struct kl_config *c = l->config;
    bool has_secret =
        c->auth_jwt_secret[0] != '\0' || c->auth_root_password[0] != '\0' || c->storage_credentials_secret[0] != '\0';
    for (size_t i = 0; i < c->n_providers; i++) {
        has_secret = has_secret || c->providers[i].client_secret[0] != '\0';
    }
    if (has_secret && stat(c->file, &st) == 0 && (st.st_mode & S_IROTH) != 0) {
        kl_config__warn(l, "%s contains a secret and is readable by all users; restrict it with chmod 600", c->file);
    }
}

/* ---- environment ---- */

/* Applies one "NAME=value" entry of the environment, if it is a nonempty KALAMDB_* variable. Warns about a likely
 * misspelling, and fails for a removed variable, because ignoring its value would be unsafe. */
static enum kl_rc load_variable(struct kl_config_loader *l, const char *entry) {
    const char *equals = strchr(entry, '=');
    if (equals == NULL || equals[1] == '\0' || strncmp(entry, "KALAMDB_", 8) != 0) {
        return KL_OK;
    }
    struct kl_slice name = kl_slice(entry, (size_t)(equals - entry));
    const struct kl_config_key *key = kl_config__find_env(name);
    if (key != NULL) {
        return kl_config__set_text(l, key, equals + 1, &(struct kl_config_origin){.name = key->env});
    }
    enum kl_rc rc = kl_config__provider_variable(l, name, equals + 1);
    if (rc != KL_E_NOT_FOUND) {
        return rc;
    }
    const char *replacement = kl_config__replacement_env(name), *nearest = kl_config__nearest_env(name);
    if (replacement != NULL) {
        kl_fail(l->err, KL_E_INVALID_INPUT, "environment variable %.*s was removed", KL_FMT(name));
        kl_err_hint(l->err, "Set %s instead.", replacement);
        return KL_E_INVALID_INPUT;
    }
    if (nearest != NULL) {
        kl_config__warn(l, "unknown environment variable %.*s; did you mean %s?", KL_FMT(name), nearest);
    }
    return KL_OK;
}

static enum kl_rc load_env(struct kl_config_loader *l, char *const *env) {
    for (char *const *entry = env; entry != NULL && *entry != NULL; entry++) {
        KL_TRY(load_variable(l, *entry));
    }
    return KL_OK;
}

/* ---- command line ---- */

/* Sets server.host and server.port from --listen HOST:PORT. An IPv6 host must be in brackets. */
static enum kl_rc load_listen(struct kl_config_loader *l, const char *listen) {
    const char *colon = strrchr(listen, ':');
    const char *host = listen;
    size_t len = colon != NULL ? (size_t)(colon - listen) : 0;
    if (len >= 2 && host[0] == '[' && host[len - 1] == ']') {
        host++;
        len -= 2;
    } else if (memchr(host, ':', len) != NULL) {
        len = 0; /* reject an IPv6 address without brackets, because its port is ambiguous */
    }
    if (len == 0 || len > 253) {
        return kl_fail(l->err, KL_E_INVALID_INPUT,
            "--listen %.80s: must be HOST:PORT, as in 127.0.0.1:8080 or [::1]:8080", listen);
    }
    char text[256];
    memcpy(text, host, len);
    text[len] = '\0';
    struct kl_config_origin origin = {.name = "--listen"};
    KL_TRY(kl_config__set_text(l, kl_config__find(KL_S("server.host")), text, &origin));
    return kl_config__set_text(l, kl_config__find(KL_S("server.port")), colon + 1, &origin);
}

/* ---- loading all layers ---- */

static enum kl_rc load_defaults(struct kl_config_loader *l) {
    size_t count;
    const struct kl_config_key *keys = kl_config_keys(&count);
    struct kl_config_origin origin = {0};
    for (size_t i = 0; i < count; i++) {
        KL_TRY(kl_config__set_text(l, &keys[i], keys[i].def, &origin));
    }
    return KL_OK;
}

uint32_t kl_config_max_connections(const struct kl_config *c, uint64_t memory_bytes) {
    if (c->performance_max_connections > 0) {
        return (uint32_t)c->performance_max_connections;
    }
    const uint64_t connection_bytes = 32 << 10; /* an idle connection, including TLS and the kernel's socket */
    const uint64_t limits[] = {memory_bytes / connection_bytes, kl_process_file_limit()};
    uint64_t n = 4000000;
    for (size_t i = 0; i < KL_LEN(limits); i++) {
        if (limits[i] > 0) { /* 0 means that the limit is unknown */
            n = KL_MIN(n, limits[i]);
        }
    }
    return (uint32_t)n;
}

/* Scales the memory budgets that were not set explicitly, as os/memory_limit.c lists. The partition, archive and block
 * caches also grow beyond their defaults, which is safe because they allocate memory only as they fill. */
static void scale_memory_defaults(struct kl_config_loader *l, uint64_t memory_bytes) {
    const int64_t baseline_mib = KL_MEMORY_BASELINE >> 20;
    const int64_t limit_mib = (int64_t)KL_MIN(kl_memory_scale(memory_bytes) >> 20, (uint64_t)1 << 20);
    struct kl_config *c = l->config;
    const struct {
        int key;
        int64_t *bytes;
        bool grows;
    } budgets[] = {{KL_CONFIG_AT_storage_write_buffer_bytes, &c->storage_write_buffer_bytes, false},
        {KL_CONFIG_AT_storage_rocksdb_block_cache_size, &c->storage_rocksdb_block_cache_size, true},
        {KL_CONFIG_AT_storage_row_cache_bytes, &c->storage_row_cache_bytes, false},
        {KL_CONFIG_AT_storage_resident_bytes, &c->storage_resident_bytes, true},
        {KL_CONFIG_AT_storage_vector_index_bytes, &c->storage_vector_index_bytes, false},
        {KL_CONFIG_AT_storage_cold_cache_bytes, &c->storage_cold_cache_bytes, true},
        {KL_CONFIG_AT_stream_max_memory_bytes, &c->stream_max_memory_bytes, false},
        {KL_CONFIG_AT_execution_query_memory_bytes, &c->execution_query_memory_bytes, false}};
    size_t count;
    const struct kl_config_key *keys = kl_config_keys(&count);
    for (size_t i = 0; i < KL_LEN(budgets); i++) {
        const struct kl_config_origin *origin = &l->origins[budgets[i].key];
        int64_t mib = budgets[i].grows ? limit_mib : KL_MIN(limit_mib, baseline_mib);
        if (!origin->file && !origin->name) {
            *budgets[i].bytes = KL_MAX(*budgets[i].bytes / baseline_mib * mib, keys[budgets[i].key].min);
        }
    }
}

/* Loads the defaults, the file, the environment and the command line, in that order, and validates the result. */
static enum kl_rc load_layers(struct kl_config_loader *l, const struct kl_config_source *source) {
    KL_TRY(load_defaults(l));
    if (source->file != NULL) {
        KL_TRY(load_file(l, source->file));
        warn_if_readable(l);
    } else if (source->text != NULL) {
        l->config->file = "configuration";
        KL_TRY(load_toml(l, kl_slice_str(source->text)));
    }
    KL_TRY(load_env(l, source->env));
    if (source->data_dir != NULL) {
        struct kl_config_origin origin = {.name = "--data"};
        KL_TRY(kl_config__set_text(l, kl_config__find(KL_S("storage.data_path")), source->data_dir, &origin));
    }
    if (source->listen != NULL) {
        KL_TRY(load_listen(l, source->listen));
    }
    KL_TRY(kl_config__read_secret(l));
    KL_TRY(kl_config__find_self(l));
    scale_memory_defaults(l, source->memory_bytes);
    return kl_config__check(l);
}

enum kl_rc kl_config_load(const struct kl_config_source *source, struct kl_config *ret, struct kl_err *err) {
    struct kl_config config = {.file = ""};
    struct kl_config_loader l = {.config = &config, .err = err};
    kl_arena_init(&config.arena, ARENA_LIMIT);
    enum kl_rc rc = load_layers(&l, source);
    if (rc != KL_OK) {
        kl_config_deinit(&config);
        return rc;
    }
    *ret = config;
    return KL_OK;
}

void kl_config_deinit(struct kl_config *c) {
    for (size_t i = 0; i < c->warnings.count; i++) {
        free((char *)c->warnings.items[i]);
    }
    free(c->warnings.items);
    kl_arena_deinit(&c->arena);
    *c = (struct kl_config){0};
}

static bool find_in_program_dir(const char *name, char *ret_path, size_t size) {
    ssize_t len = readlink("/proc/self/exe", ret_path, size);
    char *slash = len > 0 && (size_t)len < size ? memrchr(ret_path, '/', (size_t)len) : NULL;
    if (slash == NULL || (size_t)(slash + 1 - ret_path) + strlen(name) >= size) {
        return false;
    }
    memcpy(slash + 1, name, strlen(name) + 1);
    return access(ret_path, F_OK) == 0;
}

bool kl_config_find_file(char *ret_path, size_t size) {
    static const char *const here[] = {"server.toml", "config.toml"}; /* older versions used config.toml */
    for (size_t i = 0; i < KL_LEN(here); i++) {
        if (access(here[i], F_OK) == 0 && strlen(here[i]) < size) {
            memcpy(ret_path, here[i], strlen(here[i]) + 1);
            return true;
        }
    }
    return find_in_program_dir(here[0], ret_path, size);
}
