/* Making a segment out of a source of rows: what flush and compaction have in common. Jobs only, with
 * kl__cold_hold_still. */
#ifndef KL_ENGINE_ARCHIVE_SEGMENT_WRITER_H
#define KL_ENGINE_ARCHIVE_SEGMENT_WRITER_H

#include "engine/scan/storages.h"
#include "engine/scan/scan_internal.h"

#define KL__SEGMENT_ROWS 1000000 /* of one file */

struct kl__segment_build {
    struct kl_engine *engine;
    const _Atomic bool *stop;
    struct kl_until until;  /* stopped */
    struct kl_table *table; /* newest version, counted: see kl__segment_build_refresh */
    struct kl_scope scope;
    struct kl_arena arena; /* of one segment */
    struct kl_segment segment;
    struct kl_buf record;
    int64_t first_id;               /* the engine's, when the file was announced */
    int64_t covers_from, covers_to; /* range of _seq of the segment; 0: that of its rows */
    /* On the shard's writer: makes the segment part of the partition, in the commit that it runs in, with
     * kl__segment_build_put. KL__SEGMENT_BUILD_OF(c) is this struct. */
    enum kl_rc (*commit)(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s);
};
struct kl__segment_build_step {
    struct kl__awaited awaited;
    struct kl__segment_build *build;
};
#define KL__SEGMENT_BUILD_OF(command) (KL_CONTAINER_OF(command, struct kl__segment_build_step, awaited.cmd)->build)

/* KL_E_NOT_FOUND: there is no such table any more. */
enum kl_rc kl__segment_build_init(
    struct kl__segment_build *m, struct kl_engine *e, uint32_t table, const _Atomic bool *stop);
void kl__segment_build_deinit(struct kl__segment_build *m);
/* The newest definition. After the snapshot that is read was taken: its rows were written under this one or an older
 * one. */
enum kl_rc kl__segment_build_refresh(struct kl__segment_build *m, struct kl_err *err);
/* How a job ends whose table is dropped meanwhile: KL_E_CANCELLED instead of what became of it, else rc. */
enum kl_rc kl__segment_build_ended(const struct kl__segment_build *m, enum kl_rc rc, struct kl_err *err);
/* A command on the partition's writer; waits for its commit. */
enum kl_rc kl__segment_build_step(struct kl__segment_build *m,
    enum kl_rc (*apply)(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s), struct kl_err *err);
/* In such a command that commits a segment: its table and storage are still there. */
enum kl_rc kl__segment_build_may_commit(
    const struct kl__segment_build *m, const struct kl__writer *w, struct kl_err *err);
/* The segment's record under `last_seq`, which names its file. */
void kl__segment_build_put(struct kl__segment_build *m, struct kl__shard *s, int64_t last_seq);
/* The columns that rows must have: a scan of the partition; what is left to say is which rows. */
enum kl_rc kl__segment_build_scan(struct kl__segment_build *m, struct kl_snapshot *snap, struct kl_arena *values,
    struct kl_scan *ret, struct kl_err *err);
/* Writes the rows into a file, gives it its place in the partition's storage, commits, renews the manifest. KL_E_END:
 * there was no row. */
enum kl_rc kl__make_segment(struct kl__segment_build *m, struct kl_source *rows, struct kl_err *err);
/* The manifest that lies beside the files; it is for people and other tools, so a failure is only logged. */
void kl__segment_build_manifest(struct kl__segment_build *m);
/* The same for any partition. only_folder: not in a remote storage, where the leader has written it. */
void kl__manifest_write(const struct kl__partition *p, bool only_folder, struct kl_arena *arena);

struct kl__job_rows; /* jobs.h */
/* Merges segments of the partition that `like` is about; thorough: wherever that saves anything, else only the newest
 * when they are many (compact.c). Adds to *merged how many, and to `rows`, which may be NULL, all rows of the
 * partition's segments. */
enum kl_rc kl__compact_partition(
    struct kl__segment_build *like, bool thorough, struct kl__job_rows *rows, uint64_t *merged, struct kl_err *err);

#endif
