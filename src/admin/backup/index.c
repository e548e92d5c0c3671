/* Collects, writes and searches the index of a backup. See index.h. */
#include "admin/backup/index.h"
#include "admin/backup/directory_internal.h"

#include <stdlib.h>
#include <string.h>

#define ENTRIES_BYTES_MAX ((size_t)256 << 20)
#define PAGE_ENTRIES 4096
#define ENTRY_BYTES 8

enum record_kind { RECORD_CHUNK = 'c', RECORD_PAGE = 'p' };

static size_t digest_bytes(const struct kl_backup *b) { return b->is_encrypted ? KL__SHA_BYTES : sizeof(uint64_t); }

/* ---- writing ---- */

void kl_backup_index_begin(struct kl_backup *b) {
    b->index = kl_xcalloc(1, sizeof(*b->index));
    kl_buf_init(&b->index->entries, ENTRIES_BYTES_MAX);
}

enum kl_rc kl_backup_index_reserve(struct kl_backup *b, struct kl_backup_index_files *files, struct kl_err *err) {
    if (b->index == NULL) {
        return KL_OK;
    }
    KL_TRY(kl_backup_out_new(b, &files->pages, &(uint32_t){0}, err));
    return kl_backup_out_new(b, &files->root, &files->root_number, err);
}

static int compare_entries(const void *a, const void *b) {
    const uint64_t x = *(const uint64_t *)a, y = *(const uint64_t *)b;
    return (x > y) - (x < y);
}

/* Sorts the entries, and writes them as pages without duplicates. */
static enum kl_rc write_pages(struct kl_backup__index *x, struct kl_backup_out *out, struct kl_err *err) {
    uint64_t *entries = (void *)x->entries.data;
    const size_t n = x->entries.len / sizeof(*entries);
    if (n > 0) {
        qsort(entries, n, sizeof(*entries), compare_entries);
    }
    kl_auto_buf record = {0};
    for (size_t i = 0; i < n;) {
        struct kl_backup__page page = {.first_hash = (uint32_t)(entries[i] >> 32)};
        for (kl_buf_clear(&record); i < n && record.len < PAGE_ENTRIES * ENTRY_BYTES; i++) {
            if (i == 0 || entries[i] != entries[i - 1]) {
                kl_buf_le32(&record, (uint32_t)(entries[i] >> 32));
                kl_buf_le32(&record, (uint32_t)entries[i]);
            }
        }
        page.last_hash = (uint32_t)(entries[i - 1] >> 32);
        KL_TRY_ALLOC(!record.failed, err);
        KL_TRY(kl_backup__out_next_chunk(out, &page.chunk, err));
        KL_TRY(kl_backup_put(out, kl_buf_view(&record), err));
        KL_GROW(x->pages, x->cap_pages, x->n_pages + 1);
        x->pages[x->n_pages++] = page;
    }
    return KL_OK;
}

static enum kl_rc put_root_record(struct kl_backup_out *out, struct kl_buf *record, struct kl_err *err) {
    KL_TRY_ALLOC(!record->failed, err);
    KL_TRY(kl_backup_put(out, kl_buf_view(record), err));
    kl_buf_clear(record);
    return KL_OK;
}

/* Writes the records of all chunks and pages. */
static enum kl_rc write_root(struct kl_backup *b, struct kl_backup_out *out, struct kl_err *err) {
    struct kl_backup__index *x = b->index;
    kl_auto_buf record = {0};
    for (size_t i = 0; i < x->n_chunks; i++) {
        kl_buf_u8(&record, RECORD_CHUNK);
        kl_buf_le32(&record, x->chunks[i].file);
        kl_buf_le32(&record, x->chunks[i].bytes);
        kl_buf_append(&record, x->chunks[i].digest, digest_bytes(b));
        KL_TRY(put_root_record(out, &record, err));
    }
    for (size_t i = 0; i < x->n_pages; i++) {
        kl_buf_u8(&record, RECORD_PAGE);
        kl_buf_le32(&record, x->pages[i].chunk);
        kl_buf_le32(&record, x->pages[i].first_hash);
        kl_buf_le32(&record, x->pages[i].last_hash);
        KL_TRY(put_root_record(out, &record, err));
    }
    return KL_OK;
}

