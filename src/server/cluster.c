/* Cluster setup: parses cluster.peers, prepares the data directory, joins the cluster, and implements
 * --cluster-recover. */
#include "cluster/sharding/sharding.h"
#include "crypto/keyset.h"
#include "crypto/sha256.h"
#include "kv/corruption.h"
#include "raft/members.h"
#include "raft/repair.h"
#include "server/server.h"

#include <dirent.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#define PEERS_MAX 8
#define ADDRESS_MAX 255

bool kl_server_is_clustered(const struct kl_config *c) { return c->cluster_peers.count > 0; }

/* Parses one peer, such as "2@10.0.0.2:9188@http://10.0.0.2:8080". Splits `text` in place, and *ret points into it.
 * Returns false if the entry is malformed. */
static bool read_peer(char *text, struct kl_raft_peer *ret) {
    char *rpc = strchr(text, '@'), *api = rpc != NULL ? strchr(rpc + 1, '@') : NULL;
    int64_t node;
    if (api == NULL || strchr(rpc + 1, ':') > api) {
        return false;
    }
    *rpc++ = *api++ = '\0';
    *ret = (struct kl_raft_peer){.rpc_addr = rpc, .api_addr = api};
    bool ok = kl_parse_i64(kl_slice_str(text), &node) && node > 0 && node <= KL_SNOWFLAKE_MAX_NODE;
    ret->node = ok ? (uint16_t)node : 0;
    return ok && rpc[0] != '\0' && api[0] != '\0';
}

/* Parses cluster.peers, omitting this node, or cluster.group0_peers. A list item can contain several peers
 * separated by semicolons, as in the environment variable. The addresses in `peers` point into `texts`. */
static enum kl_rc read_peers(const struct kl_config *c, const struct kl_config_list *list, struct kl_buf *texts,
    struct kl_raft_peer *peers, size_t *ret_n, struct kl_err *err) {
    const char *setting = list == &c->cluster_peers ? "cluster.peers" : "cluster.group0_peers";
    *ret_n = 0;
    for (size_t i = 0; i < list->count; i++) {
        kl_buf_puts(texts, i > 0 ? ";" : "");
        kl_buf_puts(texts, list->items[i]);
    }
    kl_buf_putc(texts, '\0');
    for (char *save, *item = strtok_r(texts->data, ";", &save); item != NULL; item = strtok_r(NULL, ";", &save)) {
        kl_autofree char *entry = kl_xstrdup(item);
        if (*ret_n == PEERS_MAX) {
            return kl_fail(err, KL_E_INVALID_INPUT, "%s lists more than %d servers", setting, PEERS_MAX);
        }
        if (!read_peer(item, &peers[*ret_n])) {
            return kl_fail(err, KL_E_INVALID_INPUT,
                "%s: invalid entry \"%s\": expected id@host:port@url, such as "
                "2@10.0.0.2:9188@http://10.0.0.2:8080",
                setting, entry);
        }
        /* Skip this node's entry; config_shared.c has already taken its addresses from it. */
        const struct kl_raft_peer *peer = &peers[*ret_n];
        if (list == &c->cluster_peers && peer->node == c->cluster_node_id) {
            continue;
        }
        if (kl_raft_wildcard_host(peer->rpc_addr).len > 0 || kl_raft_wildcard_host(peer->api_addr).len > 0) {
            return kl_fail(err, KL_E_INVALID_INPUT,
                "%s: entry \"%s\" has a wildcard address; use the addresses at which this server reaches that one",
                setting, entry);
        }
        ++*ret_n;
    }
    return KL_OK;
}

/* Returns the host:port that this node advertises, which the caller frees. If cluster.rpc_addr is a wildcard, it is
 * only the address to listen on, and the node's entry in cluster.peers applies. */
static char *advertised_rpc_addr(const struct kl_config *c) {
    for (size_t i = 0; i < c->cluster_peers.count && kl_raft_wildcard_host(c->cluster_rpc_addr).len > 0; i++) {
        kl_autofree char *text = kl_xstrdup(c->cluster_peers.items[i]);
        for (char *save, *item = strtok_r(text, ";", &save); item != NULL; item = strtok_r(NULL, ";", &save)) {
            struct kl_raft_peer peer;
            if (read_peer(item, &peer) && peer.node == c->cluster_node_id) {
                return kl_xstrdup(peer.rpc_addr);
            }
        }
    }
    return kl_xstrdup(c->cluster_rpc_addr);
}

