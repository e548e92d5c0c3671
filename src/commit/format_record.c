/* Reads and writes the record that stores a cluster's format version; see format_record.h. */
#include "commit/format_record.h"

static const char key[] = {KL_META_FORMAT};

void kl_format_put(struct kl_batch *b, unsigned format) {
    const char record[] = {(char)format, (char)(format >> 8)};
    kl_batch_put(b, KL_CF_META, kl_slice(key, sizeof(key)), kl_slice(record, sizeof(record)));
}

enum kl_rc kl_format_decode(struct kl_slice record, unsigned *ret, struct kl_err *err) {
    struct kl_reader r;
    kl_reader_init(&r, record);
    unsigned format = kl_read_le16(&r);
    if (r.failed || format == 0) {
        return kl_fail(err, KL_E_CORRUPT, "the record of the data format is corrupt");
    }
    KL_TRY(kl_format_check(format, "the database", err));
    *ret = format;
    return KL_OK;
}

enum kl_rc kl_format_get(struct kl_kv *s, unsigned *ret, struct kl_err *err) {
    struct kl_pinned p;
    KL_TRY(kl_kv_get(s, NULL, KL_CF_META, kl_slice(key, sizeof(key)), &p, err));
    enum kl_rc rc = kl_format_decode(p.value, ret, err);
    kl_pinned_release(&p);
    return rc;
}

/* A node without the record has not received its cluster's data yet, and uses the previous format. */
enum kl_rc kl_format_load(struct kl_kv *s, bool clustered, struct kl_err *err) {
    unsigned format = kl_format_previous();
    enum kl_rc rc = kl_format_get(s, &format, err);
    KL_TRY(kl_ignore_missing(rc));
    kl_format_use(clustered ? format : kl_format_newest());
    return KL_OK;
}
