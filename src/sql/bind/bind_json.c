/* Whole rows and arrays as arguments of the functions that make JSON. */
#include "sql/bind/bind_group.h"

enum kl_rc kl_sql__bind_as_json(struct kl_binder *b, const PgQuery__Node *n, struct kl_expr **ret, struct kl_err *err) {
    KL_TRY(kl_sql__bind_expr(b, n, ret, err));
    if (!kl_expr__is_array(*ret)) {
        return KL_OK;
    }
    struct kl_expr *text = KL_ARENA_NEW(b->eb.arena, struct kl_expr);
    if (text == NULL) {
        return kl_sql__no_room(err);
    }
    *text = **ret;
    text->type = KL_TYPE(TEXT);
    return kl_expr_cast(&b->eb, text, kl_pg_type(KL_PG_JSON), 0, ret, err);
}
