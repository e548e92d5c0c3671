/* Creates and connects the server's components in dependency order: data directory, store, catalog, tokens, live
 * queries, engine, network, and local root token. kl_server_free releases them in reverse order, and accepts a partly
 * started server.
 *
 *     start    on the main thread
 *     run      the main thread waits for the event loops
 *     stop     on the signal thread: the network stops accepting requests, the engine finishes
 *              the accepted ones, and the event loops send the responses and exit
 *     free     on the main thread */
#include "server/server.h"
#include "admin/check_files.h"
#include "auth/expiry.h"
#include "auth/identity.h"
#include "auth/mail_code.h"
#include "auth/supabase.h"
#include "auth/user_keys.h"
#include "cluster/sharding/sharding.h"
#include "commit/format_record.h"
#include "engine/scheduler.h"
#include "kv/log_loss.h"
#include "oidc/oidc.h"
#include "os/copy_marker.h"
#include "os/memory_limit.h"
#include "os/memory_pressure.h"
#include "request/read/temp_file.h"
#include "server/child.h"
#include "server/data_dir.h"
#include "server/databases.h"
#include "server/local_storage.h"
#include "sql/settings/database.h"

#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/resource.h>
#include <unistd.h>

#define FINISH_MS 5000
/* Storage quota of accounts created by sign-up, unless limits.user_storage_bytes is set. */
#define SIGNUP_STORAGE_BYTES ((uint64_t)1 << 30)
#define MIN_PASSWORD 8
#define SUPABASE_SESSION_DAYS 90

/* Creates s->tokens with the configured secrets and lifetimes. */
static enum kl_rc open_tokens(struct kl_server *s, struct kl_err *err) {
    const struct kl_config *c = s->config;
    struct kl_tokens_options o = {
        .secret = kl_slice_str(c->auth_jwt_secret),
        .previous_secret = kl_slice_str(c->auth_jwt_previous_secret),
        .trusted_issuers = kl_slice_str(c->auth_jwt_trusted_issuers),
        .access_hours = (uint32_t)c->auth_jwt_expiry_hours,
    };
    KL_TRY(kl_tokens_new(s->store, &o, &s->tokens, err));
    if (c->auth_session_days > 0) {
        kl_tokens_set_session_days(s->tokens, (uint32_t)c->auth_session_days);
        kl_tokens_expire_guests(s->tokens);
    } else if (c->supabase_enabled) {
        kl_tokens_set_session_days(s->tokens, SUPABASE_SESSION_DAYS);
    }
    if (c->supabase_enabled) {
        kl_tokens_enable_supabase(s->tokens, c->supabase_url);
        kl_mail_codes_enable(s->tokens, c->supabase_numeric_codes ? (unsigned)c->supabase_numeric_code_digits : 0);
    }
    return KL_OK;
}

/* Sets up OIDC for the enabled identity providers. Leaves s->oidc NULL if there are none. */
static enum kl_rc start_oidc(struct kl_server *s, struct kl_err *err) {
    const struct kl_config *c = s->config;
    struct kl_oidc_provider providers[KL_CONFIG_PROVIDERS_MAX];
    struct kl_oidc_options o = {
        .providers = providers, .key_refresh_s = c->oauth_key_refresh_secs, .tokens = s->tokens};
    for (const struct kl_config_provider *p = c->providers; p < c->providers + c->n_providers; p++) {
        if (c->oauth_enabled && p->is_enabled) {
            providers[o.n_providers++] = (struct kl_oidc_provider){.name = p->name,
                .issuer = p->issuer,
                .jwks_uri = p->jwks_uri,
                .client_id = p->client_id,
                .client_secret = p->client_secret,
                .uuid_ids = p->uuid_ids,
                .assume_email_verified = p->assume_email_verified,
                .tenants = {p->tenants.items, p->tenants.count},
                .audience = {p->audience.items, p->audience.count},
                .authorized_parties = {p->authorized_parties.items, p->authorized_parties.count}};
        }
    }
    KL_TRY(o.n_providers > 0 ? kl_oidc_new(&o, &s->oidc, err) : KL_OK);
    kl_tokens_set_providers(s->tokens, s->oidc);
    return KL_OK;
}

/* ---- engine ---- */

/* Creates the budget for memory that is allocated on behalf of users. By default, one user can use a quarter of it, or
 * up to half on a machine so small that a quarter would reject ordinary requests. */
static void create_budget(struct kl_server *s) {
    const size_t min_user_bytes = (size_t)32 << 20;
    size_t bytes = (size_t)s->config->limits_memory_bytes, share = bytes / 4;
    size_t user_bytes = (size_t)s->config->limits_user_memory_bytes;
    if (bytes == 0) {
        bytes = (size_t)kl_memory_for_requests(kl_process_memory_limit());
        share = KL_MAX(bytes / 4, KL_MIN(bytes / 2, min_user_bytes));
    }
    s->budget = kl_budget_new(bytes, user_bytes ? user_bytes : share);
}

