/* Callbacks that supply the system tables with information from outside the engine: settings, process and network
 * metrics, the log, and details of this node. Any thread may call them. */
#include "base/log_queue.h"
#include "server/log_file.h"
#include "server/server.h"

#include <stdio.h>
#include <stdlib.h>
#include <sys/utsname.h>

typedef enum kl_rc visit_setting(void *vctx, const struct kl_setting *s);
typedef enum kl_rc visit_stat(void *vctx, const char *name, const char *value);

/* Stores the first part of `key` in `out`, such as "server" for "server.port", or "general" if the key has no dot. */
static void category_of(const char *key, struct kl_buf *out) {
    const char *dot = strchr(key, '.');
    kl_buf_clear(out);
    kl_buf_append(out, key, dot ? (size_t)(dot - key) : 0);
    kl_buf_puts(out, dot ? "" : "general");
    kl_buf_putc(out, '\0');
}

/* Calls `visit` for each setting with its current and default values, including the keys of identity providers. */
static enum kl_rc settings(void *ctx, visit_setting *visit, void *vctx) {
    struct kl_server *s = ctx;
    struct kl_config defaults = {0};
    struct kl_buf value = {0}, default_value = {0}, category = {0};
    struct kl_err err = {0};
    size_t n;
    const struct kl_config_key *keys = kl_config_keys(&n);
    enum kl_rc rc = kl_config_load(&(struct kl_config_source){0}, &defaults, &err);
    for (size_t i = 0; i < n && rc == KL_OK; i++) {
        kl_buf_clear(&value);
        kl_buf_clear(&default_value);
        kl_server_show_setting(s, &keys[i], &value);
        kl_config_show(&defaults, &keys[i], &default_value);
        kl_buf_putc(&value, '\0');
        kl_buf_putc(&default_value, '\0');
        category_of(keys[i].key, &category);
        rc = visit(vctx, &(struct kl_setting){.name = keys[i].key,
                             .value = value.data,
                             .default_value = default_value.data,
                             .description = keys[i].doc,
                             .category = category.data,
                             .variable = keys[i].env});
    }
    char name[KL_CONFIG_KEY_MAX];
    struct kl_config_key key;
    for (size_t i = 0; rc == KL_OK && kl_config_provider_key(s->config, i, name, &key); i++) {
        kl_buf_clear(&value);
        kl_config_show(s->config, &key, &value);
        kl_buf_putc(&value, '\0');
        rc = visit(vctx, &(struct kl_setting){.name = name,
                             .value = value.data,
                             .default_value = key.def,
                             .description = key.doc,
                             .category = "oauth",
                             .variable = key.env});
    }
    kl_buf_deinit(&value);
    kl_buf_deinit(&default_value);
    kl_buf_deinit(&category);
    kl_config_deinit(&defaults);
    return rc;
}

struct metric {
    const char *name;
    uint64_t value;
};

static enum kl_rc visit_metrics(const struct metric *f, size_t n, visit_stat *visit, void *vctx) {
    for (size_t i = 0; i < n; i++) {
        char text[24];
        snprintf(text, sizeof text, "%llu", (unsigned long long)f[i].value);
        KL_TRY(visit(vctx, f[i].name, text));
    }
    return KL_OK;
}

/* ---- uptime and CPU usage ---- */

static int64_t uptime_s(const struct kl_server *s) {
    return KL_MAX(kl_clock_wall_us() - s->started_us, (int64_t)0) / 1000000;
}

/* Returns the CPU usage of the process during the most recent sampling interval, which is at least one second after the
 * first sample. The unit is percent of one core, so four busy cores give 400. */
static double cpu_percent(struct kl_server *s) {
    int64_t now = kl_clock_mono_ns() / 1000, used = kl_process_cpu_us();
    pthread_mutex_lock(&s->cpu_lock);
    if (s->cpu_at_us == 0 || now - s->cpu_at_us >= 1000000) {
        int64_t elapsed_us =
            s->cpu_at_us != 0 ? now - s->cpu_at_us : KL_MAX(kl_clock_wall_us() - s->started_us, (int64_t)1);
        s->cpu_percent = 100.0 * (double)(used - s->cpu_used_us) / (double)elapsed_us;
        s->cpu_at_us = now;
        s->cpu_used_us = used;
    }
    double percent = s->cpu_percent;
    pthread_mutex_unlock(&s->cpu_lock);
    return percent;
}

