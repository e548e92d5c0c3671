/* Decodes the records of a backup (format in backup.h), without checking that they are consistent with each other. */
#include "admin/backup/backup.h"
#include "kv/key.h"
#include "modules/users/reserved_names.h"
#include "storage/jobs/backfill_record.h"

static struct kl_slice rest_of(const struct kl_reader *r) { return kl_slice(r->ptr, (size_t)(r->end - r->ptr)); }

static bool read_definition(struct kl_slice bytes, struct kl__backup_definition *ret) {
    struct kl_reader r;
    kl_reader_init(&r, bytes);
    *ret = (struct kl__backup_definition){.kind = (enum kl__backup_kind)kl_read_u8(&r)};
    bool has_file =
        ret->kind == KL__BACKUP_TABLE || ret->kind == KL__BACKUP_USER_RECORDS || ret->kind == KL__BACKUP_TOPIC_RECORDS;
    ret->file = has_file ? kl_read_le32(&r) : 0;
    ret->name = has_file ? KL_SLICE_NONE : kl_read_lstr(&r);
    ret->record = rest_of(&r);
    return !r.failed;
}

enum kl_rc kl__backup_definitions(struct kl_backup *b, kl__visit_definition *visit, void *ctx, struct kl_err *err) {
    struct kl_backup_in *in;
    struct kl_slice bytes;
    struct kl__backup_definition d;
    const struct kl_backup_info *info = kl_backup_info(b);
    size_t n_ids = 0;
    KL_TRY(kl_backup_in_new(b, kl_backup_n_files(b), &in, err));
    enum kl_rc rc;
    while ((rc = kl_backup_next(in, &bytes, err)) == KL_OK) {
        if (!read_definition(bytes, &d)) {
            rc = kl_fail(err, KL_E_CORRUPT, "the backup is corrupt: a definition is too short");
        } else if (d.file > kl_backup_n_files(b)) {
            rc = kl_fail(err, KL_E_CORRUPT, "the backup is corrupt: the rows of a table are missing");
        } else {
            if ((d.kind == KL__BACKUP_TABLE || d.kind == KL__BACKUP_TOPIC) && n_ids < info->n_ids) {
                d.id = info->ids[n_ids++];
            }
            rc = visit(ctx, &d, err);
        }
        if (rc != KL_OK) {
            break;
        }
    }
    kl_backup_in_free(in);
    return rc == KL_E_END ? KL_OK : rc;
}

enum kl__backup_kind kl__backup_kind_of(const struct kl_op *op) {
    static const enum kl__backup_kind definitions[] = {
        [KL_META_NAMESPACE] = KL__BACKUP_NAMESPACE,
        [KL_META_STORAGE] = KL__BACKUP_STORAGE,
        [KL_META_USER] = KL__BACKUP_USER,
        [KL_META_REVOKED] = KL__BACKUP_REVOCATION,
        [KL_META_TABLE] = KL__BACKUP_TABLE,
        [KL_META_TOPIC] = KL__BACKUP_TOPIC,
        [KL_META_BACKUP_SCHEDULE] = KL__BACKUP_SCHEDULE,
        [KL_META_CONNECTOR] = KL__BACKUP_CONNECTOR,
        [KL_META_AGENT_TOKEN] = KL__BACKUP_TOKEN,
    };
    if (op->kind != KL_OP_RANGE && kl__backfill_is_key(op->key)) {
        return KL__BACKUP_BACKFILL;
    }
    if (op->kind == KL_OP_PUT && kl__is_reservation_key(op->key)) {
        return KL__BACKUP_RESERVATION;
    }
    uint8_t kind = op->key.len > 1 ? (uint8_t)op->key.ptr[0] : 0;
    return op->kind != KL_OP_RANGE && kind < KL_LEN(definitions) ? definitions[kind] : 0;
}

enum kl_rc kl__backup_token_read(
    struct kl_slice name, struct kl_slice record, struct kl_key *key, struct kl_agent_token *ret, struct kl_err *err) {
    key->len = 1;
    key->data[0] = KL_META_AGENT_TOKEN;
    kl_key_append(key, kl_slice_head(name, KL_PK_MAX));
    return kl_agent_is_record_key(kl_key_view(key)) ? kl_agent_token_decode(kl_key_view(key), record, ret, err)
                                                    : KL_E_UNCHANGED;
}

bool kl__backup_entry_read(struct kl_slice bytes, struct kl__backup_entry *ret) {
    struct kl_reader r;
    kl_reader_init(&r, bytes);
    *ret = (struct kl__backup_entry){.kind = (enum kl__backup_kind)kl_read_u8(&r)};
    switch (ret->kind) {
    case KL__BACKUP_PARTITION:
        break;
    case KL__BACKUP_INDEX:
        ret->index = kl_read_u8(&r);
        ret->key = kl_read_lstr(&r);
        break;
    case KL__BACKUP_USER_RECORD:
        ret->id = kl_read_le32(&r);
        ret->key = kl_read_lstr(&r);
        break;
    case KL__BACKUP_KEY:
    case KL__BACKUP_FILE_ENTRY:
        ret->key = kl_read_lstr(&r);
        break;
    case KL__BACKUP_SEGMENT:
    case KL__BACKUP_FILE:
        ret->seq = (int64_t)kl_read_le64(&r);
        ret->file = kl_read_le32(&r);
        break;
    case KL__BACKUP_ROW:
    case KL__BACKUP_DEAD:
        ret->seq = (int64_t)kl_read_le64(&r);
        break;
    default:
        return false;
    }
    ret->value = rest_of(&r);
    return !r.failed;
}

enum kl_rc kl__backup_fail_records(struct kl_err *err) {
    return kl_fail(err, KL_E_CORRUPT, "the backup is corrupt: its history, calls, streams or tokens cannot be read");
}

enum kl_rc kl__backup_each_user_record(
    struct kl_backup *b, uint32_t file, kl__visit_user_record *visit, void *ctx, struct kl_err *err) {
    char user_buf[KL_USER_ID_MAX + 1];
    struct kl_buf user = kl_buf_on(user_buf, sizeof(user_buf));
    struct kl_backup_in *in;
    struct kl_slice bytes;
    enum kl_rc rc;
    KL_TRY(kl_backup_in_new(b, file, &in, err));
    while ((rc = kl_backup_next(in, &bytes, err)) == KL_OK) {
        struct kl__backup_entry x;
        bool good = kl__backup_entry_read(bytes, &x);
        if (good && x.kind == KL__BACKUP_PARTITION && (x.value.len == 0 || kl_user_id_check(x.value, NULL) == KL_OK)) {
            kl_buf_clear(&user);
            kl_buf_slice(&user, x.value);
        } else if (good && x.kind == KL__BACKUP_USER_RECORD) {
            rc = visit(ctx, kl_slice(user_buf, user.len), &x, err);
        } else {
            rc = kl__backup_fail_records(err);
        }
        if (rc != KL_OK) {
            break;
        }
    }
    kl_backup_in_free(in);
    return rc == KL_E_END ? KL_OK : rc;
}