static void create_live(struct kl_server *s) {
    const struct kl_config *c = s->config;
    struct kl_live_options o = {
        .max_per_user = (uint32_t)c->rate_limit_max_subscriptions_per_user,
        .max_per_connection = (uint32_t)c->websocket_max_subscriptions_per_connection,
        .reevaluate_min_interval_ms = c->live_reevaluate_min_interval_ms,
        .max_result_bytes = (size_t)c->live_max_result_bytes,
        .budget = s->budget,
    };
    s->live = kl_live_new(&o);
}

static enum kl_executor executor_of(const struct kl_config *c) {
    switch ((enum kl_config_executor)c->execution_executor) {
    case KL_CONFIG_EXECUTOR_NATIVE:
        return KL_EXECUTOR_NATIVE;
    case KL_CONFIG_EXECUTOR_DUCKDB:
        return KL_EXECUTOR_DUCKDB;
    case KL_CONFIG_EXECUTOR_AUTO:
        break;
    }
    return KL_EXECUTOR_AUTO;
}

/* Returns true if the server can be reached only from this machine, and no proxy is configured. An embedded server
 * may listen at any address later. */
static bool is_private(const struct kl_server *s) {
    const struct kl_config *c = s->config;
    return s->mode == KL_SERVER_PROGRAM && kl_config_is_loopback(c->server_host) &&
           c->server_public_origin[0] == '\0' && c->security_trusted_proxy_ranges.count == 0;
}

static void start_file_links(struct kl_server *s) {
    uint8_t key[KL_FILE_COLUMN_KEY_BYTES], previous[KL_FILE_COLUMN_KEY_BYTES];
    const char *origin = s->config->server_public_origin;
    kl_tokens_derive(s->tokens, "links to files", key, previous);
    kl_file_column_links_start(key, previous, origin[0] ? origin : NULL);
}

/* Returns the restriction of users' SQL. Schemas for Supabase assume that users can neither roll back nor send SQL. */
static struct kl_user_statement_options user_statements_of(const struct kl_config *c) {
    if (c->supabase_enabled && !c->supabase_user_sql) {
        return (struct kl_user_statement_options){KL_USER_STATEMENTS_LISTED,
            "security.user_statements is listed unless supabase.user_sql is set", c->security_unlisted_wait_ms};
    }
    return (struct kl_user_statement_options){
        (enum kl_user_statements)c->security_user_statements, "security.user_statements", c->security_unlisted_wait_ms};
}

