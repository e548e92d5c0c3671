/* Starts a server several times in an empty directory. Measures the milliseconds until it responds to its first query,
 * and its memory at that point. With --idle-ms, also measures its memory and CPU usage while idle.
 *
 * The server chooses the port, which this program reads from the name of the root token file that the server writes
 * once it is listening. The time runs from before the fork until the last byte of the response. */
#include "http.h"
#include "options.h"
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <ftw.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#define START_TIMEOUT_MS 15000
#define STOP_TIMEOUT_MS 15000

struct config {
    const char *server, *config, *dir, *sql, *json;
    uint64_t runs, idle_ms;
};

struct run {
    char data[4096], runtime[4096], tokens[4200], log[4200];
    pid_t pid;
};

static struct config cfg = {.runs = 5, .sql = "SELECT 1"};
static pid_t running;

static void stop_running(void) {
    if (running > 0) {
        kill(running, SIGKILL);
    }
}

static int remove_one(const char *path, const struct stat *st, int flag, struct FTW *ftw) { return remove(path); }

/* Creates the directories for run `number`, and starts the server with its output redirected to a log file. */
static void start_server(struct run *r, unsigned number) {
    snprintf(r->data, sizeof(r->data), "%s/start%u", cfg.dir, number);
    snprintf(r->runtime, sizeof(r->runtime), "%s/start%u.run", cfg.dir, number);
    snprintf(r->tokens, sizeof(r->tokens), "%s/kalamdb", r->runtime);
    snprintf(r->log, sizeof(r->log), "%s/start%u.log", cfg.dir, number);
    if (mkdir(r->data, 0700) != 0 || mkdir(r->runtime, 0700) != 0) {
        kl_bench_die("%s: %s", r->data, strerror(errno));
    }
    r->pid = fork();
    if (r->pid < 0) {
        kl_bench_die("fork: %s", strerror(errno));
    }
    if (r->pid == 0) {
        int log = open(r->log, O_CREAT | O_WRONLY | O_TRUNC, 0600);
        dup2(log, 1);
        dup2(log, 2);
        setenv("XDG_RUNTIME_DIR", r->runtime, 1);
        execl(cfg.server, cfg.server, "--data", r->data, "--listen", "127.0.0.1:0", cfg.config ? "--config" : NULL,
            cfg.config, NULL);
        _exit(127);
    }
    running = r->pid;
}

/* Returns the port in the name of the token file in `dir`, or 0 if there is no such file yet. */
static int find_port(const char *dir) {
    DIR *d = opendir(dir);
    int port = 0;
    for (struct dirent *e; d != NULL && (e = readdir(d)) != NULL;) {
        char *end;
        long n = strtol(e->d_name, &end, 10);
        if (n > 0 && n < 65536 && strcmp(end, ".token") == 0) {
            port = (int)n;
        }
    }
    if (d != NULL) {
        closedir(d);
    }
    return port;
}

/* Polls for the token file and returns the server's port. Exits if the server exits or does not start in time. */
static int wait_for_port(const struct run *r, uint64_t start) {
    for (;;) {
        int port = find_port(r->tokens), status;
        if (port != 0) {
            return port;
        }
        if (waitpid(r->pid, &status, WNOHANG) == r->pid) {
            running = 0;
            kl_bench_die("the server exited during startup; see %s", r->log);
        }
        if (kl_bench_now_ns() - start > START_TIMEOUT_MS * 1000000ULL) {
            kl_bench_die("the server did not start; see %s", r->log);
        }
        struct timespec pause = {.tv_nsec = 200000};
        nanosleep(&pause, NULL);
    }
}

/* Stops the server with SIGTERM, adds the shutdown time to `stops`, and removes the run's directories. */
static void stop_server(struct run *r, struct kl_bench_samples *stops) {
    uint64_t start = kl_bench_now_ns();
    int status = 0;
    kill(r->pid, SIGTERM);
    while (waitpid(r->pid, &status, WNOHANG) != r->pid) {
        if (kl_bench_now_ns() - start > STOP_TIMEOUT_MS * 1000000ULL) {
            kl_bench_die("the server did not stop; see %s", r->log);
        }
        struct timespec pause = {.tv_nsec = 1000000};
        nanosleep(&pause, NULL);
    }
    running = 0;
    if (!WIFEXITED(status) || WEXITSTATUS(status) != 0) {
        kl_bench_die("the server exited with status %d; see %s", status, r->log);
    }
    kl_bench_samples_add(stops, kl_bench_now_ns() - start);
    nftw(r->data, remove_one, 16, FTW_DEPTH | FTW_PHYS);
    nftw(r->runtime, remove_one, 16, FTW_DEPTH | FTW_PHYS);
}

static void idle(struct kl_bench_results *out, pid_t pid) {
    usleep(500000);
    uint64_t cpu = kl_bench_cpu_ns(pid), start = kl_bench_now_ns();
    usleep((useconds_t)(cfg.idle_ms * 1000));
    double ns = (double)(kl_bench_now_ns() - start);
    kl_bench_result(out, "idle_cpu_percent", (double)(kl_bench_cpu_ns(pid) - cpu) * 100 / ns);
    kl_bench_result(out, "idle_rss_kib", (double)kl_bench_rss_bytes(pid) / 1024);
}

/* Starts, queries and stops the server --runs times, and reports the times and the memory usage. */
static void measure(struct kl_bench_results *out) {
    struct kl_bench_samples first = {0}, stops = {0};
    uint64_t rss = 0;
    for (unsigned i = 0; i < cfg.runs; i++) {
        struct run r;
        uint64_t start = kl_bench_now_ns();
        start_server(&r, i);
        int port = wait_for_port(&r, start);
        char path[4300];
        snprintf(path, sizeof(path), "%s/%d.token", r.tokens, port);
        char *token = kl_bench_read_line(path);
        free(kl_bench_sql(port, token, cfg.sql, NULL));
        kl_bench_samples_add(&first, kl_bench_now_ns() - start);
        free(token);
        rss = kl_bench_rss_bytes(r.pid);
        if (i + 1 == cfg.runs && cfg.idle_ms > 0) {
            idle(out, r.pid);
        }
        stop_server(&r, &stops);
    }
    kl_bench_samples_sort(&first);
    kl_bench_samples_sort(&stops);
    kl_bench_result(out, "first_answer_ms", kl_bench_samples_us(&first, 0.5) / 1000);
    kl_bench_result(out, "first_answer_max_ms", kl_bench_samples_us(&first, 1) / 1000);
    kl_bench_result(out, "stop_ms", kl_bench_samples_us(&stops, 0.5) / 1000);
    kl_bench_result(out, "started_rss_kib", (double)rss / 1024);
    kl_bench_result(out, "runs", (double)cfg.runs);
}

int main(int argc, char **argv) {
    static const struct kl_bench_option options[] = {KL_BENCH_TEXT("server", &cfg.server, .needed = true),
        KL_BENCH_TEXT("dir", &cfg.dir, .needed = true), KL_BENCH_TEXT("config", &cfg.config),
        KL_BENCH_NUMBER("runs", &cfg.runs, 1, 1000), KL_BENCH_NUMBER("idle-ms", &cfg.idle_ms, 0, 3600000),
        KL_BENCH_TEXT("sql", &cfg.sql), KL_BENCH_TEXT("json", &cfg.json), {0}};
    kl_bench_options(argc, argv, options);
    atexit(stop_running);
    struct kl_bench_results r = {0};
    measure(&r);
    kl_bench_report(&r, cfg.json);
    return 0;
}
