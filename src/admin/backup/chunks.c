/* The chunks of a backup's index in memory, which the writers and readers of files use. index.c stores them. */
#include "admin/backup/directory_internal.h"
#include "crypto/sha256.h"

#include <stdlib.h>
#include <string.h>
#include <xxhash.h>

uint32_t kl_backup__owner_hash(struct kl_slice owner) { return (uint32_t)XXH3_64bits(owner.ptr, owner.len); }

void kl_backup__chunk_digest(const struct kl_backup *b, struct kl_slice bytes, uint8_t ret[KL__SHA_BYTES]) {
    if (b->is_encrypted) {
        kl_sha256(bytes, ret);
    } else {
        memset(ret, 0, KL__SHA_BYTES);
        XXH64_canonicalFromHash((XXH64_canonical_t *)ret, XXH3_64bits(bytes.ptr, bytes.len));
    }
}

void kl_backup__selection_clear(struct kl_backup__index *x) {
    for (size_t i = 0; i < x->n_files; i++) {
        free(x->files[i].chunks);
        x->files[i] = (struct kl_backup__selection){.is_active = x->files[i].is_active};
    }
}

void kl_backup__index_free(struct kl_backup *b) {
    struct kl_backup__index *x = b->index;
    if (x != NULL) {
        kl_buf_deinit(&x->entries);
        kl_backup__selection_clear(x);
        free(x->files);
        free(x->pages);
        free(x->chunks);
        free(x);
        b->index = NULL;
    }
}

uint32_t kl_backup__chunk_begin(struct kl_backup *b, uint32_t file) {
    struct kl_backup__index *x = b->index;
    KL_GROW(x->chunks, x->cap_chunks, x->n_chunks + 1);
    x->chunks[x->n_chunks] = (struct kl_backup__chunk){.file = file};
    return (uint32_t)x->n_chunks++;
}

void kl_backup__chunk_add_owner(struct kl_backup *b, uint32_t chunk, struct kl_slice owner) {
    const uint64_t entry = (uint64_t)kl_backup__owner_hash(owner) << 32 | chunk;
    kl_buf_append(&b->index->entries, &entry, sizeof(entry));
}

void kl_backup__chunk_end(struct kl_backup *b, uint32_t chunk, struct kl_slice bytes) {
    b->index->chunks[chunk].bytes = (uint32_t)bytes.len;
    kl_backup__chunk_digest(b, bytes, b->index->chunks[chunk].digest);
}

const struct kl_backup__selection *kl_backup__selection_of(const struct kl_backup *b, uint32_t number) {
    const struct kl_backup__index *x = b->index;
    return x != NULL && number > 0 && number <= x->n_files && x->files[number - 1].is_active ? &x->files[number - 1]
                                                                                             : NULL;
}