/* Starts the engine with the configured options, attaches the live queries, and joins the cluster if there is one. */
static enum kl_rc start_engine(struct kl_server *s, struct kl_err *err) {
    const struct kl_config *c = s->config;
    unsigned query_threads = c->execution_query_threads ? (unsigned)c->execution_query_threads : kl_cpu_count();
    struct kl_engine_options o = {
        .store = s->store,
        .catalog = s->catalog,
        .tokens = s->tokens,
        .ids = &s->ids,
        .sync = c->storage_durability == KL_CONFIG_DURABILITY_SYNC,
        .follows = kl_server_is_clustered(c),
        .writers = (unsigned)c->execution_writers,
        .query_threads = query_threads,
        .job_threads = (unsigned)c->jobs_max_concurrent,
        .job_retries = (unsigned)c->jobs_max_retries,
        .job_retry_delay_ms = c->jobs_retry_backoff_ms,
        .executor = executor_of(c),
        .accelerates_untrusted = c->execution_accelerate_untrusted,
        .random_path_seed = (uint64_t)c->execution_random_ways,
        .query_memory_bytes = (size_t)c->execution_query_memory_bytes / query_threads,
        .data_dir = c->storage_data_path,
        .backups_dir = c->storage_backups_path,
        .temp_dir = s->temp_dir,
        .storage_dir = s->storage_dir,
        .cache_dir = s->cache_dir,
        .cache_dir_bytes = (uint64_t)c->storage_cache_bytes,
        .exports_dir = s->exports_dir,
        .export_days = (uint32_t)c->user_management_export_retention_days,
        .deletion_grace_days = (uint32_t)c->user_management_deletion_grace_period_days,
        .idle_guest_days = (uint32_t)c->auth_idle_guest_days,
        .cold_cache_bytes = (size_t)c->storage_cold_cache_bytes,
        .master_key = s->master_key,
        .user_keys = s->user_keys,
        .spill_dir = s->spill_dir,
        .credentials_secret = c->storage_credentials_secret,
        .connectors_proxy = c->connectors_proxy,
        .connectors_allow_private = c->connectors_allow_private,
        .connectors_loopback_only = c->connectors_loopback_only,
        .remote_connect_timeout_ms = c->storage_remote_timeouts_connect_timeout_secs * 1000,
        .remote_stall_timeout_ms = c->storage_remote_timeouts_request_timeout_secs * 1000,
        .statement_timeout_ms = c->execution_statement_timeout_ms,
        .transaction_timeout_ms = c->execution_transaction_timeout_ms,
        .transaction_idle_ms = c->execution_transaction_idle_ms,
        .row_lock_idle_ms = c->execution_row_lock_idle_ms,
        .snapshot_max_age_ms = c->execution_snapshot_max_age_ms,
        .max_open_transactions = (unsigned)c->execution_max_open_transactions,
        .slow_statement_ms = c->logging_slow_statement_ms,
        .user_statements = user_statements_of(c),
        .log_requests = (enum kl_log_requests)c->logging_requests,
        .flush_check_ms = c->flush_check_interval_seconds * 1000,
        .flush_rows = (uint32_t)c->flush_default_row_limit,
        .flush_min_bytes = (uint32_t)c->flush_min_bytes,
        .flush_keep_rows = (uint32_t)c->flush_keep_rows,
        .flush_keep_bytes = (uint32_t)c->flush_keep_bytes,
        .flush_interval_s = (uint32_t)c->flush_default_time_interval,
        .topic_visibility_s = (uint32_t)c->topics_visibility_timeout_secs,
        .row_cache_bytes = (size_t)c->storage_row_cache_bytes,
        .resident_bytes = (size_t)c->storage_resident_bytes,
        .vector_index_bytes = (size_t)c->storage_vector_index_bytes,
        .max_sql_bytes = (size_t)c->limits_max_sql_bytes,
        .user_idempotency_bytes = (uint64_t)c->limits_user_idempotency_bytes,
        .max_params = (uint32_t)c->execution_max_parameters,
        .max_param_bytes = (size_t)c->execution_max_parameter_size_bytes,
        .files = {.max_bytes = (uint64_t)c->files_max_size_bytes,
            .user_bytes = (uint64_t)c->files_user_bytes,
            .max_files = (uint32_t)c->files_max_files_per_request,
            .files_per_dir = (uint32_t)c->files_max_files_per_folder,
            .types = c->files_allowed_mime_types.items,
            .n_types = c->files_allowed_mime_types.count,
            .staging_dir = s->staging_dir,
            .encrypts = s->user_keys != NULL},
        .passwords = {.min_len = c->auth_min_password_length > 0 ? (unsigned)c->auth_min_password_length : MIN_PASSWORD,
            .allows_short = c->auth_min_password_length == 0 && is_private(s),
            .max_len = (unsigned)c->auth_max_password_length,
            .complexity = c->auth_enforce_password_complexity,
            .bcrypt_cost = (int)c->auth_bcrypt_cost},
        .quotas = {.user_bytes = (uint64_t)KL_MAX(c->limits_user_storage_bytes, 0),
            .signup_bytes =
                c->limits_user_storage_bytes < 0 ? SIGNUP_STORAGE_BYTES : (uint64_t)c->limits_user_storage_bytes,
            .anonymous_bytes = (uint64_t)c->limits_anonymous_storage_bytes},
        .signup = {.allow_signup = c->auth_allow_signup,
            .allow_anonymous = c->auth_allow_anonymous,
            .confirm_email = c->auth_confirm_email,
            .placements = c->auth_signup_placements.items,
            .n_placements = c->auth_signup_placements.count,
            .mail_token_minutes = (uint32_t)c->auth_mail_token_minutes,
            .smtp_url = c->mail_smtp_url,
            .smtp_user = c->mail_user,
            .smtp_password = c->mail_password,
            .smtp_ca_file = c->mail_ca_file,
            .mail_from = c->mail_from,
            .app_url = c->mail_app_url},
        .durable = {.max_append_bytes = (uint64_t)c->durable_streams_max_append_bytes,
            .max_stream_bytes = (uint64_t)c->durable_streams_max_stream_bytes,
            .max_user_bytes = (uint64_t)c->durable_streams_max_user_bytes,
            .max_user_streams = (uint32_t)c->durable_streams_max_user_streams,
            .max_user_readers = (uint32_t)c->durable_streams_max_user_readers,
            .default_ttl_s = (uint32_t)c->durable_streams_default_ttl_seconds,
            .long_poll_s = (uint32_t)c->durable_streams_long_poll_seconds},
        .sharding = {.group = (uint16_t)c->cluster_group_id,
            .enable = c->cluster_sharding,
            .auto_rebalance = c->cluster_auto_rebalance,
            .move_bytes_per_sec = (uint64_t)c->cluster_move_bytes_per_sec,
            .max_isolation_ms = c->cluster_max_isolation_seconds * 1000,
            .local_url = c->storage_local_url,
            .local_credentials = c->storage_local_credentials,
            .local_config = c->storage_local_config},
        .root_password = kl_slice_str(c->cluster_group_id == 0 ? c->auth_root_password : ""),
        .stream_max_rows = (uint32_t)c->stream_default_max_buffer,
        .stream_max_bytes = (size_t)c->stream_max_memory_bytes,
        .plan_cache_entries = (size_t)c->execution_sql_plan_cache_max_entries,
        .deleted_retention_hours = (uint32_t)c->retention_default_deleted_retention_hours,
        .listener = kl_live_listener(s->live),
        .server_info = kl_server_info_callbacks(s),
        .budget = s->budget,
    };
    KL_TRY(kl_engine_start(&o, &s->engine, err));
    s->temp_space = kl_temp_space_new(&(struct kl_temp_space_options){.dir = s->temp_dir,
        .store = s->store,
        .encrypts = s->user_keys != NULL,
        .user_bytes = (uint64_t)c->limits_user_temp_bytes,
        .min_user_bytes = (uint64_t)c->limits_max_result_bytes,
        .engine = s->engine});
    KL_TRY(kl_live_attach(s->live, s->engine, err));
    return kl_server_is_clustered(c) ? kl_server_join(s, err) : KL_OK;
}