/* ---- metrics ---- */

/* Returns the network layer, or NULL if it has not started yet. Background work can request metrics that early. */
static struct kl_net *running_net(const struct kl_server *s) { return __atomic_load_n(&s->net, __ATOMIC_ACQUIRE); }

void kl_server_address(const struct kl_server *s, char *out, size_t size) {
    const struct kl_config *c = s->config;
    const char *configured = c->cluster_api_addr[0] ? c->cluster_api_addr : c->server_public_origin;
    if (configured[0]) {
        snprintf(out, size, "%s", configured);
    } else {
        snprintf(out, size, strchr(s->host, ':') ? "%s://[%s]:%d" : "%s://%s:%d",
            c->server_require_tls ? "https" : "http", s->host, s->port != 0 ? s->port : (int)c->server_port);
    }
    kl_server_replace_wildcard(c, out, size);
}

/* Calls `visit` for each metric whose value is a string or a fraction. */
static enum kl_rc visit_text_metrics(struct kl_server *s, visit_stat *visit, void *vctx) {
    char human[64], cpu[32], address[320];
    kl_duration_text(uptime_s(s), human, sizeof human);
    snprintf(cpu, sizeof cpu, "%.1f", cpu_percent(s));
    kl_server_address(s, address, sizeof address);
    const struct {
        const char *name, *value;
    } all[] = {
        {"server_uptime_human", human},
        {"server_build_date", kl_net_build_date()},
        {"cpu_usage_percent", cpu},
        {"memory_usage_source", "rss"},
        {"cluster_id", kl_server_is_clustered(s->config) ? s->config->cluster_cluster_id : "standalone"},
        {"cluster_api_addr", address},
    };
    for (size_t i = 0; i < sizeof all / sizeof all[0]; i++) {
        KL_TRY(visit(vctx, all[i].name, all[i].value));
    }
    return KL_OK;
}

/* Calls `visit` for each process metric: uptime, memory, threads and open files. */
static enum kl_rc visit_process_metrics(struct kl_server *s, visit_stat *visit, void *vctx) {
    struct kl_process_stats p;
    struct kl_process_files files;
    kl_process_stats(&p);
    kl_process_files(&files);
    const struct metric all[] = {
        {"server_uptime_seconds", (uint64_t)uptime_s(s)},
        {"node_id", (uint64_t)s->config->cluster_node_id},
        {"cpu_logical_cores", kl_cpu_count()},
        {"memory_usage_mb", p.rss_bytes >> 20},
        {"memory_usage_bytes", p.rss_bytes},
        {"memory_rss_mb", p.rss_bytes >> 20},
        {"memory_rss_bytes", p.rss_bytes},
        {"memory_virtual_mb", p.virtual_bytes >> 20},
        {"memory_virtual_bytes", p.virtual_bytes},
        {"system_total_memory_mb", p.machine_bytes >> 20},
        {"system_used_memory_mb", p.machine_used_bytes >> 20},
        {"thread_count", p.threads},
        {"open_files_total", p.files},
        {"open_files_regular", files.regular},
        {"open_files_directories", files.directories},
        {"open_files_unix", files.unix_sockets},
        {"open_files_ipv4", files.ipv4_sockets},
        {"open_files_ipv6", files.ipv6_sockets},
        {"open_files_other", files.others},
    };
    return visit_metrics(all, sizeof all / sizeof all[0], visit, vctx);
}

