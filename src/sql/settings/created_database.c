/* The variables do not change while statements run, so they need no lock. */
#include "sql/settings/created_database.h"

static struct kl_database_manager *manager;
static bool is_child;

void kl_database_set_manager(struct kl_database_manager *m) { manager = m; }

struct kl_database_manager *kl_database_manager(void) {
    return manager;
}

void kl_database_each(kl_database_visit *visit, void *ctx) {
    if (manager != NULL) {
        manager->each(manager, visit, ctx);
    }
}

struct search {
    struct kl_slice name;
    uint32_t id;
};

static void compare_name(void *ctx, uint32_t id, struct kl_slice name, uint8_t flags) {
    struct search *search = ctx;
    if (kl_slice_eq(name, search->name)) {
        search->id = id;
    }
}

uint32_t kl_database_id(struct kl_slice name) {
    struct search search = {.name = name};
    kl_database_each(compare_name, &search);
    return search.id;
}

void kl_database_set_child(void) { is_child = true; }

enum kl_rc kl_database_require_main(const char *what, struct kl_err *err) {
    if (!is_child) {
        return KL_OK;
    }
    kl_fail(err, KL_E_UNSUPPORTED, "%s is not supported in a test database", what);
    kl_err_hint(err, "Run the statement in the main database, or test it on a separate server.");
    return KL_E_UNSUPPORTED;
}
