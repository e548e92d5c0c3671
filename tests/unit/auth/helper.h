/* Shared fixture of the auth tests: a store in a new temporary directory, and a fake clock that the test advances. */
#ifndef KL_TEST_AUTH_HELPER_H
#define KL_TEST_AUTH_HELPER_H

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>
#include <cmocka.h>

#include "auth/auth.h"

struct world {
    char path[512];
    struct kl_kv *store;
    struct kl_batch *batch;
    struct kl_arena arena;
    struct kl_err err;
    int64_t now_us;
};
static struct world world;

#define OK(expr)                                                                                                       \
    do {                                                                                                               \
        enum kl_rc rc_ = (expr);                                                                                       \
        if (rc_ != KL_OK) {                                                                                            \
            fail_msg("%s: %s: %s", #expr, kl_rc_name(rc_), world.err.msg);                                             \
        }                                                                                                              \
    } while (0)

/* Returns the fake wall clock time in microseconds. */
static inline int64_t fake_wall(void *ctx) { return ((struct world *)ctx)->now_us; }
/* Returns the fake monotonic time in nanoseconds. */
static inline int64_t fake_mono(void *ctx) { return ((struct world *)ctx)->now_us * 1000; }

/* Opens the store at world.path and creates the fixture's batch. */
static inline void world_open(void) {
    OK(kl_kv_open(&(struct kl_kv_options){.path = world.path}, &world.store, &world.err));
    world.batch = kl_batch_new(world.store);
}

/* Frees the fixture's batch and closes the store. The files stay on disk. */
static inline void world_close(void) {
    kl_batch_free(world.batch);
    kl_kv_close(world.store);
}

/* Commits the fixture's batch without syncing, and clears the batch. */
static inline void commit(void) {
    OK(kl_kv_commit(world.store, &world.batch, 1, false, &world.err));
    kl_batch_clear(world.batch);
}

/* Sets up a test: installs the fake clock and opens a store in a new temporary directory. Returns 0. */
static inline int world_setup(void **state) {
    static struct kl_clock_ops ops;
    (void)state;
    memset(&world, 0, sizeof(world));
    world.now_us = 1767225600000000; /* 2026-01-01 */
    ops = (struct kl_clock_ops){fake_wall, fake_mono, &world};
    kl_clock_set_ops(&ops);
    snprintf(world.path, sizeof(world.path), KL_TEST_TMP "/auth-%ld-XXXXXX", (long)getpid());
    assert_non_null(mkdtemp(world.path));
    kl_arena_init(&world.arena, 0);
    world_open();
    return 0;
}

/* Tears down a test: closes and deletes the store, and restores the real clock. Returns 0. */
static inline int world_teardown(void **state) {
    char command[600];
    (void)state;
    world_close();
    kl_arena_deinit(&world.arena);
    kl_clock_set_ops(NULL);
    snprintf(command, sizeof(command), "rm -rf '%s'", world.path);
    assert_int_equal(system(command), 0);
    return 0;
}

/* Commits the record of a password user with the given role, token epoch and deletion time (0 if not deleted). */
static inline void put_user(const char *id, enum kl_role role, uint32_t epoch, int64_t deleted_us) {
    struct kl_user u = {.id = kl_slice_str(id),
        .role = role,
        .auth_type = KL_AUTH_PASSWORD,
        .token_epoch = epoch,
        .deleted_us = deleted_us};
    kl_user_put(world.batch, &u);
    commit();
}

#define CASE(f) cmocka_unit_test_setup_teardown(f, world_setup, world_teardown)

#endif