/* ---- network ---- */

static char *join(const struct kl_config_list *list) {
    struct kl_buf b = {0};
    for (size_t i = 0; i < list->count; i++) {
        kl_buf_puts(&b, i ? ", " : "");
        kl_buf_puts(&b, list->items[i]);
    }
    kl_buf_putc(&b, '\0');
    return b.data;
}

static bool has_star(const struct kl_config_list *list) {
    for (size_t i = 0; i < list->count; i++) {
        if (strcmp(list->items[i], "*") == 0) {
            return true;
        }
    }
    return false;
}

/* Returns the CORS options. The joined lists that they point to are owned by `s`. */
static struct kl_net_cors cors_of(struct kl_server *s) {
    const struct kl_config *c = s->config;
    s->cors_methods = join(&c->security_cors_allowed_methods);
    s->cors_headers =
        has_star(&c->security_cors_allowed_headers) ? kl_xstrdup("*") : join(&c->security_cors_allowed_headers);
    s->cors_expose = join(&c->security_cors_expose_headers);
    return (struct kl_net_cors){
        .origins = c->security_cors_allowed_origins.items,
        .n_origins = c->security_cors_allowed_origins.count,
        .any_origin = has_star(&c->security_cors_allowed_origins),
        .credentials = c->security_cors_allow_credentials,
        .methods = s->cors_methods,
        .headers = s->cors_headers,
        .expose = s->cors_expose,
        .max_age_s = (uint32_t)c->security_cors_max_age,
    };
}

/* Returns the command that runs kalam in this container, which the caller frees. By default, the host name is the
 * container's id or the pod's name. */
static char *container_command(void) {
    char host[HOST_NAME_MAX + 1];
    KL_MUST(gethostname(host, sizeof host) == 0);
    if (getenv("KUBERNETES_SERVICE_HOST") != NULL) {
        return kl_xprintf("kubectl exec -it %s -- kalam", host);
    }
    return kl_xprintf("%s exec -it %s kalam", kl_path_exists("/run/.containerenv") ? "podman" : "docker", host);
}

/* Starts the network layer, without listening. */
static enum kl_rc start_net(struct kl_server *s, struct kl_err *err) {
    const struct kl_config *c = s->config;
    s->container_command = c->server_published_port != 0 ? container_command() : NULL;
    struct kl_net_options o = {
        .engine = s->engine,
        .live = s->live,
        .tokens = s->tokens,
        .oidc = s->oidc,
        .auto_provision = c->oauth_auto_provision,
        .store = s->store,
        .budget = s->budget,
        .listeners = kl_server_inherited(),
        .loops = c->server_workers ? (unsigned)c->server_workers : kl_cpu_count(),
        .backlog = (int)c->performance_backlog,
        .max_connections = kl_config_max_connections(c, kl_process_memory_limit()),
        .keepalive_s = (uint32_t)c->performance_keepalive_timeout,
        .write_timeout_s = (uint32_t)c->performance_write_timeout,
        .max_body_bytes = (size_t)c->rate_limit_request_body_limit_bytes,
        .max_result_bytes = (size_t)c->limits_max_result_bytes,
        .max_requests_per_ip_per_sec = (uint32_t)c->rate_limit_max_requests_per_ip_per_sec,
        .max_signups_per_ip_per_hour = (uint32_t)c->rate_limit_max_signups_per_ip_per_hour,
        .max_auth_per_ip_per_sec = (uint32_t)c->rate_limit_max_auth_requests_per_ip_per_sec,
        .max_backend_queries_per_sec = (uint32_t)c->rate_limit_max_backend_queries_per_sec,
        .max_queries_per_sec = (uint32_t)c->rate_limit_max_queries_per_sec,
        .ws_messages_per_sec = (uint32_t)c->rate_limit_max_messages_per_sec,
        .ws_max_message_bytes = (size_t)c->security_max_ws_message_size,
        .ws_auth_timeout_s = (uint32_t)c->websocket_auth_timeout_secs,
        .ws_client_timeout_s = (uint32_t)c->websocket_client_timeout_secs,
        .ws_heartbeat_s = (uint32_t)c->websocket_heartbeat_interval_secs,
        .tls_cert = c->server_tls_cert,
        .tls_key = c->server_tls_key,
        .require_tls = c->server_require_tls,
        .postgres = {.enabled = c->postgres_enabled,
            .require_tls = c->postgres_require_tls,
            .auth_timeout_s = (uint32_t)c->postgres_auth_timeout_secs,
            .max_connections_per_user = (uint32_t)c->postgres_max_connections_per_user,
            .statement_timeout_ms = c->execution_statement_timeout_ms,
            .max_params = (size_t)c->execution_max_parameters,
            .max_sql_bytes = (size_t)c->limits_max_sql_bytes,
            .temp_space = s->temp_space},
        .strict_ws_origin = c->security_strict_ws_origin_check,
        .cookie_secure = c->auth_cookie_secure,
        .allow_local_setup = c->auth_allow_local_setup,
        .allow_remote_setup = c->auth_allow_remote_setup,
        .connection_protection = c->rate_limit_enable_connection_protection,
        .container_command = s->container_command,
        .ui = c->server_ui,
        .ui_path = c->server_ui_path[0] ? c->server_ui_path : NULL,
        .metrics_public = c->metrics_public,
        .trusted_proxies = c->security_trusted_proxy_ranges.items,
        .n_trusted_proxies = c->security_trusted_proxy_ranges.count,
        .cors = cors_of(s),
        .supabase = {.enabled = c->supabase_enabled,
            .public_access = c->supabase_public_access,
            .public_channels = c->supabase_public_channels,
            .user_sql = c->supabase_user_sql,
            .self_deletion = c->supabase_self_deletion,
            .url = c->supabase_url,
            .publishable_key = kl_slice_str(c->supabase_publishable_key),
            .secret_key = kl_slice_str(c->supabase_secret_key),
            .schemas = c->supabase_schemas.items,
            .n_schemas = c->supabase_schemas.count,
            .redirect_urls = c->supabase_redirect_urls.items,
            .n_redirect_urls = c->supabase_redirect_urls.count,
            .max_rows = c->supabase_max_rows},
        .public_origin = c->server_public_origin[0] ? c->server_public_origin : NULL,
        .cluster_id = c->cluster_cluster_id,
        .cluster_secrets = {kl_slice_str(c->auth_jwt_secret), kl_slice_str(c->auth_jwt_previous_secret)},
        .leader_timeout_ms = c->cluster_replication_timeout_ms,
    };
    struct kl_net *net;
    KL_TRY(kl_net_start(&o, &net, err));
    __atomic_store_n(&s->net, net, __ATOMIC_RELEASE); /* background work reads it; see server_info.c */
    return KL_OK;
}