void kl_server_replace_wildcard(const struct kl_config *c, char *url, size_t size) {
    kl_autofree char *original = kl_xstrdup(url);
    const struct kl_slice wildcard = kl_raft_wildcard_host(original);
    if (!kl_server_is_clustered(c) || wildcard.len == 0) {
        return;
    }
    kl_autofree char *rpc_addr = advertised_rpc_addr(c);
    const char *port = strrchr(rpc_addr, ':');
    if (port != NULL) {
        snprintf(url, size, "%.*s%.*s%s", (int)(wildcard.ptr - original), original, (int)(port - rpc_addr), rpc_addr,
            wildcard.ptr + wildcard.len);
    }
}

/* Validates the cluster settings. It runs before all other startup steps, so that an invalid configuration creates
 * nothing on disk. */
enum kl_rc kl_server_check_peers(const struct kl_config *c, struct kl_err *err) {
    if (c->cluster_group_id != 0 && (!kl_server_is_clustered(c) || c->cluster_group0_peers.count == 0)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "cluster.group_id requires cluster.peers and cluster.group0_peers");
    }
    if (!kl_server_is_clustered(c)) {
        return KL_OK;
    }

    struct kl_raft_peer peers[PEERS_MAX];
    kl_auto_buf texts = {0};
    size_t n;
    KL_TRY(read_peers(c, &c->cluster_peers, &texts, peers, &n, err));
    kl_buf_clear(&texts);
    KL_TRY(read_peers(c, &c->cluster_group0_peers, &texts, peers, &n, err));

    kl_autofree char *rpc_addr = advertised_rpc_addr(c);
    if (kl_raft_wildcard_host(rpc_addr).len > 0) {
        return kl_fail(err, KL_E_INVALID_INPUT,
            "cluster.rpc_addr is the wildcard address %s; set it, or this server's entry in cluster.peers, to the "
            "address at which the other servers reach this one",
            rpc_addr);
    }
    if (c->auth_jwt_secret[0] == '\0') {
        return kl_fail(err, KL_E_INVALID_INPUT,
            "all servers of a cluster need the same auth.jwt_secret; generate one with `openssl rand -hex 32`");
    }
    if (c->cluster_election_timeout_ms <= c->cluster_heartbeat_interval_ms) {
        return kl_fail(err, KL_E_INVALID_INPUT,
            "cluster.election_timeout_ms must be greater than cluster.heartbeat_interval_ms, ideally five times as "
            "long");
    }
    if (c->storage_durability != KL_CONFIG_DURABILITY_SYNC) {
        return kl_fail(err, KL_E_INVALID_INPUT, "storage.durability must be sync in a cluster");
    }
    return KL_OK;
}

static bool data_dir_has(const struct kl_config *c, const char *name) {
    kl_autofree char *path = kl_xprintf("%s/%s", c->storage_data_path, name);
    return kl_path_exists(path);
}

static enum kl_rc remove_old(const struct kl_config *c, const char *name, struct kl_err *err) {
    kl_autofree char *path = kl_xprintf("%s/%s", c->storage_data_path, name);
    if (kl_dir_remove(path) != KL_OK) {
        return kl_fail(err, KL_E_IO, "cannot remove %s, which is left over from this node's previous data", path);
    }
    return KL_OK;
}

/* Removes the vector indexes and the cached copies of remote files. They were derived from the previous store, and may
 * contain data that has since been erased. */
static enum kl_rc remove_derived(const struct kl_config *c, struct kl_err *err) {
    KL_TRY(remove_old(c, "vectors", err));
    return remove_old(c, "cache", err);
}

/* Opens and closes a standalone store with its write-ahead log enabled, which completes any large commit that a crash
 * interrupted. In a cluster, the store does not use that log. */
