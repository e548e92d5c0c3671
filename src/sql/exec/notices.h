/* The messages that the routines of a request have raised with RAISE INFO, NOTICE or WARNING.
 *
 * The engine can start a statement several times, for example after a conflict. Each notice therefore records the
 * serial number of its statement, and a new attempt discards the notices of the previous one.
 *
 * An entry is: varint serial | varint statement | u8 severity | the strings of struct kl_notice, each with its
 * length as a varint. The list belongs to the thread that runs the request. */
#ifndef KL_SQL_EXEC_NOTICES_H
#define KL_SQL_EXEC_NOTICES_H

#include "base/base.h"

#define KL_NOTICE_TEXT_BYTES 8000 /* a longer message, detail or hint is truncated */

enum kl_severity { KL_SEVERITY_INFO, KL_SEVERITY_NOTICE, KL_SEVERITY_WARNING };

struct kl_notice {
    size_t statement; /* zero-based position in the request; set by the list */
    enum kl_severity severity;
    struct kl_slice sqlstate, message, detail, hint;
    struct kl_slice schema, table, column, constraint;
};

/* A zeroed list is empty. */
struct kl_notices {
    struct kl_buf entries;
    uint64_t serial;     /* the serial number of the running statement */
    uint64_t max_serial; /* the highest serial number that has been assigned */
    size_t statement;    /* the position of the running statement */
};

/* Starts an attempt to run a statement. *serial must be 0 before its first attempt, and is set by that. A later attempt
 * discards the notices of this statement and of those that began after it. */
void kl_notices_begin_attempt(struct kl_notices *list, size_t statement, uint64_t *serial);
/* Appends a copy of a notice. After about 64 KiB, adds one notice that reports the limit, and ignores the others. */
void kl_notices_add(struct kl_notices *list, const struct kl_notice *notice);
/* Moves the entries to `arena`, so that the list needs no cleanup. Discards them if the arena is full. */
void kl_notices_finish(struct kl_notices *list, struct kl_arena *arena);
/* Reads the next entry into *ret, which borrows from it. Returns false at the end, or if the entry is invalid. */
bool kl_notices_next(struct kl_reader *entries, struct kl_notice *ret);
/* Appends the messages of one statement to `out`, separated by newlines. `list` may be NULL. */
void kl_notices_join(const struct kl_notices *list, size_t statement, struct kl_buf *out);

#endif