/* Reuses the existing local root token after a restart, because requests that carry it may be waiting in the inherited
 * sockets. Returns false if the token cannot be read. */
static bool reuse_root_token(struct kl_server *s) {
    struct kl_buf path = {0}, token = {0};
    struct kl_err err;
    enum kl_rc rc = kl_root_token_path(s->port, &path, false, &err);
    kl_buf_putc(&path, '\0');
    s->has_root_token = rc == KL_OK && kl_file_read(path.data, 64, &token, &err) == KL_OK && token.len == 64;
    if (s->has_root_token) {
        kl_net_set_root_token(s->net, kl_buf_view(&token));
    }
    kl_buf_deinit(&path);
    kl_buf_deinit(&token);
    return s->has_root_token;
}

/* Creates the local root token and its file. A failure only logs a warning, because the token is needed only for local
 * connections without a password. */
static void write_root_token(struct kl_server *s) {
    char token[65];
    struct kl_err err = {0};
    if (kl_root_token_write(s->port, token, &err) != KL_OK) {
        kl_log_warn("server", "cannot write the local root token: %s", err.msg);
        return;
    }
    s->has_root_token = true;
    kl_net_set_root_token(s->net, kl_slice_str(token));
}

enum kl_rc kl_server_listen(struct kl_server *s, const char *host, int port, struct kl_err *err) {
    KL_TRY(kl_net_listen(s->net, host, port, &port, err));
    s->host = host;
    s->port = port;
    if (!kl_server_inherited() || !reuse_root_token(s)) {
        write_root_token(s);
    }
    return KL_OK;
}

/* ---- startup ---- */

/* Starts all components in dependency order. After a failure, the caller frees those that were started. */
static enum kl_rc start(struct kl_server *s, struct kl_err *err) {
    const struct kl_config *c = s->config;
    KL_TRY(kl_server_open_log(c, err));
    for (size_t i = 0; i < c->warnings.count; i++) {
        kl_log_warn("config", "%s", c->warnings.items[i]);
    }
    kl_database_set_names(c->postgres_database_names.items, c->postgres_database_names.count);
    kl_database_set_test_patterns(c->postgres_test_databases.items, c->postgres_test_databases.count);
    KL_TRY(kl_server_check_peers(c, err));
    KL_TRY(kl_server_open_data_dir(s, err));
    KL_TRY(kl_server_check_storage(s, err)); /* a new store records its group, so this check comes first */
    KL_TRY(kl_server_open_for_writing(s, kl_server_is_clustered(c), err));
    KL_TRY(kl_server_locate_storage(s, true, err));
    KL_TRY(open_tokens(s, err));
    KL_TRY(start_oidc(s, err));
    s->trimmer = kl_memory_trimmer_new();
    create_budget(s);
    kl_memory_trimmer_watch(s->trimmer, s->budget);
    create_live(s);
    start_file_links(s);
    if (s->mode == KL_SERVER_PROGRAM && !kl_server_is_clustered(c)) {
        KL_TRY(kl_databases_new(s, &s->databases, err));
    }
    KL_TRY(start_engine(s, err));
    KL_TRY(start_net(s, err));
    if (s->mode == KL_SERVER_PROGRAM) { /* the jobs of tests and of embedded databases never run */
        kl_engine_run_schedules(s->engine);
    }
    if (s->mode == KL_SERVER_CHILD) {
        return kl_child_listen(s, err);
    }
    return s->mode == KL_SERVER_PROGRAM ? kl_server_listen(s, c->server_host, (int)c->server_port, err) : KL_OK;
}