static enum kl_rc recover_standalone_store(struct kl_kv_options o, struct kl_err *err) {
    struct kl_kv *store;
    o.no_log = false;
    KL_TRY(kl_kv_open(&o, &store, err));
    kl_kv_close(store);
    return KL_OK;
}

/* Records cluster.group_id in a new data directory, and rejects a later change. Group 0 needs no file. */
static enum kl_rc check_group(const struct kl_config *c, struct kl_err *err) {
    kl_autofree char *path = kl_xprintf("%s/group", c->storage_data_path);
    kl_autofree char *configured = kl_xprintf("%d", (int)c->cluster_group_id);
    struct kl_buf stored = {0};
    enum kl_rc rc = KL_OK;
    if (kl_path_exists(path)) {
        rc = kl_file_read(path, 16, &stored, err);
    } else if (c->cluster_group_id != 0 && !data_dir_has(c, "rocksdb") && !data_dir_has(c, "raft")) {
        return kl_file_write_atomic(path, kl_slice_str(configured), 0600, err);
    } else {
        kl_buf_puts(&stored, "0");
    }
    if (rc == KL_OK && !kl_slice_eq_str(kl_buf_view(&stored), configured)) {
        rc = kl_fail(err, KL_E_INVALID_INPUT, "cluster.group_id is %s, but the data directory %s belongs to group %.*s",
            configured, c->storage_data_path, KL_FMT(kl_buf_view(&stored)));
    }
    kl_buf_deinit(&stored);
    return rc;
}

enum kl_rc kl_server_prepare_store(const struct kl_config *c, const struct kl_kv_options *o, struct kl_err *err) {
    kl_autofree char *raft_dir = kl_xprintf("%s/raft", c->storage_data_path);
    KL_TRY(check_group(c, err));
    if (kl_raft_has_pending_snapshot(raft_dir)) {
        KL_TRY(remove_derived(c, err));
        return kl_raft_install_snapshot(raft_dir, o->path, o->master_key, err);
    }
    if (o->no_log && !data_dir_has(c, "rocksdb") && !data_dir_has(c, "raft/member")) {
        /* The node has no store, so it joins the cluster as a new node. Earlier erasures of data did not wait for this
         * node, so its leftover files may still contain erased data. Its export files are removed too, because the
         * other nodes have the valid ones. */
        KL_TRY(remove_derived(c, err));
        return remove_old(c, "exports", err);
    }
    if (o->no_log && data_dir_has(c, "rocksdb/CURRENT") && !data_dir_has(c, "raft/base") &&
        !data_dir_has(c, "raft/log-00000001")) {
        return recover_standalone_store(*o, err);
    }
    return KL_OK;
}

/* Treats the store as a cluster node's if it records a Raft log position or if raft/base exists. The second test is
 * needed because a standalone server that has founded a cluster records the position only after its store has been
 * flushed. */
enum kl_rc kl_server_check_store(const struct kl_server *s, struct kl_err *err) {
    struct kl_position at;
    enum kl_rc rc = kl_commit_log_applied(s->store, &at, err);
    KL_TRY(kl_ignore_missing(rc));
    if (!kl_server_is_clustered(s->config) && (rc == KL_OK || data_dir_has(s->config, "raft/base"))) {
        return kl_fail(err, KL_E_INVALID_INPUT,
            "the data directory %s belongs to a cluster node; restore the previous value of cluster.peers",
            s->config->storage_data_path);
    }
    return KL_OK;
}

/* Settings that must be equal on all nodes. Either the leader's value applies to the whole cluster, or every node
 * applies its own value to the same data. The leader's lease also depends on the election timeout of the other nodes.
 * auth.jwt_secret is not listed, because nodes with different secrets cannot connect, except while the secret is being
 * rotated. */
static const char *const equal_settings[] = {"storage.credentials_secret", "auth.root_password",
    "auth.jwt_trusted_issuers", "auth.jwt_expiry_hours", "auth.session_days", "auth.idle_guest_days", "oauth.enabled",
    "oauth.auto_provision", "retention.default_deleted_retention_hours", "user_management.deletion_grace_period_days",
    "user_management.export_retention_days", "flush.default_row_limit", "flush.default_time_interval",
    "stream.default_max_buffer", "topics.visibility_timeout_secs", "files.user_bytes", "limits.user_storage_bytes",
    "limits.anonymous_storage_bytes", "cluster.election_timeout_ms", "supabase.numeric_codes",
    "supabase.numeric_code_digits"};

