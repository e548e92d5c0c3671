/* Files of requests and downloads. What a file is and how it comes in: file/file.h. All of it blocks: for threads of
 * the query pool, and for jobs. */
#ifndef KL_ENGINE_FILES_FILES_H
#define KL_ENGINE_FILES_FILES_H

#include "engine/shard/shard.h"

/* ---- one statement with files (upload.c) ---- */
struct kl_file_part {
    struct kl_slice key;       /* FILE("key") */
    struct kl_staged *content; /* at its end */
};
struct kl_upload {
    /* in; all of it stays until kl_engine_upload_end */
    const struct kl_session *session;
    struct kl_slice sql;
    const struct kl_val *params;
    size_t n_params;
    const struct kl_file_part *parts;
    size_t n_parts;
    struct kl_arena *arena;
    const _Atomic bool *cancelled;
    /* out */
    struct kl_slice text; /* the statement, with references where files were named */
    /* the engine's own */
    struct kl_scope scope;
    uint32_t table;
    struct kl_slice user;  /* for whom the files count; empty: for nobody */
    struct kl_file *files; /* NULL: none has been promised a place */
    bool *known;           /* of each: the partition has its content already */
    size_t n_files;
    int64_t begun_ns;
};
/* Puts the files into the storage of the table that the statement writes to. They are there for good once a row names
 * them. */
enum kl_rc kl_engine_upload(struct kl_engine *e, struct kl_upload *x, struct kl_err *err);
/* After the statement, and after a failure of the above: removes the files that no row names. */
void kl_engine_upload_end(struct kl_engine *e, struct kl_upload *x);

/* ---- reading one (download.c) ---- */
struct kl_file_address {
    const struct kl_session *session;
    struct kl_slice ns, table, sub, name; /* name: the stored one, or the bare id */
    struct kl_slice user;                 /* whose file; empty: the session's. Not for SHARED tables */
    /* A link in place of all that but `name` and `user`, who has made it. */
    struct kl_slice signature; /* empty: none */
    int64_t expires_s;
};
struct kl__open_storage;
struct kl_open_file {
    struct kl_file about;
    struct kl__open_storage *storage;
    struct XXH3_state_s *digest; /* of what was read from the front on */
    uint64_t checked;            /* bytes of it */
};
/* ret->about lives in the arena. KL_E_FILE_NOT_FOUND: none such, or no row names it. KL_E_NOT_FOUND: no such table. */
enum kl_rc kl_engine_file_open(struct kl_engine *e, const struct kl_file_address *a, struct kl_arena *arena,
    struct kl_open_file *ret, struct kl_err *err);
/* Appends. Fewer bytes than asked for are an error; so is the last piece, when all were read in order and are not what
 * was written. */
enum kl_rc kl_engine_file_read(struct kl_open_file *f, uint64_t offset, size_t length, struct kl_buf *out,
    const struct kl_until *until, struct kl_err *err);
void kl_engine_file_close(struct kl_engine *e, struct kl_open_file *f); /* twice is fine */

/* ---- files that go (unused.c) ---- */
/* Removes the files that no row has named for as long as their table keeps deleted rows, and those of uploads that an
 * end of the server has interrupted. On the background thread. */
void kl__files_sweep(struct kl_engine *e);

/* For the files here. What went wrong with a storage; one that may be away is to be asked again, and only the log says
 * more. */
enum kl_rc kl__storage_trouble(const char *storage_id, enum kl_rc rc, struct kl_err *err);

#endif
