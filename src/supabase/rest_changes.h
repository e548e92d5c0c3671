/* Translates a request for the changes of a table to the query of a subscription, under the rules of rest.h. */
#ifndef KL_SUPABASE_REST_CHANGES_H
#define KL_SUPABASE_REST_CHANGES_H

#include "supabase/rest.h"

struct kl_rest_changes {
    struct kl_slice schema, table;
    struct kl_slice filter;  /* column=operation,...; may be empty */
    struct kl_slice columns; /* a JSON array of names, or empty for all; the primary key is always selected */
};
/* Fills in *ret, which borrows from the request and the arena. The caller checks that the schema is exposed. */
enum kl_rc kl_rest_translate_changes(const struct kl_rest_changes *request, const struct kl_cat *cat,
    struct kl_arena *arena, struct kl_rest_statement *ret, struct kl_err *err);

#endif