/* Returns the first 64 bits of the SHA-256 of "key=value", which lets nodes compare a setting without revealing it. */
static uint64_t digest_value(const struct kl_config *c, const struct kl_config_key *key) {
    uint8_t digest[SHA256_DIGEST_LENGTH];
    struct kl_buf text = {0};
    struct kl_reader r;
    kl_buf_printf(&text, "%s=", key->key);
    if (key->type == KL_CONFIG_TYPE_SECRET) {
        kl_buf_puts(&text, *(const char *const *)((const char *)c + key->offset));
    } else {
        kl_config_show(c, key, &text);
    }
    kl_sha256(kl_buf_view(&text), digest);
    explicit_bzero(text.data, text.len);
    kl_buf_deinit(&text);
    kl_reader_init(&r, kl_slice(digest, sizeof(digest)));
    return kl_read_le64(&r);
}

static struct kl_raft_setting digest_setting(const struct kl_config *c, const char *name) {
    size_t n;
    const struct kl_config_key *keys = kl_config_keys(&n);
    for (size_t i = 0; i < n; i++) {
        if (strcmp(keys[i].key, name) == 0) {
            return (struct kl_raft_setting){.name = name, .digest = digest_value(c, &keys[i])};
        }
    }
    KL_UNREACHABLE();
}

/* Returns one digest for the settings of all identity providers. It is the sum of the digests of the individual
 * settings, so that their order does not matter. */
static struct kl_raft_setting digest_providers(const struct kl_config *c) {
    struct kl_raft_setting s = {.name = "oauth.providers"};
    char name[KL_CONFIG_KEY_MAX];
    struct kl_config_key key;
    for (size_t i = 0; kl_config_provider_key(c, i, name, &key); i++) {
        s.digest += digest_value(c, &key);
    }
    return s;
}

static bool has_log_segments(const char *raft_dir) {
    DIR *dir = opendir(raft_dir);
    if (dir == NULL) {
        return false;
    }
    const struct dirent *entry;
    while ((entry = readdir(dir)) != NULL && !kl_slice_starts_with(kl_slice_str(entry->d_name), KL_S("log-"))) {
    }
    bool found = entry != NULL;
    closedir(dir);
    return found;
}

/* Rejects a Raft log without keys if the store is already encrypted. Such a log would be accepted as plaintext, so
 * write access to the disk would be enough to forge commits. */
static enum kl_rc check_log_keys(const struct kl_server *s, const char *raft_dir, struct kl_err *err) {
    kl_autofree char *store_dir = kl_xprintf("%s/rocksdb", s->config->storage_data_path);
    kl_autofree char *store_keys = kl_xprintf("%s/" KL_KEYSET_FILE, store_dir);
    kl_autofree char *log_keys = kl_xprintf("%s/" KL_KEYSET_FILE, raft_dir);
    if (!kl_path_exists(store_keys) || access(log_keys, F_OK) == 0 || !has_log_segments(raft_dir)) {
        return KL_OK;
    }
    struct kl_keyset *keys;
    KL_TRY(kl_keyset_open(s->master_key, store_dir, NULL, &keys, err));
    bool is_converting = kl_keyset_status(keys).accepts_plaintext;
    kl_keyset_free(keys);
    if (is_converting) {
        return KL_OK;
    }
    kl_fail(err, KL_E_CORRUPT, "%s is missing, but the database is encrypted", log_keys);
    kl_err_hint(err, "Restore the file, or start this server with an empty data directory.");
    return KL_E_CORRUPT;
}

static enum kl_rc verify_checkpoint(void *ctx, const char *path, const _Atomic bool *cancelled, struct kl_err *err) {
    const struct kl_server *s = ctx;
    return kl_kv_verify_checkpoint(path, s->master_key, cancelled, err);
}