static enum kl_rc end_file(struct kl_backup_out **out, struct kl_err *err) {
    struct kl_backup_out *ending = *out;
    *out = NULL;
    return kl_backup_out_end(ending, err);
}

enum kl_rc kl_backup_index_end(struct kl_backup *b, struct kl_backup_index_files *files, struct kl_err *err) {
    struct kl_backup__index *x = b->index;
    if (x == NULL) {
        return KL_OK;
    }
    const bool is_complete = !x->entries.failed;
    KL_TRY(is_complete ? write_pages(x, files->pages, err) : KL_OK);
    KL_TRY(end_file(&files->pages, err));
    KL_TRY(is_complete ? write_root(b, files->root, err) : KL_OK);
    KL_TRY(end_file(&files->root, err));
    b->index_root = is_complete ? files->root_number : 0;
    kl_backup__index_free(b);
    return KL_OK;
}

/* ---- reading ---- */

static enum kl_rc fail_index(const struct kl_backup *b, struct kl_err *err) {
    return kl_fail(err, KL_E_CORRUPT, "the backup in %s is corrupt: its index cannot be read", b->path);
}

/* Adds a record of the root to b->index. `ends` has the end of each file's last chunk. Returns false if it is
 * invalid. */
static bool read_root_record(struct kl_backup *b, struct kl_slice record, uint64_t *ends) {
    struct kl_backup__index *x = b->index;
    struct kl_reader r;
    kl_reader_init(&r, record);
    const uint8_t kind = kl_read_u8(&r);
    if (kind == RECORD_PAGE) {
        struct kl_backup__page page = {.chunk = kl_read_le32(&r)};
        page.first_hash = kl_read_le32(&r);
        page.last_hash = kl_read_le32(&r);
        const bool is_ordered = x->n_pages == 0 || page.chunk > x->pages[x->n_pages - 1].chunk;
        KL_GROW(x->pages, x->cap_pages, x->n_pages + 1);
        x->pages[x->n_pages++] = page;
        return !r.failed && is_ordered && page.chunk < x->n_chunks && x->chunks[page.chunk].file == b->index_root - 1;
    }

    struct kl_backup__chunk chunk = {.file = kl_read_le32(&r)};
    chunk.bytes = kl_read_le32(&r);
    const struct kl_slice digest = kl_read_bytes(&r, digest_bytes(b));
    if (r.failed || kind != RECORD_CHUNK || chunk.file == 0 || chunk.file > x->n_files ||
        chunk.bytes > KL_BACKUP__CHUNK_MAX) {
        return false;
    }
    memcpy(chunk.digest, digest.ptr, digest.len);
    chunk.offset = ends[chunk.file - 1];
    ends[chunk.file - 1] += chunk.bytes;
    KL_GROW(x->chunks, x->cap_chunks, x->n_chunks + 1);
    x->chunks[x->n_chunks++] = chunk;
    return true;
}

/* Reads the root into a new b->index, in which no chunk is selected. */
static enum kl_rc read_root(struct kl_backup *b, struct kl_err *err) {
    kl_backup__index_free(b);
    struct kl_backup__index *x = b->index = kl_xcalloc(1, sizeof(*x));
    x->n_files = b->n_files;
    x->files = kl_xcalloc(x->n_files + 1, sizeof(*x->files));
    kl_autofree uint64_t *ends = kl_xcalloc(x->n_files + 1, sizeof(*ends));

    struct kl_backup_in *in;
    struct kl_slice record;
    enum kl_rc rc = KL_OK;
    KL_TRY(kl_backup_in_new(b, b->index_root, &in, err));
    while (rc == KL_OK && (rc = kl_backup_next(in, &record, err)) == KL_OK) {
        rc = read_root_record(b, record, ends) ? KL_OK : fail_index(b, err);
    }
    kl_backup_in_free(in);
    if (rc != KL_E_END) {
        return rc;
    }

