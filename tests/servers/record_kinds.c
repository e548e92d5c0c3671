/* record-kinds STORE [MASTER_KEY]: prints the kinds of records in a store that is not in use, one on each line. A
 * record of the meta column family has its number in commit/kinds.def, and one of the dead column family has its pseudo
 * table id in catalog/catalog.h. A key of the due list also prints "due" and its task (storage/writer/due/due.h). */
#include "catalog/catalog.h"
#include "commit/commit.h"
#include "crypto/master_key.h"

#include <stdio.h>

#define DUE_TASK_OFFSET 11

static enum kl_rc print_kinds(struct kl_kv *store, enum kl_cf cf, struct kl_err *err) {
    struct kl_iter *it = kl_iter_new(store, &(struct kl_iter_options){.cf = cf});
    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        const struct kl_slice key = kl_iter_key(it);
        uint32_t kind = (uint8_t)key.ptr[0];
        if (cf == KL_CF_META || (kl_key_parse(key, &(struct kl_scope){0}, &kind, &(struct kl_slice){0}) == KL_OK &&
                                    kind >= KL_IDEMPOTENCY_ID)) {
            printf("%u\n", kind);
        }
        if (cf == KL_CF_META && kind == KL_META_DUE) {
            printf("due %u\n", (uint8_t)key.ptr[DUE_TASK_OFFSET]);
        }
    }
    return kl_iter_end(it, KL_OK, err);
}

static enum kl_rc run(const char *path, const char *key, struct kl_err *err) {
    struct kl_master_key *master = NULL;
    struct kl_kv *store;
    if (key != NULL) {
        KL_TRY(kl_master_key_new(&(struct kl_master_key_options){.current = key, .previous = ""}, &master, err));
    }
    KL_TRY(kl_kv_open(&(struct kl_kv_options){.path = path, .master_key = master}, &store, err));
    KL_TRY(print_kinds(store, KL_CF_META, err));
    KL_TRY(print_kinds(store, KL_CF_DEAD, err));
    kl_kv_close(store);
    kl_master_key_free(master);
    return KL_OK;
}

int main(int argc, char **argv) {
    struct kl_err err = {0};
    KL_ASSERT(argc == 2 || argc == 3);
    if (run(argv[1], argv[2], &err) != KL_OK) {
        fprintf(stderr, "record-kinds: %s\n", err.msg);
        return 1;
    }
    return 0;
}
