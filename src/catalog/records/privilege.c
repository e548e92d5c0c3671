/* Encodes and decodes the privileges of a table. See privilege.h. The notation is defined in record.c.
 *
 *   privileges:  u8 revoked from anon | u8 revoked from authenticated | grants
 *                | v columns, each: u32 column ID | grants
 *                | [u8 0 | u8 revoked from service_role]; omitted if none; since format 28
 *                | [u8 allowed operations | u8 those with RETURNING | u8 for each of the columns]; omitted if none
 *   grants:      u8 for each enum kl_grantee
 *
 * The masks of the table also have the bits of sequence_privilege.h. */
#include "catalog/privilege.h"
#include "catalog/sequence_privilege.h"

bool kl_table_has_initial_privileges(const struct kl_table *t) {
    static const uint8_t none[KL_GRANTEES];
    return !kl_table_has_revoked(t) && t->privileges.n_columns == 0 && t->privileges.allowed == 0 &&
           memcmp(t->privileges.granted, none, sizeof(none)) == 0;
}

void kl_catalog__privileges_encode(struct kl_buf *out, const struct kl_table *t) {
    const struct kl_privileges *p = &t->privileges;
    kl_buf_append(out, p->revoked, KL_USER_ROLES);
    kl_buf_append(out, p->granted, KL_GRANTEES);
    kl_buf_varint(out, p->n_columns);
    for (size_t i = 0; i < p->n_columns; i++) {
        kl_buf_le32(out, p->columns[i].column_id);
        kl_buf_append(out, p->columns[i].granted, KL_GRANTEES);
    }
    if (p->revoked[KL_GRANTEE_SERVICE] != 0) {
        kl_buf_u8(out, 0);
        kl_buf_u8(out, p->revoked[KL_GRANTEE_SERVICE]);
    }
    if (p->allowed != 0) {
        kl_buf_u8(out, p->allowed);
        kl_buf_u8(out, p->returning);
        for (size_t i = 0; i < p->n_columns; i++) {
            kl_buf_u8(out, p->columns[i].allowed);
        }
    }
}

static void decode_masks(struct kl_reader *r, unsigned allowed, size_t n, uint8_t *ret) {
    for (size_t g = 0; g < n; g++) {
        ret[g] = kl_read_u8(r);
        r->failed |= (ret[g] & ~allowed) != 0;
    }
}

enum kl_rc kl_catalog__privileges_decode(struct kl_reader *r, struct kl_table *t) {
    decode_masks(r, KL_PRIVILEGE_ALL | KL_SEQUENCE_PRIVILEGES, KL_USER_ROLES, t->privileges.revoked);
    decode_masks(r, KL_PRIVILEGE_ALL | KL_SEQUENCE_PRIVILEGES, KL_GRANTEES, t->privileges.granted);
    uint64_t n = kl_read_varint(r);
    if (n > KL_ROW_MAX_COLS) {
        return KL_E_CORRUPT;
    }
    struct kl_column_grant *columns = KL_ARENA_ARRAY(&t->arena, struct kl_column_grant, n + 1);
    KL_TRY_ALLOC(columns != NULL, NULL);
    for (size_t i = 0; i < n; i++) {
        columns[i].column_id = kl_read_le32(r);
        decode_masks(r, KL_COLUMN_PRIVILEGES, KL_GRANTEES, columns[i].granted);
    }
    if (r->ptr != r->end && *r->ptr == 0) {
        kl_read_u8(r);
        t->privileges.revoked[KL_GRANTEE_SERVICE] = kl_read_u8(r);
        r->failed |= t->privileges.revoked[KL_GRANTEE_SERVICE] == 0;
    }
    if (r->ptr != r->end) {
        decode_masks(r, KL_PRIVILEGE_ALL & ~KL_PRIVILEGE_TRUNCATE, 1, &t->privileges.allowed);
        const unsigned allowed = t->privileges.allowed;
        r->failed |= allowed == 0;
        decode_masks(r, allowed & ~(unsigned)KL_PRIVILEGE_SELECT, 1, &t->privileges.returning);
        for (size_t i = 0; i < n; i++) {
            decode_masks(r, allowed & KL_COLUMN_PRIVILEGES, 1, &columns[i].allowed);
        }
    }
    t->privileges.columns = columns;
    t->privileges.n_columns = n;
    return r->failed || kl_table_has_initial_privileges(t) ? KL_E_CORRUPT : KL_OK;
}
