/* Builds the fields of an ErrorResponse. See value.h.
 *
 * A kl_err has no fields for object names, so they are extracted from the message. This relies on messages naming each
 * object directly after its kind, as in `constraint "t_pkey"`, and before any quoted value. */
#include "pg/value.h"

/* Returns the quoted name that follows the first occurrence of `word` in the message, or an empty slice. */
static struct kl_slice name_after(struct kl_slice message, const char *word) {
    const char *at = memmem(message.ptr, message.len, word, strlen(word)), *end = message.ptr + message.len;
    const char *open = at != NULL ? at + strlen(word) : end;
    bool quoted = open < end && (*open == '"' || *open == '\'');
    const char *close = quoted ? memchr(open + 1, *open, (size_t)(end - open - 1)) : NULL;
    return close != NULL ? kl_slice(open + 1, (size_t)(close - open - 1)) : KL_SLICE_NONE;
}

/* Moves the key values from the end of the message to the detail field, where drivers expect them. */
static void split_detail(struct kl_pg_error *e) {
    const char *key = memmem(e->message.ptr, e->message.len, ": Key (", 7);
    if (key != NULL) {
        e->detail = kl_slice_from(e->message, (size_t)(key - e->message.ptr) + 2);
        e->message.len = (size_t)(key - e->message.ptr);
    }
}

void kl_pg_error_of(const struct kl_err *err, enum kl_rc rc, struct kl_slice sql, struct kl_pg_error *ret) {
    *ret = (struct kl_pg_error){.sqlstate = kl_err_sqlstate(err, rc),
        .message = kl_slice_str(err->msg[0] != '\0' ? err->msg : kl_rc_name(rc)),
        .hint = kl_slice_str(err->hint)};
    if (err->position > 0 && (size_t)err->position <= sql.len + 1) {
        ret->position = (int)kl_utf8_len(kl_slice_head(sql, (size_t)err->position - 1)) + 1;
    }
    if (err->mark == KL_MARK_COLUMNS_CHANGED) {
        /* pgjdbc and asyncpg prepare the statement again when they see this routine name. */
        ret->routine = KL_S("RevalidateCachedQuery");
    }
    if (strncmp(ret->sqlstate, "23", 2) == 0) { /* integrity constraint violation */
        /* remove the "Primary key violation: " prefix, because drivers expect the message to start with PostgreSQL's
         * wording */
        const struct kl_slice prefix = KL_S("Primary key violation: ");
        ret->message = kl_slice_from(ret->message, kl_slice_starts_with(ret->message, prefix) ? prefix.len : 0);
        split_detail(ret);
        ret->constraint = name_after(ret->message, "constraint ");
        ret->constraint = ret->constraint.len > 0 ? ret->constraint : name_after(ret->message, "unique index ");
        ret->column = name_after(ret->message, "olumn ");
        ret->table = name_after(ret->message, "relation ");
        ret->table = ret->table.len > 0 ? ret->table : name_after(ret->message, "table ");
    }
}