/* Returns true if a stop signal has arrived. No thread waits for signals until the server has started. */
static bool has_stop_signal(void) {
    sigset_t pending;
    return sigpending(&pending) == 0 && (sigismember(&pending, SIGTERM) == 1 || sigismember(&pending, SIGINT) == 1);
}

enum kl_rc kl_server_join(struct kl_server *s, struct kl_err *err) {
    const struct kl_config *c = s->config;
    struct kl_raft_peer peers[PEERS_MAX];
    kl_autofree char *raft_dir = kl_xprintf("%s/raft", c->storage_data_path);
    kl_auto_buf texts = {0};

    struct kl_raft_setting settings[KL_LEN(equal_settings) + 1];
    for (size_t i = 0; i < KL_LEN(equal_settings); i++) {
        settings[i] = digest_setting(c, equal_settings[i]);
    }
    settings[KL_LEN(equal_settings)] = digest_providers(c);

    char address[320];
    kl_server_address(s, address, sizeof(address));
    kl_autofree char *rpc_addr = advertised_rpc_addr(c);
    struct kl_raft_options o = {.dir = raft_dir,
        .cluster_id = c->cluster_cluster_id,
        .self = {(uint16_t)c->cluster_node_id, rpc_addr, address},
        .listen_addr = c->cluster_rpc_addr,
        .group = (uint16_t)c->cluster_group_id,
        .peers = peers,
        .master_key = s->master_key,
        .settings = settings,
        .n_settings = KL_LEN(settings),
        .secret = kl_slice_str(c->auth_jwt_secret),
        .previous_secret = kl_slice_str(c->auth_jwt_previous_secret),
        .heartbeat_ms = c->cluster_heartbeat_interval_ms,
        .election_ms = c->cluster_election_timeout_ms,
        .commit_timeout_ms = c->cluster_replication_timeout_ms,
        .no_lease = !c->cluster_lease_reads,
        .replace_ms = c->cluster_replace_after_ms,
        .log_keep_bytes = (uint64_t)c->cluster_log_keep_bytes};

    KL_TRY(check_log_keys(s, raft_dir, err));
    KL_TRY(read_peers(c, &c->cluster_peers, &texts, peers, &o.n_peers, err));
    if (o.n_peers == 1) {
        kl_log_warn(
            "cluster", "cluster.peers defines a cluster of two servers, which stops if either one fails; use three");
    }
    if (s->engine == NULL) {
        o.ops = &(const struct kl_raft_ops){.verify_checkpoint = verify_checkpoint};
        o.ctx = s;
        return kl_raft_repair(&o, has_stop_signal, err);
    }
    KL_TRY(kl_engine_join(s->engine, &o, err));

    kl_buf_clear(&texts);
    KL_TRY(read_peers(c, &c->cluster_group0_peers, &texts, peers, &o.n_peers, err));
    kl_sharding_start(s->engine, peers, o.n_peers);
    return KL_OK;
}

bool kl_server_may_repair(const struct kl_server *s) {
    const struct kl_config *c = s->config;
    bool is_corrupt = s->store != NULL ? kl_kv_corruption(s->store) != NULL : s->is_store_corrupt;
    /* The corrupt store cannot show whether a log without keys is forged; see check_log_keys. */
    bool has_log = data_dir_has(c, "raft/member") && (s->master_key == NULL || data_dir_has(c, "raft/" KL_KEYSET_FILE));
    return is_corrupt && has_log && kl_server_is_clustered(c);
}

void kl_server_transfer_leadership(struct kl_server *s) {
    struct kl_raft *c = kl_engine_cluster(s->engine);
    struct kl_err err = {0};
    uint16_t leader;
    kl_engine_sync_streams(s->engine);
    if (c != NULL && kl_raft_transfer_leadership(c, 0, &leader, &err) == KL_E_TIMEOUT) {
        kl_log_warn("cluster", "stopping without having transferred leadership: %s", err.msg);
    }
}

/* ---- kalamdb-server --cluster-recover ---- */

