/* Baseline for durable writes: the latency of the disk alone. It appends as many bytes as KalamDB logs for one event to
 * a file and syncs it, at the same pace as kl_live_bench. */
#include "options.h"
#include "pace.h"
#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <unistd.h>

#define RECORD 240

static bool write_record(uint64_t i);
static struct kl_bench_pace pace = {.events = 3000, .send = write_record};
static int fd;

static bool write_record(uint64_t i) {
    static const char record[RECORD] = "x";
    if (write(fd, record, sizeof(record)) != sizeof(record) || fdatasync(fd) != 0) {
        kl_bench_die("cannot write: %s", strerror(errno));
    }
    kl_bench_pace_on_event(&pace, i);
    kl_bench_pace_on_response(&pace, i);
    return true;
}

int main(int argc, char **argv) {
    const char *path = NULL, *json = NULL;
    struct kl_bench_loop loop;
    struct kl_bench_results r = {0};
    const struct kl_bench_option options[] = {
        KL_BENCH_TEXT("file", &path, .needed = true), KL_BENCH_PACE(&pace), KL_BENCH_TEXT("json", &json), {0}};
    kl_bench_options(argc, argv, options);
    fd = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (fd < 0) {
        kl_bench_die("%s: %s", path, strerror(errno));
    }
    kl_bench_loop_init(&loop, 1);
    kl_bench_pace_run(&pace, &loop);
    kl_bench_pace_report(&pace, &r);
    kl_bench_report(&r, json);
    close(fd);
    unlink(path);
    return 0;
}
