/* The record about recoveries; see recovery_record.h. */
#include "storage/writer/recovery_record.h"

#include <stdio.h>

#define VERSION 1
#define VALUE_MAX 1024

static const char key[] = {KL_META_FEED_POSITION, 0};

void kl__recovery_record_put(struct kl_batch *b, const struct kl__recovery_record *record) {
    char bytes[VALUE_MAX];
    struct kl_buf value = kl_buf_on(bytes, sizeof(bytes));
    kl_buf_u8(&value, VERSION);
    kl_buf_le64(&value, record->revision);
    kl_buf_le32(&value, record->diverged_in);
    kl_buf_le32(&value, record->reconciled_in);
    kl_buf_le32(&value, record->promised);
    kl_buf_u8(&value, record->is_copying);
    kl_buf_le16(&value, record->source);
    kl_buf_lstr(&value, kl_slice_str(record->contact));
    for (uint16_t group = 0; group < KL_RAFT_GROUPS_MAX; group++) {
        if (record->is_removed[group]) {
            kl_buf_le16(&value, group);
        }
    }
    KL_ASSERT(!value.failed);
    kl_batch_put(b, KL_CF_META, kl_slice(key, sizeof(key)), kl_buf_view(&value));
}

enum kl_rc kl__recovery_record_decode(struct kl_slice value, struct kl__recovery_record *ret, struct kl_err *err) {
    struct kl_reader r;
    kl_reader_init(&r, value);
    uint8_t version = kl_read_u8(&r);
    *ret = (struct kl__recovery_record){.revision = kl_read_le64(&r)};
    ret->diverged_in = kl_read_le32(&r);
    ret->reconciled_in = kl_read_le32(&r);
    ret->promised = kl_read_le32(&r);
    ret->is_copying = kl_read_u8(&r) != 0;
    ret->source = kl_read_le16(&r);
    const struct kl_slice contact = kl_read_lstr(&r);
    snprintf(ret->contact, sizeof(ret->contact), "%.*s", KL_FMT(contact));
    while (!r.failed && r.ptr != r.end) {
        uint16_t group = kl_read_le16(&r);
        r.failed |= group >= KL_RAFT_GROUPS_MAX;
        ret->is_removed[group % KL_RAFT_GROUPS_MAX] = true;
    }
    if (r.failed || version != VERSION || ret->source >= KL_RAFT_GROUPS_MAX) {
        return kl_fail(err, KL_E_CORRUPT, "the record of the group's recoveries is corrupt");
    }
    return KL_OK;
}

enum kl_rc kl__recovery_record_get(const struct kl_engine *e, struct kl__recovery_record *ret, struct kl_err *err) {
    struct kl_pinned stored;
    *ret = (struct kl__recovery_record){.reconciled_in = 1};
    enum kl_rc rc = kl_kv_get(e->options.store, NULL, KL_CF_META, kl_slice(key, sizeof(key)), &stored, err);
    if (rc == KL_OK) {
        rc = kl__recovery_record_decode(stored.value, ret, err);
        kl_pinned_release(&stored);
    }
    return kl_ignore_missing(rc);
}
