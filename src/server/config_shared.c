/* Settings that let all nodes of a cluster start from the same configuration: a shared secret file, which the first
 * node creates, and the peer list, in which each node finds its own addresses. */
#include "server/config_internal.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#define SECRET_BYTES 32
#define FILE_MAX 1024

/* ---- auth.jwt_secret_file ---- */

/* Creates the secret file atomically, by writing a temporary file and linking it to `path`. If another server creates
 * the file concurrently, its file is used. */
static enum kl_rc create_secret_file(const char *path, struct kl_err *err) {
    uint8_t bytes[SECRET_BYTES];
    char text[2 * SECRET_BYTES + 1];
    uint64_t name;
    kl_random_bytes(bytes, sizeof(bytes));
    kl_random_bytes(&name, sizeof(name));
    for (size_t i = 0; i < sizeof(bytes); i++) {
        snprintf(text + 2 * i, 3, "%02x", bytes[i]);
    }
    kl_autofree char *temp_path = kl_xprintf("%s.%016llx", path, (unsigned long long)name);
    int fd = open(temp_path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    bool ok = fd >= 0 && write(fd, text, sizeof(text) - 1) == (ssize_t)sizeof(text) - 1 && fsync(fd) == 0;
    ok = ok && (link(temp_path, path) == 0 || errno == EEXIST);
    int error = errno;
    if (fd >= 0) {
        close(fd);
        unlink(temp_path);
    }
    explicit_bzero(text, sizeof(text));
    return ok ? KL_OK : kl_fail(err, KL_E_IO, "auth.jwt_secret_file: %s cannot be created: %s", path, strerror(error));
}

enum kl_rc kl_config__read_secret(struct kl_config_loader *l) {
    const char *path = l->config->auth_jwt_secret_file;
    char text[FILE_MAX];
    if (path[0] == '\0' || l->config->auth_jwt_secret[0] != '\0') {
        return KL_OK;
    }
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0 && errno == ENOENT) {
        KL_TRY(create_secret_file(path, l->err));
        fd = open(path, O_RDONLY | O_CLOEXEC);
    }
    ssize_t n = fd >= 0 ? read(fd, text, sizeof(text) - 1) : -1;
    int error = errno;
    if (fd >= 0) {
        close(fd);
    }
    if (n < 0) {
        return kl_fail(l->err, KL_E_IO, "auth.jwt_secret_file: %s cannot be read: %s", path, strerror(error));
    }
    struct kl_slice secret = kl_slice_trim(kl_slice(text, (size_t)n));
    if (secret.len == 0 || n == sizeof(text) - 1) {
        return kl_fail(l->err, KL_E_INVALID_INPUT,
            "auth.jwt_secret_file: %s must contain a secret of at most %d bytes; remove the file to have one generated",
            path, FILE_MAX - 2);
    }
    text[secret.ptr + secret.len - text] = '\0';
    const struct kl_config_origin origin = {.name = "auth.jwt_secret_file"};
    enum kl_rc rc = kl_config__set_text(l, kl_config__find(KL_S("auth.jwt_secret")), secret.ptr, &origin);
    explicit_bzero(text, sizeof(text));
    return rc;
}

/* ---- cluster.peers ---- */

static enum kl_rc set_if_default(struct kl_config_loader *l, int at, const char *key, const char *text) {
    const struct kl_config_origin origin = {.name = "cluster.peers"}, *old = &l->origins[at];
    return old->file || old->name ? KL_OK : kl_config__set_text(l, kl_config__find(kl_slice_str(key)), text, &origin);
}

/* Finds this node's entry in cluster.peers. Malformed entries are skipped, because cluster.c validates the list later
 * and reports them. */
enum kl_rc kl_config__find_self(struct kl_config_loader *l) {
    const struct kl_config_list *peers = &l->config->cluster_peers;
    for (size_t i = 0; i < peers->count; i++) {
        kl_autofree char *text = kl_xstrdup(peers->items[i]);
        for (char *save, *item = strtok_r(text, ";", &save); item != NULL; item = strtok_r(NULL, ";", &save)) {
            char *rpc = strchr(item, '@'), *api = rpc != NULL ? strchr(rpc + 1, '@') : NULL;
            int64_t node;
            if (api == NULL || !kl_parse_i64(kl_slice(item, (size_t)(rpc - item)), &node) ||
                node != l->config->cluster_node_id) {
                continue;
            }
            *api = '\0';
            KL_TRY(set_if_default(l, KL_CONFIG_AT_cluster_rpc_addr, "cluster.rpc_addr", rpc + 1));
            KL_TRY(set_if_default(l, KL_CONFIG_AT_cluster_api_addr, "cluster.api_addr", api + 1));
        }
    }
    return KL_OK;
}