static void init_server(struct kl_server *s, const struct kl_config *config, enum kl_server_mode mode) {
    *s = (struct kl_server){
        .mode = mode, .config = config, .host = config->server_host, .lock_fd = -1, .started_us = kl_clock_wall_us()};
    kl_snowflake_init(&s->ids, (unsigned)config->cluster_node_id);
    pthread_mutex_init(&s->cpu_lock, NULL);
    pthread_mutex_init(&s->reload_lock, NULL);
}

/* Starts an initialized server, and frees it after a failure. */
static enum kl_rc try_start(struct kl_server *s, bool *ret_may_repair, struct kl_err *err) {
    enum kl_rc rc = start(s, err);
    *ret_may_repair = rc != KL_OK && kl_server_may_repair(s);
    if (rc != KL_OK) {
        if (s->engine) {
            kl_engine_stop(s->engine);
        }
        kl_server_free(s);
    }
    return rc;
}

/* Downloads the store of an intact node, without opening the local one. */
static enum kl_rc repair_store(struct kl_server *s, struct kl_err *err) {
    KL_TRY(kl_server_open_data_dir(s, err));
    KL_TRY(kl_server_load_master_key(s, err));
    return kl_server_join(s, err);
}

enum kl_rc kl_server_start(
    struct kl_server *s, const struct kl_config *config, enum kl_server_mode mode, struct kl_err *err) {
    bool may_repair;
    init_server(s, config, mode);
    enum kl_rc rc = try_start(s, &may_repair, err);
    if (!may_repair) {
        return rc;
    }

    kl_log_error("cluster", "the store is corrupt, and must be repaired before the server starts: %s", err->msg);
    struct kl_err failure = {0};
    init_server(s, config, mode);
    enum kl_rc repair_rc = repair_store(s, &failure);
    kl_server_free(s);
    if (repair_rc != KL_OK) {
        kl_err_hint(err, "The repair has failed: %.120s. See docs/operating/troubleshooting.md.", failure.msg);
        return rc;
    }

    kl_err_clear(err);
    init_server(s, config, mode);
    return try_start(s, &may_repair, err);
}

/* ---- --check ---- */

static void print_problem(void *ctx, const char *problem) { printf("%s\n", problem); }

/* Fails if the directory contains no database. Otherwise, opening it would create an empty one that passes every
 * check. */
static enum kl_rc require_database(const struct kl_config *c, struct kl_err *err) {
    const char *dir = c->storage_data_path;
    char *path = kl_xprintf("%s/rocksdb/CURRENT", dir);
    bool exists = access(path, F_OK) == 0;
    int code = errno;
    free(path);
    if (!exists && !kl_server_has_had_store(c)) {
        return kl_fail(err, KL_E_NOT_FOUND,
            "there is no database in %s (%s); specify its location with --data or --config", dir, strerror(code));
    }
    return KL_OK;
}

/* Prints the digest of a cluster node's data, as system.digests shows it. Prints nothing for a standalone server. */
static enum kl_rc print_digest(struct kl_kv *store, struct kl_err *err) {
    struct kl_position at;
    struct kl_buf digest = {0};
    enum kl_rc rc = kl_commit_log_applied(store, &at, err);
    if (rc == KL_OK && (rc = kl_commit_digest(store, NULL, NULL, &digest, err)) == KL_OK) {
        printf("digest %.*s at log index %llu\n", KL_FMT(kl_buf_view(&digest)), (unsigned long long)at.index);
    }
    kl_buf_deinit(&digest);
    return kl_ignore_missing(rc);
}

/* Opens the data directory, and returns the options that a check needs. */
static enum kl_rc open_for_check(struct kl_server *s, struct kl_engine_options *ret, struct kl_err *err) {
    KL_TRY(require_database(s->config, err));
    KL_TRY(kl_server_open_data_dir(s, err));
    KL_TRY(kl_server_open_store(s, kl_server_is_clustered(s->config), err));
    KL_TRY(kl_server_locate_storage(s, false, err));
    *ret = (struct kl_engine_options){.store = s->store,
        .catalog = s->catalog,
        .temp_dir = s->temp_dir,
        .storage_dir = s->storage_dir,
        .cache_dir = s->cache_dir,
        .cache_dir_bytes = (uint64_t)s->config->storage_cache_bytes,
        .master_key = s->master_key,
        .user_keys = s->user_keys,
        .sharding = {.local_url = s->config->storage_local_url,
            .local_credentials = s->config->storage_local_credentials,
            .local_config = s->config->storage_local_config},
        .credentials_secret = s->config->storage_credentials_secret};
    return KL_OK;
}

/* Opens the data directory, checks it, and prints each problem and a summary. Returns KL_E_CORRUPT if there are
 * problems. */