/* Calls `visit` for each metric of connections, HTTP requests and live queries. */
static enum kl_rc visit_network_metrics(struct kl_server *s, visit_stat *visit, void *vctx) {
    const struct kl_config *c = s->config;
    struct kl_live_stats live = {0};
    struct kl_net_stats net = {0};
    uint64_t loops = c->server_workers ? (uint64_t)c->server_workers : kl_cpu_count();
    kl_live_stats(s->live, &live);
    struct kl_net *n = running_net(s);
    if (n) {
        kl_net_stats(n, &net);
    }
    const struct metric all[] = {
        {"server_workers_configured", (uint64_t)c->server_workers},
        {"server_workers_effective", loops},
        {"max_connections", kl_config_max_connections(c, kl_process_memory_limit())},
        {"max_connections_configured", (uint64_t)c->performance_max_connections},
        {"connection_backlog", (uint64_t)c->performance_backlog},
        {"active_connections", net.connections},
        {"active_connections_peak", net.connections_peak},
        {"websocket_sessions", net.websockets},
        {"websocket_sessions_peak", net.websockets_peak},
        {"http_requests_total", net.requests},
        {"http_4xx_total", net.responses[3]},
        {"http_5xx_total", net.responses[4]},
        {"overloads_total", net.overloads},
        {"active_subscriptions", live.subscriptions},
        {"active_subscriptions_peak", live.subscriptions_peak},
        {"total_live_queries", live.subscriptions},
        {"live_clients", live.clients},
        {"live_messages_delivered", live.delivered},
        {"live_catch_ups", live.dropped_to_catch_up},
        {"live_resyncs", live.resyncs},
        {"live_runs", live.runs},
        {"live_stalled_clients", live.stalled_clients},
        {"live_results_over_budget", live.over_budget},
    };
    return visit_metrics(all, sizeof all / sizeof all[0], visit, vctx);
}

static enum kl_rc stats(void *ctx, visit_stat *visit, void *vctx) {
    KL_TRY(visit_text_metrics(ctx, visit, vctx));
    KL_TRY(visit_process_metrics(ctx, visit, vctx));
    return visit_network_metrics(ctx, visit, vctx);
}

static void durations(void *ctx, struct kl_histogram_sum *ret_requests, struct kl_histogram_sum *ret_events) {
    struct kl_server *s = ctx;
    struct kl_live_stats live;
    struct kl_net_stats net = {0};
    struct kl_net *n = running_net(s);
    kl_live_stats(s->live, &live);
    if (n) {
        kl_net_stats(n, &net);
    }
    *ret_requests = net.duration_ns;
    *ret_events = live.event_ns;
}

/* ---- this node ---- */

/* Fills *ret with this node's uptime, resource usage, address and operating system. */
static void get_node_info(void *ctx, struct kl_engine_node *ret) {
    struct kl_server *s = ctx;
    struct kl_process_stats p;
    struct kl_net_stats net = {0};
    struct utsname name;
    if (running_net(s) != NULL) {
        kl_net_stats(running_net(s), &net);
    }
    *ret = (struct kl_engine_node){.uptime_s = uptime_s(s), .started_us = s->started_us, .cpu_percent = cpu_percent(s)};
    kl_process_stats(&p);
    ret->memory_bytes = p.rss_bytes;
    ret->total_memory_bytes = p.machine_bytes;
    ret->websockets = net.websockets;
    kl_duration_text(ret->uptime_s, ret->uptime, sizeof ret->uptime);
    kl_server_address(s, ret->api_addr, sizeof ret->api_addr);
    if (uname(&name) == 0) {
        snprintf(ret->hostname, sizeof ret->hostname, "%s", name.nodename);
        snprintf(ret->os, sizeof ret->os, "%s", name.sysname);
        snprintf(ret->arch, sizeof ret->arch, "%s", name.machine);
    }
}

static enum kl_rc logs(void *ctx, kl_log_file_visit *visit, void *vctx, struct kl_err *err) {
    kl_autofree char *path = kl_server_log_path(ctx);
    if (path == NULL) {
        return kl_log_memory_read(visit, vctx);
    }
    kl_log_flush();
    return kl_log_file_read(path, visit, vctx, err);
}

struct kl_server_info kl_server_info_callbacks(struct kl_server *s) {
    return (struct kl_server_info){.ctx = s,
        .node_id = (uint32_t)s->config->cluster_node_id,
        .cluster_id = s->config->cluster_cluster_id,
        .settings = settings,
        .stats = stats,
        .durations = durations,
        .logs = logs,
        .node = get_node_info};
}
