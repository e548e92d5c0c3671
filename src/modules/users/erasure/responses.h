/* Erases the stored responses of idempotent requests (request/idempotency.c) that may contain erased values.
 *
 * A response cannot be traced to rows, so its record lists its sources: the SHARED tables that the request accessed.
 * An erased record keeps its time and digest, so that the request still cannot run again.
 *
 *   head    format u8 | commit time in microseconds, i64 le | SHA-256 of the request
 *   value   head | the fields of the format */
#ifndef KL_MODULES_USERS_ERASURE_RESPONSES_H
#define KL_MODULES_USERS_ERASURE_RESPONSES_H

#include "storage/writer/writer.h"

#define KL__RESPONSE_HEAD_BYTES (1 + 8 + 32)
#define KL__ANY_SOURCE 0 /* a source that every erasure affects, such as the tables of other users */

enum kl__response_format {    /* the values are stored on disk */
    KL__RESPONSE_PLAIN = 1,   /* response */
    KL__RESPONSE_CHANGE = 2,  /* response | change ID i64 be */
    KL__RESPONSE_SOURCES = 3, /* count u8 | table id u32 le, ... | response | change ID or 0, i64 be */
    KL__RESPONSE_ERASED = 4,  /* a zero byte, because a record without a response is a reservation */
    KL__RESPONSE_REFUSAL = 5, /* length-prefixed codes | texts, unless erased (request/idempotency/refusal.c) */
};

/* Erases this group's responses that have a source in which the users, who are the keys of the map, can have had rows.
 * Call it after those rows are deleted, and before the store is scrubbed. Blocks. */
enum kl_rc kl__erase_responses(
    struct kl_engine *e, const struct kl_map *users, const _Atomic bool *stop, struct kl_err *err);

#endif