static enum kl_rc check(struct kl_server *s, struct kl_err *err) {
    struct kl_check_report r = {.on_problem = print_problem};
    struct kl_engine_options o;
    KL_TRY(open_for_check(s, &o, err));
    KL_TRY(kl_engine_check(&o, &r, err));
    KL_TRY(print_digest(s->store, err));
    printf("%llu tables, %llu partitions, %llu rows, %llu files: ", (unsigned long long)r.tables,
        (unsigned long long)r.partitions, (unsigned long long)r.rows, (unsigned long long)r.files);
    if (r.problems == 0) {
        printf("no problems found\n");
        return KL_OK;
    }
    printf("%llu problem(s)\n", (unsigned long long)r.problems);
    if (!kl_server_is_clustered(s->config)) {
        return kl_fail(err, KL_E_CORRUPT, "the data directory %s is corrupt", s->config->storage_data_path);
    }

    /* The check does not replay the Raft log, because only the cluster knows which entries are committed. */
    kl_fail(err, KL_E_CORRUPT, "the data directory %s is corrupt or incomplete", s->config->storage_data_path);
    kl_err_hint(err, "After a crash, a node's files can be newer than its store. Start the node, let it catch up, "
                     "stop it, and check again.");
    return KL_E_CORRUPT;
}

enum kl_rc kl_server_check(const struct kl_config *config, struct kl_err *err) {
    struct kl_server s = {.config = config, .lock_fd = -1};
    pthread_mutex_init(&s.cpu_lock, NULL);
    pthread_mutex_init(&s.reload_lock, NULL);
    enum kl_rc rc = check(&s, err);
    kl_server_free(&s);
    return rc;
}

/* Locks the data directory, and accepts any loss without opening the store. The caller frees the server. */
static enum kl_rc accept_log_loss(struct kl_server *s, bool *ret_accepted, struct kl_err *err) {
    if (kl_server_is_clustered(s->config)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "--accept-log-loss requires the configuration of a single server");
    }
    KL_TRY(require_database(s->config, err));
    KL_TRY(kl_server_open_data_dir(s, err));
    kl_autofree char *store = kl_xprintf("%s/rocksdb", s->config->storage_data_path);
    uint64_t bytes;
    KL_TRY(kl_kv_measure_log_loss(store, &bytes, err));
    *ret_accepted = bytes > 0;
    if (bytes == 0) {
        puts("No loss was found in the write-ahead log. Nothing was changed.");
        return KL_OK;
    }

    /* An empty marker begins a new history. It must be durable before the store can open again. */
    kl_autofree char *marker = kl_xprintf("%s/" KL_COPY_MARKER_FILE, s->config->storage_data_path);
    KL_TRY(kl_file_write_atomic(marker, KL_S(""), 0600, err));
    kl_autofree char *lost = kl_xprintf("%s/" KL_LOST_COMMITS_FILE, s->config->storage_data_path);
    KL_TRY(kl_file_write_atomic(lost, KL_S(""), 0600, err));
    KL_TRY(kl_kv_accept_log_loss(store, err));
    printf("Accepted the loss of %llu bytes of the write-ahead log.\n"
           "Run kalamdb-server with --check, and then start the server as usual.\n",
        (unsigned long long)bytes);
    return KL_OK;
}

/* Returns true if a storage is outside the data directory, where unreferenced files may be another database's. */
static bool has_external_storage(const struct kl_engine_options *o) {
    kl_auto_cat *cat = kl_catalog_acquire(o->catalog);
    return kl_cat_n_storages(cat) > 1 || kl_slice_str(o->sharding.local_url).len > 0;
}

/* Deletes the files that the lost commits have written, because no cleanup or erasure has a record of them. If some
 * may remain, so does the file that makes the receipts of erasures report them. */
static void delete_orphans(const struct kl_config *config) {
    struct kl_server s = {.config = config, .lock_fd = -1};
    struct kl_check_report r = {.on_problem = print_problem};
    struct kl_engine_options o;
    struct kl_err err = {0};
    pthread_mutex_init(&s.cpu_lock, NULL);
    pthread_mutex_init(&s.reload_lock, NULL);
    bool has_failed = open_for_check(&s, &o, &err) != KL_OK || kl_check_delete_orphans(&o, &r, &err) != KL_OK;
    if (has_failed || r.problems > 0) {
        printf("Warning: the files of the lost commits were not deleted: %s\n"
               "Read \"A log that has lost its end\" in docs/operating/troubleshooting.md.\n",
            has_failed ? err.msg : "other files are missing");
    } else if (has_external_storage(&o)) {
        puts("Warning: files of the lost commits may remain in storages outside the data directory.\n"
             "Read \"A log that has lost its end\" in docs/operating/troubleshooting.md.");
    } else {
        kl_autofree char *lost = kl_xprintf("%s/" KL_LOST_COMMITS_FILE, config->storage_data_path);
        (void)remove(lost); /* a failure only causes a needless report */
    }
    kl_server_free(&s);
}

enum kl_rc kl_server_accept_log_loss(const struct kl_config *config, struct kl_err *err) {
    struct kl_server s = {.config = config, .lock_fd = -1};
    pthread_mutex_init(&s.cpu_lock, NULL);
    pthread_mutex_init(&s.reload_lock, NULL);
    bool accepted = false;
    enum kl_rc rc = accept_log_loss(&s, &accepted, err);
    kl_server_free(&s);
    if (rc == KL_OK && accepted) {
        delete_orphans(config);
    }
    return rc;
}

