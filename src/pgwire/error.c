/* Builds the fields of an ErrorResponse. See value.h. */
#include "base/self_check.h"
#include "pgwire/value.h"

void kl_pgwire_error_of(const struct kl_err *err, enum kl_rc rc, struct kl_slice sql, struct kl_pgwire_error *ret) {
    kl_self_check_reported(rc);
    *ret = (struct kl_pgwire_error){.sqlstate = kl_err_sqlstate(err, rc),
        .message = err->msg[0] != '\0' ? kl_err_primary_message(err) : kl_slice_str(kl_rc_name(rc)),
        .detail = kl_err_field(err, KL_ERR_DETAIL),
        .schema = kl_err_field(err, KL_ERR_NAMESPACE),
        .table = kl_err_field(err, KL_ERR_TABLE),
        .column = kl_err_field(err, KL_ERR_COLUMN),
        .constraint = kl_err_field(err, KL_ERR_CONSTRAINT),
        .hint = kl_slice_str(err->hint)};
    if (err->position > 0 && (size_t)err->position <= sql.len + 1) {
        ret->position = (int)kl_utf8_len(kl_slice_head(sql, (size_t)err->position - 1)) + 1;
    }
    if (err->mark == KL_MARK_COLUMNS_CHANGED) {
        /* pgjdbc and asyncpg prepare the statement again when they see this routine name. */
        ret->routine = KL_S("RevalidateCachedQuery");
    }
    if (kl_slice_eq_str(ret->schema, "default")) {
        ret->schema = KL_S("public"); /* the name of this namespace in pg_catalog */
    }
}
