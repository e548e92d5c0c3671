/* Opens the log, and reloads the configuration while the server runs.
 *
 * A reload changes only the log's level, format, redaction and destinations. All other values were passed to their
 * components at startup, so a change to one of them is logged and takes effect at the next start. The log is first
 * opened on the main thread, before other threads exist, and reloads run on the signal thread. */
#include "base/log_queue.h"
#include "server/server.h"
#include "sql/lex/redact_error.h"

#include <stdlib.h>

#define TARGET "config"

/* Returns the path of the log file, or NULL if none is configured. The caller frees it. */
static char *log_path(const struct kl_config *c) {
    return c->logging_logs_path[0] ? kl_xprintf("%s/server.log", c->logging_logs_path) : NULL;
}

enum kl_rc kl_server_open_log(const struct kl_config *c, struct kl_err *err) {
    if (c->logging_logs_path[0]) {
        KL_TRY(kl_dir_create(c->logging_logs_path, 0700, err));
    }
    kl_autofree char *path = log_path(c);
    struct kl_log_config log = {.level = (enum kl_log_level)c->logging_level,
        .to_console = c->logging_log_to_console,
        .json = c->logging_format == KL_CONFIG_LOG_JSON,
        .path = path};
    KL_TRY(kl_log_configure(&log, err));
    kl_sql_keep_raised_messages(c->logging_raised_messages);
    if (!kl_log_start_threads(kl_thread_start_small)) {
        kl_log_warn(TARGET, "cannot start a thread for the log, so a blocked log will delay clients");
    }
    return KL_OK;
}

static bool is_reloadable(const struct kl_config_key *key) {
    static const char *const keys[] = {
        "logging.level", "logging.logs_path", "logging.log_to_console", "logging.format", "logging.raised_messages"};
    for (size_t i = 0; i < KL_LEN(keys); i++) {
        if (strcmp(key->key, keys[i]) == 0) {
            return true;
        }
    }
    return false;
}

/* Returns the configuration that is in effect for the reloadable keys. Only the signal thread replaces it, so other
 * threads must hold reload_lock. */
static const struct kl_config *newest_config(const struct kl_server *s) {
    return s->is_reloaded ? &s->reloaded : s->config;
}

void kl_server_show_setting(struct kl_server *s, const struct kl_config_key *key, struct kl_buf *out) {
    pthread_mutex_lock(&s->reload_lock);
    kl_config_show(is_reloadable(key) ? newest_config(s) : s->config, key, out);
    pthread_mutex_unlock(&s->reload_lock);
}

char *kl_server_log_path(struct kl_server *s) {
    pthread_mutex_lock(&s->reload_lock);
    char *path = log_path(newest_config(s));
    pthread_mutex_unlock(&s->reload_lock);
    return path;
}

/* Returns true if `key` has the same value in `a` and `b`. Appends the value in `b` to `new`, unless it is a secret. */
static bool is_same(
    const struct kl_config_key *key, const struct kl_config *a, const struct kl_config *b, struct kl_buf *new) {
    if (key->type == KL_CONFIG_TYPE_SECRET) {
        const char *const *x = (const void *)((const char *)a + key->offset);
        const char *const *y = (const void *)((const char *)b + key->offset);
        return strcmp(*x, *y) == 0;
    }
    struct kl_buf old = {0};
    kl_config_show(a, key, &old);
    kl_config_show(b, key, new);
    bool same = kl_slice_eq(kl_buf_view(&old), kl_buf_view(new));
    kl_buf_deinit(&old);
    return same;
}

static bool has_same_providers(const struct kl_config *a, const struct kl_config *b) {
    char name[KL_CONFIG_KEY_MAX], other_name[KL_CONFIG_KEY_MAX];
    struct kl_config_key key;
    bool same = a->n_providers == b->n_providers;
    for (size_t i = 0; same && kl_config_provider_key(b, i, other_name, &key); i++) {
        struct kl_buf value = {0};
        same = kl_config_provider_key(a, i, name, &key) && strcmp(name, other_name) == 0 && is_same(&key, a, b, &value);
        kl_buf_deinit(&value);
    }
    return same;
}

/* Logs the new value of each reloadable key that changed, and a warning for each other changed key. */
static void log_changes(const struct kl_server *s, const struct kl_config *new) {
    size_t n;
    const struct kl_config_key *keys = kl_config_keys(&n);
    for (size_t i = 0; i < n; i++) {
        struct kl_buf value = {0};
        if (is_reloadable(&keys[i])) {
            if (!is_same(&keys[i], newest_config(s), new, &value)) {
                kl_log_info(TARGET, "%s is now \"%.*s\"", keys[i].key, KL_FMT(kl_buf_view(&value)));
            }
        } else if (!is_same(&keys[i], s->config, new, &value)) {
            kl_log_warn(TARGET, "%s has changed; the new value takes effect at the next start", keys[i].key);
        }
        kl_buf_deinit(&value);
    }
    if (!has_same_providers(s->config, new)) {
        kl_log_warn(TARGET, "oauth.providers has changed; the new value takes effect at the next start");
    }
}

void kl_server_reload(struct kl_server *s, const struct kl_config_source *source) {
    struct kl_config new = {0};
    struct kl_err err = {0};
    enum kl_rc rc = kl_config_load(source, &new, &err);
    if (rc == KL_OK) {
        rc = kl_server_open_log(&new, &err);
    }
    if (rc != KL_OK) {
        struct kl_err reopen_err = {0};
        kl_config_deinit(&new);
        /* Reopen the log with the previous settings, because the file may have been rotated. */
        if (kl_server_open_log(newest_config(s), &reopen_err) != KL_OK) {
            kl_log_error(TARGET, "%s", reopen_err.msg);
        }
        kl_log_error(TARGET, "reload failed, keeping the previous configuration: %s", err.msg);
        return;
    }
    kl_log_info(TARGET, "log reopened, configuration reloaded");
    log_changes(s, &new);
    pthread_mutex_lock(&s->reload_lock);
    struct kl_config old = s->reloaded;
    s->reloaded = new;
    s->is_reloaded = true;
    pthread_mutex_unlock(&s->reload_lock);
    kl_config_deinit(&old);
}