static void put_write_time(struct kl_slice entry, struct kl_buf *out) {
    struct kl_entry e;
    struct kl_err err;
    if (entry.len > 0 && kl_entry_open(entry, &e, &err) == KL_OK && kl_entry_section(&e, &err) == KL_OK) {
        kl_buf_puts(out, ", and its last write was at ");
        kl_rfc3339(out, e.time_us);
    }
}

/* Prints the outcome of a recovery, the data that may be lost, and the next steps. */
static void print_recovered(const struct kl_config *c, const struct kl_recovered *r) {
    struct kl_buf time = {0};
    put_write_time(kl_buf_view(&r->last_write), &time);
    printf("Node %d is now the only server of cluster \"%s\", with incarnation %u.\n"
           "Its log ends at term %llu, index %llu%.*s.\n"
           "Writes that other servers acknowledged after that are lost, as are files not yet copied to this server.\n"
           "Start this server as usual. Then start the others with empty data directories; they join automatically.\n"
           "Do not start them with their old data: two that cannot reach this server would form a second cluster.\n",
        (int)c->cluster_node_id, c->cluster_cluster_id, r->incarnation, (unsigned long long)r->last.term,
        (unsigned long long)r->last.index, KL_FMT(kl_buf_view(&time)));
    kl_buf_deinit(&time);
    if (c->cluster_group_id == 0 && data_dir_has(c, "group-addresses")) {
        printf("If another group has newer global data, group 0 copies it, and loses its login sessions and jobs.\n"
               "Recent topic messages of SHARED tables may be lost. See docs/operating/scale-out-recovery.md.\n");
    }
}

enum kl_rc kl_server_check_rebuild(const struct kl_config *c, const char *contact, struct kl_err *err) {
    const char *colon = strrchr(contact, ':');
    uint64_t port;
    if (colon == NULL || colon == contact || !kl_parse_u64(kl_slice_str(colon + 1), &port) || port == 0 ||
        port > UINT16_MAX || strlen(contact) > ADDRESS_MAX || strpbrk(contact, "@/") != NULL) {
        return kl_fail(err, KL_E_INVALID_INPUT, "--from needs the cluster.rpc_addr of a server, such as 10.0.1.1:9188");
    }
    if (!kl_server_is_clustered(c) || c->cluster_group_id != 0) {
        return kl_fail(err, KL_E_INVALID_INPUT, "--from requires the configuration of a server of group 0");
    }
    if (data_dir_has(c, "rocksdb") || data_dir_has(c, "raft")) {
        kl_fail(err, KL_E_EXISTS, "the data directory %s is not empty", c->storage_data_path);
        kl_err_hint(err, "To recover group 0 from this data, omit --from. Otherwise, move the directory away.");
        return KL_E_EXISTS;
    }
    return kl_server_check_peers(c, err);
}

enum kl_rc kl_server_recover_cluster(const struct kl_server *s, struct kl_err *err) {
    const struct kl_config *c = s->config;
    struct kl_raft_peer peers[PEERS_MAX];
    kl_autofree char *raft_dir = kl_xprintf("%s/raft", c->storage_data_path);
    kl_auto_buf texts = {0};
    struct kl_raft_options o = {.dir = raft_dir,
        .cluster_id = c->cluster_cluster_id,
        .self = {(uint16_t)c->cluster_node_id, c->cluster_rpc_addr, c->cluster_api_addr},
        .group = (uint16_t)c->cluster_group_id,
        .peers = peers,
        .master_key = s->master_key,
        .secret = kl_slice_str(c->auth_jwt_secret),
        .previous_secret = kl_slice_str(c->auth_jwt_previous_secret)};

    if (!kl_server_is_clustered(c)) {
        return kl_fail(err, KL_E_INVALID_INPUT,
            "cluster.peers is empty; use the configuration that the server normally runs with");
    }
    KL_TRY(kl_server_check_peers(c, err));
    KL_TRY(check_log_keys(s, raft_dir, err));
    KL_TRY(read_peers(c, &c->cluster_peers, &texts, peers, &o.n_peers, err));

    struct kl_recovered r = {0};
    enum kl_rc rc = kl_raft_recover(&o, &r, err);
    if (rc == KL_OK) {
        print_recovered(c, &r);
    }
    kl_buf_deinit(&r.last_write);
    return rc;
}
