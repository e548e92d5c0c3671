/* Fuzzes the decoder of replicated log entries. Each accepted operation must be added to a write batch. */
#include "commit/commit.h"

#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static struct kl_kv *store;
static char path[] = "/tmp/kl_fuzz_log_XXXXXX";

static void finish(void) {
    char command[100];
    kl_kv_close(store);
    snprintf(command, sizeof(command), "rm -rf '%s'", path);
    KL_ASSERT(system(command) == 0);
}

static void start(void) {
    struct kl_err err;
    KL_ASSERT(mkdtemp(path));
    KL_ASSERT(kl_kv_open(&(struct kl_kv_options){.path = path}, &store, &err) == KL_OK);
    atexit(finish);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    struct kl_entry e;
    struct kl_op op;
    struct kl_err err;
    if (!store) {
        start();
    }
    struct kl_batch *batch = kl_batch_new(store);
    enum kl_rc rc = kl_entry_open(kl_slice(data, size), &e, &err);
    while (rc == KL_OK && (rc = kl_entry_section(&e, &err)) == KL_OK) {
        size_t ops = kl_batch_count(batch), n = 0, ranges = 0;
        while ((rc = kl_entry_op(&e, &op, &err)) == KL_OK && (rc = kl_entry_apply(&e, &op, batch, &err)) == KL_OK) {
            n++;
            /* Count range deletions, because a write batch omits those whose range is empty. */
            ranges += op.kind == KL_OP_RANGE;
        }
        KL_ASSERT(kl_batch_count(batch) <= ops + n && kl_batch_count(batch) >= ops + n - ranges);
        rc = rc == KL_E_END ? KL_OK : rc;
    }
    KL_ASSERT(rc == KL_E_END || rc == KL_E_CORRUPT || rc == KL_E_UNSUPPORTED);
    kl_batch_free(batch);
    return 0;
}
