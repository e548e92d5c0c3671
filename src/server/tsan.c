/* Suppresses ThreadSanitizer's reports about file descriptors. This file is linked only into ThreadSanitizer builds.
 *
 * libuv closes its descriptors without calling libc, so the sanitizer misses the close. When the number is reused, it
 * reports a race between two threads on the old descriptor. Races on memory are still reported. The hook and the
 * functions that it calls are defined in compiler-rt's tsan_report.cpp and tsan_debugging.cpp. */
#include <stdbool.h>
#include <string.h>

int __tsan_get_report_data(void *report, const char **description, int *count, int *stack_count, int *mop_count,
    int *loc_count, int *mutex_count, int *thread_count, int *unique_tid_count, void **sleep_trace,
    unsigned long trace_size);
int __tsan_get_report_loc(void *report, unsigned long i, const char **type, void **addr, unsigned long *start,
    unsigned long *size, int *tid, int *fd, int *suppressable, void **trace, unsigned long trace_size);

/* Overrides __tsan::OnReport(const ReportDesc *, bool). Returns true to suppress the report. */
bool on_report(void *report, bool suppressed) __asm__("_ZN6__tsan8OnReportEPKNS_10ReportDescEb");

bool on_report(void *report, bool suppressed) {
    const char *text, *type = "";
    void *addr, *trace[1];
    unsigned long start, size;
    int n, n_locs = 0, tid, fd, suppressable;
    __tsan_get_report_data(report, &text, &n, &n, &n, &n_locs, &n, &n, &n, trace, 1);
    if (n_locs > 0) { /* ThreadSanitizer reports about locks have no memory location */
        __tsan_get_report_loc(report, 0, &type, &addr, &start, &size, &tid, &fd, &suppressable, trace, 1);
    }
    return suppressed || strcmp(type, "fd") == 0;
}