/* Prints the files that a recovered node lacks. They do not fail the recovery, because the node may have the only copy
 * of the other data, and because log entries that its store has not applied may delete the references. */
static void print_missing_files(const struct kl_config *config) {
    struct kl_server s = {.config = config, .lock_fd = -1};
    struct kl_check_report r = {.on_problem = print_problem};
    struct kl_engine_options o;
    struct kl_err err = {0};
    pthread_mutex_init(&s.cpu_lock, NULL);
    pthread_mutex_init(&s.reload_lock, NULL);
    if (open_for_check(&s, &o, &err) != KL_OK || kl_check_files_exist(&o, &r, &err) != KL_OK) {
        printf("Warning: could not check the archived and uploaded files: %s\n", err.msg);
    }
    if (r.problems > 0) {
        printf("Warning: %llu file(s) are missing, and queries that need them will fail.\n"
               "Before you start this server, read \"Missing files\" in docs/operating/cluster-recovery.md.\n",
            (unsigned long long)r.problems);
    }
    kl_server_free(&s);
}

enum kl_rc kl_server_recover(const struct kl_config *config, struct kl_err *err) {
    struct kl_server s = {.config = config, .lock_fd = -1};
    KL_TRY(require_database(config, err));
    pthread_mutex_init(&s.cpu_lock, NULL);
    pthread_mutex_init(&s.reload_lock, NULL);

    enum kl_rc rc = kl_server_open_data_dir(&s, err);
    if (rc == KL_OK) {
        rc = kl_server_load_master_key(&s, err);
    }
    if (rc == KL_OK) {
        rc = kl_server_recover_cluster(&s, err);
    }
    kl_server_free(&s);
    if (rc == KL_OK) {
        print_missing_files(config);
    }
    return rc;
}

/* Creates the store like that of a standalone server, so that this node founds the group and sends it to the others. */
static enum kl_rc prepare_rebuild(struct kl_server *s, const char *contact, struct kl_err *err) {
    KL_TRY(kl_server_check_rebuild(s->config, contact, err));
    KL_TRY(kl_server_open_data_dir(s, err));
    KL_TRY(kl_server_open_for_writing(s, false, err));
    KL_TRY(kl_sharding_prepare_rebuild(s->store, contact, err));
    printf("Node %d will rebuild group 0 from the other groups, which it finds through %s.\n"
           "The shards of group 0, all login sessions, its jobs and the topic messages of SHARED tables are lost.\n"
           "Start this server as usual, and the other servers of group 0 with empty data directories.\n",
        (int)s->config->cluster_node_id, contact);
    return KL_OK;
}

enum kl_rc kl_server_rebuild(const struct kl_config *config, const char *contact, struct kl_err *err) {
    struct kl_server s = {.config = config, .lock_fd = -1};
    pthread_mutex_init(&s.cpu_lock, NULL);
    pthread_mutex_init(&s.reload_lock, NULL);
    enum kl_rc rc = prepare_rebuild(&s, contact, err);
    kl_server_free(&s);
    return rc;
}

void kl_server_run(struct kl_server *s) { kl_net_run(s->net); }

void kl_server_stop(struct kl_server *s) {
    kl_server_transfer_leadership(s);
    kl_net_move(s->net);
    kl_oidc_stop(s->oidc);
    if (s->mode == KL_SERVER_CHILD) {
        kl_child_stop_listening();
    }
    kl_net_stop(s->net);
    kl_databases_stop(s->databases);
    kl_engine_stop(s->engine);
    kl_net_finish(s->net, FINISH_MS);
}

void kl_server_free(struct kl_server *s) {
    if (s->has_root_token) {
        kl_root_token_remove(s->port);
    }
    kl_live_stop(s->live);
    kl_net_free(s->net);
    kl_temp_space_free(s->temp_space);
    if (s->live) {
        kl_live_free(s->live);
    }
    kl_engine_free(s->engine);
    kl_databases_free(s->databases);
    kl_oidc_free(s->oidc);
    kl_tokens_free(s->tokens);
    if (s->catalog) {
        kl_catalog_close(s->catalog);
    }
    kl_user_keys_free(s->user_keys);
    kl_kv_close(s->store);
    kl_master_key_free(s->master_key);
    kl_memory_trimmer_free(s->trimmer);
    kl_budget_free(s->budget);
    if (s->lock_fd >= 0) {
        kl_file_unlock(s->lock_fd);
    }
    free(s->spill_dir);
    free(s->staging_dir);
    free(s->temp_dir);
    free(s->storage_dir);
    free(s->cache_dir);
    free(s->exports_dir);
    free(s->cors_methods);
    free(s->cors_headers);
    free(s->cors_expose);
    free(s->container_command);
    pthread_mutex_destroy(&s->cpu_lock);
    pthread_mutex_destroy(&s->reload_lock);
    kl_config_deinit(&s->reloaded);
    *s = (struct kl_server){.lock_fd = -1};
}
