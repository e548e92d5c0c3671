#include "sql/exec/notices.h"

#define LIST_BYTES 65536
#define NAME_BYTES 63

/* Works like kl_notices_next, and also returns the serial number of the entry. */
static bool read_entry(struct kl_reader *r, uint64_t *ret_serial, struct kl_notice *ret) {
    if (r->ptr == r->end) {
        return false;
    }
    *ret_serial = kl_read_varint(r);
    ret->statement = kl_read_varint(r);
    uint8_t severity = kl_read_u8(r);
    ret->severity = (enum kl_severity)severity;
    ret->sqlstate = kl_read_lstr(r);
    ret->message = kl_read_lstr(r);
    ret->detail = kl_read_lstr(r);
    ret->hint = kl_read_lstr(r);
    ret->schema = kl_read_lstr(r);
    ret->table = kl_read_lstr(r);
    ret->column = kl_read_lstr(r);
    ret->constraint = kl_read_lstr(r);
    return !r->failed && severity <= KL_SEVERITY_WARNING && ret->sqlstate.len == 5;
}

bool kl_notices_next(struct kl_reader *entries, struct kl_notice *ret) {
    uint64_t serial;
    return read_entry(entries, &serial, ret);
}

void kl_notices_begin_attempt(struct kl_notices *list, size_t statement, uint64_t *serial) {
    list->statement = statement;
    if (*serial == 0) {
        list->serial = *serial = ++list->max_serial;
        return;
    }
    list->serial = *serial;

    /* The entries are in the order of their serial numbers, so those to keep are a prefix. */
    struct kl_reader r;
    struct kl_notice notice;
    size_t kept = 0;
    kl_reader_init(&r, kl_buf_view(&list->entries));
    for (uint64_t raised_by; read_entry(&r, &raised_by, &notice) && raised_by < *serial;) {
        kept = list->entries.len - (size_t)(r.end - r.ptr);
    }
    list->entries.len = kept;
}

static void put_entry(struct kl_notices *list, const struct kl_notice *notice) {
    struct kl_buf *out = &list->entries;
    kl_buf_varint(out, list->serial);
    kl_buf_varint(out, list->statement);
    kl_buf_u8(out, (uint8_t)notice->severity);
    kl_buf_lstr(out, notice->sqlstate);
    kl_buf_lstr(out, kl_utf8_cut(notice->message, KL_NOTICE_TEXT_BYTES));
    kl_buf_lstr(out, kl_utf8_cut(notice->detail, KL_NOTICE_TEXT_BYTES));
    kl_buf_lstr(out, kl_utf8_cut(notice->hint, KL_NOTICE_TEXT_BYTES));
    kl_buf_lstr(out, kl_utf8_cut(notice->schema, NAME_BYTES));
    kl_buf_lstr(out, kl_utf8_cut(notice->table, NAME_BYTES));
    kl_buf_lstr(out, kl_utf8_cut(notice->column, NAME_BYTES));
    kl_buf_lstr(out, kl_utf8_cut(notice->constraint, NAME_BYTES));
}

void kl_notices_add(struct kl_notices *list, const struct kl_notice *notice) {
    if (list->entries.len >= LIST_BYTES) {
        return;
    }
    put_entry(list, notice);
    if (list->entries.len >= LIST_BYTES) {
        put_entry(list, &(struct kl_notice){.severity = KL_SEVERITY_WARNING,
                            .sqlstate = KL_S("01000"),
                            .message = KL_S("further notices are omitted, because their limit is 64 KiB")});
    }
}

void kl_notices_finish(struct kl_notices *list, struct kl_arena *arena) {
    struct kl_slice copy = list->entries.len > 0 ? kl_arena_dup(arena, kl_buf_view(&list->entries)) : KL_SLICE_NONE;
    kl_buf_deinit(&list->entries);
    list->entries = (struct kl_buf){0};
    if (copy.ptr != NULL) {
        list->entries = kl_buf_on((char *)copy.ptr, copy.len + 1);
        list->entries.len = copy.len;
    }
}

void kl_notices_join(const struct kl_notices *list, size_t statement, struct kl_buf *out) {
    if (list == NULL) {
        return;
    }
    struct kl_reader r;
    struct kl_notice notice;
    const char *separator = "";
    for (kl_reader_init(&r, kl_buf_view(&list->entries)); kl_notices_next(&r, &notice);) {
        if (notice.statement == statement) {
            kl_buf_printf(out, "%s%.*s", separator, KL_FMT(notice.message));
            separator = "\n";
        }
    }
}