    for (size_t i = 0; i < x->n_files; i++) {
        x->files[i].is_active = ends[i] > 0;
        if (ends[i] > 0 && ends[i] != b->files[i].bytes) {
            return fail_index(b, err);
        }
    }
    return KL_OK;
}

/* Selects a chunk. The chunks of a file must be passed in ascending order. */
static void select_chunk(struct kl_backup__index *x, size_t number) {
    const struct kl_backup__chunk *chunk = &x->chunks[number];
    struct kl_backup__selection *file = &x->files[chunk->file - 1];
    KL_GROW(file->chunks, file->cap, file->n + 1);
    file->chunks[file->n++] = *chunk;
}

/* Reads the selected pages, and sets the flag in `is_found` of each chunk that has one of the two hashes. */
static enum kl_rc search_pages(struct kl_backup *b, const uint32_t hashes[2], bool *is_found, struct kl_err *err) {
    struct kl_backup_in *in;
    struct kl_slice page;
    enum kl_rc rc = KL_OK;
    KL_TRY(kl_backup_in_new(b, b->index_root - 1, &in, err));
    while (rc == KL_OK && (rc = kl_backup_next(in, &page, err)) == KL_OK) {
        struct kl_reader r;
        for (kl_reader_init(&r, page); rc == KL_OK && r.ptr != r.end;) {
            const uint32_t hash = kl_read_le32(&r), chunk = kl_read_le32(&r);
            if (r.failed || chunk >= b->index->n_chunks) {
                rc = fail_index(b, err);
            } else {
                is_found[chunk] |= hash == hashes[0] || hash == hashes[1];
            }
        }
    }
    kl_backup_in_free(in);
    return rc == KL_E_END ? KL_OK : rc;
}

static bool covers(const struct kl_backup__page *page, uint32_t hash) {
    return page->first_hash <= hash && hash <= page->last_hash;
}

/* Reads the root and the pages that may have the owner, or all pages, and selects the chunks. */
static enum kl_rc select_owner(struct kl_backup *b, struct kl_slice owner, bool reads_all_pages, struct kl_err *err) {
    const uint32_t hashes[2] = {kl_backup__owner_hash(owner), kl_backup__owner_hash(KL_BACKUP_OWNER_ALL)};
    KL_TRY(read_root(b, err));
    struct kl_backup__index *x = b->index;
    for (const struct kl_backup__page *page = x->pages; page < x->pages + x->n_pages; page++) {
        if (reads_all_pages || covers(page, hashes[0]) || covers(page, hashes[1])) {
            select_chunk(x, page->chunk);
        }
    }
    kl_autofree bool *is_found = kl_xcalloc(x->n_chunks + 1, sizeof(*is_found));
    KL_TRY(search_pages(b, hashes, is_found, err));

    kl_backup__selection_clear(x);
    for (size_t i = 0; i < x->n_chunks; i++) {
        if (is_found[i]) {
            select_chunk(x, i);
        }
    }
    return KL_OK;
}

enum kl_rc kl_backup_select(struct kl_backup *b, struct kl_slice owner, struct kl_err *err) {
    return b->index_root != 0 ? select_owner(b, owner, false, err) : KL_OK;
}

enum kl_rc kl_backup_index_verify(struct kl_backup *b, struct kl_err *err) {
    const enum kl_rc rc = b->index_root != 0 ? select_owner(b, KL_BACKUP_OWNER_ALL, true, err) : KL_OK;
    kl_backup__index_free(b);
    return rc;
}

bool kl_backup_is_selective(const struct kl_backup *b, uint32_t number) {
    return kl_backup__selection_of(b, number) != NULL;
}

void kl_backup_select_file(struct kl_backup *b, uint32_t number) {
    if (kl_backup_is_selective(b, number)) {
        b->index->files[number - 1].is_active = false;
    }
}
